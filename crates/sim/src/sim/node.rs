//! One simulated machine with a node of the real kind on it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use uuid::Uuid;

use super::clock::SimClock;
use super::cluster_options::ClusterOptions;
use super::disk::SimDisk;
use super::net::SimNet;
use super::old_release::features_of;
use super::options::Options;
use super::sabotage::{BrokenDisk, Sabotage};
use super::workload::{CREW_SESSION_MS, DELIVERIES_MAX, SHARE_LOCK_MS, rack_name};
use crate::cli::format::{FormatOptions, Voters, format};
use crate::cli::start::{StartArgs, prepare};
use crate::cli::{CliError, Environment};
use crate::config::directories::{DirectoryError, META_PROPERTIES, MetaProperties};
use crate::env::{Clock as _, Disk, Env, Net, Seeds, Tasks};
use crate::metadata::features::METADATA_VERSION;
use crate::metadata::{FeatureRange, supported};
use crate::node::Node;
use crate::quorum::OBSERVER_TASK;
use crate::types::{NodeId, Rng};

/// Where clients reach the node.
pub const PORT: u16 = 9092;
/// Where controllers of a cluster reach each other.
pub const CONTROLLER_PORT: u16 = 9093;
/// Where the node keeps its data.
pub const DATA_DIR: &str = "/data";
/// The log directories of nodes that have several, each on a disk of its own. The first has the metadata.
pub const LOG_DIRS: [&str; 3] = [DATA_DIR, "/disk-2", "/disk-3"];
/// How much room a disk gives at once, while it can be full.
pub const BLOCK_BYTES: usize = 4096;
/// How long a start may take, in virtual time.
const START: Duration = Duration::from_secs(90);

type WrapNet = dyn Fn(Arc<dyn Net>) -> Arc<dyn Net> + Send + Sync;

/// The machine, and the node while it runs.
pub struct Machine {
    /// Its disk.
    pub disk: SimDisk,
    /// Its network.
    pub net: SimNet,
    /// Its wall clock.
    pub clock: Arc<SimClock>,
    /// Changes the network as the node sees it, from its next start on.
    pub(super) wrap_net: Option<Box<WrapNet>>,
    arguments: StartArgs,
    features: Vec<FeatureRange>,
    /// The `metadata.version` that the disk has yet to be formatted for, where it is not the newest.
    begins_with: Option<i16>,
    /// The disk has yet to be formatted as that of the only voter of a new dynamic quorum.
    begins_standalone: bool,
    disk_delay_ms_max: u64,
    sabotage: Option<Sabotage>,
    /// Others are there that hear nothing any more of a machine without power.
    has_peers: bool,
    rng: Rng,
    running: Option<(Tasks, Node)>,
}

impl Machine {
    /// A machine with an empty disk, alone on its network. Only within a runtime.
    pub fn new(options: &Options) -> Machine {
        let mut rng = Rng::new(options.seed);
        let net = SimNet::new(rng.split(), options.net_delay_ms_max);
        let arguments = StartArgs {
            overrides: overrides(options),
            port: Some(PORT),
            data_dir: Some(PathBuf::from(DATA_DIR)),
            ..StartArgs::default()
        };
        Machine::with(options, arguments, net, rng, false)
    }

    /// A machine with an empty disk in a cluster: node `id`, which its peers know by [`host_name`]. Only within a
    /// runtime.
    pub fn in_cluster(
        options: &ClusterOptions,
        id: NodeId,
        cluster_id: &str,
        net: &SimNet,
        rng: Rng,
    ) -> Machine {
        Machine::with_host_names(options, id, cluster_id, net, rng, &host_name)
    }

    /// [`Machine::in_cluster`] with other host names, for a network that has several clusters.
    pub(super) fn with_host_names(
        options: &ClusterOptions,
        id: NodeId,
        cluster_id: &str,
        net: &SimNet,
        rng: Rng,
        host_name: &dyn Fn(NodeId) -> String,
    ) -> Machine {
        let mut overrides = overrides(&options.base);
        overrides.extend(cluster_overrides(options, id, host_name));
        let arguments = StartArgs {
            overrides,
            port: Some(PORT),
            cluster_id: Some(cluster_id.to_owned()),
            ..StartArgs::default()
        };
        Machine::with(&options.base, arguments, net.host(&host_name(id)), rng, true)
    }

    fn with(options: &Options, arguments: StartArgs, net: SimNet, rng: Rng, has_peers: bool) -> Machine {
        let upgrade = options.upgrade.as_ref();
        let older = upgrade.filter(|upgrade| upgrade.old_nodes);
        Machine {
            disk: SimDisk::new(),
            net,
            clock: Arc::new(SimClock::new()),
            wrap_net: None,
            arguments,
            features: older.map_or_else(supported::features, |upgrade| features_of(upgrade.from)),
            begins_with: upgrade.map(|upgrade| upgrade.from),
            begins_standalone: false,
            disk_delay_ms_max: options.disk_delay_ms_max,
            sabotage: options.sabotage,
            has_peers,
            rng,
            running: None,
        }
    }

    /// Gives the node properties, each `key=value`, from its next start on.
    pub fn set(&mut self, properties: &[&str]) {
        self.arguments.overrides.extend(properties.iter().map(|&property| property.to_owned()));
    }

    /// Has the first start format the disk as `format --standalone` does.
    pub(super) fn format_standalone(&mut self) {
        self.begins_standalone = true;
    }

    /// What the node can do.
    pub fn features(&self) -> &[FeatureRange] {
        &self.features
    }

    /// Has the node be one that can do `features`, and no more, from its next start on.
    pub fn set_features(&mut self, features: Vec<FeatureRange>) {
        self.features = features;
    }

    /// Starts the node, which was not running; it serves when this returns well.
    pub async fn start(&mut self) -> Result<(), String> {
        self.start_within(START).await
    }

    /// Starts the node, which was not running; it serves when this returns well, and is not there if it takes longer
    /// than `patience` of virtual time.
    pub async fn start_within(&mut self, patience: Duration) -> Result<(), String> {
        assert!(self.running.is_none(), "a machine has one node");
        self.net.appear();
        self.disk.set_now(self.clock.now());
        let disk: Arc<dyn Disk> = match self.sabotage {
            Some(sabotage) => {
                Arc::new(BrokenDisk { disk: self.disk.clone(), sabotage, breaks: BrokenDisk::is_segment })
            }
            None => Arc::new(self.disk.clone()),
        };
        // A node must log in by itself.
        let net: Arc<dyn Net> = Arc::new(self.net.with_login(None));
        let env = Env {
            clock: self.clock.clone(),
            disk,
            net: self.wrap_net.iter().fold(net, |net, wrap| wrap(net)),
            seeds: Seeds::from_seed(self.rng.next_u64()),
            tasks: Tasks::simulated_late(self.rng.split(), self.disk_delay_ms_max),
        };
        let (begins_with, features) = (self.begins_with.take(), self.features.clone());
        let begins_standalone = std::mem::take(&mut self.begins_standalone);
        // On the heap: what a start needs would stand in the callers of this once more, and theirs, and threads of tests have small stacks.
        let started = Box::pin(async {
            if let Some(level) = begins_with {
                format_for(&env, &self.arguments, level).map_err(|e| e.to_string())?;
            }
            if begins_standalone {
                let standalone = |options| FormatOptions { voters: Voters::Standalone, ..options };
                format_with(&env, &self.arguments, standalone).map_err(|e| e.to_string())?;
            }
            let setup = prepare(&env, &self.arguments, &Environment::new()).map_err(|e| e.to_string())?;
            Node::start_with(&env, &setup, features).await.map_err(|e| e.to_string())
        });
        let disk = self.disk.clone();
        let outcome = tokio::select! {
            biased;
            outcome = timeout(patience, started) => match outcome {
                Ok(outcome) => outcome,
                Err(_) => Err("it takes too long".to_owned()),
            },
            () = power_is_lost(&disk) => Err("the power is gone".to_owned()),
        };
        match outcome {
            Ok(node) => {
                self.running = Some((env.tasks, node));
                Ok(())
            }
            Err(why) => {
                self.net.reset();
                env.tasks.kill();
                env.tasks.ended().await;
                self.disk.release();
                Err(why)
            }
        }
    }

    /// The node, while it runs.
    pub fn node(&self) -> Option<&Node> {
        self.running.as_ref().map(|(_, node)| node)
    }

    /// The machine loses its power.
    pub async fn lose_power(&mut self) {
        let mut rng = self.rng.split();
        if self.has_peers {
            self.net.vanish();
        } else {
            self.net.reset();
        }
        self.disk.crash(&mut rng);
        self.end().await;
    }

    /// The node is killed and the machine lives: what was written stays.
    pub async fn kill(&mut self) {
        self.net.reset();
        self.disk.kill();
        self.end().await;
    }

    async fn end(&mut self) {
        if let Some((tasks, node)) = self.running.take() {
            tasks.kill();
            tasks.ended().await;
            drop(node);
        }
    }

    /// Stops the node in order.
    pub async fn stop(&mut self) -> Result<(), String> {
        let Some((tasks, node)) = self.running.take() else { return Ok(()) };
        let outcome = timeout(START, node.stop()).await;
        self.net.reset();
        tasks.kill();
        tasks.ended().await;
        self.disk.kill();
        match outcome {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(e.to_string()),
            Err(_) => Err("it takes too long".to_owned()),
        }
    }

    /// Waits until the node says that it cannot go on, and why. For ever if it is not running.
    pub async fn failed(&self) -> String {
        match &self.running {
            Some((_, node)) => node.failed().await,
            None => std::future::pending().await,
        }
    }

    /// True while the node runs.
    pub fn is_running(&self) -> bool {
        self.running.is_some()
    }

    /// The node does nothing from now on, and does not know; its machine goes on.
    pub fn pause(&self) {
        if let Some((tasks, _)) = &self.running {
            tasks.pause();
        }
    }

    /// The node learns nothing new of its cluster from now on, and does everything else. Only of use where it is no controller.
    pub fn hold_metadata(&self) {
        if let Some((tasks, _)) = &self.running {
            tasks.pause_task(OBSERVER_TASK);
        }
    }

    /// The node goes on after [`Machine::pause`] and [`Machine::hold_metadata`].
    pub fn resume(&self) {
        if let Some((tasks, _)) = &self.running {
            tasks.resume();
        }
    }

    /// Puts an empty disk in the place of the one that a log directory was on. Only while the node does not run.
    pub fn replace_disk(&self, log_dir: &str) -> io::Result<()> {
        self.disk.remove_dir_all(Path::new(log_dir))?;
        self.disk.sync_dir(Path::new("/"))
    }

    /// By which id the metadata know a log directory; `None` if it was never formatted.
    pub fn directory_id(&self, log_dir: &str) -> Result<Option<Uuid>, DirectoryError> {
        let properties = MetaProperties::read(&self.disk, Path::new(log_dir))?;
        Ok(properties.and_then(|properties| properties.directory_id))
    }

    /// True if all of these log directories belong to the node.
    pub fn is_formatted(&self, log_dirs: &[&str]) -> bool {
        log_dirs.iter().all(|dir| self.disk.exists(&Path::new(dir).join(META_PROPERTIES)))
    }

    /// Lets disk calls take up to so many milliseconds, or as many as they always do.
    pub fn slow_disk(&self, delay_ms_max: Option<u64>) {
        if let Some((tasks, _)) = &self.running {
            tasks.set_blocking_delay(delay_ms_max.unwrap_or(self.disk_delay_ms_max));
        }
    }

    /// Fills the disk but for so many bytes. From then on there is room only for as much as goes.
    pub fn fill_disk(&self, after: u64) {
        self.disk.set_capacity(Some(self.disk.used() + after));
    }

    /// Nothing is wrong with the machine any more.
    pub fn heal(&self) {
        self.disk.heal();
        self.disk.set_capacity(None);
        self.resume();
        self.slow_disk(None);
    }
}

/// Formats the disk of a node that has never started, for a cluster that begins with the feature levels of an older release.
#[doc(hidden)]
pub fn format_for(env: &Env, arguments: &StartArgs, metadata_version: i16) -> Result<(), CliError> {
    let features = vec![(METADATA_VERSION.to_owned(), metadata_version)];
    format_with(env, arguments, |options| FormatOptions { features, ..options })
}

/// Formats the disk of a node that has never started, with the default options as `adapt` changes them.
fn format_with(
    env: &Env,
    arguments: &StartArgs,
    adapt: impl FnOnce(FormatOptions) -> FormatOptions,
) -> Result<(), CliError> {
    // What a node needs is known only from `prepare`, which formats an empty disk for the newest levels.
    let elsewhere = Env { disk: Arc::new(SimDisk::new()), ..env.clone() };
    let setup = prepare(&elsewhere, arguments, &Environment::new())?;
    format(env, &setup.config, &adapt(FormatOptions::new(&setup.cluster_id)), &mut |_| {})
}

/// True if a node has said that it could not do something for want of room on its disk.
pub fn is_for_want_of_room(why: &str) -> bool {
    let of_system = io::Error::from(io::ErrorKind::StorageFull).to_string();
    why.contains(&of_system) || why.contains("No space left on device")
}

/// The name by which a node of a cluster is known.
pub fn host_name(id: NodeId) -> String {
    format!("node-{id}")
}

fn overrides(options: &Options) -> Vec<String> {
    let broken = options.sabotage;
    let fsync = options.fsync && broken != Some(Sabotage::AnswersBeforeSync);
    let durability = if fsync { "fsync" } else { "replicated" };
    let mut overrides = vec![
        format!("acks.all.durability={durability}"),
        format!("num.partitions={}", options.partitions),
        format!("log.roll.ms={}", options.roll_ms),
        format!("log.index.interval.bytes={}", options.index_interval_bytes),
        "log.retention.check.interval.ms=300".to_owned(),
        "log.segment.delete.delay.ms=100".to_owned(),
        "log.flush.offset.checkpoint.interval.ms=700".to_owned(),
        "offsets.topic.num.partitions=2".to_owned(),
        "group.min.session.timeout.ms=100".to_owned(),
        "group.initial.rebalance.delay.ms=50".to_owned(),
        "group.consumer.min.session.timeout.ms=500".to_owned(),
        format!("group.consumer.session.timeout.ms={CREW_SESSION_MS}"),
        "group.consumer.min.heartbeat.interval.ms=50".to_owned(),
        "group.consumer.heartbeat.interval.ms=200".to_owned(),
        "group.consumer.assignment.interval.ms=0".to_owned(),
        "group.streams.min.session.timeout.ms=500".to_owned(),
        format!("group.streams.session.timeout.ms={CREW_SESSION_MS}"),
        "group.streams.min.heartbeat.interval.ms=50".to_owned(),
        "group.streams.heartbeat.interval.ms=200".to_owned(),
        "group.streams.assignment.interval.ms=0".to_owned(),
        "group.streams.initial.rebalance.delay.ms=50".to_owned(),
        "group.streams.num.standby.replicas=1".to_owned(),
        "group.share.min.session.timeout.ms=500".to_owned(),
        "group.share.session.timeout.ms=2500".to_owned(),
        "group.share.min.heartbeat.interval.ms=50".to_owned(),
        "group.share.heartbeat.interval.ms=200".to_owned(),
        "group.share.assignment.interval.ms=0".to_owned(),
        "group.share.min.record.lock.duration.ms=1000".to_owned(),
        format!("group.share.record.lock.duration.ms={SHARE_LOCK_MS}"),
        format!("group.share.delivery.count.limit={DELIVERIES_MAX}"),
        "share.coordinator.state.topic.num.partitions=2".to_owned(),
        "transaction.state.log.num.partitions=2".to_owned(),
        "transaction.abort.timed.out.transaction.cleanup.interval.ms=300".to_owned(),
    ];
    // The journal is off, always filling up, skipped by half of the appends, or ample.
    let (journal_bytes, append_bytes) =
        [(0, 0), (12_000, 4000), (1 << 20, 200), (60_000, 4000), (1 << 20, 1 << 17)]
            [(options.seed % 5) as usize];
    overrides.push(format!("log.journal.bytes={journal_bytes}"));
    overrides.push(format!("log.journal.max.append.bytes={append_bytes}"));
    overrides.push(format!("log.tail.bytes={}", [16 << 10, 64 << 10, 4 << 20][(options.seed % 3) as usize]));
    if options.compacts {
        overrides.push("log.cleaner.backoff.ms=300".to_owned());
        overrides.push("log.cleaner.min.cleanable.ratio=0.1".to_owned());
    }
    if options.transformers > 0 {
        // The end of a transaction is answered before its markers are written, more often than not.
        overrides.push("add.partitions.to.txn.retry.backoff.max.ms=5".to_owned());
    }
    overrides.push(format!("log.retention.ms={}", options.retention_ms.map_or(-1, |ms| ms as i64)));
    if options.retention_ms.is_some() {
        // By itself retention waits for half a minute, and few lives are as long.
        overrides.push("log.initial.task.delay.ms=0".to_owned());
    }
    if broken == Some(Sabotage::ForgetsProducers) {
        overrides.push("producer.id.expiration.ms=1".to_owned());
        overrides.push("producer.id.expiration.check.interval.ms=20".to_owned());
    }
    overrides
}

fn cluster_overrides(
    options: &ClusterOptions,
    id: NodeId,
    host_name: &dyn Fn(NodeId) -> String,
) -> Vec<String> {
    let host = host_name(id);
    let voters = (1..=options.nodes).filter(|id| options.is_controller(*id));
    let voters: Vec<String> = voters.map(|id| format!("{id}@{}:{CONTROLLER_PORT}", host_name(id))).collect();
    let for_clients = format!("PLAINTEXT://{host}:{PORT}");
    let for_nodes = format!("CONTROLLER://{host}:{CONTROLLER_PORT}");
    let (roles, listeners, advertised) = match (options.is_broker(id), options.is_controller(id)) {
        (true, true) => ("broker,controller", format!("{for_clients},{for_nodes}"), for_clients),
        (true, false) => ("broker", for_clients.clone(), for_clients),
        (false, _) => ("controller", for_nodes.clone(), for_nodes),
    };
    let mut overrides = vec![
        format!("process.roles={roles}"),
        format!("node.id={id}"),
        format!("listeners={listeners}"),
        format!("advertised.listeners={advertised}"),
        format!("controller.quorum.voters={}", voters.join(",")),
        format!("log.dirs={}", LOG_DIRS[..options.log_dirs].join(",")),
        format!("broker.lease.ms={}", options.lease_ms),
        format!("replica.lag.time.max.ms={}", options.lag_ms_max),
        "default.replication.factor=3".to_owned(),
        format!("min.insync.replicas={}", options.in_sync_min),
        "offsets.topic.replication.factor=3".to_owned(),
        "transaction.state.log.replication.factor=3".to_owned(),
        "transaction.state.log.min.isr=2".to_owned(),
        "share.coordinator.state.topic.replication.factor=3".to_owned(),
        "share.coordinator.state.topic.min.isr=2".to_owned(),
        // Clients' clocks and those of nodes differ.
        "log.message.timestamp.after.max.ms=9223372036854775807".to_owned(),
    ];
    if options.base.rots {
        // Only what the disk says to lie below it can be chosen to rot.
        overrides.push("replica.high.watermark.checkpoint.interval.ms=1000".to_owned());
    }
    if options.base.balances {
        overrides.push("leader.imbalance.check.interval.seconds=2".to_owned());
    }
    if options.base.upgrade.is_some() {
        // Nodes shall start from what was written at each level.
        overrides.push("metadata.log.max.record.bytes.between.snapshots=2000".to_owned());
    }
    if options.base.reads_nearby {
        let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
        overrides.push(format!("replica.selector.class={selector}"));
        overrides.push(format!("broker.rack={}", rack_name(id.unsigned_abs())));
    }
    overrides
}

/// Waits until a power loss that was planned for some disk call has come.
pub async fn power_is_lost(disk: &SimDisk) {
    while !disk.is_without_power() {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;
    use crate::sim::model::Model;
    use crate::sim::runner::{Clients, runtime};

    /// A process that runs one seed after another would grow with each.
    #[test]
    fn nothing_is_left_of_a_node_that_has_ended() {
        let options = Options { fsync: true, disk_delay_ms_max: 20, ..Options::from_seed(1) };
        runtime(1).block_on(async {
            let mut machine = Machine::new(&options);
            let model = Model::new(&options, Arc::new(SimClock::new()), false);
            for in_order in [true, false, false] {
                machine.start().await.expect("it starts");
                let places = vec![("localhost".to_owned(), PORT)];
                let clients = Clients::start(&machine.net, places, &model, &options);
                sleep(Duration::from_millis(700)).await;
                match in_order {
                    true => machine.stop().await.expect("it stops in order"),
                    false => machine.kill().await,
                }
                clients.kill().await;
                // What libraries run by themselves ends a little later.
                let freed = async {
                    while machine.disk.users() > 1 {
                        sleep(Duration::from_millis(1)).await;
                    }
                };
                let freed = timeout(Duration::from_secs(10), freed).await;
                assert!(freed.is_ok(), "{} still have its disk", machine.disk.users() - 1);
            }
        });
    }
}
