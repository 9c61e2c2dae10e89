//! The partition leaders that a producer or a consumer works with.

use std::collections::BTreeMap;

use super::failover::at_any_broker;
pub(super) use super::requests::by_topic;
use super::{AdminClient, AdminError, KafkaError};
use crate::schema::api::MetadataResponse;
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicPartition};

/// The leader of every partition of some topics. A partition without a leader has -1.
#[derive(Default)]
pub(super) struct Leaders(pub(super) BTreeMap<String, Vec<NodeId>>);

impl Leaders {
    /// Looks up the named topics, or all topics. A topic that does not exist is left out.
    pub(super) async fn fetch(
        client: &AdminClient,
        topics: Option<&[String]>,
        may_create: bool,
    ) -> Result<Leaders, AdminError> {
        Leaders::from_metadata(at_any_broker(client, || client.request_metadata(topics, may_create)).await?)
    }

    pub(super) fn from_metadata(response: MetadataResponse) -> Result<Leaders, AdminError> {
        let mut leaders = Leaders::default();
        for mut topic in response.topics {
            let name = topic.name.as_ref().map_or_else(String::new, |name| name.to_string());
            if topic.error_code == ErrorCode::PolicyViolation.code() {
                return Err(forbidden_topic(&name));
            }
            if topic.error_code != ErrorCode::UnknownTopicOrPartition.code() {
                KafkaError::check(topic.error_code, Some(&format!("Topic {name}")))?;
                topic.partitions.sort_by_key(|partition| partition.partition_index);
                leaders
                    .0
                    .insert(name, topic.partitions.iter().map(|partition| partition.leader_id.0).collect());
            }
        }
        Ok(leaders)
    }

    pub(super) fn of(&self, partition: &TopicPartition) -> Result<NodeId, AdminError> {
        let leader = self
            .0
            .get(&*partition.topic)
            .and_then(|leaders| leaders.get(usize::try_from(partition.partition).ok()?));
        let missing = || {
            KafkaError::new(ErrorCode::LeaderNotAvailable, format!("Partition {partition} has no leader"))
                .into()
        };
        leader.copied().filter(|leader| *leader >= 0).ok_or_else(missing)
    }

    pub(super) fn partitions(&self, topic: &str) -> impl Iterator<Item = PartitionIndex> + use<> {
        (0..).take(self.0.get(topic).map_or(0, Vec::len))
    }
}

pub(super) fn missing_topic(topic: &str) -> AdminError {
    KafkaError::new(ErrorCode::UnknownTopicOrPartition, format!("Topic {topic} does not exist")).into()
}

/// A topic policy has prevented the automatic creation. The metadata response has no message.
pub(super) fn forbidden_topic(topic: &str) -> AdminError {
    let why = format!(
        "Topic {topic} does not exist, and may not be created automatically. `ottla topics create --dry-run` names the rule"
    );
    KafkaError::new(ErrorCode::PolicyViolation, why).into()
}

pub(super) fn missing_partition(topic: &str, partition: PartitionIndex, count: usize) -> AdminError {
    AdminError::Other(format!(
        "Topic {topic} has no partition {partition}: its partitions are 0 to {}",
        count.saturating_sub(1)
    ))
}

/// The error of one partition in a response. A broker that has not yet learned of a new partition calls it unknown, so that is retriable.
pub(super) fn partition_error(
    partition: &TopicPartition,
    code: ErrorCode,
    message: Option<&str>,
) -> AdminError {
    let code = if code == ErrorCode::UnknownTopicOrPartition { ErrorCode::NotLeaderOrFollower } else { code };
    let detail = message.map(|it| format!(": {it}")).unwrap_or_default();
    KafkaError::new(code, format!("Partition {partition}{detail}")).into()
}

pub(super) fn check_partition(
    partition: &TopicPartition,
    code: i16,
    message: Option<&str>,
) -> Result<(), AdminError> {
    if code == 0 { Ok(()) } else { Err(partition_error(partition, ErrorCode::from_answer(code), message)) }
}

/// Makes [`AdminClient::retrying`] wait for the whole timeout after a network error: the controller needs seconds to replace a dead leader.
pub(super) fn awaiting_failover(error: AdminError) -> AdminError {
    match error {
        AdminError::Unreachable(why) | AdminError::Disconnected(why) => {
            KafkaError::new(ErrorCode::NetworkException, why).into()
        }
        other => other,
    }
}

pub(super) fn partitions_of<T>(items: &[(&TopicPartition, T)]) -> Vec<TopicPartition> {
    items.iter().map(|it| it.0.clone()).collect()
}
