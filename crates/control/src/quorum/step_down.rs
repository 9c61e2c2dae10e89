//! A leader hands over when it cannot apply or write its log, or is no longer a voter.
//!
//! openraft notices no stall, because heartbeats need no disk and no state machine, and it lets a leader without a vote continue for as long as
//! that node receives the log. The leader checks its state at every tick, so it does not matter which event caused the condition.
//!
//! openraft's own transfer cannot be cancelled: if nobody takes over, the leader accepts no write again. This task sends the request itself and
//! holds proposals back only for the attempt, so a leader without a fit successor continues.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::{Instant as _, RaftMetrics, ServerState};
use tokio::time::{Instant, sleep, timeout};

use super::backlog::Backlog;
use super::start::is_leader;
use super::types::{RaftId, TransferRequest, TypeConfig};
use super::{Quorum, SUCCESSORS_MAX, VoterPart};
use crate::env::Env;

const TICK: Duration = Duration::from_millis(250);
/// The pause after an attempt in which nobody took over.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    WriteStalled,
    ApplyStalled,
    NoLongerVoter,
    RackIsSilent,
}

impl Quorum {
    pub(super) fn spawn_step_down(&self, env: &Env) {
        let quorum = self.clone();
        env.tasks.spawn("metadata-quorum-step-down", async move {
            let Some(part) = quorum.voter() else { return };
            let mut server = part.raft.server_metrics();
            let mut running_since = Instant::now();
            loop {
                let has_successors = {
                    let seen = server.borrow_watched();
                    seen.state == ServerState::Leader
                        && seen.membership_config.voter_ids().any(|id| id != seen.id)
                };
                if !has_successors {
                    if server.changed().await.is_err() {
                        return;
                    }
                    running_since = Instant::now();
                    continue;
                }
                let (slept_at, logged) =
                    (Instant::now(), part.raft.metrics().borrow_watched().last_log_index);
                sleep(TICK).await;
                if slept_at.elapsed() > 3 * TICK {
                    // The whole process was stopped or starved of CPU time, so its work could make no progress either.
                    running_since = Instant::now();
                }
                if let Some(reason) = part.reason_to_step_down(running_since.elapsed()) {
                    quorum.step_down(part, reason, logged).await;
                    sleep(RETRY_PAUSE).await;
                }
            }
        });
    }

    /// Hands over to the reachable voter with the longest round trip, which is the one that is least likely to be in the same site.
    pub(crate) async fn hand_over_to_farthest(&self) {
        if let Some(part) = self.voter().filter(|part| !*part.is_handing_over.borrow()) {
            self.step_down(part, Reason::RackIsSilent, None).await;
        }
    }

    /// `logged` is the last index that the log had a tick ago.
    async fn step_down(&self, part: &VoterPart, reason: Reason, logged: Option<u64>) {
        let metrics = part.raft.metrics().borrow_watched().clone();
        if !is_leader(&metrics) {
            return;
        }
        let mut successors = part.successors();
        successors.retain(|id| part.is_caught_up(&metrics, *id, logged));
        // A controller that is removed or cannot write casts no vote, so the others must be a majority without it.
        if matches!(reason, Reason::WriteStalled | Reason::NoLongerVoter)
            && 2 * successors.len() <= metrics.membership_config.voter_ids().count()
        {
            successors.clear();
        }
        if reason == Reason::RackIsSilent {
            successors.sort_by_key(|id| std::cmp::Reverse(part.links.latency.typical(id.0)));
        }
        let why = part.describe_reason(reason);
        for next in successors.into_iter().take(SUCCESSORS_MAX) {
            part.is_handing_over.send_replace(true);
            let is_replaced = self.transfer(part, &metrics, next).await;
            part.is_handing_over.send_replace(false);
            if is_replaced {
                let line = format!("Resigned as the quorum leader in favour of controller {next}: {why}");
                match reason {
                    Reason::NoLongerVoter | Reason::RackIsSilent => tracing::info!("{line}"),
                    Reason::WriteStalled | Reason::ApplyStalled => tracing::warn!("{line}"),
                }
                return;
            }
        }
        if part.repeats.is_due("no successor") {
            tracing::warn!("No other controller can take over the quorum leadership, although {why}");
        }
    }

    /// Asks `next` to stand for election. True once this controller no longer leads.
    async fn transfer(&self, part: &VoterPart, metrics: &RaftMetrics<TypeConfig>, next: RaftId) -> bool {
        let Some(voter) = metrics.membership_config.get_node(&next) else { return false };
        let request = TransferRequest::new(metrics.vote, next, part.log.with_log(|log| log.last_log_id()));
        let mut leadership = self.leadership.clone();
        if part.links.request_transfer(voter, request).await {
            drop(timeout(2 * part.leader_lease, leadership.wait_for(|l| !l.is_me)).await);
        }
        !leadership.borrow().is_me
    }
}

impl VoterPart {
    /// `running` is for how long this process has led without a pause.
    fn reason_to_step_down(&self, running: Duration) -> Option<Reason> {
        let is_stalled = |work: &Backlog| work.age().min(running) >= work.limit().max(2 * self.leader_lease);
        if is_stalled(self.log.backlog()) {
            Some(Reason::WriteStalled)
        } else if is_stalled(&self.unapplied) {
            Some(Reason::ApplyStalled)
        } else {
            // The leader must first commit its own removal.
            let server = self.raft.server_metrics();
            let seen = server.borrow_watched();
            let mut voters =
                seen.membership_config.voter_ids().chain(seen.committed_membership_config.voter_ids());
            voters.all(|id| id != seen.id).then_some(Reason::NoLongerVoter)
        }
    }

    fn describe_reason(&self, reason: Reason) -> String {
        match reason {
            Reason::WriteStalled => format!(
                "a write to {} has not completed for {} ms. Check that disk",
                self.dir.display(),
                self.log.backlog().age().as_millis()
            ),
            Reason::ApplyStalled => format!(
                "this controller has not applied committed metadata for {} ms",
                self.unapplied.age().as_millis()
            ),
            Reason::RackIsSilent => "this controller does not reach one of the racks".to_owned(),
            Reason::NoLongerVoter => "this controller was removed from the voters".to_owned(),
        }
    }

    /// True if the voter has synced the log up to `index` and has responded within a lease.
    fn is_caught_up(&self, metrics: &RaftMetrics<TypeConfig>, id: RaftId, index: Option<u64>) -> bool {
        let matched = metrics.replication.as_ref().and_then(|all| *all.get(&id)?);
        let responded = metrics.heartbeat.as_ref().and_then(|all| all.get(&id)?.as_ref());
        matched.map(|last| last.index()) >= index
            && responded.is_some_and(|at| at.elapsed() <= self.leader_lease)
    }

    /// True if this controller would soon have to step down again. Half the limit keeps the leadership from moving while all controllers
    /// work on the same large change.
    pub(super) fn is_too_slow_to_lead(&self) -> bool {
        [self.log.backlog(), &self.unapplied].iter().any(|work| work.age() >= work.limit() / 2)
    }
}
