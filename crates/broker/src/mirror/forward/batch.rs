//! A produced batch on its way through the forwarder.

use std::sync::Arc;

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, oneshot};
use tokio::time::Instant;

use super::BATCH_OVERHEAD_BYTES;
use crate::producer_retries::{EarlierBatches, Sequence};
use crate::replica::{Append, AppendError, Appended, Partition, ProduceWaitSlot};
use crate::storage::validate::{AppendPlan, Payload};
use crate::types::{ErrorCode, Offset};

/// The offsets of a batch, and what a local append still has to wait for.
pub(crate) type Outcome = Result<(Appended, ProduceWaitSlot), AppendError>;

/// The only error for a batch that may be written. After others, librdkafka may resend it under a new producer epoch.
pub(crate) fn timed_out(why: &str) -> AppendError {
    let message = format!("The write to a mirrored topic is not confirmed: {why}");
    AppendError { message: Some(message), ..ErrorCode::RequestTimedOut.into() }
}

/// A batch that is authorized and validated.
pub(crate) struct ProducedBatch<'a> {
    pub(crate) records: &'a [u8],
    pub(crate) plan: AppendPlan,
    pub(crate) append: Append,
    /// The connection has rejected an earlier batch of this producer with a retriable error.
    pub(crate) follows_failure: bool,
    pub(crate) earlier_batches: EarlierBatches,
}

impl ProducedBatch<'_> {
    pub(super) fn memory_bytes(&self) -> usize {
        let recompressed = if matches!(self.plan.payload, Payload::Input(_)) { 0 } else { self.plan.bytes };
        self.records.len() + recompressed + BATCH_OVERHEAD_BYTES
    }
}

pub(super) struct QueuedBatch {
    pub(super) partition: Arc<Partition>,
    pub(super) records: Bytes,
    pub(super) plan: AppendPlan,
    pub(super) append: Append,
    pub(super) ticket: Ticket,
}

/// What remains of a batch when a local append has consumed it.
pub(super) struct Ticket {
    /// The order of arrival at the partition's queue.
    pub(super) number: u64,
    /// `None` unless the producer is idempotent.
    pub(super) sequence: Option<Sequence>,
    pub(super) record_count: i32,
    pub(super) follows_failure: bool,
    pub(super) earlier_batches: EarlierBatches,
    pub(super) queued_at: Instant,
    pub(super) deadline: Instant,
    /// The local log end offset when the batch was last sent.
    pub(super) sent_at_offset: Offset,
    /// The source has the batch, or an attempt ended without a definite result.
    pub(super) may_be_written: bool,
    pub(super) outcome: oneshot::Sender<Outcome>,
    _memory: OwnedSemaphorePermit,
}

impl QueuedBatch {
    pub(super) fn new(
        batch: ProducedBatch<'_>,
        partition: Arc<Partition>,
        memory: OwnedSemaphorePermit,
        deadline: Instant,
    ) -> (QueuedBatch, oneshot::Receiver<Outcome>) {
        let ProducedBatch { records, plan, append, follows_failure, earlier_batches } = batch;
        let (outcome, receiver) = oneshot::channel();
        let ticket = Ticket {
            number: 0,
            sequence: Sequence::of(records),
            record_count: plan.records,
            follows_failure,
            earlier_batches,
            queued_at: Instant::now(),
            deadline,
            sent_at_offset: 0,
            may_be_written: false,
            outcome,
            _memory: memory,
        };
        // A slice would keep the whole request in memory, of which only this batch is charged.
        (QueuedBatch { partition, records: Bytes::copy_from_slice(records), plan, append, ticket }, receiver)
    }
}
