//! Produce: batches of records into partitions.
//!
//! Appends happen while the request is begun, so that the produces of a connection enter the log in the order in which
//! they came. Only waiting, for the disk or for followers, is left for later. The first batch of a transaction is the
//! exception: its coordinator is asked first, and what its producer sends next waits for that. So does a request
//! with a batch that is expensive to decompress: it is validated on another thread, and the connection waits until it is appended.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kafka_protocol::protocol::{Decodable, StrBytes};
use tokio::time::{Instant, timeout_at};

use super::access::{RejectedTopics, authorize_produce};
use super::produce_mirrored::{self, MirroredProduce};
use super::produce_outcome::{self, MaskedErrors};
use super::refused_batches::Turn;
use crate::api::internal_topics::is_internal;
use crate::api::transactions::{Looked, Verified, verify_produce};
use crate::api::{Answer, Begun, On, RequestContext, Response, Served, Wait};
use crate::metadata::MetadataImage;
use crate::mirror::forward::ProducedBatch;
use crate::replica::{
    Acks, Append, AppendError, INLINE_BYTES_MAX, MEDIUM_BYTES_MAX, Partition, ProduceWaitSlot,
};
use crate::schema::api::produce_request::PartitionProduceData;
use crate::schema::api::produce_response::{
    BatchIndexAndErrorMessage, LeaderIdAndEpoch, NodeEndpoint, PartitionProduceResponse, TopicProduceResponse,
};
use crate::schema::api::{ProduceRequest, ProduceResponse};
use crate::schema::text;
use crate::storage::validate::{AppendOrigin, AppendPlan, codec_allowed};
use crate::types::{CollectBTree, ErrorCode, Ms, NodeId, TopicId, TopicName};

/// From this version on topics are named by id (KIP-516).
const TOPIC_ID_FROM: i16 = 13;
/// Who calls itself this may write to coordinators' topics, as with Kafka: an administrator who mends them.
pub(super) const ADMIN_CLIENT: &str = "__admin_client";
/// From this version on the answer tells the current leader (KIP-951).
const CURRENT_LEADER_FROM: i16 = 10;
/// How long acks=all is waited for at least, whatever a request allows. Some clients allow no time unless they are told to: Kafka has nothing to
/// wait for where a partition has one replica, and here the disk takes its time.
pub(super) const ACKS_WAIT_MIN: Duration = Duration::from_millis(500);
/// How long after its request an answer waits at most for who leads next. As a rule that is known by then. Answers of a connection leave one
/// after another, so that each would else wait for as long once those before it have.
const NEXT_LEADER_MAX: Duration = Duration::from_millis(500);

/// Key 0.
pub struct Produce;

impl Served for Produce {
    const KEY: i16 = 0;
    const VERSIONS: std::ops::RangeInclusive<i16> = 3..=13;
    const ON: On = On::Broker;

    fn begin(cx: RequestContext, body: Bytes) -> Answer {
        Produce::start(cx, body).into_answer()
    }
}

impl Produce {
    /// Begins the reason for closing a connection whose client expects no response.
    pub(in crate::api) const UNACKNOWLEDGED_FAILURE: &str = "a Produce request with acks=0 failed";

    /// [`Served::begin`] that tells the wait for the appends apart from the wait for their acknowledgement.
    pub(in crate::api) fn start(cx: RequestContext, mut body: Bytes) -> Begun {
        let request = match ProduceRequest::decode(&mut body, cx.version) {
            Ok(request) => request,
            Err(e) => return Answer::Close(format!("cannot decode the Produce request: {e:#}")).into(),
        };
        let rejected = match authorize_produce(&cx, &request) {
            Ok(rejected) => rejected,
            Err(denied) => return refuse(&cx, &request, denied).into(),
        };
        if cx.connection.throttling.is_muted() {
            produce_outcome::attribute_throttle(&cx, &request);
        }
        match verify_produce(&cx, &request, &rejected) {
            Err(refused) => refuse(&cx, &request, refused).into(),
            Ok(Looked::Known(verified)) => Appending::begin(cx, request, rejected, verified),
            Ok(Looked::ToAsk(to_verify)) => {
                let answer = Box::pin(async move {
                    let verified = to_verify.verify().await;
                    Appending::begin(cx, request, rejected, verified).into_answer().late().await
                });
                // What the producer sends next comes behind this in the log, so it has to wait.
                Answer::Later { answer, wait: Wait::Alone }.into()
            }
        }
    }
}

/// A produce whose batches are appended in order. The response has an entry for each partition that is done.
struct Appending {
    cx: RequestContext,
    request: ProduceRequest,
    rejected: RejectedTopics,
    verified: Verified,
    /// The next topic of the request.
    topic_index: usize,
    /// The next partition, counted over all topics.
    index: usize,
    response: ProduceResponse,
    wait: ProduceWaitSlot,
    /// Set once the request has a batch for the forwarder.
    mirrored: Option<Box<MirroredProduce>>,
}

/// Why the next batch cannot be appended on this thread now.
enum Pause {
    /// The connection has used up its turn with decompression.
    Yield,
    /// The batch is expensive to validate, or waits for the schema registry.
    Validate(PendingValidation),
    /// The partition's disk does not respond.
    Stalled(Arc<Partition>, Acks),
    /// The forwarder has no memory left for the batch.
    Reserve { memory: Arc<tokio::sync::Semaphore>, bytes: usize, plan: Box<AppendPlan> },
}

pub(super) type Validated = Result<AppendPlan, AppendError>;
/// Returns `None` if the node is shutting down.
pub(super) type PendingValidation = BoxFuture<'static, Option<Validated>>;

impl Appending {
    fn begin(
        cx: RequestContext,
        request: ProduceRequest,
        rejected: RejectedTopics,
        verified: Verified,
    ) -> Begun {
        let mut response = ProduceResponse::default();
        response.responses.reserve_exact(request.topic_data.len());
        let wait = ProduceWaitSlot::default();
        let mut appending = Appending {
            cx,
            request,
            rejected,
            verified,
            topic_index: 0,
            index: 0,
            response,
            wait,
            mirrored: None,
        };
        match appending.append_until_pause(None) {
            None => appending.answer().into(),
            Some(pause) => Begun::Appending(Box::pin(appending.resume(pause))),
        }
    }

    async fn resume(mut self, mut pause: Pause) -> Answer {
        let mut stall_deadline = None;
        loop {
            let validated = match pause {
                Pause::Yield => {
                    self.cx.broker.tasks.give_way().await;
                    None
                }
                Pause::Stalled(partition, acks) => {
                    let timeout =
                        Duration::from_millis(self.request.timeout_ms.max(0) as u64).max(ACKS_WAIT_MIN);
                    let deadline = *stall_deadline.get_or_insert_with(|| Instant::now() + timeout);
                    // Any other error shows again when the append is retried.
                    let timed_out = timeout_at(deadline, partition.until_writable(acks)).await.is_err();
                    let message = || Some("the log directory does not respond".to_owned());
                    timed_out
                        .then(|| Err(AppendError { message: message(), ..ErrorCode::RequestTimedOut.into() }))
                }
                Pause::Reserve { memory, bytes, plan } => {
                    if let Some(mirrored) = &mut self.mirrored {
                        mirrored.reserve(memory, bytes).await;
                    }
                    Some(Ok(*plan))
                }
                Pause::Validate(pending) => match pending.await {
                    None => return Answer::Close("the broker is shutting down".to_owned()),
                    validated => validated,
                },
            };
            match self.append_until_pause(validated) {
                None => return self.answer(),
                Some(next) => pause = next,
            }
        }
    }

    /// Appends the remaining batches until one has to wait. `validated` is the result for the batch that paused last.
    fn append_until_pause(&mut self, mut validated: Option<Validated>) -> Option<Pause> {
        let Appending { cx, request, rejected, verified, topic_index, index, response, wait, mirrored } =
            self;
        let acks = Acks::from_code(request.acks);
        let mut refused = cx.connection.refused_batches.lock();
        refused.forget_old();
        while let Some(topic) = request.topic_data.get(*topic_index) {
            if response.responses.len() == *topic_index {
                let mut answers = TopicProduceResponse::default();
                answers.name = topic.name.clone();
                answers.topic_id = topic.topic_id;
                answers.partition_responses.reserve_exact(topic.partition_data.len());
                response.responses.push(answers);
            }
            let answers = &mut response.responses[*topic_index].partition_responses;
            let found = if let Some(error) = rejected.get(topic_index) {
                Err(*error)
            } else if cx.version >= TOPIC_ID_FROM {
                cx.broker.replicas.topic_by_id(TopicId(topic.topic_id)).ok_or(ErrorCode::UnknownTopicId)
            } else {
                cx.broker.replicas.topic(&topic.name).ok_or(ErrorCode::UnknownTopicOrPartition)
            };
            let found = match found {
                Ok(topic) if is_internal(&topic.name) && &*cx.client_id != ADMIN_CLIENT => {
                    Err(ErrorCode::InvalidTopicException)
                }
                found => found,
            };
            for data in &topic.partition_data[answers.len()..] {
                let validated = validated.take();
                let records = data.records.as_deref().unwrap_or_default();
                let turn = Turn::of(records);
                let place = || (TopicId(topic.topic_id), TopicName::from(&**topic.name), data.index);
                let refused_before = turn.and_then(|turn| refused.before(turn, place));
                let mut is_queued = false;
                let mut appended = match (&found, acks) {
                    (&Err(denied @ ErrorCode::TopicAuthorizationFailed), _) => Err(AppendError::from(denied)),
                    (_, None) => Err(AppendError::from(ErrorCode::InvalidRequiredAcks)),
                    (&Err(unknown), _) => Err(AppendError::from(unknown)),
                    (Ok(topic), Some(acks)) => match topic.partition(data.index) {
                        Err(error) => Err(AppendError::from(error)),
                        Ok(partition) if partition.check_writable(acks) != Some(Ok(())) => {
                            match (partition.check_writable(acks), validated) {
                                (Some(Err(error)), _) => Err(AppendError::from(error)),
                                (_, Some(Err(failure))) => Err(failure),
                                _ => return Some(Pause::Stalled(partition, acks)),
                            }
                        }
                        Ok(partition)
                            if refused_before.is_some()
                                && !turn.is_some_and(|it| it.is_known(&partition)) =>
                        {
                            // The log itself would begin with it.
                            Err(ErrorCode::OutOfOrderSequenceNumber.into())
                        }
                        Ok(_) if !codec_allowed(records, cx.version) => {
                            Err(ErrorCode::UnsupportedCompressionType.into())
                        }
                        Ok(partition) => {
                            let now = cx.broker.clock.now();
                            let checked = match validated
                                .map_or_else(|| validate_inline(cx, &partition, data, now), Ok)
                            {
                                Ok(checked) => checked,
                                Err(pause) => return Some(pause),
                            };
                            let append = verified.of(*index).map(|verification| {
                                let (origin, index) = (AppendOrigin::Client, *index);
                                Append { acks, origin, now, index, verification, in_epoch: None }
                            });
                            match produce_mirrored::forwarder_of(cx, &partition) {
                                None => append.and_then(|append| {
                                    let appended =
                                        partition.append_validated(records, checked, &append, wait);
                                    appended.map_err(|failure| retriable_if_stale(&partition, failure))
                                }),
                                Some(forwarder) => match forwarder
                                    .admit(&partition, records)
                                    .and_then(|()| Ok((append?, checked?)))
                                {
                                    Err(failure) => Err(failure),
                                    Ok((append, plan)) => {
                                        let mirrored =
                                            mirrored.get_or_insert_with(|| MirroredProduce::new(request));
                                        let batch = ProducedBatch {
                                            records,
                                            plan,
                                            append,
                                            follows_failure: refused_before.is_some(),
                                        };
                                        let bytes = batch.memory_bytes();
                                        let memory = forwarder.memory(&partition);
                                        if mirrored.must_wait(&memory, bytes) {
                                            let plan = Box::new(batch.plan);
                                            return Some(Pause::Reserve { memory, bytes, plan });
                                        }
                                        is_queued = true;
                                        mirrored.submit(
                                            forwarder,
                                            &partition,
                                            batch,
                                            (*topic_index, answers.len()),
                                        )
                                    }
                                },
                            }
                        }
                    },
                };
                if let (Err(failure), Some(error)) = (&mut appended, refused_before)
                    && failure.code == ErrorCode::OutOfOrderSequenceNumber
                {
                    *failure = produce_outcome::repeated_failure(error);
                } else if is_queued && refused_before.is_some() {
                    // Only the source can tell whether this batch is in sequence, so the earlier failure still counts.
                } else if let Some(turn) = turn {
                    refused.note(turn, appended.as_ref().err().map(|failure| failure.code), place);
                }
                let mut answer = PartitionProduceResponse::default();
                answer.index = data.index;
                answer.base_offset = -1;
                match appended {
                    Ok(appended) => {
                        answer.base_offset = appended.first_offset;
                        answer.log_append_time_ms = appended.log_append_time;
                        answer.log_start_offset = appended.log_start_offset;
                    }
                    Err(failure) => describe(cx, &mut answer, failure),
                }
                answers.push(answer);
                *index += 1;
            }
            *topic_index += 1;
        }
        None
    }

    fn answer(self) -> Answer {
        let Appending { mut cx, request, mut response, wait, verified, mirrored, .. } = self;
        let masked = verified.masked_errors;
        let acks = request.acks;
        let timeout = Duration::from_millis(request.timeout_ms.max(0) as u64).max(ACKS_WAIT_MIN);
        if acks == 0 {
            return unacknowledged(&cx, &response, &masked);
        }
        let wait = wait.into_wait();
        if wait.is_none() && mirrored.is_none() {
            withhold_without_lease(&cx, acks, &mut response);
            if !has_other_leaders(&cx, &response) {
                return ready(&cx, &response, &masked);
            }
        }
        let begun = Instant::now();
        let_go_of_request(&mut cx, &mut response);
        let answer = Box::pin(async move {
            if let Some(mirrored) = mirrored {
                Box::pin(mirrored.complete(&cx, &mut response)).await;
                withhold_without_lease(&cx, acks, &mut response);
            }
            if let Some(wait) = wait {
                let in_time = timeout_at(begun + timeout, wait.done()).await.is_ok();
                let failures =
                    if in_time { wait.failures() } else { wait.unfinished(ErrorCode::RequestTimedOut) };
                fail(&mut response, failures);
                withhold_without_lease(&cx, acks, &mut response);
            }
            if has_other_leaders(&cx, &response) {
                tell_leaders(&cx, &mut response, begun + NEXT_LEADER_MAX).await;
            }
            produce_outcome::record(&cx, &response, &masked);
            Response::encode(&cx, &response)
        });
        Answer::Later { answer, wait: Wait::Overlaps }
    }
}

/// A replaced leader that serves through a controller outage lacks the batches that its successor acknowledged. If it reported the gap,
/// the producer would start a new epoch and could duplicate records.
fn retriable_if_stale(partition: &Partition, failure: AppendError) -> AppendError {
    let is_gap = failure.code == ErrorCode::OutOfOrderSequenceNumber;
    if is_gap && partition.may_be_stale() { ErrorCode::NotLeaderOrFollower.into() } else { failure }
}

/// Validates a batch on this thread, unless that would hold up other connections.
fn validate_inline(
    cx: &RequestContext,
    partition: &Arc<Partition>,
    data: &PartitionProduceData,
    now: Ms,
) -> Result<Validated, Pause> {
    // Only the task of the connection uses the counter.
    let counter = &cx.connection.decompressed_bytes;
    let mut work = counter.load(Ordering::Relaxed);
    if work >= INLINE_BYTES_MAX {
        counter.store(0, Ordering::Relaxed);
        return Err(Pause::Yield);
    }
    #[cfg(feature = "schema-registry")]
    if let Some(rules) = partition.schema_validation().filter(|_| !is_internal(partition.topic())) {
        let records = data.records.as_ref();
        return super::produce_schemas::validate(cx, partition, rules, records, now).map_err(Pause::Validate);
    }
    let validated = partition.validate_small(data.records.as_deref().unwrap_or_default(), now, &mut work, ());
    counter.store(work, Ordering::Relaxed);
    if let Some(validated) = validated {
        return Ok(validated.map_err(AppendError::from));
    }
    let (partition, records) = (Arc::clone(partition), data.records.clone().unwrap_or_default());
    // A coordinator holds a whole batch in memory when it loads its partition.
    let decompressed_bytes_max = if is_internal(partition.topic()) { MEDIUM_BYTES_MAX } else { usize::MAX };
    Err(Pause::Validate(Box::pin(async move {
        Some(partition.validate_large(records, now, decompressed_bytes_max).await?.map_err(AppendError::from))
    })))
}

/// Copies what an answer that waits has of its request. The records are in the log, and need not be in memory meanwhile.
fn let_go_of_request(cx: &mut RequestContext, response: &mut ProduceResponse) {
    cx.client_id = StrBytes::default();
    for topic in &mut response.responses {
        topic.name = text(&topic.name).into();
    }
}

fn ready(cx: &RequestContext, response: &ProduceResponse, masked: &MaskedErrors) -> Answer {
    produce_outcome::record(cx, response, masked);
    match Response::encode(cx, response) {
        Some(response) => Answer::Ready(response),
        None => Answer::Close("cannot encode the Produce response".to_owned()),
    }
}

/// Answers every partition of a produce with `error`; nothing is appended.
fn refuse(cx: &RequestContext, request: &ProduceRequest, error: ErrorCode) -> Answer {
    let mut response = ProduceResponse::default();
    for topic in &request.topic_data {
        let failed = |index| {
            let mut answer = PartitionProduceResponse::default();
            answer.index = index;
            answer.base_offset = -1;
            answer.error_code = error.code();
            answer
        };
        let mut answers = TopicProduceResponse::default();
        answers.name = topic.name.clone();
        answers.topic_id = topic.topic_id;
        answers.partition_responses = topic.partition_data.iter().map(|data| failed(data.index)).collect();
        response.responses.push(answers);
    }
    if request.acks == 0 { unacknowledged(cx, &response, &[]) } else { ready(cx, &response, &[]) }
}

/// Acknowledges nothing of acks=1 if this broker may have been stopped since it appended for longer than it may act as a leader:
/// another may lead by now, that has nothing of it. With acks=all whoever may lead has it, or the partition has said no.
fn withhold_without_lease(cx: &RequestContext, acks: i16, response: &mut ProduceResponse) {
    if Acks::from_code(acks) == Some(Acks::All) {
        return;
    }
    let replicas = &cx.broker.replicas;
    if replicas.lease().check().is_ok() {
        return;
    }
    for topic in &mut response.responses {
        for answer in topic.partition_responses.iter_mut().filter(|answer| answer.error_code == 0) {
            let checked = match cx.version >= TOPIC_ID_FROM {
                true => replicas.check_lease_by_id(TopicId(topic.topic_id), answer.index),
                false => replicas.check_lease(&topic.name, answer.index),
            };
            if let Err(no_lease) = checked {
                answer.error_code = no_lease.code();
                answer.base_offset = -1;
            }
        }
    }
}

/// A client that wants no answer learns of errors by the end of its connection, as Kafka does it.
fn unacknowledged(cx: &RequestContext, response: &ProduceResponse, masked: &MaskedErrors) -> Answer {
    produce_outcome::record(cx, response, masked);
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    match partitions.find(|partition| partition.error_code != 0) {
        None => Answer::Nothing,
        Some(failed) => Answer::Close(format!(
            "{} with {}",
            Produce::UNACKNOWLEDGED_FAILURE,
            ErrorCode::from_answer(failed.error_code).name()
        )),
    }
}

fn is_led_elsewhere(answer: &PartitionProduceResponse) -> bool {
    answer.error_code == ErrorCode::NotLeaderOrFollower.code()
}

/// True if the client can be told who leads instead of this broker.
fn has_other_leaders(cx: &RequestContext, response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    cx.version >= CURRENT_LEADER_FROM && partitions.any(is_led_elsewhere)
}

/// Says who leads instead of this broker, so that the client goes on there at once (KIP-951). Some look for the next leader only after
/// seconds.
async fn tell_leaders(cx: &RequestContext, response: &mut ProduceResponse, deadline: Instant) {
    let named = async {
        let mut image = cx.broker.image();
        while !name_leaders(cx, &image, response) {
            image = cx.broker.quorum.publisher().wait_for(image.offset() + 1).await;
        }
    };
    // Where that takes too long, the client has to ask.
    let _in_time = timeout_at(deadline, named).await;
    tell_endpoints(cx, response);
}

/// Names the leaders of partitions that this broker does not lead. False if it knows of one of them only that it was replaced, and the
/// metadata have yet to say by whom.
fn name_leaders(cx: &RequestContext, image: &MetadataImage, response: &mut ProduceResponse) -> bool {
    let mut are_all_known = true;
    for topic in &mut response.responses {
        let found = match cx.version >= TOPIC_ID_FROM {
            true => image.topics().get_by_id(TopicId(topic.topic_id)),
            false => image.topics().get(&topic.name),
        };
        let Some(found) = found else { continue };
        for answer in topic.partition_responses.iter_mut().filter(|answer| is_led_elsewhere(answer)) {
            let Some(partition) = found.partition(answer.index) else { continue };
            let leader = &mut answer.current_leader;
            if partition.leader_epoch < leader.leader_epoch {
                are_all_known &= leader.leader_id.0 >= 0;
            } else if partition.leader != cx.broker.config.node_id {
                leader.leader_id = partition.leader.into();
                leader.leader_epoch = partition.leader_epoch;
            }
        }
    }
    are_all_known
}

/// Says where the leaders can be reached that the answer names.
fn tell_endpoints(cx: &RequestContext, response: &mut ProduceResponse) {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let named = partitions.map(|partition| partition.current_leader.leader_id.0).filter(|id| *id >= 0);
    let leaders: BTreeSet<NodeId> = named.collect_btree();
    if leaders.is_empty() {
        return;
    }
    let image = cx.broker.image();
    for broker in leaders.into_iter().filter_map(|id| image.brokers().get(id)) {
        let Some(endpoint) = broker.endpoint(&cx.connection.listener.name) else { continue };
        let mut node = NodeEndpoint::default();
        node.node_id = broker.id.into();
        node.host = text(&endpoint.host);
        node.port = i32::from(endpoint.port);
        node.rack = broker.rack.as_deref().map(text);
        response.node_endpoints.push(node);
    }
}

/// Puts an error into a partition's answer, with what helps the client on.
pub(super) fn describe(cx: &RequestContext, answer: &mut PartitionProduceResponse, failure: AppendError) {
    answer.error_code = failure.code.code();
    answer.error_message = failure.message.map(StrBytes::from_string);
    answer.record_errors.extend(failure.records.into_iter().map(|(batch_index, message)| {
        let mut error = BatchIndexAndErrorMessage::default();
        error.batch_index = batch_index;
        error.batch_index_error_message = message.map(StrBytes::from_string);
        error
    }));
    if let Some((leader, epoch)) = failure.current_leader
        && cx.version >= CURRENT_LEADER_FROM
    {
        let mut current = LeaderIdAndEpoch::default();
        current.leader_id = leader.into();
        current.leader_epoch = epoch;
        answer.current_leader = current;
    }
}

/// Puts errors into the answers of partitions, which are named by their place in the produce.
fn fail(response: &mut ProduceResponse, failures: Vec<(usize, ErrorCode)>) {
    let failures: BTreeMap<usize, ErrorCode> = failures.into_iter().collect_btree();
    let partitions = response.responses.iter_mut().flat_map(|topic| &mut topic.partition_responses);
    for (index, answer) in partitions.enumerate() {
        if let Some(error) = failures.get(&index)
            && answer.error_code == 0
        {
            answer.error_code = error.code();
            answer.base_offset = -1;
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use kafka_protocol::protocol::Encodable;

    use super::*;
    use crate::schema::api::produce_request::TopicProduceData;

    #[test]
    fn records_are_written_from_where_their_request_was_read_to() {
        for version in Produce::VERSIONS {
            let data = PartitionProduceData::default().with_records(Some(Bytes::from_static(b"records")));
            let topic = TopicProduceData::default().with_partition_data(vec![data]);
            let request = ProduceRequest::default().with_topic_data(vec![topic]);
            let mut encoded = BytesMut::new();
            request.encode(&mut encoded, version).expect("a message");
            let body = encoded.freeze();
            let read = ProduceRequest::decode(&mut body.clone(), version).expect("a produce");
            let records = read.topic_data[0].partition_data[0].records.as_ref().expect("records");
            assert!(body.as_ptr_range().contains(&records.as_ptr()), "version {version} copies them");
        }
    }
}
