//! What the clusters on this machine have in common: `ottla dev-cluster`, `ottla test-cluster` and [`crate::testing`].

pub(crate) mod layout;
pub(super) mod process;
pub(super) mod secure;

use std::ops::RangeInclusive;

use crate::config::Props;
use crate::types::{CollectBTree, NodeId};

/// The most nodes that a command starts.
pub(super) const NODES_MAX: u8 = 9;

/// The addresses of a cluster whose nodes listen on 127.0.0.1.
pub(crate) struct Topology {
    /// The advertised host.
    pub(super) host: &'static str,
    /// The other node IDs count up from this one.
    pub(super) first_id: NodeId,
    pub(super) broker_ports: Vec<u16>,
    /// The first nodes are also controllers.
    pub(super) controller_ports: Vec<u16>,
}

impl Topology {
    pub(crate) fn node_ids(&self) -> RangeInclusive<NodeId> {
        self.first_id..=self.first_id + self.broker_ports.len() as NodeId - 1
    }

    /// The position of a node, which must exist.
    pub(super) fn index(&self, id: NodeId) -> usize {
        (id - self.first_id) as usize
    }

    pub(crate) fn check_node(&self, id: NodeId) -> Result<(), String> {
        match self.node_ids().contains(&id) {
            true => Ok(()),
            false => {
                let (first, last) = self.node_ids().into_inner();
                Err(format!("node {id} does not exist: the node IDs are {first} to {last}"))
            }
        }
    }

    /// True if `nodes` include a majority of the controllers.
    pub(crate) fn is_quorum(&self, nodes: impl IntoIterator<Item = NodeId>) -> bool {
        let controllers = self.controller_ports.len();
        2 * nodes.into_iter().filter(|id| self.index(*id) < controllers).count() > controllers
    }

    pub(super) fn address(&self, id: NodeId) -> String {
        format!("{}:{}", self.host, self.broker_ports[self.index(id)])
    }

    pub(crate) fn bootstrap_servers(&self) -> String {
        self.node_ids().map(|id| self.address(id)).collect::<Vec<_>>().join(",")
    }

    /// The identity, listeners and replication settings of a node.
    pub(super) fn settings(&self, id: NodeId) -> Props {
        let (index, nodes) = (self.index(id), self.broker_ports.len());
        let mut listeners = format!("PLAINTEXT://127.0.0.1:{}", self.broker_ports[index]);
        let mut roles = "broker";
        if let Some(port) = self.controller_ports.get(index) {
            listeners.push_str(&format!(",CONTROLLER://127.0.0.1:{port}"));
            roles = "broker,controller";
        }
        let voters = self
            .node_ids()
            .zip(&self.controller_ports)
            .map(|(id, port)| format!("{id}@{}:{port}", self.host));
        let (replicas, min_isr) = (nodes.min(3).to_string(), if nodes < 3 { "1" } else { "2" });
        props(&[
            ("node.id", &id.to_string()),
            ("process.roles", roles),
            ("listeners", &listeners),
            ("advertised.listeners", &format!("PLAINTEXT://{}", self.address(id))),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.voters", &voters.collect::<Vec<_>>().join(",")),
            ("default.replication.factor", &replicas),
            ("min.insync.replicas", min_isr),
            ("offsets.topic.replication.factor", &replicas),
            ("transaction.state.log.replication.factor", &replicas),
            ("transaction.state.log.min.isr", min_isr),
            ("share.coordinator.state.topic.replication.factor", &replicas),
            ("share.coordinator.state.topic.min.isr", min_isr),
        ])
    }
}

pub(super) fn props(settings: &[(&str, &str)]) -> Props {
    settings.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect_btree()
}
