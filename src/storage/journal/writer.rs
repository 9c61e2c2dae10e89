//! Creates, writes and removes the two journal files. Every call blocks until its effect is durable.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::format::{HEADERS_BYTES, Header, SECTOR, frame_bytes};
use crate::config::directories::set_journal_guard;
use crate::env::disk::OpenMode;
use crate::env::{Disk, File};
use crate::storage::fault::{At, StorageError, synced, unless_full};

/// A file grows by zeros in steps of at most this size. Syncing an overwrite is about twice as fast as syncing an append, which also
/// has to store the new length and blocks.
const GROWTH_BYTES_MAX: usize = 128 << 10;
/// Replay may need a new block for each log, however little it writes there.
const BLOCK_BYTES: u64 = 4096;
/// The rest of a frame's last sector, and one step of growth.
static ZEROS: [u8; SECTOR + GROWTH_BYTES_MAX] = [0; SECTOR + GROWTH_BYTES_MAX];

/// The file that holds a generation. Consecutive generations alternate between two. No partition's directory can have such a name.
pub(super) fn path_of(dir: &Path, generation: u64) -> PathBuf {
    dir.join(format!("journal.{}", generation % 2))
}

struct JournalFile {
    file: Arc<dyn File>,
    path: PathBuf,
    /// Where the next frame begins.
    position: u64,
    len: u64,
    /// Disk space is allocated up to here. What lies beyond `len` is held for replay.
    allocated: u64,
}

pub(super) struct Writer {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    salt: u64,
    growth_bytes: u64,
    /// `None` until the first frame: a directory whose appends are never synced gets no journal.
    files: Option<[JournalFile; 2]>,
    /// The number of the next frame. Replay takes a gap for corruption.
    sequence: u64,
}

impl Writer {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: PathBuf, salt: u64, file_bytes: u64) -> Writer {
        let growth_bytes = (file_bytes / 8).clamp(1, GROWTH_BYTES_MAX as u64);
        Writer { disk, dir, salt, growth_bytes, files: None, sequence: 0 }
    }

    /// Adds a frame to `generation`, which then has entries of `logs` logs.
    pub(super) fn write(&mut self, generation: u64, entries: &[u8], logs: usize) -> Result<(), StorageError> {
        let files = match &mut self.files {
            Some(files) => files,
            None => {
                let created = self.create(generation)?;
                self.files.insert(created)
            }
        };
        let target = &mut files[(generation % 2) as usize];
        let header = Header { salt: self.salt, generation }.frame(self.sequence, entries);
        let next = target.position + frame_bytes(entries.len()) as u64;
        let padded_to = if next > target.len { next.next_multiple_of(self.growth_bytes) } else { next };
        let zeros = (padded_to - target.position) as usize - header.len() - entries.len();
        let parts = [IoSlice::new(&header), IoSlice::new(entries), IoSlice::new(&ZEROS[..zeros])];
        let needed = target.len.max(padded_to) + next + logs as u64 * BLOCK_BYTES;
        if needed > target.allocated {
            target.allocate(needed + self.growth_bytes)?;
        }
        target.file.write_at(target.position, &parts).at(&target.path)?;
        synced(target.file.sync(), &target.path)?;
        (target.position, target.len) = (next, target.len.max(padded_to));
        self.sequence += 1;
        Ok(())
    }

    fn create(&self, first: u64) -> Result<[JournalFile; 2], StorageError> {
        set_journal_guard(&*self.disk, &self.dir, true).at(&self.dir)?;
        let create = |generation: u64| {
            let path = path_of(&self.dir, generation);
            let file = self.disk.open(&path, OpenMode::Create).at(&path)?;
            let mut created =
                JournalFile { file, path, position: 0, len: HEADERS_BYTES as u64, allocated: 0 };
            created.begin(Header { salt: self.salt, generation }).map(|()| created)
        };
        let files = [create(first.next_multiple_of(2))?, create(first | 1)?];
        self.disk.sync_dir(&self.dir).at(&self.dir)?;
        Ok(files)
    }

    /// Invalidates the frames of `generation`, so that its file can take the next but one. With `shrink`, frees the file's disk space.
    pub(super) fn retire(&mut self, generation: u64, shrink: bool) -> Result<(), StorageError> {
        let Some(files) = &mut self.files else { return Ok(()) };
        let target = &mut files[(generation % 2) as usize];
        let header = Header { salt: self.salt, generation: generation + 2 };
        match target.begin(header) {
            // A copy-on-write file system needs space to overwrite. A file without a header counts as empty.
            Err(error) if error.is_full() => {
                target.file.set_len(0).at(&target.path)?;
                synced(target.file.sync(), &target.path)?;
                (target.len, target.allocated) = (0, 0);
                return target.begin(header);
            }
            begun => begun?,
        }
        if shrink {
            target.file.set_len(HEADERS_BYTES as u64).at(&target.path)?;
            (target.len, target.allocated) = (HEADERS_BYTES as u64, 0);
        }
        Ok(())
    }
}

impl JournalFile {
    /// A power loss frees the space of unsynced segment bytes, and something else may take it before the next start. Replay would then
    /// find the disk full, and the node could not start to delete anything. So the journal holds that space itself.
    fn allocate(&mut self, upto: u64) -> Result<(), StorageError> {
        match self.file.allocate(self.allocated, upto - self.allocated).at(&self.path) {
            Err(error) if error.is_full() => return Err(error),
            // Not every file system can allocate. One that has failed reports it for the write too.
            Ok(()) | Err(_) => self.allocated = upto,
        }
        Ok(())
    }

    fn begin(&mut self, header: Header) -> Result<(), StorageError> {
        self.file.write_at(0, &[IoSlice::new(&header.encode())]).at(&self.path)?;
        synced(self.file.sync(), &self.path)?;
        self.position = HEADERS_BYTES as u64;
        Ok(())
    }
}

/// Removes the journal of `dir`, whose entries are all durable in their segments, and lets Kafka and older releases open it again.
pub(super) fn remove(disk: &dyn Disk, dir: &Path, newest_generation: u64) -> Result<(), StorageError> {
    // The other file must be gone for good first, even if a killed process removed or retired it: the newest may revoke its entries.
    for generation in [newest_generation ^ 1, newest_generation] {
        let path = path_of(dir, generation);
        if disk.exists(&path) {
            disk.sync_dir(dir).at(dir)?;
            match disk.remove_file(&path) {
                Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(StorageError::io(&path, e)),
                _ => {}
            }
        }
    }
    disk.sync_dir(dir).at(dir)?;
    unless_full(set_journal_guard(disk, dir, false).at(dir))
}
