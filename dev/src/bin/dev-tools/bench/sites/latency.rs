//! The latency of `acks=all` under a light load: 50 idempotent producers write to one partition, evenly staggered.
//!
//! Each producer has its own connection and one request in flight. Latency counts from the scheduled send time.

use std::io;
use std::ops::Range;
use std::panic::resume_unwind;
use std::sync::OnceLock;
use std::thread::scope;
use std::time::{Duration, Instant};

use ottla::schema::api::InitProducerIdRequest;
use ottla::wire::records::BatchBuilder;

use super::nodes::address;
use crate::bench::client::{Client, PRODUCE_VERSION, Topic, offsets_of, until};
use crate::bench::cluster::require;
use crate::bench::frames::{now_ms, produce_request};
use crate::bench::load::{fire_on_time, sleep_until};
use crate::bench::measure::Histogram;

const PRODUCERS: u32 = 50;
const RECORDS_PER_SECOND: u32 = 3;
const VALUE: [u8; 1000] = [b'x'; 1000];
const WARMUP: Duration = Duration::from_secs(2);
const INIT_PRODUCER_ID_VERSION: i16 = 1;

/// An acknowledged record.
struct Sample {
    scheduled: Instant,
    latency: Duration,
    offset: i64,
}

/// Runs the producers for a warm-up and then during `activity`. Returns the latencies of the records that were scheduled during
/// `activity`, and its duration.
pub(super) fn during(
    topic: &Topic,
    activity: impl FnOnce() -> io::Result<()>,
) -> io::Result<(Histogram, Duration)> {
    let producers = (0..PRODUCERS).map(|_| Producer::connect()).collect::<io::Result<Vec<_>>>()?;
    let end_offset = || offsets_of(address(1), topic, -1).map(|offsets| offsets[0]);
    let first_offset = end_offset()?;
    let (start, end) = (Instant::now(), &OnceLock::new());
    let (result, samples) = scope(|scope| {
        let spawn = |(producer, index): (Producer, u32)| {
            let schedule = (0..).map(move |sequence| start + send_time(index, sequence));
            scope.spawn(move || producer.run(topic, schedule, end))
        };
        let threads: Vec<_> = producers.into_iter().zip(0..).map(spawn).collect();
        sleep_until(start + WARMUP);
        let began = Instant::now();
        let result = activity();
        let window = began..*end.get_or_init(Instant::now);
        let samples = threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)));
        (result.map(|()| window), samples.collect::<io::Result<Vec<_>>>())
    });
    let (samples, window) = (Vec::from_iter(samples?.into_iter().flatten()), result?);
    check_offsets(samples.iter().map(|it| it.offset).collect(), first_offset..end_offset()?)?;
    let mut latencies = Histogram::new();
    samples.iter().filter(|it| window.contains(&it.scheduled)).for_each(|it| latencies.add(it.latency));
    Ok((latencies, window.end - window.start))
}

/// The time from the start of the load at which a producer sends a record.
fn send_time(producer: u32, sequence: u32) -> Duration {
    Duration::from_secs(u64::from(sequence * PRODUCERS + producer)) / (PRODUCERS * RECORDS_PER_SECOND)
}

/// Requires that each appended offset was acknowledged exactly once.
fn check_offsets(mut acknowledged: Vec<i64>, appended: Range<i64>) -> io::Result<()> {
    acknowledged.sort_unstable();
    let problem =
        format!("the {} acknowledged offsets are not those of the log, {appended:?}", acknowledged.len());
    require(acknowledged.into_iter().eq(appended), &problem)
}

/// Appends a batch to a topic's first partition with `acks=all`, and returns its base offset or the error code.
pub(super) fn append(client: &mut Client, topic: &Topic, batch: Vec<u8>) -> io::Result<Result<i64, i16>> {
    let response = client.call(PRODUCE_VERSION, &produce_request(&topic.name, 0, batch))?;
    let of_topic = response.responses.iter().filter(|it| it.name.0.as_str() == topic.name);
    match of_topic.flat_map(|it| &it.partition_responses).find(|it| it.index == 0) {
        Some(result) if result.error_code == 0 => Ok(Ok(result.base_offset)),
        Some(result) => Ok(Err(result.error_code)),
        None => Err(io::Error::new(
            io::ErrorKind::InvalidData,
            format!("a Produce response omits {}-0", topic.name),
        )),
    }
}

struct Producer {
    client: Client,
    id: i64,
    epoch: i16,
}

impl Producer {
    fn connect() -> io::Result<Producer> {
        let mut client = Client::connect(address(1))?;
        let request = InitProducerIdRequest::default().with_transactional_id(None);
        // A new broker rejects the request until the controller has allocated a block of producer ids to it.
        let response = until(Duration::from_secs(30), Duration::from_millis(50), || {
            let response = client.call(INIT_PRODUCER_ID_VERSION, &request)?;
            require(response.error_code == 0, &format!("InitProducerId: error {}", response.error_code))?;
            Ok(response)
        })?;
        Ok(Producer { client, id: response.producer_id.0, epoch: response.producer_epoch })
    }

    /// Sends every record that is scheduled before `end`, also if it is late: leaving those out would hide the worst latencies.
    fn run(
        mut self,
        topic: &Topic,
        schedule: impl Iterator<Item = Instant>,
        end: &OnceLock<Instant>,
    ) -> io::Result<Vec<Sample>> {
        fire_on_time();
        let mut samples = Vec::new();
        for scheduled in schedule.take_while(|scheduled| end.get().is_none_or(|end| scheduled < end)) {
            let mut batch = BatchBuilder::new(0).producer(self.id, self.epoch, samples.len() as i32);
            batch.append(now_ms(), None, Some(&VALUE));
            let batch = batch.finish();
            sleep_until(scheduled);
            let offset = append(&mut self.client, topic, batch)?
                .map_err(|code| io::Error::other(format!("Produce to {}-0: error {code}", topic.name)))?;
            samples.push(Sample { scheduled, latency: scheduled.elapsed(), offset });
        }
        Ok(samples)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn producers_are_evenly_staggered() {
        assert_eq!(send_time(0, 3), Duration::from_secs(1));
        assert_eq!(send_time(15, 0), Duration::from_millis(100));
        assert_eq!(send_time(25, 1), Duration::from_millis(500));
    }

    #[test]
    fn each_appended_offset_must_be_acknowledged_once() {
        assert!(check_offsets(vec![7, 5, 6], 5..8).is_ok());
        assert!(check_offsets(vec![5, 6], 5..8).is_err());
        assert!(check_offsets(vec![5, 6, 7], 5..7).is_err());
        assert!(check_offsets(vec![5, 5, 7], 5..8).is_err());
    }
}
