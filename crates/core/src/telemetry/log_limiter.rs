//! The log rate limiter. It admits a number of lines in each window, and counts the lines that it suppresses.
//!
//! Callers choose what shares a limiter: a statement, a principal or a failing object.

use std::time::Duration;

use tokio::time::Instant;

use crate::types::Ms;

/// A reading of the monotonic clock or the wall clock.
pub trait ClockReading: Copy {
    /// Returns `None` if the clock was set back.
    fn since(self, earlier: Self) -> Option<Duration>;
}

impl ClockReading for Instant {
    fn since(self, earlier: Instant) -> Option<Duration> {
        Some(self.saturating_duration_since(earlier))
    }
}

impl ClockReading for Ms {
    fn since(self, earlier: Ms) -> Option<Duration> {
        u64::try_from(self.saturating_sub(earlier)).ok().map(Duration::from_millis)
    }
}

/// A window starts with the first line after the previous window has expired.
pub struct LogLimiter<T = Instant> {
    lines_max: u64,
    window: Duration,
    start: Option<T>,
    admitted: u64,
    suppressed: u64,
}

impl<T: ClockReading> LogLimiter<T> {
    pub const fn new(lines_max: u64, window: Duration) -> Self {
        LogLimiter { lines_max, window, start: None, admitted: 0, suppressed: 0 }
    }

    /// Counts a line, and returns whether it may be logged.
    pub fn admit(&mut self, now: T) -> bool {
        self.admit_if(true, now)
    }

    /// Counts a line that is also subject to another limit, whose verdict is `is_allowed`.
    pub(crate) fn admit_if(&mut self, is_allowed: bool, now: T) -> bool {
        if self.has_expired(now) {
            (self.start, self.admitted, self.suppressed) = (Some(now), 0, 0);
        }
        let is_admitted = is_allowed && self.has_capacity();
        self.admitted += u64::from(is_admitted);
        self.suppressed += u64::from(!is_admitted);
        is_admitted
    }

    /// A clock that is set back also ends the window, so that it cannot silence the log.
    pub fn has_expired(&self, now: T) -> bool {
        self.start.and_then(|start| now.since(start)).is_none_or(|age| age >= self.window)
    }

    /// True if the latest window can admit another line.
    pub(crate) fn has_capacity(&self) -> bool {
        self.admitted < self.lines_max
    }

    /// The number of lines that the latest window has suppressed.
    pub fn suppressed(&self) -> u64 {
        self.suppressed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_window_ends_on_time_or_when_the_clock_is_set_back() {
        let mut limiter = LogLimiter::<Ms>::new(1, Duration::from_secs(1));
        assert_eq!([0, 999, 1000, 1001, 500].map(|now| limiter.admit(now)), [true, false, true, false, true]);
        assert_eq!(limiter.suppressed(), 0);
    }

    #[test]
    fn a_line_that_another_limit_suppresses_uses_no_capacity() {
        let mut limiter = LogLimiter::<Ms>::new(1, Duration::from_secs(1));
        assert_eq!(
            [false, true, true].map(|is_allowed| limiter.admit_if(is_allowed, 0)),
            [false, true, false]
        );
        assert_eq!(limiter.suppressed(), 2);
    }
}
