//! The part of a produce that the forwarder carries out. See `docs/architecture/mirror-log.md`.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::produce::{ACKS_WAIT_MIN, set_result};
use crate::api::RequestContext;
use crate::mirror::forward::{Forwarder, Outcome, ProducedBatch, timed_out};
use crate::replica::{AppendError, Appended, Partition};
use crate::schema::api::{ProduceRequest, ProduceResponse};

/// Applies to acks=0, and to clients that send no timeout.
const TIMEOUT_DEFAULT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(120);
/// A request that waits for memory counts against `queued.max.request.bytes`, and could block the follower fetches that free it.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(5);

/// The positions of a topic in the response, and of a partition in that topic.
type Position = (usize, usize);

/// The forwarder, if batches for `partition` must pass through it.
#[inline]
pub(super) fn forwarder_of<'a>(cx: &'a RequestContext, partition: &Partition) -> Option<&'a Arc<Forwarder>> {
    Some(cx.services().mirroring()?.forwarder()).filter(|forwarder| forwarder.handles(partition))
}

pub(super) struct MirroredProduce {
    deadline: Instant,
    memory_deadline: Instant,
    /// The memory for the next batch.
    reserved: Option<OwnedSemaphorePermit>,
    outcomes: Vec<(Position, oneshot::Receiver<Outcome>)>,
}

impl MirroredProduce {
    pub(super) fn new(cx: &RequestContext, request: &ProduceRequest) -> Box<MirroredProduce> {
        let timeout = match u64::try_from(request.timeout_ms) {
            Ok(ms @ 1..) if request.acks != 0 => Duration::from_millis(ms).clamp(ACKS_WAIT_MIN, TIMEOUT_MAX),
            _ => TIMEOUT_DEFAULT,
        };
        cx.connection.forwards_produces.store(true, Ordering::Relaxed);
        let now = Instant::now();
        let memory_wait = timeout.min(MEMORY_WAIT_MAX).min(cx.connection.scarce_wait_max());
        let (deadline, memory_deadline) = (now + timeout, now + memory_wait);
        Box::new(MirroredProduce { deadline, memory_deadline, reserved: None, outcomes: Vec::new() })
    }

    /// Reserves memory for the next batch. True if that takes a call of [`MirroredProduce::reserve`].
    pub(super) fn must_wait(&mut self, memory: &Arc<Semaphore>, bytes: usize) -> bool {
        // The batch for which the request waited may have been rejected since.
        let reserved = self
            .reserved
            .take()
            .filter(|permit| permit.num_permits() == bytes && Arc::ptr_eq(permit.semaphore(), memory));
        self.reserved = reserved.or_else(|| Arc::clone(memory).try_acquire_many_owned(bytes as u32).ok());
        self.reserved.is_none() && Instant::now() < self.memory_deadline
    }

    pub(super) async fn reserve(&mut self, memory: Arc<Semaphore>, bytes: usize) {
        self.reserved = timeout_at(self.memory_deadline, memory.acquire_many_owned(bytes as u32))
            .await
            .ok()
            .and_then(Result::ok);
    }

    /// Queues a batch. The offsets are unknown until [`MirroredProduce::complete`].
    pub(super) fn submit(
        &mut self,
        forwarder: &Arc<Forwarder>,
        partition: &Arc<Partition>,
        batch: ProducedBatch<'_>,
        position: Position,
    ) -> Result<Appended, AppendError> {
        let memory =
            self.reserved.take().ok_or_else(|| timed_out("the queue for mirrored topics is full"))?;
        self.outcomes.push((position, forwarder.submit(partition, batch, memory, self.deadline)));
        Ok(Appended { first_offset: -1, last_offset: -1, log_append_time: -1, log_start_offset: -1 })
    }

    /// Waits for the queued batches, and puts their outcomes into `response`.
    pub(super) async fn complete(mut self, cx: &RequestContext, response: &mut ProduceResponse) {
        self.reserved = None;
        for ((topic, partition), outcome) in self.outcomes {
            let result = tokio::select! {
                biased;
                result = committed(outcome) => result,
                () = cx.connection.fetch_waiter.ended() => Err(timed_out("the broker is shutting down")),
                () = sleep_until(self.deadline) => Err(timed_out("the batch was not written and copied back in time")),
            };
            set_result(cx, &mut response.responses[topic].partition_responses[partition], result);
        }
    }
}

async fn committed(outcome: oneshot::Receiver<Outcome>) -> Result<Appended, AppendError> {
    let (appended, wait) = outcome.await.map_err(|_| timed_out("the broker is shutting down"))??;
    let Some(wait) = wait.into_wait() else { return Ok(appended) };
    wait.done().await;
    wait.failures().first().map_or(Ok(appended), |&(_, error)| Err(error.into()))
}
