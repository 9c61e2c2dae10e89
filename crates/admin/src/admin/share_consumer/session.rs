//! The share session with one partition leader. It has at most one request in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use tokio::time::Instant;

use super::delivery::{Delivery, record_count};
use super::membership::Identity;
use super::{FailedAcknowledgement, RETRY_BACKOFF};
use crate::admin::failover::while_leader;
use crate::admin::leaders::check_partition;
use crate::admin::{AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::share_acknowledge_request::{AcknowledgePartition, AcknowledgeTopic};
use crate::schema::api::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic,
};
use crate::schema::api::share_fetch_response::{PartitionData, ShareFetchableTopicResponse};
use crate::schema::api::{ShareAcknowledgeRequest, ShareFetchRequest, ShareFetchResponse};
use crate::types::{ErrorCode, NodeId, PartitionIndex, TopicId, TopicPartition};

const INITIAL_EPOCH: i32 = 0;
const FINAL_EPOCH: i32 = -1;
const RESPONSE_BYTES: i32 = 8 << 20;
/// The acquire mode in which a broker never exceeds `max_records` (KIP-1206). It needs version 2.
pub(in crate::admin) const RECORD_LIMIT: i8 = 1;

/// The leader, and the number of sessions that have ended with it before.
pub(super) type SessionId = (NodeId, u64);
pub(super) type Key = (TopicId, PartitionIndex);
pub(super) type Partitions = BTreeMap<Key, TopicPartition>;
pub(super) type Call = BoxFuture<'static, Result<ShareFetchResponse, AdminError>>;
type Acknowledgements = BTreeMap<Key, (TopicPartition, Vec<AcknowledgementBatch>)>;

/// What the responses have brought, until the application takes it.
#[derive(Default)]
pub(super) struct Results {
    pub(super) deliveries: Vec<Delivery>,
    pub(super) failures: Vec<FailedAcknowledgement>,
}

#[derive(Default)]
pub(super) struct Session {
    id: SessionId,
    epoch: i32,
    /// The assigned partitions that the broker leads.
    pub(super) assigned: Partitions,
    /// The partitions that the session has at the broker.
    registered: Partitions,
    pending: Acknowledgements,
    in_flight: Option<InFlight>,
    /// No fetch begins before this time.
    pub(super) resume_at: Option<Instant>,
    /// True if the last fetch has succeeded without records.
    pub(super) is_idle: bool,
}

struct InFlight {
    max_records: u32,
    is_final: bool,
    acknowledgements: Acknowledgements,
}

impl Session {
    pub(super) fn new(leader: NodeId) -> Session {
        Session { id: (leader, 0), ..Session::default() }
    }

    pub(super) fn is_busy(&self) -> bool {
        self.in_flight.is_some()
    }

    pub(super) fn is_open(&self) -> bool {
        self.epoch != INITIAL_EPOCH
    }

    pub(super) fn has_pending(&self) -> bool {
        !self.pending.is_empty()
    }

    pub(super) fn may_fetch(&self, now: Instant) -> bool {
        !self.is_busy() && !self.assigned.is_empty() && self.resume_at.is_none_or(|at| at <= now)
    }

    /// The most records that the request in flight acquires.
    pub(super) fn requested_records(&self) -> u32 {
        self.in_flight.as_ref().map_or(0, |it| it.max_records)
    }

    /// Queues acknowledgements for the next request.
    pub(super) fn acknowledge(
        &mut self,
        delivery: &Delivery,
        batches: Vec<AcknowledgementBatch>,
        results: &mut Results,
    ) {
        let partition = delivery.partition.clone();
        if delivery.session != self.id {
            results.fail(partition, &batches, ErrorCode::ShareSessionNotFound.into());
        } else if !batches.is_empty() {
            let key = (delivery.topic_id, partition.partition);
            let (_, pending) = self.pending.entry(key).or_insert((partition, Vec::new()));
            pending.extend(batches);
            pending.sort_by_key(|it| it.first_offset);
        }
    }

    /// Starts a ShareFetch, which also carries the pending acknowledgements.
    pub(super) fn fetch(
        &mut self,
        client: &Arc<AdminClient>,
        member: &Identity,
        max_records: u32,
        wait: Duration,
    ) -> Call {
        let acknowledgements = std::mem::take(&mut self.pending);
        let added = self.assigned.keys().filter(|it| !self.registered.contains_key(it));
        let named = BTreeSet::from_iter(added.chain(acknowledgements.keys()));
        let topics = by_topic(named.iter().copied()).map(|(topic, indexes)| {
            let partition = |partition_index| FetchPartition {
                partition_index,
                acknowledgement_batches: batches_of(&acknowledgements, (topic, partition_index)),
                ..FetchPartition::default()
            };
            FetchTopic { topic_id: topic.0, partitions: indexes.into_iter().map(partition).collect() }
        });
        let known = BTreeSet::from_iter(self.registered.keys().chain(acknowledgements.keys()));
        let forgotten = by_topic(known.into_iter().filter(|it| !self.assigned.contains_key(it)));
        let records = i32::try_from(max_records).unwrap_or(i32::MAX);
        let mut request = ShareFetchRequest {
            group_id: Some(member.group.clone().into()),
            member_id: Some(member.id.clone()),
            share_session_epoch: self.epoch,
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: RESPONSE_BYTES,
            max_records: records,
            batch_size: records,
            topics: topics.collect(),
            forgotten_topics_data: forgotten
                .map(|(id, partitions)| ForgottenTopic { topic_id: id.0, partitions })
                .collect(),
            ..ShareFetchRequest::default()
        };
        self.registered.clone_from(&self.assigned);
        self.begin(InFlight { max_records, is_final: false, acknowledgements });
        let (client, leader, led) =
            (Arc::clone(client), self.id.0, Vec::from_iter(self.registered.values().cloned()));
        Box::pin(async move {
            let call = async {
                let version = client.version::<ShareFetchRequest>(Target::Broker(leader), 1..=2).await?;
                request.share_acquire_mode = if version >= 2 { RECORD_LIMIT } else { 0 };
                client.call(Target::Broker(leader), version..=version, &request).await
            };
            while_leader(&client, leader, &led, call).await
        })
    }

    /// Starts a ShareAcknowledge. The final one ends the session, and the broker then releases what the member still holds.
    pub(super) fn send_acknowledgements(
        &mut self,
        client: &Arc<AdminClient>,
        member: &Identity,
        is_final: bool,
    ) -> Call {
        let acknowledgements = std::mem::take(&mut self.pending);
        let topics = by_topic(acknowledgements.keys()).map(|(topic, indexes)| {
            let partition = |partition_index| AcknowledgePartition {
                partition_index,
                acknowledgement_batches: batches_of(&acknowledgements, (topic, partition_index)),
            };
            AcknowledgeTopic { topic_id: topic.0, partitions: indexes.into_iter().map(partition).collect() }
        });
        let request = ShareAcknowledgeRequest {
            group_id: Some(member.group.clone().into()),
            member_id: Some(member.id.clone()),
            share_session_epoch: if is_final { FINAL_EPOCH } else { self.epoch },
            topics: topics.collect(),
            ..ShareAcknowledgeRequest::default()
        };
        self.begin(InFlight { max_records: 0, is_final, acknowledgements });
        let (client, leader, led) =
            (Arc::clone(client), self.id.0, Vec::from_iter(self.registered.values().cloned()));
        Box::pin(async move {
            let call = client.call(Target::Broker(leader), 1..=2, &request);
            let response = while_leader(&client, leader, &led, call).await?;
            // In the form of a fetch without records, so that both have one handler.
            let responses = response.responses.into_iter().map(|topic| {
                let partitions = topic.partitions.into_iter().map(|it| PartitionData {
                    partition_index: it.partition_index,
                    acknowledge_error_code: it.error_code,
                    ..PartitionData::default()
                });
                ShareFetchableTopicResponse { topic_id: topic.topic_id, partitions: partitions.collect() }
            });
            let (error_code, responses) = (response.error_code, responses.collect());
            Ok(ShareFetchResponse { error_code, responses, ..ShareFetchResponse::default() })
        })
    }

    fn begin(&mut self, request: InFlight) {
        assert!(self.in_flight.replace(request).is_none(), "the requests of a session are sequential");
    }

    /// Applies the response to the request in flight. Returns the most serious error of the fetch.
    pub(super) fn complete(
        &mut self,
        response: Result<ShareFetchResponse, AdminError>,
        results: &mut Results,
    ) -> Result<(), AdminError> {
        let InFlight { max_records, is_final, mut acknowledgements } =
            self.in_flight.take().expect("a request is in flight");
        let checked = response
            .and_then(|it| Ok(KafkaError::check(it.error_code, it.error_message.as_deref()).map(|()| it)?));
        let response = match checked {
            Ok(response) => response,
            Err(error) => {
                results.fail_all(acknowledgements, &error);
                self.end(&error, results);
                return Err(error);
            }
        };
        self.epoch = self.epoch.checked_add(1).unwrap_or(1);
        let (mut errors, delivered) = (Vec::new(), results.deliveries.len());
        for topic in response.responses {
            for data in topic.partitions {
                let key = (TopicId(topic.topic_id), data.partition_index);
                if let Some((partition, batches)) = acknowledgements.remove(&key)
                    && let Err(error) = KafkaError::check(data.acknowledge_error_code, None)
                {
                    results.fail(partition, &batches, error.into());
                }
                let Some(partition) = self.registered.get(&key) else { continue };
                errors.extend(check_partition(partition, data.error_code, None).err());
                if !data.acquired_records.is_empty() {
                    let (name, records) = ((partition.clone(), key.0), data.records.unwrap_or_default());
                    results.deliveries.push(Delivery::new(name, self.id, records, data.acquired_records));
                }
            }
        }
        results.fail_all(acknowledgements, &AdminError::Other("The response omits the partition".to_owned()));
        let throttle = Duration::from_millis(response.throttle_time_ms.max(0).unsigned_abs().into());
        let pause = if errors.is_empty() { throttle } else { throttle.max(RETRY_BACKOFF) };
        self.resume_at = (!pause.is_zero()).then(|| Instant::now() + pause);
        if max_records > 0 {
            self.is_idle = errors.is_empty() && results.deliveries.len() == delivered;
        }
        if is_final {
            self.end(&ErrorCode::ShareSessionNotFound.into(), results);
        }
        errors.into_iter().min_by_key(AdminError::is_transient).map_or(Ok(()), Err)
    }

    /// Gives the session up. A new one cannot acknowledge the records of this one.
    pub(super) fn end(&mut self, error: &AdminError, results: &mut Results) {
        results.fail_all(self.in_flight.take().map(|it| it.acknowledgements).unwrap_or_default(), error);
        results.fail_all(std::mem::take(&mut self.pending), error);
        results.deliveries.retain(|it| it.session != self.id);
        self.registered.clear();
        self.is_idle = false;
        (self.id.1, self.epoch, self.resume_at) =
            (self.id.1 + 1, INITIAL_EPOCH, Some(Instant::now() + RETRY_BACKOFF));
    }
}

impl Results {
    fn fail(&mut self, partition: TopicPartition, batches: &[AcknowledgementBatch], error: AdminError) {
        let count = record_count(batches);
        if let Some(first) = batches.first().filter(|_| count > 0) {
            self.failures.push(FailedAcknowledgement {
                partition,
                first_offset: first.first_offset,
                count,
                error,
            });
        }
    }

    fn fail_all(&mut self, acknowledgements: Acknowledgements, error: &AdminError) {
        for (partition, batches) in acknowledgements.into_values() {
            self.fail(partition, &batches, error.clone());
        }
    }
}

fn batches_of(acknowledgements: &Acknowledgements, key: Key) -> Vec<AcknowledgementBatch> {
    acknowledgements.get(&key).map(|it| it.1.clone()).unwrap_or_default()
}

fn by_topic<'a>(keys: impl Iterator<Item = &'a Key>) -> impl Iterator<Item = (TopicId, Vec<PartitionIndex>)> {
    let mut topics = BTreeMap::<TopicId, Vec<_>>::new();
    keys.for_each(|(topic, index)| topics.entry(*topic).or_default().push(*index));
    topics.into_iter()
}
