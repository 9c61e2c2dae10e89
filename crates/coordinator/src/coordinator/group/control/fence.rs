//! Rejects commits that would move the offsets of a paused group, or undo a seek.
//!
//! A member may commit the partitions that it owns, which includes the commit that it sends while it revokes them. A seek waits until
//! no member owns any, so every later commit that passes comes from an assignment that began at the new offsets.

use super::Control;
use super::classic::owned_partitions;
use super::ownership::{has_left, owners};
use crate::coordinator::group::command::{CommitTopic, OffsetCommit};
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{Group, Hard};
use crate::types::{ErrorCode, PartitionIndex};

/// Runs before the protocol's own check, because Java and librdkafka retry `STALE_MEMBER_EPOCH` with their next epoch, and such a retry
/// would carry the old position into the new assignment. Clients do not retry the errors that this returns.
pub(in super::super) fn check_commit(
    hard: &Hard,
    soft: &Soft,
    control: &Control,
    commit: &OffsetCommit,
) -> Result<(), ErrorCode> {
    if commit.is_of_unnamed_member() {
        let is_revoked = control.is_held() && owners(hard, soft, &commit.group).is_empty();
        return if is_revoked { Err(ErrorCode::IllegalGeneration) } else { Ok(()) };
    }
    // The protocol's own check rejects unknown members, and lets an admin client commit to an empty group.
    let (is_allowed, error) = match hard.groups.get(&commit.group) {
        Some(Group::Consumer(group)) => {
            let Some(member) = group.member(&commit.member) else { return Ok(()) };
            let owns = |topic: &CommitTopic, index| {
                let since = member.assignment_epoch((topic.id, index));
                !has_left(member) && since.is_some_and(|since| since <= commit.generation)
            };
            let error =
                if member.is_classic() { ErrorCode::RebalanceInProgress } else { ErrorCode::UnknownMemberId };
            (changes_only(hard, commit, owns), error)
        }
        Some(Group::Classic(_)) => {
            let owned = soft.peek(hard, &commit.group, |it| it?.member(&commit.member).map(owned_partitions));
            let Some(owned) = owned else { return Ok(()) };
            let owns = |topic: &CommitTopic, index| owned.contains(&(topic.name.to_string(), index));
            (changes_only(hard, commit, owns), ErrorCode::RebalanceInProgress)
        }
        Some(Group::Share(_) | Group::Streams(_)) | None => return Ok(()),
    };
    match (is_allowed, commit.is_transactional()) {
        (true, _) => Ok(()),
        // Producers abort the transaction after this error, and treat REBALANCE_IN_PROGRESS as fatal.
        (false, true) => Err(ErrorCode::IllegalGeneration),
        (false, false) => Err(error),
    }
}

/// True if the commit changes only offsets of partitions for which `owns` is true. Applications often repeat their last commit for
/// partitions that they have lost, and need not fail for that. A transaction must fail, or it would commit its output too.
fn changes_only(
    hard: &Hard,
    commit: &OffsetCommit,
    owns: impl Fn(&CommitTopic, PartitionIndex) -> bool,
) -> bool {
    commit.topics.iter().all(|topic| {
        topic.partitions.iter().all(|partition| {
            let stored = || hard.offsets.get(&commit.group, &topic.name, partition.index).map(|it| it.offset);
            owns(topic, partition.index) || (!commit.is_transactional() && stored() == Some(partition.offset))
        })
    })
}
