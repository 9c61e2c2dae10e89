//! Runs the scenario's steps one after another: starts and stops nodes, and injects faults while partitions move.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep};

use super::World;
use super::changes::{origin, partitions};
use super::scenario::{FACTOR_MAX, Fault, Step, Victim, draw_command, pick};
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::schema::balance::Objective;
use crate::sim::cluster::{Cluster, LOOK, Member, Work, all};
use crate::sim::cluster_options::{LinkFault, LinkStep};
use crate::sim::commands::operator_env;
use crate::sim::runner::{PROGRESS, by_itself};
use crate::types::{NodeId, Rng};

const MOVE_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Operator<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) world: &'a World,
    pub(super) env: Env,
    pub(super) rng: Rng,
    /// The brokers that have joined, and that have neither died nor had a goal to leave.
    pub(super) staying: Vec<NodeId>,
    /// The brokers that were to be decommissioned. One that restarts would register again.
    pub(super) decommissioned: BTreeSet<NodeId>,
    pub(super) dead: Option<NodeId>,
}

impl<'a> Operator<'a> {
    pub(super) fn new(cluster: &'a mut Cluster, world: &'a World, mut rng: Rng) -> Operator<'a> {
        let (env, staying) =
            (operator_env(&cluster.admin, &mut rng), (1..=world.scenario.first_brokers).collect());
        Operator { cluster, world, env, rng, staying, decommissioned: BTreeSet::new(), dead: None }
    }

    fn member(&mut self, node: NodeId) -> &mut Member {
        &mut self.cluster.members[node as usize - 1]
    }

    pub(super) fn running(&self) -> Vec<NodeId> {
        self.cluster.members.iter().filter(|it| it.machine.is_running()).map(|it| it.id).collect()
    }

    async fn start(&mut self, nodes: &[NodeId]) -> Result<(), String> {
        let starts = self.cluster.members.iter_mut().filter(|it| nodes.contains(&it.id)).map(|member| {
            let changes = Arc::clone(&self.world.changes);
            Box::pin(async move {
                member.start().await?;
                let node = member.machine.node().expect("the node has started");
                node.subscribe(Box::new(move |_, image| changes.lock().see(image)));
                Ok(())
            }) as Work<'_>
        });
        all(starts.collect()).await
    }

    pub(super) async fn create_cluster(&mut self) -> Result<(), String> {
        let options = &self.cluster.options;
        let first = (1..=options.nodes).filter(|id| self.staying.contains(id) || options.is_controller(*id));
        self.start(&first.collect::<Vec<_>>()).await?;
        self.create_topics().await
    }

    /// Waits for at most `limit`, and returns whether `holds` became true. Fails as soon as a check or a node has failed.
    pub(super) async fn wait(
        &self,
        limit: Duration,
        mut holds: impl FnMut(&MetadataImage) -> bool,
    ) -> Result<bool, String> {
        let deadline = Instant::now() + limit;
        loop {
            self.cluster.violation()?;
            for member in &self.cluster.members {
                if let Some(why) = member.machine.failed().now_or_never() {
                    return Err(format!("node {}: {}", member.id, by_itself(&why)));
                }
            }
            let has_held = holds(&self.world.image());
            if has_held || Instant::now() >= deadline {
                return Ok(has_held);
            }
            sleep(LOOK).await;
        }
    }

    pub(super) async fn pause(&self, time: Duration) -> Result<(), String> {
        self.wait(time, |_| false).await.map(drop)
    }

    async fn pause_up_to(&mut self, ms: u64) -> Result<(), String> {
        let time = Duration::from_millis(self.rng.below(ms));
        self.pause(time).await
    }

    /// Lets the next step disturb a move. If the balancer starts none, a new replication factor gives it work.
    pub(super) async fn wait_for_a_move(&mut self) -> Result<(), String> {
        let is_moving = |image: &MetadataImage| image.balance_moves().next().is_some();
        if !self.wait(MOVE_TIMEOUT, is_moving).await? {
            self.change_factor().await?;
            self.wait(MOVE_TIMEOUT, is_moving).await?;
        }
        Ok(())
    }

    pub(super) async fn work(&mut self) -> Result<(), String> {
        for step in &self.world.scenario.steps {
            self.world.model.note(format!("{step:?}"));
            match *step {
                Step::Join => {
                    let broker = self.world.scenario.first_brokers + 1;
                    self.start(&[broker]).await?;
                    self.staying.push(broker);
                }
                Step::ShiftLoad => self.world.set_load(true),
                Step::Command(command) => Box::pin(self.command(command)).await?,
                Step::Restart => Box::pin(self.restart()).await?,
                Step::Death => Box::pin(self.kill_for_good()).await?,
                Step::Fault(victim, fault) => Box::pin(self.inject(victim, fault)).await?,
            }
            let longest_ms = pick(&mut self.rng, &[1, 500, 500, 6000]).unwrap_or(1);
            self.pause_up_to(longest_ms).await?;
        }
        Box::pin(self.finish()).await
    }

    /// True if each replica is in the ISR, unless it is being added or is on the dead broker. That broker must be fenced, or a
    /// controlled shutdown could leave it as the only member of an ISR.
    pub(super) fn is_in_sync(&self, image: &MetadataImage) -> bool {
        self.dead.is_none_or(|broker| !image.is_active(broker))
            && partitions(image)
                .all(|it| origin(it).iter().all(|node| it.isr.contains(node) || self.dead == Some(*node)))
    }

    async fn wait_until_in_sync(&self) -> Result<(), String> {
        let is_in_sync = self.wait(PROGRESS, |image| self.is_in_sync(image)).await?;
        if is_in_sync { Ok(()) } else { Err("not every replica returns to its ISR".to_owned()) }
    }

    /// The running nodes that can be started again.
    fn restartable(&self) -> Vec<NodeId> {
        self.running().into_iter().filter(|it| !self.decommissioned.contains(it)).collect()
    }

    async fn restart(&mut self) -> Result<(), String> {
        self.wait_until_in_sync().await?;
        let brokers: Vec<NodeId> =
            self.restartable().into_iter().filter(|it| self.cluster.options.is_broker(*it)).collect();
        let Some(node) = pick(&mut self.rng, &brokers) else { return Ok(()) };
        self.member(node).stop().await?;
        self.pause_up_to(3000).await?;
        self.start(&[node]).await
    }

    async fn kill_for_good(&mut self) -> Result<(), String> {
        if self.staying.len() <= FACTOR_MAX {
            return Ok(());
        }
        // The operator's reassignment to a dead broker would never end, and would pause everything.
        let is_own = |image: &MetadataImage| {
            let mut topics = image.topics().iter();
            topics.any(|topic| {
                topic
                    .iter()
                    .any(|(index, it)| it.is_reassigning() && image.balance_move((topic.id, index)).is_none())
            })
        };
        if !self.wait(PROGRESS, |image| !is_own(image) && self.is_in_sync(image)).await? {
            return Err("the operator's reassignment does not end, or a replica does not return to its ISR"
                .to_owned());
        }
        let broker = self.staying.remove(self.rng.below(self.staying.len() as u64) as usize);
        self.member(broker).kill().await;
        self.dead = Some(broker);
        if self.world.scenario.replace_after.is_none() {
            self.pause_up_to(4000).await?;
            self.decommissioned.insert(broker);
            self.state(Objective::Decommission { broker, ignores_deleted_topics: false }).await?;
        }
        Ok(())
    }

    fn find(&self, victim: Victim) -> Vec<NodeId> {
        let image = self.world.image();
        let is_controller =
            |it: &&Member| it.machine.node().is_some_and(|node| node.quorum.leadership().borrow().is_me);
        match victim {
            Victim::Planner => image.balance_planner().into_iter().collect(),
            Victim::Controller => self.cluster.members.iter().filter(is_controller).map(|it| it.id).collect(),
            Victim::Destination => {
                image.balance_moves().flat_map(|it| it.destinations().collect::<Vec<_>>()).collect()
            }
            Victim::Any => Vec::new(),
        }
    }

    /// True if a crash of `node` could leave the dead broker as a partition's only eligible leader (KIP-966). Only an unclean election
    /// ends that outage.
    fn must_stay_eligible(&self, node: NodeId) -> bool {
        let (Some(dead), image) = (self.dead, self.world.image()) else { return false };
        partitions(&image).any(|it| it.is_on(node) && (it.elr.contains(&dead) || it.isr.contains(&dead)))
    }

    async fn inject(&mut self, victim: Victim, fault: Fault) -> Result<(), String> {
        self.wait_for_a_move().await?;
        self.pause_up_to(100).await?;
        let restartable = self.restartable();
        let found: Vec<NodeId> =
            self.find(victim).into_iter().filter(|it| restartable.contains(it)).collect();
        let Some(node) = pick(&mut self.rng, if found.is_empty() { &restartable } else { &found }) else {
            return Ok(());
        };
        match if self.must_stay_eligible(node) { Fault::Partition } else { fault } {
            Fault::Kill => self.member(node).kill().await,
            Fault::PowerLoss => self.member(node).lose_power().await,
            Fault::Partition => {
                let fault = LinkFault::CutOff { node, clients_too: self.rng.chance(2) };
                let step = LinkStep { at: 0, ms: 300 + self.rng.below(6000), fault };
                return self.cluster.world().disturb(step, Instant::now()).await;
            }
        }
        let options = &self.cluster.options;
        let voters = self.running().into_iter().filter(|it| options.is_controller(*it)).count() as NodeId;
        if 2 * voters > options.controllers && self.rng.chance(2) {
            let command = draw_command(&mut self.rng);
            self.world.model.note(format!("{command:?} during the outage"));
            Box::pin(self.command(command)).await?;
        }
        self.pause_up_to(5000).await?;
        self.start(&[node]).await
    }
}
