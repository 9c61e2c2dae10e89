//! Charges the registry's work to client quotas: records to `producer_byte_rate`, and CPU time to `request_percentage`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};
use twox_hash::XxHash3_64;

use crate::schema_registry::state::RegistryError;
use crate::security::Principal;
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

    pub(crate) fn has_write_quota(&self) -> bool {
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

/// When throttled clients may write again. Muting a connection would not do: each HTTP request can open another.
#[derive(Default)]
pub(super) struct WriteThrottles(Mutex<BTreeMap<ThrottleKey, Instant>>);

impl WriteThrottles {
    /// Waits for the throttle time of the client's earlier writes, and then charges this one.
    pub(super) async fn charge(&self, tenant: &Tenant, bytes: usize) -> Result<(), RegistryError> {
        self.admit(tenant.throttle_key(), || tenant.record_write(bytes)).await
    }

    async fn admit(&self, key: ThrottleKey, record: impl Fn() -> Duration) -> Result<(), RegistryError> {
        let deadline = Instant::now() + THROTTLE_WAIT_MAX;
        while let Some(until) = self.try_admit(&key, &record) {
            if until > deadline {
                let seconds = until.saturating_duration_since(Instant::now()).as_secs() + 1;
                let message = format!("The client has exceeded its producer_byte_rate. Retry in {seconds} s");
                return Err(RegistryError::new(RegistryError::QUOTA_EXCEEDED, message));
            }
            sleep_until(until).await;
        }
        Ok(())
    }

    /// Returns the end of the throttle time if the write must wait. The lock keeps concurrent writes from passing together.
    fn try_admit(&self, key: &ThrottleKey, record: &impl Fn() -> Duration) -> Option<Instant> {
        let (mut throttled, now) = (self.0.lock(), Instant::now());
        if let Some(until) = throttled.get(key).filter(|it| **it > now) {
            return Some(*until);
        }
        let throttle = record();
        if !throttle.is_zero() {
            throttled.retain(|_, until| *until > now);
            if throttled.len() >= THROTTLED_CLIENTS_MAX
                && let Some(shortest) = throttled.iter().min_by_key(|it| it.1).map(|it| it.0.clone())
            {
                throttled.remove(&shortest);
            }
            throttled.insert(key.clone(), now + throttle);
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_a_short_throttle_time_and_is_rejected_during_a_long_one() {
        let (throttles, began) = (WriteThrottles::default(), Instant::now());
        let write = async |user: &str, seconds| {
            throttles.admit((user.into(), 0), || Duration::from_secs(seconds)).await.map_err(|it| it.code)
        };
        assert_eq!([write("bob", 2).await, write("bob", 100).await], [Ok(()), Ok(())]);
        assert_eq!([write("bob", 0).await, write("alice", 0).await], [Err(42901), Ok(())]);
        assert_eq!(began.elapsed(), Duration::from_secs(2));
        tokio::time::advance(Duration::from_secs(100)).await;
        assert_eq!(write("bob", 0).await, Ok(()));
    }
}
