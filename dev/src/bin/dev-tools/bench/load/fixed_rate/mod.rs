//! The load of the OpenMessaging benchmark: producers send records without keys at a fixed rate, and a consumer group reads them.
//!
//! One thread drives all producers and one all consumers, so that the clients leave the cores to the broker. Latency counts from each
//! record's scheduled time, so a stall is charged for every record that it delays.

mod connection;
mod consumer;
mod producer;
mod schedule;

use std::io;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread::{ScopedJoinHandle, scope};
use std::time::{Duration, Instant};

use super::members::{Members, Protocol};
use super::{fire_on_time, sleep_until, wrong};
use crate::bench::broker::Broker;
use crate::bench::client::{Topic, offsets_of};
use crate::bench::measure::{Histogram, Usage, Window};
use consumer::Consumer;
use producer::Producer;
use schedule::{PRODUCERS, RECORD_OVERHEAD_BYTES, Schedule};

/// The size of the OpenMessaging benchmark's values.
pub(crate) const VALUE_BYTES: usize = 1024;
/// The broker setting by which all members of the group join its first generation.
pub(crate) const REBALANCE_DELAY: (&str, &str) = ("group.initial.rebalance.delay.ms", "500");
const CONSUMERS: i32 = 4;
/// The interval of the members' heartbeats and offset commits.
const COMMIT_INTERVAL: Duration = Duration::from_secs(1);
/// A broker that delays a record for this long is saturated, and the producers stop.
const DELAY_MAX: Duration = Duration::from_secs(2);
/// A run fails if the broker makes no progress for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How often a waiting thread checks whether the other one has ended.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Plan {
    /// Records per second.
    pub(crate) rate: u32,
    pub(crate) value_bytes: usize,
    pub(crate) warmup: Duration,
    pub(crate) window: Duration,
}

impl Plan {
    /// An estimate of the disk space that the load takes, with a tenth for batch headers and indexes.
    pub(crate) fn stored_bytes(&self) -> f64 {
        let records = (self.warmup + self.window).as_secs_f64() * f64::from(self.rate);
        records * (self.value_bytes + RECORD_OVERHEAD_BYTES) as f64 * 1.1
    }
}

pub(crate) struct Outcome {
    /// From the scheduled time until a consumer has the record.
    pub(crate) end_to_end: Histogram,
    /// How long after its timers the producers' thread ran. No broker can look better than this.
    pub(crate) late: Histogram,
    /// The producers stopped early, so the latencies omit the worst cases.
    pub(crate) is_saturated: bool,
    pub(crate) checked_records: i64,
    pub(crate) usage: Usage,
}

/// What the threads share.
struct Progress {
    /// The number of records that were acknowledged, once the producers have ended.
    produced: AtomicI64,
    /// The consumers' position in each partition.
    positions: Vec<AtomicI64>,
    /// Set if the broker is saturated or a thread has failed.
    must_stop: AtomicBool,
}

/// Runs the load on a topic that no other client writes to.
pub(crate) fn run(broker: &Broker, topic: &Topic, plan: Plan) -> io::Result<Outcome> {
    fire_on_time();
    let address = broker.address();
    producer::create_logs(address, topic)?;
    let starts = offsets_of(address, topic, -1)?;
    let size = (1, CONSUMERS.min(topic.partitions) as usize);
    // The members of an earlier load on this topic have not left, and their group would wait for them.
    let name = format!("{}-{}", topic.name, starts[0]);
    let mut group = Members::connect(broker, (Protocol::Classic, topic), &name, size)?;
    group.join()?;
    let consumers = group.assignments().map(|assigned| Consumer::connect(address, topic, assigned, &starts));
    let consumers: Vec<Consumer> = consumers.collect::<io::Result<_>>()?;
    let producers = (0..PRODUCERS).map(|index| Producer::connect(address, topic, index));
    let producers: Vec<Producer> = producers.collect::<io::Result<_>>()?;

    let schedule = Schedule::new(plan, topic.partitions, Instant::now() + CHECK_INTERVAL);
    let positions = starts.iter().copied().map(AtomicI64::new).collect();
    let progress = Progress { produced: i64::MAX.into(), positions, must_stop: false.into() };
    let position = |partition: i32| progress.positions[partition as usize].load(Ordering::Relaxed);
    let stop = |_: &io::Error| progress.must_stop.store(true, Ordering::Relaxed);
    let (usage, late, end_to_end) = scope(|scope| {
        let producing = scope.spawn(|| producer::run(producers, &schedule, &progress).inspect_err(stop));
        let consuming = scope.spawn(|| consumer::run(consumers, &schedule, &progress).inspect_err(stop));
        let mut commit_until = |end: Instant| {
            while Instant::now() < end && !progress.must_stop.load(Ordering::Relaxed) {
                group.beat().and_then(|()| group.commit(position)).inspect_err(stop)?;
                sleep_until(end.min(Instant::now() + COMMIT_INTERVAL));
            }
            io::Result::Ok(())
        };
        commit_until(schedule.counts_from)?;
        let window = Window::begin(broker.pid());
        commit_until(schedule.counts_from + plan.window)?;
        io::Result::Ok((window.end(), result_of(producing)?, result_of(consuming)?))
    })?;
    let (ends, read) =
        (offsets_of(address, topic, -1)?, (0..topic.partitions).map(position).collect::<Vec<_>>());
    if ends != read {
        return Err(wrong(format!("the logs end at {ends:?}, but the acknowledged records at {read:?}")));
    }
    let (is_saturated, checked_records) = (progress.must_stop.into_inner(), progress.produced.into_inner());
    Ok(Outcome { end_to_end, late, is_saturated, checked_records, usage })
}

fn result_of<T>(thread: ScopedJoinHandle<'_, io::Result<T>>) -> io::Result<T> {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}
