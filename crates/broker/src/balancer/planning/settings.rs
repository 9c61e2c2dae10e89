//! The `cluster.balance.*` settings, and the waits that follow from them.

use crate::config::{Layers, leader_rack};
use crate::schema::balance::BalanceMode;
use crate::types::Ms;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::balancer) struct Settings {
    pub(in crate::balancer) mode: BalanceMode,
    pub(in crate::balancer) interval_ms: Ms,
    pub(in crate::balancer) replace_after_ms: Option<Ms>,
    pub(in crate::balancer) disk_max_percent: u64,
    pub(in crate::balancer) leader_rack: Option<String>,
}

impl Settings {
    pub(in crate::balancer) fn of(layers: &Layers) -> Settings {
        Settings {
            mode: match layers.lookup("cluster.balance.mode").map(|(text, _)| text.trim()) {
                Some("off") => BalanceMode::Off,
                Some("on") => BalanceMode::On,
                _ => BalanceMode::Advise,
            },
            interval_ms: layers.number("cluster.balance.interval.ms"),
            replace_after_ms: Some(layers.number("cluster.balance.replace.after.ms")).filter(|it| *it >= 0),
            disk_max_percent: layers.number("cluster.balance.disk.max.percent").unsigned_abs(),
            leader_rack: leader_rack::of_cluster(layers).map(str::to_owned),
        }
    }

    /// The time between two rounds while there is work.
    pub(in crate::balancer) fn tick_ms(&self) -> Ms {
        self.interval_ms.min(1_000)
    }

    /// How long continuous balancing waits after a broker has started, which spans the gaps of a rolling restart.
    pub(super) fn settle_ms(&self) -> Ms {
        10 * self.interval_ms
    }

    /// How long a move may make no progress, or a goal be blocked, before it is stalled.
    pub(super) fn stall_ms(&self) -> Ms {
        self.settle_ms().max(10_000)
    }

    /// How long a cancelled goal is kept.
    pub(super) fn cancelled_ms(&self) -> Ms {
        self.settle_ms().max(60_000)
    }

    /// The time constant of the smoothed traffic.
    pub(super) fn smoothing_ms(&self) -> Ms {
        4 * self.interval_ms
    }

    /// How long continuous balancing leaves a partition alone after it has moved it for an even load.
    pub(super) fn cooldown_ms(&self) -> Ms {
        20 * self.interval_ms
    }
}
