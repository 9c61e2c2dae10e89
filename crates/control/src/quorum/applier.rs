//! Committed entries, applied to the image and published. Knows nothing of how they were committed: voters and observers
//! apply by the same code.

use std::io;

use bytes::Bytes;

use crate::metadata::deleted_topics::removed_by;
use crate::metadata::supported::beyond;
use crate::metadata::{FeatureRange, MetadataDelta, MetadataImage};
use crate::schema::codec::DecodeError;
use crate::schema::metadata::MetadataRecord;
use crate::types::{LeaderEpoch, Offset, TopicId};

use super::Publisher;
use super::snapshot::Content;
use super::types::{Membership, Payload};

/// The image on its way.
pub(super) struct Applier {
    publisher: Publisher,
    /// What this node can do.
    features: Vec<FeatureRange>,
    image: MetadataImage,
    /// What has changed since the last publication.
    delta: MetadataDelta,
    /// Image and delta from before a metadata transaction that has begun and not ended (KIP-868). Only logs that Kafka
    /// wrote have them.
    before_transaction: Option<Box<(MetadataImage, MetadataDelta)>>,
    /// The last voter set that an entry or a snapshot passed to [`Applier::restore`] has named.
    voters: Option<Membership>,
    /// The topics that a record has deleted or purged since the last publication.
    removed: Vec<TopicId>,
}

impl Applier {
    /// With the empty image, on a node that can do `features`.
    pub(super) fn new(publisher: Publisher, features: Vec<FeatureRange>) -> Applier {
        Applier {
            publisher,
            features,
            image: MetadataImage::empty(),
            delta: MetadataDelta::default(),
            before_transaction: None,
            voters: None,
            removed: Vec::new(),
        }
    }

    /// The image with all that was applied, published or not.
    pub(super) fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The voters as of the last applied entry; `None` if only the configuration names them.
    pub(super) fn voters(&self) -> Option<&Membership> {
        self.voters.as_ref()
    }

    /// Offset after the last record that was applied.
    pub(super) fn end(&self) -> Offset {
        self.image.offset() + 1
    }

    /// True within a metadata transaction, when there is no image to keep.
    pub(super) fn in_transaction(&self) -> bool {
        self.before_transaction.is_some()
    }

    /// Applies the next entry; returns how many bytes of records it had.
    pub(super) fn apply(&mut self, payload: &Payload, epoch: LeaderEpoch) -> io::Result<u64> {
        let base = self.end();
        let mut bytes = 0;
        if let Payload::Normal(records) = payload {
            for (offset, value) in (base..).zip(records.0.iter()) {
                bytes += value.len() as u64;
                self.apply_record(value).map_err(|why| {
                    let why = format!("the metadata record at offset {offset} cannot be applied: {why}");
                    io::Error::new(io::ErrorKind::InvalidData, why)
                })?;
            }
        }
        if let Payload::Membership(voters) | Payload::Control { membership: Some(voters), .. } = payload {
            self.voters = Some(voters.clone());
        }
        self.image.set_position(base + payload.offsets() - 1, epoch);
        Ok(bytes)
    }

    fn apply_record(&mut self, value: &Bytes) -> Result<(), String> {
        let record = read_record(value)?;
        self.removed.extend(removed_by(&record));
        match &record {
            MetadataRecord::BeginTransaction(_) => {
                if self.before_transaction.is_some() {
                    return Err("a transaction begins within another".to_owned());
                }
                self.before_transaction = Some(Box::new((self.image.clone(), self.delta.clone())));
                Ok(())
            }
            MetadataRecord::EndTransaction(_) => match self.before_transaction.take() {
                Some(_) => Ok(()),
                None => Err("a transaction ends that has not begun".to_owned()),
            },
            MetadataRecord::AbortTransaction(_) => match self.before_transaction.take() {
                Some(before) => {
                    (self.image, self.delta) = *before;
                    Ok(())
                }
                None => Err("a transaction is aborted that has not begun".to_owned()),
            },
            _ => self.image.apply(&record, &mut self.delta).map_err(|e| e.to_string()),
        }
    }

    /// Fails where a feature is at a level that this node cannot do: it must not go on where others write and speak as it cannot. Only the
    /// newest metadata count. A level of earlier ones may have been lowered since, so that this release can go on.
    pub(super) fn check_levels(&self) -> io::Result<()> {
        let mut levels = self.image.features().iter();
        match levels.find_map(|(name, level)| beyond(&self.features, name, level)) {
            Some(why) if !self.in_transaction() => Err(io::Error::new(io::ErrorKind::InvalidData, why)),
            _ => Ok(()),
        }
    }

    /// Publishes what was applied, unless that is half a transaction.
    pub(super) fn publish(&mut self) {
        if self.before_transaction.is_some() {
            return;
        }
        let delta = std::mem::replace(&mut self.delta, MetadataDelta::from(&self.image));
        self.publisher.publish(&delta, self.image.clone());
        self.publisher.removed_topics.add(std::mem::take(&mut self.removed), &self.image);
    }

    /// Installs a snapshot's image and takes over its voters.
    pub(super) fn restore(&mut self, snapshot: Content) {
        self.voters = snapshot.membership;
        self.install(snapshot.image);
    }

    /// Goes to a snapshot's image and publishes it.
    pub(super) fn install(&mut self, image: MetadataImage) {
        let before = self.publisher.image();
        self.before_transaction = None;
        self.image = image;
        self.delta = MetadataDelta::from(&self.image);
        self.publisher.publish(&MetadataDelta::of_snapshot(&before, &self.image), self.image.clone());
    }
}

/// Reads a metadata record that has passed its checksum. If it is not known here it is from a newer release.
pub(super) fn read_record(value: &Bytes) -> Result<MetadataRecord, String> {
    MetadataRecord::decode(value.clone()).map_err(|e| match e {
        DecodeError::Version(..) | DecodeError::UnknownType(..) => {
            format!("{e} in this release: upgrade this node")
        }
        _ => e.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::features::METADATA_VERSION;
    use crate::metadata::supported::features;
    use crate::metadata::test_image::image_of;
    use crate::metadata::versions::METADATA_VERSION_MAX;
    use crate::quorum::types::Records;
    use crate::schema::metadata::FeatureLevelRecord;

    fn at_level(feature_level: i16) -> MetadataRecord {
        FeatureLevelRecord { name: METADATA_VERSION.to_owned(), feature_level }.into()
    }

    /// The next entry of the log has this record.
    fn apply(applier: &mut Applier, value: Bytes) -> Result<(), String> {
        let entry = Payload::Normal(Records([value].into()));
        applier.apply(&entry, 1).map(drop).map_err(|e| e.to_string())
    }

    #[test]
    fn nobody_goes_on_with_the_levels_of_a_newer_release_unless_they_are_lowered_again() {
        let newer = METADATA_VERSION_MAX + 1;
        let why = format!(
            "metadata.version is at level {newer}, but this release supports at most {METADATA_VERSION_MAX}: \
             upgrade this node"
        );
        let mut applier = Applier::new(Publisher::new(), features());
        let mut at = |level: i16| {
            apply(&mut applier, at_level(level).to_bytes().unwrap()).unwrap();
            applier.check_levels().map_err(|e| e.to_string())
        };
        assert_eq!(at(METADATA_VERSION_MAX), Ok(()));
        assert_eq!(at(newer), Err(why.clone()));
        assert_eq!(at(METADATA_VERSION_MAX), Ok(()));

        applier.install(image_of(&[at_level(newer)]));
        assert_eq!(applier.check_levels().unwrap_err().to_string(), why);
    }

    #[test]
    fn records_of_a_newer_release_are_said_to_be_that() {
        let refused = |value: &'static [u8]| {
            let mut applier = Applier::new(Publisher::new(), features());
            apply(&mut applier, Bytes::from_static(value)).unwrap_err()
        };
        let newer = "in this release: upgrade this node";
        // The version of the frame, the type, its version.
        let kind = refused(&[1, 99, 0, 0]);
        assert!(kind.ends_with(&format!("metadata record type 99 is not known {newer}")), "{kind}");
        let version = refused(&[1, 20, 1, 0]);
        assert!(version.ends_with(&format!("there is no version 1 of NoOpRecord {newer}")), "{version}");
    }
}
