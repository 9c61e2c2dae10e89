//! `cargo dev bench --against-release`: the rate, CPU time, p99 and memory of the data path, beside those of the last release.

use std::io;
use std::path::PathBuf;

use serde_json::{Map, json};

use super::report::{self, Runs, Spread, number};
use super::scenario::Metrics;
use super::{Args, alternate, chosen};
use crate::process::{cargo, extract_commit, passes, target};

/// The commit of the last release.
const RELEASE: &str = "5bbf3cfe";
/// Fewer runs show no spread.
const RUNS_MIN: usize = 3;
/// A smaller difference is not marked, however steady the runs are.
const DIFFERENCE_MIN: f64 = 0.05;

const SMALL: &[&str] = &["req_s", "broker_cpu_us_per_req", "ack_p99_ms", "anon_mib"];
const LARGE: &[&str] = &["mb_s", "broker_cpu_s_per_gb", "ack_p99_ms", "anon_mib"];

/// The arguments of each load, and the metrics to compare.
const LOADS: [(&str, &[&str]); 7] = [
    ("produce-small --warmup 2 --seconds 5", SMALL),
    ("repl3-small --warmup 2 --seconds 5", SMALL),
    ("produce-max --warmup 2 --seconds 4", LARGE),
    ("produce-max --partitions 300 --batch-bytes 40000 --sync-delay-ms 1 --warmup 3 --seconds 4", LARGE),
    ("fetch --warmup 0 --gigabytes 1", &["hot_mb_s", "cold_mb_s", "hot_cpu_s_per_gb", "anon_mib"]),
    ("recovery --gigabytes 1", &["ready_s", "anon_mib"]),
    (
        "production --sync-delay-ms 1 --warmup 12 --seconds 30",
        &["broker_cores", "p50_ms", "p99_ms", "p999_ms", "anon_mib"],
    ),
];

/// Returns false if a run fails or a metric is worse.
pub(super) fn run(args: &Args) -> io::Result<bool> {
    let name = |line: &'static str| line.split(' ').next().unwrap_or_default();
    if let Some(other) = args.scenarios.iter().find(|it| LOADS.iter().all(|(line, _)| name(line) != *it)) {
        return Err(io::Error::other(format!(
            "--against-release does not run {other}: use --baseline PATH for it"
        )));
    }
    let baseline = args.baseline.clone().map_or_else(release_binary, Ok)?;
    let mut table = format!("\n{:26}{:>32}{:>32}{:>8}\n", "", "release", "ottla", "ratio");
    let (mut have_all_run, mut worse, mut results) = (true, 0, Map::new());
    for (line, metrics) in LOADS {
        if !args.scenarios.is_empty() && !args.scenarios.iter().any(|it| it == name(line)) {
            continue;
        }
        let mut load = Args::from_line(line).map_err(io::Error::other)?;
        (load.baseline, load.runs) = (Some(baseline.clone()), args.runs.max(RUNS_MIN));
        (load.set, load.dir, load.port, load.quick) =
            (args.set.clone(), args.dir.clone(), args.port, args.quick);
        if args.quick {
            (load.warmup, load.seconds, load.gigabytes) = (None, None, None);
        }
        (load.warmup, load.seconds) = (args.warmup.or(load.warmup), args.seconds.or(load.seconds));
        load.gigabytes = args.gigabytes.or(load.gigabytes);
        let scenario = chosen(&load.scenarios)?[0];
        let all = alternate(scenario, &load, &load.site(false)?);
        let noisy: usize = all.iter().map(Runs::noisy).sum();
        let is_overridden = args.quick || args.warmup.or(args.seconds).or(args.gigabytes).is_some();
        let overridden = if is_overridden { ", with other times or sizes" } else { "" };
        table += &format!("{line}{overridden} ({noisy} of {} runs noisy)\n", 2 * load.runs);
        for metric in metrics {
            let spread = |of: &Runs| {
                // A run with a shrunken ISR has done less work.
                let is_valid = |run: &Metrics| {
                    run.get(metric).is_some_and(f64::is_finite) && run.get("under_replicated") <= Some(0.0)
                };
                of.spread(metric)
                    .filter(|_| of.runs.len() == load.runs && (args.quick || of.runs.iter().all(is_valid)))
            };
            let Some((release, ottla)) = spread(&all[0]).zip(spread(&all[1])) else {
                have_all_run = false;
                table += &format!("  {metric:24}FAILED\n");
                continue;
            };
            let is_worse = if scenario.more.contains(metric) {
                exceeds(release, ottla)
            } else {
                exceeds(ottla, release)
            };
            worse += usize::from(is_worse);
            let (ratio, mark) = (ottla.median / release.median, if is_worse { "  WORSE" } else { "" });
            table += &format!("  {metric:24}{:>32}{:>32}{ratio:>8.2}{mark}\n", cell(release), cell(ottla));
        }
        results.insert(line.to_owned(), report::json(scenario, &all));
        args.json
            .iter()
            .try_for_each(|path| report::write(path, &json!({ "baseline": baseline }), &results))?;
    }
    println!("{table}\nWorse than {} beyond the spread of the runs: {worse}", baseline.display());
    if args.quick {
        println!("quick: these figures say nothing about speed, and do not fail the command");
    }
    Ok(have_all_run && (worse == 0 || args.quick))
}

fn cell(spread: Spread) -> String {
    format!("{} ({} .. {})", number(spread.median), number(spread.least), number(spread.most))
}

/// True if every run of `high` is above every run of `low`, and the medians differ by more than the narrower range.
fn exceeds(high: Spread, low: Spread) -> bool {
    let range = (high.most - high.least).min(low.most - low.least);
    high.least > low.most && high.median - low.median > range.max(low.median * DIFFERENCE_MIN)
}

/// Compiles the release once, in a target directory of its own: Cargo would confuse its crates with this checkout's.
fn release_binary() -> io::Result<PathBuf> {
    let dir = target().join("releases");
    let (binary, source) = (dir.join(format!("ottla-{RELEASE}")), dir.join(RELEASE));
    if !binary.exists() {
        println!("Compiling release {RELEASE}. Later runs reuse it.");
        extract_commit(RELEASE, &source).map_err(io::Error::other)?;
        let mut build = cargo(&["build", "--release", "--locked", "--bin", "ottla", "--manifest-path"]);
        build.arg(source.join("Cargo.toml")).arg("--target-dir").arg(source.join("target"));
        if !passes(build) {
            return Err(io::Error::other(format!("release {RELEASE} does not compile")));
        }
        std::fs::rename(source.join("target/release/ottla"), &binary)?;
        std::fs::remove_dir_all(source)?;
    }
    Ok(binary)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_difference_beyond_the_spread_is_marked() {
        let is_marked = |high: [f64; 3], low: [f64; 3]| {
            exceeds(Spread::of(high.into()).unwrap(), Spread::of(low.into()).unwrap())
        };
        assert!(
            is_marked([180.0, 295.0, 460.0], [80.0, 95.0, 130.0]),
            "a tail that is longer and less steady"
        );
        assert!(!is_marked([99.0, 130.0, 131.0], [98.0, 99.0, 100.0]), "the runs overlap");
        assert!(!is_marked([102.0; 3], [100.0; 3]), "the difference is small");
        assert!(
            !is_marked([111.0, 112.0, 150.0], [70.0, 100.0, 110.0]),
            "both ranges are wider than the difference"
        );
    }

    #[test]
    fn every_load_has_valid_arguments() {
        for (line, _) in LOADS {
            let args = Args::from_line(line).unwrap();
            assert!(args.overrides.check(chosen(&args.scenarios).unwrap()[0].name).is_ok(), "{line}");
        }
    }
}
