//! Applies the topic policy to the changes that clients request.
//!
//! The checks are in the decisions of requests, and not in the functions that mirrors, restores of backups and the balancer share with
//! them. Those carry out what an administrator has started, and must not stop halfway.

use std::cell::OnceCell;

use super::{Facts, features};
use crate::config::topic_policy::{self, PREFIX, TopicPolicy, TopicShape};
use crate::config::{Layers, Props, broker};
use crate::controller::command::ApiError;
use crate::metadata::supported::{TOPIC_POLICY, first_node_without};
use crate::metadata::{ConfigResource, MetadataImage, Partition, ResourceType};
use crate::schema::balance::Objective;
use crate::schema::metadata::MetadataRecord;
use crate::schema::mirror::{TopicState, saved_topic_name, saved_topic_parts};
use crate::types::ErrorCode;

/// The policy for one command. Each accepted item counts towards the cluster's limit for the next.
pub(super) struct PolicyCheck<'a> {
    image: &'a MetadataImage,
    layers: Layers,
    policy: TopicPolicy,
    existing_partitions: OnceCell<usize>,
    added_partitions: usize,
}

fn violation(message: String) -> ApiError {
    ApiError::new(ErrorCode::PolicyViolation, message)
}

impl<'a> PolicyCheck<'a> {
    pub(super) fn of(facts: &Facts<'a>) -> PolicyCheck<'a> {
        PolicyCheck::new(facts.image, facts.layers())
    }

    fn new(image: &'a MetadataImage, layers: Layers) -> PolicyCheck<'a> {
        let policy = TopicPolicy::new(&layers);
        PolicyCheck { image, layers, policy, existing_partitions: OnceCell::new(), added_partitions: 0 }
    }

    /// Judges a new topic, or with `before` a change.
    pub(super) fn admit(
        &mut self,
        before: Option<&TopicShape<'_>>,
        after: &TopicShape<'_>,
    ) -> Result<(), ApiError> {
        if self.policy.is_empty() {
            return Ok(());
        }
        let added = after.added_partitions(before);
        let existing = if added > 0 && self.policy.limits_cluster_partitions() {
            *self.existing_partitions.get_or_init(|| {
                let counted = self.image.topics().iter().filter(|it| !topic_policy::is_internal(&it.name));
                counted.map(|it| it.partitions.len()).sum()
            })
        } else {
            0
        };
        if let Err(message) = self.policy.check(before, after, existing + self.added_partitions)
            && !is_needed_by_failback(self.image, after.name)
        {
            return Err(violation(message));
        }
        if !topic_policy::is_internal(after.name) {
            self.added_partitions += added;
        }
        Ok(())
    }

    /// Judges the configuration `records` of a topic or of the broker defaults.
    pub(super) fn admit_settings(
        &mut self,
        resource: &ConfigResource,
        records: &[MetadataRecord],
    ) -> Result<(), ApiError> {
        let is_topic = resource.kind == ResourceType::Topic;
        let is_judged =
            if is_topic { !self.policy.is_empty() } else { *resource == ConfigResource::cluster() };
        if !is_judged {
            return Ok(());
        }
        let before = self.image.configs().props(resource);
        let mut after = before.clone();
        for record in records {
            if let MetadataRecord::Config(config) = record
                && config.resource_type == resource.kind.code()
            {
                match &config.value {
                    Some(value) => after.insert(config.name.clone(), value.clone()),
                    None => after.remove(&config.name),
                };
            }
        }
        if !is_topic {
            let policy = TopicPolicy::new(&self.layers.with_cluster(after));
            return policy.check_defaults(&self.layers).map_err(violation);
        }
        let [before, after] = [&before, &after]
            .map(|it| TopicShape { settings: Some(it), ..TopicShape::named(&resource.name) });
        self.admit(Some(&before), &after)
    }

    /// Judges a reassignment of `partition` to `replicas` brokers. One that is in progress may keep its size, or return to the old one.
    pub(super) fn admit_replicas(
        &mut self,
        name: &str,
        partition: &Partition,
        replicas: usize,
    ) -> Result<(), ApiError> {
        let moving = partition.adding.len().max(partition.removing.len());
        let current = partition.replicas.len().saturating_sub(moving);
        if replicas >= current {
            return Ok(());
        }
        let [before, after] = [current, replicas]
            .map(|it| TopicShape { replication_factor: Some(it), ..TopicShape::named(name) });
        self.admit(Some(&before), &after)
    }
}

/// A failback has fenced its topics by the time that it saves their diverged records, in topics that must keep them without limit.
fn is_needed_by_failback(image: &MetadataImage, name: &str) -> bool {
    let Some((prefix, kind, epoch)) = saved_topic_parts(name) else { return false };
    let mut candidates = image.topics().iter_from(prefix).take_while(|it| it.name.starts_with(prefix));
    candidates.any(|topic| {
        image.mirrored_topic(topic.id).is_some_and(|it| it.state == TopicState::Fenced)
            && saved_topic_name(&topic.name, kind, epoch) == name
    })
}

/// Rejects a goal that takes a topic below the minimum replication factor. No other goal changes the number of replicas.
pub fn check_goals(image: &MetadataImage, layers: &Layers, objectives: &[Objective]) -> Result<(), ApiError> {
    let mut check = PolicyCheck::new(image, layers.clone());
    for objective in objectives {
        let Objective::ReplicationFactor { topic, factor } = objective else { continue };
        // Stating a running goal again only watches it, or changes its throttle.
        if image
            .balance_goal(&objective.key())
            .is_some_and(|it| it.cancelled.is_none() && it.objective == *objective)
        {
            continue;
        }
        for partition in image.topics().get(topic).iter().flat_map(|it| &it.partitions) {
            check.admit_replicas(topic, partition, usize::from(*factor))?;
        }
    }
    Ok(())
}

fn changed_key<'a>(current: &Props, values: &'a Props) -> Option<&'a String> {
    values.keys().find(|key| key.starts_with(PREFIX) && current.get(*key) != values.get(*key))
}

fn needs_upgrade(key: &str, node: &str) -> ApiError {
    let key = broker::property(key).map_or("the topic policy", |it| it.name);
    let message =
        format!("Cannot set {key}: every node must be upgraded first ({}).", node.trim_end_matches('.'));
    ApiError::new(ErrorCode::InvalidConfig, message)
}

/// For a broker that forwards a change: a controller of an earlier release would store the policy as unknown settings, and ignore it.
pub fn check_nodes(image: &MetadataImage, current: &Props, values: &Props) -> Result<(), ApiError> {
    let Some(key) = changed_key(current, values) else { return Ok(()) };
    match first_node_without(image, TOPIC_POLICY) {
        Some(id) => Err(needs_upgrade(key, &format!("node {id} runs an earlier release"))),
        None => Ok(()),
    }
}

/// Rejects new settings of the policy that are invalid, or that some node would ignore.
pub(super) fn check_setting(facts: &Facts<'_>, current: &Props, values: &Props) -> Result<(), ApiError> {
    if let Some(key) = changed_key(current, values)
        && let Some(node) = features::not_supported(facts, TOPIC_POLICY, 1)
    {
        return Err(needs_upgrade(key, &node));
    }
    if topic_policy::keys().all(|key| current.get(key) == values.get(key)) {
        return Ok(());
    }
    let before = facts.layers();
    let errors = topic_policy::invalid_settings(&before.with_cluster(values.clone()));
    // An earlier release may have stored an invalid value, which must not prevent other changes.
    let known = if errors.is_empty() { Vec::new() } else { topic_policy::invalid_settings(&before) };
    errors.into_iter().find(|it| !known.contains(it)).map_or(Ok(()), |error| Err(error.into()))
}

#[cfg(test)]
#[path = "topic_policy_test.rs"]
mod tests;
