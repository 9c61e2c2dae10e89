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
use crate::schema::api::{ListOffsetsRequest, MetadataRequest, MetadataResponse};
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
    pub(super) id: Option<TopicId>,
    /// By partition. Each is one of the listed brokers.
    pub(in crate::mirror) leaders: Vec<Option<NodeId>>,
    pub(super) highest_epoch: LeaderEpoch,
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

    pub(super) fn get(&self, name: &str) -> Option<&ListedTopic> {
        self.topics.get(name)?.as_ref().ok()
    }
}

impl ListedTopic {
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
            leaders: partitions
                .map(|it| Some(it.leader_id.0).filter(|id| brokers.binary_search(id).is_ok()))
                .collect(),
            replication_factor: i16::try_from(replicas).unwrap_or(i16::MAX),
            authorized_operations: topic.topic_authorized_operations,
        })
    }
}

/// True for a legal topic name that is not reserved. Such a name needs no escaping.
pub(in crate::mirror) fn is_ordinary_name(name: &str) -> bool {
    (1..=NAME_BYTES_MAX).contains(&name.len())
        && !name.starts_with("__")
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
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

/// The high watermark of each partition, or `None` where its leader did not return one.
pub(super) async fn end_offsets(
    client: &AdminClient,
    topics: &[(&str, &ListedTopic)],
) -> BTreeMap<String, Vec<Option<Offset>>> {
    let mut ends = BTreeMap::new();
    let mut by_leader: BTreeMap<NodeId, BTreeMap<&str, Vec<PartitionIndex>>> = BTreeMap::new();
    for &(name, topic) in topics {
        ends.insert(name.to_owned(), vec![None; topic.leaders.len()]);
        for (leader, index) in topic.leaders.iter().zip(0..) {
            if let Some(leader) = leader {
                by_leader.entry(*leader).or_default().entry(name).or_default().push(index);
            }
        }
    }
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader {
        let request = latest_offsets(partitions);
        calls.push(ask(Box::pin(async move { client.call(Target::Broker(leader), 5..=7, &request).await })));
    }
    for topic in join_all(calls).await.into_iter().flatten().flat_map(|it| it.topics) {
        let Some(ends) = ends.get_mut(topic.name.as_str()) else { continue };
        for result in topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0) {
            if let Some(end) =
                usize::try_from(result.partition_index).ok().and_then(|index| ends.get_mut(index))
            {
                *end = Some(result.offset);
            }
        }
    }
    ends
}

fn latest_offsets(partitions: BTreeMap<&str, Vec<PartitionIndex>>) -> ListOffsetsRequest {
    let latest = |partition_index| ListOffsetsPartition {
        partition_index,
        timestamp: LATEST_TIMESTAMP,
        ..Default::default()
    };
    let topics = partitions.into_iter().map(|(name, indexes)| ListOffsetsTopic {
        name: text(name).into(),
        partitions: indexes.into_iter().map(latest).collect(),
    });
    ListOffsetsRequest { replica_id: (-1).into(), topics: topics.collect(), ..Default::default() }
}
