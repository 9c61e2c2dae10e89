//! A partition with a live ISR keeps serving while faults are in effect, whether or not there is an active controller.
//!
//! [`demand`] derives from the true state of the cluster what a partition owes. [`LiveIsrProgress`] measures how long it has owed that
//! without a successful probe.

use std::collections::BTreeSet;

use crate::metadata::Partition;
use crate::types::{Ms, NodeId};

/// What a partition owes its clients. Each level includes the ones before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(in crate::sim) enum Demand {
    /// Enough ISR members are healthy and a controller is active, so the others can be replaced.
    Failover,
    /// The leader and all ISR members are healthy, though they may be recovering from a fault.
    LiveIsr,
    /// The same, in a cluster that was healthy before and suffers only latency or a controller outage.
    Uninterrupted,
}

impl Demand {
    const ALL: [Demand; 3] = [Demand::Failover, Demand::LiveIsr, Demand::Uninterrupted];

    /// Returns the longest allowed time without a successful probe.
    fn gap_ms_max(self) -> Ms {
        match self {
            Demand::Failover => 15_000,
            Demand::LiveIsr => 6000,
            Demand::Uninterrupted => 2000,
        }
    }
}

/// The state of the cluster, as only the simulator knows it.
pub(in crate::sim) struct Conditions<'a> {
    /// The nodes that serve and that no fault affects.
    pub(in crate::sim) healthy: &'a BTreeSet<NodeId>,
    /// A healthy node is the active controller.
    pub(in crate::sim) has_controller: bool,
    /// The running episode must not interrupt the data path.
    pub(in crate::sim) is_strict: bool,
    /// `min.insync.replicas` of the partition.
    pub(in crate::sim) min_isr: usize,
    /// All healthy ISR members have applied the newest state of the partition.
    pub(in crate::sim) is_propagated: bool,
}

/// Returns what a partition owes, given its newest committed state.
pub(in crate::sim) fn demand(partition: &Partition, conditions: &Conditions<'_>) -> Option<Demand> {
    let is_healthy = |node: &&NodeId| conditions.healthy.contains(node);
    let healthy = partition.isr.iter().filter(is_healthy).count();
    if healthy < conditions.min_isr {
        return None;
    }
    let is_live = partition.leader >= 0 && healthy == partition.isr.len();
    if is_live && conditions.is_propagated && conditions.is_strict {
        return Some(Demand::Uninterrupted);
    }
    // A leader that has proposed to add a replica must wait for that replica until a controller responds.
    let awaits_nobody = partition.replicas.iter().all(|node| is_healthy(&node));
    if is_live && conditions.is_propagated && (conditions.has_controller || awaits_nobody) {
        return Some(Demand::LiveIsr);
    }
    conditions.has_controller.then_some(Demand::Failover)
}

/// The progress of one partition.
#[derive(Default)]
pub(in crate::sim) struct LiveIsrProgress {
    /// Since when each level of [`Demand::ALL`] has applied without a break.
    since: [Option<Ms>; 3],
    last_success: Ms,
}

impl LiveIsrProgress {
    /// Records a successful probe.
    pub(in crate::sim) fn succeeded(&mut self, now: Ms) {
        self.last_success = now;
    }

    /// Returns the time of the last successful probe.
    pub(in crate::sim) fn last_success(&self) -> Ms {
        self.last_success
    }

    /// Records what the partition owes now, and fails if it has owed that for too long.
    pub(in crate::sim) fn check(&mut self, demand: Option<Demand>, now: Ms) -> Result<(), String> {
        for (level, since) in Demand::ALL.into_iter().zip(&mut self.since) {
            if demand < Some(level) {
                *since = None;
                continue;
            }
            let gap = now - self.last_success.max(*since.get_or_insert(now));
            if gap > level.gap_ms_max() {
                return Err(format!(
                    "no progress for {gap} ms, and {level:?} allows {} ms",
                    level.gap_ms_max()
                ));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{PartitionRecord, TopicRecord};

    /// Returns what a partition on nodes 1, 2 and 3 owes that node 1 leads, with `min.insync.replicas=2`.
    fn owed(isr: &[NodeId], healthy: &[NodeId], has_controller: bool, is_strict: bool) -> Option<Demand> {
        let (topic_id, replicas, isr) = (Uuid::from_u128(1), vec![1, 2, 3], isr.to_vec());
        let partition =
            PartitionRecord { topic_id, partition_id: 0, replicas, isr, leader: 1, ..Default::default() };
        let image = image_of(&[TopicRecord { name: "a".to_owned(), topic_id }.into(), partition.into()]);
        let healthy = &healthy.iter().copied().collect();
        let conditions = Conditions { healthy, has_controller, is_strict, min_isr: 2, is_propagated: true };
        demand(image.topics().partition("a", 0).unwrap(), &conditions)
    }

    #[test]
    fn a_live_isr_owes_progress_without_a_controller() {
        assert_eq!(owed(&[1, 2, 3], &[1, 2, 3], false, false), Some(Demand::LiveIsr));
        assert_eq!(owed(&[1, 2], &[1, 2], false, true), Some(Demand::Uninterrupted));
        assert_eq!(owed(&[1, 2], &[1, 2], true, false), Some(Demand::LiveIsr));
    }

    #[test]
    fn an_unhealthy_isr_member_needs_a_controller_and_enough_others() {
        assert_eq!(owed(&[1, 2, 3], &[2, 3], true, false), Some(Demand::Failover));
        assert_eq!(owed(&[1, 2, 3], &[2, 3], false, true), None);
        assert_eq!(owed(&[1, 2], &[1, 3], true, true), None);
    }

    #[test]
    fn a_gap_counts_from_the_last_success_or_the_start_of_the_demand() {
        let (mut progress, strict) = (LiveIsrProgress::default(), Some(Demand::Uninterrupted));
        assert_eq!(progress.check(None, 50_000), Ok(()));
        assert_eq!(progress.check(strict, 60_000), Ok(()));
        progress.succeeded(61_000);
        assert_eq!(progress.check(strict, 63_000), Ok(()));
        assert!(progress.check(strict, 63_001).is_err());
    }

    #[test]
    fn a_demand_that_changes_its_level_keeps_the_lower_one_running() {
        let mut progress = LiveIsrProgress::default();
        for (second, level) in (0..=15).zip([Demand::Failover, Demand::LiveIsr].into_iter().cycle()) {
            assert_eq!(progress.check(Some(level), second * 1000), Ok(()));
        }
        assert!(progress.check(Some(Demand::Failover), 15_001).is_err());
    }
}
