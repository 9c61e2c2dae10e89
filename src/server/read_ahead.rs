//! Reads records into the page cache before a connection needs them, so that the disk works on several requests at once and does not idle
//! between two fetches.
//!
//! These reads are hints. No response waits for them or sees their errors, so a hint that exceeds a limit is dropped.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};

use tokio::sync::Semaphore;

use crate::env::{File, Tasks};
use crate::storage::FileSlice;

/// The size and alignment of a read beyond the end of a response.
const CHUNK_BYTES: u64 = 2 << 20;
/// How far a file is read beyond the end of a response.
const WINDOW_BYTES_MAX: u64 = 2 * CHUNK_BYTES;
/// The files that are tracked for a connection. Responses with more partitions are large enough to keep the disk busy themselves.
const STREAMS_MAX: usize = 16;
/// The kernel's own read-ahead covers several slices that are smaller than this.
const SLICE_BYTES_MIN: u32 = 32 << 10;
/// The reads of a connection that run at once.
const RUNNING_MAX: usize = 4;
/// The reads of a connection that are running or queued.
const PENDING_MAX: usize = 64;

/// The read-ahead state of one connection.
pub(super) struct ReadAhead {
    /// The least recently read file comes first.
    streams: VecDeque<Stream>,
    /// Each pending read holds one reference.
    running: Arc<Semaphore>,
}

/// Consecutive slices of one file.
struct Stream {
    /// The reference is weak so that an idle connection does not keep the disk space of a deleted segment.
    file: Weak<dyn File>,
    start: u64,
    last_slice: Range<u64>,
    requested_to: u64,
    /// Set at the first page cache miss. Probing then stops, because a probe that misses starts a small read of its own.
    is_cold: bool,
}

impl Default for ReadAhead {
    fn default() -> ReadAhead {
        ReadAhead { streams: VecDeque::new(), running: Arc::new(Semaphore::new(RUNNING_MAX)) }
    }
}

impl Drop for ReadAhead {
    fn drop(&mut self) {
        // This cancels the queued reads.
        self.running.close();
    }
}

impl ReadAhead {
    /// Whether `slice` should be passed to [`ReadAhead::follow`].
    pub(super) fn applies_to(slice: &FileSlice) -> bool {
        !slice.is_new && slice.len >= SLICE_BYTES_MIN
    }

    /// Records a slice of a response, and reads beyond its end if the connection reads that file sequentially.
    pub(super) fn follow(&mut self, slice: &FileSlice, tasks: &Tasks) {
        let mut range = self.advance(slice);
        while !range.is_empty() {
            let end = (range.start + 1).next_multiple_of(CHUNK_BYTES);
            self.request(&slice.file, range.start, end - range.start, tasks);
            range.start = end;
        }
    }

    /// Returns the range to read beyond `slice`. It is empty or ends at a chunk boundary.
    fn advance(&mut self, slice: &FileSlice) -> Range<u64> {
        let (start, end) = (slice.position, slice.position + u64::from(slice.len));
        let file = Arc::downgrade(&slice.file);
        let index = self.streams.iter().position(|stream| stream.file.ptr_eq(&file));
        let mut stream = index
            .and_then(|index| self.streams.remove(index))
            // A slice can end inside a batch, which the next fetch requests again.
            .filter(|stream| stream.last_slice.start < start && start <= stream.last_slice.end)
            .unwrap_or(Stream { file, start, last_slice: start..end, requested_to: end, is_cold: false });
        // The window is at most what the client has consumed since its last seek, which bounds the reads that the next seek wastes.
        let window = (start - stream.start).min(WINDOW_BYTES_MAX);
        let range = stream.requested_to.max(end)..(end + window) / CHUNK_BYTES * CHUNK_BYTES;
        stream.last_slice = start..end;
        if !range.is_empty() {
            stream.requested_to = range.end;
            stream.is_cold = stream.is_cold || !slice.file.is_resident(range.end - 1, 1);
        }
        let range = if stream.is_cold { range } else { end..end };
        if self.streams.len() == STREAMS_MAX {
            self.streams.pop_front();
        }
        self.streams.push_back(stream);
        range
    }

    /// Queues a read, unless too many are pending.
    pub(super) fn request(&self, file: &Arc<dyn File>, position: u64, len: u64, tasks: &Tasks) {
        if Arc::strong_count(&self.running) > PENDING_MAX {
            return;
        }
        let (file, running, pool) = (Arc::downgrade(file), Arc::clone(&self.running), tasks.clone());
        tasks.spawn("read-ahead", async move {
            let Ok(_permit) = running.acquire().await else { return };
            pool.run_read_ahead(move || _ = file.upgrade().map(|file| file.prefetch(position, len))).await;
        });
    }
}
