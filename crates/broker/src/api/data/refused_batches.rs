//! Batches of idempotent producers that a connection had refused, so that what was sent behind them is refused alike.
//!
//! A producer has several batches under way. Where the first one is refused for the moment and the next one comes after that moment, there
//! are two harms:
//!
//! * A log that does not know the producer would begin with the next one, since it lets a producer go on with any number: its records may
//!   be deleted. The first one is out of order for good then, and lost (KAFKA-15591).
//! * A log that knows it would say that the next one is out of order. librdkafka begins a new epoch for that, and sends all again that it
//!   has no answer for, on every partition. What was written of these is there twice.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use crate::producer_retries::{EarlierBatches, FailedBatch, Sequence};
use crate::types::{ErrorCode, PartitionIndex, TopicId, TopicName};

/// Partitions of which a connection remembers something. Of more than that nothing is known, as of those of a new connection.
const PLACES_MAX: usize = 1000;
/// What was under way when a batch was refused has come by then. Later its producer may have sent the batch elsewhere, and gone on.
const UNDER_WAY_MAX: Duration = Duration::from_secs(10);

/// A partition as produces name it: by its topic's id or by the name, of which the other is nil or empty.
pub(super) type Place = (TopicId, TopicName, PartitionIndex);

/// A batch that was refused for the moment.
#[derive(Debug)]
struct Refused {
    batch: FailedBatch,
    error: ErrorCode,
    at: Instant,
}

/// See the module. Of each partition, the first batch that was refused and has not come again.
#[derive(Default, Debug)]
pub struct RefusedBatches {
    first: BTreeMap<Place, Refused>,
    assumed: EarlierBatches,
}

impl RefusedBatches {
    /// Takes the client's software name, which determines how its retries are recognized.
    pub(in crate::api) fn set_software(&mut self, name: &str) {
        self.assumed = EarlierBatches::of_client(name);
    }

    /// Forgets what was refused so long ago that nothing sent behind it is under way any more.
    pub(super) fn forget_old(&mut self) {
        if self.first.is_empty() {
            return;
        }
        let now = Instant::now();
        self.first.retain(|_, refused| now.duration_since(refused.at) < UNDER_WAY_MAX);
    }

    /// Begins [`UNDER_WAY_MAX`] again, because this broker has delayed the requests that are in flight.
    pub(in crate::api) fn restart_expiry(&mut self) {
        self.first.values_mut().for_each(|refused| refused.at = Instant::now());
    }

    /// Returns what is known about the producer's earlier batches, and the error of one that has to be retried first.
    /// Calls `place` only if some batch has failed.
    pub(super) fn before(
        &self,
        turn: Sequence,
        place: impl FnOnce() -> Place,
    ) -> (EarlierBatches, Option<ErrorCode>) {
        let first = if self.first.is_empty() { None } else { self.first.get(&place()) };
        let Some(Refused { batch, error, .. }) = first else { return (self.assumed, None) };
        let earlier = batch.earlier_batches(turn, self.assumed);
        (earlier, (earlier != EarlierBatches::Complete && batch.is_before(turn)).then_some(*error))
    }

    /// Records a batch for which [`RefusedBatches::before`] has returned an error.
    pub(super) fn note_later(&mut self, turn: Sequence, place: &Place) {
        if let Some(first) = self.first.get_mut(place) {
            first.batch.on_blocked(turn);
        }
    }

    /// Takes in what became of a batch, unless it was refused for one before it only. One that is refused for good does not come again.
    pub(super) fn note(&mut self, turn: Sequence, error: Option<ErrorCode>, place: impl FnOnce() -> Place) {
        let error = match error {
            None if self.first.is_empty() => return,
            None => {
                // It was in order, so that all before it are there, perhaps by way of another leader.
                self.first.remove(&place());
                return;
            }
            Some(error) if error.is_retriable() => error,
            Some(_) => return,
        };
        let place = place();
        let previous = self.first.get(&place).map(|it| &it.batch);
        if previous.is_some() || self.first.len() < PLACES_MAX {
            let batch = FailedBatch::new(turn, previous);
            self.first.insert(place, Refused { batch, error, at: Instant::now() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_behind_a_refused_batch_is_refused_alike_until_that_has_come() {
        let place = |index| move || (TopicId::NIL, TopicName::from("t"), index);
        let turn = |epoch, first| Sequence { producer: 7, epoch, first };
        let refused = Some(ErrorCode::NotLeaderOrFollower);
        let mut batches = RefusedBatches::default();
        batches.note(turn(0, 5), refused, place(0));
        batches.note(turn(0, 9), refused, place(0));
        let is_behind = |batches: &RefusedBatches, turn, index| {
            let before = batches.before(turn, place(index)).1;
            assert!(before.is_none() || before == refused);
            before.is_some()
        };
        assert!(is_behind(&batches, turn(0, 6), 0));
        assert!(!is_behind(&batches, turn(0, 5), 0), "it is the one");
        assert!(!is_behind(&batches, turn(1, 6), 0), "a new epoch begins at 0");
        assert!(!is_behind(&batches, turn(0, 6), 1), "another partition");
        batches.note(turn(0, 5), Some(ErrorCode::MessageTooLarge), place(0));
        assert!(is_behind(&batches, turn(0, 6), 0));
        batches.note(turn(0, 5), None, place(0));
        assert!(!is_behind(&batches, turn(0, 6), 0));
        batches.note(turn(0, i32::MAX), refused, place(0));
        assert!(is_behind(&batches, turn(0, 3), 0), "numbers begin again");
        batches.note(turn(0, 3), None, place(0));
        assert!(!is_behind(&batches, turn(0, 4), 0), "another leader has taken what was refused");
    }

    #[test]
    fn a_failure_is_repeated_until_a_later_batch_comes_a_third_time() {
        let place = || (TopicId::NIL, TopicName::from("t"), 0);
        let turn = |first| Sequence { producer: 7, epoch: 0, first };
        let refused = Some(ErrorCode::NotLeaderOrFollower);
        let mut batches = RefusedBatches::default();
        // A retry of the failed batch starts the count again.
        let cases: [&[i32]; 4] =
            [&[1, 2, 3, 1, 2, 3], &[1, 2, 3, 3, 2, 1], &[2, 1, 1, 2], &[1, 5, 6, 7, 8, 9, 5, 6, 7, 8, 9]];
        for (attempts, third) in cases.into_iter().zip([1, 1, 2, 5]) {
            batches.note(turn(0), refused, place);
            for &sequence in attempts {
                assert_eq!(batches.before(turn(sequence), place).1, refused);
                batches.note_later(turn(sequence), &place());
            }
            assert_eq!(batches.before(turn(third), place).1, None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_refused_is_forgotten_some_time_after_the_partition_refused_anything() {
        let place = |index| move || (TopicId::NIL, TopicName::from("t"), index);
        let turn = |first| Sequence { producer: 7, epoch: 0, first };
        let refused = Some(ErrorCode::NotLeaderOrFollower);
        let mut batches = RefusedBatches::default();
        for index in 0..2 * PLACES_MAX as i32 {
            batches.note(turn(0), refused, place(index));
        }
        assert_eq!(batches.first.len(), PLACES_MAX);
        tokio::time::advance(UNDER_WAY_MAX / 2).await;
        batches.note(turn(5), refused, place(0));
        tokio::time::advance(UNDER_WAY_MAX / 2).await;
        batches.forget_old();
        assert_eq!(batches.first.len(), 1, "there is room for others");
        assert_eq!(batches.before(turn(1), place(0)).1, refused, "the first one may still come");
        tokio::time::advance(UNDER_WAY_MAX / 2).await;
        batches.forget_old();
        assert_eq!(batches.before(turn(6), place(0)).1, None, "its producer has given it up");
    }
}
