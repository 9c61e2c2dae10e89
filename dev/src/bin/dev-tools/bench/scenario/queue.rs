//! Share groups as work queues: how fast they drain a backlog, and how soon a new job reaches a worker.

use std::io;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use ottla::schema::api::share_fetch_response::PartitionData;
use ottla::wire::batch::batches;
use ottla::wire::records::{BatchBuilder, Records};

use super::{BATCHES, Cx, Metrics, PARTITIONS, Scenario, VALUE_BYTES, load, wrong};
use crate::bench::broker::Broker;
use crate::bench::client::{Client, PRODUCE_VERSION, Topic, offsets_of};
use crate::bench::frames::{Shape, now_ms, produce_request};
use crate::bench::load::produce::Until;
use crate::bench::load::queue::Queue;
use crate::bench::load::sleep_until;
use crate::bench::measure::{Histogram, Window};
use crate::bench::warm_up::{LEAD_IN, Round};

/// The Java producer's `batch.size`.
const JOBS: Shape = Shape { batch_bytes: 16384, ..BATCHES };
const BACKOFF_MS: u32 = 100;
const LESS: &[&str] = &["broker_cpu_us_per_msg", "p50_ms", "p99_ms"];

pub(super) const ONE_WORKER: Scenario = Scenario {
    name: "queue-1",
    about: "a share group with one worker drains a backlog; then 500 jobs a second, from schedule to worker",
    more: &["msg_s"],
    less: LESS,
    run: |cx| rate_and_latency(cx, 1),
};

pub(super) const FIFTY_WORKERS: Scenario = Scenario {
    name: "queue-50",
    about: "as queue-1, with 50 workers",
    run: |cx| rate_and_latency(cx, 50),
    ..ONE_WORKER
};

pub(super) const BACKOFF: Scenario = Scenario {
    name: "queue-backoff",
    about: "50 workers drain a backlog without failures, and while every tenth job backs off once for 100 ms",
    more: &["msg_s", "others_msg_s"],
    less: &["others_cost"],
    run: |cx| backoff(cx, 1.0, Duration::ZERO),
};

pub(super) const BACKOFF_WITH_WORK: Scenario = Scenario {
    name: "queue-backoff-1ms",
    about: "as queue-backoff, with workers that take 1 ms for each job",
    run: |cx| backoff(cx, 0.1, Duration::from_millis(1)),
    ..BACKOFF
};

/// A topic with jobs, which one new group after another drains.
struct Backlog<'a> {
    broker: &'a Broker,
    topic: Topic,
    ends: Vec<i64>,
    groups: u32,
    job_time: Duration,
}

impl Backlog<'_> {
    fn create<'a>(
        cx: &Cx<'_>,
        broker: &'a Broker,
        gigabytes: f64,
        job_time: Duration,
    ) -> io::Result<Backlog<'a>> {
        let topic = broker.topic("backlog", cx.partitions(PARTITIONS), &[])?;
        load(broker, &topic, JOBS, (4, 2), Until::Bytes(cx.bytes(gigabytes)))?;
        let ends = offsets_of(broker.address(), &topic, -1)?;
        Ok(Backlog { broker, topic, ends, groups: 0, job_time })
    }

    fn warm_up(&mut self, cx: &Cx<'_>, workers: i32) -> io::Result<()> {
        cx.warmup.run(|duration| {
            let window = Window::begin(self.broker.pid());
            let [work, _, seconds] = self.drain(workers, None, duration)?;
            Ok(Round { work, seconds, broker_cpu_s: window.end().broker_s })
        })
    }

    /// Drains the topic at least once and for at least `duration`. Returns the records accepted at their first delivery, how many there were in
    /// all, and the seconds until the former were accepted.
    fn drain(&mut self, workers: i32, backoff_ms: Option<u32>, duration: Duration) -> io::Result<[f64; 3]> {
        let all = self.ends.iter().sum::<i64>() as u64;
        let failing: u64 = self.ends.iter().map(|end| (*end as u64).div_ceil(10)).sum();
        let failing = if backoff_ms.is_some() { failing } else { 0 };
        let (mut passes, mut spent) = (0, Duration::ZERO);
        while passes == 0 || spent < duration {
            (self.groups, passes) = (self.groups + 1, passes + 1);
            let group = format!("drain-{}", self.groups);
            let queue = Queue::create(self.broker.address(), &self.topic, group, backoff_ms, self.job_time)?;
            let (began, last_delivery) = (Instant::now(), Mutex::new(Duration::ZERO));
            // The last confirmation comes with a fetch that waits in vain, so the time ends with the last first delivery.
            let on_delivery = |delivered: &PartitionData| {
                if delivered.acquired_records.iter().any(|range| range.delivery_count == 1) {
                    *last_delivery.lock().map_err(|_| wrong("a worker panicked".to_owned()))? =
                        began.elapsed();
                }
                Ok(())
            };
            queue.with_workers(workers, &on_delivery, || {
                queue.wait_for(0, all - failing).and_then(|()| queue.wait_for(1, failing))
            })?;
            spent += last_delivery.into_inner().unwrap_or_default();
        }
        Ok([((all - failing) * passes) as f64, (all * passes) as f64, spent.as_secs_f64()])
    }
}

fn rate_and_latency(cx: &Cx<'_>, workers: i32) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    let mut backlog = Backlog::create(cx, &broker, 1.0, Duration::ZERO)?;
    backlog.warm_up(cx, workers)?;
    let window = Window::begin(broker.pid());
    let [records, _, seconds] = backlog.drain(workers, None, cx.window(10))?;
    let usage = window.end();
    let partitions = cx.partitions(PARTITIONS);
    let mut rounds = 0;
    let lead_in = cx.warmup.run_before(LEAD_IN, |duration| {
        rounds += 1;
        let topic = broker.topic(&format!("warm-up-{rounds}"), partitions, &[])?;
        let window = Window::begin(broker.pid());
        let jobs = latency(cx, &broker, &topic, workers, Duration::ZERO, duration)?.count();
        // The workers' start and their last fetch are not part of the load.
        Ok(Round { seconds: duration.as_secs_f64(), ..Round::of(jobs, &window.end()) })
    })?;
    broker.sync_disk()?;
    let latency =
        latency(cx, &broker, &broker.topic("jobs", partitions, &[])?, workers, lead_in, cx.window(10))?;
    let mut metrics = Metrics::default();
    metrics
        .put("msg_s", records / seconds)
        .put("broker_cpu_us_per_msg", usage.broker_s * 1e6 / records)
        .put("p50_ms", latency.quantile_ms(0.5))
        .put("p99_ms", latency.quantile_ms(0.99))
        .put("checked_records", records)
        .usage(&usage)
        .memory(&broker)?;
    Ok(metrics)
}

fn backoff(cx: &Cx<'_>, gigabytes: f64, job_time: Duration) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    let mut backlog = Backlog::create(cx, &broker, gigabytes, job_time)?;
    backlog.warm_up(cx, 50)?;
    let [records, _, seconds] = backlog.drain(50, None, cx.window(10))?;
    let window = Window::begin(broker.pid());
    let [others, all, failing_seconds] = backlog.drain(50, Some(BACKOFF_MS), cx.window(10))?;
    let mut metrics = Metrics::default();
    metrics
        .put("msg_s", records / seconds)
        .put("others_msg_s", others / failing_seconds)
        .put("others_cost", (records / seconds) / (all / failing_seconds))
        .put("checked_records", all)
        .usage(&window.end())
        .memory(&broker)?;
    Ok(metrics)
}

/// Each job carries the time at which it was due. A producer that is late sends the jobs that are due together.
fn latency(
    cx: &Cx<'_>,
    broker: &Broker,
    topic: &Topic,
    workers: i32,
    warmup: Duration,
    window: Duration,
) -> io::Result<Histogram> {
    let queue = Queue::create(broker.address(), topic, topic.name.clone(), None, Duration::ZERO)?;
    let interval = Duration::from_secs_f64(1.0 / cx.rate(500));
    let (began, end, seen) = (Instant::now(), warmup + window, Mutex::new(Histogram::new()));
    let on_delivery = |delivered: &PartitionData| {
        let (now, bytes) = (began.elapsed(), delivered.records.clone().unwrap_or_default());
        let corrupt = || wrong("a job is corrupt".to_owned());
        for batch in batches(&bytes).map_while(Result::ok) {
            let offset = batch.header().base_offset();
            if !delivered
                .acquired_records
                .iter()
                .any(|it| (it.first_offset..=it.last_offset).contains(&offset))
            {
                continue;
            }
            for record in Records::of(&batch).into_iter().flatten() {
                let due = record.ok().and_then(|it| it.value?.first_chunk().copied()).ok_or_else(corrupt)?;
                let due = Duration::from_nanos(u64::from_be_bytes(due));
                if due >= warmup {
                    seen.lock().map_err(|_| corrupt())?.add(now.saturating_sub(due));
                }
            }
        }
        Ok(())
    };
    queue.with_workers(workers, &on_delivery, || {
        let (mut client, mut sent) = (Client::connect(broker.address())?, 0);
        for index in (0..topic.partitions).cycle() {
            if interval * sent >= end {
                break;
            }
            sleep_until(began + interval * sent);
            let (mut batch, now) = (BatchBuilder::new(0), began.elapsed());
            while interval * sent <= now {
                let mut value = [0; VALUE_BYTES];
                value[..8].copy_from_slice(&((interval * sent).as_nanos() as u64).to_be_bytes());
                batch.append(now_ms(), None, Some(&value));
                sent += 1;
            }
            let request = produce_request(&topic.name, index, batch.finish());
            let response = client.call(PRODUCE_VERSION, &request)?;
            if response.responses.iter().flat_map(|it| &it.partition_responses).any(|it| it.error_code != 0) {
                return Err(wrong(format!("Produce: {response:?}")));
            }
        }
        queue.wait_for(0, sent.into())
    })?;
    seen.into_inner().map_err(|_| wrong("a worker panicked".to_owned()))
}
