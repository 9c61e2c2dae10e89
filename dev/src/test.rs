//! `cargo dev test`: everything that CI checks. Builds, installs what real clients need, and runs every functional test
//! and the linters. `--all` adds the fuzz targets, both installs, the release checks, the instruction counts,
//! a load test of the shipped build, the runbooks, the long compatibility tests and the Helm chart.
//!
//! Clients and brokers wait for each other most of the time, so whatever has no deadline runs beside them at a low priority.
//!
//! The run ends with the names of the failed tests and then the sum, alone on the last line: `N passed, N failed, N skipped`.
//! In CI (`CI=true`) a skipped check or compatibility test fails the run: there, everything can be installed.

use std::path::{Path, PathBuf};
use std::process::Command;

use crate::install::{self, Missing};
use crate::phases::Phases;
use crate::process::{
    build_for_tests, built_for_tests, cargo, doc_tests, found, passes, passes_aside, passes_reading,
    rust_tests, target,
};
use crate::tally::{Outcome, Tally};
use crate::{check_install, conda, fuzz, instruction_counts, lint, musl, release_checks};

/// In the names of the tests on simulated time, and in no others.
const SIMULATED: &str = "sim::";
/// A worker runs up to three JVMs.
const WORKERS_MAX: usize = 6;
/// The conda-forge packages that the chart's tests need. `compat-tests/rig/kube_api.py` names the same versions.
const KUBERNETES: [(&str, &str); 3] =
    [("kubernetes-helm", "4.2.0"), ("kubernetes-server", "1.34.3"), ("etcd", "3.4.16")];
/// The pytest options for the runbooks' tests. They mostly wait, so the number of workers does not depend on the cores.
const RUNBOOKS: [&str; 5] = ["compat-tests", "-o", "python_files=runbooks_*.py", "-n", "4"];

/// Options of `cargo dev test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Also the fuzz targets, both installs, the release checks, the instruction counts, the shipped build, the runbooks, the long compatibility tests and the Helm chart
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
    let ci = std::env::var("CI").is_ok_and(|v| v == "true" || v == "1");
    let everything = !args.rust_only && !args.compat_only;
    let [mut rust, mut fuzzed, mut compat, mut checks] = <[Tally; 4]>::default();
    let needs_build = !args.compat_only || args.against == "ottla";
    let phases = &Phases::new();
    let missing = std::thread::scope(|scope| {
        let installs = (!args.rust_only).then(|| scope.spawn(|| phases.run("install clients", install::all)));
        let is_built = !needs_build || phases.run("build the binary", build_for_tests);
        if !is_built {
            rust.record("build", Outcome::Failed("it does not compile".to_owned()));
        }
        // The installs mostly wait for the network, so the next compilation does not wait for them.
        let beside = (!args.compat_only).then(|| {
            scope.spawn(move || {
                let linted = compile_aside(phases, everything);
                // These do not hold Cargo's build lock, so they can continue beside the other Rust tests.
                let simulated = || run_rust_tests(passes_aside, rust_tests(), &[SIMULATED]);
                (scope.spawn(move || phases.run("simulated Rust tests", simulated)), linted)
            })
        });
        let missing = installs.map(|it| it.join().expect("it does not panic")).unwrap_or_default();
        if !args.rust_only && is_built {
            let workers = workers(&args.against).to_string();
            let mut options = vec!["compat-tests", "--against", &args.against, "-n", &workers];
            if !args.all && args.pytest.is_empty() && args.against == "ottla" {
                options.extend(["-m", "not long"]);
            }
            options.extend(args.pytest.iter().map(String::as_str));
            compat.merge(phases.run("compatibility tests", || pytest(&built_for_tests("ottla"), &options)));
        }
        if let Some(beside) = beside {
            let (simulated, linted) = beside.join().expect("it does not panic");
            checks.merge(linted);
            rust.merge(phases.run("other Rust tests", real_time_tests));
            rust.merge(simulated.join().expect("it does not panic"));
        }
        missing
    });
    if args.all {
        let can_fuzz = !missing.iter().any(|Missing { what, .. }| *what == install::FUZZER);
        fuzzed = further_checks(phases, can_fuzz, &mut checks);
    }
    phases.summarize();
    let is_incomplete = compat.skipped + checks.skipped > 0 || !missing.is_empty();
    let mut all = Tally::default();
    let groups =
        [("Rust tests", rust), ("fuzz targets", fuzzed), ("compatibility tests", compat), ("checks", checks)];
    for (what, tally) in groups {
        println!("{what}: {}", tally.counts());
        all.merge(tally);
    }
    if everything && !args.all {
        println!(
            "not run without --all: fuzz targets, both installs, release checks, instruction counts, the shipped build, the runbooks, the long compatibility tests, the Helm chart"
        );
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

/// Runs what `--all` adds. Returns the results of the fuzz targets, and adds the others to `checks`.
fn further_checks(phases: &Phases, can_fuzz: bool, checks: &mut Tally) -> Tally {
    let (fuzzed, shipped) = std::thread::scope(|scope| {
        let installs = scope.spawn(|| phases.run("both installs", || tally_of(check_install::check())));
        // These mostly wait, which leaves the cores to the installs.
        checks.merge(phases.run("runbooks", || pytest(&built_for_tests("ottla"), &RUNBOOKS)));
        checks.merge(phases.run("long mirroring tests", long_mirroring_tests));
        checks.merge(phases.run("Helm chart", helm_chart));
        let counts = phases.run("instruction counts", instruction_counts::check);
        checks.merge(tally_of([("instruction counts", counts)]));
        let shipped = phases.run("build as shipped", build_as_shipped);
        let fuzzed = phases.run("fuzz targets", || run_fuzzers(can_fuzz));
        checks.merge(tally_of(phases.run("release checks", release_checks::check)));
        checks.merge(installs.join().expect("it does not panic"));
        (fuzzed, shipped)
    });
    checks.merge(match shipped {
        Ok(binary) => phases.run("tests of the shipped build", || {
            pytest(&binary, &["compat-tests/test_under_load.py", "compat-tests/mixed_releases.py"])
        }),
        Err(why) => tally_of([("shipped build", Outcome::Failed(why))]),
    });
    fuzzed
}

/// Returns the number of pytest workers: one per core, because a cluster under load fills one.
/// Apache Kafka's clusters need the machine to themselves.
fn workers(against: &str) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if against == "kafka" { 0 } else { WORKERS_MAX.min(cores) }
}

fn pytest(binary: &Path, options: &[&str]) -> Tally {
    let mut tally = Tally::default();
    if !install::python().exists() {
        tally.record("compatibility tests", Outcome::Skipped("the Python clients are missing".to_owned()));
        return tally;
    }
    let mut pytest = Command::new(install::python());
    pytest.args(["-m", "pytest"]).args(options);
    pytest.env("OTTLA_BIN", binary).env("PYTHONUNBUFFERED", "1");
    if !passes_reading(pytest, &mut |line| tally.read_pytest(line)) && tally.failed == 0 {
        tally.record("pytest", Outcome::Failed("it exited with an error; see its output".to_owned()));
    }
    tally
}

/// Installs Kafka 2.8, and runs the mirroring tests that need a Kafka broker or thousands of topics.
fn long_mirroring_tests() -> Tally {
    match install::maven_class_path("kafka-2.8") {
        Ok(_) => pytest(&built_for_tests("ottla"), &["compat-tests", "-o", "python_files=mirroring_*.py"]),
        Err(why) => tally_of([("long mirroring tests", Outcome::Skipped(why))]),
    }
}

/// Installs Helm, kube-apiserver and etcd, and tests the chart with them.
fn helm_chart() -> Tally {
    match KUBERNETES.into_iter().try_for_each(|(name, version)| conda::install(name, version, &[]).map(drop))
    {
        Ok(()) => pytest(&built_for_tests("ottla"), &["compat-tests/helm_chart.py"]),
        Err(why) => tally_of([("Helm chart", Outcome::Skipped(why))]),
    }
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
    let skips: Vec<&str> =
        runnable.clone().chain([SIMULATED]).flat_map(|filter| ["--skip", filter]).collect();
    let chosen: Vec<&str> = ["--include-ignored"].into_iter().chain(runnable).collect();
    let mut tally = run_rust_tests(passes_reading, doc_tests(), &[]);
    tally.merge(run_rust_tests(passes_reading, rust_tests(), &skips));
    if chosen.len() > 1 {
        tally.merge(run_rust_tests(passes_reading, rust_tests(), &chosen));
    }
    tally
}

/// Compiles the Rust tests and runs the linters, at a low priority. Returns the results of the linters.
fn compile_aside(phases: &Phases, with_linters: bool) -> Tally {
    let mut build = rust_tests();
    build.arg("--no-run");
    // The runs of these tests report a compilation error.
    phases.run("build the Rust tests", || passes_aside(build, &mut |_| {}));
    if with_linters { tally_of(phases.run("linters", lint::check)) } else { Tally::default() }
}

/// Those of `tests` that the arguments for the test harness choose.
fn run_rust_tests(
    run: fn(Command, &mut dyn FnMut(&str)) -> bool,
    mut tests: Command,
    chosen: &[&str],
) -> Tally {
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
fn run_fuzzers(can_fuzz: bool) -> Tally {
    let mut fuzzed = Tally::default();
    match can_fuzz.then(fuzz::briefly) {
        Some(Ok(tally)) => fuzzed = tally,
        Some(Err(why)) => fuzzed.record("fuzz targets", Outcome::Failed(why)),
        None => fuzzed.record("fuzz targets", Outcome::Skipped("no C++ compiler".to_owned())),
    }
    fuzzed
}

/// Builds the binary with LTO, and without assertions or simulator hooks. On Linux it is the static one of the packages and the image.
fn build_as_shipped() -> Result<PathBuf, String> {
    if cfg!(target_os = "linux") {
        return musl::build().map_err(|e| e.to_string());
    }
    let is_built = passes(cargo(&["build", "--profile", "dist"]));
    is_built.then(|| target().join("dist/ottla")).ok_or_else(|| "it does not compile".to_owned())
}

/// Prints and counts the outcomes of checks.
fn tally_of(outcomes: impl IntoIterator<Item = (&'static str, Outcome)>) -> Tally {
    let mut tally = Tally::default();
    for (name, outcome) in outcomes {
        outcome.report(name);
        tally.record(name, outcome);
    }
    tally
}
