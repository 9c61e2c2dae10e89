//! Starts the periodic tasks of tiered storage, and reports their state.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::sleep;

use super::coverage::{Coverage, check, start_repair};
use super::status::{Activity, PartitionGauges, TieringStatus, TopicTieringStatus};
use super::{DirPools, Tiering, TieringError};
use crate::config::internal_topics::is_always_false;
use crate::config::remote_storage::TopicTiering;
use crate::health::{Code, Conditions};
use crate::metadata::{ConfigResource, MetadataImage};
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, Role};
use crate::replica::upkeep::peers::SLOT;
use crate::tiered::{Limit, PartitionKey};
use crate::types::{NodeId, Offset};

/// The pause before the first check. It grows to the task interval.
const PAUSE_MIN: Duration = Duration::from_millis(250);

impl ReplicaManager {
    /// Call this before any metadata is applied.
    #[doc(hidden)]
    pub fn set_tiering(&self, mut tiering: Tiering) {
        let pools =
            || DirPools { copiers: Limit::new(1), upload_buffers: Limit::new(1), cleaners: Limit::new(1) };
        tiering.pools.resize_with(self.shared.dirs.len(), pools);
        tiering.configure(&tiering.layers.load(), 0);
        self.shared.tiering.get_or_init(|| Arc::new(tiering));
    }

    #[doc(hidden)]
    pub fn tiering(&self) -> Option<&Arc<Tiering>> {
        self.shared.tiering.get()
    }

    pub(in crate::replica) fn topic_tiering(&self, image: &MetadataImage, topic: &str) -> TopicTiering {
        let own = || image.configs().props(&ConfigResource::topic(topic));
        let tiering = self.tiering().filter(|_| !is_always_false(topic, "remote.storage.enable"));
        tiering.map(|tiering| TopicTiering::new(&tiering.layers.load(), &own())).unwrap_or_default()
    }

    /// Starts the periodic tasks, if the broker has a store.
    #[doc(hidden)]
    pub fn start_tiering(self: &Arc<Self>) {
        let Some(tiering) = self.tiering().filter(|it| it.backend.is_ok()).cloned() else { return };
        self.env.tasks.spawn("remote storage probe", Arc::clone(&tiering).watch_store());
        for dir in 0..self.shared.dirs.len() {
            self.env
                .tasks
                .spawn("remote log coverage", Arc::clone(self).watch_coverage(Arc::clone(&tiering), dir));
        }
        let replicas = Arc::clone(self);
        self.env.tasks.spawn("remote log manager", async move {
            loop {
                sleep(tiering.settings().interval).await;
                for topic in replicas.topics() {
                    topic.iter().for_each(start_tiering_tasks);
                }
                tiering.monitor.retain_topics(|id| replicas.topic_by_id(id).is_some());
            }
        });
    }

    /// Checks each tiered replica of the log directory at index `dir` until it is found complete.
    async fn watch_coverage(self: Arc<Self>, tiering: Arc<Tiering>, dir: usize) {
        let (mut pause, mut with_gap) = (PAUSE_MIN, BTreeSet::<Arc<PartitionKey>>::new());
        loop {
            sleep(pause).await;
            pause = (pause + pause / 4).min(tiering.settings().interval).max(PAUSE_MIN);
            let (mut unchecked, had_gap) = (Vec::new(), std::mem::take(&mut with_gap));
            for topic in self.topics() {
                unchecked.extend(topic.iter().filter(|it| it.dir_work().index == dir).filter_map(
                    |partition| {
                        let remote = partition.enabled_remote()?;
                        (!remote.state.lock().is_covered || had_gap.contains(&remote.key))
                            .then(|| (Arc::clone(remote), Arc::clone(partition)))
                    },
                ));
            }
            for (remote, partition) in unchecked {
                // The periodic tasks report the other errors.
                let checked = check(Arc::clone(&remote), Arc::clone(&partition)).await;
                if checked.is_ok() && had_gap.contains(&remote.key) {
                    tiering.report(Activity::Read, Some(&remote.key), Ok(()));
                }
                let Err(TieringError::Gap(offset)) = checked else { continue };
                with_gap.insert(Arc::clone(&remote.key));
                match self.isr_member_with(&partition, offset).await {
                    Some(node) => start_repair(&partition, offset, node),
                    None if partition.is_leader() => {
                        tiering.report(Activity::Read, Some(&remote.key), checked)
                    }
                    None => {}
                }
            }
        }
    }

    /// Another ISR member whose local log has `offset`.
    async fn isr_member_with(&self, partition: &Arc<Partition>, offset: Offset) -> Option<NodeId> {
        let isr = {
            let state = partition.lock();
            let registration = state.registration()?;
            // A replica reports only where its log starts. It ends above the gap if this log is a prefix of the leader's.
            let is_prefix = registration.leader == self.node_id
                || state.follower.is_validated_in(registration.leader_epoch);
            is_prefix.then(|| registration.isr.to_vec())?
        };
        for node in isr {
            if node == self.node_id {
                continue;
            }
            let endpoint = self.fetchers.get()?.endpoint(node, SLOT);
            if Coverage::new(partition).local_start_on(&*endpoint).await.is_some_and(|start| start <= offset)
            {
                return Some(node);
            }
        }
        None
    }

    /// What is wrong with tiered storage on this broker, if anything.
    #[doc(hidden)]
    pub fn tiering_problem(&self) -> Option<String> {
        let tiering = self.tiering()?;
        if let Err(why) = &tiering.backend {
            let has_topics =
                || self.topics().iter().any(|topic| topic.iter().next().is_some_and(|it| it.is_tiered()));
            let is_needed =
                tiering.is_enabled || (tiering.has_topics.load(Ordering::Relaxed) && has_topics());
            return is_needed.then(|| format!("Tiered storage cannot run: {why}"));
        }
        tiering.first_problem(|key| {
            self.topic_by_id(key.topic_id).is_some_and(|topic| topic.partition(key.partition).is_ok())
        })
    }

    pub(in crate::replica) fn add_tiering_conditions(&self, conditions: &mut Conditions) {
        let Some(tiering) = self.tiering() else { return };
        // This call also drops the failures that have expired.
        if let Some(problem) = self.tiering_problem() {
            conditions.add(Code::RemoteStorageFailed, &problem);
        }
        tiering.add_object_conditions(conditions);
    }

    /// `None` unless tiered storage is on, or a topic needs it.
    #[doc(hidden)]
    pub fn tiering_status(&self) -> Option<TieringStatus> {
        let tiering = self.tiering().filter(|it| it.is_enabled || it.has_topics.load(Ordering::Relaxed))?;
        let mut topics = Vec::new();
        for topic in self.topics() {
            let mut remotes = topic.iter().filter_map(|partition| partition.remote()).peekable();
            let Some(counters) = remotes.peek().map(|first| Arc::clone(&first.counters)) else { continue };
            let gauges = remotes.map(|remote| remote.state.lock().gauges).fold(
                PartitionGauges::default(),
                |sum, it| PartitionGauges {
                    copy_lag_bytes: sum.copy_lag_bytes + it.copy_lag_bytes,
                    copy_lag_segments: sum.copy_lag_segments + it.copy_lag_segments,
                    remote_bytes: sum.remote_bytes + it.remote_bytes,
                },
            );
            topics.push(TopicTieringStatus { topic: Arc::clone(&topic.name), counters, gauges });
        }
        topics.sort_by(|a, b| a.topic.cmp(&b.topic));
        let cache_bytes = tiering.backend.as_ref().map_or(0, |backend| backend.reader.cached_bytes());
        Some(TieringStatus { is_healthy: self.tiering_problem().is_none(), cache_bytes, topics })
    }
}

/// A slow upload must not delay the eviction of earlier segments, so the two tasks are independent.
fn start_tiering_tasks(partition: &Arc<Partition>) {
    let Some(remote) = partition.remote() else { return };
    let config = remote.config();
    let is_leader =
        || partition.lock_unless_stalled().is_some_and(|state| matches!(*state.role(), Role::Leader(_)));
    if config.is_enabled && !config.is_copy_disabled && is_leader() {
        remote.spawn_once(partition, Activity::Copy, super::copy::run);
    }
    if config.is_enabled || remote.may_have_segments() {
        remote.spawn_once(partition, Activity::Cleanup, super::cleanup::run);
    }
}
