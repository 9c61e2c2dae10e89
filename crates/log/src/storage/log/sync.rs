//! What becomes durable: the jobs that wait for the disk, what their end means, and the orderly end of a log.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{LEADER_EPOCHS, Log, files};
use crate::env::File;
use crate::env::disk::{put_in_place, replace_file, write_beside};
use crate::storage::checkpoint::with_checksum;
use crate::storage::dir::{BulkSync, LogDir, Marks};
use crate::storage::fault::{At, StorageError, unless_full};
use crate::storage::files::{FUTURE, Files};
use crate::storage::tail::TailedFile;
use crate::types::{Ms, Offset, TopicId, TopicPartition, WriteBug};

/// What must be synced for the log to be durable up to `upto`. [`SyncJob::run`] blocks; the log may be
/// appended to meanwhile.
#[derive(Debug)]
pub struct SyncJob {
    tp: TopicPartition,
    topic_id: TopicId,
    dir: Arc<LogDir>,
    registration: u64,
    /// The marks of the log when the job was created. A future replica has none, because no record is acknowledged by its sync.
    marks: Option<Marks>,
    /// The active segment, if its tail has to be written first.
    tail: Option<Arc<TailedFile>>,
    files: Vec<Arc<dyn File>>,
    replace: Vec<(PathBuf, Vec<u8>)>,
    dirs: Vec<PathBuf>,
    upto: Offset,
    generation: u32,
}

/// The outcome of a [`SyncJob`], for [`Log::synced`].
#[derive(Debug)]
#[must_use = "the log must be told"]
pub struct SyncDone {
    dir: Arc<LogDir>,
    upto: Offset,
    generation: u32,
    /// False if something that can wait for room on the disk does.
    whole: bool,
    /// True if a full disk has rejected the tail, so that the newest records are not durable.
    lacks_tail: bool,
    result: Result<(), StorageError>,
}

impl SyncJob {
    /// The partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.tp
    }

    /// Everything below it is durable when the job has succeeded.
    pub fn upto(&self) -> Offset {
        self.upto
    }

    /// Does the work. Blocks for as long as the disk takes.
    pub fn run(self) -> SyncDone {
        self.finish(BulkSync::OneByOne)
    }

    /// Does the work that `bulk`, which began after this job was created, has left. Blocks.
    pub(crate) fn finish(self, bulk: BulkSync) -> SyncDone {
        // A bulk sync does not cover a tail that is written after it began.
        let bulk = if self.tail.is_some() && bulk == BulkSync::Confirm { BulkSync::OneByOne } else { bulk };
        let tail = self.tail.as_ref().filter(|_| !WriteBug::SyncsWithoutTail.is_planted());
        let written = tail.map_or(Ok(()), |tail| tail.write_for_sync().at(&self.dir.path_of(&self.tp)));
        let lacks_tail = written.as_ref().is_err_and(StorageError::is_full);
        let synced = unless_full(self.dir.watch(written)).and_then(|()| self.sync(bulk));
        let synced = synced.and_then(|whole| match self.marks.filter(|_| !lacks_tail) {
            Some(marks) => self.dir.record_sync(&self.tp, marks, (self.topic_id, self.upto)).map(|()| whole),
            None => Ok(whole),
        });
        if let Err(error) = &synced {
            // Out of room counts too: what was written may be gone.
            self.fail(error);
        }
        let whole = !matches!(synced, Ok(false));
        let result = synced.map(drop);
        SyncDone { dir: self.dir, upto: self.upto, generation: self.generation, whole, lacks_tail, result }
    }

    /// Replaces the job's files without syncing them, so that a [`BulkSync`] covers them. Until the job has finished, a power loss may
    /// leave them half written. After an error the job replaces them itself. Blocks.
    pub(in crate::storage) fn put_files_in_place(&mut self) -> Result<(), StorageError> {
        let disk = &**self.dir.disk();
        for (path, content) in &self.replace {
            let file = write_beside(disk, path, content).at(path)?;
            put_in_place(disk, path).at(path)?;
            self.files.push(file);
            let parent = path.parent().map(PathBuf::from).filter(|parent| !self.dirs.contains(parent));
            self.dirs.extend(parent);
        }
        self.replace.clear();
        Ok(())
    }

    /// True if a sync of the whole file system does all of the job.
    pub(crate) fn has_only_records(&self) -> bool {
        self.tail.is_none() && self.replace.is_empty() && self.dirs.is_empty()
    }

    /// The next start must not believe what lies beside the records because those are intact: it writes that anew, for no later sync
    /// would say what this one has lost.
    fn fail(&self, error: &StorageError) {
        self.files.iter().for_each(|file| file.unmark());
        self.dir.fail(error);
    }

    /// False if there was no room for the leader epochs. The records have them too, so that nothing is lost by it.
    fn sync(&self, bulk: BulkSync) -> Result<bool, StorageError> {
        for (index, file) in self.files.iter().enumerate() {
            if index > 0 {
                self.dir.count_sync_step();
            }
            bulk.finish_file(&self.dir, &**file).at(&self.dir.path_of(&self.tp))?;
        }
        if !self.is_there() {
            return Ok(true);
        }
        match self.sync_names(bulk) {
            // The name went meanwhile.
            Err(StorageError::Io { source, .. })
                if source.kind() == io::ErrorKind::NotFound && !self.is_there() =>
            {
                Ok(true)
            }
            other => other,
        }
    }

    /// False once the log is deleted: what lies under its name then is nobody's, or of the next log of that name.
    fn is_there(&self) -> bool {
        self.dir.marks(&self.tp).is_some_and(|marks| marks.registration == self.registration)
    }

    fn sync_names(&self, bulk: BulkSync) -> Result<bool, StorageError> {
        let mut whole = true;
        for (path, content) in &self.replace {
            self.dir.count_sync_step();
            match replace_file(&**self.dir.disk(), path, content).at(path) {
                Err(full) if full.is_full() => {
                    self.dir.note_full();
                    whole = false;
                }
                other => other?,
            }
        }
        for path in &self.dirs {
            self.dir.count_sync_step();
            bulk.finish_dir(&self.dir, path).at(path)?;
        }
        Ok(whole)
    }
}

impl Log {
    /// What has to be synced now; `None` if there is nothing or a job is under way (ask again when it is
    /// done: one job covers all that came meanwhile).
    pub fn sync_job(&mut self) -> Option<SyncJob> {
        if self.in_flight || self.is_offline() || !self.loaded {
            return None;
        }
        if !self.is_unsynced() {
            self.forget_unsynced();
            return None;
        }
        let mut files = std::mem::take(&mut self.also_sync);
        let is_of_records = files.is_empty();
        let cx = files!(self);
        let mut failed = None;
        for segment in self.segments.iter_mut().filter(|s| s.is_dirty()) {
            // Its name may be as new as what is in it.
            self.dir_dirty |= segment.aborted.is_unsynced();
            match segment.take_unsynced(cx) {
                Ok(taken) => files.extend(taken),
                Err(error) => failed = Some(error),
            }
        }
        if let Some(error) = failed {
            self.fail(&error);
            return None;
        }
        let mut replace = Vec::new();
        if std::mem::take(&mut self.epochs_dirty) && self.has_dir {
            replace.push((self.path.join(LEADER_EPOCHS), with_checksum(self.epochs.to_text()).into_bytes()));
        }
        let mut dirs = Vec::new();
        if std::mem::take(&mut self.dir_dirty) {
            dirs.push(self.path.to_path_buf());
        }
        if std::mem::take(&mut self.parent_dirty) {
            dirs.push(self.dir.path().to_path_buf());
        }
        (self.in_flight, self.names_in_flight) = (true, !is_of_records || !dirs.is_empty());
        self.naming = self.segments.active().map(|active| active.base);
        let end = self.end_position();
        self.journal.sync_began(end);
        Some(SyncJob {
            tp: self.tp.clone(),
            topic_id: self.topic_id,
            dir: self.dir.clone(),
            registration: self.registration,
            marks: self.dir.marks(&self.tp).filter(|_| !self.path.to_string_lossy().ends_with(FUTURE)),
            tail: self.segments.active().and_then(|it| it.tail()).filter(|tail| !tail.is_written()).cloned(),
            files,
            replace,
            dirs,
            upto: self.end,
            generation: self.generation,
        })
    }

    /// A truncation may have taken away all that was to be synced. Else the next append would pass for one that waits already.
    fn forget_unsynced(&mut self) {
        if self.unsynced_noted && self.synced == self.end {
            (self.unsynced_noted, self.unsynced_from) = (false, self.synced);
            self.dir.note_synced(&self.tp, self.registration, self.synced, true);
        }
    }

    /// Files were renamed or removed, which no sync that was begun before makes durable.
    pub(super) fn forget_named(&mut self) {
        (self.named_to, self.naming) = (Offset::MIN, None);
    }

    /// True if a [`SyncJob`] would have something to do.
    pub(super) fn is_unsynced(&self) -> bool {
        let names_dirty = self.dir_dirty || self.parent_dirty || (self.epochs_dirty && self.has_dir);
        names_dirty || !self.also_sync.is_empty() || self.segments.iter().any(|s| s.is_dirty())
    }

    /// Takes the outcome of a [`SyncJob`]. An error means that the log is out of use from now on, except [`StorageError::Full`]
    /// of a log that is not [offline](Log::is_offline): its newest records are not durable, and need another sync.
    pub fn synced(&mut self, done: SyncDone) -> Result<(), StorageError> {
        if !Arc::ptr_eq(&done.dir, &self.dir) {
            // The log has moved since, and was synced where it is now.
            return Ok(());
        }
        (self.in_flight, self.names_in_flight) = (false, false);
        if let Err(error) = done.result {
            self.fail(&error);
            return Err(error);
        }
        if self.is_offline() {
            return Err(StorageError::Offline { path: self.path.to_path_buf() });
        }
        self.is_new = false;
        self.epochs_dirty |= !done.whole;
        if done.lacks_tail {
            self.segments.active().into_iter().for_each(|active| active.unsynced = true);
            return Err(StorageError::Full { path: self.path.to_path_buf() });
        }
        // A truncation since then has synced for itself, and what came after it was not covered.
        if done.generation == self.generation {
            assert!(done.upto <= self.end, "only a truncation shortens a log");
            self.synced = self.synced.max(done.upto);
            self.named_to = self.naming.take().unwrap_or(self.named_to);
            // Files may have got other names meanwhile, by compaction: unless the log stays listed nobody syncs it again.
            let clean = done.whole && self.synced == self.end && !self.is_unsynced();
            self.unsynced_noted &= !clean;
            self.journal.sync_ended(done.upto);
            self.unsynced_from = self.synced_end_offset();
            if !clean && done.whole && self.journal.is_wanted() {
                self.restart_unsynced_age();
            }
            // The next start takes epochs that found no room from the records, and looks at those above the recovery point.
            if done.whole {
                self.dir.note_synced(&self.tp, self.registration, self.synced, clean);
            }
        }
        Ok(())
    }

    /// A log that is journaled all the time is never clean. It would otherwise be due for a sync at every tick.
    fn restart_unsynced_age(&mut self) {
        if let Some(active) = self.segments.active() {
            self.unsynced_since = active.modified;
            self.dir.note_unsynced_only_since(&self.tp, active.modified);
        }
    }

    /// True if `flush.messages` or `flush.ms` asks for a sync, a closed segment is not durable yet, or a full disk has rejected the tail.
    pub fn sync_due(&self, now: Ms) -> bool {
        let unsynced = self.end - self.unsynced_from;
        let closed = self.segments.len().saturating_sub(1);
        self.unsynced_noted
            && (unsynced >= self.config.flush_messages
                || now.saturating_sub(self.unsynced_since) >= self.config.flush_ms
                || self.segments.get(closed).and_then(|s| s.tail()).is_some_and(|tail| tail.awaits_space())
                || self.segments.iter().take(closed).any(|s| s.unsynced))
    }

    /// Syncs in place. Blocks. Only where nobody waits: closing, recovery, tests.
    pub fn sync_now(&mut self) -> Result<(), StorageError> {
        while let Some(job) = self.sync_job() {
            let done = job.run();
            let whole = done.whole;
            self.synced(done)?;
            if !whole {
                return Err(StorageError::Full { path: self.path.to_path_buf() });
            }
        }
        if self.is_offline() { Err(StorageError::Offline { path: self.path.to_path_buf() }) } else { Ok(()) }
    }

    /// Writes the newest index entries from memory to their files, so that a restart after a kill finds them.
    /// Cheap.
    pub fn write_out_indexes(&mut self) -> Result<(), StorageError> {
        if !self.loaded || self.is_offline() {
            return Ok(());
        }
        let Some(active) = self.segments.active() else { return Ok(()) };
        let written = active.write_out_indexes(files!(self));
        unless_full(self.after(written))
    }

    /// Ends the log's use. With `clean` everything is written and synced, so that the next start need not look at it;
    /// blocks. No [`SyncJob`] may be under way.
    pub fn close(mut self, clean: bool) -> Result<(), StorageError> {
        if !clean {
            return Ok(());
        }
        self.write_out_to_close()?;
        // A log that is out of use says so here, instead of passing for durable.
        if (self.loaded && self.has_dir) || self.is_offline() { self.sync_now() } else { Ok(()) }
    }

    /// Writes out what is only in memory, so that after one more sync the next start need not look at the log. The log
    /// is not appended to any more. Blocks.
    pub(in crate::storage) fn write_out_to_close(&mut self) -> Result<(), StorageError> {
        if !self.loaded || !self.has_dir || self.is_offline() {
            return Ok(());
        }
        // That its records are durable does not mean that producers' state and indexes are.
        let synced = self.synced == self.end && !self.unsynced_noted && self.also_sync.is_empty();
        let untouched = synced && !self.changed;
        if !untouched && self.end > self.start {
            let taken = self.take_snapshot(self.end);
            self.after(taken)?;
        }
        if let Some(active) = self.segments.active() {
            let given_back = active.give_back_room(files!(self), &self.config);
            let finished = given_back.and_then(|()| active.finish(files!(self)));
            let files = active.index_files();
            // The job must hold the segment too: if it fails, only the segment's mark tells recovery to rewrite the indexes.
            active.unsynced |= !untouched;
            let finished = finished.and_then(|()| unless_full(self.store_max_timestamps()));
            self.after(finished)?;
            if !untouched {
                self.also_sync.extend(files);
            }
        }
        Ok(())
    }
}
