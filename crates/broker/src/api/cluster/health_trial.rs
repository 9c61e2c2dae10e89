//! The parts of the health trial that only a broker can do.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use ottla_core::telemetry::recent_lines::RECENT_LINES;
use tokio::time::{Instant, sleep};

use crate::admin::health::{BrokerFailure, CLIENT_ID, COORDINATORS_MAX, TrialPlan};
use crate::api::auto_create::{ANY_TOPIC, is_policy_rejection, new_topic, remedy};
use crate::api::internal_topics::is_internal;
use crate::api::{Broker, RequestContext};
use crate::controller::command::{Command, Reply};
use crate::coordinator::routing::{CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE, partition_for};
use crate::security::acl::{Operation, Resource};
use crate::telemetry::text::id_list;
use crate::types::{ErrorCode, Offset, PartitionIndex, TopicId};

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(4);
/// The most stalled partitions in one report.
const STALLED_MAX: usize = 1000;
/// How long one round of the trial waits for a high watermark to move.
const COMMIT_WAIT: Duration = Duration::from_millis(1500);

pub(super) fn plan(cx: &RequestContext) -> TrialPlan {
    let (image, mut plan) = (cx.broker.image(), TrialPlan::default());
    let may_describe = |resource: Resource<'_>| cx.has_right(Operation::Describe, resource);
    if cx.has_authorizer() {
        plan.hidden_topics =
            image.topics().iter().filter(|it| !may_describe(Resource::Topic(&it.name))).count();
    }
    for name in [CONSUMER_OFFSETS, TRANSACTION_STATE] {
        let Some(topic) = image.topics().get(name) else { continue };
        let keys = keys_by_partition(topic.partitions.len());
        let is_allowed = keys.values().all(|key| {
            may_describe(if name == CONSUMER_OFFSETS {
                Resource::Group(key)
            } else {
                Resource::TransactionalId(key)
            })
        });
        if is_allowed {
            let named = keys.into_iter().map(|(index, key)| (format!("{name}-{index}"), key));
            plan.keys.insert(name.to_owned(), named.collect());
        } else {
            plan.denied.push(name.to_owned());
        }
    }
    plan
}

fn keys_by_partition(partitions: usize) -> BTreeMap<i32, String> {
    let (wanted, mut keys) = (partitions.min(COORDINATORS_MAX), BTreeMap::new());
    // Java's hash multiplies by 31, so a suffix in base 31 has consecutive hashes.
    let digit = |value: usize| char::from(b'A' + (value % 31) as u8);
    for number in 0..2 * wanted {
        let key = format!("{CLIENT_ID}-{}{}{}", digit(number / 961), digit(number / 31), digit(number));
        if keys.len() < wanted {
            keys.entry(partition_for(&key, i32::try_from(partitions).unwrap_or(i32::MAX))).or_insert(key);
        }
    }
    keys
}

pub(super) async fn ask_share_coordinator(broker: &Broker) -> Vec<BrokerFailure> {
    let image = broker.image();
    let Some(topic) = image.topics().get(SHARE_GROUP_STATE) else { return Vec::new() };
    let mut calls = Vec::new();
    for (index, _) in topic.iter().filter(|(_, it)| it.leader == broker.config.node_id).take(COORDINATORS_MAX)
    {
        calls.push(async move {
            let refused = broker.share_states.call(index, |_, _, _, _| ()).await.err()?;
            let error = format!("{}: {refused}", refused.error_code().name());
            Some(BrokerFailure { subject: format!("{SHARE_GROUP_STATE}-{index}"), error, is_unused: false })
        });
    }
    join_all(calls).await.into_iter().flatten().collect()
}

/// A trial cannot write, but it can see that the writes of others wait: the high watermark stays below the log end offset.
pub(super) async fn watch_replication(broker: &Broker) -> Vec<BrokerFailure> {
    let (image, started, mut waiting) = (broker.image(), Instant::now(), Vec::new());
    for topic in image.topics().iter() {
        let led = topic.iter().filter(|(_, it)| it.leader == broker.config.node_id);
        waiting.extend(led.map(|(index, _)| (topic.id, index, None)));
    }
    loop {
        waiting = still_waiting(broker, waiting).await;
        if waiting.is_empty() || started.elapsed() >= COMMIT_WAIT {
            break;
        }
        sleep((started.elapsed() + Duration::from_millis(5)).min(COMMIT_WAIT / 10)).await;
    }
    let failure = |(id, index, _)| {
        let topic = image.topics().get_by_id(id)?;
        let isr = id_list(topic.partition(index)?.isr.iter());
        let error = format!(
            "the high watermark stays below the log end offset, so acks=all writes wait. Check the network and the disks of ISR {isr}"
        );
        Some(BrokerFailure { subject: format!("{}-{index}", topic.name), error, is_unused: false })
    };
    waiting.into_iter().take(STALLED_MAX).filter_map(failure).collect()
}

/// A partition, with its high watermark when it was first seen.
type Watched = (TopicId, PartitionIndex, Option<Offset>);

/// Keeps the partitions that have uncommitted records and have committed none. Too small an ISR is a finding of its own.
async fn still_waiting(broker: &Broker, watched: Vec<Watched>) -> Vec<Watched> {
    let replicas = Arc::clone(&broker.replicas);
    let check = move |(id, index, first): Watched| {
        let status = replicas.topic_by_id(id)?.partition(index).ok()?.status()?;
        let is_waiting = status.is_leader
            && status.isr_size >= status.min_isr
            && status.high_watermark < status.log_end_offset
            && first.is_none_or(|first| first == status.high_watermark);
        is_waiting.then_some((id, index, Some(status.high_watermark)))
    };
    broker
        .tasks
        .run_blocking(move || watched.into_iter().filter_map(check).collect())
        .await
        .unwrap_or_default()
}

/// Has the controller validate the missing topics that this broker would create on first use.
pub(super) async fn validate_creation(broker: &Broker) -> Vec<BrokerFailure> {
    let (image, config) = (broker.image(), &broker.config);
    // Most consumers use a group, so the offsets topic is needed as soon as there is anything to consume.
    let has_topics = image.topics().iter().next().is_some();
    let is_wanted = |name: &str| {
        (name == CONSUMER_OFFSETS && has_topics) || broker.unmade_topics.has_failed_recently(name)
    };
    let lacks_brokers = usize::try_from(config.default_replication_factor)
        .is_ok_and(|it| it > image.brokers().iter().count());
    let mut names = vec![CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE];
    if config.auto_create_topics_enable && (lacks_brokers || is_wanted(ANY_TOPIC)) {
        names.push(ANY_TOPIC);
    }
    names.retain(|name| image.topics().get(name).is_none());
    if names.is_empty() {
        return Vec::new();
    }
    let layers = broker.layers.load_full();
    let topics = names.iter().map(|name| new_topic(config, &layers, name)).collect();
    let command = Command::CreateTopics { topics, validate_only: true };
    let outcomes = match broker.controller.submit(command, Instant::now() + CONTROLLER_TIMEOUT).await {
        Ok(Reply::CreateTopics(outcomes)) => outcomes,
        other => {
            let why = other.err().map_or_else(|| "unexpected response".to_owned(), |error| error.to_string());
            let error = format!("the request to the controller failed: {why}");
            return vec![BrokerFailure { subject: names[0].to_owned(), error, is_unused: false }];
        }
    };
    let mut failures = Vec::new();
    for (name, outcome) in outcomes {
        let Err(error) = outcome else { continue };
        // Clients create their topics with their own rights, not the node's.
        let is_node_denied = error.code == ErrorCode::TopicAuthorizationFailed;
        if error.code == ErrorCode::TopicAlreadyExists || (is_node_denied && name == ANY_TOPIC) {
            continue;
        }
        // The policy judges the names of clients, for which the placeholder cannot stand.
        if is_policy_rejection(&error) {
            continue;
        }
        let error = format!("{error}{}", remedy(&name, error.code, false));
        let is_unused = !is_wanted(&name);
        let subject = if name == ANY_TOPIC { "any auto-created topic".to_owned() } else { name };
        failures.push(BrokerFailure { subject, error, is_unused });
    }
    failures
}

/// Only a topic's name is searched for, so that the caller cannot search the log for other words.
pub(super) fn log_lines(broker: &Broker, topic: Option<&str>) -> Vec<String> {
    let topic = topic.filter(|name| is_internal(name) || broker.image().topics().get(name).is_some());
    RECENT_LINES.related(topic, broker.clock.now())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_partition_gets_a_key() {
        for partitions in [0, 1, 31, 50, 961, COORDINATORS_MAX] {
            assert_eq!(keys_by_partition(partitions).len(), partitions);
        }
        assert_eq!(keys_by_partition(100_000).len(), COORDINATORS_MAX);
    }
}
