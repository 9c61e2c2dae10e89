//! One property per file. A checker sees every event and says at which one its property broke.
//!
//! The checkers that need more than clients can see are not in [`all`]. The cluster's monitor and its episodes call them.

mod acked_not_lost;
mod committed_not_behind;
mod ends_not_old;
mod group_single_owner;
pub(super) mod health_agrees;
mod high_watermark_monotonic;
mod latest_kept;
pub(super) mod leaders_stable;
mod levels_known;
pub(super) mod live_isr_progress;
mod log_start_monotonic;
pub(super) mod metadata_kept;
mod no_duplicates;
mod no_gaps;
mod no_zombies;
mod offsets_unique;
pub(super) mod one_controller_per_epoch;
mod one_holder;
mod one_leader_per_epoch;
mod order_per_producer;
mod outputs_once;
mod producers_go_on;
mod read_below_high_watermark;
mod read_when_committed;
mod retries;
mod shared_by_one;
mod shared_for_good;
mod shared_not_lost;
mod stable_offset;
mod static_members;
mod topics_kept;
mod transactions_whole;

use std::sync::Arc;

use super::clock::SimClock;
use super::model::{Event, Promises};

/// One property.
pub trait Checker: Send {
    /// Its name, which is its file's.
    fn name(&self) -> &'static str {
        std::any::type_name::<Self>().rsplit("::").nth(1).unwrap_or_default()
    }
    /// Looks at the next event.
    fn see(&mut self, event: &Event) -> Result<(), String>;
}

/// Every checker there is. `clock` is the one that records have their timestamps from.
pub fn all(promises: Promises, clock: &Arc<SimClock>) -> Vec<Box<dyn Checker>> {
    vec![
        Box::new(acked_not_lost::AckedNotLost::new(promises, Arc::clone(clock))),
        Box::new(committed_not_behind::CommittedNotBehind::new(promises, Arc::clone(clock))),
        Box::new(ends_not_old::EndsNotOld::new(promises, Arc::clone(clock))),
        Box::new(group_single_owner::GroupSingleOwner::new(promises)),
        Box::new(high_watermark_monotonic::HighWatermarkMonotonic::new(promises)),
        Box::new(latest_kept::LatestKept::new(promises)),
        Box::new(levels_known::LevelsKnown),
        Box::new(log_start_monotonic::LogStartMonotonic::new(promises)),
        Box::new(one_holder::OneHolder::new(promises)),
        Box::new(one_leader_per_epoch::OneLeaderPerEpoch::default()),
        Box::new(no_duplicates::NoDuplicates::new(promises, clock)),
        Box::new(no_gaps::NoGaps),
        Box::new(offsets_unique::OffsetsUnique::new(promises)),
        Box::new(order_per_producer::OrderPerProducer::new(promises, clock)),
        Box::new(producers_go_on::ProducersGoOn::new(promises, clock)),
        Box::new(topics_kept::TopicsKept::new(promises)),
        Box::new(read_below_high_watermark::ReadBelowHighWatermark::default()),
        Box::new(no_zombies::NoZombies::new(promises)),
        Box::new(read_when_committed::ReadWhenCommitted::new(promises)),
        Box::new(stable_offset::StableOffset::new(promises)),
        Box::new(static_members::StaticMembers::new(promises)),
        Box::new(outputs_once::OutputsOnce::new(promises)),
        Box::new(shared_by_one::SharedByOne::new(promises)),
        Box::new(shared_for_good::SharedForGood::new(promises, Arc::clone(clock))),
        Box::new(shared_not_lost::SharedNotLost::new(promises)),
        Box::new(transactions_whole::TransactionsWhole::new(promises)),
    ]
}

/// What a run promises that keeps everything.
#[cfg(test)]
fn promises() -> Promises {
    Promises {
        fsync: true,
        retention_ms: None,
        trims: false,
        idempotent_producers: 0,
        shares: false,
        cluster: false,
        unheard_ms: 0,
        gives_way: false,
    }
}

/// The properties that no planted bug breaks, and whose files have no tests.
#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::model::{OUTPUTS, Slot, Txn, Verdict};
    use crate::sim::runner::runtime;
    use crate::sim::workload::{DELIVERIES_MAX, VERIFIER};
    use crate::types::{LeaderEpoch, NodeId, Offset};

    const SLOT: Slot = (0, 0);
    const TXN: Txn = (1, 0);

    /// Which of all properties these events break.
    fn broken(events: &[Event]) -> Vec<&'static str> {
        runtime(1).block_on(async {
            let mut checkers = all(promises(), &Arc::new(SimClock::new()));
            let mut broken = Vec::new();
            for event in events {
                let against = checkers.iter_mut().filter_map(|c| c.see(event).is_err().then(|| c.name()));
                broken.extend(against);
            }
            broken
        })
    }

    #[test]
    fn a_gap_is_seen() {
        let read = |offset, expected| Event::Read { reader: 0, slot: SLOT, offset, expected, value: (0, 0) };
        assert!(broken(&[read(1, 1)]).is_empty());
        assert_eq!(broken(&[read(2, 1)]), ["no_gaps"]);
    }

    #[test]
    fn two_leaders_in_an_epoch_are_seen() {
        let led = |leader: NodeId, epoch: LeaderEpoch| Event::Led { slot: SLOT, leader, epoch };
        assert!(broken(&[led(1, 5), led(2, 6), led(1, 5)]).is_empty());
        assert_eq!(broken(&[led(1, 5), led(2, 5)]), ["one_leader_per_epoch"]);
        // Nor may anybody else answer for it.
        let leader = Some((2, 5));
        let answer = Event::Answer { reader: 0, slot: SLOT, leader, high_watermark: 0, start: 0 };
        assert_eq!(broken(&[led(1, 5), answer]), ["one_leader_per_epoch"]);
    }

    #[test]
    fn a_last_stable_offset_that_is_passed_or_goes_back_is_seen() {
        let answer = |epoch: LeaderEpoch, stable: Offset, next: Offset| {
            let leader = Some((1, epoch));
            Event::Stable { reader: 0, slot: SLOT, leader, high_watermark: 9, stable, came: (0, next) }
        };
        assert!(broken(&[answer(3, 5, 5), answer(4, 4, 0)]).is_empty());
        for events in [&[answer(3, 10, 0)][..], &[answer(3, 5, 6)], &[answer(3, 5, 0), answer(3, 4, 0)]] {
            assert_eq!(broken(events), ["stable_offset"]);
        }
    }

    /// An output of the input at `source`.
    fn output(offset: Offset, source: Offset) -> Event {
        Event::Output { reader: VERIFIER, slot: (OUTPUTS, 0), offset, txn: TXN, source: (SLOT, source) }
    }

    /// Two inputs, of which a transaction that counts has made outputs, and what is read of these.
    fn transformed(outputs: &[Event]) -> Vec<Event> {
        let sources = vec![(SLOT, 0), (SLOT, 1)];
        let before = [
            Event::Transforms { txn: TXN, slot: (OUTPUTS, 0), sources },
            Event::Ending { txn: TXN, commit: true },
            Event::Ended { txn: TXN, commit: true },
            Event::Whole { slot: SLOT, start: 0, end: 2 },
            Event::OutputsBegin,
        ];
        [&before[..], outputs, &[Event::OutputsEnd]].concat()
    }

    #[test]
    fn outputs_that_are_missing_or_there_twice_are_seen() {
        let both = ["outputs_once", "transactions_whole"];
        assert!(broken(&transformed(&[output(0, 0), output(1, 1)])).is_empty());
        assert_eq!(broken(&transformed(&[output(0, 0)])), both);
        assert_eq!(broken(&transformed(&[output(0, 0), output(1, 1), output(2, 1)])), both);
    }

    #[test]
    fn what_a_replaced_producer_has_written_is_seen() {
        let events = transformed(&[output(0, 0), output(1, 1)]);
        let haunted = [&[Event::Haunts(TXN)][..], &events].concat();
        assert_eq!(broken(&haunted), ["no_zombies"; 2]);
    }

    #[test]
    fn a_shared_record_that_is_done_and_given_again_is_seen() {
        let acquired = |deliveries| {
            let (offsets, when) = ((1, 2), (10, 20));
            Event::Acquired { client: 2, slot: SLOT, offsets, deliveries, when }
        };
        let judged = |verdict| Event::Judged { client: 1, slot: SLOT, offsets: (0, 1), verdict };
        assert!(broken(&[judged(Verdict::Release), acquired(DELIVERIES_MAX)]).is_empty());
        assert_eq!(broken(&[judged(Verdict::Accept), acquired(1)]), ["shared_for_good"]);
        assert_eq!(broken(&[acquired(DELIVERIES_MAX + 1)]), ["shared_for_good"]);
    }
}
