//! Gives groups their offsets on the restored topics.
//!
//! The commit names no member, so the coordinator itself rejects it for a group that has members.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::cluster::retrying;
use super::logs::Topic;
use super::share_groups::{self, Subscriptions};
use super::{PlannedTopic, RestorePlan, RestoreReport, TopicStatus};
use crate::admin::requests::listed_groups;
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::backup::BackupError;
use crate::backup::format::GroupOffset;
use crate::schema::api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use crate::schema::api::offset_fetch_request::{OffsetFetchRequestGroup, OffsetFetchRequestTopics};
use crate::schema::api::{ListGroupsRequest, OffsetCommitRequest, OffsetFetchRequest};
use crate::schema::messages::describe_group_activity::DescribeGroupActivityRequest;
use crate::schema::messages::describe_group_activity::GroupHolder;
use crate::schema::text;
use crate::telemetry::text::escaped;
use crate::types::{CollectBTree, ErrorCode, PartitionIndex, TopicId};

const CONCURRENT_GROUPS: usize = 16;

/// A group's offsets on each restored topic.
type Offsets<'a> = Vec<(Topic<'a>, &'a BTreeMap<PartitionIndex, GroupOffset>)>;

/// The points of different selections may have one name for both types of group.
enum Stored<'a> {
    Consumer(Offsets<'a>),
    Share(Subscriptions<'a>),
}

pub(super) enum Outcome {
    Set,
    Unchanged,
    HeldByMirror,
    /// The group has committed other offsets. On a new topic, it did so before it got those of the point.
    HasOthers {
        is_on_new_topic: bool,
        example: String,
    },
}

/// The groups that have offsets on `topics`.
pub(super) fn names(topics: &[PlannedTopic]) -> Vec<String> {
    let topics: Vec<_> = topics.iter().map(|planned| Topic { planned, id: TopicId::NIL }).collect();
    let names: BTreeSet<_> = stored_groups(&topics).iter().map(|it| it.0).collect_btree();
    names.into_iter().map(str::to_owned).collect()
}

fn stored_groups<'a>(topics: &[Topic<'a>]) -> Vec<(&'a str, Stored<'a>)> {
    let consumer = by_group(topics).into_iter().map(|(name, it)| (name, Stored::Consumer(it)));
    let share = share_groups::by_group(topics).into_iter().map(|(name, it)| (name, Stored::Share(it)));
    consumer.chain(share).collect()
}

impl Stored<'_> {
    fn is_renamed(&self) -> bool {
        let is_renamed = |it: &Topic<'_>| it.planned.name != it.planned.source;
        match self {
            Stored::Consumer(offsets) => offsets.iter().all(|it| is_renamed(&it.0)),
            Stored::Share(subscriptions) => subscriptions.iter().all(|it| is_renamed(&it.0)),
        }
    }

    async fn set_missing(
        &self,
        client: &AdminClient,
        group: &str,
        is_reset: bool,
    ) -> Result<Outcome, AdminError> {
        match self {
            Stored::Consumer(offsets) => set_missing(client, group, offsets, is_reset).await,
            Stored::Share(subscriptions) => {
                share_groups::set_missing(client, group, subscriptions, is_reset).await
            }
        }
    }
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
    plan: &RestorePlan,
    topics: &[Topic<'_>],
    report: &mut RestoreReport,
    only_skipped: bool,
) -> Result<(), BackupError> {
    let mut groups = stored_groups(topics);
    groups.retain(|(group, _)| plan.groups.binary_search_by(|it| it.as_str().cmp(group)).is_ok());
    groups.retain(|(group, _)| !only_skipped || report.skipped_groups.remove(*group).is_some());
    for part in groups.chunks(CONCURRENT_GROUPS) {
        let mut calls = Vec::new();
        for (group, offsets) in part {
            let is_reset = plan.reset_groups.contains(*group);
            calls.push(retrying(client, move || offsets.set_missing(client, group, is_reset)));
        }
        for ((group, offsets), outcome) in part.iter().zip(join_all(calls).await) {
            let remedy = "run the same command with --reset-group and its name";
            // The group goes on with the original topics, as during a drill.
            let is_copy = offsets.is_renamed();
            if let (Stored::Share(subscriptions), Ok(Outcome::Set | Outcome::Unchanged)) = (offsets, &outcome)
            {
                let settings = share_groups::settings(plan, subscriptions);
                let set = Box::pin(share_groups::set_settings(client, group, &settings)).await;
                let rejected = set.unwrap_or_else(|error| vec![error.to_string()]);
                report
                    .skipped_settings
                    .extend((!rejected.is_empty()).then(|| ((*group).to_owned(), rejected.join("; "))));
            }
            let (is_failure, why) = match outcome {
                Ok(Outcome::Unchanged) => continue,
                Ok(Outcome::Set) => {
                    report.groups.push((*group).to_owned());
                    continue;
                }
                Ok(Outcome::HeldByMirror) => {
                    (!is_copy, format!("a mirror holds it. To end the hold and set them, {remedy}"))
                }
                Ok(Outcome::HasOthers { is_on_new_topic, example }) => (
                    is_on_new_topic,
                    format!(
                        "it has committed {example}. If it has skipped records, stop its members and {remedy}"
                    ),
                ),
                Err(AdminError::Kafka(error))
                    if matches!(error.code, ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) =>
                {
                    if is_copy && !plan.reset_groups.contains(*group) {
                        (false, "it has members, and its topics are restored under other names".to_owned())
                    } else {
                        (true, format!("it has members. Stop them, and {remedy}"))
                    }
                }
                Err(error) if error.is_transient() => {
                    let why = format!("Failed to set the offsets of group {}: {error}", escaped(group));
                    return Err(BackupError::Unavailable(format!("{why}. Run the same command again")));
                }
                Err(error) => (true, error.to_string()),
            };
            let groups = if is_failure { &mut report.skipped_groups } else { &mut report.unchanged_groups };
            groups.insert((*group).to_owned(), why);
        }
    }
    Ok(())
}

async fn set_missing(
    client: &AdminClient,
    group: &str,
    offsets: &Offsets<'_>,
    is_reset: bool,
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
    let (mut topics, mut is_on_new_topic, mut example) = (Vec::new(), false, None);
    for (topic, offsets) in offsets {
        let mut partitions = Vec::new();
        for (&partition_index, stored) in *offsets {
            let point = usize::try_from(partition_index)
                .ok()
                .and_then(|at| topic.planned.stored().partitions.get(at));
            let Some(offset) = point.map(|it| stored.offset.min(it.end).max(it.start)) else { continue };
            match committed.get(&(topic.id.0, partition_index)) {
                Some(own) if *own == offset => {}
                Some(own) if !is_reset => {
                    is_on_new_topic |= topic.planned.status == TopicStatus::New;
                    let name = &topic.planned.name;
                    example.get_or_insert_with(|| {
                        format!("offset {own} of {name}-{partition_index}, where the point has {offset}")
                    });
                }
                _ => partitions.push(OffsetCommitRequestPartition {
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
        if !is_reset && is_held_by_mirror(client, coordinator, group).await? {
            return Ok(Outcome::HeldByMirror);
        }
        let request = OffsetCommitRequest { group_id: text(group).into(), topics, ..Default::default() };
        for topic in client.call(coordinator, 10..=10, &request).await?.topics {
            topic.partitions.iter().try_for_each(|it| KafkaError::check(it.error_code, None))?;
        }
    }
    Ok(match example {
        Some(example) => Outcome::HasOthers { is_on_new_topic, example },
        None if is_unchanged => Outcome::Unchanged,
        None => Outcome::Set,
    })
}

/// A commit would end a mirror's hold, and the group could then consume in both clusters. Only the group's coordinator knows of the hold
/// at all times: a mirror that has just started reports no groups.
async fn is_held_by_mirror(
    client: &AdminClient,
    coordinator: Target,
    group: &str,
) -> Result<bool, AdminError> {
    let request = DescribeGroupActivityRequest { group_id: group.to_owned() };
    let response = Box::pin(client.call_private(coordinator, &request)).await?;
    if response.error_code == ErrorCode::GroupIdNotFound.code() {
        return Ok(false);
    }
    KafkaError::check(response.error_code, None)?;
    // Only an operator's hold has a time.
    Ok(matches!(response.holder(), Some(GroupHolder::Mirror(_))))
}

/// Those of `groups` that have members now. It is only a warning, so an error counts as none.
pub(super) async fn with_members(client: &AdminClient, groups: &[String]) -> Vec<String> {
    let mut active = BTreeSet::new();
    for broker in client.broker_ids().await.unwrap_or_default() {
        let response = client.call(Target::Broker(broker), 4..=5, &ListGroupsRequest::default()).await;
        let listed = response.ok().and_then(|it| listed_groups(it).ok()).unwrap_or_default();
        active.extend(listed.into_iter().filter(|it| it.has_members).map(|it| it.name));
    }
    groups.iter().filter(|it| active.contains(*it)).cloned().collect()
}
