//! `ottla reassign`.

use std::path::PathBuf;
use std::process::ExitCode;

use super::moves::{self, MoveOptions, parse_rate};
use super::output::{Confirmation, Output};
use super::partition_file::{self, Assignment, Assignments};
use super::{CommonArgs, Context, json};
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, PartitionErrors};
use crate::admin::throttles;
use crate::admin::{AdminClient, AdminError};
use crate::cli::Environment;
use crate::env::Env;
use crate::telemetry::text::{counted, id_list};
use crate::types::{CollectBTree, NodeId, PartitionIndex, TopicPartition};

#[derive(clap::Args)]
pub(in crate::cli) struct ReassignArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List the reassignments in progress
    List,
    /// Move partitions to other brokers
    Start(StartArgs),
    /// Cancel reassignments; the partitions keep their previous replicas
    Cancel(CancelArgs),
}

#[derive(clap::Args)]
struct StartArgs {
    /// The topic
    #[arg(required_unless_present = "file", requires_all = ["partition", "replicas"])]
    topic: Option<String>,
    /// The partition
    #[arg(short, long)]
    partition: Option<PartitionIndex>,
    /// The new replicas, the preferred leader first
    #[arg(short, long, value_delimiter = ',', value_name = "IDS")]
    replicas: Vec<NodeId>,
    /// A file in the JSON format of kafka-reassign-partitions
    #[arg(short, long, conflicts_with_all = ["topic", "partition", "replicas"])]
    file: Option<PathBuf>,
    /// Wait for the end, and elect the preferred leaders
    #[arg(long)]
    wait: bool,
    /// The copy rate of each broker in bytes per second; implies --wait
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    throttle: Option<u64>,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(clap::Args)]
struct CancelArgs {
    /// Cancel only in this topic
    topic: Option<String>,
    /// Cancel only for this partition
    #[arg(short, long, requires = "topic")]
    partition: Option<PartitionIndex>,
    /// Also remove the replication throttles of all topics and brokers, and the default rates
    #[arg(long, conflicts_with = "topic")]
    remove_throttles: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(in crate::cli) fn run(env: &Env, environment: &Environment, args: &ReassignArgs) -> ExitCode {
    super::run(env, environment, &args.common, async |context| match &args.action {
        Action::List => list(context.out, &context.connect().await?).await,
        Action::Start(args) => start(context, args).await,
        Action::Cancel(args) => cancel(context.out, &context.connect().await?, args).await,
    })
}

async fn list(out: &Output, client: &AdminClient) -> Result<(), AdminError> {
    let ongoing = reassignment::list(client).await?;
    let items = ongoing.iter().map(|(partition, it)| json::Reassignment {
        topic: &partition.topic,
        partition: partition.partition,
        replicas: &it.replicas,
        adding: &it.adding,
        removing: &it.removing,
    });
    out.result(&json::Reassignments { reassignments: items.collect() }, |out| {
        if ongoing.is_empty() {
            return out.line("No reassignment is in progress.");
        }
        let rows = ongoing.iter().map(|(partition, it)| {
            vec![partition.to_string(), id_list(&it.replicas), id_list(&it.adding), id_list(&it.removing)]
        });
        out.table(&["PARTITION", "REPLICAS", "ADDING", "REMOVING"], rows);
    });
    Ok(())
}

async fn start(context: &Context<'_>, args: &StartArgs) -> Result<(), AdminError> {
    let targets = match (&args.file, &args.topic, args.partition) {
        (Some(path), ..) => partition_file::assignments(context.env, path)?,
        (None, Some(topic), Some(partition)) => {
            let assignment = Assignment { replicas: args.replicas.clone(), log_dirs: Vec::new() };
            Assignments::from([(TopicPartition::new(topic.as_str(), partition), assignment)])
        }
        _ => {
            return Err(AdminError::Usage(
                "Pass a topic with --partition and --replicas, or --file".to_owned(),
            ));
        }
    };
    if let Some((partition, _)) = targets.iter().find(|(_, it)| !it.log_dirs.is_empty()) {
        return Err(AdminError::Usage(format!(
            "{partition} names log directories; only \"any\" is supported. Use `ottla cluster log-dirs move`"
        )));
    }
    let client = context.connect().await?;
    let mut moves = moves::validated(&client, &targets).await?;
    moves.retain(|it| it.from != it.to);
    let waits = args.wait || args.throttle.is_some();
    let options = MoveOptions {
        confirmation: args.confirmation,
        throttle: args.throttle.unwrap_or(0),
        waits,
        elects_all: false,
    };
    let (_, bytes) = moves::copied_bytes(&client, &moves).await?;
    moves::execute(context, &client, &moves, bytes, options).await
}

async fn cancel(out: &Output, client: &AdminClient, args: &CancelArgs) -> Result<(), AdminError> {
    let mut ongoing = reassignment::list(client).await?;
    ongoing.retain(|it, _| {
        args.topic.as_ref().is_none_or(|topic| *topic == *it.topic)
            && args.partition.is_none_or(|index| index == it.partition)
    });
    let (dry_run, throttles) = (
        args.confirmation.dry_run,
        if args.remove_throttles { " and remove all replication throttles" } else { "" },
    );
    if !ongoing.is_empty() || args.remove_throttles {
        out.confirm(
            args.confirmation,
            &format!("Cancel {}{throttles}?", counted(ongoing.len(), "reassignment")),
        )?;
    }
    let (mut errors, mut remaining) = (PartitionErrors::new(), Vec::new());
    if !dry_run {
        errors = reassignment::alter(
            client,
            &ongoing.keys().map(|partition| (partition, None)).collect::<Vec<_>>(),
        )
        .await?;
        if args.remove_throttles {
            let topics =
                partition_states(client).await?.into_keys().map(|partition| partition.topic).collect_btree();
            remaining = throttles::remove_all(client, topics).await?;
        }
    }
    let items = ongoing.keys().map(|it| json::Cancellation {
        topic: &it.topic,
        partition: it.partition,
        error: out.item_error(errors.get(it)),
    });
    out.result(&json::Cancellations { dry_run, cancelled: items.collect() }, |out| {
        if ongoing.is_empty() {
            out.line("No matching reassignment is in progress.");
        }
        for partition in ongoing.keys() {
            match errors.get(partition) {
                Some(error) => out.note(&format!("{partition}: {error}")),
                None => out.line(&format!(
                    "{} the reassignment of {partition}.",
                    if dry_run { "Would cancel" } else { "Cancelled" }
                )),
            }
        }
        if args.remove_throttles && !dry_run {
            out.line(match remaining.is_empty() {
                true => "Removed all replication throttles.",
                false => "Removed the replication throttles, except for these:",
            });
        }
    });
    remaining.iter().for_each(|line| out.note(line));
    Ok(())
}
