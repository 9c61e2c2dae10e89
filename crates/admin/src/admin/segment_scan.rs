//! Reads segment files batch by batch, without changing or locking them.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::record::BATCH_BYTES_MAX;
use crate::env::disk::OpenMode;
use crate::env::{Disk, File};
use crate::wire::batch::{Batch, BatchHeader, HEADER_BYTES};

/// The segment files at or below `path` with their sizes, each directory's in offset order.
pub fn find_segments(disk: &dyn Disk, path: &Path) -> io::Result<Vec<(PathBuf, u64)>> {
    let metadata = disk.metadata(path)?;
    if !metadata.is_dir {
        return Ok(vec![(path.to_owned(), metadata.len)]);
    }
    let (mut entries, mut segments) = (disk.list(path)?, Vec::new());
    entries.sort_by(|a, b| a.name.cmp(&b.name));
    for entry in entries {
        let child = path.join(&entry.name);
        if entry.is_dir && entry.name != "lost+found"
            || entry.name.ends_with(".log") && base_offset(&child).is_some()
        {
            segments.extend(find_segments(disk, &child)?);
        }
    }
    Ok(segments)
}

/// The offset in the name of a segment file.
pub fn base_offset(path: &Path) -> Option<i64> {
    path.file_stem()?.to_str().filter(|stem| stem.len() == 20)?.parse().ok()
}

pub struct SegmentReader {
    file: Arc<dyn File>,
    len: u64,
    position: u64,
    buffer: Vec<u8>,
}

impl SegmentReader {
    pub fn open(disk: &dyn Disk, path: &Path) -> io::Result<SegmentReader> {
        let file = disk.open(path, OpenMode::Read)?;
        Ok(SegmentReader { len: file.len()?, file, position: 0, buffer: Vec::new() })
    }

    /// The position of the next batch.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The next batch, whose checksum is not yet verified. After an error, the rest of the file cannot be read.
    pub fn next_batch(&mut self) -> Result<Option<Batch<'_>>, String> {
        let remaining = self.len - self.position;
        self.read(self.position, HEADER_BYTES)?;
        if self.buffer.iter().all(|byte| *byte == 0) && self.is_rest_zero()? {
            return Ok(None);
        }
        self.read(self.position, HEADER_BYTES)?;
        let header = BatchHeader::new(&self.buffer)
            .ok_or_else(|| format!("the file ends with {remaining} bytes of an incomplete batch header"))?;
        let size = header
            .total_bytes()
            .filter(|size| *size <= BATCH_BYTES_MAX)
            .ok_or_else(|| format!("invalid batch length {}", header.batch_length()))?;
        if size as u64 > remaining {
            return Err(format!(
                "incomplete batch: it has {size} bytes, but the file ends after {remaining}"
            ));
        }
        self.read(self.position, size)?;
        self.position += size as u64;
        Batch::first_of(&self.buffer).map(Some).map_err(|error| error.to_string())
    }

    /// A preallocated or padded segment ends with zeros.
    fn is_rest_zero(&mut self) -> Result<bool, String> {
        const CHUNK_BYTES: usize = 1 << 20;
        for position in (self.position..self.len).step_by(CHUNK_BYTES) {
            self.read(position, CHUNK_BYTES)?;
            if self.buffer.iter().any(|byte| *byte != 0) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn read(&mut self, position: u64, count: usize) -> Result<(), String> {
        self.buffer.resize((self.len - position).min(count as u64) as usize, 0);
        let read = self.file.read_at(position, &mut self.buffer).map_err(|error| error.to_string())?;
        self.buffer.truncate(read);
        Ok(())
    }
}
