//! Counts the outcome of a produce, and logs the rejections that an operator or a developer must act on.

use std::sync::Arc;

use crate::api::RequestContext;
use crate::api::stats::RequestKind;
use crate::replica::{Partition, Traffic};
use crate::schema::api::ProduceResponse;
use crate::schema::api::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use crate::telemetry::text::{id_list, shortened};
use crate::types::{ErrorCode, TopicId};

/// Records a final response. Successful appends have been counted by their partitions.
#[inline]
pub(super) fn record(cx: &RequestContext, response: &ProduceResponse) {
    if let (Some(stats), Some(kind)) = (&cx.connection.stats, RequestKind::of_key(cx.api_key)) {
        let mut stripe = stats.stripe();
        let (counts, partitions) =
            (stripe.of(kind), response.responses.iter().flat_map(|it| &it.partition_responses));
        partitions.for_each(|partition| counts.count_error_code(partition.error_code));
    }
    for topic in &response.responses {
        for partition in topic.partition_responses.iter().filter(|partition| partition.error_code != 0) {
            record_failure(cx, topic, partition);
        }
    }
}

#[cold]
fn record_failure(cx: &RequestContext, topic: &TopicProduceResponse, response: &PartitionProduceResponse) {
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
    // The authorizer logs its own denials.
    let is_logged = !error.name().ends_with("AUTHORIZATION_FAILED");
    if is_logged && cx.broker.repeats.is_due(&format!("produce {} {}", partition.topic(), error.code())) {
        let client = match &*cx.client_id {
            "" => cx.connection.peer.to_string(),
            id => format!("client {:?} at {}", shortened(id, 100), cx.connection.peer),
        };
        let (name, cause) = (partition.name(), cause(&partition, error, response));
        tracing::warn!("Produce to {name} from {client} failed with {}{cause}", error.name());
    }
}

fn cause(partition: &Arc<Partition>, error: ErrorCode, response: &PartitionProduceResponse) -> String {
    let isr = || id_list(&partition.isr().unwrap_or_default());
    match (error, &response.error_message) {
        (ErrorCode::NotEnoughReplicas | ErrorCode::NotEnoughReplicasAfterAppend, _) => {
            format!(
                ": the ISR is {} and min.insync.replicas is {}",
                isr(),
                partition.settings().min_insync_replicas
            )
        }
        (ErrorCode::RequestTimedOut, _) => {
            format!(": the ISR {} did not acknowledge the records in time", isr())
        }
        (ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced, message) => {
            let detail = message.as_ref().map(|message| format!(" ({})", &**message)).unwrap_or_default();
            format!(": the producer is fenced by a newer instance, or its transaction timed out{detail}")
        }
        (_, Some(message)) => format!(": {}", shortened(message, 300)),
        (_, None) => String::new(),
    }
}
