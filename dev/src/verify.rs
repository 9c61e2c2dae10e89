//! `cargo dev verify`: what must hold before a push. It writes nothing but build outputs.

use crate::lint;
use crate::process::{Profile, cargo, passes};

/// Options of `cargo dev verify`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Every step, until one fails.
pub(crate) fn run(_: &Args) -> bool {
    passes(cargo(&["test", "--package", "ottla-dev", "--test", "tidy"]))
        && lint::run_all()
        && [Profile::TestRelease.rust_tests(), Profile::TestRelease.doc_tests()].into_iter().all(passes)
}
