//! What all partitions of a broker share.

mod dir_work;

use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::decompression::DecompressionBudget;
use super::journal_syncer::JournalSyncer;
use super::leading::alter_partition::IsrChanges;
use super::leading::lease::Lease;
use super::leading::predecessors::Predecessors;
use super::manager::ReplicaManager;
use super::partition::{ConditionState, Partition};
use super::stats::ReplicaStats;
use super::throttle::Throttles;
use super::tiering::Tiering;
use super::upkeep::BrokerUpkeep;
use super::upkeep::assignments::Assignments;
use super::upkeep::successor::Successions;
use super::upkeep::tail_recovery::TailRecoveries;
use crate::env::{Env, Tasks};
use crate::metadata::Brokers;
use crate::storage::dir::LogDir;
use crate::types::{BrokerEpoch, Ms, NodeId};

pub(super) use dir_work::DirWork;

/// Default of `replica.lag.time.max.ms`.
const LAG_MS_MAX: Ms = 30_000;

pub(super) struct Shared {
    pub(super) node_id: NodeId,
    /// One for each log directory, in the order of `log.dirs`.
    pub(super) dirs: Vec<Arc<DirWork>>,
    /// One for each log directory.
    pub(super) journal_syncers: Vec<Arc<JournalSyncer>>,
    /// Bounds the memory and the threads for decompressing large batches.
    pub(super) decompression: DecompressionBudget,
    /// Changes of in-sync sets, on their way to the controller.
    pub(super) isr_changes: Arc<IsrChanges>,
    /// Where replicas lie, on the way to the controller.
    pub(super) assignments: Arc<Assignments>,
    /// Who is registered, and whether it may lead.
    pub(super) brokers: ArcSwap<Brokers>,
    /// For how long this broker may act as a leader.
    pub(super) lease: Lease,
    /// Who may lead on what this broker leads by now.
    pub(super) predecessors: Predecessors,
    /// How fast replicas may catch up.
    pub(super) throttles: Throttles,
    /// Partitions that compare log ends before they lead.
    pub(super) tail_recoveries: TailRecoveries,
    pub(super) successions: Successions,
    pub(super) conditions: ConditionState,
    pub(super) stats: ReplicaStats,
    pub(super) upkeep: BrokerUpkeep,
    pub(super) tiering: OnceLock<Arc<Tiering>>,
    pub(super) tasks: Tasks,
    /// Counts the changes of [`Partition::set_fetching_paused`].
    pub(super) fetch_pauses: AtomicU64,
    is_watchdog_paused: AtomicBool,
    written: Notify,
    lag_ms_max: AtomicI64,
    started: Instant,
}

impl Shared {
    /// For the partitions of a broker with these log directories.
    pub(super) fn new(
        node_id: NodeId,
        env: &Env,
        dirs: &[Arc<LogDir>],
        replicas: &Weak<ReplicaManager>,
    ) -> Arc<Shared> {
        let tasks = &env.tasks;
        Arc::new(Shared {
            node_id,
            dirs: dirs.iter().enumerate().map(|(index, dir)| DirWork::new(tasks, index, dir)).collect(),
            journal_syncers: dirs
                .iter()
                .map(|dir| JournalSyncer::new(tasks.clone(), Arc::clone(dir), Weak::clone(replicas)))
                .collect(),
            decompression: DecompressionBudget::new(tasks.clone()),
            isr_changes: Arc::default(),
            assignments: Arc::default(),
            brokers: ArcSwap::from_pointee(Brokers::default()),
            lease: Lease::unlimited_on(Arc::clone(&env.clock)),
            predecessors: Predecessors::default(),
            throttles: Throttles::default(),
            successions: Successions::default(),
            conditions: ConditionState::default(),
            tail_recoveries: TailRecoveries::default(),
            stats: ReplicaStats::new(dirs),
            upkeep: BrokerUpkeep::new(dirs, replicas),
            tiering: OnceLock::new(),
            tasks: tasks.clone(),
            fetch_pauses: AtomicU64::new(0),
            is_watchdog_paused: AtomicBool::new(false),
            written: Notify::new(),
            lag_ms_max: AtomicI64::new(LAG_MS_MAX),
            started: Instant::now(),
        })
    }

    /// Has what a partition has appended synced. Everything that is appended while one of its syncs runs waits for the next, which
    /// covers it all.
    pub(super) fn request_sync(&self, partition: Arc<Partition>) {
        partition.dir_work().syncer.request(Arc::clone(&partition));
    }

    pub(super) fn dir_work(&self, dir: &Arc<LogDir>) -> &Arc<DirWork> {
        let work = self.dirs.iter().find(|work| Arc::ptr_eq(&work.dir, dir));
        work.expect("logs are in the broker's log directories")
    }

    /// Ends a pause of the disk watchdog.
    pub(super) fn note_write(&self) {
        if self.is_watchdog_paused.load(Ordering::Relaxed)
            && self.is_watchdog_paused.swap(false, Ordering::AcqRel)
        {
            self.written.notify_waiters();
        }
    }

    /// Waits until a request thread is in a write.
    pub(super) async fn next_write(&self) {
        let written = self.written.notified();
        self.is_watchdog_paused.store(true, Ordering::SeqCst);
        if self.dirs.iter().all(|work| work.writes.is_idle()) {
            written.await;
        }
    }

    pub(super) fn journal_syncer_of(&self, partition: &Partition) -> &Arc<JournalSyncer> {
        let dir = partition.log_dir.load();
        let syncer = self.journal_syncers.iter().find(|syncer| Arc::ptr_eq(syncer.dir(), &dir));
        syncer.expect("logs are in the broker's log directories")
    }

    /// The numbers of the unfinished syncs that appends in a log directory wait for: [`super::lanes::Lanes::oldest`] and [`JournalSyncer::awaited`].
    pub(super) fn oldest_syncs(&self, dir: &Path) -> [Option<u64>; 3] {
        let journal = self.journal_syncers.iter().find(|syncer| syncer.dir().path() == dir);
        let [commit, checkpoint] = journal.map_or([None; 2], |syncer| syncer.awaited());
        let work = self.dirs.iter().find(|work| work.dir.path() == dir);
        [work.and_then(|work| work.syncer.oldest()), commit, checkpoint]
    }

    /// A clock that does not jump.
    pub(super) fn now(&self) -> Ms {
        self.started.elapsed().as_millis() as Ms
    }

    pub(super) fn set_lag_ms_max(&self, ms: Ms) {
        self.lag_ms_max.store(ms, Ordering::Relaxed);
    }

    pub(super) fn lag_ms_max(&self) -> Ms {
        self.lag_ms_max.load(Ordering::Relaxed)
    }

    /// The epoch of this broker's registration, or -1 while it is not known.
    pub(super) fn own_epoch(&self) -> BrokerEpoch {
        self.brokers.load().get(self.node_id).map_or(-1, |broker| broker.epoch)
    }
}
