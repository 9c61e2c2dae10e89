//! What a heartbeat must say (KIP-1071), and what it says of tasks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::command::StreamsHeartbeat;
use super::live::Offsets;
use super::member::Current;
use super::record::Topology;
use super::tasks::{Assignment, Role, TaskId};
use super::topics::Topics;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::modern::{JOIN_EPOCH, LEAVE_EPOCH, LEAVE_STATIC_EPOCH};
use crate::coordinator::shard::TEXT_BYTES_MAX;
use crate::schema::groups::Subtopology;
use crate::types::{CollectBTree, ErrorCode};

/// The most parts that a topology may have: subtopologies, their topics, their copartition groups and the topics of these. Other
/// groups wait while a topology is looked at, for a time that grows with the square. The largest applications have some hundreds.
const TOPOLOGY_PARTS_MAX: usize = 10_000;

/// What a heartbeat says of offsets; `None` has not changed.
pub(super) struct SaidOffsets {
    has: Option<BTreeMap<TaskId, i64>>,
    ends: Option<BTreeMap<TaskId, i64>>,
}

impl SaidOffsets {
    /// What is known then, if anything is new.
    /// What is said of tasks that there are not is not kept.
    pub(super) fn applied(self, before: Option<&Offsets>, topics: &Topics) -> Option<Offsets> {
        if self.has.is_none() && self.ends.is_none() {
            return None;
        }
        let before = before.cloned().unwrap_or_default();
        let mut offsets =
            Offsets { has: self.has.unwrap_or(before.has), ends: self.ends.unwrap_or(before.ends) };
        offsets.has.retain(|task, _| topics.have(task));
        offsets.ends.retain(|task, _| topics.have(task));
        Some(offsets)
    }
}

/// How far the member's tasks have come.
pub(super) fn offsets(beat: &StreamsHeartbeat) -> Result<SaidOffsets, Refusal> {
    let each_once = |said: &Option<Vec<(TaskId, i64)>>| -> Result<_, Refusal> {
        let Some(said) = said else { return Ok(None) };
        let mut offsets = BTreeMap::new();
        for (task, offset) in said {
            if offsets.insert(task.clone(), *offset).is_some() {
                let (subtopology, partition) = task;
                return invalid(format!(
                    "Task offsets contain a duplicate entry for subtopology {subtopology} and partition {partition}."
                ));
            }
        }
        Ok(Some(offsets))
    };
    Ok(SaidOffsets { has: each_once(&beat.offsets)?, ends: each_once(&beat.end_offsets)? })
}

fn invalid<T>(why: impl Into<Box<str>>) -> Result<T, Refusal> {
    Err(Refusal::new(ErrorCode::InvalidRequest, why))
}

/// Refuses what makes no sense. Gives the tasks that the member has, if it says.
pub(super) fn check(beat: &StreamsHeartbeat) -> Result<Option<Assignment>, Refusal> {
    let is_blank = |text: &Arc<str>| text.trim().is_empty();
    let texts = [
        (Some(&beat.member), "MemberId can't be empty."),
        (Some(&beat.group), "GroupId can't be empty."),
        (beat.instance_id.as_ref(), "InstanceId can't be empty."),
        (beat.rack_id.as_ref(), "RackId can't be empty."),
    ];
    if let Some((_, why)) = texts.into_iter().find(|(text, _)| text.is_some_and(is_blank)) {
        return invalid(why);
    }
    if beat.group.len().max(beat.member.len()) > TEXT_BYTES_MAX {
        return invalid("A name is too long.");
    }
    match beat.epoch {
        JOIN_EPOCH => {
            if beat.rebalance_timeout_ms == -1 {
                return invalid("RebalanceTimeoutMs must be provided in first request.");
            }
            let has_any = |role| beat.owned[role as usize].as_ref().is_some_and(|owned| !owned.is_empty());
            if let Some(role) = Role::ALL.into_iter().find(|&role| has_any(role)) {
                return invalid(format!("{role:?}Tasks must be empty when (re-)joining."));
            }
            let Some(topology) = &beat.topology else {
                return invalid("Topology must be non-null when (re-)joining.");
            };
            check_topology(topology)?;
        }
        LEAVE_STATIC_EPOCH if beat.instance_id.is_none() => return invalid("InstanceId can't be null."),
        LEAVE_STATIC_EPOCH | LEAVE_EPOCH | 1.. => {}
        epoch => return invalid(format!("MemberEpoch is {epoch}, but must be greater than or equal to -2.")),
    }
    if beat.epoch != JOIN_EPOCH && beat.topology.is_some() {
        return invalid("Topology can only be provided when (re-)joining.");
    }
    match &beat.owned {
        [None, None, None] => Ok(None),
        [Some(active), Some(standby), Some(warmup)] => {
            let [active, standby, warmup] =
                [active, standby, warmup].map(|of| of.iter().cloned().collect_btree());
            Ok(Some(Assignment { active, standby, warmup }))
        }
        _ => invalid("If one task-type is non-null, all must be non-null."),
    }
}

fn check_topology(topology: &Topology) -> Result<(), Refusal> {
    let wrong = |why: String| Err(Refusal::new(ErrorCode::StreamsInvalidTopology, why));
    if topology.epoch < 0 {
        return wrong("Topology epoch must be non-negative.".to_owned());
    }
    let parts: usize = topology.subtopologies.iter().map(parts).sum();
    if parts > TOPOLOGY_PARTS_MAX {
        return wrong(format!("The topology has {parts} parts; at most {TOPOLOGY_PARTS_MAX} are possible."));
    }
    let mut seen = BTreeSet::new();
    for subtopology in &topology.subtopologies {
        let id = &subtopology.subtopology_id;
        if !subtopology.source_topic_regex.is_empty() {
            return invalid("Regular expressions for source topics are not supported yet.");
        }
        if !seen.insert(id) {
            return wrong(format!("Subtopology {id} is there twice."));
        }
        if let Some(topic) = subtopology.state_changelog_topics.iter().find(|topic| topic.partitions != 0) {
            return wrong(format!(
                "Changelog topic {} must have an undefined partition count, but it is set to {}.",
                topic.name, topic.partitions
            ));
        }
        if let Some(topic) = subtopology.repartition_source_topics.iter().find(|topic| topic.partitions < 0) {
            return wrong(format!("Repartition topic {} has {} partitions.", topic.name, topic.partitions));
        }
    }
    Ok(())
}

/// What counts towards [`TOPOLOGY_PARTS_MAX`].
fn parts(of: &Subtopology) -> usize {
    let topics = of.source_topics.len()
        + of.repartition_source_topics.len()
        + of.repartition_sink_topics.len()
        + of.state_changelog_topics.len();
    let groups = of.copartition_groups.iter();
    let together = groups.map(|of| 1 + of.source_topics.len() + of.repartition_source_topics.len());
    1 + topics + together.sum::<usize>()
}

/// A member says only tasks that there are, or that it was given while there were more.
pub(super) fn check_tasks(owned: &Assignment, given: &Current, topics: &Topics) -> Result<(), Refusal> {
    let was_given =
        |task: &TaskId| [&given.assigned, &given.revoking].iter().any(|of| of.role(task).is_some());
    let wrong = owned.iter().map(|(task, _)| task).find(|task| !topics.have(task) && !was_given(task));
    let Some((subtopology, partition)) = wrong else { return Ok(()) };
    match topics.subtopologies.get(subtopology) {
        None => invalid(format!("Subtopology {subtopology} does not exist in the topology.")),
        Some(size) => invalid(format!(
            "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this subtopology: {}",
            size.tasks
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topologies_that_would_take_long_are_refused() {
        // Each reads what the one after it writes.
        let chain = |length: usize| {
            let of = |at: usize| Subtopology {
                subtopology_id: at.to_string(),
                source_topics: vec![(at + 1).to_string()],
                repartition_sink_topics: vec![at.to_string()],
                ..Subtopology::default()
            };
            Topology { epoch: 0, subtopologies: (0..length).map(of).collect() }
        };
        assert_eq!(check_topology(&chain(TOPOLOGY_PARTS_MAX / 3)), Ok(()));
        let refused = check_topology(&chain(TOPOLOGY_PARTS_MAX)).map_err(|refusal| refusal.error);
        assert_eq!(refused, Err(ErrorCode::StreamsInvalidTopology));
    }
}
