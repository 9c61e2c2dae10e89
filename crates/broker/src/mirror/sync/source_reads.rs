//! Reads the source's topics and end offsets. No request here can create a topic.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;

use crate::admin::requests::{self, ListedOffsets, OffsetQuery, RequestedPartition, by_topic, is_topic_name};
pub(in crate::mirror) use crate::admin::requests::{ListedTopic, Listing};
use crate::admin::{AdminClient, AdminError, Target};
use crate::env::net::BoxFuture;
use crate::mirror::source::{SourceError, in_time};
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::api::{MetadataResponse, OffsetForLeaderEpochRequest};
use crate::schema::mirror::{NameFilter, is_internal_topic, omit_copies_of};
use crate::types::{CollectBTree, NodeId, Offset};

/// Longer than the timeout of a connection attempt, whose error names the address.
const TIMEOUT: Duration = Duration::from_secs(12);
const BROKERS_MAX: usize = 1000;

/// The source's metadata without its internal topics.
pub(in crate::mirror) fn listing(response: MetadataResponse) -> Result<Listing, SourceError> {
    let mut listing = Listing::new(response);
    if !(1..=BROKERS_MAX).contains(&listing.brokers.len()) {
        return Err(SourceError::Other(format!("the source lists {} brokers", listing.brokers.len())));
    }
    listing.topics.retain(|name, it| !is_internal_topic(name) && !it.as_ref().is_ok_and(|it| it.is_internal));
    Ok(listing)
}

/// The included patterns that read as the name of one topic.
pub(in crate::mirror) fn named_topics(filter: &NameFilter) -> Vec<String> {
    let mut names: Vec<String> = filter.include.iter().map(|it| it.replace('\\', "")).collect();
    names.retain(|it| is_topic_name(it));
    names
}

/// Awaits a call to the source. The error's text is safe to show.
pub(in crate::mirror) async fn ask<T>(call: BoxFuture<'_, Result<T, AdminError>>) -> Result<T, SourceError> {
    Ok(in_time(TIMEOUT, call).await?)
}

/// The named topics or all that the client may describe, without the source's copies of the topics of the cluster `own_id`. A mirror
/// that copied those would bring a topic back after its deletion here.
pub(super) async fn list_originals(
    client: &AdminClient,
    names: Option<&[&str]>,
    own_id: &str,
) -> Result<Listing, SourceError> {
    let request = requests::metadata(names).with_unknown_tagged_fields(omit_copies_of(own_id));
    listing(ask(Box::pin(client.call(Target::Any, 9..=12, &request))).await?)
}

/// Unlike a listing of all topics, this tells a missing topic from a missing right.
pub(in crate::mirror) async fn list_named(
    client: &AdminClient,
    target: Target,
    names: &[&str],
) -> Result<Listing, SourceError> {
    let request = requests::metadata(Some(names));
    listing(ask(Box::pin(client.call(target, 9..=12, &request))).await?)
}

/// An offset for each partition of each topic, or `None` where its leader did not return one.
pub(in crate::mirror) type Ends = BTreeMap<String, Vec<Option<Offset>>>;

/// The log end offsets. Below `min.insync.replicas` the high watermark stands still, while the leader acknowledges `acks=1` writes.
pub(in crate::mirror) async fn log_ends(client: &AdminClient, topics: &[(&str, &ListedTopic)]) -> Ends {
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader(topics) {
        let request = current_epoch_ends(partitions);
        calls.push(ask(Box::pin(async move { client.call(Target::Broker(leader), 2..=4, &request).await })));
    }
    let (responses, mut found) = (join_all(calls).await, BTreeMap::new());
    for topic in responses.iter().flatten().flat_map(|it| &it.topics) {
        let results = topic.partitions.iter().filter(|it| it.error_code == 0 && it.end_offset >= 0);
        found.extend(results.map(|it| ((topic.topic.as_str(), it.partition), it.end_offset)));
    }
    ends(topics, |it| found.get(&(it.topic, it.index)).copied())
}

pub(super) async fn high_watermarks(client: &AdminClient, topics: &[(&str, &ListedTopic)]) -> Ends {
    let mut calls = Vec::new();
    for (leader, partitions) in by_leader(topics) {
        let request =
            requests::list_offsets(partitions.into_iter().map(|it| (it, OffsetQuery::HighWatermark)));
        calls.push(ask(Box::pin(async move {
            client.call(Target::Broker(leader), OffsetQuery::HighWatermark.versions(), &request).await
        })));
    }
    let listed = ListedOffsets::new(join_all(calls).await.into_iter().flatten());
    ends(topics, |it| listed.offset(it, OffsetQuery::HighWatermark).ok())
}

fn by_leader<'a>(topics: &[(&'a str, &ListedTopic)]) -> BTreeMap<NodeId, Vec<RequestedPartition<'a>>> {
    let mut by_leader = BTreeMap::<NodeId, Vec<_>>::new();
    for &(topic, listed) in topics {
        for ((leader, &epoch), index) in listed.leaders.iter().zip(&listed.epochs).zip(0..) {
            if let Some(leader) = leader {
                by_leader.entry(*leader).or_default().push(RequestedPartition { topic, index, epoch });
            }
        }
    }
    by_leader
}

fn ends<'a>(
    topics: &[(&'a str, &ListedTopic)],
    end_of: impl Fn(RequestedPartition<'a>) -> Option<Offset>,
) -> Ends {
    let ends =
        |name, count| (0..).take(count).map(|index| end_of(RequestedPartition::new(name, index))).collect();
    topics.iter().map(|&(name, topic)| (name.to_owned(), ends(name, topic.leaders.len()))).collect_btree()
}

/// The current leader epoch ends at the log end offset, and a consumer may ask for that (KIP-320).
fn current_epoch_ends(partitions: Vec<RequestedPartition<'_>>) -> OffsetForLeaderEpochRequest {
    let topics = by_topic(partitions.into_iter().map(|it| {
        let item = OffsetForLeaderPartition::default().with_partition(it.index);
        (it, item.with_current_leader_epoch(it.epoch).with_leader_epoch(it.epoch))
    }));
    let topics =
        topics.map(|(name, items)| OffsetForLeaderTopic::default().with_topic(name).with_partitions(items));
    OffsetForLeaderEpochRequest::default().with_replica_id((-1).into()).with_topics(topics.collect())
}
