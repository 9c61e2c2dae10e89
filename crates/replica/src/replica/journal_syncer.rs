//! Commits the journal of one log directory for the partitions that wait for it, and runs its checkpoints.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use smallvec::SmallVec;
use tokio::time::{Instant, sleep};

use super::partition::Partition;
use crate::env::Tasks;
use crate::storage::dir::LogDir;
use crate::storage::{FRAMES_IN_FLIGHT_MAX, Round, SyncDone};
use crate::types::TopicPartition;

/// Faster commits do not overlap: they wait for the CPU more than for the disk.
const SLOW_COMMIT: Duration = Duration::from_micros(500);
/// A task completes a commit of more partitions, so that the next commit does not wait for their locks and wake-ups.
const COMPLETED_INLINE_MAX: usize = 2;

/// The partitions of a broker.
pub(super) trait PartitionTable: Send + Sync {
    fn find(&self, name: &TopicPartition) -> Option<Arc<Partition>>;
}

pub(super) struct JournalSyncer {
    tasks: Tasks,
    dir: Arc<LogDir>,
    replicas: Weak<dyn PartitionTable>,
    queue: Mutex<Queue>,
    is_checkpointing: AtomicBool,
    is_closing: AtomicBool,
}

#[derive(Default)]
struct Queue {
    /// Partitions own their syncers, so these references are weak.
    partitions: Vec<(Round, Weak<Partition>)>,
    /// How many threads are committing or about to.
    threads: usize,
    /// How many of them wait for the disk.
    in_flight: usize,
    /// The moving average of a commit's duration.
    commit_time: Duration,
    /// How many commits have ended.
    commits: u64,
    /// Counts the logs that checkpoints have written or synced.
    checkpointed: u64,
    /// Whether a log that the checkpoint is syncing needs its next sync.
    is_checkpoint_awaited: bool,
}

/// The logs that a checkpoint syncs, and how many of them it has passed.
struct Checkpoint {
    logs: Vec<TopicPartition>,
    synced: usize,
}

impl JournalSyncer {
    pub(super) fn new(
        tasks: Tasks,
        dir: Arc<LogDir>,
        replicas: Weak<dyn PartitionTable>,
    ) -> Arc<JournalSyncer> {
        Arc::new(JournalSyncer {
            tasks,
            dir,
            replicas,
            queue: Mutex::default(),
            is_checkpointing: false.into(),
            is_closing: false.into(),
        })
    }

    pub(super) fn dir(&self) -> &Arc<LogDir> {
        &self.dir
    }

    /// To be called after each journaled append. `waiting` gets [`Partition::journal_committed`] once its round has been committed.
    pub(super) fn request(self: &Arc<Self>, waiting: Option<(Round, &Arc<Partition>)>) {
        if waiting.is_none() && !self.dir.has_journal_backlog() {
            return;
        }
        let mut queue = self.queue.lock();
        queue.partitions.extend(waiting.map(|(round, partition)| (round, Arc::downgrade(partition))));
        if self.needs_thread(&queue) {
            queue.threads += 1;
            drop(queue);
            let syncer = Arc::clone(self);
            self.tasks.spawn("sync lane", async move {
                let tasks = syncer.tasks.clone();
                tasks.start_blocking(move || syncer.commit_until_idle()).await;
            });
        }
    }

    /// Appends that arrive during a commit share the next one. That begins early only if they are many and the disk is slow.
    fn needs_thread(&self, queue: &Queue) -> bool {
        let may_overlap = queue.threads == queue.in_flight
            && queue.threads < FRAMES_IN_FLIGHT_MAX
            && queue.commit_time >= SLOW_COMMIT
            && self.dir.has_journal_backlog();
        !queue.partitions.is_empty() && (queue.threads == 0 || may_overlap)
    }

    /// A log cannot begin its next sync until the checkpoint has finished with it.
    pub(super) fn checkpoint_is_awaited(&self) {
        self.queue.lock().is_checkpoint_awaited = true;
    }

    /// Numbers for the commit in progress, and for a checkpoint's sync if that holds up a log. Each stays the same while its sync hangs.
    pub(super) fn awaited(&self) -> [Option<u64>; 2] {
        let queue = self.queue.lock();
        [
            (queue.threads > 0).then_some(queue.commits),
            queue.is_checkpoint_awaited.then_some(queue.checkpointed),
        ]
    }

    fn commit_until_idle(self: &Arc<Self>) {
        while let Some(mut waiting) = self.begin_commit() {
            let started = Instant::now();
            // After an error each partition finds its log directory offline, or its records uncommitted and syncs them itself.
            let duration = self.dir.commit_journal().unwrap_or(false).then(|| started.elapsed());
            self.end_commit(duration, &mut waiting);
            if let (Some(duration), Some(partition)) =
                (duration, waiting.iter().find_map(|(_, it)| it.upgrade()))
            {
                partition.shared().stats.record_fsync(self.dir.path(), duration);
            }
            let count = waiting.len();
            if count > COMPLETED_INLINE_MAX {
                self.tasks.spawn("sync lane", async move { complete(waiting) });
            } else {
                complete(waiting);
            }
            self.checkpoint_if_due();
            if count > 1 {
                // The producers that were just acknowledged get to send again, and to share the next commit.
                self.tasks.yield_thread();
            }
        }
    }

    /// Returns the waiting partitions, or `None` if the calling thread is not needed any more.
    fn begin_commit(&self) -> Option<Vec<(Round, Weak<Partition>)>> {
        let mut queue = self.queue.lock();
        queue.threads -= 1;
        self.needs_thread(&queue).then(|| {
            queue.threads += 1;
            queue.in_flight += 1;
            let next = Vec::with_capacity(queue.partitions.len());
            std::mem::replace(&mut queue.partitions, next)
        })
    }

    /// Adds the partitions to `waiting` whose appends were in time for the commit, although their requests were not.
    fn end_commit(&self, duration: Option<Duration>, waiting: &mut Vec<(Round, Weak<Partition>)>) {
        let (mut queue, committed) = (self.queue.lock(), self.dir.committed_round());
        queue.in_flight -= 1;
        queue.commits += 1;
        queue.commit_time = (queue.commit_time * 7 + duration.unwrap_or(queue.commit_time)) / 8;
        waiting.extend(queue.partitions.extract_if(.., |(round, _)| *round <= committed));
    }

    pub(super) fn checkpoint_if_due(self: &Arc<Self>) {
        if self.dir.is_journal_checkpoint_due() && !self.is_checkpointing.swap(true, Ordering::AcqRel) {
            let syncer = Arc::clone(self);
            self.tasks.spawn("journal checkpoint", async move { _ = syncer.checkpoint().await });
        }
    }

    /// Ends a checkpoint early. A shutdown syncs the logs at once, and would otherwise wait while they are synced one by one.
    pub(super) fn begin_shutdown(&self) {
        self.is_closing.store(true, Ordering::Release);
    }

    fn is_closing(&self) -> bool {
        self.is_closing.load(Ordering::Acquire)
    }

    /// A failure takes the log directory offline and is logged there. On a full disk the next tick tries again.
    /// Returns `None` if the node is stopping, and no further checkpoint begins then.
    async fn checkpoint(self: &Arc<Self>) -> Option<()> {
        let mut begun = None;
        loop {
            let syncer = Arc::clone(self);
            match self.tasks.run_blocking(move || syncer.advance_checkpoint(begun)).await? {
                Some((checkpoint, pause)) => {
                    sleep(pause).await;
                    begun = Some(checkpoint);
                }
                None if self.is_closing() => return None,
                None => break,
            }
        }
        self.is_checkpointing.store(false, Ordering::Release);
        Some(())
    }

    /// Runs a checkpoint until it ends, or is ahead of its schedule and should pause. Blocks.
    fn advance_checkpoint(&self, begun: Option<Checkpoint>) -> Option<(Checkpoint, Duration)> {
        let replicas = self.replicas.upgrade().filter(|_| !self.is_closing())?;
        let mut checkpoint = match begun {
            Some(checkpoint) => checkpoint,
            None => Checkpoint { logs: self.dir.begin_journal_checkpoint().ok()?, synced: 0 },
        };
        let pause = self.sync_logs(&*replicas, &mut checkpoint);
        if pause.is_none() && !self.is_closing() {
            let _ = self.dir.end_journal_checkpoint();
        }
        pause.map(|pause| (checkpoint, pause))
    }

    /// Syncs the logs one by one, or the rest of them with one sync of the file system. Their small appends go on through the journal meanwhile.
    fn sync_logs(&self, replicas: &dyn PartitionTable, checkpoint: &mut Checkpoint) -> Option<Duration> {
        let Checkpoint { logs, synced } = checkpoint;
        let (mut shared, mut at_once, mut pause) = (Vec::new(), false, None);
        while let Some(name) = logs.get(*synced).filter(|_| pause.is_none() && !self.is_closing()) {
            at_once = at_once || self.dir.checkpoints_at_once(logs.len() - *synced);
            *synced += 1;
            let Some(partition) = replicas.find(name) else { continue };
            match partition.begin_checkpoint_sync(&self.dir) {
                Some(job) if at_once && job.has_only_records() => {
                    self.queue.lock().checkpointed += 1;
                    shared.push((partition, job));
                }
                Some(job) => {
                    self.end_sync(&partition, job.run());
                    pause = self.dir.checkpoint_pause(*synced, logs.len()).filter(|_| !at_once);
                }
                None => {}
            }
        }
        let bulk = self.dir.begin_bulk_sync(!shared.is_empty());
        for (partition, job) in shared {
            self.end_sync(&partition, job.finish(bulk));
        }
        self.queue.lock().is_checkpoint_awaited = false;
        pause
    }

    fn end_sync(&self, partition: &Arc<Partition>, done: SyncDone) {
        partition.end_sync(Some(done));
        self.queue.lock().checkpointed += 1;
    }
}

/// Reports a commit to its partitions, and then with one request to each of their leaders.
fn complete(waiting: Vec<(Round, Weak<Partition>)>) {
    let mut leaders = SmallVec::<_, 4>::new();
    for (round, partition) in waiting {
        let reports = partition.upgrade().and_then(|partition| partition.journal_committed(round));
        let unlisted = reports.filter(|reports| !leaders.iter().any(|it| Arc::ptr_eq(it, reports)));
        leaders.extend(unlisted);
    }
    leaders.iter().for_each(|reports| reports.flush());
}

#[cfg(test)]
#[path = "journal_syncer_test.rs"]
mod tests;
