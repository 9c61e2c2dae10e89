//! `cargo dev verify`: what must hold before a push. It writes nothing but build outputs.

use crate::lint;
use crate::process::{cargo, passes};

/// Options of `cargo dev verify`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Every step, until one fails.
pub(crate) fn run(_: &Args) -> bool {
    passes(cargo(&["test", "--quiet", "--test", "tidy"]))
        && lint::run_all()
        && passes(cargo(&["test", "--quiet", "--all-features"]))
}
