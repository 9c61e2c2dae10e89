//! `cargo dev verify`: what must hold before a push. It writes nothing but build outputs.

use crate::lint;
use crate::process::{cargo_test, integration_tests, passes, unit_tests};

/// Options of `cargo dev verify`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Every step, until one fails.
pub(crate) fn run(_: &Args) -> bool {
    passes(cargo_test(&["--test", "tidy"]))
        && lint::run_all()
        && [unit_tests(), integration_tests(), cargo_test(&["--doc"])].into_iter().all(passes)
}
