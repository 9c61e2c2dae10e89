//! The metadata quorum: Raft, through openraft, over a log that is Kafka's metadata log on disk.
//!
//! This is the only place that knows openraft. Entries carry Kafka's metadata records, never commands: only the leader
//! decides, everybody applies. A single node is a quorum of one and runs the same code.
//!
//! ```text
//! controller -> Quorum::propose -> openraft -> log_store -> log        (one batch for each entry, synced)
//!                                     network -> answer (on other voters) -> openraft -> log_store -> log
//!                                     commit -> state_machine -> applier -> publish -> subscribers, readers
//! ```
//!
//! A broker that is no controller is an observer: it fetches what is committed from the leader (`observer`,
//! `serve_fetch`) and applies it by the same code. Controllers vote and keep the log as openraft has it; see
//! `docs/architecture/quorum.md`. The batches are the leader's on all of them, to the byte.
//!
//! Invariants: a vote is on disk before it counts; an entry is on disk before it counts towards a commit; the image is
//! published in the log's order; after a fault of the disk nothing is promised any more ([`Quorum::failed`]).

mod answer;
mod applier;
mod backlog;
mod batches;
mod corruption;
mod describe;
mod election;
mod first_election;
mod heartbeats;
mod inspect;
mod latency;
mod lineage;
mod log;
mod log_store;
mod lost_state;
mod markers;
mod messages;
mod network;
mod observer;
mod observer_log;
mod probe;
mod propose;
mod quorum_state;
mod recovery;
mod serve_fetch;
mod silence;
mod snapshot;
mod start;
mod state_machine;
mod status;
mod step_down;
mod stopped;
mod suspicion;
mod types;
mod voter_state;
mod voters;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::Raft;
use openraft::async_runtime::watch::WatchReceiver as _;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use crate::env::{Disk, Net};
use crate::metadata::MetadataImage;
use crate::telemetry::Repeats;
use crate::types::{LeaderEpoch, NodeId};

use answer::Reception;
use backlog::Backlog;
use log_store::LogStore;
use network::Links;
use observer::ObserverPart;
use serve_fetch::Seen;
use silence::Silence;
use state_machine::StateMachine;
use types::{RaftId, TypeConfig};

pub use describe::{Heard, QuorumInfo, ReplicaInfo};
pub use inspect::StoredMetadata;
pub use log::MetadataLogError;
pub use messages::check_request;
pub use observer::stored_image;
pub use ottla_core::publish::{Publisher, Subscriber, Subscriptions};
pub use probe::ControllerProbe;
pub use propose::{PROPOSAL_BYTES_MAX, ProposeError};
pub use start::{QuorumConfig, QuorumError};
pub use status::QuorumStatus;
pub use stopped::StoppedController;
pub use types::Voter;
pub use voters::VoterChangeError;

/// The directory of the metadata log within its log directory.
pub const METADATA_LOG_DIR: &str = "__cluster_metadata-0";

/// The task that follows the metadata log where this node is no controller.
pub const OBSERVER_TASK: &str = "metadata-observer";

/// How long a leader that stops waits for a voter that it has asked to lead.
const TRANSFER_MAX: Duration = Duration::from_millis(500);
/// How many it asks, one after the other: the first may just have died.
const SUCCESSORS_MAX: usize = 2;

/// Who leads.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Leadership {
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// Its epoch, or the newest that is known.
    pub epoch: LeaderEpoch,
    /// True if this node leads.
    pub is_me: bool,
}

/// This node's part in the quorum. Clones share it.
#[derive(Clone)]
pub struct Quorum {
    part: Part,
    publisher: Publisher,
    leadership: watch::Receiver<Leadership>,
    failure: watch::Receiver<Option<String>>,
    config: Arc<QuorumConfig>,
    probe_locks: Arc<probe::ProbeLocks>,
}

#[derive(Clone)]
enum Part {
    Voter(Arc<VoterPart>),
    Observer(Arc<ObserverPart>),
}

/// What a controller has.
struct VoterPart {
    raft: Raft<TypeConfig, StateMachine>,
    log: LogStore,
    links: Arc<Links>,
    reception: Reception,
    /// True once a leader has spoken to this node since its start.
    heard: watch::Sender<bool>,
    /// For how long no leader has.
    silence: Silence,
    /// The stored vote at the start. openraft never renews the lease that was released for it.
    vote_at_start: Option<types::Vote>,
    /// Who fetches without a vote, by id and directory.
    observers: Mutex<BTreeMap<(NodeId, Uuid), Seen>>,
    /// For how long voters that have heard a leader elect no other; a leader that has not heard from a majority for so
    /// long gives out nothing.
    leader_lease: Duration,
    /// For a leader, the time of its election.
    leadership_changed_at: Arc<Mutex<Instant>>,
    /// Held while the set of voters is changed on request.
    changing: tokio::sync::Mutex<()>,
    /// This node is about to stop, and has asked another to lead in its place.
    has_handed_over: AtomicBool,
    /// Holds proposals back while `step_down` asks another voter to take over, which needs the whole log.
    is_handing_over: watch::Sender<bool>,
    /// The committed entries that are not applied yet.
    unapplied: Arc<Backlog>,
    /// The epoch and the directory id of the last leader whose request has named this controller's directory.
    known_to: Mutex<Option<(u64, Uuid)>>,
    /// Stops the node with a reason.
    fails: watch::Sender<Option<String>>,
    /// What the log has said lately.
    repeats: Repeats,
    disk: Arc<dyn Disk>,
    net: Arc<dyn Net>,
    dir: PathBuf,
}

impl Quorum {
    fn voter(&self) -> Option<&VoterPart> {
        match &self.part {
            Part::Voter(part) => Some(part),
            Part::Observer(_) => None,
        }
    }

    /// The newest image, and where to subscribe to changes.
    pub fn publisher(&self) -> &Publisher {
        &self.publisher
    }

    /// The newest image.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.publisher.image()
    }

    /// Who leads, and from now on who leads next.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.leadership.clone()
    }

    /// Waits until this node can take part no longer, and says why: its disk failed, or its log is damaged.
    pub async fn failed(&self) -> String {
        let mut failure = self.failure.clone();
        let why = failure.wait_for(Option::is_some).await.ok().and_then(|why| why.clone());
        why.unwrap_or_else(|| "the quorum has stopped".to_owned())
    }

    /// Fails once [`Quorum::failed`] has something to say.
    pub fn check(&self) -> Result<(), QuorumError> {
        match &*self.failure.borrow() {
            Some(why) => Err(QuorumError::Stopped(why.clone())),
            None => Ok(()),
        }
    }

    /// Has a snapshot written now. An observer writes its own by size and time only.
    pub async fn snapshot(&self) -> Result<(), QuorumError> {
        let Some(part) = self.voter() else { return Ok(()) };
        part.raft.trigger().snapshot().await.map_err(|e| QuorumError::Stopped(e.to_string()))
    }

    /// Has another voter elected, the one that has most of the log, if this node leads: it is about to stop. Waits for that, but
    /// not for long, and asks one more if the first does not take over. Once the lease is over the others find a leader by themselves.
    pub async fn hand_over(&self) {
        let Some(part) = self.voter() else { return };
        if !self.leadership.borrow().is_me || part.has_handed_over.swap(true, Ordering::AcqRel) {
            return;
        }
        for next in part.successors().into_iter().take(SUCCESSORS_MAX) {
            if part.raft.trigger().transfer_leader(next).await.is_err() {
                return;
            }
            let mut leadership = self.leadership.clone();
            let gone = leadership.wait_for(|l| !l.is_me);
            if tokio::time::timeout(TRANSFER_MAX, gone).await.is_ok() {
                return;
            }
            tracing::info!(
                "Controller {next} did not take over the leadership within {} ms",
                TRANSFER_MAX.as_millis()
            );
        }
    }

    /// Ends this node's part in order: a leader hands over first.
    pub async fn stop(&self) {
        let part = match &self.part {
            Part::Voter(part) => part,
            Part::Observer(part) => return part.stop(),
        };
        self.hand_over().await;
        if let Err(e) = part.raft.shutdown().await {
            tracing::warn!("The metadata quorum did not shut down cleanly: {e}");
        }
        // What is still on its way to the disk gets there, so that the others need not send it again.
        if let Err(e) = part.log.settled().await {
            tracing::warn!("Failed to flush the metadata log at shutdown: {e}");
        }
    }
}

impl VoterPart {
    /// The other voters, the one first that has most of the log; of several the one that was heard last, since one may be gone.
    fn successors(&self) -> Vec<RaftId> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let voters = metrics.membership_config.membership().voter_ids();
        let mut others: Vec<RaftId> = voters.filter(|id| id.0 != self.links.me).collect();
        let matched = |id: &RaftId| metrics.replication.as_ref().and_then(|r| r.get(id)).copied().flatten();
        others.sort_by_key(|id| (matched(id).map(|last| last.index()), self.links.heard(id.0).last_fetch));
        others.reverse();
        others
    }
}

#[cfg(test)]
#[path = "quorum_test.rs"]
mod tests;

#[cfg(test)]
#[path = "cluster_test.rs"]
mod cluster_tests;
