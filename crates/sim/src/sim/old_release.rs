//! Nodes of an older release: what they can do, and what the metadata ask of nodes.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use bytes::Bytes;

use super::disk::SimDisk;
use super::model::Event;
use super::node::DATA_DIR;
use crate::cli::releases;
use crate::env::Disk as _;
use crate::env::disk::read_file;
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::supported::{self, KRAFT_VERSION};
use crate::metadata::versions::record_version;
use crate::metadata::{FeatureRange, Features, MetadataImage};
use crate::quorum::METADATA_LOG_DIR;
use crate::schema::metadata::MetadataRecord;
use crate::types::NodeId;
use crate::wire::batch::batches;
use crate::wire::records::Records;

/// What nodes can do of the release whose newest `metadata.version` this is.
pub fn features_of(metadata_version: i16) -> Vec<FeatureRange> {
    let levels = releases::levels(metadata_version, &[]).unwrap_or_default();
    let mut features = supported::features();
    features.retain_mut(|feature| {
        feature.max = match &*feature.name {
            METADATA_VERSION => metadata_version,
            KRAFT_VERSION => feature.max,
            name => levels.iter().find(|(known, _)| *known == name).map_or(0, |(_, level)| *level),
        };
        feature.max > 0
    });
    features
}

/// The highest level of a feature among `features`.
fn highest(features: &[FeatureRange], name: &str) -> i16 {
    features.iter().find(|feature| &*feature.name == name).map_or(0, |feature| feature.max)
}

/// What `image` asks of the registered brokers and an image with the features `before` did not: each feature that is at another level,
/// of the broker that knows least of it.
pub fn asked_anew(before: &Features, image: &MetadataImage) -> Vec<Event> {
    let changed = image.features().iter().filter(|(name, level)| before.level(name) != *level);
    let asked = changed.filter_map(|(name, level)| {
        let known = image.brokers().iter().map(|broker| (highest(&broker.features, name), broker.id));
        let (known, node) = known.min()?;
        Some(Event::Asked { node, what: name.to_string(), level, known })
    });
    asked.collect()
}

/// What the metadata log asks of a node that can do `features` and does not run: each kind of record in its highest version, and each
/// feature at its highest level.
pub fn asked_by_log(disk: &SimDisk, node: NodeId, features: &[FeatureRange]) -> io::Result<Vec<Event>> {
    let metadata_version = highest(features, METADATA_VERSION);
    // The highest that is there, and that the node knows.
    let mut asked: BTreeMap<String, (i16, i16)> = BTreeMap::new();
    let mut ask = |what: &str, level: i16, known: i16| {
        let so_far = asked.entry(what.to_owned()).or_insert((level, known));
        so_far.0 = so_far.0.max(level);
    };
    let dir = Path::new(DATA_DIR).join(METADATA_LOG_DIR);
    for file in disk.list(&dir)? {
        if !file.name.ends_with(".log") && !file.name.ends_with(".checkpoint") {
            continue;
        }
        let bytes = read_file(disk, &dir.join(&file.name), u64::MAX)?;
        for batch in batches(&bytes).map_while(Result::ok) {
            // What a loss of power has left half written nobody reads.
            if batch.header().is_control() || batch.verify_checksum().is_err() {
                continue;
            }
            let records = Records::new(batch.payload(), batch.header().records_count());
            for value in records.map_while(Result::ok).filter_map(|record| record.value) {
                let decoded = MetadataRecord::decode_versioned(Bytes::copy_from_slice(value));
                let (record, version) = decoded.map_err(io::Error::other)?;
                ask(record.name(), version, record_version(&record, metadata_version));
                if let MetadataRecord::FeatureLevel(feature) = &record {
                    ask(&feature.name, feature.feature_level, highest(features, &feature.name));
                }
            }
        }
    }
    let event = |(what, (level, known))| Event::Asked { node, what, level, known };
    Ok(asked.into_iter().map(event).collect())
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::env::disk::OpenMode;
    use crate::metadata::test_image::image_of;
    use crate::schema::metadata::{BrokerFeature, FeatureLevelRecord, PartitionRecord, RegisterBrokerRecord};
    use crate::wire::records::BatchBuilder;

    /// 4.0-IV0.
    const OLD: i16 = 22;
    /// 4.0-IV1, which has records of its own.
    const NEW: i16 = 23;

    fn at_level(feature_level: i16) -> MetadataRecord {
        FeatureLevelRecord { name: METADATA_VERSION.to_owned(), feature_level }.into()
    }

    fn asked(node: NodeId, what: &str, level: i16, known: i16) -> Event {
        Event::Asked { node, what: what.to_owned(), level, known }
    }

    #[test]
    fn an_older_release_can_do_what_it_had() {
        let features = features_of(OLD);
        assert_eq!(highest(&features, METADATA_VERSION), OLD);
        assert_eq!(highest(&features, "group.version"), 1);
        assert!(features.iter().all(|feature| &*feature.name != "streams.version"), "it does not know that");
    }

    #[test]
    fn a_level_asks_the_broker_that_knows_least() {
        let broker = |broker_id: NodeId, max_supported_version: i16| -> MetadataRecord {
            let name = METADATA_VERSION.to_owned();
            let feature = BrokerFeature { name, min_supported_version: 7, max_supported_version };
            RegisterBrokerRecord { broker_id, features: vec![feature], ..Default::default() }.into()
        };
        let before = image_of(&[at_level(OLD)]);
        let image = image_of(&[broker(1, NEW), broker(2, OLD), at_level(NEW)]);
        assert_eq!(asked_anew(before.features(), &image), [asked(2, METADATA_VERSION, NEW, OLD)]);
        assert_eq!(asked_anew(image.features(), &image), []);
    }

    #[test]
    fn a_log_asks_for_the_versions_and_levels_that_are_in_it() {
        let (disk, dir) = (SimDisk::new(), Path::new(DATA_DIR).join(METADATA_LOG_DIR));
        disk.create_dir_all(&dir).unwrap();
        let mut batch = BatchBuilder::new(0);
        for record in [at_level(NEW), PartitionRecord::default().into(), at_level(OLD)] {
            batch.append(0, None, Some(&record.to_bytes().unwrap()));
        }
        let file = disk.open(&dir.join("00000000000000000000.log"), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(&batch.finish())]).unwrap();
        let expected = [
            asked(3, "FeatureLevelRecord", 0, 0),
            asked(3, "PartitionRecord", 2, 1),
            asked(3, METADATA_VERSION, NEW, OLD),
        ];
        assert_eq!(asked_by_log(&disk, 3, &features_of(OLD)).unwrap(), expected);
    }
}
