//! Who may commit and fetch offsets of a consumer group.

use super::state::ConsumerGroup;
use crate::coordinator::group::command::{CommitTopic, OffsetCommit, OffsetFetch};
use crate::coordinator::group::modern::offsets;
use crate::metadata::MetadataImage;
use crate::types::ErrorCode;

/// Who may commit: a member in its epoch, or in an older one as far as it has held the partitions since (KIP-1251); and
/// who is not a member, while nobody is.
pub(in super::super) fn check_commit(
    group: &ConsumerGroup,
    commit: &OffsetCommit,
    image: &MetadataImage,
) -> Result<(), ErrorCode> {
    if commit.generation < 0 && group.members().len() == 0 {
        return Ok(());
    }
    if commit.is_of_unnamed_member() {
        return Ok(());
    }
    let member = group.member(&commit.member).ok_or(ErrorCode::UnknownMemberId)?;
    let current = member.current.epochs.current;
    let held_since = |topic: &CommitTopic, index| {
        let by_name = || image.topics().get(&topic.name).map(|found| found.id);
        let id = if topic.id.is_nil() { by_name() } else { Some(topic.id) };
        member.assignment_epoch((id?, index))
    };
    match member.is_classic() {
        // What is an epoch to others is a generation to it.
        true => {
            offsets::check_epoch(commit, current, held_since).map_err(|_stale| ErrorCode::IllegalGeneration)
        }
        false => offsets::check_commit(commit, current, held_since),
    }
}

/// Who may fetch: anybody who does not claim to be a member, and members in their epoch.
pub(in super::super) fn check_fetch(group: &ConsumerGroup, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
    if fetch.member.is_none() && fetch.member_epoch < 0 {
        return Ok(());
    }
    let member = fetch.member.as_ref().and_then(|id| group.member(id)).ok_or(ErrorCode::UnknownMemberId)?;
    match fetch.member_epoch == member.current.epochs.current {
        true => Ok(()),
        false if member.is_classic() => Err(ErrorCode::IllegalGeneration),
        false => Err(ErrorCode::StaleMemberEpoch),
    }
}
