//! Measures for how long a queue of work, the log's writes or the committed entries, has made no progress.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::latency::RecentMax;

/// Work that has made no progress for this long is stalled.
const LIMIT_MIN: Duration = Duration::from_secs(2);
/// After slow steps the limit is twice the slowest recent one, up to this.
const LIMIT_MAX: Duration = Duration::from_secs(4);

/// Its lock is never held during the work, so it can be read while that hangs.
#[derive(Default)]
pub(super) struct Backlog(Mutex<State>);

#[derive(Default)]
struct State {
    pending: usize,
    /// When the queue last made progress or stopped being empty. `None` while it is empty.
    since: Option<Instant>,
    slowest: RecentMax,
}

impl Backlog {
    /// Call it before the work is queued, so that it cannot complete first.
    pub(super) fn add(&self) {
        let mut state = self.0.lock();
        state.pending += 1;
        state.since.get_or_insert_with(Instant::now);
    }

    pub(super) fn complete(&self, count: usize) {
        let mut state = self.0.lock();
        assert!(count <= state.pending, "only work that was added can complete");
        state.pending -= count;
        let next = (state.pending > 0).then(Instant::now);
        if let Some(since) = std::mem::replace(&mut state.since, next) {
            state.slowest.record(since.elapsed());
        }
    }

    /// The time without progress. Zero if nothing is pending.
    pub(super) fn age(&self) -> Duration {
        self.0.lock().since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// The age from which the work counts as stalled.
    pub(super) fn limit(&self) -> Duration {
        (2 * self.0.lock().slowest.get()).clamp(LIMIT_MIN, LIMIT_MAX)
    }

    pub(super) fn is_stalled(&self) -> bool {
        self.age() >= self.limit()
    }

    pub(super) async fn until_stalled(&self) {
        while let Some(left) = self.limit().checked_sub(self.age()).filter(|left| !left.is_zero()) {
            sleep(left).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_age_counts_from_the_last_progress_and_slow_steps_raise_the_limit() {
        let (backlog, step) = (Backlog::default(), Duration::from_millis(1500));
        advance(LIMIT_MAX).await;
        backlog.add();
        advance(step).await;
        backlog.add();
        assert_eq!((backlog.age(), backlog.limit()), (step, LIMIT_MIN));
        backlog.complete(1);
        let progressed = Instant::now();
        backlog.until_stalled().await;
        assert_eq!(progressed.elapsed(), 2 * step);
        backlog.complete(1);
        advance(step).await;
        assert_eq!((backlog.age(), backlog.limit()), (Duration::ZERO, LIMIT_MAX));
    }
}
