//! An idempotent producer never ends fatally, and no partition forgets its last batches unless the power took
//! what only memory had promised, or they were removed before the producer heard of them.

use std::sync::Arc;

use super::retries::Retries;
use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;

pub(super) struct ProducersGoOn {
    promises: Promises,
    retries: Retries,
    may_forget: bool,
}

impl ProducersGoOn {
    pub(super) fn new(promises: Promises, clock: &Arc<SimClock>) -> Self {
        ProducersGoOn { promises, retries: Retries::new(promises, clock), may_forget: false }
    }
}

impl Checker for ProducersGoOn {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        self.retries.see(event);
        match event {
            Event::PowerLost if !self.promises.fsync => self.may_forget = true,
            Event::Fatal { slot, producer, error } => {
                return Err(format!("{slot:?}: producer {producer} ended with {}", error.name()));
            }
            Event::Bumped { slot, producer, error }
                if !self.may_forget && !self.retries.may_be_refused(*slot, *producer) =>
            {
                return Err(format!("{slot:?}: producer {producer} got {}", error.name()));
            }
            _ => {}
        }
        Ok(())
    }
}
