//! What a partition's queue remembers about idempotent producers.
//!
//! A log accepts any first sequence from a producer that it does not know. If a later batch overtakes a failed one there, the retry of the
//! failed one is out of order for good (KAFKA-15591).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::producer_retries::{EarlierBatches, FailedBatch, Sequence};
use crate::types::ProducerId;

/// The batches that were sent behind a failed one have arrived by then, and a source rarely expires a producer so soon.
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

    /// True if the source can be expected to reject a gap in this producer's sequence.
    pub(super) fn is_known_at_source(&self, producer: ProducerId) -> bool {
        self.accepted.get(&producer).is_some_and(|at| at.elapsed() < RETENTION)
    }

    /// Returns what the arrival of a batch shows about its producer's earlier ones, and stops waiting for them if they are complete.
    pub(super) fn on_arrival(&mut self, sequence: Sequence, assumed: EarlierBatches) -> EarlierBatches {
        let Some((failed, _)) = self.failed.get_mut(&sequence.producer) else { return assumed };
        let earlier = failed.earlier_batches(sequence, assumed);
        if earlier == EarlierBatches::Complete && failed.is_before(sequence) {
            // Old attempts of later batches may be ahead of this one in the queue, and must not overtake it.
            failed.skip_to(sequence);
        }
        earlier
    }

    /// Records a retriable error. `is_gap` means that the batch failed only because an earlier one is missing.
    pub(super) fn on_failed(&mut self, sequence: Sequence, queued_at: Instant, is_gap: bool) {
        if self.has_old_epoch(sequence) {
            return;
        }
        if self.failed.len() >= PRODUCERS_MAX {
            self.failed.retain(|_, (_, at)| queued_at < *at + RETENTION);
        }
        let has_room = self.failed.len() < PRODUCERS_MAX;
        match self.failed.get_mut(&sequence.producer).filter(|(_, at)| queued_at < *at + RETENTION) {
            Some((failed, _)) if is_gap && failed.is_before(sequence) => failed.on_blocked(sequence),
            None if !has_room => {}
            previous => {
                let failed = FailedBatch::new(sequence, previous.map(|(failed, _)| &*failed));
                self.failed.insert(sequence.producer, (failed, Instant::now()));
            }
        }
    }

    /// The source's acceptance is not enough to end a failure, because a failover may still append the batches locally.
    pub(super) fn on_acknowledged(&mut self, sequence: Sequence, records: i32) {
        if !self.has_old_epoch(sequence)
            && let Some((failed, _)) = self.failed.get_mut(&sequence.producer)
            && !failed.on_acknowledged(sequence, records)
        {
            self.failed.remove(&sequence.producer);
        }
    }

    /// A batch can stay in flight to the source until after its producer has started a new epoch. Its result says nothing about that epoch.
    fn has_old_epoch(&self, sequence: Sequence) -> bool {
        self.failed.get(&sequence.producer).is_some_and(|(failed, _)| sequence.epoch < failed.epoch())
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

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(epoch: i16, first: i32) -> Sequence {
        Sequence { producer: 7, epoch, first }
    }

    #[test]
    fn a_late_result_from_an_old_epoch_does_not_erase_a_failure() {
        let (mut producers, now) = (Producers::default(), Instant::now());
        producers.on_failed(batch(1, 0), now, false);
        producers.on_failed(batch(0, 0), now, false);
        assert!(producers.follows_failure(batch(1, 1), now));
        producers.on_acknowledged(batch(0, 0), 1);
        assert!(producers.follows_failure(batch(1, 1), now));
        producers.on_acknowledged(batch(2, 0), 1);
        assert!(!producers.has_recent_failures());
    }

    #[test]
    fn a_failure_outlasts_the_acknowledgement_of_an_earlier_batch() {
        let (mut producers, now) = (Producers::default(), Instant::now());
        for first in [0, 1, 0] {
            producers.on_failed(batch(0, first), now, false);
        }
        producers.on_acknowledged(batch(0, 0), 1);
        assert_eq!([1, 2].map(|first| producers.follows_failure(batch(0, first), now)), [false, true]);
        producers.on_acknowledged(batch(0, 1), 1);
        assert!(!producers.has_recent_failures());
    }

    #[test]
    fn an_old_attempt_does_not_overtake_the_retry_that_ends_the_wait() {
        let (mut producers, now) = (Producers::default(), Instant::now());
        for first in [0, 1, 0] {
            producers.on_failed(batch(0, first), now, false);
        }
        assert_eq!(producers.on_arrival(batch(0, 1), EarlierBatches::SentAnywhere), EarlierBatches::Complete);
        assert_eq!([1, 2].map(|first| producers.follows_failure(batch(0, first), now)), [false, true]);
    }
}
