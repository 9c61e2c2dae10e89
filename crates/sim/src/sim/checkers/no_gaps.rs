//! Offsets follow one another where nothing is compacted or aborted.

use super::{Checker, Event};
use crate::sim::model::KEPT;

pub(super) struct NoGaps;

impl Checker for NoGaps {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Read { slot, offset, expected, .. } if offset != expected && slot.0 != KEPT => {
                Err(format!("{slot:?}: after {expected} was asked for, {offset} came"))
            }
            _ => Ok(()),
        }
    }
}
