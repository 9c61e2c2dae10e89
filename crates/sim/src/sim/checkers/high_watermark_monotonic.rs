//! No client sees a leader's high watermark go back in its epoch, and a position it has reached stays within the log. Followers know less
//! of it, and after a death less than before. So does a node alone, which leads again before its disk has caught up with what it has found
//! in the log. A leader that has given way and does not hear of that lacks what was read since; how old its end may be is said elsewhere
//! (`ends_not_old`).

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Slot;
use crate::types::{LeaderEpoch, Offset};

pub(super) struct HighWatermarkMonotonic {
    promises: Promises,
    seen: BTreeMap<(u32, Slot, LeaderEpoch), Offset>,
    /// The power took what only memory had promised: readers may be ahead of the log.
    may_be_ahead: bool,
}

impl HighWatermarkMonotonic {
    pub(super) fn new(promises: Promises) -> Self {
        HighWatermarkMonotonic { promises, seen: BTreeMap::new(), may_be_ahead: false }
    }
}

impl Checker for HighWatermarkMonotonic {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Answer { reader, slot, leader: Some((_, epoch)), high_watermark, .. } => {
                let before = self.seen.insert((*reader, *slot, *epoch), *high_watermark).unwrap_or(0);
                if *high_watermark < before {
                    return Err(format!("{slot:?}: the high watermark was {before} and is {high_watermark}"));
                }
            }
            Event::OutOfRange { slot, position, end, .. }
                if position > end && !self.may_be_ahead && self.promises.unheard_ms == 0 =>
            {
                return Err(format!("{slot:?}: read up to {position}, and it ends at {end}"));
            }
            Event::PowerLost if !self.promises.fsync => {
                self.seen.clear();
                self.may_be_ahead = true;
            }
            // In a cluster whoever leads after a death does so in another epoch. Of a node alone nobody is told the epoch.
            Event::PowerLost | Event::Killed if !self.promises.cluster => self.seen.clear(),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::checkers::promises;

    const SLOT: Slot = (0, 0);

    /// Whether the high watermark may go back with `between` coming in between.
    fn may_go_back(cluster: bool, between: Event) -> bool {
        let mut checker = HighWatermarkMonotonic::new(Promises { cluster, ..promises() });
        let answer = |high_watermark| {
            let leader = Some((1, if cluster { 3 } else { -1 }));
            Event::Answer { reader: 0, slot: SLOT, leader, high_watermark, start: 0 }
        };
        [answer(5), between, answer(4)].iter().try_for_each(|event| checker.see(event)).is_ok()
    }

    #[test]
    fn a_high_watermark_goes_back_only_after_the_death_of_a_node_alone() {
        for death in [Event::Killed, Event::PowerLost] {
            assert!(may_go_back(false, death.clone()));
            assert!(!may_go_back(true, death), "it is the same epoch");
        }
        assert!(!may_go_back(false, Event::LedAnew { at: 0 }), "an orderly stop writes it down");
    }

    #[test]
    fn what_was_read_before_a_death_is_there_afterwards() {
        let mut checker = HighWatermarkMonotonic::new(promises());
        let lost = Event::OutOfRange { reader: 0, slot: SLOT, position: 5, start: 0, end: 4 };
        assert!(checker.see(&Event::PowerLost).is_ok());
        assert!(checker.see(&lost).is_err());
    }
}
