//! What goes from the front: the log start offset moves over records, and the files below it go later.

use super::{Log, files};
use crate::schema::messages::describe_partition_activity::Hold;
use crate::storage::fault::{At, ReadError, StorageError};
use crate::storage::files::{DELETED, Files, LOG, OF_SEGMENT, SNAPSHOT};
use crate::storage::retention::{self, Breach, SegmentInfo};
use crate::storage::segment::noted_max_timestamp;
use crate::telemetry::text::counted;
use crate::types::{Ms, Offset};

impl Log {
    /// Hides every record below `offset` (DeleteRecords, or retention on the leader). False if it was so
    /// before.
    pub fn advance_log_start_offset(&mut self, offset: Offset) -> Result<bool, ReadError> {
        if offset > self.end {
            return Err(ReadError::OffsetOutOfRange {
                offset,
                start: self.log_start_offset(),
                end: self.end,
            });
        }
        if offset <= self.log_start_offset() {
            return Ok(false);
        }
        self.ready()?;
        self.set_log_start(offset);
        self.dir.note_start(&self.tp, self.registration, offset.max(self.next_start));
        Ok(true)
    }

    /// Makes a little room on a full disk to write down that the log start offset has moved: nothing that lies below it goes before. To be
    /// called right before that is written, or others fill the room.
    pub fn make_room_for_start(&mut self) -> Result<(), StorageError> {
        if !self.dir.is_full() || !self.dir.starts_moved() {
            return Ok(());
        }
        self.ready()?;
        let emptied = self.make_room_to_delete(self.segments.floor(self.start.max(self.next_start)));
        self.after(emptied)
    }

    /// Has the log start offset move over the segments that are past their retention: [`Log::reap`] does that, once it is
    /// durable, and removes their files. So no reader sees a start that a power loss puts back. Gives back how many
    /// segments that are.
    pub fn delete_old_segments(&mut self, now: Ms, high_watermark: Offset) -> Result<usize, StorageError> {
        if !self.loaded && !self.is_offline() {
            let looked = self.files_may_be_old(now);
            if !self.after(looked)? {
                return Ok(0);
            }
        }
        self.ready()?;
        let found = self.count_old(now, high_watermark);
        let (count, breach) = self.after(found)?;
        if count == 0 {
            return Ok(0);
        }
        let (is_full, closed) = (self.dir.is_full(), self.segments.len().saturating_sub(1));
        // To close the active one takes room, so on a full disk the others go first. It is written to and read meanwhile.
        let count = if is_full && count > 1 { count.min(closed) } else { count };
        if is_full {
            let emptied = self.make_room_to_delete(count);
            self.after(emptied)?;
        }
        if count > closed {
            self.roll_now(now)?;
        }
        let count = count.min(self.segments.len().saturating_sub(1));
        let Some(base) = self.segments.get(count).map(|segment| segment.base) else { return Ok(0) };
        self.log_deletion(count, breach);
        self.next_start = self.next_start.max(base).max(self.start);
        self.dir.note_start(&self.tp, self.registration, self.next_start);
        if self.next_start == self.log_start_offset() {
            // DeleteRecords had moved it here before the segment was closed: no checkpoint is to come that would have its files go.
            self.dir.reap_later(&self.tp);
        }
        Ok(count)
    }

    /// Logs why the first `count` segments are deleted, except for those that retention has already logged.
    fn log_deletion(&self, count: usize, breach: Breach) {
        let first = self.segments.floor(self.next_start);
        let Some(from) = self.segments.get(first).filter(|_| first < count).map(|it| it.base) else { return };
        let bytes: u64 = self.segments.iter().take(count).skip(first).map(|it| u64::from(it.size)).sum();
        tracing::info!(
            "Deleting {} of {} due to {breach}: offsets {from} to {}, {bytes} bytes",
            counted(count - first, "segment"),
            self.tp,
            self.segments.end_of(count - 1, self.end) - 1
        );
    }

    /// Makes a little room on a full disk with the indexes of the first `count` segments, which are to go: something has to be written down
    /// before.
    pub(super) fn make_room_to_delete(&mut self, count: usize) -> Result<(), StorageError> {
        let files = files!(self);
        let mut doomed = self.segments.iter_mut().take(count).filter(|segment| !segment.is_unnamed);
        doomed.try_for_each(|segment| segment.empty_indexes(files))
    }

    /// What names, sizes and dates of the files say of a log that was not used since the start, and the end of one index: false if nothing
    /// has to be removed. So it need not be opened for that.
    fn files_may_be_old(&self, now: Ms) -> Result<bool, StorageError> {
        let files = files!(self);
        let bases = files.list(LOG)?;
        if bases.get(1).is_some_and(|&next| next <= self.start) {
            // The last run ended before it had removed what lies below the start.
            return Ok(true);
        }
        if !self.config.cleanup.delete {
            return Ok(false);
        }
        let (mut bytes, mut oldest) = (0, Ms::MAX);
        for base in bases {
            let path = files.path(base, LOG);
            let found = files.disk.metadata(&path).at(&path)?;
            if found.len > 0 {
                if bytes == 0 && self.config.retention_ms >= 0 {
                    // Records may have been old when they came.
                    oldest = noted_max_timestamp(files, base)?.unwrap_or(Ms::MAX);
                }
                oldest = oldest.min(found.modified);
            }
            bytes += found.len;
        }
        let by_age = self.config.retention_ms >= 0 && now.saturating_sub(oldest) > self.config.retention_ms;
        let by_size = u64::try_from(self.config.retention_bytes).is_ok_and(|limit| bytes > limit);
        Ok(by_age || by_size)
    }

    /// Moves the log start offset to where retention wants it, if that is durable.
    fn take_next_start(&mut self, durable: Offset) {
        if (self.log_start_offset() + 1..=durable).contains(&self.next_start) {
            self.set_log_start(self.next_start);
        }
    }

    /// Why retention keeps the first segment.
    pub(crate) fn retention_holds(
        &mut self,
        high_watermark: Offset,
        now: Ms,
    ) -> Result<Vec<Hold>, StorageError> {
        self.ready()?;
        let first = self.segments.get_mut(0).map_or(Ok(None), |first| first.first_timestamp(files!(self)));
        let oldest = self.after_read(first)?.unwrap_or(-1);
        let infos = self.retention_segments(now);
        let (infos, start) = (self.after_read(infos)?, self.start.max(self.next_start));
        Ok(retention::holds(&infos, &self.config, start, high_watermark, oldest, now))
    }

    fn count_old(&mut self, now: Ms, high_watermark: Offset) -> Result<(usize, Breach), StorageError> {
        let (infos, start) = (self.retention_segments(now)?, self.start.max(self.next_start));
        Ok(retention::breach(&infos, &self.config, start, high_watermark, now))
    }

    fn retention_segments(&mut self, now: Ms) -> Result<Vec<SegmentInfo>, StorageError> {
        let interval = self.config.index_interval_bytes;
        let cx = files!(self);
        let ends: Vec<Offset> = (0..self.segments.len()).map(|i| self.segments.end_of(i, self.end)).collect();
        let mut infos = Vec::with_capacity(ends.len());
        let mut all_old = self.config.retention_ms >= 0 && self.config.cleanup.delete;
        for (i, (segment, &end)) in self.segments.iter_mut().zip(&ends).enumerate() {
            // Only the oldest segments are asked for their age, up to the first that is young enough. A closed one whose index is lost passes
            // for that until it is made anew ([`Log::index_job`]): all of the segment is walked for it, and nobody could use the log meanwhile.
            let mut largest_timestamp = Ms::MAX;
            if all_old {
                let max = match i + 1 == ends.len() {
                    true => Some(segment.max_timestamp(cx, interval)?),
                    false => segment.indexed_max_timestamp(cx)?,
                };
                largest_timestamp = match max.map(|max| max.timestamp) {
                    Some(timestamp) if timestamp < 0 => segment.modified,
                    known => known.unwrap_or(Ms::MAX),
                };
                all_old = now.saturating_sub(largest_timestamp) > self.config.retention_ms;
            }
            infos.push(SegmentInfo {
                base: segment.base,
                end,
                size: u64::from(segment.size),
                largest_timestamp,
            });
        }
        self.segments.limit_open_files(usize::MAX);
        Ok(infos)
    }

    /// Moves the log start offset to where retention wants it if the checkpoint on disk says so, and removes the files
    /// of segments that lie below it, once the name of the first one that stays is durable; until then it comes up again in
    /// [`crate::storage::Manager::tick`]. They are renamed now and removed after `file.delete.delay.ms`.
    pub fn reap(&mut self, now: Ms) -> Result<usize, StorageError> {
        self.ready()?;
        let durable = self.dir.marks(&self.tp).map_or(0, |marks| marks.durable_start);
        self.take_next_start(durable);
        let is_read = self.pass.strong_count() > 0;
        if !is_read {
            // A pass may have ended in the middle of a swap, as where the disk is full: the next one waits for what goes here.
            let settled = self.settle_swap();
            if settled.is_err() {
                self.dir.reap_later(&self.tp);
            }
            self.after(settled)?;
        }
        // The first segment that stays, and what was known of producers where it begins, must be durable first. A sync of records alone
        // holds up nothing: a log that is written to all the time has one under way nearly always.
        let is_settled = !self.names_in_flight && !self.dir_dirty && self.also_sync.is_empty();
        if !is_settled || is_read {
            self.dir.reap_later(&self.tp);
        }
        let last = if is_read {
            // Those that compaction reads stay until its pass has ended.
            0
        } else if is_settled {
            self.segments.len().saturating_sub(1)
        } else {
            // Where segments are filled within a second there is always one that is not durable yet.
            self.segments.floor(self.named_to)
        };
        let durable = durable.min(self.start);
        let count = (0..last).take_while(|&i| self.segments.end_of(i, self.end) <= durable).count();
        if count == 0 {
            return Ok(0);
        }
        self.log_deletion(count, Breach::LogStart(self.start));
        let gone = self.segments.take_front(count);
        assert!(
            self.segments.first_base().is_some_and(|base| base <= durable),
            "only segments below the durable log start offset are deleted, and never the active one"
        );
        self.forget_removed_corruption();
        for segment in &gone {
            let due = now.saturating_add(self.config.file_delete_delay_ms);
            let removed = self.remove_files(segment.base, due, true);
            self.after(removed)?;
        }
        // The next ones go only once these are gone for good, and nobody may write to the log by then.
        self.forget_named();
        self.dir_dirty = true;
        self.note_unsynced(now);
        Ok(count)
    }

    /// True if there are segments that [`Log::reap`] is about to remove.
    pub(super) fn has_to_be_reaped(&self) -> bool {
        let start = self.start.max(self.next_start);
        let is_below = self.segments.len() > 1 && self.segments.end_of(0, self.end) <= start;
        is_below && self.dir.is_to_be_reaped(&self.tp)
    }

    /// Renames a segment's files and leaves them to the directory to remove. Where there is no room for longer names they go at once.
    pub(super) fn remove_files(
        &mut self,
        base: Offset,
        due: Ms,
        with_snapshot: bool,
    ) -> Result<(), StorageError> {
        for suffix in OF_SEGMENT.into_iter().filter(|&suffix| with_snapshot || suffix != SNAPSHOT) {
            let path = files!(self).path(base, suffix);
            let doomed = files!(self).with_tail(DELETED).path(base, suffix);
            match self.dir.disk().rename(&path, &doomed) {
                Ok(()) => self.dir.doom(due, doomed),
                Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
                Err(e) => match StorageError::io(&path, e) {
                    full if full.is_full() => files!(self).remove(base, suffix)?,
                    fault => return Err(fault),
                },
            }
        }
        Ok(())
    }
}
