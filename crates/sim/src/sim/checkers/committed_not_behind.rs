//! A group's offset is never behind the last one whose commit was acknowledged before it was asked for, nor is it one that nobody
//! has wanted to commit yet. Every client of a group commits more than it has fetched or committed before. With earlier seeds a
//! coordinator that had given way and did not hear of that might not know the latest.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{Checker, Event, Promises};
use crate::sim::clock::SimClock;
use crate::sim::model::Slot;
use crate::types::{Ms, Offset};

pub(super) struct CommittedNotBehind {
    promises: Promises,
    clock: Arc<SimClock>,
    /// What was committed, and since when. Both grow.
    committed: BTreeMap<(u32, Slot), Vec<(Ms, Offset)>>,
    /// The highest of which a commit was sent. Ghosts of transactions have sent others, which must never count.
    wanted: BTreeMap<(u32, Slot), Offset>,
    /// What every coordinator knew to be committed when a client asked.
    asked: BTreeMap<(u32, u32, Slot), Offset>,
}

impl CommittedNotBehind {
    pub(super) fn new(promises: Promises, clock: Arc<SimClock>) -> Self {
        CommittedNotBehind {
            promises,
            clock,
            committed: BTreeMap::new(),
            wanted: BTreeMap::new(),
            asked: BTreeMap::new(),
        }
    }
}

impl Checker for CommittedNotBehind {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Committing(commit) => {
                let highest = self.wanted.entry((commit.group, commit.slot)).or_insert(-1);
                *highest = commit.offset.max(*highest);
            }
            Event::Committed(commit) => {
                let committed = self.committed.entry((commit.group, commit.slot)).or_default();
                if committed.last().is_none_or(|(_, last)| *last < commit.offset) {
                    committed.push((self.clock.elapsed(), commit.offset));
                }
            }
            Event::Fetching { client, group, slot } => {
                let unheard_ms = if self.promises.gives_way { 0 } else { self.promises.unheard_ms };
                let known_at = self.clock.elapsed() - unheard_ms;
                let mut latest = self.committed.get(&(*group, *slot)).into_iter().flatten().rev();
                let last = latest.find(|(at, _)| *at <= known_at).map_or(-1, |(_, last)| *last);
                self.asked.insert((*client, *group, *slot), last);
            }
            Event::Fetched { client, group, slot, offset } => {
                let last = self.asked.get(&(*client, *group, *slot)).copied().unwrap_or(-1);
                if *offset < last {
                    return Err(format!(
                        "group {group} had committed {last} of {slot:?}, and {offset} came back"
                    ));
                }
                let highest = self.wanted.get(&(*group, *slot)).copied().unwrap_or(-1);
                if *offset > highest {
                    return Err(format!(
                        "group {group} has wanted to commit {highest} of {slot:?} at most, and {offset} came back"
                    ));
                }
            }
            Event::PowerLost if !self.promises.fsync => {
                self.committed.clear();
                self.asked.clear();
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;
    use crate::sim::checkers::promises;
    use crate::sim::model::Commit;
    use crate::sim::runner::runtime;

    /// What is said when a group has committed 7 of one partition and 9 of another, and `offset` of the first one comes back to who asks
    /// 100 ms later.
    fn sees(unheard_ms: Ms, offset: Offset) -> Result<(), String> {
        sees_in(Promises { unheard_ms, ..promises() }, offset)
    }

    fn sees_in(promises: Promises, offset: Offset) -> Result<(), String> {
        runtime(1).block_on(async {
            let mut checker = CommittedNotBehind::new(promises, Arc::new(SimClock::new()));
            for (slot, offset) in [((0, 0), 7), ((0, 1), 9)] {
                let commit = Commit { client: 1, group: 1, generation: -1, slot, offset };
                checker.see(&Event::Committing(commit))?;
                checker.see(&Event::Committed(commit))?;
            }
            sleep(Duration::from_millis(100)).await;
            checker.see(&Event::Fetching { client: 1, group: 1, slot: (0, 0) })?;
            checker.see(&Event::Fetched { client: 1, group: 1, slot: (0, 0), offset })
        })
    }

    #[test]
    fn an_offset_that_is_old_or_of_something_else_is_seen() {
        assert_eq!(sees(0, 7), Ok(()));
        assert!(sees(0, 6).is_err());
        assert!(sees(0, 9).is_err(), "that is the other partition's");
        assert_eq!(sees(200, 6), Ok(()), "the coordinator may have given way meanwhile");
        assert!(sees(50, 6).is_err(), "it would have heard of that");
        let gives_way = Promises { unheard_ms: 200, gives_way: true, ..promises() };
        assert!(sees_in(gives_way, 6).is_err(), "it tells nothing once the next one does");
    }
}
