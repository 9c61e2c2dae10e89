//! What a replica checks before it fetches, and so before it can join the ISR and let a reassignment remove another copy.
//!
//! 1. Each of its segments ends where the next one begins. Every replica checks that after a start, whatever its role, and again when the
//!    partition changes while it is outside the ISR. A gap is repaired as [`super::damage`].
//! 2. The leader of a compacted log still has every tombstone and transaction marker from this replica's log end offset on. They are kept for
//!    all assigned replicas ([`crate::replica::compaction::removal`]), but this log may have been unassigned, truncated or restored from a copy since. If some are
//!    gone, the replica fetches the whole log again.
//! 3. Remote storage has the offsets below the first local segment of a tiered log, or the leader lacks them too.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::damage::Repair;
use crate::replica::compaction::peers::{NoReport, Query, REQUEST_TIMEOUT};
use crate::replica::following::leader_endpoint::SIDE_SLOT;
use crate::replica::partition::{LOCK_ATTEMPTS, Partition, State, may_be_fetched_again};
use crate::replica::shared::Shared;
use crate::replica::tiering::Coverage;
use crate::storage::ChainCheck;
use crate::types::{Backoff, LeaderEpoch, Ms, NodeId, Offset};
use crate::wire::batch::Batch;

/// The pause before a check or a request is repeated. It doubles each time.
const PAUSE_MIN: Duration = Duration::from_millis(10);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// How long a tiered follower waits for `__remote_log_metadata`, unless a reassignment is about to remove another replica.
const COVERAGE_WAIT: Duration = Duration::from_secs(5);
/// A follower that lags for less than this does not query its leader, however low `delete.retention.ms` is.
const LAG_MS_MIN: Ms = 10_000;
/// How often a lagging follower tries to query an unreachable leader.
const LAG_QUERIES_MAX: usize = 10;

/// Runs the checks of one replica.
pub(in crate::replica) struct AdmissionCheck<'a> {
    partition: &'a Arc<Partition>,
    shared: &'a Shared,
}

impl<'a> AdmissionCheck<'a> {
    pub(in crate::replica) fn new(partition: &'a Arc<Partition>) -> Self {
        AdmissionCheck { partition, shared: partition.shared() }
    }

    /// Starts the check of the segments if it is needed. To be called with each new registration.
    pub(in crate::replica) fn check_segments_if_due(&self, state: &mut State) {
        let is_in_isr = state.registration().is_some_and(|it| it.isr.contains(&self.shared.node_id));
        if !state.admission_checks().was_checked() || !is_in_isr {
            self.check_segments(state);
        }
    }

    /// Starts the check of the segments, unless it is running.
    fn check_segments(&self, state: &mut State) {
        let needs_check = has_segments_to_check(state);
        if state.admission_checks_mut().begin_check(needs_check) {
            self.shared.admissions.begin_check();
            let partition = Arc::clone(self.partition);
            self.shared
                .tasks
                .spawn("segment check", async move { AdmissionCheck::new(&partition).run_check().await });
        }
    }

    async fn run_check(&self) {
        let (admissions, mut backoff) = (&self.shared.admissions, Backoff::new(PAUSE_MIN, PAUSE_MAX));
        loop {
            let turns = admissions.turns_in(&self.partition.log_dir());
            // The semaphore is never closed.
            let turn = turns.acquire().await;
            let partition = Arc::clone(self.partition);
            let check = move || AdmissionCheck::new(&partition).try_check();
            if self.shared.tasks.run_blocking(check).await != Some(false) {
                break;
            }
            drop(turn);
            sleep(backoff.next_exact()).await;
        }
        admissions.end_check();
    }

    /// Returns false if the check has to be repeated. Blocks, and reads the segments without the lock.
    fn try_check(&self) -> bool {
        let check = self.partition.lock().read_only_log().and_then(ChainCheck::of);
        let done = check.map(|check| check.run());
        let mut state = self.partition.lock();
        match state.log_if_any().zip(done).map(|(log, done)| done.apply(log)) {
            Some(Ok(None)) => return false,
            Some(Ok(Some(removals))) => {
                state.tombstone_removal_mut().note_removed_below(removals.below);
                let is_first = !state.admission_checks().was_checked();
                state.tombstone_removal_mut().request_pass_if(removals.is_held && is_first);
            }
            Some(Err(fault)) if fault.is_transient() => return false,
            // A log that cannot be opened cannot lead either, so the controller has to elect another replica.
            Some(Err(fault)) if may_be_elected_over_others(&state, self.shared.node_id) => {
                self.partition.went_offline(&mut state, &fault);
            }
            // The log is gone, or is offline and has logged why.
            Some(Err(_)) | None => {}
        }
        state.admission_checks_mut().end_check();
        Repair::new(self.partition).start_repair_if_corrupt(&mut state);
        let is_waiting = state.admission_checks_mut().set_fetcher_waiting(false);
        drop(state);
        if is_waiting {
            self.resume_fetching();
        }
        true
    }

    /// False if a follower in `epoch` has to wait for a check. Its fetcher is then given the partition again when that has ended.
    pub(in crate::replica) fn admit_follower(&self, state: &mut State, epoch: LeaderEpoch) -> bool {
        // The leader may be adding a follower that has fetched to the ISR, so it is too late to truncate that one.
        if state.is_validated_in(epoch) {
            return true;
        }
        let is_checking = state.admission_checks().is_checking() && has_segments_to_check(state);
        let is_admitted = !is_checking && !self.compare_with_leader(state, epoch);
        state.admission_checks_mut().set_fetcher_waiting(!is_admitted);
        is_admitted
    }

    /// Starts the comparison with the leader's log, if one is needed. Returns true until it has ended.
    fn compare_with_leader(&self, state: &mut State, epoch: LeaderEpoch) -> bool {
        let Some((leader, is_in_isr)) =
            state.registration().map(|it| (it.leader, it.isr.contains(&self.shared.node_id)))
        else {
            return false;
        };
        let Some(log) = state.log_if_any() else { return false };
        let has_evicted = log.local_start_offset().is_ok_and(|start| start > log.log_start_offset());
        let is_compacted = (log.config().cleanup.compact || (log.may_be_compacted() && !has_evicted))
            && self.shared.peers.transport.get().is_some();
        if !(is_compacted || has_evicted) || is_in_isr || state.admission_checks().is_cleared_in(epoch) {
            return false;
        }
        if state.admission_checks_mut().begin_comparison(epoch) {
            let partition = Arc::clone(self.partition);
            let comparison = async move {
                AdmissionCheck::new(&partition).run_comparison(leader, epoch, is_compacted).await
            };
            self.shared.tasks.spawn("replica admission", comparison);
        }
        true
    }

    async fn run_comparison(&self, leader: NodeId, epoch: LeaderEpoch, is_compacted: bool) {
        let (began, mut backoff) = (Instant::now(), Backoff::new(PAUSE_MIN, PAUSE_MAX));
        loop {
            let removed_below = match is_compacted {
                true => match self.ask_for_removals(leader, epoch).await {
                    Some(offset) => self.inherit_removals(offset).await.then_some(offset),
                    None => None,
                },
                false => Box::pin(self.is_coverage_known(leader, epoch)).await.then_some(0),
            };
            let mut attempts = LOCK_ATTEMPTS;
            let is_waiting = self.partition.state_lock().with_lock_soon(&mut attempts, |state| {
                // An outage of `__remote_log_metadata` must not keep every tiered partition under-replicated.
                let may_skip = !is_compacted
                    && began.elapsed() >= COVERAGE_WAIT
                    && state.registration().is_some_and(|it| it.removing.is_empty());
                let is_done = self.end_comparison(state, epoch, removed_below.or(may_skip.then_some(0)));
                is_done.then(|| state.admission_checks_mut().set_fetcher_waiting(false))
            });
            match is_waiting.await.flatten() {
                Some(true) => return self.resume_fetching(),
                Some(false) => return,
                None => sleep(backoff.next_exact()).await,
            }
        }
    }

    /// The offset below which the leader may lack tombstones or markers, if it responds.
    pub(in crate::replica) async fn ask_for_removals(
        &self,
        leader: NodeId,
        epoch: LeaderEpoch,
    ) -> Option<Offset> {
        let query = Query { partition: self.partition.key(), awaited: 0 };
        let report = self.shared.peers.ask(leader, &[query], REQUEST_TIMEOUT).await.pop()?;
        match report {
            Ok(report) => (report.leader_epoch >= epoch).then_some(report.removed_below),
            // An older release does not record what it removes.
            Err(NoReport::Unsupported) => {
                let mut attempts = LOCK_ATTEMPTS;
                let note = |state: &mut State| state.admission_checks_mut().note_unreported(epoch);
                self.partition.state_lock().with_lock_soon(&mut attempts, note).await;
                Some(0)
            }
            Err(NoReport::Unreachable | NoReport::Unavailable) => None,
        }
    }

    /// Marks a log that is about to copy records below `offset` from a replica which has removed tombstones there. Returns false if that
    /// has failed.
    pub(in crate::replica) async fn inherit_removals(&self, offset: Offset) -> bool {
        let partition = Arc::clone(self.partition);
        let mark = move || {
            let mut state = partition.lock();
            let log = state.log_if_any().filter(|log| log.log_end_offset() < offset);
            let marked = log.map_or(Ok(()), |log| log.compactor().inherit_removals(offset));
            marked.inspect(|()| state.tombstone_removal_mut().note_removed_below(offset)).is_ok()
        };
        offset == 0 || self.shared.tasks.run_blocking(mark).await == Some(true)
    }

    async fn is_coverage_known(&self, leader: NodeId, epoch: LeaderEpoch) -> bool {
        let Some(endpoint) =
            self.shared.admissions.fetchers().map(|fetchers| fetchers.endpoint(leader, SIDE_SLOT))
        else {
            return true;
        };
        timeout(COVERAGE_WAIT, Coverage::new(self.partition).check_coverage_with((leader, epoch), &*endpoint))
            .await
            == Ok(true)
    }

    /// Takes the leader's response, if there was one. Returns false if the leader has to be asked again.
    fn end_comparison(&self, state: &mut State, epoch: LeaderEpoch, removed_below: Option<Offset>) -> bool {
        let is_current =
            state.followed_epoch() == Some(epoch) && state.admission_checks().is_comparing_in(epoch);
        let Some(log) = state.read_only_log().filter(|_| is_current) else { return true };
        let Some(removed_below) = removed_below else { return false };
        let (start, end) = (log.log_start_offset(), log.log_end_offset());
        if start < end && end < removed_below {
            tracing::warn!(
                "Fetching all of {} again: this replica ends at offset {end}, and the leader has removed tombstones or transaction markers \
                 below offset {removed_below}",
                self.partition.name()
            );
            state.mark_corrupt_from(start - 1);
        }
        state.tombstone_removal_mut().note_removed_below(removed_below);
        state.admission_checks_mut().end_comparison(epoch);
        true
    }

    /// Must be called without the partition's lock.
    fn resume_fetching(&self) {
        if let Some(fetchers) = self.shared.admissions.fetchers() {
            fetchers.resume(self.partition.key());
        }
    }
}

/// Warns if a follower has lagged for `delete.retention.ms` behind a leader that removes tombstones by time alone, whether it has stopped
/// fetching or not. To be called before the fetched `records` are appended.
pub(in crate::replica) fn warn_of_missed_removals(
    partition: &Arc<Partition>,
    state: &mut State,
    epoch: LeaderEpoch,
    records: &[u8],
    leader_high_watermark: Offset,
    now: Ms,
) {
    let is_unreported = state.admission_checks_mut().take_unreported(epoch);
    let Some(log) = state.read_only_log() else { return };
    let (end, retention_ms) = (log.log_end_offset(), log.config().compaction.delete_retention_ms);
    let is_behind = end < leader_high_watermark && log.config().cleanup.compact;
    if !(is_unreported || is_behind) || log.log_start_offset() >= end {
        return;
    }
    let Ok(first) = Batch::first_of(records) else { return };
    let is_expired = |at: Ms| now.saturating_sub(at) > retention_ms;
    // The log of an idle partition is old too, but its next batch is recent and follows without a gap.
    let has_lagged = first.header().base_offset() > end || is_expired(first.header().max_timestamp());
    let since = log.last_append_time().filter(|_| has_lagged).unwrap_or(now);
    let since = state.admission_checks_mut().note_lag(since);
    let is_due = is_expired(since) && (is_unreported || now.saturating_sub(since) > LAG_MS_MIN);
    if !is_due || !state.admission_checks_mut().begin_lag_check(epoch) {
        return;
    }
    if is_unreported {
        log_missed_removals(partition, end, retention_ms);
    } else if let Some(leader) = state.registration().map(|it| it.leader) {
        let check = warn_if_leader_is_old(Arc::clone(partition), leader, end, retention_ms);
        partition.shared().tasks.spawn("replica lag check", check);
    }
}

/// A follower that began to fetch in the ISR has never queried its leader, so it does not know the leader's release.
async fn warn_if_leader_is_old(partition: Arc<Partition>, leader: NodeId, end: Offset, retention_ms: Ms) {
    let queries = [Query { partition: partition.key(), awaited: 0 }];
    for _ in 0..LAG_QUERIES_MAX {
        let report = partition.shared().peers.ask(leader, &queries, REQUEST_TIMEOUT).await.pop();
        match report.and_then(Result::err) {
            Some(NoReport::Unsupported) => return log_missed_removals(&partition, end, retention_ms),
            Some(NoReport::Unreachable) => sleep(PAUSE_MAX).await,
            Some(NoReport::Unavailable) | None => return,
        }
    }
}

fn log_missed_removals(partition: &Partition, end: Offset, retention_ms: Ms) {
    tracing::warn!(
        "The replica of {} may miss tombstones and transaction markers from offset {end} on: it has lagged for longer than \
         delete.retention.ms ({retention_ms}), and its leader runs an earlier release. To fetch the whole log again, reassign the \
         replica away from this broker and back",
        partition.name()
    );
}

fn has_segments_to_check(state: &State) -> bool {
    state.read_only_log().is_some_and(ChainCheck::is_needed)
}

fn may_be_elected_over_others(state: &State, me: NodeId) -> bool {
    state.registration().is_some_and(|it| it.replicas.len() > 1 && !may_be_fetched_again(it, me))
}

#[cfg(test)]
#[path = "admission_test.rs"]
mod tests;
