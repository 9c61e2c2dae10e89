//! What a lagging consumer costs producers: the same fixed load runs on one broker without that consumer, and then with it.

use std::io;
use std::time::Duration;

use super::{Cx, Metrics, PARTITIONS, Scenario, wrong};
use crate::bench::client::offsets_of;
use crate::bench::disk;
use crate::bench::load::{fetch, latency};
use crate::bench::scratch::DELETE_PROMPTLY;
use crate::bench::warm_up::Round;

/// About 55 MB/s, so the consumer is 1.6 GB behind.
const RECORDS_PER_SECOND: usize = 500_000;
const BATCH_RECORDS: u64 = 500;

pub(super) const CONSUMER: Scenario = Scenario {
    name: "lagging-consumer",
    about: "500,000 records a second in batches of 500, without and then with a consumer that stays 30 s behind",
    more: &[],
    less: &["ack_p50_cost", "ack_p99_cost", "ack_p50_ms", "ack_p99_ms", "broker_cores"],
    run,
};

/// Converts a lag to offsets of one partition, in whole batches.
fn offsets_behind(lag: Duration, rate: f64, partitions: i32) -> i64 {
    let records = (lag.as_secs_f64() * rate / f64::from(partitions)) as u64;
    records.next_multiple_of(BATCH_RECORDS) as i64
}

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let broker = cx.start(&DELETE_PROMPTLY)?;
    let (address, pid) = (broker.address(), broker.pid());
    let (lag, rate, window) =
        (Duration::from_secs(cx.count(30) as u64), cx.rate(RECORDS_PER_SECOND), cx.window(20));
    let plan = latency::Plan { rate, group: BATCH_RECORDS, connections: 4, warmup: Duration::ZERO, window };
    let partitions = cx.partitions(PARTITIONS);
    cx.warmup.run_before(lag, |window| {
        let plan = latency::Plan { window, ..plan };
        let seen =
            broker.with_scratch_topic(partitions, &[], |topic| latency::run(address, pid, topic, &plan))?;
        Ok(Round::of(seen.sent, &seen.usage))
    })?;
    let topic = broker.topic("bench", partitions, &[])?;
    let produce = |warmup| {
        let seen = latency::run(address, pid, &topic, &latency::Plan { warmup, ..plan })?;
        if seen.consumed != seen.sent {
            return Err(wrong(format!(
                "{} records sent, {} consumed in time: lower --rate",
                seen.sent, seen.consumed
            )));
        }
        Ok(seen)
    };
    let without = produce(lag)?;

    let behind = offsets_behind(lag, rate, topic.partitions);
    let starts: Vec<i64> = offsets_of(address, &topic, -1)?.iter().map(|end| (end - behind).max(0)).collect();
    let (warmup, read_before) = (lag / 6, disk::bytes_read(pid));
    let (with, fetched) = std::thread::scope(|scope| {
        let consumer = scope.spawn(|| {
            // The producers start after the same pause.
            std::thread::sleep(fetch::SETTLE);
            fetch::paced(address, &topic, &starts, rate, warmup + window)
        });
        (produce(warmup), consumer.join().expect("the consumer does not panic"))
    });
    let (with, (bytes, records)) = (with?, fetched?);

    let sent = (without.sent + with.sent) as f64;
    let unread = sent - starts.iter().sum::<i64>() as f64 - records as f64;
    let cost =
        |quantile| with.acknowledged.quantile_ms(quantile) / without.acknowledged.quantile_ms(quantile);
    let mut metrics = Metrics::default();
    metrics
        .put("ack_p50_cost", cost(0.5))
        .put("ack_p99_cost", cost(0.99))
        .put("without_ack_p50_ms", without.acknowledged.quantile_ms(0.5))
        .put("without_ack_p99_ms", without.acknowledged.quantile_ms(0.99))
        .put("without_broker_cores", without.usage.broker_s / without.usage.wall_s)
        .put("broker_cores", with.usage.broker_s / with.usage.wall_s)
        .acknowledged(&with.acknowledged)
        .put("late_p99_ms", with.late.quantile_ms(0.99))
        .put("lag_s", unread / rate)
        .put("lag_from_disk", (disk::bytes_read(pid) - read_before) / bytes as f64)
        .put("checked_records", sent)
        .usage(&with.usage)
        .memory(&broker)?;
    Ok(metrics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_rounded_up_to_whole_batches() {
        assert_eq!(offsets_behind(Duration::from_secs(30), 500_000.0, 12), 1_250_000);
        assert_eq!(offsets_behind(Duration::from_secs(30), 1000.0, 7), 4500);
    }
}
