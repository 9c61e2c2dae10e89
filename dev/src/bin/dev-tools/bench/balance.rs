//! `cargo dev bench balance`: a fourth broker joins three under load, and the cluster balances itself.
//!
//! Every figure comes from the clients, from Metadata and from DescribeLogDirs, and none from the balancer's status.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{scope, sleep};
use std::time::{Duration, Instant};

use serde_json::{Map, json};

use super::broker::{Broker, Kind, Site};
use super::cluster::{Cluster, ReplicaSizes};
use super::load::skewed::{PERIOD, PartitionLoad, Sample};
use super::measure::Histogram;
use super::report::{self, Runs, number};
use super::scenario::Metrics;
use super::{Args, about, lock_machine};

/// The name, the replication factor, the MiB of the largest partition, the KiB/s of the busiest, and the consumers of each topic.
const TOPICS: [(&str, i16, usize, usize, usize); 4] =
    [("events", 3, 32, 320, 1), ("archive", 3, 48, 20, 0), ("metrics", 2, 4, 240, 3), ("audit", 3, 1, 2, 1)];
const PARTITIONS: usize = 12;
/// The first nodes are also the controllers. One more joins them.
const VOTERS: usize = 3;
const PROPERTIES: [(&str, &str); 2] =
    [("cluster.balance.mode", "on"), ("cluster.balance.interval.ms", "500")];
/// The cluster is at rest if no replica or leader has changed for this long. It is twice the balancer's wait for a new broker.
const REST: Duration = Duration::from_secs(10);
const REST_WAIT_MAX: Duration = Duration::from_secs(300);
const POLL_EVERY: Duration = Duration::from_millis(100);
/// With a higher p99 at rest, the machine cannot sustain the load, and no ratio is valid.
const SATURATED_MS: f64 = 1_000.0;

/// Each ratio with its upper limit.
const TARGETS: [(&str, f64); 4] =
    [("busiest_traffic", 1.15), ("busiest_bytes", 1.15), ("moved_bytes", 1.2), ("p99_during_moves", 2.0)];

/// Returns false if the median of a ratio misses its target.
pub(super) fn run(args: &Args) -> io::Result<bool> {
    let (site, about) = (args.site(false)?, about(args, Some(Duration::ZERO), &[Kind::Ottla]));
    println!("{about}");
    let (mut all, mut results) = (Runs { kind: Kind::Ottla, runs: Vec::new() }, Map::new());
    for turn in 1..=args.runs {
        let metrics = measure(&site)?;
        let values = json!(metrics.0.iter().copied().collect::<BTreeMap<_, _>>());
        println!("balance {turn}: {values}");
        results.insert(format!("balance {turn}"), values);
        all.runs.push(metrics);
    }
    if let Some(path) = &args.json {
        report::write(path, &about, &results)?;
    }
    println!("\n{:18}{:>8}{:>8}", "", "ratio", "target");
    let mut meets_targets = true;
    for (metric, target) in TARGETS {
        let ratio = all.median(metric).unwrap_or(f64::NAN);
        let is_met = ratio <= target;
        println!(
            "{metric:18}{:>8}{target:>8}{}",
            number(ratio),
            if is_met { "" } else { "  misses the target" }
        );
        meets_targets &= is_met;
    }
    Ok(meets_targets || args.quick)
}

/// A partition's share of its topic's largest value, from 1 down to 1/6. `stride` decides which partitions are the largest.
fn skewed(largest: usize, partition: usize, stride: usize) -> usize {
    largest / (1 + partition * stride % PARTITIONS / 2)
}

fn measure(site: &Site) -> io::Result<Metrics> {
    let _locked = lock_machine()?;
    let mut brokers = Broker::prepare_cluster(Kind::Ottla, site, VOTERS as u16 + 1, VOTERS, &PROPERTIES)?;
    let joining = brokers.split_off(VOTERS);
    let mut cluster = Cluster(Broker::launch_all(brokers)?);
    let mut loads = Vec::new();
    for (topic, replicas, mib, kib_per_s, consumers) in TOPICS {
        cluster.create_named_topic(topic, PARTITIONS as i32, replicas)?;
        for partition in 0..PARTITIONS {
            let mut load = PartitionLoad::new(cluster.0[0].address(), topic, partition as i32);
            load.preload(skewed(mib << 20, partition, 1))?;
            loads.push((load, skewed(kib_per_s << 10, partition, 5), consumers));
        }
    }
    let (must_stop, start, count) = (&AtomicBool::new(false), Instant::now(), loads.len() as u32);
    let (phases, samples) = scope(|scope| {
        let threads = loads.iter_mut().zip(0..).map(|((load, rate, consumers), index)| {
            scope.spawn(move || load.run(start + PERIOD * index / count, *rate, *consumers, must_stop))
        });
        let threads: Vec<_> = threads.collect();
        let phases = watch(&cluster).and_then(|before| {
            cluster.0.extend(Broker::launch_all(joining)?);
            Ok((before, watch(&cluster)?))
        });
        must_stop.store(true, Ordering::Relaxed);
        let results =
            threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        (phases, results.collect::<io::Result<Vec<_>>>())
    });
    let (samples, (before, after)) = (Vec::from_iter(samples?.into_iter().flatten()), phases?);
    let checked_records = loads.iter_mut().map(|(load, ..)| load.verify()).sum::<io::Result<usize>>()?;
    let moves = after.first_change.ok_or_else(|| io::Error::other("nothing moved to the new broker"))?
        ..after.rest.start;
    let [p99_before, p99_during] = [&before.rest, &moves].map(|window| {
        let mut latencies = Histogram::new();
        within(&samples, window).for_each(|it| latencies.add(it.latency));
        latencies.quantile_ms(0.99)
    });
    if p99_before > SATURATED_MS {
        return Err(io::Error::other(format!("saturated before the moves: the p99 was {p99_before:.0} ms")));
    }
    let bytes = after.bytes();
    let necessary = bytes.iter().sum::<f64>() / bytes.len() as f64;
    Ok(Metrics(vec![
        ("busiest_traffic", busiest(&after.traffic(&samples))),
        ("busiest_bytes", busiest(&bytes)),
        ("moved_bytes", after.moved_bytes() / necessary),
        ("p99_during_moves", p99_during / p99_before),
        ("p99_before_ms", p99_before),
        ("p99_during_ms", p99_during),
        ("necessary_mib", necessary / f64::from(1 << 20)),
        ("moves_s", (moves.end - moves.start).as_secs_f64()),
        ("checked_records", checked_records as f64),
    ]))
}

fn within<'a>(samples: &'a [Sample], window: &'a Range<Instant>) -> impl Iterator<Item = &'a Sample> {
    samples.iter().filter(|it| window.contains(&it.scheduled))
}

/// The highest value divided by the mean.
fn busiest(values: &[f64]) -> f64 {
    values.iter().copied().fold(0.0, f64::max) * values.len() as f64 / values.iter().sum::<f64>()
}

/// What a cluster did until it came to rest.
struct Phase {
    first_change: Option<Instant>,
    /// The partition of each replica that was added.
    copies: Vec<(String, i32)>,
    /// The time without changes.
    rest: Range<Instant>,
    /// Each broker's replicas at the start and at the end of `rest`.
    sizes: [Vec<ReplicaSizes>; 2],
}

impl Phase {
    fn bytes(&self) -> Vec<f64> {
        self.sizes[1].iter().map(|it| it.values().sum::<i64>() as f64).collect()
    }

    /// The bytes that each broker appended to its replicas, and exchanged with clients, while at rest.
    fn traffic(&self, samples: &[Sample]) -> Vec<f64> {
        let traffic = (1..).zip(self.sizes[0].iter().zip(&self.sizes[1])).map(|(id, (start, end))| {
            let appended = end.iter().map(|(partition, size)| size - start.get(partition).unwrap_or(size));
            let served = within(samples, &self.rest).filter(|it| it.leader == id).map(|it| it.client_bytes);
            appended.sum::<i64>() as f64 + served.sum::<usize>() as f64
        });
        traffic.collect()
    }

    /// Counts each copy at the final size of its partition, as the necessary bytes do, so that growth does not lower the ratio.
    fn moved_bytes(&self) -> f64 {
        let size = |partition| self.sizes[1].iter().filter_map(|it| it.get(partition)).max();
        self.copies.iter().filter_map(size).sum::<i64>() as f64
    }
}

/// Waits until the cluster is at rest.
fn watch(cluster: &Cluster) -> io::Result<Phase> {
    let assignment = || {
        let mut partitions = BTreeMap::new();
        for topic in cluster.metadata()?.topics {
            let name = topic.name.map(|it| it.0.to_string()).unwrap_or_default();
            let states = topic.partitions.into_iter();
            partitions.extend(
                states.map(|it| ((name.clone(), it.partition_index), (it.leader_id, it.replica_nodes))),
            );
        }
        io::Result::Ok(partitions)
    };
    let replicas: usize = TOPICS.iter().map(|it| it.1 as usize * PARTITIONS).sum();
    let (began, mut last, mut copies) = (Instant::now(), assignment()?, Vec::new());
    let (mut first_change, mut changed_at, mut sizes) = (None, began, cluster.replica_sizes()?);
    while changed_at.elapsed() < REST {
        if began.elapsed() > REST_WAIT_MAX {
            return Err(io::Error::other(format!("the cluster did not come to rest in {REST_WAIT_MAX:?}")));
        }
        let polled_at = Instant::now();
        sleep(POLL_EVERY);
        let now = assignment()?;
        let is_copying = now.values().map(|it| it.1.len()).sum::<usize>() > replicas;
        if now != last || is_copying {
            for ((partition, new), old) in now.iter().zip(last.values()) {
                copies.extend(new.1.iter().filter(|it| !old.1.contains(it)).map(|_| partition.clone()));
            }
            first_change.get_or_insert(polled_at);
            (last, changed_at, sizes) = (now, Instant::now(), cluster.replica_sizes()?);
        }
    }
    Ok(Phase {
        first_change,
        copies,
        rest: changed_at..Instant::now(),
        sizes: [sizes, cluster.replica_sizes()?],
    })
}
