//! All or nothing: of a transaction that counts everything is there, of one that does not nothing, and of one whose end
//! nobody knows one of both.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Txn;
use crate::sim::workload::VERIFIER;

#[derive(Default)]
struct Known {
    written: usize,
    found: usize,
    counts: Option<bool>,
}

pub(super) struct TransactionsWhole {
    promises: Promises,
    transactions: BTreeMap<Txn, Known>,
    /// The power took what only memory had promised.
    is_off: bool,
}

impl TransactionsWhole {
    pub(super) fn new(promises: Promises) -> Self {
        TransactionsWhole { promises, transactions: BTreeMap::new(), is_off: false }
    }
}

impl Checker for TransactionsWhole {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        if self.is_off {
            return Ok(());
        }
        match event {
            Event::Transforms { txn, sources, .. } => {
                self.transactions.entry(*txn).or_default().written += sources.len();
            }
            Event::Ended { txn, commit } => {
                self.transactions.entry(*txn).or_default().counts = Some(*commit);
            }
            Event::OutputsBegin => self.transactions.values_mut().for_each(|known| known.found = 0),
            Event::Output { reader: VERIFIER, txn, .. } => {
                self.transactions.entry(*txn).or_default().found += 1;
            }
            Event::OutputsEnd => {
                for (txn, Known { written, found, counts }) in &self.transactions {
                    let is_whole = match counts {
                        Some(true) => found == written,
                        Some(false) => *found == 0,
                        None => *found == 0 || found == written,
                    };
                    if !is_whole {
                        return Err(format!(
                            "{txn:?} has written {written} records, {found} are there, and it counts: {counts:?}"
                        ));
                    }
                }
            }
            Event::PowerLost if !self.promises.fsync => self.is_off = true,
            _ => {}
        }
        Ok(())
    }
}
