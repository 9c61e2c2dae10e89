//! In the end a share group has made something of every record: it was accepted or rejected, or delivered as often as it
//! may be. Records that somebody wanted removed are left out.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::{OUTPUTS, Slot, Value, Verdict};
use crate::sim::workload::DELIVERIES_MAX;
use crate::types::{Ms, Offset};

pub(super) struct SharedNotLost {
    promises: Promises,
    /// How often records were delivered at most.
    deliveries: BTreeMap<(Slot, Offset), i16>,
    /// How often a record was accepted or rejected and that was not refused. It may have been taken even if nobody says so.
    verdicts: BTreeMap<(Slot, Offset), u32>,
    /// When deliveries were given up that nobody saw.
    in_vain: BTreeMap<Slot, Vec<Ms>>,
    /// How many of them there were before a record was sent: it was not among what they held.
    when_sent: BTreeMap<(Slot, Value), usize>,
    /// The same for those that were read, or how many there were before the record was asked for that was delivered most often as far as
    /// is seen: that counts them.
    before: BTreeMap<(Slot, Offset), usize>,
    /// Up to where somebody wanted records removed. The group goes on from there, even if a sudden death brings them back.
    trimmed: BTreeMap<Slot, Offset>,
    /// The power took what only memory had promised.
    is_off: bool,
}

impl SharedNotLost {
    pub(super) fn new(promises: Promises) -> Self {
        SharedNotLost {
            promises,
            deliveries: BTreeMap::new(),
            verdicts: BTreeMap::new(),
            in_vain: BTreeMap::new(),
            when_sent: BTreeMap::new(),
            before: BTreeMap::new(),
            trimmed: BTreeMap::new(),
            is_off: !promises.shares,
        }
    }

    /// How many deliveries were given up before `at`.
    fn in_vain(&self, slot: Slot, at: Ms) -> usize {
        self.in_vain.get(&slot).map_or(0, |given_up| given_up.partition_point(|given_up| *given_up < at))
    }

    fn counts_from(&mut self, at: (Slot, Offset), in_vain: usize) {
        let before = self.before.entry(at).or_default();
        *before = in_vain.max(*before);
    }

    fn check(&self, slot: Slot, offset: Offset) -> Result<(), String> {
        let at = (slot, offset);
        let deliveries = self.deliveries.get(&at).copied().unwrap_or(0);
        let in_vain = self.in_vain(slot, Ms::MAX) - self.before.get(&at).copied().unwrap_or(0);
        let is_judged = self.verdicts.get(&at).is_some_and(|count| *count > 0);
        if is_judged || in_vain as i64 + i64::from(deliveries) >= i64::from(DELIVERIES_MAX) {
            return Ok(());
        }
        Err(format!("{slot:?}: {offset} was delivered {deliveries} times and is gone"))
    }
}

impl Checker for SharedNotLost {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        if self.is_off {
            return Ok(());
        }
        match event {
            Event::Sent { slot, first, count } => {
                let in_vain = self.in_vain(*slot, Ms::MAX);
                let values = (first.1..first.1 + u64::from(*count)).map(|number| (first.0, number));
                self.when_sent.extend(values.map(|value| ((*slot, value), in_vain)));
            }
            Event::Read { slot, offset, value, .. } => {
                let in_vain = self.when_sent.get(&(*slot, *value)).copied().unwrap_or(0);
                self.counts_from((*slot, *offset), in_vain);
            }
            Event::Acquired { slot, offsets: (first, last), deliveries, when: (asked, _), .. } => {
                let in_vain = self.in_vain(*slot, *asked);
                for at in (*first..=*last).map(|offset| (*slot, offset)) {
                    let most = self.deliveries.entry(at).or_default();
                    if *deliveries > *most {
                        *most = *deliveries;
                        self.counts_from(at, in_vain);
                    }
                }
            }
            Event::Judging { slot, offsets: (first, last), verdict, .. } if *verdict != Verdict::Release => {
                for offset in *first..=*last {
                    *self.verdicts.entry((*slot, offset)).or_default() += 1;
                }
            }
            Event::Refused { slot, offsets: (first, last), verdict } if *verdict != Verdict::Release => {
                for (_, count) in self.verdicts.range_mut((*slot, *first)..=(*slot, *last)) {
                    *count = count.saturating_sub(1);
                }
            }
            Event::AcquiredInVain { slot, at } => self.in_vain.entry(*slot).or_default().push(*at),
            Event::Trimming { slot, offset } => {
                let trimmed = self.trimmed.entry(*slot).or_default();
                *trimmed = *offset.max(trimmed);
            }
            Event::Whole { slot, start, end } if slot.0 < OUTPUTS => {
                let start = self.trimmed.get(slot).copied().unwrap_or(0).max(*start);
                return (start..*end).try_for_each(|offset| self.check(*slot, offset));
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

    const SLOT: Slot = (0, 0);
    const SENT: Event = Event::Sent { slot: SLOT, first: (0, 0), count: 1 };
    const READ: Event = Event::Read { reader: 0, slot: SLOT, offset: 0, expected: 0, value: (0, 0) };
    const JUDGING: Event =
        Event::Judging { client: 0, slot: SLOT, offsets: (0, 0), verdict: Verdict::Accept };
    const LOST: Event = Event::AcquiredInVain { slot: SLOT, at: 10 };
    const REFUSED: Event = Event::Refused { slot: SLOT, offsets: (0, 0), verdict: Verdict::Accept };

    /// What is said of the only record, which the group gives to nobody any more.
    fn sees(events: &[Event]) -> Result<(), String> {
        let mut checker = SharedNotLost::new(Promises { shares: true, ..promises() });
        events.iter().try_for_each(|event| checker.see(event))?;
        checker.see(&Event::Whole { slot: SLOT, start: 0, end: 1 })
    }

    #[test]
    fn only_what_was_lost_after_a_record_was_sent_may_have_held_it() {
        let lost = vec![LOST; DELIVERIES_MAX as usize];
        assert!(sees(&[&[SENT][..], &lost, &[READ]].concat()).is_ok());
        assert!(sees(&[&lost[..], &[SENT, READ]].concat()).is_err());
    }

    #[test]
    fn a_delivery_tells_of_those_before_it() {
        let lost = vec![LOST; DELIVERIES_MAX as usize];
        let given = |asked| {
            let (offsets, deliveries, when) = ((0, 0), DELIVERIES_MAX - 1, (asked, 20));
            Event::Acquired { client: 0, slot: SLOT, offsets, deliveries, when }
        };
        assert!(sees(&[&[SENT][..], &lost, &[given(11), READ]].concat()).is_err());
        assert!(
            sees(&[&[SENT][..], &lost, &[given(10), READ]].concat()).is_ok(),
            "the last one may have come later"
        );
    }

    #[test]
    fn a_record_that_was_accepted_in_vain_is_not_done() {
        assert!(sees(&[SENT, JUDGING, READ]).is_ok(), "it may have been taken");
        assert!(sees(&[SENT, JUDGING, REFUSED, READ]).is_err());
        assert!(sees(&[SENT, JUDGING, JUDGING, REFUSED, READ]).is_ok(), "somebody else has it");
    }

    #[test]
    fn what_was_to_be_removed_is_not_missed() {
        assert!(sees(&[SENT, Event::Trimming { slot: SLOT, offset: 1 }, READ]).is_ok());
        assert!(sees(&[SENT, Event::Trimming { slot: SLOT, offset: 0 }, READ]).is_err());
    }
}
