//! Limits the bytes of one connection's produces that wait for the ISR, so that the leader does not run ahead of its followers.
//!
//! Records that only the leader has make a leader change slow, and are written twice if it fails. So a connection has as many bytes waiting
//! as the ISR acknowledges within [`QUEUE_DELAY`] and two round trips. Its other requests stay in the socket, where they hold no memory and no
//! lock. One request may always wait, as in Kafka.
//!
//! The limit shrinks only while a replication stream has a backlog. Any other delay, such as that of a slow sync, does not depend on the bytes
//! that wait, so a smaller limit would only cost throughput.

use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::{Broker, ConnectionInfo};
use crate::replica::{DelayWindow, Delivery};
use crate::types::Threshold;

const QUEUE_DELAY: Duration = Duration::from_millis(200);
/// Below this, requests are not timed.
const BYTES_MIN: u64 = 64 << 10;
/// The clients' usual limit of a request.
const FAIR_SHARE_MAX: u64 = 1 << 20;
const BYTES_INITIAL: u64 = 4 * BYTES_MIN;
/// Each request may name thousands of partitions, which its response lists.
const BYTES_MAX: u64 = 16 << 20;

#[derive(Default)]
pub(super) struct ProduceWindow {
    /// Allocated for the first request that is timed.
    limit: Option<Box<DelayWindow>>,
    /// A connection with large requests always has one waiting, and delays the others by it. They may have nearly as much, or they would starve.
    fair_share: u64,
}

fn new_window() -> DelayWindow {
    let min = Threshold::ProduceWindowBytes.or(BYTES_MIN);
    DelayWindow::new(min * (BYTES_INITIAL / BYTES_MIN), min..=BYTES_MAX)
}

impl ProduceWindow {
    /// True if another produce may begin while those with `waiting_bytes` wait.
    pub(super) fn admits(&self, waiting_bytes: u64, connection: &ConnectionInfo) -> bool {
        // Forwarded produces wait for another cluster, at a distance that is not known.
        let limit = match &self.limit {
            _ if connection.forwards_produces.load(Ordering::Relaxed) => BYTES_MAX,
            Some(window) => window.bytes(),
            None => new_window().bytes(),
        };
        waiting_bytes < limit.max(self.fair_share)
    }

    /// Starts to time a produce, if the `waiting_bytes` that include it are enough to matter.
    pub(super) fn begin(waiting_bytes: u64) -> Option<Delivery> {
        let is_timed = waiting_bytes >= Threshold::ProduceWindowBytes.or(BYTES_MIN);
        is_timed.then(|| Delivery { sent_at: Instant::now(), in_flight: waiting_bytes })
    }

    /// Ends the timing of a produce of `bytes`.
    pub(super) fn end(&mut self, delivery: Delivery, bytes: u64, broker: &Broker) {
        let (now, links) = (Instant::now(), broker.replicas.follower_links());
        let budget = if links.has_had_backlog_since(delivery.sent_at) {
            // The missing quarter keeps the connections with those large requests at one each.
            self.fair_share = links.record_delayed_produce(bytes.min(FAIR_SHARE_MAX), now) / 4 * 3;
            QUEUE_DELAY + 2 * links.longest_round_trip(now)
        } else {
            QUEUE_DELAY + (now - delivery.sent_at)
        };
        self.limit.get_or_insert_with(|| Box::new(new_window())).on_delivery(delivery, budget, now);
    }
}
