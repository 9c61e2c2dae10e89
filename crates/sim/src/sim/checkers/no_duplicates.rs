//! What an idempotent producer has sent is in the log once, unless it was removed before the producer heard of it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::retries::Retries;
use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;
use crate::sim::model::{Slot, Value};
use crate::types::Offset;

pub(super) struct NoDuplicates {
    promises: Promises,
    retries: Retries,
    at: BTreeMap<(Slot, Value), Offset>,
}

impl NoDuplicates {
    pub(super) fn new(promises: Promises, clock: &Arc<SimClock>) -> Self {
        NoDuplicates { promises, retries: Retries::new(promises, clock), at: BTreeMap::new() }
    }
}

impl Checker for NoDuplicates {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        self.retries.see(event);
        match event {
            Event::Read { slot, offset, value, .. } if value.0 < self.promises.idempotent_producers => {
                let first = *self.at.entry((*slot, *value)).or_insert(*offset);
                if first != *offset && !self.retries.may_come_twice(*slot, *value) {
                    return Err(format!("{value:?} is in {slot:?} at {first} and at {offset}"));
                }
            }
            Event::PowerLost if !self.promises.fsync => self.at.clear(),
            _ => {}
        }
        Ok(())
    }
}
