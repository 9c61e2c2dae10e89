//! Whether the size of a log costs speed: the same loads run on one topic while it is empty, and after it has been filled.

use std::io;
use std::time::Duration;

use super::{BATCHES, Cx, Metrics, PARTITIONS, Scenario, VALUE_BYTES, fixed_rate, load, warm_up_produce};
use crate::bench::broker::Broker;
use crate::bench::client::Topic;
use crate::bench::cluster::{Cluster, TOPIC, require};
use crate::bench::disk;
use crate::bench::load::fixed_rate::{self as fixed_rate_load, Outcome, Plan};
use crate::bench::load::produce::{Produced, Until};

const GIGABYTES: f64 = 40.0;
const RECORDS_PER_SECOND: usize = 100_000;
/// The connections, and the requests in flight on each, of `produce-max`.
const PRODUCERS: (usize, usize) = (4, 2);
/// Each measurement of the rate writes this share of the log. A timed window would leave a faster broker with a larger log.
const SAMPLE_SHARE: f64 = 0.1;

pub(super) const LARGE_LOG: Scenario = Scenario {
    name: "large-log",
    about: "latency at 100,000 records a second and the highest rate, with an empty log and then with 40 GB",
    more: &["empty_msg_s", "full_msg_s", "rate_of_empty"],
    less: &["empty_p50_ms", "full_p50_ms", "empty_p99_ms", "full_p99_ms", "p99_of_empty", "saturated"],
    run,
};

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let (log_bytes, partitions) = (cx.bytes(GIGABYTES), cx.partitions(PARTITIONS));
    let sample_bytes = (log_bytes as f64 * SAMPLE_SHARE) as u64;
    let plan = fixed_rate::plan(cx, RECORDS_PER_SECOND, VALUE_BYTES);
    // The second sample is the reserve for indexes and ottla's journal.
    let paced_bytes = 2.0 * plan.stored_bytes() + Plan { window: cx.warmup.longest(), ..plan }.stored_bytes();
    let needed = (log_bytes + 2 * sample_bytes) as f64 + paced_bytes;
    std::fs::create_dir_all(&cx.site.dir)?;
    let (dir, free) = (cx.site.dir.display(), disk::free_bytes(&cx.site.dir)?);
    let problem = format!(
        "{dir} has {:.1} GB of disk space, but the run needs {:.1} GB: use --dir or lower --gigabytes",
        free / 1e9,
        needed / 1e9
    );
    require(needed <= free, &problem)?;

    let cluster = Cluster(vec![fixed_rate::start(cx)?]);
    let broker = &cluster.0[0];
    let batches = cx.produce_plan(BATCHES, PRODUCERS);
    warm_up_produce(cx, broker, partitions, &[], Duration::ZERO, batches)?;
    let warm = broker.topic("warm-up", partitions, &[])?;
    let plan = fixed_rate::warm_up(cx, plan, |plan| fixed_rate::round(broker, &warm, plan))?;
    let topic = broker.topic(TOPIC, partitions, &[])?;
    let measure = || measure(broker, &topic, plan, sample_bytes);

    let empty = measure()?;
    let missing = log_bytes.saturating_sub(cluster.stored_bytes()? as u64);
    load(broker, &topic, BATCHES, PRODUCERS, Until::Bytes(missing))?;
    let stored = cluster.stored_bytes()?;
    require(
        stored as u64 >= log_bytes,
        &format!("the log has {stored} of {log_bytes} bytes after the fill"),
    )?;
    let full = measure()?;

    let sum = |of: fn(&Sample) -> f64| of(&empty) + of(&full);
    let mut metrics = Metrics::default();
    metrics
        .put("empty_msg_s", empty.rate())
        .put("full_msg_s", full.rate())
        .put("rate_of_empty", full.rate() / empty.rate())
        .put("empty_p50_ms", empty.latency_ms(0.5))
        .put("full_p50_ms", full.latency_ms(0.5))
        .put("empty_p99_ms", empty.latency_ms(0.99))
        .put("full_p99_ms", full.latency_ms(0.99))
        .put("p99_of_empty", full.latency_ms(0.99) / empty.latency_ms(0.99))
        .put("saturated", sum(|it| f64::from(it.paced.is_saturated)))
        .put("full_gb", stored as f64 / 1e9)
        .put("checked_records", sum(|it| it.paced.checked_records as f64 + it.batches.total_records as f64))
        .put("noisy", f64::from(empty.paced.usage.is_noisy() || full.paced.usage.is_noisy()))
        .memory(broker)?;
    Ok(metrics)
}

/// Both loads at one size of the log.
struct Sample {
    paced: Outcome,
    batches: Produced,
}

impl Sample {
    fn rate(&self) -> f64 {
        self.batches.total_records as f64 / self.batches.total_s
    }

    fn latency_ms(&self, quantile: f64) -> f64 {
        self.paced.end_to_end.quantile_ms(quantile)
    }
}

/// Each load begins without dirty pages. Otherwise the write-back of the fill would count as a cost of the log's size.
fn measure(broker: &Broker, topic: &Topic, plan: Plan, bytes: u64) -> io::Result<Sample> {
    broker.sync_disk()?;
    let paced = fixed_rate_load::run(broker, topic, plan)?;
    broker.sync_disk()?;
    Ok(Sample { paced, batches: load(broker, topic, BATCHES, PRODUCERS, Until::Bytes(bytes))? })
}
