//! Charges the registry's work to client quotas: records to `producer_byte_rate`, and CPU time to `request_percentage`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::{Instant, sleep_until, timeout};
use twox_hash::XxHash3_64;

use super::submit::{START_TIMEOUT, overloaded};
use crate::schema_registry::state::RegistryError;
use crate::security::Principal;
use crate::security::lanes::Lanes;
use crate::security::quota::{ClientLimits, ClientQuotas, QuotaKind};

/// A write that is throttled for longer is rejected, because it holds memory while it waits.
const THROTTLE_WAIT_MAX: Duration = Duration::from_secs(5);
const THROTTLED_CLIENTS_MAX: usize = 4096;

/// A client of the registry, and its quotas.
#[derive(Clone)]
pub(crate) struct Tenant {
    pub(super) principal: Principal,
    client_id: Arc<str>,
    quotas: Arc<ClientQuotas>,
    limits: ClientLimits,
}

impl Tenant {
    pub(crate) fn new(principal: &Principal, client_id: &Arc<str>, quotas: &Arc<ClientQuotas>) -> Tenant {
        let limits = quotas.is_enabled().then(|| quotas.limits_of(principal.name(), client_id));
        Tenant {
            principal: principal.clone(),
            client_id: Arc::clone(client_id),
            quotas: Arc::clone(quotas),
            limits: limits.flatten().unwrap_or_default(),
        }
    }

    pub(super) fn has_write_quota(&self) -> bool {
        self.limits.has(QuotaKind::Produce)
    }

    /// Returns the throttle time.
    pub(super) fn record_cpu_time(&self, time: Duration) -> Duration {
        self.quotas.record_request_time(&self.limits, time)
    }

    fn record_write(&self, bytes: usize) -> Duration {
        let throttle = self.quotas.record_produce(&self.limits, bytes as u64);
        let user = self.principal.name();
        self.quotas.meter(&self.limits, QuotaKind::Produce, user, &self.client_id, bytes as f64, throttle);
        throttle
    }

    /// A user that has a quota of its own cannot escape its throttle time with another client id.
    fn throttle_key(&self) -> ThrottleKey {
        let of_user = self.quotas.limits_of(self.principal.name(), "");
        let client_id =
            if of_user.is_some_and(|it| it.has(QuotaKind::Produce)) { "" } else { &self.client_id };
        (Arc::clone(self.principal.text()), XxHash3_64::oneshot(client_id.as_bytes()))
    }
}

/// The principal, and a hash of the client id.
type ThrottleKey = (Arc<str>, u64);

pub(super) struct WriteThrottles {
    /// The cost of a write is known only afterwards, so a client with a quota has one write in progress at a time.
    turns: Lanes<ThrottleKey>,
    /// When throttled clients may write again. Muting a connection would not do: each HTTP request can open another.
    throttled: Mutex<BTreeMap<ThrottleKey, Instant>>,
}

/// Allows one write of a client that has a quota.
pub(crate) struct QuotaTurn {
    key: ThrottleKey,
    _permit: OwnedSemaphorePermit,
}

impl WriteThrottles {
    pub(super) fn new() -> WriteThrottles {
        WriteThrottles { turns: Lanes::new(1), throttled: Mutex::default() }
    }

    /// Waits for the client's earlier writes, and for their throttle time.
    pub(super) async fn wait(&self, tenant: &Tenant) -> Result<QuotaTurn, RegistryError> {
        self.take_turn(tenant.throttle_key()).await
    }

    pub(super) fn charge(&self, turn: QuotaTurn, tenant: &Tenant, bytes: usize) {
        self.end_turn(turn, tenant.record_write(bytes));
    }

    async fn take_turn(&self, key: ThrottleKey) -> Result<QuotaTurn, RegistryError> {
        let deadline = Instant::now() + THROTTLE_WAIT_MAX;
        let permit = timeout(START_TIMEOUT, self.turns.of(&key).acquire_owned()).await;
        let permit = permit.ok().and_then(Result::ok).ok_or_else(overloaded)?;
        let until = self.throttled.lock().get(&key).copied();
        if let Some(until) = until.filter(|it| *it > Instant::now()) {
            if until > deadline {
                let seconds = until.saturating_duration_since(Instant::now()).as_secs() + 1;
                let message = format!("The client has exceeded its producer_byte_rate. Retry in {seconds} s");
                return Err(RegistryError::new(RegistryError::QUOTA_EXCEEDED, message));
            }
            sleep_until(until).await;
        }
        Ok(QuotaTurn { key, _permit: permit })
    }

    fn end_turn(&self, turn: QuotaTurn, throttle: Duration) {
        if throttle.is_zero() {
            return;
        }
        let (mut throttled, now) = (self.throttled.lock(), Instant::now());
        throttled.retain(|_, until| *until > now);
        if throttled.len() >= THROTTLED_CLIENTS_MAX
            && let Some(shortest) = throttled.iter().min_by_key(|it| it.1).map(|it| it.0.clone())
        {
            throttled.remove(&shortest);
        }
        throttled.insert(turn.key, now + throttle);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_a_short_throttle_time_and_is_rejected_during_a_long_one() {
        let (throttles, began) = (WriteThrottles::new(), Instant::now());
        let write = async |user: &str, seconds| {
            let turn = throttles.take_turn((user.into(), 0)).await.map_err(|it| it.code);
            turn.map(|turn| throttles.end_turn(turn, Duration::from_secs(seconds)))
        };
        assert_eq!([write("bob", 2).await, write("bob", 100).await], [Ok(()), Ok(())]);
        assert_eq!([write("bob", 0).await, write("alice", 0).await], [Err(42901), Ok(())]);
        assert_eq!(began.elapsed(), Duration::from_secs(2));
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(write("bob", 0).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_concurrent_write_is_held_to_the_cost_of_the_one_in_progress() {
        let (throttles, key) = (WriteThrottles::new(), || ("bob".into(), 0));
        let first = throttles.take_turn(key()).await.unwrap();
        let finish_first = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            throttles.end_turn(first, Duration::from_secs(100));
        };
        let (second, ()) = tokio::join!(throttles.take_turn(key()), finish_first);
        assert_eq!(second.err().map(|it| it.code), Some(42901));
    }
}
