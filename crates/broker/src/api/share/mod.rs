//! Share groups (KIP-932): members' heartbeats, fetches and acknowledgements, what administrators ask of them, and the calls
//! between brokers by which their state is kept.

mod acknowledge;
mod acks;
mod dead_letter_count;
mod describe;
mod fetch;
mod fetch_response;
mod heartbeat;
mod mirrored;
mod offsets;
mod partition_status;
mod queue;
mod redeliver;
mod sessionless;
mod state;

pub use acknowledge::ShareAcknowledge;
pub use dead_letter_count::{DeadLetterTopic, count_dead_letters};
pub use describe::ShareGroupDescribe;
pub use fetch::ShareFetch;
pub use heartbeat::ShareGroupHeartbeat;
pub(super) use mirrored::{SHARE_CALLS_MAX, serve_mirror};
pub(super) use offsets::delete_states;
pub use offsets::{AlterShareGroupOffsets, DeleteShareGroupOffsets, DescribeShareGroupOffsets};
pub(crate) use partition_status::DescribeSharePartitions;
pub(crate) use queue::DescribeQueue;
pub use queue::{QueuePartition, measure_queues};
pub(super) use redeliver::RedeliverShareRecords;
pub use state::{
    DeleteShareGroupState, InitializeShareGroupState, ReadShareGroupState, ReadShareGroupStateSummary,
    WriteShareGroupState,
};

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::protocol::StrBytes;

use super::RequestContext;
use super::auto_create::auto_create;
use super::errors::standard_text;
use super::groups::access::check_topic;
use super::groups::{ask, kept};
use crate::coordinator::routing::SHARE_GROUP_STATE;
use crate::metadata::Endpoint;
use crate::schema::text;
use crate::security::acl::Operation;
use crate::types::{CollectBTree, ErrorCode, NodeId, TopicId};

/// The feature that gates share groups, and the level from which they are there.
const FEATURE: (&str, i16) = ("share.version", 1);
/// The longest id of a member: a UUID as people read it.
const MEMBER_ID_UNITS_MAX: usize = 36;

/// True if the cluster has share groups.
fn share_groups_enabled(cx: &RequestContext) -> bool {
    cx.broker.image().features().level(FEATURE.0) >= FEATURE.1
}

/// The topics that the client may not read, each with its error. An unknown id is among them, because the topic could appear
/// during the request and would then be served unchecked.
fn denied_topics(cx: &RequestContext, topics: impl Iterator<Item = TopicId>) -> BTreeMap<TopicId, ErrorCode> {
    if !cx.has_authorizer() {
        return BTreeMap::new();
    }
    let image = cx.broker.image();
    let check = |id| {
        let topic = image.topics().get_by_id(id).ok_or(ErrorCode::UnknownTopicId)?;
        check_topic(cx, Operation::Read, &topic.name)
    };
    let distinct: BTreeSet<TopicId> = topics.collect_btree();
    distinct.into_iter().filter_map(|id| Some((id, check(id).err()?))).collect_btree()
}

/// True if a member can be known by `id`.
fn is_member_id(id: &str) -> bool {
    !id.is_empty() && id.encode_utf16().count() <= MEMBER_ID_UNITS_MAX
}

/// Makes the topic of share coordinators if it is not there and they are to keep anything.
async fn make_state_topic(cx: &RequestContext) {
    if cx.broker.config.group_share_state_is_kept {
        auto_create(cx, [SHARE_GROUP_STATE].into_iter()).await;
    }
}

/// What is said of an error besides its code.
fn message(error: ErrorCode) -> Option<StrBytes> {
    error.is_err().then(|| text(error_text(error)))
}

/// Kafka's text for a denial, which clients show to users; the name of any other error.
fn error_text(error: ErrorCode) -> &'static str {
    match error {
        ErrorCode::TopicAuthorizationFailed
        | ErrorCode::GroupAuthorizationFailed
        | ErrorCode::ClusterAuthorizationFailed => standard_text(error),
        other => other.name(),
    }
}

/// Where the leader of a partition can be reached, for whoever asked the wrong broker.
fn leader_of(cx: &RequestContext, topic: TopicId, index: i32) -> Option<(NodeId, i32, Option<Endpoint>)> {
    let image = cx.broker.image();
    let partition = image.topics().get_by_id(topic)?.partition(index)?;
    let broker = image.brokers().get(partition.leader);
    let endpoint = broker.and_then(|broker| broker.endpoint(&cx.connection.listener.name)).cloned();
    Some((partition.leader, partition.leader_epoch, endpoint))
}

/// True for errors that a client meets with a look at the metadata.
fn asked_wrong_broker(error: ErrorCode) -> bool {
    matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch)
}

/// The error of a fetch of one partition, of those that share consumers know; they end at any other.
fn fetch_error(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NotLeaderOrFollower
        | ErrorCode::FencedLeaderEpoch
        | ErrorCode::UnknownTopicOrPartition
        | ErrorCode::UnknownTopicId
        | ErrorCode::KafkaStorageError
        | ErrorCode::OffsetNotAvailable
        | ErrorCode::CorruptMessage
        | ErrorCode::None => error,
        _ => ErrorCode::UnknownServerError,
    }
}
