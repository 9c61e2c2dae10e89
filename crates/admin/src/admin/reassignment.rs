//! Partition reassignments, and their plans for a cluster that does not plan by itself.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::ClusterNode;
use super::leaders::by_topic;
use super::partition_states::{PartitionStates, node_ids};
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::balance_plan::{self, DiskLimits, Placement, PlanBroker, PlanPartition, Scope};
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

/// What a plan is for.
#[derive(Clone, Copy)]
pub enum PlanGoal<'a> {
    Balance,
    /// Empties these brokers.
    Drain(&'a [NodeId]),
    /// Gives each partition of these topics so many replicas.
    ReplicationFactor(&'a BTreeSet<String>, usize),
}

impl<'a> PlanGoal<'a> {
    pub fn drained(self) -> &'a [NodeId] {
        if let PlanGoal::Drain(brokers) = self { brokers } else { &[] }
    }
}

/// The moves that reach `goal`.
pub fn plan(
    nodes: &[ClusterNode],
    states: &PartitionStates,
    storage: &ClusterStorage,
    goal: PlanGoal<'_>,
) -> Result<Vec<Move>, AdminError> {
    let known = known_brokers(nodes, states);
    if let Some(id) = goal.drained().iter().find(|id| !known.contains(id)) {
        return Err(AdminError::Other(format!(
            "Broker {id} does not exist. List the brokers with `ottla cluster describe`"
        )));
    }
    let offline = Vec::from_iter(known_brokers(&[], states).into_iter().filter(|id| !is_online(nodes, *id)));
    // A drain may be urgent, and a lower replication factor removes the replicas of an offline broker.
    if let (PlanGoal::Balance, Some(id)) = (goal, offline.first()) {
        let all = offline.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        return Err(AdminError::Other(format!(
            "Broker {id} has replicas but is offline. Start the offline brokers, or move their replicas with `ottla cluster drain {all}`"
        )));
    }
    let mut moves = assign(nodes, states, storage, goal)?;
    moves.retain(|it| it.from != it.to);
    if let Some(it) = moves.iter().find(|it| states[&it.partition].leader < 0) {
        return Err(AdminError::Other(format!(
            "{} is offline, so it cannot be copied. Start one of its replicas first",
            it.partition
        )));
    }
    Ok(moves)
}

fn is_online(nodes: &[ClusterNode], id: NodeId) -> bool {
    nodes.iter().any(|node| node.id == id && !node.is_fenced)
}

/// The brokers that are in `nodes` or have a replica, in order.
pub fn known_brokers(nodes: &[ClusterNode], states: &PartitionStates) -> Vec<NodeId> {
    let replicas = states.values().flat_map(|state| state.replicas.iter().copied());
    Vec::from_iter(nodes.iter().map(|node| node.id).chain(replicas).collect_btree::<BTreeSet<_>>())
}

/// Assigns every partition of `states`. Only online `nodes` get new replicas, and a balance also empties all other brokers.
pub fn assign(
    nodes: &[ClusterNode],
    states: &PartitionStates,
    storage: &ClusterStorage,
    goal: PlanGoal<'_>,
) -> Result<Vec<Move>, AdminError> {
    let (ids, is_balance) = (known_brokers(nodes, states), matches!(goal, PlanGoal::Balance));
    let racks = Vec::from_iter(nodes.iter().map(|node| &node.rack).collect_btree::<BTreeSet<_>>());
    let online = Vec::from_iter(ids.iter().map(|id| is_online(nodes, *id)));
    let brokers = ids.iter().zip(&online).map(|(id, &is_online)| {
        let node = nodes.iter().find(|node| node.id == *id);
        PlanBroker {
            rack: node.and_then(|node| racks.binary_search(&&node.rack).ok()).unwrap_or(racks.len()),
            placement: if (!is_online && is_balance) || goal.drained().contains(id) {
                Placement::Drained
            } else if !is_online || storage.cordoned.contains(id) {
                Placement::Cordoned
            } else {
                Placement::Open
            },
            dirs: Vec::new(),
        }
    });
    let (mut topic, mut last_name) = (0, None);
    let partitions = states.iter().map(|(partition, state)| {
        topic += usize::from(last_name.replace(&partition.topic) != Some(&partition.topic));
        let replicas = state.replicas.iter().map(|id| ids.partition_point(|other| other < id));
        PlanPartition {
            topic,
            replication_factor: match goal {
                PlanGoal::ReplicationFactor(topics, factor) if topics.contains(&*partition.topic) => factor,
                _ => state.replicas.len(),
            },
            bytes: storage.sizes.get(partition).copied().unwrap_or(0),
            lagging: replicas.clone().filter(|it| !online[*it] || !state.isr.contains(&ids[*it])).collect(),
            replicas: replicas.collect(),
            ..PlanPartition::default()
        }
    });
    let (brokers, partitions): (Vec<_>, Vec<_>) = (brokers.collect(), partitions.collect());
    let scope = if is_balance { Scope::Balance } else { Scope::Place };
    let plan = balance_plan::plan(&brokers, &partitions, scope, DiskLimits::new(100, std::iter::empty()));
    if let Some(partition) = plan.unplaced.first().and_then(|(index, _)| states.keys().nth(*index)) {
        return Err(AdminError::Other(match goal {
            PlanGoal::ReplicationFactor(_, factor) => format!(
                "Too few brokers can take {factor} replicas of {partition}. Add, start or uncordon a broker"
            ),
            _ => format!(
                "{partition} has more replicas than brokers would remain. Add, start or uncordon a broker, or remove a replica with \
                 `ottla topics alter --replication-factor`"
            ),
        }));
    }
    let mut moves = Vec::from_iter(states.iter().map(|(partition, state)| Move {
        partition: partition.clone(),
        from: state.replicas.clone(),
        to: state.replicas.clone(),
    }));
    for planned in plan.moves {
        moves[planned.partition].to = planned.to.iter().map(|index| ids[*index]).collect();
    }
    Ok(moves)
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
