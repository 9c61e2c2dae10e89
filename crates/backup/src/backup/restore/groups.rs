//! Gives groups their offsets on the restored topics.
//!
//! The commit names no member, so the coordinator itself rejects it for a group that has members.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::cluster::{is_retriable, retrying};
use super::logs::Topic;
use super::{PlannedTopic, RestoreReport, TopicStatus};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::backup::BackupError;
use crate::backup::format::GroupOffset;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::schema::api::{ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};
use crate::schema::text;
use crate::telemetry::text::escaped;
use crate::types::{CollectBTree, ErrorCode, PartitionIndex, TopicId};

const CONCURRENT_GROUPS: usize = 16;

/// A group's offsets on each restored topic.
type Offsets<'a> = Vec<(Topic<'a>, &'a BTreeMap<PartitionIndex, GroupOffset>)>;

enum Outcome {
    Set,
    Unchanged,
    /// The group committed in an unfinished topic before it got its offsets.
    HasOthers,
}

/// The groups that have offsets on `topics`.
pub(super) fn names(topics: &[PlannedTopic]) -> Vec<String> {
    let topics: Vec<_> = topics.iter().map(|planned| Topic { planned, id: TopicId::NIL }).collect();
    by_group(&topics).into_keys().map(str::to_owned).collect()
}

fn by_group<'a>(topics: &[Topic<'a>]) -> BTreeMap<&'a str, Offsets<'a>> {
    let manifests: BTreeMap<_, _> =
        topics.iter().map(|it| (it.planned.point, &it.planned.manifest)).collect_btree();
    let topics: BTreeMap<_, _> =
        topics.iter().map(|it| ((it.planned.point, it.planned.source.as_str()), *it)).collect_btree();
    let mut groups: BTreeMap<&str, Offsets<'a>> = BTreeMap::new();
    for (point, manifest) in manifests {
        for (group, by_topic) in &manifest.groups {
            for (source, offsets) in by_topic {
                if let Some(topic) = topics.get(&(point, source.as_str())) {
                    groups.entry(group).or_default().push((*topic, offsets));
                }
            }
        }
    }
    groups
}

/// Sets the offsets that the groups lack. With `only_skipped`, it tries the groups that `report` lists as skipped again.
pub(super) async fn restore(
    client: &AdminClient,
    topics: &[Topic<'_>],
    report: &mut RestoreReport,
    only_skipped: bool,
) -> Result<(), BackupError> {
    let mut groups = Vec::from_iter(by_group(topics));
    groups.retain(|(group, _)| !only_skipped || report.skipped_groups.remove(*group).is_some());
    for part in groups.chunks(CONCURRENT_GROUPS) {
        let mut calls = Vec::new();
        for (group, offsets) in part {
            calls.push(retrying(client, move || set_missing(client, group, offsets)));
        }
        for ((group, _), outcome) in part.iter().zip(join_all(calls).await) {
            let why = match outcome {
                Ok(Outcome::Unchanged) => continue,
                Ok(Outcome::Set) => {
                    report.groups.push((*group).to_owned());
                    continue;
                }
                Ok(Outcome::HasOthers) => "it has committed other offsets on the new topic".to_owned(),
                Err(AdminError::Kafka(error)) if error.code == ErrorCode::UnknownMemberId => {
                    "it has members. Stop them, and run the same command again".to_owned()
                }
                Err(error) if is_retriable(&error) => {
                    let why = format!("Failed to set the offsets of group {}: {error}", escaped(group));
                    return Err(BackupError::Unavailable(format!("{why}. Run the same command again")));
                }
                Err(error) => error.to_string(),
            };
            report.skipped_groups.insert((*group).to_owned(), why);
        }
    }
    Ok(())
}

async fn set_missing(
    client: &AdminClient,
    group: &str,
    offsets: &Offsets<'_>,
) -> Result<Outcome, AdminError> {
    let coordinator = Target::Broker(client.coordinator(CoordinatorKind::Group, group).await?);
    // Both requests name topic ids, so the offsets of a deleted topic with the same name never count.
    let asked = offsets.iter().map(|(topic, offsets)| OffsetFetchRequestTopics {
        topic_id: topic.id.0,
        partition_indexes: offsets.keys().copied().collect(),
        ..Default::default()
    });
    let asked = OffsetFetchRequestGroup {
        group_id: text(group).into(),
        topics: Some(asked.collect()),
        ..Default::default()
    };
    let request = OffsetFetchRequest { groups: vec![asked], ..Default::default() };
    let mut committed = BTreeMap::new();
    for found in client.call(coordinator, 10..=10, &request).await?.groups {
        KafkaError::check(found.error_code, None)?;
        for topic in found.topics {
            for it in topic.partitions {
                KafkaError::check(it.error_code, None)?;
                committed.extend(
                    (it.committed_offset >= 0)
                        .then_some(((topic.topic_id, it.partition_index), it.committed_offset)),
                );
            }
        }
    }
    let (mut topics, mut has_others) = (Vec::new(), false);
    for (topic, offsets) in offsets {
        let mut partitions = Vec::new();
        for (&partition_index, stored) in *offsets {
            let point = usize::try_from(partition_index)
                .ok()
                .and_then(|at| topic.planned.stored().partitions.get(at));
            let Some(offset) = point.map(|it| stored.offset.min(it.end).max(it.start)) else { continue };
            match committed.get(&(topic.id.0, partition_index)) {
                Some(own) => has_others |= *own != offset && topic.planned.status == TopicStatus::New,
                None => partitions.push(OffsetCommitRequestPartition {
                    partition_index,
                    committed_offset: offset,
                    committed_metadata: Some(text(&stored.metadata)),
                    ..Default::default()
                }),
            }
        }
        if !partitions.is_empty() {
            topics.push(OffsetCommitRequestTopic { topic_id: topic.id.0, partitions, ..Default::default() });
        }
    }
    let is_unchanged = topics.is_empty();
    if !is_unchanged {
        let request = OffsetCommitRequest { group_id: text(group).into(), topics, ..Default::default() };
        for topic in client.call(coordinator, 10..=10, &request).await?.topics {
            topic.partitions.iter().try_for_each(|it| KafkaError::check(it.error_code, None))?;
        }
    }
    Ok(if has_others {
        Outcome::HasOthers
    } else if is_unchanged {
        Outcome::Unchanged
    } else {
        Outcome::Set
    })
}

/// Those of `groups` that have members now. It is only a warning, so an error counts as none.
pub(super) async fn with_members(client: &AdminClient, groups: &[String]) -> Vec<String> {
    let mut active = BTreeSet::new();
    for broker in client.broker_ids().await.unwrap_or_default() {
        if let Ok(listed) = client.call(Target::Broker(broker), 4..=5, &ListGroupsRequest::default()).await {
            let listed =
                listed.groups.iter().filter(|it| !matches!(it.group_state.as_str(), "Empty" | "Dead"));
            active.extend(listed.map(|it| it.group_id.to_string()));
        }
    }
    groups.iter().filter(|it| active.contains(*it)).cloned().collect()
}
