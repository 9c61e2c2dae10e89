//! Reading, for consumers and followers.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::leading::check_epoch;
use super::{Lost, Partition, Role, State, fault_code, read_error_code};
use crate::replica::purgatory::FetchWaiter;
use crate::replica::state::SessionNews;
use crate::replica::tiering::{PendingRead, RemoteRead};
use crate::replica::upkeep::damage::Reader;
use crate::storage::{
    Cold, FileSlice, IndexJob, Integrity, LogRead, ReadError, StorageError, WaitsFor, first_damage,
};
use crate::types::{BrokerEpoch, Bug, ErrorCode, LeaderEpoch, NodeId, Offset, ProducerId};
use crate::wire::batch::batches;

/// Which records a reader may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Isolation {
    /// Everything up to the high watermark.
    ReadUncommitted,
    /// What no open transaction may still take back.
    ReadCommitted,
}

impl Isolation {
    /// What `isolation_level` says on the wire: 0 uncommitted, anything else committed.
    pub fn from_level(level: i8) -> Isolation {
        if level == 0 { Isolation::ReadUncommitted } else { Isolation::ReadCommitted }
    }
}

/// The rack of a consumer that is to be sent to a replica there (KIP-392).
#[derive(Clone, Copy, Debug)]
pub struct Rack<'a> {
    /// Its name.
    pub name: &'a str,
    /// The listener by which the consumer comes. It knows of no broker that does not have it.
    pub listener: &'a str,
}

/// A read to make.
pub struct Read<'a> {
    /// The first offset wanted.
    pub offset: Offset,
    /// The most bytes to return.
    pub bytes_max: u32,
    /// Return the first batch whole even if it is larger than that.
    pub whole_batch: bool,
    /// Which records may be seen.
    pub isolation: Isolation,
    /// The leader epoch that the reader believes in, or -1.
    pub current_leader_epoch: LeaderEpoch,
    /// The epoch of the last record that the reader has, or -1 (KIP-595).
    pub last_fetched_epoch: LeaderEpoch,
    /// Whom to tell of what arrives from here on.
    pub waiter: Option<&'a Arc<FetchWaiter>>,
    /// Set if a follower reads, which does so to the end of the log.
    pub follower: Option<FollowerRead>,
    /// True for a consumer that may read from followers (KIP-392): one whose fetch has a place for the rack.
    pub from_any_replica: bool,
    /// The consumer's rack, where consumers are to be sent to replicas in their racks.
    pub rack: Option<Rack<'a>>,
    /// The session of a follower, which passes by what it need not look at.
    pub news: Option<&'a Arc<SessionNews>>,
    /// Who reads, with the first look of each request: whoever asks for the same records again may have found them damaged.
    pub reader: Option<Reader>,
    /// What it may hold its thread up for. Who does not wait for an index that is lost is given nothing until it is made anew, and his
    /// waiter is told then.
    pub waits_for: WaitsFor,
}

/// What a follower says of itself with a read.
#[derive(Clone, Copy, Debug)]
pub struct FollowerRead {
    /// Which broker it is.
    pub node: NodeId,
    /// The epoch of its registration, or -1 (KIP-903).
    pub broker_epoch: BrokerEpoch,
    /// Its log start offset, or -1.
    pub log_start: Offset,
    /// Everything below it is on its disk; `None` if it does not tell.
    pub synced: Option<Offset>,
    /// False where a fetch that waited reads again: what it said of itself is old by then.
    pub is_first: bool,
}

/// What a read has found.
#[derive(Clone, Debug)]
pub struct PartitionRead {
    /// Kafka's error.
    pub error: ErrorCode,
    /// The high watermark; -1 with an error.
    pub high_watermark: Offset,
    /// The last stable offset; -1 with an error.
    pub last_stable_offset: Offset,
    /// The log start offset; -1 with an error.
    pub log_start_offset: Offset,
    /// Set where the reader's log is not a prefix of this one: the largest common epoch and its end.
    pub diverging_epoch: Option<(LeaderEpoch, Offset)>,
    /// Who leads, where the reader asked the wrong broker.
    pub current_leader: Option<(NodeId, LeaderEpoch)>,
    /// Aborted transactions in the range, for a reader of committed records: producer id and first offset.
    pub aborted: Option<Vec<(ProducerId, Offset)>>,
    /// Which replica the consumer should read from instead (KIP-392).
    pub preferred_replica: Option<NodeId>,
    /// True if the session need not look here again before it is told to.
    pub is_quiet: bool,
    /// True if there are more records than these, in the next segment of the log or beyond the bytes wanted: to wait brings none of them.
    pub goes_on: bool,
    /// True if the disk would have to be waited for, and the reader does not: it is as if he had not been here. After
    /// [`Partition::warm`] he has little to wait for.
    pub is_cold: bool,
    /// The records.
    pub records: Option<FileSlice>,
}

/// Why a read returned without the records that it wants.
pub(in crate::replica) enum Deferred {
    /// They have to be read from the disk: see [`PartitionRead::is_cold`].
    Cold,
    /// The partition is stalled: see [`Partition::until_readable`]. The result is an error.
    Stalled,
    /// They are being read from remote storage. The reader's waiter is woken when they are ready.
    Remote(PendingRead),
}

/// What [`State::read`] leaves for its caller.
#[derive(Default)]
struct Unfinished {
    /// The read was shortened because bytes have to be verified first.
    is_unverified: bool,
    remote: Option<PendingRead>,
}

impl PartitionRead {
    /// A read that failed.
    pub fn failed(error: ErrorCode) -> PartitionRead {
        PartitionRead {
            error,
            high_watermark: -1,
            last_stable_offset: -1,
            log_start_offset: -1,
            diverging_epoch: None,
            current_leader: None,
            aborted: None,
            preferred_replica: None,
            is_quiet: false,
            goes_on: false,
            is_cold: false,
            records: None,
        }
    }

    /// Bytes of records found.
    pub fn records_len(&self) -> u32 {
        self.records.as_ref().map_or(0, |slice| slice.len)
    }

    /// Whether the consumer has every record that it may see. An empty result alone may be due to a full response or a deferred read.
    fn is_at_end(&self, read: &Read<'_>) -> bool {
        let end = match read.isolation {
            Isolation::ReadUncommitted => self.high_watermark,
            Isolation::ReadCommitted => self.last_stable_offset,
        };
        read.offset >= end && self.records.is_none() && !self.is_urgent()
    }

    /// True if it says something that must not wait for more data.
    pub fn is_urgent(&self) -> bool {
        self.error.is_err() || self.diverging_epoch.is_some() || self.preferred_replica.is_some()
    }
}

impl Partition {
    /// Reads as the leader; for consumers that may read from followers (KIP-392), also as a follower. A follower's read tells
    /// how far the follower is.
    pub fn read(self: &Arc<Self>, read: &Read<'_>) -> PartitionRead {
        if read.waits_for == WaitsFor::Index && self.is_responsive() {
            self.reading(|| self.verify(read.offset, read.bytes_max, 0, false));
        }
        match self.lock_for_request() {
            Ok(state) => self.reading(|| self.read_locked(state, read, None).0),
            Err(error) => PartitionRead::failed(error),
        }
    }

    /// [`Partition::read`], with what the reader would have to wait for. If a consumer has read everything, the result is quiet and the
    /// next change is reported to the waiter in `watch`, under the given slot.
    pub(in crate::replica) fn read_or_defer(
        self: &Arc<Self>,
        read: &Read<'_>,
        watch: Option<(&Arc<FetchWaiter>, usize)>,
    ) -> (PartitionRead, Option<Deferred>) {
        match self.is_readable().then(|| self.lock_unless_stalled()).flatten() {
            Some(state) => self.reading(|| self.read_locked(state, read, watch)),
            None => (PartitionRead::failed(ErrorCode::KafkaStorageError), Some(Deferred::Stalled)),
        }
    }

    fn read_locked(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        read: &Read<'_>,
        watch: Option<(&Arc<FetchWaiter>, usize)>,
    ) -> (PartitionRead, Option<Deferred>) {
        #[cfg(any(test, feature = "sim"))]
        {
            state.read_count += 1;
        }
        // Followers are answered without a lease: what they have makes nothing readable that could be lost.
        if read.follower.is_none()
            && matches!(state.role, Role::Leader(_))
            && let Err(no_lease) = self.check_lease(&state)
        {
            return (PartitionRead::failed(no_lease), None);
        }
        if let Some(node) = read.rack.and_then(|rack| self.preferred_replica(&state, rack, read.offset))
            && state.check_leader_epoch(read.current_leader_epoch).is_ok()
        {
            return (state.only_says(node).unwrap_or_else(PartitionRead::failed), None);
        }
        let mut unfinished = Unfinished::default();
        let mut found = state.read(self, read, &mut unfinished).unwrap_or_else(PartitionRead::failed);
        if found.is_cold {
            return (found, Some(Deferred::Cold));
        }
        // A replica that is being repaired has truncated records that exist. OFFSET_OUT_OF_RANGE would reset the consumer.
        if found.error == ErrorCode::OffsetOutOfRange
            && matches!(state.role, Role::NotLeader { .. })
            && !state.may_elect(self.shared.node_id)
        {
            found.error = ErrorCode::NotLeaderOrFollower;
        }
        if unfinished.is_unverified {
            self.request_verification(&mut state, read.offset, read.bytes_max);
        }
        self.have_aborted_found(&mut state);
        self.have_index_made(&mut state);
        if let Some(follower) = &read.follower
            && follower.is_first
            && !found.is_urgent()
        {
            self.fetched(&mut state, read, follower, &mut found);
        }
        if matches!(found.error, ErrorCode::FencedLeaderEpoch | ErrorCode::NotLeaderOrFollower) {
            found.current_leader = match state.role {
                Role::Leader(ref leader) => Some((self.shared.node_id, leader.epoch())),
                // Nobody is not named: librdkafka would look for him among the brokers of the answer.
                Role::NotLeader { leader, epoch } if leader >= 0 => Some((leader, epoch)),
                Role::NotLeader { .. } | Role::Offline | Role::Gone(_) => None,
            };
        }
        if let (Some(news), Some(follower)) = (read.news, &read.follower)
            && !found.is_urgent()
        {
            found.is_quiet = state.try_mark_idle(follower.node, news);
        }
        if let Some((waiter, slot)) = watch
            && found.is_at_end(read)
            && unfinished.remote.is_none()
            && !read.rack.is_some_and(|rack| state.may_redirect(self, rack))
        {
            state.commit.consumers().watch(waiter, slot);
            found.is_quiet = true;
        }
        if let Some(waiter) = read.waiter
            && !found.is_urgent()
            && !found.is_quiet
        {
            match read.follower {
                None => state.commit.consumers().add(waiter),
                Some(_) => state.leader.fetches().add(waiter),
            }
        }
        if let Some(reader) = read.reader.filter(|_| found.records.is_some()) {
            state.damage.sent(reader, read.offset);
        }
        self.start_repair_if_corrupt(&mut state);
        (found, unfinished.remote.map(Deferred::Remote))
    }

    /// Whole, intact batches from `from` on, up to the log end offset, for a coordinator that loads its state. Corruption starts the
    /// repair and fails the read that begins at it. Blocks.
    #[doc(hidden)]
    pub fn read_batches(self: &Arc<Self>, from: Offset, bytes_max: u32) -> Result<Vec<u8>, ErrorCode> {
        // The second round is for bytes that became corrupt after they were verified.
        for distrust in [false, true] {
            self.verify(from, bytes_max, 0, distrust);
            let (outcome, integrity) = {
                let mut state = self.lock();
                state.check_leader_epoch(-1)?;
                let (upto, waits_for) = (state.log().log_end_offset(), WaitsFor::Index);
                let read = LogRead { from, max_bytes: bytes_max, upto, min_one_message: true, waits_for };
                let outcome = state.log().verifier().read_verified(read, false);
                self.start_repair_if_corrupt(&mut state);
                outcome.map_err(verified_read_error_code)?
            };
            let mut bytes = match outcome.slice {
                Some(slice) => slice.read().map_err(|error| {
                    tracing::error!("Cannot read {} at offset {from}: {error}", self.name());
                    ErrorCode::KafkaStorageError
                })?,
                None if integrity == Integrity::Verified => return Ok(Vec::new()),
                None => break,
            };
            // The slice may end inside a batch.
            let whole = batches(&bytes).map_while(Result::ok).map(|batch| batch.bytes().len()).sum();
            if whole > 0 && first_damage(&bytes, from).is_none() {
                bytes.truncate(whole);
                return Ok(bytes);
            }
        }
        Err(ErrorCode::KafkaStorageError)
    }

    /// Reads what a reader from `offset` on would have to wait for. Blocks, while the partition is in use. -> how many bytes he may then
    /// find at most
    pub fn warm(&self, offset: Offset, isolation: Isolation) -> u32 {
        let is_committed = isolation == Isolation::ReadCommitted;
        let cold =
            self.lock_for_request().ok().and_then(|mut state| state.log_if_any()?.cold(offset, is_committed));
        cold.map_or(0, Cold::read)
    }

    /// Has a lost index made anew if retention has come upon one: it leaves the segment alone until then.
    pub(in crate::replica) fn look_for_lost_index(self: &Arc<Self>) {
        let mut state = self.lock();
        let is_lost = state.log_if_any().is_some_and(|log| !log.is_offline() && log.index_job().is_some());
        if is_lost && state.lost_index == Lost::Nothing {
            state.lost_index = Lost::Found;
            self.have_index_made(&mut state);
        }
    }

    fn have_index_made(self: &Arc<Self>, state: &mut State) {
        if state.lost_index == Lost::Found {
            state.lost_index = Lost::BeingMade;
            self.dir_work().index_maker.request(Arc::clone(self));
        }
    }

    /// Makes a lost index anew, and wakes those who may have waited for it. Blocks, while the partition is in use.
    pub(in crate::replica) fn make_index(self: &Arc<Self>) {
        let job = self.lock().log_if_any().and_then(|log| log.index_job());
        let made = job.map(IndexJob::run);
        let mut state = self.lock();
        state.lost_index = Lost::Nothing;
        let Some(log) = state.log_if_any() else { return };
        if let Some(Err(fault)) = made.map(|made| log.index_made(made)) {
            // Whoever reads on is told that the log is out of use.
            tracing::error!("Failed to rebuild an index of {}: {fault}", self.name());
        }
        state.wake_fetches();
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
}

/// The log reports corruption once. Clients retry, and must not fill the broker's log with it.
fn verified_read_error_code(error: ReadError) -> ErrorCode {
    match error {
        ReadError::Fault(StorageError::Corrupt { .. }) => ErrorCode::KafkaStorageError,
        ReadError::Fault(fault) if fault.is_shortage() => ErrorCode::KafkaStorageError,
        other => read_error_code(other),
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

    /// Wakes the waiting fetches of consumers and followers.
    pub(in crate::replica) fn wake_fetches(&mut self) {
        self.commit.consumers().wake_all();
        self.leader.fetches().wake_all();
    }

    /// What a leader answers that sends a consumer to another replica: no records, and where its log is.
    fn only_says(&mut self, preferred: NodeId) -> Result<PartitionRead, ErrorCode> {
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
        let may_read = match self.role {
            // A replica without a role may still be restoring its tail. OFFSET_OUT_OF_RANGE would reset the consumer.
            Role::NotLeader { epoch, .. }
                if epoch >= 0 && read.from_any_replica && read.follower.is_none() =>
            {
                check_epoch(read.current_leader_epoch, epoch)
            }
            // A newly elected leader restores what its recovery truncated: see `upkeep::tail_recovery`.
            Role::NotLeader { leader, epoch }
                if epoch == read.current_leader_epoch
                    && read.follower.is_some_and(|it| it.node == leader) =>
            {
                Ok(epoch)
            }
            _ => self.check_leader_epoch(read.current_leader_epoch),
        };
        let leader_epoch = may_read?;
        self.check_not_diverged()?;
        if let (Some(follower), Role::Leader(leader)) = (&read.follower, &self.role) {
            leader.check_follower(follower.node, read.current_leader_epoch >= 0)?;
        }
        let mut found = self.without_records()?;
        if read.last_fetched_epoch >= 0 {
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
            match end_of_last {
                None => return Err(ErrorCode::OffsetOutOfRange),
                Some((epoch, end)) if epoch < read.last_fetched_epoch || end < read.offset => {
                    found.diverging_epoch = Some((epoch, end));
                    return Ok(found);
                }
                Some(_same_history) => {}
            }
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
            match partition.read_remote(read, end, leader_epoch)? {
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
        if outcome.lacks_index && self.lost_index == Lost::Nothing {
            self.lost_index = Lost::Found;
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
}
