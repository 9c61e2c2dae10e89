//! Executes the commands of a test cluster: acts on its nodes, and waits until clients can see the effect.

use std::collections::BTreeMap;
use std::io::{self, Write as _};
use std::rc::Rc;

use rustix::process::Signal;
use serde_json::json;

use super::TestClusterArgs;
use super::listeners::claim_fixed_ports;
use super::nodes::Nodes;
use super::protocol::{Command, Response, TopicSpec};
use super::readiness::Probe;
use super::registry_relay::RegistryRelay;
use super::settings::{ClusterSettings, NO_REGISTRY};
use crate::env::Env;
use crate::types::{CollectBTree, NodeId};

const DEFAULT_LOG_LINES: usize = 50;

pub(super) struct TestCluster {
    env: Env,
    nodes: Nodes,
    /// Empty in a build without the schema registry.
    registries: BTreeMap<NodeId, RegistryRelay>,
    settings: Rc<ClusterSettings>,
}

impl TestCluster {
    /// Prepares the cluster's directory. No node runs yet.
    pub(super) async fn new(env: &Env, args: &TestClusterArgs) -> Result<TestCluster, String> {
        let _claims = claim_fixed_ports(env, args).await?;
        let settings = Rc::new(ClusterSettings::new(env, args).map_err(|e| e.to_string())?);
        let relay = |id| Some((id, RegistryRelay::new(settings.node(id).registry?)));
        let registries = settings.layout.topology.node_ids().filter_map(relay).collect_btree();
        Ok(TestCluster {
            env: env.clone(),
            nodes: Nodes::new(env, Rc::clone(&settings))?,
            registries,
            settings,
        })
    }

    /// Starts all nodes, and returns the cluster's description when it is ready.
    pub(super) async fn start(&mut self, topics: &[TopicSpec]) -> Response {
        self.settings.layout.topology.node_ids().try_for_each(|id| self.nodes.start(id))?;
        self.probe(async |probe| probe.initialize(topics).await).await?;
        self.update_registries().await?;
        Ok(self.settings.description.clone())
    }

    pub(super) async fn execute(&mut self, command: Command) -> Response {
        let response = self.apply(command).await;
        // A command that fails may also have started or ended a node.
        let updated = self.update_registries().await;
        response.and_then(|response| updated.map(|()| response))
    }

    async fn apply(&mut self, command: Command) -> Response {
        let mut response = json!({"ok": true});
        match command {
            Command::Stop { node } => self.nodes.terminate(node, Signal::TERM).await?,
            Command::Kill { node } => self.nodes.terminate(node, Signal::KILL).await?,
            Command::Pause { node } => self.nodes.pause(node).await?,
            Command::Start { node } => {
                self.nodes.start(node)?;
                self.probe(async |probe| probe.wait_for_recovery().await).await?;
            }
            Command::Resume { node } => {
                self.nodes.resume(node)?;
                self.probe(async |probe| probe.wait_for_recovery().await).await?;
            }
            Command::StopRegistry { node } => self.set_registry_stopped(node, true)?,
            Command::StartRegistry { node } => self.set_registry_stopped(node, false)?,
            Command::Leader { topic, partition } => {
                let partition = partition.unwrap_or(0);
                response["node"] =
                    self.probe(async |probe| probe.leader(&topic, partition).await).await?.into();
            }
            Command::CreateTopic(topic) => self.probe(async |probe| probe.create_topic(&topic).await).await?,
            Command::Logs { lines } => {
                response["logs"] = self.nodes.logs(lines.unwrap_or(DEFAULT_LOG_LINES)).into()
            }
            Command::Close {} => unreachable!("the caller closes the cluster"),
        }
        Ok(response)
    }

    /// Applies to every node if `node` is `None`.
    fn set_registry_stopped(&mut self, node: Option<NodeId>, is_stopped: bool) -> Result<(), String> {
        node.map_or(Ok(()), |id| self.settings.layout.topology.check_node(id))?;
        if self.registries.is_empty() {
            return Err(NO_REGISTRY.to_owned());
        }
        let selected = self.registries.iter_mut().filter(|(id, _)| node.is_none_or(|node| node == **id));
        selected.for_each(|(_, registry)| registry.is_stopped = is_stopped);
        Ok(())
    }

    /// A port that cannot be opened does not keep the other registries from being updated.
    async fn update_registries(&mut self) -> Result<(), String> {
        let mut outcome = Ok(());
        for (id, registry) in &mut self.registries {
            outcome = outcome.and(registry.update(&self.env, self.nodes.has_process(*id)).await);
        }
        outcome
    }

    /// Sends requests to the running nodes. Fails as soon as one of them exits.
    async fn probe<T>(
        &mut self,
        work: impl AsyncFnOnce(&Probe<'_>) -> Result<T, String>,
    ) -> Result<T, String> {
        let probe = Probe::new(&self.env, &self.settings, self.nodes.running());
        let result = tokio::select! {
            biased;
            cause = self.nodes.unexpected_exit() => return Err(cause),
            result = Box::pin(work(&probe)) => result,
        };
        result.map_err(|cause| self.nodes.outages().fold(cause, |all, outage| format!("{all}; {outage}")))
    }

    /// Waits until a node exits between two commands, and logs the cause.
    pub(super) async fn unexpected_exit(&mut self) {
        let cause = self.nodes.unexpected_exit().await;
        let _ = writeln!(io::stderr(), "ottla test-cluster: {cause}");
        // The next command tries again, and reports a failure.
        let _ = self.update_registries().await;
    }

    /// Kills the nodes and deletes their data.
    pub(super) async fn close(self) -> Result<(), String> {
        let killed = self.nodes.kill_all().await;
        let settings = Rc::into_inner(self.settings).expect("only the nodes share the settings");
        killed.and(settings.layout.delete())
    }
}
