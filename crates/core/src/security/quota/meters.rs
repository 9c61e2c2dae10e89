//! The usage and the throttle time of each quota budget, for the metrics. Enforcement does not depend on them.

use std::time::Duration;

use tokio::time::Instant;

use super::{ClientLimits, ClientQuotas, QuotaKind};
use crate::telemetry::text::shortened;

/// The time constant of the moving averages, which is about the span of the default quota windows.
const AVERAGE_SECONDS: f64 = 10.0;
/// A budget is reported for this long after its last request and that request's throttle time.
const IDLE_MAX: Duration = Duration::from_secs(120);
/// The most budgets of one kind that are reported.
const READINGS_MAX: usize = 1000;
const LABEL_BYTES_MAX: usize = 128;

/// The three sums decay exponentially.
pub(super) struct QuotaMeter {
    kind: QuotaKind,
    user: String,
    client_id: String,
    updated: Instant,
    expires: Instant,
    amount: f64,
    throttle_ms: f64,
    requests: f64,
}

/// As in Kafka, `user` or `client_id` is empty if all of them share the budget.
pub struct QuotaReading {
    pub user: String,
    pub client_id: String,
    pub per_second: f64,
    /// The average of the recent requests.
    pub throttle_ms: f64,
}

impl QuotaMeter {
    fn decay(&self, now: Instant) -> f64 {
        (-now.saturating_duration_since(self.updated).as_secs_f64() / AVERAGE_SECONDS).exp()
    }
}

impl ClientQuotas {
    /// Counts a request if its client has a quota of this kind.
    pub fn meter(
        &self,
        limits: &ClientLimits,
        kind: QuotaKind,
        user: &str,
        client_id: &str,
        amount: f64,
        throttle: Duration,
    ) {
        let Some(limit) = limits.get(kind) else { return };
        let label = |applies: bool, name: &str| {
            shortened(if applies { name } else { "" }, LABEL_BYTES_MAX).into_owned()
        };
        self.usage(limit).meters.with(limit.key, self.windows, |meter, now| {
            let meter = meter.get_or_insert_with(|| QuotaMeter {
                kind,
                user: label(limit.has_user, user),
                client_id: label(limit.has_client_id, client_id),
                updated: now,
                expires: now,
                amount: 0.0,
                throttle_ms: 0.0,
                requests: 0.0,
            });
            let decay = meter.decay(now);
            meter.amount = meter.amount * decay + amount;
            meter.throttle_ms = meter.throttle_ms * decay + throttle.as_millis() as f64;
            meter.requests = meter.requests * decay + 1.0;
            (meter.updated, meter.expires) = (now, now + throttle + IDLE_MAX);
        });
    }

    /// The active budgets of one kind: the most throttled first, and then the busiest.
    pub fn readings(&self, kind: QuotaKind) -> Vec<QuotaReading> {
        let now = Instant::now();
        let mut readings: Vec<QuotaReading> = Vec::new();
        for usage in [&self.of_users, &self.of_client_ids] {
            usage.meters.for_each(|meter| {
                let active = meter.as_ref().filter(|it| it.kind == kind && now < it.expires);
                readings.extend(active.map(|it| QuotaReading {
                    user: it.user.clone(),
                    client_id: it.client_id.clone(),
                    per_second: it.amount * it.decay(now) / AVERAGE_SECONDS,
                    throttle_ms: it.throttle_ms / it.requests,
                }));
            });
        }
        readings.sort_by(|a, b| {
            b.throttle_ms.total_cmp(&a.throttle_ms).then(b.per_second.total_cmp(&a.per_second))
        });
        readings.truncate(READINGS_MAX);
        readings
    }
}

#[cfg(test)]
mod tests {
    use super::super::{BudgetKey, Limit};
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_budget_reports_its_rate_until_it_is_idle() {
        let limit =
            Limit { per_second: 1.0, key: BudgetKey::new(0, "alice"), has_user: true, has_client_id: false };
        let (quotas, limits) = (ClientQuotas::default(), ClientLimits([Some(limit), None, None, None]));
        for _ in 0..600 {
            quotas.meter(&limits, QuotaKind::Produce, "alice", "shop", 100.0, Duration::from_millis(20));
            tokio::time::advance(Duration::from_millis(100)).await;
        }
        let reading = quotas.readings(QuotaKind::Produce).pop().unwrap();
        assert_eq!((reading.user.as_str(), reading.client_id.as_str()), ("alice", ""));
        assert!((reading.per_second - 1000.0).abs() < 20.0 && (reading.throttle_ms - 20.0).abs() < 0.1);
        assert!(quotas.readings(QuotaKind::Fetch).is_empty());
        tokio::time::advance(IDLE_MAX).await;
        assert!(quotas.readings(QuotaKind::Produce).is_empty());
    }
}
