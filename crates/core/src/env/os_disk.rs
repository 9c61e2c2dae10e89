//! The machine's file system.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This is the place the bans point to.

#[cfg(target_os = "linux")]
mod linux;
mod locked_dirs;
mod mark;
#[cfg(target_os = "linux")]
mod page_cache;
mod portable;

use std::io::{self, IoSlice};
use std::marker::PhantomData;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use rustix::fs::{Access, FlockOperation};
use smallvec::SmallVec;

#[cfg(target_os = "linux")]
pub(super) use self::linux::Linux;
use self::mark::IntactMark;
pub(super) use self::portable::Portable;
use super::disk::{DirEntry, Disk, File, LockGuard, Metadata, OpenMode};
use super::file_cache::{CachedFile, FILES, FileOptions};
use super::net::Conn;
use super::shortage::retry;

/// How many slices one `pwritev` takes at most (`IOV_MAX` on Linux and macOS).
const SLICES_PER_WRITE_MAX: usize = 1024;

/// How long a lock is waited for. A process that was killed keeps its locks until the kernel has taken it down, which
/// takes as long as its last write to the disk; whoever restarts it at once should not be told that it still runs.
const LOCK_PATIENCE: Duration = Duration::from_secs(3);
/// How often to look.
const LOCK_RETRY: Duration = Duration::from_millis(10);

/// The calls that differ between [backends](super::backend::IoBackend). Methods without a comment implement the method of the same
/// name in [`File`].
pub(super) trait Platform: std::fmt::Debug + Send + Sync + 'static {
    /// Sets options on a file that was just opened.
    fn tune(file: &std::fs::File);
    fn supports_direct(_: &std::fs::File) -> bool {
        false
    }
    /// [`Platform::tune`] for [`File::open_direct`].
    fn tune_direct(_: &std::fs::File) {}
    /// Implements [`File::sync`].
    fn sync_data(file: &std::fs::File) -> io::Result<()>;
    /// Makes the entries of an open directory durable.
    fn sync_directory(dir: &std::fs::File) -> io::Result<()>;
    /// Makes the whole file system of `path` durable. Returns false if that is impossible or errors would go unreported.
    fn sync_file_system(path: &Path) -> io::Result<bool>;

    /// Fails if a write-back of the file has failed since this descriptor last reported one.
    fn check_write_back(file: &std::fs::File) -> io::Result<()> {
        Self::sync_data(file)
    }
    fn start_write_back(_: &std::fs::File, _offset: u64, _len: u64) {}
    /// A platform that cannot drop pages returns false.
    fn evict(_: &std::fs::File, _offset: u64, _len: u64) -> io::Result<bool> {
        Ok(false)
    }
    /// Excludes Kafka from a file that the caller has locked with `flock`. Java takes record locks, which on Linux do not conflict
    /// with `flock`, so Kafka and ottla could otherwise write to the same logs.
    fn lock_for_java(file: &std::fs::File) -> io::Result<()>;
    /// Implements [`File::mark_intact`] and [`File::unmark`].
    fn set_intact(file: &std::fs::File, is_intact: bool);
    fn is_intact(file: &std::fs::File) -> bool;
    /// Implements [`File::was_sync_interrupted`]. A platform without intact files has nothing to report.
    fn was_sync_interrupted(_: &std::fs::File) -> bool {
        false
    }
    /// Records in the mark of an intact file whether an fsync is in progress.
    fn set_syncing(_: &std::fs::File, _is_syncing: bool) {}
    fn allocate(file: &std::fs::File, offset: u64, len: u64) -> io::Result<()>;
    fn is_resident(file: &std::fs::File, offset: u64, len: u64) -> bool;
    fn read_resident(file: &std::fs::File, offset: u64, buf: &mut [u8]) -> bool;
    fn prefetch(file: &std::fs::File, offset: u64, len: u64) -> io::Result<()>;
}

pub(super) struct OsDisk<P>(PhantomData<P>);

impl<P> OsDisk<P> {
    pub(super) const fn new() -> OsDisk<P> {
        OsDisk(PhantomData)
    }
}

#[derive(Debug)]
struct OsFile<P> {
    cached: Arc<CachedFile>,
    mark: IntactMark<P>,
    /// Keeps the descriptor open that [`File::as_fd`] has lent.
    pinned: OnceLock<Arc<std::fs::File>>,
}

impl<P: Platform> OsFile<P> {
    fn new(path: &Path, file: std::fs::File, mode: OpenMode) -> OsFile<P> {
        let options = FileOptions {
            is_writable: mode != OpenMode::Read,
            tune: P::tune,
            sync: |file| IntactMark::<P>::new().sync(file, || P::sync_data(file)),
        };
        OsFile { cached: FILES.insert(path, file, options), mark: IntactMark::new(), pinned: OnceLock::new() }
    }

    fn set_mark(&self, is_intact: bool) {
        if let Ok(file) = self.cached.get() {
            self.mark.set(&file, is_intact);
        }
    }
}

struct OsLock {
    _file: std::fs::File,
    _dir: locked_dirs::Registration,
}

impl LockGuard for OsLock {}

/// Read and write permission for the owner alone.
const SECRET_MODE: u32 = 0o600;

fn open_options(mode: OpenMode) -> std::fs::OpenOptions {
    let mut options = std::fs::OpenOptions::new();
    options.read(true);
    match mode {
        OpenMode::Read => &mut options,
        OpenMode::Write => options.write(true),
        OpenMode::Create => options.write(true).create(true).truncate(false),
        OpenMode::CreateNew => options.write(true).create_new(true),
    };
    options
}

impl<P: Platform> Disk for OsDisk<P> {
    fn memory_limit(&self) -> Option<u64> {
        super::memory_limit::memory_limit()
    }

    #[cfg(target_os = "linux")]
    fn is_volatile(&self, path: &Path) -> bool {
        rustix::fs::statfs(path)
            .is_ok_and(|found| [linux::TMPFS, linux::RAMFS].contains(&(found.f_type as u32)))
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        locked_dirs::check(path)?;
        let file = FILES.acquire(|| open_options(mode).open(path))?;
        Ok(Arc::new(OsFile::<P>::new(path, file, mode)))
    }

    fn open_secret(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        locked_dirs::check(path)?;
        let file = FILES.acquire(|| open_options(mode).mode(SECRET_MODE).open(path))?;
        if mode != OpenMode::Read && file.metadata()?.permissions().mode() & 0o077 != 0 {
            // This fails for another user's file and on file systems without modes. The node must still be able to use its data there.
            let _ = file.set_permissions(std::fs::Permissions::from_mode(SECRET_MODE));
        }
        Ok(Arc::new(OsFile::<P>::new(path, file, mode)))
    }

    fn canonicalize(&self, path: &Path) -> io::Result<PathBuf> {
        retry(|| std::fs::canonicalize(path))
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        locked_dirs::check(path)?;
        retry(|| std::fs::create_dir_all(path))
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        locked_dirs::check(path)?;
        FILES.unlink(path, || retry(|| std::fs::remove_file(path)))
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        locked_dirs::check(path)?;
        FILES.unlink(path, || FILES.acquire(|| remove_tree(path)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        locked_dirs::check(to)?;
        FILES.rename(from, to)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        locked_dirs::check(path)?;
        // The parent of a relative path of one name is the empty path, which nobody can open.
        let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
        let dir = FILES.acquire(|| std::fs::File::open(path))?;
        // A caller would retry after a full disk or a shortage, and a second sync may report a false success.
        P::sync_directory(&dir).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => error,
            _ => io::Error::other(error),
        })
    }

    fn sync_parent(&self, dir: &Path) -> io::Result<()> {
        let Some(parent) = dir.parent() else { return Ok(()) };
        // The entry of a mount point is older than the mount, and a parent such as autofs rejects a sync.
        let device = |path: &Path| rustix::fs::stat(path).map(|it| it.st_dev);
        if matches!((device(dir), device(parent)), (Ok(own), Ok(other)) if own != other) {
            return Ok(());
        }
        match self.sync_dir(parent) {
            // A directory can be synced only through a descriptor, which takes read permission: mode 0711 denies it.
            Err(e) if e.kind() == io::ErrorKind::PermissionDenied => {}
            synced => return synced,
        }
        // With write permission this process may have created the entry, and the whole file system has to be synced for it.
        if rustix::fs::access(dir.join(".."), Access::WRITE_OK).is_ok() && !P::sync_file_system(dir)? {
            rustix::fs::sync();
        }
        // On journaling file systems this also commits the creation of `dir` by another user.
        self.sync_dir(dir)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        locked_dirs::check(path)?;
        FILES.acquire(|| list(path))
    }

    fn find_non_utf8_name(&self, path: &Path) -> io::Result<Option<PathBuf>> {
        for entry in FILES.acquire(|| std::fs::read_dir(path))? {
            let entry = entry?;
            if entry.file_name().to_str().is_none() {
                return Ok(Some(entry.path()));
            }
        }
        Ok(None)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let found = retry(|| std::fs::metadata(path))?;
        let modified = found.modified()?.duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        Ok(Metadata { is_dir: found.is_dir(), len: found.len(), modified: modified.as_millis() as i64 })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        let file = FILES
            .acquire(|| std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(path))?;
        let deadline = std::time::Instant::now() + LOCK_PATIENCE;
        loop {
            // The one keeps out another ottla, also an older one, the other Kafka.
            let locked = rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive);
            match locked.map_err(io::Error::from).and_then(|()| P::lock_for_java(&file)) {
                Ok(()) => {
                    let dir =
                        path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
                    return Ok(Box::new(OsLock { _file: file, _dir: locked_dirs::Registration::new(dir)? }));
                }
                Err(e) if e.kind() == io::ErrorKind::WouldBlock && std::time::Instant::now() < deadline => {
                    std::thread::sleep(LOCK_RETRY);
                }
                Err(e) => return Err(e),
            }
        }
    }

    fn sync_all(&self, path: &Path) -> io::Result<bool> {
        locked_dirs::check(path)?;
        if !P::sync_file_system(path)? {
            return Ok(false);
        }
        // A log's directory may be a link or a mount point.
        let mut synced = vec![device_of(path)?];
        for entry in self.list(path)?.into_iter().filter(|entry| entry.is_dir) {
            let dir = path.join(entry.name);
            let covered = device_of(&dir).and_then(|device| {
                if synced.contains(&device) {
                    return Ok(true);
                }
                synced.push(device);
                P::sync_file_system(&dir)
            });
            match covered {
                Ok(true) => {}
                // The directory was renamed meanwhile, or belongs to another user.
                Err(e) if matches!(e.kind(), io::ErrorKind::NotFound | io::ErrorKind::PermissionDenied) => {
                    return Ok(false);
                }
                uncovered => return uncovered,
            }
        }
        Ok(true)
    }

    fn supports_direct(&self, dir: &Path) -> bool {
        FILES.acquire(|| std::fs::File::open(dir)).is_ok_and(|dir| P::supports_direct(&dir))
    }

    fn device(&self, path: &Path) -> Option<u64> {
        device_of(path).ok()
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(stat.f_bavail * stat.f_frsize)
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(stat.f_blocks * stat.f_frsize)
    }

    fn used_space(&self, path: &Path) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(path)?;
        Ok(stat.f_blocks.saturating_sub(stat.f_bfree) * stat.f_frsize)
    }
}

fn device_of(path: &Path) -> io::Result<u64> {
    Ok(retry(|| path.metadata())?.dev())
}

fn remove_tree(path: &Path) -> io::Result<()> {
    if path.is_symlink() {
        // It would go by itself, and the files would keep their room on the other disk for good. Directories are none of a log's: where
        // that disk begins there may be one of the file system's.
        for entry in std::fs::read_dir(path)? {
            let entry = entry?;
            if !entry.file_type()?.is_dir() {
                std::fs::remove_file(entry.path())?;
            }
        }
    }
    std::fs::remove_dir_all(path)
}

fn list(path: &Path) -> io::Result<Vec<DirEntry>> {
    let mut entries = Vec::new();
    for entry in std::fs::read_dir(path)? {
        let entry = entry?;
        if let Ok(name) = entry.file_name().into_string() {
            let kind = entry.file_type()?;
            // Logs may have been moved to another disk, with a link in their place.
            let is_dir = kind.is_dir() || (kind.is_symlink() && entry.path().is_dir());
            entries.push(DirEntry { name, is_dir });
        }
    }
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(entries)
}

fn write_all_at(file: &std::fs::File, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
    // The slices are advanced after a short write, so they are copied first; on the stack where they are few.
    let mut copied: SmallVec<IoSlice<'_>, 16> = SmallVec::from(parts);
    let mut rest: &mut [IoSlice<'_>] = &mut copied;
    IoSlice::advance_slices(&mut rest, 0);
    while !rest.is_empty() {
        let batch = &rest[..rest.len().min(SLICES_PER_WRITE_MAX)];
        match rustix::io::pwritev(file, batch, offset) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(n) => {
                offset += n as u64;
                IoSlice::advance_slices(&mut rest, n);
            }
            Err(rustix::io::Errno::INTR) => {}
            Err(e) => return Err(e.into()),
        }
    }
    Ok(())
}

impl<P: Platform> File for OsFile<P> {
    fn write_at(&self, offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        self.cached.modify(|file| match write_all_at(file, offset, parts) {
            // Direct I/O may need a larger alignment, or be missing below overlayfs. The page cache accepts any write.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                rustix::fs::fcntl_setfl(file, rustix::fs::OFlags::empty())?;
                write_all_at(file, offset, parts)
            }
            written => written,
        })
    }

    fn supports_direct(&self) -> bool {
        self.cached.get().is_ok_and(|file| P::supports_direct(&file))
    }

    fn open_direct(&self) -> Option<Arc<dyn File>> {
        let cached = self.supports_direct().then(|| self.cached.open_again(P::tune_direct))??;
        Some(Arc::new(OsFile::<P> { cached, mark: IntactMark::new(), pinned: OnceLock::new() }))
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let file = self.cached.get()?;
        retry(|| Ok(rustix::io::retry_on_intr(|| rustix::io::pread(&*file, &mut *buf, offset))?))
    }

    fn len(&self) -> io::Result<u64> {
        let file = self.cached.get()?;
        Ok(retry(|| file.metadata())?.len())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.cached.modify(|file| file.set_len(len))
    }

    fn sync(&self) -> io::Result<()> {
        let file = self.cached.get()?;
        self.mark.sync(&file, || self.cached.sync(|| P::sync_data(&file)))
    }

    fn confirm_sync(&self, dir: &Path) -> io::Result<()> {
        let file = self.cached.get()?;
        if retry(|| file.metadata())?.dev() != device_of(dir)? {
            return self.sync();
        }
        self.mark.sync(&file, || self.cached.check(|| P::check_write_back(&file)))
    }

    fn start_write_back(&self, offset: u64, len: u64) {
        // A file was synced before its descriptor was closed.
        if let Some(file) = self.cached.if_open() {
            P::start_write_back(&file, offset, len);
        }
    }

    fn evict(&self, offset: u64, len: u64) -> io::Result<bool> {
        let (file, mut is_evicted) = (self.cached.get()?, false);
        let evict = || P::evict(&file, offset, len).map(|evicted| is_evicted = evicted);
        // The write-out consumes a write-back error, which must not pass for a full disk that the caller may ignore.
        self.mark.sync(&file, || self.cached.check(evict)).map_err(io::Error::other)?;
        Ok(is_evicted)
    }

    fn mark_intact(&self) {
        self.set_mark(true);
    }

    fn is_intact(&self) -> bool {
        self.cached.get().is_ok_and(|file| P::is_intact(&file))
    }

    fn was_sync_interrupted(&self) -> bool {
        self.cached.get().is_ok_and(|file| P::was_sync_interrupted(&file))
    }

    fn unmark(&self) {
        self.set_mark(false);
    }

    fn allocate(&self, offset: u64, len: u64) -> io::Result<()> {
        self.cached.modify(|file| P::allocate(file, offset, len))
    }

    fn trim_to(&self, len: u64) -> io::Result<()> {
        self.cached.modify(|file| {
            let before = file.metadata()?;
            file.set_len(len)?;
            // Only the file's owner may set its times.
            let _best_effort = file.set_modified(before.modified()?);
            Ok(())
        })
    }

    fn is_resident(&self, offset: u64, len: u64) -> bool {
        self.cached.get().is_ok_and(|file| P::is_resident(&file, offset, len))
    }

    fn read_resident(&self, offset: u64, buf: &mut [u8]) -> bool {
        self.cached.get().is_ok_and(|file| P::read_resident(&file, offset, buf))
    }

    fn prefetch(&self, offset: u64, len: u64) -> io::Result<()> {
        let file = self.cached.get()?;
        retry(|| P::prefetch(&file, offset, len))
    }

    fn try_send(&self, conn: &dyn Conn, offset: u64, len: usize) -> Option<io::Result<usize>> {
        Some(self.cached.get().and_then(|file| conn.try_send_file(file.as_fd(), offset, len)))
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        let file = self.cached.get().ok()?;
        Some(self.pinned.get_or_init(|| file).as_fd())
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::fs::{Advice, OFlags};

    use super::super::disk::{read_exact_at, read_file, replace_file};
    use super::*;

    const DISK: OsDisk<Linux> = OsDisk::new();

    #[test]
    fn many_slices_are_written_in_order() {
        let dir = tempfile::tempdir().unwrap();
        let file = DISK.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        let bytes: Vec<u8> = (0..5000u32).map(|i| i as u8).collect();
        let parts: Vec<IoSlice<'_>> = bytes.chunks(2).map(IoSlice::new).collect();
        file.write_at(3, &parts).unwrap();
        file.write_at(0, &[IoSlice::new(b""), IoSlice::new(b"abc"), IoSlice::new(b"")]).unwrap();
        let mut back = vec![0; 5003];
        read_exact_at(&*file, 0, &mut back).unwrap();
        assert_eq!(&back[..3], b"abc");
        assert_eq!(&back[3..], &bytes[..]);
        assert!(file.is_resident(0, 5003));
        back.fill(0);
        assert!(file.read_resident(3, &mut back[..5000]) && back[..5000] == bytes[..]);
        assert!(!file.read_resident(4, &mut back[..5000]), "the file ends before");
    }

    #[test]
    fn what_is_brought_into_memory_is_there() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("f");
        let file = DISK.open(&path, OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&[7; 300_000])]).unwrap();
        file.sync().unwrap();
        rustix::fs::fadvise(std::fs::File::open(&path).unwrap(), 0, None, Advice::DontNeed).unwrap();
        file.prefetch(100_000, 150_000).unwrap();
        assert!(file.is_resident(100_000, 150_000));
        file.prefetch(299_000, 150_000).unwrap();
        file.prefetch(400_000, 1).unwrap();
    }

    #[test]
    fn kafka_and_ottla_keep_each_other_out() {
        let dir = tempfile::tempdir().unwrap();
        let open = |path: &Path| {
            std::fs::OpenOptions::new().write(true).create(true).truncate(false).open(path).unwrap()
        };
        let lock_as_java =
            |file: &std::fs::File| rustix::fs::fcntl_lock(file, FlockOperation::NonBlockingLockExclusive);
        let (ours, javas) = (dir.path().join("ours"), dir.path().join("javas"));
        let _held = DISK.lock(&ours).unwrap();
        assert_eq!(lock_as_java(&open(&ours)), Err(rustix::io::Errno::WOULDBLOCK));
        let (java, other) = (open(&javas), open(&javas));
        lock_as_java(&java).unwrap();
        assert_eq!(Linux::lock_for_java(&other).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        // Record locks of one process do not conflict, so a lock of the open file stands in for Kafka's here.
        let portables = dir.path().join("portables");
        let _held = OsDisk::<Portable>::new().lock(&portables).unwrap();
        assert_eq!(Linux::lock_for_java(&open(&portables)).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        assert_eq!(Portable::lock_for_java(&open(&ours)).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    }

    #[test]
    fn a_directory_in_the_place_of_a_locked_one_is_not_touched() {
        let root = tempfile::tempdir().unwrap();
        let [dir, away] = ["data", "away"].map(|name| root.path().join(name));
        let journal = dir.join("journal.0");
        DISK.create_dir_all(&dir).unwrap();
        let lock = DISK.lock(&dir.join(".lock")).unwrap();
        std::fs::remove_file(dir.join(".lock")).unwrap();
        DISK.open(&journal, OpenMode::Create).unwrap();
        std::fs::rename(&dir, &away).unwrap();
        assert_eq!(DISK.create_dir_all(&dir.join("t-0")).unwrap_err().kind(), io::ErrorKind::Other);
        std::fs::create_dir(&dir).unwrap();
        std::fs::write(&journal, b"records").unwrap();
        let calls = [
            DISK.remove_file(&journal),
            DISK.remove_dir_all(&dir),
            DISK.rename(&journal, &dir.join("other")),
            DISK.open(&journal, OpenMode::Write).map(drop),
            DISK.list(&dir).map(drop),
            DISK.sync_dir(&dir),
        ];
        assert!(calls.iter().all(|call| call.as_ref().is_err_and(|it| it.to_string().contains("replaced"))));
        drop(lock);
        assert_eq!(read_file(&DISK, &journal, 100).unwrap(), b"records");
    }

    #[test]
    fn what_lies_on_tmpfs_is_in_memory() {
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let file = DISK.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(b"0123456789")]).unwrap();
        assert!(file.is_resident(0, 10));
        let mut back = [0; 4];
        assert!(file.read_resident(3, &mut back) && back == *b"3456");
        assert!(!file.read_resident(8, &mut back), "the file ends before");
    }

    #[test]
    fn a_file_is_intact_while_the_system_remembers_it() {
        // What holds other temporary files may be any file system.
        let dir = tempfile::tempdir_in("/dev/shm").unwrap();
        let path = dir.path().join("f");
        let file = DISK.open(&path, OpenMode::CreateNew).unwrap();
        assert!(!file.is_intact());
        file.mark_intact();
        drop(file);
        let file = DISK.open(&path, OpenMode::Read).unwrap();
        assert!(file.is_intact());
        file.sync().unwrap();
        assert!(file.is_intact() && !file.was_sync_interrupted());
        file.unmark();
        assert!(!file.is_intact());
    }

    #[test]
    fn to_read_a_file_writes_nothing() {
        let dir = tempfile::tempdir().unwrap();
        let file = DISK.open(&dir.path().join("f"), OpenMode::CreateNew).unwrap();
        let flags = rustix::fs::fcntl_getfl(file.as_fd().unwrap()).unwrap();
        assert!(flags.contains(OFlags::NOATIME));
    }

    #[test]
    fn a_replaced_file_is_whole_and_leaves_nothing_beside_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("checkpoint");
        replace_file(&DISK, &path, b"a longer first content").unwrap();
        replace_file(&DISK, &path, b"second").unwrap();
        assert_eq!(read_file(&DISK, &path, 100).unwrap(), b"second");
        assert_eq!(read_file(&DISK, &path, 3).unwrap_err().kind(), io::ErrorKind::InvalidData);
        assert_eq!(DISK.list(dir.path()).unwrap().len(), 1);
    }

    #[test]
    fn a_link_to_a_directory_passes_for_one_and_goes_with_the_files_there() {
        let (dir, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        DISK.open(&elsewhere.path().join("records"), OpenMode::Create).unwrap();
        let link = dir.path().join("t-0");
        std::os::unix::fs::symlink(elsewhere.path(), &link).unwrap();
        assert_eq!(DISK.list(dir.path()).unwrap(), [DirEntry { name: "t-0".to_owned(), is_dir: true }]);
        DISK.remove_dir_all(&link).unwrap();
        assert!(DISK.list(dir.path()).unwrap().is_empty());
        assert!(DISK.list(elsewhere.path()).unwrap().is_empty(), "they would take room for ever");
    }

    #[test]
    fn the_parent_of_a_relative_name_can_be_synced() {
        // Tests run in the package's directory.
        let parent = Path::new("Cargo.toml").parent().unwrap();
        assert_eq!(parent, Path::new(""));
        DISK.sync_dir(parent).unwrap();
    }

    #[test]
    fn a_lock_has_one_holder() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let held = DISK.lock(&path).unwrap();
        assert_eq!(DISK.lock(&path).err().unwrap().kind(), io::ErrorKind::WouldBlock);
        drop(held);
        DISK.lock(&path).unwrap();
    }
}
