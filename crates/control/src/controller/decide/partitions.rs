//! Partitions: added to topics, and their in-sync replicas changed by leaders.

use crate::config::topic_policy::TopicShape;
use crate::metadata::topics::LEAVES_INTACT;
use crate::metadata::{ConfigResource, NO_LEADER, Partition};
use crate::schema::metadata::{MetadataRecord, PartitionChangeRecord};
use crate::schema::mirror::TopicState;
use crate::schema::restore::being_restored;
use crate::types::{BrokerEpoch, ErrorCode, NodeId, PartitionIndex, Rng, TopicId};

use super::super::command::{ApiError, IsrChange, NewPartitions, PartitionState, Reply};
use super::change::Electorate;
use super::reassign::without;
use super::topic_policy::PolicyCheck;
use super::topics::{active, check_manual, new_partition};
use super::{Decision, Facts, RECORDS_PER_COMMAND_MAX, internal_topics};

pub(super) fn create(
    facts: &Facts<'_>,
    topics: &[NewPartitions],
    validate_only: bool,
    rng: &mut Rng,
) -> Result<Decision, ApiError> {
    // Before any memory is spent on it.
    let additional = |wanted: &NewPartitions| {
        let have = facts.image.topics().get(&wanted.topic)?.partitions.len();
        usize::try_from(wanted.count).ok()?.checked_sub(have)
    };
    if topics.iter().filter_map(additional).sum::<usize>() > RECORDS_PER_COMMAND_MAX {
        let message = "Excessively large number of additional partitions per request.";
        return Err(ApiError::new(ErrorCode::PolicyViolation, message));
    }
    let mut records = Vec::new();
    let mut answers = Vec::with_capacity(topics.len());
    let mut policy = PolicyCheck::of(facts);
    for wanted in topics {
        let result = check_not_mirrored(facts, &wanted.topic)
            .and_then(|()| create_for(facts, wanted, rng))
            .and_then(|mut new_records| {
                let present = facts.image.topics().get(&wanted.topic).map(|it| it.partitions.len());
                let [before, after] = [present, usize::try_from(wanted.count).ok()]
                    .map(|partitions| TopicShape { partitions, ..TopicShape::named(&wanted.topic) });
                policy.admit(Some(&before), &after)?;
                records.append(&mut new_records);
                Ok(())
            });
        answers.push((wanted.topic.clone(), result));
    }
    if validate_only {
        records.clear();
    }
    Ok(Decision { records, reply: Reply::CreatePartitions(answers) })
}

/// A partition that the source lacks would have nothing to copy, and would change the partition of keys.
fn check_not_mirrored(facts: &Facts<'_>, name: &str) -> Result<(), ApiError> {
    let entry = facts.image.copied_topic(facts.image.topics().id_of(name));
    let Some(entry) = entry.filter(|entry| entry.state != TopicState::Stopped) else { return Ok(()) };
    if entry.restore.is_some() {
        return Err(ApiError::new(ErrorCode::PolicyViolation, being_restored(name)));
    }
    let message = format!(
        "Topic '{name}' belongs to mirror '{}'. Add the partitions in the source cluster.",
        entry.mirror
    );
    Err(ApiError::new(ErrorCode::PolicyViolation, message))
}

pub(super) fn create_for(
    facts: &Facts<'_>,
    wanted: &NewPartitions,
    rng: &mut Rng,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let topic = facts.image.topics().get(&wanted.topic).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    let have = topic.partitions.len() as i32;
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidPartitions, message));
    if wanted.count == have {
        return invalid(format!("Topic already has {have} partition(s)."));
    }
    if wanted.count < have {
        return invalid(format!(
            "The topic {} currently has {have} partition(s); {} would not be an increase.",
            wanted.topic, wanted.count
        ));
    }
    internal_topics::check_new_partitions(facts, &topic.name)?;
    let additional = (wanted.count - have) as usize;
    // While the first moves it has more replicas than it will have.
    let first = topic.partition(0);
    let replication_factor = first.map_or(1, |first| without(&first.replicas, &first.removing).len());
    let bad = |message: String| ApiError::new(ErrorCode::InvalidReplicaAssignment, message);
    let assignments = match &wanted.assignments {
        Some(assignments) => {
            if assignments.len() != additional {
                return Err(bad(format!(
                    "Attempted to add {additional} additional partition(s), but only {} assignment(s) were specified.",
                    assignments.len()
                )));
            }
            for replicas in assignments {
                check_manual(facts, replicas, &[], Some(replication_factor))?;
            }
            assignments.clone()
        }
        None => {
            let settings = facts.image.configs().props(&ConfigResource::topic(topic.name.clone()));
            facts
                .place(&settings, topic.partitions.iter(), additional, replication_factor as i16, rng)
                .map_err(|why| ApiError::new(ErrorCode::InvalidReplicationFactor, why))?
        }
    };
    let mut records = Vec::with_capacity(additional);
    for (index, replicas) in (have..).zip(assignments) {
        let isr = active(facts, &replicas);
        if isr.is_empty() && wanted.assignments.is_some() {
            return Err(bad(format!(
                "All brokers specified in the manual partition assignment for partition {index} are fenced or in \
                 controlled shutdown."
            )));
        }
        if isr.is_empty() {
            return Err(ApiError::new(
                ErrorCode::InvalidReplicationFactor,
                format!(
                    "Unable to replicate the partition {replication_factor} time(s): All brokers are currently fenced \
                     or in controlled shutdown."
                ),
            ));
        }
        records.push(new_partition(facts, topic.id.0, index, replicas, isr));
    }
    Ok(records)
}

pub(super) fn alter(
    facts: &Facts<'_>,
    broker: NodeId,
    epoch: BrokerEpoch,
    changes: &[IsrChange],
) -> Result<Decision, ApiError> {
    facts.broker_in_epoch(broker, epoch)?;
    let electorate = Electorate::of(facts);
    let mut records = Vec::new();
    let mut answers: Vec<(TopicId, PartitionIndex, Result<PartitionState, ErrorCode>)> = Vec::new();
    for change in changes {
        let answer = alter_one(facts, &electorate, broker, change).and_then(|(state, record)| {
            records.extend(record.map(MetadataRecord::from));
            // The end of a reassignment may take the leadership from the one who asks. It is done then, and yet an error,
            // which tells the old leader to wait for the metadata.
            if state.leader == broker { Ok(state) } else { Err(ErrorCode::NewLeaderElected) }
        });
        answers.push((change.topic, change.partition, answer));
    }
    Ok(Decision { records, reply: Reply::AlterPartition(answers) })
}

/// True if all that a replica wants is to leave the in-sync set, which others are in: its records are damaged. Brokers of Kafka
/// never ask for it.
fn takes_itself_out(broker: NodeId, wanted: &[NodeId], partition: &Partition) -> bool {
    let is_other = |node: &NodeId| *node != broker && partition.isr.contains(node);
    !wanted.is_empty()
        && partition.isr.contains(&broker)
        && wanted.len() + 1 == partition.isr.len()
        && wanted.iter().all(is_other)
}

/// The partition after the change, and the record that makes it; `None` if it is so already.
fn alter_one(
    facts: &Facts<'_>,
    electorate: &Electorate<'_>,
    broker: NodeId,
    change: &IsrChange,
) -> Result<(PartitionState, Option<PartitionChangeRecord>), ErrorCode> {
    let topic = facts.image.topics().get_by_id(change.topic).ok_or(ErrorCode::UnknownTopicId)?;
    let partition = topic.partition(change.partition).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    // A leader that knows more than this controller has heard from a newer one.
    if change.leader_epoch > partition.leader_epoch || change.partition_epoch > partition.partition_epoch {
        return Err(ErrorCode::NotController);
    }
    if change.leader_epoch < partition.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    let isr: Vec<NodeId> = change.isr.iter().map(|(id, _)| *id).collect();
    let leaves = takes_itself_out(broker, &isr, partition);
    if broker != partition.leader && !leaves {
        return Err(ErrorCode::InvalidRequest);
    }
    if change.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    let mut distinct = isr.clone();
    distinct.sort_unstable();
    distinct.dedup();
    let valid = distinct.len() == isr.len() && isr.iter().all(|id| partition.is_on(*id));
    if !valid || !(leaves || isr.contains(&partition.leader)) {
        return Err(ErrorCode::InvalidRequest);
    }
    if change.recovering && (isr.len() > 1 || !partition.recovering) {
        return Err(ErrorCode::InvalidRequest);
    }
    let is_intact = leaves && change.isr.iter().all(|(_, epoch)| *epoch == LEAVES_INTACT);
    let eligible = change.isr.iter().all(|(id, epoch)| {
        facts.image.is_active(*id)
            && facts.image.brokers().get(*id).is_some_and(|b| is_intact || *epoch == -1 || b.epoch == *epoch)
            // Or it would be in sync, and yet not able to lead.
            && partition.directory_of(*id).is_some_and(|dir| electorate.is_online(*id, dir))
    });
    // A leader must not waive `min.insync.racks` by itself. A replica whose records are at risk leaves even if writes stop then.
    if !eligible || ((!leaves || is_intact) && !electorate.keeps_racks(topic, partition, &isr)) {
        return Err(ErrorCode::IneligibleReplica);
    }
    let mut after = electorate.change(topic, change.partition, partition);
    let is_unchanged = isr.len() == partition.isr.len() && isr.iter().all(|id| partition.isr.contains(id));
    after.is_confirmed = is_unchanged && !partition.recovering && !partition.removing.contains(&broker);
    after.isr = isr;
    if leaves {
        // A replica with a faulty disk is not eligible either.
        after.untrusted = (!is_intact).then_some(broker);
    } else {
        after.recovering = change.recovering;
    }
    after.election = electorate.election(topic);
    let record = after.record();
    if leaves && record.as_ref().is_some_and(|record| record.leader == NO_LEADER) {
        // Better one who has lost some of it than nobody.
        return Err(ErrorCode::IneligibleReplica);
    }
    let now = match &record {
        Some(record) => partition.after(record).map_err(|_impossible| ErrorCode::UnknownServerError)?,
        None => Partition::clone(partition),
    };
    let state = PartitionState {
        leader: now.leader,
        leader_epoch: now.leader_epoch,
        partition_epoch: now.partition_epoch,
        isr: now.isr.to_vec(),
        recovering: now.recovering,
    };
    Ok((state, record))
}
