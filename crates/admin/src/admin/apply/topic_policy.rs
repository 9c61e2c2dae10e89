//! Predicts the verdicts of the topic policy that validating each change alone would get wrong.
//!
//! The controller validates a change against the cluster as it is. Earlier changes of a plan can add partitions that count towards the
//! cluster's limit, and can change the policy or the defaults that it judges.

use std::collections::BTreeMap;

use super::change::Request;
use super::{ApplyError, Change, Plan};
use crate::admin::configs::{self, ConfigKind};
use crate::admin::items::only;
use crate::admin::topic_policy::{broker_settings, counted_partitions, is_rejection, overrides};
use crate::admin::{AdminClient, AdminError, KafkaError, topics};
use crate::config::Props;
use crate::config::topic_policy::{TopicPolicy, TopicShape, is_internal};
use crate::types::{CollectBTree, ErrorCode};

fn changes_defaults(change: &Change) -> bool {
    matches!(change.request, Request::AlterConfigs(ConfigKind::Broker, _))
}

/// The results of validating the new topics of a plan in one request, and its added partitions in another. This needs no permission
/// to read the policy, which a team usually lacks.
pub(super) async fn validate_together(
    client: &AdminClient,
    plan: &Plan,
) -> Result<Vec<Option<Result<(), ApplyError>>>, AdminError> {
    let (mut created, mut grown) = (Vec::new(), Vec::new());
    for change in &plan.changes {
        match &change.request {
            Request::CreateTopic(name, new) => created.push((name.as_str(), new)),
            Request::AddPartitions(name, count) => grown.push((name.as_str(), *count)),
            _ => {}
        }
    }
    let mut results = topics::validate_growth_together(client, &grown).await?;
    results.extend(topics::validate_creation_together(client, &created).await?);
    let of_change = |change: &Change| match &change.request {
        Request::CreateTopic(name, _) | Request::AddPartitions(name, _) => {
            Some(results.remove(name)?.map_err(|error| change.locate(error.into())))
        }
        _ => None,
    };
    Ok(plan.changes.iter().map(of_change).collect())
}

/// True if the controller rejected the change at `position` under settings that an earlier change replaces. [`replay`] judges it instead.
pub(super) fn is_outdated(plan: &Plan, position: usize, error: &ApplyError) -> bool {
    matches!(&error.cause, AdminError::Kafka(error) if is_rejection(error))
        && plan.changes[..position].iter().any(changes_defaults)
}

fn changed(mut settings: Props, change: &Change) -> Props {
    for difference in &change.differences {
        match &difference.to {
            Some(value) => settings.insert(difference.key.clone(), value.clone()),
            None => settings.remove(&difference.key),
        };
    }
    settings
}

/// If a plan changes the broker defaults, applies the controller's rules to each change of a topic, with the settings of that moment.
pub(super) async fn replay(client: &AdminClient, plan: &Plan) -> Result<(), ApplyError> {
    let Some(start) = plan.changes.iter().position(changes_defaults) else { return Ok(()) };
    if plan.changes.iter().all(|it| it.subject().0 != "topic") {
        return Ok(());
    }
    let defaults = only(configs::describe(client, ConfigKind::Broker, &[String::new()]).await?)?;
    let defaults = changed(overrides(&defaults.map_err(AdminError::Kafka)?), &plan.changes[start]);
    let current = broker_settings(client).await?;
    let layers = current.with_cluster(defaults);
    let policies = [TopicPolicy::new(&current), TopicPolicy::new(&layers)];
    if policies.iter().all(TopicPolicy::is_empty) {
        return Ok(());
    }
    let all = topics::describe(client, None).await?;
    let moving = topics::moving_replicas_if_known(client, &all).await;
    let existing: BTreeMap<&str, _> = all.iter().map(|it| (it.name.as_str(), it)).collect_btree();
    let mut total = counted_partitions(&all);
    let count = |stated: Option<i64>, key| usize::try_from(stated.unwrap_or_else(|| layers.number(key))).ok();
    for (position, change) in plan.changes.iter().enumerate() {
        let (old, new);
        let (before, after) = match &change.request {
            Request::CreateTopic(topic, wanted) => {
                new = wanted.configs.iter().cloned().collect_btree();
                let partitions = count(wanted.partitions.map(i64::from), "num.partitions");
                let replication_factor =
                    count(wanted.replication_factor.map(i64::from), "default.replication.factor");
                (None, TopicShape { name: topic, partitions, replication_factor, settings: Some(&new) })
            }
            Request::AddPartitions(topic, wanted) => {
                let sized = |partitions| TopicShape { partitions, ..TopicShape::named(topic) };
                let present = existing.get(topic.as_str()).map(|it| it.partitions.len());
                (Some(sized(present)), sized(usize::try_from(*wanted).ok()))
            }
            Request::SetReplicationFactor(topic, wanted) => {
                let sized =
                    |replication_factor| TopicShape { replication_factor, ..TopicShape::named(topic) };
                let present = existing.get(topic.as_str()).and_then(|topic| {
                    topic.partitions.iter().map(|it| topic.replica_count(it, &moving)).max()
                });
                (Some(sized(present)), sized(Some(*wanted)))
            }
            Request::AlterConfigs(ConfigKind::Topic, topic) if position > start => {
                let name = std::slice::from_ref(topic);
                let entries = only(configs::describe(client, ConfigKind::Topic, name).await?)?;
                old = overrides(&entries.map_err(AdminError::Kafka)?);
                new = changed(old.clone(), change);
                let with = |settings| TopicShape { settings: Some(settings), ..TopicShape::named(topic) };
                (Some(with(&old)), with(&new))
            }
            _ => continue,
        };
        policies[usize::from(position > start)]
            .check(before.as_ref(), &after, total)
            .map_err(|message| change.locate(KafkaError::new(ErrorCode::PolicyViolation, message).into()))?;
        if !is_internal(after.name) {
            total += after.added_partitions(before.as_ref());
        }
    }
    Ok(())
}
