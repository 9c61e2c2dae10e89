//! No client sees a log start offset go back, whatever befalls the node: what retention removes is hidden only once that is durable.
//! What was removed on request is hidden earlier, and durable when the request is answered; of several nodes only the leader has it on
//! its disk then, so a death may bring it back. Where another one leads, records may be there that the last leader's retention had
//! removed, but none whose removal on request was acknowledged: that waits for every replica that lives, as in Kafka. One that was away
//! then has not heard of it, and leads with these records if the in-sync ones are gone when it is back, as it may below
//! `min.insync.replicas` (KIP-966).

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Slot;
use crate::types::{LeaderEpoch, Offset};

pub(super) struct LogStartMonotonic {
    promises: Promises,
    seen: BTreeMap<(u32, Slot, LeaderEpoch), Offset>,
    trimmed: BTreeMap<Slot, Offset>,
}

impl LogStartMonotonic {
    pub(super) fn new(promises: Promises) -> Self {
        LogStartMonotonic { promises, seen: BTreeMap::new(), trimmed: BTreeMap::new() }
    }
}

impl Checker for LogStartMonotonic {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            // Followers remove old records in their own time.
            Event::Answer { reader, slot, leader: Some((_, epoch)), high_watermark, start } => {
                let before = self.seen.insert((*reader, *slot, *epoch), *start).unwrap_or(0);
                if *start < before {
                    return Err(format!("{slot:?}: the log start offset was {before} and is {start}"));
                }
                if start > high_watermark {
                    return Err(format!(
                        "{slot:?} begins at {start}, above its high watermark {high_watermark}"
                    ));
                }
            }
            Event::Trimmed { slot, start } => {
                let before = self.trimmed.entry(*slot).or_default();
                *before = *start.max(before);
            }
            Event::LedByEligible { slot } => {
                self.trimmed.remove(slot);
            }
            // Whoever reads the whole is alone: what was answered to others came before.
            Event::Begins { slot, start } => {
                let trimmed = self.trimmed.get(slot).copied().unwrap_or(0);
                if *start < trimmed {
                    return Err(format!("{slot:?} was trimmed up to {trimmed} and begins at {start}"));
                }
            }
            Event::PowerLost | Event::Killed => {
                // `replicated` promises nothing where the power is lost.
                let is_kept = self.promises.fsync || *event == Event::Killed;
                if self.promises.trims || !is_kept {
                    self.seen.clear();
                }
                if self.promises.cluster || !is_kept {
                    self.trimmed.clear();
                }
            }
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

    fn answer(epoch: LeaderEpoch, start: Offset) -> Event {
        Event::Answer { reader: 0, slot: SLOT, leader: Some((1, epoch)), high_watermark: 9, start }
    }

    fn sees(trims: bool, events: &[Event]) -> Result<(), String> {
        sees_in(Promises { trims, cluster: true, ..promises() }, events)
    }

    fn sees_in(promises: Promises, events: &[Event]) -> Result<(), String> {
        let mut checker = LogStartMonotonic::new(promises);
        events.iter().try_for_each(|event| checker.see(event))
    }

    #[test]
    fn a_log_start_goes_back_only_with_another_leader_or_after_a_death() {
        let back = |between: Event, epoch| [answer(3, 5), between, answer(epoch, 4)];
        let nothing = Event::Note(String::new());
        assert!(sees(true, &back(nothing.clone(), 3)).is_err());
        assert!(sees(true, &back(nothing, 4)).is_ok());
        assert!(sees(true, &back(Event::Killed, 3)).is_ok());
        for death in [Event::Killed, Event::PowerLost] {
            let back = back(death, 3);
            assert!(sees(false, &back).is_err(), "retention's start is durable before it is shown");
        }
        let replicated = Promises { fsync: false, ..promises() };
        assert!(sees_in(replicated, &back(Event::PowerLost, 3)).is_ok());
    }

    #[test]
    fn trimmed_records_are_back_only_after_a_death_of_several_nodes() {
        let (trimmed, begins) =
            (Event::Trimmed { slot: SLOT, start: 5 }, Event::Begins { slot: SLOT, start: 4 });
        assert!(sees(true, &[trimmed.clone(), begins.clone()]).is_err());
        for death in [Event::Killed, Event::PowerLost] {
            let events = [trimmed.clone(), death, begins.clone()];
            assert!(sees(true, &events).is_ok());
            assert!(sees_in(Promises { trims: true, ..promises() }, &events).is_err(), "it was durable");
        }
    }

    #[test]
    fn trimmed_records_are_back_where_one_leads_that_was_away() {
        let (trimmed, begins) =
            (Event::Trimmed { slot: SLOT, start: 5 }, Event::Begins { slot: SLOT, start: 4 });
        let after = |slot| sees(true, &[trimmed.clone(), Event::LedByEligible { slot }, begins.clone()]);
        assert!(after(SLOT).is_ok());
        assert!(after((0, 1)).is_err(), "that is another partition");
        assert!(sees(true, &[Event::LedByEligible { slot: SLOT }, trimmed.clone(), begins.clone()]).is_err());
    }
}
