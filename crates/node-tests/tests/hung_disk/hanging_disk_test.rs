//! A real disk on which one kind of call blocks its thread, for the paths below one directory.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::{Condvar, Mutex};

use crate::env::disk::{DirEntry, LockGuard, Metadata, OpenMode};
use crate::env::{Conn, Disk, File};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Call {
    Open,
    Write,
    Read,
    Sync,
    SyncDir,
    /// `ftruncate` and `fallocate`.
    Resize,
    CreateDir,
    Rename,
    Remove,
    List,
    /// `stat`, `fstat` and `statfs`.
    Stat,
    /// All of them, as on a lost network volume.
    Any,
}

impl Call {
    pub(super) const ALL: [Call; 12] = [
        Call::Open,
        Call::Write,
        Call::Read,
        Call::Sync,
        Call::SyncDir,
        Call::Resize,
        Call::CreateDir,
        Call::Rename,
        Call::Remove,
        Call::List,
        Call::Stat,
        Call::Any,
    ];
}

#[derive(Default, Debug)]
pub(super) struct Hang {
    state: Mutex<State>,
    ended: Condvar,
}

#[derive(Default, Debug)]
struct State {
    hanging: Option<(Call, PathBuf)>,
    blocked: usize,
}

impl State {
    fn hangs(&self, call: Call, path: &Path) -> bool {
        self.hanging
            .as_ref()
            .is_some_and(|(kind, dir)| [call, Call::Any].contains(kind) && path.starts_with(dir))
    }
}

impl Hang {
    pub(super) fn begin(&self, call: Call, dir: &Path) {
        self.state.lock().hanging = Some((call, dir.to_owned()));
    }

    /// Releases the blocked calls, and hangs others instead.
    pub(super) fn switch_to(&self, call: Call, dir: &Path) {
        self.begin(call, dir);
        self.ended.notify_all();
    }

    pub(super) fn end(&self) {
        self.state.lock().hanging = None;
        self.ended.notify_all();
    }

    /// The number of threads that are blocked now.
    pub(super) fn blocked(&self) -> usize {
        self.state.lock().blocked
    }

    fn pass(&self, call: Call, path: &Path) {
        let mut state = self.state.lock();
        state.blocked += 1;
        self.ended.wait_while(&mut state, |state| state.hangs(call, path));
        state.blocked -= 1;
    }
}

pub(super) struct HangingDisk {
    pub(super) disk: Arc<dyn Disk>,
    pub(super) hang: Arc<Hang>,
}

#[derive(Debug)]
struct HangingFile {
    file: Arc<dyn File>,
    path: PathBuf,
    hang: Arc<Hang>,
}

impl HangingDisk {
    fn after(&self, call: Call, path: &Path) -> &dyn Disk {
        self.hang.pass(call, path);
        &*self.disk
    }
}

impl Disk for HangingDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let file = self.after(Call::Open, path).open(path, mode)?;
        Ok(Arc::new(HangingFile { file, path: path.to_owned(), hang: Arc::clone(&self.hang) }))
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        self.after(Call::Stat, path).canonicalize(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.after(Call::CreateDir, path).create_dir_all(path)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.after(Call::Remove, path).remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.after(Call::Remove, path).remove_dir_all(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.after(Call::Rename, from).rename(from, to)
    }

    /// Nothing is synced, so that the other load of the machine's disk does not count as a hang.
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.hang.pass(Call::SyncDir, path);
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        self.after(Call::List, path).list(path)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        self.after(Call::Stat, path).metadata(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        self.after(Call::Open, path).lock(path)
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.after(Call::Stat, path).free_space(path)
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        self.after(Call::Stat, path).total_space(path)
    }
}

impl HangingFile {
    fn after(&self, call: Call) -> &dyn File {
        self.hang.pass(call, &self.path);
        &*self.file
    }
}

impl File for HangingFile {
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.after(Call::Write).write_at(offset, parts)
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        self.after(Call::Read).read_at(offset, buf)
    }

    fn len(&self) -> io::Result<u64> {
        self.after(Call::Stat).len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.after(Call::Resize).set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        self.hang.pass(Call::Sync, &self.path);
        Ok(())
    }

    fn mark_intact(&self) {}

    fn is_intact(&self) -> bool {
        false
    }

    fn unmark(&self) {}

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.after(Call::Resize).allocate(offset, len)
    }

    /// Only a read that misses the page cache can hang.
    fn is_resident(&self, offset: u64, len: u64) -> bool {
        !self.hang.state.lock().hangs(Call::Read, &self.path) && self.file.is_resident(offset, len)
    }

    fn prefetch(&self, offset: u64, len: u64) -> io::Result<()> {
        self.after(Call::Read).prefetch(offset, len)
    }

    fn try_send(&self, conn: &dyn Conn, offset: u64, len: usize) -> Option<io::Result<usize>> {
        self.file.try_send(conn, offset, len)
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.as_fd()
    }
}
