//! Images for tests.

use uuid::Uuid;

use super::{MetadataDelta, MetadataImage};
use crate::schema::metadata::{MetadataRecord, PartitionRecord, TopicRecord};

/// What `records` make of an empty image.
pub fn image_of(records: &[MetadataRecord]) -> MetadataImage {
    let mut image = MetadataImage::empty();
    for record in records {
        image.apply(record, &mut MetadataDelta::default()).unwrap();
    }
    image
}

/// A topic with so many partitions, each with a replica on broker 1.
pub fn topic_records(name: &str, topic_id: Uuid, partitions: i32) -> Vec<MetadataRecord> {
    let mut records: Vec<MetadataRecord> = vec![TopicRecord { name: name.into(), topic_id }.into()];
    records.extend((0..partitions).map(|partition_id| {
        PartitionRecord { partition_id, topic_id, replicas: vec![1], ..Default::default() }.into()
    }));
    records
}
