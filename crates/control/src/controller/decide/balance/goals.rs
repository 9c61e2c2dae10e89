//! States and cancels goals, and defines when one is reached.

use std::collections::BTreeSet;

use crate::controller::command::ApiError;
use crate::controller::decide::Facts;
use crate::controller::decide::features::not_supported;
use crate::controller::decide::topic_policy::check_goals;
use crate::metadata::balance::{DRAINS_LOG_DIRS, FEATURE, goal_record, move_removal};
use crate::metadata::deleted_topics::config_record;
use crate::metadata::versions::{CORDONED_LOG_DIRS, LOG_DIRS};
use crate::metadata::{ConfigResource, MetadataImage};
use crate::schema::balance::{BALANCE_KEY, Goal, Objective};
use crate::schema::metadata::MetadataRecord;
use crate::telemetry::text::{id_list, shortened};
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, PartitionIndex};

pub const CORDON_KEY: &str = "cordoned.log.dirs";
/// Linux's limit.
const PATH_BYTES_MAX: usize = 4096;

/// The records of a command, and the goals that it concerns.
type Changes = (Vec<MetadataRecord>, Vec<Objective>);

/// The brokers that have a replica.
pub fn occupied_brokers(image: &MetadataImage) -> BTreeSet<NodeId> {
    let mut brokers = BTreeSet::new();
    for topic in image.topics().iter() {
        topic.partitions.iter().for_each(|partition| brokers.extend(&partition.replicas));
    }
    brokers
}

/// A partition that an operator is reassigning. The balancer starts no move meanwhile.
pub fn operator_reassignment(image: &MetadataImage) -> Option<(&str, PartitionIndex)> {
    image.topics().iter().find_map(|topic| {
        let mut reassigning = topic.iter().filter(|(_, it)| it.is_reassigning());
        let (index, _) = reassigning.find(|(index, _)| image.balance_move((topic.id, *index)).is_none())?;
        Some((&*topic.name, index))
    })
}

/// Checks that `objective` names something that exists. A broker that is decommissioned already is no error, so that the command can
/// be repeated.
pub fn new_goal(
    image: &MetadataImage,
    occupied: &BTreeSet<NodeId>,
    objective: &Objective,
) -> Result<Goal, ApiError> {
    let topic_id = match objective {
        Objective::Drain { broker } | Objective::DrainLogDir { broker, .. }
            if image.brokers().get(*broker).is_none() && !occupied.contains(broker) =>
        {
            let why =
                format!("Broker {broker} does not exist. List the brokers with `ottla cluster describe`");
            return Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, why));
        }
        Objective::DrainLogDir { path, .. }
            if !path.starts_with('/') || path.len() > PATH_BYTES_MAX || path.contains(char::is_control) =>
        {
            let why = "A log directory needs its absolute path, as `ottla cluster log-dirs` shows it";
            return Err(ApiError::new(ErrorCode::LogDirNotFound, why));
        }
        Objective::DrainLogDir { .. } if image.features().metadata_version() < LOG_DIRS => {
            let why = "Draining a log directory needs metadata.version 3.7-IV2 or later";
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
        }
        Objective::ReplicationFactor { factor: 0, .. } => {
            let why = "The replication factor must be at least 1";
            return Err(ApiError::new(ErrorCode::InvalidReplicationFactor, why));
        }
        Objective::ReplicationFactor { topic, .. } => match image.topics().get(topic) {
            Some(found) => Some(found.id),
            None => {
                // UNKNOWN_TOPIC_OR_PARTITION is retriable, and the client would wait for the topic.
                let why = format!("Topic {} does not exist", shortened(topic, 255));
                return Err(ApiError::new(ErrorCode::ResourceNotFound, why));
            }
        },
        Objective::Balance
        | Objective::Drain { .. }
        | Objective::DrainLogDir { .. }
        | Objective::Decommission { .. } => None,
    };
    Ok(Goal { objective: objective.clone(), topic_id, throttle: None, stated_at: 0, cancelled: None })
}

pub(super) fn state(
    facts: &Facts<'_>,
    objectives: &[Objective],
    throttle: Option<u64>,
    now: Ms,
) -> Result<Changes, ApiError> {
    let (image, occupied) = (facts.image, occupied_brokers(facts.image));
    let old_nodes = image.nodes_without_balancer(facts.live.voters.iter().copied());
    if !old_nodes.is_empty() {
        let why = format!("Balancing in the cluster waits for the upgrade of nodes {}", id_list(&old_nodes));
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    // An older planner would ignore the goal, and an older controller would reject the round that finishes it.
    if objectives.iter().any(|it| matches!(it, Objective::DrainLogDir { .. }))
        && let Some(node) = not_supported(facts, FEATURE, DRAINS_LOG_DIRS)
    {
        let why = format!("Draining a log directory needs the upgrade of every node: {node} of {FEATURE}");
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    let (mut records, mut stated, mut keys) = (Vec::new(), Vec::new(), BTreeSet::new());
    for objective in objectives.iter().filter(|it| keys.insert(it.key())) {
        let goal = Goal { throttle: throttle.filter(|it| *it > 0), ..new_goal(image, &occupied, objective)? };
        let running = image.balance_goal(&objective.key()).filter(|it| it.cancelled.is_none());
        let stated_at = running.filter(|it| it.objective == *objective).map_or(now, |it| it.stated_at);
        records.push(goal_record(&Goal { stated_at, ..goal }));
        if let Objective::Decommission { broker, .. } = objective {
            records.extend(cordon(image, *broker));
        }
        stated.push(objective.clone());
    }
    check_goals(image, &facts.layers(), &stated)?;
    Ok((records, stated))
}

/// Rejects a decommission that can only have a wrong id: the cluster has no trace of the broker, although a decommission leaves its cordon.
pub fn check_known_broker(
    image: &MetadataImage,
    occupied: &BTreeSet<NodeId>,
    broker: NodeId,
) -> Result<(), ApiError> {
    let may_have_existed = image.brokers().get(broker).is_some()
        || occupied.contains(&broker)
        || image.configs().of(&ConfigResource::broker(broker)).get(CORDON_KEY).is_some()
        || image.features().metadata_version() < CORDONED_LOG_DIRS;
    if may_have_existed {
        return Ok(());
    }
    let why = format!("Broker {broker} does not exist, and has no cordon from an earlier decommission");
    Err(ApiError::new(ErrorCode::BrokerIdNotRegistered, why))
}

/// Keeps new topics and moves off a broker. It also takes effect when an offline broker returns.
pub(super) fn cordon(image: &MetadataImage, broker: NodeId) -> Option<MetadataRecord> {
    cordon_dirs(image, broker, "*")
}

/// Sets the broker's cordoned directories, unless all are cordoned.
pub(super) fn cordon_dirs(image: &MetadataImage, broker: NodeId, dirs: &str) -> Option<MetadataRecord> {
    let resource = ConfigResource::broker(broker);
    let is_set = image.configs().of(&resource).get(CORDON_KEY).is_some_and(|it| ["*", dirs].contains(&&**it));
    let is_possible =
        image.features().metadata_version() >= CORDONED_LOG_DIRS && image.brokers().get(broker).is_some();
    (is_possible && !is_set).then(|| config_record(&resource, CORDON_KEY, Some(dirs)))
}

pub(super) fn cancel(image: &MetadataImage, objectives: &[Objective]) -> Changes {
    let keys: BTreeSet<String> = if objectives.is_empty() {
        let stated = image.balance_goals().map(|it| it.objective.key());
        stated.chain(image.balance_moves().map(|it| it.goal)).collect_btree()
    } else {
        // Another operator may have replaced the goal since. Continuous balancing can be paused without a goal.
        let is_current =
            |it: &&Objective| image.balance_goal(&it.key()).is_none_or(|goal| goal.objective == **it);
        objectives.iter().filter(is_current).map(Objective::key).collect_btree()
    };
    let goals = keys.iter().filter_map(|key| cancelled(image, key, "an operator cancelled it"));
    goals.map(|goal| (goal_record(&goal), goal.objective)).unzip()
}

/// The goal with this key as it is after a cancellation. Moves that no operator has asked for get a goal, which pauses them.
fn cancelled(image: &MetadataImage, key: &str, cause: &str) -> Option<Goal> {
    let implicit =
        || new_goal(image, &BTreeSet::new(), &Objective::Balance).ok().filter(|_| key == BALANCE_KEY);
    let goal = image.balance_goal(key).or_else(implicit).filter(|it| it.cancelled.is_none())?;
    Some(Goal { cancelled: Some(cause.to_owned()), ..goal })
}

/// An operator who cancels or redirects one of the balancer's moves cancels its goal. The next round would otherwise start it again.
pub(in crate::controller::decide) fn on_operator_reassignment(
    image: &MetadataImage,
    topic: &str,
    index: PartitionIndex,
) -> Vec<MetadataRecord> {
    let Some(started) = image.balance_move((image.topics().id_of(topic), index)) else { return Vec::new() };
    let is_running = image.topics().partition(topic, index).is_some_and(|it| it.is_reassigning());
    let cause = format!("an operator cancelled or changed the reassignment of {topic}-{index}");
    let goal = cancelled(image, &started.goal, &cause).filter(|_| is_running);
    goal.iter().map(goal_record).chain([move_removal(started.key())]).collect()
}

/// How far a goal is, as the metadata shows it.
#[derive(Debug, PartialEq, Eq)]
pub enum GoalState {
    /// [`Objective::Balance`] and [`Objective::DrainLogDir`] are always in this state, because only the planning broker can judge them.
    NeedsMoves,
    /// No move is needed, but an operator must act. The text is a clause.
    Blocked(String),
    /// The goal's topic may also have been deleted.
    Reached,
}

pub fn goal_state(image: &MetadataImage, occupied: &BTreeSet<NodeId>, goal: &Goal) -> GoalState {
    let is_reached = match &goal.objective {
        Objective::Balance | Objective::DrainLogDir { .. } => false,
        Objective::Drain { broker } | Objective::Decommission { broker, .. } => !occupied.contains(broker),
        Objective::ReplicationFactor { factor, .. } => {
            let topic = goal.topic_id.and_then(|id| image.topics().get_by_id(id));
            let mut partitions = topic.iter().flat_map(|topic| &topic.partitions);
            partitions.all(|it| it.replicas.len() == usize::from(*factor) && !it.is_reassigning())
        }
    };
    if !is_reached {
        return GoalState::NeedsMoves;
    }
    let Objective::Decommission { broker, ignores_deleted_topics: false } = goal.objective else {
        return GoalState::Reached;
    };
    deleted_topic_on(image, broker).map_or(GoalState::Reached, GoalState::Blocked)
}

/// Says, as a clause, that a broker has a log which no reassignment moves.
pub fn deleted_topic_on(image: &MetadataImage, broker: NodeId) -> Option<String> {
    let is_on_broker = |topic: &crate::metadata::deleted_topics::DeletedTopic| {
        topic.state(image).is_none_or(|it| it.partitions.iter().any(|it| it.replicas.contains(&broker)))
    };
    let topic =
        image.deleted_topics().find(is_on_broker).filter(|_| image.brokers().get(broker).is_some())?;
    Some(format!(
        "the deleted topic {} can still be restored, and has a replica on broker {broker}; restore or purge it",
        topic.name
    ))
}
