//! The last stable offset bounds what readers of committed records are given, lies within the high watermark, and does
//! not go back in a leader epoch as far as leaders tell it.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Slot;
use crate::types::{LeaderEpoch, Offset};

pub(super) struct StableOffset {
    promises: Promises,
    seen: BTreeMap<(u32, Slot, LeaderEpoch), Offset>,
}

impl StableOffset {
    pub(super) fn new(promises: Promises) -> Self {
        StableOffset { promises, seen: BTreeMap::new() }
    }
}

impl Checker for StableOffset {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Stable { reader, slot, leader, high_watermark, stable, came: (from, next) } => {
                if stable > high_watermark {
                    return Err(format!("{slot:?} is stable up to {stable}, above {high_watermark}"));
                }
                if next > from && next > stable {
                    return Err(format!("{slot:?}: read up to {next}, and it is stable up to {stable}"));
                }
                let Some((_, epoch)) = leader else { return Ok(()) };
                let before = self.seen.insert((*reader, *slot, *epoch), *stable).unwrap_or(0);
                if *stable < before {
                    return Err(format!("{slot:?}: the last stable offset was {before} and is {stable}"));
                }
            }
            Event::PowerLost if !self.promises.fsync => self.seen.clear(),
            _ => {}
        }
        Ok(())
    }
}
