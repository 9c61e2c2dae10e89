use uuid::Uuid;

use super::*;
use crate::metadata::test_image::{image_of, topic_records};
use crate::schema::metadata::{FeatureLevelRecord, RemoveTopicRecord};

const ID: TopicId = TopicId(Uuid::from_u128(7));

/// An image with the topic `orders`, and the records that delete and keep it.
fn deletion(partitions: i32) -> (MetadataImage, DeletedTopic, Vec<MetadataRecord>) {
    let mut records = topic_records("orders", ID.0, partitions);
    records.push(config_record(&ConfigResource::topic("orders"), "cleanup.policy", Some("compact, delete")));
    let image = image_of(&records);
    let topic = image.topics().get("orders").unwrap();
    let entry = DeletedTopic::new(topic, 1000, 500, 42);
    let mut records = vec![FeatureLevelRecord { name: FEATURE.to_owned(), feature_level: 1 }.into()];
    records.extend(entry.records(&image, topic).unwrap());
    records.push(RemoveTopicRecord { topic_id: ID.0 }.into());
    (image, entry, records)
}

fn apply(image: &mut MetadataImage, records: &[MetadataRecord]) -> MetadataDelta {
    let mut delta = MetadataDelta::from(image);
    for record in records {
        image.apply(&MetadataRecord::decode(record.to_bytes().unwrap()).unwrap(), &mut delta).unwrap();
    }
    delta
}

#[test]
fn a_deleted_topic_of_any_size_survives_a_snapshot() {
    for partitions in [1, 3000] {
        let (mut image, entry, records) = deletion(partitions);
        let old: Vec<_> =
            image.to_records().filter(|it| matches!(it, MetadataRecord::Partition(_))).collect();
        apply(&mut image, &records);
        let loaded = image_of(&image.to_records().collect::<Vec<_>>());
        assert!(loaded.topics().is_empty());
        assert_eq!(loaded.deleted_topics().collect::<Vec<_>>(), std::slice::from_ref(&entry));
        assert_eq!((entry.expires_at, entry.partition_count), (1500, partitions));
        let state = entry.state(&loaded).unwrap();
        assert_eq!(state.configs, Props::from([("cleanup.policy".into(), "compact, delete".into())]));
        assert_eq!(state.partitions.into_iter().map(MetadataRecord::from).collect::<Vec<_>>(), old);
    }
}

#[test]
fn deltas_of_records_and_of_snapshots_name_the_topic() {
    let (before, _, records) = deletion(1);
    let mut image = before.clone();
    for delta in [apply(&mut image, &records), MetadataDelta::of_snapshot(&before, &image)] {
        assert_eq!(delta.deleted_topics_changed().collect::<Vec<_>>(), [ID]);
        assert!(delta.topics_deleted.contains_key(&ID));
    }
    let records = removal(&image, ID);
    assert_eq!(apply(&mut image, &records).deleted_topics_changed().collect::<Vec<_>>(), [ID]);
    assert_eq!((image.deleted_topic(ID), image.configs().iter().count()), (None, 0));
}

#[test]
fn only_an_unclean_registration_after_the_deletion_counts() {
    let (mut image, entry, records) = deletion(1);
    apply(&mut image, &records);
    apply(&mut image, &[unclean_broker(1, 41), unclean_broker(2, 43)]);
    assert_eq!([1, 2, 3].map(|broker| entry.has_unclean_replica_on(&image, broker)), [false, true, false]);
    assert_eq!(image.deleted_topics().count(), 1);
}

#[test]
fn an_incomplete_or_malformed_state_is_not_decoded() {
    for piece in [None, Some("not base64!"), Some("AAAAAQ"), Some("/////w")] {
        let (mut image, entry, records) = deletion(2);
        apply(&mut image, &records);
        apply(&mut image, &[config_record(&resource_of(ID), "records.00000", piece)]);
        assert_eq!(entry.state(&image), None, "{piece:?}");
    }
}

/// Stored metadata has these values, so they must keep their meaning.
#[test]
fn the_stored_format_is_read() {
    let resource = ConfigResource::new(ResourceType::Unknown(101), "AAAAAAAAAAAAAAAAAAAABw");
    let header = "name=a.b deleted=5 expires=9 offset=3 partitions=2 replicas=1 later=field";
    let image = image_of(&[config_record(&resource, "topic", Some(header))]);
    let expected = DeletedTopic {
        id: ID,
        name: "a.b".into(),
        deleted_at: 5,
        expires_at: 9,
        offset: 3,
        partition_count: 2,
        replication_factor: 1,
    };
    assert_eq!(image.deleted_topics().collect::<Vec<_>>(), [expected]);
}
