//! The ports, directories and settings of a test cluster. They outlive restarts of its nodes.

use std::path::{Path, PathBuf};

use tempfile::TempDir;

use super::{Topology, props};
use crate::cli::start::StartArgs;
use crate::config::Props;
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

pub(crate) struct Layout {
    pub(in crate::cli) cluster_id: String,
    pub(crate) topology: Topology,
    reserved: Vec<ReservedPort>,
    /// The user's settings, which override all others.
    settings: Props,
    data_dir: TempDir,
}

impl Layout {
    pub(crate) fn new(nodes: u8, settings: &[(&str, &str)]) -> Result<Layout, String> {
        if nodes == 0 {
            return Err("a cluster needs at least one node".to_owned());
        }
        let settings: Vec<_> = settings.iter().map(|(key, value)| (key.trim(), *value)).collect();
        let settings = props(&settings);
        reject_assigned(&settings, ASSIGNED_SETTINGS)?;
        let mut layout = Layout {
            cluster_id: uuid_to_base64(Seeds::os().rng().kafka_uuid()),
            topology: Topology {
                host: "127.0.0.1",
                first_id: 1,
                broker_ports: Vec::new(),
                controller_ports: Vec::new(),
            },
            reserved: Vec::new(),
            settings,
            data_dir: TempDir::with_prefix("ottla-test-").map_err(|e| {
                format!("cannot create a temporary directory: {e}. Set TMPDIR to a writable one")
            })?,
        };
        // log.dirs is a list, so a comma would put data where it is not deleted.
        if layout.data_dir().to_str().is_none_or(|path| path.contains(',')) {
            return Err(format!(
                "cannot use {}: set TMPDIR to a UTF-8 path without commas",
                layout.data_dir().display()
            ));
        }
        layout.topology.broker_ports = layout.reserve_ports(nodes)?;
        layout.topology.controller_ports = layout.reserve_ports(if nodes < 3 { 1 } else { 3 })?;
        Ok(layout)
    }

    /// Returns free ports that stay reserved for as long as the layout exists.
    pub(in crate::cli) fn reserve_ports(&mut self, count: u8) -> Result<Vec<u16>, String> {
        let reserve = |_| {
            let port = ReservedPort::new().map_err(|e| format!("cannot reserve a port on 127.0.0.1: {e}"))?;
            let number = port.address().port();
            self.reserved.push(port);
            Ok(number)
        };
        (0..count).map(reserve).collect()
    }

    pub(crate) fn data_dir(&self) -> &Path {
        self.data_dir.path()
    }

    pub(in crate::cli) fn node_dir(&self, id: NodeId) -> PathBuf {
        self.data_dir().join(format!("node-{id}"))
    }

    /// Lets the nodes bind their ports, and returns the arguments that start node `id`. `adapt` may change the default settings.
    pub(crate) fn start_args(
        &mut self,
        id: NodeId,
        adapt: impl FnOnce(&Topology, &mut Props),
    ) -> Result<StartArgs, String> {
        self.topology.check_node(id)?;
        self.reserved.iter_mut().for_each(ReservedPort::allow_listener);
        let mut settings = self.topology.settings(id);
        settings.extend(props(&[
            ("http.listener", ""),
            ("rest.listener", ""),
            ("schema.registry.listener", ""),
            // A restarted broker waits for as long as the test keeps the controllers stopped.
            ("initial.broker.registration.timeout.ms", "2147483647"),
        ]));
        adapt(&self.topology, &mut settings);
        settings.extend(self.settings.clone());
        Ok(StartArgs {
            overrides: settings.iter().map(|(key, value)| format!("{key}={value}")).collect(),
            data_dir: Some(self.node_dir(id)),
            cluster_id: Some(self.cluster_id.clone()),
            ..StartArgs::default()
        })
    }

    /// Deletes the data, as dropping does, but reports a failure.
    pub(in crate::cli) fn delete(self) -> Result<(), String> {
        self.data_dir.close().map_err(|e| format!("cannot delete the cluster's data: {e}"))
    }
}

pub(in crate::cli) fn reject_assigned(settings: &Props, assigned: &[&str]) -> Result<(), String> {
    match assigned.iter().find(|key| settings.contains_key(**key)) {
        Some(key) => Err(format!("{key} is assigned by the cluster and cannot be set")),
        None => Ok(()),
    }
}
