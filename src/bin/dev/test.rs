//! `cargo dev test`: everything that CI checks. Builds, installs what real clients need, and runs every functional test
//! and the linters. `--all` adds every fuzz target for 20 s, the instruction counts and both ways to install.
//!
//! Clients and brokers wait for each other most of the time, so whatever has no deadline runs beside them at a low priority.
//!
//! The run ends with the names of the failed tests and then the sum, alone on the last line: `N passed, N failed, N skipped`.
//! In CI (`CI=true`) a skipped check or compatibility test fails the run: there, everything can be installed.

use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use crate::install::{self, Missing};
use crate::process::{
    build_for_tests, built_for_tests, cargo, found, optimised_simulator, passes, passes_aside, passes_reading,
};
use crate::tally::{Outcome, Tally};
use crate::{check_install, fuzz, lint};

/// In the names of the tests on simulated time, and in no others.
const SIMULATED: &str = "sim::";

/// Options of `cargo dev test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Also the fuzz targets, the instruction counts and both ways to install
    #[arg(long, conflicts_with_all = ["rust_only", "compat_only"])]
    all: bool,
    /// Only the Rust tests
    #[arg(long)]
    rust_only: bool,
    /// Only the compatibility tests
    #[arg(long)]
    compat_only: bool,
    /// Which server the compatibility tests run against; Apache Kafka judges the tests themselves
    #[arg(long, default_value = "ottla", value_parser = ["ottla", "kafka"])]
    against: String,
    /// Handed to pytest, as `-- -k kcat`
    #[arg(last = true)]
    pytest: Vec<String>,
}

/// Everything. -> whether all is well
pub(crate) fn run(args: &Args) -> bool {
    let began = Instant::now();
    let ci = std::env::var("CI").is_ok_and(|v| v == "true" || v == "1");
    let everything = !args.rust_only && !args.compat_only;
    let [mut rust, mut fuzzed, mut compat, mut checks] = <[Tally; 4]>::default();
    let missing = if args.rust_only {
        Vec::new()
    } else if ci && everything {
        prepare_side_by_side()
    } else {
        install::all()
    };
    let is_built = args.rust_only || args.against != "ottla" || build_for_tests();
    if !is_built {
        compat.record("optimised build", Outcome::Failed("it does not compile".to_owned()));
    }
    if !args.compat_only {
        rust.merge(real_time_tests());
    }
    if args.rust_only {
        rust.merge(simulated_tests(passes_reading));
    }
    let can_fuzz = !missing.iter().any(|Missing { what, .. }| *what == install::FUZZER);
    let beside = everything.then(|| {
        let all = args.all;
        let fuzzers = all.then(|| can_fuzz.then(|| fuzz::build(fuzz::BRIEF_SECONDS)));
        let tests = || (simulated_tests(passes_aside), fuzzers.map(run_fuzzers).unwrap_or_default());
        (std::thread::spawn(tests), std::thread::spawn(move || run_checks(all)))
    });
    if !args.rust_only && is_built {
        compat.merge(compatibility_tests(args));
    }
    if let Some((tests, other_checks)) = beside {
        let (simulated, fuzzers) = tests.join().expect("it does not panic");
        rust.merge(simulated);
        fuzzed = fuzzers;
        checks = other_checks.join().expect("it does not panic");
    }
    println!("\n--- all of it, in {} s", began.elapsed().as_secs());
    let is_incomplete = compat.skipped + checks.skipped > 0 || !missing.is_empty();
    let mut all = Tally::default();
    let groups =
        [("Rust tests", rust), ("fuzz targets", fuzzed), ("compatibility tests", compat), ("checks", checks)];
    for (what, tally) in groups {
        println!("{what}: {}", tally.counts());
        all.merge(tally);
    }
    if everything && !args.all {
        println!("not run without --all: fuzz targets, instruction counts, both installs");
    }
    for Missing { what, why } in &missing {
        println!("not installed, and what needs it skipped: {what}: {why}");
    }
    if ci && args.against == "ottla" && is_incomplete {
        all.record("CI", Outcome::Failed("no check or compatibility test may be skipped".to_owned()));
    }
    println!("{}", all.summary());
    all.failed == 0
}

fn compatibility_tests(args: &Args) -> Tally {
    let mut tally = Tally::default();
    if !install::python().exists() {
        tally.record("compatibility tests", Outcome::Skipped("the Python clients are missing".to_owned()));
        return tally;
    }
    let mut pytest = Command::new(install::python());
    pytest.args(["-m", "pytest", "compat-tests", "--against", &args.against]).args(&args.pytest);
    pytest.env("OTTLA_BIN", built_for_tests("ottla")).env("PYTHONUNBUFFERED", "1");
    if !passes_reading(pytest, &mut |line| tally.read_pytest(line)) && tally.failed == 0 {
        tally.record("pytest", Outcome::Failed("it exited with an error; see its output".to_owned()));
    }
    tally
}

/// The Rust tests that are not simulated.
///
/// A Rust test cannot report a skip once it runs, so a test that needs something of the machine is marked `#[ignore]`. It is
/// run here where the machine has what it needs, and counted as skipped elsewhere.
fn real_time_tests() -> Tally {
    let conditional = [
        ("wire::java::", install::java_messages().is_some()),
        ("who_listens_on_every_address_takes_ipv4", std::net::TcpListener::bind("[::1]:0").is_ok()),
        ("listens_on_both_loopback_addresses", std::net::TcpListener::bind("[::1]:0").is_ok()),
        ("the_debian_package_", found("dpkg-deb")),
        ("lint::tests::with_linters::", lint::set_up().is_ok()),
    ];
    let runnable = conditional.iter().filter(|(_, can_run)| *can_run).map(|(filter, _)| *filter);
    let skips = runnable.clone().chain([SIMULATED]).flat_map(|filter| ["--skip", filter]);
    let mut tally = rust_tests(passes_reading, unoptimised(), &skips.collect::<Vec<_>>());
    let chosen: Vec<&str> = ["--include-ignored"].into_iter().chain(runnable).collect();
    if chosen.len() > 1 {
        tally.merge(rust_tests(passes_reading, unoptimised(), &chosen));
    }
    tally
}

fn unoptimised() -> Command {
    cargo(&["test", "--all-features"])
}

/// The simulator's integration tests, and the unit tests on simulated time.
fn simulated_tests(run: fn(Command, &mut dyn FnMut(&str)) -> bool) -> Tally {
    let mut unit_tests = unoptimised();
    unit_tests.arg("--lib");
    let mut tally = rust_tests(run, optimised_simulator(), &[SIMULATED]);
    tally.merge(rust_tests(run, unit_tests, &[SIMULATED]));
    tally
}

/// Those of `tests` that the arguments for the test harness choose.
fn rust_tests(run: fn(Command, &mut dyn FnMut(&str)) -> bool, mut tests: Command, chosen: &[&str]) -> Tally {
    let mut tally = Tally::default();
    tests.args(["--no-fail-fast", "--"]).args(chosen);
    if let Some(classpath) = install::java_messages() {
        tests.env("OTTLA_JAVA_MESSAGES_CP", classpath);
    }
    if !run(tests, &mut |line| tally.read_rust(line)) && tally.failed == 0 {
        let why = "the tests do not compile, or one of them aborted its process".to_owned();
        tally.record(&format!("cargo test -- {}", chosen.join(" ")), Outcome::Failed(why));
    }
    tally
}

/// Runs the fuzz targets unless nothing here can build them.
fn run_fuzzers(fuzzers: Option<Result<PathBuf, String>>) -> Tally {
    let mut fuzzed = Tally::default();
    match fuzzers.map(|built| built.and_then(|_| fuzz::briefly())) {
        Some(Ok(tally)) => fuzzed = tally,
        Some(Err(why)) => fuzzed.record("fuzz targets", Outcome::Failed(why)),
        None => fuzzed.record("fuzz targets", Outcome::Skipped("no C++ compiler".to_owned())),
    }
    fuzzed
}

/// Runs the instruction counts and both installs.
fn release_checks() -> impl Iterator<Item = (&'static str, Outcome)> {
    #[cfg(target_os = "linux")]
    let counts = crate::bench::check_parts();
    #[cfg(not(target_os = "linux"))]
    let counts = Outcome::Skipped("the baseline is for Linux".to_owned());
    [("instruction counts", counts)].into_iter().chain(check_install::check())
}

/// Runs the linters, and before them the release checks if `all` is set.
fn run_checks(all: bool) -> Tally {
    let mut tally = Tally::default();
    // The linters come last, because they can use a second core when nothing else is left, and the installs cannot.
    for (name, outcome) in all.then(release_checks).into_iter().flatten().chain(lint::check()) {
        outcome.report(name);
        tally.record(name, outcome);
    }
    tally
}

/// Installs what real clients need, and meanwhile builds all that the steps after it build anyway. Most of a build is this one
/// crate, which keeps few processors busy, so builds side by side take less time; but each takes some 3 GB of memory, which not
/// every machine has. What fails is said where it is built again. -> what could not be installed
fn prepare_side_by_side() -> Vec<Missing> {
    std::thread::scope(|scope| {
        scope.spawn(build_for_tests);
        scope.spawn(|| passes(cargo(&["test", "--all-features", "--no-run"])));
        install::all()
    })
}
