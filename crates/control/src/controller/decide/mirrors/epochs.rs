//! Keeps the leader epochs of a mirrored topic above the source's. A client ignores metadata with a lower epoch than it has seen in a batch.

use crate::metadata::snapshot::partition_record;
use crate::metadata::{Partition, Topic};
use crate::schema::metadata::MetadataRecord;
use crate::types::LeaderEpoch;

/// The number of source elections for which one jump suffices.
const COPY_MARGIN: LeaderEpoch = 100;
/// Clients may know source elections that the mirror has missed.
const SWITCH_MARGIN: LeaderEpoch = 1000;
/// Leaves epochs for the margins and for local elections. An epoch that cannot rise would no longer fence old leaders.
const SOURCE_EPOCH_MAX: LeaderEpoch = 2_000_000_000;

/// The local epoch for a partition whose source is in `source_epoch`.
pub(super) fn above(source_epoch: LeaderEpoch) -> Result<LeaderEpoch, String> {
    if source_epoch > SOURCE_EPOCH_MAX {
        return Err(format!("The source's leader epoch {source_epoch} exceeds {SOURCE_EPOCH_MAX}."));
    }
    Ok(source_epoch.max(0) + COPY_MARGIN)
}

pub(super) fn highest(topic: &Topic) -> LeaderEpoch {
    topic.partitions.iter().map(|partition| partition.leader_epoch).max().unwrap_or(0)
}

pub(super) fn first_local(topic: &Topic) -> LeaderEpoch {
    highest(topic).saturating_add(SWITCH_MARGIN)
}

/// Gives each partition the epoch that `next` returns for its present one. A PartitionChangeRecord can only add 1, so these are whole
/// PartitionRecords.
pub(super) fn jump(topic: &Topic, next: &dyn Fn(LeaderEpoch) -> LeaderEpoch) -> Vec<MetadataRecord> {
    let rising = topic.iter().filter(|(_, old)| next(old.leader_epoch) > old.leader_epoch);
    let records = rising.map(|(index, old)| {
        let (leader_epoch, partition_epoch) = (next(old.leader_epoch), old.partition_epoch.saturating_add(1));
        partition_record(
            topic.id.0,
            index,
            &Partition { leader_epoch, partition_epoch, ..Partition::clone(old) },
        )
    });
    records.collect()
}

/// Sets the first epoch of the new partitions in `records`.
pub(super) fn start_in(epoch: LeaderEpoch, mut records: Vec<MetadataRecord>) -> Vec<MetadataRecord> {
    for record in &mut records {
        if let MetadataRecord::Partition(partition) = record {
            partition.leader_epoch = epoch;
        }
    }
    records
}
