//! One of the clusters in a run that has several, and the faults of its nodes and links.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::{Mutex, MutexGuard, Notify, watch};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::clock::SimClock;
use super::cluster_options::ClusterOptions;
use super::leaders;
use super::model::{Model, Slot, topic_name};
use super::net::SimNet;
use super::node::{Machine, PORT};
use super::workload::{Context, Phase};
use crate::admin::{AdminClient, AdminError, ClientSettings};
use crate::env::{Env, Net};
use crate::metadata::MetadataImage;
use crate::schema::mirror::{SourceAccess, SourceConfig};
use crate::types::{Ms, NodeId, Offset, Rng, uuid_to_base64};

/// No node's clock is further ahead of the run's.
pub(super) const SKEW_MS_MAX: u64 = 1000;
const MOVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The sender and the receiver.
pub(super) type Link<'a> = (&'a Host, &'a Host);

/// Both directions between two sets of hosts.
pub(super) fn links<'a>(some: &'a [Host], others: &'a [Host]) -> Vec<Link<'a>> {
    let pairs = some.iter().flat_map(|one| others.iter().flat_map(move |other| [(one, other), (other, one)]));
    pairs.filter(|(from, to)| from.name != to.name).collect()
}

pub(super) fn slow_down(links: &[Link<'_>], delay_ms_max: Option<u64>) {
    links.iter().for_each(|(from, to)| from.net.slow_down(&to.net, delay_ms_max));
}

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

    /// Asks for other leaders of this node's partitions. Returns false if the node is not there to name them.
    pub(super) async fn hand_over(&self, net: &dyn Net) -> bool {
        let Some(image) = self.image() else { return false };
        let moved = async {
            let mut client = Client::connect_to(net, &self.name, PORT).await?;
            leaders::ask(&mut client, &leaders::replaced(&image, self.id)).await
        };
        // Another fault may prevent the move.
        let _ = timeout(MOVE_TIMEOUT, moved).await;
        true
    }

    /// Pauses, slows or stops the node for up to `ms_max`. Returns the machine if the caller has to start it again.
    pub(super) async fn interrupt(
        &self,
        ms_max: u64,
        below: &dyn Fn(u64) -> u64,
        note: &dyn Fn(&str),
    ) -> Result<Option<MutexGuard<'_, Machine>>, String> {
        let Some(mut machine) = self.machine.try_lock().ok().filter(|it| it.is_running()) else {
            return Ok(None);
        };
        match below(7) {
            0 => {
                note("is paused");
                machine.pause();
            }
            1 => {
                note("has a slow disk");
                machine.slow_disk(Some(200));
            }
            2 => {
                note("shuts down");
                Box::pin(machine.stop())
                    .await
                    .map_err(|why| format!("{} does not stop: {why}", self.name))?;
            }
            3 | 4 => {
                note("is killed");
                machine.kill().await;
            }
            _ => {
                note("loses power");
                machine.lose_power().await;
            }
        }
        sleep(Duration::from_millis(below(ms_max))).await;
        machine.heal();
        Ok((!machine.is_running()).then_some(machine))
    }
}

pub(super) struct Site {
    pub(super) name: &'static str,
    pub(super) hosts: Vec<Host>,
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
        let hosts = Vec::from_iter((1..=options.nodes).map(|id| {
            let machine = Machine::with_host_names(options, id, &cluster_id, net, rng.split(), &host_name);
            machine.clock.jump(rng.below(SKEW_MS_MAX) as Ms);
            Host { id, name: host_name(id), net: machine.net.clone(), machine: Mutex::new(machine) }
        }));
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
        let servers = Vec::from_iter(self.hosts.iter().map(|host| format!("{}:{PORT}", host.name)));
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
