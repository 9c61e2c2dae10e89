//! Having the log synced: what is appended while a sync runs is covered by the next one.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Acks, Partition, State};
use crate::config::topic::Durability;
use crate::storage::dir::LogDir;
use crate::storage::{Log, Round, StorageError, SyncDone, SyncJob, WriteMode};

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
        state.schedule.begin_sync();
        state.log.as_mut().and_then(Log::sync_job)
    }

    /// Begins a sync for a checkpoint of the journal of `dir`, unless the lanes have one queued or running.
    /// [`Partition::end_sync`] has to follow a job.
    pub(in crate::replica) fn begin_checkpoint_sync(&self, dir: &Arc<LogDir>) -> Option<SyncJob> {
        let mut state = self.state.lock();
        if !state.schedule.is_idle() {
            return None;
        }
        let job = state.log.as_mut().filter(|log| Arc::ptr_eq(log.log_dir(), dir))?.sync_job()?;
        state.schedule.begin_checkpoint();
        Some(job)
    }

    pub(in crate::replica) fn end_sync(self: &Arc<Self>, done: Option<SyncDone>) {
        let mut state = self.state.lock();
        let again = state.schedule.end_sync();
        self.sync_ended.notify_all();
        let Some(log) = &mut state.log else { return };
        let outcome = done.map_or(Ok(()), |done| log.synced(done));
        self.after_sync(&mut state, outcome);
        self.unlock(state, again);
    }

    /// Lets through what has waited for a commit of the journal. Records that it did not cover are committed or synced next.
    pub(in crate::replica) fn journal_committed(self: &Arc<Self>, round: Round) {
        let mut state = self.state.lock();
        state.schedule.end_commit(round);
        let Some(log) = &mut state.log else { return };
        let outcome = log.journal_committed();
        let again = outcome.is_ok() && log.awaited_round().is_some();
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
        if let (synced_end, Some(notices)) = (state.synced_end(), &state.sync_notices) {
            notices.add((self.topic_id(), self.index()), synced_end);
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
        let Some(round) = state.log.as_ref().and_then(Log::awaited_round).filter(|_| is_journaled) else {
            return self.unlock_and_sync_files(state);
        };
        let is_new = state.schedule.request_commit(round);
        drop(state);
        self.shared.journal_syncer_of(self).request(is_new.then_some((round, self)));
    }

    fn unlock_and_sync_files(self: &Arc<Self>, mut state: MutexGuard<'_, State>) {
        if state.schedule.is_checkpointing() {
            self.shared.journal_syncer_of(self).checkpoint_is_awaited();
        }
        let ask = state.schedule.request_sync();
        drop(state);
        if ask {
            self.shared.request_sync(Arc::clone(self));
        }
    }
}

impl State {
    /// The log, set up for an append that is acknowledged as `acks` says. A follower's append counts as [`Acks::All`].
    pub(in crate::replica) fn log_to_append(&mut self, acks: Acks) -> &mut Log {
        // The log defers only while it is journaling, which a change to `replicated` durability ends under this lock.
        self.log().set_write_mode(if acks == Acks::All { WriteMode::Deferred } else { WriteMode::Immediate });
        self.log()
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
}
