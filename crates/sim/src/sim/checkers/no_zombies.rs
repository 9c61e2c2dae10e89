//! What a producer writes after another one has taken its place is never read.

use std::collections::BTreeSet;

use super::{Checker, Event, Promises};
use crate::sim::model::Txn;

pub(super) struct NoZombies {
    haunted: BTreeSet<Txn>,
    promises: Promises,
    /// The power took what only memory had promised: who was replaced, and by whom.
    is_off: bool,
}

impl NoZombies {
    pub(super) fn new(promises: Promises) -> Self {
        NoZombies { haunted: BTreeSet::new(), promises, is_off: false }
    }
}

impl Checker for NoZombies {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            _ if self.is_off => {}
            Event::PowerLost if !self.promises.fsync => self.is_off = true,
            Event::Haunts(txn) => {
                self.haunted.insert(*txn);
            }
            Event::Output { slot, offset, txn, .. } if self.haunted.contains(txn) => {
                return Err(format!(
                    "{slot:?}: {offset} was written by a producer that was replaced ({txn:?})"
                ));
            }
            _ => {}
        }
        Ok(())
    }
}
