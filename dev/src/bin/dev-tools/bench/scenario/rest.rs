//! The REST API: its produce rates beside the Kafka protocol's on the same node, the cost of large bodies, and the memory of waiting readers.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use super::{BATCHES, Cx, Metrics, PARTITIONS, Scenario, only_node};
use crate::bench::broker::{Broker, Kind, free_port};
use crate::bench::client::Client;
use crate::bench::http;
use crate::bench::load::produce::Produced;
use crate::bench::load::rest_produce::{self, Route};
use crate::bench::load::rest_readers::Readers;

/// The distance from `--port` to the REST listener, which leaves the ports in between to the Kafka listeners.
const PORT_OFFSET: u16 = 50;

pub(super) const BATCH: Scenario = Scenario {
    name: "rest-batch",
    about: "100 records a request from 16 connections: the Kafka protocol, then HTTP in the json and binary formats",
    more: &["json_of_kafka", "binary_of_kafka", "kafka_msg_s", "json_msg_s", "binary_msg_s"],
    less: &["json_cpu_us_per_req", "binary_cpu_us_per_req"],
    run: |cx| on_rest_node(cx, batch),
};

pub(super) const SINGLE_RECORD: Scenario = Scenario {
    name: "rest-single",
    about: "one record a request from 64 connections: the Kafka protocol, then the raw route of the REST API",
    more: &["raw_of_kafka", "kafka_req_s", "raw_req_s"],
    less: &["raw_cpu_us_per_req", "ack_p99_ms"],
    run: |cx| on_rest_node(cx, single_record),
};

pub(super) const READERS: Scenario = Scenario {
    name: "rest-readers",
    about: "5,000 waiting long polls and streams: their memory, and the time until all have a new record",
    more: &[],
    less: &["anon_kib_per_reader", "round_1_ms", "round_2_ms", "anon_round_2_mib", "anon_closed_mib"],
    run: |cx| on_rest_node(cx, readers),
};

pub(super) const BODY: Scenario = Scenario {
    name: "rest-body",
    about: "the time of an HTTP request with 1,000 records and with 10,000, on one connection",
    more: &[],
    less: &["large_of_usual", "cpu_large_of_usual", "usual_p50_ms", "large_p50_ms"],
    run: |cx| on_rest_node(cx, body),
};

struct RestNode {
    broker: Broker,
    rest: SocketAddr,
}

impl RestNode {
    /// Produces to a new topic, with one request in flight on each connection.
    fn produce(&self, cx: &Cx<'_>, route: Route, records: usize, connections: usize) -> io::Result<Produced> {
        let topic = self.broker.topic(&format!("{route:?}-{records}"), PARTITIONS, &[])?;
        let plan = cx.produce_plan(BATCHES, (connections, 1));
        rest_produce::run(route, only_node(&self.broker, &topic), self.rest, &topic, records, &plan)
    }
}

/// Reports nothing for Apache Kafka, which has no REST API.
fn on_rest_node(cx: &Cx<'_>, measure: fn(&Cx<'_>, &RestNode) -> io::Result<Metrics>) -> io::Result<Metrics> {
    if cx.kind == Kind::Kafka {
        return Ok(Metrics::default());
    }
    let rest = SocketAddr::from((Ipv4Addr::LOCALHOST, free_port(cx.site.port.saturating_add(PORT_OFFSET))?));
    let broker = cx.start(&[("rest.listener", &rest.to_string())])?;
    http::wait_until_ready(rest)?;
    measure(cx, &RestNode { broker, rest })
}

fn records_per_second(load: &Produced) -> f64 {
    load.records as f64 / load.usage.wall_s
}

fn broker_us_per_request(load: &Produced) -> f64 {
    load.usage.broker_s * 1e6 / load.requests as f64
}

fn client_us_per_request(load: &Produced) -> f64 {
    load.usage.client_s * 1e6 / load.requests as f64
}

/// Adds the totals of all loads. The run is noisy if any load was, because one disturbed load distorts the ratio.
fn add_totals(metrics: &mut Metrics, node: &RestNode, loads: &[&Produced]) -> io::Result<()> {
    metrics
        .put("checked_records", loads.iter().map(|load| load.total_records).sum::<u64>() as f64)
        .put("other_cpu_s", loads.iter().map(|load| load.usage.other_s).sum())
        .put("noisy", f64::from(loads.iter().any(|load| load.usage.is_noisy())))
        .memory(&node.broker)?;
    Ok(())
}

fn batch(cx: &Cx<'_>, node: &RestNode) -> io::Result<Metrics> {
    let produce = |route| node.produce(cx, route, 100, 16);
    let (kafka, json, binary) = (produce(Route::Kafka)?, produce(Route::Json)?, produce(Route::Binary)?);
    let mut metrics = Metrics::default();
    metrics
        .put("json_of_kafka", records_per_second(&json) / records_per_second(&kafka))
        .put("binary_of_kafka", records_per_second(&binary) / records_per_second(&kafka))
        .put("kafka_msg_s", records_per_second(&kafka))
        .put("json_msg_s", records_per_second(&json))
        .put("binary_msg_s", records_per_second(&binary))
        .put("kafka_cpu_us_per_req", broker_us_per_request(&kafka))
        .put("json_cpu_us_per_req", broker_us_per_request(&json))
        .put("binary_cpu_us_per_req", broker_us_per_request(&binary))
        .put("kafka_client_us_per_req", client_us_per_request(&kafka))
        .put("json_client_us_per_req", client_us_per_request(&json));
    add_totals(&mut metrics, node, &[&kafka, &json, &binary])?;
    Ok(metrics)
}

fn single_record(cx: &Cx<'_>, node: &RestNode) -> io::Result<Metrics> {
    let produce = |route| node.produce(cx, route, 1, 64);
    let (kafka, raw) = (produce(Route::Kafka)?, produce(Route::Raw)?);
    let mut metrics = Metrics::default();
    metrics
        .put("raw_of_kafka", records_per_second(&raw) / records_per_second(&kafka))
        .put("kafka_req_s", records_per_second(&kafka))
        .put("raw_req_s", records_per_second(&raw))
        .put("kafka_cpu_us_per_req", broker_us_per_request(&kafka))
        .put("raw_cpu_us_per_req", broker_us_per_request(&raw))
        .put("kafka_client_us_per_req", client_us_per_request(&kafka))
        .put("raw_client_us_per_req", client_us_per_request(&raw))
        .put("kafka_ack_p99_ms", kafka.acknowledged.quantile_ms(0.99))
        .acknowledged(&raw.acknowledged);
    add_totals(&mut metrics, node, &[&kafka, &raw])?;
    Ok(metrics)
}

fn body(cx: &Cx<'_>, node: &RestNode) -> io::Result<Metrics> {
    let produce = |records| node.produce(cx, Route::Json, records, 1);
    let (usual, large) = (produce(1000)?, produce(10_000)?);
    let median_ms = |load: &Produced| load.acknowledged.quantile_ms(0.5);
    let mut metrics = Metrics::default();
    metrics
        .put("large_of_usual", median_ms(&large) / median_ms(&usual))
        .put("cpu_large_of_usual", broker_us_per_request(&large) / broker_us_per_request(&usual))
        .put("usual_p50_ms", median_ms(&usual))
        .put("large_p50_ms", median_ms(&large))
        .put("usual_cpu_us_per_req", broker_us_per_request(&usual))
        .put("large_cpu_us_per_req", broker_us_per_request(&large));
    add_totals(&mut metrics, node, &[&usual, &large])?;
    Ok(metrics)
}

fn readers(cx: &Cx<'_>, node: &RestNode) -> io::Result<Metrics> {
    let topic = node.broker.topic("bench", PARTITIONS, &[])?;
    let mut producer = Client::connect(node.broker.address())?;
    let anonymous_mib = || io::Result::Ok(node.broker.memory()?.anonymous / 1024.0);
    let waiting_mib = |readers: &mut Readers| {
        cx.settle();
        readers.check_waiting()?;
        anonymous_mib()
    };
    cx.settle();
    let (count, before) = (cx.count(5000), anonymous_mib()?);
    let mut readers = Readers::open(node.rest, &topic, count)?;
    let waiting = waiting_mib(&mut readers)?;
    let mut metrics = Metrics::default();
    metrics
        .put("anon_kib_per_reader", (waiting - before) * 1024.0 / count as f64)
        .put("anon_before_mib", before)
        .put("anon_waiting_mib", waiting);
    for (time, memory) in [("round_1_ms", "anon_round_1_mib"), ("round_2_ms", "anon_round_2_mib")] {
        metrics.put(time, readers.round(&mut producer)?.as_secs_f64() * 1e3);
        metrics.put(memory, waiting_mib(&mut readers)?);
    }
    let records = readers.records;
    drop(readers);
    std::thread::sleep(cx.window(15));
    metrics
        .put("anon_closed_mib", anonymous_mib()?)
        .put("peak_rss_mib", node.broker.memory()?.peak / 1024.0)
        .put("checked_records", records as f64);
    Ok(metrics)
}
