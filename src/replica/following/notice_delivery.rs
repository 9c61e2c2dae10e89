//! Delivers sync notices: the follower's sender task, and the entry point on the leader.

use std::sync::Arc;

use super::leader_endpoint::{LeaderEndpoint, SyncedPartition};
use super::sync_notices::SyncNotices;
use crate::replica::manager::ReplicaManager;

/// Tells the leader of ended syncs, all that gather while one notice is under way with the next.
pub(super) async fn tell_synced(endpoint: Arc<dyn LeaderEndpoint>, notices: Arc<SyncNotices>) {
    loop {
        let (synced, end_wait) = notices.take().await;
        if end_wait && let Err(why) = endpoint.end_wait().await {
            // The wait ends by itself before long.
            tracing::debug!("Failed to end the wait of a follower fetch: {why}");
        }
        let told: Vec<SyncedPartition> = synced
            .into_iter()
            .filter_map(|partition| {
                let leader_epoch = partition.followed_epoch()?;
                Some(SyncedPartition {
                    topic_id: partition.topic_id(),
                    partition: partition.index(),
                    leader_epoch,
                    synced: partition.synced_end(leader_epoch)?,
                })
            })
            .collect();
        if !told.is_empty()
            && let Err(why) = endpoint.synced(&told).await
        {
            // The next fetch says it too.
            tracing::debug!("Failed to report synced offsets to the leader: {why}");
        }
    }
}

impl ReplicaManager {
    /// Tells partitions that are led here of syncs at a follower: the handling of ReplicaSynced. Partitions that are not here
    /// or are led by others are passed over; whoever leads them is told by the next fetch.
    pub fn on_synced(&self, told: &super::leader_endpoint::ReplicaSynced) {
        if told.end_wait {
            self.follower_waits().end(told.node);
        }
        for synced in &told.partitions {
            let Some(topic) = self.topic_by_id(synced.topic_id) else { continue };
            if let Ok(partition) = topic.partition(synced.partition) {
                partition.on_replica_synced(told.node, told.broker_epoch, synced.leader_epoch, synced.synced);
            }
        }
    }
}
