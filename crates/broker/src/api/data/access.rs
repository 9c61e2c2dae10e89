//! The authorization of requests for partitions.
//!
//! A name is authorized before it is looked up, so a denial does not reveal whether the topic exists. An id is resolved first.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::api::RequestContext;
use crate::api::internal_topics::is_internal;
use crate::replica::TopicReplicas;
use crate::schema::api::ProduceRequest;
use crate::schema::api::produce_request::TopicProduceData;
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, TopicId};
use crate::wire::batch::BatchHeader;

/// From this version on Produce names topics by id (KIP-516).
pub(super) const PRODUCE_TOPIC_ID_FROM: i16 = 13;

/// The errors of the topics of a produce that must not be written, by their position in the request.
pub(in crate::api) type RejectedTopics = BTreeMap<usize, ErrorCode>;

pub(super) fn check_topic(cx: &RequestContext, operation: Operation, name: &str) -> Result<(), ErrorCode> {
    cx.authorize(operation, Resource::Topic(name)).then_some(()).ok_or(ErrorCode::TopicAuthorizationFailed)
}

/// Looks a topic up if the operation is allowed on it.
pub(super) fn authorized_topic(
    cx: &RequestContext,
    operation: Operation,
    name: &str,
) -> Result<Arc<TopicReplicas>, ErrorCode> {
    check_topic(cx, operation, name)?;
    cx.broker.replicas.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition)
}

/// Looks a topic up for a request about its offsets. A node needs no ACL on the topic.
pub(super) fn described_topic(
    cx: &RequestContext,
    is_node: bool,
    name: &str,
) -> Result<Arc<TopicReplicas>, ErrorCode> {
    if is_node {
        return cx.broker.replicas.topic(name).ok_or(ErrorCode::UnknownTopicOrPartition);
    }
    authorized_topic(cx, Operation::Describe, name)
}

/// Authorizes a produce before any of its batches has an effect, such as adding a partition to a transaction.
///
/// # Errors
///
/// TRANSACTIONAL_ID_AUTHORIZATION_FAILED, which fails every partition.
pub(super) fn authorize_produce(
    cx: &RequestContext,
    request: &ProduceRequest,
) -> Result<RejectedTopics, ErrorCode> {
    if !cx.has_authorizer() {
        return Ok(RejectedTopics::new());
    }
    // Validation rejects a partition with more than one batch, so the first header of each is enough.
    let partitions = request.topic_data.iter().flat_map(|topic| &topic.partition_data);
    let mut headers = partitions.filter_map(|partition| BatchHeader::new(partition.records.as_deref()?));
    if headers.any(|header| header.is_transactional()) {
        let id = request.transactional_id.as_ref();
        if !id.is_some_and(|id| cx.authorize(Operation::Write, Resource::TransactionalId(id))) {
            return Err(ErrorCode::TransactionalIdAuthorizationFailed);
        }
    }
    let mut rejected = RejectedTopics::new();
    for (position, topic) in request.topic_data.iter().enumerate() {
        if let Err(error) = check_produced_topic(cx, topic) {
            rejected.insert(position, error);
        }
    }
    Ok(rejected)
}

fn check_produced_topic(cx: &RequestContext, topic: &TopicProduceData) -> Result<(), ErrorCode> {
    let resolved;
    let name: &str = if cx.version >= PRODUCE_TOPIC_ID_FROM {
        // The error stands even if the topic appears before the append, because the topic has not been authorized.
        resolved =
            cx.broker.replicas.topic_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UnknownTopicId)?;
        &resolved.name
    } else {
        &topic.name
    };
    check_topic(cx, Operation::Write, name)?;
    // Any client can call itself `__admin_client`, and WRITE on `*` includes the internal topics.
    let is_administrator = || {
        &*cx.client_id == super::produce::ADMIN_CLIENT
            && (cx.is_allowed(Operation::Alter, Resource::Cluster)
                || cx.authorize(Operation::ClusterAction, Resource::Cluster))
    };
    if is_internal(name) && !is_administrator() { Err(ErrorCode::InvalidTopicException) } else { Ok(()) }
}
