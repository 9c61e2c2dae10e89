//! `kafka-cluster`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use super::ToolConnection;
use crate::admin::cluster::{self, EndpointType};
use crate::admin::{AdminClient, AdminError};
use crate::cli::Environment;
use crate::cli::commands::Context;
use crate::env::Env;
use crate::types::NodeId;

/// The Kafka cluster tool
#[derive(clap::Parser)]
#[command(name = "kafka-cluster")]
enum Args {
    /// Print the id of the cluster
    ClusterId(Bootstrap),
    /// Unregister a broker
    Unregister {
        #[command(flatten)]
        bootstrap: Bootstrap,
        /// The id of the broker
        #[arg(short, long)]
        id: NodeId,
    },
    /// List the brokers, or the controllers with --bootstrap-controller
    ListEndpoints {
        #[command(flatten)]
        bootstrap: Bootstrap,
        /// Also list fenced brokers
        #[arg(long, conflicts_with = "bootstrap_controller")]
        include_fenced_brokers: bool,
    },
}

/// The connection flags of the tools that also talk to controllers.
#[derive(clap::Args)]
pub(super) struct Bootstrap {
    /// The brokers to connect to
    #[arg(short, long, value_name = "HOST:PORT", required_unless_present = "bootstrap_controller")]
    bootstrap_server: Option<String>,
    /// The controllers to connect to
    #[arg(short = 'C', long, value_name = "HOST:PORT", conflicts_with = "bootstrap_server")]
    bootstrap_controller: Option<String>,
    /// A client properties file
    #[arg(short, long, alias = "config", value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl Bootstrap {
    pub(super) fn connection(&self) -> ToolConnection {
        let bootstrap_server = self.bootstrap_server.clone().or_else(|| self.bootstrap_controller.clone());
        ToolConnection { bootstrap_server, command_config: self.command_config.clone() }
    }

    pub(super) fn endpoint_type(&self) -> EndpointType {
        if self.bootstrap_controller.is_some() { EndpointType::Controller } else { EndpointType::Broker }
    }

    /// Connects to a node that serves or forwards requests for the active controller.
    pub(super) async fn connect_to_active(&self, context: &Context<'_>) -> Result<AdminClient, AdminError> {
        let client = context.connect().await?;
        if self.bootstrap_controller.is_none() {
            return Ok(client);
        }
        let active = client.retrying(async || cluster::active_controller(&client).await).await?;
        let mut settings = context.settings()?;
        settings.props.insert("bootstrap.servers".to_owned(), active.to_string());
        AdminClient::connect(context.env, &settings).await
    }
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    let args = match super::parse::<Args>(args) {
        Ok(args) => args,
        Err(status) => return status,
    };
    let (Args::ClusterId(bootstrap)
    | Args::Unregister { bootstrap, .. }
    | Args::ListEndpoints { bootstrap, .. }) = &args;
    super::run(env, environment, bootstrap.connection(), async |context| {
        let (out, endpoint_type) = (context.out, bootstrap.endpoint_type());
        if let Args::Unregister { id, .. } = args {
            cluster::unregister(&bootstrap.connect_to_active(context).await?, id).await?;
            out.line(&format!("Broker {id} is no longer registered."));
            return Ok(());
        }
        let mut cluster = cluster::describe(&context.connect().await?, endpoint_type).await?;
        let Args::ListEndpoints { include_fenced_brokers, .. } = args else {
            out.line(&format!("Cluster ID: {}", cluster.id));
            return Ok(());
        };
        cluster.nodes.retain(|node| include_fenced_brokers || !node.is_fenced);
        let host_width = cluster.nodes.iter().map(|node| node.address.host.len()).max().unwrap_or(100);
        let rack_width =
            cluster.nodes.iter().filter_map(|node| Some(node.rack.as_ref()?.len())).max().unwrap_or(10);
        let is_broker = endpoint_type == EndpointType::Broker;
        let row = |[id, host, port, rack, state, kind]: [&str; 6]| {
            let state = if is_broker { format!("{state:<10} ") } else { String::new() };
            out.line(&format!(
                "{id:<10} {host:<host_width$} {port:<10} {rack:<rack_width$} {state}{kind:<15}"
            ));
        };
        row(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]);
        for node in &cluster.nodes {
            let state = if node.is_fenced { "fenced" } else { "unfenced" };
            let (rack, kind) =
                (node.rack.as_deref().unwrap_or("null"), if is_broker { "broker" } else { "controller" });
            row([
                &node.id.to_string(),
                &node.address.host,
                &node.address.port.to_string(),
                rack,
                state,
                kind,
            ]);
        }
        Ok(())
    })
}
