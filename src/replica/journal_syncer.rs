//! Commits the journal of one log directory for the partitions that wait for it, and runs its checkpoints.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::manager::ReplicaManager;
use super::partition::Partition;
use crate::env::Tasks;
use crate::storage::SyncDone;
use crate::storage::dir::{LogDir, SYNCED_ONE_BY_ONE_MAX};

pub(super) struct JournalSyncer {
    tasks: Tasks,
    dir: Arc<LogDir>,
    replicas: Weak<ReplicaManager>,
    queue: Mutex<Queue>,
    is_checkpointing: AtomicBool,
}

#[derive(Default)]
struct Queue {
    /// Partitions own their syncers, so these references are weak.
    partitions: Vec<Weak<Partition>>,
    /// Whether a thread is committing or about to.
    is_running: bool,
    /// How many commits have begun.
    commits: u64,
    /// How many logs checkpoints have finished with.
    checkpointed: u64,
    /// Whether a log that the checkpoint is syncing needs its next sync.
    is_checkpoint_awaited: bool,
}

impl JournalSyncer {
    pub(super) fn new(tasks: Tasks, dir: Arc<LogDir>, replicas: Weak<ReplicaManager>) -> Arc<JournalSyncer> {
        Arc::new(JournalSyncer {
            tasks,
            dir,
            replicas,
            queue: Mutex::default(),
            is_checkpointing: false.into(),
        })
    }

    pub(super) fn dir(&self) -> &Arc<LogDir> {
        &self.dir
    }

    /// Commits the journal, then calls [`Partition::journal_committed`]. Requests that arrive during a commit share the next one.
    pub(super) fn request(self: &Arc<Self>, partition: &Arc<Partition>) {
        let mut queue = self.queue.lock();
        queue.partitions.push(Arc::downgrade(partition));
        if !std::mem::replace(&mut queue.is_running, true) {
            drop(queue);
            self.start("sync lane", JournalSyncer::commit_until_idle);
        }
    }

    /// A log cannot begin its next sync until the checkpoint has finished with it.
    pub(super) fn checkpoint_is_awaited(&self) {
        self.queue.lock().is_checkpoint_awaited = true;
    }

    /// Numbers for the commit in progress, and for a checkpoint's sync if that holds up a log. Each stays the same while its sync hangs.
    pub(super) fn awaited(&self) -> [Option<u64>; 2] {
        let queue = self.queue.lock();
        [queue.is_running.then_some(queue.commits), queue.is_checkpoint_awaited.then_some(queue.checkpointed)]
    }

    fn start(self: &Arc<Self>, name: &'static str, work: fn(&Arc<JournalSyncer>)) {
        let syncer = Arc::clone(self);
        self.tasks.spawn(name, async move {
            let tasks = syncer.tasks.clone();
            tasks.start_blocking(move || work(&syncer)).await;
        });
    }

    fn commit_until_idle(self: &Arc<Self>) {
        let mut waiting = Vec::new();
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.partitions.is_empty() {
                    queue.is_running = false;
                    return;
                }
                std::mem::swap(&mut queue.partitions, &mut waiting);
                queue.commits += 1;
            }
            let started = Instant::now();
            // After an error each partition finds its log directory offline, or its records uncommitted and syncs them itself.
            let has_synced = self.dir.commit_journal().unwrap_or(false);
            let mut duration = has_synced.then(|| started.elapsed());
            for partition in waiting.drain(..).filter_map(|partition| partition.upgrade()) {
                partition.journal_committed();
                if let Some(duration) = duration.take() {
                    partition.shared.stats.record_fsync(self.dir.path(), duration);
                }
            }
            self.checkpoint_if_due();
            // The producers that were just acknowledged get to send again, and to share the next commit.
            self.tasks.yield_thread();
        }
    }

    pub(super) fn checkpoint_if_due(self: &Arc<Self>) {
        if self.dir.is_journal_checkpoint_due() && !self.is_checkpointing.swap(true, Ordering::AcqRel) {
            self.start("journal checkpoint", JournalSyncer::checkpoint);
        }
    }

    /// A failure takes the log directory offline and is logged there. On a full disk the next tick tries again.
    fn checkpoint(self: &Arc<Self>) {
        if let (Some(replicas), Ok(logs)) = (self.replicas.upgrade(), self.dir.begin_journal_checkpoint()) {
            let partitions = logs.iter().filter_map(|tp| replicas.partition(&tp.topic, tp.partition).ok());
            self.sync_logs(partitions.collect());
            let _ = self.dir.end_journal_checkpoint();
        }
        self.is_checkpointing.store(false, Ordering::Release);
    }

    /// Syncs the logs, all with one sync of the file system if they are many. Their small appends go on through the journal meanwhile.
    fn sync_logs(&self, partitions: Vec<Arc<Partition>>) {
        let at_once = self.dir.are_many(partitions.len(), SYNCED_ONE_BY_ONE_MAX);
        let mut shared = Vec::new();
        for partition in partitions {
            match partition.begin_checkpoint_sync(&self.dir) {
                Some(job) if at_once && job.has_only_records() => shared.push((partition, job)),
                Some(job) => self.end_sync(&partition, job.run()),
                None => {}
            }
        }
        let bulk = self.dir.begin_bulk_sync(!shared.is_empty());
        for (partition, job) in shared {
            self.end_sync(&partition, job.finish(bulk));
        }
        self.queue.lock().is_checkpoint_awaited = false;
    }

    fn end_sync(&self, partition: &Arc<Partition>, done: SyncDone) {
        partition.end_sync(Some(done));
        self.queue.lock().checkpointed += 1;
    }
}

#[cfg(test)]
#[path = "journal_syncer_test.rs"]
mod tests;
