//! The elected replicas that do not lead yet. See [`super::tail_recovery`].

use std::sync::Arc;

use tokio::sync::{Notify, Semaphore};

use crate::metadata::Partition as Registration;
use crate::types::LeaderEpoch;

/// Partitions that fetch records at the same time.
const CONCURRENT_FETCHES: usize = 8;

/// The partitions of a broker that are elected and do not lead yet.
pub(in crate::replica) struct TailRecoveries {
    pub(super) ended: Notify,
    pub(super) fetches: Semaphore,
}

impl Default for TailRecoveries {
    fn default() -> TailRecoveries {
        let fetches = Semaphore::new(CONCURRENT_FETCHES);
        TailRecoveries { ended: Notify::new(), fetches }
    }
}

/// The newest registration of one replica while it compares log ends. Its lock is held while the replica takes that role.
#[derive(Default)]
pub(in crate::replica) struct DeferredElection(Option<Arc<Registration>>);

impl DeferredElection {
    pub(super) fn is_pending(&self) -> bool {
        self.0.is_some()
    }

    /// Returns true if the caller has to start a comparison, because none is running in that leader epoch.
    pub(super) fn defer(&mut self, registration: &Arc<Registration>) -> bool {
        self.0
            .replace(Arc::clone(registration))
            .is_none_or(|known| known.leader_epoch != registration.leader_epoch)
    }

    /// Returns whether an election was pending.
    pub(super) fn cancel(&mut self) -> bool {
        self.0.take().is_some()
    }

    /// Returns the registration to apply, unless a later election has replaced that of `epoch`.
    pub(super) fn complete(&mut self, epoch: LeaderEpoch) -> Option<Arc<Registration>> {
        self.0.take_if(|known| known.leader_epoch == epoch)
    }
}
