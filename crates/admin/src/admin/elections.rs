//! Preferred and unclean leader elections.

use std::collections::BTreeMap;

use super::items::ItemResult;
use super::leaders::by_topic;
use super::partition_states::PartitionState;
use super::reassignment::PARTITIONS_PER_REQUEST;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::ElectLeadersRequest;
use crate::schema::api::elect_leaders_request::TopicPartitions;
use crate::types::{ErrorCode, TopicPartition};

/// The election types of ElectLeaders.
#[derive(Clone, Copy)]
pub enum ElectionType {
    Preferred = 0,
    Unclean = 1,
}

impl ElectionType {
    pub fn is_needed(self, state: &PartitionState) -> bool {
        match self {
            ElectionType::Preferred => state.replicas.first() != Some(&state.leader),
            ElectionType::Unclean => state.leader < 0,
        }
    }
}

/// Returns true for each partition that got a new leader, and false for each that needed no election.
pub async fn elect(
    client: &AdminClient,
    election: ElectionType,
    partitions: &[&TopicPartition],
) -> Result<BTreeMap<TopicPartition, ItemResult<bool>>, AdminError> {
    let mut results = BTreeMap::new();
    for chunk in partitions.chunks(PARTITIONS_PER_REQUEST) {
        let topics = by_topic(chunk.iter().map(|it| (*it, it.partition)))
            .map(|(name, indexes)| TopicPartitions::default().with_topic(name).with_partitions(indexes));
        let request = ElectLeadersRequest::default()
            .with_election_type(election as i8)
            .with_timeout_ms(client.timeout_ms())
            .with_topic_partitions(Some(topics.collect()));
        let response = client.call(Target::Any, 1..=2, &request).await?;
        KafkaError::check(response.error_code, None)?;
        for topic in &response.replica_election_results {
            for it in &topic.partition_result {
                let result = match KafkaError::check(it.error_code, it.error_message.as_deref()) {
                    Err(error) if error.code == ErrorCode::ElectionNotNeeded => Ok(false),
                    result => result.map(|()| true),
                };
                results.insert(TopicPartition::new(topic.topic.as_str(), it.partition_id), result);
            }
        }
    }
    Ok(results)
}
