//! The work of partition leaders on mirrored topics. See `docs/architecture/mirror-log.md`.
//!
//! `cursor`, `deleted_gap`, `tombstones`, `progress`, `session` and `limits` decide, without I/O. For each mirror, `router` creates an `assignment` per
//! partition, which moves between the `tail`, `backfill` and `lookups` loops of its `source_broker`. Any error drops the assignment, and
//! the router creates the next one from the local log and fresh metadata.

mod assignment;
mod backfill;
mod connection;
mod cursor;
mod deleted_gap;
mod end_gap;
mod led_partition;
mod limits;
mod lookups;
mod mirror_copy;
mod progress;
mod router;
mod session;
mod source_broker;
mod steps;
mod tail;
mod tombstones;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use self::led_partition::LedPartition;
use self::mirror_copy::MirrorCopy;
use super::context::MirrorContext;
use super::forward::Forwarder;
use crate::config::memory::Budget;
use crate::env::clock::at_or_never;
use crate::metadata::{MetadataImage, Topic};
use crate::schema::mirror::{MirroredTopic, PartitionStatus, TopicState};
use crate::types::{Ms, PartitionIndex, TopicId};

/// How soon a partition is checked again that the metadata assigns to this broker but that has no usable log.
const MISSING_LOG_RETRY: Duration = Duration::from_secs(1);

/// A task that ends when its handle is dropped.
type Task = AbortOnDropHandle<()>;

/// Copies the mirrored partitions that this broker leads.
pub(crate) struct Copier {
    context: Arc<MirrorContext>,
    forwarder: Arc<Forwarder>,
    started: (Instant, Ms),
    topics: Mutex<BTreeMap<TopicId, Arc<LedTopic>>>,
    /// The budget for the fetch responses of all mirrors.
    memory_bytes: usize,
    /// The number of source brokers of all mirrors, which share the memory budget.
    source_brokers: AtomicUsize,
}

struct LedTopic {
    metadata: Arc<Topic>,
    mirrored: Arc<MirroredTopic>,
    partitions: BTreeMap<PartitionIndex, Arc<LedPartition>>,
    lacks_a_log: bool,
}

impl Copier {
    pub(crate) fn new(context: Arc<MirrorContext>, forwarder: Arc<Forwarder>) -> Arc<Copier> {
        let started = (Instant::now(), context.env.clock.now());
        Arc::new(Copier {
            memory_bytes: context.cluster.layers.load().memory_budgets().bytes(Budget::MirrorFetches),
            context,
            forwarder,
            started,
            topics: Mutex::default(),
            source_brokers: AtomicUsize::new(0),
        })
    }

    /// Follows the metadata. Dropping the future ends all copying.
    pub(crate) async fn run(self: Arc<Self>) {
        let mut images = self.context.images();
        let mut mirrors = BTreeMap::new();
        let mut _steps = None;
        loop {
            let image = Arc::clone(&images.borrow_and_update());
            let has_changed = self.update_topics(&image);
            let topics: Vec<_> = self.topics.lock().values().cloned().collect();
            self.update_mirrors(&image, &topics, &mut mirrors);
            if has_changed {
                _steps = steps::start(&self, &topics);
            }
            let retry_at = topics.iter().any(|it| it.lacks_a_log).then(|| Instant::now() + MISSING_LOG_RETRY);
            tokio::select! {
                biased;
                changed = images.changed() => if changed.is_err() { return },
                () = at_or_never(retry_at) => {}
            }
        }
    }

    /// The progress of the topic's partitions that this broker leads.
    pub(crate) fn status(&self, topic: TopicId) -> Vec<PartitionStatus> {
        let Some(topic) = self.topics.lock().get(&topic).cloned() else { return Vec::new() };
        topic.partitions.values().filter_map(|it| it.status(self.now())).collect()
    }

    /// A time that is comparable with record timestamps but never jumps.
    fn now(&self) -> Ms {
        self.started.1 + self.started.0.elapsed().as_millis() as Ms
    }

    fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) -> Task {
        Task::new(self.context.env.tasks.spawn(name, work))
    }

    /// Returns true if a topic has changed. The partitions of the other topics are not visited.
    fn update_topics(&self, image: &MetadataImage) -> bool {
        let mut before = self.topics.lock().clone();
        let (mut topics, mut has_changed) = (BTreeMap::new(), false);
        for mirrored in image.mirrored_topics() {
            let Some(metadata) = image.topics().get_by_id(mirrored.id) else { continue };
            let topic = match before.remove(&mirrored.id) {
                Some(old)
                    if Arc::ptr_eq(&old.metadata, metadata)
                        && old.mirrored == mirrored
                        && !old.lacks_a_log =>
                {
                    old
                }
                old => {
                    has_changed = true;
                    Arc::new(self.update_topic(old.as_deref(), Arc::clone(metadata), mirrored))
                }
            };
            topics.insert(metadata.id, topic);
        }
        before.values().flat_map(|it| it.partitions.values()).for_each(|it| it.retire());
        *self.topics.lock() = topics;
        has_changed || !before.is_empty()
    }

    fn update_topic(
        &self,
        old: Option<&LedTopic>,
        metadata: Arc<Topic>,
        mirrored: Arc<MirroredTopic>,
    ) -> LedTopic {
        let mut before = old.map(|it| it.partitions.clone()).unwrap_or_default();
        let replicas = self.context.replicas.topic_by_id(metadata.id);
        let (mut partitions, mut lacks_a_log) = (BTreeMap::new(), false);
        for (index, state) in metadata.iter().filter(|(_, it)| it.leader == self.context.node_id) {
            let Some(partition) = replicas.as_ref().and_then(|it| it.partition(index).ok()) else {
                lacks_a_log |= mirrored.state != TopicState::Stopped;
                continue;
            };
            let is_same = before.get(&index).is_some_and(|it| Arc::ptr_eq(&it.partition, &partition));
            let kept = if is_same { before.remove(&index) } else { None };
            let led = kept.unwrap_or_else(|| LedPartition::new(partition, &mirrored));
            led.update(&mirrored, state.leader_epoch);
            partitions.insert(index, led);
        }
        before.values().for_each(|it| it.retire());
        LedTopic { metadata, mirrored, partitions, lacks_a_log }
    }

    /// Runs a [`MirrorCopy`] for each mirror whose source this broker needs. New credentials or options replace it.
    fn update_mirrors(
        self: &Arc<Self>,
        image: &MetadataImage,
        topics: &[Arc<LedTopic>],
        running: &mut BTreeMap<String, (Arc<MirrorCopy>, Task)>,
    ) {
        let mut before = std::mem::take(running);
        for mirror in image.mirrors() {
            let needs_source = |it: &&Arc<LedTopic>| {
                let state = it.mirrored.state;
                it.mirrored.mirror == mirror.name
                    && !it.partitions.is_empty()
                    && (state.is_copying() || matches!(state, TopicState::Paused | TopicState::Failed))
            };
            let topics: Vec<_> = topics.iter().filter(needs_source).cloned().collect();
            let Some(access) = image.mirror_source(&mirror.name).filter(|_| !topics.is_empty()) else {
                continue;
            };
            let kept = before.remove(&mirror.name).filter(|(copy, _)| copy.has_settings(&mirror, &access));
            let (copy, task) = kept.unwrap_or_else(|| {
                topics.iter().flat_map(|it| it.partitions.values()).for_each(|it| it.lock().revoke());
                let copy = MirrorCopy::new(self, &mirror, access);
                (Arc::clone(&copy), self.spawn("mirror copy", copy.run()))
            });
            copy.set_topics(topics);
            running.insert(mirror.name.clone(), (copy, task));
        }
    }
}
