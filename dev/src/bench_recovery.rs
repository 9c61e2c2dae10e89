//! `cargo dev bench-recovery`: builds and installs what `compat-tests/bench_recovery.py` needs, and runs it.

use crate::install;
use crate::process::{build_release, passes, target};

/// Options of `cargo dev bench-recovery`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// How often each fault is injected
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Only the faults whose test name contains this text
    only: Option<String>,
}

/// Returns true if every recovery stayed within its bound.
pub(crate) fn run(args: &Args) -> bool {
    install::all();
    let mut bench = install::command(install::python(), &["compat-tests/bench_recovery.py"]);
    bench.args(["--runs", &args.runs.to_string()]).args(&args.only);
    bench.env("OTTLA_BIN", target().join("release/ottla"));
    build_release() && passes(bench)
}
