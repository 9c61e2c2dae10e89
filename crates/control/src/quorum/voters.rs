//! The set of voters changes while the quorum goes on (KIP-853): a controller is added, removed, or listens elsewhere.
//!
//! One change at a time, by the leader. A controller that is added gets the log before it gets a vote, so that a new voter
//! that is not there never holds up a commit; it is forgotten again if it does not catch up in time.
//!
//! A voter is added or removed by a single log entry, as in Kafka, so a request that times out leaves either the old voters or the new ones.
//! A leader that finds a joint configuration in the log, which older releases write, completes it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::{ChangeMembers, Precondition, RaftMetrics};
use thiserror::Error;
use tokio::sync::MutexGuard;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

use super::types::{Membership, Payload, RaftId, StoredMembership, TypeConfig, Voter};
use super::{Quorum, VoterPart};
use crate::env::Env;
use crate::types::{CollectBTree, NodeId};

/// How long to wait before the directories of voters are written down again after that failed.
const NAMING_PAUSE: Duration = Duration::from_secs(1);

/// Why the set of voters is not what was asked for.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum VoterChangeError {
    /// Another node leads, or none.
    #[error("this node does not lead the quorum")]
    NotLeader,
    /// Another change is under way, or the leader is too new to begin one.
    #[error("Request timed out waiting for leader to handle previous voter change request")]
    Busy,
    /// It took too long. It may still be done.
    #[error("Request timed out waiting for the voters to commit the change")]
    TimedOut,
    /// The new voter does not have the log in time, or cannot be reached as who it is said to be.
    #[error("Aborted add voter operation for {0} since it is lagging behind")]
    Lagging(NodeId),
    /// There is a voter with this id.
    #[error("The voter id {0} is already part of the set of voters {1}.")]
    Duplicate(NodeId, String),
    /// There is no voter with this id and directory.
    #[error("Cannot find voter {0} in the set of voters {1}")]
    NotFound(NodeId, String),
    /// The change cannot be.
    #[error("{0}")]
    Invalid(String),
}

/// What a controller is after a change of the voters.
#[derive(Clone, Copy, PartialEq, Eq)]
enum VoterRole {
    Voter,
    /// It still receives the log.
    Learner,
    Removed,
}

impl Quorum {
    /// Adds a controller to the voters.
    ///
    /// # Errors
    ///
    /// See [`VoterChangeError`]. The voters are as before except after [`VoterChangeError::TimedOut`].
    pub async fn add_voter(
        &self,
        id: NodeId,
        voter: Voter,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let (part, _one) = self.begin_change(deadline).await?;
        if part.is_voter(id) {
            return Err(VoterChangeError::Duplicate(id, part.voters_in_words()));
        }
        // A removed voter that is also a broker has no other source of metadata, so it must still receive the log if this fails.
        let is_broker_too = self.image().brokers().get(id).is_some();
        let learner = part.member(id).filter(|_| is_broker_too);
        let is_same_learner = learner.as_ref() == Some(&voter);
        if part.member(id).is_some_and(|known| known != voter) {
            // Left over from a leader that did not come to an end with it.
            part.change(ChangeMembers::RemoveNodes(BTreeSet::from([RaftId(id)])), deadline).await?;
        }
        part.change(ChangeMembers::AddNodes(BTreeMap::from([(RaftId(id), voter)])), deadline).await?;
        if let Err(error) = part.until_caught_up(id, deadline).await {
            if error != VoterChangeError::NotLeader
                && !is_same_learner
                && let Err(e) = part.undo_addition(RaftId(id), learner).await
            {
                tracing::warn!(
                    "Controller {id} was not added as a voter, and undoing the attempt failed: {e}"
                );
            }
            return Err(error);
        }
        part.set_vote(RaftId(id), VoterRole::Voter, deadline).await
    }

    /// Takes a controller out of the voters. Where it is the leader, another is elected then.
    ///
    /// # Errors
    ///
    /// See [`VoterChangeError`]. The last voter stays.
    pub async fn remove_voter(
        &self,
        id: NodeId,
        directory: Uuid,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let (part, _one) = self.begin_change(deadline).await?;
        part.must_be_voter(id, directory)?;
        // The broker beside it lives on the log that the controller is sent, and so goes on to.
        let is_broker_too = self.image().brokers().get(id).is_some();
        let role = if is_broker_too { VoterRole::Learner } else { VoterRole::Removed };
        part.set_vote(RaftId(id), role, deadline).await
    }

    /// Writes down where a voter listens now.
    ///
    /// # Errors
    ///
    /// See [`VoterChangeError`].
    pub async fn update_voter(
        &self,
        id: NodeId,
        voter: Voter,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let (part, _one) = self.begin_change(deadline).await?;
        part.must_be_voter(id, voter.directory)?;
        if part.member(id).as_ref() == Some(&voter) {
            return Ok(());
        }
        part.change(ChangeMembers::SetNodes(BTreeMap::from([(RaftId(id), voter)])), deadline).await
    }

    /// True if this node has a vote, with the directory that it has.
    pub fn has_vote(&self) -> bool {
        let (id, directory) = (self.config.node_id, self.config.directory_id);
        let Some(part) = self.voter().filter(|part| part.is_voter(id)) else { return false };
        part.member(id).is_some_and(|voter| voter.directory.is_nil() || voter.directory == directory)
    }

    /// The ids of the voters. Empty on an observer.
    pub(crate) fn voter_ids(&self) -> Vec<NodeId> {
        self.voter().map(|part| part.membership().voter_ids().map(|id| id.0).collect()).unwrap_or_default()
    }

    /// True if this node has the only vote: nobody else can be elected.
    pub fn is_only_voter(&self) -> bool {
        let Some(part) = self.voter() else { return false };
        part.membership().voter_ids().map(|voter| voter.0).eq([self.config.node_id])
    }

    /// The leader's part, and what keeps other changes of the voters away for as long as this one takes.
    ///
    /// A single-step change is safe only once the previous voter set and an entry of this leader's epoch are committed, so it waits for both.
    async fn begin_change(
        &self,
        deadline: Instant,
    ) -> Result<(&VoterPart, MutexGuard<'_, ()>), VoterChangeError> {
        let part = self.leads().map_err(|_| VoterChangeError::NotLeader)?;
        let one = part.changing.try_lock().map_err(|_| VoterChangeError::Busy)?;
        let committed = async {
            self.barrier().await.ok()?;
            let is_committed =
                |seen: &RaftMetrics<TypeConfig>| seen.last_applied >= *seen.membership_config.log_id();
            part.raft.wait(None).metrics(is_committed, "the previous voter set is committed").await.ok()
        };
        let committed = timeout_at(deadline, committed).await.map_err(|_| VoterChangeError::Busy)?;
        committed.map(|_| (part, one)).ok_or(VoterChangeError::NotLeader)
    }

    /// Completes a joint configuration whenever this node leads with one. It needs a majority of both voter sets, so it tolerates fewer
    /// failures than DescribeQuorum suggests.
    pub(super) fn spawn_joint_completion(&self, env: &Env) {
        let quorum = self.clone();
        env.tasks.spawn("metadata-quorum-joint-completion", async move {
            let Some(part) = quorum.voter() else { return };
            let mut leadership = quorum.leadership.clone();
            leadership.mark_changed();
            while leadership.changed().await.is_ok() {
                while leadership.borrow().is_me && part.membership().membership().get_joint_config().len() > 1
                {
                    let unchanged = ChangeMembers::AddVoterIds(BTreeSet::new());
                    // A removed voter stays a learner, because a broker in the same process may depend on the log.
                    if quorum.barrier().await.is_ok()
                        && part.raft.change_membership(unchanged, true).await.is_ok()
                    {
                        tracing::info!(
                            "Completed an interrupted voter change: the voters are {}",
                            part.voters_in_words()
                        );
                        break;
                    }
                    tokio::time::sleep(NAMING_PAUSE).await;
                }
            }
        });
    }

    /// Writes the directories of voters down in the set of voters as they become known. From then on a node that comes
    /// with another directory under the same id is not that voter.
    pub(super) fn spawn_naming(&self, env: &Env) {
        let quorum = self.clone();
        env.tasks.spawn("metadata-quorum-naming", async move {
            let Some(part) = quorum.voter() else { return };
            let mut leadership = quorum.leadership.clone();
            loop {
                tokio::select! {
                    biased;
                    () = part.links.learned.notified() => {}
                    changed = leadership.changed() => {
                        if changed.is_err() {
                            return;
                        }
                    }
                }
                let unnamed = part.unnamed();
                if unnamed.is_empty() || !leadership.borrow().is_me {
                    continue;
                }
                // The change of the set before this one must be committed, the first set included.
                if quorum.barrier().await.is_err() {
                    continue;
                }
                let change = ChangeMembers::SetNodes(unnamed);
                if let Err(e) = part.raft.change_membership(change, true).await {
                    tracing::debug!("Failed to record the directory ids of the voters: {e}");
                    // The next answer of any of them is another occasion; who comes first need not be the last.
                    tokio::time::sleep(NAMING_PAUSE).await;
                    part.links.learned.notify_one();
                }
            }
        });
    }
}

impl VoterPart {
    /// Who votes and who is sent the log, as the last entry says that names them.
    pub(super) fn membership(&self) -> Arc<StoredMembership> {
        Arc::clone(&self.raft.metrics().borrow_watched().membership_config)
    }

    /// Voters whose directory is known and not written down.
    fn unnamed(&self) -> BTreeMap<RaftId, Voter> {
        self.links.unnamed(self.membership().nodes())
    }

    /// What the set of voters says of a node, which need not have a vote.
    pub(super) fn member(&self, id: NodeId) -> Option<Voter> {
        self.membership().get_node(&RaftId(id)).cloned()
    }

    fn is_voter(&self, id: NodeId) -> bool {
        self.membership().voter_ids().any(|voter| voter.0 == id)
    }

    fn must_be_voter(&self, id: NodeId, directory: Uuid) -> Result<(), VoterChangeError> {
        let known = self.member(id).filter(|_| self.is_voter(id));
        if known.is_some_and(|voter| voter.directory == directory) {
            return Ok(());
        }
        Err(VoterChangeError::NotFound(id, self.voters_in_words()))
    }

    fn voters_in_words(&self) -> String {
        let ids: Vec<String> = self.membership().voter_ids().map(|id| id.0.to_string()).collect();
        format!("[{}]", ids.join(", "))
    }

    /// Has one change of the voters committed.
    async fn change(
        &self,
        change: ChangeMembers<RaftId, Voter>,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        VoterPart::until_committed(self.raft.change_membership(change, false), deadline).await
    }

    /// Stops replicating to a controller that did not catch up, and restores the learner that it replaced. The request's deadline has
    /// passed, so each step has its own.
    async fn undo_addition(&self, id: RaftId, replaced: Option<Voter>) -> Result<(), VoterChangeError> {
        let soon = || Instant::now() + NAMING_PAUSE;
        self.change(ChangeMembers::RemoveNodes(BTreeSet::from([id])), soon()).await?;
        let Some(learner) = replaced else { return Ok(()) };
        self.change(ChangeMembers::AddNodes(BTreeMap::from([(id, learner)])), soon()).await
    }

    /// Grants or revokes one controller's vote with a single log entry.
    async fn set_vote(&self, id: RaftId, role: VoterRole, deadline: Instant) -> Result<(), VoterChangeError> {
        let current = self.raft.with_raft_state(|state| Arc::clone(state.membership_state.effective())).await;
        let current = current.map_err(|_| VoterChangeError::NotLeader)?;
        if current.membership().get_joint_config().len() > 1 {
            return Err(VoterChangeError::Busy);
        }
        let others = current.voter_ids().filter(|voter| *voter != id);
        let voters: BTreeSet<RaftId> = others.chain((role == VoterRole::Voter).then_some(id)).collect_btree();
        if voters.is_empty() {
            return Err(VoterChangeError::Invalid("The last voter cannot be removed.".to_owned()));
        }
        let kept = current.nodes().filter(|(node, _)| **node != id || role != VoterRole::Removed);
        let nodes: BTreeMap<RaftId, Voter> = kept.map(|(node, voter)| (*node, voter.clone())).collect_btree();
        let next =
            Membership::new(vec![voters], nodes).map_err(|e| VoterChangeError::Invalid(e.to_string()))?;
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *current.log_id() };
        let change = self.raft.append_membership(next, Payload::Blank.into(), [unchanged]);
        VoterPart::until_committed(change, deadline).await
    }

    async fn until_committed<T>(
        change: impl Future<Output = Result<T, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>>,
        deadline: Instant,
    ) -> Result<(), VoterChangeError> {
        let Ok(changed) = timeout_at(deadline, change).await else {
            return Err(VoterChangeError::TimedOut);
        };
        let error = match changed {
            Ok(_) => return Ok(()),
            Err(
                RaftError::APIError(
                    ClientWriteError::ForwardToLeader(_) | ClientWriteError::LogEntryDiscarded(_),
                )
                | RaftError::Fatal(_),
            ) => return Err(VoterChangeError::NotLeader),
            Err(RaftError::APIError(ClientWriteError::PreconditionFailed(_))) => {
                return Err(VoterChangeError::Busy);
            }
            Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => error,
        };
        Err(match error {
            ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_) => {
                VoterChangeError::Busy
            }
            ChangeMembershipError::EmptyMembership(_) => {
                VoterChangeError::Invalid("The last voter cannot be removed.".to_owned())
            }
            error @ (ChangeMembershipError::LearnerNotFound(_)
            | ChangeMembershipError::UnsupportedMembershipTransition(_)
            | ChangeMembershipError::NodeMetadataChanged(_)
            | ChangeMembershipError::UnprovenReadWriteIntersection(_)
            | ChangeMembershipError::WriteVoterWithoutReceiveLogs(_)
            | ChangeMembershipError::UserDefined(_)) => VoterChangeError::Invalid(error.to_string()),
        })
    }

    /// Waits until a node has all that is in the log now.
    async fn until_caught_up(&self, id: NodeId, deadline: Instant) -> Result<(), VoterChangeError> {
        let mut metrics = self.raft.metrics();
        let goal = metrics.borrow_watched().last_log_index;
        loop {
            {
                let seen = metrics.borrow_watched();
                let Some(replication) = &seen.replication else { return Err(VoterChangeError::NotLeader) };
                let matched = replication.get(&RaftId(id)).copied().flatten().map(|last| last.index());
                if matched >= goal {
                    return Ok(());
                }
            }
            match timeout_at(deadline, metrics.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_stopped)) => return Err(VoterChangeError::NotLeader),
                Err(_elapsed) => return Err(VoterChangeError::Lagging(id)),
            }
        }
    }
}
