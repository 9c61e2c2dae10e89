//! TxnOffsetCommit: remember how far a group has read, once a transaction commits (KIP-98, KIP-447, KIP-890, KIP-1319).

use std::sync::Arc;

use super::check_id;
use super::txn_verifier::{ClientSupport, Question};
use super::verification::is_required;
use crate::api::groups::access::{check_group, topic_to_commit};
use crate::api::groups::{CommitAnswer, kept, kept_option, mismatched, partition_of};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{CommitPartition, CommitTopic, OffsetCommit as Commit, TopicErrors};
use crate::coordinator::group::{Command, Reply};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::coordinator::runtime::Refused;
use crate::coordinator::shard::Producer;
use crate::metadata::Topic;
use crate::replica::{TxnBegin, Verification};
use crate::schema::api::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use crate::schema::api::txn_offset_commit_response::{
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use crate::schema::api::{TxnOffsetCommitRequest, TxnOffsetCommitResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, PartitionIndex, TopicId, TopicName};

/// From this version on topics go by id (KIP-1319).
const TOPIC_IDS_FROM: i16 = 6;
/// From this version on a group that is not there and a stale member epoch have errors of their own (KIP-1319).
const MEMBER_EPOCHS_FROM: i16 = 6;
/// From this version on producers know what a coordinator that loads is.
const LOADING_KNOWN_FROM: i16 = 2;

/// Key 28.
pub struct TxnOffsetCommit;

impl Api for TxnOffsetCommit {
    type Request = TxnOffsetCommitRequest;
    type Response = TxnOffsetCommitResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=6;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: TxnOffsetCommitRequest) -> TxnOffsetCommitResponse {
        let image = cx.broker.image();
        let allowed = check_id(cx, Operation::Write, &request.transactional_id)
            .and_then(|()| check_group(cx, Operation::Read, &request.group_id));
        let find = |topic: &TxnOffsetCommitRequestTopic| {
            let id = (cx.version >= TOPIC_IDS_FROM).then_some(TopicId(topic.topic_id));
            allowed.and_then(|()| topic_to_commit(cx, &image, id, &topic.name))
        };
        let found: Vec<Result<Arc<Topic>, ErrorCode>> = request.topics.iter().map(find).collect();
        let known =
            request.topics.iter().zip(&found).filter_map(|(t, found)| Some((t, found.as_ref().ok()?)));
        let topics = known.map(|(topic, found)| {
            let there = topic.partitions.iter().filter(|p| found.partition(p.partition_index).is_some());
            let partitions = there.map(|p| CommitPartition {
                index: p.partition_index,
                offset: p.committed_offset,
                leader_epoch: p.committed_leader_epoch,
                metadata: kept_option(p.committed_metadata.as_ref()).unwrap_or_default(),
            });
            let partitions = partitions.collect();
            CommitTopic { name: found.name.clone(), id: found.id, partitions }
        });
        let topics: Vec<CommitTopic> = topics.filter(|topic| !topic.partitions.is_empty()).collect();
        let committed = match topics.is_empty() {
            true => Ok(Vec::new()),
            false => commit(cx, &request, topics).await,
        };
        let committed = committed.map_err(|error| match error {
            ErrorCode::CoordinatorLoadInProgress if cx.version < LOADING_KNOWN_FROM => {
                ErrorCode::CoordinatorNotAvailable
            }
            other => other,
        });
        let mut answer = CommitAnswer::new(committed);
        let mut response = TxnOffsetCommitResponse::default();
        for (topic, found) in request.topics.iter().zip(&found) {
            let partitions = answer.of_topic(found, topic.partitions.iter().map(|p| p.partition_index));
            let partitions = partitions.map(|(partition_index, error)| TxnOffsetCommitResponsePartition {
                partition_index,
                error_code: error.code(),
            });
            response.topics.push(TxnOffsetCommitResponseTopic {
                name: topic.name.clone(),
                topic_id: topic.topic_id,
                partitions: partitions.collect(),
            });
        }
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        cx.record_first_error(Resource::Group(&request.group_id), codes);
        response
    }
}

async fn commit(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
    topics: Vec<CommitTopic>,
) -> Result<Vec<TopicErrors>, ErrorCode> {
    if request.group_id.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    let partition = partition_of(cx, &request.group_id).map_err(Refused::error_code)?;
    let verification = verify(cx, request, partition).await?;
    let command = Command::Commit(Commit {
        producer: Some(Producer { id: request.producer_id.0, epoch: request.producer_epoch }),
        group: kept(&request.group_id),
        generation: request.generation_id_or_member_epoch,
        member: kept(&request.member_id),
        instance_id: kept_option(request.group_instance_id.as_ref()),
        retention_ms: -1,
        topics,
        knows_member_epochs: cx.version >= MEMBER_EPOCHS_FROM,
    });
    match cx.broker.groups.request_verified(partition, command, verification).await {
        // What is an epoch to others is a generation to older producers.
        Ok(Reply::Commit(Err(ErrorCode::StaleMemberEpoch))) if cx.version < MEMBER_EPOCHS_FROM => {
            Err(ErrorCode::IllegalGeneration)
        }
        Ok(Reply::Commit(committed)) => committed,
        Ok(other) => Err(mismatched(&other)),
        Err(refused) => Err(refused.error_code()),
    }
}

/// Has the transaction's coordinator say that the group's partition is part of the transaction, or add it.
async fn verify(
    cx: &RequestContext,
    request: &TxnOffsetCommitRequest,
    index: PartitionIndex,
) -> Result<Verification, ErrorCode> {
    let support = ClientSupport::of_txn_offset_commit(cx.version);
    let is_required = is_required(cx);
    if !is_required && !support.supports_epoch_bump() {
        return Ok(Verification::default());
    }
    let begin = TxnBegin {
        producer_id: request.producer_id.0,
        producer_epoch: request.producer_epoch,
        sequence: -1,
        supports_epoch_bump: support.supports_epoch_bump(),
    };
    let partition = cx.broker.replicas.partition(CONSUMER_OFFSETS, index).map_err(to_committer)?;
    let begun = partition.begin_verification(&begin, cx.broker.clock.now()).map_err(to_committer)?;
    let Some(guard) = begun else { return Ok(Verification { is_required, guard: None }) };
    let question = Question {
        transactional_id: Arc::from(&*request.transactional_id.0),
        producer_id: request.producer_id.0,
        producer_epoch: request.producer_epoch,
        partitions: vec![(TopicName::from(CONSUMER_OFFSETS), index)],
        support,
    };
    match cx.broker.txn_verifier.ask(question).await.into_values().next() {
        Some(error) => Err(to_committer(error)),
        None => Ok(Verification { is_required, guard: Some(guard) }),
    }
}

/// An error of the partition or of the transaction's coordinator, as one of the group's coordinator.
fn to_committer(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::UnknownTopicOrPartition | ErrorCode::NotEnoughReplicas | ErrorCode::RequestTimedOut => {
            ErrorCode::CoordinatorNotAvailable
        }
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        // Retried without a search for another coordinator, also by producers that do not expect the error itself.
        ErrorCode::NetworkException => ErrorCode::CoordinatorLoadInProgress,
        other => other,
    }
}
