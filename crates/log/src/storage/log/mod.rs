//! The log of one partition: its only writer, its only reader.
//!
//! A plain struct; its owner keeps it behind a short lock. Appends and reads go to the page cache. Whatever
//! waits for the disk is a [`SyncJob`] that the owner runs elsewhere and reports back ([`Log::sync_job`],
//! [`Log::synced`]).
//!
//! # Invariants
//!
//! * `start <= synced <= end` unless the start was moved past what is synced; all below `synced` is durable,
//!   with the names, indexes and epochs that reading it back needs.
//! * State changes after the write that it describes has succeeded. A write that fails is cut off again: the
//!   log is as it was. Out of room is an answer ([`StorageError::Full`]); any other failure takes the log out
//!   of use.
//! * After a failed sync the log and its directory accept nothing more: the kernel has marked the pages
//!   clean, so a second sync would lie (ATC'20, "Can applications recover from fsync failures?").
//! * A log without records has no file and no directory; both come with the first append.
//! * Truncations are synced before they return: they are rare, and a crash must not bring back what a later
//!   append has half overwritten. Segments that retention removes go only when the new log start offset is
//!   durable ([`Log::reap`]), so that no crash leaves a hole.
//!
//! # Rooms
//!
//! One [`Log`], its methods by what they do: `append` (what comes in), `roll` (files that are made for it), `sync` (what
//! becomes durable, and the orderly end), `read`, `cold`, `lookup` and `aborted` (what goes out), `truncate` (what goes from the end), `trim`
//! (what goes from the front), `swap` (what compaction writes anew), `producers`, `check` and `verify` (for corruption), `indexes` (that are lost), `moving`
//! (to another log directory), `journaling` (durability without a sync of its own), `tiering` and `export` (tiered storage). How a log is opened is in [`super::recovery`].

mod aborted;
mod append;
mod check;
mod cold;
mod completeness;
mod deferral;
pub(super) mod directory_id;
mod export;
mod indexes;
mod journaling;
mod lookup;
mod mirroring;
pub(super) mod moving;
mod producers;
mod read;
mod roll;
mod swap;
mod sync;
mod tiering;
mod trim;
mod truncate;
mod verify;
mod verify_job;

use std::collections::VecDeque;
use std::path::Path;
use std::sync::{Arc, Weak};

pub use aborted::{TxnIndexJob, TxnIndexMade};
pub use append::{AppendBy, AppendError, AppendInfo};
pub use check::{Checked, SegmentCheck};
pub use cold::Cold;
pub use deferral::WriteMode;
pub(crate) use export::SegmentExport;
pub use indexes::{IndexJob, IndexMade};
pub use lookup::TimestampFound;
pub(crate) use lookup::TimestampLookup;
pub use mirroring::MirrorLogError;
pub(crate) use mirroring::SourceBatches;
pub use moving::Missing;
pub use read::{ReadOutcome, WaitsFor};
pub use sync::{SyncDone, SyncJob};
pub(crate) use tiering::{LocalSegment, LocalStart};
pub(crate) use verify::{Integrity, LogRead};
pub(crate) use verify_job::VerifyJob;

use super::LogConfig;
use super::dir::LogDir;
use super::fault::StorageError;
use super::leader_epochs::LeaderEpochs;
use super::producer_state::ProducerState;
use super::recovery;
use super::segment::BatchAt;
use super::segments::Segments;
use crate::env::File;
use crate::types::{Ms, Offset, TopicId, TopicPartition};
use journaling::JournalProgress;
use swap::Swap;

/// Leader epochs in a partition's directory.
pub(super) const LEADER_EPOCHS: &str = "leader-epoch-checkpoint";

/// One partition's log. See the module.
pub struct Log {
    pub(super) dir: Arc<LogDir>,
    pub(super) path: Box<Path>,
    pub(super) tp: TopicPartition,
    pub(super) topic_id: TopicId,
    pub(super) config: Arc<LogConfig>,
    registration: u64,
    /// See [`Log::register_in`].
    registered_in: Option<uuid::Uuid>,
    /// See [`Log::was_truncated`].
    pub(super) was_truncated: bool,
    /// The offset in the log's [`super::contiguous`] marker.
    pub(super) contiguous_from: Offset,
    /// Whether the directory has files of [`recovery::saved`].
    pub(super) has_saved: bool,
    /// Set while a repair truncates the log, which then saves the segments that it removes.
    pub(super) is_saving: bool,
    /// False until the directory was looked at, which the first use does.
    pub(super) loaded: bool,
    pub(super) has_dir: bool,
    failed: bool,
    /// See [`Log::corrupt_from`].
    corrupt_from: Option<Offset>,
    in_flight: bool,
    /// Whether the sync that is under way is of more than records: of names, indexes or what is known of producers.
    names_in_flight: bool,
    /// Up to the segment that begins here all have durable names, and so has what was known of producers where they begin. Nothing was
    /// renamed or removed since.
    named_to: Offset,
    /// What that is once the sync that is under way has ended.
    naming: Option<Offset>,
    pub(super) dir_dirty: bool,
    parent_dirty: bool,
    /// See [`Log::is_new`].
    is_new: bool,
    pub(super) epochs_dirty: bool,
    /// Whether records came or went since the log was opened.
    changed: bool,
    unsynced_noted: bool,
    data_noted: bool,
    /// How often records were cut off the end.
    generation: u32,
    /// How often segments were replaced, or got other names, by compaction.
    swaps: u32,
    swap: Option<Swap>,
    /// Held by the pass of compaction that is under way, if one is.
    pass: Weak<()>,
    /// The local log start offset. It is the log start offset too, unless `remote_from` is set.
    pub(super) start: Offset,
    /// The log start offset, if the records from there to `start` exist only in remote storage.
    pub(super) remote_from: Option<Offset>,
    /// Whether the topic has `remote.storage.enable`.
    pub(super) is_tiered: bool,
    /// What retention wants the start to be, once that is durable. Below the start where it wants nothing.
    next_start: Offset,
    pub(super) synced: Offset,
    journal: JournalProgress,
    deferral: deferral::Deferral,
    pub(super) end: Offset,
    unsynced_since: Ms,
    unsynced_from: Offset,
    pub(super) segments: Segments,
    recent: VecDeque<BatchAt>,
    pub(super) epochs: LeaderEpochs,
    pub(super) producers: ProducerState,
    /// Where producers were written down last within the active segment: see [`Log::settle_down`].
    pub(super) settled: Option<Offset>,
    /// How long the active segment was then.
    settled_size: u32,
    /// Files besides the segments' that the next sync covers.
    pub(super) also_sync: Vec<Arc<dyn File>>,
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Log({} {}..{}..{})", self.tp, self.start, self.synced, self.end)
    }
}

macro_rules! files {
    ($log:expr) => {
        Files::new(&**$log.dir.disk(), &$log.path)
    };
}
pub(super) use files;

impl Log {
    /// A log that is known by its name only: nothing is read before it is used. `start` and `end` are what
    /// checkpoints say; `exists` is true if it has a directory.
    pub(super) fn dormant(
        dir: Arc<LogDir>,
        tp: TopicPartition,
        topic_id: TopicId,
        config: Arc<LogConfig>,
        start: Offset,
        end: Offset,
        exists: bool,
    ) -> Log {
        let path = dir.path_of(&tp).into_boxed_path();
        let registration = if exists { dir.register(&tp, end, start) } else { 0 };
        // Also where all of it was deleted: the last segment still has it.
        let has_data = exists && end > 0;
        if has_data {
            dir.note_data(&tp);
        }
        Log {
            dir,
            path,
            tp,
            topic_id,
            config,
            registration,
            registered_in: None,
            was_truncated: false,
            contiguous_from: super::contiguous::UNKNOWN,
            has_saved: false,
            is_saving: false,
            loaded: !exists,
            has_dir: exists,
            failed: false,
            corrupt_from: None,
            in_flight: false,
            names_in_flight: false,
            named_to: Offset::MIN,
            naming: None,
            dir_dirty: false,
            parent_dirty: false,
            is_new: false,
            epochs_dirty: false,
            changed: false,
            unsynced_noted: false,
            data_noted: has_data,
            generation: 0,
            swaps: 0,
            swap: None,
            pass: Weak::new(),
            start,
            remote_from: None,
            is_tiered: false,
            next_start: start,
            synced: end,
            journal: JournalProgress::default(),
            deferral: Default::default(),
            end,
            unsynced_since: 0,
            unsynced_from: end,
            segments: Segments::default(),
            recent: VecDeque::new(),
            epochs: LeaderEpochs::new(),
            producers: ProducerState::default(),
            settled: None,
            settled_size: 0,
            also_sync: Vec::new(),
        }
    }

    /// The partition.
    pub fn partition(&self) -> &TopicPartition {
        &self.tp
    }

    /// The topic's id.
    pub fn topic_id(&self) -> TopicId {
        self.topic_id
    }

    /// The directory it is in.
    pub fn log_dir(&self) -> &Arc<LogDir> {
        &self.dir
    }

    /// The settings in use.
    pub fn config(&self) -> &Arc<LogConfig> {
        &self.config
    }

    /// True from the first write on until it is durable which topic the log belongs to: until then a power loss takes all of
    /// it, so that it should be synced at once, whatever its settings.
    pub fn is_new(&self) -> bool {
        self.is_new
    }

    /// Takes new settings into use, from the next append on.
    pub fn set_config(&mut self, config: Arc<LogConfig>) {
        self.config = config;
    }

    /// Offset of the first record that may be read. In a tiered log that record may be in remote storage.
    pub fn log_start_offset(&self) -> Offset {
        self.remote_from.unwrap_or(self.start)
    }

    /// Offset behind the last record.
    pub fn log_end_offset(&self) -> Offset {
        self.end
    }

    /// Everything below it is durable.
    pub fn synced_end_offset(&self) -> Offset {
        self.synced.max(self.journal.committed)
    }

    /// True once a fault took the log or its directory out of use.
    pub fn is_offline(&self) -> bool {
        self.failed || self.dir.is_failed()
    }

    /// Bytes of all segments.
    pub fn size(&mut self) -> Result<u64, StorageError> {
        self.ready()?;
        Ok(self.segments.bytes())
    }

    /// [`Log::size`] if that does not have to open the log.
    pub(crate) fn size_if_known(&self) -> Option<u64> {
        if self.loaded { Some(self.segments.bytes()) } else { (self.end == 0).then_some(0) }
    }

    /// Number of segments; 0 if nothing was ever appended.
    pub fn segment_count(&mut self) -> Result<usize, StorageError> {
        self.ready()?;
        Ok(self.segments.len())
    }

    /// Looks at the directory if that has not happened yet.
    pub(super) fn ready(&mut self) -> Result<(), StorageError> {
        if self.is_offline() {
            return Err(StorageError::Offline { path: self.path.to_path_buf() });
        }
        if self.loaded {
            return Ok(());
        }
        self.load(true)
    }

    /// Looks at the directory; walks the log from its recovery point on unless the last stop was `clean`.
    /// Blocks.
    pub(super) fn load(&mut self, clean: bool) -> Result<(), StorageError> {
        let loaded = recovery::load(self, clean);
        // The log has all its records, so entries for a segment that it lacks are of no use.
        let loaded = loaded.and_then(|()| self.dir.remove_held(&self.tp));
        self.after(loaded)?;
        if self.end > 0 && !self.data_noted {
            self.data_noted = true;
            self.dir.note_data(&self.tp);
        }
        self.unsynced_from = self.synced;
        self.dir.note_start(&self.tp, self.registration, self.log_start_offset());
        if self.dir.cleaned_to(&self.tp).is_some_and(|to| to > self.end) {
            // What comes there next was never compacted. Without room for that it is written down later.
            self.dir.note_cleaned_at_most(&self.tp, self.end);
            let _ = self.dir.write_cleaned();
        }
        if self.segments.len() > 1 && self.segments.end_of(0, self.end) <= self.start {
            // The last run ended before it had removed what lies below the start.
            self.dir.reap_later(&self.tp);
        }
        let is_clean = self.synced == self.end && !self.is_unsynced();
        self.dir.note_synced(&self.tp, self.registration, self.synced, is_clean);
        if !is_clean {
            // For longer than anybody knows.
            self.note_unsynced(Ms::MIN);
        }
        self.store_directory_id();
        self.mark_contiguous();
        Ok(())
    }

    fn fail(&mut self, error: &StorageError) {
        if !self.failed {
            tracing::error!("The log of {} is offline: {error}", self.tp);
        }
        self.failed = true;
        self.dir.note_fault(&self.tp);
        if matches!(error, StorageError::Corrupt { .. }) {
            self.dir.note_corrupt(&self.tp);
        }
    }

    /// A fault that is not transient takes the log out of use.
    fn after<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        if let Err(error) = &result
            && !error.is_transient()
        {
            self.fail(error);
        }
        self.dir.watch(result)
    }
}

#[cfg(test)]
#[path = "log_test.rs"]
mod tests;
