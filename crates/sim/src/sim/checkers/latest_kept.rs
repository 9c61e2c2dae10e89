//! Compaction keeps the newest record of each key: what was acknowledged last is there in the end, or something newer, and
//! nothing older comes behind it.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::{KEPT, Slot, key_of};
use crate::sim::workload::VERIFIER;

pub(super) struct LatestKept {
    promises: Promises,
    /// The newest record of each key that was acknowledged.
    acked: BTreeMap<(Slot, u32), u64>,
    /// The last one that was found since a reader began to read the whole.
    found: BTreeMap<(Slot, u32), u64>,
    /// The power took what only memory had promised.
    is_off: bool,
}

impl LatestKept {
    pub(super) fn new(promises: Promises) -> Self {
        LatestKept { promises, acked: BTreeMap::new(), found: BTreeMap::new(), is_off: false }
    }
}

impl Checker for LatestKept {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        if self.is_off {
            return Ok(());
        }
        match event {
            Event::Acked { slot, first, count, .. } if slot.0 == KEPT => {
                for number in first.1..first.1 + u64::from(*count) {
                    let newest = self.acked.entry((*slot, key_of(number))).or_default();
                    *newest = number.max(*newest);
                }
            }
            Event::Begins { slot, .. } => self.found.retain(|(of, _), _| of != slot),
            Event::Read { reader: VERIFIER, slot, offset, value: (_, number), .. } if slot.0 == KEPT => {
                let key = key_of(*number);
                let before = self.found.insert((*slot, key), *number);
                if let Some(before) = before.filter(|before| before >= number) {
                    return Err(format!("{slot:?}: key {key} has {before}, and then {number} at {offset}"));
                }
            }
            Event::Whole { slot, .. } if slot.0 == KEPT => {
                for ((_, key), newest) in self.acked.range((*slot, 0)..=(*slot, u32::MAX)) {
                    let found = self.found.get(&(*slot, *key));
                    if found < Some(newest) {
                        return Err(format!("{slot:?}: key {key} had {newest}, and has {found:?}"));
                    }
                }
            }
            Event::PowerLost if !self.promises.fsync => self.is_off = true,
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::checkers::promises;

    const SLOT: Slot = (KEPT, 0);

    /// What is said of a log with these of the first four records, all of which were acknowledged. The first and the third have the
    /// same key.
    fn sees(left: &[u64]) -> Result<(), String> {
        let mut checker = LatestKept::new(promises());
        checker.see(&Event::Acked { slot: SLOT, first: (0, 0), count: 4, base: Some(0), acks: -1 })?;
        checker.see(&Event::Begins { slot: SLOT, start: 0 })?;
        for (offset, number) in (0..).zip(left) {
            let value = (0, *number);
            checker.see(&Event::Read { reader: VERIFIER, slot: SLOT, offset, expected: offset, value })?;
        }
        checker.see(&Event::Whole { slot: SLOT, start: 0, end: 4 })
    }

    #[test]
    fn the_newest_record_of_each_key_is_missed() {
        assert_eq!(sees(&[0, 1, 2, 3]), Ok(()));
        assert_eq!(sees(&[1, 2, 3]), Ok(()));
        assert!(sees(&[0, 1, 3]).is_err(), "an old one was kept in its place");
        assert!(sees(&[2, 3]).is_err(), "a key is gone");
        assert!(sees(&[1, 2, 0, 3]).is_err(), "an old one is back");
    }
}
