//! The arithmetic of the throttle, the fetch sizes and the back-pressure. Pure.

use std::time::Duration;

use crate::types::{Ms, Offset};

pub(super) const FETCH_BYTES_MIN: usize = 64 << 10;
/// With its headers, such a response fits into a read buffer of 4 MiB.
pub(super) const FETCH_BYTES: usize = (4 << 20) - FETCH_BYTES_MIN;
pub(super) const FETCH_BYTES_MAX: usize = 48 << 20;
/// A backfill keeps this much in flight for each millisecond of the round trip.
const BYTES_PER_ROUND_TRIP_MS: usize = 900 << 10;
/// A full response ends with a partial batch, which is fetched again. Smaller fetches spend more of the throttle on those,
/// and larger ones make the partitions that wait for their turn look stalled.
const BACKFILL_GRANT_SECONDS: f64 = 1.0;
/// A partition pauses when two such amounts are above its high watermark.
const UNCOMMITTED_BYTES: usize = 8 << 20;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Traffic {
    Tail,
    Backfill,
}

/// The part of the memory budget for one kind of traffic from one source broker. Each source broker has an equal part, so one that
/// hangs cannot block the others.
pub(super) fn memory_share(budget: usize, traffic: Traffic, source_brokers: usize) -> usize {
    let share = budget / source_brokers.max(1);
    let tail = (share / 4).min(FETCH_BYTES);
    if traffic == Traffic::Tail { tail } else { share - tail }
}

/// The size of a fetch for each of `connections` that are busy. Half of `memory` remains for the responses that are being appended.
pub(super) fn backfill_bytes(round_trip: Duration, connections: usize, memory: usize) -> usize {
    let in_flight = BYTES_PER_ROUND_TRIP_MS * round_trip.as_millis().min(1_000) as usize;
    (in_flight / connections).clamp(FETCH_BYTES, FETCH_BYTES_MAX).min(memory / connections.max(2))
}

/// This broker's part of a mirror's `rate`. `modest` has the rates of the other brokers that are not behind.
pub(super) fn throttle_share(rate: u64, brokers: usize, modest: &[u64]) -> u64 {
    let brokers = brokers.max(modest.len() + 1) as u64;
    let below_share = || modest.iter().filter(|&&used| used < rate / brokers / 5 * 4);
    (rate - below_share().sum::<u64>()) / (brokers - below_share().count() as u64)
}

/// Two token buckets. The tail waits only for its own bytes, and the backfill gets what the tail leaves.
pub(super) struct Throttle {
    bytes_per_second: f64,
    refilled_at: Ms,
    tail: f64,
    total: f64,
    /// A fetch has had to wait since this was last reset.
    pub(super) has_limited: bool,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: u64, now: Ms) -> Throttle {
        Throttle {
            bytes_per_second: bytes_per_second.max(1) as f64,
            refilled_at: now,
            tail: 0.0,
            total: 0.0,
            has_limited: false,
        }
    }

    pub(super) fn set_rate(&mut self, bytes_per_second: u64) {
        self.bytes_per_second = bytes_per_second.max(1) as f64;
    }

    /// Grants up to `wanted` bytes, or returns how long to wait. A backfill pays in advance, because its fetches run in parallel.
    pub(super) fn admit(&mut self, traffic: Traffic, wanted: usize, now: Ms) -> Result<usize, Duration> {
        self.refill(now);
        let balance = if traffic == Traffic::Tail { self.tail } else { self.total };
        if balance < 0.0 {
            self.has_limited = true;
            // The rate may rise, and an advance may be refunded.
            return Err(Duration::from_secs_f64((-balance / self.bytes_per_second).clamp(0.001, 0.1)));
        }
        let limit = match traffic {
            Traffic::Tail => self.burst(),
            Traffic::Backfill => self.bytes_per_second * BACKFILL_GRANT_SECONDS,
        };
        let granted = wanted.min(limit as usize).max(1);
        if traffic == Traffic::Backfill {
            self.total -= granted as f64;
        }
        Ok(granted)
    }

    pub(super) fn record(&mut self, traffic: Traffic, granted: usize, received: usize, now: Ms) {
        self.refill(now);
        match traffic {
            Traffic::Tail => self.tail -= received as f64,
            Traffic::Backfill => self.total += granted as f64,
        }
        self.total -= received as f64;
    }

    fn burst(&self) -> f64 {
        self.bytes_per_second / 2.0
    }

    fn refill(&mut self, now: Ms) {
        let earned = (now - self.refilled_at).max(0) as f64 * self.bytes_per_second / 1000.0;
        self.refilled_at = self.refilled_at.max(now);
        self.tail = self.burst().min(self.tail + earned);
        self.total = self.burst().min(self.total + earned);
    }
}

/// Keeps a copy from outrunning its followers and its disk.
#[derive(Default)]
pub(super) struct CommitWindow {
    /// The high watermark must reach this offset before the next fetch.
    pub(super) required: Offset,
    mark: Offset,
    bytes_after_mark: usize,
}

impl CommitWindow {
    pub(super) fn on_appended(&mut self, bytes: usize, log_end: Offset) {
        self.bytes_after_mark += bytes;
        if self.bytes_after_mark >= UNCOMMITTED_BYTES {
            *self = CommitWindow { required: self.mark, mark: log_end, bytes_after_mark: 0 };
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backfill_gets_the_rest_of_the_rate_and_never_delays_the_tail() {
        let (mut throttle, mut total) = (Throttle::new(100_000, 0), 0);
        for now in (0..100_000).step_by(10) {
            let granted = throttle.admit(Traffic::Tail, FETCH_BYTES, now).unwrap();
            throttle.record(Traffic::Tail, granted, 300, now);
            total += 300;
            if let Ok(granted) = throttle.admit(Traffic::Backfill, FETCH_BYTES, now) {
                // One batch exceeds the grant.
                throttle.record(Traffic::Backfill, granted, 90_000, now);
                total += 90_000;
            }
        }
        assert!((9_900_000..=10_100_000).contains(&total), "{total}");
        throttle.record(Traffic::Tail, 1, 200_000, 100_000);
        assert!(throttle.admit(Traffic::Tail, 1, 101_000).is_err());
    }

    #[test]
    fn partial_batches_take_little_of_the_rate() {
        let (mut throttle, mut copied) = (Throttle::new(5_000_000, 0), 0);
        for now in (0..100_000).step_by(10) {
            if let Ok(granted) = throttle.admit(Traffic::Backfill, FETCH_BYTES, now) {
                throttle.record(Traffic::Backfill, granted, granted, now);
                copied += granted / 1_000_000;
            }
        }
        assert!((470..=500).contains(&copied), "{copied} batches of 1 MB");
    }

    #[test]
    fn brokers_that_are_behind_share_what_the_others_leave() {
        assert_eq!(
            [&[][..], &[100], &[100, 0], &[290, 900]].map(|it| throttle_share(900, 3, it)),
            [300, 400, 800, 300]
        );
    }

    #[test]
    fn fetches_grow_with_the_round_trip_within_the_budget() {
        const MEMORY_BYTES: usize = 256 << 20;
        let (far, memory) = (Duration::from_millis(100), memory_share(MEMORY_BYTES, Traffic::Backfill, 3));
        assert_eq!(backfill_bytes(Duration::ZERO, 1, memory), FETCH_BYTES);
        for connections in 1..=8 {
            assert!((40 << 20..=memory).contains(&(connections * backfill_bytes(far, connections, memory))));
        }
        assert!(3 * (memory + memory_share(MEMORY_BYTES, Traffic::Tail, 3)) <= MEMORY_BYTES);
    }

    #[test]
    fn the_latest_append_need_not_be_committed() {
        let mut window = CommitWindow::default();
        let required = [10, 20, 30].map(|end| {
            window.on_appended(FETCH_BYTES_MAX, end);
            window.required
        });
        assert_eq!(required, [0, 10, 20]);
    }
}
