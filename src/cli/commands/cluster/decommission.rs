//! `ottla cluster decommission`: cordons, drains and unregisters a broker.
//!
//! The command keeps no state. Each step follows from the metadata, so a second run continues an interrupted one. Replicas leave the
//! broker only through reassignments, which complete once their replacements are in the ISR.

use crate::admin::cluster::{self, EndpointType, QuorumRole};
use crate::admin::items::has_code;
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, Move};
use crate::admin::throttles::{self, Throttles};
use crate::admin::{AdminClient, AdminError, KafkaError, deleted_topics, log_dirs};
use crate::cli::commands::json;
use crate::cli::commands::moves::{self, MoveOptions, parse_rate};
use crate::cli::commands::output::{Confirmation, Output};
use crate::types::{ErrorCode, NodeId, TopicPartition};

/// Topics that are created before the cordon takes effect need another round of moves.
const ROUNDS_MAX: usize = 5;
/// A name that only an ACL for all topics is expected to match.
const PROBE_TOPIC: &str = ".ottla-decommission";

#[derive(clap::Args)]
pub(super) struct DecommissionArgs {
    /// The id of the broker
    broker: NodeId,
    /// The copy rate of each broker in bytes per second; 0 means unlimited
    #[arg(long, default_value = "50M", value_name = "RATE", value_parser = parse_rate)]
    throttle: u64,
    /// Continue although restorable deleted topics may have replicas on the broker
    #[arg(long)]
    ignore_deleted_topics: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// The work that is left.
struct Plan {
    is_registered: bool,
    is_online: bool,
    moves: Vec<Move>,
    /// The number of moves, at the start of `moves`, that are already in progress.
    resumed: usize,
    bytes_to_copy: u64,
}

pub(super) async fn run(
    out: &Output,
    client: &AdminClient,
    args: &DecommissionArgs,
) -> Result<(), AdminError> {
    let (broker, dry_run) = (args.broker, args.confirmation.dry_run);
    check_topic_access(client, broker).await?;
    let Plan { is_registered, is_online, moves: mut moved, bytes_to_copy, .. } =
        plan(out, client, broker).await?;
    if is_registered && !is_online {
        out.warn_once(&format!(
            "Broker {broker} is offline, so its replicas of topics that an ACL hides from this user cannot be found"
        ));
    }
    let has_work = is_registered || !moved.is_empty();
    if has_work {
        check_deleted_topics(out, client, args).await?;
        let summary = moves::show_plan(out, &moved, bytes_to_copy);
        out.confirm(
            args.confirmation,
            &format!("Cordon broker {broker}, reassign {summary}, and unregister the broker?"),
        )?;
    }
    if has_work && !dry_run {
        if is_online {
            cordon(out, client, broker).await?;
        }
        moved = drain(out, client, args).await?;
        check_deleted_topics(out, client, args).await?;
        unregister(client, broker).await?;
        note_next_steps(out, client, broker).await;
    }
    let items = moved.iter().map(|it| json::Move {
        topic: &it.partition.topic,
        partition: it.partition.partition,
        from: &it.from,
        to: &it.to,
        error: None,
    });
    out.result(
        &json::Decommission {
            broker,
            dry_run,
            moves: items.collect(),
            unregistered: is_registered && !dry_run,
        },
        |out| {
            out.line(&match (has_work, dry_run) {
                (false, _) => format!("Broker {broker} is not registered and has no replicas."),
                (true, true) => {
                    format!("Dry run: broker {broker} would be cordoned, drained and unregistered.")
                }
                (true, false) => format!("Broker {broker} has no replicas and is unregistered."),
            });
        },
    );
    Ok(())
}

/// Listings omit the topics that the user may not describe, so a broker with their last replicas would appear to be empty.
async fn check_topic_access(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    let (names, denied) = ([PROBE_TOPIC.to_owned()], ErrorCode::TopicAuthorizationFailed);
    let response = client.metadata(Some(names.as_slice())).await?;
    if response.topics.iter().any(|topic| topic.error_code == denied.code()) {
        let why = format!("Finding the replicas of broker {broker} needs Describe on all topics");
        return Err(KafkaError::new(denied, why).into());
    }
    Ok(())
}

async fn plan(out: &Output, client: &AdminClient, broker: NodeId) -> Result<Plan, AdminError> {
    let ongoing = reassignment::list(client).await?;
    let nodes = cluster::describe(client, EndpointType::Broker).await?.nodes;
    let mut states = partition_states(client).await?;
    let mut planned = Vec::new();
    for (partition, reassigning) in &ongoing {
        let it = reassigning.to_move(partition);
        if it.to.contains(&broker) || !it.from.contains(&broker) {
            return Err(moves::in_progress(partition));
        }
        if let Some(state) = states.get_mut(partition) {
            state.replicas.clone_from(&it.to);
        }
        planned.push(it);
    }
    let bytes_to_copy = if states.values().any(|state| state.replicas.contains(&broker)) {
        let storage = moves::storage(out, client, &nodes, Some(broker)).await;
        planned.extend(reassignment::plan(&nodes, &states, &storage, Some(broker))?);
        storage.bytes_to_copy(&planned)
    } else {
        moves::copied_bytes(client, &planned).await?.1
    };
    let node = nodes.iter().find(|node| node.id == broker);
    Ok(Plan {
        is_registered: node.is_some(),
        is_online: node.is_some_and(|node| !node.is_fenced),
        moves: planned,
        resumed: ongoing.len(),
        bytes_to_copy,
    })
}

/// Reassignments do not move the logs of deleted topics, and no request reports where they are.
async fn check_deleted_topics(
    out: &Output,
    client: &AdminClient,
    args: &DecommissionArgs,
) -> Result<(), AdminError> {
    if args.ignore_deleted_topics {
        return Ok(());
    }
    let deleted = match deleted_topics::list(client, None).await {
        // Brokers that keep no deleted topics close the connection.
        Err(AdminError::Disconnected(why)) => {
            out.note(&format!("Deleted topics were not checked: {why}"));
            return Ok(());
        }
        result => result?,
    };
    let Some(topic) = deleted.first() else { return Ok(()) };
    Err(AdminError::Other(format!(
        "The deleted topic {} can still be restored, and may have its last replica on broker {}. Restore or purge the topics of \
         `ottla topics list --deleted`, or pass --ignore-deleted-topics",
        topic.name, args.broker
    )))
}

async fn cordon(out: &Output, client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    match client.retrying(async || log_dirs::cordon(client, broker).await).await {
        Ok(()) => out.note(&format!(
            "Cordoned broker {broker}. To use this id again, run `{}`",
            moves::uncordon_command(broker)
        )),
        // Cordons need metadata.version 4.3-IV0.
        Err(AdminError::Kafka(error)) if error.code == ErrorCode::InvalidConfig => {
            out.note(&format!(
                "Cannot cordon broker {broker} ({error}). Create no topics until this command ends"
            ));
        }
        Err(error) => return Err(error),
    }
    Ok(())
}

/// Returns the completed moves, once the broker has no replicas.
async fn drain(out: &Output, client: &AdminClient, args: &DecommissionArgs) -> Result<Vec<Move>, AdminError> {
    let broker = args.broker;
    let options = MoveOptions {
        confirmation: args.confirmation,
        throttle: args.throttle,
        waits: true,
        elects_all: false,
    };
    let mut moved = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let round = plan(out, client, broker).await?;
        if round.moves.is_empty() {
            if round.is_online {
                client.retrying(async || check_empty(client, broker).await).await?;
            }
            return Ok(moved);
        }
        // A killed run leaves its throttles, which this run would otherwise restore as the previous settings.
        Throttles::of_moves(client, &round.moves[..round.resumed]).await?.restore(client).await?;
        let (errors, _) = moves::carry_out(out, client, &round.moves, &options).await?;
        if let Some((partition, error)) = errors.first_key_value() {
            return Err(AdminError::Other(format!(
                "Cannot move {partition}, so broker {broker} stays registered: {error}"
            )));
        }
        moved.extend(round.moves);
    }
    Err(AdminError::Other(format!(
        "Broker {broker} keeps getting new replicas. Stop creating topics, and run the command again"
    )))
}

/// Metadata omits the topics that this user may not describe, but the broker's log directories list them.
async fn check_empty(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    let dirs = log_dirs::describe(client, broker, &[]).await?;
    let left: Option<&TopicPartition> = dirs.iter().flat_map(|dir| dir.replicas.keys()).next();
    let Some(partition) = left else { return Ok(()) };
    let why = format!(
        "Broker {broker} still has {partition} and stays registered. Run the command again as a user who may describe all topics"
    );
    Err(KafkaError::new(ErrorCode::RequestTimedOut, why).into())
}

async fn unregister(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    let result = client.retrying(async || cluster::unregister(client, broker).await).await;
    if !has_code(&result, ErrorCode::BrokerIdNotRegistered) {
        result?;
    }
    // Without a cordon, a topic can be created between the last check and the request.
    let states = partition_states(client).await?;
    let Some((partition, _)) = states.iter().find(|(_, state)| state.replicas.contains(&broker)) else {
        return Ok(());
    };
    Err(AdminError::Other(format!(
        "{partition} was placed on broker {broker} while it was being unregistered. Restart the broker, and run the command again"
    )))
}

/// The broker is unregistered by now, so a failed check only omits its advice.
async fn note_next_steps(out: &Output, client: &AdminClient, broker: NodeId) {
    if let Ok(Some(id)) = throttles::throttled_broker(client).await {
        out.note(&format!("Broker {id} has a replication throttle. If a killed run left it, run `ottla reassign cancel --remove-throttles`"));
    }
    let quorum = cluster::quorum(client).await;
    if quorum.is_ok_and(|quorum| {
        quorum.replicas.iter().any(|it| it.id == broker && it.role != QuorumRole::Observer)
    }) {
        out.note(&format!(
            "Node {broker} is still a voter. Remove it with `ottla cluster controllers remove {broker}`"
        ));
    }
}
