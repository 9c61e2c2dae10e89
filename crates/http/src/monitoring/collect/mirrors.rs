//! The series of mirroring.

use std::fmt;

use crate::admin::mirrors::Lag;
use crate::monitoring::catalog::{self as metric, Metric};
use crate::monitoring::exposition::Label::Text;
use crate::monitoring::exposition::{Exposition, Value};
use crate::monitoring::snapshot::Snapshot;
use crate::schema::mirror::TopicState;
use crate::types::Ms;

type Reading = fn(&Lag) -> Option<Value>;

const BY_TOPIC: [(&Metric, Reading); 6] = [
    (metric::MIRROR_LAG_RECORDS, |it| it.records.map(Value::Integer)),
    (metric::MIRROR_LAG_SECONDS, |it| it.ms.map(seconds)),
    (metric::MIRROR_RATE, |it| it.bytes_per_second.map(Value::Integer)),
    (metric::MIRROR_PROGRESS, |it| it.progress.map(Value::Real)),
    (metric::MIRROR_ETA, |it| it.eta_ms.map(seconds)),
    (metric::MIRROR_CONTACT_AGE, |it| it.contact_age_ms.map(seconds)),
];

fn seconds(ms: Ms) -> Value {
    Value::Real(ms as f64 / 1000.0)
}

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    if snapshot.mirrors.is_empty() {
        return Ok(());
    }
    write_coordinated(snapshot, out)?;
    write_led(snapshot, out)
}

fn write_coordinated(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let coordinated: Vec<_> = snapshot
        .mirrors
        .iter()
        .filter_map(|it| Some((Text(&it.mirror.name), &it.topics, it.sync.as_ref()?)))
        .collect();
    let mut family = out.family(metric::MIRROR_STATE)?;
    for &(mirror, topics, _) in &coordinated {
        for it in topics {
            family.sample(&[mirror, Text(&it.name), Text(it.topic.state.name())], 1)?;
        }
    }
    let mut family = out.family(metric::MIRROR_SOURCE_WRITES)?;
    for &(mirror, _, sync) in &coordinated {
        for (topic, count) in &sync.written_after_promotion {
            family.sample(&[mirror, Text(topic)], *count)?;
        }
    }
    let mut family = out.family(metric::MIRROR_SYNC_ERRORS)?;
    for &(mirror, _, sync) in &coordinated {
        family.sample(&[mirror], sync.errors.len())?;
    }
    let mut family = out.family(metric::MIRROR_GROUPS_AGE)?;
    for &(mirror, _, sync) in &coordinated {
        if let Some(ms) = sync.groups_age_ms {
            family.sample(&[mirror], seconds(ms))?;
        }
    }
    Ok(())
}

fn write_led(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let mut topics = Vec::new();
    for view in snapshot.mirrors.iter().flat_map(|it| &it.topics) {
        let led: Vec<_> = view.partitions.iter().filter(|it| it.is_some()).collect();
        if view.topic.state != TopicState::Stopped && !led.is_empty() {
            let retrying = view.partitions.iter().flatten().filter(|it| it.error.is_some()).count();
            topics.push(([Text(&view.topic.mirror), Text(&view.name)], Lag::of(&led), retrying));
        }
    }
    for (metric, read) in BY_TOPIC {
        let mut family = out.family(metric)?;
        for (labels, lag, _) in &topics {
            if let Some(value) = read(lag) {
                family.sample(labels, value)?;
            }
        }
    }
    let mut family = out.family(metric::MIRROR_RETRYING)?;
    topics.iter().try_for_each(|(labels, _, retrying)| family.sample(labels, *retrying))
}
