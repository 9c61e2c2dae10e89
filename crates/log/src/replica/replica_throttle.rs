//! Applies the replication rates of [`super::throttle`] to one partition.

use super::partition::Partition;
use super::shared::Shared;
use super::throttle::{LOOK_FOR_ROOM_MS, Throttles, holds};
use crate::types::{Ms, NodeId};

/// The leader's side of a partition's throttle.
pub(super) struct ReplicaThrottle<'a> {
    partition: &'a Partition,
    shared: &'a Shared,
}

impl<'a> ReplicaThrottle<'a> {
    pub(super) fn new(partition: &'a Partition) -> Self {
        ReplicaThrottle { partition, shared: partition.shared() }
    }

    /// See [`Partition::holds_back`].
    pub(super) fn holds_back(&self, follower: NodeId) -> bool {
        let quota = &self.shared.throttles.leader;
        quota.limited().is_some()
            && throttles_leader(self.partition)
            && self.partition.isr().is_some_and(|isr| !isr.contains(&follower))
            && quota.holds_back_for(self.shared.now()).is_some()
    }

    /// See [`Partition::sent_to_follower`].
    pub(super) fn sent_to_follower(&self, bytes: u32) {
        let quota = &self.shared.throttles.leader;
        if bytes > 0 && quota.limited().is_some() && throttles_leader(self.partition) {
            quota.take(i64::from(bytes), self.shared.now());
        }
    }

    /// Whether the leader rate and the follower rate are set and apply to this replica.
    pub(super) fn throttles_in_effect(&self) -> (bool, bool) {
        let Throttles { leader, follower, .. } = &self.shared.throttles;
        (
            leader.limited().is_some() && throttles_leader(self.partition),
            follower.limited().is_some() && throttles_follower(self.partition),
        )
    }
}

/// How long the follower must not fetch the partition, if at all. A follower with a full disk does not fetch: it would count as
/// caught up while the partition is idle, and then delay the first produce.
pub(super) fn fetch_delay(partition: &Partition) -> Option<Ms> {
    if partition.log_dir().is_full_for(partition.topic()) {
        return Some(LOOK_FOR_ROOM_MS);
    }
    let quota = &partition.shared().throttles.follower;
    quota.limited()?;
    if !throttles_follower(partition) || partition.lock().may_elect(partition.shared().node_id) {
        return None;
    }
    quota.holds_back_for(partition.shared().now())
}

/// Counts fetched bytes against the follower rate.
pub(super) fn record_fetched(partition: &Partition, bytes: usize) {
    let quota = &partition.shared().throttles.follower;
    if bytes > 0 && quota.limited().is_some() && throttles_follower(partition) {
        quota.take(bytes as i64, partition.shared().now());
    }
}

fn throttles_leader(partition: &Partition) -> bool {
    holds(&partition.load_settings().leader_throttled, partition.index(), partition.shared().node_id)
}

fn throttles_follower(partition: &Partition) -> bool {
    holds(&partition.load_settings().follower_throttled, partition.index(), partition.shared().node_id)
}
