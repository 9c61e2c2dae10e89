//! Why requests for a topic fail, and why retention, compaction or tiering has not freed its disk space.
//!
//! Each leader reports the holds of its partitions. Partitions with the same reason share one finding.

mod availability;
mod causes;
mod validation;

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::probe::{self, ProbeError, QUICK, SLOW, Settings, replica_failure};
use super::{Explanation, Finding, Severity, mirror, rejected};
use crate::admin::configs::ConfigKind;
use crate::admin::partition_states::replica_sizes;
use crate::admin::text::{bytes, last_argument, option};
use crate::admin::{AdminClient, AdminError, Target, cluster, rejections};
use crate::schema::messages::describe_partition_activity::{
    Hold, HoldReason, PARTITIONS_MAX, ReplicaActivity,
};
use crate::telemetry::text::counted;
use crate::types::{NodeId, PartitionIndex};

/// The most partitions that a finding describes one by one, the largest first.
const DETAILS_MAX: usize = 3;
/// The most partition numbers in a list.
const LISTED_MAX: usize = 10;

/// What one leader reported.
#[derive(Default)]
struct LeaderReport {
    broker: NodeId,
    settings: Settings,
    replicas: Vec<ReplicaActivity>,
    remote_storage_problem: Option<String>,
    /// Empty unless the topic is a mirror's copy.
    mirror: String,
    /// Empty unless the topic has schema validation.
    validated_records: Vec<i64>,
    /// Why partitions are missing from `replicas`, or lack holds.
    gap: Option<String>,
}

/// A hold of one partition.
struct HeldPartition<'a> {
    leader: &'a LeaderReport,
    replica: &'a ReplicaActivity,
    hold: &'a Hold,
}

/// Needs Describe on the topic. Settings are shown with DescribeConfigs.
pub async fn explain_topic(client: &AdminClient, topic: &str) -> Result<Explanation, AdminError> {
    let (partitions, brokers) = probe::topic_metadata(client, topic).await?;
    let mut led = BTreeMap::<NodeId, Vec<PartitionIndex>>::new();
    for partition in &partitions {
        led.entry(partition.leader_id.0).or_default().push(partition.partition_index);
    }
    let mut reports =
        join_all(led.iter().map(|(broker, indexes)| ask_leader(client, topic, *broker, indexes))).await;
    let recent = rejections::of_brokers(client, &brokers, Some(topic)).await;
    let mut found = availability::findings(topic, &partitions, &reports);
    if let Some(report) = reports.iter().find(|it| !it.mirror.is_empty()) {
        found.extend(Box::pin(mirror::findings(client, &report.mirror, topic, None)).await);
    }
    found.extend(rejected::findings(&recent.entries));
    for broker in recent.unchecked {
        reports.push(LeaderReport { broker, gap: Some(rejected::gap(broker)), ..LeaderReport::default() });
    }
    // EMPTY says that there is nothing to do.
    let is_serving = found.is_empty();
    found.extend(validation::finding(topic, &reports));
    found.extend(
        findings(topic, partitions.len(), &reports).into_iter().filter(|it| is_serving || it.code != "EMPTY"),
    );
    Ok(Explanation::new(format!("Topic {topic}"), found))
}

async fn ask_leader(
    client: &AdminClient,
    topic: &str,
    broker: NodeId,
    indexes: &[PartitionIndex],
) -> LeaderReport {
    let mut report = LeaderReport { broker, ..LeaderReport::default() };
    if broker < 0 {
        let first = last_argument(&format!("{topic}-{}", indexes.first().unwrap_or(&0)));
        report.gap =
            Some(format!("No leader for {}. Run `ottla explain partition {first}`", listed(indexes)));
        return report;
    }
    let mut failure = None;
    for chunk in indexes.chunks(PARTITIONS_MAX) {
        match probe::activity(client, broker, topic, chunk, true).await {
            Ok(response) => {
                report.replicas.extend(response.replicas);
                report.mirror = response.mirror;
                report.validated_records = response.validated_records;
            }
            Err(error) => {
                report.gap = Some(format!("Broker {broker} did not describe {}: {error}", listed(indexes)));
                failure = Some(error);
                break;
            }
        }
    }
    if matches!(failure, Some(ProbeError::Unreachable(_))) {
        return report;
    }
    report.settings = Settings::of(client, Target::Broker(broker), ConfigKind::Topic, topic).await;
    if failure == Some(ProbeError::Unsupported) {
        let sizes =
            probe::within(client, SLOW, async { Ok(replica_sizes(client, vec![broker]).await) }).await;
        let sizes = sizes.unwrap_or_default().into_iter();
        let led =
            sizes.filter(|((it, _), _)| *it.topic == *topic && indexes.binary_search(&it.partition).is_ok());
        report.replicas =
            led.map(|((it, _), size)| from_settings(it.partition, size, &report.settings)).collect();
    }
    let mut holds = report.replicas.iter().flat_map(|replica| &replica.holds);
    if holds.any(|hold| hold.reason() == Some(HoldReason::RemoteStorageUnavailable)) {
        let problem = probe::within(client, QUICK, cluster::remote_storage_problem(client, broker)).await;
        report.remote_storage_problem = problem.ok().flatten();
    }
    report
}

/// The holds that follow from the settings alone, for a broker that reports none.
fn from_settings(partition: PartitionIndex, size: u64, settings: &Settings) -> ReplicaActivity {
    let is_unlimited = |key| settings.number(key).is_some_and(|limit| limit < 0);
    let reason = if settings.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete")) {
        Some(HoldReason::NoDeletePolicy)
    } else {
        (is_unlimited("retention.ms") && is_unlimited("retention.bytes"))
            .then_some(HoldReason::RetentionUnlimited)
    };
    let holds = reason.filter(|_| size > 0).map(|reason| Hold::new(reason, size)).into_iter().collect();
    ReplicaActivity {
        partition,
        is_leader: true,
        local_bytes: size as i64,
        holds,
        ..ReplicaActivity::default()
    }
}

fn listed(indexes: &[PartitionIndex]) -> String {
    let shown: Vec<_> = indexes.iter().take(LISTED_MAX).map(i32::to_string).collect();
    let more = indexes.len() - shown.len();
    let rest = if more > 0 { format!(" and {more} more") } else { String::new() };
    format!("partition{} {}{rest}", if indexes.len() == 1 { "" } else { "s" }, shown.join(", "))
}

fn sum(sizes: impl Iterator<Item = i64>) -> i64 {
    sizes.fold(0, i64::saturating_add)
}

fn findings(topic: &str, partition_count: usize, reports: &[LeaderReport]) -> Vec<Finding> {
    let mut gaps: Vec<_> = reports.iter().filter_map(|report| report.gap.clone()).collect();
    let mut by_reason = BTreeMap::<HoldReason, Vec<HeldPartition<'_>>>::new();
    for leader in reports {
        let mut failed = BTreeMap::<String, Vec<PartitionIndex>>::new();
        for replica in &leader.replicas {
            if replica.error_code != 0 || !replica.is_leader {
                failed.entry(replica_failure(replica.error_code)).or_default().push(replica.partition);
            }
            for hold in &replica.holds {
                match hold.reason() {
                    Some(reason) => {
                        by_reason.entry(reason).or_default().push(HeldPartition { leader, replica, hold })
                    }
                    None => failed
                        .entry("its reason is unknown to this release".to_owned())
                        .or_default()
                        .push(replica.partition),
                }
            }
        }
        gaps.extend(
            failed
                .iter()
                .map(|(why, indexes)| format!("Broker {}, {}: {why}", leader.broker, listed(indexes))),
        );
    }
    let mut groups = Vec::from_iter(by_reason);
    groups.sort_by_key(|(_, held)| Reverse(sum(held.iter().map(|it| it.hold.bytes))));
    let mut findings: Vec<_> = groups
        .into_iter()
        .filter_map(|(reason, held)| finding(topic, partition_count, reason, held))
        .collect();
    let total = sum(reports.iter().flat_map(|report| &report.replicas).map(|replica| replica.local_bytes));
    let settings = reports.iter().map(|report| &report.settings).find(|settings| !settings.0.is_empty());
    findings
        .extend(settings.and_then(|settings| per_partition_limit(topic, partition_count, total, settings)));
    if !gaps.is_empty() {
        gaps.extend((total > 0).then(|| format!("The leaders that responded store {}", bytes(total))));
        gaps.extend(settings.map(|it| {
            it.line(&["cleanup.policy", "retention.ms", "retention.bytes", "segment.ms", "segment.bytes"])
        }));
        findings.push(Finding::incomplete(gaps));
    } else if findings.is_empty() {
        let evidence = vec![format!("{} with {}", counted(partition_count, "partition"), bytes(total))];
        let next_step = "Nothing to do. Files of deleted segments stay for file.delete.delay.ms.";
        findings.push(Finding::new(
            "EMPTY",
            Severity::Info,
            "The topic stores no records.",
            evidence,
            next_step,
        ));
    }
    findings
}

fn finding(
    topic: &str,
    partition_count: usize,
    reason: HoldReason,
    mut held: Vec<HeldPartition<'_>>,
) -> Option<Finding> {
    // Retention and uploads can both wait for the high watermark.
    held.sort_by_key(|it| (it.replica.partition, Reverse(it.hold.bytes)));
    held.dedup_by_key(|it| it.replica.partition);
    let indexes: Vec<_> = held.iter().map(|it| it.replica.partition).collect();
    let size = bytes(sum(held.iter().map(|it| it.hold.bytes)));
    held.sort_by_key(|it| Reverse(it.hold.bytes));
    let largest = held.first()?;
    let cause = causes::of(reason, topic, largest);
    let mut evidence = vec![format!(
        "{size} in {} of {}: {}",
        held.len(),
        counted(partition_count, "partition"),
        listed(&indexes)
    )];
    evidence.extend(held.iter().take(DETAILS_MAX).map(|it| {
        let (index, broker, size) = (it.replica.partition, it.leader.broker, bytes(it.hold.bytes));
        let detail = causes::detail(reason, it).map(|detail| format!("; {detail}")).unwrap_or_default();
        format!("{topic}-{index} on broker {broker}: {size}{detail}")
    }));
    if !cause.settings.is_empty() {
        evidence.push(largest.leader.settings.line(cause.settings));
    }
    Some(Finding::new(cause.code, cause.severity, cause.text, evidence, cause.next_step))
}

fn per_partition_limit(
    topic: &str,
    partition_count: usize,
    total: i64,
    settings: &Settings,
) -> Option<Finding> {
    let deletes = settings.get("cleanup.policy")?.contains("delete");
    let limit = settings
        .number("retention.bytes")
        .filter(|limit| deletes && partition_count > 1 && (0..total).contains(limit))?;
    let count = partition_count as i64;
    Some(Finding::new(
        "RETENTION_BYTES_PER_PARTITION",
        Severity::Info,
        "retention.bytes limits each partition, not the topic.",
        vec![
            format!(
                "The leaders store {}; {count} partitions may keep {}, plus one segment each",
                bytes(total),
                bytes(limit.saturating_mul(count))
            ),
            settings.line(&["retention.bytes", "segment.bytes"]),
        ],
        format!(
            "Divide the size for the whole topic by {count}, and set that with `ottla configs set {} retention.bytes=BYTES`. That deletes records.",
            option("--topic", topic)
        ),
    ))
}

#[cfg(test)]
#[path = "topic_test.rs"]
mod tests;
