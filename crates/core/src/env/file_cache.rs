//! Lets a process use more files than it may have descriptors, by closing the least recently used and reopening them on demand.
//!
//! A [`CachedFile`] behaves as if it had stayed open:
//!
//! * It is synced before it is closed. Linux need not report a write-back error to a descriptor that was opened after it.
//! * Its syncs run one at a time, and after one has failed all fail. Linux reports an error once per descriptor, to whichever thread asks
//!   first.
//! * It follows renames, and stays open once it has lost its name.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This is the place the bans point to.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::open_files::{BUDGET, Budget, describe_limit};
use super::shortage::{self, WARNING_INTERVAL};
use crate::telemetry::rate_limit::RateLimit;

/// The most files that one new descriptor closes. More than one, so that the cache shrinks to a lowered budget.
const EVICTIONS_MAX: usize = 2;

/// The files of this process.
pub(super) static FILES: FileCache = FileCache::new(&BUDGET);

pub(super) struct FileCache {
    budget: &'static Budget,
    /// Never held during a system call, so that a hung disk does not block the others, nor while a [`CachedFile`] is dropped.
    index: Mutex<Index>,
    warning: RateLimit,
}

struct Index {
    by_path: BTreeMap<(Arc<Path>, u64), Weak<CachedFile>>,
    /// The files that have a descriptor, by id.
    open: BTreeMap<u64, Weak<CachedFile>>,
    /// The id at which the search for an unused file continues.
    cursor: u64,
    next_id: u64,
}

/// How a file is reopened, and synced before it is closed.
#[derive(Clone, Copy)]
pub(super) struct FileOptions {
    pub(super) is_writable: bool,
    pub(super) tune: fn(&File),
    pub(super) sync: fn(&File) -> io::Result<()>,
}

pub(super) struct CachedFile {
    cache: &'static FileCache,
    id: u64,
    options: FileOptions,
    /// Held while the file is renamed, closed or reopened.
    path: Mutex<Arc<Path>>,
    descriptor: Mutex<Descriptor>,
    was_used: AtomicBool,
    is_dirty: AtomicBool,
    /// Held during a sync.
    sync_failure: Mutex<Option<io::Error>>,
}

#[derive(Clone)]
enum Descriptor {
    Open(Arc<File>),
    Closed(Identity),
}

/// The device and the inode number.
type Identity = (u64, u64);

fn identity(metadata: &Metadata) -> Identity {
    (metadata.dev(), metadata.ino())
}

impl FileCache {
    const fn new(budget: &'static Budget) -> FileCache {
        let index = Index { by_path: BTreeMap::new(), open: BTreeMap::new(), cursor: 0, next_id: 0 };
        FileCache { budget, index: Mutex::new(index), warning: RateLimit::once_per(WARNING_INTERVAL) }
    }

    /// Runs `call`, which needs a descriptor, and closes files if there is none.
    pub(super) fn acquire<T>(&self, call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        shortage::retry_open(|| self.evict(), call)
    }

    /// Takes over a file that was just opened at `path`.
    pub(super) fn insert(&'static self, path: &Path, file: File, options: FileOptions) -> Arc<CachedFile> {
        (options.tune)(&file);
        let path: Arc<Path> = path.into();
        let mut index = self.index.lock();
        let id = index.next_id;
        index.next_id += 1;
        let in_use = Arc::new(file);
        let cached = Arc::new(CachedFile {
            cache: self,
            id,
            options,
            path: Mutex::new(Arc::clone(&path)),
            descriptor: Mutex::new(Descriptor::Open(Arc::clone(&in_use))),
            was_used: AtomicBool::new(true),
            // A killed process may have left unsynced writes.
            is_dirty: AtomicBool::new(options.is_writable),
            sync_failure: Mutex::new(None),
        });
        index.by_path.insert((path, id), Arc::downgrade(&cached));
        index.open.insert(id, Arc::downgrade(&cached));
        drop(index);
        self.budget.files.fetch_add(1, Ordering::Relaxed);
        self.trim();
        cached
    }

    /// Closes files if more are open than the budget allows.
    pub(super) fn trim(&self) {
        let allowed = self.budget.open_files_max();
        let excess = self.index.lock().open.len().saturating_sub(allowed);
        if excess > 0 && self.warning.allow() {
            shortage::warn(format!(
                "Too many open files: {} files share {allowed} descriptors, which slows reads and writes. Raise {}",
                self.budget.files.load(Ordering::Relaxed),
                describe_limit()
            ));
        }
        for _ in 0..excess.min(EVICTIONS_MAX) {
            self.evict();
        }
    }

    /// Closes a file that was not used since the search last passed it. Returns false if none can be closed.
    pub(super) fn evict(&self) -> bool {
        let (open, limit) = (self.index.lock().open.len(), (self.budget.limit)());
        let mut candidates = (0..2 * open).filter_map(|_| self.next_open());
        candidates.any(|file| !file.was_used.swap(false, Ordering::Relaxed) && file.close(limit).is_some())
    }

    fn next_open(&self) -> Option<Arc<CachedFile>> {
        let index = &mut *self.index.lock();
        let (id, file) = index.open.range(index.cursor..).next().or_else(|| index.open.first_key_value())?;
        index.cursor = id + 1;
        file.upgrade()
    }

    /// The files at or below `path`.
    fn below(&self, path: &Path) -> Vec<Arc<CachedFile>> {
        let index = self.index.lock();
        let following = index.by_path.range((Arc::<Path>::from(path), 0)..);
        following
            .take_while(|((it, _), _)| it.starts_with(path))
            .filter_map(|(_, file)| file.upgrade())
            .collect()
    }

    /// Runs `unlink`, which removes the names at and below `path`. Files that are still in use are reopened first.
    pub(super) fn unlink(&self, path: &Path, unlink: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        // A file that cannot be reopened reports that to its next user.
        let _in_use: Vec<_> = self.below(path).iter().filter_map(|file| file.get().ok()).collect();
        unlink()
    }

    pub(super) fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.unlink(to, || {
            let mut moved = self.below(from);
            // Concurrent renames must lock in the same order.
            moved.sort_unstable_by_key(|file| file.id);
            let mut paths: Vec<_> = moved.iter().map(|file| file.path.lock()).collect();
            shortage::retry(|| std::fs::rename(from, to))?;
            for (file, path) in moved.iter().zip(&mut paths) {
                let Ok(rest) = path.strip_prefix(from) else { continue };
                let new: Arc<Path> = to.iter().chain(rest).collect::<PathBuf>().into();
                let old = std::mem::replace(&mut **path, Arc::clone(&new));
                let mut index = self.index.lock();
                index.by_path.remove(&(old, file.id));
                index.by_path.insert((new, file.id), Arc::downgrade(file));
            }
            Ok(())
        })
    }
}

impl CachedFile {
    /// The descriptor, which stays open while the caller holds it.
    #[inline]
    pub(super) fn get(self: &Arc<Self>) -> io::Result<Arc<File>> {
        self.was_used.store(true, Ordering::Relaxed);
        self.if_open().map_or_else(|| self.reopen(), Ok)
    }

    #[inline]
    pub(super) fn if_open(&self) -> Option<Arc<File>> {
        match &*self.descriptor.lock() {
            Descriptor::Open(file) => Some(Arc::clone(file)),
            Descriptor::Closed(_) => None,
        }
    }

    /// Runs a call that changes the file, and that can be repeated.
    #[inline]
    pub(super) fn modify(self: &Arc<Self>, call: impl Fn(&File) -> io::Result<()>) -> io::Result<()> {
        let file = self.get()?;
        let result = shortage::retry(|| call(&file));
        self.is_dirty.store(true, Ordering::Release);
        result
    }

    /// Runs `fsync`, unless an earlier one has failed.
    pub(super) fn sync(&self, fsync: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        self.check(|| {
            self.is_dirty.swap(false, Ordering::AcqRel);
            fsync()
        })
    }

    /// Runs a call that consumes a write-back error, unless an earlier one has reported it.
    pub(super) fn check(&self, call: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
        let mut failure = self.sync_failure.lock();
        if failure.is_none() {
            *failure = call().err();
        }
        // Without its error number, a failed sync cannot pass for a shortage.
        failure.as_ref().map_or(Ok(()), |error| Err(io::Error::new(error.kind(), error.to_string())))
    }

    /// Opens a second descriptor of the file. Returns `None` if none is free, or the file has lost its name.
    pub(super) fn open_again(self: &Arc<Self>, tune: fn(&File)) -> Option<Arc<CachedFile>> {
        let (own, path) = (self.get().ok()?, Arc::clone(&self.path.lock()));
        let file = File::options().read(true).write(self.options.is_writable).open(&path).ok()?;
        let is_same = identity(&file.metadata().ok()?) == identity(&own.metadata().ok()?);
        is_same.then(|| self.cache.insert(&path, file, FileOptions { tune, ..self.options }))
    }

    #[cold]
    fn reopen(self: &Arc<Self>) -> io::Result<Arc<File>> {
        let path = self.path.lock();
        let expected = match self.descriptor.lock().clone() {
            Descriptor::Open(file) => return Ok(file),
            Descriptor::Closed(identity) => identity,
        };
        let open = || File::options().read(true).write(self.options.is_writable).open(&**path);
        let file = shortage::waiting(|| self.cache.acquire(open))
            .map_err(|error| io::Error::other(format!("cannot reopen {}: {error}", path.display())))?;
        if identity(&shortage::retry(|| file.metadata())?) != expected {
            return Err(io::Error::other(format!("{} was replaced while it was in use", path.display())));
        }
        (self.options.tune)(&file);
        let file = Arc::new(file);
        *self.descriptor.lock() = Descriptor::Open(Arc::clone(&file));
        self.cache.index.lock().open.insert(self.id, Arc::downgrade(self));
        drop(path);
        self.cache.trim();
        Ok(file)
    }

    /// Returns `None` if the file has to stay open.
    fn close(&self, limit: usize) -> Option<()> {
        let path = self.path.try_lock()?;
        let is_unused = |file: &Arc<File>| Arc::strong_count(file) == 2;
        // After the limit was lowered, a descriptor above it cannot be used again.
        let file = self.if_open().filter(|file| is_unused(file) && (file.as_raw_fd() as usize) < limit)?;
        if self.is_dirty.load(Ordering::Acquire) {
            // The file's next sync reports a failure.
            self.sync(|| (self.options.sync)(&file)).ok()?;
        }
        // The lock keeps the name from being removed between the check and the close.
        let mut descriptor = self.descriptor.lock();
        if !is_unused(&file) {
            return None;
        }
        // The last user may have written just before it released the descriptor.
        std::sync::atomic::fence(Ordering::Acquire);
        let own = identity(&file.metadata().ok().filter(Metadata::is_file)?);
        if self.is_dirty.load(Ordering::Acquire) || identity(&path.metadata().ok()?) != own {
            return None;
        }
        *descriptor = Descriptor::Closed(own);
        self.cache.index.lock().open.remove(&self.id);
        Some(())
    }
}

impl std::fmt::Debug for CachedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("CachedFile").field(&self.path).finish()
    }
}

impl Drop for CachedFile {
    fn drop(&mut self) {
        self.cache.budget.files.fetch_sub(1, Ordering::Relaxed);
        let mut index = self.cache.index.lock();
        index.by_path.remove(&(Arc::clone(self.path.get_mut()), self.id));
        index.open.remove(&self.id);
    }
}

#[cfg(test)]
#[path = "file_cache_test.rs"]
mod tests;
