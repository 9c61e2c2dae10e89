//! Chooses the thread and the registry state for each pass over a batch.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::findings::{Findings, Stop};
use super::records::{Effort, PAYLOAD_BYTES_MAX, RecordChecker};
use super::resolver::Resolver;
use crate::config::schema_validation::SchemaValidation;
use crate::replica::{MEDIUM_BYTES_MAX, Partition};
use crate::schema_registry::SchemaRegistry;
use crate::schema_registry::state::{RegistryError, RegistryState};
use crate::security::lanes::Lanes;
use crate::storage::validate::{AppendPlan, ValidateError};
use crate::types::Ms;
use crate::wire::batch::BatchHeader;

/// The payloads of a larger batch would probably exceed the inline budget, and the work until then would be wasted.
const INLINE_PAYLOAD_BYTES_MAX: usize = 128 << 10;
const ASSUMED_COMPRESSION_RATIO: usize = 4;
/// Decompressing this many bytes takes about as long as one step.
const BYTES_PER_STEP: usize = 8;
/// The batches that wait for a background check.
const BACKGROUND_BYTES_MAX: usize = 32 << 20;
/// The memory of a background task besides its batch.
const TASK_BYTES: usize = 8 << 10;
/// After a failed catch-up, misses fail at once for this long. Each waiting batch holds up a connection that may carry other topics.
const FAILURE_BACKOFF: Duration = Duration::from_secs(1);

/// The result of one pass. The plan is usable even if the findings are incomplete.
pub(crate) type Pass = Result<(AppendPlan, Findings), ValidateError>;

/// What the checks of one broker share.
pub(crate) struct ValidationState {
    /// For the background checks of report mode. One permit is one byte.
    memory: Arc<Semaphore>,
    /// Only one background check at a time queues for a thread, so their backlog does not delay producers.
    turn: Mutex<()>,
    last_failure: parking_lot::Mutex<Option<(Instant, RegistryError)>>,
    /// Both queues serve in order of arrival, so a principal keeps its backlog here, where it delays no other.
    short_passes: Lanes,
    long_passes: Lanes,
}

impl ValidationState {
    /// A principal may run `threads` short passes at a time, and as many long ones as the queue of large batches runs.
    pub(crate) fn new(threads: usize) -> ValidationState {
        ValidationState {
            memory: Arc::new(Semaphore::new(BACKGROUND_BYTES_MAX)),
            turn: Mutex::new(()),
            last_failure: None.into(),
            short_passes: Lanes::new(threads),
            long_passes: Lanes::new((threads / 4).max(1)),
        }
    }
}

/// A produced batch, and what it is checked against.
#[derive(Clone)]
pub(crate) struct BatchCheck {
    pub(crate) registry: Arc<SchemaRegistry>,
    pub(crate) partition: Arc<Partition>,
    pub(crate) rules: Arc<SchemaValidation>,
    pub(crate) records: Bytes,
    pub(crate) now: Ms,
    /// The text of the producer's principal.
    pub(crate) principal: Arc<str>,
}

impl BatchCheck {
    /// Runs the first pass on this thread, and adds its cost in decompressed bytes to `work`. Returns `None` if the batch needs
    /// [`BatchCheck::first_off_thread`].
    ///
    /// It only borrows, because all connections would contend for the reference counts.
    #[inline]
    pub(crate) fn inline(
        registry: &SchemaRegistry,
        partition: &Partition,
        rules: &SchemaValidation,
        records: &[u8],
        now: Ms,
        work: &mut usize,
    ) -> Option<Pass> {
        let state = registry.borrow_snapshot();
        let resolver = Resolver { rules, state: state.as_deref(), cache: registry.cache() };
        let mut checker = RecordChecker::new(resolver, Effort::Small, false);
        if rules.checks_payload && has_large_payloads(records) {
            if !rules.is_report_only {
                return None;
            }
            checker.stop(Stop::Expensive, 0);
        }
        let validated = partition.validate_small(records, now, work, &mut checker);
        *work += checker.steps as usize * BYTES_PER_STEP;
        Some(validated?.map(|plan| (plan, checker.findings)))
    }

    /// Returns `None` if the node is shutting down.
    pub(crate) async fn first_off_thread(&self) -> Option<Pass> {
        if self.rules.checks_payload && !self.rules.is_report_only {
            self.thorough_pass(None).await
        } else {
            self.in_decompression_queue(Effort::Small, None).await
        }
    }

    /// Repeats the pass until `findings` are complete, or returns the cause that prevents it. If `registry_may_lag`, not even a
    /// catch-up proves that a schema is unregistered.
    pub(crate) async fn complete(
        &self,
        findings: &mut Findings,
        registry_may_lag: bool,
    ) -> Result<(), String> {
        let mut caught_up = None;
        while !findings.is_complete() {
            if findings.stopped_for(Stop::Miss) {
                if caught_up.is_some() {
                    return Err(
                        "their schema is not in the mirrored copy of _schemas, which may lag".to_owned()
                    );
                }
                caught_up =
                    Some(self.catch_up().await.map_err(|error| {
                        format!("the schema registry is unavailable ({})", error.message)
                    })?);
            }
            let _turn = if self.rules.is_report_only {
                Some(self.registry.validation.turn.lock().await)
            } else {
                None
            };
            let pass = self.thorough_pass(caught_up.clone().filter(|_| !registry_may_lag)).await;
            // The batch was well-formed before, so only a change of the topic's settings fails it here.
            *findings = pass.ok_or("the broker is shutting down")?.map_err(|error| error.to_string())?.1;
        }
        Ok(())
    }

    /// Copies the batch out of its request, for a background check. Returns `None` if too many batches are waiting.
    pub(crate) fn detach(&mut self) -> Option<OwnedSemaphorePermit> {
        let bytes = u32::try_from(self.records.len() + TASK_BYTES).ok()?;
        let memory = Arc::clone(&self.registry.validation.memory).try_acquire_many_owned(bytes).ok()?;
        self.records = Bytes::copy_from_slice(&self.records);
        Some(memory)
    }

    async fn catch_up(&self) -> Result<Arc<RegistryState>, RegistryError> {
        if self.rules.is_report_only {
            return self.registry.catch_up().await;
        }
        let last_failure = &self.registry.validation.last_failure;
        if let Some((_, error)) = last_failure.lock().as_ref().filter(|it| it.0.elapsed() < FAILURE_BACKOFF) {
            return Err(error.clone());
        }
        self.registry
            .catch_up_promptly()
            .await
            .inspect_err(|error| *last_failure.lock() = Some((Instant::now(), error.clone())))
    }

    /// A pass that only a miss can leave incomplete. Long ones move to the queue of large batches, so that short ones do not wait for them.
    async fn thorough_pass(&self, caught_up: Option<Arc<RegistryState>>) -> Option<Pass> {
        let (check, state) = (self.clone(), caught_up.clone());
        let lane = self.registry.validation.short_passes.of(&self.principal).acquire_owned().await.ok()?;
        let medium = move || {
            let _lane = lane;
            check.blocking_pass(MEDIUM_BYTES_MAX, Effort::Medium, state.as_deref())
        };
        let pass = self.registry.compute_for_produce(medium).await.ok().flatten();
        match pass.filter(|pass| !pass.as_ref().is_ok_and(|it| it.1.stopped_for(Stop::Expensive))) {
            None => {
                let lane = self.registry.validation.long_passes.of(&self.principal);
                let _lane = lane.acquire_owned().await.ok()?;
                self.in_decompression_queue(Effort::Full, caught_up).await
            }
            pass => pass,
        }
    }

    async fn in_decompression_queue(
        &self,
        effort: Effort,
        caught_up: Option<Arc<RegistryState>>,
    ) -> Option<Pass> {
        let copies =
            if self.rules.checks_payload && effort == Effort::Full { 2 * PAYLOAD_BYTES_MAX } else { 0 };
        let extra_bytes =
            self.partition.large_batch_validator(&self.records, self.now, usize::MAX).extra_bytes + copies;
        let check = self.clone();
        let job = move |_: &[u8], limit| match effort {
            Effort::Full if limit <= MEDIUM_BYTES_MAX => None,
            _ => check.blocking_pass(limit, effort, caught_up.as_deref()),
        };
        self.partition.decompression().run(self.records.clone(), extra_bytes, job).await
    }

    /// Returns `None` if the batch decompresses to more than `limit` bytes.
    fn blocking_pass(&self, limit: usize, effort: Effort, caught_up: Option<&RegistryState>) -> Option<Pass> {
        let snapshot = self.registry.snapshot();
        let state = caught_up.or(snapshot.as_deref());
        let resolver = Resolver { rules: &self.rules, state, cache: self.registry.cache() };
        let mut checker = RecordChecker::new(resolver, effort, caught_up.is_some());
        if effort == Effort::Small && self.rules.checks_payload {
            checker.stop(Stop::Expensive, 0);
        }
        let validator = self.partition.large_batch_validator(&self.records, self.now, usize::MAX);
        Some(validator.attempt(&self.records, limit, &mut checker)?.map(|plan| (plan, checker.findings)))
    }
}

fn has_large_payloads(records: &[u8]) -> bool {
    let is_compressed = BatchHeader::new(records).is_some_and(|it| it.compression() != 0);
    let ratio = if is_compressed { ASSUMED_COMPRESSION_RATIO } else { 1 };
    records.len() > INLINE_PAYLOAD_BYTES_MAX / ratio
}
