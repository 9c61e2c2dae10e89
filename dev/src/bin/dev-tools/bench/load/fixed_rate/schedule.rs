//! The time, partition and value of every record. All follow from its producer and its number, so a consumer can check them.

use std::time::{Duration, Instant};

use ottla::types::Rng;

use super::Plan;

pub(super) const PRODUCERS: usize = 4;
pub(crate) const VALUE_BYTES: usize = 1024;
/// A producer sends so many records to a partition before it takes the next, as the Java client does with `batch.size=131072` and no keys.
pub(super) const BATCH_RECORDS: u64 = 126;

pub(super) struct Schedule {
    start: Instant,
    /// Earlier records are the warm-up.
    pub(super) counts_from: Instant,
    /// The number of records of each producer.
    pub(super) records: u64,
    rate: f64,
    partitions: u64,
    noise: [u8; VALUE_BYTES],
}

impl Schedule {
    pub(super) fn new(plan: Plan, partitions: i32, start: Instant) -> Schedule {
        let (rate, mut rng) = (f64::from(plan.rate), Rng::new(1));
        Schedule {
            start,
            counts_from: start + plan.warmup,
            records: ((plan.warmup + plan.window).as_secs_f64() * rate / PRODUCERS as f64).ceil() as u64,
            rate,
            partitions: partitions as u64,
            noise: std::array::from_fn(|_| rng.next_u64() as u8),
        }
    }

    /// The producers take turns.
    pub(super) fn time(&self, producer: usize, number: u64) -> Instant {
        self.start + Duration::from_secs_f64((number * PRODUCERS as u64 + producer as u64) as f64 / self.rate)
    }

    /// The producers begin at partitions that are far apart. With an odd distance, each writes to another consumer.
    pub(super) fn partition(&self, producer: usize, number: u64) -> i32 {
        ((number / BATCH_RECORDS + producer as u64 * ((self.partitions / PRODUCERS as u64) | 1))
            % self.partitions) as i32
    }

    /// The number of the record that `producer` sends to `partition` after `earlier` others.
    pub(super) fn number(&self, producer: usize, partition: i32, earlier: u64) -> u64 {
        let first =
            (partition as u64 + self.partitions - self.partition(producer, 0) as u64) % self.partitions;
        (first + earlier / BATCH_RECORDS * self.partitions) * BATCH_RECORDS + earlier % BATCH_RECORDS
    }

    /// The first byte names the producer.
    pub(super) fn value(&self, producer: usize, number: u64) -> [u8; VALUE_BYTES] {
        let mut value = self.noise;
        value[0] = producer as u8;
        value[1..9].copy_from_slice(&number.to_be_bytes());
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_consumer_expects_what_the_producers_send() {
        for partitions in [1, 3, 16, 100] {
            let plan = Plan { rate: 60_000, warmup: Duration::from_secs(1), window: Duration::from_secs(1) };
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
