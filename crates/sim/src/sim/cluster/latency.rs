//! Link latency between nodes. It must cause no controller election, no leader change and no gap over two seconds.

use super::World;
use super::episodes::Stage;
use crate::sim::checkers::leaders_stable;

/// How long the checks go on after the latency has ended, since a session that expired at its end shows only later.
const AFTERMATH_MS: u64 = 1500;

impl Stage<'_> {
    pub(super) async fn latency(&mut self, round_trip_ms: u64, ms: u64) -> Result<(), String> {
        let (monitor, world) = (&self.cluster.monitor, self.cluster.world());
        let controller = self.active_controller().await?;
        let before = monitor.newest();
        monitor.set_strict(true);
        world.set_round_trip(round_trip_ms);
        self.wait(ms).await?;
        world.set_round_trip(self.plan.round_trip_ms);
        self.wait(AFTERMATH_MS).await?;
        self.note(format!("{} probes succeeded under latency", monitor.set_strict(false)));

        let now = self.active_controller().await?;
        // The repair of a replica that a script has corrupted changes the leader too.
        let may_move = |topic: &str| {
            self.is_reassigned(topic) || (self.cx.options.rots && self.is_workload_topic(topic))
        };
        let stable = if now.epoch == controller.epoch {
            leaders_stable::check(controller.epoch, &before, &monitor.newest(), may_move)
        } else {
            Err(format!("controller {} was elected in epoch {}", now.leader, now.epoch))
        };
        stable.map_err(|why| format!("leaders_stable: with a round trip of {round_trip_ms} ms, {why}"))
    }
}

impl World {
    /// Sets the round trip between any two nodes.
    pub(super) fn set_round_trip(&self, ms: u64) {
        for (at, one) in self.hosts.iter().enumerate() {
            self.hosts[..at].iter().for_each(|other| one.set_round_trip(other, ms));
        }
    }
}
