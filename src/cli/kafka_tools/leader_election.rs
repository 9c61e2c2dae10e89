//! `kafka-leader-election`.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use super::{ToolConnection, exceptions};
use crate::admin::AdminError;
use crate::admin::elections::{self, ElectionType};
use crate::admin::partition_states::partition_states;
use crate::cli::Environment;
use crate::cli::commands::{Context, partition_file};
use crate::env::Env;
use crate::types::{PartitionIndex, TopicPartition};

/// Elect the leaders of partitions
#[derive(clap::Parser)]
#[command(name = "kafka-leader-election", group = clap::ArgGroup::new("selection").required(true))]
struct Args {
    /// The brokers to connect to
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: String,
    /// A client properties file
    #[arg(long, alias = "admin.config", value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// An unclean election loses the records that the new leader lacks
    #[arg(long, value_name = "TYPE", value_parser = ["preferred", "unclean"], ignore_case = true)]
    election_type: String,
    /// The topic
    #[arg(long, group = "selection", requires = "partition")]
    topic: Option<String>,
    /// The partition
    #[arg(long, conflicts_with_all = ["all_topic_partitions", "path_to_json_file"])]
    partition: Option<PartitionIndex>,
    /// All partitions that need an election
    #[arg(long, group = "selection")]
    all_topic_partitions: bool,
    /// A JSON file that lists the partitions
    #[arg(long, group = "selection", value_name = "FILE")]
    path_to_json_file: Option<PathBuf>,
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    let args: Args = match super::parse(args) {
        Ok(args) => args,
        Err(status) => return status,
    };
    let connection = ToolConnection {
        bootstrap_server: Some(args.bootstrap_server.clone()),
        command_config: args.command_config.clone(),
    };
    super::run(env, environment, connection, async |context| elect(context, &args).await)
}

async fn elect(context: &Context<'_>, args: &Args) -> Result<(), AdminError> {
    let name = args.election_type.to_ascii_uppercase();
    let election = if name == "UNCLEAN" { ElectionType::Unclean } else { ElectionType::Preferred };
    let mut partitions = match (&args.path_to_json_file, &args.topic, args.partition) {
        (Some(path), ..) => partition_file::partitions(context.env, path)?,
        (None, Some(topic), Some(index)) => BTreeSet::from([TopicPartition::new(topic.as_str(), index)]),
        _ => BTreeSet::new(),
    };
    let client = context.connect().await?;
    if args.all_topic_partitions {
        let states = partition_states(&client).await?;
        partitions
            .extend(states.into_iter().filter(|(_, state)| election.is_needed(state)).map(|(it, _)| it));
    }
    let partitions: Vec<&TopicPartition> = partitions.iter().collect();
    let (mut elected, mut unchanged, mut failed) = (Vec::new(), Vec::new(), 0_usize);
    for (partition, result) in elections::elect(&client, election, &partitions).await? {
        match result {
            Ok(true) => elected.push(partition.to_string()),
            Ok(false) => unchanged.push(partition.to_string()),
            Err(error) => {
                context.out.note(&format!(
                    "Error completing leader election ({name}) for partition: {partition}: {}",
                    exceptions::text(&error)
                ));
                failed += 1;
            }
        }
    }
    if !elected.is_empty() {
        context.out.line(&format!(
            "Successfully completed leader election ({name}) for partitions {}",
            elected.join(", ")
        ));
    }
    if !unchanged.is_empty() {
        context.out.line(&format!("Valid replica already elected for partitions {}", unchanged.join(", ")));
    }
    if failed > 0 {
        return Err(AdminError::Other(format!("{failed} replica(s) could not be elected")));
    }
    Ok(())
}
