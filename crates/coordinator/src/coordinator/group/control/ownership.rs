//! Which members of a held group may still be consuming.

use super::classic::owned_partitions;
use crate::coordinator::group::activity::{AWAITED_MEMBERS_MAX, awaited};
use crate::coordinator::group::classic::ClassicGroup;
use crate::coordinator::group::consumer::{ConsumerGroup, Member};
use crate::coordinator::group::modern::LEAVE_STATIC_EPOCH;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::schema::messages::describe_group_activity::{AwaitedMember, AwaitedStep};

/// A static member that has left keeps its assignment for its successor, but consumes nothing.
pub(super) fn has_left(member: &Member) -> bool {
    member.current.epochs.current == LEAVE_STATIC_EPOCH
}

/// Some of the members that own partitions. The list is empty only if there are none.
pub(in super::super) fn owners(hard: &Hard, soft: &Soft, id: &GroupId) -> Vec<AwaitedMember> {
    if let Some(group) = hard.consumer(id) {
        return consumer_owners(group);
    }
    let live = soft.peek(hard, id, |group| group.map(classic_owners)).unwrap_or_default();
    match hard.classic(id) {
        // A failover returns the group to its stored generation, whose owners could then commit again.
        Some(stored) if live.is_empty() => classic_owners(&ClassicGroup::from_metadata(id.clone(), stored)),
        _ => live,
    }
}

fn consumer_owners(group: &ConsumerGroup) -> Vec<AwaitedMember> {
    let owners = group.members().filter(|(id, member)| {
        let has_partitions = !member.held().is_empty() || !group.target(id).is_empty();
        has_partitions && !has_left(member)
    });
    let owners = owners.take(AWAITED_MEMBERS_MAX);
    owners.map(|(id, member)| awaited(member.identity(id), AwaitedStep::Revoke)).collect()
}

fn classic_owners(group: &ClassicGroup) -> Vec<AwaitedMember> {
    // A static member stays in a generation that it did not join. Only its SyncGroup shows that it has stopped consuming.
    let owners = group.members().filter(|it| group.awaits_sync(&it.id) || !owned_partitions(it).is_empty());
    // Members that have rejoined only wait for the others, and must not be blamed for a timeout.
    let (joined, late): (Vec<_>, Vec<_>) = owners.partition(|member| member.is_joining());
    let named = if late.is_empty() { joined } else { late };
    named.iter().take(AWAITED_MEMBERS_MAX).map(|it| awaited(it.identity(), AwaitedStep::Revoke)).collect()
}
