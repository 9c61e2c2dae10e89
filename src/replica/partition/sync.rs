//! Having the log synced: what is appended while a sync runs is covered by the next one.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Partition, State};
use crate::config::topic::Durability;
use crate::storage::dir::LogDir;
use crate::storage::{Log, StorageError, SyncDone, SyncJob};

/// Where a partition stands with the syncer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncState {
    /// Nothing to sync.
    Idle,
    /// In the queue.
    Queued,
    /// A sync runs.
    Running,
    /// A sync runs, and something has been appended since it began.
    RunningAndDirty,
    /// A checkpoint of the journal syncs the log, and nothing waits for it.
    Checkpointing,
}

impl Partition {
    /// Syncs what is appended, and lets through what has waited for it. Blocks; the syncer calls it.
    pub(in crate::replica) fn sync(self: &Arc<Self>) {
        let job = self.begin_sync();
        self.end_sync(job.map(|job| self.run_timed(job)));
    }

    fn run_timed(&self, job: SyncJob) -> SyncDone {
        let started = tokio::time::Instant::now();
        let done = job.run();
        self.shared.stats.record_fsync(self.log_dir.load().path(), started.elapsed());
        done
    }

    pub(in crate::replica) fn begin_sync(&self) -> Option<SyncJob> {
        let mut state = self.state.lock();
        state.sync = SyncState::Running;
        state.log.as_mut().and_then(Log::sync_job)
    }

    /// Begins a sync for a checkpoint of the journal of `dir`, unless the lanes have one queued or running.
    /// [`Partition::end_sync`] has to follow a job.
    pub(in crate::replica) fn begin_checkpoint_sync(&self, dir: &Arc<LogDir>) -> Option<SyncJob> {
        let mut state = self.state.lock();
        if state.sync != SyncState::Idle {
            return None;
        }
        let job = state.log.as_mut().filter(|log| Arc::ptr_eq(log.log_dir(), dir))?.sync_job()?;
        state.sync = SyncState::Checkpointing;
        Some(job)
    }

    pub(in crate::replica) fn end_sync(self: &Arc<Self>, done: Option<SyncDone>) {
        let mut state = self.state.lock();
        let again = std::mem::replace(&mut state.sync, SyncState::Idle) == SyncState::RunningAndDirty;
        self.sync_ended.notify_all();
        let Some(log) = &mut state.log else { return };
        let outcome = done.map_or(Ok(()), |done| log.synced(done));
        self.after_sync(&mut state, outcome);
        self.unlock(state, again);
    }

    /// Lets through what has waited for a commit of the journal. Records that it did not cover are committed or synced next.
    pub(in crate::replica) fn journal_committed(self: &Arc<Self>) {
        let mut state = self.state.lock();
        state.awaits_commit = false;
        let Some(log) = &mut state.log else { return };
        let outcome = log.journal_committed();
        let again = outcome.is_ok() && log.awaits_journal();
        self.after_sync(&mut state, outcome);
        self.unlock(state, again);
    }

    fn after_sync(self: &Arc<Self>, state: &mut State, outcome: Result<(), StorageError>) {
        if let Err(error) = outcome {
            return self.went_offline(state, &error);
        }
        let synced = state.log().synced_end_offset();
        state.flushes.passed(synced, None);
        let rules = self.rules(&self.settings.load());
        if rules.durability == Durability::Fsync || state.is_alone() {
            self.advance(state, &rules);
        }
        if let Some(notices) = &state.sync_notices {
            notices.add(self);
        }
    }

    /// Has the log's own files synced, as soon as the syncer can.
    pub(in crate::replica) fn request_sync(self: &Arc<Self>) {
        let state = self.state.lock();
        if state.log.is_some() {
            self.unlock_and_sync_files(state);
        }
    }

    /// Ends a use of the state. With `sync`, the log is made durable as soon as possible: through the journal if that takes it.
    pub(in crate::replica) fn unlock(self: &Arc<Self>, mut state: MutexGuard<'_, State>, sync: bool) {
        if !sync {
            return;
        }
        let is_journaled = self.settings.load().durability == Durability::Fsync
            && state.is_dirty()
            && state.log().journal_tail();
        if !is_journaled {
            return self.unlock_and_sync_files(state);
        }
        let is_queued = std::mem::replace(&mut state.awaits_commit, true);
        drop(state);
        if !is_queued {
            self.shared.journal_syncer_of(self).request(self);
        }
    }

    fn unlock_and_sync_files(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.sync == SyncState::Checkpointing {
            self.shared.journal_syncer_of(self).checkpoint_is_awaited();
        }
        let ask = state.sync_wanted();
        drop(state);
        if ask {
            self.shared.request_sync(Arc::clone(self));
        }
    }
}

impl State {
    /// True while a sync runs.
    pub(super) fn is_syncing(&self) -> bool {
        !matches!(self.sync, SyncState::Idle | SyncState::Queued)
    }

    /// True if records are appended that are not synced yet.
    pub(in crate::replica) fn is_dirty(&self) -> bool {
        self.log.as_ref().is_some_and(|log| log.synced_end_offset() < log.log_end_offset())
    }

    /// True if what was just appended has to be synced, of itself: where only what is durable counts, and where the log's topic id
    /// is not durable. Such a log is set aside after a power loss, with all that is in it: that is not to last.
    pub(in crate::replica) fn is_to_be_synced(&mut self, durability: Durability) -> bool {
        (durability == Durability::Fsync || self.log().is_new()) && self.is_dirty()
    }

    /// True if a sync has to be asked for: none is queued, and none runs that could ask by itself.
    fn sync_wanted(&mut self) -> bool {
        let (next, ask) = match self.sync {
            SyncState::Idle => (SyncState::Queued, true),
            SyncState::Queued => (SyncState::Queued, false),
            SyncState::Running | SyncState::RunningAndDirty | SyncState::Checkpointing => {
                (SyncState::RunningAndDirty, false)
            }
        };
        self.sync = next;
        ask
    }
}
