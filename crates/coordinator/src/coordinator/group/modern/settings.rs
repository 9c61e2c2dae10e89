//! Settings of one group: its own where it has any, else the broker's.

use crate::coordinator::group::config::{Bounded, GroupConfigs};
use crate::coordinator::group::state::GroupId;
use crate::coordinator::shard::Cx;
use crate::metadata::configs::ConfigResource;

/// A group's own number, within what the broker allows.
pub(in super::super) fn own(
    cx: &Cx<'_, GroupConfigs>,
    group: &GroupId,
    key: &str,
    of_broker: &Bounded,
) -> i64 {
    let own = own_text(cx, group, key).and_then(|value| value.trim().parse::<i64>().ok());
    own.map_or(of_broker.value, |own| own.clamp(of_broker.min, of_broker.max.max(of_broker.min)))
}

/// A group's own value, if it has one.
pub(in super::super) fn own_text<'a>(
    cx: &Cx<'a, GroupConfigs>,
    group: &GroupId,
    key: &str,
) -> Option<&'a str> {
    let configs = cx.cluster.configs().of(&ConfigResource::group(group.clone()));
    configs.get(key).map(|value| &**value)
}

/// A number of the broker's that may be changed while it runs.
pub(in super::super) fn set_while_running(cx: &Cx<'_, GroupConfigs>, key: &str, fixed: &Bounded) -> Bounded {
    let configs = cx.cluster.configs();
    let set = |resource| configs.of(&resource).get(key).and_then(|value| value.trim().parse().ok());
    let changed = set(ConfigResource::broker(cx.config.node_id)).or_else(|| set(ConfigResource::cluster()));
    Bounded { value: changed.unwrap_or(fixed.value), ..*fixed }
}
