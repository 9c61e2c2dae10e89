//! A transactional producer that commits one record at a time to a single node: AddPartitionsToTxn, Produce, EndTxn.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use kafka_protocol::protocol::Request;
use ottla::schema::api::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use ottla::schema::{api, text};
use ottla::wire::records::BatchBuilder;

use super::wrong;
use crate::bench::client::{Client, PRODUCE_VERSION, Topic};
use crate::bench::frames::{now_ms, produce_request};
use crate::bench::measure::Histogram;

const TRANSACTIONAL_ID: &str = "bench";
/// The version of every request to the coordinator.
const VERSION: i16 = 1;
const TRANSACTION_KEY_TYPE: i8 = 1;
/// COORDINATOR_LOAD_IN_PROGRESS, COORDINATOR_NOT_AVAILABLE, NOT_COORDINATOR and CONCURRENT_TRANSACTIONS.
const RETRIABLE: [i16; 4] = [14, 15, 16, 51];
/// A real client's much longer backoff would hide the time that the broker takes to write the markers.
const BACKOFF: Duration = Duration::from_micros(200);
const TIMEOUT: Duration = Duration::from_secs(60);

pub(crate) struct TxnProducer {
    client: Client,
    topic: Topic,
    id: i64,
    epoch: i16,
    committed: i32,
}

impl TxnProducer {
    pub(crate) fn init(address: SocketAddr, topic: Topic) -> io::Result<TxnProducer> {
        let mut client = Client::connect(address)?;
        let find = api::FindCoordinatorRequest::default()
            .with_key(text(TRANSACTIONAL_ID))
            .with_key_type(TRANSACTION_KEY_TYPE);
        call(&mut client, VERSION, &find, |it| Some(it.error_code))?;
        let init = api::InitProducerIdRequest::default()
            .with_transactional_id(Some(text(TRANSACTIONAL_ID).into()))
            .with_transaction_timeout_ms(TIMEOUT.as_millis() as i32);
        let response = call(&mut client, VERSION, &init, |it| Some(it.error_code))?;
        Ok(TxnProducer {
            client,
            topic,
            id: response.producer_id.0,
            epoch: response.producer_epoch,
            committed: 0,
        })
    }

    /// Commits transactions for `time`, and returns their durations.
    pub(crate) fn run(&mut self, time: Duration) -> io::Result<Histogram> {
        let (end, mut durations) = (Instant::now() + time, Histogram::new());
        while Instant::now() < end {
            let began = Instant::now();
            self.commit_one()?;
            durations.add(began.elapsed());
        }
        Ok(durations)
    }

    fn commit_one(&mut self) -> io::Result<()> {
        let (partition, sequence) =
            (self.committed % self.topic.partitions, self.committed / self.topic.partitions);
        let topic = AddPartitionsToTxnTopic::default()
            .with_name(text(&self.topic.name).into())
            .with_partitions(vec![partition]);
        let add = api::AddPartitionsToTxnRequest::default()
            .with_v3_and_below_transactional_id(text(TRANSACTIONAL_ID).into())
            .with_v3_and_below_producer_id(self.id.into())
            .with_v3_and_below_producer_epoch(self.epoch)
            .with_v3_and_below_topics(vec![topic]);
        call(&mut self.client, VERSION, &add, |it| {
            Some(it.results_by_topic_v3_and_below.first()?.results_by_partition.first()?.partition_error_code)
        })?;

        let mut batch = BatchBuilder::new(0).producer(self.id, self.epoch, sequence).transactional();
        batch.append(now_ms(), None, Some(&[0x5a; 100]));
        let produce = produce_request(&self.topic.name, partition, batch.finish())
            .with_transactional_id(Some(text(TRANSACTIONAL_ID).into()));
        call(&mut self.client, PRODUCE_VERSION, &produce, |it| {
            Some(it.responses.first()?.partition_responses.first()?.error_code)
        })?;

        let end = api::EndTxnRequest::default()
            .with_transactional_id(text(TRANSACTIONAL_ID).into())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        call(&mut self.client, VERSION, &end, |it| Some(it.error_code))?;
        self.committed += 1;
        Ok(())
    }
}

/// Repeats a request while its error is retriable.
fn call<Q: Request>(
    client: &mut Client,
    version: i16,
    request: &Q,
    error_code: impl Fn(&Q::Response) -> Option<i16>,
) -> io::Result<Q::Response> {
    let began = Instant::now();
    loop {
        let response = client.call(version, request)?;
        match error_code(&response) {
            Some(0) => return Ok(response),
            Some(code) if RETRIABLE.contains(&code) && began.elapsed() < TIMEOUT => {
                std::thread::sleep(BACKOFF)
            }
            Some(code) => return Err(wrong(format!("API key {}: error {code}", Q::KEY))),
            None => return Err(wrong(format!("API key {}: the response has no partition", Q::KEY))),
        }
    }
}
