//! Authorization checks that the group, transaction and share group APIs have in common.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::api::RequestContext;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::consumer::access::TopicAccess;
use crate::coordinator::group::modern::Partitions;
use crate::metadata::{MetadataImage, Topic};
use crate::security::acl::{Operation, Resource};
use crate::security::authorizer::{AuthorizationContext, Purpose};
use crate::types::{CollectBTree, ErrorCode, TopicId};

/// Fails with `GROUP_AUTHORIZATION_FAILED` unless the operation is allowed.
pub(in crate::api) fn check_group(
    cx: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    cx.authorize(operation, Resource::Group(group)).then_some(()).ok_or(ErrorCode::GroupAuthorizationFailed)
}

/// Fails with `TOPIC_AUTHORIZATION_FAILED` unless the operation is allowed.
pub(in crate::api) fn check_topic(
    cx: &RequestContext,
    operation: Operation,
    topic: &str,
) -> Result<(), ErrorCode> {
    cx.authorize(operation, Resource::Topic(topic)).then_some(()).ok_or(ErrorCode::TopicAuthorizationFailed)
}

/// Fails with `TOPIC_AUTHORIZATION_FAILED` unless the client may describe all of the topics.
pub(in crate::api) fn check_describe_all<'a>(
    cx: &RequestContext,
    topics: impl Iterator<Item = &'a str>,
) -> Result<(), ErrorCode> {
    if !cx.has_authorizer() {
        return Ok(());
    }
    let distinct: BTreeSet<&str> = topics.collect_btree();
    distinct.into_iter().try_for_each(|topic| check_topic(cx, Operation::Describe, topic))
}

/// Finds a topic whose offsets are to be committed. An unknown id is reported before authorization, and an unknown name after
/// it, so that a denial does not reveal whether a name exists.
pub(in crate::api) fn topic_to_commit(
    cx: &RequestContext,
    image: &MetadataImage,
    id: Option<TopicId>,
    name: &str,
) -> Result<Arc<Topic>, ErrorCode> {
    let topic = match id {
        Some(id) => Some(image.topics().get_by_id(id).ok_or(ErrorCode::UnknownTopicId)?),
        None => image.topics().get(name),
    };
    check_topic(cx, Operation::Read, topic.map_or(name, |topic| &topic.name))?;
    topic.cloned().ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Fails the description of a whole group if it would name an assigned topic that the client may not describe.
pub(in crate::api) fn check_assignments<'a>(
    cx: &RequestContext,
    image: &MetadataImage,
    assignments: impl Iterator<Item = &'a Partitions>,
) -> Result<(), Refusal> {
    let ids = assignments.flat_map(|assignment| assignment.by_topic().map(|(id, _)| id));
    let names = ids.filter_map(|id| image.topics().get_by_id(id)).map(|topic| &*topic.name);
    let message = "The group has described topic(s) that the client is not authorized to describe.";
    check_describe_all(cx, names).map_err(|error| Refusal::new(error, message))
}

/// Removes the groups that the client may not describe from `groups`, and returns them.
pub(super) fn take_denied(cx: &RequestContext, groups: &mut BTreeSet<Arc<str>>) -> Vec<Arc<str>> {
    groups.extract_if(.., |group| !cx.authorize(Operation::Describe, Resource::Group(group))).collect()
}

/// Lets the coordinator check later which topics the client may describe. `None` without an authorizer.
///
/// The result does not refer to the request or its connection, because the coordinator keeps it while the client is a member.
pub(super) fn topic_access(cx: &RequestContext) -> Option<TopicAccess> {
    let authorizer = Arc::clone(cx.security().authorizer.as_ref()?);
    let (principal, address) = (cx.principal().clone(), cx.connection.peer.ip().to_canonical());
    let (api_key, listener) = (cx.api_key, Arc::clone(&cx.connection.listener.name));
    let client_id = cx.client_id.to_string();
    let client = (principal.clone(), address);
    Some(TopicAccess::new(client, move |topic| {
        let context = AuthorizationContext {
            principal: &principal,
            address,
            api_key,
            listener: &listener,
            client_id: &client_id,
        };
        authorizer.authorize(context, Operation::Describe, Resource::Topic(topic), Purpose::Filter)
    }))
}
