//! Reads records into the page cache before a connection needs them, so that the disk works on several requests at once and does not idle
//! between two fetches.
//!
//! These reads are hints. No response waits for them or sees their errors, so a hint that exceeds a limit is dropped.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep_until};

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
/// The size of a paced read. A sync waits for the reads that the disk has already accepted.
const STEP_BYTES: u64 = 512 << 10;
/// The timer's resolution. A client that needs steps more often is not paced.
const STEP_INTERVAL_MIN: Duration = Duration::from_millis(1);
/// Bounds the delay for a client that continues quickly after a pause.
const STEP_INTERVAL_MAX: Duration = Duration::from_millis(10);
/// The client's rate is measured over at least this time.
const RATE_WINDOW: Duration = Duration::from_millis(20);

/// The read-ahead state of one connection.
pub(super) struct ReadAhead {
    /// The least recently read file comes first.
    streams: VecDeque<Stream>,
    /// Each pending read holds one reference.
    running: Arc<Semaphore>,
    pace: Pace,
}

/// Spaces the reads beyond a response at twice the client's rate. A consumer's partitions advance together, so without it their reads
/// reach the disk in one burst, and producers' syncs wait behind all of them.
struct Pace {
    measured_from: Instant,
    measured_bytes: u64,
    /// The time between two steps; zero if the client is not paced.
    interval: Duration,
    next_step: Instant,
}

impl Pace {
    fn new(now: Instant) -> Pace {
        Pace { measured_from: now, measured_bytes: 0, interval: Duration::ZERO, next_step: now }
    }

    fn on_slice(&mut self, bytes: u64, now: Instant) {
        let elapsed = now - self.measured_from;
        if elapsed >= RATE_WINDOW {
            let steps = 2.0 * self.measured_bytes.max(1) as f64 / STEP_BYTES as f64;
            let interval = elapsed.div_f64(steps).min(STEP_INTERVAL_MAX);
            self.interval = if interval < STEP_INTERVAL_MIN { Duration::ZERO } else { interval };
            (self.measured_from, self.measured_bytes) = (now, 0);
        }
        self.measured_bytes += bytes;
    }

    /// Reserves the steps for a read of `bytes`, and returns the time of the first one.
    fn reserve(&mut self, bytes: u64, now: Instant) -> Instant {
        let first = if self.interval.is_zero() { now } else { self.next_step.max(now) };
        self.next_step = first + self.interval * bytes.div_ceil(STEP_BYTES) as u32;
        first
    }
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
        let running = Arc::new(Semaphore::new(RUNNING_MAX));
        ReadAhead { streams: VecDeque::new(), running, pace: Pace::new(Instant::now()) }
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
        let now = Instant::now();
        self.pace.on_slice(slice.len.into(), now);
        let mut range = self.advance(slice);
        while !range.is_empty() && !self.is_full() {
            let end = (range.start + 1).next_multiple_of(CHUNK_BYTES);
            let first_step = self.pace.reserve(end - range.start, now);
            self.spawn(&slice.file, range.start..end, first_step, self.pace.interval, tasks);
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
        if !self.is_full() {
            self.spawn(file, position..position + len, Instant::now(), Duration::ZERO, tasks);
        }
    }

    fn is_full(&self) -> bool {
        Arc::strong_count(&self.running) > PENDING_MAX
    }

    /// Reads `range` in steps that are `interval` apart, or at once if that is zero.
    fn spawn(
        &self,
        file: &Arc<dyn File>,
        range: Range<u64>,
        mut due: Instant,
        interval: Duration,
        tasks: &Tasks,
    ) {
        let (file, running, pool) = (Arc::downgrade(file), Arc::clone(&self.running), tasks.clone());
        let step = if interval.is_zero() { CHUNK_BYTES } else { STEP_BYTES };
        tasks.spawn("read-ahead", async move {
            for position in range.clone().step_by(step as usize) {
                if due > Instant::now() {
                    sleep_until(due).await;
                }
                due += interval;
                let Ok(_permit) = running.acquire().await else { return };
                let (file, len) = (file.clone(), step.min(range.end - position));
                pool.run_read_ahead(move || _ = file.upgrade().map(|file| file.prefetch(position, len)))
                    .await;
            }
        });
    }
}
