//! `cargo dev`: the developer's commands, one file each.
//!
//! A command is a module with `Args` (its options) and `run` (whether all went well); it gets a line in [`Command`] and
//! one in `main`. Nothing here is part of the product: it starts processes, prints, and knows the tree.
//! It does not link ottla, so that it starts at once. The commands that need the library are in `bin/dev-tools`.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // Those bans keep the product replayable.

mod bench_recovery;
mod check_install;
mod check_readme;
mod conda;
mod fix;
mod fuzz;
pub mod install;
pub mod instruction_counts;
mod lint;
#[cfg(target_os = "linux")]
pub mod musl;
mod phases;
pub mod process;
mod public_api;
mod regen;
mod release_checks;
mod soak;
mod tally;
mod test;
pub mod tiers;
mod tools;
mod trial_node;
mod verify;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::tools::Build;

/// The developer's commands.
#[derive(Parser)]
#[command(name = "cargo dev", bin_name = "cargo dev")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Format, lints, tidiness, tests: everything that must hold before a push. Writes nothing
    Verify(verify::Args),
    /// Formats, applies what clippy knows how to mend, regenerates what is derived
    Fix(fix::Args),
    /// Rewrites expected outputs and generated tables (UPDATE_EXPECT=1)
    Regen(regen::Args),
    /// Runs rustfmt, clippy, ruff and mypy on the files that are not exempt, and installs them if needed
    Lint(lint::Args),
    /// Installs ottla from Git and from its package, outside the checkout, and checks that it serves kcat
    CheckInstall(check_install::Args),
    /// Runs and times the two commands of the README in a clean copy of the checkout
    CheckReadme(check_readme::Args),
    /// Runs actionlint, cargo-deny and cargo-semver-checks, and installs them if needed
    CheckRelease(release_checks::Args),
    /// Builds a static Linux tarball, a Debian package, a wheel and a jar in target/dist
    #[cfg(target_os = "linux")]
    Dist(tools::Args),
    /// Runs the quick tests; --full and --all add more
    Test(test::Args),
    /// A real node on simulated clock, disk and network: power loss, kills, full disks, from one seed
    Sim(tools::Args),
    /// Mixed clients while the broker is killed and restarted; a checker looks for what was lost or doubled
    Soak(soak::Args),
    /// Decoders of foreign bytes, under LLVM's fuzzer for a bounded time
    Fuzz(fuzz::Args),
    /// Throughput, latency and cost of the broker, beside Apache Kafka's
    #[cfg(target_os = "linux")]
    Bench(tools::Args),
    /// Measures the time to recover from node, network and disk faults, and compares it with its bounds
    BenchRecovery(bench_recovery::Args),
}

/// Runs the command that the arguments of the process name.
pub fn main() -> ExitCode {
    let good = match Cli::parse().command {
        Command::Verify(args) => verify::run(&args),
        Command::Fix(args) => fix::run(&args),
        Command::Regen(args) => regen::run(&args),
        Command::Lint(args) => lint::run(&args),
        Command::CheckInstall(args) => check_install::run(&args),
        Command::CheckReadme(args) => check_readme::run(&args),
        Command::CheckRelease(args) => release_checks::run(&args),
        #[cfg(target_os = "linux")]
        Command::Dist(args) => tools::exec(Build::Test, "dist", &args),
        Command::Test(args) => test::run(&args),
        Command::Sim(args) => tools::exec(Build::Simulator, "sim", &args),
        Command::Soak(args) => soak::run(&args),
        Command::Fuzz(args) => fuzz::run(&args),
        #[cfg(target_os = "linux")]
        Command::Bench(args) => {
            tools::exec(Build::for_bench(&args, std::env::var_os("OTTLA_BIN").is_some()), "bench", &args)
        }
        Command::BenchRecovery(args) => bench_recovery::run(&args),
    };
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
