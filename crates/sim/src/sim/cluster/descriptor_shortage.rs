//! Nodes run out of file descriptors. No node may exit or take a log directory offline, and all must recover without a restart.

use super::episodes::Stage;
use crate::sim::fault_plan::pick;
use crate::types::NodeId;

/// How often an intermittent shortage draws which calls fail next.
const STEP_MS: u64 = 100;

impl Stage<'_> {
    pub(super) async fn descriptor_shortage(
        &mut self,
        affects_all: bool,
        is_intermittent: bool,
        ms: u64,
    ) -> Result<(), String> {
        let victims = if affects_all { self.nodes() } else { vec![pick(&self.nodes(), &mut self.rng)] };
        let before = self.cluster.monitor.newest();
        let impaired = self.cluster.monitor.impair(&victims);
        let steps = ms / STEP_MS;
        let (creation_step, reset_step) = (self.rng.below(steps), self.rng.below(steps));
        for step in 0..steps {
            let (after, times) =
                if is_intermittent { (self.rng.below(8), 1 + self.rng.below(3)) } else { (0, u64::MAX) };
            self.limit_descriptors(&victims, after, times);
            // Segment rolls need descriptors all the time, but new logs and new connections have to be provoked.
            if step == creation_step {
                self.create_marker_topic(victims[0]).await;
            }
            if step == reset_step {
                let net = &self.member(victims[0]).machine.net;
                self.cluster.members.iter().for_each(|peer| net.reset_between(&peer.machine.net));
            }
            self.wait(STEP_MS).await?;
        }
        self.limit_descriptors(&victims, 0, 0);
        drop(impaired);
        for member in victims.iter().map(|id| self.member(*id)) {
            let (files, sockets) =
                (member.machine.disk.descriptor_failures(), member.machine.net.descriptor_failures());
            for (count, kind) in
                [(files, "file"), (sockets, "socket")].into_iter().filter(|(count, _)| *count > 0)
            {
                member.note(format!("{count} {kind} calls have failed with EMFILE"));
            }
        }
        self.settle().await?;
        let now = self.cluster.monitor.newest();
        // A registration gains its directories when `metadata.version` is raised.
        match before.brokers().iter().find(|old| {
            now.brokers()
                .get(old.id)
                .is_none_or(|new| old.log_dirs.iter().any(|dir| !new.log_dirs.contains(dir)))
        }) {
            Some(broker) => {
                Err(format!("descriptor_shortage: broker {} has taken a log directory offline", broker.id))
            }
            None => Ok(()),
        }
    }

    fn limit_descriptors(&self, nodes: &[NodeId], after: u64, times: u64) {
        for machine in nodes.iter().map(|id| &self.member(*id).machine) {
            machine.disk.run_out_of_descriptors(after, times);
            machine.net.run_out_of_descriptors(after, times);
        }
    }
}
