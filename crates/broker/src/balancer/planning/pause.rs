//! The reasons to start no move. Each is a clause that is shown to the operator.

use std::collections::BTreeSet;

use super::Facts;
use super::demands::Demands;
use crate::controller::decide::balance::operator_reassignment;
use crate::metadata::{Broker, Partition};
use crate::types::NodeId;

/// Pauses all moves. The operator's plan may conflict with ours, and it uses the same network and disks.
pub(super) fn foreign_reassignment(facts: &Facts<'_>) -> Option<String> {
    let (topic, index) = operator_reassignment(facts.image)?;
    Some(format!("an operator's reassignment of {topic}-{index} is in progress"))
}

/// The brokers with replicas that are offline and are not being emptied. Balancing around them would be undone when they return.
pub(super) fn offline_brokers(
    facts: &Facts<'_>,
    demands: &Demands,
    occupied: &BTreeSet<NodeId>,
) -> Vec<NodeId> {
    occupied.iter().copied().filter(|id| !facts.image.is_active(*id) && !demands.is_emptied(*id)).collect()
}

/// Without a broker's sizes and traffic, it would look empty.
pub(super) fn silent_broker(facts: &Facts<'_>) -> Option<String> {
    let mut active = facts.image.brokers().iter().filter(|it| it.is_active());
    active
        .find(|it| !facts.loads.0.contains_key(&it.id))
        .map(|it| format!("broker {} does not report its load", it.id))
}

/// The brokers without a rack would count as one rack, so a few brokers could get a replica of every partition.
pub(super) fn partial_racks(
    facts: &Facts<'_>,
    demands: &Demands,
    occupied: &BTreeSet<NodeId>,
) -> Option<String> {
    let is_unused =
        |it: &Broker| demands.is_emptied(it.id) || (it.is_cordoned() && !occupied.contains(&it.id));
    let staying = || facts.image.brokers().iter().filter(|it| it.is_active() && !is_unused(it));
    let (with, without) =
        staying().find(|it| it.rack.is_some()).zip(staying().find(|it| it.rack.is_none()))?;
    Some(format!(
        "broker {} has a rack, but broker {} has none; set broker.rack on all brokers or on none",
        with.id, without.id
    ))
}

/// True if a replica is catching up, as after a restart. One that lags because its disk is full does not count: moving it is the remedy.
pub(super) fn is_degraded(facts: &Facts<'_>, demands: &Demands, partition: &Partition) -> bool {
    let has_full_disk = |id| {
        let disk = facts.loads.0.get(id).and_then(|it| it.fullest_disk());
        disk.is_some_and(|disk| disk.exceeds(facts.disk_limits.full))
    };
    let mut lagging =
        partition.replicas.iter().filter(|id| !partition.isr.contains(id) && !partition.adding.contains(id));
    lagging.any(|id| !demands.is_emptied(*id) && !has_full_disk(id))
}

pub(super) fn degraded_partition(facts: &Facts<'_>, demands: &Demands) -> Option<String> {
    facts.image.topics().iter().find_map(|topic| {
        let (index, _) = topic.iter().find(|(_, it)| is_degraded(facts, demands, it))?;
        Some(format!("{}-{index} is under-replicated", topic.name))
    })
}

/// Why a plan to balance the cluster would be wrong now.
pub(super) fn against_balancing(
    facts: &Facts<'_>,
    demands: &Demands,
    occupied: &BTreeSet<NodeId>,
) -> Option<String> {
    let offline =
        offline_brokers(facts, demands, occupied).first().map(|id| format!("broker {id} is offline"));
    offline.or_else(|| silent_broker(facts)).or_else(|| partial_racks(facts, demands, occupied))
}
