//! `ottla cluster decommission`: cordons, drains and unregisters brokers.
//!
//! The cluster does this itself if it accepts goals. Otherwise the command does, and keeps no state: each step follows from the metadata,
//! so a second run continues an interrupted one. Replicas leave a broker only through reassignments, which complete once their
//! replacements are in the ISR.

use crate::admin::cluster::{self, ClusterNode, EndpointType, QuorumRole};
use crate::admin::items::has_code;
use crate::admin::partition_states::partition_states;
use crate::admin::reassignment::{self, Move, PlanGoal};
use crate::admin::throttles::{self, Throttles};
use crate::admin::{AdminClient, AdminError, KafkaError, balance, deleted_topics, log_dirs};
use crate::cli::commands::goals::{self, GoalPlan};
use crate::cli::commands::json;
use crate::cli::commands::moves::{self, MoveArgs};
use crate::cli::commands::output::Output;
use crate::schema::balance::{BalanceStatus, Objective};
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
    /// Succeed although the cluster has no record of a broker
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    moves: MoveArgs,
}

impl DecommissionArgs {
    fn names(&self) -> String {
        goals::named("broker", &goals::distinct(&self.brokers))
    }

    fn confirm(&self, out: &Output, summary: &str) -> Result<(), AdminError> {
        let names = self.names();
        out.confirm(
            self.moves.confirmation,
            &format!("Cordon {names}, reassign {summary}, and unregister {names}?"),
        )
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
    let (brokers, dry_run) = (goals::distinct(&args.brokers), args.moves.confirmation.dry_run);
    moves::check_topic_access(client, &format!("Finding the replicas of {}", args.names())).await?;
    let status = goals::balancer(out, client, args.moves.detach_flag()).await?;
    let nodes = cluster::describe(client, EndpointType::Broker).await?.nodes;
    let known = reassignment::known_brokers(&nodes, &partition_states(client).await?);
    let leaving: Vec<NodeId> = brokers.iter().copied().filter(|id| known.contains(id)).collect();
    if status.is_some() && !args.if_exists {
        for &broker in brokers.iter().filter(|id| !known.contains(id)) {
            check_was_decommissioned(client, broker).await?;
        }
    }
    let moved = match &status {
        _ if leaving.is_empty() => Vec::new(),
        Some(status) => run_in_cluster(out, client, args, status, &leaving).await?,
        None => run_in_command(out, client, args, &leaving).await?,
    };
    if !leaving.is_empty() && !dry_run {
        note_voters(out, client, &leaving).await;
    }
    let detached = args.moves.detach && !dry_run && !leaving.is_empty();
    let json = json::Decommission {
        broker: brokers[0],
        brokers: &brokers,
        dry_run,
        detached,
        moves: moved.iter().map(json::Move::from).collect(),
        unregistered: nodes.iter().any(|node| brokers.contains(&node.id)) && !dry_run && !detached,
    };
    out.result(&json, |out| {
        for broker in &brokers {
            out.line(&match () {
                () if !leaving.contains(broker) => {
                    format!("Broker {broker} is not registered and has no replicas.")
                }
                () if dry_run => {
                    format!("Dry run: broker {broker} would be cordoned, drained and unregistered.")
                }
                () if detached => {
                    format!("The cluster is decommissioning broker {broker}. {}.", goals::FOLLOW_HINT)
                }
                () => format!("Broker {broker} has no replicas and is unregistered."),
            });
        }
    });
    Ok(())
}

/// Tells a repeated command from a mistyped id. Only the balancer can, because no request returns the cordon of an unregistered broker.
async fn check_was_decommissioned(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    match balance::preview(client, &[Objective::Decommission { broker, ignores_deleted_topics: true }]).await
    {
        Err(AdminError::Kafka(KafkaError {
            code: code @ ErrorCode::BrokerIdNotRegistered, message, ..
        })) => {
            let why = format!(
                "{}. Nothing was changed. List the brokers with `ottla cluster describe`, or pass --if-exists",
                message.unwrap_or_default()
            );
            Err(KafkaError::new(code, why).into())
        }
        result => result.map(drop),
    }
}

async fn run_in_cluster(
    out: &Output,
    client: &AdminClient,
    args: &DecommissionArgs,
    status: &BalanceStatus,
    leaving: &[NodeId],
) -> Result<Vec<Move>, AdminError> {
    let ignores_deleted_topics = args.ignore_deleted_topics;
    let objectives = leaving.iter().map(|&broker| Objective::Decommission { broker, ignores_deleted_topics });
    let plan = GoalPlan::new(out, client, status, objectives.collect(), args.moves.throttle).await?;
    // A running goal waits for the deleted topics itself.
    if !plan.is_running {
        check_deleted_topics(out, client, args).await?;
    }
    let summary = plan.show(out);
    if !plan.is_running {
        args.confirm(out, &summary)?;
    }
    if args.moves.confirmation.dry_run {
        return Ok(plan.into_expected().moves);
    }
    for &broker in leaving {
        out.note(&format!(
            "To use broker {broker} again, lift its cordon with `{}`",
            moves::uncordon_command(broker)
        ));
    }
    Ok(plan.pursue(out, client, args.moves.detach).await?.moves)
}

async fn run_in_command(
    out: &Output,
    client: &AdminClient,
    args: &DecommissionArgs,
    leaving: &[NodeId],
) -> Result<Vec<Move>, AdminError> {
    let Plan { registered, moves: planned, bytes_to_copy, .. } = plan(out, client, leaving).await?;
    for broker in registered.iter().filter(|node| node.is_fenced).map(|node| node.id) {
        out.warn_once(&format!(
            "Broker {broker} is offline, so its replicas of topics that an ACL hides from this user cannot be found"
        ));
    }
    check_deleted_topics(out, client, args).await?;
    args.confirm(out, &moves::show_plan(out, &planned, bytes_to_copy))?;
    if args.moves.confirmation.dry_run {
        return Ok(planned);
    }
    for node in registered.iter().filter(|node| !node.is_fenced) {
        cordon(out, client, node.id).await?;
    }
    let moved = drain(out, client, args).await?;
    check_deleted_topics(out, client, args).await?;
    for &broker in leaving {
        unregister(client, broker).await?;
    }
    // The brokers are unregistered by now, so a failed check only omits its advice.
    if let Ok(Some(id)) = throttles::throttled_broker(client).await {
        out.note(&format!("Broker {id} has a replication throttle. If a killed run left it, run `ottla reassign cancel --remove-throttles`"));
    }
    Ok(moved)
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
    moves::warn_of_rack_loss(out, &nodes, &planned);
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
    let (names, options) = (args.names(), args.moves.options(false));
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

/// A failed check only omits its advice.
async fn note_voters(out: &Output, client: &AdminClient, brokers: &[NodeId]) {
    let quorum = cluster::quorum(client).await;
    let voters =
        quorum.iter().flat_map(|quorum| &quorum.replicas).filter(|it| it.role != QuorumRole::Observer);
    for broker in voters.map(|it| it.id).filter(|id| brokers.contains(id)) {
        out.note(&format!(
            "Node {broker} is still a voter. Remove it with `ottla cluster controllers remove {broker}`"
        ));
    }
}
