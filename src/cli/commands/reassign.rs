//! `ottla reassign`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use serde_json::Value;

use super::moves::{self, MoveOptions, parse_rate};
use super::output::{Confirmation, Output};
use super::{CommonArgs, Context, json};
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, Move, PartitionErrors};
use crate::admin::throttles::Throttles;
use crate::admin::{AdminClient, AdminError};
use crate::cli::Environment;
use crate::env::Env;
use crate::env::disk::OpenMode;
use crate::telemetry::text::{counted, id_list};
use crate::types::{NodeId, PartitionIndex, TopicPartition};

const FILE_BYTES_MAX: u64 = 64 << 20;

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
    /// Also remove the replication throttles of all topics and brokers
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
        (Some(path), ..) => read_targets(context.env, path)
            .map_err(|why| AdminError::Usage(format!("{}: {why}", path.display())))?,
        (None, Some(topic), Some(partition)) => {
            BTreeMap::from([(TopicPartition::new(topic.as_str(), partition), args.replicas.clone())])
        }
        _ => {
            return Err(AdminError::Usage(
                "Pass a topic with --partition and --replicas, or --file".to_owned(),
            ));
        }
    };
    let client = context.connect().await?;
    let (states, online, mut moves) =
        (partition_states(&client).await?, client.broker_ids().await?, Vec::new());
    for (partition, to) in targets {
        let invalid = |why: String| {
            AdminError::Other(format!("Cannot reassign {partition}: {why}. Nothing was changed"))
        };
        let from = states
            .get(&partition)
            .ok_or_else(|| invalid("the partition does not exist".to_owned()))?
            .replicas
            .clone();
        if let Some(id) = to.iter().find(|id| !online.contains(id) && !from.contains(id)) {
            return Err(invalid(format!("broker {id} is offline or does not exist")));
        }
        if to.is_empty() || BTreeSet::from_iter(&to).len() < to.len() {
            return Err(invalid(format!(
                "the replicas {} must be one or more distinct brokers",
                id_list(&to)
            )));
        }
        if from != to {
            moves.push(Move { partition, from, to });
        }
    }
    let waits = args.wait || args.throttle.is_some();
    let options = MoveOptions {
        confirmation: args.confirmation,
        throttle: args.throttle.unwrap_or(0),
        waits,
        elects_all: false,
    };
    moves::execute(context, &client, &moves, options).await
}

fn read_targets(env: &Env, path: &Path) -> Result<BTreeMap<TopicPartition, Vec<NodeId>>, String> {
    const SHAPE: &str =
        r#"expected {"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2]}]}"#;
    let file = env.disk.open(path, OpenMode::Read).map_err(|error| error.to_string())?;
    let len = file.len().map_err(|error| error.to_string())?;
    if len > FILE_BYTES_MAX {
        return Err(format!("the file is larger than {} MiB", FILE_BYTES_MAX >> 20));
    }
    let mut bytes = vec![0; len as usize];
    file.read_at(0, &mut bytes).map_err(|error| error.to_string())?;
    let json: Value = serde_json::from_slice(bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&bytes))
        .map_err(|error| format!("invalid JSON: {error}"))?;
    let number = |value: &Value| i32::try_from(value.as_i64()?).ok();
    let parse = |entry: &Value| {
        let replicas: Option<Vec<_>> = entry["replicas"].as_array()?.iter().map(number).collect();
        Some((TopicPartition::new(entry["topic"].as_str()?, number(&entry["partition"])?), replicas?))
    };
    let mut targets = BTreeMap::new();
    for (index, entry) in json["partitions"].as_array().ok_or(SHAPE)?.iter().enumerate() {
        let (partition, replicas) =
            parse(entry).ok_or_else(|| format!("entry {} is invalid: {SHAPE}", index + 1))?;
        if entry["log_dirs"].as_array().is_some_and(|dirs| dirs.iter().any(|dir| dir != "any")) {
            return Err(format!("{partition} names log directories; only \"any\" is supported"));
        }
        if targets.insert(partition.clone(), replicas).is_some() {
            return Err(format!("{partition} is listed twice"));
        }
    }
    Ok(targets)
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
    let mut errors = PartitionErrors::new();
    if !dry_run {
        errors = reassignment::alter(
            client,
            &ongoing.keys().map(|partition| (partition, None)).collect::<Vec<_>>(),
        )
        .await?;
        if args.remove_throttles {
            let topics =
                partition_states(client).await?.into_keys().map(|partition| partition.topic).collect();
            Throttles::existing(client, topics).await?.restore(client).await?;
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
            out.line("Removed all replication throttles.");
        }
    });
    Ok(())
}
