//! Real clients: librdkafka producers at a fixed rate, and a consumer group that reads along.

use std::io;
use std::process::Command;
use std::time::Duration;

use super::{Cx, Metrics, Scenario};
use crate::bench::broker::Broker;
use crate::bench::load::external;
use crate::bench::warm_up::LEAD_IN;
use crate::install;
use crate::process::root;

const RECORDS_PER_SECOND: u32 = 10_000;
const LESS: &[&str] = &["broker_cpu_us_per_msg", "p50_ms", "p99_ms", "rss_mib"];

pub(super) const ONE_NODE: Scenario = Scenario {
    name: "librdkafka",
    about: "two librdkafka producers send 10,000 keyed JSON records a second to a group of two consumers",
    more: &[],
    less: LESS,
    run: |cx| run(cx, 1, 12),
};

pub(super) const THREE_NODES: Scenario = Scenario {
    name: "cluster-1000",
    about: "the same load on 1,000 partitions with three replicas on three nodes",
    more: &[],
    less: LESS,
    run: |cx| run(cx, 3, 1000),
};

fn run(cx: &Cx<'_>, nodes: u16, partitions: usize) -> io::Result<Metrics> {
    install::venv().map_err(io::Error::other)?;
    let brokers = Broker::start_cluster(cx.kind, cx.site, nodes, &[])?;
    let addresses: Vec<String> = brokers.iter().map(|broker| broker.address().to_string()).collect();
    let clients = |times: [Duration; 2]| {
        let mut load = Command::new(install::python());
        load.arg(root().join("compat-tests/bench_librdkafka.py"))
            .arg(addresses.join(","))
            .args([
                cx.count(partitions).max(12).to_string(),
                nodes.to_string(),
                RECORDS_PER_SECOND.to_string(),
            ])
            .args(times.map(|duration| duration.as_secs_f64().to_string()));
        load
    };
    let lead_in = cx
        .warmup
        .run_before(LEAD_IN, |window| external::round(clients([Duration::ZERO, window]), &brokers))?;
    let load = clients([lead_in, cx.window(20)]);
    let cpu_seconds = || brokers.iter().map(Broker::cpu_seconds).sum::<f64>();
    let (cpu, results) = external::run(load, |_| cpu_seconds(), |at_start| cpu_seconds() - at_start)?;
    let rss_kib = brokers.iter().map(|broker| Ok(broker.memory()?.rss)).sum::<io::Result<f64>>()?;
    let mut metrics = Metrics::default();
    metrics
        .put("broker_cpu_us_per_msg", cpu * 1e6 / results.get("records"))
        .put("p50_ms", results.get("p50_ms"))
        .put("p99_ms", results.get("p99_ms"))
        .put("rss_mib", rss_kib / 1024.0)
        .put("checked_records", results.get("records"));
    Ok(metrics)
}
