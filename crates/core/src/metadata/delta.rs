//! What changed between two images.
//!
//! Collected while records are applied, so its cost follows the change and not the cluster.

use std::collections::{BTreeMap, BTreeSet};

use imbl::OrdMap;
use imbl::ordmap::DiffItem;

use crate::types::{CollectBTree, NodeId, PartitionIndex, TopicId, TopicName};

use super::configs::ConfigResource;
use super::image::MetadataImage;
use super::topics::NO_LEADER;

/// What changed from [`MetadataDelta::before`] to the image that is published with it.
///
/// Names what was touched, not how; the two images say how. Something touched and put back is still named.
#[derive(Clone, Debug, Default)]
pub struct MetadataDelta {
    /// The image that the change began from.
    pub before: MetadataImage,
    /// True if the change came as a whole snapshot, which does not tell what happened on the way.
    pub is_snapshot: bool,
    /// Topics that are new.
    pub topics_created: BTreeMap<TopicId, TopicName>,
    /// Topics that are gone.
    pub topics_deleted: BTreeMap<TopicId, TopicName>,
    /// Partitions that are new or changed, by topic; those of new topics too, those of deleted topics not.
    pub partitions: BTreeMap<TopicId, BTreeSet<PartitionIndex>>,
    /// Brokers that led a partition until another did, or nobody. The images do not tell of those that led it only between them, so
    /// this is empty where they are all there is to go by.
    pub leaders_replaced: BTreeSet<NodeId>,
    /// Brokers that registered, changed or left.
    pub brokers: BTreeSet<NodeId>,
    /// Resources whose configuration changed; of deleted topics too.
    pub configs: BTreeSet<ConfigResource>,
    /// True if anything else changed, such as a feature level or the registration of a controller.
    pub others: bool,
}

impl MetadataDelta {
    /// Nothing changed yet from `before` on.
    pub fn from(before: &MetadataImage) -> MetadataDelta {
        MetadataDelta { before: before.clone(), ..MetadataDelta::default() }
    }

    /// The change from one whole image to another that came as a snapshot.
    pub fn of_snapshot(before: &MetadataImage, after: &MetadataImage) -> MetadataDelta {
        MetadataDelta { is_snapshot: true, ..MetadataDelta::between(before, after) }
    }

    /// What differs between two images, for whoever has missed those between. Images of one log share what has not changed, which
    /// is passed over.
    pub fn between(before: &MetadataImage, after: &MetadataImage) -> MetadataDelta {
        let mut delta = MetadataDelta::from(before);
        for topic in before.topics.by_name.diff(&after.topics.by_name) {
            let (was, is) = match topic {
                DiffItem::Add(_, is) => (None, Some(is)),
                DiffItem::Remove(_, was) => (Some(was), None),
                DiffItem::Update { old: (_, was), new: (_, is) } => (Some(was), Some(is)),
            };
            // One that was made again under its name is another one.
            let known = was.filter(|was| is.is_some_and(|is| is.id == was.id));
            if let Some(gone) = was.filter(|_| known.is_none()) {
                delta.topics_deleted.insert(gone.id, gone.name.clone());
            }
            let Some(is) = is else { continue };
            if known.is_none() {
                delta.topics_created.insert(is.id, is.name.clone());
            }
            for (index, partition) in is.iter() {
                if known.and_then(|known| known.partition(index)) != Some(partition) {
                    delta.partition_changed(is.id, index);
                }
            }
        }
        delta.brokers = changed(&before.brokers.by_id, &after.brokers.by_id);
        delta.configs = changed(&before.configs.by_resource, &after.configs.by_resource);
        delta.others = before.controllers != after.controllers
            || before.features != after.features
            || before.producer_ids != after.producer_ids
            || before.scram != after.scram
            || before.acls != after.acls
            || before.quotas != after.quotas
            || before.tokens != after.tokens;
        delta
    }

    /// True if no record changed anything.
    pub fn is_empty(&self) -> bool {
        self.topics_created.is_empty()
            && self.topics_deleted.is_empty()
            && self.partitions.is_empty()
            && self.brokers.is_empty()
            && self.configs.is_empty()
            && !self.others
    }

    pub(super) fn topic_deleted(&mut self, id: TopicId, name: TopicName) {
        self.partitions.remove(&id);
        // A topic that came and went between the two images was in neither.
        if self.topics_created.remove(&id).is_none() {
            self.topics_deleted.insert(id, name);
        }
    }

    pub(super) fn partition_changed(&mut self, id: TopicId, index: PartitionIndex) {
        self.partitions.entry(id).or_default().insert(index);
    }

    pub(super) fn leader_changed(&mut self, before: NodeId, after: NodeId) {
        if before != NO_LEADER && before != after {
            self.leaders_replaced.insert(before);
        }
    }
}

/// Keys that have not the same value in both maps.
fn changed<'a, K: Ord + Clone, V: PartialEq>(
    before: &'a OrdMap<K, V>,
    after: &'a OrdMap<K, V>,
) -> BTreeSet<K> {
    let differing = before.diff(after).map(|item| match item {
        DiffItem::Add(key, _) | DiffItem::Remove(key, _) | DiffItem::Update { new: (key, _), .. } => key,
    });
    differing.cloned().collect_btree()
}
