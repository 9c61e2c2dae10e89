//! Bounds the time for which a run repeats failed attempts. A copy that makes progress gets that time again.

use std::time::Duration;

use tokio::time::{Instant, sleep};

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

pub(super) struct Patience {
    limit: Duration,
    failing_since: Option<Instant>,
    backoff: Duration,
    lowest_backlog: u64,
}

impl Patience {
    pub(super) fn new(limit: Duration) -> Patience {
        Patience { limit, failing_since: None, backoff: BACKOFF_MIN, lowest_backlog: u64::MAX }
    }

    pub(super) fn note_backlog(&mut self, backlog: u64) {
        if backlog < self.lowest_backlog {
            self.lowest_backlog = backlog;
            self.reset();
        }
    }

    /// An attempt has copied records for `duration`. Short attempts do not count, or a run could fail for ever while records arrive.
    pub(super) fn note_copy(&mut self, duration: Duration) {
        if duration >= self.limit {
            self.reset();
        }
    }

    fn reset(&mut self) {
        (self.failing_since, self.backoff) = (None, BACKOFF_MIN);
    }

    /// Sleeps until the next attempt. Returns false if the time is up.
    pub(super) async fn pause(&mut self) -> bool {
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= self.limit {
            return false;
        }
        sleep(self.backoff).await;
        self.backoff = BACKOFF_MAX.min(2 * self.backoff);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_long_copy_between_two_failures_is_not_time_spent_failing() {
        let limit = Duration::from_secs(60);
        let mut patience = Patience::new(limit);
        assert!(patience.pause().await);
        for (duration, may_retry) in [(limit, true), (limit / 2, true), (limit / 2, false)] {
            sleep(duration).await;
            patience.note_copy(duration);
            assert_eq!(patience.pause().await, may_retry);
        }
    }
}
