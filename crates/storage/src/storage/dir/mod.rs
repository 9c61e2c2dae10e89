//! One log directory: its lock, its failure, and what its logs tell it so that nobody has to scan them.
//!
//! # Rooms
//!
//! One [`LogDir`]: here its lock and the files that are to go; `condition` (failed, cordoned, full), `marks` (what the logs tell), `checkpoints`
//! (the files that are written from that), `journaling` (commits and checkpoints of its journal), `synced_offsets` (how far
//! its logs have been durable), `reserve` and `reserving` (the space that is held back for freeing space).

mod bulk_sync;
mod calls;
mod checkpoints;
mod condition;
mod journaling;
mod marks;
mod news;
mod reserve;
mod reserving;
mod synced_format;
mod synced_offsets;

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use uuid::Uuid;

use super::fault::{At, StorageError};
use super::journal::Journal;
use crate::env::Disk;
use crate::env::disk::LockGuard;
use crate::types::{CollectBTree, Ms, TopicPartition};
use checkpoints::Points;
use marks::Table;
use reserve::Reserve;
use synced_offsets::SyncedOffsetsFile;

pub use bulk_sync::SYNCED_ONE_BY_ONE_MAX;
pub use bulk_sync::{BulkSync};
pub use calls::{CallKind, DiskCalls};
pub(super) use journaling::UnsyncedSegments;
pub(super) use marks::Marks;
pub use news::DirNews;
pub(super) use reserve::Purpose;
pub(super) use synced_format::SyncedEnd;

/// Kafka's lock file in each log directory.
pub const LOCK_FILE: &str = ".lock";

/// A log directory. Shared by the manager and the logs in it.
pub struct LogDir {
    disk: Arc<dyn Disk>,
    /// The calls that are made through `disk`.
    #[doc(hidden)]
    pub calls: Arc<DiskCalls>,
    path: PathBuf,
    /// `directory.id`; not set where nobody needs it.
    id: OnceLock<Uuid>,
    news: Arc<DirNews>,
    failed: AtomicBool,
    /// 0 while it has room; else one more than the looks at it since a write last found none.
    full_for: AtomicU32,
    cordoned: AtomicBool,
    /// Logs that were handed out or found, with or without a directory.
    logs: AtomicUsize,
    /// See [`LogDir::count_sync_step`].
    sync_steps: AtomicU32,
    /// See [`LogDir::count_creation_step`].
    creation_steps: AtomicU32,
    table: Mutex<Table>,
    /// Checkpoint files are written one at a time, the newest table last.
    writing: Mutex<Points>,
    journal: OnceLock<Journal>,
    synced_file: SyncedOffsetsFile,
    reserve: Reserve,
    _lock: Box<dyn LockGuard>,
}

impl std::fmt::Debug for LogDir {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "LogDir({})", self.path.display())
    }
}

impl LogDir {
    /// Takes the directory into use: makes it if it is missing, and locks it.
    pub fn lock(disk: Arc<dyn Disk>, path: PathBuf, news: Arc<DirNews>) -> Result<LogDir, StorageError> {
        disk.create_dir_all(&path).at(&path)?;
        // Also if it was there: whoever made it may have died before its name was durable.
        disk.sync_parent(&path).at(&path)?;
        let lock_path = path.join(LOCK_FILE);
        let lock = match disk.lock(&lock_path) {
            Ok(lock) => lock,
            Err(e) if e.kind() == std::io::ErrorKind::WouldBlock => {
                return Err(StorageError::Locked { path: lock_path });
            }
            Err(e) => return Err(StorageError::io(&lock_path, e)),
        };
        let calls = Arc::<DiskCalls>::default();
        Ok(LogDir {
            disk: Arc::new(calls::CountedDisk { disk, calls: Arc::clone(&calls) }),
            calls,
            path,
            id: OnceLock::new(),
            news,
            failed: AtomicBool::new(false),
            full_for: AtomicU32::new(0),
            sync_steps: AtomicU32::new(0),
            creation_steps: AtomicU32::new(0),
            cordoned: AtomicBool::new(false),
            logs: AtomicUsize::new(0),
            table: Mutex::default(),
            writing: Mutex::new(Points { all: None, recent: true }),
            journal: OnceLock::new(),
            synced_file: SyncedOffsetsFile::default(),
            reserve: Reserve::default(),
            _lock: lock,
        })
    }

    /// The directory's path.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Where the log of `tp` lies, if it is here.
    pub fn path_of(&self, tp: &TopicPartition) -> PathBuf {
        self.path.join(tp.to_string())
    }

    /// Its `directory.id`, if that was told.
    pub fn id(&self) -> Option<Uuid> {
        self.id.get().copied()
    }

    pub(super) fn set_id(&self, id: Uuid) {
        let known = self.id.get_or_init(|| id);
        debug_assert_eq!(*known, id, "a directory keeps its id");
    }

    /// The file system it is on.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.disk
    }

    /// How many logs belong to it, whether or not they have files yet.
    pub fn partitions(&self) -> usize {
        self.logs.load(Ordering::Relaxed)
    }

    pub(super) fn count_log(&self) {
        self.logs.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn discount_log(&self) {
        let _ = self.logs.try_update(Ordering::Relaxed, Ordering::Relaxed, |n| n.checked_sub(1));
    }

    /// `path` is removed once `due` has come.
    pub(super) fn doom(&self, due: Ms, path: PathBuf) {
        let mut table = self.table.lock();
        table.doomed_count += 1;
        let key = (due, table.doomed_count);
        table.doomed.insert(key, path);
    }

    /// The bytes of the logs and segments that wait for `file.delete.delay.ms`. Blocks.
    #[doc(hidden)]
    pub fn bytes_awaiting_deletion(&self) -> u64 {
        let paths: Vec<PathBuf> = self.table.lock().doomed.values().cloned().collect();
        let size = |path: &Path| self.disk.metadata(path).map_or(0, |it| it.len);
        let sizes = paths.iter().map(|path| match self.disk.list(path) {
            Ok(files) => files.iter().map(|file| size(&path.join(&file.name))).sum(),
            Err(_is_a_file) => size(path),
        });
        sizes.sum()
    }

    /// Durably removes the directories that earlier logs of `tp` have left. After a crash they would pass for the renamed log. Blocks.
    pub(super) fn remove_deleted_logs_of(&self, tp: &TopicPartition) -> Result<(), StorageError> {
        let prefix = format!("{tp}.");
        let is_of_log = |path: &PathBuf| {
            path.parent() == Some(&self.path)
                && path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&prefix))
        };
        let paths: Vec<_> =
            self.table.lock().doomed.values().filter(|path| is_of_log(path)).cloned().collect();
        if paths.is_empty() {
            return Ok(());
        }
        paths.into_iter().for_each(|path| self.doom(Ms::MIN, path));
        self.remove_doomed(Ms::MIN)?;
        self.watch(self.disk.sync_dir(&self.path).at(&self.path))
    }

    /// The clock was set back by `ms`. What is to be removed would else keep its room for that much longer: for years, where the clock was
    /// years ahead for a moment.
    pub(super) fn clock_set_back(&self, ms: Ms) {
        let mut table = self.table.lock();
        let doomed = std::mem::take(&mut table.doomed);
        table.doomed = doomed
            .into_iter()
            .map(|((due, count), path)| ((due.saturating_sub(ms), count), path))
            .collect_btree();
    }

    /// Removes what is due. Stops at the first failure, which fails the directory. Blocks.
    pub fn remove_doomed(&self, now: Ms) -> Result<(), StorageError> {
        loop {
            let next = {
                let mut table = self.table.lock();
                match table.doomed.first_key_value() {
                    Some((&(due, _), _)) if due <= now => table.doomed.pop_first().map(|(_, path)| path),
                    _ => None,
                }
            };
            let Some(path) = next else { return Ok(()) };
            let removed = match self.disk.metadata(&path) {
                Ok(found) if found.is_dir => self.disk.remove_dir_all(&path),
                Ok(_) => self.disk.remove_file(&path),
                Err(e) => Err(e),
            };
            match removed {
                Err(e) if e.kind() != std::io::ErrorKind::NotFound => {
                    return self.watch(Err(StorageError::io(&path, e)));
                }
                _ => {}
            }
        }
    }
}
