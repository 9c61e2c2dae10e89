//! `ottla topics`.

mod alter;
mod check;
mod deleted;

use std::collections::BTreeMap;

use serde_json::Value;

use super::output::Confirmation;
use super::report::{cell, elements, in_partition, partition_name};
use super::values::{self, ReplicaAssignment, TopicSelection};
use super::{CommonArgs, Context, json};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::items::item_error;
use crate::admin::partition_states::leader_sizes;
use crate::admin::record::time::future_warning;
use crate::admin::topics::{self, EARLIEST, LATEST, MovingReplicas, NewTopic, Topic};
use crate::admin::{AdminClient, AdminError, KafkaError, data_loss, text};
use crate::config::internal_topics::{
    CONSUMER_OFFSETS, REMOTE_LOG_METADATA, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use crate::telemetry::text::{counted, json_value};
use crate::types::{CollectBTree, ErrorCode, TimeSpec};

#[derive(clap::Args)]
pub(in crate::cli) struct TopicsArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List topics
    List {
        /// Include internal topics
        #[arg(long)]
        internal: bool,
        /// List the deleted topics that can be restored instead
        #[arg(long, conflicts_with = "internal")]
        deleted: bool,
        /// Show the size of each topic on its leaders' disks
        #[arg(long, alias = "size", conflicts_with = "deleted")]
        sizes: bool,
    },
    /// Show the partitions, offsets and configuration overrides of topics
    Describe {
        /// The topics [default: all but the internal ones]
        topics: Vec<String>,
    },
    /// List the topics that violate the topic policy, and exit with status 3 if there are any
    Check,
    /// Create topics
    Create(CreateArgs),
    /// Add partitions to a topic, or change its replication factor
    Alter(alter::AlterArgs),
    /// Delete topics and all their records
    Delete {
        /// The topics
        #[arg(required = true)]
        topics: Vec<String>,
        /// Skip topics that do not exist
        #[arg(long)]
        if_exists: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Bring back a deleted topic with its records, within its deletion.grace.ms
    Restore(deleted::RestoreArgs),
    /// Remove a deleted topic permanently before its deletion.grace.ms ends, to free disk space
    Purge(deleted::PurgeArgs),
    /// Delete the oldest records of partitions
    DeleteRecords(DeleteRecordsArgs),
}

#[derive(clap::Args)]
struct CreateArgs {
    /// The topics
    #[arg(required = true)]
    topics: Vec<String>,
    /// The number of partitions [default: the controller's num.partitions]
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The number of replicas [default: the controller's default.replication.factor]
    #[arg(short, long, value_name = "COUNT", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// The brokers of each partition, as in 1:2,2:3
    #[arg(long, value_name = "LIST", value_parser = values::replica_assignment, conflicts_with_all = ["partitions", "replication_factor"])]
    replica_assignment: Option<ReplicaAssignment>,
    /// A configuration override; may be repeated
    #[arg(short, long, value_name = "KEY=VALUE")]
    config: Vec<String>,
    /// Skip topics that already exist
    #[arg(long)]
    if_not_exists: bool,
    /// Only validate the request
    #[arg(long)]
    dry_run: bool,
}

#[derive(clap::Args)]
#[command(group = clap::ArgGroup::new("bound").required(true))]
struct DeleteRecordsArgs {
    /// A topic, or some of its partitions
    #[arg(value_name = "TOPIC[:0,1]", value_parser = values::topic_selection)]
    topic: TopicSelection,
    /// Delete the records before this offset
    #[arg(long, group = "bound", value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    before_offset: Option<i64>,
    /// Delete the records before this time or age, as in 2026-03-01T14:30:00Z, 7d or 90m (minutes)
    #[arg(long, group = "bound", value_name = "TIME", value_parser = values::datetime)]
    before_datetime: Option<TimeSpec>,
    /// Delete all records
    #[arg(long, group = "bound")]
    all: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &TopicsArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    match &args.action {
        Action::List { deleted: true, .. } => deleted::list(cx, client).await?,
        Action::List { sizes: true, internal, .. } => list_sizes(cx, client, *internal).await?,
        Action::List { internal, .. } => {
            let topics = topics::describe(client, None).await?;
            let moving = topics::moving_replicas_if_known(client, &topics).await;
            let items: Vec<_> = topics
                .iter()
                .filter(|it| *internal || !it.is_internal)
                .map(|it| json_value(&summary(cx, it, &moving)))
                .collect();
            cx.out.listing("topics", &items, &["name", "partition_count", "replication_factor"]);
        }
        Action::Describe { topics } => describe(cx, client, topics).await?,
        Action::Check => check::run(cx, client).await?,
        Action::Create(args) => create(cx, client, args).await?,
        Action::Alter(args) => alter::run(cx, client, args).await?,
        Action::Delete { topics, if_exists, confirmation } => {
            delete(cx, client, topics, *if_exists, *confirmation).await?
        }
        Action::Restore(args) => deleted::restore(cx, client, args).await,
        Action::Purge(args) => deleted::purge(cx, client, args).await?,
        Action::DeleteRecords(args) => delete_records(cx, client, args).await?,
    }
    Ok(())
}

fn summary<'a>(cx: &Context<'_>, topic: &'a Topic, moving: &MovingReplicas) -> json::TopicSummary<'a> {
    json::TopicSummary {
        name: &topic.name,
        id: topic.error.is_none().then_some(topic.id.as_str()),
        internal: topic.is_internal,
        partition_count: topic.partitions.len(),
        replication_factor: topic.current_replication_factor(moving),
        error: cx.out.item_error(topic.error.as_ref()),
    }
}

async fn list_sizes(cx: &Context<'_>, client: &AdminClient, internal: bool) -> Result<(), AdminError> {
    let mut topics = topics::describe(client, None).await?;
    topics.retain(|it| internal || !it.is_internal);
    let moving = topics::moving_replicas_if_known(client, &topics).await;
    let (sizes, failure) = leader_sizes(client, &topics).await;
    if let Some(error) = failure {
        cx.out.warn_once(&format!("Some sizes are unknown: {error}"));
    }
    let mut items = Vec::new();
    for topic in &topics {
        // A sum that leaves out a partition would pass for the size of the topic.
        let size_bytes = topic
            .partitions
            .iter()
            .try_fold(0_u64, |sum, it| sum.checked_add(*sizes.get(&(topic.name.clone(), it.index))?));
        let mut item = json_value(&json::TopicSize { summary: summary(cx, topic, &moving), size_bytes });
        if !cx.out.is_json()
            && let Some(bytes) = item["size_bytes"].as_i64()
        {
            item["size"] = Value::String(text::bytes(bytes));
        }
        items.push(item);
    }
    cx.out.listing("topics", &items, &["name", "partition_count", "replication_factor", "size"]);
    Ok(())
}

fn topic_name(item: &Value) -> String {
    format!("topic {}", cell(&item["name"]))
}

async fn describe(cx: &Context<'_>, client: &AdminClient, names: &[String]) -> Result<(), AdminError> {
    let mut topics = topics::describe(client, Some(names).filter(|names| !names.is_empty())).await?;
    topics.retain(|it| !names.is_empty() || !it.is_internal);
    let moving = topics::moving_replicas_if_known(client, &topics).await;
    let names: Vec<_> = topics.iter().map(|it| it.name.clone()).collect();
    let configs = configs::describe(client, ConfigKind::Topic, &names).await?;
    let led = topics.iter().flat_map(|topic| {
        topic.partitions.iter().filter(|it| it.leader.is_some()).map(|it| (topic.name.clone(), it.index))
    });
    let led: Vec<_> = led.collect();
    let (starts, ends) =
        (topics::offsets_at(client, &led, EARLIEST).await?, topics::offsets_at(client, &led, LATEST).await?);
    let mut items = Vec::new();
    for (topic, configs) in topics.iter().zip(configs) {
        let partitions = topic.partitions.iter().map(|it| {
            let key = (topic.name.clone(), it.index);
            let [start, end] = [&starts, &ends].map(|offsets| {
                offsets.get(&key).cloned().unwrap_or(Err(ErrorCode::LeaderNotAvailable.into()))
            });
            json::Partition {
                topic: &topic.name,
                partition: it.index,
                leader: it.leader,
                replicas: &it.replicas,
                isr: &it.isr,
                start_offset: start.as_ref().ok().copied(),
                end_offset: end.as_ref().ok().copied(),
                error: cx.out.item_error(start.and(end).as_ref().err()),
            }
        });
        // The DescribeConfigs permission is separate from Describe, so a user without it still sees the partitions.
        let overrides = configs.ok().map(|all| {
            all.into_iter()
                .filter(|it| it.is_override)
                .map(|it| (it.key, it.value))
                .collect_btree::<BTreeMap<_, _>>()
        });
        items.push(json_value(&json::Topic {
            summary: summary(cx, topic, &moving),
            partitions: partitions.collect(),
            configs: overrides,
        }));
    }
    cx.out.result(&json::Listing::new("topics", &items), |out| {
        for (n, item) in items.iter().filter(|item| item["error"].is_null()).enumerate() {
            if n > 0 {
                out.line("");
            }
            out.field_table(vec![item], &["name", "id", "partition_count", "replication_factor", "configs"]);
            out.line("");
            let partitions = elements(&item["partitions"]);
            out.field_table(
                partitions.iter().collect(),
                &["partition", "leader", "replicas", "isr", "start_offset", "end_offset"],
            );
            out.item_errors(partitions, "topic");
        }
        out.item_errors(&items, "name");
    });
    Ok(())
}

async fn create(cx: &Context<'_>, client: &AdminClient, args: &CreateArgs) -> Result<(), AdminError> {
    let new = NewTopic {
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        assignment: args.replica_assignment.clone().unwrap_or_default().0,
        configs: values::settings(cx.out, &args.config)?,
    };
    let mut items = Vec::new();
    let validated: Vec<_> =
        args.topics.iter().filter(|_| args.dry_run).map(|it| (it.as_str(), &new)).collect();
    let mut results = topics::validate_creation_together(client, &validated).await?;
    for name in &args.topics {
        let result = match results.remove(name) {
            Some(result) => result,
            None => topics::create(client, name, &new, args.dry_run).await.map_err(item_error),
        };
        match result {
            Err(error) if args.if_not_exists && error.code == ErrorCode::TopicAlreadyExists => {}
            result => items.push(cx.out.item(json::TopicName { name }, &result)),
        }
    }
    cx.out.changes("topics", &items, args.dry_run, ["create", "Created"], &topic_name);
    Ok(())
}

async fn delete(
    cx: &Context<'_>,
    client: &AdminClient,
    names: &[String],
    if_exists: bool,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let mut topics = topics::describe(client, Some(names)).await?;
    topics.retain(|it| {
        !(if_exists
            && it.error.as_ref().is_some_and(|error| error.code == ErrorCode::UnknownTopicOrPartition))
    });
    let existing: Vec<_> = topics.iter().filter(|it| it.error.is_none()).map(|it| it.name.as_str()).collect();
    for name in &existing {
        if let Some(loss) = loss_on_deletion(name) {
            cx.out.warn_once(&format!("{name} is an internal topic. Deleting it loses {loss}"));
        }
    }
    if !existing.is_empty() {
        cx.out.confirm(
            confirmation,
            &format!(
                "Delete {} with all records: {}?",
                counted(existing.len(), "topic"),
                existing.join(", ")
            ),
        )?;
    }
    let ids: Vec<_> = topics.iter().map(|it| it.id.clone()).collect();
    let mut items = Vec::new();
    for topic in topics {
        let result = match topic.error {
            Some(error) => Err(error),
            None if confirmation.dry_run => check_protection(cx, client, &topic.name).await,
            None => topics::delete(client, &topic.name).await.map_err(item_error),
        };
        items.push(json::TopicDeletion {
            name: topic.name,
            restorable_until: None,
            error: cx.out.item_error(result.as_ref().err()),
        });
    }
    if !confirmation.dry_run && items.iter().any(|item| item.error.is_none()) {
        deleted::add_expiry(client, &mut items, &ids).await;
    }
    let items: Vec<_> = items.iter().map(json_value).collect();
    cx.out.changes("topics", &items, confirmation.dry_run, ["delete", "Deleted"], &deleted::with_expiry);
    Ok(())
}

fn loss_on_deletion(topic: &str) -> Option<&'static str> {
    Some(match topic {
        CONSUMER_OFFSETS => "the committed offsets of every group, so consumers skip or repeat records",
        TRANSACTION_STATE => "all transaction state, so open transactions block read_committed consumers",
        SHARE_GROUP_STATE => "the positions and acknowledgements of every share group",
        REMOTE_LOG_METADATA => "the list of remote segments, so tiered records become unreadable",
        _ => return None,
    })
}

async fn check_protection(cx: &Context<'_>, client: &AdminClient, name: &str) -> Result<(), KafkaError> {
    let described = configs::describe(client, ConfigKind::Topic, &[name.to_owned()]).await;
    let entries = described.map_err(item_error).and_then(|mut all| all.remove(0)).unwrap_or_else(|error| {
        cx.out.warn_once(&format!("Cannot check whether topic {name} is protected: {error}"));
        Vec::new()
    });
    data_loss::check_protection(name, &entries)
}

async fn delete_records(
    cx: &Context<'_>,
    client: &AdminClient,
    args: &DeleteRecordsArgs,
) -> Result<(), AdminError> {
    let partitions = values::selected_partitions(client, std::slice::from_ref(&args.topic)).await?;
    let ends = topics::offsets_at(client, &partitions, LATEST).await?;
    let cutoff = args.before_datetime.map(|time| time.resolve(cx.env.clock.now()));
    if let Some(warning) = cutoff.and_then(|ms| future_warning(ms, cx.env.clock.now())) {
        cx.out.warn_once(&warning);
    }
    if let Some(ms) = cutoff.filter(|_| !cx.out.is_json()) {
        cx.out.note(&format!("The cutoff is {}", deleted::utc(ms)));
    }
    let mut plan = match cutoff {
        Some(ms) => topics::offsets_at(client, &partitions, ms.max(0)).await?,
        None => ends.clone(),
    };
    for (partition, planned) in &mut plan {
        *planned = planned.clone().and_then(|found| match (args.before_offset, ends[partition].clone()?) {
            (Some(offset), end) if offset > end => Err(KafkaError::new(
                ErrorCode::OffsetOutOfRange,
                format!("The partition ends at offset {end}"),
            )),
            (Some(offset), _) => Ok(offset),
            (None, end) => Ok(if found < 0 { end } else { found }),
        });
    }
    let before: BTreeMap<_, _> = plan
        .iter()
        .filter_map(|(partition, offset)| Some((partition.clone(), offset.clone().ok()?)))
        .collect_btree();
    if !before.is_empty() && !args.confirmation.dry_run {
        cx.out.confirm(
            args.confirmation,
            &format!(
                "Delete records{} from {} of topic {}?",
                cutoff.map(|ms| format!(" before {}", deleted::utc(ms))).unwrap_or_default(),
                counted(before.len(), "partition"),
                args.topic.topic
            ),
        )?;
        plan.extend(topics::delete_records(client, &before).await?);
    }
    let items = plan.iter().map(|(partition, start)| {
        cx.out.item(
            in_partition(partition, json::RecordDeletion { start_offset: start.as_ref().ok().copied() }),
            start,
        )
    });
    cx.out.changes(
        "partitions",
        &items.collect::<Vec<_>>(),
        args.confirmation.dry_run,
        ["delete", "Deleted"],
        &|item| {
            let bound = item["start_offset"].as_i64().map(|offset| format!(" before offset {offset}"));
            format!("the records of {}{}", partition_name(item), bound.unwrap_or_default())
        },
    );
    Ok(())
}
