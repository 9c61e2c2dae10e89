//! What all partitions of a broker share.

mod dir_work;

use std::path::Path;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use arc_swap::ArcSwap;
use tokio::sync::Semaphore;

use super::compaction::peers::Peers;
use super::decompression::DecompressionBudget;
use super::diagnosis::known::ConditionState;
use super::election::deferred_elections::TailRecoveries;
use super::election::handover_fetches::HandoverFetches;
use super::election::successions::Successions;
use super::following::leader_contacts::LeaderContacts;
use super::integrity::admission_queue::Admissions;
use super::journal_syncer::{JournalSyncer, PartitionTable};
use super::lanes::Lanes;
use super::leading::isr_changes::IsrChanges;
use super::leading::lease::Lease;
use super::leading::predecessors::Predecessors;
use super::leading::sync_latencies::SyncLatencies;
use super::log_dirs::assignment_queue::Assignments;
use super::partition::{Partition, Read, State};
use super::purgatory::UndecidedDeadline;
use super::stats::ReplicaStats;
use super::stream::follower_links::FollowerLinks;
use super::throttle::Throttles;
use super::tiering::{RemoteRead, Tiering};
use crate::env::{Env, Tasks};
use crate::metadata::Brokers;
use crate::metadata::racks::RackRules;
use crate::storage::dir::LogDir;
use crate::types::{BrokerEpoch, ErrorCode, LeaderEpoch, Ms, NodeId, Offset};

pub(super) use dir_work::{DirSet, DirWork};

/// Default of `replica.lag.time.max.ms`.
const LAG_MS_MAX: Ms = 30_000;

/// How many logs are synced at once. A network disk reaches its bandwidth only with many requests in flight.
const SYNC_LANES: usize = 64;

/// How many partitions are verified concurrently for waiting reads.
const VERIFIER_LANES: usize = 4;

/// What a partition needs from the features that are built on it. The partition's lock is held, unless a method says otherwise.
pub(super) trait PartitionHooks: Send + Sync {
    /// The partition has a new registration, and is about to take the role in it.
    fn on_registration(&self, partition: &Arc<Partition>, state: &mut State);

    /// This broker leads, and has applied a new registration or is checking its followers.
    fn on_leading(&self, partition: &Arc<Partition>, state: &mut State);

    /// Verifies the bytes that `read` is about to return. Blocks, and is called without the lock.
    fn verify(&self, partition: &Partition, read: &Read<'_>);

    /// A read has ended, and may have found corruption or a missing index. `unverified` is set if it stopped at unverified bytes.
    fn on_read(&self, partition: &Arc<Partition>, state: &mut State, unverified: Option<&Read<'_>>);

    /// Serves a read from remote storage, below `end`. It must not wait.
    fn read_remote(
        &self,
        partition: &Arc<Partition>,
        read: &Read<'_>,
        end: Offset,
        epoch: LeaderEpoch,
    ) -> Result<RemoteRead, ErrorCode>;
}

/// The partitions that wait for the disk of one log directory.
pub(super) struct DirQueues {
    pub(super) journal: Arc<JournalSyncer>,
    /// Syncs the files of logs.
    pub(super) syncs: Arc<Lanes<Partition>>,
    /// Rebuilds transaction indexes, one at a time because it reads whole segments.
    pub(super) txn_indexes: Arc<Lanes<Partition>>,
    /// Rebuilds offset and time indexes, also one at a time.
    pub(super) indexes: Arc<Lanes<Partition>>,
    /// Verifies batches for reads that cannot wait for the disk.
    pub(super) verifications: Arc<Lanes<Partition>>,
    /// Lets one partition at a time read its whole log for a reassignment.
    pub(super) reassignment_checks: Semaphore,
}

impl DirQueues {
    fn new(tasks: &Tasks, dir: &Arc<LogDir>, replicas: &Weak<dyn PartitionTable>) -> DirQueues {
        DirQueues {
            journal: JournalSyncer::new(tasks.clone(), Arc::clone(dir), Weak::clone(replicas)),
            syncs: Lanes::new(tasks.clone(), "sync lane", SYNC_LANES),
            txn_indexes: Lanes::new(tasks.clone(), "aborted transactions", 1),
            indexes: Lanes::new(tasks.clone(), "lost indexes", 1),
            verifications: Lanes::new(tasks.clone(), "verifier", VERIFIER_LANES),
            reassignment_checks: Semaphore::new(1),
        }
    }
}

pub(super) struct Shared {
    pub(super) node_id: NodeId,
    pub(super) dirs: Arc<DirSet>,
    /// One for each log directory, in the same order.
    pub(super) queues: Vec<DirQueues>,
    pub(super) hooks: &'static dyn PartitionHooks,
    /// Bounds the memory and the threads for decompressing large batches.
    pub(super) decompression: DecompressionBudget,
    /// Changes of in-sync sets, on their way to the controller.
    pub(super) isr_changes: Arc<IsrChanges>,
    /// Where replicas lie, on the way to the controller.
    pub(super) assignments: Arc<Assignments>,
    /// Who is registered, and whether it may lead.
    pub(super) brokers: ArcSwap<Brokers>,
    /// As of the last image, which may be newer than a partition's role.
    pub(super) racks: ArcSwap<RackRules>,
    /// `min.insync.racks` of this broker's file.
    pub(super) static_min_racks: AtomicUsize,
    /// For how long this broker may act as a leader.
    pub(super) lease: Lease,
    /// Who may lead on what this broker leads by now.
    pub(super) predecessors: Predecessors,
    /// How fast replicas may catch up.
    pub(super) throttles: Throttles,
    /// Partitions that compare log ends before they lead.
    pub(super) tail_recoveries: TailRecoveries,
    pub(super) successions: Successions,
    pub(super) handovers: Arc<HandoverFetches>,
    pub(super) undecided_deadline: Arc<UndecidedDeadline>,
    pub(super) sync_latencies: SyncLatencies,
    pub(super) follower_links: FollowerLinks,
    pub(super) leader_contacts: LeaderContacts,
    pub(super) conditions: ConditionState,
    pub(super) stats: ReplicaStats,
    pub(super) admissions: Admissions,
    pub(super) peers: Peers,
    pub(super) tiering: OnceLock<Arc<Tiering>>,
    pub(super) tasks: Tasks,
    /// Counts the changes of [`Partition::set_fetching_paused`].
    pub(super) fetch_pauses: AtomicU64,
    lag_ms_max: AtomicI64,
}

impl Shared {
    /// For the partitions of a broker with these log directories.
    pub(super) fn new(
        node_id: NodeId,
        env: &Env,
        dirs: &[Arc<LogDir>],
        replicas: &Weak<dyn PartitionTable>,
        hooks: &'static dyn PartitionHooks,
    ) -> Arc<Shared> {
        let tasks = &env.tasks;
        Arc::new(Shared {
            node_id,
            dirs: DirSet::new(tasks, dirs),
            queues: dirs.iter().map(|dir| DirQueues::new(tasks, dir, replicas)).collect(),
            hooks,
            decompression: DecompressionBudget::new(tasks.clone()),
            isr_changes: Arc::default(),
            assignments: Arc::default(),
            brokers: ArcSwap::from_pointee(Brokers::default()),
            racks: ArcSwap::default(),
            static_min_racks: AtomicUsize::new(1),
            lease: Lease::unlimited_on(Arc::clone(&env.clock)),
            predecessors: Predecessors::default(),
            throttles: Throttles::default(),
            successions: Successions::default(),
            handovers: Arc::default(),
            undecided_deadline: Arc::default(),
            sync_latencies: SyncLatencies::new(node_id),
            follower_links: FollowerLinks::default(),
            leader_contacts: LeaderContacts::default(),
            conditions: ConditionState::default(),
            tail_recoveries: TailRecoveries::default(),
            stats: ReplicaStats::new(dirs),
            admissions: Admissions::new(dirs),
            peers: Peers::default(),
            tiering: OnceLock::new(),
            tasks: tasks.clone(),
            fetch_pauses: AtomicU64::new(0),
            lag_ms_max: AtomicI64::new(LAG_MS_MAX),
        })
    }

    /// The numbers of the unfinished syncs that appends in a log directory wait for: [`super::lanes::Lanes::oldest`] and [`JournalSyncer::awaited`].
    pub(super) fn oldest_syncs(&self, dir: &Path) -> [Option<u64>; 3] {
        let Some(queues) = self.queues.iter().find(|it| it.journal.dir().path() == dir) else {
            return [None; 3];
        };
        let [commit, checkpoint] = queues.journal.awaited();
        [queues.syncs.oldest(), commit, checkpoint]
    }

    /// See [`JournalSyncer::begin_shutdown`].
    pub(super) fn end_checkpoints(&self) {
        self.queues.iter().for_each(|queues| queues.journal.begin_shutdown());
    }

    /// A clock that does not jump.
    pub(super) fn now(&self) -> Ms {
        self.dirs.now()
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
