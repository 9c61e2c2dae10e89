//! A log rate limiter that threads share.

use parking_lot::Mutex;
use tokio::time::{Duration, Instant};

use super::LogLimiter;

/// Lets through a few events a second.
pub struct RateLimit {
    limiter: Mutex<LogLimiter>,
}

impl RateLimit {
    /// A limit of `per_second` events.
    pub fn new(per_second: u32) -> RateLimit {
        RateLimit { limiter: Mutex::new(LogLimiter::new(per_second.into(), Duration::from_secs(1))) }
    }

    /// A limit of one event in each `interval`.
    pub(crate) const fn once_per(interval: Duration) -> RateLimit {
        RateLimit { limiter: Mutex::new(LogLimiter::new(1, interval)) }
    }

    /// True if the event is within the limit.
    pub fn allow(&self) -> bool {
        self.limiter.lock().admit(Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_second_has_room_for_so_many() {
        let limit = RateLimit::new(2);
        assert_eq!([limit.allow(), limit.allow(), limit.allow()], [true, true, false]);
        tokio::time::advance(Duration::from_secs(1)).await;
        assert!(limit.allow());
    }
}
