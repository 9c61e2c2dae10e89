//! The stored state of an operator's pause or seek, and its record.

use std::sync::Arc;

use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{CommittedOffset, GroupId};
use crate::schema::groups::control::GroupControlValue;
use crate::types::{Ms, TopicId};

/// The variants of [`GroupRecord`] are public API, so in memory a control record is an offset of this topic. No topic can have the
/// name, and it never reaches the log: there the record has a type of its own.
pub(in super::super) const CONTROL_TOPIC: &str = "<control>";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum Phase {
    /// A client waits for the members to revoke their partitions.
    Holding = 0,
    Paused = 1,
    /// Paused, and the offsets were rewritten during the pause.
    PausedAfterSeek = 2,
    /// The group runs again after a seek. For a while, members may commit only the partitions that they own.
    Fencing = 3,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in super::super) struct Control {
    pub(in super::super) phase: Phase,
    /// Identifies the operation, so that its client can repeat a step whose response was lost.
    pub(in super::super) token: i64,
    pub(in super::super) since: Ms,
    pub(in super::super) principal: Arc<str>,
}

impl Control {
    /// True if members are assigned nothing.
    pub(in super::super) fn is_held(&self) -> bool {
        self.phase != Phase::Fencing
    }

    pub(in super::super) fn is_paused(&self) -> bool {
        matches!(self.phase, Phase::Paused | Phase::PausedAfterSeek)
    }

    /// The reverse of [`record`]. A phase that only a newer release knows counts as a pause, which an operator can see and end.
    pub(in super::super) fn from_offset(offset: &CommittedOffset) -> Control {
        let phases = [Phase::Holding, Phase::PausedAfterSeek, Phase::Fencing];
        let phase = phases.into_iter().find(|phase| *phase as i32 == offset.leader_epoch);
        Control {
            phase: phase.unwrap_or(Phase::Paused),
            token: offset.offset,
            since: offset.commit_timestamp,
            principal: offset.metadata.clone(),
        }
    }

    pub(in super::super) fn into_value(self) -> GroupControlValue {
        let Control { phase, token, since, principal } = self;
        GroupControlValue { phase: phase as i32, token, timestamp: since, principal }
    }
}

/// The control record of a group, or its tombstone.
pub(in super::super) fn record(group: &GroupId, value: Option<GroupControlValue>) -> GroupRecord {
    let offset = value.map(|value| CommittedOffset {
        offset: value.token,
        leader_epoch: value.phase,
        metadata: value.principal,
        commit_timestamp: value.timestamp,
        expire_timestamp: None,
        topic_id: TopicId::NIL,
        at: -1,
    });
    GroupRecord::Offset { group: group.clone(), topic: CONTROL_TOPIC.into(), partition: -1, offset }
}
