//! Committed offsets: commit, fetch, delete, expire.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::classic::{ClassicGroup, State};
use super::command::{
    CommitPartition, FetchTopic, FetchedPartition, FetchedTopic, OffsetCommit, OffsetDelete, OffsetFetch,
    TopicErrors,
};
use super::config::GroupConfigs;
use super::record::{GroupRecord, fit_together};
use super::state::{CommittedOffset, Group, GroupId, Hard, TopicOffsets};
use super::{consumer, mirror, share, streams};
use crate::coordinator::shard::{Cx, TEXT_BYTES_MAX};
use crate::metadata::MetadataDelta;
use crate::types::{Bug, ErrorCode, Ms, PartitionIndex, TopicId, TopicName};

/// What a record of a commit takes at most besides its texts: envelope, numbers, length fields.
const COMMIT_RECORD_OVERHEAD_BYTES: usize = 96;
/// What a batch takes besides its records.
const BATCH_HEADER_BYTES: usize = 61;

/// Who may commit to a classic group; `group` is `None` if there is none of that name.
pub(super) fn check_commit(group: Option<&ClassicGroup>, commit: &OffsetCommit) -> Result<(), ErrorCode> {
    let Some(group) = group else {
        return match commit.generation < 0 {
            // An administrator, or a consumer that assigns itself: the commit makes the group.
            true => Ok(()),
            false if commit.knows_member_epochs => Err(ErrorCode::GroupIdNotFound),
            false => Err(ErrorCode::IllegalGeneration),
        };
    };
    if commit.generation < 0 && group.is(State::Empty) {
        return Ok(());
    }
    if commit.generation >= 0 || !commit.member.is_empty() || commit.instance_id.is_some() {
        group.check_member(&commit.member, commit.instance_id.as_deref())?;
        if commit.generation != group.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
    } else if !commit.is_transactional() && !group.is(State::Empty) {
        // Producers of before KIP-447 do not say for which member they commit.
        return Err(ErrorCode::UnknownMemberId);
    }
    if !commit.is_transactional() && group.is(State::CompletingRebalance) {
        // A member that has joined but not synced knows the generation, yet what it commits was read in the last one.
        return Err(ErrorCode::RebalanceInProgress);
    }
    Ok(())
}

/// The records of a commit that is allowed, and its answer.
pub(super) fn commit(
    cx: &Cx<'_, GroupConfigs>,
    commit: OffsetCommit,
) -> Result<(Vec<GroupRecord>, Vec<TopicErrors>), ErrorCode> {
    let now = cx.now;
    let expire_timestamp = (commit.retention_ms != -1).then(|| now.saturating_add(commit.retention_ms));
    let mut records = Vec::with_capacity(commit.topics.iter().map(|topic| topic.partitions.len()).sum());
    let mut bytes = BATCH_HEADER_BYTES;
    let mut answer = Vec::with_capacity(commit.topics.len());
    for topic in commit.topics {
        let mut partitions = Vec::with_capacity(topic.partitions.len());
        for partition in topic.partitions {
            let index = partition.index;
            if !fits(cx.config, &partition.metadata) {
                partitions.push((index, ErrorCode::OffsetMetadataTooLarge));
                continue;
            }
            let texts = commit.group.len() + topic.name.len() + partition.metadata.len();
            bytes += texts + COMMIT_RECORD_OVERHEAD_BYTES;
            records.push(GroupRecord::Offset {
                group: commit.group.clone(),
                topic: topic.name.clone(),
                partition: index,
                offset: Some(committed(partition, topic.id, now, expire_timestamp)),
            });
            partitions.push((index, ErrorCode::None));
        }
        answer.push(TopicErrors { name: topic.name, id: topic.id, partitions });
    }
    // A commit is one batch, for a part of it must not survive a crash that the rest does not.
    if bytes > cx.max_batch_bytes && !fit_together(&records, cx.max_batch_bytes) {
        return Err(ErrorCode::InvalidCommitOffsetSize);
    }
    Ok((records, answer))
}

fn fits(config: &GroupConfigs, metadata: &str) -> bool {
    // Kafka counts UTF-16 units against its limit; the record's own length field counts bytes.
    metadata.encode_utf16().count() <= config.offset_metadata_max_bytes && metadata.len() <= TEXT_BYTES_MAX
}

fn committed(of: CommitPartition, id: TopicId, now: Ms, expire_timestamp: Option<Ms>) -> CommittedOffset {
    CommittedOffset {
        offset: of.offset,
        leader_epoch: of.leader_epoch,
        // Kept empty it takes no room, which most are.
        metadata: if of.metadata.is_empty() { Arc::default() } else { of.metadata },
        commit_timestamp: now,
        expire_timestamp,
        topic_id: id,
        at: -1,
    }
}

/// What a group has committed. A group that is not there has committed nothing, which is no error.
pub(super) fn fetch(hard: &Hard, fetch: &OffsetFetch) -> Result<Vec<FetchedTopic>, ErrorCode> {
    match hard.groups.get(&fetch.group) {
        Some(Group::Consumer(group)) => consumer::offsets::check_fetch(group, fetch)?,
        Some(Group::Streams(group)) => streams::offsets::check_fetch(group, fetch)?,
        // A share group commits nothing; what it had before it was one can be looked at.
        Some(Group::Classic(_) | Group::Share(_)) | None => {}
    }
    // A consumer that does not require stable offsets may not know UNSTABLE_OFFSET_COMMIT, but it retries this error.
    let has_placeholder = |topic: &FetchTopic| {
        let stored = |index: &PartitionIndex| hard.offsets.get(&fetch.group, &topic.name, *index);
        topic.partitions.iter().filter_map(stored).any(|it| mirror::hold::is_placeholder(hard, &fetch.group, it))
    };
    if !fetch.require_stable
        && hard.holding_mirror(&fetch.group).is_some()
        && fetch.topics.iter().flatten().any(has_placeholder)
    {
        return Err(ErrorCode::CoordinatorLoadInProgress);
    }
    let offsets = hard.offsets.of(&fetch.group);
    Ok(match &fetch.topics {
        Some(topics) => topics.iter().map(|topic| fetch_topic(hard, fetch, offsets, topic)).collect(),
        None => offsets.map(|offsets| fetch_all(hard, fetch, offsets)).unwrap_or_default(),
    })
}

fn fetch_topic(
    hard: &Hard,
    fetch: &OffsetFetch,
    offsets: Option<&TopicOffsets>,
    topic: &FetchTopic,
) -> FetchedTopic {
    let committed = offsets.and_then(|offsets| offsets.get(&topic.name));
    let one = |&index: &PartitionIndex| {
        let found = committed.and_then(|partitions| partitions.get(&index));
        // What was committed for a topic of that name that is gone does not count for its successor.
        let found = found.filter(|o| o.topic_id.is_nil() || topic.id.is_nil() || o.topic_id == topic.id);
        fetched(hard, fetch, &topic.name, index, found)
    };
    FetchedTopic {
        name: topic.name.clone(),
        id: topic.id,
        partitions: topic.partitions.iter().map(one).collect(),
    }
}

fn fetch_all(hard: &Hard, fetch: &OffsetFetch, offsets: &TopicOffsets) -> Vec<FetchedTopic> {
    let topic = |(name, partitions): (&TopicName, &BTreeMap<PartitionIndex, CommittedOffset>)| {
        let one = |(&index, offset): (&PartitionIndex, &CommittedOffset)| {
            fetched(hard, fetch, name, index, Some(offset))
        };
        // Something may be left of a topic that had the name before. The last commit was for the one that has it now.
        let last = partitions.values().max_by_key(|offset| offset.at);
        let id = last.map_or(TopicId::NIL, |last| last.topic_id);
        let counts = |of: TopicId| of.is_nil() || id.is_nil() || of == id;
        let partitions = partitions.iter().filter(|(_, offset)| counts(offset.topic_id)).map(one).collect();
        FetchedTopic { name: name.clone(), id, partitions }
    };
    offsets.iter().map(topic).collect()
}

fn fetched(
    hard: &Hard,
    fetch: &OffsetFetch,
    topic: &TopicName,
    index: PartitionIndex,
    found: Option<&CommittedOffset>,
) -> FetchedPartition {
    let none =
        |error| FetchedPartition { index, offset: -1, leader_epoch: -1, metadata: Arc::from(""), error };
    let waits = fetch.require_stable && !Bug::TellsUnstableOffsets.is_planted();
    // A copy may start above offset 0, where a consumer would apply `auto.offset.reset`.
    let is_placeholder = found.is_some_and(|it| mirror::hold::is_placeholder(hard, &fetch.group, it));
    if waits && (is_placeholder || hard.has_pending(&fetch.group, topic, index)) {
        return none(ErrorCode::UnstableOffsetCommit);
    }
    match found {
        None => none(ErrorCode::None),
        Some(offset) => FetchedPartition {
            index,
            offset: offset.offset,
            leader_epoch: offset.leader_epoch,
            metadata: offset.metadata.clone(),
            error: ErrorCode::None,
        },
    }
}

/// The tombstones of an OffsetDelete, and its answer. `group` is the live group if it is a classic one.
pub(super) fn delete(
    hard: &Hard,
    group: Option<&ClassicGroup>,
    delete: &OffsetDelete,
) -> Result<(Vec<GroupRecord>, Vec<TopicErrors>), ErrorCode> {
    match (hard.groups.get(&delete.group), group) {
        // A share group commits nothing. Told that all went well, one would take its positions for deleted.
        (None | Some(Group::Share(_)), _) => return Err(ErrorCode::GroupIdNotFound),
        (_, Some(group)) if !group.is(State::Empty) && !group.is_of_consumers() => {
            return Err(ErrorCode::NonEmptyGroup);
        }
        (Some(_), _) => {}
    }
    let mut records = Vec::new();
    let mut answer = Vec::with_capacity(delete.topics.len());
    // A request may name one topic a million times, and a group have thousands of members that each read others.
    let mut known = BTreeMap::new();
    for (topic, partitions) in &delete.topics {
        let look_up = || is_subscribed(hard, &delete.group, group, topic);
        let subscribed = !partitions.is_empty() && *known.entry(topic).or_insert_with(look_up);
        let error = if subscribed { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
        let errors = partitions.iter().map(|&index| (index, error)).collect();
        answer.push(TopicErrors { name: topic.clone(), id: TopicId::NIL, partitions: errors });
        if subscribed {
            continue;
        }
        for &index in partitions {
            let committed = hard.offsets.get(&delete.group, topic, index).is_some();
            if committed || hard.has_pending(&delete.group, topic, index) {
                records.push(tombstone(&delete.group, topic, index));
            }
        }
    }
    Ok((records, answer))
}

/// True if the group may be reading `topic`. `live` is the live group if it is a classic one.
pub(super) fn is_subscribed(hard: &Hard, id: &str, live: Option<&ClassicGroup>, topic: &str) -> bool {
    match (live, hard.groups.get(id)) {
        (Some(group), _) => group.is_subscribed_to(topic),
        (None, Some(Group::Consumer(group))) => group.is_subscribed_to(topic),
        (None, Some(Group::Streams(group))) => group.is_subscribed_to(topic),
        (None, Some(Group::Classic(_) | Group::Share(_)) | None) => false,
    }
}

/// Tombstones for all that a group has committed, in transactions that run too.
pub(super) fn delete_all(hard: &Hard, group: &GroupId, records: &mut Vec<GroupRecord>) {
    let committed = hard.offsets.of(group).into_iter().flatten();
    let committed = committed.flat_map(|(topic, of)| of.keys().map(move |&index| (topic, index)));
    let mut all: Vec<(&TopicName, PartitionIndex)> = committed.chain(hard.pending.of(group)).collect();
    all.sort_unstable();
    all.dedup();
    records.extend(all.into_iter().map(|(topic, index)| tombstone(group, topic, index)));
}

/// Tombstones that make a group itself be forgotten.
pub(super) fn forget(hard: &Hard, id: &GroupId, records: &mut Vec<GroupRecord>) {
    match hard.groups.get(id) {
        None => {}
        Some(Group::Classic(_)) => records.push(GroupRecord::Group { group: id.clone(), metadata: None }),
        Some(Group::Consumer(group)) => consumer::tombstones::forget_group(id, group, records),
        Some(Group::Share(group)) => share::tombstones::forget_group(id, group, records),
        Some(Group::Streams(group)) => streams::tombstones::forget_group(id, group, records),
    }
}

/// Tombstones for what groups committed for topics that are gone.
pub(super) fn topics_deleted(hard: &Hard, delta: &MetadataDelta, records: &mut Vec<GroupRecord>) {
    // Several of one name may be gone.
    let mut gone: BTreeMap<&TopicName, Vec<TopicId>> = BTreeMap::new();
    for (id, name) in &delta.topics_deleted {
        gone.entry(name).or_default().push(*id);
    }
    let mut found = BTreeSet::new();
    for offsets in std::iter::once(&hard.offsets).chain(hard.pending.by_producer()) {
        for (group, topics) in offsets.iter() {
            for (topic, partitions) in topics {
                let Some(ids) = gone.get(topic) else { continue };
                let of_gone =
                    partitions.iter().filter(|(_, o)| o.topic_id.is_nil() || ids.contains(&o.topic_id));
                found.extend(of_gone.map(|(&index, _)| (group, topic, index)));
            }
        }
    }
    records.extend(found.into_iter().map(|(group, topic, index)| tombstone(group, topic, index)));
}

fn tombstone(group: &GroupId, topic: &TopicName, partition: PartitionIndex) -> GroupRecord {
    GroupRecord::Offset { group: group.clone(), topic: topic.clone(), partition, offset: None }
}

/// Tombstones for what has expired of one group. True if nothing is left of its offsets.
///
/// KIP-211: offsets count from their commit, and in a group that members have left from then on, if that is later. In a stable
/// group of consumers those expire whose topic nobody subscribes to, and so they do in the newer protocols in any state. Other
/// groups in any other state keep theirs.
pub(super) fn expire(
    hard: &Hard,
    id: &GroupId,
    group: Option<&ClassicGroup>,
    config: &GroupConfigs,
    now: Ms,
    records: &mut Vec<GroupRecord>,
) -> bool {
    let Some(offsets) = hard.offsets.of(id) else { return !hard.has_open_transaction(id) };
    let left_at = match (group, hard.groups.get(id)) {
        (None, Some(Group::Consumer(group))) => group.left_at(),
        (None, Some(Group::Streams(group))) => group.left_at(),
        (None, _) => None,
        // Who was never a member has not left.
        (Some(group), _) if group.protocol_type.is_none() => None,
        (Some(group), _) => match group.state() {
            State::Empty => group.state_timestamp(),
            State::Stable if group.is_of_consumers() && group.knows_subscriptions() => None,
            State::Stable | State::PreparingRebalance | State::CompletingRebalance => return false,
        },
    };
    let mut all_gone = true;
    for (topic, partitions) in offsets {
        let subscribed = is_subscribed(hard, id, group, topic);
        for (&index, offset) in partitions {
            // Whoever commits without being a member may do so long after the last one has left.
            let since = left_at.map_or(offset.commit_timestamp, |at| at.max(offset.commit_timestamp));
            let expired = match super::mirror::origin::expiry(offset) {
                Some(at) => now >= at,
                None => now.saturating_sub(since) >= config.offsets_retention_ms,
            };
            if expired && !subscribed && !hard.has_pending(id, topic, index) {
                records.push(tombstone(id, topic, index));
            } else {
                all_gone = false;
            }
        }
    }
    all_gone && !hard.has_open_transaction(id)
}

#[cfg(test)]
mod tests {
    use super::super::consumer::{Change, ConsumerGroup, Subscription};
    use super::*;

    /// Looked for among what all members read each time that it is named, this takes a minute, in which the coordinator serves no
    /// other group.
    #[test]
    fn a_topic_that_is_named_again_and_again_is_looked_for_once() {
        let mut group = ConsumerGroup::default();
        for at in 0..2000 {
            let names = [TopicName::from(format!("t{at}"))].into();
            let subscription = Subscription { names, ..Subscription::default() };
            group.apply(&Change::Member(at.to_string().into(), Some(subscription)));
        }
        let mut hard = Hard::default();
        hard.groups.insert("g".into(), Group::Consumer(Box::new(group)));
        let mut topics = vec![("none".into(), vec![0]); 500_000];
        topics.push(("t7".into(), vec![0]));
        let (records, answer) = delete(&hard, None, &OffsetDelete { group: "g".into(), topics }).unwrap();
        assert!(records.is_empty());
        let error = |at: usize| answer[at].partitions[0].1;
        assert_eq!((error(0), error(500_000)), (ErrorCode::None, ErrorCode::GroupSubscribedToTopic));
    }
}
