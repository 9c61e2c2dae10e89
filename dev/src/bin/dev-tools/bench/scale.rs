//! `cargo dev bench scale`: the idle CPU time, first write and failover of clusters of 10, 30 and 100 brokers, beside another ottla binary.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::{Map, json};

use super::broker::{Broker, Kind, Site, ottla_binary};
use super::cluster::{Cluster, require};
use super::report::{self, Runs, number};
use super::scenario::Metrics;
use super::{Args, about, lock_machine};

const PARTITIONS_PER_BROKER: i32 = 10;
/// The first nodes are also the controllers.
const VOTERS: usize = 3;
/// The failover time is the median of this many kills.
const KILLS: usize = 5;
/// The target for idle CPU time and failover time, as a multiple of the baseline.
const RATIO_MAX: f64 = 1.25;

const IDLE_CORES: &str = "idle_cores";
const FIRST_WRITE: &str = "first_write_ms";
const FAILOVER: &str = "failover_ms";
const UNASKED_MOVES: &str = "unasked_moves";

/// Measures each cluster size. Returns false if a target is missed.
pub(super) fn run(args: &Args) -> io::Result<bool> {
    let site = args.site(false)?;
    let baseline = args.baseline.clone().map(|path| ("baseline", path));
    let binaries: Vec<_> = baseline.into_iter().chain([("ottla", ottla_binary())]).collect();
    let about = about(args, Some(settling_time(args)), &[Kind::Ottla]);
    println!("{about}");
    let (mut meets_targets, mut results) = (true, Map::new());
    for &count in &args.brokers {
        let mut all: Vec<_> = binaries.iter().map(|_| Runs { kind: Kind::Ottla, runs: Vec::new() }).collect();
        for turn in 1..=args.runs {
            for ((name, binary), of) in binaries.iter().zip(&mut all) {
                let run = format!("{count} brokers, {name} {turn}");
                let metrics = measure(args, &site, binary, count).map_err(|error| {
                    io::Error::other(format!("{run} ({}) failed: {error}", binary.display()))
                })?;
                let values = json!(metrics.0.iter().copied().collect::<BTreeMap<_, _>>());
                println!("{run}: {values}");
                results.insert(run, values);
                of.runs.push(metrics);
            }
        }
        if let Some((ottla, baseline)) = all.split_last() {
            meets_targets &= print_table(count, baseline.first(), ottla);
        }
        if let Some(path) = &args.json {
            report::write(path, &about, &results)?;
        }
    }
    Ok(meets_targets || args.quick)
}

/// Prints the medians and their ratios. Returns false if a target is missed.
fn print_table(count: u16, baseline: Option<&Runs>, ottla: &Runs) -> bool {
    println!("\n{:16}{:>12}{:>12}{:>12}", format!("{count} brokers"), "baseline", "ottla", "ratio");
    let mut meets_targets = true;
    for metric in [IDLE_CORES, FIRST_WRITE, FAILOVER, UNASKED_MOVES] {
        let [base, own] =
            [baseline, Some(ottla)].map(|of| of.and_then(|of| of.median(metric)).unwrap_or(f64::NAN));
        let is_missed = match metric {
            IDLE_CORES | FAILOVER => own > base * RATIO_MAX,
            UNASKED_MOVES => ottla.runs.iter().any(|run| run.get(metric) > Some(0.0)),
            _ => false,
        };
        let verdict = if is_missed { "  misses the target" } else { "" };
        println!("{metric:16}{:>12}{:>12}{:>12}{verdict}", number(base), number(own), number(own / base));
        meets_targets &= !is_missed;
    }
    println!();
    meets_targets
}

/// The pause before the idle window and before each kill.
fn settling_time(args: &Args) -> Duration {
    Duration::from_secs_f64(args.warmup.unwrap_or(if args.quick { 0.2 } else { 2.0 }))
}

fn measure(args: &Args, site: &Site, binary: &Path, count: u16) -> io::Result<Metrics> {
    let _locked = lock_machine()?;
    let mut cluster = Cluster(Broker::start_ottla_cluster(&binary.canonicalize()?, site, count, VOTERS)?);
    let partitions = i32::from(count) * PARTITIONS_PER_BROKER;
    cluster.create_topic(partitions)?;
    let first_write = cluster.write((0..partitions).collect())?;

    sleep(settling_time(args));
    let (began, cpu_before) = (Instant::now(), cluster.cpu_seconds());
    sleep(Duration::from_secs_f64(args.seconds.unwrap_or(if args.quick { 1.0 } else { 10.0 })));
    let idle_cores = (cluster.cpu_seconds() - cpu_before) / began.elapsed().as_secs_f64();

    let (mut failovers, mut asked_moves) = (Vec::new(), 0);
    for victim in (VOTERS..usize::from(count)).rev().take(KILLS) {
        let led = cluster.partitions()?.into_iter().filter(|it| it.leader_id.0 == victim as i32 + 1);
        let led: Vec<i32> = led.map(|it| it.partition_index).collect();
        require(
            !led.is_empty(),
            &format!("broker {} leads no partition, so it has no failover", victim + 1),
        )?;
        asked_moves += led.len() as i32;
        let killed = Instant::now();
        cluster.0[victim].kill()?;
        cluster.write(led)?;
        failovers.push(killed.elapsed());
        cluster.0[victim].launch()?;
        cluster.0[victim].wait_answers()?;
        cluster.wait_for_full_isrs(partitions)?;
        sleep(settling_time(args));
    }
    failovers.sort_unstable();
    // Leader epochs start at 0, and also count a leadership that moved and came back.
    let moves: i32 = cluster.partitions()?.iter().map(|it| it.leader_epoch).sum();
    let ms = |time: &Duration| time.as_secs_f64() * 1000.0;
    Ok(Metrics(vec![
        (IDLE_CORES, idle_cores),
        (FIRST_WRITE, ms(&first_write)),
        (FAILOVER, failovers.get(failovers.len() / 2).map_or(f64::NAN, ms)),
        ("failover_max_ms", failovers.last().map_or(f64::NAN, ms)),
        (UNASKED_MOVES, f64::from(moves - asked_moves)),
    ]))
}
