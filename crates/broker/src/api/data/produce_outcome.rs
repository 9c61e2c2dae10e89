//! Counts the outcome of a produce, and logs the rejections that an operator or a developer must act on.

use std::sync::Arc;

use crate::api::RequestContext;
use crate::api::stats::RequestKind;
use crate::replica::{AppendError, Partition, Traffic};
use crate::schema::api::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use crate::schema::api::{ProduceRequest, ProduceResponse};
use crate::schema::message_text::{EARLIER_BATCH_FAILED, has_recorded_cause};
use crate::security::acl::Resource;
use crate::telemetry::text::id_list;
use crate::types::{ErrorCode, TopicId};

/// The causes that a response hides behind another error code, sorted by the place of their partition in the produce.
pub(super) type MaskedErrors = [(usize, ErrorCode)];

/// Records a final response. Successful appends have been counted by their partitions.
#[inline]
pub(super) fn record(cx: &RequestContext, response: &ProduceResponse, masked: &MaskedErrors) {
    if let (Some(stats), Some(kind)) = (&cx.connection.stats, RequestKind::of_key(cx.api_key)) {
        let mut stripe = stats.stripe();
        let (counts, partitions) =
            (stripe.of(kind), response.responses.iter().flat_map(|it| &it.partition_responses));
        partitions.for_each(|partition| counts.count_error_code(partition.error_code));
    }
    let mut first = 0;
    for topic in &response.responses {
        for (at, partition) in topic.partition_responses.iter().enumerate() {
            if partition.error_code != 0 {
                record_failure(cx, topic, partition, first + at, masked);
            }
        }
        first += topic.partition_responses.len();
    }
}

/// The error of a batch that was sent behind one that failed with `error`. NOT_ENOUGH_REPLICAS may stand for another cause, which
/// is recorded with the first batch, so its repetition must not be blamed on the ISR.
#[cold]
pub(super) fn repeated_failure(error: ErrorCode) -> AppendError {
    let message = (error == ErrorCode::NotEnoughReplicas).then(|| EARLIER_BATCH_FAILED.to_owned());
    AppendError { message, ..error.into() }
}

#[cold]
fn record_failure(
    cx: &RequestContext,
    topic: &TopicProduceResponse,
    response: &PartitionProduceResponse,
    place: usize,
    masked: &MaskedErrors,
) {
    let (replicas, error) = (&cx.broker.replicas, ErrorCode::from_answer(response.error_code));
    // As in Kafka, stale client metadata is no failure of the broker.
    if matches!(
        error,
        ErrorCode::NotLeaderOrFollower | ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId
    ) {
        return;
    }
    let found = replicas.topic_by_id(TopicId(topic.topic_id)).or_else(|| replicas.topic(&topic.name));
    let Some(partition) = found.and_then(|topic| topic.partition(response.index).ok()) else {
        return replicas.stats().other_topics.add(Traffic::FailedProduceRequests, 1);
    };
    partition.traffic().add(Traffic::FailedProduceRequests, 1);
    // These errors come after the append, which has counted the request.
    if !matches!(error, ErrorCode::RequestTimedOut | ErrorCode::NotEnoughReplicasAfterAppend) {
        partition.traffic().add(Traffic::ProduceRequests, 1);
    }
    if response.error_message.as_deref().is_some_and(has_recorded_cause) {
        return;
    }
    // Producers get NOT_ENOUGH_REPLICAS when their transaction cannot be verified yet, which says nothing about the ISR.
    let masked_at = masked.binary_search_by_key(&place, |it| it.0);
    let error = masked_at.map_or(error, |at| masked[at].1);
    let detail = || cause(&partition, error, response);
    cx.record_rejection(Resource::Topic(partition.topic()), Some(response.index), error, &detail);
}

/// Names the topics of a produce that exceeds its quota.
#[cold]
pub(super) fn attribute_throttle(cx: &RequestContext, request: &ProduceRequest) {
    let replicas = &cx.broker.replicas;
    for topic in &request.topic_data {
        if let Some(found) =
            replicas.topic_by_id(TopicId(topic.topic_id)).or_else(|| replicas.topic(&topic.name))
        {
            cx.connection.throttling.attribute_to(&found.name);
        }
    }
}

fn cause(partition: &Arc<Partition>, error: ErrorCode, response: &PartitionProduceResponse) -> String {
    let isr = || id_list(&partition.is_responsive().then(|| partition.isr()).flatten().unwrap_or_default());
    match (error, &response.error_message) {
        (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend, _) => {
            let min_isr = partition.settings().min_insync_replicas;
            let racks = partition.is_responsive().then(|| partition.missing_racks()).flatten();
            racks.unwrap_or_else(|| format!("the ISR is {} and min.insync.replicas is {min_isr}", isr()))
        }
        (ErrorCode::RequestTimedOut, None) if !partition.is_responsive() => {
            "the log directory does not respond".to_owned()
        }
        (ErrorCode::RequestTimedOut, None) => match partition.isr() {
            Some(isr) => format!("the ISR {} did not acknowledge the records in time", id_list(&isr)),
            None => "this broker lost the leadership before the records were acknowledged".to_owned(),
        },
        (ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced, message) => {
            let detail = message.as_ref().map(|message| format!(" ({})", &**message)).unwrap_or_default();
            format!("the producer is fenced by a newer instance, or its transaction timed out{detail}")
        }
        (_, Some(message)) => message.to_string(),
        (_, None) => String::new(),
    }
}
