//! Reads the committed offsets of all groups.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::try_join_all;

use super::layout::Layout;
use super::requests::{call, in_time, kafka_error};
use crate::admin::items::has_code;
use crate::admin::{AdminClient, AdminError, CoordinatorKind, KafkaError, Target};
use crate::backup::BackupError;
use crate::backup::format::GroupOffset;
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::schema::api::offset_fetch_request::OffsetFetchRequestGroup;
use crate::schema::api::{ListGroupsRequest, OffsetFetchRequest};
use crate::schema::text;
use crate::telemetry::text::{counted, escaped, shortened};
use crate::types::{ErrorCode, NodeId, Offset, PartitionIndex};

/// The first version of OffsetFetch for several groups (KIP-709).
const BATCHED_VERSION: i16 = 8;
const GROUPS_PER_REQUEST: usize = 32;

/// By group, topic and partition.
pub(super) type GroupOffsets = BTreeMap<String, BTreeMap<String, BTreeMap<PartitionIndex, GroupOffset>>>;

#[derive(Default)]
struct Found {
    offsets: GroupOffsets,
    denied: BTreeSet<String>,
}

/// The offsets on the topics of `layout`. `known` has the groups of the previous point.
pub(super) async fn read(
    client: &AdminClient,
    layout: &Layout,
    known: &[String],
    warnings: &mut Vec<String>,
) -> Result<GroupOffsets, BackupError> {
    // ListGroups omits the groups of an offline or moving coordinator without an error.
    layout.partitions(CONSUMER_OFFSETS)?;
    let (mut lists, mut all) = (Vec::new(), Found::default());
    for broker in &layout.brokers {
        lists.push(list(client, *broker));
    }
    let mut coordinators: BTreeMap<String, NodeId> = BTreeMap::new();
    coordinators.extend(try_join_all(lists).await?.into_iter().flatten());
    for group in known {
        if !coordinators.contains_key(group) {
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
    Ok(all.offsets)
}

fn printable(group: &str) -> String {
    escaped(&shortened(group, 200)).into_owned()
}

/// Share groups have no committed offsets.
async fn list(client: &AdminClient, broker: NodeId) -> Result<Vec<(String, NodeId)>, AdminError> {
    let response = call(client, Target::Broker(broker), 0..=5, &ListGroupsRequest::default()).await?;
    KafkaError::check(response.error_code, Some(&format!("ListGroups failed at broker {broker}")))?;
    let groups = response.groups.iter().filter(|it| !it.group_type.eq_ignore_ascii_case("share"));
    Ok(groups.map(|it| (it.group_id.to_string(), broker)).collect())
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
        if version >= BATCHED_VERSION {
            found.fetch_batched(client, broker, groups, layout).await?;
        } else {
            found.fetch_pipelined(client, broker, groups, layout).await?;
        }
    }
    Ok(found)
}

impl Found {
    async fn fetch_batched(
        &mut self,
        client: &AdminClient,
        broker: Target,
        groups: &[String],
        layout: &Layout,
    ) -> Result<(), BackupError> {
        let mut request = OffsetFetchRequest::default();
        for group in groups {
            request.groups.push(OffsetFetchRequestGroup {
                group_id: text(group).into(),
                topics: None,
                ..Default::default()
            });
        }
        let response = call(client, broker, BATCHED_VERSION..=9, &request).await?;
        for group in groups {
            let result = response.groups.iter().find(|it| it.group_id.as_str() == group);
            self.check(group, result.map_or(ErrorCode::NotCoordinator.code(), |it| it.error_code))?;
            for topic in result
                .iter()
                .flat_map(|it| &it.topics)
                .filter(|it| layout.topics.contains_key(it.name.as_str()))
            {
                for it in &topic.partitions {
                    self.check(group, it.error_code)?;
                    self.add(
                        group,
                        &topic.name,
                        it.partition_index,
                        it.committed_offset,
                        it.metadata.as_deref(),
                    );
                }
            }
        }
        Ok(())
    }

    async fn fetch_pipelined(
        &mut self,
        client: &AdminClient,
        broker: Target,
        groups: &[String],
        layout: &Layout,
    ) -> Result<(), BackupError> {
        let (mut requests, mut calls) = (Vec::new(), Vec::new());
        for group in groups {
            requests.push(OffsetFetchRequest {
                group_id: text(group).into(),
                topics: None,
                ..Default::default()
            });
        }
        for request in &requests {
            calls.push(call(client, broker, 2..=BATCHED_VERSION - 1, request));
        }
        let responses = try_join_all(calls).await?;
        for (group, response) in groups.iter().zip(responses) {
            self.check(group, response.error_code)?;
            for topic in response.topics.iter().filter(|it| layout.topics.contains_key(it.name.as_str())) {
                for it in &topic.partitions {
                    self.check(group, it.error_code)?;
                    self.add(
                        group,
                        &topic.name,
                        it.partition_index,
                        it.committed_offset,
                        it.metadata.as_deref(),
                    );
                }
            }
        }
        Ok(())
    }

    fn check(&mut self, group: &str, error_code: i16) -> Result<(), BackupError> {
        match ErrorCode::from_answer(error_code) {
            ErrorCode::None | ErrorCode::GroupIdNotFound => {}
            ErrorCode::GroupAuthorizationFailed => drop(self.denied.insert(group.to_owned())),
            code => {
                return Err(kafka_error(
                    code,
                    format!("Cannot read the offsets of group {}", printable(group)),
                ));
            }
        }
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
        if offset >= 0 {
            let partitions =
                self.offsets.entry(group.to_owned()).or_default().entry(topic.to_owned()).or_default();
            partitions
                .insert(partition, GroupOffset { offset, metadata: metadata.unwrap_or_default().to_owned() });
        }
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
