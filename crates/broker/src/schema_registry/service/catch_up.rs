//! Waiting for the reader task. A caller takes a ticket, and one read to the leader's end serves all tickets taken before it began.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};

use super::{SCHEMAS_TOPIC, SchemaRegistry, reader};
use crate::schema_registry::state::{RegistryError, RegistryState};
use crate::types::Offset;

/// Enough to replace a leader that hangs, with the default `broker.lease.ms`.
pub(super) const FAILOVER_WAIT: Duration = Duration::from_secs(2);
/// Enough to notice that an outage has ended.
const OUTAGE_WAIT: Duration = Duration::from_millis(100);
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(5);
/// The timeout while the reader is advancing through a long log.
const LOAD_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct ReaderHandle {
    is_started: AtomicBool,
    pub(super) last_ticket: AtomicU64,
    pub(super) wake: Notify,
    /// Its receivers are the waiting callers.
    pub(super) progress: watch::Sender<ReaderProgress>,
}

impl ReaderHandle {
    pub(super) fn is_started(&self) -> bool {
        self.is_started.load(Ordering::Relaxed)
    }
}

#[derive(Default)]
pub(super) struct ReaderProgress {
    pub(super) served_ticket: u64,
    pub(super) next_offset: Offset,
    /// Since when the reader has been trying to reach the leader's end.
    pub(super) reading_since: Option<Instant>,
    pub(super) error: Option<RegistryError>,
    pub(super) reloads: u64,
    pub(super) skipped_records: u64,
}

impl ReaderProgress {
    fn reading_time(&self) -> Duration {
        self.reading_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    pub(super) fn lasting_error(&self) -> Option<&RegistryError> {
        self.error.as_ref().filter(|_| self.reading_time() >= CATCH_UP_TIMEOUT)
    }
}

impl SchemaRegistry {
    /// Starts to load and follow the log, unless that has happened.
    pub(crate) fn start(&self) {
        if !self.reader.is_started.swap(true, Ordering::Relaxed)
            && let Some(this) = self.this.upgrade()
        {
            self.env.tasks.spawn("schema registry reader", reader::run(this));
        }
    }

    /// A state with every write that any broker acknowledged before this call. It is empty if `_schemas` does not exist.
    pub(crate) async fn catch_up(&self) -> Result<Arc<RegistryState>, RegistryError> {
        self.catch_up_within(CATCH_UP_TIMEOUT).await
    }

    /// For a caller that can fall back to [`SchemaRegistry::snapshot`]. It waits for a failover, but not for a longer outage.
    pub(crate) async fn catch_up_promptly(&self) -> Result<Arc<RegistryState>, RegistryError> {
        let reading_time = self.reader.progress.borrow().reading_time();
        self.catch_up_within(FAILOVER_WAIT.saturating_sub(reading_time).max(OUTAGE_WAIT)).await
    }

    async fn catch_up_within(&self, wait: Duration) -> Result<Arc<RegistryState>, RegistryError> {
        let (began, mut progress) = (Instant::now(), self.reader.progress.subscribe());
        let ticket = self.reader.last_ticket.fetch_add(1, Ordering::SeqCst) + 1;
        self.start();
        self.reader.wake.notify_one();
        loop {
            let (offset_before, mut state) = (progress.borrow().next_offset, None);
            let is_served = |it: &ReaderProgress| {
                state = self.snapshot().filter(|_| it.served_ticket >= ticket);
                state.is_some()
            };
            drop(timeout(wait, progress.wait_for(is_served)).await);
            if let Some(state) = state {
                return Ok(state);
            }
            let ReaderProgress { next_offset, error, .. } = &*progress.borrow();
            if *next_offset == offset_before || began.elapsed() >= LOAD_TIMEOUT {
                let message = format!("Timed out reading {SCHEMAS_TOPIC}-0 at offset {next_offset}");
                return Err(error.clone().unwrap_or(RegistryError::new(RegistryError::TIMEOUT, message)));
            }
        }
    }
}
