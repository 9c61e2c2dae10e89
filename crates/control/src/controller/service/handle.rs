//! Submits commands to the controller of this node.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use thiserror::Error;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::{Queued, Waiting};
use crate::controller::command::{ApiError, Command, Reply};
use crate::controller::events::ControllerStats;
use crate::controller::{AccessCommand, BoundCommand};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::types::{ErrorCode, NodeId};

/// Why a command was not done.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ControllerError {
    /// Another node is the active controller, as far as this one knows, or none is. For NOT_CONTROLLER. The command may
    /// have been done all the same if it was being written when leadership was lost.
    #[error("no active controller was found")]
    NotController(Option<NodeId>),
    /// No answer came in time. It may still be done.
    #[error("the request to the controller timed out")]
    TimedOut,
    /// Too many commands wait.
    #[error("the controller's event queue is full")]
    Busy,
    /// The command was refused.
    #[error(transparent)]
    Refused(#[from] ApiError),
}

impl ControllerError {
    /// The error as the protocol answers it.
    pub fn to_api_error(&self) -> ApiError {
        match self {
            ControllerError::NotController(_) => ErrorCode::NotController.into(),
            ControllerError::TimedOut | ControllerError::Busy => ErrorCode::RequestTimedOut.into(),
            ControllerError::Refused(error) => error.clone(),
        }
    }
}

/// The way to the controller of this node. Clones share it.
#[derive(Clone)]
pub struct ControllerHandle {
    pub(super) queue: mpsc::Sender<Waiting>,
    pub(super) rests: Arc<AtomicBool>,
    pub(super) was_probed: Arc<AtomicBool>,
    /// Every broker that is heard as usual is heard within it.
    pub(super) all_heard: Duration,
    /// See [`ControllerHandle::old_leases_ended`]; `None` until this controller has been active.
    pub(super) old_leases_end: watch::Receiver<Option<Instant>>,
    pub(in crate::controller) stats: Arc<ControllerStats>,
}

// The locks in `stats` guard histograms, on which no decision depends.
impl UnwindSafe for ControllerHandle {}
impl RefUnwindSafe for ControllerHandle {}

impl ControllerHandle {
    /// Waits until the controller has ended. While the node lives that is a bug: without it the cluster would have a leader
    /// of its quorum that decides nothing.
    pub async fn ended(&self) {
        self.queue.closed().await;
    }

    /// For a controller that is about to stop, and is the only voter: from now on it decides nothing any more, and the brokers that it
    /// hears may lead for [`LEASE_ALONE_MS`](crate::controller::liveness::LEASE_ALONE_MS) without it. Returns once all have been heard that are heard as usual.
    pub async fn rest(&self) {
        self.rests.store(true, Ordering::Release);
        tokio::time::sleep(self.all_heard).await;
    }

    /// Records that an unfenced broker has probed the broker of this process, and is therefore alive.
    pub(crate) fn note_probe(&self) {
        self.was_probed.store(true, Ordering::Release);
    }

    /// Waits until no broker has a lease any more that this node's last process may have given it for the time without a controller.
    /// Nobody else may be elected before: another controller knows nothing of those leases, and would let others lead too early.
    pub async fn old_leases_ended(&self) {
        let mut known = self.old_leases_end.clone();
        // Where the controller has ended the node is going down.
        let end = known.wait_for(Option::is_some).await.ok().and_then(|end| *end);
        if let Some(end) = end {
            tokio::time::sleep_until(end).await;
        }
    }

    /// Has a command done. Returns when it is committed and applied here, so the image already shows it.
    ///
    /// # Errors
    ///
    /// See [`ControllerError`]. After `deadline` the command may still be done, but nobody hears of it.
    pub async fn submit(&self, command: Command, deadline: Instant) -> Result<Reply, ControllerError> {
        self.enqueue(Queued::Cluster(command), deadline).await
    }

    /// [`ControllerHandle::submit`] for ACLs, quotas, SCRAM credentials and tokens.
    pub(crate) async fn submit_access(
        &self,
        command: AccessCommand,
        deadline: Instant,
    ) -> Result<(), ControllerError> {
        self.enqueue(Queued::Access(command), deadline).await.map(|_done| ())
    }

    /// [`ControllerHandle::submit`] for deleted topics and mirrors.
    pub(crate) async fn submit_bound(
        &self,
        command: BoundCommand,
        deadline: Instant,
    ) -> Result<(), ControllerError> {
        self.enqueue(Queued::Bound(command), deadline).await.map(|_done| ())
    }

    pub(crate) async fn report_racks(
        &self,
        report: ReportRacksRequest,
        deadline: Instant,
    ) -> Result<(), ControllerError> {
        self.enqueue(Queued::RackReport(report), deadline).await.map(|_done| ())
    }

    async fn enqueue(&self, command: Queued, deadline: Instant) -> Result<Reply, ControllerError> {
        let (answer, answered) = oneshot::channel();
        match self.queue.try_send(Waiting::new(command, answer)) {
            Ok(()) => {}
            Err(mpsc::error::TrySendError::Full(_)) => return Err(ControllerError::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => return Err(ControllerError::NotController(None)),
        }
        match tokio::time::timeout_at(deadline, answered).await {
            Ok(Ok(result)) => result,
            Ok(Err(_the_controller_ended)) => Err(ControllerError::NotController(None)),
            Err(_elapsed) => Err(ControllerError::TimedOut),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_unwind_safe() {
        fn check<T: UnwindSafe + RefUnwindSafe>() {}
        check::<ControllerHandle>();
    }
}
