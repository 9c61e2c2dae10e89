//! Compares instruction counts with `benches/instructions.tsv`, if the conditions allow it. `dev-tools` counts them.
//!
//! The counts depend on the compiler, its settings, the C library's `memcpy` and `malloc`, and the code paths that the CPU selects.
//! Under other conditions a difference says nothing about the source, so the comparison is skipped.

use std::path::{Path, PathBuf};

use crate::install::command;
use crate::process::{found, passes_aside, quietly, root};
use crate::tally::Outcome;
use crate::tools::Build;

/// Starts the line of the baseline that names its platform.
pub const PLATFORM: &str = "# platform: ";
/// Ends the line of a part whose count is above its tolerance.
pub const GROWN: &str = "  TOO MANY";

/// Returns the path of the baseline.
pub fn file() -> PathBuf {
    root().join("benches/instructions.tsv")
}

/// Compares the instruction counts of hot parts with the baseline, if this machine and its build settings are the baseline's.
pub(crate) fn check() -> Outcome {
    if let Some(why) = why_incomparable() {
        return Outcome::Skipped(why);
    }
    let mut grown = Vec::new();
    let mut read = |line: &str| {
        grown.extend(line.split(' ').next().filter(|_| line.ends_with(GROWN)).map(str::to_owned));
    };
    let tools = Build::InstructionCounts.compile();
    if tools.is_some_and(|tools| passes_aside(command(tools, &["bench", "parts", "--check"]), &mut read)) {
        Outcome::Passed
    } else if grown.is_empty() {
        Outcome::Failed("the instructions could not be counted".to_owned())
    } else {
        Outcome::Failed(format!("above benches/instructions.tsv: {}", grown.join(", ")))
    }
}

/// Describes the compiler, the C library and the CPU of this machine.
pub fn platform() -> String {
    let two_words = |program: &str, argument: &str| {
        let output = quietly(command(program, &[argument])).unwrap_or_else(|_| "unknown".to_owned());
        output.split_whitespace().take(2).collect::<Vec<_>>().join(" ")
    };
    format!("{}, {}, {}", two_words("rustc", "--version"), two_words("getconf", "GNU_LIBC_VERSION"), cpu())
}

/// valgrind presents every x86-64 CPU with AVX2 as the same model.
fn cpu() -> String {
    #[cfg(target_arch = "x86_64")]
    if std::arch::is_x86_feature_detected!("avx2") {
        return "x86_64 with AVX2".to_owned();
    }
    std::env::consts::ARCH.to_owned()
}

/// Returns the platform that a baseline was counted on.
pub fn platform_of(baseline: &str) -> &str {
    baseline.lines().find_map(|line| line.strip_prefix(PLATFORM)).unwrap_or("an unknown platform")
}

/// Returns why counts of this machine cannot be compared with the baseline, or `None` if they can.
pub fn why_incomparable() -> Option<String> {
    if !found("valgrind") {
        return Some("valgrind is not installed".to_owned());
    }
    let variables = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    let variables: Vec<String> = variables.map(|(name, _)| name.to_string_lossy().into_owned()).collect();
    let baseline = std::fs::read_to_string(file()).unwrap_or_default();
    difference(platform_of(&baseline), &platform(), &variables, &outer_cargo_configs())
}

fn difference(baseline: &str, here: &str, variables: &[String], configs: &[PathBuf]) -> Option<String> {
    if baseline != here {
        return Some(format!("the baseline is for {baseline}, and this is {here}"));
    }
    if let Some(name) = variables.iter().find(|name| changes_the_counts(name)) {
        return Some(format!("{name} is set"));
    }
    let changes_the_build = |config: &&PathBuf| {
        let text = std::fs::read_to_string(config).unwrap_or_default();
        let keys = ["rustflags", "release", "[profile]", "incremental", "rustc =", "target ="];
        text.lines()
            .filter(|line| !line.starts_with('#'))
            .any(|line| keys.iter().any(|key| line.contains(key)))
    };
    configs.iter().find(changes_the_build).map(|config| format!("{} has build settings", config.display()))
}

fn changes_the_counts(variable: &str) -> bool {
    let is_incremental = || std::env::var_os(variable).is_none_or(|value| value != "0");
    variable.ends_with("RUSTFLAGS")
        || ["CARGO_PROFILE_DEV_OPT_", "CARGO_PROFILE_TEST_RELEASE_"].iter().any(|p| variable.starts_with(p))
        || ["CARGO_BUILD_TARGET", "OTTLA_IO_BACKEND"].contains(&variable)
        || (["CARGO_INCREMENTAL", "CARGO_BUILD_INCREMENTAL"].contains(&variable) && is_incremental())
}

/// Returns the paths at which cargo looks for configuration outside the checkout.
fn outer_cargo_configs() -> Vec<PathBuf> {
    let home = std::env::var_os("CARGO_HOME").map(PathBuf::from);
    let dirs: Vec<PathBuf> = root().ancestors().skip(1).map(|dir| dir.join(".cargo")).chain(home).collect();
    let files = |dir: &Path| [dir.join("config.toml"), dir.join("config")];
    dirs.iter().flat_map(|dir| files(dir)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CI: &str = "rustc 1.95.0, glibc 2.36, x86_64 with AVX2";

    #[test]
    fn another_platform_is_not_compared() {
        assert_eq!(difference(CI, CI, &[], &[]), None);
        let newer = CI.replace("1.95", "1.96");
        assert!(difference(CI, &newer, &[], &[]).unwrap().contains(&newer));
    }

    #[test]
    fn only_variables_that_change_the_optimised_build_prevent_the_comparison() {
        let with = |name: &str| difference(CI, CI, &[name.to_owned()], &[]);
        for name in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_PROFILE_DEV_OPT_LEVEL"] {
            assert_eq!(with(name), Some(format!("{name} is set")));
        }
        for name in ["CI", "CARGO_PROFILE_DEV_DEBUG", "CARGO_TARGET_DIR", "CARGO_BUILD_JOBS"] {
            assert_eq!(with(name), None);
        }
    }

    #[test]
    fn only_configuration_that_changes_the_optimised_build_prevents_the_comparison() {
        let dir = tempfile::tempdir().unwrap();
        let is_compared = |text: &str| {
            std::fs::write(dir.path().join("config.toml"), text).unwrap();
            difference(CI, CI, &[], &[dir.path().join("absent"), dir.path().join("config.toml")]).is_none()
        };
        assert!(is_compared("# rustflags\n[profile.dev]\ndebug = 0\n[net]\nretry = 5\n"));
        assert!(!is_compared("[build]\nrustflags = [\"-Ctarget-cpu=native\"]\n"));
        assert!(!is_compared("[profile.release]\ncodegen-units = 1\n"));
    }
}
