//! OffsetFetch: how far groups have read.

use std::sync::Arc;

use kafka_protocol::messages::GroupId as WireGroupId;
use kafka_protocol::protocol::StrBytes;

use super::access::check_group;
use super::{ask, kept, kept_option, mismatched, partition_of, text};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{FetchTopic, FetchedPartition, FetchedTopic, OffsetFetch as Fetch};
use crate::coordinator::group::{Command, Reply, mirror};
use crate::coordinator::runtime::Refused;
use crate::metadata::MetadataImage;
use crate::schema::api::offset_fetch_request::OffsetFetchRequestGroup;
use crate::schema::api::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic, OffsetFetchResponseTopics,
};
use crate::schema::api::{OffsetFetchRequest, OffsetFetchResponse};
use crate::schema::mirror::{OFFSET_ORIGINS_EPOCH, OFFSET_ORIGINS_TAG, OffsetOrigins, to_json};
use crate::security::acl::{Operation, Resource};
use crate::types::{ErrorCode, PartitionIndex, TopicId};

/// From this version on the answer has an error for the whole group.
const GROUP_ERROR_FROM: i16 = 2;
/// From this version on a request names any number of groups (KIP-709).
const BATCHED_FROM: i16 = 8;
/// From this version on topics go by id (KIP-848).
const TOPIC_IDS_FROM: i16 = 10;
/// What is said of a partition besides its metadata.
const PARTITION_BYTES: usize = 20;

/// Key 9.
pub struct OffsetFetch;

impl Api for OffsetFetch {
    type Request = OffsetFetchRequest;
    type Response = OffsetFetchResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=10;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(cx: &RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse {
        if cx.version < BATCHED_FROM {
            return handle_single(cx, request).await;
        }
        let mut groups = Vec::with_capacity(request.groups.len());
        for group in request.groups {
            groups.push(handle_group(cx, group, request.require_stable).await);
        }
        OffsetFetchResponse::default().with_groups(groups)
    }
}

/// Asks the group's coordinator. It returns the origins of the offsets only to a mirror.
async fn read(
    cx: &RequestContext,
    fetch: Fetch,
) -> Result<Result<(Vec<FetchedTopic>, Option<OffsetOrigins>), ErrorCode>, Refused> {
    let group = fetch.group.clone();
    if fetch.member_epoch != OFFSET_ORIGINS_EPOCH {
        return Ok(match ask(cx, &group, Command::Fetch(fetch)).await? {
            Reply::Fetch(fetched) => fetched.map(|topics| (topics, None)),
            other => Err(mismatched(&other)),
        });
    }
    let called = cx.broker.groups.call(partition_of(cx, &group)?, move |hard, _, cx, _| {
        mirror::fetch_with_origins(hard, cx.cluster, &fetch, cx.now)
    });
    Ok(Box::pin(called).await?.map(|(topics, mut origins)| {
        let is_allowed = |topic: &str| cx.is_allowed(Operation::Describe, Resource::Topic(topic));
        origins.copied_back.retain(|topic, _| is_allowed(topic));
        origins.commit_ages_ms.retain(|topic, _| is_allowed(topic));
        let hidden = origins.commits_on_copies.extract_if(.., |topic, _| !is_allowed(topic));
        origins.hidden_originals.extend(hidden.map(|(_, commits)| commits.original));
        (topics, Some(origins))
    }))
}

async fn fetch(
    cx: &RequestContext,
    mut fetch: Fetch,
) -> Result<(Vec<FetchedTopic>, Option<OffsetOrigins>), ErrorCode> {
    cx.check_room()?;
    let group = fetch.group.clone();
    check_group(cx, Operation::Describe, &group)?;
    let is_denied = |topic: &mut FetchTopic| !cx.authorize(Operation::Describe, Resource::Topic(&topic.name));
    let denied: Option<Vec<FetchTopic>> =
        fetch.topics.as_mut().map(|named| named.extract_if(.., is_denied).collect());
    let (mut fetched, origins) = match read(cx, fetch).await {
        Ok(fetched) => fetched?,
        // Consumers of before 3.9 do not know what to do about the other errors here.
        Err(Refused::NotAvailable | Refused::TimedOut) => return Err(ErrorCode::NotCoordinator),
        Err(refused) => return Err(refused.error_code()),
    };
    for partition in fetched.iter_mut().flat_map(|topic| &mut topic.partitions) {
        if let Err(full) = cx.check_room() {
            *partition = failed_partition(partition.index, full);
        }
        cx.count_said(PARTITION_BYTES + partition.metadata.len());
    }
    match denied {
        Some(denied) => {
            fetched.extend(denied.into_iter().map(|topic| failed(topic, ErrorCode::TopicAuthorizationFailed)))
        }
        None => fetched.retain(|topic| cx.is_allowed(Operation::Describe, Resource::Topic(&topic.name))),
    }
    Ok((fetched, origins))
}

async fn handle_single(cx: &RequestContext, request: OffsetFetchRequest) -> OffsetFetchResponse {
    let image = cx.broker.image();
    let wanted: Option<Vec<FetchTopic>> = request.topics.as_ref().map(|topics| {
        topics.iter().map(|topic| by_name(&image, &topic.name, topic.partition_indexes.clone())).collect()
    });
    let what = Fetch {
        group: kept(&request.group_id),
        member: None,
        member_epoch: -1,
        topics: wanted.clone(),
        require_stable: request.require_stable,
    };
    let (fetched, error) = match fetch(cx, what).await {
        Ok((mut fetched, _)) => {
            if wanted.is_none() {
                leave_earlier_out(&cx.broker.image(), &mut fetched);
            }
            (fetched, ErrorCode::None)
        }
        Err(error) if cx.version >= GROUP_ERROR_FROM => (Vec::new(), error),
        Err(error) => (wanted.unwrap_or_default().into_iter().map(|t| failed(t, error)).collect(), error),
    };
    let partition = |p: &FetchedPartition| {
        OffsetFetchResponsePartition::default()
            .with_partition_index(p.index)
            .with_committed_offset(p.offset)
            .with_committed_leader_epoch(p.leader_epoch)
            .with_metadata(Some(text(&p.metadata)))
            .with_error_code(p.error.code())
    };
    let topic = |t: &FetchedTopic| {
        OffsetFetchResponseTopic::default()
            .with_name(text(&t.name).into())
            .with_partitions(t.partitions.iter().map(partition).collect())
    };
    let error = if cx.version >= GROUP_ERROR_FROM { error } else { ErrorCode::None };
    OffsetFetchResponse::default()
        .with_topics(fetched.iter().map(topic).collect())
        .with_error_code(error.code())
}

/// What is asked for by a topic's name, with the id of the topic that has it now. What was committed for one that had it before
/// may be left: nobody deletes it if the coordinator was away, or could not write, when that topic was deleted.
fn by_name(image: &MetadataImage, name: &StrBytes, partitions: Vec<PartitionIndex>) -> FetchTopic {
    FetchTopic { name: kept(name), id: image.topics().id_of(name), partitions }
}

/// Leaves out of all that is committed what was for an earlier topic of the name. The others get the ids of today, those that are gone
/// none.
fn leave_earlier_out(image: &MetadataImage, fetched: &mut Vec<FetchedTopic>) {
    fetched.retain_mut(|topic| {
        let now = image.topics().id_of(&topic.name);
        let counts = now.is_nil() || topic.id.is_nil() || topic.id == now;
        topic.id = now;
        counts
    });
}

/// A topic of which nothing could be found out.
fn failed(topic: FetchTopic, error: ErrorCode) -> FetchedTopic {
    let one = |index| failed_partition(index, error);
    FetchedTopic {
        name: topic.name,
        id: topic.id,
        partitions: topic.partitions.into_iter().map(one).collect(),
    }
}

fn failed_partition(index: PartitionIndex, error: ErrorCode) -> FetchedPartition {
    FetchedPartition { index, offset: -1, leader_epoch: -1, metadata: Arc::from(""), error }
}

async fn handle_group(
    cx: &RequestContext,
    group: OffsetFetchRequestGroup,
    require_stable: bool,
) -> OffsetFetchResponseGroup {
    let by_id = cx.version >= TOPIC_IDS_FROM;
    let image = cx.broker.image();
    let mut unknown = Vec::new();
    let topics = group.topics.as_ref().map(|topics| {
        let mut known = Vec::with_capacity(topics.len());
        for topic in topics {
            let partitions = topic.partition_indexes.clone();
            if !by_id {
                known.push(by_name(&image, &topic.name, partitions));
                continue;
            }
            let id = TopicId(topic.topic_id);
            match image.topics().get_by_id(id).map(|topic| topic.name.clone()) {
                Some(name) => known.push(FetchTopic { name, id, partitions }),
                None => {
                    let topic = FetchTopic { name: Arc::from(""), id, partitions };
                    unknown.push(failed(topic, ErrorCode::UnknownTopicId));
                }
            }
        }
        known
    });
    let all = topics.is_none();
    let what = Fetch {
        group: kept(&group.group_id),
        member: kept_option(group.member_id.as_ref()),
        member_epoch: group.member_epoch,
        topics,
        require_stable,
    };
    match fetch(cx, what).await {
        Err(error) => group_answer(group.group_id, &[], error),
        Ok((mut fetched, origins)) => {
            if all {
                leave_earlier_out(&cx.broker.image(), &mut fetched);
                // Where topics go by their ids, what is gone cannot be named.
                fetched.retain(|topic| !by_id || !topic.id.is_nil());
            }
            fetched.extend(unknown);
            let mut response = group_answer(group.group_id, &fetched, ErrorCode::None);
            if let Some(json) = origins.filter(|it| *it != OffsetOrigins::default()).map(|it| to_json(&it)) {
                cx.count_said(json.len());
                response.unknown_tagged_fields.insert(OFFSET_ORIGINS_TAG, json.into());
            }
            response
        }
    }
}

fn group_answer(group: WireGroupId, topics: &[FetchedTopic], error: ErrorCode) -> OffsetFetchResponseGroup {
    let partition = |p: &FetchedPartition| {
        OffsetFetchResponsePartitions::default()
            .with_partition_index(p.index)
            .with_committed_offset(p.offset)
            .with_committed_leader_epoch(p.leader_epoch)
            .with_metadata(Some(text(&p.metadata)))
            .with_error_code(p.error.code())
    };
    let topic = |t: &FetchedTopic| {
        OffsetFetchResponseTopics::default()
            .with_name(text(&t.name).into())
            .with_topic_id(t.id.0)
            .with_partitions(t.partitions.iter().map(partition).collect())
    };
    OffsetFetchResponseGroup::default()
        .with_group_id(group)
        .with_topics(topics.iter().map(topic).collect())
        .with_error_code(error.code())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::test_image::image;

    #[test]
    fn who_asks_by_name_gets_nothing_that_was_committed_for_an_earlier_topic() {
        let image = image(&[("a", 1)], &[]);
        let now = image.topics().get("a").expect("it was made").id;
        let asked = |name| by_name(&image, &StrBytes::from_static_str(name), vec![0]);
        assert_eq!((&*asked("a").name, asked("a").id), ("a", now));
        assert_eq!(asked("gone").id, TopicId::NIL, "what is left of it can be looked at");
    }

    #[test]
    fn who_asks_for_everything_gets_nothing_that_was_committed_for_an_earlier_topic() {
        let image = image(&[("a", 1), ("b", 1), ("c", 1)], &[]);
        let now = |name| image.topics().id_of(name);
        let earlier = TopicId(uuid::Uuid::from_u128(1));
        let all = [("a", earlier), ("b", now("b")), ("c", TopicId::NIL), ("gone", earlier)];
        let committed =
            |(name, id): (&str, TopicId)| FetchedTopic { name: name.into(), id, partitions: vec![] };
        let mut fetched = all.map(committed).to_vec();
        leave_earlier_out(&image, &mut fetched);
        let left: Vec<_> = fetched.iter().map(|topic| (&*topic.name, topic.id)).collect();
        assert_eq!(left, [("b", now("b")), ("c", now("c")), ("gone", TopicId::NIL)]);
    }
}
