//! Makes data dirty again that a failed fsync may have left in the page cache only.
//!
//! After a write-back error Linux marks the pages clean. The next process reads them back intact, and its fsync succeeds without
//! writing them. Recovery therefore writes everything back in place that it keeps and that is not known to be durable. The bytes do not
//! change, so a power loss during the rewrite cannot harm what was durable.

use std::io::{self, IoSlice};
use std::sync::Arc;

use crate::env::File;
use crate::env::disk::read_exact_at;
use crate::storage::fault::{At, StorageError, unless_full};
use crate::storage::files::Files;

/// Bytes that are written with one call.
const CHUNK_BYTES: usize = 256 << 10;

/// Rewrites consecutive batches of a segment. It takes the bytes whose checksum was verified instead of reading them again: the kernel may
/// evict a clean page at any time, and a second read would return what the device has.
pub(super) struct TailRewriter {
    file: Arc<dyn File>,
    /// Where the buffered bytes belong.
    position: u64,
    buffer: Vec<u8>,
}

impl TailRewriter {
    pub(super) fn new(file: Arc<dyn File>) -> TailRewriter {
        TailRewriter { file, position: 0, buffer: Vec::new() }
    }

    /// Adds the batch that is stored at `position`.
    pub(super) fn push(&mut self, position: u32, batch: &[u8]) -> io::Result<()> {
        let position = u64::from(position);
        let follows = position == self.position + self.buffer.len() as u64;
        if !follows || self.buffer.len() + batch.len() > CHUNK_BYTES {
            self.flush()?;
            self.position = position;
        }
        if batch.len() > CHUNK_BYTES {
            return self.file.write_at(position, &[IoSlice::new(batch)]);
        }
        self.buffer.extend_from_slice(batch);
        Ok(())
    }

    /// Writes what is buffered.
    pub(super) fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.file.write_at(self.position, &[IoSlice::new(&self.buffer)])?;
            self.buffer.clear();
        }
        Ok(())
    }
}

/// Rewrites an index, a producer snapshot or `partition.metadata`. A full copy-on-write file system does not keep the log offline for
/// this: readers check these files, and the records are the source of truth.
pub(in crate::storage) fn rewrite_file(files: Files<'_>, file: &dyn File) -> Result<(), StorageError> {
    let rewrite = || -> io::Result<()> {
        let len = file.len()?;
        let mut buffer = vec![0; len.min(CHUNK_BYTES as u64) as usize];
        for position in (0..len).step_by(CHUNK_BYTES) {
            let chunk = &mut buffer[..(len - position).min(CHUNK_BYTES as u64) as usize];
            read_exact_at(file, position, chunk)?;
            file.write_at(position, &[IoSlice::new(chunk)])?;
        }
        Ok(())
    };
    unless_full(rewrite().at(files.dir))
}
