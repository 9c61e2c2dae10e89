//! `controller_mutation_rate`: charges the partitions that a request creates or deletes (KIP-599).
//!
//! A topic is charged before its command is submitted, so that concurrent requests cannot overdraw the budget together. It is refunded
//! if the controller rejects it.

use std::collections::BTreeMap;
use std::time::Duration;

use super::RequestContext;
use super::controller_gate::submit;
use crate::controller::command::{ApiError, Command, NewPartitions, NewTopic, Reply, TopicRef};
use crate::controller::decide::topics::invalid_name;
use crate::security::quota::ClientLimits;
use crate::types::ErrorCode;

/// The first versions that know THROTTLING_QUOTA_EXCEEDED. Older ones are only throttled.
const CREATE_TOPICS_STRICT_FROM: i16 = 6;
const CREATE_PARTITIONS_STRICT_FROM: i16 = 3;
const DELETE_TOPICS_STRICT_FROM: i16 = 5;

/// [`submit`] for a client's CreateTopics, CreatePartitions or DeleteTopics. Topics over the quota fail in the reply.
pub(super) async fn submit_mutation(
    cx: &RequestContext,
    mut command: Command,
    wait: Duration,
) -> Result<Reply, ApiError> {
    let Some(limits) = cx.client_limits() else { return submit(cx, command, wait).await };
    let image = cx.broker.image();
    let (mut by_name, mut by_ref) = (Charges::new(cx, limits), Charges::new(cx, limits));
    match &mut command {
        Command::CreateTopics { topics, .. } => topics.retain(|topic| {
            let is_new = image.topics().get(&topic.name).is_none() && invalid_name(&topic.name).is_none();
            let partitions = if is_new { partitions_of(cx, topic) } else { 0 };
            by_name.admit(topic.name.clone(), partitions, CREATE_TOPICS_STRICT_FROM)
        }),
        Command::CreatePartitions { topics, .. } => {
            topics.retain(|NewPartitions { topic, count, .. }| {
                let added =
                    image.topics().get(topic).map_or(0, |it| i64::from(*count) - it.partitions.len() as i64);
                by_name.admit(topic.to_string(), added, CREATE_PARTITIONS_STRICT_FROM)
            })
        }
        Command::DeleteTopics(topics) => topics.retain(|topic| {
            let found = match topic {
                TopicRef::Name(name) => image.topics().get(name),
                TopicRef::Id(id) => image.topics().get_by_id(*id),
            };
            let partitions = found.map_or(0, |it| it.partitions.len() as i64);
            by_ref.admit(topic.clone(), partitions, DELETE_TOPICS_STRICT_FROM)
        }),
        _ => {}
    }
    drop(image);
    // After a timeout the command may still be applied, so its charges stay.
    let mut reply = submit(cx, command, wait).await?;
    match &mut reply {
        Reply::CreateTopics(outcomes) => by_name.settle(outcomes, String::clone, |name| name),
        Reply::CreatePartitions(outcomes) => {
            by_name.settle(outcomes, |name| name.to_string(), |name| (*name).into())
        }
        Reply::DeleteTopics(outcomes) => by_ref.settle(outcomes, TopicRef::clone, |topic| topic),
        _ => {}
    }
    Ok(reply)
}

/// Charges the partitions of a topic that was created on first use. The client is only throttled.
pub(super) fn charge_auto_creation(cx: &RequestContext, partitions: i32) {
    if let Some(limits) = cx.client_limits() {
        cx.throttle_for(cx.security().quotas.record_mutations(&limits, partitions.into()));
    }
}

/// Charges the partitions of a restored topic as CreateTopics would. Fails if the client is in debt.
pub(super) fn charge_restore(cx: &RequestContext, partitions: i32) -> Result<(), ApiError> {
    let Some(limits) = cx.client_limits().filter(|_| partitions > 0) else { return Ok(()) };
    cx.security().quotas.try_record_mutations(&limits, partitions.into()).map_err(|debt| {
        let why = format!(
            "The quota controller_mutation_rate has been exceeded. Retry in {} ms.",
            debt.as_millis()
        );
        ApiError::new(ErrorCode::ThrottlingQuotaExceeded, why)
    })
}

pub(super) fn refund_restore(cx: &RequestContext, partitions: i32) {
    if let Some(limits) = cx.client_limits() {
        cx.security().quotas.record_mutations(&limits, -i64::from(partitions));
    }
}

fn partitions_of(cx: &RequestContext, topic: &NewTopic) -> i64 {
    match topic.partitions {
        _ if !topic.assignments.is_empty() => topic.assignments.len() as i64,
        -1 => cx.broker.config.num_partitions.into(),
        partitions => partitions.into(),
    }
}

/// What the topics of one request were charged.
struct Charges<'a, K> {
    cx: &'a RequestContext,
    limits: ClientLimits,
    admitted: BTreeMap<K, i64>,
    rejected: Vec<K>,
    is_strict: bool,
}

impl<'a, K: Ord> Charges<'a, K> {
    fn new(cx: &'a RequestContext, limits: ClientLimits) -> Charges<'a, K> {
        Charges { cx, limits, admitted: BTreeMap::new(), rejected: Vec::new(), is_strict: false }
    }

    /// A topic without `partitions` to change is passed on, so that the client gets the controller's error.
    fn admit(&mut self, topic: K, partitions: i64, strict_from: i16) -> bool {
        if partitions <= 0 {
            return true;
        }
        let quotas = &self.cx.security().quotas;
        self.is_strict = self.cx.version >= strict_from;
        if !self.is_strict {
            quotas.record_mutations(&self.limits, partitions);
        } else if quotas.try_record_mutations(&self.limits, partitions).is_err() {
            self.rejected.push(topic);
            return false;
        }
        self.admitted.insert(topic, partitions);
        true
    }

    /// Refunds the failed topics, adds the rejected ones to `outcomes` and throttles the client.
    fn settle<T, V>(
        mut self,
        outcomes: &mut Vec<(T, Result<V, ApiError>)>,
        key_of: impl Fn(&T) -> K,
        topic_of: impl Fn(K) -> T,
    ) {
        let failed = outcomes.iter().filter(|(_, outcome)| outcome.is_err());
        let refund: i64 = failed.filter_map(|(topic, _)| self.admitted.remove(&key_of(topic))).sum();
        let debt = self.cx.security().quotas.record_mutations(&self.limits, -refund);
        // As in Kafka, a strict request that is admitted whole is not throttled, even if it leaves a debt.
        let is_throttled = if self.is_strict { !self.rejected.is_empty() } else { !self.admitted.is_empty() };
        if is_throttled {
            self.cx.throttle_for(debt);
        }
        let error =
            ApiError::new(ErrorCode::ThrottlingQuotaExceeded, "The throttling quota has been exceeded.");
        outcomes.extend(self.rejected.into_iter().map(|topic| (topic_of(topic), Err(error.clone()))));
    }
}
