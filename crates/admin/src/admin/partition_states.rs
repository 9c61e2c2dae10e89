//! The replicas, ISR and log sizes of all partitions.

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::items::{Partition, TopicPartitions};
use super::topics::Topic;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::describe_log_dirs_request::DescribableLogDirTopic;
use crate::schema::api::describe_log_dirs_response::DescribeLogDirsResult;
use crate::schema::api::{BrokerId, DescribeLogDirsRequest};
use crate::schema::text;
use crate::types::{NodeId, TopicPartition};

pub struct PartitionState {
    /// -1 if the partition is offline.
    pub leader: NodeId,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
}

pub(crate) type PartitionStates = BTreeMap<TopicPartition, PartitionState>;

pub(super) fn node_ids(brokers: &[BrokerId]) -> Vec<NodeId> {
    brokers.iter().map(|broker| broker.0).collect()
}

pub async fn partition_states(client: &AdminClient) -> Result<PartitionStates, AdminError> {
    let mut states = PartitionStates::new();
    for topic in client.metadata(None).await?.topics {
        let Some(name) = &topic.name else { continue };
        for it in &topic.partitions {
            let state = PartitionState {
                leader: it.leader_id.0,
                replicas: node_ids(&it.replica_nodes),
                isr: node_ids(&it.isr_nodes),
            };
            states.insert(TopicPartition::new(name.as_str(), it.partition_index), state);
        }
    }
    Ok(states)
}

/// The log directories of `broker`, with the sizes of their partitions if `with_partitions` is set.
pub async fn log_dirs(
    client: &AdminClient,
    broker: NodeId,
    with_partitions: bool,
) -> Result<Vec<DescribeLogDirsResult>, AdminError> {
    let request = DescribeLogDirsRequest { topics: (!with_partitions).then(Vec::new) };
    let response = client.call(Target::Broker(broker), 1..=5, &request).await?;
    KafkaError::check(response.error_code, None)?;
    Ok(response.results)
}

/// The size of every replica on `brokers`. Sizes serve only as estimates, so a broker that fails is left out.
pub async fn replica_sizes(
    client: &AdminClient,
    brokers: Vec<NodeId>,
) -> BTreeMap<(TopicPartition, NodeId), u64> {
    let mut sizes = BTreeMap::new();
    for broker in brokers {
        for topic in log_dirs(client, broker, true).await.iter().flatten().flat_map(|dir| &dir.topics) {
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                sizes.insert(
                    (TopicPartition::new(topic.name.as_str(), it.partition_index), broker),
                    it.partition_size.max(0) as u64,
                );
            }
        }
    }
    sizes
}

/// The local size of each partition of `topics` at its leader, and the error of a leader whose partitions are missing.
pub async fn leader_sizes(
    client: &AdminClient,
    topics: &[Topic],
) -> (BTreeMap<Partition, u64>, Option<AdminError>) {
    let mut led: BTreeMap<NodeId, TopicPartitions> = BTreeMap::new();
    for topic in topics {
        for (leader, index) in topic.partitions.iter().filter_map(|it| Some((it.leader?, it.index))) {
            led.entry(leader).or_default().entry(topic.name.clone()).or_default().push(index);
        }
    }
    let calls = led.into_iter().map(|(leader, topics)| async move {
        let topics = topics
            .into_iter()
            .map(|(name, partitions)| DescribableLogDirTopic { topic: text(&name).into(), partitions });
        let request = DescribeLogDirsRequest { topics: Some(topics.collect()) };
        let response = client.call(Target::Broker(leader), 1..=4, &request).await?;
        KafkaError::check(response.error_code, None)?;
        Ok(response.results)
    });
    let (mut sizes, mut failure) = (BTreeMap::new(), None);
    for dirs in join_all(calls).await {
        for topic in dirs.map_err(|error| failure = Some(error)).iter().flatten().flat_map(|dir| &dir.topics)
        {
            for it in topic.partitions.iter().filter(|it| !it.is_future_key) {
                sizes.insert((topic.name.to_string(), it.partition_index), it.partition_size.max(0) as u64);
            }
        }
    }
    (sizes, failure)
}
