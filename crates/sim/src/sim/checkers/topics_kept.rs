//! A topic that a client saw created is known to every later life of the node until somebody removes it, and one
//! that was removed does not come back, nor do its records under the next topic of its name.

use std::collections::{BTreeMap, BTreeSet};

use super::{Checker, Event, Promises};
use crate::types::Offset;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Is {
    There,
    Gone,
    /// A change was asked for and not answered.
    InDoubt,
}

/// Records since a topic was asked for last.
#[derive(Clone, Copy, Default)]
struct Records {
    sent: Offset,
    acked: Offset,
}

pub(super) struct TopicsKept {
    promises: Promises,
    topics: BTreeMap<u32, Is>,
    records: BTreeMap<u32, Records>,
    /// Topics whose records may have gone with the power.
    may_have_lost: BTreeSet<u32>,
}

impl TopicsKept {
    pub(super) fn new(promises: Promises) -> Self {
        let (topics, records, may_have_lost) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        TopicsKept { promises, topics, records, may_have_lost }
    }
}

impl Checker for TopicsKept {
    fn see(&mut self, event: &Event) -> Result<(), String> {
        match event {
            Event::Creating(topic) => {
                self.topics.insert(*topic, Is::InDoubt);
                self.records.remove(topic);
                self.may_have_lost.remove(topic);
            }
            Event::Deleting(topic) => {
                self.topics.insert(*topic, Is::InDoubt);
            }
            Event::Created(topic) => {
                let before = self.topics.insert(*topic, Is::There);
                if before == Some(Is::Gone) {
                    return Err(format!("topic {topic} was removed and is there"));
                }
            }
            Event::Deleted(topic) => {
                self.topics.insert(*topic, Is::Gone);
            }
            Event::Missing(topic) if self.topics.get(topic) == Some(&Is::There) => {
                return Err(format!("topic {topic} was created and is not known"));
            }
            Event::PowerLost if !self.promises.fsync => self.may_have_lost.extend(self.topics.keys()),
            Event::SentTo(topic) => self.records.entry(*topic).or_default().sent += 1,
            Event::AckedIn(topic) => self.records.entry(*topic).or_default().acked += 1,
            Event::Counted { topic, end } => {
                let Records { sent, acked } = self.records.get(topic).copied().unwrap_or_default();
                let least = if self.may_have_lost.contains(topic) { 0 } else { acked };
                // What a cut network has held up may arrive at the next topic of the name.
                let most = if self.promises.cluster { Offset::MAX } else { sent };
                if *end < least || *end > most {
                    return Err(format!(
                        "topic {topic} ends at {end}, after {acked} records were acknowledged of {sent} sent"
                    ));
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

    /// What is said of a topic that was made anew and ends at `end`, after one record was acknowledged of two sent.
    fn sees(cluster: bool, end: Offset) -> Result<(), String> {
        let mut checker = TopicsKept::new(Promises { cluster, ..promises() });
        let before = [Event::Creating(7), Event::SentTo(7), Event::AckedIn(7), Event::Deleting(7)];
        let now = [Event::Creating(7), Event::SentTo(7), Event::AckedIn(7), Event::SentTo(7)];
        before.iter().chain(&now).try_for_each(|event| checker.see(event))?;
        checker.see(&Event::Counted { topic: 7, end })
    }

    #[test]
    fn records_are_missed_in_a_cluster_too() {
        for cluster in [false, true] {
            assert!(sees(cluster, 0).is_err());
            assert_eq!((sees(cluster, 1), sees(cluster, 2)), (Ok(()), Ok(())));
        }
        assert!(sees(false, 3).is_err(), "those of the topic before are there");
    }
}
