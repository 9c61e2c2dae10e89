//! The series of tiered storage.

use std::fmt;

use crate::monitoring::catalog::{self as metric, Metric};
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::snapshot::Snapshot;
use crate::replica::TopicTieringStatus;

type Reading = fn(&TopicTieringStatus) -> u64;

const BY_TOPIC: [(&Metric, Reading); 11] = [
    (metric::REMOTE_COPY_BYTES, |it| it.counters.copy_bytes.get()),
    (metric::REMOTE_COPY_REQUESTS, |it| it.counters.copy_requests.get()),
    (metric::REMOTE_COPY_ERRORS, |it| it.counters.copy_errors.get()),
    (metric::REMOTE_FETCH_BYTES, |it| it.counters.fetch_bytes.get()),
    (metric::REMOTE_FETCH_REQUESTS, |it| it.counters.fetch_requests.get()),
    (metric::REMOTE_FETCH_ERRORS, |it| it.counters.fetch_errors.get()),
    (metric::REMOTE_DELETE_REQUESTS, |it| it.counters.delete_requests.get()),
    (metric::REMOTE_DELETE_ERRORS, |it| it.counters.delete_errors.get()),
    (metric::REMOTE_COPY_LAG_BYTES, |it| it.gauges.copy_lag_bytes),
    (metric::REMOTE_COPY_LAG_SEGMENTS, |it| it.gauges.copy_lag_segments),
    (metric::REMOTE_LOG_BYTES, |it| it.gauges.remote_bytes),
];

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let Some(status) = snapshot.broker.replicas.tiering_status() else { return Ok(()) };
    for (metric, read) in BY_TOPIC {
        let mut family = out.family(metric)?;
        status.topics.iter().try_for_each(|it| family.sample(&[Text(&it.topic)], read(it)))?;
    }
    out.single(metric::REMOTE_STORAGE_HEALTHY, u64::from(status.is_healthy))?;
    out.single(metric::REMOTE_CACHE_BYTES, status.cache_bytes)
}
