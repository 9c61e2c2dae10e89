//! An idempotent producer. It has at most one batch per partition in flight, so retries cannot reorder records.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use tokio::time::{Instant, sleep};

use super::failover::while_leader;
use super::leaders::{
    Leaders, awaiting_failover, by_topic, check_partition, missing_partition, missing_topic, partitions_of,
};
use super::record::NewRecord;
use super::{AdminClient, AdminError, KafkaError, Target};
use crate::env::Env;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{InitProducerIdRequest, ProduceRequest};
use crate::types::{
    ErrorCode, NodeId, Offset, PartitionIndex, ProducerEpoch, ProducerId, TopicPartition, murmur2,
};
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::BatchBuilder;

const BATCH_BYTES: usize = 512 << 10;
/// How long a topic may take to appear after a metadata request has created it.
const AUTO_CREATE_WAIT: Duration = Duration::from_secs(2);

/// The batch of the first records of a queue.
#[derive(Clone)]
struct SentBatch {
    count: usize,
    uncompressed_bytes: usize,
    bytes: Bytes,
}

#[derive(Default)]
struct PartitionQueue {
    records: VecDeque<NewRecord>,
    next_sequence: i32,
    /// A retry must send the same batch, or the broker cannot detect a duplicate.
    in_flight: Option<SentBatch>,
}

/// A producer id and its epoch, for idempotent writes.
pub(super) async fn new_identity(client: &AdminClient) -> Result<(ProducerId, ProducerEpoch), AdminError> {
    client.retrying(async || try_new_identity(client).await).await
}

/// One attempt of [`new_identity`]. Unlike that, its future is `Send`.
pub(super) async fn try_new_identity(
    client: &AdminClient,
) -> Result<(ProducerId, ProducerEpoch), AdminError> {
    let request =
        InitProducerIdRequest::default().with_transactional_id(None).with_transaction_timeout_ms(i32::MAX);
    let response = client.call(Target::Any, 0..=4, &request).await?;
    let is_denied = response.error_code == ErrorCode::ClusterAuthorizationFailed.code();
    let why = is_denied.then_some("a producer needs the Write permission on its topic");
    KafkaError::check(response.error_code, why)?;
    Ok((response.producer_id.0, response.producer_epoch))
}

/// The partition that the Java client chooses for a key.
pub fn partition_of_key(key: &[u8], partitions: usize) -> PartitionIndex {
    ((murmur2(key) & 0x7fff_ffff) as usize % partitions) as PartitionIndex
}

pub struct Producer<'a> {
    env: &'a Env,
    client: &'a AdminClient,
    codec: Codec,
    acks: i16,
    identity: Option<(ProducerId, ProducerEpoch)>,
    leaders: Leaders,
    has_stale_leaders: bool,
    queues: BTreeMap<TopicPartition, PartitionQueue>,
    batch_bytes: usize,
    /// Records without a key stay with one partition until they fill a batch or are flushed.
    sticky_partition: usize,
    sticky_bytes: usize,
    acknowledged: u64,
    last_batch: Option<(PartitionIndex, Offset)>,
}

impl<'a> Producer<'a> {
    /// `acks` is -1 or 1. As in Kafka, only -1 is idempotent.
    pub async fn new(
        env: &'a Env,
        client: &'a AdminClient,
        codec: Codec,
        acks: i16,
    ) -> Result<Producer<'a>, AdminError> {
        let identity = if acks == -1 { Some(new_identity(client).await?) } else { None };
        // The bootstrap server may fail before the first record arrives, so the client learns the other brokers now.
        client.retrying(async || client.broker_ids().await).await?;
        Ok(Producer {
            env,
            client,
            codec,
            acks,
            identity,
            leaders: Leaders::default(),
            has_stale_leaders: false,
            queues: BTreeMap::new(),
            batch_bytes: BATCH_BYTES,
            sticky_partition: env.seeds.rng().below(1 << 16) as usize,
            sticky_bytes: 0,
            acknowledged: 0,
            last_batch: None,
        })
    }

    /// The number of records that brokers have acknowledged.
    pub fn acknowledged(&self) -> u64 {
        self.acknowledged
    }

    /// The partition and the base offset of the batch that was acknowledged last.
    pub fn last_batch(&self) -> Option<(PartitionIndex, Offset)> {
        self.last_batch
    }

    /// The number of partitions of `topic`, which the broker creates if `auto.create.topics.enable` is set.
    pub async fn partition_count(&mut self, topic: &str) -> Result<usize, AdminError> {
        let (client, started) = (self.client, Instant::now());
        loop {
            if let Some(leaders) = self.leaders.0.get(topic).filter(|leaders| !leaders.is_empty()) {
                return Ok(leaders.len());
            }
            if started.elapsed() > AUTO_CREATE_WAIT {
                return Err(missing_topic(topic));
            }
            let found = client
                .retrying(async || Leaders::fetch(client, Some(&[topic.to_owned()]), true).await)
                .await?;
            if found.partitions(topic).next().is_none() {
                sleep(Duration::from_millis(50)).await;
            }
            self.leaders.0.extend(found.0);
        }
    }

    /// Queues a record for the next [`Producer::flush`].
    pub async fn push(&mut self, record: NewRecord) -> Result<(), AdminError> {
        let count = match self.leaders.partitions(&record.topic).size_hint().0 {
            0 => self.partition_count(&record.topic).await?,
            count => count,
        };
        let partition = match (record.partition, &record.key) {
            (Some(partition), _) if usize::try_from(partition).is_ok_and(|index| index < count) => partition,
            (Some(partition), _) => return Err(missing_partition(&record.topic, partition, count)),
            (None, Some(key)) => partition_of_key(key, count),
            (None, None) => {
                if self.sticky_bytes >= self.batch_bytes {
                    (self.sticky_partition, self.sticky_bytes) = (self.sticky_partition + 1, 0);
                }
                self.sticky_bytes += record.size();
                (self.sticky_partition % count) as i32
            }
        };
        self.queues
            .entry(TopicPartition::new(record.topic.clone(), partition))
            .or_default()
            .records
            .push_back(record);
        Ok(())
    }

    /// Sends all queued records and waits until they are acknowledged.
    pub async fn flush(&mut self) -> Result<(), AdminError> {
        (self.sticky_partition, self.sticky_bytes) = (self.sticky_partition + 1, 0);
        while self.queues.values().any(|queue| !queue.records.is_empty()) {
            let client = self.client;
            let round = client.retrying(async || {
                let result = self.send_round().await;
                self.has_stale_leaders = result.is_err();
                if self.acknowledged > 0 { result.map_err(awaiting_failover) } else { result }
            });
            round.await?;
        }
        Ok(())
    }

    /// Sends one batch of every partition that has records, to all leaders at once.
    async fn send_round(&mut self) -> Result<(), AdminError> {
        if self.has_stale_leaders {
            let topics: Vec<_> = self.leaders.0.keys().cloned().collect();
            self.leaders.0.extend(Leaders::fetch(self.client, Some(&topics), false).await?.0);
        }
        self.build_batches();
        let (client, acks, mut errors) = (self.client, self.acks, Vec::new());
        let mut by_leader: BTreeMap<NodeId, Vec<_>> = BTreeMap::new();
        for (partition, queue) in &self.queues {
            let Some(batch) = &queue.in_flight else { continue };
            let data = PartitionProduceData::default()
                .with_index(partition.partition)
                .with_records(Some(batch.bytes.clone()));
            match self.leaders.of(partition) {
                Ok(leader) => by_leader.entry(leader).or_default().push((partition, data)),
                Err(error) => errors.push(error),
            }
        }
        let mut calls = FuturesUnordered::new();
        for (leader, batches) in by_leader {
            let led = partitions_of(&batches);
            let topics = by_topic(batches)
                .map(|(name, data)| TopicProduceData::default().with_name(name).with_partition_data(data));
            let request = ProduceRequest::default()
                .with_acks(acks)
                .with_timeout_ms(client.timeout_ms())
                .with_topic_data(topics.collect());
            calls.push(async move {
                while_leader(client, leader, &led, client.call(Target::Broker(leader), 7..=11, &request))
                    .await
            });
        }
        while let Some(response) = calls.next().await {
            for topic in
                response.map_err(|error| errors.push(error)).map_or(Vec::new(), |response| response.responses)
            {
                for result in &topic.partition_responses {
                    let partition = TopicPartition::new(topic.name.as_str(), result.index);
                    if result.error_code == 0 {
                        self.last_batch = Some((result.index, result.base_offset));
                    }
                    let message =
                        result.record_errors.first().and_then(|it| it.batch_index_error_message.as_deref());
                    errors.extend(
                        self.complete(
                            &partition,
                            result.error_code,
                            message.or(result.error_message.as_deref()),
                        )
                        .err(),
                    );
                }
            }
        }
        errors.into_iter().min_by_key(AdminError::is_retriable).map_or(Ok(()), Err)
    }

    fn build_batches(&mut self) {
        let now = self.env.clock.now();
        for queue in
            self.queues.values_mut().filter(|queue| queue.in_flight.is_none() && !queue.records.is_empty())
        {
            let mut batch = BatchBuilder::new(0).compression(Compression::new(self.codec));
            if let Some((id, epoch)) = self.identity {
                batch = batch.producer(id, epoch, queue.next_sequence);
            }
            let mut count = 0;
            for record in &queue.records {
                if count > 0 && batch.bytes() + record.size() > self.batch_bytes {
                    break;
                }
                let headers: Vec<_> =
                    record.headers.iter().map(|(key, value)| (key.as_slice(), value.as_deref())).collect();
                batch.append_with_headers(
                    record.timestamp.unwrap_or(now),
                    record.key.as_deref(),
                    record.value.as_deref(),
                    &headers,
                );
                count += 1;
            }
            queue.in_flight =
                Some(SentBatch { count, uncompressed_bytes: batch.bytes(), bytes: batch.finish().into() });
        }
    }

    fn complete(
        &mut self,
        partition: &TopicPartition,
        code: i16,
        message: Option<&str>,
    ) -> Result<(), AdminError> {
        let Some(queue) = self.queues.get_mut(partition) else { return Ok(()) };
        let Some(SentBatch { count, uncompressed_bytes, bytes }) = queue.in_flight.clone() else {
            return Ok(());
        };
        match ErrorCode::from_code(code) {
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) if count > 1 => {
                self.batch_bytes = self.batch_bytes.min(uncompressed_bytes / 2);
            }
            Some(code @ ErrorCode::MessageTooLarge) => {
                let why = format!(
                    "A record of {} bytes is too large for {partition}. Raise the topic's max.message.bytes",
                    bytes.len()
                );
                return Err(KafkaError::new(code, why).into());
            }
            other => {
                if other != Some(ErrorCode::DuplicateSequenceNumber) {
                    check_partition(partition, code, message)?;
                }
                queue.records.drain(..count);
                queue.next_sequence = queue.next_sequence.wrapping_add(count as i32) & i32::MAX;
                self.acknowledged += count as u64;
            }
        }
        queue.in_flight = None;
        Ok(())
    }
}
