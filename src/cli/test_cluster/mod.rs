//! `ottla test-cluster`: a temporary cluster that a test in any language controls with lines of JSON.
//!
//! The cluster lives for as long as standard input is open. Every wait is cancelled by the end of that input or by a signal, and every
//! exit passes through [`TestCluster::close`].

mod cluster;
mod listeners;
mod nodes;
mod protocol;
mod readiness;
mod registry_relay;
mod settings;

use std::io::{self, IsTerminal as _};
use std::process::ExitCode;

use clap::Args;
use serde_json::json;

use self::cluster::TestCluster;
use self::listeners::ExtraListener;
use self::protocol::{Channel, Command, TopicSpec};
use super::commands::interrupt::interrupted;
use super::local_cluster::NODES_MAX;
use crate::env::Env;
use crate::types::NodeId;

#[derive(Args)]
pub(super) struct TestClusterArgs {
    /// The number of nodes
    #[arg(short, long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=i64::from(NODES_MAX)))]
    nodes: u8,
    /// A setting for every node
    #[arg(short, long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// A topic to create
    #[arg(long = "topic", value_name = "NAME[:PARTITIONS]", value_parser = TopicSpec::parse)]
    topics: Vec<TopicSpec>,
    /// Use TLS, SCRAM and ACLs, and report the client settings of an admin user
    #[arg(long)]
    secure: bool,
    /// The ID of the first node. The other nodes count up from it
    #[arg(long, value_name = "ID", default_value_t = 1, value_parser = clap::value_parser!(NodeId).range(0..=i64::from(NodeId::MAX - NodeId::from(NODES_MAX))))]
    first_node_id: NodeId,
    /// The Kafka port of the first node, from which the others count up, or that of each node. 0 is a free port
    #[arg(long = "port", value_name = "PORT[,PORT...]", value_delimiter = ',')]
    ports: Vec<u16>,
    /// The port of the schema registry, in the form of --port
    #[arg(long = "registry-port", value_name = "PORT[,PORT...]", value_delimiter = ',')]
    registry_ports: Vec<u16>,
    /// Another listener for Kafka clients. The keys are protocol, host, port and advertise, as in DOCKER,host=0.0.0.0,advertise=host.docker.internal
    #[arg(long = "listener", value_name = "NAME[,KEY=VALUE...]")]
    listeners: Vec<ExtraListener>,
    /// Log a warning for an unknown setting, as Kafka does, instead of failing
    #[arg(long)]
    allow_unknown_settings: bool,
}

pub(super) fn run(env: &Env, args: &TestClusterArgs) -> ExitCode {
    // In its own process group, the command survives a kill of the runner's group and can clean up. Only the foreground group may
    // read a terminal. The call fails only for a session leader, which has its own group.
    if !io::stdin().is_terminal() {
        let _ = rustix::process::setpgid(None, None);
    }
    // Nodes must be spawned on the main thread, because they are killed when the spawning thread exits.
    let runtime = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            let _ = protocol::write_line(&json!({"error": format!("cannot start a runtime: {error}")}));
            return ExitCode::FAILURE;
        }
    };
    let status = runtime.block_on(async {
        let mut channel = Channel::open(env);
        let outcome = Box::pin(run_cluster(env, args, &mut channel)).await;
        let (last_line, status) = match outcome {
            Ok(Ending::Silent) => return ExitCode::SUCCESS,
            Ok(Ending::CloseCommand) => (Ok(json!({"ok": true})), ExitCode::SUCCESS),
            Err(cause) => (Err(cause), ExitCode::FAILURE),
        };
        channel.send_last(last_line).await;
        status
    });
    // A read of stdin may still be blocked.
    runtime.shutdown_background();
    status
}

enum Ending {
    /// The client waits for a response.
    CloseCommand,
    /// Nothing is written, because the client could take a line for the response to another command.
    Silent,
}

async fn run_cluster(env: &Env, args: &TestClusterArgs, channel: &mut Channel) -> Result<Ending, String> {
    // The handlers are installed before there is anything to clean up.
    let interrupted = interrupted().map_err(|e| e.to_string())?;
    let mut cluster = TestCluster::new(env, args).await?;
    let outcome = tokio::select! {
        biased;
        () = interrupted => Ok(Ending::Silent),
        outcome = serve(&mut cluster, &args.topics, channel) => outcome,
    };
    match (outcome, cluster.close().await) {
        (Err(cause), Err(cleanup)) => Err(format!("{cause}; {cleanup}")),
        (outcome, closed) => closed.and(outcome),
    }
}

async fn serve(
    cluster: &mut TestCluster,
    topics: &[TopicSpec],
    channel: &mut Channel,
) -> Result<Ending, String> {
    let mut response = Ok(channel.while_open(cluster.start(topics)).await?);
    while channel.send(response).await {
        let command = loop {
            tokio::select! {
                biased;
                // The exit is logged, and remembered for later responses.
                _ = cluster.unexpected_exit() => {}
                command = channel.receive() => break command,
            }
        };
        response = match command {
            None => break,
            Some(Ok(Command::Close {})) => return Ok(Ending::CloseCommand),
            Some(Ok(command)) => channel.while_open(cluster.execute(command)).await,
            Some(Err(invalid)) => Err(invalid),
        };
    }
    Ok(Ending::Silent)
}
