//! Which leaders respond to this broker's fetches.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use crate::types::{Ms, NodeId};

/// When the next response of each leader is due. Its lock is a leaf lock, which may be taken under a partition's.
#[derive(Default)]
pub(in crate::replica) struct LeaderContacts(Mutex<BTreeMap<NodeId, Ms>>);

impl LeaderContacts {
    /// Records a response of `leader`, which sends the next one by `due` even if it has no records.
    pub(super) fn on_response(&self, leader: NodeId, due: Ms) {
        self.0.lock().insert(leader, due);
    }

    /// True if `leader` has never responded, or has owed a response since before `time`.
    pub(in crate::replica) fn is_overdue_at(&self, leader: NodeId, time: Ms) -> bool {
        self.0.lock().get(&leader).is_none_or(|due| *due < time)
    }
}
