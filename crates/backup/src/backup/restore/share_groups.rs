//! Gives share groups their start offsets on the restored topics, and their settings.

use std::collections::BTreeMap;

use super::cluster::retrying;
use super::groups::Outcome;
use super::logs::Topic;
use super::{RestorePlan, TopicStatus};
use crate::admin::configs::{self, ConfigChange, ConfigKind, ConfigOperation};
use crate::admin::requests::{ShareOffsets, share_settings};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::backup::format::ShareGroup;
use crate::config::Props;
use crate::schema::api::AlterShareGroupOffsetsRequest;
use crate::schema::api::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition, AlterShareGroupOffsetsRequestTopic,
};
use crate::schema::mirror::is_share_setting;
use crate::schema::text;
use crate::types::ErrorCode;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";

/// The restored topics that a group reads, each with the group in that topic's point.
pub(super) type Subscriptions<'a> = Vec<(Topic<'a>, &'a ShareGroup)>;

pub(super) fn by_group<'a>(topics: &[Topic<'a>]) -> BTreeMap<&'a str, Subscriptions<'a>> {
    let mut by_point = BTreeMap::<_, BTreeMap<&str, Topic<'a>>>::new();
    for topic in topics {
        by_point.entry(topic.planned.point).or_default().insert(&topic.planned.source, *topic);
    }
    let mut groups = BTreeMap::<&str, Subscriptions<'a>>::new();
    for topics in by_point.values() {
        let planned = topics.values().next().map(|it| it.planned);
        for (name, group) in planned.into_iter().flat_map(|it| &it.manifest.share_groups) {
            for topic in group.offsets.keys().filter_map(|source| topics.get(source.as_str())) {
                groups.entry(name).or_default().push((*topic, group));
            }
        }
    }
    groups
}

/// Sets every partition of the topics. One without an offset would start at `share.auto.offset.reset`, so it gets its first record.
pub(super) async fn set_missing(
    client: &AdminClient,
    group: &str,
    subscriptions: &Subscriptions<'_>,
    is_reset: bool,
) -> Result<Outcome, AdminError> {
    let coordinator = Target::Broker(client.coordinator(CoordinatorKind::Group, group).await?);
    let request = ShareOffsets::request(&[group.to_owned()]);
    let current =
        ShareOffsets::of(&client.call(coordinator, ShareOffsets::VERSIONS, &request).await?, group)?;
    let (mut topics, mut is_on_new_topic, mut example) = (Vec::new(), false, None);
    for (topic, stored) in subscriptions {
        let (name, mut partitions) = (&topic.planned.name, Vec::new());
        let own = current.topics.get(name).filter(|it| it.id == topic.id);
        own.and_then(|it| it.error).map_or(Ok(()), Err)?;
        for (point, index) in topic.planned.stored().partitions.iter().zip(0..) {
            let stored = stored.offsets[&topic.planned.source].get(&index);
            let offset = stored.map_or(point.start, |it| point.end.min(*it).max(point.start));
            match own.and_then(|it| it.starts.get(&index)) {
                // A reset also clears the acknowledgements above the start offset.
                Some(own) if !is_reset && *own == offset => {}
                Some(own) if !is_reset => {
                    is_on_new_topic |= topic.planned.status == TopicStatus::New;
                    example.get_or_insert_with(|| {
                        format!("offset {own} of {name}-{index}, where the point has {offset}")
                    });
                }
                _ => partitions.push(
                    AlterShareGroupOffsetsRequestPartition::default()
                        .with_partition_index(index)
                        .with_start_offset(offset),
                ),
            }
        }
        if !partitions.is_empty() {
            let topic = AlterShareGroupOffsetsRequestTopic::default().with_topic_name(text(name).into());
            topics.push(topic.with_partitions(partitions));
        }
    }
    let is_unchanged = topics.is_empty();
    if !is_unchanged {
        let request =
            AlterShareGroupOffsetsRequest::default().with_group_id(text(group).into()).with_topics(topics);
        let response = client.call(coordinator, 0..=0, &request).await?;
        if response.error_code == ErrorCode::GroupIdNotFound.code() {
            let why = "it is a share group in the backup, and a consumer group here. Delete that, and run the same command again";
            return Err(AdminError::Other(why.to_owned()));
        }
        KafkaError::check(response.error_code, None)?;
        let mut partitions = response.responses.iter().flat_map(|it| &it.partitions);
        partitions.try_for_each(|it| KafkaError::check(it.error_code, None))?;
    }
    Ok(match example {
        Some(example) => Outcome::HasOthers { is_on_new_topic, example },
        None if is_unchanged => Outcome::Unchanged,
        None => Outcome::Set,
    })
}

/// The settings of the group's newest point. Its dead letters follow a topic that is restored under another name.
pub(super) fn settings(plan: &RestorePlan, subscriptions: &Subscriptions<'_>) -> Props {
    let newest = subscriptions.iter().max_by_key(|it| it.0.planned.point);
    let mut settings = newest.map(|it| it.1.configs.clone()).unwrap_or_default();
    settings.retain(|key, _| is_share_setting(key));
    if let Some(topic) = settings.get_mut(DEAD_LETTER_TOPIC)
        && let Some(restored) = plan.topics.iter().find(|it| it.source == *topic)
    {
        topic.clone_from(&restored.name);
    }
    settings
}

/// Gives a group that has no share settings those of the point. Returns the ones that the cluster rejects, with the reasons.
pub(super) async fn set_settings(
    client: &AdminClient,
    group: &str,
    settings: &Props,
) -> Result<Vec<String>, AdminError> {
    if settings.is_empty() {
        return Ok(Vec::new());
    }
    let names = [group.to_owned()];
    for entries in retrying(client, || configs::describe(client, ConfigKind::Group, &names)).await? {
        if !share_settings(&entries?).is_empty() {
            return Ok(Vec::new());
        }
    }
    let changes = Vec::from_iter(settings.iter().map(|(key, value)| ConfigChange {
        key: key.clone(),
        operation: ConfigOperation::Set,
        value: Some(value.clone()),
    }));
    let mut rejected = Vec::new();
    // Some keys are valid only together, so they are tried together first.
    if alter(client, group, &changes).await.is_err() {
        for (change, value) in changes.iter().zip(settings.values()) {
            let result = alter(client, group, std::slice::from_ref(change)).await;
            rejected.extend(result.err().map(|error| format!("{}={value} ({error})", change.key)));
        }
    }
    Ok(rejected)
}

async fn alter(client: &AdminClient, group: &str, changes: &[ConfigChange]) -> Result<(), AdminError> {
    retrying(client, || configs::alter(client, ConfigKind::Group, group, changes, false)).await
}
