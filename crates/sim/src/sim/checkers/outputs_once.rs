//! Exactly once: in the end each record of the inputs has one output that is committed, and it never has two.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::{OUTPUTS, Slot, Source};
use crate::sim::workload::{TRANSFORMERS, VERIFIER};
use crate::types::Offset;

pub(super) struct OutputsOnce {
    promises: Promises,
    /// Where the output of a record is.
    outputs: BTreeMap<Source, (Slot, Offset)>,
    /// What is found while everything is read.
    found: BTreeMap<Slot, u64>,
    /// From where to where the inputs are.
    inputs: BTreeMap<Slot, (Offset, Offset)>,
    /// Before where the inputs were gone when somebody wanted to read them.
    skipped: BTreeMap<Slot, Offset>,
    /// The power took what only memory had promised.
    is_off: bool,
}

impl OutputsOnce {
    pub(super) fn new(promises: Promises) -> Self {
        OutputsOnce {
            promises,
            outputs: BTreeMap::new(),
            found: BTreeMap::new(),
            inputs: BTreeMap::new(),
            skipped: BTreeMap::new(),
            is_off: false,
        }
    }

    fn check(&self) -> Result<(), String> {
        for (slot, (start, end)) in &self.inputs {
            let start = self.skipped.get(slot).copied().unwrap_or(0).max(*start);
            let lost = (start..*end).find(|offset| !self.outputs.contains_key(&(*slot, *offset)));
            if let Some(offset) = lost {
                return Err(format!("{slot:?}: nothing was made of {offset}"));
            }
            let made = self.outputs.range((*slot, 0)..(*slot, Offset::MAX)).count() as u64;
            let found = self.found.get(slot).copied().unwrap_or(0);
            if made != found {
                return Err(format!("{slot:?}: {made} outputs were read of it, and {found} are there"));
            }
        }
        Ok(())
    }
}

impl Checker for OutputsOnce {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        if self.is_off {
            return Ok(());
        }
        match event {
            Event::Whole { slot, start, end } if slot.0 < OUTPUTS => {
                self.inputs.insert(*slot, (*start, *end));
            }
            Event::OutOfRange { reader: TRANSFORMERS, slot, start, .. } => {
                let skipped = self.skipped.entry(*slot).or_default();
                *skipped = *start.max(skipped);
            }
            Event::OutputsBegin => self.found.clear(),
            Event::Output { reader, slot, offset, txn, source } => {
                let at = *self.outputs.entry(*source).or_insert((*slot, *offset));
                if at != (*slot, *offset) {
                    return Err(format!(
                        "{source:?} has an output at {at:?} and at {:?} by {txn:?}",
                        (slot, offset)
                    ));
                }
                if *reader == VERIFIER {
                    *self.found.entry(source.0).or_default() += 1;
                }
            }
            Event::OutputsEnd => return self.check(),
            Event::PowerLost if !self.promises.fsync => self.is_off = true,
            _ => {}
        }
        Ok(())
    }
}
