//! The series of client quotas.

use std::fmt;

use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Foreign;
use crate::monitoring::snapshot::Snapshot;
use crate::security::quota::QuotaKind;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    for (kind, rate, throttle) in [
        (QuotaKind::Produce, Some(metric::QUOTA_PRODUCE_RATE), metric::QUOTA_PRODUCE_THROTTLE),
        (QuotaKind::Fetch, Some(metric::QUOTA_FETCH_RATE), metric::QUOTA_FETCH_THROTTLE),
        (QuotaKind::Request, Some(metric::QUOTA_REQUEST_TIME), metric::QUOTA_REQUEST_THROTTLE),
        (QuotaKind::ControllerMutation, None, metric::QUOTA_MUTATION_THROTTLE),
    ] {
        let readings = snapshot.monitor.security.quotas.readings(kind);
        if let Some(rate) = rate {
            let mut family = out.family(rate)?;
            for it in &readings {
                family.sample(&[Foreign(&it.user), Foreign(&it.client_id)], it.per_second)?;
            }
        }
        let mut family = out.family(throttle)?;
        for it in &readings {
            family.sample(&[Foreign(&it.user), Foreign(&it.client_id)], it.throttle_ms)?;
        }
    }
    Ok(())
}
