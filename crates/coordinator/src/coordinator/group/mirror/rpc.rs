//! The JSON bodies of MirrorGroups, which a mirror's coordinator sends to group coordinators and partition leaders.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::GroupMirror;
use crate::schema::mirror::TopicVersion;
use crate::types::{LeaderEpoch, NodeId, Offset, PartitionIndex, TopicId};

pub type ByPartition<T> = BTreeMap<TopicId, BTreeMap<PartitionIndex, T>>;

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
}

#[derive(Serialize, Deserialize)]
pub enum ShardCall {
    /// Returns the names of the groups that have a record of the mirror.
    List,
    Describe(Vec<String>),
    /// Returns the names of the groups that were written.
    Write(Vec<(String, GroupWrite)>),
    /// Holds the groups of `Truncating` topics, and lowers their offsets to the truncation points.
    Rewind(Vec<TopicVersion>),
}

#[derive(Default, Serialize, Deserialize)]
pub struct GroupsResult {
    /// The log start offset and the high watermark.
    pub bounds: ByPartition<(Offset, Offset)>,
    pub names: Vec<String>,
    pub groups: BTreeMap<String, LocalGroup>,
    /// The reason, by group, for each write that did not apply.
    pub rejected: BTreeMap<String, String>,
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
        self.rejected.extend(other.rejected);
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
    /// The log offset of the group's newest offset or mirror record.
    pub version: Option<Offset>,
    pub state: Option<GroupMirror>,
    /// Clients that wait to join count as one member.
    pub members: u32,
    /// True if the group follows this mirror, or can begin to without losing a commit.
    pub may_follow: bool,
    /// True if the group has moved here, and all its clients have left again.
    pub may_return: bool,
    /// The offsets on the mirror's topics. For a group that has moved, only those that were committed since.
    pub offsets: ByPartition<Position>,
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
