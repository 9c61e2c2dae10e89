//! A record has one holder at a time in a share group (KIP-932): whoever is given it has it until its lock ends, until it says what
//! it has made of it, or until it is gone. A new leader knows of no holders, and one that has given way to it may not hear of that at once.

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Slot;
use crate::sim::workload::SHARE_LOCK_MS;
use crate::types::{Ms, Offset};

/// How long a lock lasts at least in the eyes of a client: nodes and clients count whole milliseconds, each from another moment.
const LOCK_MS: Ms = SHARE_LOCK_MS - 2;

pub(super) struct SharedByOne {
    promises: Promises,
    /// Who has a record, and when that was asked for and came.
    holders: BTreeMap<(Slot, Offset), (u32, (Ms, Ms))>,
    /// Since when leaders are who they are, and nobody else takes itself for one.
    led_since: Ms,
}

impl SharedByOne {
    pub(super) fn new(promises: Promises) -> Self {
        SharedByOne { promises, holders: BTreeMap::new(), led_since: 0 }
    }

    fn give(&mut self, at: (Slot, Offset), client: u32, when: (Ms, Ms)) -> Result<(), String> {
        let Some((before, (asked, came))) = self.holders.insert(at, (client, when)) else { return Ok(()) };
        // Either may have been given first.
        if when.1 < asked + LOCK_MS && came < when.0 + LOCK_MS {
            return Err(format!("{at:?} is given to {client}, and {before} has it"));
        }
        Ok(())
    }
}

impl Checker for SharedByOne {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            // What was asked for earlier may come from a leader that has forgotten it since.
            Event::Acquired { client, slot, offsets: (first, last), when, .. } if when.0 > self.led_since => {
                return (*first..=*last).try_for_each(|offset| self.give((*slot, offset), *client, *when));
            }
            Event::Judging { client, slot, offsets: (first, last), .. } => {
                for at in (*first..=*last).map(|offset| (*slot, offset)) {
                    if self.holders.get(&at).is_some_and(|(holder, _)| holder == client) {
                        self.holders.remove(&at);
                    }
                }
            }
            Event::Vanishes { client } => self.holders.retain(|_, (holder, _)| holder != client),
            Event::LedAnew { at } => {
                self.holders.clear();
                self.led_since = at + self.promises.unheard_ms;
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
    use crate::sim::model::Verdict;

    const SLOT: Slot = (0, 0);

    fn given(client: u32, asked: Ms, came: Ms) -> Event {
        Event::Acquired { client, slot: SLOT, offsets: (3, 5), deliveries: 1, when: (asked, came) }
    }

    /// What is said when the first member is given records, something happens, and the second is given them 100 ms later.
    fn sees(between: Option<Event>) -> Result<(), String> {
        let mut checker = SharedByOne::new(promises());
        let events = [Some(given(1, 10, 20)), between, Some(given(2, 110, 120))];
        events.iter().flatten().try_for_each(|event| checker.see(event))
    }

    #[test]
    fn a_record_with_two_holders_is_seen() {
        let judging = |client, last| Event::Judging {
            client,
            slot: SLOT,
            offsets: (3, last),
            verdict: Verdict::Release,
        };
        assert!(sees(None).is_err());
        assert!(sees(Some(judging(1, 4))).is_err(), "it keeps the last one");
        assert!(sees(Some(judging(2, 5))).is_err(), "that is somebody else");
        assert!(sees(Some(judging(1, 5))).is_ok());
        assert!(sees(Some(Event::Vanishes { client: 1 })).is_ok());
        assert!(sees(Some(Event::LedAnew { at: 50 })).is_ok());
    }

    #[test]
    fn a_lock_ends() {
        let sees = |first, second| {
            let mut checker = SharedByOne::new(promises());
            checker.see(&first).and_then(|()| checker.see(&second))
        };
        assert!(sees(given(1, 10, 20), given(2, 1400, 1500)).is_err());
        assert!(
            sees(given(1, 10, 20), given(2, 1400, 1510)).is_ok(),
            "it may have been given at the last moment"
        );
        assert!(sees(given(2, 1600, 1610), given(1, 10, 1620)).is_ok(), "that answer took long");
    }

    #[test]
    fn a_leader_that_has_given_way_may_give_records_too() {
        let sees = |asked: Ms| {
            let mut checker = SharedByOne::new(Promises { unheard_ms: 100, ..promises() });
            let given = [given(1, asked, asked + 10), given(2, asked, asked + 10)];
            checker.see(&Event::LedAnew { at: 50 })?;
            given.iter().try_for_each(|event| checker.see(event))
        };
        assert!(sees(150).is_ok());
        assert!(sees(151).is_err());
    }
}
