//! Partition reassignments and preferred leader elections.

use std::collections::{BTreeMap, BTreeSet};

use super::balance_plan::{self, Goal, PlanBroker, PlanPartition};
use super::cluster::ClusterNode;
use super::leaders::by_topic;
use super::partition_states::{PartitionStates, node_ids};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::elect_leaders_request::TopicPartitions;
use crate::schema::api::{
    AlterPartitionReassignmentsRequest, ElectLeadersRequest, ListPartitionReassignmentsRequest,
};
use crate::types::{ErrorCode, NodeId, TopicPartition};

/// A controller limits the number of records that one request may write.
const PARTITIONS_PER_REQUEST: usize = 1_000;

/// A change of a partition's replicas.
pub(crate) struct Move {
    pub(crate) partition: TopicPartition,
    pub(crate) from: Vec<NodeId>,
    pub(crate) to: Vec<NodeId>,
}

impl Move {
    /// The brokers that must copy the partition.
    pub(crate) fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

pub(crate) struct OngoingReassignment {
    pub(crate) replicas: Vec<NodeId>,
    pub(crate) adding: Vec<NodeId>,
    pub(crate) removing: Vec<NodeId>,
}

pub(crate) type PartitionErrors = BTreeMap<TopicPartition, KafkaError>;

/// The moves that balance the cluster, or that empty the broker `drained`.
pub(crate) fn plan(
    nodes: &[ClusterNode],
    states: &PartitionStates,
    drained: Option<NodeId>,
) -> Result<Vec<Move>, AdminError> {
    let online: BTreeMap<_, _> =
        nodes.iter().filter(|node| !node.is_fenced).map(|node| (node.id, &node.rack)).collect();
    let ids: BTreeSet<_> = nodes
        .iter()
        .map(|node| node.id)
        .chain(states.values().flat_map(|state| state.replicas.iter().copied()))
        .collect();
    let ids = Vec::from_iter(ids);
    if let Some(id) = drained.filter(|id| !ids.contains(id)) {
        return Err(AdminError::Other(format!(
            "Broker {id} does not exist. List the brokers with `ottla cluster describe`"
        )));
    }
    if let Some(id) = states
        .values()
        .flat_map(|state| &state.replicas)
        .find(|id| !online.contains_key(id) && Some(**id) != drained)
    {
        return Err(AdminError::Other(format!(
            "Broker {id} has replicas but is offline. Start it, or move its replicas with `ottla cluster drain {id}` or `ottla reassign start`"
        )));
    }
    let racks = Vec::from_iter(nodes.iter().map(|node| &node.rack).collect::<BTreeSet<_>>());
    let brokers = ids.iter().map(|id| PlanBroker {
        rack: online.get(id).and_then(|rack| racks.binary_search(rack).ok()).unwrap_or(racks.len()),
        is_eligible: online.contains_key(id) && Some(*id) != drained,
    });
    let topics = Vec::from_iter(states.keys().map(|partition| &partition.topic).collect::<BTreeSet<_>>());
    let partitions = states.iter().map(|(partition, state)| PlanPartition {
        topic: topics.partition_point(|topic| **topic < partition.topic),
        replicas: state.replicas.iter().map(|id| ids.partition_point(|other| other < id)).collect(),
    });
    let goal = if drained.is_some() { Goal::Drain } else { Goal::Balance };
    let planned = balance_plan::plan(&brokers.collect::<Vec<_>>(), &partitions.collect::<Vec<_>>(), goal).map_err(|index| {
        let partition = states.keys().nth(index).map_or_else(String::new, TopicPartition::to_string);
        AdminError::Other(format!(
            "{partition} has more replicas than brokers would remain. Add a broker, or remove a replica with `ottla reassign start`"
        ))
    })?;
    let mut moves = Vec::new();
    for ((partition, state), planned) in states.iter().zip(planned) {
        let to: Vec<_> = planned.replicas.iter().map(|index| ids[*index]).collect();
        if to != state.replicas {
            if state.leader < 0 {
                return Err(AdminError::Other(format!(
                    "{partition} is offline, so it cannot be copied. Start one of its replicas first"
                )));
            }
            moves.push(Move { partition: partition.clone(), from: state.replicas.clone(), to });
        }
    }
    Ok(moves)
}

pub(crate) async fn list(
    client: &AdminClient,
) -> Result<BTreeMap<TopicPartition, OngoingReassignment>, AdminError> {
    let request =
        ListPartitionReassignmentsRequest::default().with_timeout_ms(client.timeout_ms()).with_topics(None);
    let topics = client.retrying(async || {
        let response = client.call(Target::Any, 0..=0, &request).await?;
        KafkaError::check(response.error_code, response.error_message.as_deref())?;
        Ok(response.topics)
    });
    let mut ongoing = BTreeMap::new();
    for topic in topics.await? {
        for it in &topic.partitions {
            let (replicas, adding, removing) =
                (node_ids(&it.replicas), node_ids(&it.adding_replicas), node_ids(&it.removing_replicas));
            ongoing.insert(
                TopicPartition::new(topic.name.as_str(), it.partition_index),
                OngoingReassignment { replicas, adding, removing },
            );
        }
    }
    Ok(ongoing)
}

/// Starts a reassignment for each partition with replicas, and cancels that of each partition without.
pub(crate) async fn alter(
    client: &AdminClient,
    targets: &[(&TopicPartition, Option<&[NodeId]>)],
) -> Result<PartitionErrors, AdminError> {
    let mut errors = PartitionErrors::new();
    for chunk in targets.chunks(PARTITIONS_PER_REQUEST) {
        let items = chunk.iter().map(|&(partition, replicas)| {
            let replicas = replicas.map(|ids| ids.iter().map(|id| (*id).into()).collect());
            (
                partition,
                ReassignablePartition::default()
                    .with_partition_index(partition.partition)
                    .with_replicas(replicas),
            )
        });
        let topics = by_topic(items)
            .map(|(name, items)| ReassignableTopic::default().with_name(name).with_partitions(items));
        let request = AlterPartitionReassignmentsRequest::default()
            .with_timeout_ms(client.timeout_ms())
            .with_topics(topics.collect());
        let topics = client.retrying(async || {
            let response = client.call(Target::Any, 0..=0, &request).await?;
            KafkaError::check(response.error_code, response.error_message.as_deref())?;
            Ok(response.responses)
        });
        for topic in topics.await? {
            for it in &topic.partitions {
                let error = KafkaError::check(it.error_code, it.error_message.as_deref()).err();
                errors.extend(
                    error.map(|error| (TopicPartition::new(topic.name.as_str(), it.partition_index), error)),
                );
            }
        }
    }
    Ok(errors)
}

/// Makes the first replica of each partition its leader.
pub(crate) async fn elect_preferred(
    client: &AdminClient,
    partitions: &[&TopicPartition],
) -> Result<(), AdminError> {
    for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let topics = by_topic(chunk.iter().map(|it| (*it, it.partition)));
        let topics = topics
            .map(|(name, indexes)| TopicPartitions::default().with_topic(name).with_partitions(indexes));
        let request = ElectLeadersRequest::default()
            .with_timeout_ms(client.timeout_ms())
            .with_topic_partitions(Some(topics.collect()));
        let response = client.call(Target::Any, 1..=2, &request).await?;
        KafkaError::check(response.error_code, None)?;
        for topic in &response.replica_election_results {
            for it in topic
                .partition_result
                .iter()
                .filter(|it| it.error_code != ErrorCode::ElectionNotNeeded.code())
            {
                KafkaError::check(
                    it.error_code,
                    Some(&format!(
                        "Preferred leader election for {}-{}",
                        topic.topic.as_str(),
                        it.partition_id
                    )),
                )?;
            }
        }
    }
    Ok(())
}
