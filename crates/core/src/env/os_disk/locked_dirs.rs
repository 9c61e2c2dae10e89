//! Keeps calls by path away from a directory that has taken the place of a locked one.
//!
//! A disk can be mounted over a log directory, or be unmounted lazily, while the broker runs. The broker would then delete the journal of
//! the other disk, or store acknowledged records where the next start does not look. These calls fail instead, as on a failed disk.

use std::fs::File;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::RwLock;

use crate::env::file_cache::FILES;
use crate::env::shortage::retry;

/// The directories in which this process holds a lock. The list's lock is not held during a call.
static LOCKED: RwLock<Vec<Arc<LockedDir>>> = RwLock::new(Vec::new());

struct LockedDir {
    path: PathBuf,
    /// Keeps the inode number from being reused.
    handle: File,
    identity: (u64, u64),
}

/// Has [`check`] cover a directory until it is dropped.
pub(super) struct Registration(Arc<LockedDir>);

impl Registration {
    pub(super) fn new(path: &Path) -> io::Result<Registration> {
        let handle = FILES.acquire(|| File::open(path))?;
        let identity = identity(&handle.metadata()?);
        let dir = Arc::new(LockedDir { path: path.to_owned(), handle, identity });
        LOCKED.write().push(Arc::clone(&dir));
        Ok(Registration(dir))
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        LOCKED.write().retain(|dir| !Arc::ptr_eq(dir, &self.0));
    }
}

/// Fails if `path` is in a locked directory whose path names another directory now, or none. The error is never
/// [`io::ErrorKind::NotFound`], which callers take for a file that does not exist.
pub(super) fn check(path: &Path) -> io::Result<()> {
    let locked = LOCKED.read();
    let innermost = locked.iter().filter(|dir| path.starts_with(&dir.path));
    let Some(dir) = innermost.max_by_key(|dir| dir.path.as_os_str().len()).cloned() else { return Ok(()) };
    drop(locked);
    let found = match retry(|| std::fs::metadata(&dir.path)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        found => Some(identity(&found?)),
    };
    // Some user-space file systems renumber an inode that is in use.
    if found == Some(dir.identity) || found == Some(identity(&dir.handle.metadata()?)) {
        return Ok(());
    }
    let path = dir.path.display();
    Err(io::Error::other(format!("{path} was unmounted, mounted over or replaced while it was in use")))
}

fn identity(metadata: &std::fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}
