//! `cargo dev bench backup`: a mirror's first copy, `ottla backup create` and `ottla backup restore` of the same topic, in turn.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ottla::wire::batch::{BatchError, batches, checksum};
use serde_json::{Map, json};

use super::broker::{Broker, Kind, Site, ottla_binary};
use super::client::{Client, FETCH_VERSION, Topic, offsets_of, until};
use super::frames::Shape;
use super::load::fetch::fetch_request;
use super::load::produce::{self, Node, Plan, Until};
use super::measure::Memory;
use super::report::{self, Runs, number};
use super::scenario::Metrics;
use super::{Args, about, lock_machine};

const PARTITIONS: [i32; 2] = [10, 5000];
const QUICK_PARTITIONS: [i32; 2] = [10, 200];
const GIGABYTES: f64 = 2.0;
const QUICK_GIGABYTES: f64 = 0.05;
const SHAPE: Shape = Shape { batch_bytes: 64 << 10, value_bytes: 1000, variants: 1, compressor: None };
/// A mirror rejects a source with its own cluster id.
const TARGET_CLUSTER_ID: &str = "b3R0bGEtYmVuY2gtNTY3OA";
const STEP_MAX: Duration = Duration::from_secs(600);
const POLL_OFFSETS_EVERY: Duration = Duration::from_millis(50);
const POLL_MEMORY_EVERY: Duration = Duration::from_millis(5);
const LATEST: i64 = -1;

/// Each figure with the lowest and the highest value that meets its target.
const TARGETS: [(&str, f64, f64); 5] = [
    ("create_of_mirror", 0.7, f64::INFINITY),
    ("restore_of_mirror", 0.7, f64::INFINITY),
    ("create_peak_mib", 0.0, 256.0),
    ("restore_peak_mib", 0.0, 256.0),
    ("idle_point_objects", 1.0, 1.0),
];

/// Returns false if the median of a figure misses its target.
pub(super) fn run(args: &Args) -> io::Result<bool> {
    let (site, about) = (args.site(false)?, about(args, Some(Duration::ZERO), &[Kind::Ottla]));
    println!("{about}");
    let (counts, gigabytes) =
        if args.quick { (QUICK_PARTITIONS, QUICK_GIGABYTES) } else { (PARTITIONS, GIGABYTES) };
    let (mut results, mut meets_targets) = (Map::new(), true);
    for partitions in counts {
        let mut all = Runs { kind: Kind::Ottla, runs: Vec::new() };
        for turn in 1..=args.runs {
            let metrics = measure(&site, partitions, (args.gigabytes.unwrap_or(gigabytes) * 1e9) as u64)?;
            let values = json!(metrics.0.iter().copied().collect::<BTreeMap<_, _>>());
            results.insert(format!("backup of {partitions} partitions {turn}"), values);
            all.runs.push(metrics);
        }
        println!("\n{partitions} partitions");
        for (metric, _) in &all.runs[0].0 {
            let value = all.median(metric).unwrap_or(f64::NAN);
            let verdict = TARGETS.iter().find(|it| it.0 == *metric).map(|(_, least, most)| {
                let is_met = (*least..=*most).contains(&value);
                meets_targets &= is_met;
                let target = if most.is_finite() { most } else { least };
                format!("  {} the target of {target}", if is_met { "meets" } else { "misses" })
            });
            println!("{metric:20}{:>12}{}", number(value), verdict.unwrap_or_default());
        }
    }
    if let Some(path) = &args.json {
        report::write(path, &about, &results)?;
    }
    Ok(meets_targets || args.quick)
}

/// A directory that is removed when it goes out of scope.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.0); // What is left is found under target.
    }
}

fn measure(site: &Site, partitions: i32, bytes: u64) -> io::Result<Metrics> {
    let _locked = lock_machine()?;
    let scratch = Scratch(site.dir.join(format!("backup-{}", std::process::id())));
    let source = Broker::start(Kind::Ottla, site, &[])?;
    let topic = source.topic("bench", partitions, &[])?;
    let node = Node { address: source.address(), pid: source.pid(), partitions: (0..partitions).collect() };
    let plan = Plan { shape: SHAPE, connections: 2, in_flight: 5, until: Until::Bytes(bytes) };
    let produced = produce::run(&[node], &topic, &plan)?;
    let start_target = || {
        let mut target = Broker::prepare(Kind::Ottla, &Site { dir: scratch.0.clone(), ..site.clone() }, &[])?;
        target.cluster_id = TARGET_CLUSTER_ID;
        target.launch()?;
        target.wait_answers().map(|()| target)
    };
    let (mirror_wait_s, mirror_s) = mirror(&source, &start_target()?, &topic)?;
    let store = scratch.0.join("store");
    let url = store.to_string_lossy();
    let create = ottla(&source, &["backup", "create", &url])?;
    let objects = count_files(&store)?;
    let idle = ottla(&source, &["backup", "create", &url])?;
    let idle_objects = count_files(&store)? - objects;
    let target = start_target()?;
    let restore = ottla(&target, &["backup", "restore", &url, "--yes"])?;
    let records = compare(&source, &target, &topic)?;
    if records != produced.total_records {
        return Err(io::Error::other(format!(
            "{records} of {} records are restored",
            produced.total_records
        )));
    }
    let megabytes = produced.total_bytes as f64 / 1e6;
    Ok(Metrics(vec![
        ("mirror_mb_s", megabytes / mirror_s),
        ("create_mb_s", megabytes / create.seconds),
        ("restore_mb_s", megabytes / restore.seconds),
        ("create_of_mirror", mirror_s / create.seconds),
        ("restore_of_mirror", mirror_s / restore.seconds),
        ("create_peak_mib", create.peak_mib.max(idle.peak_mib)),
        ("restore_peak_mib", restore.peak_mib),
        ("idle_point_objects", idle_objects as f64),
        ("idle_point_s", idle.seconds),
        ("mirror_wait_s", mirror_wait_s),
        ("checked_records", records as f64),
    ]))
}

struct Finished {
    began: Instant,
    seconds: f64,
    peak_mib: f64,
}

/// Runs a command to its end, after the writes of earlier steps have reached the disk.
fn ottla(broker: &Broker, words: &[&str]) -> io::Result<Finished> {
    let log_path = broker.data().with_file_name("command.log");
    let (log, mut command) = (std::fs::File::create(&log_path)?, Command::new(ottla_binary()));
    command.args(words).arg("--bootstrap-server").arg(broker.address().to_string());
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
    rustix::fs::syncfs(std::fs::File::open(&log_path)?)?;
    let (began, mut child, mut peak_kib) = (Instant::now(), command.spawn()?, f64::NAN);
    loop {
        // The kernel forgets the peak when the process exits.
        peak_kib = peak_kib.max(Memory::of(child.id()).map_or(f64::NAN, |it| it.peak));
        match child.try_wait()? {
            Some(status) if status.success() => {
                return Ok(Finished {
                    began,
                    seconds: began.elapsed().as_secs_f64(),
                    peak_mib: peak_kib / 1024.0,
                });
            }
            Some(status) => {
                let output = std::fs::read_to_string(log_path)?;
                return Err(io::Error::other(format!("ottla {}: {status}\n{output}", words.join(" "))));
            }
            None if began.elapsed() > STEP_MAX => child.kill()?,
            None => sleep(POLL_MEMORY_EVERY),
        }
    }
}

/// Returns the seconds until the copy has its first record, and until it has all.
fn mirror(source: &Broker, target: &Broker, topic: &Topic) -> io::Result<(f64, f64)> {
    let (ends, address) = (offsets_of(source.address(), topic, LATEST)?, source.address().to_string());
    let began = ottla(target, &["mirror", "create", "bench", "--source", &address])?.began;
    let (mut client, mut first_s) = (Client::connect(target.address())?, None);
    until(STEP_MAX, POLL_OFFSETS_EVERY, || {
        let (copied, seconds) =
            (client.offsets(std::slice::from_ref(topic), LATEST)?, began.elapsed().as_secs_f64());
        first_s = first_s.or(copied.iter().any(|it| *it > 0).then_some(seconds));
        let times = first_s.filter(|_| copied == ends).map(|first_s| (first_s, seconds));
        times.ok_or_else(|| io::Error::other("the mirror has not copied all records"))
    })
}

fn count_files(dir: &Path) -> io::Result<usize> {
    let count = |entry: io::Result<std::fs::DirEntry>| {
        let path = entry?.path();
        if path.is_dir() { count_files(&path) } else { Ok(1) }
    };
    std::fs::read_dir(dir)?.map(count).sum()
}

/// Checks that both brokers have the same batches at the same offsets, and returns the number of records.
fn compare(source: &Broker, target: &Broker, topic: &Topic) -> io::Result<u64> {
    let (original, restored) = (read_batches(source, topic)?, read_batches(target, topic)?);
    match original.iter().zip(&restored).position(|(one, other)| one != other) {
        Some(partition) => Err(io::Error::other(format!("partition {partition} differs after the restore"))),
        None => Ok(restored.iter().flatten().map(|(base, next, _)| (next - base) as u64).sum()),
    }
}

/// The base offset, the next offset and the verified checksum of each batch, by partition.
fn read_batches(broker: &Broker, topic: &Topic) -> io::Result<Vec<Vec<(i64, i64, u32)>>> {
    let mut client = Client::connect(broker.address())?;
    let read = |(partition, end)| {
        let (mut found, mut offset) = (Vec::new(), 0);
        while offset < end {
            let response =
                client.call(FETCH_VERSION, &fetch_request(&topic.name, [(partition, offset)].into_iter()))?;
            let data = response.responses.first().and_then(|it| it.partitions.first());
            let (records, from) = (data.and_then(|it| it.records.as_deref()).unwrap_or_default(), offset);
            for batch in batches(records).take_while(|it| !matches!(it, Err(BatchError::Truncated { .. }))) {
                let batch = batch.map_err(io::Error::other)?;
                batch.verify_checksum().map_err(io::Error::other)?;
                offset = batch.header().next_offset();
                found.push((batch.header().base_offset(), offset, checksum(batch.bytes())));
            }
            if offset == from {
                return Err(io::Error::other(format!(
                    "partition {partition} has no batch at offset {offset}"
                )));
            }
        }
        Ok(found)
    };
    (0..).zip(offsets_of(broker.address(), topic, LATEST)?).map(read).collect()
}
