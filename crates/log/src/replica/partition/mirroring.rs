//! A partition as the copy of a partition in another cluster. See `docs/architecture/mirror-log.md`.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{AppendError, Partition, State};
use crate::metadata::MetadataImage;
use crate::replica::state::{MirrorState, PartitionChange};
use crate::replica::stats::Traffic;
use crate::schema::mirror::{AbortedTransaction, MirroredTopic, TopicState};
use crate::storage::{MirrorLogError, SourceBatches, WriteMode};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, ProducerId};
use crate::wire::batch::HEADER_BYTES;

/// The progress of a leader's copy.
#[derive(Clone, Copy, Debug)]
pub struct MirrorPosition {
    pub leader_epoch: LeaderEpoch,
    pub log_start: Offset,
    pub log_end: Offset,
    /// The offset to fetch from. It is above `log_end` between [`Partition::start_mirror_at`] and the next batch.
    pub next_offset: Offset,
    pub high_watermark: Offset,
    /// The leader epoch of the batch that ends at `next_offset`.
    pub last_epoch: Option<LeaderEpoch>,
    pub has_open_transaction: bool,
}

impl Partition {
    /// Adopts the topic's mirroring state in `image`.
    pub(in crate::replica) fn set_mirroring(&self, image: &MetadataImage) {
        let (topic, mut state) = (image.mirrored_topic(self.topic_id), self.lock());
        if state.mirror.as_ref().map(|it| Arc::as_ptr(&it.topic)) == topic.as_ref().map(Arc::as_ptr) {
            return;
        }
        self.mirrored.store(topic.clone().filter(|it| it.state != TopicState::Stopped));
        let pending = state.mirror.as_ref().map(|it| it.pending);
        state.mirror = topic.map(|topic| {
            Box::new(MirrorState {
                offset: usize::try_from(self.index).ok().and_then(|at| topic.offsets.get(at).copied()),
                colliding_ids: image.producer_ids_before_mirroring(),
                pending: pending.filter(|_| topic.state.is_copying()).unwrap_or_default(),
                topic,
            })
        });
        // A consumer that waits beyond the end of the copy may now be out of range.
        state.commit.consumers().report_change();
    }

    /// The topic's mirroring entry, unless the topic is writable. Takes no lock.
    #[doc(hidden)]
    pub fn mirrored(&self) -> Option<Arc<MirroredTopic>> {
        self.mirrored.load_full()
    }

    /// The error for a client's write, unless the topic is writable.
    pub(crate) fn mirror_rejection(&self) -> Option<AppendError> {
        let topic = self.mirrored()?;
        let (name, mirror, state) = (&self.topic, &topic.mirror, topic.state.name());
        let message = format!(
            "Topic {name} is a read-only copy in mirror {mirror} (state {state}). Write to the source cluster, or promote the topic"
        );
        Some(AppendError { message: Some(message), ..ErrorCode::PolicyViolation.into() })
    }

    /// Rejects a write to a copy. After the switch, it keeps the source's producer with the same id from affecting the write.
    pub(super) fn admit_local_write(
        &self,
        state: &mut State,
        producer: ProducerId,
    ) -> Result<(), AppendError> {
        let Some(mirror) = &state.mirror else { return Ok(()) };
        if let Some(copied_end) = mirror.offset_in(TopicState::Stopped)
            && (0..mirror.colliding_ids).contains(&producer)
        {
            state.log().mirror_copy().forget_producer_below(producer, copied_end);
        }
        self.mirror_rejection().map_or(Ok(()), Err)
    }

    /// Blocks if the log has not been opened yet.
    #[doc(hidden)]
    pub fn mirror_position(&self) -> Result<MirrorPosition, MirrorLogError> {
        let mut state = self.lock_for_mirroring()?;
        let leader_epoch = state.leadership().map_err(|_| MirrorLogError::NotLeader)?;
        let has_open_transaction = state.log().mirror_copy().has_open_transaction()?;
        let (next_offset, high_watermark) = (state.next_copied_offset(), state.commit.high_watermark());
        let log = state.log();
        let (log_start, log_end) = (log.log_start_offset(), log.log_end_offset());
        let last_epoch = log.epoch_for_offset(log_end - 1)?.filter(|_| next_offset == log_end);
        Ok(MirrorPosition {
            leader_epoch,
            log_start,
            log_end,
            next_offset,
            high_watermark,
            last_epoch,
            has_open_transaction,
        })
    }

    /// The transactions that a failover would abort now.
    #[doc(hidden)]
    pub fn mirror_open_transactions(&self) -> Vec<AbortedTransaction> {
        let mut state = self.lock();
        let producers = state.log_if_any().and_then(|log| log.active_producers().ok()).unwrap_or_default();
        let open = producers.into_iter().filter_map(|(producer_id, entry)| {
            let first_offset = entry.current_txn_first_offset?;
            Some(AbortedTransaction { partition: self.index, producer_id, first_offset })
        });
        open.collect()
    }

    /// The header of the last stored batch. Blocks.
    #[doc(hidden)]
    pub fn last_batch_header(&self) -> Result<Option<[u8; HEADER_BYTES]>, MirrorLogError> {
        Ok(self
            .lock_for_mirroring()?
            .log_if_any()
            .ok_or(MirrorLogError::NotLeader)?
            .mirror_copy()
            .last_header()?)
    }

    /// Stores the source's batches unchanged, and returns their size. It skips batches that the log has, and a partial one at the end.
    /// The batches before an invalid one are stored too.
    #[doc(hidden)]
    pub fn append_mirrored(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        bytes: &[u8],
        now: Ms,
    ) -> Result<u64, MirrorLogError> {
        let mut batches = SourceBatches::read(bytes);
        let mut state = self.lock_copying(leader_epoch)?;
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        if let Some(base) = batches.skip_below(state.next_copied_offset())
            && base < end
            && start == end
        {
            // DeleteRecords has left the log start offset inside this batch.
            self.truncate_as_leader(&mut state, |log| log.truncate_fully_and_start_at(base))?;
            state.start_when_committed(start);
        }
        self.store(state, batches, leader_epoch, now)
    }

    /// Appends the batches, whose epochs must be below `epoch_limit`, and has them replicated and made durable.
    pub(super) fn store(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        mut batches: SourceBatches<'_>,
        epoch_limit: LeaderEpoch,
        now: Ms,
    ) -> Result<u64, MirrorLogError> {
        let appended = state.log.for_append(WriteMode::Deferred).mirror_copy().append_copied(
            &mut batches,
            epoch_limit,
            now,
        );
        // A failed append may have written some of the batches.
        let (bytes, records) = batches.size_below(state.log().log_end_offset());
        if let Err(error) = appended {
            batches.error = Some(MirrorLogError::Unavailable(
                self.refused(&mut state, error).message.unwrap_or_default(),
            ));
        }
        if bytes > 0 {
            let settings = self.settings.load();
            self.traffic.add(Traffic::BytesIn, bytes);
            self.traffic.add(Traffic::MessagesIn, records);
            state.report_append(bytes as i64);
            self.advance(&mut state, &self.rules(&settings));
            let flush_is_due = settings.log.flush_messages < i64::MAX && state.log().sync_due(now);
            let sync = flush_is_due || state.log.needs_sync_after_append(settings.durability);
            self.unlock(state, sync);
        }
        batches.error.map_or(Ok(bytes), Err)
    }

    /// Continues the copy at `offset`, which becomes the log start offset if the log is empty. No record is deleted.
    ///
    /// If the source has no batch there yet, an empty batch moves the log end offset, so that the move is committed like any append.
    #[doc(hidden)]
    pub fn start_mirror_at(
        self: &Arc<Self>,
        leader_epoch: LeaderEpoch,
        offset: Offset,
        source_end: Offset,
        now: Ms,
    ) -> Result<(), MirrorLogError> {
        let mut state = self.lock_copying(leader_epoch)?;
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        if offset <= end {
            return Ok(());
        }
        if let Some(mirror) = &mut state.mirror {
            mirror.pending.next = if offset < source_end { offset } else { end };
            if start == end {
                mirror.pending.start = offset;
            }
        }
        if offset < source_end {
            return Ok(());
        }
        let batch = state.log().mirror_copy().empty_batch_before(offset)?;
        self.store(state, SourceBatches::read(&batch), leader_epoch, now).map(drop)
    }

    /// Raises the log start offset to the source's, once the high watermark has reached it. An offset beyond the copy is ignored: the
    /// copy has missed records, and may hold the only ones that are left.
    #[doc(hidden)]
    pub fn follow_source_start(
        &self,
        leader_epoch: LeaderEpoch,
        source_start: Offset,
    ) -> Result<(), MirrorLogError> {
        let mut state = self.lock_copying(leader_epoch)?;
        if source_start <= state.next_copied_offset() {
            state.start_when_committed(source_start);
        }
        Ok(())
    }

    /// Waits until the source's records below `end` are committed here. Fails if the leadership or the copying ended before that.
    #[doc(hidden)]
    pub async fn until_committed(&self, end: Offset) -> Result<(), ErrorCode> {
        let mut high_watermark = self.watch_high_watermark();
        high_watermark
            .wait_for(|&committed| committed >= end)
            .await
            .map_err(|_| ErrorCode::NotLeaderOrFollower)?;
        // After a failover, local batches take the offsets of the records that were not copied.
        let is_copied = self.lock_for_request()?.copied_end().is_ok_and(|copied_end| end <= copied_end);
        if is_copied { Ok(()) } else { Err(ErrorCode::RequestTimedOut) }
    }

    /// Fails if the partition hangs, because one task copies the partitions of all log directories.
    fn lock_for_mirroring(&self) -> Result<MutexGuard<'_, State>, MirrorLogError> {
        self.lock_for_request().map_err(|error| match error {
            ErrorCode::NotLeaderOrFollower => MirrorLogError::NotLeader,
            _ => MirrorLogError::Unavailable("the log directory does not respond".to_owned()),
        })
    }

    fn lock_copying(&self, leader_epoch: LeaderEpoch) -> Result<MutexGuard<'_, State>, MirrorLogError> {
        let state = self.lock_for_mirroring()?;
        let is_copying = state.mirror_state().is_some_and(TopicState::is_copying);
        (is_copying && state.leadership_in(Some(leader_epoch)).is_ok())
            .then_some(state)
            .ok_or(MirrorLogError::NotLeader)
    }
}

impl State {
    pub(in crate::replica) fn mirror_state(&self) -> Option<TopicState> {
        self.mirror.as_ref().map(|mirror| mirror.topic.state)
    }

    /// True if the log's epochs are the source's, and not those of its leaders.
    pub(super) fn is_copy(&self) -> bool {
        self.mirror_state().is_some_and(TopicState::is_copy)
    }

    /// True if `offset` is beyond the log end offset, and may be one of the source's that has not been copied yet.
    pub(super) fn is_ahead_of_copy(&mut self, offset: Offset) -> bool {
        self.mirror_state().is_some_and(|state| {
            state.is_copying() || matches!(state, TopicState::Paused | TopicState::Failed)
        }) && offset > self.log().log_end_offset()
    }

    fn next_copied_offset(&mut self) -> Offset {
        self.log().log_end_offset().max(self.mirror.as_ref().map_or(0, |mirror| mirror.pending.next))
    }

    fn start_when_committed(&mut self, offset: Offset) {
        if let Some(mirror) = &mut self.mirror {
            mirror.pending.start = mirror.pending.start.max(offset);
        }
        self.apply_pending_start();
    }

    pub(super) fn apply_pending_start(&mut self) {
        let Some(start) = self.mirror.as_ref().map(|mirror| mirror.pending.start) else { return };
        // The next append or read reports a failure of the log.
        if start <= self.commit.high_watermark()
            && matches!(self.log().advance_log_start_offset(start), Ok(true))
        {
            self.leader.fetches().wake_all();
            self.report_change(PartitionChange::Urgent);
        }
    }
}

#[cfg(test)]
#[path = "mirroring_test.rs"]
mod tests;
