//! Keeps a Java producer's first batch from being overtaken after a leader change (KAFKA-14359).
//!
//! A log accepts any sequence number from a producer that it does not know, because the producer's state may have expired. But the Java
//! producer sends to a new leader while its earlier batches are in flight to the old one. If the new leader appended such a batch, every
//! retry of the earlier ones would be out of order.
//!
//! That client always retries its oldest unacknowledged batch first. So a new leader rejects the batches of an unknown producer until it
//! sees sequence 0 or a retry. This costs an expired producer a retry.

use std::collections::BTreeMap;

use crate::storage::producer_state::is_later_sequence;
use crate::types::{Ms, ProducerEpoch, ProducerId};

/// How long a producer is assumed to have batches in flight to an earlier leader: three times the default `metadata.max.age.ms`.
const GUARDED_MS: Ms = 15 * 60_000;
/// Further producers are accepted at any sequence number, because their retries could not be recognized.
const PRODUCERS_MAX: usize = 10_000;

#[derive(Default)]
pub(in crate::replica) struct FirstBatches {
    guarded_until: Option<Ms>,
    /// The latest base sequence that was rejected.
    rejected: BTreeMap<(ProducerId, ProducerEpoch), i32>,
}

impl FirstBatches {
    pub(in crate::replica) fn after_leader_change(now: Ms) -> FirstBatches {
        FirstBatches { guarded_until: Some(now + GUARDED_MS), rejected: BTreeMap::new() }
    }

    /// False if [`FirstBatches::admit`] accepts every batch.
    pub(in crate::replica) fn is_guarded(&self) -> bool {
        self.guarded_until.is_some()
    }

    /// True if the batch may be the log's first of `producer`. Otherwise the caller has to make the producer retry.
    pub(in crate::replica) fn admit(
        &mut self,
        producer: (ProducerId, ProducerEpoch),
        sequence: i32,
        now: Ms,
    ) -> bool {
        self.expire(now);
        let is_admitted = !self.is_guarded()
            || match self.rejected.get(&producer) {
                Some(&latest) => !is_later_sequence(sequence, latest),
                None => sequence == 0 || self.rejected.len() >= PRODUCERS_MAX,
            };
        if !is_admitted {
            self.rejected.insert(producer, sequence);
        }
        is_admitted
    }

    pub(in crate::replica) fn expire(&mut self, now: Ms) {
        if self.guarded_until.is_some_and(|until| until <= now) {
            *self = FirstBatches::default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sequence_zero_and_retries_are_admitted() {
        let mut batches = FirstBatches::after_leader_change(0);
        assert!(batches.admit((1, 0), 0, 0));
        assert_eq!([5, 9, 5].map(|sequence| batches.admit((2, 0), sequence, 0)), [false, false, true]);
        assert!(batches.admit((2, 0), 3, 0), "its first attempt went to the old leader");
        assert_eq!([5, 5].map(|sequence| batches.admit((2, 1), sequence, 0)), [false, true]);
    }

    #[test]
    fn a_wrapped_sequence_is_not_a_retry() {
        let mut batches = FirstBatches::after_leader_change(0);
        let admitted = [i32::MAX, 0, 4, i32::MAX - 1].map(|sequence| batches.admit((1, 0), sequence, 0));
        assert_eq!(admitted, [false, false, false, true]);
    }

    #[test]
    fn the_guard_is_bounded_in_time_and_memory() {
        assert!(FirstBatches::default().admit((1, 0), 5, 0));
        let (mut batches, limit) = (FirstBatches::after_leader_change(0), PRODUCERS_MAX as ProducerId);
        assert!((0..limit).all(|id| !batches.admit((id, 0), 5, 0)));
        assert!(batches.admit((limit, 0), 5, 0));
        assert!(!batches.admit((0, 0), 6, GUARDED_MS - 1));
        assert!(batches.admit((0, 0), 7, GUARDED_MS));
        assert!(batches.rejected.is_empty());
    }
}
