//! Consecutive bytes of a file, in chunks of one size.

use std::collections::VecDeque;
use std::io::IoSlice;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::env::aligned::block_bytes;
use crate::env::slabs::{SlabBuf, Slabs};
use crate::types::Threshold;

/// The size of a chunk, which is a multiple of [`block_bytes`].
pub(super) fn chunk_bytes() -> usize {
    Threshold::TailChunkBytes.or(32 << 10)
}

/// The memory from which the chunks of a log directory are taken.
pub(super) struct ChunkSource {
    /// How many more chunks the budget allows.
    pub(super) free: AtomicUsize,
    pub(super) slabs: Slabs,
}

pub(super) struct Chunk {
    bytes: SlabBuf,
    source: Arc<ChunkSource>,
    /// False for a snapshot's copy, which lasts for one system call and is outside the budget.
    is_counted: bool,
}

impl Chunk {
    /// Returns `None` if the budget is used up.
    pub(super) fn allocate(source: &Arc<ChunkSource>) -> Option<Chunk> {
        source.free.try_update(Ordering::Relaxed, Ordering::Relaxed, |free| free.checked_sub(1)).ok()?;
        Some(Chunk { bytes: source.slabs.take(), source: Arc::clone(source), is_counted: true })
    }
}

impl Drop for Chunk {
    fn drop(&mut self) {
        if self.is_counted {
            self.source.free.fetch_add(1, Ordering::Relaxed);
        }
    }
}

pub(super) struct Buffer {
    /// The position of the first byte, which is a multiple of [`block_bytes`].
    start: u64,
    full: VecDeque<Arc<Chunk>>,
    /// The last chunk, unless it is full.
    open: Option<Chunk>,
}

impl Buffer {
    pub(super) fn new(start: u64) -> Buffer {
        Buffer { start, full: VecDeque::new(), open: None }
    }

    pub(super) fn start(&self) -> u64 {
        self.start
    }

    pub(super) fn end(&self) -> u64 {
        self.start
            + (self.full.len() * chunk_bytes() + self.open.as_ref().map_or(0, |it| it.bytes.len())) as u64
    }

    /// How many new chunks `bytes` more take.
    pub(super) fn chunks_needed(&self, bytes: usize) -> usize {
        let spare = self.open.as_ref().map_or(0, |open| chunk_bytes() - open.bytes.len());
        bytes.saturating_sub(spare).div_ceil(chunk_bytes())
    }

    /// How many chunks end at or before `position`.
    fn chunks_before(&self, position: u64) -> usize {
        (position - self.start) as usize / chunk_bytes()
    }

    /// Appends `bytes`. `spare` must have [`Buffer::chunks_needed`] chunks.
    pub(super) fn extend(&mut self, mut bytes: &[u8], spare: &mut Vec<Chunk>) {
        while !bytes.is_empty() {
            let open =
                self.open.get_or_insert_with(|| spare.pop().expect("the caller has counted the chunks"));
            let (piece, rest) = bytes.split_at(bytes.len().min(chunk_bytes() - open.bytes.len()));
            open.bytes.extend_from_slice(piece);
            self.full.extend(self.open.take_if(|open| open.bytes.len() == chunk_bytes()).map(Arc::new));
            bytes = rest;
        }
    }

    /// Removes the chunks that end at or before `position`.
    pub(super) fn drop_before(&mut self, position: u64) {
        let count = self.chunks_before(position.max(self.start));
        self.start += (count * chunk_bytes()) as u64;
        self.full.drain(..count);
    }

    /// The bytes of `range`, as far as there are any. It must not begin before [`Buffer::start`].
    pub(super) fn slices(&self, range: Range<u64>) -> impl Iterator<Item = IoSlice<'_>> {
        let (mut position, end) = (range.start, range.end.min(self.end()));
        std::iter::from_fn(move || {
            let left = end.checked_sub(position).filter(|&left| left > 0)? as usize;
            let chunk = self.full.get(self.chunks_before(position)).map(|it| &**it).or(self.open.as_ref())?;
            let rest = &chunk.bytes[(position - self.start) as usize % chunk_bytes()..];
            let piece = &rest[..rest.len().min(left)];
            position += piece.len() as u64;
            Some(IoSlice::new(piece))
        })
    }

    /// A buffer with the blocks that hold `range`, for a system call without the lock. Zeros fill the last block.
    pub(super) fn snapshot(&self, range: Range<u64>) -> Buffer {
        let (first, last) = (self.chunks_before(range.start), self.chunks_before(range.end));
        let start = self.start + (first * chunk_bytes()) as u64;
        // Full chunks are shared. Of the open one, the blocks before the range need no copy.
        let skipped = if first < self.full.len() {
            0
        } else {
            (range.start - start) as usize / block_bytes() * block_bytes()
        };
        let copy = |open: &Chunk| {
            let padded = open.bytes.len().next_multiple_of(block_bytes()) - skipped;
            let mut bytes = open.source.slabs.take();
            bytes.extend_from_slice(&open.bytes[skipped..]);
            bytes.pad_to(padded);
            Chunk { bytes, source: Arc::clone(&open.source), is_counted: false }
        };
        Buffer {
            start: start + skipped as u64,
            full: self.full.range(first..self.full.len().min(last + 1)).cloned().collect(),
            open: self.open.as_ref().filter(|_| last >= self.full.len()).map(copy),
        }
    }
}
