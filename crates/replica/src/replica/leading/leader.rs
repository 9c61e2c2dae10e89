//! What a leader knows of its followers, and what follows from it. Pure: time comes in as an argument.
//!
//! Three questions are answered here: how far the **high watermark** may go, which replicas are to leave or join the
//! in-sync set, and whether enough of them are there for an acks=all append.
//!
//! The in-sync set is the controller's. A leader proposes changes of it one at a time, and until it knows what became of a
//! proposal it must assume the worse: a replica that is joining may be elected already, one that is leaving may be elected
//! still. The high watermark therefore counts over the **maximal** set, the committed one and whoever is joining.
//!
//! What counts of a replica depends on `acks.all.durability`: with `replicated` its log end, as Kafka has it; with
//! `fsync` what it has told to be on its disk. A follower that tells nothing of syncs counts by its log end.
//!
//! Invariants, within one leader epoch: an offset above what any member of the maximal in-sync set counts is never given
//! as high watermark; a follower that has not fetched in this epoch counts nothing.

use crate::config::topic::Durability;
use crate::metadata::racks::RackRule;
use crate::metadata::topics::effective_min_isr;
use crate::metadata::{Brokers, Partition as Registration};
use crate::types::{BrokerEpoch, Bug, ErrorCode, LeaderEpoch, Ms, NodeId, Offset};

/// An offset that nobody has told yet.
const UNKNOWN: Offset = -1;
/// A time before any other: "never".
const NEVER: Ms = Ms::MIN / 4;
/// Whether a follower that is not in sync has deleted records is waited for as long as it fetches. One whose disk is full does not, and
/// could not say so.
const SILENT_MS_MAX: Ms = 5000;

/// What a leader goes by.
#[derive(Clone, Copy, Debug)]
pub struct Rules {
    /// `acks.all.durability`.
    pub durability: Durability,
    /// `min.insync.replicas`, at least 1. It is capped at the replication factor.
    pub min_insync_replicas: usize,
    /// `replica.lag.time.max.ms`.
    pub lag_ms_max: Ms,
}

/// The leader's own log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Local {
    /// Offset behind the last record.
    pub log_end: Offset,
    /// Everything below it is on the disk.
    pub synced: Offset,
}

impl Local {
    /// How far the leader itself counts for the high watermark.
    pub fn counted(self, durability: Durability) -> Offset {
        match durability {
            Durability::Fsync if Bug::CountsUnsynced.is_planted() => self.log_end,
            Durability::Fsync => self.synced,
            Durability::Replicated => self.log_end,
        }
    }
}

/// What a follower says of itself with a fetch that found its log to be a prefix of the leader's.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct FollowerFetch {
    /// Who fetches.
    pub node: NodeId,
    /// The epoch of its registration, or -1 if it does not say (KIP-903).
    pub broker_epoch: BrokerEpoch,
    /// The offset it wants next: its log end.
    pub offset: Offset,
    /// Its log start offset, or -1.
    pub log_start: Offset,
    /// Everything below it is on its disk; `None` if it does not tell.
    pub synced: Option<Offset>,
}

/// Where a follower stands, for metrics and for those who ask.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Follower {
    /// Who it is.
    pub node: NodeId,
    /// Its log end; -1 until it fetched in this leader epoch, and since the controller has taken it out of the in-sync set.
    pub log_end: Offset,
    /// Its log start offset; -1 if not known.
    pub log_start: Offset,
    /// What is on its disk, if it tells. May be ahead of its log end: one of the two has overtaken the other.
    pub synced: Option<Offset>,
    /// The broker epoch that it fetched with last, or -1.
    pub broker_epoch: BrokerEpoch,
    /// When it last had all that the leader had.
    caught_up_at: Ms,
    /// When it fetched last.
    fetched_at: Ms,
    /// The leader's log end when it fetched last.
    leader_end_then: Offset,
    /// An earlier log end of the leader, with its time. A follower with records in flight is always behind the log end of its previous
    /// fetch, so it counts as caught up to that time once it reports that offset.
    catch_up_goal: Option<(Offset, Ms)>,
    /// The same for what is on its disk: when that last was all that the leader had ...
    synced_up_at: Ms,
    /// ... and the leader's log end, with its time, that its disk has to reach next.
    sync_goal: (Offset, Ms),
    /// Set from when it is found unreachable until its next fetch. Outside the ISR it would otherwise hold the high watermark as a replica
    /// that was caught up moments ago and is about to join.
    is_unreachable: bool,
    /// Set while it is outside the ISR and its disk is far slower than this one.
    has_slow_disk: bool,
    /// Set while it is outside the ISR and its log directory is offline. Its fetch session still names the idle partitions of that
    /// directory, so it looks caught up until the next append, which it never fetches.
    has_offline_dir: bool,
}

impl Follower {
    /// A follower of a new leader. One that is in sync is given the time to fetch.
    fn new(node: NodeId, in_sync: bool, now: Ms) -> Follower {
        let since = if in_sync { now } else { NEVER };
        Follower {
            node,
            log_end: UNKNOWN,
            log_start: UNKNOWN,
            synced: None,
            broker_epoch: -1,
            caught_up_at: since,
            fetched_at: NEVER,
            leader_end_then: UNKNOWN,
            catch_up_goal: None,
            synced_up_at: since,
            sync_goal: (UNKNOWN, NEVER),
            is_unreachable: false,
            has_slow_disk: false,
            has_offline_dir: false,
        }
    }

    /// It has to catch up again before the high watermark waits for it.
    fn forget_progress(&mut self) {
        (self.caught_up_at, self.synced_up_at) = (NEVER, NEVER);
        (self.log_end, self.synced, self.catch_up_goal) = (UNKNOWN, None, None);
    }

    /// How far it counts for the high watermark.
    fn counted(&self, durability: Durability) -> Offset {
        match (durability, self.synced) {
            (Durability::Fsync, Some(_)) if Bug::CountsUnsynced.is_planted() => self.log_end,
            (Durability::Fsync, Some(synced)) => synced.min(self.log_end),
            (Durability::Fsync, None) | (Durability::Replicated, _) => self.log_end,
        }
    }

    /// Kafka's rule: it has everything now, or had everything not long ago. Where syncs count, its disk has to keep up too:
    /// one that hangs would hold the high watermark for as long as its owner goes on fetching.
    fn is_caught_up(&self, leader_end: Offset, rules: &Rules, now: Ms) -> bool {
        let recent = |at: Ms| now - at <= rules.lag_ms_max;
        let has_all = self.log_end == leader_end || recent(self.caught_up_at);
        let counted = self.counted(rules.durability);
        has_all && (counted == self.log_end || counted == leader_end || recent(self.synced_up_at))
    }

    /// The time since the follower's last fetch, and since it was last caught up. `None` if that is not known.
    pub(in crate::replica) fn ms_since_progress(&self, now: Ms) -> [Option<Ms>; 2] {
        [self.fetched_at, self.caught_up_at].map(|at| (at != NEVER).then(|| (now - at).max(0)))
    }

    /// How many offsets the leader has appended since the follower's last fetch. `None` if there was none in this epoch.
    pub(in crate::replica) fn appended_since_fetch(&self, leader_end: Offset) -> Option<i64> {
        (self.leader_end_then != UNKNOWN).then(|| leader_end - self.leader_end_then)
    }

    /// How far it is behind, for people.
    fn in_words(&self, leader_end: Offset, now: Ms) -> String {
        let node = self.node;
        if self.log_end == UNKNOWN {
            return format!("replica {node} has not fetched since this broker became the leader");
        }
        let lacks = leader_end - self.log_end;
        let unsynced = self.synced.map_or(0, |synced| (self.log_end - synced).max(0));
        let ms = now - self.caught_up_at;
        format!(
            "replica {node} is {lacks} offsets behind, has {unsynced} unsynced, and was last caught up {ms} ms ago"
        )
    }

    fn note_synced(&mut self, leader_end: Offset, now: Ms) {
        let synced = self.counted(Durability::Fsync);
        if synced >= leader_end {
            self.synced_up_at = self.synced_up_at.max(now);
        } else if synced < self.sync_goal.0 {
            // Not there yet; what came since does not push the goal away.
            return;
        } else {
            self.synced_up_at = self.synced_up_at.max(self.sync_goal.1);
        }
        self.sync_goal = (leader_end, now);
    }
}

/// The in-sync set as the leader sees it.
#[derive(Clone, PartialEq, Eq, Debug)]
enum Isr {
    /// As the controller has said last.
    Committed(Box<[NodeId]>),
    /// One replica more was proposed.
    PendingExpand { committed: Box<[NodeId]>, joining: NodeId },
    /// Fewer replicas were proposed.
    PendingShrink { committed: Box<[NodeId]>, staying: Box<[NodeId]> },
    /// The same replicas were proposed, to end the leader recovery state or a reassignment.
    PendingConfirmation(Box<[NodeId]>),
}

impl Isr {
    fn committed(&self) -> &[NodeId] {
        match self {
            Isr::Committed(isr)
            | Isr::PendingConfirmation(isr)
            | Isr::PendingExpand { committed: isr, .. }
            | Isr::PendingShrink { committed: isr, .. } => isr,
        }
    }

    /// True if it may be in the set that the controller has.
    fn may_contain(&self, node: NodeId) -> bool {
        self.committed().contains(&node)
            || matches!(self, Isr::PendingExpand { joining, .. } if *joining == node)
    }

    fn maximal_len(&self) -> usize {
        self.committed().len() + usize::from(matches!(self, Isr::PendingExpand { .. }))
    }
}

/// A change of the in-sync set to ask the controller for: AlterPartition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Proposal {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition's epoch that the change is based on.
    pub partition_epoch: i32,
    /// The wanted set, each with the broker epoch that the leader knows it by, or -1.
    pub isr: Vec<(NodeId, BrokerEpoch)>,
}

impl Proposal {
    /// The change with which the replica on `node` takes itself out of the ISR.
    pub(in crate::replica) fn without(node: NodeId, registration: &Registration) -> Proposal {
        let isr = registration.isr.iter().filter(|it| **it != node).map(|it| (*it, -1)).collect();
        Proposal {
            leader_epoch: registration.leader_epoch,
            partition_epoch: registration.partition_epoch,
            isr,
        }
    }
}

/// The partition as the controller says it is after a proposal.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Altered {
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition's epoch.
    pub partition_epoch: i32,
    /// The in-sync set.
    pub isr: Vec<NodeId>,
}

/// What an answer to a proposal means.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterAnswer {
    /// The set is settled; the high watermark may have moved.
    Settled,
    /// The leader has gone on meanwhile; the answer says nothing any more.
    Stale,
    /// What became of it will be in the metadata. Until then the proposal counts as pending.
    AwaitMetadata,
    /// The leader's epoch is over. The metadata will say who leads.
    Replaced,
    /// Ask again: whether it was done is not known.
    SendAgain,
}

/// One partition's leader, in one epoch.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    me: NodeId,
    epoch: LeaderEpoch,
    epoch_start: Offset,
    partition_epoch: i32,
    replicas: usize,
    /// The replicas that a reassignment is adding.
    adding: Box<[NodeId]>,
    is_removing: bool,
    /// The metadata names eligible replicas, or has yet to show the last shrink of the ISR.
    may_have_elr: bool,
    isr: Isr,
    followers: Box<[Follower]>,
    /// `None` unless `min.insync.racks` applies.
    racks: Option<Box<RackRule>>,
}

impl Leader {
    /// Begins the epoch that `registration` names. `log_end` is where it begins. Nothing that followers told another leader,
    /// or this one in an earlier epoch, is taken over: they may have truncated since.
    pub fn begin(me: NodeId, registration: &Registration, log_end: Offset, now: Ms) -> Leader {
        let others = registration.replicas.iter().filter(|&&node| node != me);
        let followers = others.map(|&node| Follower::new(node, registration.isr.contains(&node), now));
        Leader {
            me,
            epoch: registration.leader_epoch,
            epoch_start: log_end,
            partition_epoch: registration.partition_epoch,
            replicas: registration.replicas.len(),
            adding: registration.adding.clone(),
            is_removing: !registration.removing.is_empty(),
            may_have_elr: !registration.elr.is_empty(),
            isr: Isr::Committed(registration.isr.clone()),
            followers: followers.collect(),
            racks: None,
        }
    }

    pub(in crate::replica) fn set_rack_rule(&mut self, rule: Option<RackRule>) {
        self.racks = rule.map(Box::new);
    }

    /// The rule that the ISR does not meet, if any.
    pub(in crate::replica) fn unmet_rack_rule(&self) -> Option<&RackRule> {
        self.racks.as_deref().filter(|rule| !rule.is_met(self.isr.committed()))
    }

    /// The ISR without `leaving`, except for the last member of each rack that `min.insync.racks` needs. Only the controller may give
    /// such a rack up, and until then its member holds the high watermark, so that it can take over. The furthest behind leave first.
    fn isr_without(&self, leaving: impl Fn(&Follower) -> bool) -> Box<[NodeId]> {
        let mut staying = self.isr.committed().to_vec();
        let mut leaving: Vec<&Follower> = self.followers.iter().filter(|it| leaving(it)).collect();
        leaving.sort_by_key(|it| it.log_end);
        for follower in leaving {
            let stays = |node| node != follower.node;
            if self.racks.as_ref().is_none_or(|rule| rule.allows_shrink(&staying, stays)) {
                staying.retain(|node| stays(*node));
            }
        }
        staying.into()
    }

    /// Takes in what the metadata says, in the same leader epoch. What is older than what the leader knows by an answer of
    /// the controller is passed over, and so is what it knows already: another proposal may be under way on top of it.
    pub fn update(&mut self, registration: &Registration) {
        if registration.leader_epoch != self.epoch || registration.partition_epoch < self.partition_epoch {
            return;
        }
        // A response to a proposal does not say whether it has ended a reassignment.
        (self.adding, self.is_removing) = (registration.adding.clone(), !registration.removing.is_empty());
        self.may_have_elr = !registration.elr.is_empty();
        if registration.partition_epoch == self.partition_epoch {
            return;
        }
        self.partition_epoch = registration.partition_epoch;
        self.replicas = registration.replicas.len();
        // The controller has taken it out, since its disk failed or is full, or what is on it has rotted. It has to catch up anew before
        // anything waits for it again. Its log may be cut by now: only its next fetch tells what it has, and not news of a sync that come late.
        let is_taken_out =
            |node: &NodeId| self.isr.committed().contains(node) && !registration.isr.contains(node);
        for follower in self.followers.iter_mut().filter(|f| is_taken_out(&f.node)) {
            follower.forget_progress();
        }
        self.isr = Isr::Committed(registration.isr.clone());
        let others = registration.replicas.iter().filter(|&&node| node != self.me);
        let known = |node: NodeId| self.followers.iter().find(|f| f.node == node).copied();
        // Who is new to the partition has been in sync with nothing.
        self.followers = others.map(|&n| known(n).unwrap_or_else(|| Follower::new(n, false, 0))).collect();
        self.check_invariants();
    }

    /// Forgets the followers' offsets, because the leader's own log was truncated to `log_end`.
    pub(in crate::replica) fn on_truncation(&mut self, log_end: Offset, now: Ms) {
        self.epoch_start = self.epoch_start.min(log_end);
        for follower in &mut self.followers {
            *follower = Follower::new(follower.node, self.isr.may_contain(follower.node), now);
        }
    }

    /// The followers whose logs are not known to be a prefix of the leader's.
    pub(in crate::replica) fn unvalidated_followers(&self) -> impl Iterator<Item = NodeId> {
        self.followers.iter().filter(|it| it.log_end == UNKNOWN).map(|it| it.node)
    }

    /// The leader epoch.
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// Where the log ended when the epoch began.
    pub fn epoch_start(&self) -> Offset {
        self.epoch_start
    }

    /// The in-sync set that the controller has committed, as far as is known.
    pub fn isr(&self) -> &[NodeId] {
        self.isr.committed()
    }

    /// Every other replica.
    pub fn followers(&self) -> &[Follower] {
        &self.followers
    }

    /// True if nobody else is or may be in sync.
    pub fn is_alone(&self) -> bool {
        self.isr.maximal_len() <= 1
    }

    /// True if the controller could elect `node` without an unclean election: it is or may be in the ISR, or it may be an eligible leader
    /// replica (KIP-966). Those exist only while the ISR is too small, and this broker's metadata may not list them yet.
    pub(in crate::replica) fn may_succeed(&self, node: NodeId, rules: &Rules) -> bool {
        let smallest_isr = match &self.isr {
            Isr::PendingShrink { staying, .. } => staying,
            Isr::Committed(isr)
            | Isr::PendingConfirmation(isr)
            | Isr::PendingExpand { committed: isr, .. } => isr,
        };
        self.isr.may_contain(node) || smallest_isr.len() < self.effective_min_isr(rules)
    }

    fn effective_min_isr(&self, rules: &Rules) -> usize {
        // A controller of an earlier release counts the adding replicas, and nothing may be committed that an eligible replica lacks.
        let uncounted = if self.may_have_elr { 0 } else { self.adding.len() };
        effective_min_isr(rules.min_insync_replicas, self.replicas.saturating_sub(uncounted))
    }

    /// Whether an acks=all append may be made: `NOT_ENOUGH_REPLICAS` if too few are in sync for sure.
    pub fn check_before_append(&self, rules: &Rules) -> Result<(), ErrorCode> {
        let enough = self.isr.committed().len() >= self.effective_min_isr(rules) && self.unmet_rack_rule().is_none();
        if enough { Ok(()) } else { Err(ErrorCode::NotEnoughReplicas) }
    }

    /// Whether an append that the high watermark has passed is acknowledged: `NOT_ENOUGH_REPLICAS_AFTER_APPEND` if too few
    /// are left.
    pub fn check_after_append(&self, rules: &Rules) -> Result<(), ErrorCode> {
        let enough = self.isr.maximal_len() >= self.effective_min_isr(rules);
        if enough { Ok(()) } else { Err(ErrorCode::NotEnoughReplicasAfterAppend) }
    }

    /// How far the high watermark may be now; the caller never lets it go back. `None` if it has to stay where it is, since
    /// too few are in sync (KIP-966).
    ///
    /// A replica that is caught up and may join holds it too, or it could never get in: the high watermark would always be
    /// ahead of it.
    pub fn high_watermark(&self, local: Local, rules: &Rules, brokers: &Brokers, now: Ms) -> Option<Offset> {
        if self.check_before_append(rules).is_err() {
            return None;
        }
        let mut lowest = local.counted(rules.durability);
        for follower in &self.followers {
            let counted = follower.counted(rules.durability);
            if Bug::AcksWithoutFollowers.is_planted() || self.is_dropped_early(follower.node) {
                continue;
            }
            if counted < lowest && self.waits_for(follower, local.log_end, rules, brokers, now) {
                lowest = counted;
            }
        }
        assert!(
            Bug::AcksWithoutFollowers.is_planted()
                || (self.followers.iter().filter(|it| self.isr.may_contain(it.node)))
                    .all(|it| lowest <= it.log_end || self.is_dropped_early(it.node)),
            "an electable replica lacks records below the high watermark {lowest}: {self:?}"
        );
        (lowest >= 0).then_some(lowest)
    }

    /// True if the high watermark does not pass `follower`.
    pub(in crate::replica) fn waits_for(
        &self,
        follower: &Follower,
        log_end: Offset,
        rules: &Rules,
        brokers: &Brokers,
        now: Ms,
    ) -> bool {
        self.isr.may_contain(follower.node)
            || (follower.is_caught_up(log_end, rules, now) && may_join(follower, brokers))
    }

    /// A bug: true of a replica that the leader wants to be without, before the controller has agreed.
    fn is_dropped_early(&self, node: NodeId) -> bool {
        Bug::HighWatermarkFromProposedIsr.is_planted()
            && matches!(&self.isr, Isr::PendingShrink { staying, .. } if !staying.contains(&node))
    }

    /// That `node` holds a replica: else `UNKNOWN_LEADER_EPOCH` for one that names the epoch, since it knows of an assignment
    /// that has not come here yet, and `NOT_LEADER_OR_FOLLOWER` for others.
    pub fn check_follower(&self, node: NodeId, names_epoch: bool) -> Result<(), ErrorCode> {
        match self.followers.iter().any(|f| f.node == node) {
            true => Ok(()),
            false if names_epoch => Err(ErrorCode::UnknownLeaderEpoch),
            false => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    /// The in-sync follower among those that `fits`, from which `offset` can be read, with the largest log end; of several
    /// the one that was caught up last.
    pub fn readable_follower(&self, offset: Offset, fits: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let readable = self.followers.iter().filter(|f| {
            self.isr.committed().contains(&f.node)
                && f.log_end >= offset
                && (0..=offset).contains(&f.log_start)
                && fits(f.node)
        });
        readable.max_by_key(|f| (f.log_end, f.caught_up_at, std::cmp::Reverse(f.node))).map(|f| f.node)
    }

    /// The first offset that no replica has deleted, of `own_start` and of the followers that run and fetch.
    pub fn low_watermark(&self, own_start: Offset, brokers: &Brokers, now: Ms) -> Offset {
        let runs = |node| brokers.get(node).is_some_and(|broker| !broker.fenced);
        let fetches = |f: &Follower| self.isr.may_contain(f.node) || now - f.fetched_at <= SILENT_MS_MAX;
        let starts = self.followers.iter().filter(|f| runs(f.node) && fetches(f)).map(|f| f.log_start);
        starts.fold(own_start, Offset::min)
    }

    /// Takes in a fetch. Only for one that has found the follower's log to be a prefix of this one; who diverges has not told
    /// anything yet. `NOT_LEADER_OR_FOLLOWER` if it comes from an earlier life of the broker (KIP-903).
    pub fn on_fetch(
        &mut self,
        fetch: &FollowerFetch,
        log_end: Offset,
        brokers: &Brokers,
        now: Ms,
    ) -> Result<(), ErrorCode> {
        let registered = brokers.get(fetch.node).map(|broker| broker.epoch);
        if fetch.broker_epoch != -1 && registered.is_some_and(|epoch| epoch > fetch.broker_epoch) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        let Some(follower) = self.followers.iter_mut().find(|f| f.node == fetch.node) else {
            return Err(ErrorCode::NotLeaderOrFollower);
        };
        // A follower that returns from a restart or an outage would otherwise hold the high watermark throughout its copy.
        let has_returned = follower.is_unreachable || follower.broker_epoch != fetch.broker_epoch;
        if has_returned && !self.isr.may_contain(fetch.node) {
            follower.forget_progress();
        }
        if fetch.offset >= log_end {
            follower.caught_up_at = follower.caught_up_at.max(now);
        } else if fetch.offset >= follower.leader_end_then && follower.log_end != UNKNOWN {
            // A follower that the controller has removed from the ISR gets no credit for its fetches before that.
            follower.caught_up_at = follower.caught_up_at.max(follower.fetched_at);
        }
        if let Some((_, at)) = follower.catch_up_goal.take_if(|(end, _)| fetch.offset >= *end) {
            follower.caught_up_at = follower.caught_up_at.max(at);
        }
        if fetch.offset < log_end && self.isr.may_contain(fetch.node) {
            follower.catch_up_goal.get_or_insert((log_end, now));
        }
        // News of a sync may have overtaken the fetch, which was sent before the sync had ended. It holds for as long as
        // nothing of that log was taken away again.
        let goes_on = fetch.offset >= follower.log_end && fetch.broker_epoch == follower.broker_epoch;
        let known = follower.synced.filter(|_| goes_on).unwrap_or(UNKNOWN);
        follower.synced = fetch.synced.map(|synced| synced.min(fetch.offset).max(known));
        follower.log_end = fetch.offset;
        follower.log_start = fetch.log_start;
        follower.broker_epoch = fetch.broker_epoch;
        follower.fetched_at = now;
        follower.is_unreachable = false;
        follower.leader_end_then = follower.leader_end_then.max(log_end);
        follower.note_synced(log_end, now);
        Ok(())
    }

    /// Records that a response to `node` reaches the log end. Only then does a follower outside the ISR get a goal: it holds the high
    /// watermark as soon as it counts as caught up, so it must be at most a round trip behind.
    pub(in crate::replica) fn on_sent_all(
        &mut self,
        node: NodeId,
        log_end: Offset,
        now: impl FnOnce() -> Ms,
    ) {
        if !self.isr.may_contain(node)
            && let Some(follower) =
                self.followers.iter_mut().find(|it| it.node == node && it.log_end != UNKNOWN)
        {
            follower.catch_up_goal.get_or_insert_with(|| (log_end, now()));
        }
    }

    /// True if a follower is in sync, no change of that is under way, its log ends where this one does, and all of it is readable:
    /// fetches of it tell nothing new until something happens here. What is not readable yet may become so by time alone.
    pub fn has_everything(&self, node: NodeId, log_end: Offset, high_watermark: Offset) -> bool {
        high_watermark == log_end
            && matches!(&self.isr, Isr::Committed(isr) if isr.contains(&node))
            && self.followers.iter().any(|f| f.node == node && f.log_end == log_end)
    }

    /// A follower that had everything went on asking, for the last time at `at`, and was not looked at. To be called before
    /// anything is appended: it is as if [`on_fetch`](Leader::on_fetch) had been called each time.
    pub fn stood_still(&mut self, node: NodeId, at: Ms) {
        let Some(follower) = self.followers.iter_mut().find(|f| f.node == node) else { return };
        if follower.log_end != UNKNOWN && at > follower.fetched_at {
            follower.caught_up_at = follower.caught_up_at.max(at);
            follower.fetched_at = at;
            follower.note_synced(follower.log_end, at);
        }
    }

    /// Takes in that a follower's disk has caught up to `synced`, in this leader epoch. False if that says nothing: who has
    /// not fetched in this epoch may still have to truncate, and another life of the broker had another log.
    pub fn on_synced(
        &mut self,
        node: NodeId,
        broker_epoch: BrokerEpoch,
        synced: Offset,
        log_end: Offset,
        now: Ms,
    ) -> bool {
        let Some(follower) = self.followers.iter_mut().find(|f| f.node == node) else { return false };
        if follower.log_end == UNKNOWN || follower.broker_epoch != broker_epoch {
            return false;
        }
        if follower.synced.is_some_and(|known| known >= synced) {
            return false;
        }
        // It may be more than the leader knows the follower to have: the fetch that says so comes by another connection. Until
        // then only what was fetched counts.
        follower.synced = Some(synced);
        follower.note_synced(log_end, now);
        true
    }

    /// The change that takes followers out of the in-sync set which have not kept up, if there are any and no other change is
    /// under way. `own_epoch` is this broker's epoch.
    pub fn propose_shrink(
        &mut self,
        log_end: Offset,
        rules: &Rules,
        own_epoch: BrokerEpoch,
        now: Ms,
    ) -> Option<Proposal> {
        let Isr::Committed(committed) = &self.isr else { return None };
        let staying = self.isr_without(|follower| !follower.is_caught_up(log_end, rules, now));
        if staying.len() == committed.len() {
            return None;
        }
        Some(self.begin_shrink(staying, own_epoch))
    }

    /// The change that removes the `unreachable` followers that lack records, if `min.insync.replicas` remain and no other change is
    /// pending. A smaller ISR would not let acks=all writes continue, so that case is left to `replica.lag.time.max.ms`.
    pub(in crate::replica) fn propose_shrink_without(
        &mut self,
        unreachable: &[NodeId],
        log_end: Offset,
        rules: &Rules,
        own_epoch: BrokerEpoch,
    ) -> Option<Proposal> {
        for follower in self.followers.iter_mut().filter(|it| unreachable.contains(&it.node)) {
            follower.is_unreachable = true;
        }
        let Isr::Committed(committed) = &self.isr else { return None };
        let staying =
            self.isr_without(|it| unreachable.contains(&it.node) && it.counted(rules.durability) < log_end);
        if staying.len() == committed.len() || staying.len() < self.effective_min_isr(rules) {
            return None;
        }
        Some(self.begin_shrink(staying, own_epoch))
    }

    /// Keeps follower `node` out of the ISR while `has_slow_disk`, unless `min.insync.replicas` needs it.
    pub(in crate::replica) fn set_slow_disk(&mut self, node: NodeId, has_slow_disk: bool, rules: &Rules) {
        let is_spare = rules.durability == Durability::Fsync && self.check_before_append(rules).is_ok();
        if let Some(follower) = self.followers.iter_mut().find(|it| it.node == node) {
            follower.has_slow_disk = has_slow_disk && is_spare;
        }
    }

    /// Keeps follower `node` out of the ISR while the log directory of its replica is offline. The controller would reject it.
    pub(in crate::replica) fn check_directory(
        &mut self,
        node: NodeId,
        registration: &Registration,
        brokers: &Brokers,
    ) {
        if let Some(follower) = self.followers.iter_mut().find(|it| it.node == node) {
            follower.has_offline_dir = brokers.is_dir_offline(registration, node);
        }
    }

    /// The request that changes no ISR. It reports that this leader has recovered, which any other pending change does too, or else
    /// confirms a reassignment.
    pub(in crate::replica) fn propose_unchanged(&mut self, own_epoch: BrokerEpoch) -> Option<Proposal> {
        let Isr::Committed(committed) = &self.isr else { return None };
        let (pending, proposal) =
            (Isr::PendingConfirmation(committed.clone()), self.proposal(committed, own_epoch));
        Some(self.begin_change(pending, proposal))
    }

    fn begin_shrink(&mut self, staying: Box<[NodeId]>, own_epoch: BrokerEpoch) -> Proposal {
        let proposal = self.proposal(&staying, own_epoch);
        self.begin_change(Isr::PendingShrink { committed: self.isr.committed().into(), staying }, proposal)
    }

    fn begin_change(&mut self, pending: Isr, proposal: Proposal) -> Proposal {
        assert!(matches!(self.isr, Isr::Committed(_)), "one ISR change at a time: {self:?}");
        assert_eq!(pending.committed(), self.isr.committed(), "only the controller changes the ISR");
        self.isr = pending;
        self.check_invariants();
        assert!(self.is_pending(&proposal), "the response to {proposal:?} would be ignored: {self:?}");
        proposal
    }

    /// What holds whatever the controller and the followers send. Checked where the ISR or the replicas change, not for each fetch.
    fn check_invariants(&self) {
        let is_follower = |node: NodeId| self.followers.iter().any(|it| it.node == node);
        assert!(!is_follower(self.me), "a leader does not follow itself: {self:?}");
        assert!(self.followers.len() <= self.replicas, "every follower is a replica: {self:?}");
        match &self.isr {
            Isr::Committed(_) | Isr::PendingConfirmation(_) => {}
            Isr::PendingExpand { committed, joining } => {
                assert!(!committed.contains(joining), "an expansion adds a replica: {self:?}");
                assert!(is_follower(*joining), "a joining replica holds the high watermark: {self:?}");
            }
            Isr::PendingShrink { committed, staying } => {
                assert!(staying.len() < committed.len(), "a shrink removes a replica: {self:?}");
                assert!(
                    staying.iter().all(|it| committed.contains(it)),
                    "a shrink adds no replica: {self:?}"
                );
            }
        }
    }

    /// How far behind those in-sync followers are whom `proposal` leaves out, for the log.
    pub fn left_out(&self, proposal: &Proposal, log_end: Offset, now: Ms) -> String {
        let stays = |node: NodeId| proposal.isr.iter().any(|(staying, _)| *staying == node);
        let in_sync = self.followers.iter().filter(|f| self.isr.committed().contains(&f.node));
        let gone: Vec<String> =
            in_sync.filter(|f| !stays(f.node)).map(|f| f.in_words(log_end, now)).collect();
        gone.join("; ")
    }

    /// The change that takes this broker itself out of the in-sync set, so that another one leads: `None` if nobody else is in
    /// sync, or another change is under way.
    pub fn propose_leave(&mut self, own_epoch: BrokerEpoch) -> Option<Proposal> {
        let Isr::Committed(committed) = &self.isr else { return None };
        let staying: Box<[NodeId]> = committed.iter().copied().filter(|node| *node != self.me).collect();
        if staying.is_empty() || staying.len() == committed.len() {
            return None;
        }
        Some(self.begin_shrink(staying, own_epoch))
    }

    /// The change that takes `node` into the ISR, if it has every committed record, has caught up with this log, may lead, and no
    /// other change is under way.
    pub fn propose_expand(
        &mut self,
        node: NodeId,
        high_watermark: Offset,
        rules: &Rules,
        brokers: &Brokers,
        own_epoch: BrokerEpoch,
    ) -> Option<Proposal> {
        let Isr::Committed(committed) = &self.isr else { return None };
        if committed.contains(&node) {
            return None;
        }
        let follower = self.followers.iter().find(|f| f.node == node)?;
        let counted = follower.counted(rules.durability);
        // The high watermark stands still while the ISR is too small, and acks=1 writes go on.
        let is_caught_up = follower.fetched_at - follower.caught_up_at <= rules.lag_ms_max;
        let has_all = counted >= high_watermark && counted >= self.epoch_start && is_caught_up;
        if !(has_all || Bug::JoinsBehind.is_planted()) || !may_join(follower, brokers) {
            return None;
        }
        let mut wanted = committed.to_vec();
        wanted.push(node);
        let proposal = self.proposal(&wanted, own_epoch);
        Some(self.begin_change(Isr::PendingExpand { committed: committed.clone(), joining: node }, proposal))
    }

    fn proposal(&self, isr: &[NodeId], own_epoch: BrokerEpoch) -> Proposal {
        let epoch_of = |node: NodeId| match self.followers.iter().find(|f| f.node == node) {
            Some(follower) => follower.broker_epoch,
            None if node == self.me => own_epoch,
            None => -1,
        };
        Proposal {
            leader_epoch: self.epoch,
            partition_epoch: self.partition_epoch,
            isr: isr.iter().map(|&node| (node, epoch_of(node))).collect(),
        }
    }

    fn is_pending(&self, proposal: &Proposal) -> bool {
        let wanted = proposal.isr.iter().map(|(node, _)| *node);
        proposal.leader_epoch == self.epoch
            && proposal.partition_epoch == self.partition_epoch
            && match &self.isr {
                Isr::Committed(_) => false,
                Isr::PendingExpand { committed, joining } => {
                    wanted.eq(committed.iter().copied().chain([*joining]))
                }
                Isr::PendingShrink { staying: isr, .. } | Isr::PendingConfirmation(isr) => {
                    wanted.eq(isr.iter().copied())
                }
            }
    }

    /// Takes in the controller's answer. An error of the way there (no answer came) is `SendAgain` to everybody: pass
    /// `REQUEST_TIMED_OUT`.
    pub fn on_answer(&mut self, proposal: &Proposal, answer: Result<&Altered, ErrorCode>) -> AfterAnswer {
        if !self.is_pending(proposal) {
            return AfterAnswer::Stale;
        }
        match answer {
            Ok(altered) => {
                if altered.leader_epoch != self.epoch || altered.partition_epoch < self.partition_epoch {
                    // An answer that belongs to no state known here: whatever it was will come as metadata.
                    return AfterAnswer::AwaitMetadata;
                }
                self.partition_epoch = altered.partition_epoch;
                self.may_have_elr |= matches!(self.isr, Isr::PendingShrink { .. });
                self.isr = Isr::Committed(altered.isr.as_slice().into());
                // This may have raised the replication factor, and the controller then applies the higher minimum ISR at once.
                if !self.is_removing && self.adding.iter().all(|node| altered.isr.contains(node)) {
                    self.adding = Box::default();
                }
                AfterAnswer::Settled
            }
            // The controller says that the partition epoch is right and that nothing was done. No controller can have done it
            // before, nor do it later.
            Err(ErrorCode::OperationNotAttempted | ErrorCode::IneligibleReplica) => {
                self.isr = Isr::Committed(self.isr.committed().into());
                AfterAnswer::Settled
            }
            Err(ErrorCode::FencedLeaderEpoch | ErrorCode::NewLeaderElected) => AfterAnswer::Replaced,
            Err(
                ErrorCode::UnknownTopicOrPartition
                | ErrorCode::UnknownTopicId
                | ErrorCode::InvalidUpdateVersion
                | ErrorCode::InvalidRequest,
            ) => AfterAnswer::AwaitMetadata,
            Err(_unexpected_or_passing) => AfterAnswer::SendAgain,
        }
    }
}

/// Whether a replica may join the ISR: registered, not fenced (KIP-841), not shutting down, reachable, without a slow or offline disk,
/// and in the life in which it fetched (KIP-903).
fn may_join(follower: &Follower, brokers: &Brokers) -> bool {
    brokers.get(follower.node).is_some_and(|broker| {
        broker.is_active()
            && !follower.is_unreachable
            && !follower.has_slow_disk
            && !follower.has_offline_dir
            && (follower.broker_epoch == -1 || follower.broker_epoch == broker.epoch)
    })
}

#[cfg(test)]
#[path = "leader_test.rs"]
mod tests;
