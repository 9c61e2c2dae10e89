//! DescribeGroupActivity.

use std::collections::BTreeMap;

use super::epochs::is_settled;
use super::{AWAITED_MEMBERS_MAX, awaited, identity, settle};
use crate::coordinator::group::classic::{ClassicGroup, Member, State};
use crate::coordinator::group::mirror::hold;
use crate::coordinator::group::modern::{LEAVE_STATIC_EPOCH, MemberState};
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{Group, GroupId, Hard};
use crate::coordinator::group::summary;
use crate::metadata::MetadataImage;
use crate::schema::messages::describe_group_activity::{
    AwaitedMember, AwaitedStep, DescribeGroupActivityResponse, GroupHolder, PartitionCommit, TopicCommits,
};
use crate::types::{CollectBTree, Ms, PartitionIndex, TopicName};

/// Returns `None` if the group does not exist. The caller must remove the topics that its client may not describe.
pub fn describe(
    hard: &Hard,
    soft: &Soft,
    image: &MetadataImage,
    id: &GroupId,
    now: Ms,
) -> Option<DescribeGroupActivityResponse> {
    let group = hard.groups.get(id)?;
    let mut response = DescribeGroupActivityResponse {
        now_ms: now,
        awaited_members: awaited_members(hard, soft, id, group),
        topics: commits(hard, id),
        ..Default::default()
    };
    if let Some(control) = hard.control(id).filter(|it| it.is_held()) {
        response.is_paused = hard.is_paused(id);
        response.set_holder(GroupHolder::Operator {
            principal: control.principal.clone(),
            since_ms: control.since,
        });
    } else if let Some(mirror) = hard.holding_mirror(id)
        // Members that read only local topics are not held.
        && (summary::member_count(hard, soft, id) == 0 || hold::is_waiting(hard, soft, image, id))
    {
        response.set_holder(GroupHolder::Mirror(mirror.into()));
    }
    if let Some(history) = soft.activity.groups.get(id) {
        response.rebalances = history.rebalances.iter().rev().cloned().collect();
        response.rejected_commits = history.rejections.iter().rev().cloned().collect();
        response.commit_interval_ms = history.commit_interval_ms;
        response.repeating_ms = history.repeats.map_or(0, |[first, last]| last.saturating_sub(first));
        for it in &history.rewinds {
            let topic = response.topics.iter_mut().filter(|topic| topic.name == it.topic);
            if let Some(commit) =
                topic.flat_map(|topic| &mut topic.partitions).find(|commit| commit.index == it.index)
            {
                (commit.rewinds, commit.rewind_time_ms, commit.rewind_interval_ms) =
                    (it.count, it.time_ms, it.interval_ms);
            }
        }
        if is_settled(group) {
            settle(&mut response.rebalances, history.progress_at);
        }
    }
    Some(response)
}

fn awaited_members(hard: &Hard, soft: &Soft, id: &GroupId, group: &Group) -> Vec<AwaitedMember> {
    match group {
        Group::Classic(_) => {
            soft.peek(hard, id, |group| group.map(awaited_classic_members)).unwrap_or_default()
        }
        Group::Consumer(group) => {
            let members = group.members().filter_map(|(id, member)| {
                let epoch = member.current.epochs.current;
                let step = match member.current.state {
                    _ if epoch == LEAVE_STATIC_EPOCH => AwaitedStep::Rejoin,
                    MemberState::UnrevokedPartitions => AwaitedStep::Revoke,
                    _ if member.is_classic() && epoch < group.epochs.target => AwaitedStep::Rejoin,
                    _ => return None,
                };
                Some(awaited(member.identity(id), step))
            });
            members.take(AWAITED_MEMBERS_MAX).collect()
        }
        Group::Streams(group) => {
            let revoking =
                group.members().iter().filter(|(_, it)| it.current.state == MemberState::UnrevokedPartitions);
            let members =
                revoking.map(|(id, it)| identity(id, &it.metadata.client_id, &it.metadata.client_host));
            members.map(|member| awaited(member, AwaitedStep::Revoke)).take(AWAITED_MEMBERS_MAX).collect()
        }
        Group::Share(_) => Vec::new(),
    }
}

fn awaited_classic_members(group: &ClassicGroup) -> Vec<AwaitedMember> {
    let step = |member: &Member| match group.state() {
        State::PreparingRebalance => (!member.is_joining()).then_some(AwaitedStep::Rejoin),
        _ => group.awaits_sync(&member.id).then_some(AwaitedStep::Sync),
    };
    let members =
        group.members().filter_map(|member| step(member).map(|step| awaited(member.identity(), step)));
    members.take(AWAITED_MEMBERS_MAX).collect()
}

fn commits(hard: &Hard, id: &GroupId) -> Vec<TopicCommits> {
    let mut topics: BTreeMap<&TopicName, BTreeMap<PartitionIndex, PartitionCommit>> = BTreeMap::new();
    for (topic, partitions) in hard.offsets.of(id).into_iter().flatten() {
        let commits = partitions.iter().map(|(&index, offset)| {
            (index, PartitionCommit { index, commit_time_ms: offset.commit_timestamp, ..Default::default() })
        });
        topics.insert(topic, commits.collect_btree());
    }
    for (topic, index) in hard.pending.of(id) {
        let commit = topics.entry(topic).or_default().entry(index).or_default();
        commit.index = index;
        commit.pending_producer_id = hard.pending.producers(id, topic, index).next().unwrap_or(-1);
    }
    let topics = topics.into_iter();
    topics
        .map(|(name, it)| TopicCommits { name: name.clone(), partitions: it.into_values().collect() })
        .collect()
}
