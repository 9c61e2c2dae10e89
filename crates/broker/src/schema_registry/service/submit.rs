//! Takes a client's command to the leader of `_schemas`.

use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::catch_up::FAILOVER_WAIT;
use super::cluster::RETRY_BACKOFF;
use super::quotas::{QuotaTurn, Tenant};
use super::topic::read_only;
use super::{SCHEMAS_TOPIC, SchemaRegistry};
use crate::schema::messages::schema_registry::SchemaLogRequest;
use crate::schema_registry::state::{Command, CommandResult, RegistryError, RegistryState};
use crate::security::lanes::Lanes;
use crate::telemetry::Counter;

/// How long a command may wait for its turn and for a leader.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(8);
const WRITE_TIMEOUT_MS: i32 = 10_000;
/// Leaves time for the response of a leader that has timed out.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(WRITE_TIMEOUT_MS as u64 + 1000);
/// A principal may queue no more than it leaves free, so one gets half of this.
const QUEUED_BYTES_MAX: usize = 64 << 20;
/// What a small command counts for, which bounds the length of the queue.
const QUEUED_BYTES_MIN: usize = 8 << 10;

/// Fails if the sender of a command has used up its share of a registry that is half full.
pub(crate) type ShareCheck = Box<dyn FnOnce(&RegistryState) -> Result<(), RegistryError> + Send>;

/// The limits that apply to the sender of a command.
pub(crate) struct Admission {
    pub(crate) quota_turn: Option<QuotaTurn>,
    pub(crate) share_check: Option<ShareCheck>,
}

pub(super) struct Submissions {
    queued_bytes: Semaphore,
    queued_bytes_by_principal: Lanes,
    /// Only one command of each principal waits for `turn`.
    turn_by_principal: Lanes,
    /// A broker sends one command at a time, so the leader's queue has at most one of each broker.
    turn: Mutex<()>,
    pub(super) succeeded: Counter,
    pub(super) failed: Counter,
}

impl Submissions {
    pub(super) fn new() -> Submissions {
        let (succeeded, failed, turn) = Default::default();
        Submissions {
            queued_bytes: Semaphore::new(QUEUED_BYTES_MAX),
            queued_bytes_by_principal: Lanes::new(QUEUED_BYTES_MAX),
            turn_by_principal: Lanes::new(1),
            turn,
            succeeded,
            failed,
        }
    }
}

impl SchemaRegistry {
    /// Runs a command on the leader. A command that fails with a server error, or whose caller is cancelled, may still take effect.
    pub(crate) async fn submit(
        &self,
        tenant: &Tenant,
        command: Command,
        admission: Admission,
    ) -> Result<CommandResult, RegistryError> {
        if !self.cluster.accepts_writes {
            let node = self.cluster.config.node_id;
            return Err(read_only(&format!("schema.registry.listener is not set on broker {node}")));
        }
        let (Admission { quota_turn, share_check }, mut written_bytes) = (admission, 0);
        let result = Box::pin(self.submit_in_turn(tenant, command, share_check, &mut written_bytes)).await;
        if let Some(turn) = quota_turn {
            self.write_throttles.charge(turn, tenant, written_bytes);
        }
        match &result {
            Ok(_) => {
                self.submissions.succeeded.add(1);
                // Hits by id do not catch up. The write is committed even if this fails.
                drop(self.catch_up_promptly().await);
            }
            Err(error) if error.status() >= 500 => self.submissions.failed.add(1),
            Err(_) => {}
        }
        result
    }

    async fn submit_in_turn(
        &self,
        tenant: &Tenant,
        command: Command,
        share_check: Option<ShareCheck>,
        written_bytes: &mut usize,
    ) -> Result<CommandResult, RegistryError> {
        let principal = tenant.principal.text();
        let is_idempotent = matches!(command, Command::Register { .. } | Command::SetConfig { .. });
        let json = Bytes::from(serde_json::to_vec(&command).map_err(invalid_json)?);
        drop(command);
        let cost = json.len().clamp(QUEUED_BYTES_MIN, QUEUED_BYTES_MAX) as u32;
        let own_bytes = self.submissions.queued_bytes_by_principal.of(principal);
        if QUEUED_BYTES_MAX - own_bytes.available_permits()
            > self.submissions.queued_bytes.available_permits()
        {
            return Err(overloaded());
        }
        let _own = own_bytes.try_acquire_many(cost).map_err(|_| overloaded())?;
        let _queued = self.submissions.queued_bytes.try_acquire_many(cost).map_err(|_| overloaded())?;
        // A write to an unreachable leader would have an unknown outcome, while a failed read has none.
        let state = self.catch_up().await?;
        let start_by = Instant::now() + START_TIMEOUT;
        let own_turn = self.submissions.turn_by_principal.of(principal).acquire_owned();
        let _own_turn = timeout_at(start_by, own_turn).await.map_err(|_| overloaded())?;
        // A check before the principal's turn would pass all of its queued commands on the same state.
        if let Some((check, state)) = share_check.zip(self.snapshot().filter(|it| it.is_half_full())) {
            self.compute(tenant, move || check(&state)).await??;
        }
        let _turn = timeout_at(start_by, self.submissions.turn.lock()).await.map_err(|_| overloaded())?;
        if self.cluster.leader().is_none() {
            let decision = self.decide_batches(state, json.clone(), usize::MAX).await?;
            if decision.batches.is_empty() {
                return Ok(decision.result);
            }
            self.create_topic().await?;
        }
        self.send_to_leader(json, is_idempotent, start_by, written_bytes).await
    }

    /// Sets `written_bytes` to what the leader reports. If it reports nothing, the command's size stands in for that.
    async fn send_to_leader(
        &self,
        command: Bytes,
        is_idempotent: bool,
        start_by: Instant,
        written_bytes: &mut usize,
    ) -> Result<CommandResult, RegistryError> {
        let mut may_have_written = false;
        let mut error = loop {
            let Some(leader) = self.cluster.leader() else {
                break RegistryError::new(
                    RegistryError::NO_LEADER,
                    format!("Topic {SCHEMAS_TOPIC} is unknown to this broker"),
                );
            };
            let request = SchemaLogRequest {
                command: command.clone(),
                timeout_ms: WRITE_TIMEOUT_MS,
                ..leader.request(SchemaLogRequest::WRITE)
            };
            let error = match self.call_leader(leader, request, Instant::now() + RESPONSE_TIMEOUT).await {
                Ok(response) => {
                    *written_bytes += usize::try_from(response.written_bytes).unwrap_or(command.len());
                    return serde_json::from_slice(&response.data).map_err(invalid_json)?;
                }
                Err(error) => error,
            };
            if error.may_have_written() {
                (may_have_written, *written_bytes) = (true, command.len());
            }
            // A new leader epoch fences the first attempt, which could otherwise run after the client's next command.
            let replaced = timeout(FAILOVER_WAIT, self.cluster.until_leader_changes(Some(leader)));
            let may_retry = Instant::now() < start_by
                && (!error.may_have_written() || (is_idempotent && replaced.await.is_ok()));
            if !may_retry {
                break leader.explain(&error);
            }
            sleep(RETRY_BACKOFF).await;
        };
        if may_have_written {
            error.message.push_str(". The change may still take effect");
        }
        Err(error)
    }
}

pub(super) fn overloaded() -> RegistryError {
    RegistryError::new(RegistryError::TIMEOUT, "Too many writes to the schema registry are waiting")
}

pub(super) fn invalid_json(error: serde_json::Error) -> RegistryError {
    RegistryError::new(
        RegistryError::FORWARDING,
        format!("Cannot forward the request or its result: {error}"),
    )
}
