//! Measures the phases of the requests of one connection.
//!
//! A clock read ends one phase and begins the next, and requests that advance together share it. Clock reads and histograms
//! cost about 3% of a small produce, so a connection that produces in quick succession is sampled. Requests are always counted.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use tokio::time::Instant;

use crate::api::data::{Fetch, Produce};
use crate::api::stats::{ConnectionStats, RequestKind};
use crate::api::{ConnectionInfo, Response, Served};

/// A produce that begins this soon after the previous one may be left out of the histograms.
const BUSY_INTERVAL_US: u64 = 2000;
/// One in this many of those is measured, and stands for all of them. A prime does not fall into step with a round of partitions.
const SAMPLE_ONE_IN: u8 = 11;

/// Chooses the produces of one connection that are measured. The choice precedes the request, so it does not depend on its latency.
#[derive(Default)]
struct Sampler {
    busy_until: u64,
    skipped: u8,
}

impl Sampler {
    /// The number of requests that a produce which begins at `now` stands for.
    #[inline]
    fn weight(&mut self, now: u64) -> u8 {
        if now >= std::mem::replace(&mut self.busy_until, now + BUSY_INTERVAL_US) {
            return 1;
        }
        self.skipped = (self.skipped + 1) % SAMPLE_ONE_IN;
        if self.skipped == 0 { SAMPLE_ONE_IN } else { 0 }
    }
}

/// When a request reached each phase, in microseconds since its connection opened.
#[derive(Clone, Copy, Default)]
pub(super) struct RequestTimes {
    /// `None` if the request is not measured.
    kind: Option<RequestKind>,
    version: i16,
    /// How often the request counts in the histograms. Its times are meaningless if this is 0.
    weight: u8,
    received: u64,
    begun: u64,
    handled: u64,
    ready: u64,
    /// True until the handler has run for the first time. That run counts as local time.
    is_handler_pending: bool,
}

pub(super) struct Timing {
    stats: Arc<ConnectionStats>,
    opened: Instant,
    /// The last clock read.
    now: u64,
    received: u64,
    /// The requests whose responses are in the outbox.
    unsent: Vec<RequestTimes>,
    /// When the first write of the outbox began.
    sending_since: Option<u64>,
    /// This connection's part of the node's count of queued responses.
    queued: usize,
    sampler: Sampler,
}

impl Timing {
    pub(super) fn new(info: &ConnectionInfo) -> Option<Box<Timing>> {
        let (stats, opened) = (Arc::clone(info.stats.as_ref()?), Instant::now());
        let (unsent, sampler) = (Vec::new(), Sampler::default());
        Some(Box::new(Timing {
            stats,
            opened,
            now: 0,
            received: 0,
            unsent,
            sending_since: None,
            queued: 0,
            sampler,
        }))
    }

    #[inline]
    pub(super) fn read_clock(&mut self) {
        self.set_clock(Instant::now());
    }

    /// Takes a clock read that the connection has made anyway.
    #[inline]
    pub(super) fn set_clock(&mut self, now: Instant) {
        let elapsed = now - self.opened;
        self.now = elapsed.as_secs() * 1_000_000 + u64::from(elapsed.subsec_micros());
    }

    /// Bytes have arrived, at the last clock read.
    pub(super) fn received(&mut self) {
        self.received = self.now;
    }

    /// The synchronous part of a request has run since the last clock read.
    #[inline]
    pub(super) fn begun(&mut self, info: &ConnectionInfo, api_key: i16, version: i16) -> RequestTimes {
        let begun = self.now;
        let weight = if api_key == Produce::KEY { self.sampler.weight(begun) } else { 1 };
        if weight > 0 {
            self.read_clock();
        }
        let kind = if api_key == Fetch::KEY { Some(info.fetch_kind()) } else { RequestKind::of_key(api_key) };
        let is_handler_pending = ![Produce::KEY, Fetch::KEY].contains(&api_key);
        RequestTimes {
            kind,
            version,
            weight,
            received: self.received,
            begun,
            handled: self.now,
            ready: 0,
            is_handler_pending,
        }
    }

    /// The handler of `request` has been polled.
    #[inline]
    pub(super) fn polled(&mut self, request: &mut RequestTimes, is_ready: bool) {
        if request.weight > 0 && (is_ready || request.is_handler_pending) {
            self.read_clock();
        }
        if std::mem::take(&mut request.is_handler_pending) {
            request.handled = self.now;
        }
    }

    /// A produce has appended its last batch after a pause.
    pub(super) fn appended(&mut self, request: &mut RequestTimes) {
        self.read_clock();
        request.handled = self.now;
    }

    /// The response has been ready since the last clock read. `None` if the request gets none.
    #[inline]
    pub(super) fn responded(&mut self, mut request: RequestTimes, api_key: i16, response: Option<&Response>) {
        let Some(kind) = request.kind else { return };
        request.ready = self.now;
        match response.filter(|response| !response.is_empty()) {
            None => self.record(&[request], self.now),
            // These handlers count their error codes themselves, which saves a pass over the response.
            Some(_) if [Produce::KEY, Fetch::KEY].contains(&api_key) => self.unsent.push(request),
            Some(response) => {
                let mut codes = Vec::new();
                response.for_each_error_code(api_key, request.version, |code| codes.push(code));
                let mut stripe = self.stats.stripe();
                codes.into_iter().for_each(|code| stripe.of(kind).count_error_code(code));
                self.unsent.push(request);
            }
        }
    }

    /// The connection has tried to write its outbox since the last clock read.
    #[inline]
    pub(super) fn wrote(&mut self, is_done: bool) {
        let sending_since = *self.sending_since.get_or_insert(self.now);
        self.set_queued(if is_done { 0 } else { self.unsent.len() });
        if is_done {
            if self.unsent.iter().any(|request| request.weight > 0) {
                self.read_clock();
            }
            self.record(&self.unsent, sending_since);
            self.unsent.clear();
            self.sending_since = None;
        }
    }

    fn record(&self, requests: &[RequestTimes], sending_since: u64) {
        let mut stripe = self.stats.stripe();
        for it in requests {
            let Some(kind) = it.kind else { continue };
            let counts = stripe.of(kind);
            counts.count_request(it.version);
            if it.weight == 0 {
                continue;
            }
            let sending = sending_since.max(it.ready);
            let phases = [
                (it.received, it.begun),
                (it.begun, it.handled),
                (it.handled, it.ready),
                (it.ready, sending),
                (sending, self.now),
                (it.received, self.now),
            ];
            counts.record_times(phases.map(|(from, to)| to.saturating_sub(from)), it.weight.into());
        }
    }

    fn set_queued(&mut self, queued: usize) {
        if queued != self.queued {
            // The difference may be negative, and the addition wraps.
            self.stats.node.queued_responses.fetch_add(queued.wrapping_sub(self.queued), Ordering::Relaxed);
            self.queued = queued;
        }
    }
}

impl Drop for Timing {
    fn drop(&mut self) {
        self.set_queued(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn weights(interval_us: u64) -> Vec<u8> {
        let mut sampler = Sampler::default();
        (0..=1100).map(|request| sampler.weight(request * interval_us)).collect()
    }

    #[test]
    fn only_busy_connections_are_sampled_and_their_weights_add_up() {
        assert!(weights(BUSY_INTERVAL_US).iter().all(|weight| *weight == 1));
        let busy = weights(500);
        assert_eq!(busy.iter().filter(|weight| **weight > 0).count(), 101);
        assert_eq!(busy.iter().map(|weight| usize::from(*weight)).sum::<usize>(), busy.len());
    }
}
