//! The series of the share groups that this broker coordinates.

use std::fmt;

use crate::api::share::QueuePartition;
use crate::monitoring::catalog as metric;
use crate::monitoring::exposition::Exposition;
use crate::monitoring::exposition::Label::{self, Foreign, Number, Text};
use crate::monitoring::snapshot::Snapshot;

fn labels(it: &QueuePartition) -> [Label<'_>; 3] {
    [Foreign(&it.key.group), Text(&it.topic), Number(it.key.partition)]
}

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let report = &*snapshot.groups;
    let known = || report.queues.iter().filter(|it| it.status.is_known());
    let mut records = out.family(metric::QUEUE_RECORDS)?;
    for it in known() {
        let ([group, topic, partition], status) = (labels(it), &it.status);
        for (state, count) in [
            ("waiting", status.waiting()),
            ("in_flight", status.acquired),
            ("backing_off", status.retained_backing_off()),
            ("awaiting_dead_letter", status.awaiting_dead_letter),
        ] {
            records.sample(&[group, topic, partition, Text(state)], count)?;
        }
    }
    let dead_letters = || {
        report.dead_letters.iter().filter_map(|it| Some(([Foreign(&it.group), Foreign(&it.name)], it.count?)))
    };
    let mut retained = out.family(metric::QUEUE_DEAD)?;
    dead_letters().try_for_each(|(labels, count)| retained.sample(&labels, count.retained))?;
    let mut written = out.family(metric::QUEUE_DEAD_WRITTEN)?;
    dead_letters().try_for_each(|(labels, count)| written.sample(&labels, count.written))?;
    let mut ages = out.family(metric::QUEUE_AGE)?;
    for it in known() {
        if let Some(ms) = it.status.oldest_age_ms(report.measured_at) {
            ages.sample(&labels(it), ms as f64 / 1e3)?;
        }
    }
    Ok(())
}
