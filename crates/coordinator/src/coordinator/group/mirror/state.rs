//! The stored relation of a group to a mirror, and its record.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use serde::{Deserialize, Serialize};

use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{CommittedOffset, GroupId};
use crate::coordinator::shard::Unreadable;
use crate::metadata::MetadataImage;
use crate::schema::groups::control::GroupControlKey;
use crate::types::{Ms, Offset, TopicId};

/// Like a control record, this record is an offset of an impossible topic in memory, and has a type of its own in the log.
pub(in super::super) const MIRROR_TOPIC: &str = "<mirror>";
const RECORD_TYPE: i16 = 10_001;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MirrorPhase {
    /// The offsets follow the source, and members are assigned no copy.
    Following,
    /// There is nothing left to follow. No client has committed here, so the group may follow again.
    Released,
    /// The group's clients have moved here.
    Moved,
}

/// How the least accurate offset of a group relates to the source's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Accuracy {
    Exact,
    /// It is behind, and the log start offset may pass it.
    Clamped,
    /// It is a placeholder: the copy of its partition has not started, or a failback is truncating the log.
    Provisional,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct GroupMirror {
    pub mirror: String,
    pub phase: MirrorPhase,
    pub accuracy: Accuracy,
    /// The mirrored topics that the group reads.
    pub topics: BTreeSet<TopicId>,
    /// While it follows, those of `topics` that are switched and have their final offsets. Members are assigned them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub switched: BTreeSet<TopicId>,
    /// The group could move, but still follows another mirror.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_ready: bool,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(in super::super) struct StoredMirror {
    /// It is following if any state is, because older releases read only this one.
    state: GroupMirror,
    /// The states in further mirrors whose topics the group reads.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    others: Vec<GroupMirror>,
    pub(super) timestamp: Ms,
    /// The offset of the record.
    #[serde(skip)]
    pub(super) at: Offset,
}

impl GroupMirror {
    pub fn is_following(&self) -> bool {
        self.phase == MirrorPhase::Following
    }

    /// True if the state only records that the group has continued from the source's offsets, as after they were copied back.
    pub fn is_dormant(&self) -> bool {
        self.phase == MirrorPhase::Released && self.topics.is_empty()
    }

    /// True until each of the group's topics is switched or deleted.
    pub fn has_copies(&self, image: &MetadataImage) -> bool {
        let mut topics = self.topics.iter().filter_map(|id| image.mirrored_topic(*id));
        topics.any(|it| it.mirror == self.mirror && it.state.is_copy())
    }
}

impl StoredMirror {
    /// The reverse of [`record`]. A group whose record is unreadable counts as local, so it is neither held nor overwritten.
    pub(in super::super) fn from_offset(offset: &CommittedOffset, at: Offset) -> Option<StoredMirror> {
        serde_json::from_str(&offset.metadata).ok().map(|stored| StoredMirror { at, ..stored })
    }

    /// One state for each mirror.
    pub(super) fn states(&self) -> impl Iterator<Item = &GroupMirror> {
        std::iter::once(&self.state).chain(&self.others)
    }

    pub(super) fn state_in(&self, mirror: &str) -> Option<&GroupMirror> {
        self.states().find(|it| it.mirror == mirror)
    }

    pub(super) fn has_moved(&self) -> bool {
        self.states().any(|it| it.phase == MirrorPhase::Moved)
    }

    pub(in super::super) fn holder(&self) -> Option<&str> {
        self.state.is_following().then_some(&self.state.mirror)
    }
}

pub(super) fn record(group: &GroupId, mut states: Vec<GroupMirror>, timestamp: Ms) -> GroupRecord {
    assert!(!states.is_empty(), "a mirror record has a state");
    let state = states.remove(states.iter().position(GroupMirror::is_following).unwrap_or(0));
    let json =
        serde_json::to_string(&StoredMirror { state, others: states, timestamp, at: -1 }).unwrap_or_default();
    json_record(group.clone(), Some(json.into()))
}

pub(super) fn json_record(group: GroupId, json: Option<Arc<str>>) -> GroupRecord {
    let offset = json.map(|metadata| CommittedOffset {
        offset: -1,
        leader_epoch: -1,
        metadata,
        commit_timestamp: -1,
        expire_timestamp: None,
        topic_id: TopicId::NIL,
        at: -1,
    });
    GroupRecord::Offset { group, topic: MIRROR_TOPIC.into(), partition: -1, offset }
}

/// Appends the key and the value to `out`, and returns where the value begins. Kafka expects a version before any value.
pub(in super::super) fn encode(
    group: &GroupId,
    offset: Option<&CommittedOffset>,
    out: &mut Vec<u8>,
) -> Result<Option<usize>, Unreadable> {
    out.put_i16(RECORD_TYPE);
    GroupControlKey { group: group.clone() }.encode(out, 0)?;
    let Some(offset) = offset else { return Ok(None) };
    let begins = out.len();
    out.put_i16(0);
    out.put_slice(offset.metadata.as_bytes());
    Ok(Some(begins))
}

/// Returns `None` for a record of another type.
pub(in super::super) fn decode(
    mut key: Bytes,
    value: Option<&Bytes>,
) -> Result<Option<GroupRecord>, Unreadable> {
    if key.try_get_i16().ok() != Some(RECORD_TYPE) {
        return Ok(None);
    }
    let json = value.map(|it| String::from_utf8_lossy(it.get(size_of::<i16>()..).unwrap_or_default()).into());
    Ok(Some(json_record(GroupControlKey::decode(&mut key, 0)?.group, json)))
}
