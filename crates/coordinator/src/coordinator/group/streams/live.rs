//! What the topic does not say of streams groups. Losing it costs members nothing but a heartbeat.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::description::Known;
use super::tasks::TaskId;
use super::topics::Topics;
use crate::coordinator::group::classic::MemberId;
use crate::coordinator::group::timers::TimerId;

/// Of one group.
#[derive(Clone, Debug, Default)]
pub struct Live {
    /// The group's topology beside the topics that there are; `None` if that has to be looked at.
    pub topics: Option<Arc<Topics>>,
    /// How far the members' tasks have come, as they said last.
    pub offsets: BTreeMap<MemberId, Offsets>,
    /// The members that have reported too few tasks, and are sent their assignment once the pending target is computed.
    pub(super) awaiting_resend: BTreeSet<MemberId>,
    /// Who wants the whole application to end.
    pub shutdown: Option<MemberId>,
    /// Changes with what is told of endpoints. Members say which one they know.
    pub endpoints_epoch: i32,
    /// What members have said the topology looks like.
    pub description: Known,
    /// When the first assignment is made, while it waits for more members.
    pub(in super::super) starting: Option<TimerId>,
}

/// How far a member's tasks have come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offsets {
    /// The offsets of each task's changelogs that it has, summed.
    pub has: BTreeMap<TaskId, i64>,
    /// The ends of each task's changelogs, summed.
    pub ends: BTreeMap<TaskId, i64>,
}
