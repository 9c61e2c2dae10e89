//! What nodes take the cluster's metadata to be: images of the same offset are the same, whoever has them, and in a
//! leader epoch a partition has one leader.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::model::{Slot, topic_name};
use crate::metadata::{MetadataImage, Partition};
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};

/// How many images are kept to compare others with.
const IMAGES_MAX: usize = 300;

/// All that was seen. Clones are the same.
#[derive(Clone, Default)]
pub struct Images {
    seen: Arc<Mutex<Seen>>,
}

#[derive(Default)]
struct Seen {
    by_offset: BTreeMap<Offset, (NodeId, Arc<MetadataImage>)>,
    latest: BTreeMap<NodeId, Offset>,
    leaders: BTreeMap<(TopicId, PartitionIndex, LeaderEpoch), NodeId>,
    /// The partition epoch and the in-sync replicas while a partition last had a leader.
    in_sync: BTreeMap<Slot, (i32, Box<[NodeId]>)>,
}

impl Images {
    /// Who leads a partition by the newest metadata that a node has; `None` for nobody.
    pub fn leader_of(&self, slot: Slot) -> Option<NodeId> {
        self.partition(slot).map(|partition| partition.leader).filter(|leader| *leader >= 0)
    }

    /// Who leads a partition by the same metadata, and who would if that one were gone and everybody in sync.
    pub fn next_leader(&self, slot: Slot) -> Option<(NodeId, NodeId)> {
        let partition = self.partition(slot).filter(|partition| partition.leader >= 0)?;
        let next = partition.replicas.iter().copied().find(|node| *node != partition.leader)?;
        Some((partition.leader, next))
    }

    /// True if `node` has a replica of a partition by the same metadata.
    pub fn is_on(&self, slot: Slot, node: NodeId) -> bool {
        self.partition(slot).is_some_and(|partition| partition.is_on(node))
    }

    /// True if `node` has lost the log directory `lost` by the same metadata, and others have all that was there: they lead, and nobody
    /// counts on this node. It may have lost another one before, and lead by what is in this one.
    pub fn is_spared(&self, node: NodeId, lost: Uuid) -> bool {
        let seen = self.seen.lock();
        let Some((_, image)) = seen.by_offset.values().next_back() else { return false };
        let Some(broker) = image.brokers().get(node).filter(|broker| !broker.log_dirs.contains(&lost)) else {
            return false;
        };
        let mut partitions = image.topics().iter().flat_map(|topic| topic.iter());
        partitions.all(|(_, partition)| {
            // As long as it is not known where a replica lies it may have been there.
            let is_left = |dir| broker.log_dirs.contains(&dir);
            let is_led = partition.leader >= 0 && !partition.isr.contains(&node);
            partition.directory_of(node).is_none_or(is_left) || is_led
        })
    }

    /// A partition by the newest metadata that a node has.
    pub fn partition(&self, (topic, partition): Slot) -> Option<Arc<Partition>> {
        let seen = self.seen.lock();
        let (_, image) = seen.by_offset.values().next_back()?;
        image.topics().partition(&topic_name(topic), partition).cloned()
    }

    /// Looks at what a node has now.
    pub fn see(&self, node: NodeId, image: Arc<MetadataImage>) -> Result<(), String> {
        let seen = &mut *self.seen.lock();
        let offset = image.offset();
        if seen.latest.insert(node, offset) == Some(offset) {
            return Ok(());
        }
        for topic in image.topics().iter() {
            for (index, partition) in topic.iter().filter(|(_, partition)| partition.leader >= 0) {
                let key = (topic.id, index, partition.leader_epoch);
                let first = *seen.leaders.entry(key).or_insert(partition.leader);
                if first != partition.leader {
                    return Err(format!(
                        "{}-{index}: {first} and {} lead in epoch {}",
                        topic.name, partition.leader, partition.leader_epoch
                    ));
                }
            }
        }
        if let Some((other, first)) = seen.by_offset.get(&offset) {
            // Before the first record, a controller that was formatted with voters has the epoch of its bootstrap snapshot, and others have none.
            if offset >= 0 && **first != *image {
                return Err(format!("nodes {other} and {node} have different metadata at offset {offset}"));
            }
            return Ok(());
        }
        seen.by_offset.insert(offset, (node, image));
        if seen.by_offset.len() > IMAGES_MAX {
            seen.by_offset.pop_first();
        }
        Ok(())
    }

    /// The partitions that are led since this image by a replica that was not in sync when the last leader went: one of the eligible
    /// (KIP-966). To be shown every image that a node goes by.
    pub fn led_by_eligible(&self, image: &MetadataImage) -> Vec<Slot> {
        let in_sync = &mut self.seen.lock().in_sync;
        let mut found = Vec::new();
        for (number, topic) in (0..).map_while(|n| Some((n, image.topics().get(&topic_name(n))?))) {
            for (index, partition) in topic.iter().filter(|(_, partition)| partition.leader >= 0) {
                let (epoch, before) =
                    in_sync.entry((number, index)).or_insert_with(|| (-1, partition.isr.clone()));
                // Some nodes hear of it later than others.
                if partition.partition_epoch > *epoch {
                    if !before.contains(&partition.leader) {
                        found.push((number, index));
                    }
                    (*epoch, *before) = (partition.partition_epoch, partition.isr.clone());
                }
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

    /// The topic with one partition, whose leader is the only one in sync but for `also`.
    fn led_by(leader: NodeId, also: &[NodeId], partition_epoch: i32) -> MetadataImage {
        let topic_id = Uuid::from_u128(1);
        let isr = if leader < 0 { Vec::new() } else { [&[leader][..], also].concat() };
        let partition = PartitionRecord {
            topic_id,
            partition_id: 0,
            replicas: vec![1, 2, 3],
            isr,
            leader,
            partition_epoch,
            ..Default::default()
        };
        image_of(&[TopicRecord { name: topic_name(0), topic_id }.into(), partition.into()])
    }

    #[test]
    fn a_lost_disk_is_missed_where_nobody_else_leads_or_all_count_on_it() {
        let [left, lost] = [200, 201].map(Uuid::from_u128);
        let topic_id = Uuid::from_u128(1);
        let is_spared = |dir: Uuid, leader: NodeId, isr: &[NodeId]| {
            let broker = RegisterBrokerRecord { broker_id: 1, log_dirs: vec![left], ..Default::default() };
            let partition = PartitionRecord {
                topic_id,
                partition_id: 0,
                replicas: vec![1, 2],
                directories: vec![dir, Uuid::from_u128(300)],
                isr: isr.to_vec(),
                leader,
                ..Default::default()
            };
            let topic = TopicRecord { name: topic_name(0), topic_id };
            let images = Images::default();
            images.see(2, Arc::new(image_of(&[broker.into(), topic.into(), partition.into()]))).unwrap();
            assert!(!images.is_spared(1, left), "the other one is lost");
            images.is_spared(1, lost)
        };
        assert!(is_spared(lost, 2, &[2]));
        assert!(!is_spared(lost, 2, &[1, 2]));
        assert!(!is_spared(lost, -1, &[]));
        assert!(!is_spared(Uuid::nil(), 1, &[1, 2]), "it may have been there");
        assert!(is_spared(left, 1, &[1, 2]));
    }

    #[test]
    fn who_leads_without_having_been_in_sync_is_noticed_once() {
        let images = Images::default();
        let sees = |image: &MetadataImage| images.led_by_eligible(image);
        assert_eq!(sees(&led_by(1, &[2, 3], 0)), []);
        assert_eq!(sees(&led_by(2, &[], 1)), [], "it was in sync");
        assert_eq!(sees(&led_by(-1, &[], 2)), []);
        assert_eq!(sees(&led_by(2, &[], 3)), [], "it is the same one again");
        assert_eq!(sees(&led_by(3, &[], 4)), [(0, 0)]);
        assert_eq!(sees(&led_by(3, &[], 4)), []);
        assert_eq!(sees(&led_by(2, &[], 3)), [], "that is old");
    }
}
