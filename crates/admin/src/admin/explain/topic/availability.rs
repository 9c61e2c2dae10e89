//! Findings about the partitions of a topic that cannot be written or read, or that lack a replica.

use std::collections::BTreeMap;

use super::{LeaderReport, listed};
use crate::admin::explain::probe::Settings;
use crate::admin::explain::writability::{WriteFacts, WriteRejection, write_rejection};
use crate::admin::explain::{Finding, Severity};
use crate::admin::partition_states::node_ids;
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
    let unknown = Settings::default();
    for partition in partitions {
        let report = reports.iter().find(|it| it.broker == partition.leader_id.0);
        let leader = leaders.get(&partition.partition_index).copied();
        let rejection = write_rejection(&WriteFacts {
            name: &format!("{topic}-{}", partition.partition_index),
            has_leader: partition.leader_id.0 >= 0,
            isr: &node_ids(&partition.isr_nodes),
            replica_count: partition.replica_nodes.len(),
            // With a gap, the report may have been derived from the settings.
            leader: leader
                .filter(|it| it.is_leader && it.error_code == 0 && report.is_some_and(|it| it.gap.is_none())),
            settings: report.map_or(&unknown, |it| &it.settings),
        });
        if let Some(found) = condition(partition, leader, rejection) {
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
    rejection: Option<WriteRejection>,
) -> Option<Condition> {
    let (isr, replicas) = (partition.isr_nodes.len(), partition.replica_nodes.len());
    let factor = replicas.saturating_sub(leader.map_or(0, |it| it.adding.len()));
    Some(if leader.is_some_and(|it| it.has_missing_files) {
        ("LOG_FILES_MISSING", Severity::Problem, "Partitions have missing log files on their leader.")
    } else if leader.is_some_and(|it| it.is_corrupt) {
        ("REPLICA_CORRUPT", Severity::Problem, "Partitions have a corrupt log on their leader.")
    } else if leader.is_some_and(|it| it.is_disk_full) {
        (
            "DISK_FULL",
            Severity::Problem,
            "Partitions have no disk space left on their leader, so writes fail.",
        )
    } else if let Some(rejection) = rejection {
        (rejection.code, Severity::Problem, rejection.topic_cause)
    } else if isr < factor {
        ("UNDER_REPLICATED", Severity::Warning, "Partitions have replicas outside the ISR.")
    } else {
        return None;
    })
}
