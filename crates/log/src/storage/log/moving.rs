//! A log that moves to another log directory of the broker (KIP-113).
//!
//! Its **copy** is a log like any other, in a directory whose name ends in `-future`, which nobody uses until it has everything.
//! Then it takes the log's place ([`Log::give_place_to`]):
//!
//! 1. The copy is durable, and so is where it begins.
//! 2. A mark in the log's directory says that there may be another one that is whole.
//! 3. The copy gets the log's name.
//! 4. The old directory loses it ([`crate::storage::Manager::retire`]), before the log is used again.
//!
//! Each is durable before the next begins, so there is a whole log whenever the power fails. Where a start finds two, it takes the marked
//! one for the old one, and sets it aside; where it finds the marked one alone, the mark goes before the log is used (`manager/moves`).
//!
//! Nobody compacts the log while it is copied: up to where it is compacted is then true of the copy too, and goes with it.

use std::path::Path;
use std::sync::Arc;

use uuid::Uuid;

use super::{AppendError, LEADER_EPOCHS, Log, WaitsFor, files};
use crate::env::disk::OpenMode;
use crate::env::shortage;
use crate::storage::LogConfig;
use crate::storage::checkpoint::PARTITION_METADATA;
use crate::storage::cleaner::removals;
use crate::storage::contiguous;
use crate::storage::dir::LogDir;
use crate::storage::evicted_batches::EvictedBatches;
use crate::storage::fault::{At, ReadError, StorageError, synced, unless_full};
use crate::storage::files::{FUTURE, Files, MOVED};
use crate::storage::producer_state::ProducerState;
use crate::storage::recovery::producers::read_snapshot;
use crate::storage::slice::FileSlice;
use crate::types::{Ms, Offset, TopicPartition};

/// What a copy lacks. The log may be used while the copy takes it.
pub struct Missing {
    /// The copy must not have anything from here on.
    cut: Offset,
    /// Where the copy has to end to take the records.
    from: Offset,
    /// Set if it has to begin there: what is known of the producers before.
    begins_with: Option<ProducerState>,
    /// The log start offset.
    start: Offset,
    /// The log end offset.
    end: Offset,
    records: Option<FileSlice>,
    /// Base offset of the segment that they are in.
    segment: Offset,
    config: Arc<LogConfig>,
}

impl Log {
    /// True if it has a directory: with the first record it gets one.
    pub fn is_on_disk(&self) -> bool {
        self.has_dir
    }

    /// A copy of this log in `to`, with nothing in it yet. `unique` becomes part of its name. Ends what a pass of compaction was
    /// about to change in the log; no other may begin before the copy is gone, or has taken the log's place.
    pub fn copy_in(&mut self, to: &Arc<LogDir>, unique: Uuid) -> Result<Log, StorageError> {
        let mut copy = self.unwritten_copy(to, unique);
        self.stop_compaction()?;
        copy.create_copy(self.has_dir)?;
        Ok(copy)
    }

    /// The part of [`Log::copy_in`] that may call this log's disk.
    pub(crate) fn stop_compaction(&mut self) -> Result<(), StorageError> {
        let settled = self.settle_swap();
        self.after(settled)
    }

    /// The part of [`Log::copy_in`] that calls no disk. [`Log::create_copy`] has to follow.
    pub(crate) fn unwritten_copy(&self, to: &Arc<LogDir>, unique: Uuid) -> Log {
        // What the directory is told of it must not pass for news of a log with the partition's name.
        let name = format!("{}.{}", self.tp, unique.simple());
        let path = to.path().join(format!("{name}{FUTURE}"));
        let key = TopicPartition::new(name, self.tp.partition);
        let mut copy = Log::dormant(to.clone(), key, self.topic_id, self.config.clone(), 0, 0, false);
        copy.path = path.into_boxed_path();
        copy
    }

    /// The part of [`Log::copy_in`] that calls the disk of this copy. It does not need the source log.
    pub(crate) fn create_copy(&mut self, is_source_on_disk: bool) -> Result<(), StorageError> {
        if is_source_on_disk {
            // So that a start after a kill knows of the move.
            let made = self.make_dir();
            if let Err(fault) = self.after(made) {
                // It must not go on with what was refused.
                self.dir.forget(&self.tp);
                self.dir.doom(Ms::MIN, self.path.to_path_buf());
                return Err(fault);
            }
        }
        self.dir.count_log();
        Ok(())
    }

    /// Up to where a copy is still right when this log has just been cut.
    pub fn end_in_common(&self) -> Offset {
        // One that was emptied begins anew, also with what is known of producers: that is not to come back with the copy.
        if self.start == self.end { 0 } else { self.end }
    }

    /// What a copy that ends at `copied` lacks: up to `bytes_max`, or one whole batch. The log was cut since the copy was last told,
    /// and they have nothing in common from `cut` on; [`Offset::MAX`] if it was not. A copy begins with the segment that the log
    /// begins in, so that it gets the same files.
    pub fn missing_from(
        &mut self,
        copied: Offset,
        cut: Offset,
        bytes_max: u32,
    ) -> Result<Missing, StorageError> {
        self.ready()?;
        let (start, end) = (self.start, self.end);
        let first = self.segments.get(self.segments.floor(start)).map_or(start, |segment| segment.base);
        let cut = cut.min(end);
        let begins_with = if copied.min(cut) < first {
            let known = read_snapshot(files!(self), first);
            let mut producers = self.after(known)?.unwrap_or_else(|| ProducerState::new(first));
            if self.is_tiered {
                EvictedBatches::below(&self.producers, first).add_to(&mut producers);
            }
            Some(producers)
        } else {
            None
        };
        let from = copied.min(cut).max(first);
        let read = self.read_ready(from, bytes_max, end, true, WaitsFor::Index);
        let read = self.after_read(read)?;
        // Its segments end where those of the log do, and with its own settings only then.
        let config = LogConfig {
            segment_bytes: i32::MAX as u32,
            segment_ms: Ms::MAX,
            segment_index_bytes: i32::MAX as u32,
            flush_messages: i64::MAX,
            flush_ms: Ms::MAX,
            preallocate: false,
            ..LogConfig::clone(&self.config)
        };
        let (records, segment) = (read.slice, read.segment_base);
        Ok(Missing { cut, from, begins_with, start, end, records, segment, config: Arc::new(config) })
    }

    /// Takes what this copy lacks. It may take nothing, where the log was cut while this was read: then it is to be asked again
    /// what is missing. Gives back how many bytes of records came. Blocks.
    pub fn take_missing(&mut self, missing: Missing, now: Ms) -> Result<u64, AppendError> {
        let Missing { cut, from, begins_with, start, end, records, segment, config } = missing;
        self.set_config(config);
        self.truncate_to(cut)?;
        let bytes = records.as_ref().map(FileSlice::read).transpose().at(&self.path)?.unwrap_or_default();
        if records.is_some() && bytes.is_empty() {
            return Ok(0);
        }
        if let Some(producers) = begins_with {
            self.truncate_fully_and_start_at(from)?;
            self.producers = producers;
            let evicted = EvictedBatches::below(&self.producers, from);
            let taken = self.take_snapshot(from).and_then(|()| evicted.write(&**self.dir.disk(), &self.path));
            self.after(taken)?;
        } else if self.end != from {
            return Ok(0);
        }
        if records.is_none() && self.end < end {
            self.end_without_records(end, now)?;
        }
        if from <= segment {
            // Nothing of this segment is here yet. It may begin behind a gap.
            self.roll_now(now)?;
        }
        let appended = shortage::waiting(|| self.append_as_follower(&bytes, now))?;
        // Nobody tells a copy of high watermarks: it would keep every transaction in mind that has ever ended.
        self.producers.on_high_watermark(self.end);
        match self.advance_log_start_offset(start) {
            // It has not come so far yet.
            Ok(_) | Err(ReadError::OffsetOutOfRange { .. }) => {}
            Err(ReadError::Fault(fault)) => return Err(fault.into()),
        }
        Ok(appended)
    }

    /// Has this copy end where the log does though no records are left up to there: they were compacted away, or lost with the power
    /// after they were deleted.
    fn end_without_records(&mut self, end: Offset, now: Ms) -> Result<(), StorageError> {
        // This leaves a gap between two segments.
        self.contiguous_from = contiguous::UNKNOWN;
        let ended = self
            .make_dir()
            .and_then(|()| contiguous::remove(files!(self)))
            .and_then(|()| self.roll(end, now));
        self.after(ended)?;
        self.end = end;
        Ok(())
    }

    /// True if `copy` begins and ends where this log does.
    pub fn is_copied_to(&self, copy: &Log) -> bool {
        (self.start, self.end) == (copy.start, copy.end)
    }

    /// Has this copy of `tp` on the disk as far as it has come, and no checkpoint there speak of an earlier log of that name: so little of
    /// it is left to [`Log::give_place_to`], for which the log waits. Blocks.
    pub fn prepare_place(&mut self, tp: &TopicPartition) -> Result<(), StorageError> {
        // Also the copy of an empty log needs a directory: it tells the next start that records may be missing.
        let made = self.make_dir();
        self.after(made)?;
        self.sync_now()?;
        self.dir.make_way(tp)?;
        self.dir.remove_deleted_logs_of(tp)
    }

    /// Gives a log that was never written to a durable directory before it moves, so that a restart during the move does not take it for
    /// lost. A full disk does not prevent the move. Blocks.
    pub(crate) fn persist_dir(&mut self) -> Result<(), StorageError> {
        if self.has_dir && !self.is_new {
            return Ok(());
        }
        let persisted = self.make_dir().and_then(|()| {
            let (disk, path) = (self.dir.disk(), self.path.join(PARTITION_METADATA));
            synced(disk.open(&path, OpenMode::Write).at(&path)?.sync(), &path)?;
            disk.sync_dir(&self.path).at(&self.path)?;
            disk.sync_dir(self.dir.path()).at(self.dir.path())
        });
        unless_full(self.after(persisted))
    }

    /// Where a log begins with its first segment the next start sees that without a checkpoint.
    fn begins_with_segment(&self) -> bool {
        !self.is_tiered && self.segments.first_base() == Some(self.start)
    }

    /// Lets `copy`, which has everything, take this log's place. Afterwards `copy` is the old log, whose name has to be taken away
    /// from it before this one is used. On an error this log is as it was, and the copy of no use. Blocks for two syncs, and for
    /// those of what has come since [`Log::prepare_place`].
    pub fn give_place_to(&mut self, copy: &mut Log) -> Result<(), StorageError> {
        assert!(self.is_copied_to(copy), "{copy:?} takes the place of {self:?}");
        self.ready()?;
        // Verifications that are under way are nowhere else.
        std::mem::swap(&mut self.producers, &mut copy.producers);
        if copy.epochs != self.epochs {
            copy.epochs = self.epochs.clone();
            copy.epochs_dirty = true;
        }
        (copy.is_tiered, copy.remote_from) = (self.is_tiered, self.remote_from);
        if copy.remote_from.is_some() {
            copy.next_start = copy.log_start_offset();
        }
        let path = copy.dir.path_of(&self.tp).into_boxed_path();
        if copy.has_dir
            && let Err(fault) = self.give_name_to(copy, &path)
        {
            std::mem::swap(&mut self.producers, &mut copy.producers);
            return Err(fault);
        }
        (copy.tp, copy.path, copy.config) = (self.tp.clone(), path, self.config.clone());
        // What is under way for the old log says nothing of this one.
        copy.generation = self.generation.wrapping_add(1);
        std::mem::swap(self, copy);
        Ok(())
    }

    fn give_name_to(&mut self, copy: &mut Log, path: &Path) -> Result<(), StorageError> {
        let marked = if self.has_dir { removals::read(files!(self))? } else { Default::default() };
        if marked.below > 0 {
            copy.inherit_removals(marked.below)?;
        }
        if marked.is_held {
            removals::set_held(files!(copy), true);
        }
        copy.sync_now()?;
        let to = Arc::clone(&copy.dir);
        to.make_way(&self.tp)?;
        let registration = to.register(&self.tp, copy.synced, copy.log_start_offset());
        let noted = if copy.begins_with_segment() { Ok(()) } else { to.write_starts() };
        let named = noted.and_then(|()| self.mark_as_moved()).and_then(|()| {
            let renamed = to.disk().rename(&copy.path, path).and_then(|()| to.disk().sync_dir(to.path()));
            if renamed.is_err() {
                // It is not known what a failing disk has done. Of two logs of the name the next start would take this one, unless the
                // controller has heard by then that the replica is where it was.
                let _best_effort = to.disk().rename(path, &copy.path);
            }
            to.watch(renamed.at(path))
        });
        if let Err(fault) = named {
            to.unregister(&self.tp);
            // They may be the mark.
            self.epochs_dirty = true;
            self.dir.watch(unmark(&self.dir, &self.path))?;
            return Err(fault);
        }
        to.forget(&copy.tp);
        copy.registration = registration;
        // The old directory forgets it with the log's name.
        if let Some(cleaned_to) = self.dir.cleaned_to(&self.tp) {
            to.note_cleaned(&self.tp, registration, cleaned_to);
        }
        if copy.data_noted {
            to.note_data(&self.tp);
        }
        // What was deleted while it was copied.
        to.reap_later(&self.tp);
        Ok(())
    }

    fn mark_as_moved(&self) -> Result<(), StorageError> {
        if !self.has_dir {
            return Ok(());
        }
        let (disk, path) = (self.dir.disk(), self.path.join(MOVED));
        let made = match disk.open(&path, OpenMode::Create).at(&path) {
            // Logs move away from disks without room. A file that is there needs none, and the records have the epochs, too.
            Err(full) if full.is_full() => {
                disk.rename(&self.path.join(LEADER_EPOCHS), &path).map_err(|_left_alone| full)
            }
            made => made.map(drop),
        };
        // Should the power fail just now, the next start asks which one is to stay.
        unless_full(self.dir.watch(made.and_then(|()| disk.sync_dir(&self.path).at(&self.path))))
    }

    /// Ends the use of a copy that is not whole, and leaves it where it is: the next start begins anew, or leaves it to the operator if the
    /// log is lost.
    pub fn leave_copy(self) {
        self.dir.discount_log();
        self.dir.forget(&self.tp);
    }
}

/// Takes the mark away from a log that stays where it is, durably.
pub(in crate::storage) fn unmark(dir: &LogDir, log: &Path) -> Result<(), StorageError> {
    let path = log.join(MOVED);
    match dir.disk().remove_file(&path) {
        Ok(()) => dir.disk().sync_dir(log).at(log),
        Err(e) if e.kind() == std::io::ErrorKind::NotFound => Ok(()),
        Err(e) => Err(StorageError::io(&path, e)),
    }
}

/// True if there may be a whole log of the same name in another directory.
pub(in crate::storage) fn is_marked(dir: &LogDir, log: &Path) -> bool {
    dir.disk().exists(&log.join(MOVED))
}
