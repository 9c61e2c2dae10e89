//! The time, partition and value of every record. All follow from its producer and its number, so a consumer can check them.

use std::time::{Duration, Instant};

use ottla::types::Rng;
use ottla::wire::batch::HEADER_BYTES;

use super::Plan;

pub(super) const PRODUCERS: usize = 4;
/// The Java client's `batch.size`.
const BATCH_BYTES: usize = 131_072;
/// What a record without a key adds to its value in a batch, at most.
pub(super) const RECORD_OVERHEAD_BYTES: usize = 10;

pub(super) struct Schedule {
    start: Instant,
    /// Earlier records are the warm-up.
    pub(super) counts_from: Instant,
    /// The number of records of each producer.
    pub(super) records: u64,
    /// A producer fills a batch for one partition before it takes the next, as the Java client does without keys.
    pub(super) batch_records: u64,
    rate: f64,
    partitions: u64,
    noise: Vec<u8>,
}

impl Schedule {
    pub(super) fn new(plan: Plan, partitions: i32, start: Instant) -> Schedule {
        let (rate, mut rng) = (f64::from(plan.rate), Rng::new(1));
        Schedule {
            start,
            counts_from: start + plan.warmup,
            records: ((plan.warmup + plan.window).as_secs_f64() * rate / PRODUCERS as f64).ceil() as u64,
            batch_records: ((BATCH_BYTES - HEADER_BYTES) / (plan.value_bytes + RECORD_OVERHEAD_BYTES)) as u64,
            rate,
            partitions: partitions as u64,
            noise: (0..plan.value_bytes).map(|_| rng.next_u64() as u8).collect(),
        }
    }

    /// The producers take turns.
    pub(super) fn time(&self, producer: usize, number: u64) -> Instant {
        self.start + Duration::from_secs_f64((number * PRODUCERS as u64 + producer as u64) as f64 / self.rate)
    }

    /// The producers begin at partitions that are far apart. With an odd distance, each writes to another consumer.
    pub(super) fn partition(&self, producer: usize, number: u64) -> i32 {
        ((number / self.batch_records + producer as u64 * ((self.partitions / PRODUCERS as u64) | 1))
            % self.partitions) as i32
    }

    /// The number of the record that `producer` sends to `partition` after `earlier` others.
    pub(super) fn number(&self, producer: usize, partition: i32, earlier: u64) -> u64 {
        let first =
            (partition as u64 + self.partitions - self.partition(producer, 0) as u64) % self.partitions;
        (first + earlier / self.batch_records * self.partitions) * self.batch_records
            + earlier % self.batch_records
    }

    /// Writes the value into `value`, which the caller reuses. The first byte names the producer.
    pub(super) fn value<'a>(&self, producer: usize, number: u64, value: &'a mut Vec<u8>) -> &'a [u8] {
        value.clone_from(&self.noise);
        value[0] = producer as u8;
        value[1..9].copy_from_slice(&number.to_be_bytes());
        value
    }
}

#[cfg(test)]
mod tests {
    use ottla::wire::records::BatchBuilder;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn a_full_batch_has_about_the_batch_size() {
        for value_bytes in [100, 1024] {
            let plan = Plan { rate: 1, value_bytes, warmup: SECOND, window: SECOND };
            let (schedule, mut batch) = (Schedule::new(plan, 1, Instant::now()), BatchBuilder::new(0));
            for number in 0..schedule.batch_records {
                batch.append(0, None, Some(schedule.value(0, number, &mut Vec::new())));
            }
            let bytes = batch.finish().len();
            assert!((BATCH_BYTES * 98 / 100..=BATCH_BYTES).contains(&bytes), "{value_bytes}: {bytes}");
        }
    }

    #[test]
    fn a_consumer_expects_what_the_producers_send() {
        for (partitions, value_bytes) in [(1, 1024), (3, 1024), (16, 1024), (100, 1024), (16, 100)] {
            let plan = Plan { rate: 60_000, value_bytes, warmup: SECOND, window: SECOND };
            let schedule = Schedule::new(plan, partitions, Instant::now());
            assert_eq!(schedule.time(0, schedule.records), schedule.counts_from + plan.window);
            for producer in 0..PRODUCERS {
                let mut counts = vec![0; partitions as usize];
                for number in 0..schedule.records {
                    let partition = schedule.partition(producer, number);
                    assert_eq!(schedule.number(producer, partition, counts[partition as usize]), number);
                    counts[partition as usize] += 1;
                }
            }
        }
    }
}
