//! What a partition of `__remote_log_metadata` says. Like Kafka, the replay drops a record that is not a valid transition.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::record::Record;
use super::shard::PartitionDeletion;
use crate::schema::messages::remote_log::RemoteLogResponse;
use crate::schema::remote_log::{RemoteLogSegmentMetadataUpdateRecord, SegmentLeaderEpochEntry};
use crate::tiered::{DELETED_SEGMENTS_KEPT, PartitionKey, RemoteSegment, SegmentState};
use crate::types::{LeaderEpoch, Offset, Threshold};

/// The most segments in one response.
const PAGE_SEGMENTS: usize = 2000;
/// Only the newest epochs can explain a gap at the start of a log.
const DELETED_EPOCHS_KEPT: usize = 16;

#[derive(Default)]
pub struct State {
    partitions: BTreeMap<Arc<PartitionKey>, RemotePartition>,
}

/// The remote segments of one partition. A segment's version is the offset of the last record about it.
#[derive(Default)]
pub(super) struct RemotePartition {
    by_version: BTreeMap<Offset, RemoteSegment>,
    versions: BTreeMap<Uuid, Offset>,
    /// The versions of the segments whose deletion has finished, oldest first.
    deleted: VecDeque<Offset>,
    /// The version of the last deleted segment that was dropped from `by_version`.
    forgotten_to: Option<Offset>,
    deleted_to: BTreeMap<LeaderEpoch, Offset>,
    pub(super) is_being_deleted: bool,
}

impl State {
    pub(super) fn partition(&self, key: &PartitionKey) -> Option<&RemotePartition> {
        self.partitions.get(key)
    }

    pub fn partitions(&self) -> Vec<Arc<PartitionKey>> {
        self.partitions.keys().cloned().collect()
    }

    /// Whether the deletion of the partition's topic is recorded.
    pub fn is_being_deleted(&self, key: &PartitionKey) -> bool {
        self.partition(key).is_some_and(|partition| partition.is_being_deleted)
    }

    pub(super) fn replay(&mut self, version: Offset, record: Record) {
        match record {
            Record::Segment(record) => {
                let key = PartitionKey::from_entry(&record.remote_log_segment_id.topic_id_partition);
                let key = self
                    .partitions
                    .get_key_value(&key)
                    .map_or_else(|| Arc::new(key.clone()), |(known, _)| Arc::clone(known));
                let segment = RemoteSegment::from_record(&key, &record);
                if let Some(segment) = segment.filter(|it| it.state == SegmentState::CopyStarted) {
                    let partition = self.partitions.entry(key).or_default();
                    if partition.segment(segment.id).is_none() {
                        partition.insert(version, segment);
                    }
                }
            }
            Record::Update(record) => {
                let key = PartitionKey::from_entry(&record.remote_log_segment_id.topic_id_partition);
                if let Some(partition) = self.partitions.get_mut(&key) {
                    partition.update(version, &record);
                }
            }
            Record::PartitionDelete(record) => {
                let key = PartitionKey::from_entry(&record.topic_id_partition);
                if record.remote_partition_delete_state == PartitionDeletion::Finished as i8 {
                    self.partitions.remove(&key);
                } else if let Some(partition) = self.partitions.get_mut(&key) {
                    partition.is_being_deleted = true;
                }
            }
        }
    }
}

impl RemotePartition {
    pub(super) fn segment(&self, id: Uuid) -> Option<&RemoteSegment> {
        self.by_version.get(self.versions.get(&id)?)
    }

    fn insert(&mut self, version: Offset, segment: RemoteSegment) {
        if let Some(previous) = self.versions.insert(segment.id, version) {
            self.by_version.remove(&previous);
        }
        self.by_version.insert(version, segment);
    }

    fn update(&mut self, version: Offset, record: &RemoteLogSegmentMetadataUpdateRecord) {
        let known = self.segment(record.remote_log_segment_id.id);
        let (Some(known), Some(state)) = (known, SegmentState::from_code(record.remote_log_segment_state))
        else {
            return;
        };
        if known.state == state || !known.state.may_become(state) {
            return;
        }
        let was_readable = known.state == SegmentState::CopyFinished;
        let recorded = record.custom_metadata.as_deref().map(Bytes::copy_from_slice);
        let segment = RemoteSegment {
            state,
            custom_metadata: recorded.or(known.custom_metadata.clone()),
            ..known.clone()
        };
        for (entry, end) in segment.epoch_ranges().filter(|_| was_readable) {
            self.deleted_to.entry(entry.epoch).and_modify(|to| *to = end.max(*to)).or_insert(end);
        }
        while self.deleted_to.len() > DELETED_EPOCHS_KEPT {
            self.deleted_to.pop_first();
        }
        self.insert(version, segment);
        if state == SegmentState::DeleteFinished {
            self.deleted.push_back(version);
        }
        if self.deleted.len() > DELETED_SEGMENTS_KEPT {
            self.forgotten_to = self.deleted.pop_front();
            if let Some(forgotten) = self.forgotten_to.and_then(|oldest| self.by_version.remove(&oldest)) {
                self.versions.remove(&forgotten.id);
            }
        }
    }

    /// The next page for a replica that has the changes up to `version`, and that last saw `forgotten_to`.
    pub(super) fn changes_after(&self, version: Offset, forgotten_to: Offset) -> RemoteLogResponse {
        let latest = self.by_version.last_key_value().map_or(-1, |(&latest, _)| latest);
        let own_forgotten_to = self.forgotten_to.unwrap_or(-1);
        let is_reset = version > latest || own_forgotten_to > version.max(forgotten_to);
        let after = if is_reset { -1 } else { version };
        let page: Vec<_> = self
            .by_version
            .range(after + 1..)
            .take(Threshold::RemoteSegmentsPerResponse.or(PAGE_SEGMENTS))
            .collect();
        let version = page.last().map_or(after, |&(&last, _)| last);
        let deleted_to = self
            .deleted_to
            .iter()
            .map(|(&leader_epoch, &offset)| SegmentLeaderEpochEntry { leader_epoch, offset });
        RemoteLogResponse {
            error_code: 0,
            is_reset,
            has_more: version < latest,
            version,
            forgotten_to: own_forgotten_to,
            segments: page.into_iter().map(|(_, segment)| segment.to_record()).collect(),
            deleted_to: deleted_to.collect(),
        }
    }
}
