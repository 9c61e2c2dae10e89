//! The scenarios: what is started, what load meets it, which numbers come out. One entry in [`ALL`] each.

mod counts;
pub(super) mod fixed_rate;
mod groups;
mod lagging;
mod large_log;
mod librdkafka;
mod memory;
mod production;
mod queue;
mod replication;
mod rest;
mod transactions;

use std::io;
use std::path::Path;
use std::time::{Duration, Instant};

use ottla::wire::compress::Codec;
use rustix::fs::{Advice, fadvise, fdatasync};
use rustix::net::sockopt::set_socket_linger;

use super::broker::{Broker, Kind, Site};
use super::client::{Client, Topic, create, offsets_of, until, wait_for};
use super::compressed::Compressor;
use super::disk;
use super::frames::{Acknowledged, Shape, batch, produce};
use super::load::produce::{Node, Produced, Until};
use super::load::{connect, fetch, latency, produce as produce_load, scatter};
use super::measure::{Histogram, Usage, Window};
use super::overrides::Overrides;
use super::scratch::{DELETE_PROMPTLY, warms_up_on_measured_topic};
use super::sites::SitesOptions;
use super::warm_up::{LEAD_IN, Round, WarmUp};

/// Named numbers of one run, in the order they are shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metrics(pub(crate) Vec<(&'static str, f64)>);

impl Metrics {
    pub(super) fn put(&mut self, name: &'static str, value: f64) -> &mut Metrics {
        self.0.push((name, value));
        self
    }

    pub(crate) fn get(&self, name: &str) -> Option<f64> {
        self.0.iter().find(|(found, _)| *found == name).map(|(_, value)| *value)
    }

    /// Who used the machine, and whether that was too much of others.
    pub(super) fn usage(&mut self, usage: &Usage) -> &mut Metrics {
        self.put("wall_s", usage.wall_s)
            .put("broker_cpu_s", usage.broker_s)
            .put("client_cpu_s", usage.client_s)
            .put("other_cpu_s", usage.other_s)
            .put("noisy", f64::from(u8::from(usage.is_noisy())))
    }

    fn memory(&mut self, broker: &Broker) -> io::Result<&mut Metrics> {
        let memory = broker.memory()?;
        Ok(self
            .put("rss_mib", memory.rss / 1024.0)
            .put("peak_rss_mib", memory.peak / 1024.0)
            .put("anon_mib", memory.anonymous / 1024.0))
    }

    fn acknowledged(&mut self, seen: &Histogram) -> &mut Metrics {
        self.put("ack_p50_ms", seen.quantile_ms(0.5))
            .put("ack_p99_ms", seen.quantile_ms(0.99))
            .put("ack_p999_ms", seen.quantile_ms(0.999))
            .put("ack_max_ms", seen.max_ms())
    }
}

/// What a run is given.
pub(crate) struct Cx<'a> {
    pub(crate) kind: Kind,
    pub(crate) site: &'a Site,
    pub(crate) warmup: WarmUp,
    /// Length of the measured window, where the command line says so.
    pub(crate) window: Option<Duration>,
    /// Gigabytes of data, where the command line says so.
    pub(crate) gigabytes: Option<f64>,
    pub(crate) overrides: Overrides,
    pub(crate) sites: &'a SitesOptions,
    /// Little of everything: to see that it works.
    pub(crate) quick: bool,
}

impl Cx<'_> {
    fn start(&self, properties: &[(&str, &str)]) -> io::Result<Broker> {
        Broker::start(self.kind, self.site, properties)
    }

    fn seconds(&self, usual: u64) -> Until {
        Until::Time { warmup: self.warmup.fixed_time(), window: self.window(usual) }
    }

    fn partitions(&self, default: i32) -> i32 {
        self.overrides.partitions.unwrap_or(default)
    }

    /// Records per second.
    fn rate(&self, default: usize) -> f64 {
        self.overrides.rate.map_or(self.count(default) as f64, f64::from)
    }

    /// Applies the command line's overrides to the defaults of a timed produce load.
    pub(super) fn produce_plan(
        &self,
        shape: Shape,
        (connections, in_flight): (usize, usize),
    ) -> produce_load::Plan {
        let batch_bytes = self.overrides.batch_bytes.map_or(shape.batch_bytes, |bytes| bytes as usize);
        produce_load::Plan {
            shape: Shape { batch_bytes, ..shape },
            connections: self.overrides.connections.map_or(connections, usize::from),
            in_flight: self.overrides.in_flight.map_or(in_flight, usize::from),
            until: self.seconds(10),
        }
    }

    pub(super) fn window(&self, usual: u64) -> Duration {
        self.window.unwrap_or(Duration::from_secs(if self.quick { 2 } else { usual }))
    }

    fn bytes(&self, usual: f64) -> u64 {
        (self.gigabytes.unwrap_or(if self.quick { 0.2 } else { usual }) * 1e9) as u64
    }

    fn count(&self, usual: usize) -> usize {
        if self.quick { usual / 10 } else { usual }
    }

    /// To let what follows a load end before idling is measured.
    fn settle(&self) {
        std::thread::sleep(Duration::from_secs(if self.quick { 1 } else { 3 }));
    }
}

/// One scenario.
pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    /// Of these more is better …
    pub(crate) more: &'static [&'static str],
    /// … of these less. Others are shown for understanding.
    pub(crate) less: &'static [&'static str],
    pub(crate) run: fn(&Cx<'_>) -> io::Result<Metrics>,
}

const LATENCY_LESS: &[&str] = &[
    "p50_ms",
    "p99_ms",
    "p999_ms",
    "max_ms",
    "ack_p50_ms",
    "ack_p99_ms",
    "ack_p999_ms",
    "broker_cpu_us_per_msg",
];

pub(crate) const ALL: &[Scenario] = &[
    Scenario {
        name: "produce-max",
        about: "100-byte records in 64 KiB batches to 12 partitions, acks=all, as fast as it goes",
        more: &["mb_s", "msg_s"],
        less: &["broker_cpu_s_per_gb", "ack_p50_ms", "ack_p99_ms", "ack_p999_ms", "peak_rss_mib"],
        run: |cx| produce_at(cx, BATCHES, PARTITIONS, (4, 2)),
    },
    Scenario {
        name: "produce-small",
        about: "one 100-byte record a request, 64 connections with one request each in flight",
        more: &["req_s"],
        less: &["broker_cpu_us_per_req", "ack_p50_ms", "ack_p99_ms", "ack_p999_ms"],
        run: |cx| produce_at(cx, SINGLE, PARTITIONS, (64, 1)),
    },
    Scenario {
        name: "produce-small-1000",
        about: "as produce-small, with 1,000 active partitions",
        more: &["req_s"],
        less: &["broker_cpu_us_per_req", "ack_p50_ms", "ack_p99_ms", "ack_p999_ms"],
        run: |cx| produce_at(cx, SINGLE, 1000, (64, 1)),
    },
    Scenario {
        name: "produce-lz4",
        about: "600 JSON records a batch, compressed with lz4 in blocks of 64 KiB",
        more: &["msg_s"],
        less: &["broker_cpu_us_per_req", "ack_p99_ms"],
        run: |cx| produce_compressed(cx, Compressor::Java(Codec::Lz4)),
    },
    Scenario {
        name: "produce-lz4-4m",
        about: "600 JSON records a batch, compressed with lz4 frames that declare 4 MiB blocks",
        more: &["msg_s"],
        less: &["broker_cpu_us_per_req", "ack_p99_ms"],
        run: |cx| produce_compressed(cx, Compressor::Lz4LargeBlocks),
    },
    Scenario {
        name: "produce-zstd",
        about: "600 JSON records a batch, compressed with zstd",
        more: &["msg_s"],
        less: &["broker_cpu_us_per_req", "ack_p99_ms"],
        run: |cx| produce_compressed(cx, Compressor::Java(Codec::Zstd)),
    },
    Scenario {
        name: "produce-snappy",
        about: "600 JSON records a batch, compressed with snappy",
        more: &["msg_s"],
        less: &["broker_cpu_us_per_req", "ack_p99_ms"],
        run: |cx| produce_compressed(cx, Compressor::Java(Codec::Snappy)),
    },
    Scenario {
        name: "latency-2k",
        about: "2,000 one-record requests a second, acks=all, open loop: from schedule to consumer",
        more: &[],
        less: LATENCY_LESS,
        run: |cx| latency_at(cx, 2_000.0, 1),
    },
    Scenario {
        name: "latency-20k",
        about: "20,000 records a second in 4,000 requests, acks=all, open loop: from schedule to consumer",
        more: &[],
        less: LATENCY_LESS,
        run: |cx| latency_at(cx, 20_000.0, 5),
    },
    Scenario {
        name: "fetch",
        about: "4 GB read in sequence: after the log left the page cache, then from it (the best of three)",
        more: &["hot_mb_s", "cold_mb_s"],
        less: &["hot_cpu_s_per_gb", "cold_cpu_s_per_gb", "peak_rss_mib"],
        run: fetch_all,
    },
    Scenario {
        name: "fanout",
        about: "one producing connection, 8 consumers at the ends of all 12 partitions, until all have all",
        more: &["in_mb_s", "out_mb_s"],
        less: &["broker_cpu_s_per_gb_out", "ack_p99_ms"],
        run: fanout,
    },
    Scenario {
        name: "startup",
        about: "from exec to the first answer and the first acknowledged record; what an idle broker costs",
        more: &[],
        less: &["api_ms", "produce_ms", "used_api_ms", "used_produce_ms", "idle_rss_mib", "idle_cpu_pct"],
        run: startup,
    },
    Scenario {
        name: "connections",
        about: "5,000 connections, each idle after one request: how fast they come, what they keep",
        more: &["conn_s"],
        less: &["setup_p99_ms", "cpu_us_per_conn", "anon_kib_per_conn", "rss_kib_per_conn", "rss_mib"],
        run: connections,
    },
    Scenario {
        name: "fsync",
        about: "flush.messages=1: on the disk before it is acknowledged; single records, then 64 KiB batches",
        more: &["req_s", "batch_mb_s"],
        less: &["ack_p50_ms", "ack_p99_ms", "ack_p999_ms", "batch_ack_p99_ms"],
        run: fsync,
    },
    Scenario {
        name: "recovery",
        about: "10 GB in 100 partitions, kill -9, start: until all partitions answer; then all is counted",
        more: &[],
        less: &["ready_s", "readable_s", "ready_cpu_s"],
        run: recovery,
    },
    Scenario {
        name: "partitions-5000",
        about: "5,000 partitions: made, written to by chance, stopped, started again",
        more: &[],
        less: &[
            "create_s",
            "anon_kib_per_partition",
            "rss_kib_per_partition",
            "idle_cpu_pct",
            "ack_p50_ms",
            "ack_p99_ms",
            "stop_s",
            "restart_s",
        ],
        run: partitions,
    },
    fixed_rate::FIXED_RATE,
    large_log::LARGE_LOG,
    lagging::CONSUMER,
    transactions::ONE_PRODUCER,
    queue::ONE_WORKER,
    queue::FIFTY_WORKERS,
    queue::BACKOFF,
    queue::BACKOFF_WITH_WORK,
    rest::BATCH,
    rest::SINGLE_RECORD,
    rest::READERS,
    rest::BODY,
    replication::MAX,
    replication::SMALL,
    counts::RECORD,
    counts::BATCH,
    production::PRODUCTION,
    memory::LIMITED,
    librdkafka::ONE_NODE,
    librdkafka::THREE_NODES,
    groups::OFFSET_COMMITS,
    groups::OFFSETS_LOAD,
    groups::GROUP_MEMORY,
    groups::GROUP_CLASSIC,
    groups::GROUP_CONSUMER,
    groups::GROUP_SHARE,
    groups::GROUP_STREAMS,
];

const PARTITIONS: i32 = 12;
const VALUE_BYTES: usize = 100;
const BATCHES: Shape = Shape { batch_bytes: 65536, value_bytes: VALUE_BYTES, variants: 4, compressor: None };
const SINGLE: Shape = Shape { batch_bytes: 0, value_bytes: VALUE_BYTES, variants: 1, compressor: None };

fn wrong(what: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

fn load(
    broker: &Broker,
    topic: &Topic,
    shape: Shape,
    (connections, in_flight): (usize, usize),
    until: Until,
) -> io::Result<Produced> {
    run_plan(broker, topic, &produce_load::Plan { shape, connections, in_flight, until })
}

fn only_node(broker: &Broker, topic: &Topic) -> Node {
    Node { address: broker.address(), pid: broker.pid(), partitions: (0..topic.partitions).collect() }
}

/// Warms up with rounds of `plan`, which `run` runs. Returns the plan with the lead-in that remains.
pub(super) fn warm_up_with(
    cx: &Cx<'_>,
    lead_in: Duration,
    plan: produce_load::Plan,
    run: impl Fn(&produce_load::Plan) -> io::Result<Produced>,
) -> io::Result<produce_load::Plan> {
    let warmup = cx.warmup.run_before(lead_in, |window| {
        let done =
            run(&produce_load::Plan { until: Until::Time { warmup: Duration::ZERO, window }, ..plan })?;
        Ok(Round::of(done.requests, &done.usage))
    })?;
    let until = match plan.until {
        Until::Time { window, .. } => Until::Time { warmup, window },
        bytes @ Until::Bytes(_) => bytes,
    };
    Ok(produce_load::Plan { until, ..plan })
}

/// [`warm_up_with`] on scratch topics of one node.
fn warm_up_produce(
    cx: &Cx<'_>,
    broker: &Broker,
    partitions: i32,
    configs: &[(&str, &str)],
    lead_in: Duration,
    plan: produce_load::Plan,
) -> io::Result<produce_load::Plan> {
    warm_up_with(cx, lead_in, plan, |plan| {
        broker.with_scratch_topic(partitions, configs, |topic| run_plan(broker, topic, plan))
    })
}

fn run_plan(broker: &Broker, topic: &Topic, plan: &produce_load::Plan) -> io::Result<Produced> {
    produce_load::run(&[only_node(broker, topic)], topic, plan)
}

/// `each`: connections, and how many requests each of them has in flight.
fn produce_at(cx: &Cx<'_>, shape: Shape, partitions: i32, each: (usize, usize)) -> io::Result<Metrics> {
    let (broker, partitions) = (cx.start(&DELETE_PROMPTLY)?, cx.partitions(partitions));
    let (topic, plan) = (broker.topic("bench", partitions, &[])?, cx.produce_plan(shape, each));
    let plan = if warms_up_on_measured_topic(&shape) {
        warm_up_with(cx, LEAD_IN, plan, |plan| run_plan(&broker, &topic, plan))?
    } else {
        warm_up_produce(cx, &broker, partitions, &[], LEAD_IN, plan)?
    };
    broker.sync_disk()?;
    let done = run_plan(&broker, &topic, &plan)?;
    let mut metrics = produce_metrics(&done);
    metrics.memory(&broker)?;
    Ok(metrics)
}

fn produce_metrics(done: &Produced) -> Metrics {
    let seconds = done.usage.wall_s;
    let mut metrics = Metrics::default();
    metrics
        .put("mb_s", done.batch_bytes as f64 / 1e6 / seconds)
        .put("msg_s", done.records as f64 / seconds)
        .put("req_s", done.requests as f64 / seconds)
        .put("broker_cpu_s_per_gb", done.usage.broker_s / (done.batch_bytes as f64 / 1e9))
        .put("broker_cpu_us_per_req", done.usage.broker_s * 1e6 / done.requests as f64)
        .acknowledged(&done.acknowledged)
        .put("checked_records", done.total_records as f64)
        .usage(&done.usage);
    metrics
}

fn produce_compressed(cx: &Cx<'_>, compressor: Compressor) -> io::Result<Metrics> {
    produce_at(cx, Shape { compressor: Some(compressor), ..BATCHES }, PARTITIONS, (4, 2))
}

fn latency_at(cx: &Cx<'_>, rate: f64, group: u64) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    let topic = broker.topic("latency", PARTITIONS, &[])?;
    let run = |warmup, window| {
        latency::run(
            broker.address(),
            broker.pid(),
            &topic,
            &latency::Plan { rate, group, connections: 4, warmup, window },
        )
    };
    let lead_in = cx
        .warmup
        .run_before(LEAD_IN, |window| run(Duration::ZERO, window).map(|it| Round::of(it.sent, &it.usage)))?;
    let seen = run(lead_in, cx.window(20))?;
    let mut metrics = Metrics::default();
    metrics
        .put("p50_ms", seen.end_to_end.quantile_ms(0.5))
        .put("p90_ms", seen.end_to_end.quantile_ms(0.9))
        .put("p99_ms", seen.end_to_end.quantile_ms(0.99))
        .put("p999_ms", seen.end_to_end.quantile_ms(0.999))
        .put("max_ms", seen.end_to_end.max_ms())
        .acknowledged(&seen.acknowledged)
        .put("late_p99_ms", seen.late.quantile_ms(0.99))
        .put("kept_up", seen.consumed as f64 / seen.sent as f64)
        .put("counted", seen.end_to_end.count() as f64)
        .put("broker_cpu_us_per_msg", seen.usage.broker_s * 1e6 / seen.window_records)
        .usage(&seen.usage)
        .memory(&broker)?;
    Ok(metrics)
}

/// Writes the files out and drops them from the page cache.
fn evict(dir: &Path) -> io::Result<()> {
    for entry in std::fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            evict(&path)?;
        } else if path.extension().is_some_and(|kind| kind == "log") {
            let file = std::fs::OpenOptions::new().read(true).write(true).open(&path)?;
            fdatasync(&file)?;
            fadvise(&file, 0, None, Advice::DontNeed)?;
        }
    }
    Ok(())
}

/// Reads a topic whole and compares the count.
fn read_back(broker: &Broker, topic: &Topic, records: u64, verify: bool) -> io::Result<fetch::Fetched> {
    let plan = fetch::Plan { consumers: 1, connections: 2, tail_records: None, verify };
    let done = fetch::run(broker.address(), broker.pid(), topic, &plan)?;
    if done.records != records {
        return Err(wrong(format!("{} records read, {records} acknowledged", done.records)));
    }
    Ok(done)
}

fn fetch_all(cx: &Cx<'_>) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    let topic = broker.topic("bench", PARTITIONS, &[])?;
    let written = load(&broker, &topic, BATCHES, (4, 2), Until::Bytes(cx.bytes(4.0)))?.total_records;
    let mb_s = |done: &fetch::Fetched| done.batch_bytes as f64 / 1e6 / done.usage.wall_s;
    let cpu = |done: &fetch::Fetched| done.usage.broker_s / (done.batch_bytes as f64 / 1e9);
    cx.warmup
        .run(|_| read_back(&broker, &topic, written, false).map(|it| Round::of(it.records, &it.usage)))?;
    evict(&broker.data())?;
    let read_before = disk::bytes_read(broker.pid());
    let cold = read_back(&broker, &topic, written, false)?;
    let from_disk = disk::bytes_read(broker.pid()) - read_before;
    let mut hot = read_back(&broker, &topic, written, false)?;
    for _ in 0..2 {
        let again = read_back(&broker, &topic, written, false)?;
        if mb_s(&again) > mb_s(&hot) {
            hot = again;
        }
    }
    let verified = read_back(&broker, &topic, written, true)?;
    let mut metrics = Metrics::default();
    metrics
        .put("hot_mb_s", mb_s(&hot))
        .put("hot_cpu_s_per_gb", cpu(&hot))
        .put("cold_mb_s", mb_s(&cold))
        .put("cold_cpu_s_per_gb", cpu(&cold))
        .put("cold_from_disk", from_disk / cold.batch_bytes as f64)
        .put("fetches", hot.fetches as f64)
        .put("checked_records", verified.records as f64)
        .usage(&hot.usage)
        .memory(&broker)?;
    Ok(metrics)
}

/// Writes `bytes` while the consumers read along.
fn fanout_pass(broker: &Broker, topic: &Topic, bytes: u64) -> io::Result<(Produced, fetch::Fetched)> {
    const CONSUMERS: usize = 8;
    // Batches are all alike, so how many records there will be is known before.
    let (one, records) = batch(&BATCHES, 1);
    let expected = bytes.div_ceil(one.len() as u64) * records;
    let plan =
        fetch::Plan { consumers: CONSUMERS, connections: 1, tail_records: Some(expected), verify: false };
    let consumers = fetch::begin(broker.address(), broker.pid(), topic, &plan)?;
    std::thread::sleep(fetch::SETTLE);
    let done = load(broker, topic, BATCHES, (1, 2), Until::Bytes(bytes))?;
    let read = consumers.finish()?;
    if done.total_records != expected || read.records != CONSUMERS as u64 * expected {
        return Err(wrong(format!(
            "{} records read, {} written {CONSUMERS} times",
            read.records, done.total_records
        )));
    }
    Ok((done, read))
}

fn fanout(cx: &Cx<'_>) -> io::Result<Metrics> {
    let (broker, bytes) = (cx.start(&DELETE_PROMPTLY)?, cx.bytes(2.0));
    cx.warmup.run(|_| {
        let (_, read) =
            broker.with_scratch_topic(PARTITIONS, &[], |topic| fanout_pass(&broker, topic, bytes))?;
        Ok(Round::of(read.records, &read.usage))
    })?;
    let (done, read) = fanout_pass(&broker, &broker.topic("bench", PARTITIONS, &[])?, bytes)?;
    let out_s = read.usage.wall_s - fetch::SETTLE.as_secs_f64();
    let mut metrics = Metrics::default();
    metrics
        .put("in_mb_s", done.total_bytes as f64 / 1e6 / done.total_s)
        .put("out_mb_s", read.batch_bytes as f64 / 1e6 / out_s)
        .put("broker_cpu_s_per_gb_out", read.usage.broker_s / (read.batch_bytes as f64 / 1e9))
        .put("fetches", read.fetches as f64)
        .acknowledged(&done.acknowledged)
        .put("checked_records", read.records as f64)
        .usage(&read.usage)
        .memory(&broker)?;
    Ok(metrics)
}

/// Makes the topic if there is none and produces one record; any error is to try again.
fn first_record(broker: &Broker) -> io::Result<()> {
    let topic = Topic { name: "first".to_owned(), partitions: 1 };
    create(broker.address(), std::slice::from_ref(&topic), &[], 1)?;
    let frame = produce(&topic.name, 0, 1, batch(&SINGLE, 1).0)?;
    until(Duration::from_secs(60), Duration::from_millis(1), || {
        let body = Client::connect(broker.address())?.exchange(&frame, 1)?;
        match Acknowledged::read(&body, &topic.name) {
            Some(Acknowledged { error: 0, .. }) => Ok(()),
            other => Err(wrong(format!("Produce: {other:?}"))),
        }
    })
}

/// What is used while nobody asks for anything, within so many seconds as a rule.
fn idle(cx: &Cx<'_>, broker: &Broker, usual: u64) -> Usage {
    cx.settle();
    let window = Window::begin(broker.pid());
    std::thread::sleep(cx.window(usual));
    window.end()
}

fn startup(cx: &Cx<'_>) -> io::Result<Metrics> {
    // Formatted and made once, so that both are measured on a directory that is theirs.
    let mut broker = cx.start(&[])?;
    broker.stop()?;
    let mut metrics = Metrics::default();
    for (answer, record) in [("api_ms", "produce_ms"), ("used_api_ms", "used_produce_ms")] {
        let began = broker.launch()?;
        broker.wait_answers()?;
        metrics.put(answer, began.elapsed().as_secs_f64() * 1e3);
        first_record(&broker)?;
        metrics.put(record, began.elapsed().as_secs_f64() * 1e3);
        if answer == "api_ms" {
            metrics.put("stop_ms", broker.stop()?.as_secs_f64() * 1e3);
        }
    }
    let idle = idle(cx, &broker, 10);
    metrics
        .put("idle_rss_mib", broker.memory()?.rss / 1024.0)
        .put("idle_anon_mib", broker.memory()?.anonymous / 1024.0)
        .put("idle_cpu_pct", idle.broker_pct())
        .usage(&idle);
    Ok(metrics)
}

fn connections(cx: &Cx<'_>) -> io::Result<Metrics> {
    let broker = cx.start(&[])?;
    drop(connect::run(broker.address(), broker.pid(), 500)?);
    cx.settle();
    let (count, before) = (cx.count(5000), broker.memory()?);
    // The memory comes first, because a warm broker would reuse that of the warm-up's connections.
    let open = || connect::run(broker.address(), broker.pid(), count);
    let close = |connected: connect::Connected| {
        // A reset leaves no port in TIME_WAIT, so the rounds cannot run out of ports.
        connected.streams.iter().try_for_each(|it| set_socket_linger(it, Some(Duration::ZERO)))?;
        io::Result::Ok(Round::of(count as u64, &connected.usage))
    };
    let (first, mut metrics) = (open()?, Metrics::default());
    cx.settle();
    let after = broker.memory()?;
    metrics.memory(&broker)?;
    close(first)?;
    cx.warmup.run(|_| close(open()?))?;
    cx.settle();
    let connected = open()?;
    let (each, usage) = (connected.streams.len() as f64, &connected.usage);
    metrics
        .put("conn_s", each / usage.wall_s)
        .put("setup_p50_ms", connected.setup.quantile_ms(0.5))
        .put("setup_p99_ms", connected.setup.quantile_ms(0.99))
        .put("cpu_us_per_conn", usage.broker_s * 1e6 / each)
        .put("anon_kib_per_conn", (after.anonymous - before.anonymous) / each)
        .put("rss_kib_per_conn", (after.rss - before.rss) / each)
        .usage(usage);
    Ok(metrics)
}

fn fsync(cx: &Cx<'_>) -> io::Result<Metrics> {
    let (broker, configs) = (cx.start(&DELETE_PROMPTLY)?, [("flush.messages", "1")]);
    let measure = |shape, (connections, in_flight), seconds| {
        let plan = produce_load::Plan { shape, connections, in_flight, until: cx.seconds(seconds) };
        let plan = warm_up_produce(cx, &broker, PARTITIONS, &configs, LEAD_IN, plan)?;
        broker.with_scratch_topic(PARTITIONS, &configs, |topic| run_plan(&broker, topic, &plan))
    };
    let (single, batches) = (measure(SINGLE, (64, 1), 8)?, measure(BATCHES, (4, 2), 6)?);
    let mut metrics = Metrics::default();
    metrics
        .put("req_s", single.requests as f64 / single.usage.wall_s)
        .acknowledged(&single.acknowledged)
        .put("broker_cpu_us_per_req", single.usage.broker_s * 1e6 / single.requests as f64)
        .put("batch_mb_s", batches.batch_bytes as f64 / 1e6 / batches.usage.wall_s)
        .put("batch_ack_p99_ms", batches.acknowledged.quantile_ms(0.99))
        .put("checked_records", (single.total_records + batches.total_records) as f64)
        .usage(&single.usage)
        .memory(&broker)?;
    Ok(metrics)
}

fn recovery(cx: &Cx<'_>) -> io::Result<Metrics> {
    let mut broker = cx.start(&[])?;
    let topic = broker.topic("bench", 100, &[])?;
    let written = load(&broker, &topic, BATCHES, (4, 2), Until::Bytes(cx.bytes(10.0)))?;
    broker.kill()?;
    let began = broker.launch()?;
    broker.wait_answers()?;
    let answers = began.elapsed();
    wait_for(broker.address(), std::slice::from_ref(&topic))?;
    let (ready, cpu) = (began.elapsed(), broker.cpu_seconds());
    // A broker that answers for what is durable only may still be about to write the rest out.
    until(Duration::from_secs(120), Duration::from_millis(2), || {
        let ends: i64 = offsets_of(broker.address(), &topic, -1)?.into_iter().sum();
        if ends as u64 == written.total_records { Ok(()) } else { Err(wrong(format!("{ends} are readable"))) }
    })?;
    let readable = began.elapsed();
    let found = read_back(&broker, &topic, written.total_records, true)?;
    let mut metrics = Metrics::default();
    metrics
        .put("ready_s", ready.as_secs_f64())
        .put("readable_s", readable.as_secs_f64())
        .put("ready_cpu_s", cpu)
        .put("answers_s", answers.as_secs_f64())
        .put("write_mb_s", written.total_bytes as f64 / 1e6 / written.total_s)
        .put("checked_records", found.records as f64)
        .memory(&broker)?;
    Ok(metrics)
}

fn partitions(cx: &Cx<'_>) -> io::Result<Metrics> {
    const TOPICS: usize = 10;
    let each = cx.count(500) as i32;
    let mut broker = cx.start(&[])?;
    broker.topic("warm", 1, &[])?;
    cx.settle();
    let before = broker.memory()?;
    let topics: Vec<Topic> =
        (0..TOPICS).map(|i| Topic { name: format!("many-{i}"), partitions: each }).collect();
    let count = f64::from(each) * TOPICS as f64;
    let (began, cpu) = (Instant::now(), broker.cpu_seconds());
    create(broker.address(), &topics, &[], 4)?;
    let (created, create_cpu) = (began.elapsed().as_secs_f64(), broker.cpu_seconds() - cpu);
    cx.settle();
    let after = broker.memory()?;
    let plan = scatter::Plan { rate: 500.0, connections: 8, time: cx.window(15) };
    cx.warmup.run(|time| {
        let window = Window::begin(broker.pid());
        let seen = scatter::run(broker.address(), &topics, &scatter::Plan { time, ..plan })?;
        Ok(Round::of(seen.count(), &window.end()))
    })?;
    let seen = scatter::run(broker.address(), &topics, &plan)?;
    let idle = idle(cx, &broker, 5);
    let stopped = broker.stop()?;
    let began = broker.launch()?;
    broker.wait_answers()?;
    wait_for(broker.address(), &topics)?;
    let restarted = began.elapsed();
    let mut metrics = Metrics::default();
    metrics
        .put("create_s", created)
        .put("create_us_per_partition", created * 1e6 / count)
        .put("create_cpu_s", create_cpu)
        .put("anon_kib_per_partition", (after.anonymous - before.anonymous) / count)
        .put("rss_kib_per_partition", (after.rss - before.rss) / count)
        .put("idle_cpu_pct", idle.broker_pct())
        .acknowledged(&seen)
        .put("stop_s", stopped.as_secs_f64())
        .put("restart_s", restarted.as_secs_f64())
        .memory(&broker)?;
    Ok(metrics)
}
