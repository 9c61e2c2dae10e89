//! OffsetCommit: remember how far a group has read.

use std::sync::Arc;

use super::access::{check_group, topic_to_commit};
use super::{CommitAnswer, ask, kept, kept_option, mismatched};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{CommitPartition, CommitTopic, OffsetCommit as Commit, TopicErrors};
use crate::coordinator::group::{Command, Reply};
use crate::metadata::Topic;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use crate::schema::api::{OffsetCommitRequest, OffsetCommitResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, PartitionIndex, TopicId};

/// From this version on members may be of consumer groups, and a group that is not there has an error of its own
/// (KIP-848).
const MEMBER_EPOCHS_FROM: i16 = 9;
/// From this version on topics go by id (KIP-848).
const TOPIC_IDS_FROM: i16 = 10;

/// Key 8.
pub struct OffsetCommit;

impl Api for OffsetCommit {
    type Request = OffsetCommitRequest;
    type Response = OffsetCommitResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 2..=10;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: OffsetCommitRequest) -> OffsetCommitResponse {
        // What is not there is answered here; the answer keeps the order of the request.
        let found = find_topics(cx, &request);
        let known =
            request.topics.iter().zip(&found).filter_map(|(t, found)| Some((t, found.as_ref().ok()?)));
        let topics = known.map(|(topic, found)| commit_topic(topic, found));
        let topics: Vec<CommitTopic> = topics.filter(|topic| !topic.partitions.is_empty()).collect();
        let committed = match topics.is_empty() {
            true => Ok(Vec::new()),
            false => {
                let command = Command::Commit(Commit {
                    producer: None,
                    group: kept(&request.group_id),
                    generation: request.generation_id_or_member_epoch,
                    member: kept(&request.member_id),
                    instance_id: kept_option(request.group_instance_id.as_ref()),
                    retention_ms: request.retention_time_ms,
                    topics,
                    knows_member_epochs: cx.version >= MEMBER_EPOCHS_FROM,
                });
                match ask(cx, &request.group_id, command).await {
                    Ok(Reply::Commit(committed)) => committed,
                    Ok(other) => Err(mismatched(&other)),
                    Err(refused) => Err(refused.error_code()),
                }
            }
        };
        let response = answer(&request, &found, committed);
        let codes = response.topics.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        cx.record_first_error(Resource::Group(&request.group_id), codes);
        response
    }
}

/// Each topic of the request, or why there is none.
fn find_topics(cx: &RequestContext, request: &OffsetCommitRequest) -> Vec<Result<Arc<Topic>, ErrorCode>> {
    let image = cx.broker.metadata.load();
    let allowed = check_group(cx, Operation::Read, &request.group_id);
    let found = |topic: &OffsetCommitRequestTopic| {
        let id = (cx.version >= TOPIC_IDS_FROM).then_some(TopicId(topic.topic_id));
        allowed.and_then(|()| topic_to_commit(cx, &image, id, &topic.name))
    };
    request.topics.iter().map(found).collect()
}

/// What is to be committed for the partitions that are there; perhaps for none.
fn commit_topic(topic: &OffsetCommitRequestTopic, found: &Topic) -> CommitTopic {
    let there = topic.partitions.iter().filter(|p| found.partition(p.partition_index).is_some());
    let partition = |p: &OffsetCommitRequestPartition| CommitPartition {
        index: p.partition_index,
        offset: p.committed_offset,
        leader_epoch: p.committed_leader_epoch,
        metadata: kept_option(p.committed_metadata.as_ref()).unwrap_or_default(),
    };
    let partitions = there.map(partition).collect();
    CommitTopic { name: found.name.clone(), id: found.id, partitions }
}

fn answer(
    request: &OffsetCommitRequest,
    found: &[Result<Arc<Topic>, ErrorCode>],
    committed: Result<Vec<TopicErrors>, ErrorCode>,
) -> OffsetCommitResponse {
    let mut committed = CommitAnswer::new(committed);
    let mut topics = Vec::with_capacity(request.topics.len());
    for (topic, found) in request.topics.iter().zip(found) {
        let partitions = committed.of_topic(found, topic.partitions.iter().map(|p| p.partition_index));
        let partition = |(index, error): (PartitionIndex, ErrorCode)| {
            OffsetCommitResponsePartition::default().with_partition_index(index).with_error_code(error.code())
        };
        let answer = OffsetCommitResponseTopic::default()
            .with_name(topic.name.clone())
            .with_topic_id(topic.topic_id)
            .with_partitions(partitions.map(partition).collect());
        topics.push(answer);
    }
    OffsetCommitResponse::default().with_topics(topics)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;

    #[test]
    fn offsets_are_kept_with_the_id_of_their_topic_also_for_who_uses_names() {
        let image = image(&[("a", 1)], &[]);
        let found = image.topics().get("a").expect("it was made");
        let partitions = vec![OffsetCommitRequestPartition::default()];
        let topic = OffsetCommitRequestTopic { partitions, ..Default::default() };
        let commit = commit_topic(&topic, found);
        assert_eq!((&*commit.name, commit.id, commit.partitions.len()), ("a", found.id, 1));
    }
}
