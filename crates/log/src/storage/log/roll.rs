//! Files that are made: the directory with the first record, the next segment, the producers' snapshot between two.

use std::io::IoSlice;

use super::{Log, files};
use crate::env::disk::OpenMode;
use crate::env::shortage;
use crate::storage::checkpoint::{PARTITION_METADATA, partition_metadata_content};
use crate::storage::contiguous;
use crate::storage::fault::{At, StorageError, synced, unless_full};
use crate::storage::files::{Files, LOG, SNAPSHOT};
use crate::storage::gaps::UNSPANNED_GAP_MIN;
use crate::storage::recovery::max_timestamps;
use crate::storage::recovery::producers::write_snapshot;
use crate::storage::recovery::rewrite::rewrite_file;
use crate::storage::segment::Segment;
use crate::types::{Ms, Offset, TopicPartition};

/// Direct writes bypass the page cache, so a start has to read from the disk whatever is not settled. Such a segment is settled after the
/// larger of these sizes, and after the smaller one at most once in [`UNCACHED_SETTLE_MS`].
const UNCACHED_SETTLE_BYTES: std::ops::Range<u32> = (256 << 10)..(4 << 20);
const UNCACHED_SETTLE_MS: u64 = 5000;

impl Log {
    /// Sees to it that there is an active segment with room for a batch.
    pub(super) fn make_room(
        &mut self,
        bytes: u64,
        first: Offset,
        last: Offset,
        max_timestamp: Ms,
        now: Ms,
    ) -> Result<(), StorageError> {
        let Some(active) = self.segments.active() else {
            return self.first_segment(first, now);
        };
        let config = &self.config;
        if active.size == 0 {
            return if active.can_hold(last) { Ok(()) } else { self.roll(first, now) };
        }
        let too_old = {
            // As much as a segment's age or more would have every append close one.
            let jitter_ms_max = config.segment_jitter_ms.min(config.segment_ms);
            let jitter = jitter(&self.tp, active.base, jitter_ms_max);
            let waited = match active.first_timestamp(files!(self))? {
                Some(since) if max_timestamp >= 0 => max_timestamp.saturating_sub(since),
                Some(_) => 0,
                None => now.saturating_sub(active.created),
            };
            waited > config.segment_ms.saturating_sub(jitter)
        };
        if u64::from(active.size) + bytes > u64::from(config.segment_bytes)
            || too_old
            || active.indexes_full(config.segment_index_bytes)
            || !active.can_hold(last)
        {
            return self.roll(first, now);
        }
        // Where there are very many producers their snapshot is a good part of what is written.
        let due = match active.tail() {
            None => self.config.settle_bytes,
            Some(_) if now.abs_diff(active.settled_at) < UNCACHED_SETTLE_MS => {
                self.config.settle_bytes.min(UNCACHED_SETTLE_BYTES.end)
            }
            Some(_) => self.config.settle_bytes.min(UNCACHED_SETTLE_BYTES.start),
        };
        let due = u64::from(due).max(self.producers.snapshot_bytes() as u64 * 16);
        if u64::from(active.size.saturating_sub(self.settled_size)) < due {
            return Ok(());
        }
        active.settled_at = now;
        unless_full(self.settle_down())
    }

    /// Writes down, within a segment, what a start would else have to read all of it for: what is known of producers, and what memory
    /// holds of the indexes. Nothing of it is synced, so a start believes it only where the system has lost nothing since.
    fn settle_down(&mut self) -> Result<(), StorageError> {
        let Some(active) = self.segments.active() else { return Ok(()) };
        self.settled_size = active.size;
        // Whoever finds the snapshot believes the indexes up to there, so it comes last.
        active.finish(files!(self))?;
        self.store_max_timestamps()?;
        write_snapshot(files!(self), self.end, &self.producers)?;
        let mut outdated = self.settled.replace(self.end);
        if let Some(active) = self.segments.active().filter(|active| active.tail().is_some()) {
            // A kill may lose the deferred appends before the new snapshot, which is then of no use.
            outdated = std::mem::replace(&mut active.spare_snapshot, outdated);
        }
        if let Some(before) = outdated.filter(|&before| before < self.end) {
            files!(self).remove(before, SNAPSHOT)?;
        }
        Ok(())
    }

    pub(super) fn store_max_timestamps(&mut self) -> Result<(), StorageError> {
        max_timestamps::store(files!(self), &mut self.segments)
    }

    /// Makes the directory and the first segment.
    fn first_segment(&mut self, base: Offset, now: Ms) -> Result<(), StorageError> {
        self.make_dir()?;
        self.dir.count_creation_step();
        let mut segment = Segment::create(files!(self), base, now)?;
        self.preallocate(&mut segment);
        self.segments.push(segment);
        self.dir_dirty = true;
        Ok(())
    }

    pub(super) fn make_dir(&mut self) -> Result<(), StorageError> {
        if self.has_dir {
            return Ok(());
        }
        shortage::waiting(|| self.dir.make_way(&self.tp))?;
        self.dir.disk().create_dir_all(&self.path).at(&self.path)?;
        self.dir.count_creation_step();
        self.registration = self.dir.register(&self.tp, self.start, self.start);
        (self.parent_dirty, self.dir_dirty) = (true, true);
        let path = self.path.join(PARTITION_METADATA);
        let file = self.dir.disk().open(&path, OpenMode::Create).at(&path)?;
        file.set_len(0).at(&path)?;
        file.write_at(0, &[IoSlice::new(&partition_metadata_content(self.topic_id))]).at(&path)?;
        self.also_sync.push(file);
        self.dir.count_creation_step();
        (self.has_dir, self.is_new) = (true, true);
        self.epochs_dirty = true;
        shortage::waiting(|| self.store_directory_id());
        Ok(())
    }

    /// After a kill, names and the topic id may be there without being durable.
    pub(in crate::storage) fn distrust_names(&mut self) -> Result<(), StorageError> {
        (self.parent_dirty, self.dir_dirty) = (true, true);
        // A sync that has ended well was of the topic id, too.
        self.is_new = self.synced == 0;
        let path = self.path.join(PARTITION_METADATA);
        match self.dir.disk().open(&path, OpenMode::Write) {
            Ok(file) => {
                if self.is_new {
                    rewrite_file(files!(self), &*file)?;
                }
                self.also_sync.push(file);
            }
            Err(e) if e.kind() == std::io::ErrorKind::NotFound => {}
            Err(e) => return Err(StorageError::io(&path, e)),
        }
        Ok(())
    }

    fn preallocate(&self, segment: &mut Segment) {
        // Room is a hint: a disk that cannot give it says so at the write.
        if self.config.preallocate
            && let Ok(file) = self.dir.disk().open(&files!(self).path(segment.base, LOG), OpenMode::Write)
        {
            if file.allocate(0, u64::from(self.config.segment_bytes)).is_err() {
                // ext4 keeps the part that it could allocate, which is all free space.
                let _best_effort = file.len().and_then(|len| file.trim_to(len));
            }
            segment.has_spare_room = true;
        }
    }

    /// Closes the active segment and begins the next one at `base`.
    pub(super) fn roll(&mut self, base: Offset, now: Ms) -> Result<(), StorageError> {
        let Some(active) = self.segments.active() else {
            self.take_snapshot(base)?;
            return self.first_segment(base, now);
        };
        if active.base == base {
            // Nothing in it: it can take whatever comes.
            return self.take_snapshot(base);
        }
        active.give_back_room(files!(self), &self.config)?;
        // The snapshot comes last, as in `settle_down`.
        active.finish(files!(self))?;
        let (index_files, spare_snapshot) = (active.index_files(), active.spare_snapshot);
        unless_full(self.store_max_timestamps())?;
        self.take_snapshot(base)?;
        self.also_sync.extend(index_files);
        if base - self.synced >= UNSPANNED_GAP_MIN {
            self.sync_before_gap()?;
        }
        let mut next = match Segment::create(files!(self), base, now) {
            Ok(next) => next,
            Err(error) => {
                // The active segment may take smaller batches yet, and must not be followed by a file that begins
                // before its end.
                self.dir_dirty = true;
                files!(self).remove(base, LOG)?;
                return Err(error);
            }
        };
        self.preallocate(&mut next);
        self.segments.push(next);
        // An append must not wait for the scan that a longer log needs.
        let is_first_roll = self.segments.len() == 2 && base == self.end;
        if is_first_roll && self.config.cleanup.compact && self.contiguous_from == contiguous::UNKNOWN {
            self.contiguous_from = contiguous::create(files!(self), self.start);
        }
        self.settled_size = 0;
        for before in
            [self.settled.take(), spare_snapshot].into_iter().flatten().filter(|&before| before < base)
        {
            files!(self).remove(before, SNAPSHOT)?;
        }
        self.recent.clear();
        self.dir_dirty = true;
        self.note_unsynced(now);
        let last = self.segments.len() - 1;
        self.segments.limit_open_files(last);
        Ok(())
    }

    /// Recovery accepts a gap that no segment can span, so a power loss must not be able to create or widen one. Blocks.
    fn sync_before_gap(&mut self) -> Result<(), StorageError> {
        self.release_tail()?;
        let (files, first) = (files!(self), self.segments.floor(self.synced));
        for segment in self.segments.iter_mut().skip(first) {
            synced(segment.file(files)?.sync(), &files.path(segment.base, LOG))?;
        }
        self.dir.disk().sync_dir(&self.path).at(&self.path)
    }

    /// Closes the active segment if it has records. For retention and tests.
    pub fn roll_now(&mut self, now: Ms) -> Result<(), StorageError> {
        self.ready()?;
        if self.segments.active().is_none_or(|active| active.size == 0) {
            return Ok(());
        }
        let rolled = self.roll(self.end, now);
        self.after(rolled)
    }

    /// Writes what is known of producers as the snapshot at `offset`.
    pub(super) fn take_snapshot(&mut self, offset: Offset) -> Result<(), StorageError> {
        let file = write_snapshot(files!(self), offset, &self.producers)?;
        self.also_sync.push(file);
        self.dir_dirty = true;
        Ok(())
    }
}

/// Up to `max` taken off `segment.ms`, the same whenever it is asked for this segment.
fn jitter(tp: &TopicPartition, base: Offset, max: Ms) -> Ms {
    if max <= 0 {
        return 0;
    }
    let seed = crc32c::crc32c_append(crc32c::crc32c(tp.topic.as_bytes()), &base.to_be_bytes());
    let mut rng = crate::types::Rng::new(u64::from(seed) << 32 | u64::from(tp.partition.unsigned_abs()));
    rng.below(max as u64) as Ms
}
