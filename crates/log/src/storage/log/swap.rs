//! What compaction asks of a log: what there is to do, and to take in segments that were written anew.
//!
//! Such a segment takes the place of others in three steps, between which the caller has the names made durable
//! ([`Cleaning::sync_names`]), so that nobody waits for the disk under the log's lock:
//!
//! 1. [`Log::begin_swap`]: its files get names with `.swap`. From here on a crash ends with the new segment, and no sooner. Readers go on
//!    with the old ones.
//! 2. [`Log::swap_in`]: readers get the new one, and the old ones' files lose their names.
//! 3. [`Log::end_swap`]: the new files get theirs. Only now, for a crash that brought back an old segment beside them would leave its
//!    records there twice.
//!
//! Whoever cuts the log between the steps, or begins to copy it, ends the swap first ([`Log::settle_swap`]); so does retention where a
//! pass has left one.

use std::sync::Arc;

use super::{Log, files};
use crate::schema::messages::describe_partition_activity::Hold;
use crate::storage::cleaner::holds::{self, Bounds};
use crate::storage::cleaner::plan::{self, SegmentInfo};
use crate::storage::cleaner::removals;
use crate::storage::cleaner::tombstones::TombstoneScan;
use crate::storage::cleaner::{Begin, CleanerMemory, Cleaning, Dirty, Ready};
use crate::storage::fault::{At, StorageError, unless_full};
use crate::storage::files::{CLEANED, Files, INDEX, LOG, SNAPSHOT, SWAP, TIME_INDEX, TXN_INDEX};
use crate::storage::recovery::txn_index_sizes;
use crate::types::{Ms, Offset};

/// The files of a segment that is written anew, the records last.
const WRITTEN_ANEW: [&str; 4] = [TXN_INDEX, TIME_INDEX, INDEX, LOG];

/// A swap that is under way.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Swap {
    /// Base of the new segment, and of the first of those that it replaces.
    base: Offset,
    /// Whether readers have the new one.
    is_in: bool,
}

impl Log {
    /// What compaction has to do here; `None` if there is nothing. A log that has never been rolled is not even opened for it.
    pub fn dirty(&mut self, high_watermark: Offset, now: Ms) -> Result<Option<Dirty>, StorageError> {
        if !self.config.cleanup.compact || self.is_offline() {
            return Ok(None);
        }
        if !self.loaded {
            let listed = files!(self).list(LOG);
            if self.after(listed)?.len() < 2 {
                return Ok(None);
            }
        }
        self.ready()?;
        if self.has_to_be_reaped() {
            // That has waited for the last pass, and must not wait for one after the other.
            return Ok(None);
        }
        let found = self.closed_segments(now);
        let closed = self.after(found)?;
        Ok(self.dirty_of(&closed, high_watermark, now))
    }

    /// Why the log is not compacted further, and where to look for tombstones. `None` if it is empty or is not to be compacted.
    pub(crate) fn compaction_hold(
        &mut self,
        high_watermark: Offset,
        now: Ms,
    ) -> Result<Option<(Hold, TombstoneScan)>, StorageError> {
        if !self.config.cleanup.compact {
            return Ok(None);
        }
        self.ready()?;
        let found = self.closed_segments(now);
        let (mut segments, bounds) = (self.after_read(found)?, self.cleaner_bounds(high_watermark));
        let active_bytes = self.segments.active().map_or(0, |active| u64::from(active.size));
        let hold = holds::hold(&segments, active_bytes, bounds, &self.config.compaction, now);
        segments.retain(|segment| Some(segment.base) < bounds.cleaned_to);
        Ok(hold
            .map(|hold| (hold, TombstoneScan { dir: self.dir.clone(), path: self.path.clone(), segments })))
    }

    /// Below this offset the log has no aborted record, and no value that a later record below it replaces. Does not use the disk.
    pub(crate) fn compacted_to(&self) -> Offset {
        let Bounds { cleaned_to, start, .. } = self.cleaner_bounds(self.end);
        cleaned_to.map_or(start, |to| to.max(start))
    }

    /// True if compaction may have removed readable records, also under an earlier `cleanup.policy`. Does not use the disk.
    pub(crate) fn may_be_compacted(&self) -> bool {
        self.config.cleanup.compact || self.compacted_to() > self.log_start_offset()
    }

    /// Durably marks that the log is about to be copied from one that lacks tombstones or transaction markers below `offset`. Blocks.
    pub(crate) fn inherit_removals(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.ready()?;
        let marked = self.make_dir().and_then(|()| {
            removals::raise(files!(self), offset)?;
            self.dir.disk().sync_dir(&self.path).at(&self.path)
        });
        self.after(marked)
    }

    /// Closes the active segment if it has records below `offset`, so that they can be compacted. Returns true if it did.
    pub(crate) fn roll_to_compact(&mut self, offset: Offset, now: Ms) -> Result<bool, StorageError> {
        self.ready()?;
        let is_in_active = self.segments.active().is_some_and(|it| it.base < offset) && offset <= self.end;
        if is_in_active {
            self.roll_now(now)?;
        }
        Ok(is_in_active)
    }

    fn dirty_of(&self, closed: &[SegmentInfo], high_watermark: Offset, now: Ms) -> Option<Dirty> {
        let Bounds { cleaned_to, start, stable, .. } = self.cleaner_bounds(high_watermark);
        plan::dirty(closed, cleaned_to, start, stable.min(self.synced), &self.config.compaction, now)
    }

    fn cleaner_bounds(&self, high_watermark: Offset) -> Bounds {
        let cleaned_to = self.dir.cleaned_to(&self.tp).filter(|&to| to <= self.end);
        let stable = self.producers.stable_below(high_watermark);
        // A power loss takes back a start that is not durable. What was before it is then there again, and so must be what deletes it.
        let start = self.dir.marks(&self.tp).map_or(0, |marks| marks.durable_start.min(self.start));
        Bounds { cleaned_to, start, stable, high_watermark }
    }

    fn closed_segments(&mut self, now: Ms) -> Result<Vec<SegmentInfo>, StorageError> {
        let settings = self.config.compaction;
        let interval = self.config.index_interval_bytes;
        let cleaned_to = self.dir.cleaned_to(&self.tp).unwrap_or(0);
        let files = files!(self);
        let closed = self.segments.len().saturating_sub(1);
        let ends: Vec<Offset> = (0..closed).map(|i| self.segments.end_of(i, self.end)).collect();
        let mut infos = Vec::with_capacity(closed);
        for (segment, &end) in self.segments.iter_mut().zip(&ends) {
            // Timestamps may have to be read, so only those are that decide something.
            let is_dirty = end > cleaned_to;
            let first_timestamp = if is_dirty && settings.lag_ms_max <= now {
                segment.first_timestamp(files)?.unwrap_or(-1)
            } else {
                -1
            };
            let largest_timestamp = if is_dirty && settings.lag_ms_min > 0 {
                let found = segment.max_timestamp(files, interval)?.timestamp;
                if found >= 0 { found } else { segment.modified }
            } else {
                -1
            };
            let (base, size, modified) = (segment.base, segment.size, segment.modified);
            infos.push(SegmentInfo { base, end, size, first_timestamp, largest_timestamp, modified });
        }
        self.segments.limit_open_files(usize::MAX);
        Ok(infos)
    }

    /// Begins a pass of compaction. Nobody else may be at one. `None` if there is nothing to do, or if it is not known which
    /// transactions were aborted ([`Log::txn_index_job`]).
    pub fn begin_cleaning(
        &mut self,
        high_watermark: Offset,
        memory: CleanerMemory,
        now: Ms,
    ) -> Result<Option<Cleaning>, StorageError> {
        self.begin_pass(high_watermark, memory, now, false)
    }

    /// [`Log::begin_cleaning`]. With `is_forced` the pass begins even if the log has no new records.
    pub(crate) fn begin_pass(
        &mut self,
        high_watermark: Offset,
        memory: CleanerMemory,
        now: Ms,
        is_forced: bool,
    ) -> Result<Option<Cleaning>, StorageError> {
        self.ready()?;
        // One that found no room for its last step.
        let settled = self.settle_swap();
        self.after(settled)?;
        let found = self.closed_segments(now);
        let mut segments = self.after(found)?;
        let cleaned_to = self.cleaner_bounds(high_watermark).cleaned_to.filter(|_| is_forced);
        let dirty = self.dirty_of(&segments, high_watermark, now).or(cleaned_to.map(Dirty::nothing));
        let Some(dirty) = dirty else { return Ok(None) };
        segments.truncate(segments.partition_point(|segment| segment.end <= dirty.upto));
        // Merging two segments would hide a loss between them.
        self.mark_contiguous();
        segments.iter().try_for_each(|segment| self.verify_segment_end(segment.base))?;
        let first = segments.first().map_or(0, |segment| segment.base);
        let Some(aborted) = self.aborted_transactions(first, dirty.upto)? else { return Ok(None) };
        let last_of = self.producers.producers().into_iter().map(|(id, entry)| (id, entry.into())).collect();
        if let (Some(journal), Some(last)) = (self.dir.journal(), segments.last()) {
            // These segments are synced. Replaying their entries into the compacted files would corrupt those.
            journal.revoke(&self.tp, last.end);
        }
        let hold = Arc::new(());
        self.pass = Arc::downgrade(&hold);
        let begin = Begin {
            dir: self.dir.clone(),
            path: self.path.clone(),
            generation: self.generation,
            config: self.config.clone(),
            dirty,
            segments,
            aborted,
            last_of,
            hold,
        };
        Ok(Some(Cleaning::new(begin, memory, now)))
    }

    /// The first step of a swap; see the module. False if the log is not any more what the pass has read, or not to be compacted any
    /// more: the pass is then over.
    pub fn begin_swap(&mut self, cleaning: &Cleaning) -> Result<bool, StorageError> {
        self.ready()?;
        let Some(ready) = cleaning.ready().filter(|ready| self.still_has(cleaning, ready)) else {
            return Ok(false);
        };
        // On a busy journal another commit has done this since the pass began.
        self.dir.commit_revocations()?;
        let base = ready.segment.base;
        let renamed = self.rename_all(base, CLEANED, SWAP, WRITTEN_ANEW);
        if renamed.is_err() {
            // Where there was no room for a name the others must not stay.
            let removed = self.remove_swap_files(base);
            self.after(removed)?;
        }
        self.after(renamed)?;
        self.swap = Some(Swap { base, is_in: false });
        Ok(true)
    }

    /// Index of the first segment that a new one is to replace, if all are there as they were read.
    fn place_of(&self, ready: &Ready) -> Option<usize> {
        let first = self.segments.floor(ready.segment.base);
        let is_same = |(i, old): (usize, &SegmentInfo)| {
            let end = self.segments.end_of(first + i, self.end);
            let now = self.segments.get(first + i).map(|now| (now.base, now.size, end));
            now == Some((old.base, old.size, old.end))
        };
        let is_closed = first + ready.replaces.len() < self.segments.len();
        (is_closed && ready.replaces.iter().enumerate().all(is_same)).then_some(first)
    }

    /// True if what a pass has read is not all here any more: something was cut off the end of the log.
    pub fn is_cut_since_begun(&self, cleaning: &Cleaning) -> bool {
        cleaning.generation != self.generation
    }

    fn still_has(&self, cleaning: &Cleaning, ready: &Ready) -> bool {
        // Whoever does not want the log compacted any more wants to keep what is there.
        self.config.cleanup.compact
            && cleaning.generation == self.generation
            && self.swap.is_none()
            && self.place_of(ready).is_some()
    }

    /// The second step of a swap; see the module. False if the log was cut since the first.
    pub fn swap_in(&mut self, cleaning: &mut Cleaning, now: Ms) -> Result<bool, StorageError> {
        self.ready()?;
        if cleaning.generation != self.generation || self.swap.is_none_or(|swap| swap.is_in) {
            return Ok(false);
        }
        let Some(mut ready) = cleaning.take_ready() else { return Ok(false) };
        let Some(first) = self.place_of(&ready) else { return Ok(false) };
        let due = now.saturating_add(self.config.file_delete_delay_ms);
        let base = ready.segment.base;
        assert_eq!(
            self.swap,
            Some(Swap { base, is_in: false }),
            "the segment that was renamed is swapped in"
        );
        for old in &ready.replaces {
            let removed = self.remove_files(old.base, due, false);
            self.after(removed)?;
        }
        let end = ready.replaces.last().map_or(base, |last| last.end);
        let removed = self.remove_snapshots_between(base, end);
        self.after(removed)?;
        ready.segment.is_unnamed = true;
        self.segments.replace(first, ready.replaces.len(), ready.segment);
        self.swap = Some(Swap { base, is_in: true });
        self.swaps = self.swaps.wrapping_add(1);
        Ok(true)
    }

    /// Removes what is known of producers at offsets between two others: it may name transactions as open whose markers are gone.
    fn remove_snapshots_between(&self, base: Offset, end: Offset) -> Result<(), StorageError> {
        let files = files!(self);
        let mut between = files.list(SNAPSHOT)?.into_iter().filter(|at| (base + 1..end).contains(at));
        between.try_for_each(|at| files.remove(at, SNAPSHOT))
    }

    /// The last step of a swap; see the module.
    pub fn end_swap(&mut self, now: Ms) -> Result<(), StorageError> {
        let Some(swap) = self.swap.filter(|swap| swap.is_in) else { return Ok(()) };
        self.ready()?;
        let named = self.give_names(swap);
        self.after(named)?;
        self.dir_dirty = true;
        self.note_unsynced(now);
        Ok(())
    }

    fn give_names(&mut self, swap: Swap) -> Result<(), StorageError> {
        // The records first: indexes that are left with the old name belong to them, also after a crash.
        let [txn_index, time_index, index, log] = WRITTEN_ANEW;
        self.rename_all(swap.base, SWAP, "", [log, index, time_index, txn_index])?;
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.base == swap.base) {
            segment.is_unnamed = false;
        }
        self.swap = None;
        self.swaps = self.swaps.wrapping_add(1);
        self.forget_named();
        txn_index_sizes::record(files!(self), swap.base)?;
        unless_full(self.store_max_timestamps())
    }

    /// Takes note that a pass has ended well. [`crate::storage::dir::LogDir::write_cleaned`] makes that durable.
    pub fn note_cleaned(&self, cleaning: &Cleaning) {
        if cleaning.generation == self.generation {
            assert!(cleaning.end() <= self.end, "only records of this log count as compacted");
            self.dir.note_cleaned(&self.tp, self.registration, cleaning.end());
        }
    }

    /// Ends a swap that is under way, so that no crash brings back what is cut off next. Blocks for the disk.
    pub(super) fn settle_swap(&mut self) -> Result<(), StorageError> {
        let Some(swap) = self.swap else { return Ok(()) };
        let sync = |log: &Log| log.dir.disk().sync_dir(&log.path).at(&log.path);
        if swap.is_in {
            sync(self)?;
            self.give_names(swap)?;
        } else {
            self.remove_swap_files(swap.base)?;
            self.swap = None;
        }
        sync(self)
    }

    /// Removes the files of a new segment that is not in yet. Its indexes go first, for good: without the records they would
    /// pass for the old ones'.
    fn remove_swap_files(&self, base: Offset) -> Result<(), StorageError> {
        let files = files!(self).with_tail(SWAP);
        let [indexes @ .., log] = WRITTEN_ANEW;
        indexes.into_iter().try_for_each(|kind| files.remove(base, kind))?;
        files.disk.sync_dir(files.dir).at(files.dir)?;
        files.remove(base, log)
    }

    fn rename_all(&self, base: Offset, from: &str, to: &str, kinds: [&str; 4]) -> Result<(), StorageError> {
        for kind in kinds {
            let path = files!(self).with_tail(from).path(base, kind);
            match self.dir.disk().rename(&path, &files!(self).with_tail(to).path(base, kind)) {
                // It has its name from an attempt that did not come to its end.
                Err(e) if e.kind() == std::io::ErrorKind::NotFound && to.is_empty() => {}
                other => other.at(&path)?,
            }
        }
        Ok(())
    }
}
