//! Readers of committed records see those of a transaction only once its producer wants it to count.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Txn;

pub(super) struct ReadWhenCommitted {
    /// Transactions whose end was asked for, and whether they shall count.
    ending: BTreeMap<Txn, bool>,
    promises: Promises,
    /// The power took what only memory had promised: who was replaced, and by whom.
    is_off: bool,
}

impl ReadWhenCommitted {
    pub(super) fn new(promises: Promises) -> Self {
        ReadWhenCommitted { ending: BTreeMap::new(), promises, is_off: false }
    }
}

impl Checker for ReadWhenCommitted {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            _ if self.is_off => {}
            Event::PowerLost if !self.promises.fsync => self.is_off = true,
            Event::Ending { txn, commit } => {
                self.ending.insert(*txn, *commit);
            }
            Event::Output { slot, offset, txn, .. } => {
                let was = match self.ending.get(txn) {
                    Some(true) => return Ok(()),
                    Some(false) => "was taken back",
                    None => "is open",
                };
                return Err(format!("{slot:?}: {offset} was read, and its transaction {txn:?} {was}"));
            }
            _ => {}
        }
        Ok(())
    }
}
