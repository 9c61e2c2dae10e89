//! A steady load whose rate differs by partition, and that follows each partition's leader.
//!
//! Each partition has its own thread, so that a slow partition delays no other. The thread writes one record with `acks=all` in each
//! period, and reads it back once for each consumer. Latency counts from a record's scheduled time.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla::schema::api::MetadataRequest;
use ottla::schema::api::metadata_request::MetadataRequestTopic;
use ottla::schema::text;
use ottla::wire::batch::{BatchError, batches};
use ottla::wire::records::{BatchBuilder, Records};

use super::fetch::fetch_request;
use super::{sleep_until, wrong};
use crate::bench::client::{Client, FETCH_VERSION, METADATA_VERSION, PRODUCE_VERSION, until};
use crate::bench::frames::{now_ms, produce_request};

pub(crate) const PERIOD: Duration = Duration::from_millis(100);
const PRELOAD_RECORD_BYTES: usize = 256 << 10;
const RETRY_AFTER: Duration = Duration::from_millis(2);
/// A run fails if a request is not served for this long.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// A record of the steady load that was acknowledged.
pub(crate) struct Sample {
    pub(crate) scheduled: Instant,
    pub(crate) latency: Duration,
    /// The broker that served it.
    pub(crate) leader: i32,
    /// The bytes that were produced and consumed.
    pub(crate) client_bytes: usize,
}

/// The producer and the consumers of one partition.
pub(crate) struct PartitionLoad {
    bootstrap: SocketAddr,
    topic: &'static str,
    partition: i32,
    leader: Option<(i32, Client)>,
    /// The offset and the size of each acknowledged record. A record's value follows from its position here.
    acknowledged: Vec<(i64, usize)>,
}

impl PartitionLoad {
    pub(crate) fn new(bootstrap: SocketAddr, topic: &'static str, partition: i32) -> PartitionLoad {
        PartitionLoad { bootstrap, topic, partition, leader: None, acknowledged: Vec::new() }
    }

    pub(crate) fn preload(&mut self, bytes: usize) -> io::Result<()> {
        (0..bytes / PRELOAD_RECORD_BYTES).try_for_each(|_| self.write(PRELOAD_RECORD_BYTES).map(drop))
    }

    /// Writes `rate` bytes per second from `start` until `must_stop` is set.
    pub(crate) fn run(
        &mut self,
        start: Instant,
        rate: usize,
        consumers: usize,
        must_stop: &AtomicBool,
    ) -> io::Result<Vec<Sample>> {
        let (bytes, mut samples) = ((rate as f64 * PERIOD.as_secs_f64()) as usize, Vec::new());
        while !must_stop.load(Ordering::Relaxed) {
            let scheduled = start + PERIOD * samples.len() as u32;
            sleep_until(scheduled);
            let (leader, offset) = self.write(bytes)?;
            let (latency, mut client_bytes) = (scheduled.elapsed(), bytes);
            for _ in 0..consumers {
                client_bytes += self.read(offset)?.len();
            }
            samples.push(Sample { scheduled, latency, leader, client_bytes });
        }
        Ok(samples)
    }

    /// Reads every acknowledged record, and returns their number. A retried write may have left a duplicate, which is ignored.
    pub(crate) fn verify(&mut self) -> io::Result<usize> {
        let mut number = 0;
        while let Some(&(offset, _)) = self.acknowledged.get(number) {
            let (first, values) = (number, values(&self.read(offset)?)?);
            while let Some(&(offset, bytes)) = self.acknowledged.get(number)
                && values.get(&offset) == Some(&value(number, bytes))
            {
                number += 1;
            }
            if number == first {
                let (topic, partition) = (self.topic, self.partition);
                return Err(wrong(format!(
                    "{topic}-{partition} lacks the acknowledged record at offset {offset}"
                )));
            }
        }
        Ok(number)
    }

    /// Returns the leader and the offset.
    fn write(&mut self, bytes: usize) -> io::Result<(i32, i64)> {
        let mut batch = BatchBuilder::new(0);
        batch.append(now_ms(), None, Some(&value(self.acknowledged.len(), bytes)));
        let request = produce_request(self.topic, self.partition, batch.finish());
        let (leader, offset) = self.on_leader(|leader, client| {
            let response = client.call(PRODUCE_VERSION, &request)?;
            match response.responses.first().and_then(|it| it.partition_responses.first()) {
                Some(result) if result.error_code == 0 => Ok((leader, result.base_offset)),
                other => Err(wrong(format!("Produce: error {:?}", other.map(|it| it.error_code)))),
            }
        })?;
        self.acknowledged.push((offset, bytes));
        Ok((leader, offset))
    }

    /// Returns the batches from `offset` on.
    fn read(&mut self, offset: i64) -> io::Result<Bytes> {
        let request = fetch_request(self.topic, [(self.partition, offset)].into_iter());
        self.on_leader(|_, client| {
            let response = client.call(FETCH_VERSION, &request)?;
            let data = response.responses.first().and_then(|it| it.partitions.first());
            let records = data.and_then(|it| it.records.clone()).filter(|it| !it.is_empty());
            records.ok_or_else(|| {
                wrong(format!("no record at offset {offset}: error {:?}", data.map(|it| it.error_code)))
            })
        })
    }

    /// Retries `call` until it succeeds, and looks up the leader after each failure.
    fn on_leader<T>(&mut self, call: impl Fn(i32, &mut Client) -> io::Result<T>) -> io::Result<T> {
        let result = until(RETRY_MAX, RETRY_AFTER, || {
            let (leader, mut client) = self.leader.take().map_or_else(|| self.connect(), Ok)?;
            call(leader, &mut client).inspect(|_| self.leader = Some((leader, client)))
        });
        result.map_err(|error| wrong(format!("{}-{}: {error}", self.topic, self.partition)))
    }

    fn connect(&self) -> io::Result<(i32, Client)> {
        let topic = MetadataRequestTopic::default().with_name(Some(text(self.topic).into()));
        let request = MetadataRequest::default().with_topics(Some(vec![topic]));
        let metadata = Client::connect(self.bootstrap)?.call(METADATA_VERSION, &request)?;
        let mut partitions = metadata.topics.iter().flat_map(|it| &it.partitions);
        let leader = partitions.find(|it| it.partition_index == self.partition).map(|it| it.leader_id);
        let broker = metadata.brokers.iter().find(|it| Some(it.node_id) == leader);
        let broker = broker.ok_or_else(|| wrong("the partition has no leader"))?;
        Ok((broker.node_id.0, Client::connect(SocketAddr::new(self.bootstrap.ip(), broker.port as u16))?))
    }
}

fn value(number: usize, bytes: usize) -> Vec<u8> {
    (number as u64).to_be_bytes().repeat(bytes.div_ceil(8))
}

/// The value at each offset of a fetch response.
pub(crate) fn values(bytes: &[u8]) -> io::Result<BTreeMap<i64, Vec<u8>>> {
    let mut values = BTreeMap::new();
    for batch in batches(bytes).take_while(|batch| !matches!(batch, Err(BatchError::Truncated { .. }))) {
        let batch = batch.map_err(io::Error::other)?;
        for record in Records::of(&batch).ok_or_else(|| wrong("a batch is compressed"))? {
            let record = record.map_err(io::Error::other)?;
            values.insert(
                record.offset(batch.header().base_offset()),
                record.value.unwrap_or_default().to_vec(),
            );
        }
    }
    Ok(values)
}
