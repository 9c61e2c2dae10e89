//! Direct access to the files of a log on a simulated disk, as an operator or a failing device has it.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::Path;

use crate::env::Disk as _;
use crate::env::disk::{OpenMode, read_file};
use crate::sim::disk::SimDisk;
use crate::types::{LeaderEpoch, Offset, Rng};
use crate::wire::batch::batches;

/// The position in a batch of the first byte that its checksum covers.
const CHECKSUMMED_FROM: usize = 21;

/// The content of the files in a directory, by name.
pub(super) type Files = BTreeMap<String, Vec<u8>>;

/// A record batch in a segment file.
pub(super) struct StoredBatch<'a> {
    pub(super) file: &'a str,
    pub(super) position: usize,
    pub(super) offset: Offset,
    pub(super) epoch: LeaderEpoch,
    pub(super) bytes: &'a [u8],
}

impl StoredBatch<'_> {
    /// Flips one bit that the checksum covers. Returns false if the file is gone.
    pub(super) fn corrupt(&self, disk: &SimDisk, dir: &Path, rng: &mut Rng) -> bool {
        let within = CHECKSUMMED_FROM as u64 + rng.below((self.bytes.len() - CHECKSUMMED_FROM) as u64);
        disk.rot(&dir.join(self.file), self.position as u64 + within, rng.below(8) as u8)
    }
}

pub(super) fn read_all(disk: &SimDisk, dir: &Path) -> io::Result<Files> {
    let files = disk.list(dir)?.into_iter().filter(|entry| !entry.is_dir);
    files.map(|entry| Ok((entry.name.clone(), read_file(disk, &dir.join(&entry.name), u64::MAX)?))).collect()
}

/// Durably replaces the content of a directory.
pub(super) fn replace_all(disk: &SimDisk, dir: &Path, files: &Files) -> io::Result<()> {
    for entry in disk.list(dir)?.iter().filter(|entry| !entry.is_dir) {
        disk.remove_file(&dir.join(&entry.name))?;
    }
    for (name, content) in files {
        let file = disk.open(&dir.join(name), OpenMode::CreateNew)?;
        file.write_at(0, &[IoSlice::new(content)])?;
        file.sync()?;
    }
    disk.sync_dir(dir)
}

/// Returns the batches of all segments, in the order of the log.
pub(super) fn batches_of(files: &Files) -> Vec<StoredBatch<'_>> {
    let mut found = Vec::new();
    for (file, content) in files.iter().filter(|(name, _)| name.ends_with(".log")) {
        let mut position = 0;
        for batch in batches(content).map_while(Result::ok) {
            let (header, bytes) = (batch.header(), batch.bytes());
            let (offset, epoch) = (header.base_offset(), header.partition_leader_epoch());
            found.push(StoredBatch { file, position, offset, epoch, bytes });
            position += bytes.len();
        }
    }
    found
}
