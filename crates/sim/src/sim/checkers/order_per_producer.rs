//! What an idempotent producer has sent stands in the log in the order in which it was sent, but for what may be there twice.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::retries::Retries;
use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;
use crate::sim::model::{Producer, Slot};
use crate::types::Offset;

pub(super) struct OrderPerProducer {
    promises: Promises,
    retries: Retries,
    numbers: BTreeMap<(Slot, Producer), BTreeMap<Offset, u64>>,
}

impl OrderPerProducer {
    pub(super) fn new(promises: Promises, clock: &Arc<SimClock>) -> Self {
        OrderPerProducer { promises, retries: Retries::new(promises, clock), numbers: BTreeMap::new() }
    }
}

impl Checker for OrderPerProducer {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        self.retries.see(event);
        match event {
            Event::Read { slot, offset, value: (producer, number), .. }
                if *producer < self.promises.idempotent_producers
                    && !self.retries.may_come_twice(*slot, (*producer, *number)) =>
            {
                let numbers = self.numbers.entry((*slot, *producer)).or_default();
                let before = numbers.range(..offset).next_back().map(|(at, number)| (*at, *number));
                let after = numbers.range(offset + 1..).next().map(|(at, number)| (*at, *number));
                numbers.insert(*offset, *number);
                if let Some((at, earlier)) = before.filter(|(_, earlier)| earlier > number) {
                    return Err(format!(
                        "{slot:?}: producer {producer} has {earlier} at {at}, then {number} at {offset}"
                    ));
                }
                if let Some((at, later)) = after.filter(|(_, later)| later < number) {
                    return Err(format!(
                        "{slot:?}: producer {producer} has {number} at {offset}, then {later} at {at}"
                    ));
                }
            }
            Event::PowerLost if !self.promises.fsync => self.numbers.clear(),
            _ => {}
        }
        Ok(())
    }
}
