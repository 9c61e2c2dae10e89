//! Builds and starts `dev-tools`, the binary with the commands that link ottla.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::PathBuf;
use std::process::Command;

use crate::process::{Profile, cargo, passes, target};

const BINARY: &str = "dev-tools";

/// The arguments of a command that `dev-tools` parses.
#[derive(clap::Args)]
#[command(disable_help_flag = true)]
pub(crate) struct Args {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    arguments: Vec<OsString>,
}

/// How `dev-tools` is compiled.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Build {
    /// As for the tests, whose libraries it shares.
    Test,
    /// The same, with the workloads and checkers of the simulator optimised, which a campaign repays.
    Simulator,
    /// As for the tests, but optimised itself: it instantiates generic code whose instructions are counted.
    InstructionCounts,
    /// For release, with the broker. A load generator must not be the bottleneck.
    Release,
}

impl Build {
    /// Returns the build that `cargo dev bench` needs for these arguments. `has_binary` is true if `OTTLA_BIN` names the broker.
    pub(crate) fn for_bench(args: &Args, has_binary: bool) -> Build {
        let has = |word: &str| args.arguments.iter().any(|argument| argument == word);
        // `scale`, `balance` and `sites` generate little load, so any build can measure a given binary.
        let needs_no_release = (["scale", "balance", "sites"].into_iter().any(has) && has_binary)
            || ["chart", "--help", "-h"].into_iter().any(has);
        if args.arguments.is_empty() || needs_no_release {
            Build::Test
        } else if has("parts") {
            Build::InstructionCounts
        } else {
            Build::Release
        }
    }

    /// Compiles the binary, and returns its path.
    pub(crate) fn compile(self) -> Option<PathBuf> {
        if self == Build::Release {
            let mut build = cargo(&["build", "--release", "--package", "ottla", "--package", "ottla-dev"]);
            build.args(["--features", "ottla-dev/tools", "--bin", "ottla", "--bin", BINARY]);
            return passes(build).then(|| target().join("release").join(BINARY));
        }
        let mut build = Profile::TestRelease.cargo("build", &["--bin", BINARY]);
        match self {
            Build::Simulator => {
                build.args(["--config", "profile.test-release.package.ottla-sim.opt-level=2"])
            }
            Build::InstructionCounts => {
                build.args(["--config", "profile.test-release.package.ottla-dev.opt-level=2"])
            }
            Build::Test | Build::Release => &mut build,
        };
        passes(build).then(|| Profile::TestRelease.output().join(BINARY))
    }
}

/// Replaces this process with `dev-tools COMMAND`. Returns only if that fails.
pub(crate) fn exec(build: Build, command: &str, args: &Args) -> bool {
    if let Some(binary) = build.compile() {
        let error = Command::new(&binary).arg(command).args(&args.arguments).exec();
        println!("{}: {error}", binary.display());
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_benchmark_with_load_needs_the_release_build() {
        let args = |line: &str| Args { arguments: line.split_whitespace().map(OsString::from).collect() };
        let build = |line: &str| Build::for_bench(&args(line), false);
        assert_eq!(["", "--help", "chart"].map(build), [Build::Test; 3]);
        assert_eq!(build("parts --check"), Build::InstructionCounts);
        assert_eq!(["--runs 3 fetch", "headline", "scale"].map(build), [Build::Release; 3]);
        assert_eq!(Build::for_bench(&args("scale"), true), Build::Test);
        assert_eq!(Build::for_bench(&args("balance"), true), Build::Test);
        assert_eq!(Build::for_bench(&args("sites --parts bulk"), true), Build::Test);
        assert_eq!(Build::for_bench(&args("fetch"), true), Build::Release);
    }
}
