//! `kafka-metadata-quorum`.

use std::ffi::OsString;
use std::process::ExitCode;

use super::cluster::Bootstrap;
use crate::admin::cluster::{self, Quorum, QuorumReplica, QuorumRole};
use crate::cli::Environment;
use crate::cli::commands::output::Output;
use crate::env::Env;
use crate::types::{Ms, uuid_to_base64};

/// Describe the metadata quorum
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
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    let Args { bootstrap, action: Action::Describe { replication, human_readable, .. } } =
        match super::parse(args) {
            Ok(args) => args,
            Err(status) => return status,
        };
    super::run(env, environment, bootstrap.connection(), async |context| {
        let client = bootstrap.connect_to_active(context).await?;
        let quorum = client.retrying(async || cluster::quorum(&client).await).await?;
        if replication {
            print_replication(context.out, quorum, human_readable.then(|| env.clock.now()));
        } else {
            print_status(
                context.out,
                &cluster::describe(&client, bootstrap.endpoint_type()).await?.id,
                &quorum,
            );
        }
        Ok(())
    })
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
