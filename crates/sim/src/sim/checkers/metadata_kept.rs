//! Committed metadata are never lost or forked: all images that any node ever applied lie on one history.
//!
//! Images at the same offset are equal. An image at a higher offset has no lower quorum epoch, broker epoch or partition epoch, and has
//! every topic that no client deletes.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::metadata::MetadataImage;
use crate::sim::model::{SHORT_LIVED_FROM, topic_name};
use crate::sim::workload::topics::NAMES;
use crate::types::{NodeId, Offset};

/// How many images are kept for comparison.
const IMAGES_MAX: usize = 500;

#[derive(Default)]
pub(in crate::sim) struct MetadataKept {
    images: BTreeMap<Offset, (NodeId, Arc<MetadataImage>)>,
}

impl MetadataKept {
    /// Compares an image that `node` has applied with its neighbours in the history.
    pub(in crate::sim) fn see(&mut self, node: NodeId, image: &Arc<MetadataImage>) -> Result<(), String> {
        let offset = image.offset();
        if let Some((other, known)) = self.images.get(&offset) {
            if known != image {
                return Err(format!(
                    "nodes {other} and {node} applied different metadata at offset {offset}"
                ));
            }
            return Ok(());
        }
        let new = (node, Arc::clone(image));
        let before = self.images.range(..offset).next_back().map(|(_, older)| (older, &new));
        let after = self.images.range(offset..).next().map(|(_, newer)| (&new, newer));
        for ((one, older), (other, newer)) in before.into_iter().chain(after) {
            if let Some(what) = regression(older, newer) {
                let (from, to) = (older.offset(), newer.offset());
                return Err(format!(
                    "{what} between offset {from} on node {one} and offset {to} on node {other}"
                ));
            }
        }
        self.images.insert(offset, new);
        if self.images.len() > IMAGES_MAX {
            self.images.pop_first();
        }
        Ok(())
    }
}

/// Describes the first thing that `older` has and `newer` has lost.
fn regression(older: &MetadataImage, newer: &MetadataImage) -> Option<String> {
    if newer.epoch() < older.epoch() {
        return Some(format!("the quorum epoch falls from {} to {}", older.epoch(), newer.epoch()));
    }
    for broker in older.brokers().iter() {
        if newer.brokers().get(broker.id).is_none_or(|now| now.epoch < broker.epoch) {
            return Some(format!("the registration of broker {} is lost", broker.id));
        }
    }
    for topic in older.topics().iter() {
        let Some(now) = newer.topics().get_by_id(topic.id) else {
            let mut deleted = (0..NAMES as u32).map(|number| topic_name(SHORT_LIVED_FROM + number));
            if deleted.any(|name| *name == *topic.name) {
                continue;
            }
            return Some(format!("topic {} is lost", topic.name));
        };
        for (index, partition) in topic.iter() {
            if now.partition(index).is_none_or(|now| now.partition_epoch < partition.partition_epoch) {
                return Some(format!("a change of {}-{index} is lost", topic.name));
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{PartitionRecord, TopicRecord};
    use crate::types::LeaderEpoch;

    /// Builds an image that has at most one topic, given by its number and the epoch of its partition.
    fn image(offset: Offset, epoch: LeaderEpoch, topic: Option<(u32, i32)>) -> Arc<MetadataImage> {
        let topic_id = Uuid::from_u128(1);
        let mut records = Vec::new();
        if let Some((number, partition_epoch)) = topic {
            let (replicas, isr) = (vec![1], vec![1]);
            records.push(TopicRecord { name: topic_name(number), topic_id }.into());
            records.push(
                PartitionRecord {
                    topic_id,
                    partition_id: 0,
                    replicas,
                    isr,
                    partition_epoch,
                    ..Default::default()
                }
                .into(),
            );
        }
        let mut image = image_of(&records);
        image.set_position(offset, epoch);
        Arc::new(image)
    }

    /// Returns whether the two images are accepted, which must not depend on the order in which they are seen.
    fn is_one_history(one: &Arc<MetadataImage>, other: &Arc<MetadataImage>) -> bool {
        let [forward, backward] = [[one, other], [other, one]].map(|images| {
            let mut checker = MetadataKept::default();
            images.into_iter().all(|image| checker.see(1, image).is_ok())
        });
        assert_eq!(forward, backward);
        forward
    }

    #[test]
    fn a_fork_is_detected() {
        assert!(is_one_history(&image(5, 2, None), &image(5, 2, None)));
        assert!(!is_one_history(&image(5, 2, None), &image(5, 2, Some((0, 0)))));
        assert!(is_one_history(&image(5, 2, None), &image(6, 3, None)));
        assert!(!is_one_history(&image(5, 3, None), &image(6, 2, None)));
    }

    #[test]
    fn a_lost_topic_or_partition_change_is_detected() {
        assert!(is_one_history(&image(5, 2, Some((0, 1))), &image(6, 3, Some((0, 2)))));
        assert!(!is_one_history(&image(5, 2, Some((0, 1))), &image(6, 3, Some((0, 0)))));
        assert!(!is_one_history(&image(5, 2, Some((0, 1))), &image(6, 3, None)));
        assert!(is_one_history(&image(5, 2, Some((SHORT_LIVED_FROM, 1))), &image(6, 3, None)));
    }
}
