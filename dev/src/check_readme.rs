//! `cargo dev check-readme`: runs the README's two commands in a clean copy of the checkout, and prints how long they take.
//!
//! The check fails if the second command compiles anything of the first again. It does not judge the times.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use crate::phases::Phases;
use crate::process::{Fallible, copy_sources, root};
use crate::tally::Outcome;
use crate::trial_node::{self, TrialNode};

/// Only a build that hangs takes this long.
const BUILD_TIMEOUT: Duration = Duration::from_secs(2 * 3600);

/// Options of `cargo dev check-readme`.
#[derive(clap::Args)]
pub(crate) struct Args {}

/// Returns true if both commands work.
pub(crate) fn run(_: &Args) -> bool {
    let (name, outcome) = check();
    outcome.report(name)
}

pub(crate) fn check() -> (&'static str, Outcome) {
    ("the README's commands", trial_node::in_scratch("check-readme", &["kcat"], follow_readme))
}

fn follow_readme(scratch: &Path) -> Fallible<()> {
    let clone = scratch.join("ottla");
    copy_sources(&root(), &clone)?;
    let readme = fs::read_to_string(clone.join("README.md"))?;
    let [start, test] = commands(&readme).ok_or("the README lacks `cargo run` or `cargo dev test`")?;
    let (phases, began) = (Phases::new(), Instant::now());
    phases.run(start, || {
        let node = TrialNode::start(as_typed(start, &clone), scratch, BUILD_TIMEOUT)?;
        if node.is_optimised()? {
            return Err("the banner does not say that the build is unoptimised".into());
        }
        node.serve_kcat()
    })?;
    let built = libraries(&clone)?;
    let run_tests = || match as_typed(test, &clone).status()? {
        status if status.success() => Fallible::Ok(()),
        status => Err(format!("`{test}` failed: {status}").into()),
    };
    phases.run(test, run_tests)?;
    let both = began.elapsed().as_secs();
    phases.run(&format!("{test}, again"), run_tests)?;
    phases.summarize();
    println!("both commands: {both} s");
    let rebuilt: Vec<PathBuf> =
        libraries(&clone)?.symmetric_difference(&built).map(|it| it.0.clone()).collect();
    if rebuilt.is_empty() { Ok(()) } else { Err(format!("`{test}` compiled {rebuilt:?} again").into()) }
}

/// The README's first `cargo run` and its first `cargo dev test`, without their comments.
fn commands(readme: &str) -> Option<[&str; 2]> {
    let first =
        |start: &str| Some(readme.lines().find(|line| line.starts_with(start))?.split('#').next()?.trim());
    Some([first("cargo run ")?, first("cargo dev test")?])
}

/// A command line in a shell that is in `clone`, and that has none of the variables with which `cargo dev` and CI change a build.
fn as_typed(line: &str, clone: &Path) -> Command {
    let mut words = line.split_whitespace();
    let mut command = Command::new(words.next().unwrap_or_default());
    command.args(words).current_dir(clone);
    let changes_build = |name: &str| {
        ["CI", "CARGO_INCREMENTAL", "CARGO_TARGET_DIR"].contains(&name)
            || ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.starts_with(prefix))
    };
    for (name, _) in std::env::vars_os().filter(|(name, _)| changes_build(&name.to_string_lossy())) {
        command.env_remove(name);
    }
    command
}

/// Each build of the root crate's library, with its time. Cargo compiles it again after any crate that it depends on.
fn libraries(clone: &Path) -> Fallible<BTreeSet<(PathBuf, SystemTime)>> {
    let mut libraries = BTreeSet::new();
    for unit in fs::read_dir(clone.join("target/debug/build/ottla"))? {
        let unit = unit?;
        let library = unit.path().join(format!("out/libottla-{}.rlib", unit.file_name().display()));
        if library.exists() {
            libraries.insert((library.clone(), library.metadata()?.modified()?));
        }
    }
    if libraries.is_empty() { Err("target/debug/build has no build of ottla".into()) } else { Ok(libraries) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::{Profile, cargo, quietly};

    /// Every package that a build with these options compiles, with its features.
    fn packages(options: &[&str]) -> BTreeSet<String> {
        let tree = ["tree", "--locked", "--prefix=none", "--format={p} {f}"];
        let listed = quietly(cargo(&[&tree[..], options].concat())).unwrap();
        listed.lines().map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    }

    /// A dev-dependency that enables a feature of a shared dependency would have the tests compile the server again.
    #[test]
    fn the_tests_use_the_features_of_the_readme_build() {
        let readme = fs::read_to_string(root().join("README.md")).unwrap();
        let [start, _] = commands(&readme).unwrap();
        let options = start.split_whitespace().skip(2).take_while(|word| *word != "--");
        let first = packages(&options.chain(["--edges=no-dev"]).collect::<Vec<_>>());
        let second = packages(&Profile::Dev.options()[2..]);
        assert!(first.len() > 100, "{first:?}");
        assert_eq!(first.difference(&second).collect::<Vec<_>>(), [""; 0]);
    }
}
