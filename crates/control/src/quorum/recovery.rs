//! Keeps a voter that may have lost part of its log from deciding elections.
//!
//! Raft assumes that a voter remembers every entry it has acknowledged, and openraft identifies a voter by its node id alone. A controller
//! that starts with an empty directory or a truncated log breaks that assumption under the same node id, and a first start looks exactly
//! like a lost disk. Such a controller could elect a candidate that lacks committed entries. While it replays the log it also passes through
//! historical voter sets, and could elect itself under one of them.
//!
//! So every vote and every candidacy must reach a *floor*, an entry at or beyond everything that is committed. A controller with an intact
//! log needs none beyond the commit point that leaders report. The others learn it in one of two ways, and abstain until they do:
//!
//! * A leader reports a commit point in its own epoch.
//! * Every other voter reports the end of its log. Each committed entry is in one of those logs, unless all copies are lost.
//!
//! The one exception is a new cluster: controllers that have never heard of a leader vote for a candidate whose log is empty too.

use std::io;
use std::time::Duration;

use futures_util::future::join_all;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::time::sleep;
use uuid::Uuid;

use super::log_store::{LogStore, is_before_leaders};
use super::types::{AppendRequest, LogId, RaftId, Vote, VoteRequest, term_of};
use super::voter_state::{LogStatus, VoterState};
use super::{Quorum, VoterPart};
use crate::env::Env;
use crate::types::NodeId;

/// The pause before a controller that has no floor asks the other voters for their log ends again.
const SURVEY_PAUSE: Duration = Duration::from_millis(200);

/// What this controller knows about the completeness of its log.
pub(super) struct Recovery {
    log: LogStore,
    knowledge: Mutex<Knowledge>,
    /// The content of `ottla-voter-state`. Held while the file is replaced.
    stored: tokio::sync::Mutex<VoterState>,
}

struct Knowledge {
    state: VoterState,
    /// The log is empty and nothing shows that the cluster already exists.
    may_found_cluster: bool,
    /// The highest log end among the other voters, once all of them have reported theirs.
    surveyed: Option<Option<LogId>>,
    /// The voters that did not respond to the latest survey.
    unreachable: Vec<NodeId>,
}

impl Recovery {
    /// Starts from the stored state and the log as it was opened.
    pub(super) fn new(log: LogStore, stored: VoterState) -> Recovery {
        let is_new = log.is_new();
        let has_lost_state = log.lost().is_vote_unknown || log.lost().missing_records.is_some();
        let last = log.with_log(|log| log.last_log_id());
        let status = match stored.log {
            LogStatus::Truncated => LogStatus::Truncated,
            _ if is_new => LogStatus::Empty,
            // A log that was still being replicated must not pass for the only voter's best copy.
            LogStatus::Requires(floor) if has_lost_state && last < Some(floor) => LogStatus::Empty,
            LogStatus::Complete | LogStatus::Requires(_) if has_lost_state => LogStatus::Truncated,
            intact => intact,
        };
        let knowledge = Knowledge {
            state: VoterState { log: status, ..stored },
            may_found_cluster: is_new && !has_lost_state && stored == VoterState::default(),
            surveyed: None,
            unreachable: Vec::new(),
        };
        Recovery { log, knowledge: Mutex::new(knowledge), stored: tokio::sync::Mutex::new(stored) }
    }

    /// True if this controller may vote for a candidate, itself included, whose log ends at `last`.
    pub(super) fn admits(&self, last: Option<LogId>) -> bool {
        let committed = self.log.committed();
        let known = self.knowledge.lock();
        let reaches_floor = match (known.state.log, known.surveyed) {
            (LogStatus::Complete, _) => true,
            (LogStatus::Requires(floor), _) => last >= Some(floor),
            (LogStatus::Empty | LogStatus::Truncated, Some(floor)) => last >= floor,
            (LogStatus::Empty | LogStatus::Truncated, None) => {
                known.may_found_cluster && is_before_leaders(last)
            }
        };
        reaches_floor && last >= committed
    }

    /// The only voter has no other copy to wait for, so a truncated log is the best there is.
    pub(super) fn accept_truncation(&self) {
        let mut known = self.knowledge.lock();
        if known.state.log == LogStatus::Truncated {
            known.surveyed = Some(None);
        }
    }

    /// Another controller has seen a later epoch than this log has, so the log is an old copy and waits for a leader.
    pub(super) fn distrust_log(&self) {
        let mut known = self.knowledge.lock();
        (known.state.log, known.may_found_cluster) = (LogStatus::Empty, false);
    }

    /// True if a committed voter set has named this controller with `directory`.
    pub(super) fn is_registered(&self, directory: Uuid) -> bool {
        self.knowledge.lock().state.registered == Some(directory)
    }

    /// Takes the floor from a leader's request, and stores it before the log grows: after a restart a partial log must not pass for a
    /// complete one.
    pub(super) async fn before_append(&self, request: &AppendRequest) -> io::Result<()> {
        let epoch = request.vote.leader_id.term;
        let is_first_leader = is_before_leaders(request.prev_log_id)
            && request.entries.iter().map(|entry| term_of(&entry.log_id)).find(|term| *term > 0)
                == Some(epoch);
        let status = {
            let mut known = self.knowledge.lock();
            known.may_found_cluster = false;
            if known.lacks_floor() {
                match request.leader_commit {
                    Some(commit) if term_of(&commit) == epoch => {
                        known.state.log = LogStatus::Requires(commit)
                    }
                    _ if is_first_leader => known.state.log = LogStatus::Complete,
                    _ => {}
                }
            }
            known.state.log
        };
        if status == LogStatus::Empty && request.entries.is_empty() { Ok(()) } else { self.store().await }
    }

    /// Writes the state to disk if it has changed.
    pub(super) async fn store(&self) -> io::Result<()> {
        let mut stored = self.stored.lock().await;
        let state = {
            let mut known = self.knowledge.lock();
            known.may_found_cluster = false;
            known.state
        };
        if *stored != state {
            self.log.store_voter_state(state).await?;
            *stored = state;
        }
        Ok(())
    }

    /// The voters that keep this controller from voting because they do not respond.
    pub(super) fn awaited_voters(&self) -> Vec<NodeId> {
        let known = self.knowledge.lock();
        if known.lacks_floor() && known.surveyed.is_none() { known.unreachable.clone() } else { Vec::new() }
    }
}

impl Knowledge {
    fn lacks_floor(&self) -> bool {
        matches!(self.state.log, LogStatus::Empty | LogStatus::Truncated)
    }
}

impl Quorum {
    /// Finds the floor where no leader reports one, then records that this controller's directory is registered.
    pub(super) fn spawn_recovery(&self, env: &Env) {
        let quorum = self.clone();
        env.tasks.spawn("metadata-quorum-recovery", async move {
            let Some(part) = quorum.voter() else { return };
            let recovery = &part.links.recovery;
            let mut leadership = quorum.leadership.clone();
            while recovery.knowledge.lock().lacks_floor() {
                tokio::select! {
                    biased;
                    leads = async { leadership.wait_for(|l| l.is_me).await.is_ok() } => {
                        if !leads {
                            return;
                        }
                        recovery.knowledge.lock().state.log = LogStatus::Complete;
                    }
                    () = async { sleep(SURVEY_PAUSE).await; part.survey_voters().await } => {}
                }
            }
            // A disk error stops the quorum through the log. Without the file the next start only recovers again.
            if recovery.store().await.is_ok() && part.until_registered().await {
                recovery.knowledge.lock().state.registered = Some(part.links.directory);
                drop(recovery.store().await);
            }
        });
    }
}

impl VoterPart {
    /// Asks every other voter for its log end and epoch.
    async fn survey_voters(&self) {
        let (me, membership, recovery) = (RaftId(self.links.me), self.membership(), &self.links.recovery);
        let others: Vec<RaftId> = membership.voter_ids().filter(|id| *id != me).collect();
        let is_voter = membership.voter_ids().any(|id| id == me);
        // Start-up reports this only for a voter that replicates to no other controller.
        let is_only_voter_with_learners =
            others.is_empty() && is_voter && membership.nodes().nth(1).is_some();
        if is_only_voter_with_learners && !*self.heard.borrow() && self.repeats.is_due("only voter") {
            tracing::warn!(
                "Not standing for election: the metadata log in {} names this controller as the only voter, but may have lost records. \
                 If there is no other voter, stop this one and run `ottla repair --sole-controller`",
                self.dir.display()
            );
        }
        if others.is_empty() || !is_voter || !recovery.knowledge.lock().lacks_floor() {
            return;
        }
        let ask = async |id: &RaftId| self.links.log_end_of(*id, membership.get_node(id)?).await;
        let reports = join_all(others.iter().map(ask)).await;
        let unreachable = others.iter().zip(&reports).filter(|(_, report)| report.is_none());
        recovery.knowledge.lock().unreachable = unreachable.map(|(id, _)| id.0).collect();
        let Some(reports) = reports.into_iter().collect::<Option<Vec<_>>>() else { return };
        let floor = reports.iter().filter_map(|(_, last)| *last).max();
        let epoch = reports.iter().map(|(epoch, _)| *epoch).max().unwrap_or(0);
        if !is_before_leaders(floor) && self.log.vote().is_none_or(|vote| vote.leader_id.term < epoch) {
            // This controller may have voted in that epoch and forgotten it. Voting for itself keeps it from voting twice.
            let last = self.log.with_log(|log| log.last_log_id());
            let voted = self.raft.vote(VoteRequest::new(Vote::new(epoch, me), last)).await;
            if !voted.is_ok_and(|response| response.vote_granted) {
                return;
            }
        }
        recovery.knowledge.lock().surveyed = Some(floor);
    }

    /// Waits until a committed set of several voters names this controller's directory. False if the quorum stops first.
    async fn until_registered(&self) -> bool {
        let me = RaftId(self.links.me);
        // These change only with the voter set or the leader, so a single node stays idle.
        let mut server = self.raft.server_metrics();
        let mut progress = self.raft.metrics();
        loop {
            let membership = server.borrow_watched().membership_config.clone();
            let is_named =
                membership.get_node(&me).is_some_and(|node| node.directory == self.links.directory);
            let changed = if !is_named || membership.voter_ids().nth(1).is_none() {
                server.changed().await
            } else if progress.borrow_watched().last_applied.as_ref() >= membership.log_id().as_ref() {
                return true;
            } else {
                progress.changed().await
            };
            if changed.is_err() {
                return false;
            }
        }
    }
}
