//! The end of a run, without faults: the goals are reached, nothing moves under steady load, and nothing is lost or left behind.

use std::time::Duration;

use tokio::time::Instant;

use super::changes::{open_goals, partitions};
use super::disks::{FULL_PERCENT, GROWTH_BYTES};
use super::operator::Operator;
use super::scenario::MIB;
use super::spread;
use crate::metadata::MetadataImage;
use crate::schema::balance::{BalanceMode, Objective};
use crate::sim::cluster::{Work, all};
use crate::sim::logs;
use crate::sim::model::topic_name;
use crate::sim::node::{PORT, host_name};
use crate::sim::route::Place;
use crate::sim::workload::ledger::Ledger;
use crate::types::NodeId;

/// How long the goals, and then continuous balancing, may take.
const WORK_TIMEOUT: Duration = Duration::from_secs(120);
/// Covers the pause after a restart, and the smoothing of the traffic.
const SETTLE_INTERVALS: u32 = 25;
const REST_INTERVALS: u32 = 30;

impl Operator<'_> {
    pub(super) async fn finish(&mut self) -> Result<(), String> {
        let (world, scenario) = (self.world, &self.world.scenario);
        world.model.note("all is healed");
        if let Some(broker) = self.dead
            && (scenario.replace_after.is_none() || self.keeps_a_rack(broker).await?)
            && world.image().brokers().get(broker).is_some()
        {
            // The first goal may have been cancelled.
            self.state(Objective::Decommission { broker, ignores_deleted_topics: false }).await?;
        }
        self.settle().await?;
        if scenario.mode == BalanceMode::On {
            spread::check(world, &world.image())?;
        } else if !self.rng.chance(4) {
            self.state(Objective::Balance).await?;
            self.reach_goals().await?;
            // The files of the last replica that left are deleted at the broker's next tick.
            self.pause(Duration::from_secs(2)).await?;
            spread::check(world, &world.image())?;
        }
        self.rest().await?;
        // The clients and the brokers stop next, which would be a cause for moves.
        self.configure(&[("cluster.balance.mode", "off"), ("cluster.balance.replace.after.ms", "-1")]).await
    }

    /// True if the dead `broker` has a partition's last replica in its rack, and keeps it. Only an operator may give that up.
    async fn keeps_a_rack(&self, broker: NodeId) -> Result<bool, String> {
        let rack_of = |id: NodeId| self.world.scenario.rack_of(id);
        let is_empty = |image: &MetadataImage| partitions(image).all(|it| !it.is_on(broker));
        if rack_of(broker).is_none() || self.wait(WORK_TIMEOUT / 4, is_empty).await? {
            return Ok(false);
        }
        let is_peer = |id: &NodeId| *id != broker && rack_of(*id) == rack_of(broker);
        Ok(partitions(&self.world.image()).any(|it| it.is_on(broker) && !it.replicas.iter().any(is_peer)))
    }

    /// What the cluster still has to do, if anything.
    fn pending(&self, image: &MetadataImage) -> Option<String> {
        let mut pending: Vec<String> = open_goals(image).map(|it| format!("the goal to {it}")).collect();
        pending.extend(image.balance_moves().map(|it| format!("{it:?}")));
        let unfinished =
            partitions(image).filter(|it| it.is_reassigning() || it.isr.len() < it.replicas.len());
        pending.extend(unfinished.map(|it| format!("{it:?}")));
        (!pending.is_empty()).then(|| pending.join(", "))
    }

    /// True if a partition needs another broker, and fewer brokers than its replication factor have it or have the space for it.
    fn lacks_space(&self, image: &MetadataImage) -> bool {
        let goals: Vec<Objective> = open_goals(image).collect();
        let is_leaving = |id| self.dead == Some(id) || goals.iter().any(|it| it.leaving_broker() == Some(id));
        self.world.ledgers.iter().any(|ledger| {
            let name = topic_name(ledger.slot.0);
            let Some(partition) = image.topics().partition(&name, ledger.slot.1) else { return false };
            let factor = goals.iter().find_map(|goal| match goal {
                Objective::ReplicationFactor { topic, factor } if *topic == name => {
                    Some(usize::from(*factor))
                }
                _ => None,
            });
            let has_space = |id| {
                self.world
                    .disks
                    .iter()
                    .any(|it| it.broker == id && it.fits(ledger.bytes() + GROWTH_BYTES, FULL_PERCENT))
            };
            let brokers = image.brokers().iter().filter(|it| !is_leaving(it.id));
            let usable =
                brokers.filter(|it| partition.is_on(it.id) || (!it.is_cordoned() && has_space(it.id)));
            usable.count() < factor.unwrap_or(partition.replication_factor())
        })
    }

    /// Waits until nothing is pending. The operator frees disk space only if a goal cannot be reached otherwise.
    async fn reach_goals(&self) -> Result<(), String> {
        let (world, deadline) = (self.world, Instant::now() + WORK_TIMEOUT);
        while !self.wait(Duration::from_secs(5), |image| self.pending(image).is_none()).await? {
            let image = world.image();
            if Instant::now() >= deadline {
                return Err(format!(
                    "the cluster does not finish {}",
                    self.pending(&image).unwrap_or_default()
                ));
            }
            if self.lacks_space(&image) {
                world.disks.iter().try_for_each(|it| it.remove_foreign_file(&world.model))?;
            }
        }
        Ok(())
    }

    /// Waits until the goals are reached, the balancer's pauses are over, and nothing has changed for a while.
    async fn settle(&self) -> Result<(), String> {
        let (world, scenario) = (self.world, &self.world.scenario);
        self.reach_goals().await?;
        if scenario.mode == BalanceMode::On {
            // Balancing is paused while a cancelled goal is stored.
            self.outlast_cancelled_goals().await?;
        }
        let began = Instant::now();
        let is_quiet = |_: &MetadataImage| {
            Instant::now()
                >= world.changes.lock().last_change.0.max(began) + scenario.interval * SETTLE_INTERVALS
        };
        if !self.wait(WORK_TIMEOUT, is_quiet).await? {
            return Err(format!("the cluster does not come to rest: {}", world.changes.lock().last_change.1));
        }
        self.reach_goals().await
    }

    async fn outlast_cancelled_goals(&self) -> Result<(), String> {
        self.wait(WORK_TIMEOUT, |image| image.balance_goals().next().is_none()).await?;
        let left = self.world.image().balance_goals().next();
        left.map_or(Ok(()), |goal| Err(format!("{goal:?} is left")))
    }

    /// True if a partition whose size counts is growing. The simulated ones are so small that they grow by up to 2% a second.
    fn has_growth(&self) -> bool {
        let plans = self.world.scenario.partitions().map(|(_, plan)| plan);
        plans.zip(&self.world.ledgers).any(|(plan, ledger)| plan.rates[1] > 0 && ledger.bytes() >= MIB)
    }

    /// Nothing may move for a while. A cluster may be just below the limit at which balancing starts, so any growth may start it once.
    /// After that it takes a partition that has grown by a quarter, which is no steady load. The run still has to come to rest.
    async fn rest(&self) -> Result<(), String> {
        let sizes = || self.world.ledgers.iter().map(Ledger::bytes).collect::<Vec<_>>();
        let mut at_last_start: Option<Vec<u64>> = None;
        while let Some(change) = self.change_at_rest().await? {
            let has_grown = |before: Vec<u64>| {
                sizes().into_iter().zip(before).any(|(now, before)| now >= MIB && now >= before + before / 4)
            };
            if self.world.scenario.mode != BalanceMode::On
                || !at_last_start.replace(sizes()).map_or_else(|| self.has_growth(), has_grown)
            {
                return Err(format!("under steady load, {change}"));
            }
            self.settle().await?;
        }
        Ok(())
    }

    async fn change_at_rest(&self) -> Result<Option<String>, String> {
        let (world, began) = (self.world, Instant::now());
        world.model.note("nothing may move from now on");
        world.disks.iter().for_each(|it| world.model.note(it.to_string()));
        let acknowledged: Vec<usize> = world.ledgers.iter().map(Ledger::len).collect();
        let has_changed = |_: &MetadataImage| world.changes.lock().last_change.0 > began;
        if self.wait(world.scenario.interval * REST_INTERVALS, has_changed).await? {
            return Ok(Some(world.changes.lock().last_change.1.clone()));
        }
        match world.ledgers.iter().zip(acknowledged).find(|(ledger, before)| ledger.len() == *before) {
            Some((ledger, _)) => Err(format!("{:?} takes no write after the faults are healed", ledger.slot)),
            None => Ok(None),
        }
    }

    /// Runs once the clients have stopped.
    pub(super) async fn check_remains(&mut self) -> Result<(), String> {
        let world = self.world;
        self.outlast_cancelled_goals().await?;
        // The high watermarks reach the last acks=1 records meanwhile.
        self.pause(Duration::from_secs(1)).await?;
        let image = world.image();
        if let Some(pending) = self.pending(&image) {
            return Err(format!("the cluster is left with {pending}"));
        }
        for (resource, values) in image.configs().iter() {
            if let Some(key) = values.keys().find(|it| it.contains("throttled")) {
                return Err(format!("{resource:?} is left with {key}"));
            }
        }
        let is_active = |id: &NodeId| image.is_active(*id);
        let places: Vec<Place> =
            self.running().into_iter().filter(is_active).map(|id| (host_name(id), PORT)).collect();
        let mut ends = Vec::new();
        for ledger in &world.ledgers {
            ends.push(ledger.verify(&world.net, &places, &mut self.rng).await?);
        }
        // A running broker may keep the last records of a log in memory.
        let brokers = self.cluster.members.iter_mut().filter(|it| image.is_active(it.id));
        all(brokers.map(|it| Box::pin(it.stop()) as Work<'_>).collect()).await?;
        for (ledger, end) in world.ledgers.iter().zip(ends) {
            let partition = image.topics().partition(&topic_name(ledger.slot.0), ledger.slot.1);
            let members =
                self.cluster.members.iter().filter(|it| partition.is_some_and(|of| of.is_on(it.id)));
            let disks: Vec<_> = members.map(|it| (it.id, it.machine.disk.clone())).collect();
            logs::check_replicas(&disks, ledger.slot, end)?;
        }
        Ok(())
    }
}
