//! Controller outages. Partitions and groups with a live ISR must serve throughout, with no gap over two seconds.

use super::episodes::Stage;
use crate::sim::fault_plan::Disruption;
use crate::sim::node::CONTROLLER_PORT;

/// How long the strict check goes on after the controllers are back: they must not fence the brokers that served without them.
const AFTERMATH_MS: u64 = 4000;

impl Stage<'_> {
    pub(super) async fn controller_outage(&mut self, how: Option<Disruption>, ms: u64) -> Result<(), String> {
        let monitor = self.cluster.monitor.clone();
        let spares_brokers = how.is_none() || self.cluster.options.isolated;
        monitor.set_strict(spares_brokers);
        match how {
            None => {
                self.cluster.clients.set_port_blocked(CONTROLLER_PORT, true);
                self.wait(ms).await?;
                self.cluster.clients.set_port_blocked(CONTROLLER_PORT, false);
                self.note("the controller listeners are reachable again");
            }
            Some(how) => self.lose_majority(how, ms).await?,
        }
        self.note(format!("{} probes succeeded during the outage", monitor.set_strict(spares_brokers)));
        if spares_brokers {
            self.cluster.start_all().await?;
            self.wait(AFTERMATH_MS).await?;
            monitor.set_strict(false);
        }
        Ok(())
    }

    async fn lose_majority(&mut self, how: Disruption, ms: u64) -> Result<(), String> {
        let controllers = self.cluster.options.controllers as usize;
        // The last of several combined nodes has nobody to hand its partitions to, and waits out its controlled shutdown.
        let may_be_all = self.cluster.options.isolated || how != Disruption::Stop;
        let count = if may_be_all && self.rng.chance(3) { controllers } else { controllers / 2 + 1 };
        let mut victims = Vec::new();
        while victims.len() < count {
            victims.push(self.pick_controller(&victims));
        }
        let _impaired = self.cluster.monitor.impair(&victims);
        self.begin_disruption(&victims, how).await?;
        self.cluster.monitor.set_strict(true);
        self.wait(ms).await?;
        self.end_disruption(&victims, how);
        Ok(())
    }
}
