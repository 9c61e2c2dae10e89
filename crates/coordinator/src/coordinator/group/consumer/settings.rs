//! Settings of one consumer group (KIP-848).

use crate::coordinator::group::config::GroupConfigs;
use crate::coordinator::group::modern::settings::{own, set_while_running};
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::types::Ms;

/// `consumer.session.timeout.ms`.
pub(super) fn session_timeout_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "consumer.session.timeout.ms", &cx.config.consumer.session_timeout_ms)
}

/// `consumer.heartbeat.interval.ms`.
pub(super) fn heartbeat_interval_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    own(cx, group, "consumer.heartbeat.interval.ms", &cx.config.consumer.heartbeat_interval_ms)
}

/// `consumer.assignment.interval.ms`; the broker's may be changed while it runs.
pub(super) fn assignment_interval_ms(cx: &Cx<'_, GroupConfigs>, group: &GroupId) -> Ms {
    let fixed = &cx.config.consumer.assignment_interval_ms;
    let of_broker = set_while_running(cx, "group.consumer.assignment.interval.ms", fixed);
    own(cx, group, "consumer.assignment.interval.ms", &of_broker)
}
