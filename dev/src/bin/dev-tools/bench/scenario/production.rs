//! A typical deployment: three replicas, the Java clients, and a steady rate of keyed records, which makes batches small.

use std::fs::File;
use std::io;
use std::time::Duration;

use super::replication::{self, NODES};
use super::{Cx, Metrics, Scenario};
use crate::bench::broker::{Broker, java};
use crate::bench::disk::DeviceWrites;
use crate::bench::load::external;
use crate::bench::measure::Window;
use crate::install;
use crate::process::root;

const PARTITIONS: i32 = 100;
const RECORDS_PER_SECOND: usize = 5000;
/// The clients' own JVM needs this long, because it starts again after the brokers' warm-up.
const LEAD_IN: Duration = Duration::from_secs(12);
/// The clients share the machine with the brokers, so their JVM runs without a concurrent collector and the optimising compiler.
const JVM: [&str; 4] = [
    "-Xmx512M",
    "-XX:+UseSerialGC",
    "-XX:TieredStopAtLevel=1",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
];

pub(super) const PRODUCTION: Scenario = Scenario {
    name: "production",
    about: "the Java producer sends 5,000 keyed 1 kB records a second to a group; 100 partitions, three replicas",
    more: &[],
    less: &["p50_ms", "p99_ms", "broker_cores", "disk_writes_s_per_node", "write_amplification"],
    run,
};

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let class_path = install::kafka_class_path().map_err(io::Error::other)?;
    let (cluster, topic) = replication::start(cx, PARTITIONS)?;
    let clients = |times: [Duration; 2]| {
        let mut clients = install::command(java(), &JVM);
        clients
            .args(["-cp", &class_path])
            .arg(root().join("compat-tests/java/ProductionLoad.java"))
            .args([
                cluster.0[0].address().to_string(),
                topic.name.clone(),
                cx.rate(RECORDS_PER_SECOND).to_string(),
            ])
            .args(times.map(|duration| duration.as_secs_f64().to_string()));
        clients
    };
    let lead_in = cx
        .warmup
        .run_before(LEAD_IN, |window| external::round(clients([Duration::ZERO, window]), &cluster.0))?;
    let stored_before = cluster.stored_bytes()?;
    // Otherwise the writeback of an earlier build or run would count as the brokers' writes.
    rustix::fs::syncfs(File::open(&cx.site.dir)?)?;
    let brokers = cluster.0.iter().map(Broker::pid).collect();
    let ((usage, writes), results) = external::run(
        clients([lead_in, cx.window(30)]),
        |pid| (Window::begin_for(brokers, pid), DeviceWrites::of(&cx.site.dir)),
        |(window, at_start)| (window.end(), DeviceWrites::of(&cx.site.dir).since(at_start)),
    )?;
    let stored = (cluster.stored_bytes()? - stored_before) as f64 * results.get("records")
        / results.get("checked_records");
    let mut metrics = Metrics::default();
    for name in ["p50_ms", "p99_ms", "p999_ms", "max_ms", "checked_records"] {
        metrics.put(name, results.get(name));
    }
    metrics
        .put("broker_cores", usage.broker_s / usage.wall_s)
        .put("disk_writes_s_per_node", writes.requests / usage.wall_s / f64::from(NODES))
        .put("write_amplification", writes.bytes / stored)
        .put("mb_s", stored / 1e6 / usage.wall_s / f64::from(NODES))
        .usage(&usage);
    replication::finish(&cluster, metrics)
}
