//! Partition reassignments.

use std::collections::{BTreeMap, BTreeSet};

use super::balance_plan::{self, Goal, Placement, PlanBroker, PlanPartition};
use super::cluster::ClusterNode;
use super::leaders::by_topic;
use super::partition_states::{PartitionStates, node_ids};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::{AlterPartitionReassignmentsRequest, ListPartitionReassignmentsRequest};
use crate::types::{CollectBTree, NodeId, TopicPartition};

/// A controller limits the number of records that one request may write.
pub(super) const PARTITIONS_PER_REQUEST: usize = 1_000;

/// A change of a partition's replicas.
pub struct Move {
    pub partition: TopicPartition,
    pub from: Vec<NodeId>,
    pub to: Vec<NodeId>,
}

impl Move {
    /// The brokers that must copy the partition.
    pub fn adding(&self) -> impl Iterator<Item = NodeId> {
        self.to.iter().copied().filter(|broker| !self.from.contains(broker))
    }
}

pub struct OngoingReassignment {
    pub replicas: Vec<NodeId>,
    pub adding: Vec<NodeId>,
    pub removing: Vec<NodeId>,
}

impl OngoingReassignment {
    pub fn to_move(&self, partition: &TopicPartition) -> Move {
        let [from, to] = [&self.adding, &self.removing].map(|omitted| {
            self.replicas.iter().copied().filter(|id| !omitted.contains(id)).collect::<Vec<_>>()
        });
        Move { partition: partition.clone(), from, to }
    }
}

/// What a plan needs to know about the log directories.
#[derive(Default)]
pub struct ClusterStorage {
    /// The local size of each partition's largest replica.
    pub sizes: BTreeMap<TopicPartition, u64>,
    /// The brokers that have no directory for new replicas.
    pub cordoned: BTreeSet<NodeId>,
}

impl ClusterStorage {
    /// The bytes that the new replicas of `moves` need.
    pub fn bytes_to_copy(&self, moves: &[Move]) -> u64 {
        let copies = moves.iter().flat_map(|it| it.adding().map(move |_| &it.partition));
        copies.filter_map(|partition| self.sizes.get(partition)).copied().fold(0, u64::saturating_add)
    }
}

pub type PartitionErrors = BTreeMap<TopicPartition, KafkaError>;

/// The moves that balance the cluster, or that empty the broker `drained`.
pub fn plan(
    nodes: &[ClusterNode],
    states: &PartitionStates,
    storage: &ClusterStorage,
    drained: Option<NodeId>,
) -> Result<Vec<Move>, AdminError> {
    let online: BTreeSet<NodeId> =
        nodes.iter().filter(|node| !node.is_fenced).map(|node| node.id).collect_btree();
    if let Some(id) = drained.filter(|id| !known_brokers(nodes, states).contains(id)) {
        return Err(AdminError::Other(format!(
            "Broker {id} does not exist. List the brokers with `ottla cluster describe`"
        )));
    }
    if let Some(id) = states
        .values()
        .flat_map(|state| &state.replicas)
        .find(|id| !online.contains(*id) && Some(**id) != drained)
    {
        return Err(AdminError::Other(format!(
            "Broker {id} has replicas but is offline. Start it, or move its replicas with `ottla cluster drain {id}` or `ottla reassign start`"
        )));
    }
    let mut moves = assign(nodes, states, storage, drained)?;
    moves.retain(|it| it.from != it.to);
    if let Some(it) = moves.iter().find(|it| states[&it.partition].leader < 0) {
        return Err(AdminError::Other(format!(
            "{} is offline, so it cannot be copied. Start one of its replicas first",
            it.partition
        )));
    }
    Ok(moves)
}

/// The brokers that are in `nodes` or have a replica, in order.
fn known_brokers(nodes: &[ClusterNode], states: &PartitionStates) -> Vec<NodeId> {
    let replicas = states.values().flat_map(|state| state.replicas.iter().copied());
    Vec::from_iter(nodes.iter().map(|node| node.id).chain(replicas).collect_btree::<BTreeSet<_>>())
}

/// Assigns every partition of `states` to the online `nodes`. Without `drained`, it also balances them.
pub fn assign(
    nodes: &[ClusterNode],
    states: &PartitionStates,
    storage: &ClusterStorage,
    drained: Option<NodeId>,
) -> Result<Vec<Move>, AdminError> {
    let online: BTreeMap<_, _> =
        nodes.iter().filter(|node| !node.is_fenced).map(|node| (node.id, &node.rack)).collect_btree();
    let ids = known_brokers(nodes, states);
    let racks = Vec::from_iter(nodes.iter().map(|node| &node.rack).collect_btree::<BTreeSet<_>>());
    let brokers = ids.iter().map(|id| PlanBroker {
        rack: online.get(id).and_then(|rack| racks.binary_search(rack).ok()).unwrap_or(racks.len()),
        placement: if !online.contains_key(id) || Some(*id) == drained {
            Placement::Drained
        } else if storage.cordoned.contains(id) {
            Placement::Cordoned
        } else {
            Placement::Open
        },
    });
    let partitions = states.iter().map(|(partition, state)| PlanPartition {
        bytes: storage.sizes.get(partition).copied().unwrap_or(0),
        replicas: state.replicas.iter().map(|id| ids.partition_point(|other| other < id)).collect(),
    });
    let goal = if drained.is_some() { Goal::Drain } else { Goal::Balance };
    let planned = balance_plan::plan(&brokers.collect::<Vec<_>>(), &partitions.collect::<Vec<_>>(), goal).map_err(|index| {
        let partition = states.keys().nth(index).map_or_else(String::new, TopicPartition::to_string);
        AdminError::Other(format!(
            "{partition} has more replicas than brokers would remain. Add or uncordon a broker, or remove a replica with `ottla reassign start`"
        ))
    })?;
    let moves = states.iter().zip(planned).map(|((partition, state), planned)| Move {
        partition: partition.clone(),
        from: state.replicas.clone(),
        to: planned.replicas.iter().map(|index| ids[*index]).collect(),
    });
    Ok(moves.collect())
}

pub async fn list(client: &AdminClient) -> Result<BTreeMap<TopicPartition, OngoingReassignment>, AdminError> {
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
pub async fn alter(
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
