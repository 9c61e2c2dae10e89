//! Creates, describes, grows and deletes topics, and reads and advances the offsets of their partitions.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::timeout;

use super::items::{ItemResult, Partition, PartitionResults, at_leaders, has_code, only};
use super::topic_policy::is_rejection;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::admin::requests::{self, ListedOffsets, OffsetQuery, RequestedPartition};
use crate::schema::api::create_partitions_request::{CreatePartitionsAssignment, CreatePartitionsTopic};
use crate::schema::api::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::schema::api::describe_topic_partitions_request::{Cursor, TopicRequest};
use crate::schema::api::{
    BrokerId, CreatePartitionsRequest, CreateTopicsRequest, DeleteRecordsRequest, DeleteTopicsRequest,
    DescribeTopicPartitionsRequest, ListPartitionReassignmentsRequest,
};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, NodeId, uuid_to_base64};

/// The ListOffsets timestamp that selects the log start offset.
pub const EARLIEST: i64 = -2;
/// The ListOffsets timestamp, and the DeleteRecords offset, that selects the high watermark.
pub const LATEST: i64 = -1;

/// The adding and the removing replicas of each reassignment.
pub type MovingReplicas = BTreeMap<Partition, [Vec<NodeId>; 2]>;

pub struct Topic {
    pub name: String,
    pub id: String,
    pub is_internal: bool,
    pub partitions: Vec<PartitionState>,
    pub error: Option<KafkaError>,
}

impl Topic {
    /// For a caller that has not listed the reassignments.
    pub fn replication_factor(&self) -> usize {
        self.current_replication_factor(&MovingReplicas::new())
    }

    /// That of the partition with the fewest replicas. As in Kafka's tools, a replica that is still being added does not count.
    pub fn current_replication_factor(&self, moving: &MovingReplicas) -> usize {
        self.partitions.iter().map(|it| self.replica_count(it, moving)).min().unwrap_or(0)
    }

    /// The replicas of a partition, without those that are still being added.
    pub fn replica_count(&self, partition: &PartitionState, moving: &MovingReplicas) -> usize {
        let adding = moving.get(&(self.name.clone(), partition.index)).map_or(&[][..], |[adding, _]| adding);
        partition.replicas.iter().filter(|id| !adding.contains(id)).count()
    }

    /// Each partition's index and its number of replicas once the [`moving_replicas`] have moved. Those must have been listed before
    /// the topic was described, or a move that ends in between would count with both its old and its new replicas.
    pub(super) fn target_replication_factors(
        &self,
        moving: &MovingReplicas,
    ) -> impl Iterator<Item = (i32, usize)> {
        self.partitions.iter().map(move |it| {
            let leaving =
                moving.get(&(self.name.clone(), it.index)).map_or(&[][..], |[_, removing]| removing);
            (it.index, it.replicas.iter().filter(|id| !leaving.contains(id)).count())
        })
    }
}

pub struct PartitionState {
    pub index: i32,
    pub leader: Option<NodeId>,
    pub replicas: Vec<NodeId>,
    pub isr: Vec<NodeId>,
}

/// A topic to create. The broker's defaults apply to what is not set.
pub struct NewTopic {
    pub partitions: Option<i32>,
    pub replication_factor: Option<i16>,
    pub assignment: Vec<Vec<NodeId>>,
    pub configs: Vec<(String, String)>,
}

fn node_ids(brokers: &[BrokerId]) -> Vec<NodeId> {
    brokers.iter().map(|id| id.0).collect()
}

fn broker_ids(nodes: &[NodeId]) -> Vec<BrokerId> {
    nodes.iter().copied().map(BrokerId).collect()
}

/// The named topics or all of them, ordered by name. It is not retried.
pub async fn describe(client: &AdminClient, names: Option<&[String]>) -> Result<Vec<Topic>, AdminError> {
    let mut topics = Vec::new();
    for topic in client.metadata(names).await?.topics {
        let partitions = topic.partitions.iter().map(|it| PartitionState {
            index: it.partition_index,
            leader: Some(it.leader_id.0).filter(|id| *id >= 0),
            replicas: node_ids(&it.replica_nodes),
            isr: node_ids(&it.isr_nodes),
        });
        let mut partitions: Vec<_> = partitions.collect();
        partitions.sort_by_key(|it| it.index);
        topics.push(Topic {
            name: topic.name.map(|name| name.to_string()).unwrap_or_default(),
            id: uuid_to_base64(topic.topic_id).to_string(),
            is_internal: topic.is_internal,
            partitions,
            error: KafkaError::check(topic.error_code, None).err(),
        });
    }
    topics.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(topics)
}

/// The partitions of a topic that must exist: those in `indexes`, or all if it is empty.
pub async fn partitions(
    client: &AdminClient,
    name: &str,
    indexes: &[i32],
) -> Result<Vec<Partition>, AdminError> {
    let topic = only(describe(client, Some(&[name.to_owned()])).await?)?;
    if let Some(error) = topic.error {
        return Err(KafkaError::new(error.code, format!("Cannot describe topic {name}")).into());
    }
    let all = topic.partitions.iter().map(|it| it.index);
    if let Some(index) = indexes.iter().find(|index| !all.clone().any(|it| it == **index)) {
        return Err(KafkaError::new(
            ErrorCode::UnknownTopicOrPartition,
            format!("Topic {name} has no partition {index}"),
        )
        .into());
    }
    Ok(all.filter(|it| indexes.is_empty() || indexes.contains(it)).map(|it| (name.to_owned(), it)).collect())
}

/// The ELR and the last known ELR of each partition. The map is empty if the broker predates eligible leader replicas.
pub async fn eligible_leaders(
    client: &AdminClient,
    names: &[String],
) -> Result<BTreeMap<Partition, [Vec<NodeId>; 2]>, AdminError> {
    let topics = names.iter().map(|name| TopicRequest::default().with_name(text(name).into())).collect();
    let mut request = DescribeTopicPartitionsRequest::default().with_topics(topics);
    let mut found = BTreeMap::new();
    // A request without topics would describe all of them.
    while !request.topics.is_empty() {
        let response = client.call(Target::Any, 0..=0, &request).await;
        if has_code(&response, ErrorCode::UnsupportedVersion) {
            break;
        }
        let response = response?;
        for topic in response.topics {
            let name = topic.name.map(|name| name.to_string()).unwrap_or_default();
            for it in topic.partitions {
                let sets = [it.eligible_leader_replicas, it.last_known_elr];
                found.insert(
                    (name.clone(), it.partition_index),
                    sets.map(|set| node_ids(&set.unwrap_or_default())),
                );
            }
        }
        let Some(next) = response.next_cursor else { break };
        request.topics.retain(|it| it.name >= next.topic_name);
        request.cursor = Some(
            Cursor::default().with_topic_name(next.topic_name).with_partition_index(next.partition_index),
        );
    }
    Ok(found)
}

/// With this tag in ListPartitionReassignments, a user without `Describe` on the cluster gets the topics that it may describe.
pub const OWN_REASSIGNMENTS_TAG: i32 = 10_000;

/// The replicas that ongoing reassignments add to and remove from partitions. The map is empty if the user may not list them, which
/// only Kafka and older releases require.
pub async fn moving_replicas(client: &AdminClient) -> Result<MovingReplicas, AdminError> {
    let request = ListPartitionReassignmentsRequest::default()
        .with_topics(None)
        .with_timeout_ms(client.timeout_ms())
        .with_unknown_tagged_field(OWN_REASSIGNMENTS_TAG, bytes::Bytes::new());
    let response = client.call(Target::Any, 0..=0, &request).await?;
    if response.error_code != ErrorCode::ClusterAuthorizationFailed.code() {
        KafkaError::check(response.error_code, response.error_message.as_deref())?;
    }
    let mut moving = BTreeMap::new();
    for topic in &response.topics {
        for it in &topic.partitions {
            moving.insert(
                (topic.name.to_string(), it.partition_index),
                [node_ids(&it.adding_replicas), node_ids(&it.removing_replicas)],
            );
        }
    }
    Ok(moving)
}

/// The [`moving_replicas`], if any of `topics` has a replica outside its ISR, as a new one is. The map is empty if the controller does
/// not respond soon, because listing topics must work without it.
pub async fn moving_replicas_if_known(client: &AdminClient, topics: &[Topic]) -> MovingReplicas {
    const WAIT: Duration = Duration::from_secs(1);
    if topics.iter().flat_map(|it| &it.partitions).all(|it| it.isr.len() >= it.replicas.len()) {
        return MovingReplicas::new();
    }
    // A request that is still pending would hold up the later requests of its connection.
    let sibling = client.sibling();
    let listed = timeout(WAIT, Box::pin(moving_replicas(&sibling))).await;
    listed.ok().and_then(Result::ok).unwrap_or_default()
}

fn creatable(name: &str, new: &NewTopic) -> CreatableTopic {
    let assignments = new.assignment.iter().zip(0..).map(|(replicas, index)| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(broker_ids(replicas))
    });
    let configs = new.configs.iter().map(|(key, value)| {
        CreatableTopicConfig::default().with_name(text(key)).with_value(Some(text(value)))
    });
    CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(new.partitions.unwrap_or(-1))
        .with_replication_factor(new.replication_factor.unwrap_or(-1))
        .with_assignments(assignments.collect())
        .with_configs(configs.collect())
}

pub async fn create(
    client: &AdminClient,
    name: &str,
    new: &NewTopic,
    validate_only: bool,
) -> Result<(), AdminError> {
    let request = CreateTopicsRequest::default()
        .with_topics(vec![creatable(name, new)])
        .with_timeout_ms(client.timeout_ms())
        .with_validate_only(validate_only);
    let result = only(client.call(Target::Any, 4..=7, &request).await?.topics)?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_deref())?)
}

/// Raises the partition count to `count`. `assignment` is empty, or has the replicas of each new partition.
pub async fn add_partitions(
    client: &AdminClient,
    name: &str,
    count: i32,
    assignment: &[Vec<NodeId>],
    validate_only: bool,
) -> Result<(), AdminError> {
    let assignments =
        assignment.iter().map(|it| CreatePartitionsAssignment::default().with_broker_ids(broker_ids(it)));
    let topic = CreatePartitionsTopic::default()
        .with_name(text(name).into())
        .with_count(count)
        .with_assignments((!assignment.is_empty()).then(|| assignments.collect()));
    let request = CreatePartitionsRequest::default()
        .with_topics(vec![topic])
        .with_timeout_ms(client.timeout_ms())
        .with_validate_only(validate_only);
    let result = only(client.call(Target::Any, 0..=3, &request).await?.results)?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_deref())?)
}

/// Validates several new topics in one request, in which they share the topic policy's limit on the cluster's partitions. The caller
/// validates only the topics without a result alone, because a validation counts against the mutation quota.
pub async fn validate_creation_together(
    client: &AdminClient,
    topics: &[(&str, &NewTopic)],
) -> Result<BTreeMap<String, ItemResult<()>>, AdminError> {
    let records = |new: &NewTopic| {
        1 + new.configs.len() + new.assignment.len().max(new.partitions.unwrap_or(1).unsigned_abs() as usize)
    };
    let Some(topics) = first_batch(topics, |it| records(it.1)) else { return Ok(BTreeMap::new()) };
    let request = CreateTopicsRequest::default()
        .with_topics(topics.iter().map(|(name, new)| creatable(name, new)).collect())
        .with_timeout_ms(client.timeout_ms())
        .with_validate_only(true);
    let results = client.call(Target::Any, 4..=7, &request).await?.topics;
    Ok(results
        .iter()
        .filter_map(|it| conclusive(&it.name, it.error_code, it.error_message.as_deref()))
        .collect_btree())
}

/// [`validate_creation_together`] for the new partition counts of existing topics.
pub(super) async fn validate_growth_together(
    client: &AdminClient,
    topics: &[(&str, i32)],
) -> Result<BTreeMap<String, ItemResult<()>>, AdminError> {
    let Some(topics) = first_batch(topics, |it| it.1.unsigned_abs() as usize) else {
        return Ok(BTreeMap::new());
    };
    let grown = topics.iter().map(|(name, count)| {
        CreatePartitionsTopic::default()
            .with_name(text(name).into())
            .with_count(*count)
            .with_assignments(None)
    });
    let request = CreatePartitionsRequest::default()
        .with_topics(grown.collect())
        .with_timeout_ms(client.timeout_ms())
        .with_validate_only(true);
    let results = client.call(Target::Any, 0..=3, &request).await?.results;
    Ok(results
        .iter()
        .filter_map(|it| conclusive(&it.name, it.error_code, it.error_message.as_deref()))
        .collect_btree())
}

/// The first items, as far as a controller accepts their metadata records in one request. `None` unless those are several.
fn first_batch<T>(items: &[T], records: impl Fn(&T) -> usize) -> Option<&[T]> {
    const RECORDS_MAX: usize = 10_000;
    let mut total = 0_usize;
    let fitting = items.iter().take_while(|it| {
        total = total.saturating_add(records(it));
        total <= RECORDS_MAX
    });
    Some(&items[..fitting.count()]).filter(|batch| batch.len() > 1)
}

/// Drops the errors that the size of a request or a duplicate in it may have caused.
fn conclusive(name: &str, code: i16, message: Option<&str>) -> Option<(String, ItemResult<()>)> {
    match KafkaError::check(code, message) {
        Err(error) if !is_rejection(&error) && !error.code.is_denial() => None,
        result => Some((name.to_owned(), result)),
    }
}

pub async fn delete(client: &AdminClient, name: &str) -> Result<(), AdminError> {
    let request = DeleteTopicsRequest::default()
        .with_topic_names(vec![text(name).into()])
        .with_timeout_ms(client.timeout_ms());
    let result = only(client.call(Target::Any, 1..=5, &request).await?.responses)?;
    Ok(KafkaError::check(result.error_code, result.error_message.as_deref())?)
}

/// The first offset at or after `timestamp` in each partition, or -1 if there is none.
pub async fn offsets_at(
    client: &AdminClient,
    partitions: &[Partition],
    timestamp: i64,
) -> Result<PartitionResults<i64>, AdminError> {
    at_leaders(client, partitions, async |leader, topics| {
        let query = OffsetQuery::of(timestamp);
        let led = topics
            .iter()
            .flat_map(|(name, indexes)| indexes.iter().map(|it| RequestedPartition::new(name, *it)));
        let led = Vec::from_iter(led);
        let request = requests::list_offsets(led.iter().map(|it| (*it, query)));
        let listed = ListedOffsets::new([client.call(leader, 1..=7, &request).await?]);
        Ok(led
            .iter()
            .map(|it| ((it.topic.to_owned(), it.index), listed.offset(*it, query).map_err(Into::into)))
            .collect_btree())
    })
    .await
}

/// Deletes the records before the given offsets, and returns the new log start offsets.
pub async fn delete_records(
    client: &AdminClient,
    before: &BTreeMap<Partition, i64>,
) -> Result<PartitionResults<i64>, AdminError> {
    at_leaders(client, &before.keys().cloned().collect::<Vec<_>>(), async |leader, topics| {
        let topics = topics.into_iter().map(|(name, indexes)| {
            let partition = |index| {
                DeleteRecordsPartition::default()
                    .with_partition_index(index)
                    .with_offset(before[&(name.clone(), index)])
            };
            DeleteRecordsTopic::default()
                .with_name(text(&name).into())
                .with_partitions(indexes.into_iter().map(partition).collect())
        });
        let request = DeleteRecordsRequest::default()
            .with_topics(topics.collect())
            .with_timeout_ms(client.timeout_ms());
        let mut results = PartitionResults::new();
        for topic in client.call(leader, 0..=2, &request).await?.topics {
            for it in topic.partitions {
                results.insert(
                    (topic.name.to_string(), it.partition_index),
                    KafkaError::check(it.error_code, None).map(|()| it.low_watermark),
                );
            }
        }
        Ok(results)
    })
    .await
}
