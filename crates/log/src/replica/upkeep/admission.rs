//! What a replica checks before it fetches, and so before it can join the ISR and let a reassignment remove another copy.
//!
//! 1. Each of its segments ends where the next one begins. Every replica checks that after a start, whatever its role, and again when the
//!    partition changes while it is outside the ISR. A gap is repaired as [`super::damage`].
//! 2. The leader of a compacted log still has every tombstone and transaction marker from this replica's log end offset on. They are kept for
//!    all assigned replicas ([`super::removal`]), but this log may have been unassigned, truncated or restored from a copy since. If some are
//!    gone, the replica fetches the whole log again.
//! 3. Remote storage has the offsets below the first local segment of a tiered log, or the leader lacks them too.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::compaction_reports::{LOCK_ATTEMPTS, NoReport, Query, REQUEST_TIMEOUT};
use super::damage::may_be_fetched_again;
use super::tail_recovery::SLOT;
use crate::health::{Code, Conditions};
use crate::replica::following::assignment::Fetchers;
use crate::replica::manager::ReplicaManager;
use crate::replica::partition::{Partition, State};
use crate::storage::ChainCheck;
use crate::storage::dir::LogDir;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, LeaderEpoch, NodeId, Offset};

/// How many logs of one log directory are checked at once.
const CHECKS_PER_DIRECTORY: usize = 4;
/// The pause before a check or a request is repeated. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a tiered follower waits for `__remote_log_metadata`, unless a reassignment is about to remove another replica.
const COVERAGE_WAIT: Duration = Duration::from_secs(5);
/// Checks that take longer appear in the diagnosis.
const SLOW_AFTER: Duration = Duration::from_secs(2);

/// The checks of one replica.
#[derive(Default)]
pub(in crate::replica) struct Admission {
    is_checking: bool,
    was_checked: bool,
    /// The leader epoch in which the log is being compared with the leader's.
    asking_in: Option<LeaderEpoch>,
    /// The leader epoch in which that comparison has ended.
    cleared_in: Option<LeaderEpoch>,
    /// The fetcher has let the partition go, and has to be given it again.
    is_fetcher_waiting: bool,
}

impl Admission {
    /// True once the segments have been checked since the log was opened.
    pub(super) fn was_checked(&self) -> bool {
        self.was_checked
    }

    /// A log that was truncated for a repair may end below the leader's removals.
    pub(super) fn on_repair(&mut self) {
        (self.asking_in, self.cleared_in) = (None, None);
    }
}

/// The checks of all replicas of a broker.
pub(super) struct Admissions {
    replicas: Weak<ReplicaManager>,
    /// By log directory, so that a hung disk delays only its own logs.
    turns: BTreeMap<PathBuf, Semaphore>,
    /// The number of unfinished checks, and since when there have been any.
    running: Mutex<(usize, Instant)>,
}

impl Admissions {
    pub(super) fn new(dirs: &[Arc<LogDir>], replicas: &Weak<ReplicaManager>) -> Admissions {
        let turns = dirs.iter().map(|dir| (dir.path().to_owned(), Semaphore::new(CHECKS_PER_DIRECTORY)));
        Admissions {
            replicas: Weak::clone(replicas),
            turns: turns.collect_btree(),
            running: Mutex::new((0, Instant::now())),
        }
    }

    pub(super) fn add_to(&self, conditions: &mut Conditions) {
        let (count, since) = *self.running.lock();
        if count > 0 && since.elapsed() >= SLOW_AFTER {
            let detail = format!("it is still checking {} for missing segments", counted(count, "log"));
            conditions.add(Code::LimitedEvidence, &detail);
        }
    }
}

impl Partition {
    /// Starts the check of the segments if it is needed. To be called with each new registration.
    pub(in crate::replica) fn check_segments_if_due(self: &Arc<Self>, state: &mut State) {
        let is_in_isr = state.registration.as_ref().is_some_and(|it| it.isr.contains(&self.shared.node_id));
        if !state.upkeep.admission.was_checked || !is_in_isr {
            self.check_segments(state);
        }
    }

    /// Starts the check of the segments, unless it is running.
    pub(super) fn check_segments(self: &Arc<Self>, state: &mut State) {
        if state.upkeep.admission.is_checking {
            return;
        }
        if !state.has_segments_to_check() {
            state.upkeep.admission.was_checked = true;
            return;
        }
        state.upkeep.admission.is_checking = true;
        let mut running = self.shared.upkeep.admissions.running.lock();
        *running = (running.0 + 1, if running.0 == 0 { Instant::now() } else { running.1 });
        drop(running);
        self.shared.tasks.spawn("segment check", Arc::clone(self).run_check());
    }

    async fn run_check(self: Arc<Self>) {
        let (admissions, mut pause) = (&self.shared.upkeep.admissions, PAUSE_MIN);
        loop {
            let turns = admissions.turns.get(self.log_dir.load().path());
            // The semaphore is never closed.
            let turn = turns.expect("logs are in the broker's log directories").acquire().await;
            let partition = Arc::clone(&self);
            if self.shared.tasks.run_blocking(move || partition.try_check()).await != Some(false) {
                break;
            }
            drop(turn);
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
        admissions.running.lock().0 -= 1;
    }

    /// Returns false if the check has to be repeated. Blocks, and reads the segments without the lock.
    fn try_check(self: &Arc<Self>) -> bool {
        let check = self.lock().log.get().and_then(ChainCheck::of);
        let done = check.map(|check| check.run());
        let mut state = self.lock();
        assert!(state.upkeep.admission.is_checking, "a replica has one check at a time");
        match state.log_if_any().zip(done).map(|(log, done)| done.apply(log)) {
            Some(Ok(None)) => return false,
            Some(Ok(Some(removals))) => {
                state.note_removed_below(removals.below);
                state.upkeep.removal.is_pass_due |= removals.is_held && !state.upkeep.admission.was_checked;
            }
            Some(Err(fault)) if fault.is_transient() => return false,
            // A log that cannot be opened cannot lead either, so the controller has to elect another replica.
            Some(Err(fault)) if state.may_be_elected_over_others(self.shared.node_id) => {
                self.went_offline(&mut state, &fault);
            }
            // The log is gone, or is offline and has logged why.
            Some(Err(_)) | None => {}
        }
        (state.upkeep.admission.is_checking, state.upkeep.admission.was_checked) = (false, true);
        self.start_repair_if_corrupt(&mut state);
        let is_waiting = std::mem::take(&mut state.upkeep.admission.is_fetcher_waiting);
        drop(state);
        if is_waiting {
            self.resume_fetching();
        }
        true
    }

    /// False if a follower in `epoch` has to wait for a check. Its fetcher is then given the partition again when that has ended.
    pub(in crate::replica) fn admit_follower(
        self: &Arc<Self>,
        state: &mut State,
        epoch: LeaderEpoch,
    ) -> bool {
        // The leader may be adding a follower that has fetched to the ISR, so it is too late to truncate that one.
        if state.follower.is_validated_in(epoch) {
            return true;
        }
        let is_checking = state.upkeep.admission.is_checking && state.has_segments_to_check();
        let is_admitted = !is_checking && !self.compare_with_leader(state, epoch);
        state.upkeep.admission.is_fetcher_waiting = !is_admitted;
        is_admitted
    }

    /// Starts the comparison with the leader's log, if one is needed. Returns true until it has ended.
    fn compare_with_leader(self: &Arc<Self>, state: &mut State, epoch: LeaderEpoch) -> bool {
        let (Some(registration), Some(log)) = (&state.registration, state.log.get_mut()) else {
            return false;
        };
        let has_evicted = log.local_start_offset().is_ok_and(|start| start > log.log_start_offset());
        let is_compacted = (log.config().cleanup.compact || (log.may_be_compacted() && !has_evicted))
            && self.shared.upkeep.peers.transport.get().is_some();
        let admission = &mut state.upkeep.admission;
        if !(is_compacted || has_evicted)
            || registration.isr.contains(&self.shared.node_id)
            || admission.cleared_in == Some(epoch)
        {
            return false;
        }
        if admission.asking_in.replace(epoch) != Some(epoch) {
            let comparison = Arc::clone(self).run_comparison(registration.leader, epoch, is_compacted);
            self.shared.tasks.spawn("replica admission", comparison);
        }
        true
    }

    async fn run_comparison(self: Arc<Self>, leader: NodeId, epoch: LeaderEpoch, is_compacted: bool) {
        let (began, mut pause) = (Instant::now(), PAUSE_MIN);
        loop {
            let removed_below = match is_compacted {
                true => match self.ask_for_removals(leader, epoch).await {
                    Some(offset) => self.inherit_removals(offset).await.then_some(offset),
                    None => None,
                },
                false => Box::pin(self.is_coverage_known(leader, epoch)).await.then_some(0),
            };
            let mut attempts = LOCK_ATTEMPTS;
            let is_waiting = self.with_lock_soon(&mut attempts, |state| {
                // An outage of `__remote_log_metadata` must not keep every tiered partition under-replicated.
                let may_skip = !is_compacted
                    && began.elapsed() >= COVERAGE_WAIT
                    && state.registration.as_ref().is_some_and(|it| it.removing.is_empty());
                let is_done = self.end_comparison(state, epoch, removed_below.or(may_skip.then_some(0)));
                is_done.then(|| std::mem::take(&mut state.upkeep.admission.is_fetcher_waiting))
            });
            match is_waiting.await.flatten() {
                Some(true) => return self.resume_fetching(),
                Some(false) => return,
                None => sleep(pause).await,
            }
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// The offset below which the leader may lack tombstones or markers, if it responds.
    pub(super) async fn ask_for_removals(&self, leader: NodeId, epoch: LeaderEpoch) -> Option<Offset> {
        let query = Query { partition: (self.topic_id(), self.index()), awaited: 0 };
        match self.shared.upkeep.peers.ask(leader, &[query], REQUEST_TIMEOUT).await.pop()? {
            Ok(report) => Some(report.removed_below).filter(|_| report.leader_epoch >= epoch),
            // An older release does not record what it removes.
            Err(NoReport::Unsupported) => Some(0),
            Err(NoReport::Unreachable | NoReport::Unavailable) => None,
        }
    }

    /// Marks a log that is about to copy records below `offset` from a replica which has removed tombstones there. Returns false if that
    /// has failed.
    pub(super) async fn inherit_removals(self: &Arc<Self>, offset: Offset) -> bool {
        let partition = Arc::clone(self);
        let mark = move || {
            let mut state = partition.lock();
            let log = state.log_if_any().filter(|log| log.log_end_offset() < offset);
            let marked = log.map_or(Ok(()), |log| log.compactor().inherit_removals(offset));
            marked.inspect(|()| state.note_removed_below(offset)).is_ok()
        };
        offset == 0 || self.shared.tasks.run_blocking(mark).await == Some(true)
    }

    async fn is_coverage_known(self: &Arc<Self>, leader: NodeId, epoch: LeaderEpoch) -> bool {
        let Some(endpoint) = self.fetchers().map(|fetchers| fetchers.endpoint(leader, SLOT)) else {
            return true;
        };
        timeout(COVERAGE_WAIT, self.check_coverage_with((leader, epoch), &*endpoint)).await == Ok(true)
    }

    /// Takes the leader's response, if there was one. Returns false if the leader has to be asked again.
    fn end_comparison(&self, state: &mut State, epoch: LeaderEpoch, removed_below: Option<Offset>) -> bool {
        let is_current =
            state.followed_epoch() == Some(epoch) && state.upkeep.admission.asking_in == Some(epoch);
        let Some(log) = state.log.get().filter(|_| is_current) else { return true };
        let Some(removed_below) = removed_below else { return false };
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        if start < end && end < removed_below {
            tracing::warn!(
                "Fetching all of {} again: this replica ends at offset {end}, and the leader has removed tombstones or transaction markers \
                 below offset {removed_below}",
                self.name()
            );
            state.damage.found(start - 1);
        }
        state.note_removed_below(removed_below);
        (state.upkeep.admission.asking_in, state.upkeep.admission.cleared_in) = (None, Some(epoch));
        true
    }

    /// Must be called without the partition's lock.
    fn resume_fetching(&self) {
        if let Some(fetchers) = self.fetchers() {
            fetchers.resume((self.topic_id(), self.index()));
        }
    }

    fn fetchers(&self) -> Option<Arc<Fetchers>> {
        self.shared.upkeep.admissions.replicas.upgrade()?.fetchers.get().cloned()
    }
}

impl State {
    fn has_segments_to_check(&self) -> bool {
        self.log.get().is_some_and(ChainCheck::is_needed)
    }

    fn may_be_elected_over_others(&self, me: NodeId) -> bool {
        self.registration.as_ref().is_some_and(|it| it.replicas.len() > 1 && !may_be_fetched_again(it, me))
    }

    pub(super) fn note_removed_below(&mut self, offset: Offset) {
        self.upkeep.removal.removed_below = self.upkeep.removal.removed_below.max(offset);
    }

    /// True if a follower that truncates to `offset` has to fetch the whole log again. The truncated records may have replaced values
    /// below `offset`, and the leader may lack the markers that end the transactions which are open there. A log that was copied from
    /// a compacted one does not know how far that was, but only committed records are compacted.
    pub(in crate::replica) fn is_compacted_beyond(&self, offset: Offset) -> bool {
        self.log.get().is_some_and(|log| {
            let committed = if log.config().cleanup.compact { self.commit.high_watermark() } else { 0 };
            let compacted_to = log.compacted_to().max(self.upkeep.removal.removed_below).max(committed);
            log.log_start_offset() < offset && offset < compacted_to
        })
    }
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
