//! From the classic protocol to this one and back, with everybody staying in (KIP-848's online migration).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::member::{Assigned, ClassicMember, Current, Member, MemberState, Subscription};
use super::protocol;
use super::record::Change;
use super::state::ConsumerGroup;
use super::tombstones::forget_group;
use crate::coordinator::group::classic::{self, ClassicGroup, MemberId, State};
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::modern::{MemberEpochs, Partitions, hash, topic_names};
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::types::{CollectBTree, TopicName};

/// What makes a classic group a consumer group: its generation becomes the epoch of the group, of the target and of the
/// members, and what they were assigned is what they have. `Err` says why that cannot be, in Kafka's words.
pub(super) fn upgraded(group: &ClassicGroup, cx: &Cx<'_, GroupConfigs>) -> Result<Vec<Change>, &'static str> {
    let config = &cx.config.consumer;
    if !config.migration.upgrades() {
        return Err("online upgrade is disabled.");
    }
    if !group.is_of_consumers() {
        return Err("the group does not use the consumer embedded protocol.");
    }
    if group.members().len() > config.max_size {
        return Err("the group size exceeds the consumer group maximum size.");
    }
    let epoch = group.generation;
    let mut members = Vec::with_capacity(group.members().len());
    let mut taken = BTreeSet::new();
    for member in group.members() {
        let by_protocol = group.protocol.as_ref().map(|protocol| member.metadata_for(protocol));
        let first = || member.protocols.first().map(|protocol| protocol.metadata.clone());
        let metadata = by_protocol.filter(|metadata| !metadata.is_empty()).or_else(first);
        let said = metadata.as_ref().and_then(protocol::subscription);
        let said = said.ok_or(protocol::MALFORMED)?;
        let has = protocol::assignment(&member.assignment, cx.cluster)?;
        if !has.iter().all(|&of| taken.insert(of)) {
            // Here a partition has one reader.
            return Err(protocol::CUSTOM_ASSIGNOR);
        }
        let subscription = Subscription {
            instance_id: member.instance_id.clone(),
            rack_id: said.rack_id.map(Arc::from),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            names: topic_names(said.topics),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            classic: Some(Arc::new(ClassicMember {
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.clone(),
            })),
            ..Subscription::default()
        };
        let assigned: Assigned = has.into_iter().map(|of| (of, epoch)).collect();
        members.push((member.id.clone(), subscription, assigned));
    }
    let topics: BTreeSet<TopicName> =
        members.iter().flat_map(|(_, s, _)| s.names.iter()).cloned().collect_btree();
    // A static member that returns with its old subscription does not raise the epoch, so a rebalance that is due would be lost and
    // leave partitions without an owner. A hash that matches no topics makes the upgrading heartbeat compute a new target.
    let is_assigned = |name: &TopicName| {
        let topic = cx.cluster.topics().get(name);
        topic.is_none_or(|topic| topic.iter().all(|(index, _)| taken.contains(&(topic.id, index))))
    };
    let is_settled = group.is(State::Stable) && topics.iter().all(is_assigned);
    let metadata_hash = if is_settled { hash::group_hash(topics.iter(), cx.cluster) } else { 0 };
    let mut changes = Vec::with_capacity(3 * members.len() + 2);
    let wants =
        members.iter().map(|(id, subscription, _)| Change::Member(id.clone(), Some(subscription.clone())));
    changes.extend(wants);
    changes.push(Change::Epoch(Some((epoch, metadata_hash))));
    let targets = members.iter().map(|(id, _, has)| Change::Target(id.clone(), Some(has.partitions())));
    changes.extend(targets);
    changes.push(Change::TargetEpoch(Some((epoch, 0))));
    changes.extend(members.into_iter().map(|(id, _, assigned)| {
        let epochs = MemberEpochs { current: epoch, previous: epoch };
        let state = MemberState::Stable;
        Change::Current(id, Some(Current { epochs, state, assigned, revoking: Assigned::default() }))
    }));
    Ok(changes)
}

/// The classic group that is left without `gone`, if all others speak the classic protocol and it may be.
pub(super) fn downgraded_without(
    id: &GroupId,
    group: &ConsumerGroup,
    gone: &[MemberId],
    cx: &Cx<'_, GroupConfigs>,
) -> Option<ClassicGroup> {
    let gone_classic = gone.iter().filter_map(|id| group.member(id)).filter(|m| m.is_classic()).count();
    let stay = group.members().len().saturating_sub(gone.len());
    if stay == 0 || group.classic_members() - gone_classic != stay || !may_downgrade(stay, cx) {
        return None;
    }
    let stay = group.members().filter(|(id, _)| !gone.contains(id));
    classic_group(id, group, stay.map(|(id, member)| (id, &**member, member.held())), cx)
}

/// The classic group that comes of it when `member`, which speaks the classic protocol, takes the place of the last one
/// that does not, in `epoch` of the consumer group. With it whether all members have to join anew.
pub(super) fn downgraded_with(
    id: &GroupId,
    group: &ConsumerGroup,
    replaced: &MemberId,
    (member_id, member): (&MemberId, &Member),
    epoch: i32,
    cx: &Cx<'_, GroupConfigs>,
) -> Option<(ClassicGroup, bool)> {
    let old = group.member(replaced).filter(|old| !old.is_classic())?;
    let is_last = group.classic_members() + 1 == group.members().len();
    if !is_last || !may_downgrade(group.members().len(), cx) {
        return None;
    }
    let others = || group.members().filter(move |(id, _)| *id != replaced);
    // The last target stands unless something has changed since. Who has yet to come to it, though, would never hear that the
    // rest of it is free: the classic protocol says so in a rebalance only.
    let target = group.epochs.target;
    let rebalance = target < epoch || others().any(|(_, member)| !member.is_reconciled_to(target));
    let own = if rebalance { old.held() } else { group.target(replaced) };
    let members = others().map(|(id, member)| (id, &**member, member.held()));
    let classic = classic_group(id, group, members.chain([(member_id, member, own)]), cx)?;
    Some((classic, rebalance))
}

fn may_downgrade(members: usize, cx: &Cx<'_, GroupConfigs>) -> bool {
    cx.config.consumer.migration.downgrades() && members <= cx.config.max_size
}

/// Members come with what they have. That is their assignment, and not their target: others may be reading some of that still,
/// which counts if the group becomes a consumer group again before its members have joined anew.
fn classic_group<'a>(
    id: &GroupId,
    group: &'a ConsumerGroup,
    members: impl Iterator<Item = (&'a MemberId, &'a Member, Partitions)>,
    cx: &Cx<'_, GroupConfigs>,
) -> Option<ClassicGroup> {
    let mut converted = Vec::new();
    for (id, member, has) in members {
        let classic = member.subscription.classic.as_ref()?;
        let subscription = classic.protocols.first()?.metadata.clone();
        converted.push(classic::Member::converted(
            id.clone(),
            &member.subscription,
            classic,
            protocol::assigned(has.iter(), &subscription, cx.cluster),
        ));
    }
    let classic = ClassicGroup::converted(id.clone(), group.epochs.group, converted, cx.now)?;
    // One record has all members of a classic group. A log that refuses it would keep who left in the group for good.
    let record = GroupRecord::Group { group: id.clone(), metadata: Some(classic.to_metadata_as_is()) };
    record.fits(cx.max_batch_bytes).then_some(classic)
}

/// What makes a consumer group the classic group `to`. With `rebalance` its members have to join anew, which the record says by
/// naming no leader: the next coordinator may be the one to see to it.
pub(super) fn downgrade_records(
    id: &GroupId,
    from: &ConsumerGroup,
    to: &ClassicGroup,
    rebalance: bool,
    records: &mut Vec<GroupRecord>,
) {
    forget_group(id, from, records);
    let mut metadata = to.to_metadata_as_is();
    metadata.leader = metadata.leader.filter(|_| !rebalance);
    records.push(GroupRecord::Group { group: id.clone(), metadata: Some(metadata) });
}
