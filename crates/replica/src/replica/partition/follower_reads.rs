//! Sends the consumers of a follower (KIP-392) back to the leader when the follower no longer keeps up.
//!
//! A consumer stays with its preferred replica for minutes, even if every response is empty.

use super::{Partition, PartitionRead, Read, Role, State};
use crate::types::{ErrorCode, Ms, NodeId, millis};

/// How long a follower without a controller lease trusts its place in the ISR. This outlasts a controller failover.
const STALE_AFTER_MS: Ms = 3000;

/// A partition as the follower that consumers read from.
pub(in crate::replica) struct FollowerReads<'a> {
    partition: &'a Partition,
}

impl<'a> FollowerReads<'a> {
    pub(in crate::replica) fn new(partition: &'a Partition) -> Self {
        FollowerReads { partition }
    }

    /// The result that sends a consumer to `leader`, or `None` if this follower serves the read.
    pub(super) fn send_back_to(
        &self,
        leader: NodeId,
        state: &mut State,
        read: &Read<'_>,
    ) -> Option<PartitionRead> {
        let me = self.partition.shared.node_id;
        let has_left_isr = leader >= 0 && state.registration().is_some_and(|it| !it.isr.contains(&me));
        if !has_left_isr && !self.may_have_left_isr(leader) {
            return None;
        }
        let epoch = state.check_reader(read).ok()?;
        let is_redirected = read.rack.is_some() && leader >= 0;
        // A follower that falls behind may always have some records, so a consumer that the leader has sent here returns at once. In the
        // other cases the leader may be unreachable, so the consumer first gets the records that are here.
        if !(has_left_isr && is_redirected) && read.offset < state.readable_end(read.isolation).ok()? {
            return None;
        }
        if is_redirected {
            // Older releases of librdkafka and the Java client keep their preferred replica after an error.
            return state.only_says(leader).ok();
        }
        let current_leader = (leader >= 0).then_some((leader, epoch));
        Some(PartitionRead { current_leader, ..PartitionRead::failed(ErrorCode::NotLeaderOrFollower) })
    }

    /// True if the metadata may be too old to show that this follower has left the ISR. In a controller outage, a follower whose leader
    /// responds is still in it.
    fn may_have_left_isr(&self, leader: NodeId) -> bool {
        let shared = &self.partition.shared;
        shared.lease.check().is_err()
            && (shared.lease.is_cut_off_for(millis(STALE_AFTER_MS))
                || shared.leader_contacts.is_overdue_at(leader, shared.now() - STALE_AFTER_MS))
    }

    /// Has the waiting fetches of a follower that is cut off read again, because no record and no metadata will wake them. Skips a
    /// partition that is in use.
    pub(in crate::replica) fn wake_consumers_if_stale(&self) {
        if let Some(mut state) = self.partition.lock.try_lock()
            && let Role::NotLeader { leader, .. } = state.role
            && !state.commit.consumers().is_empty()
            && self.may_have_left_isr(leader)
        {
            state.commit.consumers().wake_all();
        }
    }
}

#[cfg(test)]
#[path = "follower_reads_test.rs"]
mod tests;
