//! Keeps the logs of deleted topics during their grace period, and brings them back for a restore.
//!
//! A deleted partition rejects requests at once. Closing its log waits for the disk, so a background task does that. A metadata change
//! that creates or restores a topic may need the log or its name, and first finishes whatever is pending. All of that runs in
//! [`QueueId::KeptLogs`], and only the partitions that need one of those names wait for it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use parking_lot::Mutex;
use uuid::Uuid;

use super::manager::{ReplicaManager, TopicReplicas};
use super::partition::Partition;
use super::roles::{NameHold, QueueId};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::publish::Publisher;
use crate::storage::{LogFate, Manager as LogManager};
use crate::types::{NodeId, Offset, PartitionIndex, Rng, TopicId, TopicPartition};

/// The topics whose purge a starting broker has read in the metadata log. Absence from the metadata is no reason to remove a kept log,
/// because the metadata may be older than the log.
pub struct PurgedTopics(Arc<Mutex<BTreeSet<TopicId>>>);

impl PurgedTopics {
    /// Collects them until the result is dropped. Call it before the metadata log is opened.
    pub fn collect(publisher: &Publisher) -> PurgedTopics {
        let purged = PurgedTopics(Arc::default());
        let ids = Arc::downgrade(&purged.0);
        publisher.subscribe(Box::new(move |delta, image| {
            if let Some(ids) = ids.upgrade().filter(|_| !delta.is_snapshot) {
                ids.lock().extend(delta.deleted_topics_changed().filter(|id| !image.has_or_can_restore(*id)));
            }
        }));
        purged
    }
}

/// The work on kept logs that is pending on this broker.
#[derive(Default)]
pub(super) struct KeptLogs {
    pending: Mutex<Pending>,
    /// Held while logs are closed and renamed. It is locked before `pending`.
    working: Mutex<()>,
}

#[derive(Default)]
struct Pending {
    /// Deleted partitions whose logs are still open.
    partitions: Vec<(Arc<Partition>, NameHold)>,
    /// The newest image, if the logs have not been sorted by it, and the source of unique directory names.
    image: Option<(MetadataImage, Rng)>,
    /// True from the start of the broker until its first metadata change.
    is_starting: bool,
}

impl KeptLogs {
    /// Does all pending work, and waits for the work in progress. Blocks.
    fn finish(
        &self,
        logs: &LogManager,
        me: NodeId,
        high_watermark: impl Fn(&TopicPartition) -> Option<Offset>,
    ) {
        let _working = self.working.lock();
        let (partitions, image) = {
            let mut pending = self.pending.lock();
            (std::mem::take(&mut pending.partitions), pending.image.take())
        };
        let Some((image, mut rng)) = image else { return };
        let close = |(partition, _): &(Arc<Partition>, NameHold)| {
            // The queue of its log directory may not have got to that yet.
            partition.mark_deleted();
            Some((partition.give_up_log_to_close()?, partition.high_watermark()))
        };
        logs.close_to_keep(partitions.iter().filter_map(close).collect());
        logs.sort_logs(|id, index| fate(&image, me, id, index), high_watermark, || rng.uuid());
    }
}

fn fate(image: &MetadataImage, me: NodeId, id: TopicId, index: PartitionIndex) -> LogFate {
    let Some(topic) = image.topics().get_by_id(id) else {
        return if image.deleted_topic(id).is_some() { LogFate::Kept } else { LogFate::Gone };
    };
    match topic.partition(index).filter(|partition| partition.is_on(me)) {
        Some(partition) => LogFate::Live(Arc::clone(&topic.name), partition.directory_of(me)),
        None => LogFate::Gone,
    }
}

/// True if `delta` brings back the topic `id`.
pub(super) fn is_restored(delta: &MetadataDelta, id: TopicId) -> bool {
    delta.topics_created.contains_key(&id)
        && (delta.topics_deleted.contains_key(&id) || delta.before.deleted_topic(id).is_some())
}

/// The log directory that the replica on `me` had when the topic `id` was deleted, if the topic can be restored.
pub(super) fn kept_directory(
    image: &MetadataImage,
    id: TopicId,
    index: PartitionIndex,
    me: NodeId,
) -> Option<Uuid> {
    let state = image.deleted_topic(id)?.state(image)?;
    let partition = state.partitions.get(usize::try_from(index).ok()?)?;
    partition.directories.get(partition.replicas.iter().position(|node| *node == me)?).copied()
}

impl ReplicaManager {
    /// True if a log with this topic id is still needed although it could not be given the right name.
    pub(super) fn is_kept(&self, image: &MetadataImage, id: TopicId, index: PartitionIndex) -> bool {
        image.deleted_topic(id).is_some() || self.logs.is_unrestored(id, index)
    }

    /// Catches up on the deletions, restores and purges that happened while this broker was down. Call it before the logs are recovered,
    /// which goes by their names, with an image that is as new as the broker's registration. Blocks.
    #[doc(hidden)]
    pub fn sort_logs_at_start(&self, image: &MetadataImage, PurgedTopics(purged): PurgedTopics) {
        let purged = std::mem::take(&mut *purged.lock());
        self.logs.ignore_unknown_kept(|id| image.has_or_can_restore(id) || purged.contains(&id));
        let image = Some((image.clone(), self.rng.lock().split()));
        *self.kept_logs.pending.lock() = Pending { partitions: Vec::new(), image, is_starting: true };
        self.kept_logs.finish(&self.logs, self.node_id, |name| self.known_high_watermark(name));
    }

    /// Applies `delta` to the kept logs. `deleted` are the topics that it deletes and whose logs are to be kept.
    pub(super) fn update_kept_logs(
        &self,
        image: &Arc<MetadataImage>,
        delta: &MetadataDelta,
        deleted: &[Arc<TopicReplicas>],
    ) {
        let is_caught_up = self.is_caught_up.load(Ordering::Acquire);
        if delta.is_snapshot && is_caught_up {
            let image = Arc::clone(image);
            self.submit(QueueId::KeptLogs, move |replicas| {
                replicas.finish_kept_logs();
                replicas.logs.ignore_unknown_kept(|id| image.has_or_can_restore(id));
            });
        }
        let partitions: Vec<_> =
            deleted.iter().flat_map(|topic| topic.iter()).map(|it| self.remove_to_keep(it)).collect();
        let is_starting = std::mem::take(&mut self.kept_logs.pending.lock().is_starting);
        let has_work = is_starting || !deleted.is_empty() || delta.deleted_topics_changed().next().is_some();
        let creates = !delta.topics_created.is_empty();
        if !has_work && !creates {
            return;
        }
        let restored = delta.topics_created.keys().filter(|id| is_restored(delta, **id));
        let restored: Vec<_> = restored.filter_map(|id| image.topics().get_by_id(*id)).collect();
        let restores = !restored.is_empty();
        let mut restored_names = Vec::new();
        for topic in restored {
            for index in (0..).take(topic.partitions.len()) {
                if topic.partition(index).is_some_and(|it| it.is_on(self.node_id)) {
                    let name = TopicPartition::new(Arc::clone(&topic.name), index);
                    restored_names.push((name.clone(), self.log_names.hold_for_keeping(name, topic.id)));
                }
            }
        }
        let image = Arc::clone(image);
        self.submit(QueueId::KeptLogs, move |replicas| {
            restored_names.iter().for_each(|(name, _)| replicas.log_names.wait_for_deletion(name.clone()));
            if has_work {
                replicas.add_kept_work(&image, partitions);
            }
            let (kept, logs, me) =
                (Arc::clone(&replicas.kept_logs), Arc::clone(&replicas.logs), replicas.node_id);
            if is_starting {
                kept.finish(&logs, me, |name| replicas.known_high_watermark(name));
            } else if creates {
                if restores && is_caught_up {
                    // The checkpoint may still have the high watermark of another topic that had the name.
                    replicas.checkpoint_high_watermarks();
                }
                replicas.finish_kept_logs();
            } else {
                let tasks = replicas.env.tasks.clone();
                replicas.env.tasks.spawn("keep logs", async move {
                    tasks.run_blocking(move || kept.finish(&logs, me, |_| None)).await;
                });
            }
        });
    }

    /// Closes a log that was opened for a replica which `image` no longer has, and keeps or deletes it as `image` says.
    pub(super) fn keep_removed(&self, image: &Arc<MetadataImage>, partition: Arc<Partition>) {
        let (image, removed) = (Arc::clone(image), self.remove_to_keep(&partition));
        self.submit(QueueId::KeptLogs, move |replicas| {
            replicas.add_kept_work(&image, vec![removed]);
            replicas.finish_kept_logs();
        });
    }

    fn remove_to_keep(&self, partition: &Arc<Partition>) -> (Arc<Partition>, NameHold) {
        self.remove(partition, |_, partition| partition.mark_deleted());
        (Arc::clone(partition), self.log_names.hold_for_keeping(partition.name(), partition.topic_id()))
    }

    fn add_kept_work(&self, image: &MetadataImage, partitions: Vec<(Arc<Partition>, NameHold)>) {
        let mut pending = self.kept_logs.pending.lock();
        pending.partitions.extend(partitions);
        pending.image = Some((image.clone(), self.rng.lock().split()));
    }

    /// Closes and renames the logs of deleted topics that are still open. Blocks.
    pub(super) fn finish_kept_logs(&self) {
        self.kept_logs.finish(&self.logs, self.node_id, |_| None);
    }

    /// Warns of the open transactions in the partitions of a restored topic that this broker leads. Their markers may have been dropped
    /// while the topic was deleted.
    pub(super) fn report_open_transactions(&self, id: TopicId) {
        let Some(topic) = self.topic_by_id(id) else { return };
        let report = move || {
            for partition in topic.iter().filter(|partition| partition.leader_epoch().is_some()) {
                let producers = partition.producers().unwrap_or_default();
                let open = producers.iter().filter_map(|(id, it)| Some((it.current_txn_first_offset?, *id)));
                if let Some((offset, producer)) = open.min() {
                    tracing::warn!(
                        "The restored partition {} has an open transaction of producer {producer} at offset {offset}. If it ended while \
                         the topic was deleted, it blocks read_committed consumers: run `ottla txn find-hanging {} --older-than 0s`",
                        partition.name(),
                        topic.name
                    );
                }
            }
        };
        let tasks = self.env.tasks.clone();
        let partitions: Vec<_> =
            self.topic_by_id(id).iter().flat_map(|topic| topic.iter()).cloned().collect();
        let is_deferred = tasks.has_threads();
        self.env.tasks.spawn("check restored transactions", async move {
            for partition in partitions.iter().filter(|_| is_deferred) {
                partition.until_role_is_taken().await;
            }
            tasks.run_blocking(report).await;
        });
    }
}
