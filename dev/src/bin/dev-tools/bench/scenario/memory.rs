//! Overload of nodes with little memory: they must slow their clients down, stay within their limit, and starve no client.
//!
//! The limit is given by `memory.limit.bytes`, because creating a cgroup takes privileges. Nothing enforces it, so the peak shows by how
//! much a node exceeds it.

use std::io;
use std::thread::scope;
use std::time::{Duration, Instant};

use kafka_protocol::protocol::Decodable;
use ottla::schema::api::fetch_request::{FetchPartition, FetchTopic};
use ottla::schema::api::{FetchRequest, ProduceResponse};
use ottla::schema::text;
use ottla::wire::batch::batches;
use ottla::wire::records::BatchBuilder;

use super::replication::NODES;
use super::{Cx, Metrics, PARTITIONS, Scenario, wrong};
use crate::bench::broker::Broker;
use crate::bench::client::{Client, FETCH_VERSION, PRODUCE_VERSION, frame};
use crate::bench::cluster::{Cluster, TOPIC};
use crate::bench::frames::{now_ms, produce_request};
use crate::bench::load::produce::Node;

const LIMIT_MIB: u64 = 256;
const PRODUCERS: usize = 200;
const CONSUMERS: usize = 50;
const BATCH_BYTES: usize = 1_000_000;
const VALUE_BYTES: usize = 200;
/// The sets of keys that producers write in turn. Compaction leaves one batch of each in a partition.
const KEY_SETS: u64 = 8;
/// The time that a consumer takes to process a response. Without it, the consumers' threads would take the CPUs from the nodes.
const PROCESSING_TIME: Duration = Duration::from_secs(1);

pub(super) const LIMITED: Scenario = Scenario {
    name: "memory-limit",
    about: "200 producers, 50 consumers that catch up and compaction, on three nodes of 256 MiB each",
    more: &["mb_s", "slowest_producer_mb", "slowest_consumer_mb"],
    less: &["peak_rss_mib", "peak_of_limit", "longest_gap_s"],
    run,
};

/// What one client achieved.
struct Progress {
    start: Instant,
    end: Instant,
    last_success: Instant,
    longest_gap: Duration,
    /// Bytes of batches since `start`.
    bytes: u64,
    /// The same with the warm-up.
    total_bytes: u64,
    errors: usize,
}

impl Progress {
    fn new(start: Instant, end: Instant) -> Progress {
        let longest_gap = Duration::ZERO;
        Progress { start, end, last_success: start, longest_gap, bytes: 0, total_bytes: 0, errors: 0 }
    }

    fn is_running(&self) -> bool {
        Instant::now() < self.end
    }

    /// A response after the end does not count as progress: the other clients have stopped by then.
    fn record(&mut self, bytes: usize, now: Instant) {
        self.total_bytes += bytes as u64;
        if bytes == 0 || now < self.start {
            return;
        }
        self.longest_gap = self.longest_gap.max(now - self.last_success);
        self.last_success = now;
        self.bytes += if now <= self.end { bytes as u64 } else { 0 };
    }
}

fn keyed_batch(key_set: u64) -> Vec<u8> {
    let (mut builder, now) = (BatchBuilder::new(0), now_ms());
    while builder.bytes() < BATCH_BYTES {
        let key = key_set << 32 | builder.count() as u64;
        builder.append(now, Some(&key.to_be_bytes()), Some(&[0; VALUE_BYTES]));
    }
    builder.finish()
}

/// A request for each set of keys, with a batch for each of `partitions`, and the size of its batches.
fn requests(partitions: &[i32]) -> io::Result<Vec<(Vec<u8>, usize)>> {
    let request_of = |key_set| {
        let batch = keyed_batch(key_set);
        let batch_bytes = batch.len();
        let mut request = produce_request(TOPIC, 0, batch);
        let data = &mut request.topic_data[0].partition_data;
        *data = partitions.iter().map(|index| data[0].clone().with_index(*index)).collect();
        Ok((frame(&request, PRODUCE_VERSION, 0)?, batch_bytes))
    };
    (0..KEY_SETS).map(request_of).collect()
}

fn produce<'a>(
    node: &Node,
    mut requests: impl Iterator<Item = &'a (Vec<u8>, usize)>,
    mut progress: Progress,
) -> io::Result<Progress> {
    let mut client = Client::connect(node.address)?;
    while let Some((request, batch_bytes)) = requests.next().filter(|_| progress.is_running()) {
        let response = ProduceResponse::decode(&mut client.exchange(request, 0)?, PRODUCE_VERSION)
            .map_err(|error| wrong(error.to_string()))?;
        let results = || response.responses.iter().flat_map(|topic| &topic.partition_responses);
        let errors = results().filter(|it| it.error_code != 0).count();
        progress.errors += errors;
        progress.record((results().count() - errors) * batch_bytes, Instant::now());
    }
    Ok(progress)
}

/// Reads the node's partitions from their start, and starts over whenever it has caught up.
fn consume(node: &Node, mut progress: Progress) -> io::Result<Progress> {
    std::thread::sleep(progress.start.saturating_duration_since(Instant::now()));
    let mut client = Client::connect(node.address)?;
    let partition =
        |index: &i32| FetchPartition::default().with_partition(*index).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default()
        .with_topic(text(TOPIC).into())
        .with_partitions(node.partitions.iter().map(partition).collect());
    let mut request =
        FetchRequest::default().with_max_wait_ms(500).with_min_bytes(1).with_topics(vec![topic]);
    while progress.is_running() {
        let response = client.call(FETCH_VERSION, &request)?;
        let results = response.responses.iter().flat_map(|topic| &topic.partitions);
        for (wanted, result) in request.topics[0].partitions.iter_mut().zip(results) {
            progress.errors += usize::from(result.error_code != 0);
            for batch in batches(result.records.as_deref().unwrap_or_default()).map_while(Result::ok) {
                let next = batch.header().next_offset();
                wanted.fetch_offset = if next < result.high_watermark { next } else { 0 };
                progress.record(batch.bytes().len(), Instant::now());
            }
        }
        std::thread::sleep(PROCESSING_TIME);
    }
    Ok(progress)
}

/// Returns the producers' progress and the consumers'. Every other producer writes to all partitions of its leader in each request.
fn load(nodes: &[Node], start: Instant, end: Instant) -> io::Result<[Vec<Progress>; 2]> {
    let sizes = |node: &Node| Ok([requests(&node.partitions[..1])?, requests(&node.partitions)?]);
    let requests = nodes.iter().map(sizes).collect::<io::Result<Vec<_>>>()?;
    scope(|scope| {
        let producer = |index: usize| {
            let (at, turn) = (index % nodes.len(), index / nodes.len());
            let requests = requests[at][turn % 2].iter().cycle().skip(turn / 2);
            scope.spawn(move || produce(&nodes[at], requests, Progress::new(start, end)))
        };
        let consumer = |index: usize| {
            scope.spawn(move || consume(&nodes[index % nodes.len()], Progress::new(start, end)))
        };
        let threads: [Vec<_>; 2] =
            [(0..PRODUCERS).map(producer).collect(), (0..CONSUMERS).map(consumer).collect()];
        let [producers, consumers] = threads.map(|threads| {
            let joined = threads.into_iter().map(|it| it.join().expect("a client does not panic"));
            joined.collect::<io::Result<Vec<_>>>()
        });
        Ok([producers?, consumers?])
    })
}

fn run(cx: &Cx<'_>) -> io::Result<Metrics> {
    let limit_bytes = (LIMIT_MIB << 20).to_string();
    let properties = [
        ("memory.limit.bytes", limit_bytes.as_str()),
        ("min.insync.replicas", "2"),
        ("log.cleanup.policy", "compact"),
        ("log.segment.bytes", "33554432"),
        ("log.cleaner.backoff.ms", "500"),
        ("log.segment.delete.delay.ms", "1000"),
    ];
    let cluster = Cluster(Broker::start_cluster(cx.kind, cx.site, NODES, &properties)?);
    cluster.create_topic(PARTITIONS)?;
    let mut nodes = cluster.nodes()?;
    nodes.retain(|node| !node.partitions.is_empty());
    let (start, window) = (Instant::now() + cx.warmup.fixed_time(), cx.window(30));
    let [producers, consumers] = load(&nodes, start, start + window)?;

    let peak_of = |broker: &Broker| Ok(broker.memory()?.peak / 1024.0);
    let peaks = cluster.0.iter().map(peak_of).collect::<io::Result<Vec<_>>>()?;
    let peak_mib = peaks.into_iter().fold(0.0, f64::max);
    let all = || producers.iter().chain(&consumers);
    let mb_s =
        |of: &[Progress]| of.iter().map(|it| it.bytes).sum::<u64>() as f64 / 1e6 / window.as_secs_f64();
    let slowest_mb = |of: &[Progress]| of.iter().map(|it| it.bytes).min().unwrap_or(0) as f64 / 1e6;
    let replicated_bytes = producers.iter().map(|it| it.total_bytes).sum::<u64>() * u64::from(NODES);
    let mut metrics = Metrics::default();
    metrics
        .put("peak_rss_mib", peak_mib)
        .put("peak_of_limit", peak_mib / LIMIT_MIB as f64)
        .put("mb_s", mb_s(&producers))
        .put("out_mb_s", mb_s(&consumers))
        .put("slowest_producer_mb", slowest_mb(&producers))
        .put("slowest_consumer_mb", slowest_mb(&consumers))
        .put("longest_gap_s", all().map(|it| it.longest_gap).max().unwrap_or_default().as_secs_f64())
        .put("compacted", 1.0 - cluster.stored_bytes()? as f64 / replicated_bytes as f64)
        .put("errors", all().map(|it| it.errors).sum::<usize>() as f64)
        .put("under_replicated", cluster.under_replicated()? as f64);
    let starved = all().filter(|it| it.bytes == 0).count();
    if peak_mib > LIMIT_MIB as f64 || starved > 0 {
        let summary =
            format!("a node used {peak_mib:.0} of {LIMIT_MIB} MiB, and {starved} clients made no progress");
        return Err(wrong(format!("{summary}: {:.2?}", metrics.0)));
    }
    Ok(metrics)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_responses_within_the_window_are_progress() {
        let origin = Instant::now();
        let at = |seconds| origin + Duration::from_secs(seconds);
        let mut progress = Progress::new(at(10), at(20));
        for (bytes, seconds) in [(1, 5), (20, 12), (0, 15), (300, 21)] {
            progress.record(bytes, at(seconds));
        }
        assert_eq!((progress.bytes, progress.total_bytes, progress.longest_gap.as_secs()), (20, 321, 9));
    }
}
