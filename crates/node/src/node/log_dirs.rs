//! What the controller is told of this broker's log directories (KIP-858, KIP-1066): which have failed, are full or are
//! cordoned, with each heartbeat, and which replicas lie in them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use uuid::Uuid;

use crate::controller::command::{Command, LogDirsState};
use crate::controller::{ActiveController, ControllerError};
use crate::env::net::BoxFuture;
use crate::metadata::ReplicaInDir;
use crate::metadata::topics::directory;
use crate::replica::AssignReplicasToDirs;
use crate::storage::Manager as LogManager;
use crate::types::{BrokerEpoch, ErrorCode, Ms, NodeId};

/// For how long a directory has to be full before the controller hears of it: retention may be about to make room.
const FULL_FOR: Duration = Duration::from_millis(500);
/// How often it hears of it while it stays full: replicas that come into sync later can take over then. Each time the controller
/// looks at all partitions.
const FULL_AGAIN: Duration = Duration::from_secs(1);
/// How long one request may take.
const WAIT: Duration = Duration::from_secs(10);

/// What heartbeats say of the directories.
pub(super) struct LogDirsWatch {
    logs: Arc<LogManager>,
    /// When to tell next of directories that are full, and whether that is the first report.
    full: BTreeMap<Uuid, (Instant, bool)>,
    /// The failed directories that the controller has heard of.
    known: Vec<Uuid>,
    /// Since when there is one that it has not.
    untold_since: Option<Instant>,
    /// `log.dir.failure.timeout.ms`.
    patience: Duration,
}

impl LogDirsWatch {
    pub(super) fn new(logs: Arc<LogManager>, failure_timeout_ms: Ms) -> LogDirsWatch {
        let patience = Duration::from_millis(failure_timeout_ms.max(0).unsigned_abs());
        LogDirsWatch { logs, full: BTreeMap::new(), known: Vec::new(), untold_since: None, patience }
    }

    /// Waits until something is to be told at once.
    pub(super) async fn changed(&self) {
        self.logs.news().changed().await;
    }

    /// True while one has no room.
    pub(super) fn has_full(&self) -> bool {
        self.logs.dirs().iter().any(|dir| dir.is_full())
    }

    /// What a heartbeat that is sent `now` says. Before a broker leads it may not know yet which directories are cordoned.
    pub(super) fn state(&mut self, now: Instant, leads: bool) -> LogDirsState {
        let mut state = LogDirsState { cordoned: leads.then(Vec::new), ..LogDirsState::default() };
        for dir in self.logs.dirs() {
            let Some(id) = dir.id() else { continue };
            if dir.is_cordoned()
                && let Some(cordoned) = &mut state.cordoned
            {
                cordoned.push(id);
            }
            if dir.is_failed() {
                state.offline.push(id);
            } else if dir.is_full() {
                let (next, is_first) = self.full.entry(id).or_insert((now + FULL_FOR, true));
                if *next <= now {
                    *next = now + FULL_AGAIN;
                    state.full.push(id);
                    state.full.extend(std::mem::take(is_first).then_some(LogDirsState::IS_NEWLY_FULL));
                }
            } else {
                self.full.remove(&id);
            }
        }
        if self.logs.dirs().len() == 1 && !state.full.is_empty() {
            // Below `metadata.version` 3.7-IV2 partitions name no directory. Theirs is this one.
            state.full.push(directory::MIGRATING);
        }
        if !state.full.is_empty()
            && self.logs.dirs().iter().all(|dir| !dir.is_full() || dir.has_reserve_for_uploads())
        {
            state.full.push(LogDirsState::HAS_RESERVE);
        }
        if state.offline.iter().any(|id| !self.known.contains(id)) {
            self.untold_since.get_or_insert(now);
        }
        state
    }

    /// The controller has heard that.
    pub(super) fn told(&mut self, state: &LogDirsState) {
        self.known.clone_from(&state.offline);
        self.untold_since = None;
    }

    /// True if the controller has not heard of a failed directory for so long that this broker has to end, lest it
    /// passes for the leader of what it cannot lead.
    pub(super) fn is_untold_for_too_long(&self, now: Instant) -> bool {
        self.untold_since.is_some_and(|since| now - since >= self.patience)
    }
}

/// The way of AssignReplicasToDirs.
pub(super) struct Assignments {
    node_id: NodeId,
    epoch: BrokerEpoch,
    controller: ActiveController,
}

impl Assignments {
    pub(super) fn new(node_id: NodeId, epoch: BrokerEpoch, controller: ActiveController) -> Assignments {
        Assignments { node_id, epoch, controller }
    }

    async fn tell(&self, replicas: &[ReplicaInDir]) -> Result<(), ErrorCode> {
        let (broker, epoch, replicas) = (self.node_id, self.epoch, replicas.to_vec());
        let command = Command::AssignReplicasToDirs { broker, epoch, replicas };
        match self.controller.submit(command, Instant::now() + WAIT).await {
            Ok(_answers) => Ok(()),
            // Until the cluster's `metadata.version` is raised partitions do not say where their replicas lie.
            Err(ControllerError::Refused(e)) if e.code == ErrorCode::UnsupportedVersion => Ok(()),
            Err(e) => Err(e.to_api_error().code),
        }
    }
}

impl AssignReplicasToDirs for Assignments {
    fn assign<'a>(&'a self, replicas: &'a [ReplicaInDir]) -> BoxFuture<'a, Result<(), ErrorCode>> {
        Box::pin(self.tell(replicas))
    }
}
