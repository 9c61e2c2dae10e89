//! Writes to dead-letter queues (KIP-1191).
//!
//! A queue is a topic that the group names; it must permit that (`errors.deadletterqueue.group.enable`) and begin with the
//! cluster's prefix. The letters of one partition go to one partition of the queue.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use tokio::time::{Instant, timeout};

use super::letter;
use super::settings::GroupSettings;
use super::state::DeadLetter;
use crate::client::{Peer, Pool};
use crate::config::{Layers, TopicConfig};
use crate::controller::ActiveController;
use crate::controller::command::{ApiError, Command, NewTopic, Reply};
use crate::coordinator::share::ShareKey;
use crate::env::{Clock, Tasks};
use crate::metadata::{ConfigResource, MetadataImage, Topic};
use crate::replica::{
    Acks, Append, AppendError, Isolation, Partition, ProduceWaitSlot, Read, ReplicaManager, Verification,
};
use crate::storage::WaitsFor;
use crate::storage::validate::AppendOrigin;
use crate::types::{ErrorCode, NodeId, Offset};
use crate::wire::batch::{Batch, batches};
use crate::wire::compress::{Codec, CompressError, Scratch};
use crate::wire::record_stream::{StreamError, for_each_record};
use crate::wire::records::put_record_head;

/// How long a queue may take to confirm a batch, or the controller to make the topic.
const PATIENCE: Duration = Duration::from_secs(30);
/// Letters that one batch holds at most.
const LETTERS_PER_BATCH: usize = 1000;
/// The smallest and the largest read for records to copy. Reads grow while the records are close together.
const READ_BYTES_MIN: u32 = 16 << 10;
const READ_BYTES_MAX: u32 = 1 << 20;
/// Copying from an uncompressed batch up to this size costs less than a switch to the blocking pool.
const INLINE_BYTES_MAX: usize = 16 << 10;
/// Produce with ids of topics.
const PRODUCE_VERSION: i16 = 13;
/// Where requests that wait for replicas go.
const LANE: &str = "dead-letters";

/// The way to dead-letter queues.
pub struct DeadLetters {
    /// This broker.
    pub node_id: NodeId,
    /// Its settings.
    pub layers: Arc<ArcSwap<Layers>>,
    /// The cluster.
    pub image: Arc<ArcSwap<MetadataImage>>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Runs what may block.
    pub tasks: Tasks,
    /// Makes topics.
    pub controller: ActiveController,
    /// Partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// Connections to others.
    pub pool: Pool,
    /// Their listener for brokers.
    pub listener: Arc<str>,
}

/// Why letters are not written.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// The group, the topic or the cluster is not set up for it.
    #[error("{0}")]
    Config(String),
    /// The queue does not take them.
    #[error("cannot write to the dead-letter queue: {0}")]
    Write(ErrorCode),
}

/// A [`DeadLetterError`] with the details that an operator needs.
#[derive(Debug, thiserror::Error)]
pub(super) enum LetterFailure {
    #[error("{0}")]
    Config(String),
    #[error("cannot write to the dead-letter queue {topic}: {code}{reason}")]
    Write { topic: String, code: ErrorCode, reason: String },
}

impl LetterFailure {
    fn write(topic: &str, error: AppendError) -> LetterFailure {
        // The message of a batch only says that some of its records are invalid.
        let reason = error.records.into_iter().find_map(|(_, reason)| reason).or(error.message);
        let reason = reason.map_or_else(String::new, |it| format!(" ({it})"));
        LetterFailure::Write { topic: topic.to_owned(), code: error.code, reason }
    }

    fn without_details(self) -> DeadLetterError {
        match self {
            LetterFailure::Config(why) => DeadLetterError::Config(why),
            LetterFailure::Write { code, .. } => DeadLetterError::Write(code),
        }
    }
}

impl DeadLetters {
    /// Writes records of `letter`, which `partition` holds: from the first on as many as one batch takes. They may be written twice if
    /// the queue does not confirm them in time. Gives back the offset of the last one.
    ///
    /// # Errors
    ///
    /// See [`DeadLetterError`].
    pub async fn write(
        &self,
        key: &ShareKey,
        partition: &Arc<Partition>,
        settings: &GroupSettings,
        letter: &DeadLetter,
    ) -> Result<Offset, DeadLetterError> {
        let written = self.write_all(key, partition, settings, std::slice::from_ref(letter)).await;
        written.map_err(LetterFailure::without_details)
    }

    /// [`DeadLetters::write`] for several ranges, which ascend.
    pub(super) async fn write_all(
        &self,
        key: &ShareKey,
        partition: &Arc<Partition>,
        settings: &GroupSettings,
        letters: &[DeadLetter],
    ) -> Result<Offset, LetterFailure> {
        let queue = settings.dead_letter_topic.as_ref();
        let queue =
            queue.ok_or_else(|| LetterFailure::Config("the group has no dead-letter queue".to_owned()))?;
        let queue_topic = self.queue(queue).await?;
        let source = letter::From { topic: partition.topic(), partition: key.partition, group: &key.group };
        let bytes_max = usize::try_from(self.config_of(queue).max_message_bytes).unwrap_or(0);
        let first = letters[0].first;
        let offsets = Vec::from_iter(letters.iter().flat_map(|it| it.first..=it.last).take(LETTERS_PER_BATCH));
        let (copied, last) = match settings.dead_letters_copy_records {
            true => copy(partition, &offsets, bytes_max).await?,
            false => (BTreeMap::new(), offsets.last().copied().unwrap_or(first)),
        };
        let copy = |offset| copied.get(&offset).cloned();
        let now = self.clock.now();
        let (batch, done) = letter::batch(&source, letters, (first, last), copy, bytes_max, now);
        let written = self.append(&queue_topic, key.partition, &Bytes::from(batch)).await;
        written.map(|()| done).map_err(|error| LetterFailure::write(queue, error))
    }

    fn config_of(&self, topic: &str) -> TopicConfig {
        let own = self.image.load().configs().props(&ConfigResource::topic(topic));
        self.layers.load().topic(&own)
    }

    /// The queue's topic, made if need be.
    async fn queue(&self, name: &Arc<str>) -> Result<Arc<Topic>, LetterFailure> {
        let bad =
            |why: &str| Err(LetterFailure::Config(format!("{name} cannot be a dead-letter queue: {why}")));
        let (prefix, may_create) = {
            let layers = self.layers.load();
            let key = "errors.deadletterqueue.topic.name.prefix";
            let prefix = layers.lookup(key).map_or("dlq.".to_owned(), |(text, _)| text.to_owned());
            (prefix, layers.boolean("errors.deadletterqueue.auto.create.topics.enable"))
        };
        if name.starts_with("__") {
            return bad("it is an internal topic");
        }
        if !name.starts_with(&prefix) {
            return bad(&format!("its name does not begin with {prefix}"));
        }
        let known = self.image.load().topics().get(name).cloned();
        if let Some(topic) = known {
            return match self.config_of(name).errors_deadletterqueue_group_enable {
                true => Ok(topic),
                false => bad("errors.deadletterqueue.group.enable is false"),
            };
        }
        if !may_create {
            return bad(
                "there is no such topic, and errors.deadletterqueue.auto.create.topics.enable is false",
            );
        }
        let config = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
        let topic = NewTopic {
            name: name.to_string(),
            partitions: -1,
            replication_factor: -1,
            assignments: Vec::new(),
            configs: vec![
                config("errors.deadletterqueue.group.enable", "true"),
                config("message.timestamp.type", "CreateTime"),
            ],
        };
        let command = Command::CreateTopics { topics: vec![topic], validate_only: false };
        let refused = match self.controller.submit(command, Instant::now() + PATIENCE).await {
            Ok(Reply::CreateTopics(answers)) => answers.into_iter().find_map(|(_, answer)| answer.err()),
            Ok(_) => None,
            Err(error) => Some(error.to_api_error()),
        };
        match (self.image.load().topics().get(name), refused) {
            (Some(topic), _) => Ok(Arc::clone(topic)),
            (None, Some(error)) => Err(not_made(name, &error)),
            (None, None) => bad("it was not created"),
        }
    }

    /// Appends to the partition of the queue that goes with a partition of the source.
    async fn append(&self, topic: &Topic, source: i32, batch: &Bytes) -> Result<(), AppendError> {
        let image = self.image.load_full();
        let now = image.topics().get_by_id(topic.id).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let count = i32::try_from(now.iter().count()).unwrap_or(i32::MAX).max(1);
        let index = source.rem_euclid(count);
        let leader = now.partition(index).ok_or(ErrorCode::UnknownTopicOrPartition)?.leader;
        if leader == self.node_id {
            let partition = self.replicas.partition(&now.name, index)?;
            let append = Append {
                acks: Acks::All,
                origin: AppendOrigin::Client,
                now: self.clock.now(),
                index: 0,
                verification: Verification::default(),
                in_epoch: None,
            };
            let mut wait = ProduceWaitSlot::default();
            let writable = timeout(PATIENCE, partition.until_writable(Acks::All)).await;
            writable.map_err(|_| ErrorCode::RequestTimedOut)??;
            partition.append(batch, &append, &mut wait)?;
            let Some(wait) = wait.into_wait() else { return Ok(()) };
            timeout(PATIENCE, wait.done()).await.map_err(|_| ErrorCode::RequestTimedOut)?;
            return wait.failures().first().map_or(Ok(()), |&(_, error)| Err(error.into()));
        }
        let endpoint = image.brokers().get(leader).and_then(|broker| broker.endpoint(&self.listener));
        let endpoint = endpoint.ok_or(ErrorCode::LeaderNotAvailable)?;
        let peer = Peer { host: Arc::clone(&endpoint.host), port: endpoint.port, lane: LANE };
        let data = PartitionProduceData::default().with_index(index).with_records(Some(batch.clone()));
        let data = TopicProduceData::default().with_topic_id(topic.id.0).with_partition_data(vec![data]);
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(PATIENCE.as_millis() as i32)
            .with_topic_data(vec![data]);
        let deadline = Instant::now() + PATIENCE;
        let answer = self.pool.call_node(leader, &peer, PRODUCE_VERSION, &request, deadline).await;
        let answer = answer.map_err(|_| ErrorCode::NetworkException)?;
        let answer = answer.responses.first().and_then(|topic| topic.partition_responses.first());
        let answer = answer.ok_or(ErrorCode::UnknownServerError)?;
        let code = ErrorCode::from_answer(answer.error_code);
        if code == ErrorCode::None {
            return Ok(());
        }
        let of_record = answer.record_errors.iter().find_map(|it| it.batch_index_error_message.as_deref());
        let message = of_record.or(answer.error_message.as_deref()).map(str::to_owned);
        Err(AppendError { message, ..code.into() })
    }
}

/// Why there is no queue. A controller that has died since it was asked has a successor, which the next try finds.
fn not_made(name: &str, error: &ApiError) -> LetterFailure {
    match error.code.is_retriable() {
        true => LetterFailure::write(name, error.code.into()),
        false => LetterFailure::Config(format!("cannot create the dead-letter queue {name}: {error}")),
    }
}

/// Copies the records at `offsets`, which ascend, until they fill `bytes_max`. Returns them with the last offset that is covered: a
/// record up to there that is not returned is gone, or too large.
async fn copy(
    partition: &Arc<Partition>,
    mut offsets: &[Offset],
    bytes_max: usize,
) -> Result<(BTreeMap<Offset, Bytes>, Offset), LetterFailure> {
    let (mut copied, mut bytes, mut covered) = (BTreeMap::new(), 0, None);
    let mut read_bytes = READ_BYTES_MIN;
    while let [from, ..] = *offsets {
        let (read, pending) = (read_batches(partition, from, read_bytes).await, offsets.len());
        let mut read_to = from;
        for batch in batches(&read).map_while(Result::ok) {
            read_to = batch.header().last_offset();
            let (wanted, rest) = offsets.split_at(offsets.partition_point(|it| *it <= read_to));
            let Some(&last_wanted) = wanted.last() else { continue };
            // A record may be larger than its letter, which leaves out some of its headers.
            let (records, last) = copy_from_batch(partition, batch, wanted, bytes_max.saturating_mul(2)).await?;
            bytes += records.values().map(Bytes::len).sum::<usize>();
            copied.extend(records);
            if last < last_wanted || bytes >= bytes_max || rest.is_empty() {
                return Ok((copied, last));
            }
            (offsets, covered) = (rest, Some(last));
        }
        if offsets.len() == pending {
            break;
        }
        let is_near = offsets[0] - read_to <= read_to - from + 1;
        read_bytes = if is_near { (read_bytes * 2).min(READ_BYTES_MAX) } else { READ_BYTES_MIN };
    }
    if let Some(last) = covered {
        return Ok((copied, last));
    }
    // A failed read does not show that the record is gone, so the letter waits for it.
    let (from, last) = (offsets[0], offsets[offsets.len() - 1]);
    match partition.try_log_offsets() {
        Ok((start, _)) if from < start => Ok((copied, last.min(start - 1))),
        Ok((_, end)) if from >= end => Ok((copied, last)),
        _ => Err(unreadable(partition, from)),
    }
}

fn unreadable(partition: &Partition, offset: Offset) -> LetterFailure {
    LetterFailure::Config(format!("cannot read offset {offset} of {} to copy it", partition.topic()))
}

/// Returns at least the whole batch that contains `from`, or nothing if the read fails.
async fn read_batches(partition: &Arc<Partition>, from: Offset, bytes_max: u32) -> Vec<u8> {
    let remote = Box::pin(partition.read_remote_batches(from, READ_BYTES_MAX as usize)).await.unwrap_or_default();
    if !remote.is_empty() {
        return remote.to_vec();
    }
    let read = partition.run_read(move |source| {
        let read = source.read(&Read {
            offset: from,
            bytes_max,
            whole_batch: true,
            isolation: Isolation::ReadUncommitted,
            current_leader_epoch: -1,
            last_fetched_epoch: -1,
            waiter: None,
            follower: None,
            from_any_replica: true,
            news: None,
            reader: None,
            waits_for: WaitsFor::Index,
            rack: None,
        });
        read.records.and_then(|slice| slice.read().ok()).unwrap_or_default()
    });
    read.await.unwrap_or_default()
}

/// Runs [`copy_records`] within the broker's budget for decompression.
async fn copy_from_batch(
    partition: &Arc<Partition>,
    batch: Batch<'_>,
    wanted: &[Offset],
    bytes_max: usize,
) -> Result<(BTreeMap<Offset, Bytes>, Offset), LetterFailure> {
    let is_plain = matches!(Codec::from_number(batch.header().compression()), Some(Codec::None));
    let copied = if is_plain && batch.bytes().len() <= INLINE_BYTES_MAX {
        copy_records(batch.bytes(), wanted, bytes_max, usize::MAX)
    } else {
        let wanted = wanted.to_vec();
        let job = move |batch: &[u8], limit| copy_records(batch, &wanted, bytes_max, limit);
        partition.decompression().run(batch.bytes().to_vec(), bytes_max, job).await
    };
    copied.ok_or_else(|| unreadable(partition, wanted[0]))
}

/// Copies the `wanted` records of a batch, up to `bytes_max` in all, and skips any single record that is larger. Returns them with the
/// last offset that is covered, or `None` if more than `limit` bytes have to be decompressed. `wanted` ascends, and is not empty.
fn copy_records(
    batch: &[u8],
    wanted: &[Offset],
    bytes_max: usize,
    limit: usize,
) -> Option<(BTreeMap<Offset, Bytes>, Offset)> {
    let last_wanted = wanted[wanted.len() - 1];
    let (mut copied, mut bytes) = (BTreeMap::new(), 0);
    let readable =
        Batch::first_of(batch).ok().and_then(|b| Some((b, Codec::from_number(b.header().compression())?)));
    let Some((batch, codec)) = readable else { return Some((copied, last_wanted)) };
    let mut scratch = Scratch::new();
    let stopped =
        scratch.inflate(codec, batch.payload(), limit).map_err(StreamError::from).and_then(|inflate| {
            for_each_record(inflate, batch.header().records_count(), |record| {
                let offset = batch.header().base_offset().wrapping_add(i64::from(record.offset_delta));
                if wanted.binary_search(&offset).is_ok() && record.fields_bytes() <= bytes_max {
                    bytes += record.fields_bytes();
                    if bytes > bytes_max {
                        return Ok(ControlFlow::Break(offset - 1));
                    }
                    let mut out = Vec::new();
                    put_record_head(
                        &mut out,
                        record.timestamp_delta,
                        record.offset_delta,
                        record.fields_bytes(),
                    );
                    record.copy_fields(|piece| {
                        out.extend_from_slice(piece);
                        Ok(())
                    })?;
                    copied.insert(offset, Bytes::from(out));
                }
                Ok(if offset >= last_wanted {
                    ControlFlow::Break(last_wanted)
                } else {
                    ControlFlow::Continue(())
                })
            })
        });
    match stopped {
        Ok(last) => Some((copied, last.unwrap_or(last_wanted))),
        Err(StreamError::Compress(CompressError::TooLarge { .. })) => None,
        Err(e) => {
            tracing::warn!("Writing dead letters without their records from offset {}: {e}", wanted[0]);
            Some((copied, last_wanted))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_are_copied_from_behind_a_record_that_is_too_large_to_copy() {
        let compression = crate::wire::compress::Compression::new(Codec::Zstd);
        let mut builder = crate::wire::records::BatchBuilder::new(10).compression(compression);
        builder.append(0, None, Some(&vec![0; 70 << 20]));
        for value in [b'a', b'b', b'c'] {
            builder.append(0, None, Some(&[value; 400]));
        }
        let batch = builder.finish();
        assert_eq!(copy_records(&batch, &[10, 11, 12, 13], 1000, 8 << 20), None);
        let (copied, last) = copy_records(&batch, &[10, 11, 12, 13], 1000, usize::MAX).unwrap();
        assert_eq!((copied.keys().copied().collect::<Vec<_>>(), last), (vec![11, 12], 12));
        let (record, _) = crate::wire::records::Record::take(&copied[&12]).unwrap();
        assert_eq!(record.value, Some(&[b'b'; 400][..]));
        let (copied, last) = copy_records(&batch, &[11, 13], 1000, usize::MAX).unwrap();
        assert_eq!((copied.keys().copied().collect::<Vec<_>>(), last), (vec![11, 13], 13), "12 uses no budget");
    }
}
