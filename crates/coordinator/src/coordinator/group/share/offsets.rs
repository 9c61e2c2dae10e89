//! What administrators ask of a group's positions. The positions are with share coordinators; the group says which there are,
//! and under which epoch they are begun anew.

use std::collections::{BTreeMap, BTreeSet};

use super::record::Change;
use super::state::{ShareGroup, StatePartitions, Topics, has};
use super::tombstones::record;
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::GroupId;
use crate::metadata::MetadataImage;
use crate::types::{CollectBTree, ErrorCode, PartitionIndex, TopicId};

/// The partitions that the group has positions for.
pub(in super::super) fn positions(group: &ShareGroup) -> Topics {
    group.states.initialized.clone()
}

/// Begins positions anew: gives the epoch for them. A group that was not there is made by it, so that its first member begins
/// where it is told to. Partitions that had no positions have some once [`super::heartbeat::initialized`] hears that share
/// coordinators keep them; if it never does, the next members have them begun.
///
/// # Errors
///
/// `NON_EMPTY_GROUP` while there are members.
pub(in super::super) fn alter(
    id: &GroupId,
    group: Option<&ShareGroup>,
    topics: &Topics,
    records: &mut Vec<GroupRecord>,
) -> Result<i32, ErrorCode> {
    let fresh = ShareGroup::default();
    let group = group.unwrap_or(&fresh);
    if !group.members.is_empty() {
        return Err(ErrorCode::NonEmptyGroup);
    }
    Ok(reinitialize(id, group, topics, records))
}

/// [`alter`], whether or not the group has members.
pub(in super::super) fn reinitialize(
    id: &GroupId,
    group: &ShareGroup,
    topics: &Topics,
    records: &mut Vec<GroupRecord>,
) -> i32 {
    if topics.is_empty() {
        return group.epochs.group;
    }
    let mut states = StatePartitions::clone(&group.states);
    for (&topic, (name, partitions)) in topics {
        states.deleting.remove(&topic);
        let has_none = |index: &PartitionIndex| !has(&states.initialized, (topic, *index));
        let missing: Vec<PartitionIndex> = partitions.iter().copied().filter(has_none).collect();
        if !missing.is_empty() {
            let open = states.initializing.entry(topic);
            open.or_insert_with(|| (name.clone(), Default::default())).1.extend(missing);
        }
    }
    let epoch = group.epochs.group + 1;
    records.push(record(id, Change::States(Some(states))));
    records.push(record(id, Change::Epoch(Some((epoch, group.epochs.metadata_hash)))));
    epoch
}

/// Has positions forgotten, those of `topics` or all: gives those that there are or may be, which the caller has deleted and
/// then says so with [`forgotten`]. Until then none begin for these topics: they would be deleted as well.
///
/// # Errors
///
/// `NON_EMPTY_GROUP` while there are members.
pub(in super::super) fn forget(
    id: &GroupId,
    group: &ShareGroup,
    topics: Option<&[TopicId]>,
    image: &MetadataImage,
    records: &mut Vec<GroupRecord>,
) -> Result<Topics, ErrorCode> {
    if !group.members.is_empty() {
        return Err(ErrorCode::NonEmptyGroup);
    }
    let mut states = StatePartitions::clone(&group.states);
    let topics: BTreeSet<TopicId> = match topics {
        Some(topics) => topics.iter().copied().collect_btree(),
        None => {
            let begun = states.initialized.keys().chain(states.initializing.keys());
            begun.chain(states.deleting.keys()).copied().collect_btree()
        }
    };
    let mut gone: Topics = BTreeMap::new();
    for topic in topics {
        // Nobody knows how far an earlier deletion has come that was not finished.
        let unfinished = states.deleting.get(&topic).map(|name| {
            let there = image.topics().get_by_id(topic).into_iter().flat_map(|topic| topic.iter());
            (name.clone(), there.map(|(index, _)| index).collect_btree())
        });
        let parts = [states.initialized.remove(&topic), states.initializing.remove(&topic), unfinished];
        for (name, partitions) in parts.into_iter().flatten() {
            states.deleting.insert(topic, name.clone());
            gone.entry(topic).or_insert_with(|| (name, Default::default())).1.extend(partitions);
        }
    }
    if !gone.is_empty() {
        records.push(record(id, Change::States(Some(states))));
    }
    Ok(gone)
}

/// Positions are deleted.
pub(in super::super) fn forgotten(
    id: &GroupId,
    group: &ShareGroup,
    topics: &[TopicId],
    records: &mut Vec<GroupRecord>,
) {
    let mut states = StatePartitions::clone(&group.states);
    states.deleting.retain(|topic, _| !topics.contains(topic));
    if states != *group.states {
        records.push(record(id, Change::States(Some(states))));
    }
}

/// Topics are gone from the cluster, and with them their positions.
pub(in super::super) fn topics_deleted(
    id: &GroupId,
    group: &ShareGroup,
    is_deleted: impl Fn(TopicId) -> bool,
    records: &mut Vec<GroupRecord>,
) {
    let mut states = StatePartitions::clone(&group.states);
    states.initializing.retain(|&topic, _| !is_deleted(topic));
    states.initialized.retain(|&topic, _| !is_deleted(topic));
    states.deleting.retain(|&topic, _| !is_deleted(topic));
    if states != *group.states {
        records.push(record(id, Change::States(Some(states))));
    }
}
