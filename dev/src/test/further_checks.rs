//! What `cargo dev test --all` adds to `--full`.

use std::path::{Path, PathBuf};

use super::plan::Plan;
use super::python;
use crate::phases::Phases;
use crate::process::{cargo, passes, target};
use crate::tally::{Outcome, Tally};
use crate::tools::Build;
use crate::{
    check_install, check_readme, conda, fuzz, install, instruction_counts, musl, release_checks, tiers,
};

/// The conda-forge packages that the chart's tests need. `compat-tests/rig/kube_api.py` names the same versions.
const KUBERNETES: [(&str, &str); 3] =
    [("kubernetes-helm", "4.2.0"), ("kubernetes-server", "1.34.3"), ("etcd", "3.4.16")];

/// `compat-tests/rig/postgres.py` names the same version.
const POSTGRESQL_VERSION: &str = "18.6";

/// Returns the results of the fuzz targets, and adds the others to `checks`.
pub(super) fn run(plan: &Plan, phases: &Phases, can_fuzz: bool, checks: &mut Tally) -> Tally {
    let (fuzzed, shipped) = std::thread::scope(|scope| {
        let installs = scope.spawn(|| phases.run("both installs", || Tally::of(check_install::check())));
        // These mostly wait, which leaves the cores to the installs. So their number of workers does not depend on the cores either.
        checks.merge(
            phases.run("runbooks", || python::run(plan, &plan.binary(), tiers::RUNBOOKS, &["-n", "4"])),
        );
        checks.merge(phases.run("long mirroring tests", || long_mirroring_tests(plan)));
        checks.merge(phases.run("test packages", || python::run(plan, &plan.binary(), tiers::PACKAGES, &[])));
        checks.merge(phases.run("Helm chart", || helm_chart(plan)));
        checks.merge(phases.run("Connect pipelines", || connect_pipelines(plan)));
        let counts = phases.run("instruction counts", instruction_counts::check);
        checks.merge(Tally::of([("instruction counts", counts)]));
        checks.merge(Tally::of([(
            "build without features",
            phases.run("no features", check_without_features),
        )]));
        let shipped = phases.run("build as shipped", build_as_shipped);
        let fuzzed = phases.run("fuzz targets", || run_fuzzers(can_fuzz));
        checks.merge(Tally::of(phases.run("release checks", release_checks::check)));
        checks.merge(installs.join().expect("it does not panic"));
        (fuzzed, shipped)
    });
    if let Ok(binary) = &shipped
        && cfg!(target_os = "linux")
    {
        checks.merge(Tally::of([("release archives", phases.run("release archives", || pack(binary)))]));
    }
    checks.merge(match shipped {
        Ok(binary) => phases.run("tests of the shipped build", || {
            python::run(plan, &binary, &format!("test_under_load.py {}", tiers::MIXED_RELEASES), &[])
        }),
        Err(why) => Tally::of([("shipped build", Outcome::Failed(why))]),
    });
    // It runs alone, because health reports a node that is starved of CPU time.
    checks.merge(phases.run("rehearsal", || python::run(plan, &plan.binary(), tiers::REHEARSAL, &[])));
    // Nothing runs beside it, so that its times are those of an idle machine.
    checks.merge(Tally::of([phases.run("the README's commands", check_readme::check)]));
    fuzzed
}

/// Installs Kafka 2.8, and runs the mirroring tests that need a Kafka broker or thousands of topics.
fn long_mirroring_tests(plan: &Plan) -> Tally {
    match install::maven_class_path("kafka-2.8") {
        Ok(_) => python::run(plan, &plan.binary(), tiers::LONG_MIRRORING, &[]),
        Err(why) => Tally::of([("long mirroring tests", Outcome::Skipped(why))]),
    }
}

/// Installs Helm, kube-apiserver and etcd, and tests the chart with them.
fn helm_chart(plan: &Plan) -> Tally {
    match KUBERNETES.into_iter().try_for_each(|(name, version)| conda::install(name, version, &[]).map(drop))
    {
        Ok(()) => python::run(plan, &plan.binary(), tiers::HELM_CHART, &[]),
        Err(why) => Tally::of([("Helm chart", Outcome::Skipped(why))]),
    }
}

/// Installs the connectors, PostgreSQL and pyiceberg, and runs the pipelines of the Kafka Connect guide.
fn connect_pipelines(plan: &Plan) -> Tally {
    let installed = install::connect_plugins()
        .and_then(|()| conda::install("postgresql", POSTGRESQL_VERSION, &[]))
        .and_then(|_| {
            install::python_environment("pyiceberg-venv", &["compat-tests/connect/requirements.txt"])
        });
    match installed {
        Ok(()) => python::run(plan, &plan.binary(), tiers::CONNECT_PIPELINES, &[]),
        Err(why) => Tally::of([("Connect pipelines", Outcome::Skipped(why))]),
    }
}

/// Every other build has the default features, and would not notice code that needs one of them by mistake.
fn check_without_features() -> Outcome {
    let compiles = passes(cargo(&["check", "--package", "ottla", "--no-default-features"]));
    if compiles { Outcome::Passed } else { Outcome::Failed("it does not compile".to_owned()) }
}

/// Runs `cargo dev dist` with the shipped binary. The upgrade of a dependency can break it, through the licence notices.
fn pack(binary: &Path) -> Outcome {
    let is_packed = Build::Test.compile().is_some_and(|tools| {
        let mut dist = install::command(tools, &["dist", "--binary"]);
        dist.arg(binary);
        passes(dist)
    });
    if is_packed { Outcome::Passed } else { Outcome::Failed("`cargo dev dist` failed".to_owned()) }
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
