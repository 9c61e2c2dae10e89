//! The series of the groups that this broker coordinates.

use std::fmt;

use crate::monitoring::catalog::{self as metric, Metric};
use crate::monitoring::exposition::Label::{Foreign, Number, Text};
use crate::monitoring::exposition::{Exposition, Value};
use crate::monitoring::lag::{GroupsReport, PartitionLag};
use crate::monitoring::snapshot::Snapshot;

pub(super) fn write(snapshot: &Snapshot, out: &mut Exposition<'_>) -> fmt::Result {
    let report = &*snapshot.groups;
    write_counts(report, out)?;
    each_partition(report, out, metric::GROUP_LAG_SECONDS, |lag| lag.seconds.map(Value::from))?;
    if !snapshot.has_exporter_series {
        return Ok(());
    }
    let mut members = out.family(metric::GROUP_MEMBERS)?;
    report.groups.iter().try_for_each(|group| members.sample(&[Foreign(&group.id)], group.members))?;
    each_partition(report, out, metric::GROUP_OFFSET, |lag| Some(lag.committed.into()))?;
    each_partition(report, out, metric::GROUP_LAG, |lag| lag.records.map(Value::from))?;
    each_topic(report, out, metric::GROUP_OFFSET_SUM, |lag| lag.committed)?;
    each_topic(report, out, metric::GROUP_LAG_SUM, |lag| lag.records.unwrap_or(0))
}

fn write_counts(report: &GroupsReport, out: &mut Exposition<'_>) -> fmt::Result {
    let classic = report.counts.iter().filter(|((protocol, _), _)| *protocol == "classic");
    out.single(metric::GROUPS, classic.map(|(_, count)| count).sum::<usize>())?;
    for (metric, state) in [
        (metric::GROUPS_STABLE, "Stable"),
        (metric::GROUPS_EMPTY, "Empty"),
        (metric::GROUPS_DEAD, "Dead"),
        (metric::GROUPS_PREPARING, "PreparingRebalance"),
        (metric::GROUPS_COMPLETING, "CompletingRebalance"),
    ] {
        out.single(metric, report.counts.get(&("classic", state)).copied().unwrap_or(0))?;
    }
    out.single(metric::OMITTED_OFFSETS, report.omitted_offsets)?;
    let mut all = out.family(metric::GROUPS_BY_TYPE)?;
    report
        .counts
        .iter()
        .try_for_each(|((protocol, state), count)| all.sample(&[Text(protocol), Text(state)], *count))
}

fn each_partition(
    report: &GroupsReport,
    out: &mut Exposition<'_>,
    metric: &'static Metric,
    value: fn(&PartitionLag) -> Option<Value>,
) -> fmt::Result {
    let mut family = out.family(metric)?;
    for group in &report.groups {
        for (topic, partitions) in &group.topics {
            for (index, value) in partitions.iter().filter_map(|lag| Some((lag.index, value(lag)?))) {
                family.sample(&[Foreign(&group.id), Text(topic), Number(index)], value)?;
            }
        }
    }
    Ok(())
}

/// Writes the sum over the partitions that have a commit.
fn each_topic(
    report: &GroupsReport,
    out: &mut Exposition<'_>,
    metric: &'static Metric,
    value: fn(&PartitionLag) -> i64,
) -> fmt::Result {
    let mut family = out.family(metric)?;
    for group in &report.groups {
        for (topic, partitions) in &group.topics {
            let sum = partitions.iter().fold(0i64, |sum, lag| sum.saturating_add(value(lag).max(0)));
            family.sample(&[Foreign(&group.id), Text(topic)], sum)?;
        }
    }
    Ok(())
}
