//! What other controllers ask of this one.
//!
//! Nothing of a request is taken before it is known to come from this cluster and to be meant for this node with the
//! directory that it has. A voter whose disk was lost comes back with another directory under the same id: a node that knows
//! the old one gives such a candidate no vote, since it may have forgotten what it promised. The candidate learns that by the answer,
//! and gives no vote either. Where no voter knows the old directory, `recovery` keeps it from voting.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::schema::messages::raft::{
    RaftAppendEntriesRequest, RaftAppendEntriesResponse, RaftHead, RaftSnapshotRequest, RaftSnapshotResponse,
    RaftTransferLeaderRequest, RaftTransferLeaderResponse, RaftVoteRequest, RaftVoteResponse,
};
use crate::types::{ErrorCode, LeaderEpoch, NodeId};

use super::log_store::is_before_leaders;
use super::messages::{self, BadMessage, SnapshotOf, log_id_to_wire, vote_to_wire};
use super::network::PIECE_BYTES;
use super::snapshot::{self, Content};
use super::state_machine::{Snapshot, SnapshotHandle, SnapshotMeta};
use super::types::{
    AppendError, AppendRequest, AppendResponse, EntryPayload, RaftId, TransferError, Vote, term_of,
};
use super::{Quorum, VoterPart};

/// Largest snapshot that is taken in.
const SNAPSHOT_BYTES_MAX: i64 = 2 << 30;
/// While the disk is stalled, a request that needs no write still gets this long for its response.
const STALLED_RESPONSE_WAIT: Duration = Duration::from_millis(100);

/// A snapshot that arrives in pieces. There is one at a time.
#[derive(Default)]
pub(super) struct Reception(Mutex<Option<Received>>);

struct Received {
    sender: NodeId,
    of: SnapshotOf,
    size: usize,
    bytes: Vec<u8>,
    /// When the last piece came.
    came: Instant,
}

impl Quorum {
    /// Whether a request is meant for this node, and its part if it is a voter.
    fn meant(&self, head: &RaftHead) -> Result<&VoterPart, ErrorCode> {
        let me = &self.config;
        if *head.cluster_id != *me.cluster_id {
            return Err(ErrorCode::InconsistentClusterId);
        }
        let directory_fits = head.target_directory_id.is_nil() || head.target_directory_id == me.directory_id;
        match self.voter() {
            Some(part) if head.target_id == me.node_id && directory_fits => Ok(part),
            _ => Err(ErrorCode::InvalidVoterKey),
        }
    }

    fn directory_id(&self) -> Uuid {
        self.config.directory_id
    }

    /// Answers a candidate.
    pub async fn raft_vote(&self, request: RaftVoteRequest) -> RaftVoteResponse {
        let mut response = RaftVoteResponse { directory_id: self.directory_id(), ..Default::default() };
        let leads = self.leadership.borrow().is_me;
        match self.vote_or_error(&request).await {
            Ok(answer) => {
                // Whatever was taken before the vote is known by now, and nothing is taken from the one before after it.
                response.silent_ms = match self.voter() {
                    Some(part) if !leads => part.silence.lasts().as_millis() as i64,
                    _ => 0,
                };
                if let Some(part) = self.voter().filter(|_| answer.vote_granted) {
                    if !request.pre_vote {
                        part.silence.voted();
                        part.links.rounds.note_vote_granted();
                    } else if request.vote.term > 0 && request.head.sender_id < part.links.me {
                        part.links.rounds.note_rival();
                    }
                }
                response.granted = answer.vote_granted;
                response.vote = vote_to_wire(&answer.vote);
                response.last_entry = log_id_to_wire(answer.last_log_id.as_ref());
            }
            Err(error) => {
                response.error_code = error.code();
                // A candidate that is new may have been told no id, or a wrong one: it begins no cluster beside one that is there.
                if error == ErrorCode::InconsistentClusterId
                    && let Some(part) = self.voter()
                {
                    let last = part.log.with_log(|log| log.last_log_id());
                    response.last_entry = log_id_to_wire(last.as_ref());
                    response.cluster_id = part.links.cluster_id.clone();
                }
            }
        }
        response
    }

    async fn vote_or_error(
        &self,
        request: &RaftVoteRequest,
    ) -> Result<super::types::VoteResponse, ErrorCode> {
        let part = self.meant(&request.head)?;
        if part.knows_otherwise(request.head.sender_id, request.head.sender_directory_id) {
            return Err(ErrorCode::VoterNotFound);
        }
        let mut asked = messages::vote_request(request).map_err(|_| ErrorCode::InvalidRequest)?;
        if request.leadership_transfer {
            asked.leadership_transfer_from = messages::transferring_leader(&asked.vote, part.log.vote());
        }
        let is_late_too = part.links.is_late() && is_before_leaders(asked.last_log_id);
        let may_lack_commits =
            part.lacks_registration(&request.head) || !part.links.recovery.admits(asked.last_log_id);
        let abstains = is_late_too || part.links.has_lost_its_disk() || may_lack_commits;
        if abstains && request.vote.term > 0 {
            part.explain_abstention(request.head.sender_id);
        }
        if abstains || (request.pre_vote && part.follows_leader_of_start()) {
            let last = part.log.with_log(|log| log.last_log_id());
            return Ok(super::types::VoteResponse::new(own_or_theirs(part), last, false));
        }
        let answered =
            if request.pre_vote { part.raft.pre_vote(asked).await } else { part.raft.vote(asked).await };
        let answer = answered.map_err(|_| ErrorCode::UnknownServerError)?;
        if answer.vote_granted && !request.pre_vote {
            part.log.sync_deferred_vote().await.map_err(|e| part.cannot_store(&e))?;
        }
        Ok(answer)
    }

    /// Takes a leader's entries, or its sign of life.
    pub async fn raft_append_entries(&self, request: RaftAppendEntriesRequest) -> RaftAppendEntriesResponse {
        let mut response =
            RaftAppendEntriesResponse { directory_id: self.directory_id(), ..Default::default() };
        match self.append_or_error(request).await {
            Ok(answer) => messages::append_response_to_wire(&answer, &mut response),
            Err(error) => response.error_code = error.code(),
        }
        response
    }

    async fn append_or_error(&self, request: RaftAppendEntriesRequest) -> Result<AppendResponse, ErrorCode> {
        let part = self.meant(&request.head)?;
        let (sender, head) = (request.head.sender_id, request.head.clone());
        let asked = messages::append_request(request).map_err(|why| part.refuse(sender, &why))?;
        part.check_leader(&head, &asked.vote)?;
        part.check_entries(&asked)?;
        if let (Some(first), Some(previous)) = (asked.entries.first(), asked.prev_log_id) {
            // The same entry at another offset: the logs have two histories.
            let here = part.log.with_log(|log| log.has(previous).then(|| log.end_of_entry(previous.index())));
            if here.flatten().is_some_and(|end| base_offset(&first.payload) != Some(end)) {
                tracing::error!(
                    "The metadata log differs from the leader's in its offsets after entry {previous}"
                );
                return Err(ErrorCode::InvalidRequest);
            }
        }
        part.silence.ends_with_request(asked.vote.leader_id.term, part.leader_lease);
        part.log.set_committed(asked.leader_commit);
        if part.is_current(&asked.vote) {
            part.links.recovery.before_append(&asked).await.map_err(|e| part.cannot_store(&e))?;
        }
        let answer = part.append(asked).await?;
        if !matches!(answer, Err(AppendError::HigherVote(_))) {
            part.heard.send_if_modified(|heard| !std::mem::replace(heard, true));
        }
        Ok(answer)
    }

    /// Takes a piece of a leader's snapshot, and installs the snapshot with the last one.
    pub async fn raft_snapshot(&self, request: RaftSnapshotRequest) -> RaftSnapshotResponse {
        let mut response = RaftSnapshotResponse { directory_id: self.directory_id(), ..Default::default() };
        match self.snapshot_or_error(request).await {
            Ok(vote) => response.vote = vote_to_wire(&vote),
            Err(error) => response.error_code = error.code(),
        }
        response
    }

    async fn snapshot_or_error(&self, request: RaftSnapshotRequest) -> Result<Vote, ErrorCode> {
        let part = self.meant(&request.head)?;
        let sender = request.head.sender_id;
        let of = messages::snapshot_request(&request).map_err(|why| part.refuse(sender, &why))?;
        part.check_leader(&request.head, &of.vote)?;
        if let Some(own) = part.log.vote()
            && own.leader_id.term > of.vote.leader_id.term
        {
            return Ok(own);
        }
        part.silence.ends();
        let Some(received) = part.reception.take_piece(of, request)? else { return Ok(own_or_theirs(part)) };
        let Received { of, bytes, .. } = received;
        part.links.recovery.store().await.map_err(|e| part.cannot_store(&e))?;
        let epoch = term_of(&of.last) as LeaderEpoch;
        let parsed = part.links.tasks.run_blocking(move || snapshot::parse(&bytes.into())).await;
        let mut content: Content = match parsed {
            Some(Ok(content)) => content,
            Some(Err(why)) => {
                tracing::error!("Cannot read the metadata snapshot from the leader: {why}");
                return Err(ErrorCode::InvalidRequest);
            }
            None => return Err(ErrorCode::UnknownServerError),
        };
        content.image.set_position(of.end - 1, epoch);
        let meta = SnapshotMeta { last_log_id: Some(of.last), last_membership: of.voters };
        let snapshot = Snapshot { meta, snapshot: SnapshotHandle(content) };
        let installed = part.raft.install_full_snapshot(of.vote, snapshot).await;
        installed.map(|response| response.vote).map_err(|_| ErrorCode::UnknownServerError)
    }

    /// Has this node elected at once, because the leader goes.
    pub async fn raft_transfer_leader(
        &self,
        request: RaftTransferLeaderRequest,
    ) -> RaftTransferLeaderResponse {
        let mut response =
            RaftTransferLeaderResponse { directory_id: self.directory_id(), ..Default::default() };
        match self.transfer_or_error(&request).await {
            Ok(answer) => messages::transfer_response_to_wire(&answer, &mut response),
            Err(error) => response.error_code = error.code(),
        }
        response
    }

    async fn transfer_or_error(
        &self,
        request: &RaftTransferLeaderRequest,
    ) -> Result<super::types::TransferResponse, ErrorCode> {
        let part = self.meant(&request.head)?;
        let asked = messages::transfer_request(request, self.config.node_id)
            .map_err(|_| ErrorCode::InvalidRequest)?;
        if !part.may_be_elected() {
            let (expected, actual) =
                (asked.last_log_id().copied(), part.log.with_log(|log| log.last_log_id()));
            return Ok(Err(TransferError::LogNotFlushed { expected, actual }));
        }
        part.raft.handle_transfer_leader(asked).await.map_err(|_| ErrorCode::UnknownServerError)
    }
}

fn own_or_theirs(part: &VoterPart) -> Vote {
    part.log.vote().unwrap_or_else(|| Vote::new(0, RaftId(part.links.me)))
}

/// Where an entry begins that came in a batch.
fn base_offset(payload: &EntryPayload) -> Option<crate::types::Offset> {
    let header = crate::wire::batch::BatchHeader::new(payload.batch.as_deref()?)?;
    Some(header.base_offset())
}

impl VoterPart {
    /// Appends a leader's entries, and acknowledges them once they are on disk.
    ///
    /// A stalled disk fails the request. The entries are in memory by then, and the leader sends them again with the next ones, so this node
    /// keeps applying new metadata.
    async fn append(&self, request: AppendRequest) -> Result<AppendResponse, ErrorCode> {
        let stalled = async {
            sleep(STALLED_RESPONSE_WAIT).await;
            self.log.backlog().until_stalled().await;
        };
        let answer = tokio::select! {
            biased;
            answer = self.raft.append_entries(request) => answer.map_err(|_| ErrorCode::UnknownServerError)?,
            () = stalled => return Err(ErrorCode::KafkaStorageError),
        };
        // An entry of the leader's epoch is synced after the vote for it, and older entries commit nothing.
        if let Ok(Some(last)) = answer
            && !self.log.is_synced(last)
        {
            // A stalled disk must not collect a job for each repeated request.
            if self.log.backlog().is_stalled() {
                return Err(ErrorCode::KafkaStorageError);
            }
            self.log.sync_deferred_vote().await.map_err(|e| self.cannot_store(&e))?;
        }
        Ok(answer)
    }

    /// Answers metadata that make no sense here, as those of a newer release may not, and says why: without them this node stays behind.
    fn refuse(&self, sender: NodeId, why: &BadMessage) -> ErrorCode {
        if self.repeats.is_due("refused") {
            tracing::error!("Cannot read the metadata records from controller {sender}: {why}");
        }
        ErrorCode::InvalidRequest
    }

    fn explain_abstention(&self, candidate: NodeId) {
        let awaited = self.links.recovery.awaited_voters();
        if !awaited.is_empty() && self.repeats.is_due("abstaining") {
            tracing::warn!(
                "Not voting for controller {candidate}: the metadata log in {} is empty or truncated, so this controller cannot tell \
                 whether the candidate has every committed record. It votes once controllers {awaited:?} respond or a leader is \
                 elected without it. If they are lost for good, run `ottla repair --sole-controller` on controller {candidate}",
                self.dir.display()
            );
        }
    }

    /// Stops the node: a controller that cannot record that its log is partial must not append to it.
    fn cannot_store(&self, error: &std::io::Error) -> ErrorCode {
        self.fails.send_replace(Some(format!("cannot write to {}: {error}", self.dir.display())));
        ErrorCode::KafkaStorageError
    }

    /// True if the voters name `id` with another directory than `directory`.
    pub(super) fn knows_otherwise(&self, id: NodeId, directory: Uuid) -> bool {
        let voter = self.member(id);
        voter.is_some_and(|voter| !voter.directory.is_nil() && voter.directory != directory)
    }
}

impl Reception {
    /// Takes a piece; gives the snapshot back once it is whole.
    fn take_piece(
        &self,
        of: SnapshotOf,
        request: RaftSnapshotRequest,
    ) -> Result<Option<Received>, ErrorCode> {
        let sender = request.head.sender_id;
        let is_sized = (1..=SNAPSHOT_BYTES_MAX).contains(&request.size);
        if !is_sized || request.data.is_empty() || request.data.len() > PIECE_BYTES {
            return Err(ErrorCode::InvalidRequest);
        }
        let size = request.size as usize;
        let mut reception = self.0.lock();
        if request.position == 0 {
            let (of, came) = (of.clone(), Instant::now());
            *reception = Some(Received { sender, of, size, bytes: Vec::new(), came });
        }
        let fits = |r: &&mut Received| {
            (r.sender, &r.of, r.size, r.bytes.len() as i64) == (sender, &of, size, request.position)
                && r.bytes.len() + request.data.len() <= size
        };
        let Some(received) = reception.as_mut().filter(fits) else {
            return Err(ErrorCode::PositionOutOfRange);
        };
        received.came = Instant::now();
        received.bytes.extend_from_slice(&request.data);
        if received.bytes.len() < size {
            return Ok(None);
        }
        Ok(reception.take())
    }

    /// Lets go of a snapshot of which nothing has come for `patience`, the longest that a leader waits before it gives one
    /// up: whoever leads then sends all of it.
    pub(super) fn forget(&self, patience: Duration) {
        drop(self.0.lock().take_if(|received| received.came.elapsed() > patience));
    }

    /// True while half a snapshot is here.
    #[cfg(test)]
    pub(super) fn is_under_way(&self) -> bool {
        self.0.lock().is_some()
    }
}
