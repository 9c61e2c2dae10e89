//! Reading, for consumers and followers.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::MutexGuard;

use super::follower_reads::FollowerReads;
use super::state::check_epoch;
use super::{
    Deferred, Isolation, Partition, PartitionRead, Rack, Read, Role, State, fault_code,
    verified_read_error_code,
};
use crate::replica::purgatory::FetchWaiter;
use crate::replica::state::SessionNews;
use crate::replica::tiering::{PendingRead, RemoteRead};
use crate::storage::{Integrity, LogRead, ReadOutcome, StorageError, WaitsFor};
use crate::types::{Bug, ErrorCode, LeaderEpoch, NodeId, Offset, ProducerId, WriteBug};

/// What a fetch session adds to a [`Read`].
#[derive(Clone, Copy, Default)]
pub(in crate::replica) struct SessionRead<'a> {
    /// If a consumer has read everything, the result is quiet and the next change is reported to this waiter, under the given slot.
    pub(in crate::replica) watch: Option<(&'a Arc<FetchWaiter>, usize)>,
    /// The read begins behind records that are in flight to the follower, and not at an offset that the follower has reported.
    pub(in crate::replica) is_ahead: bool,
}

/// What [`State::read`] leaves for its caller.
#[derive(Default)]
struct Unfinished {
    /// The read was shortened because bytes have to be verified first.
    is_unverified: bool,
    remote: Option<PendingRead>,
}

impl Partition {
    /// Reads as the leader; for consumers that may read from followers (KIP-392), also as a follower. A follower's read tells
    /// how far the follower is.
    pub fn read(self: &Arc<Self>, read: &Read<'_>) -> PartitionRead {
        if read.waits_for == WaitsFor::Index && self.is_responsive() {
            self.reading(|| self.shared.hooks.verify(self, read));
        }
        match self.lock_for_request() {
            Ok(state) => self.reading(|| self.read_locked(state, read, SessionRead::default()).0),
            Err(error) => PartitionRead::failed(error),
        }
    }

    /// [`Partition::read`], with what the reader would have to wait for.
    pub(in crate::replica) fn read_or_defer(
        self: &Arc<Self>,
        read: &Read<'_>,
        session: SessionRead<'_>,
    ) -> (PartitionRead, Option<Deferred>) {
        match self.lock.is_readable().then(|| self.lock_unless_stalled()).flatten() {
            Some(state) => self.reading(|| self.read_locked(state, read, session)),
            None => (PartitionRead::failed(ErrorCode::KafkaStorageError), Some(Deferred::Stalled)),
        }
    }

    fn read_locked(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        read: &Read<'_>,
        session: SessionRead<'_>,
    ) -> (PartitionRead, Option<Deferred>) {
        #[cfg(any(test, feature = "sim"))]
        {
            state.read_count += 1;
        }
        // Followers are answered without a lease: what they have makes nothing readable that could be lost.
        if read.follower.is_none() {
            let rejection = match state.role {
                Role::Leader(_) => self.check_lease(&state).err().map(PartitionRead::failed),
                Role::NotLeader { leader, .. } => FollowerReads::new(self).send_back_to(leader, &mut state, read),
                Role::Offline | Role::Gone(_) => None,
            };
            if let Some(rejection) = rejection {
                return (rejection, None);
            }
        }
        if let Some(node) = read.rack.and_then(|rack| self.preferred_replica(&state, rack, read.offset))
            && state.check_leader_epoch(read.current_leader_epoch).is_ok()
        {
            return (state.only_says(node).unwrap_or_else(PartitionRead::failed), None);
        }
        let mut unfinished = Unfinished::default();
        let mut found = state.read(self, read, &mut unfinished).unwrap_or_else(PartitionRead::failed);
        if read.follower.is_some() && matches!(state.role, Role::NotLeader { .. }) {
            // Other partitions may fill the rest of the response.
            let bytes = found.records.as_ref().map_or(0, |records| records.len.max(read.bytes_max));
            self.shared.handovers.note_read(self.shared.now(), bytes);
            state.commit.on_successor_read();
        }
        if found.is_cold {
            return (found, Some(Deferred::Cold));
        }
        if found.error == ErrorCode::OffsetOutOfRange && self.may_exist_elsewhere(&state, read) {
            found.error = ErrorCode::NotLeaderOrFollower;
        }
        if let Some(follower) = &read.follower
            && follower.is_first
            && !found.is_urgent()
        {
            assert!(
                !session.is_ahead || WriteBug::CountsSentRecords.is_planted(),
                "only an offset that follower {} has reported counts for the ISR and the high watermark of {}",
                follower.node,
                self.name()
            );
            self.fetched(&mut state, read, follower, &mut found);
        }
        if let Some(follower) = read.follower.filter(|_| found.records.is_some() && !found.goes_on) {
            let (_, log_end) = state.log_offsets();
            if let Some(leader) = state.role.as_leader() {
                leader.on_sent_all(follower.node, log_end, || self.shared.now());
            }
        }
        if matches!(found.error, ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower) {
            found.current_leader = match state.role {
                Role::Leader(ref leader) => Some((self.shared.node_id, leader.epoch())),
                // Nobody is not named: librdkafka would look for him among the brokers of the answer.
                Role::NotLeader { leader, epoch } if leader >= 0 => Some((leader, epoch)),
                Role::NotLeader { .. } | Role::Offline | Role::Gone(_) => None,
            };
        }
        if !found.is_urgent() {
            let session =
                SessionRead { watch: session.watch.filter(|_| unfinished.remote.is_none()), ..session };
            found.is_quiet = self.register_reader(&mut state, read, session, &found);
        }
        if let Some(reader) = read.reader.filter(|_| found.records.is_some()) {
            state.damage.sent(reader, read.offset);
        }
        self.shared.hooks.on_read(self, &mut state, unfinished.is_unverified.then_some(read));
        (found, unfinished.remote.map(Deferred::Remote))
    }

    /// True if another replica may have the offset that this log lacks. `OFFSET_OUT_OF_RANGE` would reset the consumer.
    fn may_exist_elsewhere(&self, state: &State, read: &Read<'_>) -> bool {
        match state.role {
            // A replica that is being repaired has truncated records that exist.
            Role::NotLeader { .. } => !state.may_elect(self.shared.node_id),
            // The consumer may have read from a successor of which this leader has not learned.
            Role::Leader(_) => {
                let (_, end) = state.log_offsets();
                read.follower.is_none() && read.offset > end && self.may_be_stale_in(state)
            }
            Role::Offline | Role::Gone(_) => false,
        }
    }

    /// Has the reader notified of the next change. Returns true if its session may skip the partition until then.
    fn register_reader(
        &self,
        state: &mut State,
        read: &Read<'_>,
        session: SessionRead<'_>,
        found: &PartitionRead,
    ) -> bool {
        let mut is_idle = match (read.news, &read.follower) {
            (Some(news), Some(follower)) => {
                state.try_mark_idle(follower.node, news, session.is_ahead.then_some(read.offset))
            }
            _ => false,
        };
        if let Some((waiter, slot)) = session.watch
            && found.is_at_end(read)
            && !read.rack.is_some_and(|rack| state.may_redirect(self, rack))
        {
            state.commit.consumers().watch(waiter, slot);
            is_idle = true;
        }
        match (read.waiter.filter(|_| !is_idle), read.follower) {
            (Some(waiter), None) => state.commit.consumers().add(waiter),
            (Some(waiter), Some(_)) => state.leader.fetches().add(waiter),
            (None, _) => {}
        }
        is_idle
    }

    /// The in-sync follower in `rack` to which a consumer at `offset` is to be sent, as Kafka's rack-aware selector chooses:
    /// none if this broker is in the rack itself, and else the one that has most.
    fn preferred_replica(&self, state: &State, rack: Rack<'_>, offset: Offset) -> Option<NodeId> {
        let Role::Leader(leader) = &state.role else { return None };
        let brokers = self.shared.brokers.load();
        let in_rack = |node| brokers.get(node).filter(|b| !b.fenced && b.rack.as_deref() == Some(rack.name));
        if in_rack(self.shared.node_id).is_some() {
            return None;
        }
        // Sent to a broker that it does not know, a consumer comes here again, and would be sent there again.
        let is_known = |node| in_rack(node).is_some_and(|broker| broker.endpoint(rack.listener).is_some());
        leader.readable_follower(offset, is_known)
    }

    /// A fetch gave up waiting here.
    pub fn forget_waiter(&self, waiter: &Arc<FetchWaiter>) {
        // A waiter that stays is dropped with the partition's next change.
        let Some(mut state) = self.lock_unless_stalled() else { return };
        state.commit.consumers().forget(waiter);
        state.leader.fetches().forget(waiter);
    }

    /// How many connections have fetches waiting here, or watch this partition for their session.
    pub fn waiting_fetches(&self) -> usize {
        let mut state = self.lock();
        state.commit.consumers().len() + state.leader.fetches().len()
    }

    /// Unregisters a session that no longer fetches this partition.
    pub fn forgotten_by(&self, session: &Arc<SessionNews>) {
        // The caller holds the lock of other sessions too. The partition's next append unregisters all sessions.
        let Some(state) = &mut self.lock_unless_stalled() else { return };
        let state = &mut **state;
        if let Some(leader) = state.role.as_leader() {
            state.leader.remove_idle(session, leader);
        }
    }

    /// The number of followers that skip the partition.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn passed_by(&self) -> usize {
        self.lock().leader.idle_count()
    }

    /// The number of reads since the last call.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn take_read_count(&self) -> usize {
        std::mem::take(&mut self.lock().read_count)
    }
}

impl State {
    /// Whether a follower's progress, which consumers are not notified of, could make it the preferred replica for `rack`.
    fn may_redirect(&self, partition: &Partition, rack: Rack<'_>) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        let brokers = partition.shared.brokers.load();
        let in_rack = |node| brokers.get(node).is_some_and(|b| b.rack.as_deref() == Some(rack.name));
        leader.followers().iter().any(|follower| in_rack(follower.node))
    }

    /// The response that sends a consumer to another replica: no records, and where its log is.
    pub(super) fn only_says(&mut self, preferred: NodeId) -> Result<PartitionRead, ErrorCode> {
        Ok(PartitionRead { preferred_replica: Some(preferred), ..self.without_records()? })
    }

    /// What every answer says of the log.
    fn without_records(&mut self) -> Result<PartitionRead, ErrorCode> {
        Ok(PartitionRead {
            last_stable_offset: self.readable_end(Isolation::ReadCommitted)?,
            high_watermark: self.commit.high_watermark(),
            log_start_offset: self.log().log_start_offset(),
            ..PartitionRead::failed(ErrorCode::None)
        })
    }

    fn read(
        &mut self,
        partition: &Arc<Partition>,
        read: &Read<'_>,
        unfinished: &mut Unfinished,
    ) -> Result<PartitionRead, ErrorCode> {
        let leader_epoch = self.check_reader(read)?;
        let mut found = self.without_records()?;
        found.diverging_epoch = self.diverging_epoch(read, leader_epoch)?;
        if found.diverging_epoch.is_some() {
            return Ok(found);
        }
        if read.follower.is_none() && self.is_ahead_of_copy(read.offset) {
            // OFFSET_OUT_OF_RANGE would reset a consumer that brings its position from the source.
            found.aborted = (read.isolation == Isolation::ReadCommitted).then(Vec::new);
            return Ok(found);
        }
        let end = match (&read.follower, read.isolation) {
            (Some(_), _) => self.log().log_end_offset(),
            (None, Isolation::ReadUncommitted) if Bug::ReadsAboveHighWatermark.is_planted() => {
                self.log().log_end_offset()
            }
            (None, Isolation::ReadUncommitted) => self.commit.high_watermark(),
            (None, Isolation::ReadCommitted) => found.last_stable_offset,
        };
        let mut from = read.offset;
        if self.log().is_remote(from).map_err(fault_code)? {
            if read.follower.is_some() {
                return Err(ErrorCode::OffsetMovedToTieredStorage);
            }
            let is_committed = read.isolation == Isolation::ReadCommitted;
            let without_records = PartitionRead { aborted: is_committed.then(Vec::new), ..found.clone() };
            match partition.shared.hooks.read_remote(partition, read, end, leader_epoch)? {
                RemoteRead::Records(slice, aborted) => {
                    let aborted = is_committed.then_some(aborted);
                    return Ok(PartitionRead { records: Some(slice), aborted, goes_on: true, ..found });
                }
                RemoteRead::ContinueAt(offset) if !self.log().is_remote(offset).map_err(fault_code)? => {
                    from = offset
                }
                RemoteRead::ContinueAt(_) | RemoteRead::Nothing => return Ok(without_records),
                RemoteRead::Pending(pending) => {
                    unfinished.remote = Some(pending);
                    return Ok(without_records);
                }
            }
        }
        self.read_local(read, from..end, found, unfinished)
    }

    /// Fails unless this replica serves the reader. Returns the current leader epoch.
    pub(super) fn check_reader(&self, read: &Read<'_>) -> Result<LeaderEpoch, ErrorCode> {
        let leader_epoch = match self.role {
            // A replica without a role may still be restoring its tail. OFFSET_OUT_OF_RANGE would reset the consumer.
            Role::NotLeader { epoch, .. }
                if epoch >= 0 && read.from_any_replica && read.follower.is_none() =>
            {
                check_epoch(read.current_leader_epoch, epoch)
            }
            // A newly elected leader restores what its recovery truncated: see `election::tail_recovery`.
            Role::NotLeader { leader, epoch }
                if epoch == read.current_leader_epoch
                    && read.follower.is_some_and(|it| it.node == leader) =>
            {
                Ok(epoch)
            }
            _ => self.check_leader_epoch(read.current_leader_epoch),
        }?;
        self.check_not_diverged()?;
        if let (Some(follower), Role::Leader(leader)) = (&read.follower, &self.role) {
            leader.check_follower(follower.node, read.current_leader_epoch >= 0)?;
        }
        Ok(leader_epoch)
    }

    /// The largest common epoch and its end, if the reader's log is not a prefix of this one (KIP-595).
    fn diverging_epoch(
        &mut self,
        read: &Read<'_>,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        if read.last_fetched_epoch < 0 {
            return Ok(None);
        }
        let end_of_last = if matches!(self.role, Role::Leader(_)) {
            self.end_of_epoch(read.last_fetched_epoch, leader_epoch)?
        } else {
            match self.log().end_offset_for_epoch(read.last_fetched_epoch).map_err(fault_code)? {
                None if read.follower.is_some() => {
                    let end = self.log().log_end_offset();
                    Some((self.log().epoch_for_offset(end - 1).map_err(fault_code)?.unwrap_or(0), end))
                }
                known => known,
            }
        };
        let (epoch, end) = end_of_last.ok_or(ErrorCode::OffsetOutOfRange)?;
        Ok((epoch < read.last_fetched_epoch || end < read.offset).then_some((epoch, end)))
    }

    /// Adds the records of the local log to `found`.
    fn read_local(
        &mut self,
        read: &Read<'_>,
        Range { start: from, end }: Range<Offset>,
        mut found: PartitionRead,
        unfinished: &mut Unfinished,
    ) -> Result<PartitionRead, ErrorCode> {
        // A remote result is handed out once, so the read that follows it cannot be deferred again.
        let waits_for = if from == read.offset { read.waits_for } else { WaitsFor::Disk };
        let is_repeat = read.reader.is_some_and(|reader| self.damage.take_repeat(reader, read.offset));
        let wanted = LogRead {
            from,
            max_bytes: read.bytes_max,
            upto: end,
            min_one_message: read.whole_batch,
            waits_for,
        };
        let (outcome, integrity) =
            self.log().verifier().read_verified(wanted, is_repeat).map_err(verified_read_error_code)?;
        if integrity == Integrity::Corrupt {
            return Err(ErrorCode::KafkaStorageError);
        }
        unfinished.is_unverified = integrity == Integrity::Unverified;
        if outcome.is_cold || (unfinished.is_unverified && waits_for == WaitsFor::Nothing) {
            return Ok(PartitionRead { is_cold: true, ..found });
        }
        if outcome.lacks_index {
            self.index.note_missing();
        }
        if read.isolation == Isolation::ReadCommitted && read.follower.is_none() {
            if waits_for == WaitsFor::Nothing
                && outcome.slice.is_some()
                && self.log().unread_lists(from).next().is_some()
            {
                return Ok(PartitionRead { is_cold: true, ..found });
            }
            found.aborted = self.aborted_in(from, &outcome, end).map_err(fault_code)?;
            if found.aborted.is_none() {
                // Nothing is given while it is not known what of it was taken back.
                found.aborted = Some(Vec::new());
                return Ok(found);
            }
        }
        found.goes_on = outcome.goes_on && outcome.slice.is_some();
        found.records = outcome.slice;
        Ok(found)
    }

    /// The aborted transactions that concern what a reader of committed records was given: bounded by the bytes it was
    /// given, for every such transaction has records or a marker among them. `None` while that is not known.
    fn aborted_in(
        &mut self,
        from: Offset,
        read: &ReadOutcome,
        end: Offset,
    ) -> Result<Option<Vec<(ProducerId, Offset)>>, StorageError> {
        if read.slice.is_none() {
            return Ok(Some(Vec::new()));
        }
        let log = self.log();
        let upto = log.offset_behind(read, end)?;
        let aborted = log.aborted_transactions(from, upto)?;
        if aborted.is_none() {
            self.txn_index.note_missing();
        }
        Ok(aborted.map(|all| all.iter().map(|txn| (txn.producer_id, txn.first_offset)).collect()))
    }
}
