//! The groups of a shard and their committed offsets, for metrics and the console.

use std::collections::BTreeSet;

use super::command::{ListGroups, ListedGroup};
use super::shard::{Soft, handle_list};
use super::share::Topics;
use super::state::{Group, GroupId, Hard};
use crate::types::{CollectBTree, Offset, PartitionIndex, TopicName};

pub struct GroupSummary {
    pub group: ListedGroup,
    pub members: usize,
    pub offsets: Vec<(TopicName, Vec<(PartitionIndex, Offset)>)>,
    /// The partitions in which a share group has a position.
    pub share_positions: Topics,
}

pub(super) fn member_count(hard: &Hard, soft: &Soft, id: &GroupId) -> usize {
    match hard.groups.get(id) {
        Some(Group::Consumer(group)) => group.members().len(),
        Some(Group::Share(group)) => group.members.len(),
        Some(Group::Streams(group)) => group.members().len(),
        Some(Group::Classic(_)) | None => soft.peek(hard, id, |it| it.map_or(0, |it| it.members().len())),
    }
}

pub fn summarize(hard: &Hard, soft: &Soft) -> Vec<GroupSummary> {
    let summary = |group: ListedGroup| {
        let members = member_count(hard, soft, &group.id);
        let topics = hard.offsets.of(&group.id).into_iter().flatten();
        let offsets = topics.map(|(topic, partitions)| {
            (topic.clone(), partitions.iter().map(|(index, committed)| (*index, committed.offset)).collect())
        });
        let share_positions = match hard.groups.get(&group.id) {
            Some(Group::Share(share)) => share.states.initialized.clone(),
            _ => Topics::new(),
        };
        GroupSummary { members, offsets: offsets.collect(), share_positions, group }
    };
    handle_list(hard, soft, &ListGroups { states: Vec::new(), types: Vec::new() })
        .into_iter()
        .map(summary)
        .collect()
}

/// A group as the console lists it.
pub struct GroupOverview {
    pub summary: GroupSummary,
    pub subscribed: BTreeSet<TopicName>,
    pub is_paused: bool,
}

/// [`summarize`], with the topics that each group's members subscribe to. Classic and streams groups are only asked about `topic`.
pub fn overview(hard: &Hard, soft: &Soft, topic: Option<&TopicName>) -> Vec<GroupOverview> {
    let overview = |summary: GroupSummary| {
        let id = &summary.group.id;
        let classic_reads = |topic: &&TopicName| {
            soft.peek(hard, id, |it| {
                it.is_some_and(|it| it.knows_subscriptions() && it.is_subscribed_to(topic))
            })
        };
        let subscribed = match hard.groups.get(id) {
            _ if summary.members == 0 => BTreeSet::new(),
            Some(Group::Consumer(group)) => group.subscribed_topics(),
            Some(Group::Share(group)) => group.subscribed().cloned().collect_btree(),
            Some(Group::Streams(group)) => {
                topic.filter(|it| group.is_subscribed_to(it)).into_iter().cloned().collect_btree()
            }
            Some(Group::Classic(_)) | None => {
                topic.filter(classic_reads).into_iter().cloned().collect_btree()
            }
        };
        GroupOverview { subscribed, is_paused: hard.is_paused(id), summary }
    };
    summarize(hard, soft).into_iter().map(overview).collect()
}
