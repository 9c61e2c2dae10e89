//! No property, but what some have in common: which retries a partition may not know as such, though nothing is wrong.
//!
//! It knows them by the records that are there. Where those are gone a start leaves it the last batch of each producer, which is all that
//! Kafka's snapshots hold, and a replica that starts over has none. So what is removed before its producer has heard of it, by retention
//! or DeleteRecords, may be refused when it comes again, or be appended a second time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Event, Promises};
use crate::env::Clock as _;
use crate::sim::clock::SimClock;
use crate::sim::model::{Producer, Slot, Value};
use crate::types::{Ms, Offset};

pub(super) struct Retries {
    retention_ms: Option<Ms>,
    clock: Arc<SimClock>,
    /// The latest that the clock has shown. It may have been set back since.
    latest: Ms,
    /// The records that are not acknowledged.
    under_way: BTreeMap<(Slot, Value), UnderWay>,
    /// Those that may be there twice for good.
    unknown: BTreeSet<(Slot, Value)>,
}

struct UnderWay {
    /// When it was sent for the first time.
    sent: Ms,
    /// Where it was read.
    offset: Option<Offset>,
    /// True if DeleteRecords may have removed it.
    is_deleted: bool,
}

impl Retries {
    pub(super) fn new(promises: Promises, clock: &Arc<SimClock>) -> Self {
        Retries {
            retention_ms: promises.retention_ms,
            clock: Arc::clone(clock),
            latest: Ms::MIN,
            under_way: BTreeMap::new(),
            unknown: BTreeSet::new(),
        }
    }

    /// Has to see every event before it is asked about it.
    pub(super) fn see(&mut self, event: &Event) {
        self.latest = self.clock.now().max(self.latest);
        match event {
            Event::Sent { slot, first, count } => {
                for number in first.1..first.1 + u64::from(*count) {
                    let record = UnderWay { sent: self.clock.now(), offset: None, is_deleted: false };
                    self.under_way.insert((*slot, (first.0, number)), record);
                }
            }
            Event::Read { slot, offset, value, .. } => {
                if let Some(record) = self.under_way.get_mut(&(*slot, *value)) {
                    record.offset.get_or_insert(*offset);
                }
            }
            // What was read may be lost, and come to be elsewhere.
            Event::PowerLost => self.under_way.values_mut().for_each(|record| record.offset = None),
            Event::Trimming { slot, offset } => {
                let all = (*slot, (0, 0))..=(*slot, (Producer::MAX, u64::MAX));
                for (_, record) in self.under_way.range_mut(all) {
                    record.is_deleted |= record.offset.is_none_or(|at| at < *offset);
                }
            }
            Event::Acked { slot, first, count, .. } => {
                for number in first.1..first.1 + u64::from(*count) {
                    let value = (first.0, number);
                    if self.may_come_twice(*slot, value) {
                        self.unknown.insert((*slot, value));
                    }
                    self.under_way.remove(&(*slot, value));
                }
            }
            // All that is under way is sent under new numbers then, and the younger ones may be there.
            Event::Bumped { slot, producer, .. } if self.may_be_refused(*slot, *producer) => {
                let all = (*slot, (*producer, 0))..=(*slot, (*producer, u64::MAX));
                self.unknown.extend(self.under_way.range(all).map(|(record, _)| *record));
            }
            _ => {}
        }
    }

    /// True if the oldest batch that a producer has under way may be refused when it comes again.
    pub(super) fn may_be_refused(&self, slot: Slot, producer: Producer) -> bool {
        let all = (slot, (producer, 0))..=(slot, (producer, u64::MAX));
        self.under_way.range(all).next().is_some_and(|(_, record)| self.may_be_gone(record))
    }

    /// True if a record may be in the log a second time.
    pub(super) fn may_come_twice(&self, slot: Slot, value: Value) -> bool {
        let record = (slot, value);
        self.unknown.contains(&record)
            || self.under_way.get(&record).is_some_and(|found| self.may_be_gone(found))
    }

    fn may_be_gone(&self, record: &UnderWay) -> bool {
        let age = self.latest.saturating_sub(record.sent);
        record.is_deleted || self.retention_ms.is_some_and(|kept| age > kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::checkers::no_duplicates::NoDuplicates;
    use crate::sim::checkers::order_per_producer::OrderPerProducer;
    use crate::sim::checkers::producers_go_on::ProducersGoOn;
    use crate::sim::checkers::{Checker, promises};
    use crate::sim::runner::runtime;
    use crate::types::ErrorCode;

    const SLOT: Slot = (0, 0);
    const REFUSED: Event =
        Event::Bumped { slot: SLOT, producer: 0, error: ErrorCode::OutOfOrderSequenceNumber };
    const ACKED: Event = Event::Acked { slot: SLOT, first: (0, 0), count: 2, base: Some(2), acks: -1 };

    /// Which properties two batches break that were read, to which `events` happen `age` ms after they were sent, and that are read once
    /// more behind that.
    fn sees(retention_ms: Option<Ms>, age: Ms, events: &[Event]) -> Vec<&'static str> {
        runtime(1).block_on(async {
            let clock = Arc::new(SimClock::new());
            let promises = Promises { retention_ms, idempotent_producers: 1, ..promises() };
            let mut checkers: [Box<dyn Checker>; 3] = [
                Box::new(NoDuplicates::new(promises, &clock)),
                Box::new(OrderPerProducer::new(promises, &clock)),
                Box::new(ProducersGoOn::new(promises, &clock)),
            ];
            let sent = |number| Event::Sent { slot: SLOT, first: (0, number), count: 1 };
            let read = |offset, number| Event::Read {
                reader: 0,
                slot: SLOT,
                offset,
                expected: offset,
                value: (0, number),
            };
            let mut broken = Vec::new();
            let mut see = |event: &Event| {
                let against = checkers.iter_mut().filter_map(|c| c.see(event).is_err().then(|| c.name()));
                broken.extend(against);
            };
            [sent(0), sent(1), read(0, 0), read(1, 1)].iter().for_each(&mut see);
            clock.jump(age);
            events.iter().chain(&[read(2, 0), read(3, 1)]).for_each(&mut see);
            broken.sort_unstable();
            broken.dedup();
            broken
        })
    }

    #[test]
    fn only_what_retention_has_removed_may_be_refused_or_come_twice() {
        assert!(sees(Some(1000), 1001, &[REFUSED]).is_empty());
        for (retention_ms, age) in [(Some(1000), 1000), (None, 1001)] {
            let broken = ["no_duplicates", "order_per_producer", "producers_go_on"];
            assert_eq!(sees(retention_ms, age, &[REFUSED]), broken);
        }
        assert!(sees(Some(1000), 1001, &[ACKED]).is_empty());
        assert_eq!(sees(Some(1000), 1000, &[ACKED]), ["no_duplicates", "order_per_producer"]);
    }

    #[test]
    fn only_what_was_deleted_on_request_may_be_refused_or_come_twice() {
        let trimming = |offset| Event::Trimming { slot: SLOT, offset };
        assert!(sees(None, 0, &[trimming(1), REFUSED]).is_empty());
        let broken = ["no_duplicates", "order_per_producer", "producers_go_on"];
        assert_eq!(sees(None, 0, &[trimming(0), REFUSED]), broken);
        assert!(sees(None, 0, &[trimming(2), ACKED]).is_empty());
        assert_eq!(sees(None, 0, &[trimming(1), ACKED]), ["no_duplicates"]);
    }
}
