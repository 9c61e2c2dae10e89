//! A cluster that balances, grows and shrinks by itself, under skewed load and faults. See `docs/simulator.md`.
//!
//! No check uses the balancer's status: they read the metadata, the disks and the logs.

mod changes;
mod commands;
mod disks;
mod ending;
mod operator;
mod scenario;
mod spread;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::time::sleep;

use self::changes::Changes;
use self::disks::{FileSystem, LARGE_BYTES};
use self::operator::Operator;
use self::scenario::Scenario;
use super::{Cluster, Work, run_with};
use crate::metadata::MetadataImage;
use crate::sim::model::{Model, topic_name};
use crate::sim::net::SimNet;
use crate::sim::node::{PORT, host_name};
use crate::sim::route::Place;
use crate::sim::runner::Outcome;
use crate::sim::workload::ledger::{Ledger, Pace};
use crate::types::Rng;

const DISK_CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// Runs one seed on the calling thread, which must not be within a runtime.
pub fn run(seed: u64) -> Outcome {
    run_with_settings(seed, &[])
}

/// [`run`] with cluster-wide settings that the checks do not know of, to show that they notice the effect.
pub fn run_with_settings(seed: u64, settings: &[(&'static str, &'static str)]) -> Outcome {
    let settings = settings.to_vec();
    run_with(&scenario::draw_options(seed), |cluster| Box::pin(simulate(cluster, settings)))
}

/// What the operator, the clients and the checks share.
struct World {
    scenario: Arc<Scenario>,
    model: Model,
    changes: Arc<Mutex<Changes>>,
    disks: Vec<FileSystem>,
    /// The producer of each partition, in the order of [`Scenario::partitions`].
    ledgers: Vec<Ledger>,
    /// The network as clients see it.
    net: SimNet,
    places: Vec<Place>,
}

async fn simulate(cluster: &mut Cluster, settings: Vec<(&str, &str)>) -> Result<(), String> {
    let mut rng = Rng::new(cluster.options.base.seed ^ 0x6261_6c61_6e63_6533);
    let world = World::new(cluster);
    let mut operator = Operator::new(cluster, &world, rng.split());
    Box::pin(operator.create_cluster()).await?;
    world.fill(&mut rng).await?;
    Box::pin(operator.configure(&settings)).await?;
    let mut clients = FuturesUnordered::from_iter(world.clients(&mut rng));
    tokio::select! {
        biased;
        outcome = Box::pin(operator.work()) => outcome?,
        Some(never) = clients.next() => never?,
        outcome = world.watch_disks() => outcome?,
    }
    drop(clients);
    Box::pin(operator.check_remains()).await
}

impl World {
    fn new(cluster: &mut Cluster) -> World {
        let (options, model) = (&cluster.options, cluster.model.clone());
        let scenario = Arc::new(Scenario::draw(options));
        model.note(format!("{options:?}"));
        model.note(format!("{scenario:?}"));
        for member in &mut cluster.members {
            let rack = scenario.rack_of(member.id).map(|rack| format!("broker.rack=rack-{rack}"));
            member.machine.set(rack.as_deref().as_slice());
        }
        let disks = scenario.disks.iter().map(|plan| {
            FileSystem::create(
                plan,
                &cluster.members[plan.broker as usize - 1].machine.disk,
                options.log_dirs,
            )
        });
        let brokers = (1..=options.nodes).filter(|id| options.is_broker(*id));
        World {
            changes: Arc::new(Mutex::new(Changes::new(&scenario, &model))),
            disks: disks.collect(),
            ledgers: scenario.partitions().map(|(slot, plan)| Ledger::new(slot, plan.acks)).collect(),
            net: cluster.clients.clone(),
            places: brokers.map(|id| (host_name(id), PORT)).collect(),
            scenario,
            model,
        }
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.changes.lock().image)
    }

    /// Gives the partitions their initial sizes, and then the small disks their foreign files.
    async fn fill(&self, rng: &mut Rng) -> Result<(), String> {
        for (ledger, (_, plan)) in self.ledgers.iter().zip(self.scenario.partitions()) {
            ledger.fill(&self.net, &self.places, plan.initial_bytes, rng.split()).await?;
        }
        // The followers of a partition with acks=1 may still be copying.
        sleep(Duration::from_secs(1)).await;
        self.set_load(false);
        self.disks.iter().try_for_each(|it| it.add_foreign_file().map_err(|error| format!("{it}: {error}")))
    }

    fn set_load(&self, is_shifted: bool) {
        for (ledger, (_, plan)) in self.ledgers.iter().zip(self.scenario.partitions()) {
            ledger.set_pace(Pace::steady(plan.rates[usize::from(is_shifted)]));
        }
    }

    /// A producer for each partition, and a consumer for each that is ever busy. They never return.
    fn clients(&self, rng: &mut Rng) -> Vec<Work<'_>> {
        let mut clients: Vec<Work<'_>> = Vec::new();
        for (ledger, (_, plan)) in self.ledgers.iter().zip(self.scenario.partitions()) {
            clients.push(Box::pin(ledger.produce(&self.net, &self.places, rng.split())));
            if plan.rates != [0; 2] {
                clients.push(Box::pin(ledger.consume(&self.net, &self.places, rng.split())));
            }
        }
        clients
    }

    /// Returns only if a move fills a disk.
    async fn watch_disks(&self) -> Result<(), String> {
        loop {
            let image = self.image();
            for started in image.balance_moves() {
                let is_moved =
                    |it: &&Ledger| (image.topics().id_of(&topic_name(it.slot.0)), it.slot.1) == started.key();
                if let Some(Ledger { slot, .. }) =
                    self.ledgers.iter().filter(is_moved).find(|it| it.bytes() > LARGE_BYTES)
                {
                    let partition = format!("{}-{}", topic_name(slot.0), slot.1);
                    self.disks.iter().try_for_each(|it| it.check_copy(&started, &partition))?;
                }
            }
            self.disks.iter().try_for_each(|it| it.free_space_if_needed(&self.model))?;
            sleep(DISK_CHECK_INTERVAL).await;
        }
    }
}
