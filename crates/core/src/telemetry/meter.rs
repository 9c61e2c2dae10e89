//! Counters, and the rate of events over the last 30 to 60 seconds.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const WINDOW: Duration = Duration::from_secs(30);

/// A number that only grows.
#[derive(Default, Debug)]
pub struct Counter(AtomicU64);

impl Counter {
    #[inline]
    pub fn add(&self, count: u64) {
        self.0.fetch_add(count, Ordering::Relaxed);
    }

    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Measures events per second.
#[derive(Default)]
pub struct Meter(Mutex<Option<Windows>>);

struct Windows {
    /// When the current window began, and its count.
    current: (Instant, u64),
    previous: Option<(Instant, u64)>,
}

impl Windows {
    fn advance(&mut self, now: Instant) {
        match now - self.current.0 {
            age if age >= 2 * WINDOW => *self = Windows { current: (now, 0), previous: None },
            age if age >= WINDOW => self.previous = Some(std::mem::replace(&mut self.current, (now, 0))),
            _ => {}
        }
    }
}

impl Meter {
    pub fn mark(&self, count: u64) {
        let (mut windows, now) = (self.0.lock(), Instant::now());
        let windows = windows.get_or_insert(Windows { current: (now, 0), previous: None });
        windows.advance(now);
        windows.current.1 += count;
    }

    pub fn per_second(&self) -> f64 {
        let (mut windows, now) = (self.0.lock(), Instant::now());
        let Some(windows) = &mut *windows else { return 0.0 };
        windows.advance(now);
        let (start, earlier) = windows.previous.unwrap_or((windows.current.0, 0));
        (earlier + windows.current.1) as f64 / (now - start).as_secs_f64().max(1.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_rate_follows_the_events_and_returns_to_zero() {
        let meter = Meter::default();
        for _ in 0..100 {
            meter.mark(5);
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(meter.per_second(), 5.0);
        tokio::time::advance(2 * WINDOW).await;
        assert_eq!(meter.per_second(), 0.0);
    }
}
