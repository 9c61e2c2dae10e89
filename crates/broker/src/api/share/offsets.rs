//! What administrators ask of share groups' positions: DescribeShareGroupOffsets, AlterShareGroupOffsets and
//! DeleteShareGroupOffsets.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

use super::mirrored::OriginsReport;
use super::{ask, error_text, kept, make_state_topic, message, share_groups_enabled, text};
use crate::api::groups::access::{check_group, check_topic};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::share::Topics;
use crate::coordinator::group::{Command, Reply};
use crate::coordinator::share::command::Summary;
use crate::replica::{Isolation, OffsetQuery};
use crate::schema::api;
use crate::schema::message_text::SHARE_STATE_MISSING;
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode, PartitionIndex, TopicId};

/// From this version on the lag is told (KIP-1226).
const LAG_FROM: i16 = 1;

/// Kafka reports disabled share groups before it authorizes the group.
fn authorize(cx: &RequestContext, operation: Operation, group: &str) -> Result<(), ErrorCode> {
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    check_group(cx, operation, group)
}

/// The partitions that the group has positions for.
async fn positions(cx: &RequestContext, group: &Arc<str>) -> Result<Topics, ErrorCode> {
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    match ask(cx, group, Command::SharePositions(Arc::clone(group))).await {
        Ok(Reply::SharePositions(positions)) => positions,
        Ok(_) => Err(ErrorCode::UnknownServerError),
        Err(refused) => Err(refused.error_code()),
    }
}

/// The same; a group that is not there has none.
async fn positions_if_any(cx: &RequestContext, group: &Arc<str>) -> Result<Topics, ErrorCode> {
    match positions(cx, group).await {
        Err(ErrorCode::GroupIdNotFound) => Ok(Topics::new()),
        known => known,
    }
}

/// The positions of a group that the client may describe. As with OffsetFetch, a group that does not exist is no error.
pub(super) async fn describable_positions(cx: &RequestContext, group: &Arc<str>) -> Result<Topics, ErrorCode> {
    authorize(cx, Operation::Describe, group)?;
    positions_if_any(cx, group).await
}

/// False for a topic that is left out where all of a group's positions are described.
pub(super) fn may_describe(cx: &RequestContext, topic: &str) -> bool {
    cx.is_allowed(Operation::Describe, Resource::Topic(topic))
}

/// Deletes everything that share coordinators keep of a group that is about to be deleted. A group that is no share group, or
/// is not there, has nothing.
///
/// # Errors
///
/// `NON_EMPTY_GROUP` while there are members, and what coordinators answer.
pub(in crate::api) async fn delete_states(cx: &RequestContext, group: &Arc<str>) -> Result<(), ErrorCode> {
    match positions(cx, group).await {
        Ok(_) => {}
        Err(ErrorCode::GroupIdNotFound | ErrorCode::UnsupportedVersion | ErrorCode::InvalidGroupId) => {
            return Ok(());
        }
        Err(error) => return Err(error),
    }
    let outcomes = forget(cx, group, None).await?;
    outcomes.into_values().find(|error| error.is_err()).map_or(Ok(()), Err)
}

/// Deletes positions for whole topics, or all; an error per topic, and nothing for those that there were none of.
async fn forget(
    cx: &RequestContext,
    group: &Arc<str>,
    topics: Option<Vec<TopicId>>,
) -> Result<BTreeMap<TopicId, ErrorCode>, ErrorCode> {
    let gone = match ask(cx, group, Command::ShareForget(Arc::clone(group), topics)).await {
        Ok(Reply::SharePositions(gone)) => gone?,
        Ok(_) => return Err(ErrorCode::UnknownServerError),
        Err(refused) => return Err(refused.error_code()),
    };
    let mut outcomes: BTreeMap<TopicId, ErrorCode> =
        gone.keys().map(|&id| (id, ErrorCode::None)).collect_btree();
    let partitions = gone.iter().flat_map(|(&id, (_, indexes))| indexes.iter().map(move |&p| (id, p)));
    for (topic, _, outcome) in cx.broker.share.states().delete(Arc::clone(group), partitions.collect()).await
    {
        if let Err(error) = outcome {
            outcomes.insert(topic, error);
        }
    }
    let done = outcomes.iter().filter(|(_, error)| !error.is_err()).map(|(&id, _)| id).collect();
    match ask(cx, group, Command::ShareForgotten(Arc::clone(group), done)).await {
        Ok(_) => Ok(outcomes),
        Err(refused) => Err(refused.error_code()),
    }
}

/// Key 90.
pub struct DescribeShareGroupOffsets;

impl Api for DescribeShareGroupOffsets {
    type Request = api::DescribeShareGroupOffsetsRequest;
    type Response = api::DescribeShareGroupOffsetsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        use api::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseGroup as Group;
        let mut groups = Vec::with_capacity(request.groups.len());
        for asked in request.groups {
            let id = kept(&asked.group_id);
            let known = match cx.check_room() {
                Err(error) => Err(error),
                Ok(()) => describable_positions(cx, &id).await,
            };
            let answer = match known {
                Ok(known) => {
                    let mut origins = OriginsReport::new(&cx.broker.image(), &id);
                    let topics = describe(cx, &id, &known, asked.topics, &mut origins).await;
                    Group { group_id: asked.group_id, topics, error_message: origins.into_message(cx), ..Group::default() }
                }
                Err(error) => Group {
                    group_id: asked.group_id,
                    error_code: error.code(),
                    error_message: message(error),
                    ..Group::default()
                },
            };
            let alone = Self::Response { groups: vec![answer], ..Self::Response::default() };
            groups.extend(cx.said(alone).groups);
        }
        Self::Response { groups, ..Self::Response::default() }
    }
}

type AskedTopic = api::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic;
type AnsweredTopic = api::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponseTopic;
type AnsweredPartition =
    api::describe_share_group_offsets_response::DescribeShareGroupOffsetsResponsePartition;

async fn describe(
    cx: &RequestContext,
    group: &Arc<str>,
    known: &Topics,
    asked: Option<Vec<AskedTopic>>,
    origins: &mut OriginsReport,
) -> Vec<AnsweredTopic> {
    let image = cx.broker.image();
    // All there is, or what is asked for.
    let mut denied = Vec::new();
    let wanted: Vec<(StrBytes, TopicId, Vec<PartitionIndex>)> = match asked {
        None => {
            let all = known.iter().filter(|(_, (name, _))| may_describe(cx, name));
            all.map(|(&id, (name, indexes))| (text(name), id, indexes.iter().copied().collect())).collect()
        }
        Some(mut topics) => {
            denied.extend(
                topics.extract_if(.., |t| check_topic(cx, Operation::Describe, &t.topic_name).is_err()),
            );
            let id = |name: &str| image.topics().id_of(name);
            topics.into_iter().map(|t| (t.topic_name.0.clone(), id(&t.topic_name), t.partitions)).collect()
        }
    };
    let has = |id: &TopicId, index: &PartitionIndex| {
        known.get(id).is_some_and(|(_, indexes)| indexes.contains(index))
    };
    let asked = wanted.iter().flat_map(|(_, id, indexes)| indexes.iter().map(move |&index| (*id, index)));
    let asked: Vec<_> = asked.filter(|(id, index)| has(id, index)).collect();
    let ends = match cx.version >= LAG_FROM {
        true => cx.broker.share.states().end_offsets(&asked).await,
        false => BTreeMap::new(),
    };
    let summaries = cx.broker.share.states().summarize(Arc::clone(group), asked).await;
    let summaries: BTreeMap<_, _> =
        summaries.into_iter().map(|(id, index, summary)| ((id, index), summary)).collect_btree();
    for (partition, summary) in &summaries {
        summary.iter().for_each(|it| origins.add(&image, *partition, it));
    }
    let mut topics = Vec::with_capacity(wanted.len());
    for (topic_name, id, indexes) in wanted {
        let partitions = indexes.into_iter().map(|index| {
            let nothing = AnsweredPartition {
                partition_index: index,
                start_offset: -1,
                ..AnsweredPartition::default()
            };
            match summaries.get(&(id, index)) {
                None => nothing,
                Some(Err(error)) => {
                    AnsweredPartition { error_code: error.code(), error_message: message(*error), ..nothing }
                }
                Some(Ok(summary)) => AnsweredPartition {
                    error_message: (*summary == Summary::UNINITIALIZED).then(|| text(SHARE_STATE_MISSING)),
                    start_offset: start(summary),
                    leader_epoch: summary.leader_epoch,
                    lag: lag(cx, (id, index), ends.get(&(id, index)).copied(), summary),
                    ..nothing
                },
            }
        });
        let partitions = partitions.collect();
        topics.push(AnsweredTopic { topic_name: topic_name.into(), topic_id: id.0, partitions });
    }
    topics.extend(denied.into_iter().map(denied_topic));
    topics
}

/// The result for a topic that the client may not describe. Its id is zero, which does not reveal whether it exists.
fn denied_topic(asked: AskedTopic) -> AnsweredTopic {
    let error = ErrorCode::TopicAuthorizationFailed;
    let partitions = asked.partitions.iter().map(|&partition_index| AnsweredPartition {
        partition_index,
        start_offset: -1,
        error_code: error.code(),
        error_message: message(error),
        ..AnsweredPartition::default()
    });
    AnsweredTopic { partitions: partitions.collect(), topic_name: asked.topic_name, topic_id: TopicId::NIL.0 }
}

/// Where the group begins, or -1 as long as it has made nothing of any record: what is kept then is only where it is going to begin,
/// of which Kafka tells nobody.
fn start(summary: &Summary) -> i64 {
    if summary.delivery_complete_count == -1 { -1 } else { summary.start_offset }
}

/// How many records are not done with (KIP-1226); -1 where that is not known. `end` is where the partition ends if another
/// broker leads it.
fn lag(
    cx: &RequestContext,
    (topic, index): (TopicId, PartitionIndex),
    end: Option<i64>,
    summary: &Summary,
) -> i64 {
    if start(summary) == -1 {
        return -1;
    }
    let partition = cx.broker.replicas.topic_by_id(topic).and_then(|topic| topic.partition(index).ok());
    let latest = OffsetQuery::Latest(Isolation::ReadUncommitted);
    let here = partition.and_then(|partition| partition.find_offset(latest, -1).ok().flatten());
    here.map(|at| at.offset)
        .or(end)
        .map_or(-1, |end| (end - summary.start_offset - i64::from(summary.delivery_complete_count)).max(0))
}

/// Key 91.
pub struct AlterShareGroupOffsets;

impl Api for AlterShareGroupOffsets {
    type Request = api::AlterShareGroupOffsetsRequest;
    type Response = api::AlterShareGroupOffsetsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        match alter(cx, &request).await {
            Ok(responses) => Self::Response::default().with_responses(responses),
            Err(error) => Self::Response::default()
                .with_error_code(error.code())
                .with_error_message(Some(refusal(error, &request.group_id))),
        }
    }
}

/// The topics that the client may not read.
fn denied_names<'a>(cx: &RequestContext, topics: impl Iterator<Item = &'a str>) -> BTreeSet<&'a str> {
    topics.filter(|topic| check_topic(cx, Operation::Read, topic).is_err()).collect_btree()
}

fn refusal(error: ErrorCode, group: &str) -> StrBytes {
    match error {
        ErrorCode::GroupIdNotFound => text(&format!("Group {group} not found.")),
        ErrorCode::NonEmptyGroup => text("The group is not empty."),
        other => text(error_text(other)),
    }
}

type AlteredTopic = api::alter_share_group_offsets_response::AlterShareGroupOffsetsResponseTopic;
type AlteredPartition = api::alter_share_group_offsets_response::AlterShareGroupOffsetsResponsePartition;

async fn alter(
    cx: &RequestContext,
    request: &api::AlterShareGroupOffsetsRequest,
) -> Result<Vec<AlteredTopic>, ErrorCode> {
    let group = kept(&request.group_id);
    authorize(cx, Operation::Read, &group)?;
    let denied = denied_names(cx, request.topics.iter().map(|topic| &**topic.topic_name));
    // Refuses what can be refused before anything is made for it; that there is no such group yet is none.
    let known = positions_if_any(cx, &group).await?;
    make_state_topic(cx).await;
    let image = cx.broker.image();
    let mut topics: Topics = BTreeMap::new();
    let mut wanted: BTreeMap<(TopicId, PartitionIndex), i64> = BTreeMap::new();
    for asked in request.topics.iter().filter(|asked| !denied.contains(&**asked.topic_name)) {
        let Some(topic) = image.topics().get(&asked.topic_name) else { continue };
        let there = asked.partitions.iter().filter(|p| topic.partition(p.partition_index).is_some());
        let there: Vec<_> = there.filter(|p| p.start_offset >= 0).collect();
        if there.is_empty() {
            continue;
        }
        let mut indexes: BTreeSet<_> = there.iter().map(|p| p.partition_index).collect_btree();
        if !known.contains_key(&topic.id) {
            // The others begin with them, where the group says. Left to its members, they would pass for partitions that were added to
            // the topic since, and be read from their first record on.
            for (index, _) in topic.iter() {
                indexes.insert(index);
                wanted.entry((topic.id, index)).or_insert(-1);
            }
        }
        wanted.extend(there.iter().map(|p| ((topic.id, p.partition_index), p.start_offset)));
        topics.insert(topic.id, (Arc::clone(&topic.name), indexes));
    }
    let epoch = match ask(cx, &group, Command::ShareAlter(Arc::clone(&group), topics)).await {
        Ok(Reply::ShareAlter(epoch)) => epoch?,
        Ok(_) => return Err(ErrorCode::UnknownServerError),
        Err(refused) => return Err(refused.error_code()),
    };
    let outcomes = cx.broker.share.states().reset(Arc::clone(&group), epoch, &wanted).await;
    let outcomes: BTreeMap<_, _> =
        outcomes.into_iter().map(|(topic, index, outcome)| ((topic, index), outcome)).collect_btree();
    let begun: Vec<_> = outcomes.iter().filter(|(_, outcome)| outcome.is_ok()).map(|(&of, _)| of).collect();
    cx.audit_changes(begun.iter().filter_map(|partition| {
        let (topic, offset) = (image.topics().get_by_id(partition.0)?, wanted.get(partition)?);
        (*offset >= 0).then(|| format!("seek {group} {}-{}={offset}", topic.name, partition.1))
    }));
    if !begun.is_empty() {
        // As long as the group has not heard of them, its members have positions begun that forget these.
        let told = ask(cx, &group, Command::ShareInitialized(Arc::clone(&group), begun)).await;
        told.map_err(|refused| refused.error_code())?;
    }
    let responses = request.topics.iter().map(|asked| {
        let is_denied = denied.contains(&**asked.topic_name);
        // The id of a denied topic would reveal that it exists.
        let id = if is_denied { TopicId::NIL } else { image.topics().id_of(&asked.topic_name) };
        let partitions = asked.partitions.iter().map(|p| {
            let error = match outcomes.get(&(id, p.partition_index)) {
                _ if is_denied => ErrorCode::TopicAuthorizationFailed,
                _ if p.start_offset < 0 => ErrorCode::InvalidRequest,
                Some(outcome) => outcome.err().unwrap_or(ErrorCode::None),
                None => ErrorCode::UnknownTopicOrPartition,
            };
            AlteredPartition::default()
                .with_partition_index(p.partition_index)
                .with_error_code(error.code())
                .with_error_message(message(error))
        });
        AlteredTopic::default()
            .with_topic_name(asked.topic_name.clone())
            .with_topic_id(id.0)
            .with_partitions(partitions.collect())
    });
    Ok(responses.collect())
}

/// Key 92.
pub struct DeleteShareGroupOffsets;

impl Api for DeleteShareGroupOffsets {
    type Request = api::DeleteShareGroupOffsetsRequest;
    type Response = api::DeleteShareGroupOffsetsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: Self::Request) -> Self::Response {
        match delete(cx, &request).await {
            Ok(responses) => Self::Response::default().with_responses(responses),
            Err(error) => Self::Response::default()
                .with_error_code(error.code())
                .with_error_message(Some(refusal(error, &request.group_id))),
        }
    }
}

type DeletedTopic = api::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic;

async fn delete(
    cx: &RequestContext,
    request: &api::DeleteShareGroupOffsetsRequest,
) -> Result<Vec<DeletedTopic>, ErrorCode> {
    let group = kept(&request.group_id);
    authorize(cx, Operation::Delete, &group)?;
    let denied = denied_names(cx, request.topics.iter().map(|topic| &**topic.topic_name));
    positions(cx, &group).await?;
    let image = cx.broker.image();
    let id = |name: &str| image.topics().get(name).filter(|_| !denied.contains(name)).map(|topic| topic.id);
    let topics = request.topics.iter().filter_map(|topic| id(&topic.topic_name)).collect();
    let outcomes = forget(cx, &group, Some(topics)).await?;
    let responses = request.topics.iter().map(|asked| {
        let id = id(&asked.topic_name);
        // Kafka's word for a topic that the group has no positions for, too.
        let outcome = id.and_then(|id| outcomes.get(&id).copied());
        let error = match denied.contains(&**asked.topic_name) {
            true => ErrorCode::TopicAuthorizationFailed,
            false => outcome.unwrap_or(ErrorCode::UnknownTopicOrPartition),
        };
        let message = match (id, error) {
            (Some(_), ErrorCode::UnknownTopicOrPartition) => {
                Some(text("There is no offset information to delete."))
            }
            (_, error) => message(error),
        };
        DeletedTopic::default()
            .with_topic_name(asked.topic_name.clone())
            .with_topic_id(id.unwrap_or(TopicId::NIL).0)
            .with_error_code(error.code())
            .with_error_message(message)
    });
    Ok(responses.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_that_has_read_nothing_begins_nowhere() {
        let kept = Summary { start_offset: 7, ..Summary::UNINITIALIZED };
        assert_eq!(start(&kept), -1);
        assert_eq!(start(&Summary { delivery_complete_count: 0, ..kept }), 7);
    }
}
