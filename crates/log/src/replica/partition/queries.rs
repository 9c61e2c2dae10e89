//! What else one can ask a partition: offsets by time, ends of epochs, producers, sizes.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;

use super::{Isolation, Partition, Role, State, fault_code, read_error_code};
use crate::replica::decompression::INLINE_BYTES_MAX;
use crate::replica::leading::leader::Local;
use crate::replica::state::PartitionChange;
use crate::storage::dir::LogDir;
use crate::storage::producer_state::ProducerEntry;
use crate::storage::{FileSlice, TimestampFound, TimestampLookup};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, ProducerId};

/// How long after it has not changed the low watermark is looked at again.
const LOW_WATERMARK_LOOK: Duration = Duration::from_millis(200);

/// Which offset is wanted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetQuery {
    /// The offset of the next record that a reader will see.
    Latest(Isolation),
    /// The log start offset.
    Earliest,
    /// The record with the largest timestamp (KIP-734).
    MaxTimestamp(Isolation),
    /// The first record that is not older.
    AtOrAfter(Ms, Isolation),
}

impl OffsetQuery {
    /// True if answering may have to read segments.
    pub fn reads_the_disk(self) -> bool {
        matches!(self, OffsetQuery::MaxTimestamp(_) | OffsetQuery::AtOrAfter(..))
    }
}

/// Who asks for an offset. Only consumers are kept from what is not acknowledged yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum OffsetAsker {
    /// Asks the leader.
    Consumer,
    /// Asks the leader, and has to know all that its log has.
    Follower,
    /// Looks at one replica, whoever leads.
    Debugger,
}

impl OffsetAsker {
    /// The offset after the last record that may be told of.
    pub(in crate::replica) fn end(
        self,
        state: &mut State,
        isolation: Isolation,
    ) -> Result<Offset, ErrorCode> {
        match self {
            OffsetAsker::Consumer => state.readable_end(isolation),
            OffsetAsker::Follower | OffsetAsker::Debugger => Ok(state.log().log_end_offset()),
        }
    }

    fn check_caught_up(self, state: &State) -> Result<(), ErrorCode> {
        match self {
            OffsetAsker::Consumer => state.check_caught_up(),
            OffsetAsker::Follower | OffsetAsker::Debugger => Ok(()),
        }
    }
}

/// An offset that was found.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct OffsetAt {
    /// The offset.
    pub offset: Offset,
    /// Timestamp of the record there; -1 where the query was not for a time.
    pub timestamp: Ms,
    /// Leader epoch of the record there, or -1.
    pub leader_epoch: LeaderEpoch,
}

impl From<TimestampFound> for OffsetAt {
    fn from(found: TimestampFound) -> OffsetAt {
        OffsetAt { offset: found.offset, timestamp: found.timestamp, leader_epoch: found.leader_epoch }
    }
}

impl OffsetAt {
    /// What an answer says where there is no such record.
    pub const UNKNOWN: OffsetAt = OffsetAt { offset: -1, timestamp: -1, leader_epoch: -1 };
}

/// What a leader has deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Deleted {
    /// Everything below was to be deleted.
    pub to: Offset,
    /// The first offset that no replica which runs has deleted; -1 while that of some is not known.
    pub low_watermark: Offset,
}

/// What was deleted, once that is durable in its log directory. Whoever comes first writes for all that were raised before.
fn durably((deleted, dir): (Deleted, Arc<LogDir>)) -> Result<Deleted, ErrorCode> {
    dir.write_starts().map_err(fault_code)?;
    Ok(deleted)
}

impl Partition {
    /// Waits until everything that was appended before this call may be read, if nothing but this broker's disk is in the way
    /// of that. Other replicas are not waited for: they may never come, and may have to ask here before they can. Returns early
    /// if the partition is not led here any more.
    ///
    /// A producer with acks=1 is answered before the sync that raises the high watermark. Where a replica is alone,
    /// Kafka raises it before it answers, and clients count on it: they ask for the end of a log, or for a time, to see
    /// what they have just written.
    pub async fn settled(&self) {
        let (end, mut high_watermark) = {
            // The question itself fails too.
            let Ok(mut state) = self.lock_for_request() else { return };
            let end = state.log_if_any().map_or(0, |log| log.log_end_offset());
            if end <= state.commit.high_watermark() || !self.waits_for_own_disk(&state, end) {
                return;
            }
            (end, state.watch_high_watermark())
        };
        // An error says that the partition has been given up, which the question itself will find.
        let _led_elsewhere = high_watermark.wait_for(|&readable| readable >= end).await;
    }

    /// True if everything below `end` may be read as soon as it is on this broker's disk, the only one in sync. With fewer in-sync
    /// replicas than `min.insync.replicas` nothing more may be.
    fn waits_for_own_disk(&self, state: &State, end: Offset) -> bool {
        let Role::Leader(leader) = &state.role else { return false };
        let (rules, on_disk) = (self.rules(&self.settings()), Local { log_end: end, synced: end });
        let readable = leader.high_watermark(on_disk, &rules, &self.shared.brokers.load(), self.shared.now());
        leader.is_alone() && readable.is_some_and(|readable| readable >= end)
    }

    /// Looks an offset up for a consumer. `None` if there is no such record. May read from the disk, see
    /// [`OffsetQuery::reads_the_disk`].
    pub fn find_offset(
        &self,
        query: OffsetQuery,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<OffsetAt>, ErrorCode> {
        self.find_offset_for(OffsetAsker::Consumer, query, current_leader_epoch)
    }

    /// The same for anybody.
    pub fn find_offset_for(
        &self,
        asker: OffsetAsker,
        query: OffsetQuery,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<OffsetAt>, ErrorCode> {
        let lookup = self.reading(|| self.look_up_offset(asker, query, current_leader_epoch))?;
        Ok(lookup.map(|lookup| lookup.finish().into()))
    }

    /// Finishes a lookup, under the node's decompression budget if a large batch has to be searched.
    pub(crate) async fn finish_lookup(&self, lookup: TimestampLookup) -> OffsetAt {
        let Some((batch, search)) = lookup.unsearched else { return lookup.found.into() };
        let exact = self.decompression().run(batch, 0, move |batch, limit| search.run(batch, limit)).await;
        exact.unwrap_or(lookup.found).into()
    }

    /// The part of [`Partition::find_offset_for`] that needs the partition's lock. It does not search large batches.
    pub(crate) fn look_up_offset(
        &self,
        asker: OffsetAsker,
        query: OffsetQuery,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<TimestampLookup>, ErrorCode> {
        let untimed = |offset, leader_epoch| {
            let found = TimestampFound { offset, timestamp: -1, leader_epoch };
            Some(TimestampLookup { found, unsearched: None })
        };
        let mut state = self.lock_for_request()?;
        let leader_epoch = match (state.check_leader_epoch(current_leader_epoch), &state.role) {
            // Whose news of the leader are older was judged before that.
            (Err(ErrorCode::NotLeaderOrFollower), Role::NotLeader { epoch, .. })
                if asker == OffsetAsker::Debugger =>
            {
                *epoch
            }
            (checked, _) => checked?,
        };
        if asker == OffsetAsker::Consumer {
            self.check_handover(&state)?;
        }
        let found = match query {
            OffsetQuery::Latest(isolation) => {
                asker.check_caught_up(&state)?;
                let offset = asker.end(&mut state, isolation)?;
                // Clients treat records whose epoch is below that of their position as outdated.
                let epoch = match state.is_copy() {
                    true => state.log().epoch_for_offset(offset - 1).map_err(fault_code)?.unwrap_or(-1),
                    false => leader_epoch,
                };
                untimed(offset, epoch)
            }
            OffsetQuery::Earliest => {
                let offset = state.log().log_start_offset();
                let epoch = state.log().epoch_for_offset(offset).map_err(fault_code)?;
                untimed(offset, epoch.unwrap_or(-1))
            }
            OffsetQuery::MaxTimestamp(isolation) => {
                let end = asker.end(&mut state, isolation)?;
                let found = state.log().look_up_max_timestamp(INLINE_BYTES_MAX).map_err(fault_code)?;
                let found = found.filter(|at| at.found.offset < end);
                if found.is_none() {
                    asker.check_caught_up(&state)?;
                }
                found
            }
            OffsetQuery::AtOrAfter(timestamp, isolation) => {
                let end = asker.end(&mut state, isolation)?;
                let found = state.log().look_up_timestamp(timestamp, INLINE_BYTES_MAX).map_err(fault_code)?;
                match found.filter(|at| at.found.offset < end) {
                    Some(at) => Some(at),
                    None => {
                        asker.check_caught_up(&state)?;
                        None
                    }
                }
            }
        };
        Ok(found)
    }

    /// The largest epoch at or below `epoch`, and the offset at which it ended; `None` if nothing is known of it.
    pub fn end_of_epoch(
        &self,
        epoch: LeaderEpoch,
        current_leader_epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        let mut state = self.lock_for_request()?;
        let current = state.check_leader_epoch(current_leader_epoch)?;
        state.check_not_diverged()?;
        self.reading(|| state.end_of_epoch(epoch, current))
    }

    /// Raises the log start offset to `before`, or to the high watermark where that is -1. Returns once that is durable
    /// here: what was deleted stays so after a power loss. Blocks for the disk.
    pub fn delete_records(&self, before: Offset) -> Result<Deleted, ErrorCode> {
        self.raise_log_start_offset(before).and_then(durably)
    }

    /// The same for several partitions, each with its offset. One write for each log directory makes all of it durable.
    pub fn delete_records_of(wanted: &[(Arc<Partition>, Offset)]) -> Vec<Result<Deleted, ErrorCode>> {
        let raised: Vec<_> =
            wanted.iter().map(|(partition, before)| partition.raise_log_start_offset(*before)).collect();
        raised.into_iter().map(|raised| raised.and_then(durably)).collect()
    }

    /// [`Partition::delete_records_of`] on the threads of each partition's log directory.
    #[doc(hidden)]
    pub async fn delete_records_by_dir(
        wanted: Vec<(Arc<Partition>, Offset)>,
    ) -> Vec<Result<Deleted, ErrorCode>> {
        let mut results = vec![Err(ErrorCode::NotLeaderOrFollower); wanted.len()];
        let mut by_dir: BTreeMap<usize, (Vec<_>, Vec<_>)> = BTreeMap::new();
        for (position, (partition, before)) in wanted.into_iter().enumerate() {
            let (positions, here) = by_dir.entry(partition.dir_work().index).or_default();
            positions.push(position);
            here.push((partition, before));
        }
        let mut deletions = Vec::new();
        for (positions, here) in by_dir.into_values() {
            deletions.push(async move {
                let work = Arc::clone(here[0].0.dir_work());
                let deleted = work.run_write(move || Partition::delete_records_of(&here)).await;
                positions.into_iter().zip(deleted.unwrap_or_default())
            });
        }
        for (position, deleted) in join_all(deletions).await.into_iter().flatten() {
            results[position] = deleted;
        }
        results
    }

    /// Waits until every replica that runs begins at `to` or behind it, and gives back the low watermark. An error if this
    /// broker does not lead any more.
    pub async fn deleted_everywhere(&self, to: Offset) -> Result<Offset, ErrorCode> {
        loop {
            // Before the look, so that no change is missed.
            let changed = self.starts.notified();
            let low_watermark = self.low_watermark()?;
            if low_watermark >= to {
                return Ok(low_watermark);
            }
            // That a broker is gone, and holds nothing up any more, is not told here.
            let _changed_or_time_to_look = tokio::time::timeout(LOW_WATERMARK_LOOK, changed).await;
        }
    }

    /// The first offset that no replica which runs has deleted.
    fn low_watermark(&self) -> Result<Offset, ErrorCode> {
        let mut state = self.lock_for_request()?;
        state.check_leader_epoch(-1)?;
        self.low_watermark_in(&mut state)
    }

    fn low_watermark_in(&self, state: &mut State) -> Result<Offset, ErrorCode> {
        let own_start = state.log().log_start_offset();
        match &state.role {
            Role::Leader(leader) => {
                Ok(leader.low_watermark(own_start, &self.shared.brokers.load(), self.shared.now()))
            }
            Role::NotLeader { .. } | Role::Offline | Role::Gone(_) => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    fn raise_log_start_offset(&self, before: Offset) -> Result<(Deleted, Arc<LogDir>), ErrorCode> {
        let mut state = self.lock_for_request()?;
        state.check_leader_epoch(-1)?;
        self.check_lease(&state)?;
        let cleanup = self.settings().log.cleanup;
        if (cleanup.compact && !cleanup.delete) || self.mirrored().is_some() {
            return Err(ErrorCode::PolicyViolation);
        }
        let to = if before == -1 { state.commit.high_watermark() } else { before };
        if to < 0 || to > state.commit.high_watermark() {
            return Err(ErrorCode::OffsetOutOfRange);
        }
        state.log().advance_log_start_offset(to).map_err(read_error_code)?;
        state.log().make_room_for_start().map_err(fault_code)?;
        // Followers that wait take the start over now.
        state.leader.fetches().wake_all();
        state.report_change(PartitionChange::Urgent);
        let deleted = Deleted { to, low_watermark: self.low_watermark_in(&mut state)? };
        Ok((deleted, Arc::clone(state.log().log_dir())))
    }

    /// Producers that the log remembers. Followers answer too: who looks for hanging transactions asks every replica
    /// (KIP-664).
    pub fn producers(&self) -> Result<Vec<(ProducerId, ProducerEntry)>, ErrorCode> {
        let mut state = self.lock_for_request()?;
        match state.role {
            Role::Leader(_) | Role::NotLeader { .. } => {}
            Role::Offline => return Err(ErrorCode::KafkaStorageError),
            Role::Gone(error) => return Err(error),
        }
        self.reading(|| {
            let producers = state.log().active_producers().map_err(fault_code)?;
            Ok(producers.into_iter().map(|(id, entry)| (id, entry.clone())).collect())
        })
    }

    /// Whether the log remembers a producer; true where it cannot be read.
    pub fn knows_producer(&self, id: ProducerId) -> bool {
        let Ok(mut state) = self.lock_for_request() else { return true };
        self.reading(|| state.log_if_any().is_none_or(|log| log.knows_producer(id).unwrap_or(true)))
    }

    /// Whether no other broker leads what this one leads. False if the partition hangs.
    pub fn has_lease(&self) -> bool {
        self.lock_for_request().and_then(|state| self.check_lease(&state)).is_ok()
    }

    /// The log start offset and the log end offset; zeros if the log is given up. Waits for as long as the disk hangs.
    pub fn log_offsets(&self) -> (Offset, Offset) {
        self.lock().log_offsets()
    }

    /// [`Partition::log_offsets`] for a request, or a task that serves several log directories. Fails if the partition hangs.
    #[doc(hidden)]
    pub fn try_log_offsets(&self) -> Result<(Offset, Offset), ErrorCode> {
        Ok(self.lock_for_request()?.log_offsets())
    }

    /// Records from `from` on, up to the end of the log and not to the high watermark: for coordinators, which read what
    /// they themselves wrote. The first batch comes whole, the last may be cut off.
    pub fn read_to_end(&self, from: Offset, bytes_max: u32) -> Result<Option<FileSlice>, ErrorCode> {
        let mut state = self.lock();
        state.check_leader_epoch(-1)?;
        let log = state.log();
        let end = log.log_end_offset();
        log.read(from, bytes_max, end, true).map(|outcome| outcome.slice).map_err(read_error_code)
    }

    /// The log directory that holds the partition's log, and the log's bytes; `None` if the log cannot be used. Asks the
    /// disk.
    pub fn log_size(&self) -> Option<(PathBuf, u64)> {
        let mut state = self.lock();
        // The topic may have been deleted since somebody looked it up.
        let log = state.log_if_any()?;
        let size = log.size().ok()?;
        Some((log.log_dir().path().to_owned(), size))
    }

    /// The high watermark.
    pub fn high_watermark(&self) -> Offset {
        self.lock().commit.high_watermark()
    }

    /// True if this broker leads the partition.
    pub fn is_leader(&self) -> bool {
        self.leader_epoch().is_some()
    }
}

impl State {
    fn log_offsets(&self) -> (Offset, Offset) {
        self.log.get().map_or((0, 0), |log| (log.log_start_offset(), log.log_end_offset()))
    }

    /// [`Partition::end_of_epoch`] where this broker leads in epoch `current`.
    pub(super) fn end_of_epoch(
        &mut self,
        epoch: LeaderEpoch,
        current: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        let end = self.log().log_end_offset();
        if current == epoch {
            // The log learns of an epoch with its first batch.
            return Ok(Some((epoch, end)));
        }
        let known = self.log().end_offset_for_epoch(epoch).map_err(fault_code)?;
        if known.is_some() || !(0..current).contains(&epoch) {
            return Ok(known);
        }
        // It has not learned of the current one, nor of any from `epoch` on: what there is ends here. Consumers that are told of no
        // end take their position for lost, and followers ask for ever.
        let latest = self.log().latest_epoch().map_err(fault_code)?;
        Ok(Some((latest.unwrap_or(epoch), end)))
    }
}
