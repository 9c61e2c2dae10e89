//! What a partition's queue remembers about idempotent producers.
//!
//! A log accepts any first sequence from a producer that it does not know. If a later batch overtakes a failed one there, the retry of the
//! failed one is out of order for good (KAFKA-15591).

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::types::{ProducerEpoch, ProducerId};
use crate::wire::batch::BatchHeader;

/// The batches that were sent behind a failed one have arrived by then, and no source has expired a producer yet.
pub(super) const RETENTION: Duration = Duration::from_secs(30);
const PRODUCERS_MAX: usize = 1000;

/// The place of a batch among those of its producer.
#[derive(Clone, Copy)]
pub(super) struct Sequence {
    pub(super) producer: ProducerId,
    pub(super) epoch: ProducerEpoch,
    pub(super) first: i32,
}

impl Sequence {
    pub(super) fn of(records: &[u8]) -> Option<Sequence> {
        let header = BatchHeader::new(records).filter(BatchHeader::has_producer_id)?;
        Some(Sequence {
            producer: header.producer_id(),
            epoch: header.producer_epoch(),
            first: header.base_sequence(),
        })
    }

    /// Sequence numbers continue at 0 after `i32::MAX`.
    fn is_after(self, other: Sequence) -> bool {
        self.epoch == other.epoch && (1..1 << 30).contains(&(self.first.wrapping_sub(other.first) & i32::MAX))
    }
}

#[derive(Default)]
pub(super) struct Producers {
    /// When the source last accepted a batch.
    accepted: BTreeMap<ProducerId, Instant>,
    /// The first batch that the producer has to send again.
    failed: BTreeMap<ProducerId, (Sequence, Instant)>,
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

    pub(super) fn on_failed(&mut self, sequence: Sequence, queued_at: Instant) {
        if self.failed.len() >= PRODUCERS_MAX {
            self.failed.retain(|_, (_, at)| queued_at < *at + RETENTION);
        }
        if !self.follows_failure(sequence, queued_at) && self.failed.len() < PRODUCERS_MAX {
            self.failed.insert(sequence.producer, (sequence, Instant::now()));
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
            .is_some_and(|&(failed, at)| sequence.is_after(failed) && queued_at < at + RETENTION)
    }

    pub(super) fn has_recent_failures(&self) -> bool {
        self.failed.values().any(|(_, at)| at.elapsed() < RETENTION)
    }
}
