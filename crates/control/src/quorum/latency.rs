//! The latency that this controller observes to the others, and the timeouts that follow from it.
//!
//! A timeout closes the connection, and the next request then pays for a new one. A fixed timeout near the round trip time therefore fails
//! every request for good. These timeouts grow with the slowest recent response, and double while requests keep timing out.

use std::collections::BTreeMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::types::NodeId;

/// A sample counts for between one and two of these windows.
const WINDOW: Duration = Duration::from_secs(15);
/// The timeout on a fast network. Short, because a new connection recovers from a partition sooner than TCP's retransmissions do.
const TIMEOUT_MIN: Duration = Duration::from_millis(500);
/// Timeouts adapt up to this.
const TIMEOUT_MAX: Duration = Duration::from_secs(8);

/// The largest of the recent samples.
#[derive(Clone, Copy)]
pub(super) struct RecentMax {
    window_start: Instant,
    current: Duration,
    previous: Duration,
}

impl Default for RecentMax {
    fn default() -> RecentMax {
        RecentMax { window_start: Instant::now(), current: Duration::ZERO, previous: Duration::ZERO }
    }
}

impl RecentMax {
    pub(super) fn record(&mut self, sample: Duration) {
        self.advance();
        self.current = self.current.max(sample);
    }

    pub(super) fn get(&mut self) -> Duration {
        self.advance();
        self.current.max(self.previous)
    }

    fn advance(&mut self) {
        let age = self.window_start.elapsed();
        if age >= WINDOW {
            let previous = if age < 2 * WINDOW { self.current } else { Duration::ZERO };
            *self = RecentMax { previous, ..RecentMax::default() };
        }
    }
}

/// Response times by controller.
#[derive(Default)]
pub(super) struct Latency(Mutex<Observed>);

#[derive(Default)]
struct Observed {
    latest: Duration,
    peers: BTreeMap<NodeId, PeerLatency>,
}

#[derive(Default)]
struct PeerLatency {
    slowest: RecentMax,
    /// Follows a faster response at once and a slower one gradually, so that it shows the distance and not a stall.
    typical: Duration,
    /// The longest timeout that has expired recently.
    expired: RecentMax,
}

impl Latency {
    /// `peer` responded to a small request after `elapsed`.
    pub(super) fn record(&self, peer: NodeId, elapsed: Duration) {
        let mut observed = self.0.lock();
        observed.latest = elapsed;
        let peer = observed.peers.entry(peer).or_default();
        peer.slowest.record(elapsed);
        peer.typical = elapsed.min(peer.typical + elapsed / 16);
    }

    /// A request to `peer` got no response within `timeout`.
    pub(super) fn record_timeout(&self, peer: NodeId, timeout: Duration) {
        self.0.lock().peers.entry(peer).or_default().expired.record(timeout);
    }

    /// How long the next request to `peer` may take, and at least `least`.
    pub(super) fn timeout(&self, peer: NodeId, least: Duration) -> Duration {
        let mut observed = self.0.lock();
        let peer = observed.peers.entry(peer).or_default();
        (4 * peer.slowest.get()).max(2 * peer.expired.get()).clamp(TIMEOUT_MIN, TIMEOUT_MAX).max(least)
    }

    pub(super) fn typical(&self, peer: NodeId) -> Duration {
        self.0.lock().peers.get(&peer).map(|it| it.typical).unwrap_or_default()
    }

    /// The most recent response time of any controller.
    pub(super) fn latest(&self) -> Duration {
        self.0.lock().latest
    }

    /// The slowest recent response time of any controller.
    pub(super) fn slowest(&self) -> Duration {
        self.0.lock().peers.values_mut().map(|peer| peer.slowest.get()).max().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn timeouts_follow_slow_responses_double_after_expiry_and_decay() {
        let latency = Latency::default();
        let timeout = || latency.timeout(2, Duration::ZERO);
        assert_eq!(timeout(), TIMEOUT_MIN);
        latency.record(2, Duration::from_millis(300));
        latency.record(2, Duration::from_millis(1));
        assert_eq!(timeout(), Duration::from_millis(1200));
        assert_eq!(latency.timeout(3, Duration::ZERO), TIMEOUT_MIN);
        for expected in [2400, 4800, 8000, 8000] {
            latency.record_timeout(2, timeout());
            assert_eq!(timeout(), Duration::from_millis(expected));
        }
        tokio::time::advance(2 * WINDOW).await;
        assert_eq!(timeout(), TIMEOUT_MIN);
    }
}
