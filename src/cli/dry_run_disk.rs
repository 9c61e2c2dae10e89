//! A view of a disk that keeps every change in memory.
//!
//! Opening a metadata log recovers it: it truncates a corrupt end, converts a log of Kafka and finishes interrupted deletions. Through
//! this view, a command sees the result of that same code while the files stay as they are. The memory that it takes is the size of
//! what is written: about 1 MiB, or every segment that is converted if Kafka wrote the log last.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::env::disk::{DirEntry, LockGuard, Metadata, OpenMode, read_exact_at};
use crate::env::{Disk, File};

const PAGE_BYTES: usize = 4096;

/// Files can be created, changed, renamed and removed. Directories cannot.
pub(super) struct DryRunDisk {
    stored: Arc<dyn Disk>,
    /// The files that were opened. `None` hides a stored file that was removed or renamed.
    files: Mutex<BTreeMap<PathBuf, Option<Arc<DryRunFile>>>>,
}

impl DryRunDisk {
    /// Returns a view of `stored`, for use by one thread.
    pub(super) fn over(stored: &Arc<dyn Disk>) -> Arc<dyn Disk> {
        Arc::new(DryRunDisk { stored: Arc::clone(stored), files: Mutex::default() })
    }

    fn existing(&self, path: &Path) -> io::Result<Arc<DryRunFile>> {
        if let Some(known) = self.files.lock().get(path) {
            return known.clone().ok_or_else(|| io::ErrorKind::NotFound.into());
        }
        let stored = self.stored.open(path, OpenMode::Read)?;
        let len = stored.len()?;
        let changes = Mutex::new(Changes { len, stored_len: len, pages: BTreeMap::new() });
        Ok(Arc::new(DryRunFile { stored: Some(stored), changes }))
    }
}

fn unsupported(action: &str, path: &Path) -> io::Error {
    io::Error::new(io::ErrorKind::Unsupported, format!("a dry run cannot {action} {}", path.display()))
}

impl Disk for DryRunDisk {
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn File>> {
        let may_create = matches!(mode, OpenMode::Create | OpenMode::CreateNew);
        let file = match self.existing(path) {
            Ok(_) if mode == OpenMode::CreateNew => return Err(io::ErrorKind::AlreadyExists.into()),
            Err(e) if may_create && e.kind() == io::ErrorKind::NotFound => Arc::default(),
            found => found?,
        };
        self.files.lock().insert(path.to_owned(), Some(Arc::clone(&file)));
        Ok(file)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if self.stored.exists(path) { Ok(()) } else { Err(unsupported("create the directory", path)) }
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.metadata(path)?;
        self.files.lock().insert(path.to_owned(), None);
        Ok(())
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        Err(unsupported("remove the directory", path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        if self.metadata(from)?.is_dir {
            return Err(unsupported("rename the directory", from));
        }
        let file = self.existing(from)?;
        self.files.lock().extend([(from.to_owned(), None), (to.to_owned(), Some(file))]);
        Ok(())
    }

    fn sync_dir(&self, _: &Path) -> io::Result<()> {
        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<DirEntry>> {
        let mut entries = self.stored.list(path)?;
        let files = self.files.lock();
        entries.retain(|entry| !files.contains_key(&path.join(&entry.name)));
        let present = files.iter().filter(|(name, file)| file.is_some() && name.parent() == Some(path));
        let names = present.filter_map(|(name, _)| name.file_name()?.to_str());
        entries.extend(names.map(|name| DirEntry { name: name.to_owned(), is_dir: false }));
        entries.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(entries)
    }

    fn metadata(&self, path: &Path) -> io::Result<Metadata> {
        let stored = self.stored.metadata(path);
        if !self.files.lock().contains_key(path) {
            return stored;
        }
        let modified = stored.map_or(0, |stored| stored.modified);
        Ok(Metadata { is_dir: false, len: self.existing(path)?.len()?, modified })
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn LockGuard>> {
        Err(unsupported("lock", path))
    }

    fn free_space(&self, path: &Path) -> io::Result<u64> {
        self.stored.free_space(path)
    }

    fn total_space(&self, path: &Path) -> io::Result<u64> {
        self.stored.total_space(path)
    }
}

#[derive(Debug, Default)]
struct DryRunFile {
    /// It is open for reading only.
    stored: Option<Arc<dyn File>>,
    changes: Mutex<Changes>,
}

#[derive(Debug, Default)]
struct Changes {
    len: u64,
    /// How many bytes of the stored file have survived every truncation.
    stored_len: u64,
    /// The pages that were written, by their position. Their bytes beyond `len` are zero.
    pages: BTreeMap<u64, Vec<u8>>,
}

/// Returns how many of `count` bytes from position `start` are before position `end`.
fn count_before(start: u64, count: usize, end: u64) -> usize {
    end.saturating_sub(start).min(count as u64) as usize
}

fn page_start(position: u64) -> u64 {
    position - position % PAGE_BYTES as u64
}

/// Copies the bytes that two ranges of a file have in common. Each range comes with its position.
fn copy_overlap((from, source): (u64, &[u8]), (to, target): (u64, &mut [u8])) {
    let source = &source[count_before(from, source.len(), to)..];
    let start = count_before(to, target.len(), from);
    let count = source.len().min(target.len() - start);
    target[start..start + count].copy_from_slice(&source[..count]);
}

impl File for DryRunFile {
    fn write_at(&self, mut offset: u64, parts: &[IoSlice<'_>]) -> io::Result<()> {
        for part in parts.iter().filter(|part| !part.is_empty()) {
            let end = offset + part.len() as u64;
            for position in (page_start(offset)..end).step_by(PAGE_BYTES) {
                let mut page = vec![0; PAGE_BYTES];
                self.read_at(position, &mut page)?;
                copy_overlap((offset, part), (position, &mut page));
                let mut changes = self.changes.lock();
                changes.pages.insert(position, page);
                changes.len = changes.len.max(end);
            }
            offset = end;
        }
        Ok(())
    }

    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<usize> {
        let from_disk = count_before(offset, buf.len(), self.changes.lock().stored_len);
        if let Some(stored) = &self.stored {
            read_exact_at(&**stored, offset, &mut buf[..from_disk])?;
        }
        let changes = self.changes.lock();
        let count = count_before(offset, buf.len(), changes.len);
        buf[from_disk..count].fill(0);
        for (position, page) in changes.pages.range(page_start(offset)..offset + count as u64) {
            copy_overlap((*position, page), (offset, &mut buf[..count]));
        }
        Ok(count)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.changes.lock().len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let mut changes = self.changes.lock();
        changes.len = len;
        changes.stored_len = changes.stored_len.min(len);
        for (position, page) in changes.pages.range_mut(page_start(len)..) {
            page[count_before(*position, PAGE_BYTES, len)..].fill(0);
        }
        Ok(())
    }

    fn sync(&self) -> io::Result<()> {
        Ok(())
    }

    fn mark_intact(&self) {}

    fn is_intact(&self) -> bool {
        false
    }

    fn unmark(&self) {}

    fn allocate(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn is_resident(&self, _: u64, _: u64) -> bool {
        false
    }

    fn prefetch(&self, _: u64, _: u64) -> io::Result<()> {
        Ok(())
    }

    fn as_fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

#[cfg(test)]
pub(super) mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::env::Env;
    use crate::env::disk::read_file;

    /// Returns the name and the content of every file in `dir`.
    pub(in crate::cli) fn files_in(disk: &dyn Disk, dir: &Path) -> Vec<(String, Vec<u8>)> {
        let read = |name: &str| read_file(disk, &dir.join(name), 1 << 20).unwrap();
        disk.list(dir).unwrap().iter().map(|entry| (entry.name.clone(), read(&entry.name))).collect()
    }

    /// An operation, a file, a position and a length.
    type Step = (u8, u8, u64, usize);

    fn apply(disk: &dyn Disk, dir: &Path, (operation, name, position, len): Step) -> io::Result<Vec<u8>> {
        let path = dir.join(name.to_string());
        let mut bytes: Vec<u8> = (1..=251).cycle().take(len).collect();
        match operation {
            0..=2 => disk.open(&path, OpenMode::Create)?.write_at(position, &[IoSlice::new(&bytes); 2])?,
            3 => disk.open(&path, OpenMode::Write)?.set_len(position)?,
            4 => drop(disk.open(&path, OpenMode::CreateNew)?),
            5 => disk.rename(&path, &dir.join((len % 3).to_string()))?,
            6 => disk.remove_file(&path)?,
            7 => bytes = disk.metadata(&path)?.len.to_be_bytes().to_vec(),
            _ => {
                let count = disk.open(&path, OpenMode::Read)?.read_at(position, &mut bytes)?;
                bytes.truncate(count);
            }
        }
        Ok(bytes)
    }

    proptest! {
        #[test]
        fn it_behaves_like_the_disk_and_leaves_it_unchanged(
            steps in prop::collection::vec((0..11u8, 0..3u8, 0..12_000u64, 1..6000usize), 0..30)
        ) {
            let (disk, root) = (Env::os().disk, tempfile::tempdir().unwrap());
            let dir = root.path();
            for name in [0, 1] {
                apply(&*disk, dir, (0, name, u64::from(name), 5000)).unwrap();
            }
            let run = |disk: &dyn Disk| {
                let results: Vec<_> = steps.iter().map(|step| apply(disk, dir, *step).map_err(|e| e.kind())).collect();
                (results, files_in(disk, dir))
            };
            let before = files_in(&*disk, dir);
            let predicted = run(&*DryRunDisk::over(&disk));
            prop_assert_eq!(files_in(&*disk, dir), before);
            prop_assert_eq!(predicted, run(&*disk));
        }
    }
}
