//! `kafka-metadata-quorum`.

use std::ffi::OsString;
use std::process::ExitCode;

use uuid::Uuid;

use super::cluster::Bootstrap;
use crate::admin::AdminError;
use crate::admin::cluster::{self, Quorum, QuorumReplica, QuorumRole};
use crate::admin::voters::{self, NewVoter};
use crate::cli::Environment;
use crate::cli::commands::Context;
use crate::cli::commands::output::Output;
use crate::env::Env;
use crate::types::{Ms, NodeId, uuid_from_base64, uuid_to_base64};

/// Describe the metadata quorum, and change its voters
#[derive(clap::Parser)]
#[command(name = "kafka-metadata-quorum")]
struct Args {
    #[command(flatten)]
    bootstrap: Bootstrap,
    #[command(subcommand)]
    action: Action,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Describe the metadata quorum
    Describe {
        /// Print a summary
        #[arg(long, required_unless_present = "replication", conflicts_with_all = ["replication", "human_readable"])]
        status: bool,
        /// Print the state of every replica
        #[arg(long)]
        replication: bool,
        /// Print ages instead of timestamps
        #[arg(long)]
        human_readable: bool,
    },
    /// Add the controller whose configuration --command-config names
    AddController {
        /// Print the change, and do not make it
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a controller from the voters
    RemoveController {
        /// The node id of the controller
        #[arg(short = 'i', long, value_name = "ID")]
        controller_id: NodeId,
        /// The id of its metadata directory
        #[arg(short = 'd', long, value_name = "ID", allow_hyphen_values = true, value_parser = parse_directory_id)]
        controller_directory_id: Uuid,
        /// Print the change, and do not make it
        #[arg(long)]
        dry_run: bool,
    },
}

fn parse_directory_id(text: &str) -> Result<Uuid, &'static str> {
    uuid_from_base64(text).ok_or("use the 22 characters that `describe --replication` prints")
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    match super::parse::<Args>(args) {
        Ok(args) => super::run(env, environment, args.bootstrap.connection(), async |context| {
            execute(context, &args).await
        }),
        Err(status) => status,
    }
}

async fn execute(context: &Context<'_>, args: &Args) -> Result<(), AdminError> {
    let (out, client) = (context.out, args.bootstrap.connect_to_active(context).await?);
    match args.action {
        Action::Describe { replication, human_readable, .. } => {
            let quorum = client.retrying(async || cluster::quorum(&client).await).await?;
            if replication {
                print_replication(out, quorum, human_readable.then(|| client.now()));
            } else {
                print_status(
                    out,
                    &cluster::describe(&client, args.bootstrap.endpoint_type()).await?.id,
                    &quorum,
                );
            }
        }
        Action::AddController { dry_run } => {
            let voter = NewVoter::read(context.env, &context.settings()?.props)
                .map_err(|why| AdminError::Usage(format!("--command-config: {why}")))?;
            if !dry_run {
                voters::add(&client, &voter).await?;
            }
            out.line(&format!(
                "{} controller {} with directory id {} and endpoints: {}",
                if dry_run { "DRY RUN of adding" } else { "Added" },
                voter.id,
                uuid_to_base64(voter.directory_id),
                voter.endpoints().join(", ")
            ));
        }
        Action::RemoveController { controller_id, controller_directory_id, dry_run } => {
            let mut current = client.retrying(async || cluster::quorum(&client).await).await?.replicas;
            current.retain(|it| it.role != QuorumRole::Observer);
            let is_voter =
                current.iter().any(|it| it.id == controller_id && it.directory_id == controller_directory_id);
            // The controller rejects the removal of an unknown voter or of the last one, with the error that Kafka's tool prints.
            if is_voter && current.len() > 1 {
                voters::check_majority_without(&client, controller_id).await?;
            }
            if !dry_run {
                voters::remove(&client, controller_id, controller_directory_id).await?;
            }
            // Kafka prints two spaces here.
            out.line(&format!(
                "{}  KRaft controller {controller_id} with directory id {}",
                if dry_run { "DRY RUN of removing" } else { "Removed" },
                uuid_to_base64(controller_directory_id)
            ));
        }
    }
    Ok(())
}

fn print_status(out: &Output, cluster_id: &str, quorum: &Quorum) {
    let (observers, voters): (Vec<_>, Vec<_>) =
        quorum.replicas.iter().partition(|it| it.role == QuorumRole::Observer);
    let slowest = voters.iter().min_by_key(|voter| voter.log_end_offset);
    let list = |replicas: &[&QuorumReplica]| {
        let entry = |replica: &&QuorumReplica| {
            let mut entry = format!("{{\"id\": {}", replica.id);
            if !replica.directory_id.is_nil() {
                entry += &format!(", \"directoryId\": \"{}\"", uuid_to_base64(replica.directory_id));
            }
            if !replica.endpoints.is_empty() {
                entry += &format!(", \"endpoints\": [\"{}\"]", replica.endpoints.join("\", \""));
            }
            entry + "}"
        };
        format!("[{}]", replicas.iter().map(entry).collect::<Vec<_>>().join(", "))
    };
    for (label, value) in [
        ("ClusterId:", cluster_id.to_owned()),
        ("LeaderId:", quorum.leader.to_string()),
        ("LeaderEpoch:", quorum.epoch.to_string()),
        ("HighWatermark:", quorum.high_watermark.to_string()),
        ("MaxFollowerLag:", slowest.map_or(0, |voter| voter.lag).to_string()),
        ("MaxFollowerLagTimeMs:", slowest.and_then(|voter| quorum.lag_ms(voter)).unwrap_or(-1).to_string()),
        ("CurrentVoters:", list(&voters)),
        ("CurrentObservers:", list(&observers)),
    ] {
        out.line(&format!("{label:<24}{value}"));
    }
}

fn print_replication(out: &Output, mut quorum: Quorum, now: Option<Ms>) {
    let time =
        |at: Ms| now.filter(|_| at >= 0).map_or_else(|| at.to_string(), |now| format!("{} ms ago", now - at));
    let header = [
        "NodeId",
        "DirectoryId",
        "LogEndOffset",
        "Lag",
        "LastFetchTimestamp",
        "LastCaughtUpTimestamp",
        "Status",
    ];
    let mut rows = vec![header.map(str::to_owned)];
    quorum.replicas.sort_by_key(|replica| replica.role);
    rows.extend(quorum.replicas.iter().map(|it| {
        let (directory, role) = (uuid_to_base64(it.directory_id).to_string(), it.role.name().to_owned());
        [
            it.id.to_string(),
            directory,
            it.log_end_offset.to_string(),
            it.lag.to_string(),
            time(it.last_fetch),
            time(it.last_caught_up),
            role,
        ]
    }));
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    for row in &rows {
        let cells: Vec<_> =
            row.iter().enumerate().map(|(column, cell)| format!("{cell:<0$}", width(column))).collect();
        out.tabbed(&cells.iter().map(String::as_str).chain([""]).collect::<Vec<_>>());
    }
}
