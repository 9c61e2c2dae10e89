//! What goes from the end: records that another leader does not have. Synced before it returns.

use super::{Log, files};
use crate::storage::fault::{At, StorageError, synced};
use crate::storage::files::{Files, LOG, SNAPSHOT, parse};
use crate::storage::recovery::tail::Walked;
use crate::storage::recovery::{producers, saved, truncated};
use crate::storage::segment::Segment;
use crate::types::Offset;

impl Log {
    /// Removes every record at or above `offset`. Blocks for the disk. The log may end below `offset` if that
    /// lies inside a batch.
    pub fn truncate_to(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.ready()?;
        if offset >= self.end {
            return Ok(());
        }
        // What retention has written down must not end up above the end either.
        if offset < self.start.max(self.next_start)
            || self.segments.first_base().is_none_or(|base| offset < base)
        {
            return self.truncate_fully_and_start_at(self.restart_offset(offset));
        }
        tracing::info!("Truncating {} from offset {} to {offset}", self.tp, self.end);
        let truncated = self.truncate_segments(offset);
        self.after(truncated)
    }

    /// Where the log starts after a truncation to `offset` that leaves no segment. A replica must not give up the records in remote
    /// storage, so it starts below them, and its leader then sends it to the local log start offset.
    fn restart_offset(&self, offset: Offset) -> Offset {
        self.remote_from.map_or(offset, |log_start| log_start.min(offset))
    }

    fn truncate_segments(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.settle_swap()?;
        let interval = self.config.index_interval_bytes;
        let i = self.segments.floor(offset);
        let found = match self.segments.get_mut(i) {
            Some(segment) => segment.find(files!(self), offset, interval)?,
            None => None,
        };
        // Where compaction has left a gap the log ends before it: so does what the next start finds.
        let end = match self.segments.get_mut(i) {
            Some(segment) => segment.end_before(files!(self), offset, interval)?,
            None => offset,
        };
        if end < self.start {
            return self.start_over(self.restart_offset(offset));
        }
        self.forget_durable(end)?;
        self.recent.clear();
        self.settled_size = 0;
        let removed = self.segments.split_off(i + 1);
        // The last one first, and all of them before the cut: a crash leaves no gap.
        self.remove_last_segments(&removed)?;
        if !removed.is_empty() {
            self.dir.disk().sync_dir(&self.path).at(&self.path)?;
        }
        let cx = files!(self);
        if let Some(segment) = self.segments.get_mut(i) {
            truncated::tracked(cx, || {
                if let Some(batch) = found {
                    // Its own offset may have rotted.
                    segment.truncate(cx, batch.position, batch.base_offset.min(offset), interval)?;
                }
                let path = cx.path(segment.base, LOG);
                segment.unsynced = true;
                segment.take_unsynced(cx)?.iter().try_for_each(|file| synced(file.sync(), &path))
            })?;
            // A sync that is under way says nothing of this log any more. Without another one what is left would never count
            // as durable.
            segment.unsynced = self.synced < end;
        }
        self.end = end;
        self.changed = true;
        self.synced = self.synced.min(end);
        // Else `flush.messages` would count only what comes behind where the log had been durable.
        self.unsynced_from = self.unsynced_from.min(end);
        self.remove_snapshots_above(end)?;
        self.dir.disk().sync_dir(&self.path).at(&self.path)?;
        self.epochs_dirty |= self.epochs.truncate_from_end(end);
        producers::replay(self, &Walked::NONE)
    }

    /// Removes the files of the segments that the log ended with, the last one first. A repair saves their records.
    fn remove_last_segments(&mut self, removed: &[Segment]) -> Result<(), StorageError> {
        let mut end = self.end;
        for segment in removed.iter().rev() {
            if self.is_saving && segment.size > 0 && end > self.start {
                saved::save_segment(files!(self), segment.base..end)?;
            }
            self.remove_files(segment.base, 0, false)?;
            end = segment.base;
        }
        Ok(())
    }

    /// Takes back, durably, that the log is durable above `offset`: it is about to be shorter, and a restart
    /// must not take that for damage.
    pub(super) fn forget_durable(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.leave_journal(offset)?;
        self.dir.lower_synced_end(&self.tp, offset)?;
        if self.synced > offset {
            // It is lower already where leader epochs have found no room, and stays so until they have.
            let known = self.dir.marks(&self.tp).map_or(offset, |marks| marks.recovery_point);
            self.dir.note_synced(&self.tp, self.registration, offset.min(known), false);
            // Where there is no room for that nothing is cut, and the next attempt begins here again.
            self.dir.take_back_point(&self.tp, offset)?;
            self.synced = offset;
        }
        // What is written there next was never compacted.
        self.dir.note_cleaned_at_most(&self.tp, offset);
        self.dir.write_cleaned()?;
        self.generation += 1;
        self.corrupt_from = self.corrupt_from.filter(|&from| from < offset);
        for segment in self.segments.iter_mut() {
            segment.corrupt_from = segment.corrupt_from.filter(|&from| from < offset);
        }
        self.forget_named();
        Ok(())
    }

    /// Removes everything; the next record gets `offset`. Blocks for the disk.
    pub fn truncate_fully_and_start_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.ready()?;
        tracing::info!(
            "Truncating {} fully, from end offset {} to start at offset {offset}",
            self.tp,
            self.end
        );
        let done = self.start_over(offset);
        self.after(done)
    }

    /// The same for a log that is out of use because what it has on the disk is corrupt.
    pub fn begin_anew(&mut self, offset: Offset) -> Result<(), StorageError> {
        if self.dir.is_failed() {
            return Err(self.dir.offline());
        }
        tracing::warn!("Truncating the corrupt log of {} fully, to start at offset {offset}", self.tp);
        let done = self.remove_unknown().and_then(|()| self.start_over(offset));
        self.after(done)?;
        self.dir.note_cut(&self.tp, offset);
        (self.failed, self.loaded) = (false, true);
        Ok(())
    }

    /// Removes the files of a log that could not even be looked at.
    fn remove_unknown(&mut self) -> Result<(), StorageError> {
        if self.loaded {
            return Ok(());
        }
        if self.is_saving {
            let bases = files!(self).list(LOG)?;
            for &base in bases.iter().rev() {
                saved::save_segment(files!(self), saved::offsets_of(files!(self), &bases, base))?;
            }
        }
        let disk = self.dir.disk();
        for entry in disk.list(&self.path).at(&self.path)?.into_iter().rev() {
            if parse(&entry.name).is_some() {
                let path = self.path.join(&entry.name);
                disk.remove_file(&path).at(&path)?;
            }
        }
        Ok(())
    }

    fn start_over(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.remove_all_segments()?;
        self.start_empty_at(offset, offset)
    }

    pub(super) fn remove_all_segments(&mut self) -> Result<(), StorageError> {
        self.settle_swap()?;
        self.make_dir()?;
        if self.dir.is_full() {
            // That nothing is durable any more is written down before anything goes.
            self.make_room_to_delete(self.segments.len())?;
        }
        self.forget_durable(0)?;
        self.recent.clear();
        (self.settled, self.settled_size) = (None, 0);
        // The last one first: what a kill leaves begins where the log began, and can be followed on. A power loss may leave a later start.
        let removed = self.segments.split_off(0);
        self.remove_last_segments(&removed)?;
        // A segment that a power loss brings back needs its producer snapshot, to know the transactions that are open where it begins.
        self.dir.disk().sync_dir(&self.path).at(&self.path)?;
        self.remove_snapshots_above(-1)?;
        // Gone for good before a file of the same name is made anew.
        self.dir.disk().sync_dir(&self.path).at(&self.path)
    }

    /// Creates the first segment at `offset`. The records from `log_start` to there are in remote storage.
    pub(super) fn start_empty_at(&mut self, offset: Offset, log_start: Offset) -> Result<(), StorageError> {
        let mut segment = Segment::create(files!(self), offset, 0)?;
        let path = files!(self).path(offset, LOG);
        synced(segment.file(files!(self))?.sync(), &path)?;
        segment.unsynced = false;
        self.segments.push(segment);
        for file in std::mem::take(&mut self.also_sync) {
            synced(file.sync(), &self.path)?;
        }
        self.dir.disk().sync_dir(&self.path).at(&self.path)?;
        self.dir.disk().sync_dir(self.dir.path()).at(self.dir.path())?;
        (self.dir_dirty, self.parent_dirty, self.is_new) = (false, false, false);
        self.epochs.clear();
        self.epochs_dirty = true;
        self.producers.reset(offset);
        let backwards = log_start < self.log_start_offset().max(self.next_start);
        (self.start, self.next_start, self.synced, self.end) = (offset, log_start, offset, offset);
        self.remote_from = (log_start < offset).then_some(log_start);
        self.changed = true;
        self.dir.note_start(&self.tp, self.registration, log_start);
        self.dir.note_synced(&self.tp, self.registration, offset, true);
        (self.unsynced_noted, self.data_noted) = (false, false);
        if backwards || self.is_tiered {
            // Else a restart would find a log that ends below the start in the checkpoint, or take deleted records for remote ones.
            self.dir.write_starts()?;
        }
        Ok(())
    }

    /// Removes snapshots that know more than the log holds.
    fn remove_snapshots_above(&mut self, offset: Offset) -> Result<(), StorageError> {
        for at in files!(self).list(SNAPSHOT)?.into_iter().filter(|&at| at > offset) {
            files!(self).remove(at, SNAPSHOT)?;
        }
        Ok(())
    }
}
