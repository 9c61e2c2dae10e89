//! The metadata of a mirror, for the tests of the group coordinator and of the mirror.

use serde_json::json;
use uuid::Uuid;

use super::{Accuracy, GroupMirror, MirrorPhase};
use crate::metadata::MetadataImage;
use crate::metadata::mirrors::MirrorKey;
use crate::metadata::test_image::image_of;
use crate::schema::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use crate::schema::mirror::MirrorOptions;
use crate::schema::mirror::TopicState::{self, Mirroring};
use crate::types::TopicId;

pub const TOPIC: TopicId = TopicId(Uuid::from_u128(7));
/// A second topic, which is always being copied.
pub const OTHER_TOPIC: TopicId = TopicId(Uuid::from_u128(8));

/// Broker 1 coordinates the mirror `dr`. Each topic has two partitions in leader epoch 100, and would be truncated to offset 30.
pub fn image(state: TopicState) -> MetadataImage {
    image_with(state, "dr")
}

/// Like [`image`], with [`OTHER_TOPIC`] in `other_mirror`.
pub fn image_with(state: TopicState, other_mirror: &str) -> MetadataImage {
    let mut records = vec![RegisterBrokerRecord { broker_id: 1, fenced: false, ..Default::default() }.into()];
    for (name, id, state, mirror) in
        [("t", TOPIC, state, "dr"), ("other", OTHER_TOPIC, Mirroring, other_mirror)]
    {
        let settings = json!({
            "name": mirror, "bootstrap_servers": "", "source_cluster_id": "", "options": MirrorOptions::default(), "created_at": 0,
        });
        records.extend(MirrorKey::Mirror(mirror).store(&MetadataImage::empty(), &settings.to_string()));
        records.push(TopicRecord { name: name.into(), topic_id: id.0 }.into());
        let partition =
            PartitionRecord { topic_id: id.0, replicas: vec![1], leader_epoch: 100, ..Default::default() };
        records
            .extend([0, 1].map(|partition_id| PartitionRecord { partition_id, ..partition.clone() }.into()));
        let entry = json!({
            "id": id, "mirror": mirror, "source_cluster_id": "", "state": state, "generation": state as i64,
            "changed_at": 0, "accepts_gap": false, "offsets": [30, 30],
        });
        records.extend(MirrorKey::Topic(id).store(&MetadataImage::empty(), &entry.to_string()));
    }
    image_of(&records)
}

pub fn state(phase: MirrorPhase, accuracy: Accuracy) -> GroupMirror {
    GroupMirror {
        mirror: "dr".to_owned(),
        phase,
        accuracy,
        topics: [TOPIC].into(),
        switched: [].into(),
        is_ready: false,
    }
}
