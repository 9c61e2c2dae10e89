//! `ottla cluster decommission`: cordons, drains and unregisters brokers.
//!
//! The command keeps no state. Each step follows from the metadata, so a second run continues an interrupted one. Replicas leave a
//! broker only through reassignments, which complete once their replacements are in the ISR.

use crate::admin::cluster::{self, ClusterNode, EndpointType, QuorumRole};
use crate::admin::items::has_code;
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, Move, PlanGoal};
use crate::admin::throttles::{self, Throttles};
use crate::admin::{AdminClient, AdminError, KafkaError, deleted_topics, log_dirs};
use crate::cli::commands::json;
use crate::cli::commands::moves::{self, MoveArgs, MoveOptions};
use crate::cli::commands::output::Output;
use crate::telemetry::text::id_list;
use crate::types::{ErrorCode, NodeId, TopicPartition};

/// Topics that are created before the cordon takes effect need another round of moves.
const ROUNDS_MAX: usize = 5;

#[derive(clap::Args)]
pub(super) struct DecommissionArgs {
    /// The ids of the brokers
    #[arg(required = true, value_delimiter = ',')]
    brokers: Vec<NodeId>,
    /// Continue although restorable deleted topics may have replicas on the brokers
    #[arg(long)]
    ignore_deleted_topics: bool,
    #[command(flatten)]
    moves: MoveArgs,
}

impl DecommissionArgs {
    /// "broker 4" or "brokers [4,5]".
    fn names(&self) -> String {
        match &self.brokers[..] {
            [only] => format!("broker {only}"),
            several => format!("brokers {}", id_list(several)),
        }
    }
}

/// The work that is left.
struct Plan {
    /// The leaving brokers that are registered.
    registered: Vec<ClusterNode>,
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
    let (names, dry_run) = (args.names(), args.moves.confirmation.dry_run);
    moves::check_topic_access(client, &format!("Finding the replicas of {names}")).await?;
    let Plan { registered, moves: mut moved, bytes_to_copy, .. } = plan(out, client, &args.brokers).await?;
    for broker in registered.iter().filter(|node| node.is_fenced).map(|node| node.id) {
        out.warn_once(&format!(
            "Broker {broker} is offline, so its replicas of topics that an ACL hides from this user cannot be found"
        ));
    }
    let mut leaving = args.brokers.clone();
    leaving.retain(|id| {
        registered.iter().any(|node| node.id == *id) || moved.iter().any(|it| it.from.contains(id))
    });
    if !leaving.is_empty() {
        check_deleted_topics(out, client, args).await?;
        let summary = moves::show_plan(out, &moved, bytes_to_copy);
        out.confirm(
            args.moves.confirmation,
            &format!("Cordon {names}, reassign {summary}, and unregister {names}?"),
        )?;
    }
    if !leaving.is_empty() && !dry_run {
        for node in registered.iter().filter(|node| !node.is_fenced) {
            cordon(out, client, node.id).await?;
        }
        moved = drain(out, client, args).await?;
        check_deleted_topics(out, client, args).await?;
        for &broker in &leaving {
            unregister(client, broker).await?;
        }
        note_next_steps(out, client, &leaving).await;
    }
    let items = moved.iter().map(|it| json::Move {
        topic: &it.partition.topic,
        partition: it.partition.partition,
        from: &it.from,
        to: &it.to,
        error: None,
    });
    let json = json::Decommission {
        broker: args.brokers[0],
        brokers: &args.brokers,
        dry_run,
        moves: items.collect(),
        unregistered: !registered.is_empty() && !dry_run,
    };
    out.result(&json, |out| {
        for broker in &args.brokers {
            out.line(&match (leaving.contains(broker), dry_run) {
                (false, _) => format!("Broker {broker} is not registered and has no replicas."),
                (true, true) => {
                    format!("Dry run: broker {broker} would be cordoned, drained and unregistered.")
                }
                (true, false) => format!("Broker {broker} has no replicas and is unregistered."),
            });
        }
    });
    Ok(())
}

async fn plan(out: &Output, client: &AdminClient, brokers: &[NodeId]) -> Result<Plan, AdminError> {
    let ongoing = reassignment::list(client).await?;
    let mut nodes = cluster::describe(client, EndpointType::Broker).await?.nodes;
    let mut states = partition_states(client).await?;
    let has_leaving = |replicas: &[NodeId]| replicas.iter().any(|id| brokers.contains(id));
    let mut planned = Vec::new();
    for (partition, reassigning) in &ongoing {
        let it = reassigning.to_move(partition);
        if has_leaving(&it.to) || !has_leaving(&it.from) {
            return Err(moves::in_progress(partition));
        }
        if let Some(state) = states.get_mut(partition) {
            state.replicas.clone_from(&it.to);
        }
        planned.push(it);
    }
    let bytes_to_copy = if states.values().any(|state| has_leaving(&state.replicas)) {
        let storage = moves::storage(out, client, &nodes, brokers).await;
        // An earlier run may have finished with some of the brokers.
        let mut drained = reassignment::known_brokers(&nodes, &states);
        drained.retain(|id| brokers.contains(id));
        planned.extend(reassignment::plan(&nodes, &states, &storage, PlanGoal::Drain(&drained))?);
        storage.bytes_to_copy(&planned)
    } else {
        moves::copied_bytes(client, &planned).await?.1
    };
    nodes.retain(|node| brokers.contains(&node.id));
    Ok(Plan { registered: nodes, moves: planned, resumed: ongoing.len(), bytes_to_copy })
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
        "The deleted topic {} can still be restored, and may have its last replica on {}. Restore or purge the topics of \
         `ottla topics list --deleted`, or pass --ignore-deleted-topics",
        topic.name,
        args.names()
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

/// Returns the completed moves, once the brokers have no replicas.
async fn drain(out: &Output, client: &AdminClient, args: &DecommissionArgs) -> Result<Vec<Move>, AdminError> {
    let names = args.names();
    let options = MoveOptions {
        confirmation: args.moves.confirmation,
        throttle: args.moves.throttle,
        waits: true,
        elects_all: false,
    };
    let mut moved = Vec::new();
    for _ in 0..ROUNDS_MAX {
        let round = plan(out, client, &args.brokers).await?;
        if round.moves.is_empty() {
            for broker in round.registered.iter().filter(|node| !node.is_fenced).map(|node| node.id) {
                client.retrying(async || check_empty(client, broker).await).await?;
            }
            return Ok(moved);
        }
        // A killed run leaves its throttles, which this run would otherwise restore as the previous settings.
        Throttles::of_moves(client, &round.moves[..round.resumed]).await?.restore(client).await?;
        let (errors, _) = moves::carry_out(out, client, &round.moves, &options).await?;
        if let Some((partition, error)) = errors.first_key_value() {
            return Err(AdminError::Other(format!(
                "Cannot move {partition}, so {names} cannot be unregistered: {error}"
            )));
        }
        moved.extend(round.moves);
    }
    Err(AdminError::Other(format!(
        "New replicas keep being placed on {names}. Stop creating topics, and run the command again"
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

/// The brokers are unregistered by now, so a failed check only omits its advice.
async fn note_next_steps(out: &Output, client: &AdminClient, brokers: &[NodeId]) {
    if let Ok(Some(id)) = throttles::throttled_broker(client).await {
        out.note(&format!("Broker {id} has a replication throttle. If a killed run left it, run `ottla reassign cancel --remove-throttles`"));
    }
    let quorum = cluster::quorum(client).await;
    let voters =
        quorum.iter().flat_map(|quorum| &quorum.replicas).filter(|it| it.role != QuorumRole::Observer);
    for broker in voters.map(|it| it.id).filter(|id| brokers.contains(id)) {
        out.note(&format!(
            "Node {broker} is still a voter. Remove it with `ottla cluster controllers remove {broker}`"
        ));
    }
}
