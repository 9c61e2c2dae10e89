//! Runs a broker or a cluster inside a test's own process.
//!
//! ```
//! use ottla::testing::Cluster;
//!
//! let mut kafka = Cluster::start_with(3, &[("num.partitions", "6")]);
//! let bootstrap_servers = kafka.bootstrap_servers(); // Pass this to any Kafka client.
//! kafka.stop_node(2);
//! kafka.start_node(2);
//! ```
//!
//! Nodes run on their own threads, so the calls are the same in a synchronous test and inside any async runtime. They block the
//! calling thread until they are done. Each cluster has its own ports and temporary directory, so tests can run in parallel.
//!
//! The module installs no signal handler or logger, and never exits the process. Nodes log to the global `tracing` subscriber, if the
//! test sets one. The soft limit on open files is raised to the hard limit, because all nodes share it.

mod node_thread;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use tokio::time::Instant;

use self::node_thread::NodeThread;
use crate::cli::local_cluster::layout::Layout;
use crate::cli::start::StartArgs;
use crate::env::{Env, open_files};
use crate::types::NodeId;

/// A client may still be creating the topic whose leader a test asks for.
const CREATION_TIMEOUT: Duration = Duration::from_secs(10);

/// One or more brokers with plaintext listeners on free ports of 127.0.0.1.
///
/// Node IDs start at 1. Nodes 1 to 3 are also controllers; with fewer than three nodes, only node 1 is. Topics have up to three
/// replicas by default, and `min.insync.replicas` is 2 with three or more nodes.
///
/// Dropping the cluster stops its nodes and deletes their data, also during a panic.
#[must_use = "the cluster stops when it is dropped"]
pub struct Cluster {
    /// Declared first, so that the nodes stop before their directory is deleted.
    running: BTreeMap<NodeId, NodeThread>,
    layout: Layout,
}

impl Cluster {
    /// Starts `nodes` brokers, and returns when each of them serves clients and lists the others in its metadata.
    ///
    /// # Panics
    ///
    /// If `nodes` is 0 or a node does not start.
    #[track_caller]
    pub fn start(nodes: u8) -> Cluster {
        Cluster::start_with(nodes, &[])
    }

    /// Like [`Cluster::start`], with `server.properties` settings for every node.
    ///
    /// # Panics
    ///
    /// Also if a setting is invalid, or is one that the cluster assigns: IDs, roles, listeners, voters and directories.
    #[track_caller]
    pub fn start_with(nodes: u8, settings: &[(&str, &str)]) -> Cluster {
        Cluster::start_on(nodes, settings, &mut |_, _| Env::os())
    }

    /// For ottla's own tests: `adapt` may change the arguments of each node's first start, and returns its environment.
    #[doc(hidden)]
    #[track_caller]
    pub fn start_on(
        nodes: u8,
        settings: &[(&str, &str)],
        adapt: &mut dyn FnMut(NodeId, &mut StartArgs) -> Env,
    ) -> Cluster {
        open_files::allow_all();
        let layout = or_panic(Layout::new(nodes, settings));
        let mut cluster = Cluster { running: BTreeMap::new(), layout };
        for id in cluster.layout.topology.node_ids() {
            or_panic(cluster.spawn(id, adapt));
        }
        or_panic(cluster.wait_until_ready());
        cluster
    }

    /// The value for a client's `bootstrap.servers`: the `host:port` of every node in the order of their IDs, separated by commas.
    /// It does not change when nodes stop or restart.
    pub fn bootstrap_servers(&self) -> String {
        self.layout.topology.bootstrap_servers()
    }

    /// Shuts a node down gracefully. It keeps its data and its address.
    ///
    /// # Panics
    ///
    /// If the node is not running, or has failed.
    #[track_caller]
    pub fn stop_node(&mut self, id: i32) {
        let node = self.running.remove(&id).ok_or_else(|| format!("node {id} is not running"));
        or_panic(node.and_then(NodeThread::stop));
    }

    /// Ends a node at once and without a controlled shutdown, as a crash of its process would. It keeps its data and its address.
    ///
    /// # Panics
    ///
    /// If the node is not running, or has failed.
    #[track_caller]
    pub fn kill_node(&mut self, id: i32) {
        let node = self.running.remove(&id).ok_or_else(|| format!("node {id} is not running"));
        or_panic(node.and_then(|mut node| node.join()));
    }

    /// Waits until all running nodes name the same running leader of a partition, and returns its ID. It also waits until the running
    /// replicas are in the ISR, so that one of them can take over.
    ///
    /// # Panics
    ///
    /// If no client has created the topic within ten seconds, most controllers are down, or no leader can be elected.
    #[track_caller]
    pub fn leader(&mut self, topic: &str, partition: i32) -> i32 {
        let running: Vec<NodeId> = self.running.keys().copied().collect();
        if !self.layout.topology.is_quorum(running.iter().copied()) {
            return or_panic(Err(format!(
                "cannot find the leader of {topic}-{partition}: the controller quorum has no majority"
            )));
        }
        let otherwise =
            format!("knows no running leader of {topic}-{partition} whose ISR has the running replicas");
        let (mut newest, began) = (None, Instant::now());
        // The first pass finds the newest leader epoch, and the second waits until every node has applied it.
        for id in running.iter().chain(&running) {
            let (topic, running) = (topic.to_owned(), running.clone());
            let node = self.running.get_mut(id).expect("it is running");
            let found = node.wait_for(&otherwise, move |node| {
                let image = node.image();
                let Some(state) = image.topics().partition(&topic, partition) else {
                    let missing =
                        format!("{topic}-{partition} does not exist: create the topic with a client, or raise num.partitions");
                    return (began.elapsed() >= CREATION_TIMEOUT).then_some(Err(missing));
                };
                let (found, is_running) =
                    ((state.leader_epoch, state.leader), running.contains(&state.leader));
                if !state.replicas.iter().any(|it| running.contains(it)) {
                    return Some(Err(format!("no replica of {topic}-{partition} is running: it has {:?}", state.replicas)));
                }
                let is_in_sync =
                    state.replicas.iter().all(|it| state.isr.contains(it) || !running.contains(it));
                (is_running && is_in_sync && Some(found) >= newest).then_some(Ok(found))
            });
            newest = Some(or_panic(found.flatten()));
        }
        newest.expect("a quorum has a node").1
    }

    /// Restarts a stopped node, and returns when it serves clients. Its replicas may still be catching up.
    ///
    /// No broker can register while a majority of the controllers is stopped. In that case the call returns immediately, and the call
    /// that restores the majority waits for this node too.
    ///
    /// # Panics
    ///
    /// If the node does not exist, is already running, or does not start.
    #[track_caller]
    pub fn start_node(&mut self, id: i32) {
        or_panic(self.spawn(id, &mut |_, _| Env::os()));
        if self.layout.topology.is_quorum(self.running.keys().copied()) {
            or_panic(self.wait_until_ready());
        }
    }

    fn spawn(
        &mut self,
        id: NodeId,
        adapt: &mut dyn FnMut(NodeId, &mut StartArgs) -> Env,
    ) -> Result<(), String> {
        if self.running.contains_key(&id) {
            return Err(format!("node {id} is already running"));
        }
        let mut args = self.layout.start_args(id, |_, _| ())?;
        let env = adapt(id, &mut args);
        self.running.insert(id, NodeThread::spawn(id, args, env)?);
        Ok(())
    }

    fn wait_until_ready(&mut self) -> Result<(), String> {
        let brokers: Vec<NodeId> = self.running.keys().copied().collect();
        // Waiting for each node alone first reports a failed start as such, and not as another node's timeout.
        self.running.values_mut().try_for_each(|node| node.wait_for_brokers(&[]))?;
        self.running.values_mut().try_for_each(|node| node.wait_for_brokers(&brokers))
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster")
            .field("bootstrap_servers", &self.bootstrap_servers())
            .field("running", &self.running.keys())
            .field("data_dir", &self.layout.data_dir())
            .finish()
    }
}

#[track_caller]
fn or_panic<T>(result: Result<T, String>) -> T {
    match result {
        Ok(value) => value,
        Err(cause) => panic!("ottla test cluster: {cause}"),
    }
}

#[cfg(test)]
#[path = "cluster_test.rs"]
mod tests;
