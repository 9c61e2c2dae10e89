//! Reads the source's topics and end offsets. No request here can create a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::admin::{AdminClient, AdminError, Target};
use crate::env::net::BoxFuture;
use crate::mirror::source::{SourceError, in_time};
use crate::schema::api::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::metadata_response::MetadataResponseTopic;
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::api::{
    ListOffsetsRequest, MetadataRequest, MetadataResponse, OffsetForLeaderEpochRequest,
};
use crate::schema::mirror::{MirroredTopic, NameFilter, is_internal_topic};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};

/// Longer than the timeout of a connection attempt, whose error names the address.
const TIMEOUT: Duration = Duration::from_secs(12);
const BROKERS_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 249;
const LATEST_TIMESTAMP: i64 = -1;

/// The source's metadata, as one of its brokers has it.
pub(in crate::mirror) struct Listing {
    pub(in crate::mirror) brokers: Vec<NodeId>,
    /// Without internal topics.
    pub(in crate::mirror) topics: BTreeMap<String, Result<ListedTopic, ErrorCode>>,
}

pub(in crate::mirror) struct ListedTopic {
    pub(in crate::mirror) id: Option<TopicId>,
    /// By partition. Each is one of the listed brokers.
    pub(in crate::mirror) leaders: Vec<Option<NodeId>>,
    /// The leader epoch of each partition.
    epochs: Vec<LeaderEpoch>,
    pub(super) highest_epoch: LeaderEpoch,
    pub(super) is_under_replicated: bool,
    pub(super) replication_factor: i16,
    pub(in crate::mirror) authorized_operations: i32,
}

impl Listing {
    pub(in crate::mirror) fn new(response: MetadataResponse) -> Result<Listing, SourceError> {
        let mut brokers: Vec<NodeId> = response.brokers.iter().map(|it| it.node_id.0).collect();
        brokers.sort_unstable();
        // A broker that has just started lists neither brokers nor topics.
        if !(1..=BROKERS_MAX).contains(&brokers.len()) {
            return Err(SourceError::Other(format!("the source lists {} brokers", brokers.len())));
        }
        let topics = response.topics.into_iter().filter(|it| !it.is_internal).filter_map(|topic| {
            let name = topic.name.as_ref().filter(|name| is_ordinary_name(name))?.to_string();
            Some((name, ListedTopic::new(topic, &brokers)))
        });
        Ok(Listing { topics: topics.collect_btree(), brokers })
    }

    pub(in crate::mirror) fn get(&self, name: &str) -> Option<&ListedTopic> {
        self.topics.get(name)?.as_ref().ok()
    }
}

impl ListedTopic {
    /// False if this topic has only taken the name of the copy's source. Without topic ids, only fewer partitions show that.
    pub(in crate::mirror) fn is_source_of(&self, copy: &MirroredTopic, partition_count: usize) -> bool {
        match copy.source_id {
            Some(id) => self.id == Some(id),
            None => self.leaders.len() >= partition_count,
        }
    }

    fn new(mut topic: MetadataResponseTopic, brokers: &[NodeId]) -> Result<ListedTopic, ErrorCode> {
        if topic.error_code != 0 {
            return Err(ErrorCode::from_answer(topic.error_code));
        }
        topic.partitions.sort_by_key(|it| it.partition_index);
        let partitions = topic.partitions.iter();
        if topic.partitions.is_empty()
            || partitions.clone().zip(0..).any(|(it, index)| it.partition_index != index)
        {
            return Err(ErrorCode::LeaderNotAvailable);
        }
        // A partition has extra replicas during its reassignment.
        let replicas = partitions.clone().map(|it| it.replica_nodes.len()).min().unwrap_or(1);
        Ok(ListedTopic {
            id: Some(TopicId(topic.topic_id)).filter(|id| !id.is_nil()),
            highest_epoch: partitions.clone().map(|it| it.leader_epoch).max().unwrap_or(-1),
            epochs: partitions.clone().map(|it| it.leader_epoch).collect(),
            is_under_replicated: partitions.clone().any(|it| it.isr_nodes.len() < it.replica_nodes.len()),
            leaders: partitions
                .map(|it| Some(it.leader_id.0).filter(|id| brokers.binary_search(id).is_ok()))
                .collect(),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            authorized_operations: topic.topic_authorized_operations,
        })
    }
}

/// True for a legal topic name that is not an internal one. Such a name needs no escaping.
pub(in crate::mirror) fn is_ordinary_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !is_internal_topic(name)
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
}

/// The included patterns that read as the name of one topic.
pub(in crate::mirror) fn named_topics(filter: &NameFilter) -> Vec<String> {
    let mut names: Vec<String> = filter.include.iter().map(|it| it.replace('\\', "")).collect();
    names.retain(|it| is_ordinary_name(it) || is_internal_topic(it));
    names
}

/// Awaits a call to the source. The error's text is safe to show.
pub(in crate::mirror) async fn ask<T>(call: BoxFuture<'_, Result<T, AdminError>>) -> Result<T, SourceError> {
    Ok(in_time(TIMEOUT, call).await?)
}

/// The topics that the client may describe.
pub(super) async fn list_all(client: &AdminClient) -> Result<Listing, SourceError> {
    Listing::new(ask(Box::pin(client.metadata(None))).await?)
}

/// Unlike [`list_all`], this tells a missing topic from a missing right.
pub(in crate::mirror) async fn list_named(
    client: &AdminClient,
    target: Target,
    names: &[&str],
) -> Result<Listing, SourceError> {
    let topics =
        names.iter().map(|name| MetadataRequestTopic::default().with_name(Some(text(name).into()))).collect();
    let request = MetadataRequest::default().with_topics(Some(topics)).with_allow_auto_topic_creation(false);
    Listing::new(ask(Box::pin(client.call(target, 9..=12, &request))).await?)
}

/// An offset for each partition of each topic, or `None` where its leader did not return one.
pub(in crate::mirror) type Ends = BTreeMap<String, Vec<Option<Offset>>>;
/// Partitions by topic, each with its leader epoch.
type Led<'a> = BTreeMap<&'a str, Vec<(PartitionIndex, LeaderEpoch)>>;

/// The log end offsets. Below `min.insync.replicas` the high watermark stands still, while the leader acknowledges `acks=1` writes.
pub(in crate::mirror) async fn log_ends(client: &AdminClient, topics: &[(&str, &ListedTopic)]) -> Ends {
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader(topics) {
        let request = current_epoch_ends(partitions);
        calls.push(ask(Box::pin(async move { client.call(Target::Broker(leader), 2..=4, &request).await })));
    }
    let mut ends = unknown_ends(topics);
    for topic in join_all(calls).await.into_iter().flatten().flat_map(|it| it.topics) {
        for result in topic.partitions.iter().filter(|it| it.error_code == 0) {
            set_end(&mut ends, &topic.topic, result.partition, result.end_offset);
        }
    }
    ends
}

pub(super) async fn high_watermarks(client: &AdminClient, topics: &[(&str, &ListedTopic)]) -> Ends {
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader(topics) {
        let request = latest_offsets(partitions);
        calls.push(ask(Box::pin(async move { client.call(Target::Broker(leader), 5..=7, &request).await })));
    }
    let mut ends = unknown_ends(topics);
    for topic in join_all(calls).await.into_iter().flatten().flat_map(|it| it.topics) {
        for result in topic.partitions.iter().filter(|it| it.error_code == 0) {
            set_end(&mut ends, &topic.name, result.partition_index, result.offset);
        }
    }
    ends
}

fn by_leader<'a>(topics: &[(&'a str, &ListedTopic)]) -> BTreeMap<NodeId, Led<'a>> {
    let mut by_leader: BTreeMap<NodeId, Led<'a>> = BTreeMap::new();
    for &(name, topic) in topics {
        for ((leader, epoch), index) in topic.leaders.iter().zip(&topic.epochs).zip(0..) {
            if let Some(leader) = leader {
                by_leader.entry(*leader).or_default().entry(name).or_default().push((index, *epoch));
            }
        }
    }
    by_leader
}

fn unknown_ends(topics: &[(&str, &ListedTopic)]) -> Ends {
    topics.iter().map(|(name, topic)| ((*name).to_owned(), vec![None; topic.leaders.len()])).collect_btree()
}

fn set_end(ends: &mut Ends, topic: &str, index: PartitionIndex, offset: Offset) {
    let index = usize::try_from(index).ok();
    if let Some(end) = ends.get_mut(topic).zip(index).and_then(|(ends, index)| ends.get_mut(index)) {
        *end = Some(offset).filter(|it| *it >= 0);
    }
}

/// The current leader epoch ends at the log end offset, and a consumer may ask for that (KIP-320).
fn current_epoch_ends(partitions: Led<'_>) -> OffsetForLeaderEpochRequest {
    let current = |(index, epoch)| {
        OffsetForLeaderPartition::default()
            .with_partition(index)
            .with_current_leader_epoch(epoch)
            .with_leader_epoch(epoch)
    };
    let topics = partitions.into_iter().map(|(name, partitions)| {
        OffsetForLeaderTopic::default()
            .with_topic(text(name).into())
            .with_partitions(partitions.into_iter().map(current).collect())
    });
    OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}

fn latest_offsets(partitions: Led<'_>) -> ListOffsetsRequest {
    let latest = |(partition_index, current_leader_epoch)| ListOffsetsPartition {
        partition_index,
        current_leader_epoch,
        timestamp: LATEST_TIMESTAMP,
    };
    let topics = partitions.into_iter().map(|(name, partitions)| ListOffsetsTopic {
        name: text(name).into(),
        partitions: partitions.into_iter().map(latest).collect(),
    });
    ListOffsetsRequest { replica_id: (-1).into(), topics: topics.collect(), ..Default::default() }
}
