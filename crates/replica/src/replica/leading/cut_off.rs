//! Fails the waiting produces of a leader that neither the controller nor its ISR confirms, and ends the waiting fetches of a
//! follower that is cut off.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use crate::replica::partition::follower_reads::FollowerReads;
use crate::replica::{Partition, ReplicaManager};

/// Waiting produces fail when their leader is cut off at two checks in a row. A leader that was only paused learns of its successor
/// before the second check, and then finds out whether the records survived (see `purgatory`).
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// Fails the produces that wait at partitions whose leader is cut off, so that clients do not wait for their own timeout.
pub(in crate::replica) async fn fail_produces_when_cut_off(replicas: Arc<ReplicaManager>) {
    let mut cut_off = BTreeSet::new();
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        let before = std::mem::take(&mut cut_off);
        if replicas.lease().check().is_ok() {
            continue;
        }
        let mut failed = 0;
        for topic in replicas.topics() {
            topic.iter().for_each(|partition| FollowerReads::new(partition).wake_consumers_if_stale());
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
