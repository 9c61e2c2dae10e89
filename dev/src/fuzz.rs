//! `cargo dev fuzz`: every decoder that meets foreign bytes, fuzzed for a bounded time.
//!
//! The targets are those of `fuzz/`. Coverage comes from LLVM's own pass, which the stable compiler has as well, so
//! that this needs neither nightly nor another tool. What was found new stays in `target/fuzz/corpus` for the next time.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use crate::install::command;
use crate::process::{Profile, giving_way, passes, quietly, root, target};
use crate::tally::{Outcome, Tally};
use crate::tools::Build;

/// How long each target runs with the tests.
const BRIEF_SECONDS: u32 = 20;
/// Optimising takes minutes: from so many seconds for each target on it is worth them.
const OPTIMISED_FROM_SECONDS: u32 = 60;
/// The most memory that one target may take, in MiB.
const MEMORY_MAX: u32 = 1024;
/// The most time that one input may take, in seconds: by the clock, while everything else on the machine goes first.
const INPUT_SECONDS_MAX: u32 = 60;

/// Options of `cargo dev fuzz`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only these targets
    targets: Vec<String>,
    /// How long each target runs
    #[arg(long, default_value_t = 60)]
    seconds: u32,
    /// How many targets run side by side; as many as there are processors if it is not given
    #[arg(long)]
    jobs: Option<usize>,
}

/// How a target's run went.
struct Ended {
    name: String,
    good: bool,
    /// What the fuzzer said of itself: runs and coverage.
    said: String,
    /// Where the whole output is.
    log: PathBuf,
}

/// -> whether no target found anything
pub(crate) fn run(args: &Args) -> bool {
    match fuzz(args) {
        Ok(tally) => tally.failed == 0,
        Err(why) => {
            println!("{why}");
            false
        }
    }
}

/// Every target for 20 s: together some minutes on each push.
pub(crate) fn briefly() -> Result<Tally, String> {
    fuzz(&Args { targets: Vec::new(), seconds: BRIEF_SECONDS, jobs: None })
}

fn fuzz(args: &Args) -> Result<Tally, String> {
    let all = targets()?;
    let wanted = if args.targets.is_empty() { all.clone() } else { args.targets.clone() };
    if let Some(unknown) = wanted.iter().find(|name| !all.contains(name)) {
        return Err(format!("there is no target {unknown}, only {}", all.join(", ")));
    }
    let tools = Build::Test.compile().ok_or("dev-tools, which writes the seeds, does not build")?;
    for name in &wanted {
        quietly(command(&tools, &["fuzz-seeds", name, &corpus(name).to_string_lossy()]))?;
    }
    let programs = build(&wanted, args.seconds)?;
    let jobs = args.jobs.or_else(|| std::thread::available_parallelism().map(usize::from).ok()).unwrap_or(1);
    println!("\n--- {} targets, {} s each, {jobs} at a time", wanted.len(), args.seconds);
    let begun = Instant::now();
    let queue = std::sync::Mutex::new(wanted.iter());
    let ended: Vec<Ended> = std::thread::scope(|scope| {
        let lane = || {
            let next = || queue.lock().expect("no lane panics").next();
            let mut ended = Vec::new();
            while let Some(name) = next() {
                ended.push(one(&programs.join(name), name, args.seconds));
                println!("{}", line(ended.last().expect("just pushed")));
            }
            ended
        };
        let lanes: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(lane)).collect();
        lanes.into_iter().flat_map(|lane| lane.join().expect("no lane panics")).collect()
    });
    for bad in ended.iter().filter(|ended| !ended.good) {
        let text = fs::read_to_string(&bad.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        println!(
            "\n--- {} found something\n{}",
            bad.name,
            lines[lines.len().saturating_sub(60)..].join("\n")
        );
    }
    let failed = ended.iter().filter(|ended| !ended.good).count() as u64;
    println!("{} targets in {:.0} s, {failed} found something", ended.len(), begun.elapsed().as_secs_f64());
    let mut tally = Tally::default();
    for Ended { name, good, log, .. } in ended {
        let outcome = if good { Outcome::Passed } else { Outcome::Failed(format!("see {}", log.display())) };
        tally.record(&format!("fuzz target {name}"), outcome);
    }
    Ok(tally)
}

fn line(ended: &Ended) -> String {
    format!("{:<28} {:<6} {}", ended.name, if ended.good { "clean" } else { "FAILED" }, ended.said)
}

/// The names of the targets: those of their files.
fn targets() -> Result<Vec<String>, String> {
    let dir = root().join("fuzz/fuzz_targets");
    let files = fs::read_dir(&dir).map_err(|e| format!("{}: {e}", dir.display()))?;
    let mut names: Vec<String> = files
        .filter_map(|file| Some(file.ok()?.path().file_stem()?.to_string_lossy().into_owned()))
        .collect();
    names.sort();
    Ok(names)
}

fn work_dir() -> PathBuf {
    target().join("fuzz")
}

/// Builds targets with coverage, and with the tests' dependencies, to run for so many seconds each. -> where they are
fn build(targets: &[String], seconds: u32) -> Result<PathBuf, String> {
    let level = if seconds >= OPTIMISED_FROM_SECONDS { "1" } else { "0" };
    let mut build = Profile::TestRelease.cargo("build", &[]);
    build.args(targets.iter().flat_map(|name| ["--bin", name]));
    build.env("RUSTC_WORKSPACE_WRAPPER", root().join("fuzz/rustc"));
    for name in ["core", "formats", "log", "control", "coordinator"] {
        build.arg("--config").arg(format!("profile.test-release.package.ottla-{name}.opt-level={level}"));
    }
    if !passes(build) {
        return Err("the fuzz targets do not build".to_owned());
    }
    Ok(Profile::TestRelease.output())
}

fn one(program: &Path, name: &str, seconds: u32) -> Ended {
    let log = work_dir().join(format!("{name}.log"));
    let failed = |said: String| Ended { name: name.to_owned(), good: false, said, log: log.clone() };
    let good = match start(program, name, seconds, &log).and_then(|mut child| child.wait()) {
        Ok(status) => status.success(),
        Err(e) => return failed(format!("{}: {e}", program.display())),
    };
    let text = fs::read_to_string(&log).unwrap_or_default();
    let last = |what: &str| text.lines().rev().find(|line| line.contains(what));
    let runs = last("stat::number_of_executed_units:").and_then(|line| line.split_whitespace().last());
    let covered = last(" cov: ").and_then(|line| line.split(" cov: ").nth(1)?.split_whitespace().next());
    // A target that never ran has shown nothing.
    let Some(runs) = runs else { return failed("ended before it ran".to_owned()) };
    let said = format!("{runs} runs, {} edges covered", covered.unwrap_or("unknown"));
    Ended { name: name.to_owned(), good, said, log }
}

fn start(program: &Path, name: &str, seconds: u32, log: &Path) -> std::io::Result<Child> {
    let artifacts = work_dir().join("artifacts").join(name);
    fs::create_dir_all(&artifacts)?;
    let out = File::create(log)?;
    let mut fuzzer = Command::new(program);
    fuzzer.arg(corpus(name)).arg(format!("-artifact_prefix={}/", artifacts.display()));
    fuzzer.args([format!("-max_total_time={seconds}"), format!("-rss_limit_mb={MEMORY_MAX}")]);
    fuzzer.args([format!("-timeout={INPUT_SECONDS_MAX}"), "-print_final_stats=1".to_owned()]);
    giving_way(&fuzzer).stdin(Stdio::null()).stdout(out.try_clone()?).stderr(out).spawn()
}

fn corpus(name: &str) -> PathBuf {
    work_dir().join("corpus").join(name)
}
