//! Settings of one streams group: its own where it has any, else the broker's (KIP-1071).

use std::collections::BTreeMap;

use crate::coordinator::group::config::{Bounded, GroupConfigs};
use crate::coordinator::group::modern::settings::{own, own_text, set_while_running};
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::types::{CollectBTree, Ms};

/// Typed view of `group.streams.*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfigs {
    /// `session.timeout.ms`: how long a member may stay silent.
    pub session_timeout_ms: Bounded,
    /// `heartbeat.interval.ms`: how often members are told to send heartbeats.
    pub heartbeat_interval_ms: Bounded,
    /// `assignment.interval.ms`: the shortest time between two assignments of a group.
    pub assignment_interval_ms: Bounded,
    /// `initial.rebalance.delay.ms`: how long the first assignment of an empty group waits for more members.
    pub initial_rebalance_delay_ms: Bounded,
    /// `task.offset.interval.ms`: how often members are told to say how far their tasks have come.
    pub task_offset_interval_ms: Bounded,
    /// `acceptable.recovery.lag`: how many records a copy may lack to count as caught up.
    pub acceptable_recovery_lag: Bounded,
    /// `num.standby.replicas`: copies of each task's state.
    pub num_standby_replicas: Bounded,
    /// `rack.aware.assignment.tags`: the tags that copies are spread by.
    pub rack_aware_assignment_tags: Vec<String>,
    /// `max.size`: members of one group, at least 1.
    pub max_size: usize,
}

impl Default for StreamsConfigs {
    /// Kafka's defaults.
    fn default() -> Self {
        let at_least = |value, min| Bounded { value, min, max: i64::MAX };
        StreamsConfigs {
            session_timeout_ms: Bounded { value: 45_000, min: 45_000, max: 60_000 },
            heartbeat_interval_ms: Bounded { value: 5_000, min: 5_000, max: 15_000 },
            assignment_interval_ms: Bounded { value: 1_000, min: 0, max: 15_000 },
            initial_rebalance_delay_ms: at_least(3_000, 0),
            task_offset_interval_ms: at_least(60_000, 15_000),
            acceptable_recovery_lag: at_least(10_000, 0),
            num_standby_replicas: Bounded { value: 0, min: 0, max: 2 },
            rack_aware_assignment_tags: Vec::new(),
            max_size: i32::MAX as usize,
        }
    }
}

/// `streams.session.timeout.ms` of a group.
pub(super) fn session_timeout_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "streams.session.timeout.ms", &cx.config.streams.session_timeout_ms)
}

/// `streams.heartbeat.interval.ms` of a group.
pub(super) fn heartbeat_interval_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "streams.heartbeat.interval.ms", &cx.config.streams.heartbeat_interval_ms)
}

/// `streams.assignment.interval.ms` of a group; the broker's may be changed while it runs.
pub(super) fn assignment_interval_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    let fixed = &cx.config.streams.assignment_interval_ms;
    let of_broker = set_while_running(cx, "group.streams.assignment.interval.ms", fixed);
    own(cx, group, "streams.assignment.interval.ms", &of_broker)
}

/// `streams.initial.rebalance.delay.ms` of a group.
pub(super) fn initial_rebalance_delay_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "streams.initial.rebalance.delay.ms", &cx.config.streams.initial_rebalance_delay_ms)
}

/// `streams.task.offset.interval.ms` of a group.
pub(super) fn task_offset_interval_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "streams.task.offset.interval.ms", &cx.config.streams.task_offset_interval_ms)
}

/// `streams.acceptable.recovery.lag` of a group.
pub(super) fn acceptable_recovery_lag(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> i64 {
    own(cx, group, "streams.acceptable.recovery.lag", &cx.config.streams.acceptable_recovery_lag)
}

/// What assignments depend on besides the members and the topics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Spread {
    /// How many copies of each task's state there are to be.
    pub(super) standbys: usize,
    /// The tags by which copies are spread.
    pub(super) tags: Vec<String>,
}

const STANDBYS: &str = "num.standby.replicas";
const TAGS: &str = "rack.aware.assignment.tags";

impl Spread {
    /// That of a group.
    pub(super) fn of(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Spread {
        let configs = &cx.config.streams;
        let standbys = own(cx, group, "streams.num.standby.replicas", &configs.num_standby_replicas);
        let tags = match own_text(cx, group, "streams.rack.aware.assignment.tags") {
            Some(text) => text.split(',').map(|tag| tag.trim().to_owned()).collect(),
            None => configs.rack_aware_assignment_tags.clone(),
        };
        let tags = tags.into_iter().filter(|tag| !tag.is_empty()).collect();
        Spread { standbys: usize::try_from(standbys).unwrap_or(0), tags }
    }

    /// As the group's record has it.
    pub(super) fn recorded(&self) -> BTreeMap<String, String> {
        let tags = Some(self.tags.join(",")).filter(|tags| !tags.is_empty());
        let standbys = (STANDBYS.to_owned(), self.standbys.to_string());
        std::iter::once(standbys).chain(tags.map(|tags| (TAGS.to_owned(), tags))).collect_btree()
    }
}
