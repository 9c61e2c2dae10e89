//! A static member that comes back where its group was left has what it had, and what it was before is served no more (KIP-345).

use std::collections::BTreeMap;

use super::{Checker, Event, Promises};
use crate::sim::model::Slot;

pub(super) struct StaticMembers {
    promises: Promises,
    /// What a client of a group had when it ended, and in which generation.
    rest: BTreeMap<(u32, u32), (i32, Vec<Slot>)>,
    /// The power took what only memory had promised: who has come back.
    may_forget: bool,
}

impl StaticMembers {
    pub(super) fn new(promises: Promises) -> Self {
        StaticMembers { promises, rest: BTreeMap::new(), may_forget: false }
    }
}

impl Checker for StaticMembers {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Rests { group, client, epoch, slots } => {
                self.rest.insert((*group, *client), (*epoch, slots.clone()));
            }
            Event::Returns { group, client, epoch, slots } => {
                // In a later generation others may have them: somebody has come or gone meanwhile.
                let before = self.rest.remove(&(*group, *client)).filter(|(before, _)| before == epoch);
                let had = before.map(|(_, had)| had).unwrap_or_default();
                if let Some(lost) = had.iter().find(|slot| !slots.contains(slot)) {
                    return Err(format!(
                        "{client} of group {group} comes back in generation {epoch} and is not given {lost:?}, which \
                         it had"
                    ));
                }
            }
            Event::GhostServed { group, client } if !self.may_forget => {
                return Err(format!("{client} of group {group} is served as who it was before"));
            }
            Event::PowerLost if !self.promises.fsync => {
                self.rest.clear();
                self.may_forget = true;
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

    fn sees(events: &[Event]) -> Result<(), String> {
        let mut checker = StaticMembers::new(promises());
        events.iter().try_for_each(|event| checker.see(event))
    }

    fn rests(epoch: i32) -> Event {
        Event::Rests { group: 1, client: 7, epoch, slots: vec![(0, 0), (0, 1)] }
    }

    fn returns(epoch: i32, slots: &[Slot]) -> Event {
        Event::Returns { group: 1, client: 7, epoch, slots: slots.to_vec() }
    }

    #[test]
    fn a_member_that_is_not_given_back_what_it_had_is_seen() {
        assert!(sees(&[rests(3), returns(3, &[(0, 1), (0, 0), (0, 2)])]).is_ok());
        assert!(sees(&[rests(3), returns(4, &[])]).is_ok(), "others have come");
        assert!(sees(&[rests(3), returns(3, &[(0, 0)])]).is_err());
    }

    #[test]
    fn a_ghost_that_is_served_is_seen() {
        assert!(sees(&[rests(3), Event::GhostServed { group: 1, client: 7 }]).is_err());
    }
}
