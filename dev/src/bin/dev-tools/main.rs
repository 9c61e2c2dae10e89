//! The commands of `cargo dev` that link ottla. `cargo dev` builds this binary and passes its arguments on.
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // Those bans keep the product replayable.

#[cfg(target_os = "linux")]
mod bench;
#[cfg(target_os = "linux")]
mod dist;
mod fuzz_seeds;
#[cfg(feature = "sim")]
mod sim;

use std::process::ExitCode;

use clap::Parser;
#[cfg(target_os = "linux")]
use ottla_dev::{install, instruction_counts, musl, process};

#[derive(Parser)]
#[command(name = "cargo dev", bin_name = "cargo dev")]
enum Command {
    #[cfg(target_os = "linux")]
    Bench(bench::Args),
    #[cfg(target_os = "linux")]
    Dist(dist::Args),
    FuzzSeeds(fuzz_seeds::Args),
    #[cfg(feature = "sim")]
    Sim(sim::Args),
}

fn main() -> ExitCode {
    let is_success = match Command::parse() {
        #[cfg(target_os = "linux")]
        Command::Bench(args) => bench::run(&args),
        #[cfg(target_os = "linux")]
        Command::Dist(args) => dist::run(&args),
        Command::FuzzSeeds(args) => fuzz_seeds::run(&args),
        #[cfg(feature = "sim")]
        Command::Sim(args) => sim::run(&args),
    };
    if is_success { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
