//! Idempotent writes with `acks=all`, and a result for each record.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::{ProxyClient, TopicRoute};
use crate::admin::leaders::partition_error;
use crate::admin::producer::try_new_identity;
use crate::admin::{AdminError, KafkaError, Target};
use crate::schema::api::ProduceRequest;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::produce_response::PartitionProduceResponse;
use crate::schema::text;
use crate::types::{ErrorCode, Ms, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicId};
use crate::wire::records::BatchBuilder;

/// Within the default `max.message.bytes`.
const BATCH_BYTES: usize = 1_000_000;
const IDLE_PRODUCERS_MAX: usize = 1024;
/// A producer that has written to more partitions starts a new epoch, which forgets their sequences.
const SEQUENCES_MAX: usize = 1024;

#[derive(Default)]
pub struct ProxyRecord {
    pub partition: PartitionIndex,
    pub timestamp: Ms,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

impl ProxyRecord {
    /// An upper bound on the encoded size.
    fn size(&self) -> usize {
        let len = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
        let headers: usize = self.headers.iter().map(|(key, value)| key.len() + len(value) + 10).sum();
        len(&self.key) + len(&self.value) + headers + 36
    }
}

/// A record that all replicas of the ISR have.
#[derive(Clone, Copy)]
pub struct Written {
    pub offset: Offset,
    pub timestamp: Ms,
}

/// After a retriable error, the record may have been written.
type Outcome = Result<Written, Arc<AdminError>>;

/// The producer ids of a broker's REST API. A request borrows one, whoever its user is: an id for each client would stay in the leaders'
/// memory for `producer.id.expiration.ms`, even if that client sent one record.
#[derive(Default)]
pub struct ProducerIds(Mutex<Vec<ProducerState>>);

impl ProducerIds {
    /// Borrows an idle id that is at least `lowest`. A lower one may also be that of a mirrored producer, whose batches it would duplicate.
    pub fn lease(&self, lowest: ProducerId) -> ProducerLease<'_> {
        let mut idle = self.0.lock();
        let state = std::iter::from_fn(|| idle.pop()).find(|it| it.id >= lowest);
        ProducerLease { ids: self, state, is_in_doubt: false }
    }
}

/// A topic's name and id.
type TopicKey = (Arc<str>, TopicId);

/// No epoch, partition and sequence are used for two batches. A log can get another name or id, through a restore or while a request
/// is retried, and its leader would acknowledge the second batch as a duplicate without writing it.
struct ProducerState {
    id: ProducerId,
    next_epoch: ProducerEpoch,
    epochs: BTreeMap<TopicKey, ProducerEpoch>,
    next_sequences: BTreeMap<(ProducerEpoch, PartitionIndex), i32>,
}

impl ProducerState {
    fn new(id: ProducerId, next_epoch: ProducerEpoch) -> ProducerState {
        ProducerState { id, next_epoch, epochs: BTreeMap::new(), next_sequences: BTreeMap::new() }
    }

    /// Returns `None` once the epochs are used up.
    fn epoch_for(&mut self, topic: &TopicKey) -> Option<ProducerEpoch> {
        if !self.epochs.contains_key(topic) {
            self.epochs.insert(topic.clone(), Some(self.next_epoch).filter(|it| *it < ProducerEpoch::MAX)?);
            self.next_epoch += 1;
        }
        self.epochs.get(topic).copied()
    }
}

/// A borrowed producer id.
pub struct ProducerLease<'a> {
    ids: &'a ProducerIds,
    state: Option<ProducerState>,
    /// Set while a batch with the next sequence may be in a log. Another batch with that sequence would pass for its duplicate, and be lost.
    is_in_doubt: bool,
}

impl ProducerLease<'_> {
    fn bump_epoch(&mut self) {
        self.state = self.state.take().map(|it| ProducerState::new(it.id, it.next_epoch));
    }
}

impl Drop for ProducerLease<'_> {
    fn drop(&mut self) {
        if self.is_in_doubt || self.state.as_ref().is_some_and(|it| it.next_sequences.len() > SEQUENCES_MAX) {
            self.bump_epoch();
        }
        let mut idle = self.ids.0.lock();
        if idle.len() < IDLE_PRODUCERS_MAX {
            idle.extend(self.state.take());
        }
    }
}

/// The records of one partition that have no outcome yet.
#[derive(Default)]
struct PartitionQueue {
    indexes: VecDeque<usize>,
    /// The batch of the first records, and their number. A retry must send the same batch, or the leader cannot detect a duplicate.
    batch: Option<(Bytes, usize)>,
    last_error: Option<AdminError>,
}

struct Write<'a> {
    client: &'a ProxyClient,
    route: Arc<TopicRoute>,
    /// It does not follow the route to a recreated topic, so that a retry sends the same batch.
    topic: TopicKey,
    records: &'a [ProxyRecord],
    lease: ProducerLease<'a>,
    queues: BTreeMap<PartitionIndex, PartitionQueue>,
    outcomes: Vec<Option<Outcome>>,
    batch_bytes: usize,
    /// Set once a partition has failed for good.
    has_failed: bool,
}

impl ProxyClient {
    /// Returns the outcome of each record within `limit`. A partition has one batch in flight, so retries cannot reorder its records.
    /// A failed attempt is the last one if `may_retry` returns false.
    pub async fn write(
        &self,
        mut lease: ProducerLease<'_>,
        route: Arc<TopicRoute>,
        records: &[ProxyRecord],
        limit: Duration,
        may_retry: impl Fn() -> bool,
    ) -> Vec<Outcome> {
        let mut queues = BTreeMap::<PartitionIndex, PartitionQueue>::new();
        for (index, record) in records.iter().enumerate() {
            assert!(route.has_partition(record.partition), "the caller checks the partitions");
            queues.entry(record.partition).or_default().indexes.push_back(index);
        }
        lease.is_in_doubt = true;
        let (outcomes, deadline) = (vec![None; records.len()], Instant::now() + limit);
        let mut write = Write {
            client: self,
            topic: (Arc::clone(&route.name), route.id),
            route,
            records,
            lease,
            queues,
            outcomes,
            batch_bytes: BATCH_BYTES,
            has_failed: false,
        };
        let mut retry = self.admin.retry(limit);
        while !write.queues.is_empty() {
            write.send_round(deadline).await;
            if write.queues.values().any(|it| it.last_error.is_some()) {
                if !may_retry() || !retry.pause().await || Instant::now() >= deadline {
                    break;
                }
                // If the lookup fails, the next round tries the same leaders.
                match timeout_at(deadline, Box::pin(self.look_up(&write.route.name, false))).await {
                    Ok(Ok(route)) if write.queues.keys().all(|it| route.has_partition(*it)) => {
                        write.route = route
                    }
                    _ => {}
                }
            }
        }
        write.finish()
    }
}

impl Write<'_> {
    /// Sends one batch of each partition, to all leaders at once.
    async fn send_round(&mut self, deadline: Instant) {
        let epoch = loop {
            if let Some(epoch) = self.lease.state.as_mut().and_then(|it| it.epoch_for(&self.topic)) {
                break epoch;
            }
            match in_time(deadline, Box::pin(try_new_identity(&self.client.admin))).await {
                Ok((id, epoch)) => self.lease.state = Some(ProducerState::new(id, epoch)),
                Err(error) => {
                    return Vec::from_iter(self.queues.keys().copied())
                        .into_iter()
                        .for_each(|it| self.fail(it, error.clone()));
                }
            }
        };
        let (client, route, mut calls) = (self.client, Arc::clone(&self.route), Vec::new());
        for (leader, batches) in route.by_leader(self.build_batches(epoch)) {
            calls.push(produce(client, &route, leader, batches, deadline));
        }
        let mut needs_new_epoch = false;
        for (partition, result) in join_all(calls).await.into_iter().flatten() {
            match result {
                Ok(response) => needs_new_epoch |= self.complete((epoch, partition), &response),
                Err(error) => self.fail(partition, error),
            }
        }
        if needs_new_epoch {
            self.lease.bump_epoch();
            self.queues.values_mut().for_each(|it| it.batch = None);
        }
    }

    fn build_batches(&mut self, epoch: ProducerEpoch) -> Vec<(PartitionIndex, Bytes)> {
        let producer = self.lease.state.as_ref().expect("the round has a producer id");
        let batches = self.queues.iter_mut().map(|(&partition, queue)| {
            let (bytes, _) = queue.batch.get_or_insert_with(|| {
                let sequence = producer.next_sequences.get(&(epoch, partition)).copied().unwrap_or(0);
                let (records, mut bytes) = (queue.indexes.iter().map(|index| &self.records[*index]), 0);
                let fitting = records.clone().map(ProxyRecord::size).take_while(|size| {
                    bytes += size;
                    bytes <= self.batch_bytes
                });
                let count = fitting.count().max(1);
                let mut batch = BatchBuilder::new(0).with_capacity(bytes.min(self.batch_bytes)).producer(
                    producer.id,
                    epoch,
                    sequence,
                );
                for (delta, record) in (0..).zip(records.take(count)) {
                    let headers = record.headers.iter().map(|(key, value)| (&**key, value.as_deref()));
                    batch.append_at(
                        delta,
                        record.timestamp,
                        record.key.as_deref(),
                        record.value.as_deref(),
                        headers,
                    );
                }
                (batch.finish().into(), count)
            });
            (partition, bytes.clone())
        });
        batches.collect()
    }

    /// Returns true if the producer needs a new epoch: the leader does not accept its sequence, as after an unclean election, or other
    /// records would get a sequence that an earlier attempt may have written.
    fn complete(
        &mut self,
        (epoch, partition): (ProducerEpoch, PartitionIndex),
        response: &PartitionProduceResponse,
    ) -> bool {
        let queue = self.queues.get_mut(&partition).expect("the partition was in this round");
        let (bytes, count) = queue.batch.as_ref().map(|it| (it.0.len(), it.1)).expect("its batch was sent");
        let name = || self.route.partition(partition);
        match ErrorCode::from_answer(response.error_code) {
            ErrorCode::None => {
                for (offset, index) in (response.base_offset..).zip(queue.indexes.drain(..count)) {
                    let stamped = Some(response.log_append_time_ms).filter(|it| *it >= 0);
                    self.outcomes[index] = Some(Ok(Written {
                        offset,
                        timestamp: stamped.unwrap_or(self.records[index].timestamp),
                    }));
                }
                let producer = self.lease.state.as_mut().expect("the round has a producer id");
                let sequence = producer.next_sequences.entry((epoch, partition)).or_insert(0);
                *sequence = sequence.wrapping_add(count as i32) & i32::MAX;
            }
            ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge if count > 1 => {
                self.batch_bytes = self.batch_bytes.min(bytes / 2)
            }
            code @ (ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => {
                let why = format!(
                    "A record of {bytes} bytes is too large for {}. Raise the topic's max.message.bytes",
                    name()
                );
                let index = queue.indexes.pop_front().expect("the batch has one record");
                self.outcomes[index] = Some(Err(Arc::new(KafkaError::new(code, why).into())));
            }
            code @ (ErrorCode::OutOfOrderSequenceNumber
            | ErrorCode::DuplicateSequenceNumber
            | ErrorCode::UnknownProducerId
            | ErrorCode::InvalidProducerEpoch) => {
                queue.last_error =
                    Some(partition_error(&name(), ErrorCode::NotLeaderOrFollower, Some(code.name())));
                return true;
            }
            code => {
                let mut message = response.error_message.as_deref();
                for rejected in &response.record_errors {
                    let index =
                        usize::try_from(rejected.batch_index).ok().and_then(|it| queue.indexes.get(it));
                    if let Some(index) = index.filter(|_| !code.is_retriable()) {
                        let error =
                            partition_error(&name(), code, rejected.batch_index_error_message.as_deref());
                        self.outcomes[*index] = Some(Err(Arc::new(error)));
                        message = Some("not written, because another record of the request was rejected");
                    }
                }
                let error = partition_error(&name(), code, message);
                self.fail(partition, error);
                return false;
            }
        }
        let is_in_doubt = queue.last_error.take().is_some() && response.error_code != 0;
        queue.batch = None;
        if queue.indexes.is_empty() {
            self.queues.remove(&partition);
        }
        is_in_doubt
    }

    /// Ends the partition's writes, unless the error is retriable.
    fn fail(&mut self, partition: PartitionIndex, error: AdminError) {
        let mut queue = self.queues.remove(&partition).expect("the partition was in this round");
        if error.is_retriable() {
            // An earlier error names a better cause than the deadline does.
            let is_timeout = matches!(&error, AdminError::Kafka(it) if it.code == ErrorCode::RequestTimedOut);
            queue.last_error = queue.last_error.filter(|_| is_timeout).or(Some(error));
            self.queues.insert(partition, queue);
        } else {
            self.give_up(queue.indexes, error);
        }
    }

    fn give_up(&mut self, indexes: VecDeque<usize>, error: AdminError) {
        let error = Arc::new(error);
        for index in indexes {
            self.outcomes[index].get_or_insert_with(|| Err(Arc::clone(&error)));
        }
        self.has_failed = true;
    }

    fn finish(mut self) -> Vec<Outcome> {
        for queue in std::mem::take(&mut self.queues).into_values() {
            self.give_up(
                queue.indexes,
                queue.last_error.unwrap_or_else(|| ErrorCode::RequestTimedOut.into()),
            );
        }
        self.lease.is_in_doubt = self.has_failed;
        self.outcomes
            .into_iter()
            .map(|it| it.expect("every record is in a queue until it has an outcome"))
            .collect()
    }
}

async fn in_time<T>(
    deadline: Instant,
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    timeout_at(deadline, call).await.unwrap_or_else(|_| Err(ErrorCode::RequestTimedOut.into()))
}

/// Returns a result for each of `batches`.
async fn produce(
    client: &ProxyClient,
    route: &TopicRoute,
    leader: NodeId,
    batches: Vec<(PartitionIndex, Bytes)>,
    deadline: Instant,
) -> Vec<(PartitionIndex, Result<PartitionProduceResponse, AdminError>)> {
    let partitions: Vec<PartitionIndex> = batches.iter().map(|it| it.0).collect();
    let data = batches
        .into_iter()
        .map(|(index, bytes)| PartitionProduceData::default().with_index(index).with_records(Some(bytes)));
    let topic =
        TopicProduceData::default().with_name(text(&route.name).into()).with_partition_data(data.collect());
    let request = ProduceRequest::default()
        .with_acks(-1)
        .with_timeout_ms(client.admin.timeout_ms())
        .with_topic_data(vec![topic]);
    let call = client.admin.call(Target::Broker(leader), 8..=11, &request);
    let response = match in_time(
        deadline,
        client.at_leader(route, leader, partitions.clone().into_iter(), call),
    )
    .await
    {
        Ok(response) => response,
        Err(error) => return partitions.into_iter().map(|index| (index, Err(error.clone()))).collect(),
    };
    client.note_throttle(response.throttle_time_ms);
    let mut results = BTreeMap::new();
    for result in response.responses.into_iter().flat_map(|it| it.partition_responses) {
        results.insert(result.index, result);
    }
    let omitted = || AdminError::Disconnected(format!("The response of broker {leader} omits a partition"));
    partitions.into_iter().map(|index| (index, results.remove(&index).ok_or_else(omitted))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_epoch_serves_one_name_and_id_until_a_sequence_is_in_doubt() {
        let ids = ProducerIds(Mutex::new(vec![ProducerState::new(1, ProducerEpoch::MAX - 4)]));
        let epoch = |name: &str, id, is_in_doubt| {
            let mut lease = ids.lease(1);
            lease.is_in_doubt = is_in_doubt;
            let epoch =
                lease.state.as_mut()?.epoch_for(&(name.into(), TopicId(uuid::Uuid::from_u128(id))))?;
            Some(ProducerEpoch::MAX - epoch)
        };
        assert_eq!([epoch("a", 1, false), epoch("b", 1, false), epoch("a", 2, false)], [4, 3, 2].map(Some));
        assert_eq!(
            [epoch("a", 1, true), epoch("a", 1, false), epoch("b", 1, false)],
            [Some(4), Some(1), None]
        );
        assert!(ids.lease(2).state.is_none());
    }
}
