//! The plan for objectives that an operator is about to state, or the reason why they cannot be reached.

use std::collections::BTreeSet;

use super::demands::Demands;
use super::model::{Model, Proposals, is_cordoned, origin};
use super::running::RunningMove;
use super::traffic::Traffic;
use super::{Facts, dir_drains, pause, status};
use crate::admin::health::describe_strays;
use crate::admin::rack_loss;
use crate::balance_plan::{Mobility, Placement, Scope};
use crate::controller::ApiError;
use crate::controller::decide::balance::{check_known_broker, deleted_topic_on, new_goal, occupied_brokers};
use crate::schema::balance::{BALANCE_KEY, BalanceMode, BalancePreview, MoveReason, Objective, PreviewMove};
use crate::telemetry::text::{counted, id_list};
use crate::types::{CollectBTree, ErrorCode, NodeId};

pub(super) fn preview(
    facts: &Facts<'_>,
    traffic: &Traffic,
    running: &[RunningMove],
    objectives: &[Objective],
) -> Result<BalancePreview, ApiError> {
    if !facts.old_nodes.is_empty() {
        let why =
            format!("Balancing in the cluster waits for the upgrade of nodes {}", id_list(facts.old_nodes));
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    let occupied = occupied_brokers(facts.image);
    for objective in objectives {
        if let Objective::Decommission { broker, .. } = objective {
            check_known_broker(facts.image, &occupied, *broker)?;
        }
    }
    let stated =
        objectives.iter().map(|it| new_goal(facts.image, &occupied, it)).collect::<Result<Vec<_>, _>>()?;
    let keys: BTreeSet<String> = objectives.iter().map(Objective::key).collect_btree();
    let demands = Demands::new(facts, facts.image.balance_goals().chain(stated), BTreeSet::new());
    let (balances, mut notes) = (keys.contains(BALANCE_KEY), Vec::new());
    let offline = pause::offline_brokers(facts, &demands, &occupied);
    if let Some(id) = offline.first().filter(|_| balances) {
        let all = offline.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ");
        return Err(rejected(&format!(
            "broker {id} has replicas but is offline. Start the offline brokers, or move their replicas with `ottla cluster drain {all}`"
        )));
    }
    for objective in objectives {
        if let Objective::DrainLogDir { broker, path } = objective {
            notes.extend(dir_drains::preview(facts, &demands, *broker, path).map_err(|why| {
                // The broker may just have started, so the client tries again.
                match facts.image.is_active(*broker) && !facts.loads.0.contains_key(broker) {
                    true => ApiError::new(ErrorCode::RequestTimedOut, sentence(&why)),
                    false => rejected(&why),
                }
            })?);
        }
    }
    notes.extend(facts.loads.0.iter().filter_map(|(id, load)| describe_strays(*id, load.stray_bytes())));
    if let Some(why) = pause::partial_racks(facts, &demands, &occupied) {
        // A drain may be urgent.
        if objectives.iter().any(|it| matches!(it, Objective::Balance | Objective::ReplicationFactor { .. }))
        {
            return Err(rejected(&why));
        }
        notes.push(format!("{}.", sentence(&why)));
    }
    let model = Model::new(facts, &demands, &occupied, traffic, running);
    let mut proposals = model.propose(if balances { Scope::Balance } else { Scope::Place });
    // One lost partition must not keep the other partitions of a dead broker under-replicated.
    let has_moves = proposals.moves.iter().any(|it| keys.contains(&it.goal));
    for key in objectives.iter().filter(|it| it.leaving_broker().is_some()).map(Objective::key) {
        if has_moves && proposals.waiting_for_leaders.contains(&key) {
            let why = proposals.obstacles.remove(&key).unwrap_or_default();
            notes.push(format!("{}. The other partitions move meanwhile.", sentence(&why)));
        }
    }
    let obstacle = keys.iter().find_map(|key| proposals.obstacles.get(key));
    match (pause::silent_broker(facts), obstacle) {
        // The broker may just have started or failed, so the client tries again.
        (Some(why), _) if balances || obstacle.is_some() => {
            return Err(ApiError::new(ErrorCode::RequestTimedOut, sentence(&why)));
        }
        (_, Some(why)) => return Err(rejected(why)),
        (silent, None) => {
            notes.extend(silent.map(|why| format!("{}, and gets no replicas meanwhile.", sentence(&why))))
        }
    }
    notes.extend(
        pause::foreign_reassignment(facts)
            .map(|why| format!("{}. The moves start after it.", sentence(&why))),
    );
    if balances {
        let degraded = pause::degraded_partition(facts, &demands);
        notes.extend(
            degraded
                .map(|why| format!("{why}. The plan leaves out such partitions until they have caught up.")),
        );
        notes.extend(rack_note(&model, &proposals));
    }
    notes.extend(cordon_notes(facts, &demands, objectives));
    notes.extend(objectives.iter().filter_map(|objective| {
        match objective {
            Objective::Drain { broker } => deleted_topic_on(facts.image, *broker)
                .map(|why| format!("{} before you remove the broker's disks.", sentence(&why))),
            _ => None,
        }
    }));
    proposals.moves.retain(|it| keys.contains(&it.goal));
    let mut preview = BalancePreview { moves: Vec::new(), work: status::work(&model, &proposals), notes };
    for running in running.iter().filter(|it| keys.contains(&it.started.goal)) {
        let it = status::move_status(facts, running);
        (preview.work.partitions, preview.work.bytes) =
            (preview.work.partitions + 1, preview.work.bytes + running.bytes_left());
        let (topic, partition, log_dir, reason) = (it.topic, it.partition, it.log_dir, it.reason);
        preview.moves.push(PreviewMove { topic, partition, from: it.from, to: it.to, log_dir, reason });
    }
    proposals.moves.sort_by_key(|it| it.index);
    preview.moves.extend(proposals.moves.into_iter().map(|it| {
        let (key, state) = model.states[it.index];
        let log_dir = it.log_dir.map(|(id, dir)| (id, facts.loads.0[&id].dirs[dir].path.clone()));
        let (topic, from) = (facts.topic_name(key).to_owned(), origin(state));
        PreviewMove { topic, partition: key.1, from, to: it.to, log_dir, reason: it.reason }
    }));
    let moves = preview.moves.iter().map(|it| (format!("{}-{}", it.topic, it.partition), &*it.from, &*it.to));
    preview.notes.extend(rack_loss::warning(moves, |id| facts.image.brokers().get(id)?.rack.as_deref()));
    Ok(preview)
}

/// Counts the partitions that could span more racks, and that the plan leaves as they are.
fn rack_note(model: &Model<'_>, proposals: &Proposals) -> Option<String> {
    let open = model.brokers.iter().filter(|it| it.placement == Placement::Open);
    let racks = open.map(|it| it.rack).collect_btree::<BTreeSet<_>>().len();
    let moved: BTreeSet<usize> = proposals
        .moves
        .iter()
        .filter(|it| it.reason != MoveReason::Leader)
        .map(|it| it.index)
        .collect_btree();
    let mut narrow = model.partitions.iter().enumerate().filter(|(index, it)| {
        let spanned = it.replicas.iter().map(|at| model.brokers[*at].rack).collect_btree::<BTreeSet<_>>();
        it.mobility == Mobility::Free
            && !moved.contains(index)
            && spanned.len() < racks.min(it.replicas.len())
    });
    let first = model.name(narrow.next()?.0);
    let count = counted(1 + narrow.count(), "partition");
    Some(format!(
        "For {count}, such as {first}, no disk in another rack has space. They do not span the racks."
    ))
}

fn cordon_notes(facts: &Facts<'_>, demands: &Demands, objectives: &[Objective]) -> Vec<String> {
    let uncordon = |id| format!("`ottla configs delete --broker {id} cordoned.log.dirs`");
    let mut notes = Vec::new();
    for id in facts.loads.0.keys().copied().filter(|id| is_cordoned(facts, *id) && !demands.is_emptied(*id)) {
        notes.push(format!("Broker {id} is cordoned and gets no replicas. To use it, run {}", uncordon(id)));
    }
    for objective in objectives.iter().filter(|_| facts.settings.mode == BalanceMode::On) {
        if let Objective::Drain { broker } = objective {
            notes.push(match facts.can_cordon() {
                true => format!("Broker {broker} will be cordoned, so that it stays empty. To use it again, run {}", uncordon(*broker)),
                false => format!("Cordons need metadata.version 4.3-IV0, so cluster.balance.mode=on will fill broker {broker} again."),
            });
        }
    }
    notes
}

fn rejected(clause: &str) -> ApiError {
    ApiError::new(ErrorCode::InvalidReplicaAssignment, sentence(clause))
}

/// Capitalises a clause, unless it begins with the name of a partition.
fn sentence(clause: &str) -> String {
    match clause.split_once(' ') {
        Some((word, rest)) if word.bytes().all(|it| it.is_ascii_lowercase()) && !word.is_empty() => {
            format!("{}{} {rest}", word[..1].to_ascii_uppercase(), &word[1..])
        }
        _ => clause.to_owned(),
    }
}
