//! Findings about the partitions of a topic that cannot be written or read, or that lack a replica.

use std::collections::BTreeMap;

use super::{LeaderReport, listed};
use crate::admin::explain::{Finding, Severity};
use crate::admin::text::last_argument;
use crate::schema::api::metadata_response::MetadataResponsePartition;
use crate::schema::messages::describe_partition_activity::ReplicaActivity;
use crate::types::{CollectBTree, PartitionIndex};

/// The code, the severity and the cause of a finding.
type Condition = (&'static str, Severity, &'static str);

pub(super) fn findings(
    topic: &str,
    partitions: &[MetadataResponsePartition],
    reports: &[LeaderReport],
) -> Vec<Finding> {
    let leaders: BTreeMap<_, _> =
        reports.iter().flat_map(|it| &it.replicas).map(|it| (it.partition, it)).collect_btree();
    let mut affected = BTreeMap::<Condition, Vec<PartitionIndex>>::new();
    for partition in partitions {
        let report = reports.iter().find(|it| it.broker == partition.leader_id.0);
        let min_isr = report.and_then(|it| it.settings.number("min.insync.replicas")).unwrap_or(1);
        if let Some(found) = condition(partition, leaders.get(&partition.partition_index).copied(), min_isr) {
            affected.entry(found).or_default().push(partition.partition_index);
        }
    }
    let findings = affected.into_iter().map(|((code, severity, cause), indexes)| {
        let evidence = vec![format!("{} of {}: {}", indexes.len(), partitions.len(), listed(&indexes))];
        let first = last_argument(&format!("{topic}-{}", indexes[0]));
        Finding::new(code, severity, cause, evidence, format!("Run `ottla explain partition {first}`."))
    });
    findings.collect()
}

/// The worst condition of a partition.
fn condition(
    partition: &MetadataResponsePartition,
    leader: Option<&ReplicaActivity>,
    min_isr: i64,
) -> Option<Condition> {
    let (isr, replicas) = (partition.isr_nodes.len(), partition.replica_nodes.len());
    let factor = replicas.saturating_sub(leader.map_or(0, |it| it.adding.len()));
    Some(if partition.leader_id.0 < 0 {
        ("NO_LEADER", Severity::Problem, "Partitions have no leader, so reads and writes fail.")
    } else if leader.is_some_and(|it| it.has_missing_files) {
        ("LOG_FILES_MISSING", Severity::Problem, "Partitions have missing log files on their leader.")
    } else if leader.is_some_and(|it| it.is_corrupt) {
        ("REPLICA_CORRUPT", Severity::Problem, "Partitions have a corrupt log on their leader.")
    } else if leader.is_some_and(|it| it.is_disk_full) {
        (
            "DISK_FULL",
            Severity::Problem,
            "Partitions have no disk space left on their leader, so writes fail.",
        )
    } else if leader.is_some_and(|it| it.is_under_min_isr) || min_isr.min(factor as i64) > isr as i64 {
        (
            "UNDER_MIN_ISR",
            Severity::Problem,
            "Partitions have an ISR below min.insync.replicas, so acks=all writes fail.",
        )
    } else if isr < factor {
        ("UNDER_REPLICATED", Severity::Warning, "Partitions have replicas outside the ISR.")
    } else {
        return None;
    })
}
