//! Reassignments: partitions moved to other brokers (KIP-455).
//!
//! A reassignment first makes replicas of all brokers that shall hold the partition or hold it now. Once the new ones are in
//! sync, which their leader tells by AlterPartition, [`super::change`] takes the others away. Another reassignment takes the
//! place of one that is under way.

use std::collections::BTreeSet;

use crate::metadata::{NO_LEADER, Partition, Topic};
use crate::schema::metadata::PartitionChangeRecord;
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicName};

use super::super::command::{ApiError, Reassignment, Reply};
use super::change::{Change, Election, Electorate};
use super::topic_policy::PolicyCheck;
use super::topics::check_manual;
use super::{Decision, Facts};

pub(super) fn alter(
    facts: &Facts<'_>,
    topics: &[(TopicName, Vec<Reassignment>)],
    may_change_factor: bool,
) -> Decision {
    let electorate = Electorate::of(facts);
    let mut records = Vec::new();
    let mut answers = Vec::with_capacity(topics.len());
    let mut seen: BTreeSet<(&str, PartitionIndex)> = BTreeSet::new();
    let mut policy = PolicyCheck::of(facts);
    for (name, wanted) in topics {
        let mut outcomes = Vec::with_capacity(wanted.len());
        for one in wanted {
            let outcome = if seen.insert((name, one.partition)) {
                alter_one(facts, &electorate, name, one, may_change_factor).and_then(|record| {
                    if let Some(target) = &one.replicas
                        && let Some(partition) = facts.image.topics().partition(name, one.partition)
                    {
                        policy.admit_replicas(name, partition, target.len())?;
                    }
                    Ok(record)
                })
            } else {
                Err(ApiError::new(ErrorCode::InvalidRequest, "Duplicate partition."))
            };
            if let Ok(Some(_)) = outcome {
                records.extend(super::balance::on_operator_reassignment(facts.image, name, one.partition));
            }
            let outcome = outcome.map(|record| records.extend(record.map(Into::into)));
            outcomes.push((one.partition, outcome));
        }
        answers.push((name.clone(), outcomes));
    }
    Decision { records, reply: Reply::AlterPartitionReassignments(answers) }
}

pub(super) fn alter_one(
    facts: &Facts<'_>,
    electorate: &Electorate<'_>,
    name: &str,
    wanted: &Reassignment,
    may_change_factor: bool,
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    let index = wanted.partition;
    let unknown = |what: String| ApiError::new(ErrorCode::UnknownTopicOrPartition, what);
    let topic = facts.image.topics().get(name);
    let topic = topic.ok_or_else(|| unknown(format!("Unable to find a topic named {name}.")))?;
    let partition = topic.partition(index);
    let partition = partition.ok_or_else(|| unknown(format!("Unable to find partition {name}:{index}.")))?;
    match &wanted.replicas {
        None => cancel(electorate, topic, index, partition),
        Some(target) => {
            check_manual(facts, target, &partition.replicas, None)?;
            let spans_racks = electorate.racks().check_target(&topic.name, partition, target);
            spans_racks.map_err(|why| ApiError::new(ErrorCode::InvalidReplicaAssignment, why))?;
            if !may_change_factor {
                check_factor(partition, target)?;
            }
            Ok(reassign(electorate, topic, index, partition, target).record())
        }
    }
}

/// That the partition will have as many replicas as it has, or will have after the reassignment that is under way.
fn check_factor(partition: &Partition, target: &[NodeId]) -> Result<(), ApiError> {
    let now = without(&partition.replicas, &partition.removing).len();
    if now == target.len() {
        return Ok(());
    }
    Err(ApiError::new(
        ErrorCode::InvalidReplicationFactor,
        format!("The replication factor is changed from {now} to {}", target.len()),
    ))
}

fn reassign<'a>(
    electorate: &'a Electorate<'a>,
    topic: &'a Topic,
    index: PartitionIndex,
    partition: &'a Partition,
    target: &[NodeId],
) -> Change<'a> {
    let mut change = electorate.change(topic, index, partition);
    let mut removing = without(&partition.replicas, target);
    removing.sort_unstable();
    change.replicas = target.iter().chain(&removing).copied().collect();
    change.removing = removing;
    // Those that were being added before still are, also if they shall go again: to give up is to go back to the others.
    let before_all = without(&partition.replicas, &partition.adding);
    change.adding = without(&change.replicas, &before_all);
    change.adding.sort_unstable();
    change
}

fn cancel(
    electorate: &Electorate<'_>,
    topic: &Topic,
    index: PartitionIndex,
    partition: &Partition,
) -> Result<Option<PartitionChangeRecord>, ApiError> {
    if !partition.is_reassigning() {
        let why = "No partition reassignment is in progress.";
        return Err(ApiError::new(ErrorCode::NoReassignmentInProgress, why));
    }
    // A new replica in the ISR may have led, and may have acknowledged records that the others have yet to fetch.
    if partition.adding.iter().any(|node| partition.isr.contains(node)) {
        let original = without(&partition.replicas, &partition.adding);
        let back = reassign(electorate, topic, index, partition, &original);
        if back.awaits_confirmation() {
            return Ok(back.record());
        }
    }
    let bad = |why: String| Err(ApiError::new(ErrorCode::InvalidReplicaAssignment, why));
    let mut change = electorate.change(topic, index, partition);
    change.election = electorate.election(topic);
    change.replicas = without(&partition.replicas, &partition.adding);
    change.isr = without(&partition.isr, &partition.adding);
    change.removing = Vec::new();
    change.adding = Vec::new();
    let eligible = without(&partition.elr, &partition.adding);
    // Who is eligible lacks nothing, but has to be there where somebody leads: the partition would be without a leader.
    let may_take_over = match partition.leader {
        NO_LEADER => !eligible.is_empty(),
        _leads => eligible.iter().any(|node| electorate.may_lead(partition, *node)),
    };
    if change.isr.is_empty() && !may_take_over {
        // Only new replicas are in sync: going back loses what the old ones lack.
        let Some(first) = change.replicas.first().copied() else {
            return bad("Invalid replica assignment: addingReplicas contains all replicas.".to_owned());
        };
        if change.election != Election::Unclean {
            return bad(format!(
                "Unable to revert partition assignment for {}:{index} because it would require an unclean leader election.",
                topic.name
            ));
        }
        if eligible.is_empty() {
            // This is an unclean election, and is reported as one.
            change.isr = vec![first];
            change.recovering = true;
        }
    }
    Ok(change.record())
}

/// Those of `nodes` that are not in `gone`, in their order.
pub(super) fn without(nodes: &[NodeId], gone: &[NodeId]) -> Vec<NodeId> {
    nodes.iter().copied().filter(|node| !gone.contains(node)).collect()
}

#[cfg(test)]
#[path = "reassign_test.rs"]
mod tests;
