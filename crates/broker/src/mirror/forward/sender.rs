//! One connection to a source broker, which carries the batches of many partitions in pipelined Produce requests.
//!
//! A sender never reconnects or retries, so that no batch overtakes another of its partition.

use std::collections::{BTreeMap, VecDeque};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

use super::BATCHES_MAX;
use crate::admin::{AdminClient, Target};
use crate::client::{CallError, Connection};
use crate::env::Tasks;
use crate::mirror::source::printable;
use crate::replica::AppendError;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::produce_response::PartitionProduceResponse;
use crate::schema::api::{ProduceRequest, ProduceResponse};
use crate::schema::text;
use crate::telemetry::Repeats;
use crate::types::{ErrorCode, Ms, NodeId, Offset, PartitionIndex, TopicName};

/// Every source since Kafka 2.8 supports it. It names topics, and has no leader hints.
const VERSION: i16 = 9;
/// A [`Connection`] queues this many requests without waiting for its socket.
const IN_FLIGHT_MAX: usize = 16;
/// A request takes no further batch once it has this size.
const REQUEST_BYTES: usize = 1 << 20;
const SOURCE_TIMEOUT_MS: i32 = 25_000;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) enum SourceResult {
    Written {
        first_offset: Offset,
        log_append_time: Ms,
    },
    /// The batch is not written, and another attempt would fail too.
    Rejected(AppendError),
    /// The batch may be written. Kafka returns even `NOT_LEADER_OR_FOLLOWER` after an append.
    Unknown(String),
    /// Also reported by dropping the result's channel.
    NotSent,
}

/// Logs a mirror's forwarding errors at a bounded rate.
pub(super) struct FailureLog {
    mirror: String,
    repeats: Repeats,
}

impl FailureLog {
    pub(super) fn new(mirror: &str) -> FailureLog {
        FailureLog { mirror: mirror.to_owned(), repeats: Repeats::default() }
    }

    pub(super) fn warn(&self, why: &str) {
        if self.repeats.is_due(&self.mirror) {
            tracing::warn!("Forwarding to the source of mirror {} failed: {}", self.mirror, printable(why));
        }
    }
}

type SourcePartition = (TopicName, PartitionIndex);
type Results = BTreeMap<SourcePartition, oneshot::Sender<SourceResult>>;

struct Outgoing {
    partition: SourcePartition,
    records: Bytes,
    result: oneshot::Sender<SourceResult>,
}

struct InFlight {
    response: oneshot::Receiver<Bytes>,
    deadline: Instant,
    results: Results,
}

#[derive(Clone)]
pub(super) struct Sender(mpsc::Sender<Outgoing>);

impl Sender {
    pub(super) fn start(
        tasks: &Tasks,
        client: AdminClient,
        broker: NodeId,
        failures: Arc<FailureLog>,
    ) -> Sender {
        let (sender, inbox) = mpsc::channel(BATCHES_MAX);
        tasks.spawn("mirror-forward-sender", async move {
            if let Err(why) = run(client, broker, inbox, &failures).await {
                failures.warn(&why);
            }
        });
        Sender(sender)
    }

    pub(super) fn is_closed(&self) -> bool {
        self.0.is_closed()
    }

    pub(super) fn send(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
        records: Bytes,
    ) -> oneshot::Receiver<SourceResult> {
        let (result, receiver) = oneshot::channel();
        drop(self.0.try_send(Outgoing { partition: (topic.clone(), partition), records, result }));
        receiver
    }
}

async fn run(
    client: AdminClient,
    broker: NodeId,
    mut inbox: mpsc::Receiver<Outgoing>,
    failures: &FailureLog,
) -> Result<(), String> {
    let link = client.link(Target::Broker(broker)).await.map_err(|error| error.to_string())?;
    let (mut backlog, mut in_flight) = (Backlog::default(), VecDeque::new());
    'sending: loop {
        let mut arrived = Vec::new();
        tokio::select! {
            biased;
            () = complete_first(&link.connection, &mut in_flight, failures) => {}
            count = inbox.recv_many(&mut arrived, BATCHES_MAX) => if count == 0 { break },
        }
        arrived.into_iter().for_each(|batch| backlog.push(batch));
        if !link.is_usable() {
            break;
        }
        while in_flight.len() < IN_FLIGHT_MAX
            && let Some((request, results)) = backlog.next_request()
        {
            let Ok(response) = link.connection.send(VERSION, &request).await else { break 'sending };
            in_flight.push_back(InFlight { response, deadline: Instant::now() + RESPONSE_TIMEOUT, results });
        }
    }
    drop((inbox, backlog));
    while !in_flight.is_empty() {
        complete_first(&link.connection, &mut in_flight, failures).await;
    }
    Ok(())
}

/// Reports the results of the oldest request. It is cancel safe.
async fn complete_first(connection: &Connection, in_flight: &mut VecDeque<InFlight>, failures: &FailureLog) {
    let Some(first) = in_flight.front_mut() else { return pending().await };
    let response = connection.receive::<ProduceRequest>(VERSION, &mut first.response, first.deadline).await;
    report(std::mem::take(&mut first.results), &response, failures);
    in_flight.pop_front();
}

fn report(mut results: Results, response: &Result<ProduceResponse, CallError>, failures: &FailureLog) {
    for topic in response.iter().flat_map(|response| &response.responses) {
        let name = TopicName::from(topic.name.as_str());
        for partition in &topic.partition_responses {
            let Some(result) = results.remove(&(name.clone(), partition.index)) else { continue };
            if partition.error_code != 0 {
                failures.warn(&format!(
                    "{} for {name}-{}",
                    ErrorCode::from_answer(partition.error_code).name(),
                    partition.index
                ));
            }
            drop(result.send(result_of(partition)));
        }
    }
    for result in results.into_values() {
        let why = response
            .as_ref()
            .map_or_else(ToString::to_string, |_| "the response omits a partition".to_owned());
        failures.warn(&why);
        drop(result.send(SourceResult::Unknown("the source did not respond".to_owned())));
    }
}

fn result_of(response: &PartitionProduceResponse) -> SourceResult {
    if response.error_code == 0 {
        return match response.base_offset {
            first_offset @ 0.. => {
                SourceResult::Written { first_offset, log_append_time: response.log_append_time_ms }
            }
            _ => SourceResult::Unknown("the source returned no offset".to_owned()),
        };
    }
    match ErrorCode::from_answer(response.error_code) {
        code @ (ErrorCode::ClusterAuthorizationFailed
        | ErrorCode::CorruptMessage
        | ErrorCode::InvalidProducerEpoch
        | ErrorCode::InvalidRecord
        | ErrorCode::InvalidTimestamp
        | ErrorCode::InvalidTopicException
        | ErrorCode::MessageTooLarge
        | ErrorCode::OutOfOrderSequenceNumber
        | ErrorCode::PolicyViolation
        | ErrorCode::RecordListTooLarge
        | ErrorCode::TopicAuthorizationFailed
        | ErrorCode::UnknownProducerId
        | ErrorCode::UnsupportedCompressionType
        | ErrorCode::UnsupportedForMessageFormat) => {
            let why = printable(response.error_message.as_deref().unwrap_or(code.name()));
            let message = format!("The mirror's source rejected the forwarded batch: {why}");
            SourceResult::Rejected(AppendError { message: Some(message), ..code.into() })
        }
        code => SourceResult::Unknown(format!("the source returned {}", code.name())),
    }
}

/// The batches that are not sent yet. A request has at most one of each partition, and the partitions take turns.
#[derive(Default)]
struct Backlog {
    batches: BTreeMap<SourcePartition, VecDeque<Outgoing>>,
    turns: VecDeque<SourcePartition>,
}

impl Backlog {
    fn push(&mut self, batch: Outgoing) {
        let batches = self.batches.entry(batch.partition.clone()).or_default();
        if batches.is_empty() {
            self.turns.push_back(batch.partition.clone());
        }
        batches.push_back(batch);
    }

    /// Skips the batches that their queue has recalled.
    fn pop(&mut self) -> Option<Outgoing> {
        let partition = self.turns.pop_front()?;
        let mut batches = self.batches.remove(&partition)?;
        let batch = std::iter::from_fn(|| batches.pop_front()).find(|batch| !batch.result.is_closed());
        if !batches.is_empty() {
            self.turns.push_back(partition.clone());
            self.batches.insert(partition, batches);
        }
        batch
    }

    fn next_request(&mut self) -> Option<(ProduceRequest, Results)> {
        let mut topics: BTreeMap<TopicName, Vec<PartitionProduceData>> = BTreeMap::new();
        let (mut results, mut bytes) = (Results::new(), 0);
        for _ in 0..self.turns.len() {
            let Some(Outgoing { partition, records, result }) = self.pop() else { continue };
            bytes += records.len();
            let data = PartitionProduceData::default().with_index(partition.1).with_records(Some(records));
            topics.entry(partition.0.clone()).or_default().push(data);
            results.insert(partition, result);
            if bytes >= REQUEST_BYTES {
                break;
            }
        }
        let topics = topics.into_iter().map(|(name, data)| {
            TopicProduceData::default().with_name(text(&name).into()).with_partition_data(data)
        });
        let request = ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(SOURCE_TIMEOUT_MS)
            .with_topic_data(topics.collect());
        (!results.is_empty()).then_some((request, results))
    }
}
