//! The task that follows `_schemas` and publishes the state.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::cluster::{LeaderError, RETRY_BACKOFF, SchemasLeader};
use super::replay::ReplayedLog;
use super::{SCHEMAS_TOPIC, SchemaRegistry};
use crate::schema::messages::schema_registry::{SchemaLogRequest, SchemaLogResponse};
use crate::schema_registry::state::RegistryError;
use crate::types::{ErrorCode, Offset, TopicId};

/// How long hits by id and validation can lag behind a deletion.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// A load must end within `delete.retention.ms`, but gets at least this long.
const LOAD_TIME_MIN: Duration = Duration::from_secs(30);

/// A log that was read to its end.
struct LoadedLog {
    topic_id: TopicId,
    log_start_offset: Offset,
    log: ReplayedLog,
}

struct LogReader<'a> {
    registry: &'a SchemaRegistry,
    loaded: Option<LoadedLog>,
    has_warned: bool,
}

pub(super) async fn run(registry: Arc<SchemaRegistry>) {
    let (handle, cluster) = (&registry.reader, &registry.cluster);
    let mut reader = LogReader { registry: &registry, loaded: None, has_warned: false };
    loop {
        let (ticket, leader) = (handle.last_ticket.load(Ordering::SeqCst), cluster.leader());
        handle.progress.send_modify(|it| _ = it.reading_since.get_or_insert_with(Instant::now));
        let error = reader.catch_up().await.err();
        let has_failed = error.is_some();
        reader.report(ticket, error);
        if has_failed {
            sleep(RETRY_BACKOFF).await;
            if handle.progress.receiver_count() > 0 {
                continue;
            }
        }
        tokio::select! {
            biased;
            () = handle.wake.notified() => {}
            () = cluster.until_leader_changes(leader) => {}
            () = sleep(POLL_INTERVAL), if leader.is_some() || has_failed => {}
        }
    }
}

impl LogReader<'_> {
    async fn catch_up(&mut self) -> Result<(), RegistryError> {
        let leader = self.registry.cluster.find_leader().await?;
        if self.loaded.as_ref().is_some_and(|it| leader.is_none_or(|leader| leader.topic_id != it.topic_id)) {
            self.registry.state.store(None);
            self.unload("the topic was deleted");
        }
        let Some(leader) = leader else {
            self.registry.state.store(Some(Arc::default()));
            self.registry.reader.progress.send_modify(|it| it.next_offset = 0);
            return Ok(());
        };
        self.read_to_end(leader).await
    }

    /// Keeps nothing of a read that fails: the next leader may have removed the tombstone of a record that this one still had.
    async fn read_to_end(&mut self, leader: SchemasLeader) -> Result<(), RegistryError> {
        let began = Instant::now();
        let mut log = self.loaded.as_ref().map(|it| it.log.clone()).unwrap_or_default();
        let last = loop {
            let response = match self.read(leader, &log).await {
                Err(LeaderError::Rejected(ErrorCode::OffsetOutOfRange)) if self.loaded.is_some() => {
                    // The ids of the old state may name other schemas by now.
                    self.registry.state.store(None);
                    log = self.unload("the log was truncated, so registrations may be lost");
                    continue;
                }
                response => response.map_err(|error| leader.explain(&error))?,
            };
            log = self.replay(log, &response).await?;
            match &self.loaded {
                Some(loaded) if loaded.log_start_offset < response.log_start_offset => {
                    log = self.unload("records were deleted from the start of the log");
                }
                Some(loaded) if loaded.log.missing_offsets < log.missing_offsets => {
                    log = self.unload("compaction removed records that this broker had not read");
                }
                _ if log.next_offset >= response.high_watermark => break response,
                _ => {}
            }
        };
        match &self.loaded {
            Some(loaded) if loaded.log.next_offset == log.next_offset => return Ok(()),
            Some(_) => {}
            None => finish_load(&log, &last, began.elapsed())?,
        }
        self.registry.state.store(Some(Arc::new(log.state.clone())));
        self.registry.reader.progress.send_modify(|it| it.skipped_records = log.ignored_records);
        self.loaded =
            Some(LoadedLog { topic_id: leader.topic_id, log_start_offset: last.log_start_offset, log });
        Ok(())
    }

    async fn read(&self, leader: SchemasLeader, log: &ReplayedLog) -> Result<SchemaLogResponse, LeaderError> {
        let (offset, (last_batch_epoch, last_batch_end)) =
            (log.next_offset, log.last_batch.unwrap_or((-1, 0)));
        let request = SchemaLogRequest {
            offset,
            last_batch_epoch,
            last_batch_end,
            ..leader.request(SchemaLogRequest::READ)
        };
        self.registry.call_leader(leader, request, Instant::now() + READ_TIMEOUT).await
    }

    async fn replay(
        &self,
        mut log: ReplayedLog,
        response: &SchemaLogResponse,
    ) -> Result<ReplayedLog, RegistryError> {
        let (bytes, next_offset) = (response.data.clone(), response.next_offset);
        if next_offset > log.next_offset {
            let replayed =
                self.registry.env.tasks.run_blocking(move || log.replay(&bytes, next_offset)).await;
            let replayed = replayed.unwrap_or_else(|| Err("The broker is stopping".to_owned()));
            log = replayed.map_err(|cause| RegistryError::new(RegistryError::STORE, cause))?;
        }
        self.registry.reader.progress.send_modify(|it| it.next_offset = next_offset);
        Ok(log)
    }

    /// Returns the empty log from which the reload starts.
    fn unload(&mut self, cause: &str) -> ReplayedLog {
        tracing::warn!("Reloading the schema registry from {SCHEMAS_TOPIC}-0: {cause}");
        self.registry
            .reader
            .progress
            .send_modify(|it| (it.reloads, it.skipped_records) = (it.reloads + 1, 0));
        self.loaded = None;
        ReplayedLog::default()
    }

    fn report(&mut self, ticket: u64, error: Option<RegistryError>) {
        let progress = &self.registry.reader.progress;
        progress.send_modify(|it| {
            if error.is_none() {
                (it.served_ticket, it.reading_since) = (ticket, None);
            }
            it.error = error;
        });
        let lasting = progress.borrow().lasting_error().cloned();
        match (std::mem::replace(&mut self.has_warned, lasting.is_some()), lasting) {
            (false, Some(error)) => {
                tracing::warn!("The schema registry serves only the schemas that it has read. {error}")
            }
            (true, None) => tracing::info!("The schema registry has caught up with {SCHEMAS_TOPIC}-0"),
            _ => {}
        }
    }
}

/// Fails if compaction may have removed the tombstone of a record that was read earlier in the load.
fn finish_load(log: &ReplayedLog, last: &SchemaLogResponse, elapsed: Duration) -> Result<(), RegistryError> {
    let (ms, retention_ms) = (elapsed.as_millis(), last.delete_retention_ms.unsigned_abs());
    if elapsed > LOAD_TIME_MIN.max(Duration::from_millis(retention_ms)) {
        let message =
            format!("Loading {SCHEMAS_TOPIC}-0 took {ms} ms. Raise its delete.retention.ms ({retention_ms})");
        return Err(RegistryError::new(RegistryError::TIMEOUT, message));
    }
    let (versions, start, end) = (log.state.version_count(), last.log_start_offset, log.next_offset);
    tracing::info!(
        "Loaded {versions} schema versions from offsets {start} to {end} of {SCHEMAS_TOPIC}-0 in {ms} ms"
    );
    Ok(())
}
