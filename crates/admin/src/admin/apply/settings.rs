//! Compares the settings of topics and groups, and the broker defaults, with those of a manifest.

use std::collections::BTreeMap;

use super::change::Request;
use super::fields::is_secret;
use super::manifest::Section;
use super::scope::Scope;
use super::{ApplyError, Difference, Plan, Position, export, prune};
use crate::admin::configs::{self, ConfigEntry, ConfigKind};
use crate::admin::data_loss::LossCheck;
use crate::admin::items::{has_code, only};
use crate::admin::throttles::is_throttle;
use crate::admin::{AdminClient, AdminError, KafkaError, acls, topics};
use crate::config::alter::Resource;
use crate::types::{CollectBTree, ErrorCode};

/// Stands for the value of a sensitive setting in all output.
const HIDDEN: &str = "(secret)";

pub(super) async fn plan_broker_defaults(
    client: &AdminClient,
    plan: &mut Plan,
    at: Position,
    wanted: &Section<String, String>,
    prune: bool,
) -> Result<(), ApplyError> {
    let entries = only(configs::describe(client, ConfigKind::Broker, &[String::new()]).await?)?;
    let entries = entries.map_err(|error| ApplyError { at: Some(at), cause: error.into() })?;
    let mut changed = compare(plan, Resource::AllBrokers, "the broker defaults", wanted, &entries, prune);
    // With eligible leader replicas, the controller sets this default itself and rejects its removal.
    changed.retain(|it| it.key != "min.insync.replicas" || it.to.is_some());
    let changes: Vec<_> = changed.iter().map(Difference::config_change).collect();
    let losses = LossCheck::new(client).resource(ConfigKind::Broker, "", &changes).await;
    if !losses.is_empty() && !is_empty_cluster(client).await? {
        changed.iter_mut().for_each(|it| it.data_loss = losses.get(&it.key).copied());
    }
    if !changed.is_empty() {
        plan.add("update", Some(at), Request::AlterConfigs(ConfigKind::Broker, String::new()), changed);
    }
    Ok(())
}

/// True if the cluster provably has no topics but its own, so that no default can delete records.
async fn is_empty_cluster(client: &AdminClient) -> Result<bool, AdminError> {
    if topics::describe(client, None).await?.iter().any(|it| !it.is_internal) {
        return Ok(false);
    }
    let listed = acls::list(client, &[]).await;
    export::may_describe_every_topic(client, &listed).await
}

/// Only pruning lists the groups, which needs a permission on the cluster and Kafka 4.1.
pub(super) async fn plan_groups(
    client: &AdminClient,
    plan: &mut Plan,
    wanted: &Section<String, Section<String, String>>,
    scope: &Scope,
    prune: bool,
) -> Result<(), ApplyError> {
    let mut names: Vec<String> = wanted.keys().cloned().collect();
    if prune {
        let all = configs::names(client, ConfigKind::Group).await;
        if has_code(&all, ErrorCode::ClusterAuthorizationFailed) {
            let why = "Pruning the section `groups` needs DescribeConfigs on the cluster";
            return Err(AdminError::Kafka(KafkaError::new(ErrorCode::ClusterAuthorizationFailed, why)).into());
        }
        let all = all?;
        names.extend(all.into_iter().filter(|it| !wanted.contains_key(it) && scope.owns_group(it)));
    }
    let described = configs::describe(client, ConfigKind::Group, &names).await?;
    let no_settings = Section::new();
    for (name, entries) in names.into_iter().zip(described) {
        let (at, values) = wanted.get(&name).map_or((None, &no_settings), |(at, it)| (Some(*at), it));
        let subject = format!("group {name}");
        let entries = entries
            .map_err(|error| ApplyError { at, cause: export::undescribed(&subject, &error).into() })?;
        let action = match at {
            None => "delete",
            Some(_) if entries.iter().any(|it| it.is_override) => "update",
            Some(_) => "create",
        };
        let changed = compare(plan, Resource::Group, &subject, values, &entries, prune);
        if !changed.is_empty() {
            plan.add(action, at, Request::AlterConfigs(ConfigKind::Group, name), changed);
        }
    }
    Ok(())
}

/// The differences of one resource, whose settings are `entries`. The plan gets a note for each guard that pruning keeps.
pub(super) fn compare(
    plan: &mut Plan,
    resource: Resource,
    subject: &str,
    wanted: &Section<String, String>,
    entries: &[ConfigEntry],
    prune: bool,
) -> Vec<Difference> {
    // The value of a secret is unknown, so an export lacks it and pruning must not remove it.
    let overrides = entries.iter().filter(|it| it.is_override && !it.is_sensitive);
    let current: BTreeMap<String, String> =
        overrides.map(|it| (it.key.clone(), it.value.clone().unwrap_or_default())).collect_btree();
    for (key, value) in &current {
        if prune && !wanted.contains_key(key) && prune::is_guard(key, value) {
            let why = "it guards records. To change it, set it in the file";
            plan.notes.push(format!("Keeping {key}={value} of {subject}: {why}"));
        }
    }
    let mut changed = differences(wanted, &current, prune);
    for difference in &mut changed {
        let entry = entries.iter().find(|it| it.key == difference.key);
        if entry.map_or_else(|| is_secret(resource, &difference.key), |it| it.is_sensitive) {
            difference.secret = difference.to.replace(HIDDEN.to_owned());
            difference.from = entry.filter(|it| it.is_override).map(|_| HIDDEN.to_owned());
        }
    }
    changed
}

pub(super) fn differences<T: ToString>(
    wanted: &Section<String, T>,
    current: &BTreeMap<String, T>,
    prune: bool,
) -> Vec<Difference> {
    let mut found = Vec::new();
    for (key, (at, value)) in wanted {
        let (from, to) = (current.get(key).map(T::to_string), value.to_string());
        if from.as_deref().is_none_or(|from| !is_same_value(key, from, &to)) {
            found.push(Difference::new(key, from, Some(to), Some(*at)));
        }
    }
    for (key, value) in current {
        let value = value.to_string();
        // With the default policy, retention would empty a compacted topic.
        let is_kept = key.ends_with("cleanup.policy") || is_throttle(key) || prune::is_guard(key, &value);
        if prune && !wanted.contains_key(key) && !is_kept {
            found.push(Difference::new(key, Some(value), None, None));
        }
    }
    found
}

/// Brokers return a setting in their own spelling, such as `0.5` for `0.50`.
fn is_same_value(key: &str, current: &str, wanted: &str) -> bool {
    let property =
        [Resource::Topic, Resource::AllBrokers, Resource::Group].into_iter().find_map(|it| it.property(key));
    let parsed = |text: &str| property.and_then(|it| it.parse(text).ok());
    current == wanted || parsed(current).is_some_and(|value| Some(value) == parsed(wanted))
}
