//! Having the log synced: what is appended while a sync runs is covered by the next one.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Partition, State};
use crate::config::topic::Durability;
use crate::storage::{Log, SyncDone, SyncJob};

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
        let duration = started.elapsed();
        if let Some(fsyncs) = self.shared.stats.fsyncs.get(self.log_dir.load().path()) {
            fsyncs.lock().record(duration);
        }
        done
    }

    pub(in crate::replica) fn begin_sync(&self) -> Option<SyncJob> {
        let mut state = self.state.lock();
        state.sync = SyncState::Running;
        state.log.as_mut().and_then(Log::sync_job)
    }

    pub(in crate::replica) fn end_sync(self: &Arc<Self>, done: Option<SyncDone>) {
        let mut state = self.state.lock();
        let again = state.sync == SyncState::RunningAndDirty;
        state.sync = if again { SyncState::Queued } else { SyncState::Idle };
        self.sync_ended.notify_all();
        let State { log: Some(log), .. } = &mut *state else { return };
        match done.map(|done| log.synced(done)) {
            None | Some(Ok(())) => {
                let synced = log.synced_end_offset();
                state.flushes.passed(synced, None);
                let rules = self.rules(&self.settings.load());
                if rules.durability == Durability::Fsync || state.is_alone() {
                    self.advance(&mut state, &rules);
                }
                if let Some(notices) = &state.sync_notices {
                    notices.add(self);
                }
            }
            Some(Err(e)) => self.went_offline(&mut state, &e),
        }
        if again {
            drop(state);
            self.shared.request_sync(Arc::clone(self));
        }
    }

    /// Has the log synced, as soon as the syncer can.
    pub(in crate::replica) fn request_sync(self: &Arc<Self>) {
        let state = self.state.lock();
        let sync = state.log.is_some();
        self.unlock(state, sync);
    }

    /// Ends a use of the state; with `sync`, the log is synced as soon as the syncer can, which takes the lock itself.
    pub(in crate::replica) fn unlock(self: &Arc<Self>, mut state: MutexGuard<'_, State>, sync: bool) {
        let ask = sync && state.sync_wanted();
        drop(state);
        if ask {
            self.shared.request_sync(Arc::clone(self));
        }
    }
}

impl State {
    /// True while a sync runs.
    pub(super) fn is_syncing(&self) -> bool {
        matches!(self.sync, SyncState::Running | SyncState::RunningAndDirty)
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
            SyncState::Running | SyncState::RunningAndDirty => (SyncState::RunningAndDirty, false),
        };
        self.sync = next;
        ask
    }
}
