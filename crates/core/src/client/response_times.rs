//! How long to wait for one controller's response before asking another.

use std::time::Duration;

/// The timeout doubles after this many timeouts in a row. The first few stay short, because the usual cause is a controller that
/// hangs while another one is being elected.
const TIMEOUTS_PER_DOUBLING: u32 = 3;
/// A controller's response may take this many times as long as an ordinary one. Besides its own round trip, a request can wait for two
/// commits, each of which first waits for the Raft request in flight.
pub const RESPONSE_SLOWDOWN_MAX: u32 = 5;
/// The timeout never exceeds this multiple of the configured one.
const GROWTH_MAX: u32 = 16;

/// What has been observed of one controller on one lane.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ResponseTimes {
    /// The slowest recent response. It decays with each faster one.
    peak: Duration,
    timeouts: u32,
}

impl ResponseTimes {
    /// The timeout for the next request, at least `base`.
    pub(super) fn timeout(&self, base: Duration) -> Duration {
        let doublings = (self.timeouts / TIMEOUTS_PER_DOUBLING).min(GROWTH_MAX.ilog2());
        base.max(self.peak * RESPONSE_SLOWDOWN_MAX)
            .saturating_mul(1 << doublings)
            .min(base.saturating_mul(GROWTH_MAX))
    }

    pub(super) fn responded(&mut self, took: Duration) {
        *self = ResponseTimes { peak: took.max(self.peak * 7 / 8), timeouts: 0 };
    }

    pub(super) fn timed_out(&mut self) {
        self.timeouts = self.timeouts.saturating_add(1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_link_leaves_time_for_two_commits_and_a_fast_one_keeps_the_base() {
        let timeout_ms = |round_trip_ms| {
            let mut times = ResponseTimes::default();
            times.responded(Duration::from_millis(round_trip_ms));
            times.timeout(Duration::from_millis(500)).as_millis()
        };
        assert_eq!([1, 300, 5000].map(timeout_ms), [500, 1500, 8000]);
    }
}
