//! The local half of a tiered log (KIP-405): the local log start offset, and the eviction of segments that are in remote storage.
//!
//! The local log start offset is not stored: it is the base offset of the first segment. The checkpoint and the leader epochs keep the
//! log start offset, as in Kafka.

use std::io::IoSlice;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use super::{LEADER_EPOCHS, Log, files};
use crate::env::disk::{OpenMode, replace_file};
use crate::storage::checkpoint::with_checksum;
use crate::storage::dir::LogDir;
use crate::storage::evicted_batches::EvictedBatches;
use crate::storage::fault::{At, StorageError, synced};
use crate::storage::files::{DELETED, Files, LOG, SNAPSHOT};
use crate::storage::leader_epochs::LeaderEpochs;
use crate::storage::producer_state::ProducerState;
use crate::storage::recovery::producers::read_snapshot;
use crate::storage::retention::SegmentInfo;
use crate::types::{Ms, Offset};

/// A segment on the local disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LocalSegment {
    pub(crate) info: SegmentInfo,
    /// When it was last appended to.
    modified: Ms,
    /// The size of the segments that follow it.
    pub(crate) bytes_after: u64,
    pub(crate) is_active: bool,
}

impl LocalSegment {
    /// A timestamp in the future would keep the segment on the disk, so the time of the last append counts instead.
    pub(crate) fn age(&self, now: Ms) -> Ms {
        let largest = self.info.largest_timestamp;
        now.saturating_sub(if largest > now { self.modified } else { largest })
    }
}

/// What a follower needs to continue a log at `offset` without the records before it.
pub(crate) struct LocalStart {
    pub(crate) log_start: Offset,
    /// The base offset of one of the leader's segments.
    pub(crate) offset: Offset,
    /// The leader epochs from `log_start` to `offset`.
    pub(crate) epochs: LeaderEpochs,
    pub(crate) producers: ProducerState,
}

/// The removal of a log's first segment: [`Eviction::prepare`], [`Log::evict`], [`Eviction::sync`], [`Log::finish_eviction`].
///
/// A power loss may undo any rename that is not synced. The syncs keep it from restoring a segment before a gap, or a segment without
/// its transaction index. They do not need the log, so appends continue meanwhile.
pub(crate) struct Eviction {
    dir: Arc<LogDir>,
    path: Box<Path>,
    base: Offset,
    generation: u32,
    batches: EvictedBatches,
}

impl Eviction {
    /// Makes durable what recovery needs once the segment is gone. Blocks.
    pub(crate) fn prepare(&self) -> Result<(), StorageError> {
        self.dir.watch(self.batches.write(&**self.dir.disk(), &self.path))?;
        self.sync()
    }

    /// Recovery treats a first segment above the recovery point as data loss, so the recovery points are written too. Blocks.
    pub(crate) fn sync(&self) -> Result<(), StorageError> {
        self.dir.write_recent_points()?;
        match self.dir.disk().sync_dir(&self.path) {
            // The log was deleted or moved meanwhile.
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            result => self.dir.watch(result.at(&self.path)),
        }
    }
}

impl Log {
    pub(crate) fn is_tiered(&self) -> bool {
        self.is_tiered
    }

    /// Follows `remote.storage.enable`. Turning it off raises the log start offset to the local log start offset.
    pub(crate) fn set_tiered(&mut self, is_tiered: bool) -> Result<(), StorageError> {
        if self.is_tiered && !is_tiered {
            let local_start = self.local_start_offset()?;
            self.set_log_start(local_start);
            self.dir.note_start(&self.tp, self.registration, local_start.max(self.next_start));
        }
        self.is_tiered = is_tiered;
        Ok(())
    }

    /// The first offset that is on the local disk.
    pub(crate) fn local_start_offset(&mut self) -> Result<Offset, StorageError> {
        if self.is_tiered {
            self.ready()?;
        }
        Ok(self.start)
    }

    /// Whether `offset` is in the log, but not on the local disk.
    pub(crate) fn is_remote(&mut self, offset: Offset) -> Result<bool, StorageError> {
        Ok(self.is_tiered && offset >= self.log_start_offset() && offset < self.local_start_offset()?)
    }

    /// Raises the log start offset in memory.
    pub(super) fn set_log_start(&mut self, offset: Offset) {
        self.start = self.start.max(offset);
        self.remote_from = (offset < self.start).then_some(offset);
        self.epochs_dirty |= self.epochs.truncate_from_start(offset);
    }

    /// Has [`Log::reap`] raise the log start offset over remote records, once the new offset is durable.
    pub(crate) fn expire_remote(&mut self, offset: Offset) {
        let offset = offset.min(self.start);
        if offset > self.log_start_offset().max(self.next_start) {
            self.next_start = offset;
            self.dir.note_start(&self.tp, self.registration, offset);
        }
    }

    /// The log start offset that a power loss cannot lower.
    pub(crate) fn durable_log_start(&self) -> Offset {
        self.dir.marks(&self.tp).map_or(0, |marks| marks.durable_start).min(self.log_start_offset())
    }

    pub(crate) fn leader_epochs(&mut self) -> Result<&LeaderEpochs, StorageError> {
        self.ready()?;
        Ok(&self.epochs)
    }

    /// Adds the epochs of remote records after the leader epoch checkpoint was rebuilt from the local segments.
    pub(crate) fn restore_remote_epochs(&mut self, mut complete: LeaderEpochs, now: Ms) {
        complete
            .truncate_from_end(self.epochs.entries().first().map_or(self.end, |first| first.start_offset));
        for entry in self.epochs.entries() {
            complete.assign(entry.epoch, entry.start_offset);
        }
        complete.truncate_from_start(self.log_start_offset());
        if complete != self.epochs {
            (self.epochs, self.epochs_dirty) = (complete, true);
            self.note_unsynced(now);
        }
    }

    /// The segment that holds `offset`, or the first one if `offset` is below it.
    pub(crate) fn local_segment(&mut self, offset: Offset) -> Result<Option<LocalSegment>, StorageError> {
        self.ready()?;
        let i = self.segments.floor(offset);
        let (end, is_active) = (self.segments.end_of(i, self.end), i + 1 == self.segments.len());
        let bytes_after = self.segments.iter().skip(i + 1).map(|segment| u64::from(segment.size)).sum();
        let Some(segment) = self.segments.get_mut(i) else { return Ok(None) };
        let (base, size, modified) = (segment.base, u64::from(segment.size), segment.modified);
        let max = match is_active {
            true => segment.max_timestamp(files!(self), self.config.index_interval_bytes).map(Some),
            false => segment.indexed_max_timestamp(files!(self)),
        };
        let largest_timestamp = match self.after_read(max)?.map(|max| max.timestamp) {
            Some(timestamp) if timestamp < 0 => modified,
            // The segment does not expire until its lost index is rebuilt.
            known => known.unwrap_or(Ms::MAX),
        };
        let info = SegmentInfo { base, end, size, largest_timestamp };
        Ok(Some(LocalSegment { info, modified, bytes_after, is_active }))
    }

    /// The last offset among `offsets` at which a batch ends. They must be within one segment. Blocks.
    pub(crate) fn last_offset_in(&mut self, offsets: Range<Offset>) -> Result<Option<Offset>, StorageError> {
        self.ready()?;
        let (files, i) = (files!(self), self.segments.floor(offsets.start));
        let Some(segment) = self.segments.get_mut(i) else { return Ok(None) };
        let mut search = || {
            let position = segment.last_indexed(files, offsets.end)?;
            let (mut walk, mut last) = (segment.walk(files, position)?, None);
            while let Some(batch) = walk.next(files, segment.base)?.filter(|it| it.last_offset < offsets.end)
            {
                last = Some(batch.last_offset);
            }
            Ok(last.filter(|last| offsets.contains(last)))
        };
        let found = search();
        self.after_read(found)
    }

    /// The number and the size of the closed segments with records at or above `offset`.
    pub(crate) fn closed_segments_from(&self, offset: Offset) -> (u64, u64) {
        let closed = self.segments.iter().take(self.segments.len().saturating_sub(1));
        let sizes = closed.skip(self.segments.floor(offset)).map(|segment| u64::from(segment.size));
        sizes.fold((0, 0), |(count, bytes), size| (count + 1, bytes + size))
    }

    /// Starts the eviction of the first segment, which begins at `base`. Returns `None` until the log is durable beyond that segment.
    pub(crate) fn begin_eviction(&mut self, base: Offset) -> Result<Option<Eviction>, StorageError> {
        self.ready()?;
        let recovery_point = self.dir.marks(&self.tp).map_or(0, |marks| marks.recovery_point);
        let Some(next) = self.segments.get(1).map(|next| next.base) else { return Ok(None) };
        // The next segment's name and its producer snapshot must be durable too.
        let is_settled = !self.names_in_flight && !self.dir_dirty && self.also_sync.is_empty();
        if !self.may_evict(base) || recovery_point < next || (recovery_point == next && !is_settled) {
            return Ok(None);
        }
        if self.dir.is_full() {
            let emptied = self.make_room_to_delete(1);
            self.after(emptied)?;
        }
        let (dir, path) = (Arc::clone(&self.dir), self.path.clone());
        let batches = EvictedBatches::below(&self.producers, next);
        Ok(Some(Eviction { dir, path, base, generation: self.generation, batches }))
    }

    /// A segment below the log start offset is left to [`Log::reap`], which waits until that offset is durable.
    fn may_evict(&self, base: Offset) -> bool {
        let is_compacting = self.swap.is_some() || self.pass.strong_count() > 0;
        let has_records = self.segments.get(1).is_some_and(|next| next.base > self.log_start_offset());
        self.is_tiered && !is_compacting && has_records && self.segments.first_base() == Some(base)
    }

    /// Removes the segment's records from the local disk. Returns false if the log has changed since [`Log::begin_eviction`].
    pub(crate) fn evict(&mut self, eviction: &Eviction, now: Ms) -> Result<bool, StorageError> {
        self.ready()?;
        if eviction.generation != self.generation || !self.may_evict(eviction.base) {
            return Ok(false);
        }
        let path = files!(self).path(eviction.base, LOG);
        let deleted = files!(self).with_tail(DELETED).path(eviction.base, LOG);
        let removed = match self.dir.disk().rename(&path, &deleted).at(&path) {
            Ok(()) => {
                let delay = if self.dir.is_full() { 0 } else { self.config.file_delete_delay_ms };
                self.dir.doom(now.saturating_add(delay), deleted);
                Ok(())
            }
            Err(error) if error.is_full() => files!(self).remove(eviction.base, LOG),
            Err(error) => Err(error),
        };
        self.after(removed)?;
        self.remote_from = Some(self.log_start_offset());
        self.start = self.segments.end_of(0, self.end);
        self.segments.take_front(1);
        self.forget_removed_corruption();
        Ok(true)
    }

    /// Removes the indexes and the producer snapshot of an evicted segment.
    pub(crate) fn finish_eviction(&mut self, eviction: &Eviction, now: Ms) -> Result<(), StorageError> {
        self.ready()?;
        if eviction.generation != self.generation {
            return Ok(());
        }
        let removed = self.remove_files(eviction.base, now, true);
        self.after(removed)
    }

    /// The state at the base of the segment that holds `offset`, or of the first one, for a follower that lacks the records before it.
    pub(crate) fn local_start_at(&mut self, offset: Offset) -> Result<LocalStart, StorageError> {
        self.ready()?;
        let segment = self.segments.get(self.segments.floor(offset));
        let offset = segment.map_or(self.start, |segment| segment.base);
        let snapshot = read_snapshot(files!(self), offset);
        let mut producers = self.after(snapshot)?.unwrap_or_else(|| ProducerState::new(offset));
        EvictedBatches::below(&self.producers, offset).add_to(&mut producers);
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(offset);
        Ok(LocalStart { log_start: self.log_start_offset(), offset, epochs, producers })
    }

    /// Empties the log and continues it at `start.offset`, with the records before that in remote storage. Returns false while a sync is
    /// under way, which could overwrite the new leader epochs with the old ones. Blocks.
    pub(crate) fn restart_at(&mut self, start: LocalStart) -> Result<bool, StorageError> {
        self.ready()?;
        if self.in_flight || !self.is_tiered {
            return Ok(false);
        }
        let restarted = self.restart_with(start);
        self.after(restarted).map(|()| true)
    }

    fn restart_with(&mut self, start: LocalStart) -> Result<(), StorageError> {
        // The log is valid at each step, also if the disk is full at the next one.
        let log_start = self.log_start_offset();
        self.remove_all_segments()?;
        self.start_empty_at(log_start, log_start)?;
        // Nothing can rebuild the snapshot or the epochs, so they are durable before the segment exists.
        let path = files!(self).path(start.offset, SNAPSHOT);
        let snapshot = files!(self).open(start.offset, SNAPSHOT, OpenMode::Create)?;
        snapshot.write_at(0, &[IoSlice::new(&start.producers.to_bytes())]).at(&path)?;
        synced(snapshot.sync(), &path)?;
        EvictedBatches::below(&start.producers, start.offset).write(&**self.dir.disk(), &self.path)?;
        let path = self.path.join(LEADER_EPOCHS);
        replace_file(&**self.dir.disk(), &path, with_checksum(start.epochs.to_text()).as_bytes())
            .at(&path)?;
        self.forget_durable(0)?;
        for empty in self.segments.split_off(0) {
            self.remove_files(empty.base, 0, false)?;
        }
        self.dir.disk().sync_dir(&self.path).at(&self.path)?;
        let started = self.start_empty_at(start.offset, start.log_start);
        if self.end == start.offset {
            self.epochs = start.epochs;
            self.producers.reload(start.producers);
        }
        started
    }
}

#[cfg(test)]
#[path = "tiering_test.rs"]
mod tests;
