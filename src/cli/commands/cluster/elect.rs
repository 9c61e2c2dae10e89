//! `ottla cluster elect`.

use crate::admin::elections::{self, ElectionType};
use crate::admin::partition_states::partition_states;
use crate::admin::{AdminClient, AdminError, topics};
use crate::cli::commands::json;
use crate::cli::commands::output::{Confirmation, Output};
use crate::cli::commands::report::partition_name;
use crate::telemetry::text::counted;
use crate::types::{CollectBTree, PartitionIndex, TopicPartition};

#[derive(clap::Args)]
pub(super) struct ElectArgs {
    /// The topic [default: all]
    topic: Option<String>,
    /// Only this partition
    #[arg(short, long, requires = "topic")]
    partition: Option<PartitionIndex>,
    /// Give offline partitions a leader from outside the ISR; the records that it lacks are lost
    #[arg(long)]
    unclean: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub(super) async fn run(out: &Output, client: &AdminClient, args: &ElectArgs) -> Result<(), AdminError> {
    if let Some(topic) = &args.topic {
        // A misspelled name must not be reported as nothing to elect.
        topics::partitions(client, topic, args.partition.as_slice()).await?;
    }
    let (election, leader) = if args.unclean {
        (ElectionType::Unclean, "a leader")
    } else {
        (ElectionType::Preferred, "the preferred leader")
    };
    let mut states = partition_states(client).await?;
    states.retain(|it, state| {
        args.topic.as_ref().is_none_or(|topic| *topic == *it.topic)
            && args.partition.is_none_or(|index| index == it.partition)
            && election.is_needed(state)
    });
    let partitions: Vec<&TopicPartition> = states.keys().collect();
    if args.unclean && !partitions.is_empty() {
        let count = counted(partitions.len(), "partition");
        let question = format!(
            "An unclean election permanently loses the records that the new leader lacks. Run it for {count}?"
        );
        out.confirm(args.confirmation, &question)?;
    }
    let mut results = match args.confirmation.dry_run {
        false => elections::elect(client, election, &partitions).await?,
        true => states.keys().map(|it| (it.clone(), Ok(true))).collect_btree(),
    };
    if !args.unclean && !args.confirmation.dry_run {
        elections::confirm_preferred(client, &mut results).await?;
    }
    let mut items = Vec::new();
    for (it, result) in results.iter().filter(|(_, result)| !matches!(result, Ok(false))) {
        items.push(out.item(json::Election { topic: &it.topic, partition: it.partition }, result));
    }
    out.changes("elections", &items, args.confirmation.dry_run, ["elect", "Elected"], &|item| {
        format!("{leader} of {}", partition_name(item))
    });
    Ok(())
}
