//! Kafka's two ways to measure usage: a rate over sampled windows, and a token bucket.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

/// The most that `throttle_time_ms` can report.
const THROTTLE_MS_MAX: f64 = i32::MAX as f64;

/// `quota.window.num` and `quota.window.size.seconds`, or their `controller.` variants.
#[derive(Clone, Copy, Debug)]
pub(super) struct Windows {
    pub(super) count: u32,
    pub(super) size: Duration,
}

impl Default for Windows {
    fn default() -> Windows {
        Windows { count: 11, size: Duration::from_secs(1) }
    }
}

impl Windows {
    pub(super) fn span(self) -> Duration {
        self.size.saturating_mul(self.count)
    }

    /// The shortest time that a rate is averaged over. It is at least one window, or the first request would have an infinite rate.
    pub(super) fn span_min(self) -> Duration {
        self.size.saturating_mul(self.count.saturating_sub(1).max(1))
    }
}

struct Sample {
    start: Instant,
    last_event: Instant,
    sum: f64,
}

/// The usage in the recent windows, oldest first.
#[derive(Default)]
pub(super) struct SampledRate {
    samples: VecDeque<Sample>,
}

impl SampledRate {
    /// A negative `amount` takes back what was just recorded.
    pub(super) fn record(&mut self, amount: f64, windows: Windows, now: Instant) {
        while self.samples.front().is_some_and(|oldest| now - oldest.last_event >= windows.span()) {
            self.samples.pop_front();
        }
        match self.samples.back_mut() {
            Some(current) if now - current.start < windows.size => {
                current.sum += amount;
                current.last_event = now;
            }
            _ => self.samples.push_back(Sample { start: now, last_event: now, sum: amount }),
        }
    }

    /// How long the client must pause for its rate to fall to `quota` per second. Call it after [`SampledRate::record`].
    pub(super) fn throttle_time(&self, quota: f64, windows: Windows, now: Instant) -> Duration {
        let sum: f64 = self.samples.iter().map(|sample| sample.sum).sum();
        let age = self.samples.front().map_or(0.0, |oldest| (now - oldest.start).as_secs_f64());
        // Windows before the oldest sample count as empty, which allows an idle client a burst.
        let size = windows.size.as_secs_f64();
        let missing = (windows.span_min().as_secs_f64() - (age / size).floor() * size).max(0.0);
        // This equals Kafka's (rate - quota) / quota * window.
        whole_millis(sum / quota - (age + missing))
    }
}

/// Admits work while it has tokens. One large operation may leave it in debt (KIP-599).
#[derive(Default)]
pub(super) struct TokenBucket {
    /// The tokens and the time of the last refill. A new bucket is full.
    state: Option<(f64, Instant)>,
}

impl TokenBucket {
    /// Takes `amount` tokens, and returns how long it takes to repay the debt.
    pub(super) fn take(&mut self, amount: f64, quota: f64, windows: Windows, now: Instant) -> Duration {
        let burst = quota * windows.span().as_secs_f64();
        let refilled = |(tokens, at): (f64, Instant)| burst.min(tokens + quota * (now - at).as_secs_f64());
        let tokens = burst.min(self.state.map_or(burst, refilled) - amount);
        self.state = Some((tokens, now));
        whole_millis(-tokens / quota)
    }
}

/// The cast turns NaN, which is no usage of a quota of 0, into no throttle.
fn whole_millis(seconds: f64) -> Duration {
    Duration::from_millis((seconds * 1000.0).round().clamp(0.0, THROTTLE_MS_MAX) as u64)
}
