//! One of the two clusters, and the checks of each metadata change on its nodes.

use std::sync::Arc;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::{Mutex, MutexGuard, Notify, watch};

use super::World;
use crate::admin::{AdminClient, AdminError, ClientSettings};
use crate::env::Env;
use crate::metadata::MetadataImage;
use crate::schema::mirror::{SourceAccess, SourceConfig, TopicState};
use crate::sim::clock::SimClock;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::model::{Model, Slot, topic_name};
use crate::sim::net::SimNet;
use crate::sim::node::{Machine, PORT};
use crate::sim::workload::{Context, Phase};
use crate::types::{Ms, NodeId, Offset, Rng, uuid_to_base64};

const SKEW_MS_MAX: u64 = 1000;

pub(super) struct Host {
    pub(super) id: NodeId,
    pub(super) name: String,
    pub(super) net: SimNet,
    /// A fault holds the lock until the node serves again.
    pub(super) machine: Mutex<Machine>,
}

impl Host {
    /// `None` during a fault of this node.
    pub(super) fn image(&self) -> Option<Arc<MetadataImage>> {
        Some(self.machine.try_lock().ok()?.node()?.image())
    }

    pub(super) fn check_alive(&self) -> Result<(), String> {
        let Ok(machine) = self.machine.try_lock() else { return Ok(()) };
        machine.failed().now_or_never().map_or(Ok(()), |why| Err(format!("{} exits: {why}", self.name)))
    }
}

pub(super) struct Site {
    pub(super) name: &'static str,
    pub(super) hosts: [Host; 3],
    /// Its model is not consulted, because those checkers assume that only clients write records and offsets.
    pub(super) cx: Context,
    /// Notified when a topic enters a state of a switch or a failback.
    pub(super) switching: Arc<Notify>,
}

impl Site {
    /// Both sites use the same node ids, so that a request to the wrong cluster finds a broker.
    pub(super) fn new(name: &'static str, options: &ClusterOptions, net: &SimNet, rng: &mut Rng) -> Site {
        let cluster_id = uuid_to_base64(rng.kafka_uuid());
        let host_name = |id: NodeId| format!("{name}-{id}");
        let hosts = [1, 2, 3].map(|id| {
            let machine = Machine::with_host_names(options, id, &cluster_id, net, rng.split(), &host_name);
            machine.clock.jump(rng.below(SKEW_MS_MAX) as Ms);
            Host { id, name: host_name(id), net: machine.net.clone(), machine: Mutex::new(machine) }
        });
        let cx = Context {
            net: net.clone(),
            places: Arc::new(hosts.iter().map(|host| (host.name.clone(), PORT)).collect()),
            turn: Arc::default(),
            epochs: Arc::default(),
            model: Model::new(&options.base, Arc::new(SimClock::new()), true),
            options: Arc::new(options.base.clone()),
            phase: watch::channel(Phase::Work).1,
        };
        Site { name, hosts, cx, switching: Arc::default() }
    }

    pub(super) fn access(&self) -> SourceAccess {
        let servers = self.hosts.each_ref().map(|host| format!("{}:{PORT}", host.name));
        SourceAccess { bootstrap_servers: servers.join(","), config: SourceConfig::default() }
    }

    pub(super) async fn admin(&self, env: &Env) -> Result<AdminClient, AdminError> {
        let props = [("bootstrap.servers".to_owned(), self.access().bootstrap_servers)].into();
        Box::pin(AdminClient::connect(env, &ClientSettings { props, ..ClientSettings::default() })).await
    }

    /// The log end offset of a partition's leader. `None` during a fault of that node.
    pub(super) fn log_end(&self, slot: Slot) -> Option<Offset> {
        self.hosts.iter().find_map(|host| {
            let partition = host
                .machine
                .try_lock()
                .ok()?
                .node()?
                .broker
                .replicas
                .partition(&topic_name(slot.0), slot.1)
                .ok()?;
            Some(partition.mirror_position().ok().filter(|_| partition.has_lease())?.log_end)
        })
    }

    /// Waits for the current node faults to end, and keeps new ones away.
    pub(super) async fn machines(&self) -> Vec<MutexGuard<'_, Machine>> {
        join_all(self.hosts.iter().map(|host| host.machine.lock())).await
    }
}

impl World {
    pub(super) async fn start_site(&self, site: &Site) -> Result<(), String> {
        let mut machines = site.machines().await;
        let starts =
            site.hosts.iter().zip(&mut machines).map(|(host, machine)| self.start(site, host, machine));
        join_all(starts).await.into_iter().collect()
    }

    pub(super) async fn start(&self, site: &Site, host: &Host, machine: &mut Machine) -> Result<(), String> {
        let name = host.name.clone();
        Box::pin(machine.start()).await.map_err(|why| format!("{name} does not start: {why}"))?;
        self.model.started();
        let Some(node) = machine.node() else { return Ok(()) };
        let (model, switching) = (self.model.clone(), Arc::clone(&site.switching));
        node.subscribe(Box::new(move |delta, image| {
            for topic in image.topics().iter() {
                for (index, partition) in topic.iter() {
                    let before = delta.before.topics().partition(&topic.name, index);
                    if before.is_some_and(|it| it.leader_epoch > partition.leader_epoch) {
                        model.violated(format!("{name}: the leader epoch of {}-{index} falls", topic.name));
                    }
                }
                let Some(entry) = image.mirrored_topic(topic.id) else { continue };
                if delta.before.mirrored_topic(topic.id).is_some_and(|it| it.state == entry.state) {
                    continue;
                }
                model.note(format!("{name}: {} is {} {:?}", topic.name, entry.state.name(), entry.offsets));
                match entry.state {
                    TopicState::Failed => {
                        model.violated(format!("{name}: {} fails: {:?}", topic.name, entry.failure));
                    }
                    TopicState::Mirroring | TopicState::Forwarding => {}
                    _ => switching.notify_waiters(),
                }
            }
        }));
        Ok(())
    }
}
