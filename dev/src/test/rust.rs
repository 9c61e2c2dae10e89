//! Selects and runs the Rust tests. Each runs in one of three groups: simulated, in real time, or if the machine has what it needs.

use std::net::TcpListener;
use std::process::Command;

use super::plan::Plan;
use crate::process::{found, giving_way, passes, passes_aside, passes_reading};
use crate::tally::{Outcome, Tally};
use crate::tiers::{SIMULATED, SLOW_RUST_TESTS, Tier};
use crate::{install, lint};

/// Returns true if the machine has what a test needs.
type Condition = fn() -> bool;

/// A Rust test cannot report a skip once it runs, so a test that needs something of the machine is marked `#[ignore]`. `--full` runs
/// it where its condition holds, and counts it as skipped elsewhere.
const CONDITIONAL: [(&str, Condition); 5] = [
    ("wire::java::", || install::java_messages().is_some()),
    ("who_listens_on_every_address_takes_ipv4", has_ipv6),
    ("listens_on_both_loopback_addresses", has_ipv6),
    ("the_debian_package_", || found("dpkg-deb")),
    ("lint::tests::with_linters::", || lint::set_up().is_ok()),
];

fn has_ipv6() -> bool {
    TcpListener::bind("[::1]:0").is_ok()
}

/// The tests whose names contain one of `only`, and none of `skip`.
struct Filter {
    only: Vec<&'static str>,
    skip: Vec<&'static str>,
}

impl Filter {
    /// The simulated tests of a plan, or its other tests except for the conditional ones.
    fn new(plan: &Plan, is_simulated: bool) -> Filter {
        let slow = SLOW_RUST_TESTS.iter().copied().filter(|name| name.contains(SIMULATED) == is_simulated);
        let mut filter = match is_simulated {
            true => Filter { only: vec![SIMULATED], skip: Vec::new() },
            false => Filter {
                only: vec![""],
                skip: CONDITIONAL.map(|it| it.0).into_iter().chain([SIMULATED]).collect(),
            },
        };
        if plan.tier == Tier::Quick {
            filter.skip.extend(slow);
        } else if !plan.has_quick {
            filter.only = slow.collect();
        }
        filter
    }

    /// The arguments of Rust's test harness.
    fn arguments(&self) -> Vec<&'static str> {
        assert!(!self.only.is_empty(), "the harness would run every test");
        self.only.iter().copied().chain(self.skip.iter().flat_map(|name| ["--skip", name])).collect()
    }
}

/// Compiles the tests at a low priority. Running them reports a compilation error.
pub(super) fn compile(plan: &Plan) {
    let mut build = plan.profile.rust_tests();
    build.arg("--no-run");
    if plan.tier == Tier::Quick {
        // The smoke tests end long before this build, and minutes of silence would look like a hang.
        passes(giving_way(&build));
    } else {
        passes_aside(build, &mut |_| {});
    }
}

/// Runs the simulated tests at a low priority.
pub(super) fn simulated(plan: &Plan) -> Tally {
    run(plan, passes_aside, plan.profile.rust_tests(), &Filter::new(plan, true).arguments())
}

/// Runs all other tests.
pub(super) fn real_time(plan: &Plan) -> Tally {
    let tests = |arguments: &[&str]| run(plan, passes_reading, plan.profile.rust_tests(), arguments);
    let mut tally = tests(&Filter::new(plan, false).arguments());
    if plan.tier == Tier::Quick {
        return tally;
    }
    tally.merge(run(plan, passes_reading, plan.profile.doc_tests(), &[]));
    let (runnable, skipped): (Vec<_>, Vec<_>) = CONDITIONAL.into_iter().partition(|(_, can_run)| can_run());
    for (chosen, option) in [(runnable, Some("--include-ignored")), (skipped, None)] {
        if !chosen.is_empty() {
            tally.merge(tests(&chosen.into_iter().map(|(name, _)| name).chain(option).collect::<Vec<_>>()));
        }
    }
    tally
}

fn run(
    plan: &Plan,
    execute: fn(Command, &mut dyn FnMut(&str)) -> bool,
    mut tests: Command,
    arguments: &[&str],
) -> Tally {
    let mut tally = Tally::default();
    tests
        .args(["--no-fail-fast", "--"])
        .args((plan.tier == Tier::Quick).then_some("--quiet"))
        .args(arguments);
    plan.seed(&mut tests);
    if let Some(classpath) = install::java_messages() {
        tests.env("OTTLA_JAVA_MESSAGES_CP", classpath);
    }
    if !execute(tests, &mut |line| tally.read_rust(line)) && tally.failed == 0 {
        let why = "the tests do not compile, or one of them aborted its process".to_owned();
        tally.record("cargo test", Outcome::Failed(why));
    }
    tally
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How often `cargo dev test` with these options runs the test `name`.
    fn runs(options: &str, name: &str) -> usize {
        let is_in = |parts: &[&str]| parts.iter().any(|part| name.contains(part));
        let filters = [true, false].map(|is_simulated| Filter::new(&Plan::of(options), is_simulated));
        filters.iter().filter(|filter| is_in(&filter.only) && !is_in(&filter.skip)).count()
    }

    #[test]
    fn the_quick_tier_and_the_rest_run_each_test_of_the_full_tier_once() {
        for name in SLOW_RUST_TESTS {
            assert_eq!(["", "--rest", "--full"].map(|options| runs(options, name)), [0, 1, 1], "{name}");
        }
        for name in ["wire::frame::tests::a_test", "sim::disk::tests::a_test"] {
            assert_eq!(["", "--rest", "--full"].map(|options| runs(options, name)), [1, 0, 1], "{name}");
        }
    }
}
