//! Why a partition rejects acks=all writes (pure). The explanations of partitions, topics, groups and transactions share this judgement.

use super::probe::Settings;
use crate::metadata::topics::effective_min_isr;
use crate::schema::messages::describe_partition_activity::ReplicaActivity;
use crate::types::NodeId;

pub(super) const MIN_ISR: &str = "min.insync.replicas";
/// The topic settings that decide, for the evidence.
pub(super) const SETTINGS: &[&str] = &[MIN_ISR];

pub(super) struct WriteFacts<'a> {
    pub(super) name: &'a str,
    pub(super) has_leader: bool,
    pub(super) isr: &'a [NodeId],
    pub(super) replica_count: usize,
    /// The leader's own report. Without one, the metadata and the topic's settings decide.
    pub(super) leader: Option<&'a ReplicaActivity>,
    pub(super) settings: &'a Settings,
}

pub(super) struct WriteRejection {
    pub(super) code: &'static str,
    /// A sentence about this partition.
    pub(super) cause: String,
    /// A sentence about all partitions of a topic that have this code.
    pub(super) topic_cause: &'static str,
    /// What the operator has to achieve.
    pub(super) remedy: &'static str,
    /// The name of a page in docs/runbooks.
    pub(super) runbook: &'static str,
}

/// The state of the partition's replication that fails acks=all writes. Faults of a disk or a log are not covered.
pub(super) fn write_rejection(facts: &WriteFacts<'_>) -> Option<WriteRejection> {
    let WriteFacts { name, isr, .. } = facts;
    if !facts.has_leader {
        return Some(WriteRejection {
            code: "NO_LEADER",
            cause: format!("{name} has no leader."),
            topic_cause: "Partitions have no leader, so reads and writes fail.",
            remedy: "Bring back a replica that may lead.",
            runbook: "partition-offline",
        });
    }
    if facts.leader.is_some_and(|it| it.lacks_racks) {
        return Some(WriteRejection {
            code: "UNDER_MIN_RACKS",
            cause: format!(
                "The ISR of {name} is in fewer racks than min.insync.racks: acks=all writes fail with NOT_ENOUGH_REPLICAS, and the high \
                 watermark does not advance."
            ),
            topic_cause: "Partitions have an ISR in fewer racks than min.insync.racks, so acks=all writes fail.",
            remedy: "Bring a replica of another rack into the ISR, or move one there with `ottla cluster balance`.",
            runbook: "under-min-racks",
        });
    }
    let configured = facts.settings.number(MIN_ISR).and_then(|it| it.try_into().ok());
    let is_too_small = configured.is_some_and(|min| isr.len() < effective_min_isr(min, facts.replica_count));
    facts.leader.map_or(is_too_small, |it| it.is_under_min_isr).then(|| WriteRejection {
        code: "UNDER_MIN_ISR",
        cause: format!(
            "The ISR of {name} has a size of {}, below {MIN_ISR}: acks=all writes fail with NOT_ENOUGH_REPLICAS, and the high \
             watermark does not advance.",
            isr.len()
        ),
        topic_cause: "Partitions have an ISR below min.insync.replicas, so acks=all writes fail.",
        remedy: "Bring a replica back into the ISR.",
        runbook: "under-replicated",
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_leader_decides_and_otherwise_the_settings() {
        let settings = &Settings([(MIN_ISR.to_owned(), "3".to_owned())].into());
        let code = |has_leader, isr, is_under_min_isr: Option<bool>| {
            let report = is_under_min_isr
                .map(|is_under_min_isr| ReplicaActivity { is_under_min_isr, ..Default::default() });
            let facts = WriteFacts {
                name: "t-0",
                has_leader,
                isr,
                replica_count: 2,
                leader: report.as_ref(),
                settings,
            };
            write_rejection(&facts).map(|it| it.code)
        };
        assert_eq!(code(false, &[], None), Some("NO_LEADER"));
        assert_eq!(code(true, &[1], None), Some("UNDER_MIN_ISR"));
        assert_eq!(code(true, &[1, 2], None), None, "the minimum is capped at the replication factor");
        assert_eq!(code(true, &[1], Some(false)), None);
        assert_eq!(code(true, &[1, 2], Some(true)), Some("UNDER_MIN_ISR"));
    }
}
