//! A whole cluster: machines, each with its script of faults, a network with one of its own, and clients at work. Then
//! all is healed: everybody must get on, every replica come into sync, everything be there, twice, and the logs on the
//! disks be the same.
//!
//! Seeds that have a [`FaultPlan`] also run its episodes, one module for each kind.

mod address_swap;
#[doc(hidden)]
pub mod balance;
#[doc(hidden)]
pub mod clocks;
mod controller_outage;
mod credential_rotation;
mod descriptor_shortage;
mod episodes;
mod failed_sync;
mod files;
mod health;
mod internal_corruption;
mod latency;
#[doc(hidden)]
pub mod links;
mod member;
mod metadata_disk;
#[doc(hidden)]
pub mod planned_work;
#[cfg(feature = "schema-registry")]
pub mod schema_registry;
pub(super) mod security;
#[doc(hidden)]
pub mod sites;
mod sizes;
pub(super) mod tiering;
mod voter_change;

use std::cell::OnceCell;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::clocks::ClockSteps;
use self::links::LinkPlan;
use self::security::SecurityPlan;
use self::sizes::SizePlan;
use self::tiering::TieringPlan;
use super::clock::SimClock;
use super::cluster_options::{ClusterOptions, LATE_MS, LinkFault, LinkStep, SLOW_NODES_MS};
use super::fault_plan::FaultPlan;
use super::images::Images;
use super::logs;
use super::model::{Model, topic_name};
use super::monitor::Monitor;
use super::net::SimNet;
use super::node::{BLOCK_BYTES, Machine, PORT, host_name};
use super::route::Place;
use super::runner::{Clients, Outcome, PROGRESS, check_all, play, progress};
use super::workload::sized::SizedTopic;
use super::workload::{Context, in_sync, room};
use crate::env::Tasks;
use crate::types::{NodeId, Rng, Threshold, uuid_to_base64};

/// How often it is looked what nodes take the metadata to be.
const LOOK: Duration = Duration::from_millis(20);
/// How long it may take to have others lead what a node leads.
const TAKE_OVER: Duration = Duration::from_secs(3);
/// How long what is under way takes to be everywhere, as a rule.
const SETTLED: Duration = Duration::from_millis(100);
/// How long a broker may take to look through a partition, which it does slowly, and to fetch again what has rotted.
const MENDED: Duration = Duration::from_secs(180);

/// Runs what `options` say. The calling thread is used alone; it must not be within a runtime.
pub fn run(options: &ClusterOptions) -> Outcome {
    run_with(options, |cluster| Box::pin(cluster.simulate()))
}

fn run_with(options: &ClusterOptions, simulate: impl FnOnce(&mut Cluster) -> Work<'_>) -> Outcome {
    let (history, links) = (OnceCell::new(), LinkPlan::from_seed(options.base.seed, options.nodes as usize));
    let run = async {
        let clock = Arc::new(SimClock::new());
        let model = history.get_or_init(|| Model::new(&options.base, clock, true));
        let mut cluster = Cluster::new(options, model);
        links.iter().for_each(|links| links.apply(&cluster.world()));
        if let Err(why) = simulate(&mut cluster).await {
            model.violated(why);
        }
        for member in &mut cluster.members {
            member.machine.kill().await;
            if let calls @ 1.. = member.machine.disk.syncfs_calls() {
                member.note(format!("has used syncfs {calls} times"));
            }
        }
        cluster.tasks.kill();
        cluster.tasks.ended().await;
    };
    let mut thresholds =
        SizePlan::from_seed(options.base.seed).map(|sizes| sizes.thresholds).unwrap_or_default();
    thresholds.extend(links.iter().flat_map(|links| &links.thresholds));
    Threshold::set_all(thresholds);
    let outcome = play(&options.base, Some(options), &history, Box::pin(run));
    Threshold::set_all(Vec::new());
    outcome
}

/// A machine of the cluster.
struct Member {
    id: NodeId,
    machine: Machine,
    /// What was done to its disk may end the node, until it starts again.
    may_fail: bool,
    /// How many log directories it has.
    log_dirs: usize,
    /// There are nodes of two releases.
    is_mixed: bool,
    model: Model,
    images: Images,
    monitor: Monitor,
    /// The monitor sees every image that the node applies.
    is_monitored: bool,
}

struct Cluster {
    options: ClusterOptions,
    plan: Option<FaultPlan>,
    monitor: Monitor,
    /// The tasks that watch and operate the quorum.
    tasks: Tasks,
    model: Model,
    /// The network as clients see it.
    clients: SimNet,
    /// The network as probes and operators see it.
    admin: SimNet,
    images: Images,
    members: Vec<Member>,
}

type Work<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + 'a>>;

/// Does all at once. -> the first failure
async fn all(mut works: Vec<Work<'_>>) -> Result<(), String> {
    let mut outcome = Ok(());
    poll_fn(|cx| {
        let mut at = 0;
        while at < works.len() {
            match works[at].as_mut().poll(cx) {
                Poll::Pending => at += 1,
                Poll::Ready(ended) => {
                    drop(works.remove(at));
                    if outcome.is_ok() {
                        outcome = ended;
                    }
                }
            }
        }
        // What is left after a failure is of no more interest.
        if works.is_empty() || outcome.is_err() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    outcome
}

/// Waits until every replica is in sync.
async fn all_in_sync(cx: &Context) -> Result<(), String> {
    let waited = timeout(PROGRESS, in_sync::wait(cx)).await;
    waited.map_err(|_| "not every replica comes into sync".to_owned())
}

impl Cluster {
    fn new(options: &ClusterOptions, model: &Model) -> Cluster {
        let mut rng = Rng::new(options.base.seed ^ 0x6d61_6368_696e_6573);
        let net = SimNet::new(rng.split(), options.base.net_delay_ms_max);
        let cluster_id = uuid_to_base64(rng.kafka_uuid());
        let images = Images::default();
        let (plan, monitor) = (FaultPlan::from_seed(options.base.seed), Monitor::new(model));
        let security = SecurityPlan::of(options);
        let sizes = SizePlan::from_seed(options.base.seed);
        sizes.iter().for_each(|sizes| model.note(format!("{sizes:?}")));
        let member = |id: NodeId| {
            let mut machine = Machine::in_cluster(options, id, &cluster_id, &net, rng.split());
            // Another task would change the schedules of the seeds that tests name.
            machine.set(&["schema.registry.listener=", "rest.listener="]);
            plan.iter().for_each(|plan| episodes::configure(&mut machine, options, plan));
            security.iter().for_each(|security| security.configure(&mut machine));
            TieringPlan::of(&options.base).iter().for_each(|tiering| tiering.configure(&mut machine));
            sizes.iter().for_each(|sizes| sizes.configure(&mut machine, id));
            machine.disk.set_block_bytes(BLOCK_BYTES);
            machine.clock.jump(options.skews[id as usize - 1]);
            let (model, images) = (model.clone(), images.clone());
            let (log_dirs, is_mixed) = (options.log_dirs, options.has_old_nodes());
            let (monitor, is_monitored) = (monitor.clone(), plan.is_some());
            Member { id, machine, may_fail: false, log_dirs, is_mixed, model, images, monitor, is_monitored }
        };
        let members = (1..=options.nodes).map(member).collect();
        let (mut clients, mut admin) = (net.host("client"), net.host("admin"));
        if let Some(plan) = security {
            clients = plan.logged_in(&clients, security::WORKLOAD);
            admin = plan.logged_in(&admin, security::OPERATOR);
        }
        let (options, model, tasks) = (options.clone(), model.clone(), Tasks::simulated());
        Cluster { options, plan, monitor, tasks, model, clients, admin, images, members }
    }

    async fn simulate(&mut self) -> Result<(), String> {
        if let Some(plan) = self.plan.clone() {
            Box::pin(self.bootstrap(&plan)).await?;
        }
        self.start_all().await?;
        if let Some(security) = SecurityPlan::of(&self.options) {
            Box::pin(self.secure(security)).await?;
        }
        let brokers = self.members.iter().filter(|member| self.options.is_broker(member.id));
        let places: Vec<Place> = brokers.map(|member| (host_name(member.id), PORT)).collect();
        let mut clients = Clients::start(&self.clients, places, &self.model, &self.options.base);
        let (health, cx) = (self.health_check(), clients.cx.clone());
        let outcome = tokio::select! {
            biased;
            outcome = Box::pin(self.with_clients(&mut clients)) => outcome,
            never = Box::pin(health.watch(&cx)) => never,
        };
        clients.kill().await;
        outcome
    }

    async fn with_clients(&mut self, clients: &mut Clients) -> Result<(), String> {
        let cx = clients.cx.clone();
        let (tiering, mut sized) = (TieringPlan::of(&self.options.base), SizedTopic::new(&cx));
        let store = self.clients.store();
        let steps = ClockSteps::of(self);
        let faults = Box::pin(async {
            match self.plan.clone() {
                Some(plan) => self.suffer_with_episodes(&plan, &cx).await,
                None => self.suffer(&cx).await,
            }
        });
        let suffering = Box::pin(async {
            match steps {
                Some(steps) => steps.during(faults).await,
                None => faults.await,
            }
        });
        match tiering {
            Some(tiering) => tokio::select! {
                biased;
                outcome = suffering => outcome?,
                never = tiering.disturb(&store, &cx.model) => never,
                never = sized.produce() => never,
            },
            None => suffering.await?,
        }
        self.violation()?;
        self.heal();
        self.start_all().await?;
        clients.heal();
        self.while_all_are_well(|model, options| progress(std::future::pending(), model, options)).await?;
        if self.options.base.makes_room && self.options.base.trims {
            self.make_room(&cx).await?;
        }
        self.while_all_are_well(|_, _| all_in_sync(&cx)).await?;
        clients.finish().await?;
        self.converge().await?;
        self.while_all_are_well(|model, _| check_all(model, &cx)).await?;
        if self.options.base.rots {
            self.while_all_are_well(|_, _| self.scrub(&cx)).await?;
        }
        if tiering.is_some() {
            self.while_all_are_well(|model, _| tiering::wait_for_cleanup(&store, &sized, model)).await?;
        }
        // A node takes its disk for full for seconds after it has room again, and its replicas may have left the in-sync set only since
        // that was looked at. Nobody writes any more, and all is read: who is in sync now has everything.
        self.while_all_are_well(|_, _| all_in_sync(&cx)).await?;
        self.converge().await?;
        let health = self.health_check();
        self.while_all_are_well(|_, _| health.until_healthy()).await?;
        for member in &mut self.members {
            member.stop().await?;
        }
        self.logs_are_the_same(&cx)?;
        self.start_all().await?;
        self.while_all_are_well(|model, _| check_all(model, &cx)).await?;
        self.while_all_are_well(|_, _| health.until_healthy()).await?;
        Box::pin(self.check_health_with_wrong_clocks()).await
    }

    fn violation(&self) -> Result<(), String> {
        self.model.violation().map_or(Ok(()), Err)
    }

    /// Starts whoever does not run.
    async fn start_all(&mut self) -> Result<(), String> {
        all(self.members.iter_mut().map(|member| Box::pin(member.start()) as Work<'_>).collect()).await
    }

    /// Everything that the options have for the cluster. `cx` is what its clients have.
    async fn suffer(&mut self, cx: &Context) -> Result<(), String> {
        let began = Instant::now();
        let world = self.world();
        let mut works: Vec<Work<'_>> = Vec::new();
        for (member, script) in self.members.iter_mut().zip(&self.options.scripts) {
            works.push(Box::pin(member.live(script, began, cx)));
        }
        for step in &self.options.links {
            works.push(Box::pin(world.disturb(*step, began)));
        }
        all(works).await
    }

    fn world(&self) -> World {
        let hosts: Vec<SimNet> = self.members.iter().map(|member| member.machine.net.clone()).collect();
        let (clients, images) = (self.clients.clone(), self.images.clone());
        World { hosts, clients, images, model: self.model.clone(), monitor: self.monitor.clone() }
    }

    fn heal(&mut self) {
        self.model.note("all is healed");
        self.clients.store().set_faults(Vec::new());
        for member in &self.members {
            member.machine.heal();
            member.machine.net.mend_all();
        }
    }

    /// Does something while every node is well and looked at.
    async fn while_all_are_well<'a, F>(
        &'a self,
        work: impl FnOnce(&'a Model, &'a super::options::Options) -> F,
    ) -> Result<(), String>
    where
        F: Future<Output = Result<(), String>>,
    {
        let watched = self.members.iter().map(|member| Box::pin(member.watch()) as Work<'_>).collect();
        tokio::select! {
            biased;
            failed = all(watched) => failed,
            outcome = work(&self.model, &self.options.base) => outcome,
        }
    }

    /// The disk of one broker is full until records go from it, also when the node has died and started again.
    async fn make_room(&mut self, cx: &Context) -> Result<(), String> {
        let options = &self.options;
        let mut brokers = self.members.iter_mut().filter(|member| options.is_broker(member.id));
        let Some(member) = brokers.next_back() else { return Ok(()) };
        member.note("has a full disk until records go");
        member.machine.fill_disk(0);
        sleep(room::FULL).await;
        member.kill().await;
        member.start().await?;
        sleep(room::FULL).await;
        tokio::select! {
            biased;
            failed = member.watch() => failed?,
            made = room::is_made(&member.machine.disk, cx) => made?,
        }
        member.machine.disk.set_capacity(None);
        member.note("has room again");
        Ok(())
    }

    /// Has brokers look for records that have rotted where nobody reads them, and waits until they have fetched them from the others.
    async fn scrub(&self, cx: &Context) -> Result<(), String> {
        for member in &self.members {
            let Some(node) = member.machine.node() else { continue };
            for slot in cx.slots() {
                let mended = async {
                    while logs::have_rotted(&member.machine.disk, slot) {
                        node.scrub(&topic_name(slot.0), slot.1).await;
                        sleep(SETTLED).await;
                    }
                };
                let waited = timeout(MENDED, mended).await;
                waited.map_err(|_| format!("{slot:?}: node {} keeps records that have rotted", member.id))?;
            }
        }
        Ok(())
    }

    /// Waits until all nodes have the same metadata and no partition moves.
    async fn converge(&self) -> Result<(), String> {
        let same = async {
            loop {
                let mut images = self.members.iter().filter_map(|m| m.machine.node().map(|n| n.image()));
                let first = images.next();
                let rests = first.as_ref().is_none_or(|image| {
                    image.topics().iter().flat_map(|topic| topic.iter()).all(|(_, of)| !of.is_reassigning())
                });
                if rests && images.all(|image| first.as_ref().is_some_and(|first| *first == image)) {
                    return;
                }
                sleep(LOOK).await;
            }
        };
        timeout(PROGRESS, same)
            .await
            .map_err(|_| "the nodes' metadata do not converge, or a partition moves for ever".to_owned())
    }

    fn logs_are_the_same(&self, cx: &Context) -> Result<(), String> {
        for (slot, end) in self.model.ends() {
            // Where a partition was before it moved, something may be left of it.
            let here = self.members.iter().filter(|member| self.images.is_on(slot, member.id));
            let disks: Vec<_> = here.map(|m| (m.id, m.machine.disk.clone())).collect();
            match (cx.replication(slot.0).factor, disks.len()) {
                (1, 1) => logs::check_replicas(&disks, slot, end)?,
                _ => logs::are_the_same(&disks, slot, end)?,
            }
        }
        self.model.note("the logs are the same");
        Ok(())
    }
}

/// The network, and what must be known to disturb it.
struct World {
    /// Nodes, the first one first.
    hosts: Vec<SimNet>,
    clients: SimNet,
    images: Images,
    model: Model,
    monitor: Monitor,
}

impl World {
    /// One fault, from its beginning to its end.
    async fn disturb(&self, step: LinkStep, began: Instant) -> Result<(), String> {
        let host = |node: NodeId| &self.hosts[node as usize - 1];
        let begins = began + Duration::from_millis(step.at);
        let ends = begins + Duration::from_millis(step.ms);
        sleep_until(begins).await;
        self.model.note(format!("{:?} for {} ms", step.fault, step.ms));
        match step.fault {
            LinkFault::CutOff { node, clients_too } => self.cut_off(node, clients_too, ends).await,
            LinkFault::CutOffLeader => {
                if let Some(node) = self.images.leader_of((0, 0)) {
                    self.model.note(format!("node {node} leads"));
                    self.cut_off(node, false, ends).await;
                }
            }
            LinkFault::CutOffNext { delay_ms_max } => {
                if let Some((leader, next)) = self.images.next_leader((0, 0)) {
                    self.model.note(format!("node {leader} leads, and node {next} would"));
                    let _impaired = self.monitor.impair(&[leader, next]);
                    host(leader).slow_down(host(next), Some(delay_ms_max));
                    self.cut_off(next, false, ends).await;
                    sleep(Duration::from_millis(LATE_MS)).await;
                    host(leader).slow_down(host(next), None);
                }
            }
            LinkFault::OneWay { from, to } => {
                let _impaired = self.monitor.impair(&[from, to]);
                host(from).cut(host(to));
                sleep_until(ends).await;
                host(from).mend(host(to));
            }
            LinkFault::Slow { from, to, delay_ms_max } => {
                let _impaired = self.monitor.impair(&[from, to]);
                host(from).slow_down(host(to), Some(delay_ms_max));
                sleep_until(ends).await;
                host(from).slow_down(host(to), None);
            }
            LinkFault::SlowNodes => {
                self.slow_nodes_down(Some(SLOW_NODES_MS));
                sleep_until(ends).await;
                self.slow_nodes_down(None);
            }
            LinkFault::Reset { from, to } => host(from).reset_between(host(to)),
        }
        self.model.note(format!("{:?} is over", step.fault));
        Ok(())
    }

    /// What nodes send each other travels for up to so many milliseconds; as everywhere for `None`.
    fn slow_nodes_down(&self, delay_ms_max: Option<u64>) {
        for (at, from) in self.hosts.iter().enumerate() {
            let others = self.hosts.iter().enumerate().filter(|(other, _)| *other != at);
            others.for_each(|(_, to)| from.slow_down(to, delay_ms_max));
        }
    }

    async fn cut_off(&self, node: NodeId, clients_too: bool, ends: Instant) {
        let _impaired = self.monitor.impair(&[node]);
        let own = &self.hosts[node as usize - 1];
        let others = (1..).zip(&self.hosts).filter(|(id, _)| *id != node).map(|(_, other)| other);
        let others: Vec<&SimNet> = others.chain(clients_too.then_some(&self.clients)).collect();
        for other in &others {
            own.cut(other);
            other.cut(own);
        }
        sleep_until(ends).await;
        for other in &others {
            own.mend(other);
            other.mend(own);
        }
    }
}
