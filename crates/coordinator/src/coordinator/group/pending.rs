//! Offsets of transactions that have not ended. Changed by replay only.

use std::collections::{BTreeMap, BTreeSet};

use super::state::{CommittedOffset, GroupId, Offsets};
use crate::types::{PartitionIndex, ProducerId, TopicName};

/// By producer, for so transactions end; and by group, for so clients ask, who must not wait for a look through the open
/// transactions of all other groups.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Pending {
    producers: BTreeMap<ProducerId, Offsets>,
    /// Whose transactions have an offset of which partition.
    open: BTreeSet<(GroupId, TopicName, PartitionIndex, ProducerId)>,
}

impl Pending {
    /// What each producer has committed.
    pub fn by_producer(&self) -> impl Iterator<Item = &Offsets> {
        self.producers.values()
    }

    /// The partitions of which a group has any, in order; each as often as there are transactions that have it.
    pub fn of(&self, group: &GroupId) -> impl Iterator<Item = (&TopicName, PartitionIndex)> {
        let from = (group.clone(), TopicName::default(), PartitionIndex::MIN, ProducerId::MIN);
        let open = self.open.range(from..).take_while(move |(of, ..)| of == group);
        open.map(|(_, topic, partition, _)| (topic, *partition))
    }

    /// Whose transactions have an offset of a partition.
    pub(super) fn producers(
        &self,
        group: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
    ) -> impl Iterator<Item = ProducerId> {
        let of = |producer| (group.clone(), topic.clone(), partition, producer);
        let open = self.open.range(of(ProducerId::MIN)..=of(ProducerId::MAX));
        open.map(|(.., producer)| *producer)
    }

    pub(super) fn put(
        &mut self,
        producer: ProducerId,
        group: &GroupId,
        topic: &TopicName,
        partition: PartitionIndex,
        to: CommittedOffset,
    ) {
        self.open.insert((group.clone(), topic.clone(), partition, producer));
        self.producers.entry(producer).or_default().put(group, topic, partition, to);
    }

    /// Forgets a partition, whoever has it.
    pub(super) fn remove(&mut self, group: &GroupId, topic: &TopicName, partition: PartitionIndex) {
        let producers: Vec<ProducerId> = self.producers(group, topic, partition).collect();
        for producer in producers {
            self.open.remove(&(group.clone(), topic.clone(), partition, producer));
            let Some(offsets) = self.producers.get_mut(&producer) else { continue };
            offsets.remove(group, topic, partition);
            if offsets.is_empty() {
                self.producers.remove(&producer);
            }
        }
    }

    /// Takes out what a producer has committed: its transaction has ended.
    pub(super) fn end(&mut self, producer: ProducerId) -> Option<Offsets> {
        let ended = self.producers.remove(&producer)?;
        for (group, topics) in ended.iter() {
            for (topic, partitions) in topics {
                for &partition in partitions.keys() {
                    self.open.remove(&(group.clone(), topic.clone(), partition, producer));
                }
            }
        }
        Some(ended)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::TopicId;

    fn offset(offset: i64) -> CommittedOffset {
        CommittedOffset {
            offset,
            leader_epoch: -1,
            metadata: "".into(),
            commit_timestamp: 0,
            expire_timestamp: None,
            topic_id: TopicId::NIL,
            at: offset,
        }
    }

    #[test]
    fn a_partition_is_open_until_the_last_transaction_that_has_it_ends() {
        let (g, h, t): (GroupId, GroupId, TopicName) = ("g".into(), "h".into(), "t".into());
        let mut pending = Pending::default();
        for (producer, group, partition) in [(1, &g, 0), (2, &g, 0), (2, &g, 1), (2, &h, 7), (3, &h, 7)] {
            pending.put(producer, group, &t, partition, offset(producer));
        }
        let of = |pending: &Pending, group: &GroupId| -> Vec<PartitionIndex> {
            pending.of(group).map(|(_, index)| index).collect()
        };
        assert_eq!((of(&pending, &g), of(&pending, &h)), (vec![0, 0, 1], vec![7, 7]));
        assert!(of(&pending, &"".into()).is_empty());
        assert_eq!(pending.producers(&g, &t, 0).collect::<Vec<_>>(), [1, 2]);

        let ended = pending.end(2).expect("it had some");
        assert_eq!(ended.get("g", "t", 1), Some(&offset(2)));
        assert_eq!((of(&pending, &g), of(&pending, &h)), (vec![0], vec![7]));
        assert_eq!(pending.end(2), None);

        pending.remove(&h, &t, 7);
        pending.remove(&g, &t, 0);
        assert_eq!(pending, Pending::default(), "nothing is left behind");
    }
}
