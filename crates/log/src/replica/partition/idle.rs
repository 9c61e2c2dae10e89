//! Lets fetch sessions skip a partition until it changes.

use std::sync::Arc;

use super::{Partition, Role, State};
use crate::replica::state::{PartitionChange, SessionNews};
use crate::types::NodeId;

impl Partition {
    /// The number of followers that skip the partition.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn passed_by(&self) -> usize {
        self.lock().leader.idle_count()
    }

    /// The number of reads since the last call.
    #[cfg(any(test, feature = "sim"))]
    #[doc(hidden)]
    pub fn take_read_count(&self) -> usize {
        std::mem::take(&mut self.lock().read_count)
    }

    /// Unregisters a session that no longer fetches this partition.
    pub fn forgotten_by(&self, session: &Arc<SessionNews>) {
        // The caller holds the lock of other sessions too. The partition's next append unregisters all sessions.
        let Some(state) = &mut self.lock_unless_stalled() else { return };
        let state = &mut **state;
        if let Some(leader) = state.role.as_leader() {
            state.leader.remove_idle(session, leader);
        }
    }
}

impl State {
    /// Reports a change other than an append to the consumers and followers that skip the partition.
    pub(in crate::replica) fn report_change(&mut self, change: PartitionChange) {
        self.commit.consumers().report_change();
        self.leader.on_change(change, self.role.as_leader());
    }

    /// Reports an append to the followers. Consumers see it only when the high watermark passes it.
    pub(super) fn report_append(&mut self, bytes: i64) {
        self.commit.on_append(bytes);
        self.leader.on_append(bytes, self.role.as_leader());
    }

    /// Lets a follower that has just been served skip the partition. Returns false if it could miss something.
    pub(super) fn try_mark_idle(&mut self, node: NodeId, news: &Arc<SessionNews>) -> bool {
        let Some(log_end) = self.log_if_any().map(|log| log.log_end_offset()) else { return false };
        let Role::Leader(leader) = &self.role else { return false };
        // A replica outside the ISR holds the high watermark back until a timeout, which only a read notices. With a full ISR, every
        // advance has an event, so the follower need not poll for it.
        let is_isr_full = leader.isr().len() > leader.followers().len();
        let settled_to = if is_isr_full { log_end } else { self.commit.high_watermark() };
        leader.has_everything(node, log_end, settled_to) && self.leader.add_idle(node, news)
    }
}

#[cfg(test)]
#[path = "idle_test.rs"]
mod tests;
