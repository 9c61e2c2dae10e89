//! Takes the replicas of a slow log directory out of the ISRs. The disk watchdog calls it with each check.
//!
//! `sync_pace` decides whether the directory is slow, and `sync_latencies` whether the other replicas are faster.

use std::io::{self, IoSlice};
use std::sync::Arc;

use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until};

use super::controller::IsrChange;
use super::leader::Proposal;
use super::sync_latencies::{DirLatency, REPORT_INTERVAL};
use super::sync_pace::{RECOVERY_MS, SLOW_SYNC_MS, SyncPace};
use crate::client::ToBrokers;
use crate::config::topic::Durability;
use crate::env::Tasks;
use crate::env::disk::OpenMode;
use crate::metadata::MetadataImage;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::Partition;
use crate::schema::SYNC_LATENCY_TAG;
use crate::schema::api::DescribeClusterRequest;
use crate::storage::dir::LogDir;
use crate::types::{Ms, NodeId};

const LANE: &str = "sync-latency";
/// The file in a log directory that a test sync writes, and then deletes.
const TEST_FILE: &str = ".sync-test";

/// Watches the syncs of one log directory.
pub(super) struct SlowDiskWatch {
    dir: Arc<LogDir>,
    check_every_ms: Ms,
    pace: SyncPace,
    /// The running test sync, and for how long it has run.
    test: Option<(JoinHandle<()>, Ms)>,
    /// Whether the directory has been logged as slower than others.
    is_reported: bool,
}

impl SlowDiskWatch {
    pub(super) fn new(dir: &Arc<LogDir>, check_every_ms: Ms) -> SlowDiskWatch {
        let pace = SyncPace::new(check_every_ms);
        SlowDiskWatch { dir: Arc::clone(dir), check_every_ms, pace, test: None, is_reported: false }
    }

    /// Records a check at which the oldest sync of the directory's logs has `waited`.
    pub(super) fn check(&mut self, replicas: &ReplicaManager, tasks: &Tasks, waited: Ms) {
        // With `replicated` durability no produce waits for a sync, and a healthy disk may take long over a whole segment.
        let is_awaited = || replicas.shared.brokers.load().len() > 1 && !self.partitions(replicas).is_empty();
        let waited = if waited < SLOW_SYNC_MS || is_awaited() { waited } else { 0 };
        self.test = self.test.take().filter(|(task, _)| !task.is_finished());
        self.test.iter_mut().for_each(|(_, waited)| *waited += self.check_every_ms);
        self.pace.check(waited.max(self.test.as_ref().map_or(0, |(_, waited)| *waited)));
        if self.pace.is_suspect() && self.test.is_none() && !self.dir.is_failed() {
            let (dir, blocking) = (Arc::clone(&self.dir), tasks.clone());
            // The logs' own writes report a disk that is full or has failed.
            let test = async move { drop(blocking.run_blocking(move || test_sync(&dir)).await) };
            self.test = Some((tasks.spawn("test sync", test), 0));
        }
    }

    pub(super) fn latency(&self) -> DirLatency {
        DirLatency {
            id: self.dir.id().unwrap_or_default(),
            ms: self.pace.latency_ms(),
            is_slow: self.pace.is_slow(),
        }
    }

    /// Logs when the directory begins and ceases to trail other brokers, and describes it in between.
    pub(super) fn report(&mut self, replicas: &ReplicaManager) -> Option<String> {
        let DirLatency { id, ms, is_slow } = self.latency();
        let (path, trails) =
            (self.dir.path().display(), is_slow && replicas.shared.sync_latencies.trails_any(id));
        if trails && !self.is_reported {
            tracing::warn!(
                "Log directory {path} is slow: a sync takes over {ms} ms, far longer than on other brokers. Its replicas stay out of the \
                 ISR where min.insync.replicas allows it, until it has kept up for {} s. Check the disk",
                RECOVERY_MS / 1000
            );
        } else if !is_slow && self.is_reported {
            tracing::info!("Log directory {path} keeps up again");
        }
        self.is_reported = is_slow && (trails || self.is_reported);
        trails.then(|| format!("a sync in {path} takes over {ms} ms, far longer than on other brokers"))
    }

    /// The changes that remove this broker from the ISRs in which it delays faster replicas.
    pub(super) fn isr_changes(&self, replicas: &ReplicaManager, image: &MetadataImage) -> Vec<IsrChange> {
        let me = replicas.node_id;
        let change = |partition: &Arc<Partition>| {
            let (topic_id, index) = partition.key();
            let registration = image.topics().partition_by_id(topic_id, index)?;
            let min_isr = registration.effective_min_isr(partition.load_settings().min_insync_replicas);
            let rule = replicas.shared.racks.load().rule(partition.topic(), registration);
            if !registration.isr.contains(&me)
                || rule.is_some_and(|rule| !rule.allows_shrink(&registration.isr, |node| node != me))
                || !replicas.shared.sync_latencies.should_leave(registration, min_isr)
            {
                return None;
            }
            Some(IsrChange { topic_id, partition: index, proposal: Proposal::without(me, registration) })
        };
        if self.pace.is_slow_now() {
            self.partitions(replicas).iter().filter_map(change).collect()
        } else {
            Vec::new()
        }
    }

    /// The directory's partitions whose produces wait for syncs.
    fn partitions(&self, replicas: &ReplicaManager) -> Vec<Arc<Partition>> {
        let is_wanted = |it: &&Arc<Partition>| {
            it.load_settings().durability == Durability::Fsync && Arc::ptr_eq(&it.log_dir(), &self.dir)
        };
        replicas.topics().iter().flat_map(|topic| topic.iter()).filter(is_wanted).cloned().collect()
    }
}

/// Blocks.
fn test_sync(dir: &LogDir) -> io::Result<()> {
    let path = dir.path().join(TEST_FILE);
    let file = dir.disk().open(&path, OpenMode::Create)?;
    let synced = file.write_at(0, &[IoSlice::new(b"\n")]).and_then(|()| file.sync());
    dir.disk().remove_file(&path).and(synced)
}

/// Exchanges sync latencies with the other brokers while a log directory is slow, for as long as the node runs.
pub(super) async fn report_slow_syncs(replicas: Arc<ReplicaManager>, brokers: ToBrokers) {
    let (latencies, brokers) = (&replicas.shared.sync_latencies, &brokers);
    let mut own = latencies.own.subscribe();
    while own.wait_for(|dirs| dirs.iter().any(|it| it.is_slow)).await.is_ok() {
        let request = &DescribeClusterRequest::default()
            .with_unknown_tagged_field(SYNC_LATENCY_TAG, latencies.encode_own());
        let next = Instant::now() + REPORT_INTERVAL;
        let exchange = move |node: NodeId| async move {
            let response = brokers.call(node, LANE, 0, request, next).await.ok()?;
            latencies.record(response.unknown_tagged_fields.get(&SYNC_LATENCY_TAG)?, |sender| sender == node)
        };
        let others: Vec<_> = replicas
            .shared
            .brokers
            .load()
            .unfenced()
            .map(|it| it.id)
            .filter(|id| *id != replicas.node_id)
            .collect();
        let _repeated_anyway = join_all(others.into_iter().map(exchange).collect::<Vec<_>>()).await;
        sleep_until(next).await;
    }
}
