//! For how long the cluster has had no active controller, as far as this controller can tell.
//!
//! After a long outage brokers are in backoff or wait on a controller that hangs, so they need longer to send their first heartbeat
//! than after a quick election.

use std::time::Duration;

use tokio::time::Instant;

/// An unbroken series of signs that there is no active controller.
#[derive(Debug)]
pub(super) struct Outage {
    /// `None` if the outage may be older than this process.
    began: Option<Instant>,
    /// `None` if there is no outage.
    last_sign: Option<Instant>,
    /// Signs that are further apart belong to different outages.
    gap_max: Duration,
}

impl Outage {
    /// For a controller that has just started and has not seen an active one.
    pub(super) fn at_start(gap_max: Duration) -> Outage {
        Outage { began: None, last_sign: Some(Instant::now()), gap_max }
    }

    /// Records a sign that there has been no active controller from `since` until now.
    pub(super) fn note(&mut self, since: Instant) {
        self.began = if self.is_ongoing() { self.began.map(|began| began.min(since)) } else { Some(since) };
        self.last_sign = Some(Instant::now());
    }

    /// Records that a controller has been elected.
    pub(super) fn end(&mut self) {
        self.last_sign = None;
    }

    /// How long the outage has lasted: zero without one, and [`Duration::MAX`] if its start is unknown.
    pub(super) fn length(&self) -> Duration {
        match self.is_ongoing() {
            true => self.began.map_or(Duration::MAX, |began| began.elapsed()),
            false => Duration::ZERO,
        }
    }

    fn is_ongoing(&self) -> bool {
        self.last_sign.is_some_and(|at| at.elapsed() <= self.gap_max)
    }
}
