//! Reads the metadata of a node without recovery, a lock or any other change to its files.

use std::path::Path;

use super::Publisher;
use super::applier::Applier;
use super::log::scan;
use super::types::Payload;
use super::{METADATA_LOG_DIR, QuorumError, quorum_state, snapshot};
use crate::env::Disk;
use crate::metadata::supported::features;
use crate::metadata::{MetadataImage, deleted_topics, mirrors, racks};
use crate::schema::metadata::MetadataRecord;
use crate::types::{LeaderEpoch, NodeId, Offset};

/// A metadata log as it is on disk.
pub struct StoredMetadata {
    /// The newest snapshot and every record after it, committed or not.
    pub image: MetadataImage,
    /// The base offset of the first segment.
    pub start_offset: Offset,
    pub end_offset: Offset,
    pub epoch: LeaderEpoch,
    /// The voters, if the log names them (`kraft.version` 1).
    pub voters: Option<Vec<NodeId>>,
    /// True if the last voter set is a joint configuration, which Kafka cannot represent.
    pub is_changing_voters: bool,
    /// True if the log ends inside a metadata transaction (KIP-868).
    pub is_in_transaction: bool,
    /// True if a deleted topic was kept for a restore in the newest snapshot or at any point after it.
    pub has_kept_deleted_topics: bool,
    /// The same for the state of mirroring.
    pub has_mirrored: bool,
    /// The same for `min.insync.racks`.
    pub has_spanned_racks: bool,
    /// The same for groups of users.
    pub has_used_user_groups: bool,
    pub has_torn_tail: bool,
    pub has_quorum_state: bool,
}

/// True if an entry sets the level of `feature`. The same entry may lower it again.
fn sets_level(payload: &Payload, feature: &str) -> bool {
    let Payload::Normal(records) = payload else { return false };
    records.0.iter().any(|value| {
        let record = MetadataRecord::decode(value.clone());
        matches!(record, Ok(MetadataRecord::FeatureLevel(level)) if level.name == feature)
    })
}

impl StoredMetadata {
    /// Reads the metadata log in `log_dir`. Returns `None` if it has no records. Blocks.
    pub fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Option<StoredMetadata>, QuorumError> {
        let dir = log_dir.join(METADATA_LOG_DIR);
        if !disk.exists(&dir) {
            return Ok(None);
        }
        // A start fails if this file is unreadable.
        quorum_state::read(disk, &dir, 0)?;
        let mut applier = Applier::new(Publisher::new(), features());
        let newest = snapshot::list(disk, &dir)?.pop();
        if let Some(id) = newest {
            applier.restore(snapshot::read(disk, &dir, id)?);
        }
        let mut has_kept_deleted_topics = applier.image().has_deleted_topics();
        let mut has_mirrored = applier.image().has_mirroring_state();
        let mut has_spanned_racks = applier.image().spans_racks();
        let mut has_used_user_groups = applier.image().uses_user_groups();
        let found = scan(disk, &dir, newest, |payload, epoch| {
            has_kept_deleted_topics |= sets_level(payload, deleted_topics::FEATURE);
            has_mirrored |= sets_level(payload, mirrors::FEATURE);
            has_spanned_racks |= sets_level(payload, racks::FEATURE);
            has_used_user_groups |= sets_level(payload, crate::metadata::user_groups::FEATURE);
            applier.apply(payload, epoch).map(drop)
        })?;
        let voters = applier.voters();
        Ok((found.end_offset > 0).then(|| StoredMetadata {
            image: applier.image().clone(),
            start_offset: found.first_offset,
            end_offset: found.end_offset,
            epoch: found.last_epoch,
            is_changing_voters: voters.is_some_and(|set| set.get_joint_config().len() > 1),
            voters: voters.map(|set| set.voter_ids().map(|id| id.0).collect()),
            is_in_transaction: applier.in_transaction(),
            has_kept_deleted_topics,
            has_mirrored,
            has_spanned_racks,
            has_used_user_groups,
            has_torn_tail: found.has_torn_tail,
            has_quorum_state: disk.exists(&dir.join(quorum_state::FILE_NAME)),
        }))
    }
}
