//! What a partition's queue remembers about idempotent producers.
//!
//! A log accepts any first sequence from a producer that it does not know. If a later batch overtakes a failed one there, the retry of the
//! failed one is out of order for good (KAFKA-15591).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::producer_order::{EarlierBatches, FailedBatch, Sequence};
use crate::types::ProducerId;

/// The batches that were sent behind a failed one have arrived by then, and no source has expired a producer yet.
pub(super) const RETENTION: Duration = Duration::from_secs(30);
const PRODUCERS_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Producers {
    /// When the source last accepted a batch.
    accepted: BTreeMap<ProducerId, Instant>,
    /// The first batch that the producer has to send again.
    failed: BTreeMap<ProducerId, (FailedBatch, Instant)>,
}

impl Producers {
    pub(super) fn on_accepted(&mut self, sequence: Sequence) {
        if self.accepted.len() >= PRODUCERS_MAX {
            self.accepted.clear();
        }
        self.accepted.insert(sequence.producer, Instant::now());
    }

    /// True if the source rejects a gap in this producer's sequence.
    pub(super) fn is_known_at_source(&self, producer: ProducerId) -> bool {
        self.accepted.get(&producer).is_some_and(|at| at.elapsed() < RETENTION)
    }

    /// Returns what the arrival of a batch shows about its producer's earlier ones, and stops waiting for them if they are complete.
    pub(super) fn on_arrival(&mut self, sequence: Sequence, assumed: EarlierBatches) -> EarlierBatches {
        let Some((failed, _)) = self.failed.get_mut(&sequence.producer) else { return assumed };
        let earlier = failed.earlier_batches(sequence, assumed);
        if earlier == EarlierBatches::Complete && failed.is_before(sequence) {
            // Old attempts of later batches may be ahead of this one in the queue, and must not overtake it.
            *failed = FailedBatch::new(sequence, None);
        }
        earlier
    }

    /// Records a retriable error. `is_gap` means that the batch failed only because an earlier one is missing.
    pub(super) fn on_failed(&mut self, sequence: Sequence, queued_at: Instant, is_gap: bool) {
        if self.failed.len() >= PRODUCERS_MAX {
            self.failed.retain(|_, (_, at)| queued_at < *at + RETENTION);
        }
        let (follows_failure, has_room) =
            (self.follows_failure(sequence, queued_at), self.failed.len() < PRODUCERS_MAX);
        match self.failed.get_mut(&sequence.producer) {
            Some((failed, _)) if follows_failure && is_gap => failed.on_blocked(sequence),
            None if !has_room => {}
            previous => {
                let failed = FailedBatch::new(sequence, previous.filter(|_| follows_failure).map(|it| &it.0));
                self.failed.insert(sequence.producer, (failed, Instant::now()));
            }
        }
    }

    pub(super) fn on_acknowledged(&mut self, sequence: Sequence) {
        if self.failed.get(&sequence.producer).is_some_and(|(failed, _)| !failed.is_after(sequence)) {
            self.failed.remove(&sequence.producer);
        }
    }

    pub(super) fn follows_failure(&self, sequence: Sequence, queued_at: Instant) -> bool {
        self.failed
            .get(&sequence.producer)
            .is_some_and(|(failed, at)| failed.is_before(sequence) && queued_at < *at + RETENTION)
    }

    pub(super) fn has_recent_failures(&self) -> bool {
        self.failed.values().any(|(_, at)| at.elapsed() < RETENTION)
    }
}
