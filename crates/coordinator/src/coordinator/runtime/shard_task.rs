//! The task of one shard.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::{mpsc, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::mailbox::{Call, Coordinator, Envelope, Metadata};
use super::replies::{Held, Replies, ReplyTo};
use super::{Refused, SharedLog, append, loader};
use crate::coordinator::shard::{Cx, Entry, Output, Producer, Shard, Ticket};
use crate::env::clock::at_or_never;
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::replica::{TxnEnd, Verification};
use crate::types::{FastMap, Ms, Offset, PartitionIndex, Rng, ShrinkIfSparse as _, WriteBug};

/// Commands taken from the queue before anything else is looked at.
const COMMANDS_PER_TURN: usize = 64;
/// A deadline that is noticed so late passed while the process stood still. What has arrived meanwhile, such as the heartbeats of members
/// whose sessions are over by the clock, has as long to be read before anything is done about it.
const STALL: Duration = Duration::from_secs(1);
/// How long a partition is left alone that has records of a newer release. Nothing but compaction can take them away from here.
const NEWER_REST: Duration = Duration::from_secs(60);
/// How long deferred records ([`Shard::defers_append`]) wait for the next command. It covers a client's round trip.
const LINGER: Duration = Duration::from_millis(5);
/// How long the shard's deadlines wait after the records of one could not be appended.
const DEADLINE_BACKOFF_MS: Ms = 1000;

/// What was decided and not appended yet.
struct Decided<S: Shard> {
    producer: Option<Producer>,
    /// Of the transaction that the records are part of, if of any.
    verification: Verification,
    records: Vec<S::Record>,
    /// How many of the records each command led to.
    together: Vec<usize>,
    /// Who gets which answer, and how many of the records must be written for it.
    replies: Vec<(usize, Ticket, S::Reply)>,
    /// Whose commands led to records, and how many of the records are written with them.
    asked: Vec<(usize, Ticket)>,
}

impl<S: Shard> Decided<S> {
    fn nothing() -> Decided<S> {
        Decided {
            producer: None,
            verification: Verification::default(),
            records: Vec::new(),
            together: Vec::new(),
            replies: Vec::new(),
            asked: Vec::new(),
        }
    }

    /// Adds what the command of `asked` led to, or what nobody has asked for.
    fn add(&mut self, out: Output<S>, asked: Option<Ticket>) {
        self.producer = out.as_producer;
        let own = out.records.len();
        self.together.push(own);
        self.records.extend(out.records);
        // What writes nothing has seen nothing of what the others write.
        let needed = if own > 0 { self.records.len() } else { 0 };
        self.asked.extend(asked.filter(|_| own > 0).map(|ticket| (needed, ticket)));
        self.replies.extend(out.replies.into_iter().map(|(ticket, reply)| (needed, ticket, reply)));
    }
}

/// What a shard gets when its mailbox is opened, which may be long before its log is ready.
pub(super) struct ShardStart {
    pub(super) is_active: Arc<AtomicBool>,
    pub(super) stop: CancellationToken,
    pub(super) metadata: watch::Receiver<Metadata>,
    /// The image that `metadata` reports changes against.
    pub(super) image: MetadataImage,
    pub(super) rng: Rng,
}

pub(super) struct ShardTask<S: Shard> {
    of: Arc<Coordinator<S>>,
    partition: PartitionIndex,
    log: SharedLog,
    is_active: Arc<AtomicBool>,
    stop: CancellationToken,
    metadata: watch::Receiver<Metadata>,
    image: MetadataImage,
    rng: Rng,
    /// Where [`Cx::monotonic`] counts from.
    began: Instant,
    hard: S::Hard,
    soft: S::Soft,
    /// Offset after the last record written: what a reply without records waits for.
    written: Offset,
    tickets: u64,
    parked: FastMap<Ticket, ReplyTo<S::Reply>>,
    replies: Replies<S::Reply>,
    /// Of commands that share one append ([`Shard::shares_append`]). Between turns it holds only deferred records.
    shared: Decided<S>,
    /// When to append `shared`, if all its records are deferred.
    linger_until: Option<Instant>,
    /// No deadline of the shard is due before this [`Cx::monotonic`] time.
    backoff_until: Ms,
}

impl<S: Shard> ShardTask<S> {
    pub(super) fn new(
        of: Arc<Coordinator<S>>,
        partition: PartitionIndex,
        log: SharedLog,
        ShardStart { is_active, stop, metadata, image, rng }: ShardStart,
    ) -> ShardTask<S> {
        let replies = Replies::new(of.settings.write_timeout);
        ShardTask {
            of,
            partition,
            log,
            is_active,
            stop,
            metadata,
            image,
            rng,
            began: Instant::now(),
            hard: S::Hard::default(),
            soft: S::Soft::default(),
            written: 0,
            tickets: 0,
            parked: FastMap::default(),
            replies,
            shared: Decided::nothing(),
            linger_until: None,
            backoff_until: 0,
        }
    }

    /// Loads, then serves until it is stopped or the partition is not led any more.
    pub(super) async fn run(mut self, mut queue: mpsc::Receiver<Envelope<S>>) {
        if self.load().await {
            self.with_cx(|hard, soft, cx| S::loaded(hard, soft, cx));
            self.is_active.store(true, Ordering::Release);
            self.serve(&mut queue).await;
        }
        // Whoever still waits is told; those in the queue find out by its end.
        self.refuse_all(Refused::NotCoordinator);
    }

    /// True once loaded; false if there is nothing to load any more.
    async fn load(&mut self) -> bool {
        let (name, partition) = (self.of.settings.name, self.partition);
        let stop = self.stop.clone();
        let mut failures: u64 = 0;
        loop {
            let mut hard = S::Hard::default();
            let load = loader::load::<S>(&*self.log, self.of.settings.load_chunk_bytes, &mut hard);
            let loaded = tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                loaded = load => loaded,
            };
            let error = match loaded {
                Ok(loaded) => {
                    let ms = self.began.elapsed().as_millis() as u64;
                    // A failover loads dozens of partitions, most of them at once.
                    if ms >= 1000 {
                        tracing::info!(
                            "Loaded partition {partition} of the {name} up to offset {} in {ms} ms",
                            loaded.end
                        );
                    } else {
                        tracing::debug!(?loaded, "Loaded partition {partition} of the {name} in {ms} ms");
                    }
                    self.hard = hard;
                    self.written = loaded.end;
                    return true;
                }
                Err(loader::LoadError::Read(super::ReadError::NotLeader)) => return false,
                Err(error) => error,
            };
            failures += 1;
            let is_newer = matches!(error, loader::LoadError::Newer { .. });
            // An offline log fails every attempt until the operator acts, which must not flood the log.
            if is_newer || failures.is_power_of_two() {
                tracing::error!("Failed to load partition {partition} of the {name}: {error}. Retrying");
            }
            let rest = if is_newer { NEWER_REST } else { self.of.settings.load_retry };
            tokio::select! {
                biased;
                () = stop.cancelled() => return false,
                () = tokio::time::sleep(rest) => {}
            }
        }
    }

    async fn serve(&mut self, queue: &mut mpsc::Receiver<Envelope<S>>) {
        let mut high_watermark = self.log.high_watermark();
        let mut taken = Vec::with_capacity(COMMANDS_PER_TURN);
        let stop = self.stop.clone();
        let mut metadata = self.metadata.clone();
        let mut listens_until = self.began;
        loop {
            let passed = *high_watermark.borrow_and_update();
            self.replies.release(passed, || self.log.is_certain());
            let wake = self.wake_at().map(|at| at.max(listens_until));
            tokio::select! {
                biased;
                () = stop.cancelled() => return,
                changed = high_watermark.changed() => if changed.is_err() {
                    return;
                },
                () = at_or_never(wake) => {
                    if wake.is_some_and(|at| at != listens_until && at.elapsed() > STALL) {
                        listens_until = Instant::now() + STALL;
                    } else if !self.on_time() {
                        return;
                    }
                },
                changed = metadata.changed() => {
                    let (image, delta) = metadata.borrow_and_update().clone();
                    // The node is stopping if nobody can publish any more.
                    if changed.is_err() || !self.metadata_changed(image, &delta) {
                        return;
                    }
                },
                count = queue.recv_many(&mut taken, COMMANDS_PER_TURN) => {
                    if count == 0 {
                        return;
                    }
                    if count < COMMANDS_PER_TURN && taken.iter().any(|envelope| self.shares_append(envelope)) {
                        // The first of them has woken this task, which runs ahead of all that is ready on its thread.
                        // Others there are about to send more of the kind: they have their turn, and a part in the append.
                        tokio::task::yield_now().await;
                        tokio::select! {
                            biased;
                            _more = queue.recv_many(&mut taken, COMMANDS_PER_TURN - count) => {}
                            () = std::future::ready(()) => {}
                        }
                    }
                    for envelope in taken.drain(..) {
                        if !self.handle(envelope) {
                            return;
                        }
                    }
                    if self.linger_until.is_none() && !self.append_shared() {
                        return;
                    }
                },
            }
        }
    }

    fn monotonic(&self) -> Ms {
        self.began.elapsed().as_millis() as Ms
    }

    fn next_deadline(&self) -> Option<Ms> {
        S::next_deadline(&self.soft).map(|at| at.max(self.backoff_until))
    }

    fn wake_at(&self) -> Option<Instant> {
        let due = self.next_deadline();
        let due = due.map(|at| self.began + Duration::from_millis(at.max(0) as u64));
        [due, self.linger_until, self.replies.next_expiry()].into_iter().flatten().min()
    }

    fn with_cx<R>(&mut self, call: impl FnOnce(&S::Hard, &mut S::Soft, &mut Cx<'_, S::Config>) -> R) -> R {
        let mut cx = Cx {
            now: self.of.clock.now(),
            monotonic: self.monotonic(),
            cluster: &self.image,
            config: &*self.of.config,
            max_batch_bytes: self.log.max_batch_bytes(),
            rng: &mut self.rng,
        };
        call(&self.hard, &mut self.soft, &mut cx)
    }

    /// True if what it leads to may be written together with what is queued behind it.
    fn shares_append(&self, envelope: &Envelope<S>) -> bool {
        match envelope {
            Envelope::Command { command, .. } | Envelope::Prepared { command, .. } => {
                S::shares_append(&self.hard, command)
            }
            Envelope::EndTxn { .. } | Envelope::Inspect(_) | Envelope::Call { .. } => false,
        }
    }

    /// Decides one command, and carries it out unless that can wait for the commands behind it. False if the partition is
    /// not led any more.
    fn handle(&mut self, envelope: Envelope<S>) -> bool {
        let (command, verification, to) = match envelope {
            Envelope::Command { command, verification, to } => (command, verification, to),
            Envelope::Prepared { command, prepare, to } => {
                prepare(&mut self.soft);
                (command, Verification::default(), to)
            }
            Envelope::Inspect(read) => {
                read(&self.hard, &self.soft);
                return true;
            }
            Envelope::Call { call, to } => return self.call(call, to),
            Envelope::EndTxn { end, to } => return self.end_transaction(&end, to),
        };
        let defers = S::defers_append(&command);
        let shares = defers || S::shares_append(&self.hard, &command);
        if !shares && !WriteBug::OvertakesLingeringRecord.is_planted() && !self.append_shared() {
            return false;
        }
        self.tickets += 1;
        let ticket = Ticket(self.tickets);
        self.parked.insert(ticket, to);
        let (mut out, releases_early) = (Output::default(), S::releases_early(&command));
        self.with_cx(|hard, soft, cx| S::handle(hard, soft, cx, ticket, command, &mut out));
        if releases_early {
            for (other, reply) in out.replies.extract_if(.., |(other, _)| *other != ticket) {
                if let Some(to) = self.parked.remove(&other) {
                    self.replies.hold(self.written, Held::Reply(to, reply));
                }
            }
        }
        if shares && out.as_producer.is_none() && out.work.is_empty() {
            if !defers {
                self.linger_until = None;
            } else if self.shared.together.is_empty() && !out.records.is_empty() {
                self.linger_until = Some(Instant::now() + LINGER);
            }
            self.shared.add(out, Some(ticket));
            return true;
        }
        self.append_shared() && self.carry_out(out, verification, Some(ticket))
    }

    /// Decides and carries out a [`Coordinator::call`]. False if the partition is not led any more.
    fn call(&mut self, call: Call<S>, to: ReplyTo<()>) -> bool {
        if !self.append_shared() {
            return false;
        }
        let mut out = Output::default();
        self.with_cx(|hard, soft, cx| call(hard, soft, cx, &mut out));
        debug_assert!(out.work.is_empty(), "a call starts no work");
        let mut decided = Decided::nothing();
        decided.add(out, None);
        let outcome = self.try_append(decided);
        match outcome {
            Ok(()) => self.replies.hold(self.written, Held::Called(to)),
            Err(why) => _ = to.send(Err(why)),
        }
        outcome != Err(Refused::NotCoordinator)
    }

    /// Appends and replays the end of a transaction. False if the partition is not led any more.
    fn end_transaction(&mut self, end: &TxnEnd, to: ReplyTo<()>) -> bool {
        if !self.append_shared() {
            let _ = to.send(Err(Refused::NotCoordinator));
            return false;
        }
        match self.log.append_marker(end) {
            Ok(at) => {
                let producer = Producer { id: end.producer_id, epoch: end.producer_epoch };
                let committed = end.marker.commit;
                S::replay(&mut self.hard, at, Entry::EndTxn { producer, committed });
                self.written = at + 1;
                self.replies.hold(self.written, Held::TxnEnded(to));
                true
            }
            Err(error) => {
                let (coordinator, partition) = (self.of.settings.name, self.partition);
                tracing::warn!(
                    ?end,
                    "Failed to write a transaction marker to partition {partition} of the {coordinator}: {error}"
                );
                let why = Refused::from(error);
                let _ = to.send(Err(why));
                why != Refused::NotCoordinator
            }
        }
    }

    /// Appends what has waited for that. False if the partition is not led any more.
    fn append_shared(&mut self) -> bool {
        self.linger_until = None;
        let shared = std::mem::replace(&mut self.shared, Decided::nothing());
        shared.together.is_empty() || self.append(shared)
    }

    /// Does what is due.
    fn on_time(&mut self) -> bool {
        if !self.append_shared() {
            return false;
        }
        self.replies.expire();
        while self.next_deadline().is_some_and(|at| at <= self.monotonic()) {
            let mut out = Output::default();
            self.with_cx(|hard, soft, cx| S::on_deadline(hard, soft, cx, &mut out));
            let asked = out.decided;
            let (mirrored, written) = (out.records.iter().any(S::is_mirrored), self.written);
            if !self.carry_out(out, Verification::default(), asked) {
                return false;
            }
            if mirrored && self.written == written {
                // The failed append has rebuilt `soft`, and with it the deadline. A zero timeout is due again at once,
                // so this loop would never release its thread, which the followers may need to rejoin the ISR.
                self.backoff_until = self.monotonic() + DEADLINE_BACKOFF_MS;
            }
        }
        true
    }

    fn metadata_changed(&mut self, image: MetadataImage, delta: &MetadataDelta) -> bool {
        if !self.append_shared() {
            return false;
        }
        // Some images may have been missed; then the difference has to be found.
        let found = match delta.before.offset() == self.image.offset() {
            true => None,
            false => Some(MetadataDelta::between(&self.image, &image)),
        };
        self.image = image;
        let delta = found.as_ref().unwrap_or(delta);
        let mut out = Output::default();
        self.with_cx(|hard, soft, cx| S::metadata_changed(hard, soft, cx, delta, &mut out));
        self.carry_out(out, Verification::default(), None)
    }

    /// Appends and replays the records, has the replies wait for them, and begins the work. False if the partition is not led
    /// any more.
    fn carry_out(&mut self, mut out: Output<S>, verification: Verification, asked: Option<Ticket>) -> bool {
        let mut decided = Decided { verification, ..Decided::nothing() };
        let work = std::mem::take(&mut out.work);
        decided.add(out, asked);
        if !self.append(decided) {
            return false;
        }
        for work in work {
            self.of.do_elsewhere(self.partition, self.log.leader_epoch(), work);
        }
        true
    }

    fn append(&mut self, decided: Decided<S>) -> bool {
        self.try_append(decided) != Err(Refused::NotCoordinator)
    }

    fn try_append(&mut self, mut decided: Decided<S>) -> Result<(), Refused> {
        let mirrored = decided.records.iter().any(S::is_mirrored);
        let mut written = 0;
        let (replies, asked) = (std::mem::take(&mut decided.replies), std::mem::take(&mut decided.asked));
        let outcome = self.write(decided, &mut written);
        for (needed, ticket, reply) in replies {
            let Some(to) = self.parked.remove(&ticket) else { continue };
            match outcome {
                Err(why) if needed > written => {
                    let _ = to.send(Err(why));
                }
                Ok(()) | Err(_) => self.replies.hold(self.written, Held::Reply(to, reply)),
            }
        }
        self.parked.shrink_if_sparse();
        let Err(why) = outcome else { return Ok(()) };
        // Who waits for what was to follow from these records waits for nothing.
        for (_, ticket) in asked.into_iter().filter(|(needed, _)| *needed > written) {
            if let Some(to) = self.parked.remove(&ticket) {
                let _ = to.send(Err(why));
            }
        }
        if mirrored && why != Refused::NotCoordinator {
            // What is not in the log runs ahead of it: fall back to what the log says. Whoever is parked asks again.
            self.soft = S::Soft::default();
            self.refuse_parked(Refused::NotAvailable);
            self.with_cx(|hard, soft, cx| S::loaded(hard, soft, cx));
        }
        Err(why)
    }

    /// Counts in `done` the records that are in the log and replayed, also where it fails.
    fn write(&mut self, decided: Decided<S>, done: &mut usize) -> Result<(), Refused> {
        let Decided { producer, verification, records, together, .. } = decided;
        if records.is_empty() {
            return Ok(());
        }
        let settings = &self.of.settings;
        let (now, max_bytes) = (self.of.clock.now(), self.log.max_batch_bytes());
        let packed = append::pack(&records, &together, producer, now, settings.compression, max_bytes);
        let packed = packed.map_err(|error| {
            tracing::error!(
                "Cannot encode a record for partition {} of the {}: {error}",
                self.partition,
                settings.name
            );
            Refused::TooLarge
        })?;
        let mut records = records.into_iter();
        for batch in packed {
            let last = self.log.append(batch.batch, verification).map_err(|error| {
                // Whoever asks is refused, and asks again.
                if self.of.repeats.is_due(&error.to_string()) {
                    let (coordinator, partition) = (settings.name, self.partition);
                    tracing::warn!("Failed to append to partition {partition} of the {coordinator}: {error}");
                }
                Refused::from(error)
            })?;
            let first = last + 1 - batch.records as Offset;
            for (at, record) in (first..).zip(records.by_ref().take(batch.records)) {
                S::replay(&mut self.hard, at, Entry::Record { producer, record });
            }
            self.written = last + 1;
            *done += batch.records;
        }
        Ok(())
    }

    fn refuse_parked(&mut self, why: Refused) {
        for (_, to) in self.parked.drain() {
            let _ = to.send(Err(why));
        }
    }

    fn refuse_all(&mut self, why: Refused) {
        self.refuse_parked(why);
        self.replies.refuse(why);
    }
}
