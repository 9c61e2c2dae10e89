//! Real clients: librdkafka producers at a fixed rate, and a consumer group that reads along.

use std::io::{self, BufRead as _, BufReader};
use std::process::{Command, Stdio};

use serde_json::Value;

use super::{Cx, Metrics, Scenario, wrong};
use crate::bench::broker::Broker;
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
    let mut load = Command::new(install::python())
        .arg(root().join("compat-tests/bench_librdkafka.py"))
        .arg(addresses.join(","))
        .args([cx.count(partitions).max(12).to_string(), nodes.to_string(), RECORDS_PER_SECOND.to_string()])
        .args([cx.warmup, cx.window(20)].map(|duration| duration.as_secs_f64().to_string()))
        .stdout(Stdio::piped())
        .spawn()?;
    // Each line marks a moment: the start of the window, its end, and the results.
    let lines = BufReader::new(load.stdout.take().expect("it is piped")).lines().map_while(Result::ok);
    let marks: Vec<(String, f64)> =
        lines.map(|line| (line, brokers.iter().map(Broker::cpu_seconds).sum())).collect();
    let status = load.wait()?;
    let ([(_, cpu_at_start), (_, cpu_at_stop), (results, _)], true) = (marks.as_slice(), status.success())
    else {
        return Err(wrong(format!("the librdkafka clients failed: {status}")));
    };
    let results: Value = serde_json::from_str(results)?;
    let number = |name: &str| results[name].as_f64().unwrap_or(f64::NAN);
    let rss_kib = brokers.iter().map(|broker| Ok(broker.memory()?.rss)).sum::<io::Result<f64>>()?;
    let mut metrics = Metrics::default();
    metrics
        .put("broker_cpu_us_per_msg", (cpu_at_stop - cpu_at_start) * 1e6 / number("records"))
        .put("p50_ms", number("p50_ms"))
        .put("p99_ms", number("p99_ms"))
        .put("rss_mib", rss_kib / 1024.0)
        .put("checked_records", number("records"));
    Ok(metrics)
}
