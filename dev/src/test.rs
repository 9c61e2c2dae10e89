//! `cargo dev test`: builds, installs what real clients need, and runs the tests of a [tier](crate::tiers).
//!
//! Clients and brokers wait for each other most of the time, so whatever has no deadline runs beside them at a low priority.
//!
//! The run ends with what it left out, the names of the failed tests, and then the sum, alone on the last line:
//! `N passed, N failed, N skipped`. In CI (`CI=true`) a skipped check or compatibility test fails the run: there, everything can be installed.

mod further_checks;
mod plan;
mod python;
mod rust;

pub(crate) use self::plan::Args;
use self::plan::Plan;
use crate::install::{self, Missing};
use crate::lint;
use crate::phases::Phases;
use crate::process::passes;
use crate::tally::{Outcome, Tally};
use crate::tiers::Tier;

/// Returns true if nothing failed.
pub(crate) fn run(args: &Args) -> bool {
    let ci = std::env::var("CI").is_ok_and(|v| v == "true" || v == "1");
    let plan = &Plan::new(args);
    plan.replay_hint().inspect(|hint| println!("{hint}"));
    let [mut rust, mut fuzzed, mut compat, mut checks] = <[Tally; 4]>::default();
    let phases = &Phases::new();
    let missing = std::thread::scope(|scope| {
        let install = if plan.tier == Tier::Quick { install::smoke } else { install::all };
        let installs = plan.has_clients.then(|| scope.spawn(move || phases.run("install clients", install)));
        let build = || passes(plan.profile.cargo("build", &["--bin", "ottla"]));
        let is_built = !plan.needs_binary() || phases.run("build the binary", build);
        if !is_built {
            rust.record("build", Outcome::Failed("it does not compile".to_owned()));
        }
        // The installs mostly wait for the network, so the next compilation does not wait for them.
        let beside = plan.has_rust.then(|| {
            scope.spawn(move || {
                phases.run("build the Rust tests", || rust::compile(plan));
                let linted = plan.has_linters().then(|| Tally::of(phases.run("linters", lint::check)));
                // These do not hold Cargo's build lock, so they can continue beside the other Rust tests.
                (scope.spawn(move || phases.run("simulated Rust tests", || rust::simulated(plan))), linted)
            })
        });
        let missing = installs.map(|it| it.join().expect("it does not panic")).unwrap_or_default();
        if plan.has_clients && is_built {
            compat.merge(phases.run("compatibility tests", || python::clients(plan)));
        }
        if let Some(beside) = beside {
            let (simulated, linted) = beside.join().expect("it does not panic");
            checks.merge(linted.unwrap_or_default());
            rust.merge(phases.run("other Rust tests", || rust::real_time(plan)));
            rust.merge(simulated.join().expect("it does not panic"));
        }
        missing
    });
    if plan.tier == Tier::All {
        let can_fuzz = !missing.iter().any(|Missing { what, .. }| *what == install::FUZZER);
        fuzzed = further_checks::run(plan, phases, can_fuzz, &mut checks);
    }
    phases.summarize();
    let is_incomplete = compat.skipped + checks.skipped > 0 || !missing.is_empty();
    if rust.skipped > 0 {
        println!(
            "the skipped Rust tests are marked #[ignore]: they run only by hand, or need what this machine lacks"
        );
    }
    let mut all = Tally::default();
    let groups =
        [("Rust tests", rust), ("fuzz targets", fuzzed), ("compatibility tests", compat), ("checks", checks)];
    for (what, tally) in groups.into_iter().filter(|(_, tally)| !tally.is_empty()) {
        println!("{what}: {}", tally.counts());
        all.merge(tally);
    }
    plan.left_out().iter().for_each(|line| println!("{line}"));
    for Missing { what, why } in &missing {
        println!("not installed, and what needs it skipped: {what}: {why}");
    }
    if ci && plan.against == "ottla" && is_incomplete {
        all.record("CI", Outcome::Failed("no check or compatibility test may be skipped".to_owned()));
    }
    plan.replay_hint().inspect(|hint| println!("{hint}"));
    println!("{}", all.summary());
    all.failed == 0
}
