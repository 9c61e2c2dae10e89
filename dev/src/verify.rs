//! `cargo dev verify`: what must hold before a push. It writes nothing but build outputs.

use crate::lint;
use crate::process::{cargo, doc_tests, passes, rust_tests};

/// Options of `cargo dev verify`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Every step, until one fails.
pub(crate) fn run(_: &Args) -> bool {
    passes(cargo(&["test", "--package", "ottla-dev", "--test", "tidy"]))
        && lint::run_all()
        && [rust_tests(), doc_tests()].into_iter().all(passes)
}
