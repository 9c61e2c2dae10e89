//! What was acknowledged is there: with acks=all after everything that `acks.all.durability` covers, with
//! acks=1 until the power goes. At the front of a log nothing is missing but what somebody wanted removed, and what was older at
//! some time than retention keeps.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Checker, Event, Promises};
use crate::env::Clock as _;
use crate::sim::clock::SimClock;
use crate::sim::model::{KEPT, Slot, Value};
use crate::types::{Ms, Offset};

pub(super) struct AckedNotLost {
    promises: Promises,
    clock: Arc<SimClock>,
    /// The latest that the clock has shown. It may have been set back since, which makes younger records look old here.
    latest: Ms,
    /// The timestamp of each record, or an earlier one.
    sent: BTreeMap<(Slot, Value), Ms>,
    /// What was acknowledged, with the offset if it is known and whether it was by acks=all.
    acked: BTreeMap<Slot, BTreeMap<Value, (Option<Offset>, bool)>>,
    /// What is read since a reader began to read the whole.
    found: BTreeMap<Slot, BTreeMap<Value, Offset>>,
    /// Up to where somebody wanted records removed.
    trimmed: BTreeMap<Slot, Offset>,
    /// The power took what only memory had promised: even a first segment and not the next.
    may_begin_later: bool,
}

impl AckedNotLost {
    pub(super) fn new(promises: Promises, clock: Arc<SimClock>) -> Self {
        AckedNotLost {
            promises,
            clock,
            latest: Ms::MIN,
            sent: BTreeMap::new(),
            acked: BTreeMap::new(),
            found: BTreeMap::new(),
            trimmed: BTreeMap::new(),
            may_begin_later: false,
        }
    }

    /// True if the front of the log may have gone up to this record, though nobody has asked for that.
    fn may_be_gone(&self, slot: Slot, value: Value) -> bool {
        let sent = self.sent.get(&(slot, value)).copied().unwrap_or(Ms::MIN);
        let age = self.latest.saturating_sub(sent);
        self.may_begin_later || self.promises.retention_ms.is_some_and(|kept| age > kept)
    }

    fn check(&self, slot: Slot, start: Offset) -> Result<(), String> {
        let (Some(acked), found) = (self.acked.get(&slot), self.found.get(&slot)) else { return Ok(()) };
        let removed = self.trimmed.get(&slot).copied().unwrap_or(0);
        if start > removed && self.promises.retention_ms.is_none() && !self.may_begin_later {
            return Err(format!(
                "{slot:?} begins at {start}, and no more than {removed} may have been deleted"
            ));
        }
        for (value, (offset, _)) in acked {
            match (found.and_then(|found| found.get(value)), offset) {
                (Some(at), Some(offset)) if at != offset => {
                    return Err(format!("{value:?} was acknowledged at {offset} of {slot:?} and is at {at}"));
                }
                (Some(_), _) => {}
                // It may have been deleted.
                (None, Some(offset)) if *offset < start.min(removed) => {}
                (None, None) if start.min(removed) > 0 => {}
                (None, offset) if offset.unwrap_or(0) < start && self.may_be_gone(slot, *value) => {}
                (None, _) => {
                    return Err(format!("{value:?} was acknowledged ({offset:?}) and is not in {slot:?}"));
                }
            }
        }
        Ok(())
    }
}

impl Checker for AckedNotLost {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        self.latest = self.clock.now().max(self.latest);
        match event {
            Event::Sent { slot, first, count } if self.promises.retention_ms.is_some() => {
                let numbers = first.1..first.1 + u64::from(*count);
                self.sent.extend(numbers.map(|number| ((*slot, (first.0, number)), self.clock.now())));
            }
            Event::Acked { acks, .. } if self.promises.cluster && *acks != -1 => {}
            Event::Acked { slot, first, count, base, acks } => {
                let acked = self.acked.entry(*slot).or_default();
                for i in 0..u64::from(*count) {
                    let offset = base.map(|base| base + i as Offset);
                    acked.insert((first.0, first.1 + i), (offset, *acks == -1));
                }
            }
            Event::PowerLost if self.promises.fsync => {
                self.acked.values_mut().for_each(|acked| acked.retain(|_, (_, all)| *all));
            }
            Event::PowerLost => {
                self.acked.clear();
                self.may_begin_later = true;
            }
            Event::Trimming { slot, offset } => {
                let removed = self.trimmed.entry(*slot).or_default();
                *removed = *offset.max(removed);
            }
            Event::Begins { slot, .. } => {
                self.found.remove(slot);
            }
            Event::Read { reader: crate::sim::workload::VERIFIER, slot, offset, value, .. } => {
                self.found.entry(*slot).or_default().insert(*value, *offset);
            }
            Event::Whole { slot, start, .. } if slot.0 != KEPT => return self.check(*slot, *start),
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sim::checkers::promises;
    use crate::sim::runner::runtime;
    use crate::sim::workload::VERIFIER;

    const SLOT: Slot = (0, 0);

    /// What is said of a log from which the first of two records is gone `age` ms after it was sent.
    fn sees(retention_ms: Option<Ms>, age: Ms) -> Result<(), String> {
        runtime(1).block_on(async {
            let clock = Arc::new(SimClock::new());
            let promises = Promises { retention_ms, ..promises() };
            let mut checker = AckedNotLost::new(promises, Arc::clone(&clock));
            let first = (0, 0);
            checker.see(&Event::Sent { slot: SLOT, first, count: 2 })?;
            checker.see(&Event::Acked { slot: SLOT, first, count: 2, base: Some(0), acks: -1 })?;
            clock.jump(age);
            checker.see(&Event::Begins { slot: SLOT, start: 1 })?;
            let (offset, expected) = (1, 1);
            checker.see(&Event::Read { reader: VERIFIER, slot: SLOT, offset, expected, value: (0, 1) })?;
            checker.see(&Event::Whole { slot: SLOT, start: 1, end: 2 })
        })
    }

    #[test]
    fn retention_takes_nothing_young() {
        assert!(sees(Some(1000), 1001).is_ok());
        assert!(sees(Some(1000), 1000).is_err());
        assert!(sees(None, 1001).is_err());
    }
}
