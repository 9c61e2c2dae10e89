//! The entry points of the leader handover. See [`super::predecessors`].

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::predecessors::AskToGiveWay;
use crate::replica::manager::ReplicaManager;
use crate::types::Offset;

impl ReplicaManager {
    /// From here on this broker serves as a leader only once those before it have given way, as `ask` has them do. To be called before any
    /// metadata are applied. `lease_max`: how long a broker may lead at most after it was replaced.
    pub fn start_replacing(&self, ask: AskToGiveWay, lease_max: Duration) {
        let shared = Arc::clone(&self.shared);
        if !shared.predecessors.enable(lease_max) {
            tracing::error!("The leader handover was started twice");
            return;
        }
        self.env.tasks.spawn("leaders before", async move {
            shared.predecessors.run(&ask, &shared.lease).await;
        });
    }

    /// Has this broker lead nothing until it knows the metadata log up to `offset`, by which others lead in its stead. Where they could not
    /// ask for that, they would wait as long as it counts.
    pub fn give_way(&self, offset: Offset) {
        let lease_max = self.shared.predecessors.lease_max();
        self.shared.lease.give_way(offset, Instant::now() + lease_max);
    }

    /// For a request to a leader that comes while others are just giving way to this broker: the short wait for that. A client that is
    /// refused takes its time before it asks again.
    pub fn giving_way(&self) -> Option<impl Future<Output = ()> + Send + use<>> {
        let (wanted, until) = self.shared.predecessors.under_way()?;
        let shared = Arc::clone(&self.shared);
        Some(async move {
            // In time or not, the partitions know whom they may serve.
            let _in_time = timeout_at(until, shared.predecessors.until_settled(wanted, None)).await;
        })
    }
}
