//! What a broker does when its controller lease has expired: which partitions it still serves, and what becomes of waiting produces.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::replica::{Partition, ReplicaManager};
use crate::types::{ErrorCode, PartitionIndex, TopicId};

/// Waiting produces fail when their leader is cut off at two checks in a row. A leader that was only paused learns of its successor
/// before the second check, and then finds out whether the records survived (see `purgatory`).
const CHECK_EVERY: Duration = Duration::from_millis(500);

impl ReplicaManager {
    /// `NOT_LEADER_OR_FOLLOWER` if this broker may have been replaced as the leader of the partition without knowing it.
    #[doc(hidden)]
    pub fn check_lease(&self, topic: &str, index: PartitionIndex) -> Result<(), ErrorCode> {
        self.lease()
            .check()
            .or_else(|expired| self.partition(topic, index).map_err(|_| expired)?.check_not_replaced())
    }

    /// The same for a topic that is named by its id.
    #[doc(hidden)]
    pub fn check_lease_by_id(&self, topic: TopicId, index: PartitionIndex) -> Result<(), ErrorCode> {
        self.lease().check().or_else(|expired| {
            self.topic_by_id(topic)
                .ok_or(expired)?
                .partition(index)
                .map_err(|_| expired)?
                .check_not_replaced()
        })
    }

    /// True if other brokers may have newer metadata than this one can get.
    #[doc(hidden)]
    pub fn may_be_cut_off(&self) -> bool {
        let lease = self.lease();
        lease.check().is_err() && !lease.is_outage_likely() && self.shared.brokers.load().len() > 1
    }

    /// Fails the produces that wait at partitions whose leader is cut off, so that clients do not wait for their own timeout.
    #[doc(hidden)]
    pub async fn fail_produces_when_cut_off(self: Arc<Self>) {
        let mut cut_off = BTreeSet::new();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let before = std::mem::take(&mut cut_off);
            if self.lease().check().is_ok() {
                continue;
            }
            let mut failed = 0;
            for topic in self.topics() {
                for partition in topic.iter().filter(|partition| Partition::is_cut_off(partition)) {
                    let key = (partition.topic_id(), partition.index());
                    if before.contains(&key) {
                        failed += partition.time_out_produces();
                    }
                    cut_off.insert(key);
                }
            }
            if failed > 0 {
                tracing::warn!(
                    "Failing {failed} waiting produces with REQUEST_TIMED_OUT: neither the controller nor the ISR \
                     confirms that this broker still leads their partitions"
                );
            }
        }
    }
}
