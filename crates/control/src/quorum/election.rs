//! The one place where this controller becomes a candidate.
//!
//! openraft's own election timer is off: it has a fixed timeout, and knows neither directory ids nor [`super::recovery`]. The timers in
//! `silence` and `first_election` and the probe in `suspicion` come here instead.
//!
//! Voters take turns 100 ms apart. Over slower links their rounds overlap, so two rules keep them from splitting the vote again and again: a
//! round gets two round trips before the next one starts, and of two concurrent pre-votes the lower node id wins.

use std::time::Duration;

use openraft::errors::Fatal;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::VoterPart;
use super::types::{RaftId, TypeConfig};

/// How long a candidate that has this controller's vote is left alone, beyond two round trips.
const CANDIDATE_GRACE: Duration = Duration::from_millis(300);
/// A slower response than this comes from a stalled controller and says nothing about the link.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);
/// After dropping so many granted pre-votes this controller uses one, in case the preferred candidate cannot win.
const YIELDS_MAX: u32 = 8;

/// The election rounds that this controller takes part in.
#[derive(Default)]
pub(super) struct Rounds(Mutex<RoundState>);

#[derive(Default)]
struct RoundState {
    vote_requested: Option<Instant>,
    vote_granted: Option<Instant>,
    /// When a voter with a lower node id last got this controller's pre-vote.
    rival_seen: Option<Instant>,
    yields: u32,
}

impl Rounds {
    /// This controller asks for a vote or a pre-vote.
    pub(super) fn note_vote_requested(&self) {
        self.0.lock().vote_requested = Some(Instant::now());
    }

    /// This controller has voted for another one.
    pub(super) fn note_vote_granted(&self) {
        self.0.lock().vote_granted = Some(Instant::now());
    }

    /// This controller has granted a pre-vote to a voter with a lower node id.
    pub(super) fn note_rival(&self) {
        self.0.lock().rival_seen = Some(Instant::now());
    }

    /// True if a pre-vote that was requested at `sent` must be dropped in favour of a concurrent rival.
    pub(super) fn yields(&self, sent: Instant) -> bool {
        let mut state = self.0.lock();
        let round_trip = sent.elapsed();
        let yields =
            state.rival_seen.is_some_and(|seen| seen + round_trip >= sent) && state.yields < YIELDS_MAX;
        state.yields = if yields { state.yields + 1 } else { 0 };
        yields
    }

    fn is_in_progress(&self, round_trip: Duration) -> bool {
        let (state, round) = (self.0.lock(), 2 * round_trip.min(ROUND_TRIP_MAX));
        state.vote_requested.is_some_and(|at| at.elapsed() < round)
            || state.vote_granted.is_some_and(|at| at.elapsed() < round + CANDIDATE_GRACE)
    }
}

impl VoterPart {
    /// Starts a pre-vote, unless this controller may not be elected or a round is still in progress.
    pub(super) async fn campaign(&self) -> Result<(), Fatal<TypeConfig>> {
        if !self.may_be_elected() || self.links.rounds.is_in_progress(self.links.latency.latest()) {
            return Ok(());
        }
        self.raft.trigger().elect(true).await
    }

    /// False while the log may lack committed entries, or the voter set means another directory under this node id. Also false
    /// while this controller cannot apply or write its log, unless it is the only voter.
    pub(super) fn may_be_elected(&self) -> bool {
        let me = self.links.me;
        let is_only_voter = self.membership().voter_ids().eq([RaftId(me)]);
        if !is_only_voter && self.is_too_slow_to_lead() {
            return false;
        }
        // The only voter keeps working when an operator moves its log to another directory.
        let is_moved = is_only_voter && !*self.heard.borrow();
        let is_this_voter = is_moved || !self.knows_otherwise(me, self.links.directory);
        is_this_voter && self.links.recovery.admits(self.log.with_log(|log| log.last_log_id()))
    }
}
