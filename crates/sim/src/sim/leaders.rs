//! Leaderships that go from one node to another on request, while both live.

use std::io;

use kafka_protocol::protocol::StrBytes;

use super::client::Client;
use super::model::{Slot, topic_name};
use crate::metadata::MetadataImage;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::elect_leaders_request::TopicPartitions;
use crate::schema::api::{AlterPartitionReassignmentsRequest, ElectLeadersRequest, TopicName};
use crate::types::{NodeId, PartitionIndex};

const REASSIGN_VERSION: i16 = 0;
const ELECT_VERSION: i16 = 2;
const TIMEOUT_MS: i32 = 3000;

/// A partition, and the nodes that shall hold it, of which the first shall lead.
pub type Wanted = (TopicName, PartitionIndex, Vec<NodeId>);

/// What `node` leads by `image` and others could, to be led by one of those. It stays a replica, and in sync as long as it is taken for
/// that.
pub fn replaced(image: &MetadataImage, node: NodeId) -> Vec<Wanted> {
    let mut wanted = Vec::new();
    for topic in image.topics().iter() {
        for (index, partition) in topic.iter().filter(|(_, p)| p.leader == node && p.isr.len() > 1) {
            let mut nodes = partition.replicas.to_vec();
            nodes.sort_by_key(|replica| (*replica == node, !partition.isr.contains(replica)));
            wanted.push((TopicName(StrBytes::from_string(topic.name.to_string())), index, nodes));
        }
    }
    wanted
}

/// A partition that `node` has in sync by `image`, to be led by it; `None` if there is no such.
pub fn given(image: &MetadataImage, (topic, index): Slot, node: NodeId) -> Option<Wanted> {
    let topic = topic_name(topic);
    let partition = image.topics().partition(&topic, index).filter(|p| p.isr.contains(&node))?;
    let mut nodes = partition.replicas.to_vec();
    nodes.sort_by_key(|replica| *replica != node);
    Some((TopicName(StrBytes::from_string(topic)), index, nodes))
}

/// Asks for it. Who shall lead is elected at once if it is in sync, and not at all otherwise.
pub async fn ask(client: &mut Client, wanted: &[Wanted]) -> io::Result<()> {
    let topics = wanted.iter().map(|(topic, partition, nodes)| {
        let partition = ReassignablePartition::default()
            .with_partition_index(*partition)
            .with_replicas(Some(nodes.iter().map(|node| (*node).into()).collect()));
        ReassignableTopic::default().with_name(topic.clone()).with_partitions(vec![partition])
    });
    let request = AlterPartitionReassignmentsRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_topics(topics.collect());
    client.call(REASSIGN_VERSION, &request).await?;
    let partitions = wanted.iter().map(|(topic, partition, _)| {
        TopicPartitions::default().with_topic(topic.clone()).with_partitions(vec![*partition])
    });
    let request = ElectLeadersRequest::default()
        .with_timeout_ms(TIMEOUT_MS)
        .with_topic_partitions(Some(partitions.collect()));
    client.call(ELECT_VERSION, &request).await.map(drop)
}
