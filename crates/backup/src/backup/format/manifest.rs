//! A restore point: the state of the selected topics, groups, ACLs and quotas of one cluster.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize, Serializer};

use super::{PageRef, RunId, StreamId};
use crate::schema::messages::user_groups::UserGroups;
use crate::schema::mirror::{NameFilter, SourceAcl};
use crate::types::{LeaderEpoch, Ms, Offset, PartitionIndex, ProducerId, TopicId};

/// Everything that the key of a manifest says, so a listing orders the points without reading them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PointId {
    /// When the end offsets had been read. The point has no later record. It exceeds the time of the point that it continues.
    pub time: Ms,
    /// A hash of [`Manifest::selection`]. A point continues the last one of its series.
    pub series: u32,
    pub run: RunId,
    /// A checkpoint of a long copy. It cannot be restored, but the next run continues it.
    pub is_partial: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Manifest {
    pub id: PointId,
    /// What was acknowledged or committed before this time is in the point, except for `gaps`.
    pub began: Ms,
    /// The time of the point by the active controller's clock, if the clock that dated the point was behind that one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_time: Option<Ms>,
    /// The `--keep` of the command that wrote the point. Release 0.5.0 omits it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub keep_ms: Option<Ms>,
    pub cluster_id: String,
    /// The id of `__consumer_offsets`, which is never deleted. A cluster that was rebuilt with the same cluster id has another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offsets_topic_id: Option<TopicId>,
    /// `--topics` and `--exclude-topics`. A topic that this selects and the point lacks did not exist, or was not visible to the user.
    pub selection: NameFilter,
    /// Ordered by name.
    pub topics: Vec<TopicPoint>,
    /// The offsets on `topics`, by group, topic and partition.
    pub groups: BTreeMap<String, BTreeMap<String, BTreeMap<PartitionIndex, GroupOffset>>>,
    /// The share groups that read `topics`. Release 0.5.0 omits and ignores them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub share_groups: BTreeMap<String, ShareGroup>,
    /// `None` if the user may not describe them.
    pub acls: Option<Vec<SourceAcl>>,
    /// The lists of users in groups, which are read with `acls`. Release 0.5.0 omits them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub user_groups: UserGroups,
    pub quotas: Option<Vec<Quota>>,
    /// The index, oldest first. It has every chunk that `topics` need, and may have others.
    pub pages: Vec<PageRef>,
    /// The bytes of batches that this run has added.
    pub added_bytes: u64,
    pub gaps: Vec<Gap>,
    /// What the point lacks or could not confirm, in full sentences.
    pub warnings: Vec<String>,
}

impl Manifest {
    pub fn topic(&self, name: &str) -> Option<&TopicPoint> {
        self.topics.binary_search_by(|it| it.name.as_str().cmp(name)).ok().map(|at| &self.topics[at])
    }

    pub fn ranges(&self) -> StreamRanges {
        ranges_of(&self.topics)
    }
}

/// Offsets by stream.
pub type StreamRanges = BTreeMap<StreamId, Range<Offset>>;

/// The offsets of the partitions that are not empty.
pub fn ranges_of<'a>(topics: impl IntoIterator<Item = &'a TopicPoint>) -> StreamRanges {
    let partitions = topics.into_iter().flat_map(|topic| &topic.partitions);
    partitions.filter(|it| it.start < it.end).map(|it| (it.stream, it.start..it.end)).collect()
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicPoint {
    pub name: String,
    /// `None` if the cluster has no topic ids.
    pub id: Option<TopicId>,
    pub replication_factor: i16,
    /// The topic's own settings.
    pub configs: BTreeMap<String, String>,
    /// The defaults of the cluster that decide which records the topic keeps and accepts, such as an inherited `retention.ms`.
    pub inherited_configs: BTreeMap<String, String>,
    pub partitions: Vec<PartitionPoint>,
}

/// The chunks of `stream` cover `start..end` without a hole. The last one ends at `end`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPoint {
    pub stream: StreamId,
    pub start: Offset,
    pub end: Offset,
    /// The highest leader epoch of its batches.
    pub leader_epoch: LeaderEpoch,
    /// The transactions without a marker below `end`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub open: Vec<OpenTransaction>,
    /// The offsets of commit markers that a restore turns into abort markers, because the point may lack other records of their transactions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub late_commits: Vec<Offset>,
    pub cursor: StreamCursor,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenTransaction {
    pub producer_id: ProducerId,
    pub producer_epoch: i16,
    pub first_offset: Offset,
    /// Another partition of the point has its commit marker, so a restore commits it. Otherwise a restore aborts it.
    pub is_committed: bool,
}

/// What only the next `create` needs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StreamCursor {
    /// The base offset and the checksum of the last batch, which show whether the source still has this history.
    pub last_batch: Option<(Offset, u32)>,
    /// The bytes of the stream.
    pub bytes: u64,
    /// Its bytes when it first reached the source's end. A compacted partition is copied again when the stream has far outgrown them.
    pub first_copy_bytes: Option<u64>,
    /// When the stream began. It is set once the partition has been compacted: the stream may then hold values that the source has erased.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copied_at: Option<Ms>,
    /// The leader epoch in which the source was last known to have this history.
    pub source_epoch: LeaderEpoch,
    /// The source removes no tombstone or marker that the stream needs until `delete.retention.ms` after this time.
    pub synced_at: Ms,
    /// A compaction hole that the stream passed later than that.
    pub unchecked_hole: Option<(Offset, Offset)>,
    /// The next point has a gap if it starts above this offset.
    pub due_from: Offset,
    /// A complete point ends at `due_from`. Otherwise the first copy began there.
    pub is_published: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupOffset {
    pub offset: Offset,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ShareGroup {
    /// The start offsets by topic and partition. A partition that is missing from its topic starts at its first record.
    pub offsets: BTreeMap<String, BTreeMap<PartitionIndex, Offset>>,
    /// The group's own `share.*` and `errors.deadletterqueue.*` settings.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub configs: BTreeMap<String, String>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quota {
    /// The name for each entity type. `None` is the default entity.
    pub entity: BTreeMap<String, Option<String>>,
    #[serde(serialize_with = "serialize_finite")]
    pub values: BTreeMap<String, f64>,
}

/// JSON has no infinity and no NaN. They would be written as `null`, which would make the manifest unreadable.
fn serialize_finite<S: Serializer>(values: &BTreeMap<String, f64>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_map(values.iter().map(|(key, it)| (key, if it.is_finite() { *it } else { f64::MAX })))
}

/// Offsets that the source had, and that no point has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gap {
    pub topic: String,
    pub partition: PartitionIndex,
    pub from: Offset,
    pub to: Offset,
    pub cause: String,
    /// It fails the run. Records that expired during a first copy, or that an application purged on purpose, are no loss.
    pub is_loss: bool,
}
