//! Idempotent producers that batch as the Java client does with `acks=all`, `linger.ms=1` and `batch.size=131072`.

use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use ottla::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use ottla::schema::api::{InitProducerIdRequest, ProduceRequest, ProduceResponse};
use ottla::schema::text;
use ottla::wire::records::BatchBuilder;

use super::connection::{Connection, transfer};
use super::schedule::Schedule;
use super::{CHECK_INTERVAL, DELAY_MAX, Progress, SILENCE_MAX};
use crate::bench::client::{Client, PRODUCE_VERSION, Topic, until};
use crate::bench::frames::{now_ms, produce_request};
use crate::bench::load::wrong;
use crate::bench::measure::Histogram;

const INIT_PRODUCER_ID_VERSION: i16 = 1;
const LINGER: Duration = Duration::from_millis(1);
const IN_FLIGHT_MAX: i32 = 5;
/// So many full batches fit into the default `max.request.size`.
const REQUEST_BATCHES_MAX: usize = 8;

pub(super) struct Producer {
    connection: Connection,
    topic: String,
    index: usize,
    id: i64,
    epoch: i16,
    /// The next sequence number in each partition.
    sequences: Vec<i32>,
    /// The number of records that it has sent.
    sent: u64,
}

impl Producer {
    pub(super) fn connect(address: SocketAddr, topic: &Topic, index: usize) -> io::Result<Producer> {
        let mut client = Client::connect(address)?;
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        let (id, epoch) = until(SILENCE_MAX, CHECK_INTERVAL, || {
            let response = client.call(INIT_PRODUCER_ID_VERSION, &request)?;
            match response.error_code {
                0 => Ok((response.producer_id.0, response.producer_epoch)),
                code => Err(wrong(format!("InitProducerId: error {code}"))),
            }
        })?;
        let (connection, sequences) = (Connection::new(client)?, vec![0; topic.partitions as usize]);
        Ok(Producer { connection, topic: topic.name.clone(), index, id, epoch, sequences, sent: 0 })
    }

    /// When the oldest batch has lingered or is full. `None` if there is none, or the connection takes no request.
    fn ready_at(&self, schedule: &Schedule) -> Option<Instant> {
        let may_send = self.connection.in_flight() < IN_FLIGHT_MAX && !self.connection.is_writing();
        let full_at = schedule.time(self.index, self.sent + schedule.batch_records);
        (may_send && self.sent < schedule.records)
            .then(|| full_at.min(schedule.time(self.index, self.sent) + LINGER))
    }

    /// Sends the records that are scheduled up to `now`, with at most one batch for a partition.
    fn send(&mut self, schedule: &Schedule, now: Instant) -> io::Result<()> {
        let is_due = |number: &u64| *number < schedule.records && schedule.time(self.index, *number) <= now;
        let (mut batches, mut value, timestamp) = (Vec::new(), Vec::new(), now_ms());
        while is_due(&self.sent) && batches.len() < REQUEST_BATCHES_MAX.min(self.sequences.len()) {
            let partition = schedule.partition(self.index, self.sent);
            let sequence = &mut self.sequences[partition as usize];
            let mut batch = BatchBuilder::new(0).producer(self.id, self.epoch, *sequence);
            for number in
                (self.sent..(self.sent + 1).next_multiple_of(schedule.batch_records)).take_while(is_due)
            {
                batch.append(timestamp, None, Some(schedule.value(self.index, number, &mut value)));
            }
            *sequence += batch.count();
            self.sent += batch.count() as u64;
            batches.push(
                PartitionProduceData::default()
                    .with_index(partition)
                    .with_records(Some(batch.finish().into())),
            );
        }
        let topic =
            TopicProduceData::default().with_name(text(&self.topic).into()).with_partition_data(batches);
        let request =
            ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
        self.connection.send(PRODUCE_VERSION, &request)
    }
}

/// Writes a record to each partition, so that no measured record waits for the creation of a log.
pub(super) fn create_logs(address: SocketAddr, topic: &Topic) -> io::Result<()> {
    let mut client = Client::connect(address)?;
    (0..topic.partitions).try_for_each(|partition| {
        let mut batch = BatchBuilder::new(0);
        batch.append(now_ms(), None, None);
        check(&client.call(PRODUCE_VERSION, &produce_request(&topic.name, partition, batch.finish()))?)
    })
}

fn check(response: &ProduceResponse) -> io::Result<()> {
    match response.responses.iter().flat_map(|it| &it.partition_responses).find(|it| it.error_code != 0) {
        Some(failed) => {
            Err(wrong(format!("Produce to partition {}: error {}", failed.index, failed.error_code)))
        }
        None => Ok(()),
    }
}

/// Sends until the schedule ends or the load must stop, and awaits the responses. Returns how late the thread was for its timers.
pub(super) fn run(
    mut producers: Vec<Producer>,
    schedule: &Schedule,
    progress: &Progress,
) -> io::Result<Histogram> {
    let late = produce(&mut producers, schedule, progress);
    // After a failure the consumers have nothing to wait for.
    let sent = if late.is_ok() { producers.iter().map(|it| it.sent as i64).sum() } else { 0 };
    progress.produced.store(sent, Ordering::Relaxed);
    late
}

fn produce(producers: &mut [Producer], schedule: &Schedule, progress: &Progress) -> io::Result<Histogram> {
    let (mut late, mut responded_at) = (Histogram::new(), Instant::now());
    loop {
        let (now, must_stop) = (Instant::now(), progress.must_stop.load(Ordering::Relaxed));
        for producer in &mut *producers {
            while let Some(response) = producer.connection.receive(PRODUCE_VERSION)? {
                check(&response)?;
                responded_at = now;
            }
            if !must_stop && producer.ready_at(schedule).is_some_and(|at| at <= now) {
                if now - schedule.time(producer.index, producer.sent) > DELAY_MAX {
                    progress.must_stop.store(true, Ordering::Relaxed);
                }
                producer.send(schedule, now)?;
            }
        }
        let timer = producers.iter().filter_map(|it| it.ready_at(schedule)).min().filter(|_| !must_stop);
        if timer.is_none() && producers.iter().all(|it| it.connection.in_flight() == 0) {
            return Ok(late);
        }
        if now - responded_at > SILENCE_MAX {
            return Err(wrong(format!("no response to Produce for {SILENCE_MAX:?}")));
        }
        let wait = timer.map_or(CHECK_INTERVAL, |at| at.saturating_duration_since(Instant::now()));
        transfer(producers.iter_mut().map(|it| &mut it.connection), wait)?;
        // A batch that was overdue before has waited for the broker.
        let timer = timer.filter(|at| *at > now.max(schedule.counts_from));
        timer
            .and_then(|at| Instant::now().checked_duration_since(at))
            .into_iter()
            .for_each(|it| late.add(it));
    }
}
