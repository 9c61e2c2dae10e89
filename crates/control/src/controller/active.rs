//! The active controller, in this process or another.
//!
//! While this node leads the quorum, a command goes to the controller beside it; otherwise over the wire, as Kafka's
//! request for it (`remote`). Where there are no other nodes there is no wire, and a command costs what the queue costs.

use std::net::IpAddr;
use std::sync::Arc;

use kafka_protocol::protocol::Request;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

use super::command::{Command, Reply};
use super::remote;
use super::service::{ControllerError, ControllerHandle};
use crate::client::ToController;
use crate::env::net::BoxFuture;
use crate::quorum::{Leadership, Publisher, Quorum};
use crate::schema::api::EnvelopeResponse;
use crate::schema::messages::report_racks::ReportRacksRequest;

/// A report that takes longer is outdated.
const REPORT_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(1500);

/// On whose behalf something is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Asker {
    /// Kind and name, as in `User:alice`.
    pub principal: Arc<str>,
    /// Where the client is.
    pub address: IpAddr,
}

/// The way to the active controller. Clones share it.
#[derive(Clone)]
pub struct ActiveController {
    local: Option<ControllerHandle>,
    leadership: watch::Receiver<Leadership>,
    publisher: Publisher,
    remote: Option<ToController>,
}

impl ActiveController {
    /// `local` is the controller of this process, if it has one; `remote` the way to others, if there may be any.
    pub fn new(
        local: Option<ControllerHandle>,
        quorum: Quorum,
        remote: Option<ToController>,
    ) -> ActiveController {
        let (leadership, publisher) = (quorum.leadership(), quorum.publisher().clone());
        ActiveController { local, leadership, publisher, remote }
    }

    /// Commits an access command on the controller of this process. Such a command never travels to another node.
    #[doc(hidden)]
    pub async fn submit_access(
        &self,
        command: super::AccessCommand,
        deadline: Instant,
    ) -> Result<(), ControllerError> {
        match &self.local {
            Some(local) => local.submit_access(command, deadline).await,
            None => Err(ControllerError::NotController(self.leadership.borrow().leader)),
        }
    }

    /// Commits a restore or a purge on the controller of this process.
    #[doc(hidden)]
    pub async fn submit_bound(
        &self,
        command: super::BoundCommand,
        deadline: Instant,
    ) -> Result<(), ControllerError> {
        match &self.local {
            Some(local) => local.submit_bound(command, deadline).await,
            None => Err(ControllerError::NotController(self.leadership.borrow().leader)),
        }
    }

    /// Sends a broker's report to the active controller. A failure is ignored, because the heartbeats fail too and log it.
    #[doc(hidden)]
    pub fn report_racks(&self, report: ReportRacksRequest) -> BoxFuture<'static, ()> {
        let active = self.clone();
        Box::pin(async move {
            let _best_effort = match active.remote.as_ref().filter(|_| !active.is_local()) {
                Some(to) => remote::report_racks(to, &report, Instant::now() + REPORT_TIMEOUT).await,
                None => active.report_racks_here(report).await,
            };
        })
    }

    /// Gives a broker's report to the controller of this process.
    #[doc(hidden)]
    pub async fn report_racks_here(&self, report: ReportRacksRequest) -> Result<(), ControllerError> {
        let local = self.local.as_ref().ok_or(ControllerError::NotController(None))?;
        local.report_racks(report, Instant::now() + REPORT_TIMEOUT).await
    }

    /// Waits until the controller of this process, if it has one, has ended.
    pub async fn ended_here(&self) {
        match &self.local {
            Some(local) => local.ended().await,
            None => std::future::pending().await,
        }
    }

    /// Tells the controller of this process, if it has one, that an unfenced broker has probed the broker beside it.
    #[doc(hidden)]
    pub fn note_probe_here(&self) {
        if let Some(local) = &self.local {
            local.note_probe();
        }
    }

    /// Has the controller of this process leave the brokers alone: see [`ControllerHandle::rest`].
    pub async fn rest_here(&self) {
        if let Some(local) = &self.local {
            local.rest().await;
        }
    }

    /// Waits until another controller than that of this process may be elected: see [`ControllerHandle::old_leases_ended`].
    pub async fn old_leases_ended_here(&self) {
        if let Some(local) = &self.local {
            local.old_leases_ended().await;
        }
    }

    /// Why it is not found, to be put behind an error that says so; see [`ToController::setbacks`].
    pub fn setbacks(&self) -> String {
        self.remote.as_ref().map_or_else(String::new, ToController::setbacks)
    }

    /// Has a command done that the broker itself asks for. When an admin command is answered, this node's image shows
    /// what it did, unless that takes longer than `deadline`.
    ///
    /// # Errors
    ///
    /// See [`ControllerError`]. Where there are other nodes, [`ControllerError::NotController`] comes only when `deadline` is
    /// over and no active controller was found.
    pub async fn submit(&self, command: Command, deadline: Instant) -> Result<Reply, ControllerError> {
        self.submit_for(None, command, deadline).await
    }

    /// Has a command done that a client asks for: the active controller judges by the client who may do what.
    ///
    /// # Errors
    ///
    /// As [`ActiveController::submit`].
    pub async fn submit_as(
        &self,
        asker: &Asker,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, ControllerError> {
        self.submit_for(Some(asker), command, deadline).await
    }

    /// Has a command done by the controller of this process or by nobody: what came to a controller goes no further.
    ///
    /// # Errors
    ///
    /// See [`ControllerError`].
    pub async fn submit_here(&self, command: Command, deadline: Instant) -> Result<Reply, ControllerError> {
        match &self.local {
            Some(local) => local.submit(command, deadline).await,
            None => Err(ControllerError::NotController(self.leadership.borrow().leader)),
        }
    }

    async fn submit_for(
        &self,
        asker: Option<&Asker>,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, ControllerError> {
        let Some(remote) = &self.remote else { return self.submit_here(command, deadline).await };
        let leads = self.leadership.borrow().is_me;
        if leads && let Some(local) = &self.local {
            match local.submit(command.clone(), deadline).await {
                // It led a moment ago.
                Err(ControllerError::NotController(_)) => {}
                outcome => return outcome,
            }
        }
        let (reply, offset) = remote::submit(remote, asker, &command, deadline).await?;
        self.until_shown(offset, deadline).await;
        Ok(reply)
    }

    /// Has the active controller answer a client's request that this node has no command for. `None` where there is no
    /// other node, or this one leads: then the answer is here.
    ///
    /// # Errors
    ///
    /// See [`ControllerError`].
    pub async fn forward<R: Request>(
        &self,
        asker: &Asker,
        version: i16,
        request: &R,
        is_idempotent: bool,
        deadline: Instant,
    ) -> Result<Option<R::Response>, ControllerError> {
        let leads = self.leadership.borrow().is_me;
        let Some(remote) = self.remote.as_ref().filter(|_| !leads) else { return Ok(None) };
        let forwarded = remote::forward(remote, Some(asker), version, request, is_idempotent, deadline);
        forwarded.await.map(|(response, _offset)| Some(response))
    }

    /// [`ActiveController::forward`] for a read that this node makes for itself.
    #[doc(hidden)]
    pub async fn call_as_node<R: Request>(
        &self,
        version: i16,
        request: &R,
        deadline: Instant,
    ) -> Result<Option<R::Response>, ControllerError> {
        let Some(remote) = self.remote.as_ref().filter(|_| !self.is_local()) else { return Ok(None) };
        remote::forward(remote, None, version, request, true, deadline)
            .await
            .map(|(response, _offset)| Some(response))
    }

    /// `None` on a node without the controller role.
    #[doc(hidden)]
    pub fn stats(&self) -> Option<&super::ControllerStats> {
        self.local.as_ref().map(|local| &*local.stats)
    }

    /// False on a node that is the whole cluster.
    #[doc(hidden)]
    pub fn has_remote(&self) -> bool {
        self.remote.is_some()
    }

    /// True if the active controller is in this process, as far as this node knows.
    #[doc(hidden)]
    pub fn is_local(&self) -> bool {
        self.remote.is_none() || self.leadership.borrow().is_me
    }

    /// Sends a client's request to the active controller unchanged, and retries until `deadline` while none is found.
    #[doc(hidden)]
    pub async fn relay(
        &self,
        request: remote::envelope::ClientRequest<'_>,
        is_idempotent: bool,
        deadline: Instant,
    ) -> Result<EnvelopeResponse, ControllerError> {
        let remote = self.remote.as_ref().ok_or(ControllerError::NotController(None))?;
        remote::relay(remote, request, is_idempotent, deadline).await
    }

    /// Waits until this node's image is as new as the controller's was when it answered.
    #[doc(hidden)]
    pub async fn until_shown(&self, offset: Option<crate::types::Offset>, deadline: Instant) {
        let Some(offset) = offset else { return };
        if timeout_at(deadline, self.publisher.wait_for(offset)).await.is_err() {
            tracing::debug!("Responding before this node has applied metadata offset {offset}");
        }
    }
}

#[cfg(test)]
#[path = "active_test.rs"]
mod tests;
