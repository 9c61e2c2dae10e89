//! How far each broker has to know the metadata log so as not to lead what others lead by now.
//!
//! Every controller keeps this while it follows the log, so that the next active one knows what those before it have decided.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;

use crate::metadata::{MetadataDelta, MetadataImage};
use crate::quorum::Publisher;
use crate::types::{NodeId, Offset};

/// For each broker the offset of the last change that took a leadership from it. Clones share it.
#[derive(Clone, Debug, Default)]
pub(super) struct Taken(Arc<Mutex<BTreeMap<NodeId, Offset>>>);

impl Taken {
    /// Notes what is published from now on.
    pub(super) fn follow(publisher: &Publisher) -> Taken {
        let taken = Taken::default();
        let notes = taken.clone();
        publisher.subscribe(Box::new(move |delta, image| notes.note(delta, image)));
        taken
    }

    /// Takes in one change. Several entries of the log may come as one, as after a start, and brokers get them one by one: who has led
    /// between may know no more than that.
    pub(super) fn note(&self, delta: &MetadataDelta, image: &MetadataImage) {
        let mut newest = self.0.lock();
        let at = |broker| (broker, image.offset());
        match delta.is_snapshot {
            // It does not tell what happened on the way.
            true => newest.extend(image.brokers().iter().map(|broker| at(broker.id))),
            false => newest.extend(delta.leaders_replaced.iter().copied().map(at)),
        }
        for broker in delta.brokers.iter().filter(|id| image.brokers().get(**id).is_none()) {
            newest.remove(broker);
        }
    }

    /// The offsets as they are now.
    pub(super) fn newest(&self) -> BTreeMap<NodeId, Offset> {
        self.0.lock().clone()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::schema::metadata::{
        MetadataRecord, PartitionChangeRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
    };

    const TOPIC: Uuid = Uuid::from_u128(77);

    fn elects(leader: NodeId) -> MetadataRecord {
        let rest = PartitionChangeRecord::default();
        PartitionChangeRecord { partition_id: 0, topic_id: TOPIC, leader, ..rest }.into()
    }

    /// The same, and these hold the partition from then on.
    fn moves(leader: NodeId, replicas: &[NodeId]) -> MetadataRecord {
        let (replicas, rest) = (Some(replicas.to_vec()), PartitionChangeRecord::default());
        PartitionChangeRecord { partition_id: 0, topic_id: TOPIC, leader, replicas, ..rest }.into()
    }

    #[test]
    fn who_has_lost_a_leadership_has_to_know_it_also_if_it_led_only_for_a_moment() {
        let (taken, mut image) = (Taken::default(), MetadataImage::empty());
        let mut publish = |records: Vec<MetadataRecord>| {
            let mut delta = MetadataDelta::from(&image);
            records.iter().for_each(|record| image.apply(record, &mut delta).unwrap());
            image.set_position(image.offset() + records.len() as i64, 1);
            taken.note(&delta, &image);
            taken.newest()
        };
        let broker = |broker_id| RegisterBrokerRecord { broker_id, broker_epoch: 1, ..Default::default() };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC,
            replicas: vec![1, 2],
            isr: vec![1, 2],
            leader: 1,
            directories: vec![Uuid::nil(); 2],
            ..PartitionRecord::default()
        };
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC };
        let brokers = (1..4).map(|id| MetadataRecord::from(broker(id)));
        let new = publish(brokers.chain([topic.into(), partition.into()]).collect());
        assert_eq!(new, BTreeMap::new(), "nobody led it before");
        assert_eq!(publish(vec![elects(2)]), BTreeMap::from([(1, 5)]));
        assert_eq!(publish(vec![elects(2)]), BTreeMap::from([(1, 5)]), "it leads on in another epoch");
        // The first has led between, and may know no more than that.
        assert_eq!(publish(vec![elects(1), elects(2)]), BTreeMap::from([(1, 8), (2, 8)]));
        // So has the third, which held nothing before and holds nothing now.
        let moved = publish(vec![moves(3, &[1, 2, 3]), moves(2, &[1, 2])]);
        assert_eq!(moved, BTreeMap::from([(1, 8), (2, 10), (3, 10)]));

        let whole = MetadataDelta::of_snapshot(&MetadataImage::empty(), &image);
        taken.note(&whole, &image);
        let all = BTreeMap::from([(1, 10), (2, 10), (3, 10)]);
        assert_eq!(taken.newest(), all, "anything may lie behind a snapshot");
    }
}
