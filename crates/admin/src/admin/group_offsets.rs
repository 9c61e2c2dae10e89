//! Reads, resets and deletes the committed offsets of groups, and the start offsets of share groups.

use std::collections::BTreeMap;

use super::groups::{self, Group, GroupMember, GroupType};
use super::items::{ItemResult, Partition, PartitionResults, by_topic, has_code, only};
use super::topics::{self, EARLIEST, LATEST};
use super::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::schema::api::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use crate::schema::api::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic;
use crate::schema::api::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_delete_request::{OffsetDeleteRequestPartition, OffsetDeleteRequestTopic};
use crate::schema::api::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    OffsetCommitRequest, OffsetDeleteRequest, OffsetFetchRequest,
};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode};

/// How far a group has consumed one partition.
#[derive(Default)]
pub struct Position<'a> {
    pub offset: Option<i64>,
    pub end_offset: Option<i64>,
    pub lag: Option<i64>,
    pub member: Option<&'a GroupMember>,
    pub error: Option<KafkaError>,
}

#[derive(Clone, Copy)]
pub enum ResetTo {
    Earliest,
    Latest,
    Current,
    Offset(i64),
    Shift(i64),
    Timestamp(i64),
}

async fn coordinator(client: &AdminClient, group: &Group) -> Result<Target, AdminError> {
    client.coordinator(CoordinatorKind::Group, &group.id).await.map(Target::Broker)
}

/// Fails with the first retriable error among `results`, so that the request is repeated.
fn settled(results: PartitionResults<()>) -> Result<PartitionResults<()>, AdminError> {
    let retriable = results
        .values()
        .filter_map(|it| it.clone().err())
        .map(AdminError::Kafka)
        .find(AdminError::is_retriable);
    retriable.map_or(Ok(results), Err)
}

/// The partitions in which the group has an offset. Only the coordinator of a share group reports a lag with it.
pub async fn committed<'a>(
    client: &AdminClient,
    group: &Group,
) -> Result<BTreeMap<Partition, Position<'a>>, AdminError> {
    let attempts = client.retrying(async || {
        let (target, group_id) = (coordinator(client, group).await?, text(&group.id).into());
        let mut positions = BTreeMap::new();
        let mut add = |topic: &str, index, offset: i64, lag: i64, error_code| {
            let (offset, lag) = ((offset >= 0).then_some(offset), (lag >= 0).then_some(lag));
            let error = KafkaError::check(error_code, None).err();
            positions
                .insert((topic.to_owned(), index), Position { offset, lag, error, ..Position::default() });
        };
        if group.group_type == GroupType::Share {
            let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id, topics: None }];
            let found =
                only(client.call(target, 0..=1, &DescribeShareGroupOffsetsRequest { groups }).await?.groups)?;
            KafkaError::check(found.error_code, found.error_message.as_deref())?;
            for topic in found.topics {
                topic.partitions.iter().for_each(|it| {
                    add(&topic.topic_name, it.partition_index, it.start_offset, it.lag, it.error_code)
                });
            }
        } else {
            let found = client
                .call(target, 2..=7, &OffsetFetchRequest { group_id, topics: None, ..Default::default() })
                .await?;
            KafkaError::check(found.error_code, None)?;
            for topic in found.topics {
                topic.partitions.iter().for_each(|it| {
                    add(&topic.name, it.partition_index, it.committed_offset, -1, it.error_code)
                });
            }
        }
        Ok(positions)
    });
    attempts.await
}

/// The offset, lag and member of each partition that has an offset or is assigned. The lag leaves out deleted records.
pub async fn positions<'a>(
    client: &AdminClient,
    group: &'a Group,
) -> Result<BTreeMap<Partition, Position<'a>>, AdminError> {
    let mut positions = kafka_positions(client, group).await?;
    let lagging = positions.iter().filter(|(_, it)| it.lag.is_some_and(|lag| lag > 0));
    let lagging: Vec<_> = lagging.map(|(partition, _)| partition.clone()).collect();
    if lagging.is_empty() {
        return Ok(positions);
    }
    for (partition, start) in topics::offsets_at(client, &lagging, EARLIEST).await? {
        if let (Ok(start), Some(Position { lag: Some(lag), end_offset: Some(end), .. })) =
            (start, positions.get_mut(&partition))
        {
            *lag = end.saturating_sub(start).clamp(0, *lag);
        }
    }
    Ok(positions)
}

/// [`positions`] as Kafka's tools print them: the lag includes deleted records.
pub async fn kafka_positions<'a>(
    client: &AdminClient,
    group: &'a Group,
) -> Result<BTreeMap<Partition, Position<'a>>, AdminError> {
    let mut positions = committed(client, group).await?;
    for member in &group.members {
        for partition in &member.assignment {
            positions.entry(partition.clone()).or_default().member = Some(member);
        }
    }
    let partitions: Vec<_> = positions.keys().cloned().collect();
    for (partition, end) in topics::offsets_at(client, &partitions, LATEST).await? {
        let Some(position) = positions.get_mut(&partition) else { continue };
        match end {
            Ok(end) => {
                position.end_offset = Some(end);
                position.lag = position.lag.or(position.offset.map(|offset| end.saturating_sub(offset)));
            }
            Err(error) => position.error = Some(error),
        }
    }
    Ok(positions)
}

/// Counts the partitions of the group's topics that have no committed offset. `positions` lacks those that are also unassigned.
pub async fn count_uncommitted(
    client: &AdminClient,
    positions: &BTreeMap<Partition, Position<'_>>,
) -> Result<usize, AdminError> {
    let mut names: Vec<String> = positions.keys().map(|it| it.0.clone()).collect();
    names.dedup();
    let mut count = 0;
    for topic in topics::describe(client, Some(&names)).await? {
        let offsets =
            topic.partitions.iter().map(|it| positions.get(&(topic.name.clone(), it.index))?.offset);
        count += offsets.filter(Option::is_none).count();
    }
    Ok(count)
}

/// Describes a group whose offsets are to be reset. It must have no members. A group that does not exist is created by the reset.
pub async fn inactive_group(client: &AdminClient, id: &str) -> Result<Group, AdminError> {
    let group = groups::describe(client, id).await;
    if has_code(&group, ErrorCode::GroupIdNotFound) {
        return Ok(Group { id: id.to_owned(), ..Group::default() });
    }
    let group = group?;
    if !group.members.is_empty() {
        let why = format!(
            "Assignments can only be reset if the group '{id}' is inactive, but the current state is {}.",
            group.state
        );
        return Err(KafkaError::new(ErrorCode::NonEmptyGroup, why).into());
    }
    Ok(group)
}

/// The current and the new offset of each partition. New offsets are limited to the range that the log has.
pub async fn plan_reset(
    client: &AdminClient,
    group: &Group,
    targets: &BTreeMap<Partition, ResetTo>,
) -> Result<BTreeMap<Partition, (Option<i64>, ItemResult<i64>)>, AdminError> {
    let committed = committed(client, group).await?;
    let partitions = &targets.keys().cloned().collect::<Vec<_>>();
    let starts = topics::offsets_at(client, partitions, EARLIEST).await?;
    let ends = topics::offsets_at(client, partitions, LATEST).await?;
    let mut by_time: BTreeMap<i64, Vec<Partition>> = BTreeMap::new();
    for (partition, to) in targets {
        if let ResetTo::Timestamp(ms) = to {
            by_time.entry(*ms).or_default().push(partition.clone());
        }
    }
    let mut at_time = PartitionResults::new();
    for (ms, partitions) in by_time {
        // Negative timestamps have special meanings in ListOffsets.
        at_time.extend(topics::offsets_at(client, &partitions, ms.max(0)).await?);
    }
    let new_offset = |partition: &Partition, current: Option<i64>| {
        let (start, end) = (starts[partition].clone()?, ends[partition].clone()?);
        let no_offset = || {
            KafkaError::new(ErrorCode::InvalidRequest, "The group has no offset to shift in this partition")
        };
        let offset = match targets[partition] {
            ResetTo::Earliest => start,
            ResetTo::Latest => end,
            ResetTo::Current => current.unwrap_or(end),
            ResetTo::Offset(offset) => offset,
            ResetTo::Shift(by) => current.ok_or_else(no_offset)?.saturating_add(by),
            ResetTo::Timestamp(_) => {
                Some(at_time[partition].clone()?).filter(|offset| *offset >= 0).unwrap_or(end)
            }
        };
        Ok(offset.min(end).max(start))
    };
    let plan = partitions.iter().map(|partition| {
        let current = committed.get(partition).and_then(|it| it.offset);
        (partition.clone(), (current, new_offset(partition, current)))
    });
    Ok(plan.collect_btree())
}

pub async fn commit(
    client: &AdminClient,
    group: &Group,
    offsets: &BTreeMap<Partition, i64>,
) -> Result<PartitionResults<()>, AdminError> {
    let attempts = client.retrying(async || {
        let (target, group_id) = (coordinator(client, group).await?, text(&group.id).into());
        let topics = by_topic(offsets.keys()).into_iter();
        let offset = |topic: &String, index| offsets[&(topic.clone(), index)];
        let mut results = PartitionResults::new();
        if group.group_type == GroupType::Share {
            let topics = topics.map(|(name, indexes)| {
                let partition = |index| {
                    AlterShareGroupOffsetsRequestPartition::default()
                        .with_partition_index(index)
                        .with_start_offset(offset(&name, index))
                };
                AlterShareGroupOffsetsRequestTopic::default()
                    .with_topic_name(text(&name).into())
                    .with_partitions(indexes.into_iter().map(partition).collect())
            });
            let request = AlterShareGroupOffsetsRequest::default()
                .with_group_id(group_id)
                .with_topics(topics.collect());
            let response = client.call(target, 0..=0, &request).await?;
            KafkaError::check(response.error_code, response.error_message.as_deref())?;
            for topic in response.responses {
                for it in topic.partitions {
                    results.insert(
                        (topic.topic_name.to_string(), it.partition_index),
                        KafkaError::check(it.error_code, it.error_message.as_deref()),
                    );
                }
            }
        } else {
            let topics = topics.map(|(name, indexes)| {
                let partition = |index| OffsetCommitRequestPartition {
                    partition_index: index,
                    committed_offset: offset(&name, index),
                    ..Default::default()
                };
                OffsetCommitRequestTopic {
                    name: text(&name).into(),
                    partitions: indexes.into_iter().map(partition).collect(),
                    ..Default::default()
                }
            });
            let request = OffsetCommitRequest { group_id, topics: topics.collect(), ..Default::default() };
            for topic in client.call(target, 2..=9, &request).await?.topics {
                for it in topic.partitions {
                    results.insert(
                        (topic.name.to_string(), it.partition_index),
                        KafkaError::check(it.error_code, None),
                    );
                }
            }
        }
        settled(results)
    });
    attempts.await
}

/// Deletes offsets. The protocol deletes those of a share group by topic, so `partitions` must then cover whole topics.
pub async fn delete(
    client: &AdminClient,
    group: &Group,
    partitions: &[Partition],
) -> Result<PartitionResults<()>, AdminError> {
    let attempts = client.retrying(async || {
        let (target, group_id) = (coordinator(client, group).await?, text(&group.id).into());
        let topics = by_topic(partitions).into_iter();
        let mut results = PartitionResults::new();
        if group.group_type == GroupType::Share {
            let topics = topics.map(|(name, _)| {
                DeleteShareGroupOffsetsRequestTopic::default().with_topic_name(text(&name).into())
            });
            let request = DeleteShareGroupOffsetsRequest::default()
                .with_group_id(group_id)
                .with_topics(topics.collect());
            let response = client.call(target, 0..=0, &request).await?;
            KafkaError::check(response.error_code, response.error_message.as_deref())?;
            for topic in response.responses {
                let result = KafkaError::check(topic.error_code, topic.error_message.as_deref());
                results.extend(
                    partitions
                        .iter()
                        .filter(|it| it.0 == topic.topic_name.as_str())
                        .map(|it| (it.clone(), result.clone())),
                );
            }
        } else {
            let topics = topics.map(|(name, indexes)| {
                let partitions = indexes
                    .into_iter()
                    .map(|index| OffsetDeleteRequestPartition::default().with_partition_index(index));
                OffsetDeleteRequestTopic::default()
                    .with_name(text(&name).into())
                    .with_partitions(partitions.collect())
            });
            let response = client
                .call(
                    target,
                    0..=0,
                    &OffsetDeleteRequest::default().with_group_id(group_id).with_topics(topics.collect()),
                )
                .await?;
            KafkaError::check(response.error_code, None)?;
            for topic in response.topics {
                for it in topic.partitions {
                    results.insert(
                        (topic.name.to_string(), it.partition_index),
                        KafkaError::check(it.error_code, None),
                    );
                }
            }
        }
        settled(results)
    });
    attempts.await
}
