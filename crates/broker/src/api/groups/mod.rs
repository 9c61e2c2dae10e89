//! Groups: joining, staying, leaving; committed offsets; what operators ask about them.
//!
//! Handlers turn requests into commands of [`crate::coordinator::group`], send them to the shard that keeps the group,
//! and turn what it says into answers.

pub(super) mod access;
mod commit_answer;
mod consumer_group_describe;
mod consumer_group_heartbeat;
mod delete_groups;
mod describe_groups;
mod find_coordinator;
mod heartbeat;
mod join_group;
mod leave_group;
mod list_groups;
pub mod mirror_groups;
mod offset_commit;
mod offset_delete;
mod offset_fetch;
#[cfg(feature = "schema-registry")]
mod outside_registry;
mod streams_group_describe;
mod streams_group_heartbeat;
mod streams_group_topology_description_update;
mod sync_group;
mod unmade_topics;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

pub(super) use commit_answer::CommitAnswer;
pub use consumer_group_describe::ConsumerGroupDescribe;
pub use consumer_group_heartbeat::ConsumerGroupHeartbeat;
pub use delete_groups::DeleteGroups;
pub use describe_groups::DescribeGroups;
pub use find_coordinator::FindCoordinator;
pub use heartbeat::Heartbeat;
pub use join_group::JoinGroup;
pub use leave_group::LeaveGroup;
pub use list_groups::ListGroups;
pub use offset_commit::OffsetCommit;
pub use offset_delete::OffsetDelete;
pub use offset_fetch::OffsetFetch;
pub use streams_group_describe::StreamsGroupDescribe;
pub use streams_group_heartbeat::StreamsGroupHeartbeat;
pub use streams_group_topology_description_update::StreamsGroupTopologyDescriptionUpdate;
pub use sync_group::SyncGroup;
pub use unmade_topics::UnmadeTopics;

use crate::api::RequestContext;
use crate::coordinator::group::consumer::access::TopicAccess;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::group::{Command, Reply};
use crate::coordinator::routing::{self, CONSUMER_OFFSETS};
use crate::coordinator::runtime::Refused;
use crate::schema::text;
use crate::types::{ErrorCode, PartitionIndex};

/// The partition of `__consumer_offsets` that keeps `group`; NOT_COORDINATOR while the topic is not there.
pub(super) fn partition_of(cx: &RequestContext, group: &str) -> Result<PartitionIndex, Refused> {
    let image = cx.broker.metadata.load();
    routing::partition_of(&image, CONSUMER_OFFSETS, group).ok_or(Refused::NotCoordinator)
}

/// Asks the shard that keeps `group`.
pub(super) async fn ask(cx: &RequestContext, group: &str, command: Command) -> Result<Reply, Refused> {
    let partition = partition_of(cx, group)?;
    cx.broker.groups.request(partition, command).await
}

/// Like [`ask`], for commands that may start the resolution of regular expressions: the shard also gets the client's access to topics.
async fn ask_as_member(cx: &RequestContext, group: &str, command: Command) -> Result<Reply, Refused> {
    ask_with(cx, group, command, access::topic_access(cx), None).await
}

/// Like [`ask`], with what the command has no field for: the client's access to topics, and its reason to join or leave (KIP-800).
async fn ask_with(
    cx: &RequestContext,
    group: &str,
    command: Command,
    access: Option<TopicAccess>,
    reason: Option<Arc<str>>,
) -> Result<Reply, Refused> {
    if access.is_none() && reason.is_none() {
        return ask(cx, group, command).await;
    }
    let prepare = Box::new(move |soft: &mut Soft| {
        if let Some(access) = access {
            soft.set_sender(access);
        }
        if let Some(reason) = reason {
            soft.set_reason(reason);
        }
    });
    cx.broker.groups.request_prepared(partition_of(cx, group)?, command, prepare).await
}

/// The reason in a JoinGroup or LeaveGroup request, if it has one.
fn reason_of(reason: Option<&StrBytes>) -> Option<Arc<str>> {
    reason.filter(|reason| !reason.is_empty()).map(kept)
}

/// The same for who may have to wait for other members: for no longer than this node goes on.
async fn ask_and_wait(
    cx: &RequestContext,
    group: &str,
    command: Command,
    reason: Option<Arc<str>>,
) -> Result<Reply, Refused> {
    tokio::select! {
        biased;
        reply = ask_with(cx, group, command, access::topic_access(cx), reason) => reply,
        () = cx.connection.fetch_waiter.ended() => Err(Refused::NotCoordinator),
    }
}

/// Asks each shard that keeps some of `groups` about those, and gives what it says of each. `said` takes that out of the
/// reply; `failed` says it of the groups of a shard that does not answer.
async fn ask_about<T>(
    cx: &RequestContext,
    groups: BTreeSet<GroupId>,
    command: fn(Vec<GroupId>) -> Command,
    said: fn(Reply) -> Result<Vec<(GroupId, T)>, ErrorCode>,
    failed: fn(ErrorCode) -> T,
) -> BTreeMap<GroupId, T> {
    let mut placed: BTreeMap<Result<PartitionIndex, ErrorCode>, Vec<GroupId>> = BTreeMap::new();
    for group in groups {
        let partition = partition_of(cx, &group).map_err(Refused::error_code);
        placed.entry(partition).or_default().push(group);
    }
    let mut found = BTreeMap::new();
    for (partition, ids) in placed {
        let answered = match partition {
            Err(error) => Err(error),
            Ok(partition) => match cx.broker.groups.request(partition, command(ids.clone())).await {
                Ok(reply) => said(reply),
                Err(refused) => Err(refused.error_code()),
            },
        };
        match answered {
            Ok(each) => found.extend(each),
            Err(error) => found.extend(ids.into_iter().map(|id| (id, failed(error)))),
        }
    }
    found
}

/// A reply of another kind than the command's cannot be; if it is, the client hears of an error of ours.
pub(super) fn mismatched(reply: &Reply) -> ErrorCode {
    tracing::error!(?reply, "Unexpected reply from the group coordinator");
    ErrorCode::UnknownServerError
}

/// Text that outlives the request it came in. Most notes of commits are empty, and take no room so.
pub(super) fn kept(text: &StrBytes) -> Arc<str> {
    if text.is_empty() { Arc::default() } else { Arc::from(&**text) }
}

pub(super) fn kept_option(text: Option<&StrBytes>) -> Option<Arc<str>> {
    text.map(kept)
}

fn text_option(of: Option<&Arc<str>>) -> Option<StrBytes> {
    of.map(|of| text(of))
}

/// True if consumer groups are served (KIP-848).
fn consumer_protocol_is_on(cx: &RequestContext) -> bool {
    protocol_is_on(cx, "group.version", "consumer")
}

/// True if streams groups are served (KIP-1071).
fn streams_protocol_is_on(cx: &RequestContext) -> bool {
    protocol_is_on(cx, "streams.version", "streams")
}

/// True if `feature` is at 1, and `group.coordinator.rebalance.protocols` names `protocol`.
fn protocol_is_on(cx: &RequestContext, feature: &str, protocol: &str) -> bool {
    let protocols = &cx.broker.config.group_coordinator_rebalance_protocols;
    cx.broker.image().features().level(feature) >= 1 && protocols.iter().any(|p| p == protocol)
}

/// The error that the whole request gets for an empty group id, where Kafka does not allow one.
fn invalid_group(group: &str) -> Option<ErrorCode> {
    group.is_empty().then_some(ErrorCode::InvalidGroupId)
}
