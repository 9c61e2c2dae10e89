//! Nobody is given a record at or above the high watermark that the same answer names.

use std::collections::BTreeMap;

use super::{Checker, Event};
use crate::sim::model::Slot;
use crate::types::Offset;

#[derive(Default)]
pub(super) struct ReadBelowHighWatermark {
    /// What the last answer to a reader said.
    answered: BTreeMap<(u32, Slot), Offset>,
}

impl Checker for ReadBelowHighWatermark {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Answer { reader, slot, high_watermark, .. } => {
                self.answered.insert((*reader, *slot), *high_watermark);
            }
            Event::Read { reader, slot, offset, .. } => {
                let end = self.answered.get(&(*reader, *slot)).copied().unwrap_or(Offset::MAX);
                if *offset >= end {
                    return Err(format!("{slot:?}: {offset} was read, and the high watermark was {end}"));
                }
            }
            _ => {}
        }
        Ok(())
    }
}
