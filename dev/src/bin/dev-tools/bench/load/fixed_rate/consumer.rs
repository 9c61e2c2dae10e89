//! Consumers that fetch in sessions with the Java client's default limits, and check every record against the schedule.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::time::Instant;

use ottla::schema::api::FetchResponse;
use ottla::wire::batch::{BatchError, batches};
use ottla::wire::records::Records;

use super::connection::{Connection, transfer};
use super::schedule::{PRODUCERS, Schedule};
use super::{CHECK_INTERVAL, DELAY_MAX, Progress, SILENCE_MAX};
use crate::bench::client::{Client, FETCH_VERSION, Topic};
use crate::bench::load::{fetch, wrong};
use crate::bench::measure::Histogram;

pub(super) struct Consumer {
    connection: Connection,
    topic: String,
    session_epoch: i32,
    positions: BTreeMap<i32, Position>,
}

#[derive(Default)]
struct Position {
    offset: i64,
    /// How many records of each producer have been read.
    counts: [u64; PRODUCERS],
}

impl Position {
    /// Checks the batches in `bytes`, and passes the scheduled time of each record to `count`.
    fn advance(
        &mut self,
        schedule: &Schedule,
        partition: i32,
        bytes: &[u8],
        count: &mut impl FnMut(Instant),
    ) -> io::Result<()> {
        let mut expected = Vec::new();
        for batch in batches(bytes).take_while(|batch| !matches!(batch, Err(BatchError::Truncated { .. }))) {
            let batch =
                batch.and_then(|batch| batch.verify_checksum().map(|()| batch)).map_err(io::Error::other)?;
            for record in Records::of(&batch).ok_or_else(|| wrong("a batch is compressed"))? {
                let record = record.map_err(io::Error::other)?;
                let value = record.value.unwrap_or_default();
                let producer = value.first().map_or(0, |it| usize::from(*it) % PRODUCERS);
                let number = schedule.number(producer, partition, self.counts[producer]);
                if record.offset(batch.header().base_offset()) != self.offset
                    || value != schedule.value(producer, number, &mut expected)
                {
                    return Err(wrong(format!(
                        "offset {} of partition {partition} is not record {number} of producer {producer}",
                        self.offset
                    )));
                }
                self.offset += 1;
                self.counts[producer] += 1;
                count(schedule.time(producer, number));
            }
        }
        Ok(())
    }
}

impl Consumer {
    /// Sends the first fetch. `starts` has the offsets of all partitions of the topic.
    pub(super) fn connect(
        address: SocketAddr,
        topic: &Topic,
        assigned: &[i32],
        starts: &[i64],
    ) -> io::Result<Consumer> {
        let position = |it: &i32| (*it, Position { offset: starts[*it as usize], ..Position::default() });
        let (connection, positions) =
            (Connection::new(Client::connect(address)?)?, assigned.iter().map(position).collect());
        let mut consumer = Consumer { connection, topic: topic.name.clone(), session_epoch: 0, positions };
        consumer.fetch(0, assigned).map(|()| consumer)
    }

    /// A fetch in a session names only the partitions whose position has `changed`.
    fn fetch(&mut self, session_id: i32, changed: &[i32]) -> io::Result<()> {
        let mut request =
            fetch::fetch_request(&self.topic, changed.iter().map(|it| (*it, self.positions[it].offset)));
        (request.session_id, request.session_epoch) = (session_id, self.session_epoch);
        self.session_epoch += 1;
        self.connection.send(FETCH_VERSION, &request)
    }

    /// Takes the response if it has arrived, and fetches again.
    fn poll(
        &mut self,
        schedule: &Schedule,
        progress: &Progress,
        mut count: impl FnMut(Instant),
    ) -> io::Result<()> {
        let Some(response) = self.connection.receive::<FetchResponse>(FETCH_VERSION)? else { return Ok(()) };
        if response.error_code != 0 || response.session_id == 0 {
            return Err(wrong(format!(
                "Fetch: error {} in session {}",
                response.error_code, response.session_id
            )));
        }
        let mut changed = Vec::new();
        for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
            let partition = data.partition_index;
            let position = self.positions.get_mut(&partition).filter(|_| data.error_code == 0);
            let position = position
                .ok_or_else(|| wrong(format!("Fetch of partition {partition}: error {}", data.error_code)))?;
            position.advance(schedule, partition, data.records.as_deref().unwrap_or_default(), &mut count)?;
            if progress.positions[partition as usize].swap(position.offset, Ordering::Relaxed)
                != position.offset
            {
                changed.push(partition);
            }
        }
        self.fetch(response.session_id, &changed)
    }
}

/// Reads until the consumers have every acknowledged record. Returns the latencies of those after the warm-up.
pub(super) fn run(
    mut consumers: Vec<Consumer>,
    schedule: &Schedule,
    progress: &Progress,
) -> io::Result<Histogram> {
    let (mut latencies, mut consumed, mut consumed_at) = (Histogram::new(), 0, Instant::now());
    while consumed < progress.produced.load(Ordering::Relaxed) {
        if consumed_at.elapsed() > SILENCE_MAX {
            return Err(wrong(format!(
                "no record has arrived for {SILENCE_MAX:?}, after {consumed} records"
            )));
        }
        transfer(consumers.iter_mut().map(|it| &mut it.connection), CHECK_INTERVAL)?;
        let now = Instant::now();
        for consumer in &mut consumers {
            consumer.poll(schedule, progress, |scheduled| {
                (consumed, consumed_at) = (consumed + 1, now);
                if scheduled >= schedule.counts_from {
                    latencies.add(now - scheduled);
                }
                if now - scheduled > DELAY_MAX {
                    progress.must_stop.store(true, Ordering::Relaxed);
                }
            })?;
        }
    }
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use ottla::wire::records::BatchBuilder;

    use super::super::Plan;
    use super::*;

    #[test]
    fn a_lost_duplicated_reordered_or_corrupt_record_fails_the_run() {
        let schedule = Schedule::new(
            Plan { rate: 1000, value_bytes: 1024, warmup: Duration::ZERO, window: DELAY_MAX },
            16,
            Instant::now(),
        );
        let batch = |base: i64, numbers: &[u64]| {
            let mut batch = BatchBuilder::new(base);
            for number in numbers {
                batch.append(0, None, Some(schedule.value(0, *number, &mut Vec::new())));
            }
            batch.finish()
        };
        let read = |bytes: &[u8]| {
            let mut count = 0;
            Position::default().advance(&schedule, 0, bytes, &mut |_| count += 1).ok().map(|()| count)
        };
        assert_eq!(
            read(&[&batch(0, &[0, 1])[..], &batch(2, &[2]), &batch(3, &[3])[..100]].concat()),
            Some(3)
        );
        let mut corrupt = batch(0, &[0]);
        corrupt[30] ^= 1;
        for bytes in [batch(0, &[0, 2]), batch(0, &[0, 0]), batch(0, &[1, 0]), batch(1, &[0]), corrupt] {
            assert_eq!(read(&bytes), None);
        }
    }
}
