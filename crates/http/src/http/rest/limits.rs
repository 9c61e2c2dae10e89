//! The limits that count across the requests of a user: waiting requests, and the throttle times of quotas.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::error::RestError;
use crate::http::shared_bytes::Owner;
use crate::monitoring::RestStats;

/// The quota that a request is charged to, besides that of request time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Quota {
    Produce,
    Fetch,
    Other,
}

/// Until when each user is throttled. A broker mutes the connection of a Kafka client, but an HTTP client would get another one.
#[derive(Default)]
pub(super) struct Throttles(Mutex<BTreeMap<(Arc<str>, Quota), Instant>>);

impl Throttles {
    pub(super) fn extend(&self, principal: &Arc<str>, quota: Quota, time: Duration) {
        let (mut throttles, now) = (self.0.lock(), Instant::now());
        throttles.retain(|_, until| *until > now);
        let until = throttles.entry((Arc::clone(principal), quota)).or_insert(now);
        *until = (now + time).max(*until);
    }

    pub(super) fn check(&self, principal: &Arc<str>, quota: Quota) -> Result<(), RestError> {
        let until = self.0.lock().get(&(Arc::clone(principal), quota)).copied();
        match until.map(|it| it.saturating_duration_since(Instant::now())) {
            Some(time) if !time.is_zero() => Err(throttled(time)),
            _ => Ok(()),
        }
    }
}

pub(super) fn throttled(time: Duration) -> RestError {
    let why = format!(
        "The user has exceeded a quota, and is throttled for {} ms. Nothing was done",
        time.as_millis()
    );
    RestError { retry_after: Some(time), ..RestError::new(429, why) }
}

/// Counts the long polls and streams. Clones share the counts.
#[derive(Clone)]
pub(super) struct WaitingRequests {
    count_max: usize,
    /// Its total changes only under this lock.
    by_owner: Arc<Mutex<BTreeMap<Owner, usize>>>,
    stats: Arc<RestStats>,
}

pub(super) struct WaitingSlot(WaitingRequests, Owner);

impl WaitingRequests {
    pub(super) fn new(count_max: usize, stats: Arc<RestStats>) -> WaitingRequests {
        WaitingRequests { count_max, by_owner: Arc::default(), stats }
    }

    pub(super) fn is_full(&self, owner: &Owner) -> bool {
        self.admit(owner).is_err()
    }

    pub(super) fn admit(&self, owner: &Owner) -> Result<WaitingSlot, RestError> {
        let mut by_owner = self.by_owner.lock();
        let own = by_owner.get(owner).copied().unwrap_or(0);
        let (whose, limit) = match owner {
            Some(_) if own >= self.count_max / 2 => ("of this user ", "half of "),
            _ if self.stats.waiting.load(Ordering::Relaxed) >= self.count_max => ("", ""),
            _ => {
                by_owner.insert(owner.clone(), own + 1);
                self.stats.waiting.fetch_add(1, Ordering::Relaxed);
                return Ok(WaitingSlot(self.clone(), owner.clone()));
            }
        };
        let count = self.count_max;
        Err(RestError::unavailable(format!(
            "The long polls and streams {whose}have reached {limit}rest.max.waiting.requests ({count})"
        )))
    }
}

impl Drop for WaitingSlot {
    fn drop(&mut self) {
        let mut by_owner = self.0.by_owner.lock();
        let own = by_owner.remove(&self.1).expect("a slot is counted") - 1;
        by_owner.extend((own > 0).then(|| (self.1.clone(), own)));
        self.0.stats.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}
