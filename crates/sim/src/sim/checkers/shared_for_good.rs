//! What a share group has accepted or rejected for good is given to nobody again, and nothing is delivered more often than
//! it may be. A leader that has given way and does not hear of that may not know the latest.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;
use crate::sim::model::{Slot, Verdict};
use crate::sim::workload::DELIVERIES_MAX;
use crate::types::{Ms, Offset};

pub(super) struct SharedForGood {
    promises: Promises,
    clock: Arc<SimClock>,
    /// Records, and since when they are done.
    done: BTreeMap<Slot, BTreeMap<Offset, Ms>>,
    /// Up to where somebody wanted records removed.
    trimmed: BTreeMap<Slot, Offset>,
}

impl SharedForGood {
    pub(super) fn new(promises: Promises, clock: Arc<SimClock>) -> Self {
        SharedForGood { promises, clock, done: BTreeMap::new(), trimmed: BTreeMap::new() }
    }
}

impl Checker for SharedForGood {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Acquired { client, slot, offsets: (first, last), deliveries, when: (asked, _) } => {
                if !(1..=DELIVERIES_MAX).contains(deliveries) {
                    return Err(format!("{slot:?}: {first} is delivered for the {deliveries}th time"));
                }
                let unheard_ms = self.promises.unheard_ms;
                let is_known = |at: Ms| unheard_ms == 0 || at + unheard_ms < *asked;
                let mut done = self.done.get(slot).into_iter().flat_map(|done| done.range(first..=last));
                if let Some((offset, _)) = done.find(|(_, at)| is_known(**at)) {
                    return Err(format!("{slot:?}: {offset} was done, and {client} is given it"));
                }
            }
            Event::Judged { slot, offsets: (first, last), verdict, .. } if *verdict != Verdict::Release => {
                // What is said of removed records is taken and not kept, and a sudden death may bring them back.
                let first = self.trimmed.get(slot).copied().unwrap_or(0).max(*first);
                let now = self.clock.elapsed();
                self.done.entry(*slot).or_default().extend((first..=*last).map(|offset| (offset, now)));
            }
            Event::Trimming { slot, offset } => {
                let trimmed = self.trimmed.entry(*slot).or_default();
                *trimmed = *offset.max(trimmed);
            }
            Event::PowerLost if !self.promises.fsync => self.done.clear(),
            _ => {}
        }
        Ok(())
    }
}
