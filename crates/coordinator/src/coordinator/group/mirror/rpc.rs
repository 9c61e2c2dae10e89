//! The JSON bodies of MirrorGroups, which a mirror's coordinator sends to group coordinators and partition leaders.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::GroupMirror;
use crate::schema::mirror::TopicVersion;
use crate::types::{LeaderEpoch, Ms, NodeId, Offset, PartitionIndex, TopicId};

pub type ByPartition<T> = BTreeMap<TopicId, BTreeMap<PartitionIndex, T>>;

/// How long a commit without members shows a running consumer. This is twice the default `auto.commit.interval.ms`.
pub const COMMITTER_ACTIVE_MS: Ms = 10_000;

/// True if the source's commit is the newer one, and the local one does not show a running consumer that uses `assign()`.
pub fn is_superseded(local_age_ms: Ms, source_age_ms: Ms) -> bool {
    local_age_ms > source_age_ms.max(COMMITTER_ACTIVE_MS)
}

#[derive(Serialize, Deserialize)]
pub enum GroupsCall {
    CreateOffsetsTopic,
    /// Returns the bounds of the partitions that the broker leads.
    Bounds(Vec<TopicId>),
    /// Each call is for one partition of `__consumer_offsets`.
    Shards {
        mirror: String,
        sender: NodeId,
        calls: Vec<(PartitionIndex, ShardCall)>,
    },
    /// Each call is for one share group that the broker coordinates. Returns the names of those whose call succeeded.
    ShareGroups {
        mirror: String,
        sender: NodeId,
        calls: Vec<(String, ShareCall)>,
    },
}

#[derive(Serialize, Deserialize)]
pub enum ShareCall {
    /// Returns the group with its offsets on these topics.
    Describe(Vec<TopicId>),
    Write(ShareWrite),
}

/// Sets start offsets, which clears the delivery state of their partitions.
#[derive(Default, Serialize, Deserialize)]
pub struct ShareWrite {
    /// The copies among the topics. A switch voids the write.
    pub topics: Vec<TopicVersion>,
    pub offsets: ByPartition<Offset>,
}

#[derive(Default, Serialize, Deserialize)]
pub struct LocalShareGroup {
    /// Why this cluster cannot have the share group.
    pub obstacle: Option<String>,
    pub members: u32,
    pub subscribed: BTreeSet<TopicId>,
    pub offsets: ByPartition<LocalShareOffset>,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct LocalShareOffset {
    pub start: Offset,
    /// True if a member has ever fetched from the partition here. It is reliable only on a copy.
    pub is_used: bool,
}

#[derive(Serialize, Deserialize)]
pub enum ShardCall {
    /// Returns the names of the groups that have a record of the mirror.
    List,
    Describe(Vec<String>),
    /// Returns the names of the groups that were written.
    Write(Vec<(String, GroupWrite)>),
    /// Copies single offsets of groups that the mirror does not hold. Returns the names of the groups that were written.
    CopyOffsets(Vec<(String, OffsetsWrite)>),
    /// Copies offsets from the source's copies of local topics. Returns the names of the groups that were checked.
    CopyBack(Vec<(String, CopyBack)>),
    /// Holds the groups of `Truncating` topics, and lowers their offsets to the truncation points.
    Rewind(Vec<TopicVersion>),
    /// The copies that were created up to this time have the source's offsets.
    SyncedUntil(Ms),
}

#[derive(Default, Serialize, Deserialize)]
pub struct GroupsResult {
    /// The log start offset and the high watermark.
    pub bounds: ByPartition<(Offset, Offset)>,
    pub names: Vec<String>,
    pub groups: BTreeMap<String, LocalGroup>,
    #[serde(default)]
    pub share_groups: BTreeMap<String, LocalShareGroup>,
    /// The reason, by group, for each write that did not apply.
    pub rejected: BTreeMap<String, String>,
    /// By group, the topics on which a local commit keeps a newer offset from being copied back.
    #[serde(default)]
    pub conflicts: BTreeMap<String, BTreeSet<TopicId>>,
    /// Set if a shard or a broker is missing from the result.
    pub error: Option<String>,
}

impl GroupsResult {
    pub fn failed(error: String) -> GroupsResult {
        GroupsResult { error: Some(error), ..GroupsResult::default() }
    }

    pub fn merge(mut self, other: GroupsResult) -> GroupsResult {
        for (topic, bounds) in other.bounds {
            self.bounds.entry(topic).or_default().extend(bounds);
        }
        self.names.extend(other.names);
        self.groups.extend(other.groups);
        self.share_groups.extend(other.share_groups);
        self.rejected.extend(other.rejected);
        self.conflicts.extend(other.conflicts);
        self.error = self.error.or(other.error);
        self
    }
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Position {
    pub offset: Offset,
    pub epoch: LeaderEpoch,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub metadata: String,
}

#[derive(Default, Serialize, Deserialize)]
pub struct LocalGroup {
    /// The log offset of the group's mirror record, or of its newest offset on the mirror's topics.
    pub version: Option<Offset>,
    pub state: Option<GroupMirror>,
    /// Clients that wait to join count as one member. A held group has none unless one of them waits for a withheld topic.
    pub members: u32,
    /// True if the group follows this mirror, or can begin to without losing a commit.
    pub may_follow: bool,
    /// True if the group has moved here, and all its clients have left again.
    pub may_return: bool,
    /// The offsets on the mirror's topics. For a group that has moved, only those that clients have committed here since.
    pub offsets: ByPartition<Position>,
    /// True if members also wait for another mirror, which is not ready to move the group.
    #[serde(default)]
    pub awaits_other_mirror: bool,
    /// `None` if this mirror holds the group, or the coordinator runs an older release.
    #[serde(default)]
    pub unheld: Option<UnheldGroup>,
}

/// What decides which offsets of a group are copied without a hold.
#[derive(Default, Serialize, Deserialize)]
pub struct UnheldGroup {
    /// True if a mirror has held the group. Otherwise it may only share its name with the source's group.
    pub has_followed: bool,
    pub has_moved: bool,
    /// True if the group has offsets on the copies of other mirrors.
    pub has_other_topics: bool,
    /// True if the group has members, and none of them subscribes to a copy, except for one whose offsets they wait for.
    #[serde(default)]
    pub reads_only_local_topics: bool,
    /// All offsets on the mirror's topics.
    pub offsets: ByPartition<StoredOffset>,
    /// The topics of those offsets that members read.
    pub subscribed: BTreeSet<TopicId>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct StoredOffset {
    pub offset: Offset,
    /// The log offset of its record.
    pub version: Offset,
    /// True if its record has the mark of a mirror.
    pub is_copied: bool,
    /// The time since it was written. An older release reports 0.
    #[serde(default)]
    pub age_ms: Ms,
}

#[derive(Serialize, Deserialize)]
pub struct OffsetsWrite {
    pub topics: Vec<TopicVersion>,
    /// Each has the [`StoredOffset::version`] that it replaces, as read before the source's offsets.
    pub offsets: ByPartition<(Option<Offset>, Position)>,
}

#[derive(Serialize, Deserialize)]
pub struct GroupWrite {
    /// [`LocalGroup::version`], as read before the source's offsets.
    pub version: Option<Offset>,
    pub topics: Vec<TopicVersion>,
    pub state: GroupMirror,
    /// The offsets that have changed.
    pub offsets: ByPartition<Position>,
}

#[derive(Serialize, Deserialize)]
pub struct CopyBack {
    /// True if the source's group has followed this cluster's.
    pub has_followed: bool,
    /// By the id of the local topic.
    pub offsets: ByPartition<SourceCommit>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct SourceCommit {
    pub position: Position,
    /// The time since a client committed it.
    pub age_ms: Ms,
}
