//! A cluster run with the clients of the schema registry. See `docs/simulator.md`.

use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Cluster, Work, all, run_with};
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::node::host_name;
use crate::sim::options::Options;
use crate::sim::runner::Outcome;
use crate::sim::workload::schemas::SchemaClients;
use crate::types::Rng;

const CLIENTS: usize = 4;
const FINAL_CHECKS_TIMEOUT: Duration = Duration::from_secs(600);

/// Runs the cluster and the faults of one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    let drawn = ClusterOptions::from_seed(seed);
    // The faults need a topic with a producer. The other clients would only take time.
    let base = Options {
        topics: 1,
        idempotent_producers: 1,
        plain_producers: 0,
        consumers: 1,
        think_ms_max: 200,
        members: 0,
        transformers: 0,
        crew: 0,
        streamers: 0,
        sharers: 0,
        compacts: false,
        short_lived_topics: false,
        ..drawn.base
    };
    run_with(&ClusterOptions { base, ..drawn }, |cluster| Box::pin(cluster.simulate_with_registry()))
}

impl Cluster {
    async fn simulate_with_registry(&mut self) -> Result<(), String> {
        for member in &mut self.members {
            member.machine.set(&[
                &format!("schema.registry.listener={}:8081", host_name(member.id)),
                "log.cleaner.backoff.ms=300",
                "log.cleaner.min.cleanable.ratio=0",
                "log.cleaner.delete.retention.ms=5000",
            ]);
        }
        let brokers = (1..=self.options.nodes).filter(|id| self.options.is_broker(*id)).collect();
        let rng = Rng::new(self.options.base.seed ^ 0x7363_6865_6d61_7321);
        let clients = SchemaClients::new(self.admin.clone(), brokers, self.model.clone(), rng);
        tokio::select! {
            biased;
            violation = all((0..CLIENTS).map(|_| Box::pin(clients.run()) as Work<'_>).collect()) => violation?,
            outcome = Box::pin(self.simulate()) => outcome?,
        }
        let checks = timeout(FINAL_CHECKS_TIMEOUT, Box::pin(self.check_after_compaction(&clients)));
        checks.await.map_err(|_| "the schema registry does not recover")?
    }

    /// Deletes the highest ids, and makes every broker load a log from which compaction has removed their schemas.
    async fn check_after_compaction(&mut self, clients: &SchemaClients) -> Result<(), String> {
        if let Some(subject) = clients.fill_subject(0).await? {
            clients.purge(subject).await?;
        }
        // Only an append rolls the segment, and only closed segments are compacted.
        for level in ["FULL", "BACKWARD"] {
            sleep(Duration::from_millis(self.options.base.roll_ms + 1000)).await;
            clients.send("PUT /config", &format!(r#"{{"compatibility":"{level}"}}"#)).await?;
        }
        for member in &mut self.members {
            member.stop().await?;
        }
        self.start_all().await?;
        clients.fill_subject(0).await?;
        clients.check_all().await
    }
}

/// The planted bugs exist in unit tests only. `crates/node-tests/tests/sim/seeds/schema_registry.rs` has the seeds that must pass.
#[cfg(test)]
mod tests {
    use super::run;
    use crate::types::WriteBug;

    fn assert_found(bug: WriteBug) {
        bug.plant();
        let found = (0..8).filter_map(|seed| run(seed).violation).find(|it| it.contains("names two schemas"));
        assert!(found.is_some());
    }

    #[test]
    fn a_write_before_the_replay_is_found() {
        assert_found(WriteBug::RegistryWritesBeforeReplay);
    }

    #[test]
    fn a_forgotten_id_is_found() {
        assert_found(WriteBug::RegistryForgetsDeletedIds);
    }
}
