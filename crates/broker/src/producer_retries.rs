//! Tracks which failed batch an idempotent producer has yet to retry. The partition's `ProducerOrder` decides what may be written meanwhile.
//!
//! A connection tracks the batches that it rejects. A mirror's queue tracks forwarded batches, which fail later.

use std::collections::VecDeque;

use crate::replica::PendingBatches;
use crate::storage::producer_state::{BATCHES_RETAINED, is_later_sequence};
use crate::types::{ProducerEpoch, ProducerId};
use crate::wire::batch::BatchHeader;

/// A round of retries may arrive in any order, so a batch can come twice between two attempts of the failed one. A third time shows that
/// the failed one went to another leader or was abandoned.
const BLOCKED_ATTEMPTS: usize = 2;

/// The position of a batch among those of its producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Sequence {
    pub(crate) producer: ProducerId,
    pub(crate) epoch: ProducerEpoch,
    pub(crate) first: i32,
}

impl Sequence {
    /// `None` unless the producer is idempotent.
    pub(crate) fn of(records: &[u8]) -> Option<Sequence> {
        let header = BatchHeader::new(records).filter(BatchHeader::has_producer_id)?;
        Some(Sequence {
            producer: header.producer_id(),
            epoch: header.producer_epoch(),
            first: header.base_sequence(),
        })
    }

    /// The position of the following batch, if this one has so many records.
    pub(crate) fn next(self, records: i32) -> Sequence {
        Sequence { first: self.first.wrapping_add(records) & i32::MAX, ..self }
    }

    fn has_same_producer(self, other: Sequence) -> bool {
        (self.producer, self.epoch) == (other.producer, other.epoch)
    }

    fn is_after(self, other: Sequence) -> bool {
        self.has_same_producer(other) && is_later_sequence(self.first, other.first)
    }
}

/// What is known about the batches that a producer sent before the current one.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
pub(crate) enum EarlierBatches {
    /// Those that are in flight went to this broker.
    #[default]
    SentHere,
    /// Some may be in flight to an earlier leader. Only the Java producer does that.
    SentAnywhere,
    /// The producer will not send any of them again.
    Complete,
}

impl EarlierBatches {
    /// What to assume of a client with this software name (KIP-511).
    pub(crate) fn of_client(software: &str) -> EarlierBatches {
        if software == "apache-kafka-java" { EarlierBatches::SentAnywhere } else { EarlierBatches::SentHere }
    }

    /// Only Java's batches count as possibly in flight elsewhere, because the resulting error harms other clients: kafkajs can lose
    /// records in a retry, and franz-go waits for seconds.
    pub(crate) fn pending(self, has_failed: bool) -> PendingBatches {
        PendingBatches { has_failed, may_be_elsewhere: self == EarlierBatches::SentAnywhere }
    }
}

/// The oldest batch that a producer has to send again, and the attempts that have failed since.
#[derive(Debug)]
pub(crate) struct FailedBatch {
    oldest: Sequence,
    /// The batch with the latest sequence that has failed.
    latest: Sequence,
    /// The base sequences of the last attempts that failed only because of `oldest`.
    blocked: VecDeque<i32>,
}

impl FailedBatch {
    /// Records a batch that failed with a retriable error of its own. `previous` is the record that the result replaces.
    pub(crate) fn new(sequence: Sequence, previous: Option<&FailedBatch>) -> FailedBatch {
        let oldest = previous.filter(|it| it.is_before(sequence)).map_or(sequence, |it| it.oldest);
        let latest = previous.map(|it| it.latest).filter(|it| it.is_after(sequence)).unwrap_or(sequence);
        FailedBatch { oldest, latest, blocked: VecDeque::new() }
    }

    pub(crate) fn is_before(&self, sequence: Sequence) -> bool {
        sequence.is_after(self.oldest)
    }

    pub(crate) fn epoch(&self) -> ProducerEpoch {
        self.oldest.epoch
    }

    /// Returns `Complete` if the arrival of this batch shows it, and `assumed` otherwise.
    pub(crate) fn earlier_batches(&self, sequence: Sequence, assumed: EarlierBatches) -> EarlierBatches {
        // The Java producer retries a batch only when all earlier ones are complete.
        let is_java_retry = assumed == EarlierBatches::SentAnywhere && !sequence.is_after(self.latest);
        let attempts = self.blocked.iter().filter(|&&first| first == sequence.first).count();
        if sequence.has_same_producer(self.oldest) && (is_java_retry || attempts >= BLOCKED_ATTEMPTS) {
            EarlierBatches::Complete
        } else {
            assumed
        }
    }

    /// Records a later batch that failed only because of this one.
    pub(crate) fn on_blocked(&mut self, sequence: Sequence) {
        debug_assert!(self.is_before(sequence));
        if self.blocked.len() == BLOCKED_ATTEMPTS * BATCHES_RETAINED {
            self.blocked.pop_front();
        }
        self.blocked.push_back(sequence.first);
        if sequence.is_after(self.latest) {
            self.latest = sequence;
        }
    }

    /// Waits for this batch instead of an earlier one.
    pub(crate) fn skip_to(&mut self, sequence: Sequence) {
        *self = FailedBatch { oldest: sequence, ..FailedBatch::new(sequence, Some(self)) };
    }

    /// Records an acknowledged batch. Returns true if the producer still has to retry a later one.
    pub(crate) fn on_acknowledged(&mut self, sequence: Sequence, records: i32) -> bool {
        let has_later = self.latest.is_after(sequence);
        if has_later && !self.oldest.is_after(sequence) {
            self.skip_to(sequence.next(records));
        }
        has_later
    }
}
