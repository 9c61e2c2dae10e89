//! Reads the committed offsets of all groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::layout::Layout;
use super::requests::{call, in_time, kafka_error};
use super::share_groups::{self, ShareGroups};
use crate::admin::items::has_code;
use crate::admin::requests::{ListedGroup, OffsetFetch, listed_groups};
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::backup::BackupError;
use crate::backup::format::GroupOffset;
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::schema::api::{ListGroupsRequest, OffsetFetchRequest};
use crate::telemetry::text::{counted, escaped, shortened};
use crate::types::{ErrorCode, NodeId, Offset, PartitionIndex};

const GROUPS_PER_REQUEST: usize = 32;

/// By group, topic and partition.
pub(super) type GroupOffsets = BTreeMap<String, BTreeMap<String, BTreeMap<PartitionIndex, GroupOffset>>>;

#[derive(Default)]
struct Found {
    offsets: GroupOffsets,
    denied: BTreeSet<String>,
}

/// The groups of the previous point.
#[derive(Default)]
pub(super) struct KnownGroups {
    pub(super) consumer: Vec<String>,
    pub(super) share: Vec<String>,
}

/// The offsets on the topics of `layout`.
pub(super) async fn read(
    client: &AdminClient,
    layout: &Layout,
    known: &KnownGroups,
    warnings: &mut Vec<String>,
) -> Result<(GroupOffsets, ShareGroups), BackupError> {
    // ListGroups omits the groups of an offline or moving coordinator without an error.
    layout.partitions(CONSUMER_OFFSETS)?;
    let (mut lists, mut all) = (Vec::new(), Found::default());
    for broker in &layout.brokers {
        lists.push(list(client, *broker));
    }
    let (mut coordinators, mut share_coordinators) = (BTreeMap::new(), BTreeMap::new());
    for (group, broker) in try_join_all(lists).await?.into_iter().flatten() {
        let of_its_type = if group.is_share { &mut share_coordinators } else { &mut coordinators };
        of_its_type.insert(group.name, broker);
    }
    for group in &known.consumer {
        if !coordinators.contains_key(group) && !share_coordinators.contains_key(group) {
            let found = in_time(Target::Any, client.coordinator(CoordinatorKind::Group, group)).await;
            if has_code(&found, ErrorCode::GroupAuthorizationFailed) {
                all.denied.insert(group.clone());
            } else {
                coordinators.insert(group.clone(), found?);
            }
        }
    }
    let (mut by_broker, mut reads) = (BTreeMap::<NodeId, Vec<String>>::new(), Vec::new());
    for (group, broker) in coordinators {
        by_broker.entry(broker).or_default().push(group);
    }
    for (broker, groups) in &by_broker {
        reads.push(read_at(client, Target::Broker(*broker), groups, layout));
    }
    for mut found in try_join_all(reads).await? {
        all.offsets.append(&mut found.offsets);
        all.denied.append(&mut found.denied);
    }
    if let Some(first) = all.denied.first() {
        let (count, first) = (counted(all.denied.len(), "group"), printable(first));
        warnings.push(format!(
            "The point lacks the offsets of {count}, such as {first}: the user needs Describe on them."
        ));
    }
    let shares =
        Box::pin(share_groups::read(client, layout, share_coordinators, &known.share, warnings)).await?;
    Ok((all.offsets, shares))
}

pub(super) fn printable(group: &str) -> String {
    escaped(&shortened(group, 200)).into_owned()
}

async fn list(client: &AdminClient, broker: NodeId) -> Result<Vec<(ListedGroup, NodeId)>, AdminError> {
    let response = call(client, Target::Broker(broker), 0..=5, &ListGroupsRequest::default()).await?;
    let groups = listed_groups(response)
        .map_err(|it| KafkaError::new(it.code, format!("ListGroups failed at broker {broker}")))?;
    Ok(groups.into_iter().map(|it| (it, broker)).collect())
}

/// The offset of a transaction that is still pending is not read, so the group repeats those records.
async fn read_at(
    client: &AdminClient,
    broker: Target,
    groups: &[String],
    layout: &Layout,
) -> Result<Found, BackupError> {
    let version = in_time(broker, client.version::<OffsetFetchRequest>(broker, 2..=9)).await?;
    let mut found = Found::default();
    for groups in groups.chunks(GROUPS_PER_REQUEST) {
        let fetch = OffsetFetch::new(version, groups, false);
        let calls =
            Vec::from_iter(fetch.requests.iter().map(|it| call(client, broker, version..=version, it)));
        for (group, result) in fetch.results(try_join_all(calls).await?) {
            let offsets = result.or_else(|code| found.note_error(&group, code).map(|()| Vec::new()))?;
            for it in offsets.iter().filter(|it| layout.topics.contains_key(it.topic.as_str())) {
                match it.error {
                    ErrorCode::None => {
                        found.add(&group, &it.topic, it.partition, it.offset, it.metadata.as_deref())
                    }
                    code => found.note_error(&group, code)?,
                }
            }
        }
    }
    Ok(found)
}

impl Found {
    fn note_error(&mut self, group: &str, code: ErrorCode) -> Result<(), BackupError> {
        if code != ErrorCode::GroupAuthorizationFailed {
            return Err(kafka_error(code, format!("Cannot read the offsets of group {}", printable(group))));
        }
        self.denied.insert(group.to_owned());
        Ok(())
    }

    fn add(
        &mut self,
        group: &str,
        topic: &str,
        partition: PartitionIndex,
        offset: Offset,
        metadata: Option<&str>,
    ) {
        let partitions =
            self.offsets.entry(group.to_owned()).or_default().entry(topic.to_owned()).or_default();
        partitions
            .insert(partition, GroupOffset { offset, metadata: metadata.unwrap_or_default().to_owned() });
    }
}

/// Keeps the offsets of the partitions that have an `end`. A consumer would reset an offset above it, and might skip records then.
pub(super) fn limit_to(groups: &mut GroupOffsets, end: impl Fn(&str, PartitionIndex) -> Option<Offset>) {
    groups.retain(|_, topics| {
        topics.retain(|topic, partitions| {
            partitions.retain(|index, it| {
                end(topic, *index).inspect(|end| it.offset = it.offset.min(*end)).is_some()
            });
            !partitions.is_empty()
        });
        !topics.is_empty()
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_stay_within_the_point() {
        let mut found = Found::default();
        for (group, topic, partition, offset) in
            [("a", "t", 0, 3), ("a", "t", 1, 9), ("a", "t", 2, 1), ("b", "u", 0, 1)]
        {
            found.add(group, topic, partition, offset, None);
        }
        limit_to(&mut found.offsets, |topic, index| (topic == "t" && index < 2).then_some(5));
        assert_eq!(Vec::from_iter(found.offsets.keys()), ["a"]);
        assert_eq!(Vec::from_iter(found.offsets["a"]["t"].values().map(|it| it.offset)), [3, 5]);
    }
}
