//! Runs the episodes of a [`FaultPlan`]: sets the cluster up for them, waits until it is healthy, and provides the steps that they share.

use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};

use super::{Cluster, LOOK, Member, Work, World, all, voter_change};
use crate::env::Tasks;
use crate::metadata::MetadataImage;
use crate::schema::api::CreateTopicsRequest;
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::sim::client::Client;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::fault_plan::{Disruption, Episode, FaultPlan, QuorumKind, pick};
use crate::sim::model::topic_name;
use crate::sim::monitor::QuorumReport;
use crate::sim::node::{CONTROLLER_PORT, DATA_DIR, Machine, PORT, host_name};
use crate::sim::workload::{Context, kafka_topic, probe};
use crate::types::{NodeId, Rng};

/// `metadata.log.dir`, where it is not the first log directory.
const METADATA_DIR: &str = "/metadata";
/// How long each step of a recovery may take once no fault is in effect.
pub(super) const RECOVERY: Duration = Duration::from_secs(60);
/// How long a cluster must stay healthy before an episode begins.
const CALM: Duration = Duration::from_secs(1);
/// How long a controller takes to notice that a snapshot is due, and to write it.
const SNAPSHOT: Duration = Duration::from_millis(1500);
/// The round trip between the workload's clients and the brokers outside of the scripts.
const THROTTLED_ROUND_TRIP_MS: u64 = 300;
/// How long clients run at full speed before the first episode, so that every topic has records.
const WARM_UP_MS: u64 = 700;
/// The number of the first topic that is created only to commit metadata.
const MARKERS_FROM: u32 = 1000;
const CREATE_TOPICS_VERSION: i16 = 7;
const CREATE_TOPICS_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the directory that holds a node's metadata log and its directory id.
pub(super) fn metadata_dir(plan: &FaultPlan) -> &'static str {
    if plan.separate_metadata_dir { METADATA_DIR } else { DATA_DIR }
}

/// Applies the settings of a plan to a machine that has never started.
pub(super) fn configure(machine: &mut Machine, options: &ClusterOptions, plan: &FaultPlan) {
    if plan.separate_metadata_dir {
        machine.set(&[&format!("metadata.log.dir={METADATA_DIR}")]);
    }
    if let Some(bytes) = plan.snapshot_bytes {
        machine.set(&[&snapshot_threshold(bytes), "metadata.max.retention.bytes=0"]);
    }
    if plan.quorum != QuorumKind::Static {
        let controllers = (1..=options.nodes).filter(|id| options.is_controller(*id));
        let servers: Vec<String> =
            controllers.map(|id| format!("{}:{CONTROLLER_PORT}", host_name(id))).collect();
        let servers = format!("controller.quorum.bootstrap.servers={}", servers.join(","));
        machine.set(&["controller.quorum.voters=", &servers]);
    }
}

fn snapshot_threshold(bytes: u64) -> String {
    format!("metadata.log.max.record.bytes.between.snapshots={bytes}")
}

impl Cluster {
    pub(super) fn controllers(&self) -> Vec<NodeId> {
        (1..=self.options.nodes).filter(|id| self.options.is_controller(*id)).collect()
    }

    /// Prepares the first start of all nodes, and starts the tasks that watch the quorum for the whole run.
    pub(super) async fn bootstrap(&mut self, plan: &FaultPlan) -> Result<(), String> {
        self.world().set_round_trip(plan.round_trip_ms);
        if plan.round_trip_ms > 0 {
            // A fetch reads from one segment, so a follower catches up only if segments last several round trips.
            let roll = format!("log.roll.ms={}", self.options.base.roll_ms.max(4 * plan.round_trip_ms));
            self.members.iter_mut().for_each(|member| member.machine.set(&[&roll]));
        }
        let controllers = self.controllers();
        for member in self.members.iter_mut().filter(|member| controllers.contains(&member.id)) {
            let watch = self.monitor.clone().watch_controller(member.id, member.machine.net.clone());
            self.tasks.spawn("controller watch", watch);
            if plan.quorum == QuorumKind::AutoJoin {
                member.machine.set(&["controller.quorum.auto.join.enable=true"]);
            }
        }
        if plan.quorum == QuorumKind::Static {
            return Ok(());
        }
        if plan.quorum == QuorumKind::OperatorManaged {
            self.tasks
                .spawn("quorum operator", voter_change::Operator::new(self, plan).keep_voters_complete());
        }
        let first = &mut self.members[controllers[0] as usize - 1];
        first.machine.format_standalone();
        if let Some(bytes) = plan.snapshot_bytes.filter(|_| plan.has_stale_snapshot()) {
            first.machine.set(&[&snapshot_threshold(1)]);
            first.start().await?;
            sleep(SNAPSHOT).await;
            first.stop().await?;
            first.machine.set(&[&snapshot_threshold(bytes)]);
        }
        Ok(())
    }

    /// Slows the workload's clients down, but not the probes. Episodes last minutes, and a run's CPU time grows with its requests.
    fn throttle_clients(&self, is_throttled: bool) {
        let round_trip_ms = if is_throttled { THROTTLED_ROUND_TRIP_MS } else { 0 };
        self.members
            .iter()
            .for_each(|member| self.clients.set_round_trip(&member.machine.net, round_trip_ms));
    }

    /// Runs the episodes and the scripts while probes measure the progress of partitions.
    pub(super) async fn suffer_with_episodes(
        &mut self,
        plan: &FaultPlan,
        cx: &Context,
    ) -> Result<(), String> {
        let probes = Tasks::simulated();
        let direct = Context { net: self.admin.clone(), ..cx.clone() };
        probe::start(&probes, &direct, &self.monitor, self.options.in_sync_min as usize);
        probes.spawn("progress check", self.monitor.clone().check_progress());
        let rng = Rng::new(self.options.base.seed ^ 0x7669_6374_696d_7321);
        let outcome = Box::pin(Stage { cluster: self, plan, cx, rng, markers: 0 }.run()).await;
        probes.kill();
        probes.ended().await;
        self.world().set_round_trip(0);
        self.throttle_clients(false);
        outcome
    }
}

/// A cluster while its episodes run.
pub(super) struct Stage<'a> {
    pub(super) cluster: &'a mut Cluster,
    pub(super) plan: &'a FaultPlan,
    pub(super) cx: &'a Context,
    /// Chooses the affected nodes and the timing within episodes.
    pub(super) rng: Rng,
    /// How many marker topics were requested.
    markers: u32,
}

impl Stage<'_> {
    async fn run(mut self) -> Result<(), String> {
        let plan = self.plan;
        self.wait(WARM_UP_MS).await?;
        self.cluster.throttle_clients(true);
        self.settle().await?;
        for (number, episode) in (1..).zip(&plan.before) {
            self.play(*episode).await?;
            if !(plan.overlaps && number == plan.before.len()) {
                self.recover_from(episode).await?;
            }
        }
        self.note("the scripts begin");
        self.cluster.throttle_clients(false);
        self.cluster.suffer(self.cx).await?;
        self.cluster.throttle_clients(true);
        self.cluster.violation()?;
        self.cluster.heal();
        match plan.before.last().filter(|_| plan.overlaps) {
            Some(episode) => self.recover_from(episode).await?,
            None => self.settle().await?,
        }
        for episode in &plan.after {
            self.play(*episode).await?;
            self.recover_from(episode).await?;
        }
        Ok(())
    }

    async fn play(&mut self, episode: Episode) -> Result<(), String> {
        self.note(format!("episode {episode:?}"));
        match episode {
            Episode::Latency { round_trip_ms, ms } => Box::pin(self.latency(round_trip_ms, ms)).await,
            Episode::ControllerOutage { how, ms } => Box::pin(self.controller_outage(how, ms)).await,
            Episode::RestoredMetadata { corrupts_last_batch, catch_up } => {
                Box::pin(self.restored_metadata(corrupts_last_batch, catch_up)).await
            }
            Episode::EmptiedMetadata { with_stale_voter, catch_up } => {
                Box::pin(self.emptied_metadata(with_stale_voter, catch_up)).await
            }
            Episode::VoterChange { interrupts_removal, target, how } => {
                Box::pin(self.voter_change(interrupts_removal, target, how)).await
            }
            Episode::FailedSync { path, all_lose_power } => {
                Box::pin(self.failed_sync(path, all_lose_power)).await
            }
            Episode::InternalCorruption { topic, down } => {
                Box::pin(self.internal_corruption(topic, down)).await
            }
            Episode::AddressSwap { moves_all, how, lag_ms } => {
                Box::pin(self.address_swap(moves_all, how, lag_ms)).await
            }
            Episode::DescriptorShortage { affects_all, is_intermittent, ms } => {
                Box::pin(self.descriptor_shortage(affects_all, is_intermittent, ms)).await
            }
            Episode::CredentialRotation { with_absent_node, is_rolling, how } => {
                Box::pin(self.credential_rotation(with_absent_node, is_rolling, how)).await
            }
        }
    }

    async fn recover_from(&mut self, episode: &Episode) -> Result<(), String> {
        self.settle().await?;
        if episode.changes_quorum() {
            // DescribeQuorum can list voters that the quorum does not really have, so only an election proves the recovery.
            self.replace_active_controller().await?;
            self.settle().await?;
        }
        Ok(())
    }

    /// Starts all nodes, and waits until every controller votes, every node has the metadata, every ISR is full and every probe works.
    pub(super) async fn settle(&mut self) -> Result<(), String> {
        Box::pin(self.cluster.start_all()).await?;
        let monitor = &self.cluster.monitor;
        let began = monitor.now();
        self.until(RECOVERY, || self.has_all_voters(began)).await?;
        self.until_applied(|_| true).await?;
        let mut calm_since = Instant::now();
        let is_calm = || {
            self.has_full_isrs(&monitor.newest()).inspect_err(|_| calm_since = Instant::now())?;
            if calm_since.elapsed() < CALM { Err("the ISRs do not stay full".to_owned()) } else { Ok(()) }
        };
        self.until(RECOVERY, is_calm).await?;
        let since = monitor.now();
        let is_probed = || match monitor.stalled_probe(since) {
            Some((topic, index)) => Err(format!("{topic}-{index} does not serve")),
            None => Ok(()),
        };
        self.until(RECOVERY, is_probed).await?;
        self.note("the cluster is healthy");
        Ok(())
    }

    fn has_all_voters(&self, since: i64) -> Result<(), String> {
        let report = self.cluster.monitor.active_controller().filter(|report| report.asked >= since);
        let report = report.ok_or("no controller is active")?;
        for id in self.cluster.controllers() {
            let directory = self.member(id).machine.directory_id(metadata_dir(self.plan)).ok().flatten();
            if directory.is_none() || report.voters.get(&id) != directory.as_ref() {
                return Err(format!("controller {id} has no vote with its current directory"));
            }
        }
        Ok(())
    }

    fn has_full_isrs(&self, image: &MetadataImage) -> Result<(), String> {
        if let Some(broker) = image.brokers().iter().find(|broker| !broker.is_active()) {
            return Err(format!("broker {} is fenced", broker.id));
        }
        for topic in image.topics().iter().filter(|topic| !self.is_reassigned(&topic.name)) {
            if let Some((index, of)) =
                topic.iter().find(|(_, of)| of.leader < 0 || of.isr.len() < of.replicas.len())
            {
                return Err(format!("{}-{index} has leader {} and ISR {:?}", topic.name, of.leader, of.isr));
            }
        }
        Ok(())
    }

    /// Returns true if a client keeps reassigning the partitions of a topic.
    pub(super) fn is_reassigned(&self, topic: &str) -> bool {
        self.cx.options.moves && self.is_workload_topic(topic)
    }

    /// Returns true if a topic is one of those that all producers write to.
    pub(super) fn is_workload_topic(&self, topic: &str) -> bool {
        (0..self.cx.options.topics).any(|number| topic_name(number) == topic)
    }

    /// Waits until the selected running nodes have applied everything that any node has applied now.
    pub(super) async fn until_applied(&self, is_selected: impl Fn(NodeId) -> bool) -> Result<(), String> {
        let offsets = || {
            let members = self.cluster.members.iter();
            members.filter_map(|member| Some((member.id, member.machine.node()?.image().offset())))
        };
        let newest =
            offsets().map(|(_, offset)| offset).fold(self.cluster.monitor.newest().offset(), i64::max);
        let have_applied = || match offsets().find(|(id, offset)| is_selected(*id) && *offset < newest) {
            Some((id, offset)) => Err(format!("node {id} stays at metadata offset {offset} of {newest}")),
            None => Ok(()),
        };
        self.until(RECOVERY, have_applied).await
    }

    /// Waits for a controller to report that it is active, and returns the report.
    pub(super) async fn active_controller(&self) -> Result<QuorumReport, String> {
        let monitor = &self.cluster.monitor;
        let since = monitor.now();
        let report = || monitor.active_controller().filter(|report| report.asked >= since);
        self.until(RECOVERY, || report().ok_or_else(|| "no controller is active".to_owned())).await
    }

    /// Polls `condition` until it succeeds. Fails with its last error after `limit`, and at once if a node or a checker fails.
    pub(super) async fn until<T>(
        &self,
        limit: Duration,
        mut condition: impl FnMut() -> Result<T, String>,
    ) -> Result<T, String> {
        let deadline = Instant::now() + limit;
        let poll = async {
            loop {
                self.cluster.violation()?;
                match condition() {
                    Ok(value) => return Ok(value),
                    Err(why) if Instant::now() >= deadline => return Err(format!("after {limit:?}, {why}")),
                    Err(_) => sleep(LOOK).await,
                }
            }
        };
        let watched =
            self.cluster.members.iter().map(|member| Box::pin(member.watch()) as Work<'_>).collect();
        tokio::select! {
            biased;
            Err(why) = all(watched) => Err(why),
            outcome = poll => outcome,
        }
    }

    /// Lets `ms` milliseconds pass. Fails at once if a node or a checker fails.
    pub(super) async fn wait(&self, ms: u64) -> Result<(), String> {
        let duration = Duration::from_millis(ms);
        let end = Instant::now() + duration;
        self.until(duration, || if Instant::now() < end { Err(String::new()) } else { Ok(()) }).await
    }

    /// Takes nodes out of service for `ms` milliseconds. Nodes that were shut down are not restarted.
    pub(super) async fn disrupt(&mut self, nodes: &[NodeId], how: Disruption, ms: u64) -> Result<(), String> {
        let _impaired = self.cluster.monitor.impair(nodes);
        self.begin_disruption(nodes, how).await?;
        self.wait(ms).await?;
        self.end_disruption(nodes, how);
        Ok(())
    }

    pub(super) async fn begin_disruption(&mut self, nodes: &[NodeId], how: Disruption) -> Result<(), String> {
        let world = self.cluster.world();
        for &id in nodes {
            let member = self.member_mut(id);
            member.note(format!("{how:?}"));
            match how {
                Disruption::Kill => member.kill().await,
                Disruption::Stop => member.stop().await?,
                Disruption::PowerLoss => member.lose_power().await,
                Disruption::Pause => member.machine.pause(),
                Disruption::CutOff => world.set_isolated(id, true),
            }
        }
        Ok(())
    }

    pub(super) fn end_disruption(&self, nodes: &[NodeId], how: Disruption) {
        for &id in nodes {
            match how {
                Disruption::Kill | Disruption::Stop | Disruption::PowerLoss => {}
                Disruption::Pause => self.member(id).machine.resume(),
                Disruption::CutOff => self.cluster.world().set_isolated(id, false),
            }
        }
        self.note(format!("{how:?} of {nodes:?} is over"));
    }

    /// Tries to commit metadata by creating a topic through a broker other than `avoided`. The checkers see it if it succeeds.
    pub(super) async fn create_marker_topic(&mut self, avoided: NodeId) {
        let topic = CreatableTopic::default()
            .with_name(kafka_topic(MARKERS_FROM + self.markers))
            .with_num_partitions(1)
            .with_replication_factor(2);
        self.markers += 1;
        let timeout_ms = CREATE_TOPICS_TIMEOUT.as_millis() as i32;
        let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(timeout_ms);
        // Nodes 1 to 3 are brokers in every topology.
        let broker = host_name(if avoided == 1 { 2 } else { 1 });
        let create = async {
            Client::connect_to(&self.cluster.admin, &broker, PORT)
                .await?
                .call(CREATE_TOPICS_VERSION, &request)
                .await
        };
        if !matches!(timeout(CREATE_TOPICS_TIMEOUT, create).await, Ok(Ok(_))) {
            self.note("the marker topic may not have been created");
        }
    }

    /// Returns the ids of all nodes.
    pub(super) fn nodes(&self) -> Vec<NodeId> {
        (1..=self.cluster.options.nodes).collect()
    }

    /// Draws a controller that is not one of `excluded`.
    pub(super) fn pick_controller(&mut self, excluded: &[NodeId]) -> NodeId {
        let mut controllers = self.cluster.controllers();
        controllers.retain(|id| !excluded.contains(id));
        pick(&controllers, &mut self.rng)
    }

    /// Returns the directory of the metadata log on every node.
    pub(super) fn metadata_log_dir(&self) -> PathBuf {
        Path::new(metadata_dir(self.plan)).join(crate::quorum::METADATA_LOG_DIR)
    }

    pub(super) fn member(&self, id: NodeId) -> &Member {
        &self.cluster.members[id as usize - 1]
    }

    pub(super) fn member_mut(&mut self, id: NodeId) -> &mut Member {
        &mut self.cluster.members[id as usize - 1]
    }

    pub(super) fn note(&self, text: impl Into<String>) {
        self.cluster.model.note(text);
    }
}

impl World {
    /// Cuts or restores all links between a node and the other nodes.
    pub(super) fn set_isolated(&self, node: NodeId, is_isolated: bool) {
        let own = &self.hosts[node as usize - 1];
        for (_, other) in (1..).zip(&self.hosts).filter(|(id, _)| *id != node) {
            for (from, to) in [(own, other), (other, own)] {
                if is_isolated { from.cut(to) } else { from.mend(to) }
            }
        }
    }
}
