//! The leader's side of a write. It keeps nothing between commands that a timeout or a cancellation could leave inconsistent.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::compute::ComputeQueue;
use super::log_read::committed_end;
use super::submit::invalid_json;
use super::{SCHEMAS_TOPIC, SchemaRegistry};
use crate::env::Tasks;
use crate::replica::{Acks, Append, Partition, ProduceWaitSlot, Verification};
use crate::schema::messages::schema_registry::{SchemaLogRequest, SchemaLogResponse};
use crate::schema_registry::state::{CommandResult, RegistryError, RegistryState, decide, pack, quota_bytes};
use crate::storage::validate::AppendOrigin;
use crate::types::{ErrorCode, LeaderEpoch, Offset, WriteBug};

const GROUP_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Part or all of the command may commit.
const UNKNOWN_OUTCOME: WriteError = WriteError::Log(ErrorCode::RequestTimedOut);

pub(super) struct Writer {
    /// Held for a whole command. It stores the time and the result of the last search for an outside registry.
    turn: Mutex<Option<(Instant, bool)>>,
    decisions: ComputeQueue,
}

impl Writer {
    pub(super) fn new(tasks: &Tasks) -> Writer {
        Writer { turn: Mutex::default(), decisions: ComputeQueue::new(tasks, 1) }
    }
}

pub(super) struct Decision {
    pub(super) batches: Vec<Vec<u8>>,
    pub(super) result: CommandResult,
    written_bytes: usize,
}

enum WriteError {
    /// The client gets this error.
    Command(RegistryError),
    /// Nothing was appended and the sender retries, except after [`UNKNOWN_OUTCOME`].
    Log(ErrorCode),
}

impl SchemaRegistry {
    /// The response's data is the JSON of a `Result<CommandResult, RegistryError>`.
    pub(super) async fn serve_write(
        &self,
        request: &SchemaLogRequest,
    ) -> Result<SchemaLogResponse, ErrorCode> {
        let wait = Duration::from_millis(request.timeout_ms.unsigned_abs().into());
        let (result, bytes) =
            match timeout(wait, Box::pin(self.write(request))).await.unwrap_or(Err(UNKNOWN_OUTCOME)) {
                Ok(decision) => (Ok(decision.result), decision.written_bytes),
                Err(WriteError::Command(error)) => (Err(error), 0),
                Err(WriteError::Log(code)) => return Err(code),
            };
        let data = serde_json::to_vec(&result).unwrap_or_default().into();
        Ok(SchemaLogResponse { data, written_bytes: bytes as i64, ..SchemaLogResponse::default() })
    }

    async fn write(&self, request: &SchemaLogRequest) -> Result<Decision, WriteError> {
        let mut group_check = self.writer.turn.lock().await;
        let (partition, epoch) =
            (self.cluster.partition(request).map_err(WriteError::Log)?, request.leader_epoch);
        committed_end(&partition, epoch).map_err(WriteError::Log)?;
        self.cluster.check_writable(&partition).map_err(WriteError::Command)?;
        if group_check.as_ref().is_none_or(|(at, _)| at.elapsed() >= GROUP_CHECK_INTERVAL) {
            let group = self.find_outside_registry().await;
            if let Some(group) = group.as_deref().filter(|_| !matches!(*group_check, Some((_, true)))) {
                let group = String::from_utf8_lossy(group);
                tracing::warn!(
                    "The schema registry rejects writes while another registry is active in group {group:?}"
                );
            }
            *group_check = Some((Instant::now(), group.is_some()));
        }
        if matches!(*group_check, Some((_, true))) {
            return Err(WriteError::Command(self.outside_registry_error()));
        }
        loop {
            let (_, log_end) = partition.try_log_offsets().map_err(WriteError::Log)?;
            let state = self.state_at(&partition, log_end).await?;
            let batch_bytes_max = partition.settings().log.validate.max_message_bytes;
            let decision = self.decide_batches(state, request.command.clone(), batch_bytes_max);
            let decision = decision.await.map_err(WriteError::Command)?;
            // A client may have produced to the topic meanwhile.
            if partition.try_log_offsets().map_err(WriteError::Log)?.1 == log_end {
                self.commit(&partition, epoch, log_end, &decision.batches).await?;
                return Ok(decision);
            }
        }
    }

    /// Waits for the uncommitted end of the log too, which holds the records of commands that timed out.
    async fn state_at(
        &self,
        partition: &Partition,
        log_end: Offset,
    ) -> Result<Arc<RegistryState>, WriteError> {
        if WriteBug::RegistryWritesBeforeReplay.is_planted() {
            return Ok(self.snapshot().unwrap_or_default());
        }
        if partition.watch_high_watermark().wait_for(|committed| *committed >= log_end).await.is_err() {
            return Err(WriteError::Log(ErrorCode::NotLeaderOrFollower));
        }
        self.catch_up().await.map_err(WriteError::Command)
    }

    pub(super) async fn decide_batches(
        &self,
        state: Arc<RegistryState>,
        command: Bytes,
        batch_bytes_max: usize,
    ) -> Result<Decision, RegistryError> {
        let (cache, now) = (Arc::clone(&self.cache), self.env.clock.now());
        let releaser = Arc::clone(&self.releaser);
        let job = move || {
            let _running = releaser.track_job();
            let command = serde_json::from_slice(&command).map_err(invalid_json)?;
            let (records, result) = decide(&state, &command, &*cache, now)?;
            let batches = pack(&records, now, batch_bytes_max)?;
            Ok(Decision { batches, result, written_bytes: quota_bytes(&records) })
        };
        self.writer.decisions.run(job).await?
    }

    async fn commit(
        &self,
        partition: &Arc<Partition>,
        epoch: LeaderEpoch,
        log_end: Offset,
        batches: &[Vec<u8>],
    ) -> Result<(), WriteError> {
        let (mut next_offset, mut last_wait) = (log_end, None);
        let append = Append {
            acks: Acks::All,
            origin: AppendOrigin::Coordinator,
            now: self.env.clock.now(),
            index: 0,
            verification: Verification::default(),
            in_epoch: Some(epoch),
        };
        for batch in batches {
            let mut slot = ProduceWaitSlot::default();
            match partition.append(batch, &append, &mut slot) {
                Ok(appended) if appended.first_offset == next_offset => {
                    next_offset = appended.last_offset + 1
                }
                // A write that the disk failed may reappear in recovery.
                Err(error) if next_offset == log_end && error.code != ErrorCode::KafkaStorageError => {
                    return Err(WriteError::Log(error.code));
                }
                Err(error) => return Err(interrupted(error.code.name())),
                Ok(_) => return Err(interrupted("a client produced to it at the same time")),
            }
            last_wait = slot.into_wait();
        }
        let Some(wait) = last_wait else { return Ok(()) };
        wait.done().await;
        if wait.failures().is_empty() { Ok(()) } else { Err(UNKNOWN_OUTCOME) }
    }
}

fn interrupted(cause: &str) -> WriteError {
    let message = format!("Failed to append to {SCHEMAS_TOPIC}-0: {cause}. The change may still take effect");
    WriteError::Command(RegistryError::new(RegistryError::STORE, message))
}
