//! Runs the tests in `compat-tests/`.

use std::path::Path;
use std::process::Command;

use super::plan::Plan;
use crate::install;
use crate::process::passes_reading;
use crate::tally::{Outcome, Tally};
use crate::tiers::{self, Tier};

/// A worker runs up to three JVMs.
const WORKERS_MAX: usize = 6;

/// Runs the client tests of the plan's tier.
pub(super) fn clients(plan: &Plan) -> Tally {
    if plan.tier == Tier::Quick {
        return pytest(
            plan,
            &install::smoke_python(),
            &plan.binary(),
            tiers::SMOKE,
            &["-n", "0", "--durations=1"],
        );
    }
    let (workers, without_smoke) =
        (workers(&plan.against).to_string(), format!("--ignore-glob=*/{}", tiers::SMOKE));
    let mut options = vec!["--against", &plan.against, "-n", &workers];
    if plan.tier < Tier::All && plan.pytest.is_empty() && plan.against == "ottla" {
        options.extend(["-m", "not long"]);
    }
    if !plan.has_quick {
        options.push(&without_smoke);
    }
    options.extend(plan.pytest.iter().map(String::as_str));
    run(plan, &plan.binary(), tiers::CLIENTS, &options)
}

/// Runs the tests in `files`, a list of patterns with spaces between them, against `binary`.
pub(super) fn run(plan: &Plan, binary: &Path, files: &str, options: &[&str]) -> Tally {
    pytest(plan, &install::python(), binary, files, options)
}

/// Returns the number of pytest workers: one per core, because a cluster under load fills one.
/// Apache Kafka's clusters need the machine to themselves.
fn workers(against: &str) -> usize {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    if against == "kafka" { 0 } else { WORKERS_MAX.min(cores) }
}

fn pytest(plan: &Plan, python: &Path, binary: &Path, files: &str, options: &[&str]) -> Tally {
    let mut tally = Tally::default();
    if !python.exists() {
        tally.record("all client tests", Outcome::Skipped("the Python clients are missing".to_owned()));
        return tally;
    }
    let mut pytest = Command::new(python);
    pytest.args(["-m", "pytest", "compat-tests", "-o", &format!("python_files={files}")]).args(options);
    pytest.env("OTTLA_BIN", binary).env("PYTHONUNBUFFERED", "1");
    plan.seed(&mut pytest);
    if !passes_reading(pytest, &mut |line| tally.read_pytest(line)) && tally.failed == 0 {
        tally.record("pytest", Outcome::Failed("it exited with an error; see its output".to_owned()));
    }
    tally
}
