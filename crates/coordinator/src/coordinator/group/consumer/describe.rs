//! ConsumerGroupDescribe.

use super::state::ConsumerGroup;
use super::target;
use crate::coordinator::group::command::{DescribedConsumer, DescribedConsumerGroup, Refusal};
use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::shard::Cx;

/// A group in detail, or why there is none.
pub(in super::super) fn describe(
    hard: &Hard,
    cx: &Cx<'_, GroupConfigs>,
    id: &GroupId,
) -> (GroupId, Result<DescribedConsumerGroup, Refusal>) {
    let described = hard.consumer(id).map(|group| describe_group(group, cx));
    (id.clone(), described.ok_or_else(|| hard.not_found(id, "consumer")))
}

fn describe_group(group: &ConsumerGroup, cx: &Cx<'_, GroupConfigs>) -> DescribedConsumerGroup {
    let assignor = target::preferred(group.assignor_votes(), &cx.config.consumer.assignors);
    let members = group.members().map(|(id, member)| DescribedConsumer {
        id: id.clone(),
        subscription: member.subscription.clone(),
        epoch: member.current.epochs.current,
        assigned: member.held(),
        target: group.target(id),
    });
    DescribedConsumerGroup {
        state: group.state(),
        epoch: group.epochs.group,
        target_epoch: group.epochs.target,
        assignor: assignor.name(),
        members: members.collect(),
    }
}
