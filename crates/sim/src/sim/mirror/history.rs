//! What the clients of both sites were promised, and the checks of a log against that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;

use crate::sim::model::{Counts, KEPT, OUTPUTS, Producer, Slot, Value, key_of};
use crate::types::Offset;

/// The topic that the groups read, and that gains partitions.
pub(in crate::sim) const CONSUMED: u32 = 0;
/// The partition whose old records are deleted.
pub(super) const TRIMMED: Slot = (1, 0);

pub(in crate::sim) type SharedHistory = Arc<Mutex<History>>;
pub(super) type Acks = BTreeMap<Value, Ack>;

#[derive(Clone, Copy, Debug)]
pub(in crate::sim) struct Ack {
    pub(in crate::sim) site: &'static str,
    /// Unknown for the records of transactions.
    pub(in crate::sim) offset: Option<Offset>,
}

#[derive(Default)]
pub(in crate::sim) struct History {
    /// Has an entry for each partition.
    pub(in crate::sim) acks: BTreeMap<Slot, Acks>,
    /// The transactions whose commit was requested. Each transaction has a producer number of its own.
    pub(in crate::sim) may_commit: BTreeSet<Producer>,
    /// The records that each group has read.
    pub(in crate::sim) read: BTreeSet<(u32, Slot, Value)>,
    /// The highest position of each group.
    pub(in crate::sim) positions: BTreeMap<(u32, Slot), Offset>,
    /// The last acknowledged commit of each group.
    pub(in crate::sim) commits: BTreeMap<(u32, Slot), Offset>,
    pub(in crate::sim) counts: Counts,
    /// The groups read [`TRIMMED`] too, which may be in another mirror.
    pub(in crate::sim) groups_read_trimmed: bool,
    /// The topics that the producers of a site have left for an early promotion.
    pub(in crate::sim) left: BTreeSet<(&'static str, u32)>,
    /// The highest log start offset that was requested for [`TRIMMED`].
    pub(super) trimmed_to: Offset,
    /// The acknowledged records that a failover left behind.
    pub(super) diverged: BTreeMap<Slot, Vec<Value>>,
    producers: Producer,
}

/// True if `records` have `value`, or a record that replaces it in a compacted topic.
pub(super) fn covers(slot: Slot, records: &[(Offset, Value)], value: Value) -> bool {
    let replaces = |it: Value| it.0 == value.0 && it.1 > value.1 && key_of(it.1) == key_of(value.1);
    records.iter().any(|(_, it)| *it == value || (slot.0 == KEPT && replaces(*it)))
}

impl History {
    pub(in crate::sim) fn new_producer(&mut self) -> Producer {
        self.producers += 1;
        self.producers
    }

    pub(in crate::sim) fn slots(&self) -> Vec<Slot> {
        self.acks.keys().copied().collect()
    }

    /// The groups read the topics below this number.
    pub(in crate::sim) fn consumed_topics(&self) -> u32 {
        1 + if self.groups_read_trimmed { TRIMMED.0 } else { CONSUMED }
    }

    pub(in crate::sim) fn log_start(&self, slot: Slot) -> Offset {
        if slot == TRIMMED { self.trimmed_to } else { 0 }
    }

    /// Checks the committed `records` of a partition for duplicates, reordering and aborted data.
    pub(super) fn check_sequence(&self, slot: Slot, records: &[(Offset, Value)]) -> Result<(), String> {
        let mut last = BTreeMap::new();
        for (offset, value @ (producer, number)) in records {
            if last.insert(producer, number).is_some_and(|before| before >= number) {
                return Err(format!("{slot:?}: {value:?} at offset {offset} is duplicated or reordered"));
            }
            if slot.0 == OUTPUTS && !self.may_commit.contains(producer) {
                return Err(format!("{slot:?}: the aborted record {value:?} at offset {offset} is visible"));
            }
        }
        Ok(())
    }

    /// Checks that `records` have all of `acks`. After a failover, `lost` has the lost site and the end of the copy.
    pub(super) fn check_acks(
        &mut self,
        slot: Slot,
        acks: &Acks,
        records: &[(Offset, Value)],
        lost: Option<(&str, Offset)>,
    ) -> Result<(), String> {
        for (value, ack) in acks {
            let found = records.iter().find(|it| it.1 == *value).map(|it| it.0);
            if let Some((found, _)) = found.zip(ack.offset).filter(|(found, acked)| found != acked) {
                return Err(format!("{slot:?}: {value:?} is lost at {ack:?}, and is at offset {found}"));
            }
            if covers(slot, records, *value) || ack.offset.is_some_and(|it| it < self.log_start(slot)) {
                continue;
            }
            // The source may have compacted a record away in favour of one that was never copied.
            let is_uncopied = |end| slot.0 == KEPT || ack.offset.is_none_or(|it| it >= end);
            if !lost.is_some_and(|(site, end)| site == ack.site && is_uncopied(end)) {
                return Err(format!("{slot:?}: {value:?} is lost at {ack:?}"));
            }
            self.acks.entry(slot).or_default().remove(value);
            self.diverged.entry(slot).or_default().push(*value);
        }
        Ok(())
    }

    pub(super) fn check_all_read(&self, group: u32) -> Result<(), String> {
        for (slot, acks) in self.acks.iter().filter(|(slot, _)| slot.0 < self.consumed_topics()) {
            let mut kept = acks.iter().filter(|it| it.1.offset >= Some(self.log_start(*slot)));
            if let Some(unread) = kept.find(|it| !self.read.contains(&(group, *slot, *it.0))) {
                return Err(format!("{slot:?}: group {group} has not read {unread:?}"));
            }
        }
        Ok(())
    }
}
