//! Batches of idempotent producers that a connection had refused, so that what was sent behind them is refused alike.
//!
//! A producer has several batches under way. Where the first one is refused for the moment and the next one comes after that moment, there
//! are two harms:
//!
//! * A log that does not know the producer would begin with the next one, since it lets a producer go on with any number: its records may
//!   be deleted. The first one is out of order for good then, and lost (KAFKA-15591).
//! * A log that knows it would say that the next one is out of order. librdkafka begins a new epoch for that, and sends all again that it
//!   has no answer for, on every partition. What was written of these is there twice.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tokio::time::Instant;

use crate::replica::Partition;
use crate::types::{ErrorCode, PartitionIndex, ProducerEpoch, ProducerId, TopicId, TopicName};
use crate::wire::batch::BatchHeader;

/// Partitions of which a connection remembers something. Of more than that nothing is known, as of those of a new connection.
const PLACES_MAX: usize = 1000;
/// What was under way when a batch was refused has come by then. Later its producer may have sent the batch elsewhere, and gone on.
const UNDER_WAY_MAX: Duration = Duration::from_secs(10);
/// Two rounds of the five batches that a producer may have in flight.
const LATER_ATTEMPTS_MAX: usize = 10;

/// A partition as produces name it: by its topic's id or by the name, of which the other is nil or empty.
pub(super) type Place = (TopicId, TopicName, PartitionIndex);

/// Where a batch stands among those of its producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Turn {
    producer: (ProducerId, ProducerEpoch),
    sequence: i32,
}

impl Turn {
    /// That of a batch; `None` if its producer does not number them.
    pub(super) fn of(batch: &[u8]) -> Option<Turn> {
        let header = BatchHeader::new(batch).filter(BatchHeader::has_producer_id)?;
        let producer = (header.producer_id(), header.producer_epoch());
        Some(Turn { producer, sequence: header.base_sequence() })
    }

    /// True if the partition's log remembers the producer.
    pub(super) fn is_known(self, partition: &Partition) -> bool {
        partition.knows_producer(self.producer.0)
    }

    /// True if the same producer has sent `other` first. Numbers go on at 0 behind `i32::MAX`.
    fn is_behind(self, other: Turn) -> bool {
        let ahead = self.sequence.wrapping_sub(other.sequence) & i32::MAX;
        self.producer == other.producer && (1..1 << 30).contains(&ahead)
    }
}

/// A batch that was refused for the moment.
#[derive(Debug)]
struct Refused {
    turn: Turn,
    error: ErrorCode,
    at: Instant,
    /// The batch that failed last: this one, or one that was sent after it.
    latest: Turn,
    /// The base sequences of the last [`LATER_ATTEMPTS_MAX`] attempts that got `error` only because of this batch.
    later_attempts: VecDeque<i32>,
}

/// See the module. Of each partition, the first batch that was refused and has not come again.
#[derive(Default, Debug)]
pub struct RefusedBatches {
    first: BTreeMap<Place, Refused>,
}

impl RefusedBatches {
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

    /// Why a batch was refused that comes before this one. Nearly always there is none at all, and `place` is not asked for.
    pub(super) fn before(&self, turn: Turn, place: impl FnOnce() -> Place) -> Option<ErrorCode> {
        let first = self.get(place).filter(|it| turn.is_behind(it.turn))?;
        // A round of retries may arrive in any order, so a batch can come twice between two attempts of the failed one. A third time shows
        // that the failed one went to another leader or was abandoned.
        let attempts = first.later_attempts.iter().filter(|&&sequence| sequence == turn.sequence).count();
        (attempts < 2).then_some(first.error)
    }

    /// True if this batch or a later one has failed on the connection.
    pub(super) fn is_retry(&self, turn: Turn, place: impl FnOnce() -> Place) -> bool {
        self.get(place).is_some_and(|it| turn.producer == it.latest.producer && !turn.is_behind(it.latest))
    }

    fn get(&self, place: impl FnOnce() -> Place) -> Option<&Refused> {
        if self.first.is_empty() { None } else { self.first.get(&place()) }
    }

    /// Records a batch for which [`RefusedBatches::before`] has returned an error.
    pub(super) fn note_later(&mut self, turn: Turn, place: &Place) {
        if let Some(first) = self.first.get_mut(place) {
            if first.later_attempts.len() == LATER_ATTEMPTS_MAX {
                first.later_attempts.pop_front();
            }
            first.later_attempts.push_back(turn.sequence);
            first.latest = turn;
        }
    }

    /// Takes in what became of a batch, unless it was refused for one before it only. One that is refused for good does not come again.
    pub(super) fn note(&mut self, turn: Turn, error: Option<ErrorCode>, place: impl FnOnce() -> Place) {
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
        let mut refused =
            Refused { turn, error, at: Instant::now(), latest: turn, later_attempts: VecDeque::new() };
        let place = place();
        match self.first.get(&place) {
            Some(first) if turn.is_behind(first.turn) => refused.turn = first.turn,
            None if self.first.len() >= PLACES_MAX => return,
            Some(_) | None => {}
        }
        self.first.insert(place, refused);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_sent_behind_a_refused_batch_is_refused_alike_until_that_has_come() {
        let place = |index| move || (TopicId::NIL, TopicName::from("t"), index);
        let turn = |epoch, sequence| Turn { producer: (7, epoch), sequence };
        let refused = Some(ErrorCode::NotLeaderOrFollower);
        let mut batches = RefusedBatches::default();
        batches.note(turn(0, 5), refused, place(0));
        batches.note(turn(0, 9), refused, place(0));
        let is_behind = |batches: &RefusedBatches, turn, index| {
            let before = batches.before(turn, place(index));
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
        let turn = |sequence| Turn { producer: (7, 0), sequence };
        let refused = Some(ErrorCode::NotLeaderOrFollower);
        let mut batches = RefusedBatches::default();
        // A retry of the failed batch starts the count again.
        let cases: [&[i32]; 4] =
            [&[1, 2, 3, 1, 2, 3], &[1, 2, 3, 3, 2, 1], &[2, 1, 1, 2], &[1, 5, 6, 7, 8, 9, 5, 6, 7, 8, 9]];
        for (attempts, third) in cases.into_iter().zip([1, 1, 2, 5]) {
            batches.note(turn(0), refused, place);
            for &sequence in attempts {
                assert_eq!(batches.before(turn(sequence), place), refused);
                batches.note_later(turn(sequence), &place());
            }
            assert_eq!(batches.before(turn(third), place), None);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_refused_is_forgotten_some_time_after_the_partition_refused_anything() {
        let place = |index| move || (TopicId::NIL, TopicName::from("t"), index);
        let turn = |sequence| Turn { producer: (7, 0), sequence };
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
        assert_eq!(batches.before(turn(1), place(0)), refused, "the first one may still come");
        tokio::time::advance(UNDER_WAY_MAX / 2).await;
        batches.forget_old();
        assert_eq!(batches.before(turn(6), place(0)), None, "its producer has given it up");
    }
}
