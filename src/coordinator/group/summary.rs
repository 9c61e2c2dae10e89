//! The groups of a shard and their committed offsets, for metrics and the console.

use std::collections::BTreeSet;

use super::command::{ListGroups, ListedGroup};
use super::shard::{Soft, handle_list};
use super::state::{Group, Hard};
use crate::types::{Offset, PartitionIndex, TopicName};

pub(crate) struct GroupSummary {
    pub(crate) group: ListedGroup,
    pub(crate) members: usize,
    pub(crate) offsets: Vec<(TopicName, Vec<(PartitionIndex, Offset)>)>,
}

pub(crate) fn summarize(hard: &Hard, soft: &Soft) -> Vec<GroupSummary> {
    let summary = |group: ListedGroup| {
        let members = match hard.groups.get(&group.id) {
            Some(Group::Consumer(group)) => group.members().len(),
            Some(Group::Share(group)) => group.members.len(),
            Some(Group::Streams(group)) => group.members().len(),
            Some(Group::Classic(_)) | None => {
                soft.peek(hard, &group.id, |it| it.map_or(0, |it| it.members().len()))
            }
        };
        let topics = hard.offsets.of(&group.id).into_iter().flatten();
        let offsets = topics.map(|(topic, partitions)| {
            (topic.clone(), partitions.iter().map(|(index, committed)| (*index, committed.offset)).collect())
        });
        GroupSummary { members, offsets: offsets.collect(), group }
    };
    handle_list(hard, soft, &ListGroups { states: Vec::new(), types: Vec::new() })
        .into_iter()
        .map(summary)
        .collect()
}

/// [`summarize`], with the topics that the members of each group subscribe to.
pub(crate) fn summarize_with_subscriptions(
    hard: &Hard,
    soft: &Soft,
) -> Vec<(GroupSummary, BTreeSet<TopicName>)> {
    let with_topics = |summary: GroupSummary| {
        let topics = match hard.groups.get(&summary.group.id).filter(|_| summary.members > 0) {
            Some(Group::Consumer(group)) => group.subscribed_topics(),
            Some(Group::Share(group)) => group.subscribed().cloned().collect(),
            _ => BTreeSet::new(),
        };
        (summary, topics)
    };
    summarize(hard, soft).into_iter().map(with_topics).collect()
}
