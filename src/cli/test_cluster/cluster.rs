//! Executes the commands of a test cluster: acts on its nodes, and waits until clients can see the effect.

use std::io::{self, Write as _};
use std::rc::Rc;

use rustix::process::Signal;
use serde_json::json;

use super::TestClusterArgs;
use super::nodes::Nodes;
use super::protocol::{Command, Response, TopicSpec};
use super::readiness::Probe;
use super::settings::ClusterSettings;
use crate::env::Env;

const DEFAULT_LOG_LINES: usize = 50;

pub(super) struct TestCluster {
    env: Env,
    nodes: Nodes,
    settings: Rc<ClusterSettings>,
}

impl TestCluster {
    /// Prepares the cluster's directory. No node runs yet.
    pub(super) fn new(env: &Env, args: &TestClusterArgs) -> Result<TestCluster, String> {
        let settings = Rc::new(ClusterSettings::new(env, args).map_err(|e| e.to_string())?);
        Ok(TestCluster { env: env.clone(), nodes: Nodes::new(env, Rc::clone(&settings))?, settings })
    }

    /// Starts all nodes, and returns the cluster's description when it is ready.
    pub(super) async fn start(&mut self, topics: &[TopicSpec]) -> Response {
        self.settings.layout.topology.node_ids().try_for_each(|id| self.nodes.start(id))?;
        self.probe(async |probe| probe.initialize(topics).await).await?;
        Ok(self.settings.description.clone())
    }

    pub(super) async fn execute(&mut self, command: Command) -> Response {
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
    }

    /// Kills the nodes and deletes their data.
    pub(super) async fn close(self) -> Result<(), String> {
        let killed = self.nodes.kill_all().await;
        let settings = Rc::into_inner(self.settings).expect("only the nodes share the settings");
        killed.and(settings.layout.delete())
    }
}
