//! Which members of a held group may still be consuming.

use super::classic::owned_partitions;
use crate::coordinator::group::activity::{AWAITED_MEMBERS_MAX, awaited};
use crate::coordinator::group::classic::ClassicGroup;
use crate::coordinator::group::consumer::{ConsumerGroup, Member};
use crate::coordinator::group::mirror::withheld::Withheld;
use crate::coordinator::group::modern::LEAVE_STATIC_EPOCH;
use crate::coordinator::group::shard::Soft;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::metadata::MetadataImage;
use crate::schema::messages::describe_group_activity::{AwaitedMember, AwaitedStep};
use crate::types::TopicId;

/// A static member that has left keeps its assignment for its successor, but consumes nothing.
pub(super) fn has_left(member: &Member) -> bool {
    member.current.epochs.current == LEAVE_STATIC_EPOCH
}

/// Some of the members that own partitions. The list is empty only if there are none.
pub(in super::super) fn owners(hard: &Hard, soft: &Soft, id: &GroupId) -> Vec<AwaitedMember> {
    owners_of(hard, soft, id, &|_| true, &|_| true)
}

/// True if a member owns a partition of a withheld topic.
pub(in super::super) fn has_owners(
    hard: &Hard,
    soft: &Soft,
    id: &GroupId,
    image: &MetadataImage,
    withheld: &Withheld,
) -> bool {
    !owners_of(hard, soft, id, &|it| withheld.contains(image, it), &|it| withheld.contains_name(image, it))
        .is_empty()
}

/// The two filters select the same topics. The consumer protocol assigns them by id, and the classic one by name.
fn owners_of(
    hard: &Hard,
    soft: &Soft,
    id: &GroupId,
    has_id: &dyn Fn(TopicId) -> bool,
    has_name: &dyn Fn(&str) -> bool,
) -> Vec<AwaitedMember> {
    if let Some(group) = hard.consumer(id) {
        return consumer_owners(group, has_id);
    }
    let classic_owners = |group: &ClassicGroup| classic_owners(group, has_name);
    let live = soft.peek(hard, id, |group| group.map(classic_owners)).unwrap_or_default();
    match hard.classic(id) {
        // A failover returns the group to its stored generation, whose owners could then commit again.
        Some(stored) if live.is_empty() => classic_owners(&ClassicGroup::from_metadata(id.clone(), stored)),
        _ => live,
    }
}

fn consumer_owners(group: &ConsumerGroup, is_wanted: &dyn Fn(TopicId) -> bool) -> Vec<AwaitedMember> {
    let owners = group.members().filter(|(id, member)| {
        let has_partitions = member.held().iter().chain(group.target(id).iter()).any(|it| is_wanted(it.0));
        has_partitions && !has_left(member)
    });
    let owners = owners.take(AWAITED_MEMBERS_MAX);
    owners.map(|(id, member)| awaited(member.identity(id), AwaitedStep::Revoke)).collect()
}

fn classic_owners(group: &ClassicGroup, is_wanted: &dyn Fn(&str) -> bool) -> Vec<AwaitedMember> {
    // A static member stays in a generation that it did not join. Only its SyncGroup shows that it has stopped consuming.
    let owners = group
        .members()
        .filter(|it| group.awaits_sync(&it.id) || owned_partitions(it).iter().any(|it| is_wanted(&it.0)));
    // Members that have rejoined only wait for the others, and must not be blamed for a timeout.
    let (joined, late): (Vec<_>, Vec<_>) = owners.partition(|member| member.is_joining());
    let named = if late.is_empty() { joined } else { late };
    named.iter().take(AWAITED_MEMBERS_MAX).map(|it| awaited(it.identity(), AwaitedStep::Revoke)).collect()
}
