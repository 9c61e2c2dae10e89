//! Members that commit offsets.

use crate::coordinator::group::command::{CommitTopic, OffsetCommit};
use crate::types::{ErrorCode, PartitionIndex};

/// Whether a member may commit that speaks the group's own protocol. See [`check_epoch`].
pub(in super::super) fn check_commit(
    commit: &OffsetCommit,
    current: i32,
    held_since: impl Fn(&CommitTopic, PartitionIndex) -> Option<i32>,
) -> Result<(), ErrorCode> {
    if !commit.knows_member_epochs && !commit.is_transactional() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    check_epoch(commit, current, held_since)
}

/// Whether a member may commit that is in the epoch `current`: in that epoch, or in an older one as far as it has held the
/// partitions since (KIP-1251). `held_since` says in which epoch it got one.
pub(in super::super) fn check_epoch(
    commit: &OffsetCommit,
    current: i32,
    held_since: impl Fn(&CommitTopic, PartitionIndex) -> Option<i32>,
) -> Result<(), ErrorCode> {
    let received = commit.generation;
    if received == current {
        return Ok(());
    }
    let mut partitions = commit.topics.iter().flat_map(|t| t.partitions.iter().map(move |p| (t, p.index)));
    let is_held = |(topic, index)| held_since(topic, index).is_some_and(|since| since <= received);
    match received < current && partitions.all(is_held) {
        true => Ok(()),
        false => Err(ErrorCode::StaleMemberEpoch),
    }
}
