//! Share groups (KIP-932): members read the same partitions, and nobody has to give anything up first.
//!
//! [`state`] is what the topic says, [`record`] how it stands there, [`assign`] who reads what, [`heartbeat`] serves members,
//! [`offsets`] what administrators ask of the group's positions. The positions themselves are kept by share coordinators: a
//! group only knows for which partitions they have begun a state, and assigns no others.

mod assign;
pub(super) mod heartbeat;
pub(super) mod offsets;
pub mod record;
pub mod state;
pub(super) mod tombstones;

pub use record::{Change, ShareGroupRecord};
pub use state::{Member, ShareGroup, Topics};

use crate::coordinator::group::config::{Bounded, GroupConfigs};
use crate::coordinator::group::modern::settings::{own, set_while_running};
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::types::Ms;

/// Settings of share groups: what a group does not set for itself, and within what it may.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareGroupConfigs {
    /// `group.share.session.timeout.ms`.
    pub session_timeout_ms: Bounded,
    /// `group.share.heartbeat.interval.ms`.
    pub heartbeat_interval_ms: Bounded,
    /// `group.share.assignment.interval.ms`.
    pub assignment_interval_ms: Bounded,
    /// `group.share.initialize.retry.interval.ms`: how long after it was asked for a state is asked for again.
    pub initialize_retry_ms: Ms,
    /// `group.share.max.size`: the most members.
    pub max_size: usize,
}

impl Default for ShareGroupConfigs {
    /// Kafka's defaults.
    fn default() -> Self {
        ShareGroupConfigs {
            session_timeout_ms: Bounded { value: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: Bounded { value: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: Bounded { value: 1_000, min: 0, max: 15_000 },
            initialize_retry_ms: 30_000,
            max_size: 200,
        }
    }
}

impl ShareGroupConfigs {
    /// What holds for one group. The broker's interval between assignments may be changed while it runs.
    pub(super) fn of(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> ShareGroupConfigs {
        let of_broker = &cx.config.share;
        let key = "group.share.assignment.interval.ms";
        let assignment_interval_ms = set_while_running(cx, key, &of_broker.assignment_interval_ms);
        let of_group =
            |key, of_broker: Bounded| Bounded { value: own(cx, group, key, &of_broker), ..of_broker };
        ShareGroupConfigs {
            session_timeout_ms: of_group("share.session.timeout.ms", of_broker.session_timeout_ms),
            heartbeat_interval_ms: of_group("share.heartbeat.interval.ms", of_broker.heartbeat_interval_ms),
            assignment_interval_ms: of_group("share.assignment.interval.ms", assignment_interval_ms),
            ..*of_broker
        }
    }
}

#[cfg(test)]
#[path = "group_test.rs"]
mod tests;
