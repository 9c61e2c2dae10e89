//! Shows, confirms and carries out replica moves from the command's own process.
//!
//! `reassign start` always works this way. The other commands do only if the cluster accepts no [goals](super::goals).

use std::collections::BTreeSet;
use std::time::Duration;

use indicatif::HumanBytes;
use tokio::time::sleep;

use super::Context;
use super::interrupt::interrupted;
use super::json;
use super::output::{Confirmation, Output};
use super::partition_file::Assignments;
use crate::admin::cluster::{self, ClusterNode, EndpointType};
use crate::admin::elections::{self, ElectionType};
use crate::admin::partition_states::{partition_states, replica_sizes};
use crate::admin::rack_loss;
use crate::admin::reassignment::{self, ClusterStorage, Move, PartitionErrors, PlanGoal};
use crate::admin::throttles::Throttles;
use crate::admin::{AdminClient, AdminError, KafkaError, log_dirs};
use crate::telemetry::text::{counted, id_list};
use crate::types::{CollectBTree, ErrorCode, NodeId, TopicPartition};

const POLL_INTERVAL_MAX: Duration = Duration::from_secs(2);
const DEFAULT_THROTTLE: u64 = 50 << 20;
/// A name that only an ACL for all topics is expected to match.
const PROBE_TOPIC: &str = ".ottla-decommission";

#[derive(clap::Args)]
pub(super) struct MoveArgs {
    /// The most bytes per second that a broker copies; 0 means no cap [default: no cap, or 50M if the cluster has no balancer]
    #[arg(long, value_name = "RATE", value_parser = parse_rate)]
    pub(super) throttle: Option<u64>,
    /// Return once the cluster has the goal, without waiting for the moves
    #[arg(long)]
    pub(super) detach: bool,
    #[command(flatten)]
    pub(super) confirmation: Confirmation,
}

impl MoveArgs {
    pub(super) fn detach_flag(&self) -> Option<&'static str> {
        self.detach.then_some("--detach")
    }

    pub(super) fn options(&self, elects_all: bool) -> MoveOptions {
        let throttle = self.throttle.unwrap_or(DEFAULT_THROTTLE);
        MoveOptions { confirmation: self.confirmation, throttle, waits: true, elects_all }
    }
}

pub(super) struct MoveOptions {
    pub(super) confirmation: Confirmation,
    /// Bytes per second and broker; 0 means no throttle.
    pub(super) throttle: u64,
    pub(super) waits: bool,
    /// Also elects the preferred leaders of partitions that do not move.
    pub(super) elects_all: bool,
}

/// Parses bytes per second, with an optional K, M or G.
pub(super) fn parse_rate(text: &str) -> Result<u64, &'static str> {
    let rate =
        text.parse::<u64>().ok().or_else(|| crate::admin::units::parse_bytes(text).map(i64::unsigned_abs));
    rate.ok_or("use bytes per second, such as 500K or 50M")
}

/// The error for a reassignment that prevents a plan.
pub(super) fn in_progress(partition: &TopicPartition) -> AdminError {
    AdminError::Other(format!(
        "{partition} is being reassigned. Wait until `ottla reassign list` is empty, or run `ottla reassign cancel`"
    ))
}

pub(super) fn uncordon_command(broker: NodeId) -> String {
    format!("ottla configs delete --broker {broker} cordoned.log.dirs")
}

/// Listings omit the topics that the user may not describe, so `action` would appear to be complete without them.
pub(super) async fn check_topic_access(client: &AdminClient, action: &str) -> Result<(), AdminError> {
    let (names, denied) = ([PROBE_TOPIC.to_owned()], ErrorCode::TopicAuthorizationFailed);
    let response = client.metadata(Some(names.as_slice())).await?;
    if response.topics.iter().any(|topic| topic.error_code == denied.code()) {
        return Err(KafkaError::new(denied, format!("{action} needs Describe on all topics")).into());
    }
    Ok(())
}

/// Reads the sizes and cordons of the online brokers, and notes what limits the plan.
pub(in crate::cli) async fn storage(
    out: &Output,
    client: &AdminClient,
    nodes: &[ClusterNode],
    drained: &[NodeId],
) -> ClusterStorage {
    let mut storage = ClusterStorage::default();
    for id in nodes.iter().filter(|node| !node.is_fenced).map(|node| node.id) {
        let dirs = match log_dirs::describe(client, id, &[]).await {
            Ok(dirs) => dirs,
            Err(error) => {
                out.note(&format!("The plan ignores the sizes and cordons of broker {id}: {error}"));
                continue;
            }
        };
        if !drained.contains(&id)
            && !dirs.is_empty()
            && dirs.iter().all(|dir| dir.is_cordoned || dir.status.is_err())
        {
            out.note(&format!(
                "Broker {id} is cordoned and gets no replicas. To use it, run `{}`",
                uncordon_command(id)
            ));
            storage.cordoned.insert(id);
        }
        for (partition, log) in dirs.into_iter().flat_map(|dir| dir.replicas) {
            let size = storage.sizes.entry(partition).or_default();
            *size = log.bytes.max(*size);
        }
    }
    storage
}

/// A move for each of `targets`, if all of them name existing partitions and usable brokers.
pub(in crate::cli) async fn validated(
    client: &AdminClient,
    targets: &Assignments,
) -> Result<Vec<Move>, AdminError> {
    let (states, online, mut moves) =
        (partition_states(client).await?, client.broker_ids().await?, Vec::new());
    for (partition, target) in targets {
        let to = target.replicas.clone();
        let invalid = |why: String| {
            AdminError::Other(format!("Cannot reassign {partition}: {why}. Nothing was changed"))
        };
        let from = states
            .get(partition)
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
        moves.push(Move { partition: partition.clone(), from, to });
    }
    Ok(moves)
}

/// The moves that reach `goal`, and the bytes that they copy.
pub(super) async fn plan(
    out: &Output,
    client: &AdminClient,
    goal: PlanGoal<'_>,
) -> Result<(Vec<Move>, u64), AdminError> {
    if let Some(partition) = reassignment::list(client).await?.keys().next() {
        return Err(in_progress(partition));
    }
    let nodes = cluster::describe(client, EndpointType::Broker).await?.nodes;
    let storage = storage(out, client, &nodes, goal.drained()).await;
    let moves = reassignment::plan(&nodes, &partition_states(client).await?, &storage, goal)?;
    let bytes = storage.bytes_to_copy(&moves);
    warn_of_rack_loss(out, &nodes, &moves);
    Ok((moves, bytes))
}

pub(super) fn warn_of_rack_loss(out: &Output, nodes: &[ClusterNode], moves: &[Move]) {
    let rack_of = |id| nodes.iter().find(|it| it.id == id)?.rack.as_deref();
    let moves = moves.iter().map(|it| (&it.partition, &*it.from, &*it.to));
    rack_loss::warning(moves, rack_of).inspect(|it| out.warn_once(it));
}

pub(super) async fn execute(
    context: &Context<'_>,
    client: &AdminClient,
    moves: &[Move],
    bytes: u64,
    options: MoveOptions,
) -> Result<(), AdminError> {
    let (out, dry_run) = (context.out, options.confirmation.dry_run);
    let summary = show_plan(out, moves, bytes);
    if !moves.is_empty() {
        out.confirm(options.confirmation, &format!("Reassign {summary}?"))?;
    }
    let (mut errors, elected) =
        if dry_run { (PartitionErrors::new(), 0) } else { carry_out(out, client, moves, &options).await? };
    if options.waits && !dry_run && !moves.is_empty() {
        // A reassignment also disappears when its topic is deleted.
        let states = client.retrying(async || partition_states(client).await).await?;
        for it in moves.iter().filter(|it| !states.contains_key(&it.partition)) {
            let deleted =
                KafkaError::new(ErrorCode::UnknownTopicOrPartition, "The topic was deleted during the move");
            errors.entry(it.partition.clone()).or_insert(deleted);
        }
    }
    let items =
        moves.iter().map(|it| json::Move { error: out.item_error(errors.get(&it.partition)), ..it.into() });
    let json = json::Moves {
        dry_run,
        detached: !options.waits && !dry_run,
        moves: items.collect(),
        log_dir_moves: Vec::new(),
        bytes,
        leaders_elected: elected,
    };
    out.result(&json, |out| {
        errors.iter().for_each(|(partition, error)| out.note(&format!("{partition}: {error}")));
        let (moved, leaders) =
            (counted(moves.len() - errors.len(), "partition"), counted(elected, "preferred leader"));
        out.line(&match () {
            () if moves.is_empty() && elected == 0 => "Nothing to move.".to_owned(),
            () if dry_run => "Dry run: nothing was changed.".to_owned(),
            () if options.waits => format!("Reassigned {moved} and elected {leaders}."),
            () => format!("Started to reassign {moved}. Follow it with `ottla reassign list`."),
        });
    });
    Ok(())
}

/// Prints the moves, which copy `bytes`, and returns a summary for the confirmation.
pub(super) fn show_plan(out: &Output, moves: &[Move], bytes: u64) -> String {
    let copies = counted(moves.iter().flat_map(Move::adding).count(), "replica");
    let mut summary =
        format!("{}, copying {copies} ({})", counted(moves.len(), "partition"), HumanBytes(bytes));
    let removed: usize = moves.iter().map(|it| it.from.len().saturating_sub(it.to.len())).sum();
    if removed > 0 {
        summary += &format!(" and deleting {} without replacement", counted(removed, "replica"));
    }
    if !moves.is_empty() && !out.is_json() {
        out.table(
            &["PARTITION", "FROM", "TO"],
            moves.iter().map(|it| vec![it.partition.to_string(), id_list(&it.from), id_list(&it.to)]),
        );
        out.line(&format!("The plan reassigns {summary}."));
    }
    summary
}

/// Returns the moves that the controller rejected, and the number of elections.
pub(super) async fn carry_out(
    out: &Output,
    client: &AdminClient,
    moves: &[Move],
    options: &MoveOptions,
) -> Result<(PartitionErrors, usize), AdminError> {
    let (mut errors, mut elected) = (PartitionErrors::new(), 0);
    let (interrupted, mut throttles) = (interrupted()?, Throttles::default());
    let work = async {
        if options.throttle > 0 {
            throttles.apply(client, moves, options.throttle).await?;
        }
        errors = reassignment::alter(
            client,
            &moves.iter().map(|it| (&it.partition, Some(it.to.as_slice()))).collect::<Vec<_>>(),
        )
        .await?;
        if options.waits { wait(out, client, moves, &errors).await } else { Ok(()) }
    };
    let mut result = tokio::select! {
        biased;
        () = interrupted => Err(AdminError::Other("Interrupted".to_owned())),
        result = work => result,
    };
    if let Err(error) = result {
        // Without their throttles, the remaining moves would run at full speed.
        let state = match reassignment::alter(
            client,
            &moves.iter().map(|it| (&it.partition, None)).collect::<Vec<_>>(),
        )
        .await
        {
            Ok(_) => "Unfinished moves were cancelled; run the command again to continue",
            Err(_) => "Moves may still be running; check `ottla reassign list`",
        };
        result = Err(AdminError::Other(format!("{error}. {state}")));
    }
    let restored = throttles.restore(client).await;
    if let (Err(_), Err(error)) = (&result, &restored) {
        out.note(&error.to_string());
    }
    result.and(restored)?;
    if options.waits {
        let started: Vec<_> = moves.iter().filter(|it| !errors.contains_key(&it.partition)).collect();
        elected = elect_leaders(client, &started, options.elects_all).await?;
    }
    Ok((errors, elected))
}

/// The bytes that the new replicas have, and the bytes that they need.
pub(super) async fn copied_bytes(client: &AdminClient, moves: &[Move]) -> Result<(u64, u64), AdminError> {
    let involved: BTreeSet<_> = moves.iter().flat_map(|it| it.from.iter().chain(&it.to)).collect_btree();
    let mut brokers = client.retrying(async || client.broker_ids().await).await?;
    brokers.retain(|broker| involved.contains(broker));
    let (sizes, mut done, mut total) = (replica_sizes(client, brokers).await, 0, 0);
    for it in moves {
        let size_on = |broker| sizes.get(&(it.partition.clone(), broker)).copied().unwrap_or(0);
        let size = it.from.iter().chain(&it.to).map(|broker| size_on(*broker)).max().unwrap_or(0);
        it.adding().for_each(|broker| (done, total) = (done + size_on(broker), total + size));
    }
    Ok((done, total))
}

async fn wait(
    out: &Output,
    client: &AdminClient,
    moves: &[Move],
    errors: &PartitionErrors,
) -> Result<(), AdminError> {
    let (progress, mut interval) = (out.progress("Copying replicas", 1), Duration::from_millis(50));
    loop {
        let ongoing = reassignment::list(client).await?;
        if moves.iter().all(|it| errors.contains_key(&it.partition) || !ongoing.contains_key(&it.partition)) {
            return Ok(());
        }
        let online = client.retrying(async || client.broker_ids().await).await?;
        for it in moves.iter().filter(|it| ongoing.contains_key(&it.partition)) {
            warn_if_stalled(out, it, &online);
        }
        let (done, total) = copied_bytes(client, moves).await?;
        progress.set(done, total);
        sleep(interval).await;
        interval = POLL_INTERVAL_MAX.min(interval * 3 / 2);
    }
}

/// Names the offline brokers that a move needs. The wait continues, because they may only be restarting.
fn warn_if_stalled(out: &Output, it: &Move, online: &[NodeId]) {
    let has_source = it.from.iter().any(|id| online.contains(id));
    let needed = if has_source { &it.to } else { &it.from };
    for id in needed.iter().copied().filter(|id| !online.contains(id)) {
        out.warn_once(&format!(
            "Broker {id} is offline, and moves may not finish without it. Start it, or press Ctrl-C to cancel them"
        ));
    }
}

/// Waits until the metadata shows the new replicas with their preferred leaders, and returns the number of elections.
async fn elect_leaders(client: &AdminClient, moves: &[&Move], elects_all: bool) -> Result<usize, AdminError> {
    let (moved, mut elected): (BTreeSet<_>, BTreeSet<TopicPartition>) =
        (moves.iter().map(|it| &it.partition).collect_btree(), BTreeSet::new());
    let settled = client.retrying(async || {
        let pending = |why: String| Err(KafkaError::new(ErrorCode::RequestTimedOut, why).into());
        let states = partition_states(client).await?;
        if let Some(it) =
            moves.iter().find(|it| states.get(&it.partition).is_some_and(|state| state.replicas != it.to))
        {
            return pending(format!(
                "{} did not move to {}; another client may have cancelled the move",
                it.partition,
                id_list(&it.to)
            ));
        }
        let misled = states.iter().filter(|(partition, state)| {
            (elects_all || moved.contains(partition))
                && state
                    .replicas
                    .first()
                    .is_some_and(|first| *first != state.leader && state.isr.contains(first))
        });
        let partitions: Vec<_> = misled.map(|(partition, _)| partition).collect();
        let Some(first) = partitions.first() else { return Ok(()) };
        for (partition, result) in elections::elect(client, ElectionType::Preferred, &partitions).await? {
            result.map_err(|error| {
                KafkaError::new(error.code, format!("Preferred leader election for {partition}"))
            })?;
        }
        elected.extend(partitions.iter().copied().cloned());
        pending(format!("The preferred replica of {first} did not become its leader"))
    });
    settled.await.map(|()| elected.len())
}
