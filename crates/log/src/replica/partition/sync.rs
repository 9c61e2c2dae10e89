//! Queues the syncs and journal commits that the log requests, and completes the requests that waited for them.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Partition, State};
use crate::config::topic::Durability;
use crate::replica::state::{SyncOutcome, SyncRequest};
use crate::storage::dir::LogDir;
use crate::storage::{Round, SyncDone, SyncJob};
use crate::types::{ErrorCode, LeaderEpoch, Offset};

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
        self.serving_reads(&mut self.lock(), |state| state.log.begin_sync())
    }

    /// Begins a sync for a checkpoint of the journal of `dir`, unless the lanes have one queued or running.
    /// [`Partition::end_sync`] has to follow a job.
    pub(in crate::replica) fn begin_checkpoint_sync(&self, dir: &Arc<LogDir>) -> Option<SyncJob> {
        self.serving_reads(&mut self.lock(), |state| state.log.begin_checkpoint_sync(dir))
    }

    pub(in crate::replica) fn end_sync(self: &Arc<Self>, done: Option<SyncDone>) {
        let mut state = self.lock();
        let outcome = self.serving_reads(&mut state, |state| state.log.end_sync(done));
        self.sync_ended.notify_all();
        self.after_sync(state, outcome);
    }

    /// Lets through what has waited for a commit of the journal. Records that it did not cover are committed or synced next.
    pub(in crate::replica) fn journal_committed(self: &Arc<Self>, round: Round) {
        let Some(mut state) = self.lock_unless_stalled_by_move() else {
            return self.when_responsive(move |partition| partition.journal_committed(round));
        };
        let outcome = state.log.end_commit(round);
        self.after_sync(state, outcome);
    }

    fn after_sync(self: &Arc<Self>, mut state: MutexGuard<'_, State>, outcome: Option<SyncOutcome>) {
        let Some(SyncOutcome { result, again }) = outcome else { return };
        match result {
            Ok(()) => self.report_synced(&mut state),
            // The tail keeps the records, and a later sync writes them. A producer's retry is recognised as a duplicate.
            Err(error) if error.is_full() && !state.log().is_offline() => {
                state.commit.fail_all(ErrorCode::KafkaStorageError);
            }
            Err(error) => self.went_offline(&mut state, &error),
        }
        self.unlock(state, again);
    }

    fn report_synced(&self, state: &mut State) {
        let synced = state.log().synced_end_offset();
        let end = state.log().log_end_offset();
        assert!(synced <= end, "{} is synced up to offset {synced}, beyond its end {end}", self.name());
        state.commit.on_sync(synced);
        let rules = self.rules(&self.settings.load());
        if rules.durability == Durability::Fsync || state.is_alone() {
            self.advance(state, &rules);
        }
        if let Some(notices) = state.follower.notices() {
            notices.add((self.topic_id(), self.index()), state.synced_end());
        }
    }

    /// Has the log's own files synced, as soon as the syncer can.
    pub(in crate::replica) fn request_sync(self: &Arc<Self>) {
        let mut state = self.lock();
        if state.log.get().is_some() {
            let request = state.log.request_file_sync();
            self.unlock_and_queue(state, request);
        }
    }

    /// Ends a use of the state. With `sync`, the log is made durable as soon as possible: through the journal if that takes it.
    pub(in crate::replica) fn unlock(self: &Arc<Self>, mut state: MutexGuard<'_, State>, sync: bool) {
        if sync {
            let request = state.log.request_durability(self.settings.load().durability);
            self.unlock_and_queue(state, request);
        }
    }

    fn unlock_and_queue(self: &Arc<Self>, state: MutexGuard<'_, State>, request: SyncRequest) {
        match request {
            SyncRequest::Commit(round) => {
                drop(state);
                self.shared.journal_syncer_of(self).request(round.map(|round| (round, self)));
            }
            SyncRequest::Files => {
                drop(state);
                self.shared.request_sync(Arc::clone(self));
            }
            // The lock stays held, so the checkpoint cannot end first.
            SyncRequest::AfterCheckpoint => self.shared.journal_syncer_of(self).checkpoint_is_awaited(),
            SyncRequest::Pending => {}
        }
    }
}

impl State {
    /// The leader epoch and the synced end offset for a notice. `None` if this broker does not follow, or may still have to truncate: a
    /// notice about the truncated records could reach the leader after it has sent their replacements, and would count for those.
    pub(in crate::replica) fn synced_end(&self) -> Option<(LeaderEpoch, Offset)> {
        let epoch = self.followed_epoch().filter(|&epoch| self.follower.is_validated_in(epoch))?;
        Some((epoch, self.log.get()?.synced_end_offset()))
    }
}
