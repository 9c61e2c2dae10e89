//! The ports, directories and settings of a test cluster. They outlive restarts of its nodes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::path::Path;

use tempfile::TempDir;

use crate::cli::start::StartArgs;
use crate::env::{ReservedPort, Seeds};
use crate::types::{NodeId, uuid_to_base64};

/// Overriding one of these would disconnect the nodes, or store data where it is not deleted.
const ASSIGNED_SETTINGS: &[&str] = &[
    "advertised.listeners",
    "broker.id",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.voters",
    "listeners",
    "log.dir",
    "log.dirs",
    "metadata.log.dir",
    "node.id",
    "process.roles",
];

pub(super) struct Layout {
    cluster_id: String,
    broker_ports: BTreeMap<NodeId, ReservedPort>,
    controller_ports: BTreeMap<NodeId, ReservedPort>,
    /// The `key=value` pairs that all nodes add to the defaults of `ottla start`. The last value of a key wins.
    overrides: Vec<String>,
    data_dir: TempDir,
}

impl Layout {
    pub(super) fn new(nodes: u8, settings: &[(&str, &str)]) -> Result<Layout, String> {
        if nodes == 0 {
            return Err("a cluster needs at least one node".to_owned());
        }
        if let Some((key, _)) = settings.iter().find(|(key, _)| ASSIGNED_SETTINGS.contains(&key.trim())) {
            return Err(format!("{key} is assigned by the cluster and cannot be set"));
        }
        let (controllers, min_isr) = if nodes < 3 { (1, "1") } else { (3, "2") };
        let controller_ports = reserve_ports(controllers)?;
        let voters: Vec<String> =
            controller_ports.iter().map(|(id, port)| format!("{id}@{}", port.address())).collect();
        let (voters, replicas) = (voters.join(","), nodes.min(3).to_string());
        let defaults = [
            ("controller.quorum.voters", voters.as_str()),
            ("http.listener", ""),
            ("schema.registry.listener", ""),
            // A restarted broker waits for as long as the test keeps the controllers stopped.
            ("initial.broker.registration.timeout.ms", "2147483647"),
            ("default.replication.factor", replicas.as_str()),
            ("min.insync.replicas", min_isr),
            ("offsets.topic.replication.factor", replicas.as_str()),
            ("transaction.state.log.replication.factor", replicas.as_str()),
            ("transaction.state.log.min.isr", min_isr),
            ("share.coordinator.state.topic.replication.factor", replicas.as_str()),
            ("share.coordinator.state.topic.min.isr", min_isr),
        ];
        Ok(Layout {
            cluster_id: uuid_to_base64(Seeds::os().rng().kafka_uuid()),
            broker_ports: reserve_ports(nodes.into())?,
            controller_ports,
            overrides: defaults.iter().chain(settings).map(|(key, value)| format!("{key}={value}")).collect(),
            data_dir: TempDir::with_prefix("ottla-test-")
                .map_err(|e| format!("cannot create a temporary directory: {e}"))?,
        })
    }

    pub(super) fn node_ids(&self) -> RangeInclusive<NodeId> {
        1..=self.broker_ports.len() as NodeId
    }

    pub(super) fn controller_ids(&self) -> RangeInclusive<NodeId> {
        1..=self.controller_ports.len() as NodeId
    }

    pub(super) fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    pub(super) fn bootstrap_servers(&self) -> String {
        self.broker_ports.values().map(|port| port.address().to_string()).collect::<Vec<_>>().join(",")
    }

    /// Lets node `id` bind its ports, and returns the arguments that start it.
    pub(super) fn start_args(&mut self, id: NodeId) -> Result<StartArgs, String> {
        let nodes = self.broker_ports.len();
        let Some(broker) = self.broker_ports.get_mut(&id) else {
            return Err(format!("node {id} does not exist: the node IDs are 1 to {nodes}"));
        };
        broker.allow_listener();
        let advertised = format!("PLAINTEXT://{}", broker.address());
        let (roles, listeners) = match self.controller_ports.get_mut(&id) {
            Some(controller) => {
                controller.allow_listener();
                ("broker,controller", format!("{advertised},CONTROLLER://{}", controller.address()))
            }
            None => ("broker", advertised.clone()),
        };
        let mut overrides = self.overrides.clone();
        overrides.extend([
            format!("node.id={id}"),
            format!("process.roles={roles}"),
            format!("listeners={listeners}"),
            format!("advertised.listeners={advertised}"),
        ]);
        Ok(StartArgs {
            overrides,
            data_dir: Some(self.data_dir().join(format!("node-{id}"))),
            cluster_id: Some(self.cluster_id.clone()),
            ..StartArgs::default()
        })
    }
}

fn reserve_ports(nodes: NodeId) -> Result<BTreeMap<NodeId, ReservedPort>, String> {
    let reserve = || ReservedPort::new().map_err(|e| format!("cannot reserve a port on 127.0.0.1: {e}"));
    (1..=nodes).map(|id| reserve().map(|port| (id, port))).collect()
}
