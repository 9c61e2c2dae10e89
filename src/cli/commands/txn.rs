//! `ottla txn`.

use super::output::Confirmation;
use super::report::in_partition;
use super::values::{self, TopicSelection};
use super::{CommonArgs, Context, json};
use crate::admin::items::{Partition, PartitionResults, item_error};
use crate::admin::{AdminClient, AdminError, topics, transactions};
use crate::config::internal_topics::TRANSACTION_STATE;
use crate::schema::api::describe_producers_response::ProducerState;
use crate::telemetry::text::json_value;
use crate::types::Ms;

#[derive(clap::Args)]
pub(in crate::cli) struct TxnArgs {
    #[command(subcommand)]
    action: Action,
    #[command(flatten)]
    pub(in crate::cli) common: CommonArgs,
}

#[derive(clap::Subcommand)]
enum Action {
    /// List transactional ids
    List {
        /// Only transactions in this state, such as Ongoing; may be repeated
        #[arg(long)]
        state: Vec<String>,
    },
    /// Show the state and the partitions of transactions
    Describe {
        /// The transactional ids
        #[arg(required = true)]
        transactional_ids: Vec<String>,
    },
    /// List the idempotent and transactional producers of partitions
    Producers {
        /// The topics, or some of their partitions
        #[arg(required = true, value_name = "TOPIC[:0,1]", value_parser = values::topic_selection)]
        topics: Vec<TopicSelection>,
    },
    /// Find open transactions that no coordinator will complete, and that block read_committed consumers
    FindHanging {
        /// The topics or partitions to check [default: all]
        #[arg(value_name = "TOPIC[:0,1]", value_parser = values::topic_selection)]
        topics: Vec<TopicSelection>,
        /// Skip transactions that were written to more recently; use the broker's transaction.max.timeout.ms
        #[arg(long, value_name = "DURATION", default_value = "15m", value_parser = values::duration)]
        older_than: Ms,
    },
    /// Abort a transaction by fencing its producer, or a hanging transaction in one partition
    Abort {
        /// The transactional id whose producer is fenced
        #[arg(required_unless_present = "topic", conflicts_with_all = ["topic", "partition", "start_offset"])]
        transactional_id: Option<String>,
        /// The topic of a hanging transaction
        #[arg(short, long, requires_all = ["partition", "start_offset"])]
        topic: Option<String>,
        /// Its partition
        #[arg(short, long)]
        partition: Option<i32>,
        /// Its first offset, as find-hanging shows it
        #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
        start_offset: Option<i64>,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

pub(in crate::cli) async fn run(cx: &Context<'_>, args: &TxnArgs) -> Result<(), AdminError> {
    let client = &cx.connect().await?;
    match &args.action {
        Action::List { state } => {
            let items = transactions::list(client, state, &[]).await?.into_iter().map(|it| {
                json_value(&json::TransactionListing {
                    transactional_id: &it.id,
                    state: &it.state,
                    producer_id: it.producer_id,
                    coordinator: it.coordinator,
                    error: None,
                })
            });
            cx.out.listing(
                "transactions",
                &items.collect::<Vec<_>>(),
                &["transactional_id", "state", "producer_id", "coordinator"],
            );
            warn_of_offline_coordinators(cx, client).await?;
        }
        Action::Describe { transactional_ids } => describe(cx, client, transactional_ids).await,
        Action::Producers { topics } => {
            print_producers(
                cx,
                &transactions::producers(client, &values::selected_partitions(client, topics).await?).await?,
            );
        }
        Action::FindHanging { topics, older_than } => {
            let mut partitions = values::selected_partitions(client, topics).await?;
            if topics.is_empty() {
                for topic in topics::describe(client, None).await? {
                    partitions.extend(topic.partitions.iter().map(|it| (topic.name.clone(), it.index)));
                }
            }
            print_producers(
                cx,
                &transactions::find_hanging(
                    client,
                    &partitions,
                    cx.env.clock.now().saturating_sub(*older_than),
                )
                .await?,
            );
        }
        Action::Abort { transactional_id: Some(id), confirmation, .. } => {
            fence(cx, client, id, *confirmation).await?
        }
        Action::Abort {
            topic: Some(topic),
            partition: Some(index),
            start_offset: Some(offset),
            confirmation,
            ..
        } => {
            abort_hanging(cx, client, (topic.clone(), *index), *offset, *confirmation).await?;
        }
        Action::Abort { .. } => {
            return Err(AdminError::Usage(
                "Pass a transactional id, or --topic, --partition and --start-offset".to_owned(),
            ));
        }
    }
    Ok(())
}

/// ListTransactions omits the ids of an offline coordinator without an error.
async fn warn_of_offline_coordinators(cx: &Context<'_>, client: &AdminClient) -> Result<(), AdminError> {
    let described = topics::describe(client, Some(&[TRANSACTION_STATE.to_owned()])).await?;
    let partitions = described.iter().flat_map(|topic| &topic.partitions);
    let offline = partitions.filter(|it| it.leader.is_none()).count();
    if offline > 0 {
        cx.out.warn_once(&format!(
            "The list may be incomplete: {TRANSACTION_STATE} has no leader for {offline} of its partitions"
        ));
    }
    Ok(())
}

async fn describe(cx: &Context<'_>, client: &AdminClient, ids: &[String]) {
    let mut items = Vec::new();
    for id in ids {
        let result = transactions::describe(client, id).await.map_err(item_error);
        let found = result.as_ref().ok();
        let fields = json::Transaction {
            transactional_id: id,
            state: found.map(|it| it.state.as_str()),
            producer_id: found.map(|it| it.producer_id),
            producer_epoch: found.map(|it| it.producer_epoch),
            coordinator: found.map(|it| it.coordinator),
            timeout_ms: found.map(|it| it.timeout_ms),
            start_time_ms: found.and_then(|it| it.start_time_ms),
            partitions: found.map(|it| &it.partitions),
        };
        items.push(cx.out.item(fields, &result));
    }
    let columns = [
        "transactional_id",
        "state",
        "producer_id",
        "producer_epoch",
        "coordinator",
        "timeout_ms",
        "start_time_ms",
        "partitions",
    ];
    cx.out.listing("transactions", &items, &columns);
}

fn print_producers(cx: &Context<'_>, found: &PartitionResults<Vec<ProducerState>>) {
    let mut items = Vec::new();
    for (partition, result) in found {
        let item = |producer: Option<&ProducerState>| {
            let fields = json::Producer {
                producer_id: producer.map(|it| it.producer_id.0),
                producer_epoch: producer.map(|it| it.producer_epoch),
                last_sequence: producer.map(|it| it.last_sequence),
                last_timestamp_ms: producer.map(|it| it.last_timestamp),
                start_offset: producer.map(|it| it.current_txn_start_offset).filter(|offset| *offset >= 0),
            };
            cx.out.item(in_partition(partition, fields), result)
        };
        match result {
            Ok(producers) => items.extend(producers.iter().map(Some).map(item)),
            Err(_) => items.push(item(None)),
        }
    }
    cx.out.listing(
        "producers",
        &items,
        &[
            "topic",
            "partition",
            "producer_id",
            "producer_epoch",
            "last_sequence",
            "last_timestamp_ms",
            "start_offset",
        ],
    );
}

async fn fence(
    cx: &Context<'_>,
    client: &AdminClient,
    id: &str,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let transaction = transactions::describe(client, id).await?;
    if transaction.state != "Ongoing" {
        return Err(AdminError::Other(format!(
            "Transactional id {id} has no open transaction: its state is {}",
            transaction.state
        )));
    }
    cx.out.confirm(confirmation, &format!("Abort the transaction of {id} and fence its producer?"))?;
    let result = if confirmation.dry_run {
        Ok(())
    } else {
        transactions::fence(client, id, transaction.timeout_ms).await
    };
    let fields = json::AbortedTransaction {
        transactional_id: Some(id),
        producer_id: transaction.producer_id,
        topic: None,
        partition: None,
    };
    let item = cx.out.item(fields, &result.map_err(item_error));
    cx.out.changes("transactions", &[item], confirmation.dry_run, ["abort", "Aborted"], &|_| {
        format!("the transaction of {id}")
    });
    Ok(())
}

async fn abort_hanging(
    cx: &Context<'_>,
    client: &AdminClient,
    partition: Partition,
    offset: i64,
    confirmation: Confirmation,
) -> Result<(), AdminError> {
    let name = format!("transaction at offset {offset} of {}-{}", partition.0, partition.1);
    let producers = transactions::producers(client, std::slice::from_ref(&partition))
        .await?
        .remove(&partition)
        .transpose()?;
    let producer = producers.into_iter().flatten().find(|it| it.current_txn_start_offset == offset);
    let producer = producer.ok_or_else(|| {
        AdminError::Other(format!(
            "There is no open {name}. List the start offsets with `ottla txn producers`"
        ))
    })?;
    cx.out.confirm(
        confirmation,
        &format!("Abort the {name}? Unless it is hanging, this breaks its atomicity."),
    )?;
    let result = if confirmation.dry_run {
        Ok(())
    } else {
        transactions::write_abort_marker(client, &partition, &producer).await
    };
    let fields = json::AbortedTransaction {
        transactional_id: None,
        producer_id: producer.producer_id.0,
        topic: Some(&partition.0),
        partition: Some(partition.1),
    };
    let item = cx.out.item(fields, &result.map_err(item_error));
    cx.out.changes("transactions", &[item], confirmation.dry_run, ["abort", "Aborted"], &|_| {
        format!("the {name}")
    });
    Ok(())
}
