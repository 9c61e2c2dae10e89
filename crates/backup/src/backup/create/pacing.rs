//! The size of fetches and the pauses between them.

use std::time::Duration;

use tokio::time::Instant;

const FETCH_BYTES_MAX: u64 = 4 << 20;
const FIRST_FETCH_BYTES: u64 = 256 << 10;
const FETCH_BYTES_MIN: u64 = 1 << 10;
/// A fetch that takes longer makes the next ones smaller, which would otherwise time out on a slow link.
const SLOW_FETCH: Duration = Duration::from_secs(4);
/// A fetch takes at most this share of one second's bytes.
const FETCHES_PER_SECOND: u64 = 16;

pub(super) struct Pacing {
    bytes_per_second: Option<u64>,
    fetch_bytes: u64,
    /// No fetch begins before this time.
    pub(super) resume_at: Instant,
}

impl Pacing {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Pacing {
        Pacing { bytes_per_second, fetch_bytes: FIRST_FETCH_BYTES, resume_at: Instant::now() }
    }

    pub(super) fn fetch_bytes(&self, limit: u64) -> i32 {
        let share = self.bytes_per_second.map_or(u64::MAX, |it| it / FETCHES_PER_SECOND);
        i32::try_from(self.fetch_bytes.min(share).min(limit).max(FETCH_BYTES_MIN)).unwrap_or(i32::MAX)
    }

    /// Accounts for a fetch that took `elapsed` beyond the wait that it allowed, and that may have failed.
    pub(super) fn charge(&mut self, sent_at: Instant, elapsed: Duration, bytes: usize) {
        let size =
            if elapsed > SLOW_FETCH { self.fetch_bytes / 2 } else { self.fetch_bytes + self.fetch_bytes / 4 };
        self.fetch_bytes = size.clamp(FETCH_BYTES_MIN, FETCH_BYTES_MAX);
        if let Some(rate) = self.bytes_per_second {
            let cost = Duration::from_secs_f64(bytes as f64 / rate.max(1) as f64);
            self.resume_at = self.resume_at.max(sent_at) + cost;
        }
    }
}
