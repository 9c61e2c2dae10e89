//! Who may commit and fetch offsets of a streams group.

use super::state::StreamsGroup;
use crate::coordinator::group::command::{OffsetCommit, OffsetFetch};
use crate::coordinator::group::modern::offsets;
use crate::types::ErrorCode;

/// Who may commit: a member in its epoch, or in an older one as far as it has processed the partitions since (KIP-1251); and
/// who is not a member, while nobody is.
pub(in super::super) fn check_commit(group: &StreamsGroup, commit: &OffsetCommit) -> Result<(), ErrorCode> {
    if commit.generation < 0 && group.members().is_empty() || commit.is_of_unnamed_member() {
        return Ok(());
    }
    let member = group.members().get(&commit.member).ok_or(ErrorCode::UnknownMemberId)?;
    offsets::check_commit(commit, member.current.epochs.current, |topic, index| {
        let subtopology = group.subtopology_reading(&topic.name)?;
        member.current.since(&(subtopology.into(), index))
    })
}

/// Who may fetch: anybody who does not claim to be a member, and members in their epoch.
pub(in super::super) fn check_fetch(group: &StreamsGroup, fetch: &OffsetFetch) -> Result<(), ErrorCode> {
    if fetch.member.is_none() && fetch.member_epoch < 0 {
        return Ok(());
    }
    let member = fetch.member.as_ref().and_then(|id| group.members().get(id));
    let current = member.ok_or(ErrorCode::UnknownMemberId)?.current.epochs.current;
    if fetch.member_epoch == current { Ok(()) } else { Err(ErrorCode::StaleMemberEpoch) }
}
