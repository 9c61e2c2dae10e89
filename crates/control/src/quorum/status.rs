//! This node's view of the quorum, for metrics and health checks.

use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver as _;

use super::{Part, Quorum};
use crate::client::CallTotals;
use crate::types::{LeaderEpoch, NodeId, Offset};

pub struct QuorumStatus {
    /// Kafka's name of the Raft state.
    pub state: &'static str,
    /// `None` if no leader is known, or the known one has stopped responding.
    pub leader: Option<NodeId>,
    pub epoch: LeaderEpoch,
    pub vote: Option<NodeId>,
    pub high_watermark: Offset,
    pub log_end_offset: Offset,
    /// On a follower, the time since the last request from the leader.
    pub silence: Duration,
    pub records_per_second: f64,
    pub calls: Arc<CallTotals>,
}

impl Quorum {
    #[doc(hidden)]
    pub fn status(&self) -> QuorumStatus {
        let leadership = self.leadership.borrow().clone();
        let high_watermark = self.image().offset() + 1;
        let observer = |calls| QuorumStatus {
            state: "observer",
            leader: leadership.leader,
            epoch: leadership.epoch,
            vote: None,
            high_watermark,
            log_end_offset: high_watermark,
            silence: Duration::ZERO,
            records_per_second: self.publisher.records_per_second(),
            calls,
        };
        let part = match &self.part {
            Part::Voter(part) => part,
            Part::Observer(part) => return observer(part.pool.totals()),
        };
        let (state, vote) = {
            let metrics = part.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.state, metrics.vote.leader_id.voted_for.0)
        };
        let silence = if leadership.is_me { Duration::ZERO } else { part.silence.lasts() };
        let is_live =
            if leadership.is_me { self.leads_for_certain() } else { silence < 2 * part.leader_lease };
        let leader = leadership.leader.filter(|_| is_live);
        let state = match state {
            ServerState::Leader if is_live => "leader",
            ServerState::Follower if leader.is_some() => "follower",
            ServerState::Candidate => "candidate",
            ServerState::Learner => "observer",
            ServerState::Leader | ServerState::Shutdown => "resigned",
            ServerState::Follower => "unattached",
        };
        let (vote, log_end_offset) =
            ((leadership.epoch > 0).then_some(vote), part.log.with_log(|log| log.end_offset()));
        QuorumStatus { state, leader, vote, log_end_offset, silence, ..observer(part.links.pool.totals()) }
    }
}
