//! Client quotas: which apply to a client, how much of them it has used, and how long it must pause.
//!
//! Quotas are per node. This module only computes throttle times; `api::completion` reports them and mutes the connection.

mod budgets;
mod connections;
mod meters;
mod rate;
mod resolve;
#[cfg(test)]
#[path = "quota_test.rs"]
mod tests;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use self::budgets::{BudgetKey, Budgets};
use self::connections::ConnectionRates;
pub use self::connections::ConnectionThrottle;
use self::meters::QuotaMeter;
use self::rate::{SampledRate, TokenBucket, Windows};
pub use self::resolve::QuotaKind;
use self::resolve::{BudgetOwner, QuotaTable};
use crate::config::Layers;
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::metadata::quotas::Quotas;

/// The quotas of one node. The default has none.
#[derive(Default)]
pub struct ClientQuotas {
    env: Option<Env>,
    windows: Windows,
    controller_windows: Windows,
    has_client_quotas: AtomicBool,
    /// What `table` was built from.
    source: Mutex<Quotas>,
    table: ArcSwap<QuotaTable>,
    salt: OnceLock<u128>,
    /// Budgets of users, apart from those with a client id: a flood of client ids must not evict them.
    of_users: Usage,
    of_client_ids: Usage,
    connections: ConnectionRates,
}

#[derive(Default)]
struct Usage {
    rates: Budgets<SampledRate>,
    buckets: Budgets<TokenBucket>,
    meters: Budgets<Option<QuotaMeter>>,
}

/// One quota of a client, and the budget that it draws on.
#[derive(Clone, Copy, Debug)]
struct Limit {
    per_second: f64,
    key: BudgetKey,
    has_user: bool,
    has_client_id: bool,
}

/// The quotas that apply to one request, by [`QuotaKind`]. The default has none.
#[derive(Clone, Copy, Default, Debug)]
pub struct ClientLimits([Option<Limit>; 4]);

impl ClientLimits {
    pub fn has(&self, kind: QuotaKind) -> bool {
        self.get(kind).is_some()
    }

    fn get(&self, kind: QuotaKind) -> Option<Limit> {
        self.0[kind as usize]
    }
}

impl ClientQuotas {
    pub fn new(env: &Env, layers: &Layers) -> Arc<ClientQuotas> {
        let number = |key: String| u32::try_from(layers.number(&key)).unwrap_or(1).max(1);
        let windows = |prefix: &str| Windows {
            count: number(format!("{prefix}quota.window.num")),
            size: Duration::from_secs(number(format!("{prefix}quota.window.size.seconds")).into()),
        };
        Arc::new(ClientQuotas {
            env: Some(env.clone()),
            windows: windows(""),
            controller_windows: windows("controller."),
            ..ClientQuotas::default()
        })
    }

    /// Takes the quotas of `image`. It is called for every metadata change. A changed quota keeps its recorded usage, as in Kafka.
    pub fn update(&self, image: &MetadataImage) {
        let mut source = self.source.lock();
        // Images share what did not change, so this usually compares two pointers.
        if *source == *image.quotas() {
            return;
        }
        *source = image.quotas().clone();
        let table = Arc::new(QuotaTable::new(&source));
        self.table.store(Arc::clone(&table));
        self.has_client_quotas.store(table.has_client_quotas(), Ordering::Relaxed);
        if let Some(env) = &self.env {
            self.connections.resolve_hosts(env, table.by_host.clone());
        }
        if !table.has_client_quotas() {
            for usage in [&self.of_users, &self.of_client_ids] {
                usage.rates.clear();
                usage.buckets.clear();
                usage.meters.clear();
            }
        }
    }

    /// Frees the budgets that have expired.
    #[doc(hidden)]
    pub fn expire(&self) {
        for usage in [&self.of_users, &self.of_client_ids] {
            usage.rates.expire(self.windows);
            usage.buckets.expire(self.controller_windows);
            usage.meters.expire(self.windows);
        }
        self.connections.by_address.expire(self.windows);
    }

    /// True if any user or client id has a quota.
    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.has_client_quotas.load(Ordering::Relaxed)
    }

    /// The quotas of a client, if it has any. `user` is the name of its principal, without the type.
    pub fn limits_of(&self, user: &str, client_id: &str) -> Option<ClientLimits> {
        let table = self.table.load();
        let limits = QuotaKind::ALL.map(|kind| {
            let (per_second, owner) = table.resolve(kind, user, client_id)?;
            let has_user = !matches!(owner, BudgetOwner::ClientId(_));
            let has_client_id = !matches!(owner, BudgetOwner::User(_));
            Some(Limit {
                per_second,
                key: BudgetKey::new(self.salt(), (kind, owner)),
                has_user,
                has_client_id,
            })
        });
        limits.iter().any(Option::is_some).then_some(ClientLimits(limits))
    }

    /// Records the size of a Produce request and returns the throttle time.
    pub fn record_produce(&self, limits: &ClientLimits, bytes: u64) -> Duration {
        self.record(limits.get(QuotaKind::Produce), bytes as f64)
    }

    /// Records bytes of a fetch response that are sent in any case, and returns the throttle time.
    pub fn record_fetch(&self, limits: &ClientLimits, bytes: u64) -> Duration {
        self.record(limits.get(QuotaKind::Fetch), bytes as f64)
    }

    /// Records bytes of a fetch response if the client may have them now.
    ///
    /// # Errors
    ///
    /// The throttle time, if the bytes exceed the quota or the client exceeds its request quota. Nothing is recorded then.
    pub fn try_record_fetch(&self, limits: &ClientLimits, bytes: u64) -> Result<(), Duration> {
        let mut throttle = self.record_request_time(limits, Duration::ZERO);
        if let Some(limit) = limits.get(QuotaKind::Fetch) {
            self.usage(limit).rates.with(limit.key, self.windows, |rate, now| {
                rate.record(bytes as f64, self.windows, now);
                throttle = throttle.max(rate.throttle_time(limit.per_second, self.windows, now));
                if !throttle.is_zero() {
                    rate.record(-(bytes as f64), self.windows, now);
                }
            });
        }
        if throttle.is_zero() { Ok(()) } else { Err(throttle) }
    }

    /// The most that an idle client can fetch without being throttled. A larger response would never be sent.
    pub fn fetch_bytes_max(&self, limits: &ClientLimits) -> u32 {
        let burst = |limit: Limit| (limit.per_second * self.windows.span_min().as_secs_f64()) as u32;
        limits.get(QuotaKind::Fetch).map_or(u32::MAX, burst)
    }

    /// Records the time that a request kept a thread busy. The throttle time is at most one window, so that one long pause of the
    /// process does not punish a client for long.
    pub fn record_request_time(&self, limits: &ClientLimits, time: Duration) -> Duration {
        self.record(limits.get(QuotaKind::Request), time.as_secs_f64() * 100.0).min(self.windows.size)
    }

    /// Records partitions that are created or deleted in any case, and returns the throttle time. A negative number is a refund.
    pub fn record_mutations(&self, limits: &ClientLimits, partitions: i64) -> Duration {
        self.with_bucket(limits, |take| take(partitions)).unwrap_or_default()
    }

    /// Records partitions that are created or deleted if the client is not in debt.
    ///
    /// # Errors
    ///
    /// The time until the debt is repaid. Nothing is recorded then.
    pub fn try_record_mutations(&self, limits: &ClientLimits, partitions: i64) -> Result<(), Duration> {
        let admit = |take: &mut dyn FnMut(i64) -> Duration| match take(0) {
            Duration::ZERO => {
                take(partitions);
                Ok(())
            }
            throttle => Err(throttle),
        };
        self.with_bucket(limits, admit).unwrap_or(Ok(()))
    }

    /// Gives `update` a function that takes tokens from the client's mutation bucket and returns the throttle time.
    fn with_bucket<R>(
        &self,
        limits: &ClientLimits,
        update: impl FnOnce(&mut dyn FnMut(i64) -> Duration) -> R,
    ) -> Option<R> {
        let (limit, windows) = (limits.get(QuotaKind::ControllerMutation)?, self.controller_windows);
        Some(self.usage(limit).buckets.with(limit.key, windows, |bucket, now| {
            update(&mut |tokens| bucket.take(tokens as f64, limit.per_second, windows, now))
        }))
    }

    fn record(&self, limit: Option<Limit>, amount: f64) -> Duration {
        let Some(limit) = limit else { return Duration::ZERO };
        self.usage(limit).rates.with(limit.key, self.windows, |rate, now| {
            rate.record(amount, self.windows, now);
            rate.throttle_time(limit.per_second, self.windows, now)
        })
    }

    fn usage(&self, limit: Limit) -> &Usage {
        if limit.has_client_id { &self.of_client_ids } else { &self.of_users }
    }

    fn salt(&self) -> u128 {
        *self.salt.get_or_init(|| {
            let mut salt = [0; 16];
            if let Some(Err(e)) = self.env.as_ref().map(|env| env.seeds.fill_secret(&mut salt)) {
                tracing::warn!("Quota budgets are keyed without a secret salt: {e}");
            }
            u128::from_le_bytes(salt)
        })
    }
}
