//! Nodes restart on each other's addresses while their names lag, as pods do. No node may exit or act on a request that was meant for
//! another, and the cluster must be healthy soon after the names are correct.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::episodes::Stage;
use crate::sim::fault_plan::Disruption;

/// How long the cluster may take to become healthy once the names are correct.
const RECONNECTED: Duration = Duration::from_secs(30);

impl Stage<'_> {
    pub(super) async fn address_swap(
        &mut self,
        moves_all: bool,
        how: Disruption,
        lag_ms: u64,
    ) -> Result<(), String> {
        let mut moved = self.nodes();
        while !moves_all && moved.len() > 2 {
            moved.remove(self.rng.below(moved.len() as u64) as usize);
        }
        let impaired = self.cluster.monitor.impair(&moved);
        self.begin_disruption(&moved, how).await?;
        // Clients keep correct names, because the checkers attribute a response to the node that was called.
        for resolver in &self.cluster.members {
            for (named, actual) in moved.iter().zip(moved.iter().cycle().skip(1)) {
                resolver
                    .machine
                    .net
                    .set_stale_name(&self.member(*named).machine.net, &self.member(*actual).machine.net);
            }
        }
        let (net, model, lag) =
            (self.cluster.admin.clone(), self.cluster.model.clone(), Duration::from_millis(lag_ms));
        let names_follow = async move {
            sleep(lag).await;
            if let count @ 1.. = net.refresh_names() {
                model.note(format!("{count} connections have reached the wrong node"));
            }
            model.note("the names are correct");
            drop(impaired);
        };
        let recover = async {
            let ((), started) = tokio::join!(names_follow, self.cluster.start_all());
            started?;
            self.settle().await
        };
        timeout(lag + RECONNECTED, recover).await.map_err(|_| {
            format!("address_swap: the cluster is not healthy {RECONNECTED:?} after the names of {moved:?} were corrected")
        })?
    }
}
