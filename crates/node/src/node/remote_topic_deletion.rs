//! Deletes the remote segments of deleted topics. The coordinator does this, because a topic's replicas may be down or gone.
//!
//! The evidence is the metadata record that deleted the topic. It is copied to `__remote_log_metadata` at once, where it outlasts
//! snapshots, restarts and an outage of the store. The segments of a topic that the metadata merely lacks are kept and reported.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use crate::config::remote_storage::is_true;
use crate::coordinator::remote_log::{Command, RemoteLogShard};
use crate::coordinator::runtime::{Coordinator, Refused};
use crate::metadata::{ConfigResource, MetadataImage};
use crate::replica::{Activity, Tiering, TieringError};
use crate::tiered::{PartitionKey, RemoteStore};
use crate::types::{Backoff, PartitionIndex, TopicId};

/// The first wait before the deletions are checked again, for a shard that was still loading. It doubles up to the task interval.
const RECHECK_MIN: Duration = Duration::from_millis(100);

#[derive(Clone)]
pub(super) struct TopicDeleter {
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) coordinator: Arc<Coordinator<RemoteLogShard>>,
    pub(super) tiering: Arc<Tiering>,
    /// The topics whose deletion this node has applied.
    pub(super) removed: watch::Receiver<VecDeque<TopicId>>,
}

/// A partition that one of this broker's shards knows.
struct RecordedPartition {
    shard: PartitionIndex,
    key: Arc<PartitionKey>,
    is_being_deleted: bool,
}

impl TopicDeleter {
    /// Records each deletion in `__remote_log_metadata`. It does not need the store.
    pub(super) async fn record_deletions(mut self) {
        let mut rechecks = 0;
        while self.removed.wait_for(|ids| !ids.is_empty()).await.is_ok() {
            for RecordedPartition { shard, key, is_being_deleted } in self.partitions().await {
                if !is_being_deleted && self.is_gone(&key) && self.was_removed(&key) {
                    let result = self.record(shard, Command::StartDeletion(Arc::clone(&key))).await;
                    self.tiering.report(Activity::TopicDeletion, Some(&key), result);
                }
            }
            let wait = Backoff::new(RECHECK_MIN, self.tiering.settings().interval).after(rechecks);
            rechecks = match timeout(wait, self.removed.changed()).await {
                Ok(Ok(())) => 0,
                Ok(Err(_)) => return,
                Err(_) => rechecks.saturating_add(1),
            };
        }
    }

    /// Carries out the recorded deletions, and reports the segments that no topic uses.
    pub(super) async fn delete_objects(self, store: Arc<RemoteStore>) {
        let (mut unused_since, mut reported) = (BTreeMap::new(), BTreeSet::new());
        loop {
            sleep(self.tiering.settings().interval).await;
            let mut unused = BTreeMap::new();
            for RecordedPartition { shard, key, is_being_deleted } in self.partitions().await {
                let Some(why) = self.why_unused(&key) else { continue };
                let since = unused_since.get(&key).copied();
                unused.insert(Arc::clone(&key), since.unwrap_or_else(Instant::now));
                // The first round only notes the partition: the image may be about to catch up with the coordinator's election.
                let Some(since) = since else { continue };
                if is_being_deleted && self.is_gone(&key) {
                    let result = self.delete(&store, shard, &key, since).await;
                    self.tiering.report(Activity::TopicDeletion, Some(&key), result);
                } else if !reported.contains(&key) && !self.was_removed(&key) {
                    // The probe reports an unavailable store.
                    let Ok((objects, next)) = store.list(&key, None).await else { continue };
                    if !objects.is_empty() || next.is_some() {
                        self.tiering.report_strays(store.partition_url(&key));
                        tracing::warn!(
                            "Keeping the stray remote segments of {key} in {}: {why}. Delete them if they are not needed",
                            store.partition_url(&key)
                        );
                    }
                    reported.insert(key);
                }
            }
            reported.retain(|key| unused.contains_key(key));
            unused_since = unused;
        }
    }

    async fn partitions(&self) -> Vec<RecordedPartition> {
        let mut partitions = Vec::new();
        for shard in self.coordinator.partitions() {
            let of_shard = self.coordinator.inspect(shard, move |state, ()| {
                let keys = state.partitions().into_iter();
                keys.map(|key| RecordedPartition {
                    shard,
                    is_being_deleted: state.is_being_deleted(&key),
                    key,
                })
                .collect::<Vec<_>>()
            });
            partitions.extend(of_shard.await.unwrap_or_default());
        }
        partitions
    }

    fn is_gone(&self, key: &PartitionKey) -> bool {
        !self.image.load().has_or_can_restore(key.topic_id)
    }

    fn was_removed(&self, key: &PartitionKey) -> bool {
        self.removed.borrow().contains(&key.topic_id)
    }

    /// Why no replica reads or deletes the partition's segments, if that is so.
    fn why_unused(&self, key: &PartitionKey) -> Option<&'static str> {
        let image = self.image.load();
        if image.deleted_topic(key.topic_id).is_some() {
            return None;
        }
        if image.topics().partition_by_id(key.topic_id, key.partition).is_none() {
            return Some("the cluster metadata has neither the partition nor a record of its deletion");
        }
        let own = image.configs().of(&ConfigResource::topic(Arc::clone(&key.topic)));
        let is_purging = own.contains_key("remote.storage.enable")
            && is_true(own.get("remote.log.delete.on.disable").map(|it| &**it));
        (!is_purging && !image.is_tiered(&key.topic)).then_some("the topic is not tiered")
    }

    async fn record(&self, shard: PartitionIndex, command: Command) -> Result<(), TieringError> {
        self.coordinator.request(shard, command).await.map(drop).map_err(|error| match error {
            // The shard's next coordinator continues the deletion. This broker may never retry, so a failure would stay in its health.
            Refused::NotCoordinator | Refused::Loading => TieringError::Superseded,
            error => TieringError::Metadata(error.to_string()),
        })
    }

    /// Deletes the partition's objects. It is forgotten only once no request of an interrupted upload can still arrive.
    async fn delete(
        &self,
        store: &RemoteStore,
        shard: PartitionIndex,
        key: &Arc<PartitionKey>,
        since: Instant,
    ) -> Result<(), TieringError> {
        // This waits until the record of the deletion is committed.
        self.record(shard, Command::StartDeletion(Arc::clone(key))).await?;
        store.verify_marker().await?;
        let is_last_round = since.elapsed() > 2 * store.timeout();
        let mut token: Option<String> = None;
        loop {
            let (objects, next) = store.list(key, token.as_deref()).await?;
            store
                .delete_objects(
                    objects
                        .iter()
                        .filter(|object| object.segment.is_some())
                        .map(|object| object.key.clone())
                        .collect(),
                )
                .await?;
            token = next;
            if token.is_none() {
                break;
            }
        }
        if is_last_round {
            self.delete_relocated(store, key).await?;
            self.record(shard, Command::FinishDeletion(Arc::clone(key))).await?;
            tracing::info!("Deleted the remote segments of {key}, whose topic was deleted");
        }
        Ok(())
    }

    /// Aiven's plugin can record a segment under another prefix, where the listing does not find it.
    async fn delete_relocated(
        &self,
        store: &RemoteStore,
        key: &Arc<PartitionKey>,
    ) -> Result<(), TieringError> {
        let view = self.tiering.load_view(key, Default::default()).await?;
        for segment in view.segments().filter(|segment| store.is_relocated(segment)) {
            store.delete(segment).await?;
        }
        Ok(())
    }
}
