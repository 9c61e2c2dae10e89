//! `cargo dev fix`: what a machine can mend.

use crate::process::{Profile, cargo, passes};
use crate::regen;

/// Options of `cargo dev fix`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Lints first, then format what they left, then what is derived.
pub(crate) fn run(_: &Args) -> bool {
    let lints = ["clippy", "--fix", "--allow-dirty", "--allow-staged", "--all-targets"];
    passes(cargo(&[&lints[..], &Profile::TestRelease.options()].concat()))
        && passes(cargo(&["fmt", "--all"]))
        && regen::run(&regen::Args { filter: None })
}
