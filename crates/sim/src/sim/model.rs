//! What clients were promised and what they saw: a list of events that every checker sees as they happen.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

use super::checkers::{self, Checker};
use super::clock::SimClock;
use super::cluster_options::{GIVES_WAY_FROM, LEASE_MS_MAX};
use super::options::Options;
use crate::types::{ErrorCode, LeaderEpoch, Ms, NodeId, Offset};

/// A topic's number, and a partition of it.
pub type Slot = (u32, i32);
/// A producer's number. Idempotent ones come first.
pub type Producer = u32;

/// The topic that transactions write to.
pub const OUTPUTS: u32 = 50;

/// The topic that is compacted.
pub const KEPT: u32 = 60;
/// Who writes to it.
pub const KEEPER: Producer = 900;

/// The key of the how manieth record of a partition that is compacted. The first key is written every second time, the next one
/// every fourth, and so on: there always are some whose newest record is old.
pub fn key_of(number: u64) -> u32 {
    (number + 1).trailing_zeros()
}

/// The first of the topics that come and go; the others stay.
pub const SHORT_LIVED_FROM: u32 = 100;

/// The name of topic `number`.
pub fn topic_name(number: u32) -> String {
    format!("events-{number}")
}

/// A record's value: who wrote it to this partition as the how manieth.
pub type Value = (Producer, u64);

/// A record that a transaction has made another one of.
pub type Source = (Slot, Offset);
/// A transaction: whose, and its how manieth.
pub type Txn = (u32, u64);

/// What a member of a share group makes of a record, by Kafka's numbers.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// It is done.
    Accept = 1,
    /// Somebody else shall have it.
    Release = 2,
    /// Nobody shall have it.
    Reject = 3,
}

/// What a transactional producer asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// To begin under its transactional id.
    Begin,
    /// To add a partition, or the offsets of a group.
    Add,
    /// To write records.
    Write,
    /// To commit offsets.
    CommitOffsets,
    /// To end the transaction.
    End,
}

impl Step {
    /// Every step.
    pub const ALL: [Step; 5] = [Step::Begin, Step::Add, Step::Write, Step::CommitOffsets, Step::End];
}

/// A client whose successes the health check is compared with.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Worker {
    /// It succeeds when its oldest batch is acknowledged, so one partition that takes no acks=all writes stops it.
    Producer(Producer),
    /// It succeeds when it has fetched every partition without an error.
    Consumer(u32),
    /// It succeeds when it has fetched and committed an offset of this group.
    Committer(u32),
}

/// A commit of a group's offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Commit {
    /// Who commits.
    pub client: u32,
    /// The group's number.
    pub group: u32,
    /// The generation in which it does; -1 outside of any.
    pub generation: i32,
    /// Of which partition.
    pub slot: Slot,
    /// What is committed.
    pub offset: Offset,
}

/// Something that a client learnt, or that befell the machine.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// A topic is asked for.
    Creating(u32),
    /// A topic is there: its creation was acknowledged, or metadata named it.
    Created(u32),
    /// The removal of a topic is asked for.
    Deleting(u32),
    /// The removal of a topic was acknowledged.
    Deleted(u32),
    /// A node that serves does not know a topic.
    Missing(u32),
    /// A record is sent to a short-lived topic.
    SentTo(u32),
    /// A record of a short-lived topic was acknowledged.
    AckedIn(u32),
    /// How many records a short-lived topic has.
    Counted {
        /// Which.
        topic: u32,
        /// Its end offset.
        end: Offset,
    },
    /// A batch was sent for the first time.
    Sent {
        /// Where to.
        slot: Slot,
        /// Who and with which number its first record has.
        first: Value,
        /// Number of records.
        count: u32,
    },
    /// A batch was acknowledged.
    Acked {
        /// Where.
        slot: Slot,
        /// Who and with which number its first record has.
        first: Value,
        /// Number of records.
        count: u32,
        /// The offset of its first record, unless the answer was only that it is there already.
        base: Option<Offset>,
        /// With which acks.
        acks: i16,
    },
    /// An idempotent producer goes on with a new epoch since a partition does not know its last batches any
    /// more: what it has sent and does not know of may come twice.
    Bumped {
        /// Where.
        slot: Slot,
        /// Who.
        producer: Producer,
        /// What it was told.
        error: ErrorCode,
    },
    /// An idempotent producer cannot go on.
    Fatal {
        /// Where.
        slot: Slot,
        /// Who.
        producer: Producer,
        /// Why.
        error: ErrorCode,
    },
    /// A reader begins to read a partition as a whole, from `start`.
    Begins {
        /// What.
        slot: Slot,
        /// The log start offset.
        start: Offset,
    },
    /// A record was read.
    Read {
        /// By whom.
        reader: u32,
        /// Where.
        slot: Slot,
        /// At which offset.
        offset: Offset,
        /// Which offset should have been next.
        expected: Offset,
        /// What it holds.
        value: Value,
    },
    /// All from what [`Event::Begins`] said up to `end` was read by it.
    Whole {
        /// What.
        slot: Slot,
        /// The first offset.
        start: Offset,
        /// The offset after the last.
        end: Offset,
    },
    /// Records came that are not what was written. They are asked for again.
    Rotten {
        /// To whom.
        reader: u32,
        /// Of which partition.
        slot: Slot,
    },
    /// What an answer to a fetch said of a partition.
    Answer {
        /// To whom.
        reader: u32,
        /// Of which partition.
        slot: Slot,
        /// Who answered, and for which leader epoch, -1 where there is one node alone; `None` for a follower.
        leader: Option<(NodeId, LeaderEpoch)>,
        /// The high watermark.
        high_watermark: Offset,
        /// The log start offset.
        start: Offset,
    },
    /// Some node says who leads a partition.
    Led {
        /// Which.
        slot: Slot,
        /// Who.
        leader: NodeId,
        /// In which epoch.
        epoch: LeaderEpoch,
    },
    /// A reader's position is outside of the log.
    OutOfRange {
        /// Who.
        reader: u32,
        /// Where.
        slot: Slot,
        /// The next offset to read.
        position: Offset,
        /// The log start offset.
        start: Offset,
        /// The high watermark.
        end: Offset,
    },
    /// Somebody was told how far a partition goes.
    End {
        /// Which.
        slot: Slot,
        /// When that was asked, in milliseconds of the run.
        asked: Ms,
        /// The high watermark.
        end: Offset,
    },
    /// The removal of a partition's oldest records is asked for.
    Trimming {
        /// Where.
        slot: Slot,
        /// All before it.
        offset: Offset,
    },
    /// The removal of a partition's oldest records was acknowledged.
    Trimmed {
        /// Where.
        slot: Slot,
        /// The log start offset.
        start: Offset,
    },
    /// A member of a group was given its partitions.
    Owns {
        /// The group's number.
        group: u32,
        /// The generation.
        generation: i32,
        /// Who.
        client: u32,
        /// What.
        slots: Vec<Slot>,
    },
    /// A member of a group whose coordinator assigns was given a partition.
    Holds {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
        /// What.
        slot: Slot,
        /// When, in milliseconds of the run.
        at: Ms,
    },
    /// A member of such a group does nothing more with a partition.
    LetsGo {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
        /// What.
        slot: Slot,
    },
    /// A member of such a group has been heard.
    Alive {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
        /// Until when the group must not go on without it, in milliseconds of the run.
        until: Ms,
    },
    /// A static member ends, to be there again soon.
    Rests {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
        /// The generation, or the member's epoch.
        epoch: i32,
        /// What it has.
        slots: Vec<Slot>,
    },
    /// A static member is in under its name, perhaps again.
    Returns {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
        /// The generation, or the member's epoch.
        epoch: i32,
        /// What it is given.
        slots: Vec<Slot>,
    },
    /// Somebody who was a static member before it came back was taken for one still, and asked later than that.
    GhostServed {
        /// The group's number.
        group: u32,
        /// Who.
        client: u32,
    },
    /// A commit of an offset was sent.
    Committing(Commit),
    /// A commit of an offset was acknowledged.
    Committed(Commit),
    /// A group's offset is asked for.
    Fetching {
        /// Who asks.
        client: u32,
        /// The group's number.
        group: u32,
        /// Of which partition.
        slot: Slot,
    },
    /// A group's offset was fetched; -1 if there is none.
    Fetched {
        /// Who has asked.
        client: u32,
        /// The group's number.
        group: u32,
        /// Of which partition.
        slot: Slot,
        /// What was committed.
        offset: Offset,
    },
    /// A transaction is about to write a record for each of some others.
    Transforms {
        /// Which.
        txn: Txn,
        /// Where to.
        slot: Slot,
        /// Of what.
        sources: Vec<Source>,
    },
    /// The end of a transaction is asked for.
    Ending {
        /// Which.
        txn: Txn,
        /// It shall count.
        commit: bool,
    },
    /// It is certain how a transaction has ended.
    Ended {
        /// Which.
        txn: Txn,
        /// It counts.
        commit: bool,
    },
    /// A producer that was replaced writes all the same, in a transaction of its own.
    Haunts(Txn),
    /// What an answer to a reader of committed records said.
    Stable {
        /// To whom.
        reader: u32,
        /// Of which partition.
        slot: Slot,
        /// Who answered, and for which leader epoch, -1 where there is one node alone; `None` for a follower.
        leader: Option<(NodeId, LeaderEpoch)>,
        /// The high watermark.
        high_watermark: Offset,
        /// The last stable offset.
        stable: Offset,
        /// From where to before where records came.
        came: (Offset, Offset),
    },
    /// The outputs are about to be read as a whole.
    OutputsBegin,
    /// A committed output was read.
    Output {
        /// By whom.
        reader: u32,
        /// Where.
        slot: Slot,
        /// At which offset.
        offset: Offset,
        /// By which transaction.
        txn: Txn,
        /// Of what.
        source: Source,
    },
    /// All outputs were read since [`Event::OutputsBegin`].
    OutputsEnd,
    /// A member of the share group was given records.
    Acquired {
        /// Who.
        client: u32,
        /// Where.
        slot: Slot,
        /// The first and the last.
        offsets: (Offset, Offset),
        /// How often they were delivered, this time included.
        deliveries: i16,
        /// When they were asked for and when they came, in milliseconds of the run.
        when: (Ms, Ms),
    },
    /// A member of the share group is gone, and its connections with it.
    Vanishes {
        /// Who.
        client: u32,
    },
    /// A node serves anew, or has just heard of new leaders: what those before them had given to members of the share group is
    /// known to nobody.
    LedAnew {
        /// When, in milliseconds of the run.
        at: Ms,
    },
    /// A replica leads that was not in sync when the last leader went, but eligible (KIP-966): it has every record that was
    /// acknowledged, and may not have heard what was removed on request while it was away.
    LedByEligible {
        /// Where.
        slot: Slot,
    },
    /// An answer did not come with which the share group may have given records of a partition away.
    AcquiredInVain {
        /// Which.
        slot: Slot,
        /// When it was given up, in milliseconds of the run.
        at: Ms,
    },
    /// A member of the share group says what it has made of records.
    Judging {
        /// Who.
        client: u32,
        /// Where.
        slot: Slot,
        /// The first and the last.
        offsets: (Offset, Offset),
        /// What.
        verdict: Verdict,
    },
    /// That was taken.
    Judged {
        /// Who.
        client: u32,
        /// Where.
        slot: Slot,
        /// The first and the last.
        offsets: (Offset, Offset),
        /// What.
        verdict: Verdict,
    },
    /// That was refused, all of it: it has changed nothing.
    Refused {
        /// Where.
        slot: Slot,
        /// The first and the last.
        offsets: (Offset, Offset),
        /// What.
        verdict: Verdict,
    },
    /// The metadata have a feature at a level, or a kind of record in a version.
    Asked {
        /// Who has to know it.
        node: NodeId,
        /// Which feature, or kind of record.
        what: String,
        /// The level, or version.
        level: i16,
        /// The highest that the node's release knows.
        known: i16,
    },
    /// The node was killed; what it had written is there.
    Killed,
    /// The machine has lost its power.
    PowerLost,
    /// Anything else, for whoever reads the trace.
    Note(String),
}

/// What a run promises, as checkers need to know it.
#[derive(Clone, Copy, Debug)]
pub struct Promises {
    /// acks=all survives power loss.
    pub fsync: bool,
    /// Records may go that are older, in milliseconds.
    pub retention_ms: Option<Ms>,
    /// Old records may be removed on request.
    pub trims: bool,
    /// Producers below are idempotent.
    pub idempotent_producers: Producer,
    /// There is a share group, which reads everything.
    pub shares: bool,
    /// There are several nodes: what acks=1 acknowledged goes with its leader, and what one node knows another
    /// may not know yet.
    pub cluster: bool,
    /// A leader or coordinator that gives way to the preferred one lives, and goes on for so many milliseconds if it does not hear of
    /// that. 0 where none gives way.
    pub unheard_ms: Ms,
    /// But it tells nothing any more once the next one does.
    pub gives_way: bool,
}

/// The history of one run. Clones are the same.
#[derive(Clone)]
pub struct Model {
    state: Arc<Mutex<State>>,
    clock: Arc<SimClock>,
    /// The last step of a transaction, and who was asked for it.
    steps: Arc<watch::Sender<Option<(Step, String)>>>,
}

struct State {
    checkers: Vec<Box<dyn Checker>>,
    trace: Vec<String>,
    violation: Option<String>,
    counts: Counts,
    ends: BTreeMap<Slot, Offset>,
    last_successes: BTreeMap<Worker, Ms>,
}

/// How much happened.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Counts {
    /// Batches acknowledged, by producer.
    pub acked: BTreeMap<Producer, u64>,
    /// The same, by partition.
    pub written: BTreeMap<Slot, u64>,
    /// Records read, by reader.
    pub read: BTreeMap<u32, u64>,
    /// The same, by reader and partition.
    pub followed: BTreeMap<(u32, Slot), u64>,
    /// Answers of followers to readers.
    pub nearby: u64,
    /// Offsets that readers found without a record.
    pub compacted: u64,
    /// Answers with records that had rotted.
    pub rotten: u64,
    /// Commits acknowledged, by group.
    pub committed: BTreeMap<u32, u64>,
    /// Topics removed.
    pub removed: u64,
    /// Removals of old records acknowledged.
    pub trimmed: u64,
    /// Transactions that count for certain.
    pub transactions: u64,
    /// Records that the share group has accepted.
    pub accepted: u64,
    /// Lives of the node.
    pub starts: u64,
}

impl Model {
    /// An empty history.
    pub fn new(options: &Options, clock: Arc<SimClock>, cluster: bool) -> Model {
        let promises = Promises {
            fsync: options.fsync,
            retention_ms: options.retention_ms.and_then(|ms| Ms::try_from(ms).ok()),
            trims: options.trims,
            idempotent_producers: options.idempotent_producers,
            shares: options.sharers > 0,
            cluster,
            unheard_ms: if options.balances { LEASE_MS_MAX as Ms } else { 0 },
            gives_way: options.seed >= GIVES_WAY_FROM,
        };
        let state = State {
            checkers: checkers::all(promises, &clock),
            trace: Vec::new(),
            violation: None,
            counts: Counts::default(),
            ends: BTreeMap::new(),
            last_successes: BTreeMap::new(),
        };
        Model { state: Arc::new(Mutex::new(state)), clock, steps: Arc::default() }
    }

    /// Writes an event down and lets every checker see it.
    pub fn see(&self, event: Event) {
        let mut state = self.state.lock();
        let line = format!("{:>7} {event:?}", self.clock.elapsed());
        state.trace.push(line);
        match &event {
            Event::Acked { slot, first, .. } => {
                *state.counts.acked.entry(first.0).or_default() += 1;
                *state.counts.written.entry(*slot).or_default() += 1;
            }
            Event::Read { reader, slot, offset, expected, .. } => {
                *state.counts.read.entry(*reader).or_default() += 1;
                *state.counts.followed.entry((*reader, *slot)).or_default() += 1;
                state.counts.compacted += u64::try_from(offset - expected).unwrap_or(0);
            }
            Event::Answer { leader: None, .. } | Event::Stable { leader: None, .. } => {
                state.counts.nearby += 1;
            }
            // Of what is compacted each node has something else.
            Event::Whole { slot, end, .. } if slot.0 != KEPT => {
                state.ends.insert(*slot, *end);
            }
            Event::Rotten { .. } => state.counts.rotten += 1,
            Event::Deleted(_) => state.counts.removed += 1,
            Event::Trimmed { .. } => state.counts.trimmed += 1,
            Event::Ended { commit: true, .. } => state.counts.transactions += 1,
            Event::Judged { offsets: (first, last), verdict: Verdict::Accept, .. } => {
                state.counts.accepted += (last - first + 1) as u64;
            }
            Event::Committed(Commit { group, .. }) => *state.counts.committed.entry(*group).or_default() += 1,
            _ => {}
        }
        let State { checkers, violation, .. } = &mut *state;
        for checker in checkers {
            if let Err(why) = checker.see(&event)
                && violation.is_none()
            {
                *violation = Some(format!("{}: {why}", checker.name()));
            }
        }
    }

    pub(super) fn succeeded(&self, worker: Worker) {
        self.state.lock().last_successes.insert(worker, self.clock.elapsed());
    }

    /// Returns when a worker last succeeded, in milliseconds of the run.
    pub(super) fn last_success(&self, worker: Worker) -> Option<Ms> {
        self.state.lock().last_successes.get(&worker).copied()
    }

    /// A step of a transaction is about to be asked for.
    pub fn steps(&self, step: Step, host: &str) {
        self.steps.send_replace(Some((step, host.to_owned())));
    }

    /// Waits until somebody asks `host` for a step of a transaction.
    pub async fn reaches(&self, step: Step, host: &str) {
        let mut steps = self.steps.subscribe();
        let is_it =
            |last: &Option<(Step, String)>| last.as_ref().is_some_and(|(s, h)| *s == step && h == host);
        steps.mark_unchanged();
        while steps.changed().await.is_ok() && !is_it(&steps.borrow_and_update()) {}
    }

    /// Writes a remark down.
    pub fn note(&self, text: impl Into<String>) {
        let text = text.into();
        // With `--log`, this places the nodes' log lines among the faults.
        tracing::info!("{} ms: {text}", self.clock.elapsed());
        self.see(Event::Note(text));
    }

    /// Says that something is wrong which no checker sees.
    pub fn violated(&self, why: String) {
        self.note(format!("VIOLATION {why}"));
        self.state.lock().violation.get_or_insert(why);
    }

    /// The node serves once more.
    pub fn started(&self) {
        self.state.lock().counts.starts += 1;
        self.note("the node serves");
        self.led_anew();
    }

    /// Some partition has another leader, or the same one again.
    pub fn led_anew(&self) {
        self.see(Event::LedAnew { at: self.clock.elapsed() });
    }

    /// The first thing that was wrong.
    pub fn violation(&self) -> Option<String> {
        self.state.lock().violation.clone()
    }

    /// How much happened so far.
    pub fn counts(&self) -> Counts {
        self.state.lock().counts.clone()
    }

    /// Up to where partitions were read as a whole.
    pub fn ends(&self) -> BTreeMap<Slot, Offset> {
        self.state.lock().ends.clone()
    }

    /// The clients' wall clock, or that of the machine where there is one alone.
    pub fn clock(&self) -> &SimClock {
        &self.clock
    }

    /// Everything that was written down.
    pub fn trace(&self) -> Vec<String> {
        self.state.lock().trace.clone()
    }
}
