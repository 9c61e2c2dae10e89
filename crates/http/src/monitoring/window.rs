//! Turns cumulative measurements into those of the last one to two minutes, by keeping copies from earlier scrapes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::api::stats::{RequestCounts, RequestKind};
use crate::telemetry::Histogram;

const LENGTH: Duration = Duration::from_secs(60);

/// The cumulative measurements at one time.
pub(super) struct Totals {
    pub(super) at: Instant,
    pub(super) requests: BTreeMap<RequestKind, RequestCounts>,
    pub(super) busy_time: Duration,
    pub(super) event_queue_time: Histogram,
    pub(super) event_processing_time: Histogram,
    pub(super) commit_time: Histogram,
}

pub(super) struct Window {
    older: Arc<Totals>,
    newer: Arc<Totals>,
}

impl Window {
    pub(super) fn new() -> Window {
        let [event_queue_time, event_processing_time, commit_time] = Default::default();
        let (at, requests, busy_time) = (Instant::now(), BTreeMap::new(), Duration::ZERO);
        let start = Arc::new(Totals {
            at,
            requests,
            busy_time,
            event_queue_time,
            event_processing_time,
            commit_time,
        });
        Window { older: Arc::clone(&start), newer: start }
    }

    /// Returns the totals at the start of the window that ends with `now`.
    pub(super) fn advance(&mut self, now: &Arc<Totals>) -> Arc<Totals> {
        if now.at - self.newer.at >= LENGTH {
            self.older = std::mem::replace(&mut self.newer, Arc::clone(now));
        }
        Arc::clone(&self.older)
    }
}
