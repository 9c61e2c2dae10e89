//! `cargo dev check-install`: installs ottla as a user does, outside the checkout and without its cargo configuration.
//!
//! One install is from a Git repository and one from the output of `cargo package`. Each binary must serve kcat, and its
//! idle memory is reported. Both come from the working tree, so uncommitted changes count and the tree need not be a Git clone.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::install::command;
use crate::process::{Fallible, cargo, copy_sources, giving_way, quietly, root, target};
use crate::tally::Outcome;
use crate::trial_node::{self, TrialNode};

/// Only a node that hangs takes this long to start.
const START_TIMEOUT: Duration = Duration::from_secs(120);

/// Options of `cargo dev check-install`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only the installs from these sources
    sources: Vec<Source>,
    /// Builds with the release profile, as a user does; by default nothing is optimised
    #[arg(long)]
    release: bool,
    /// Installs nothing, and checks this binary instead
    #[arg(long, value_name = "FILE", conflicts_with_all = ["sources", "release"])]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Source {
    Package,
    Git,
}

impl Source {
    const ALL: [Source; 2] = [Source::Package, Source::Git];

    fn check(self, is_release: bool) -> (&'static str, Outcome) {
        let name = match self {
            Source::Package => "cargo install from the package",
            Source::Git => "cargo install --git",
        };
        let installed =
            |scratch: &Path| self.install(&root(), scratch, &target().join("check-install"), is_release);
        (name, check_binary(is_release, installed))
    }

    /// Installs the package in `tree` below `scratch` and returns the binary.
    fn install(self, tree: &Path, scratch: &Path, target_dir: &Path, is_release: bool) -> Fallible<PathBuf> {
        let copy = scratch.join("source");
        copy_sources(tree, &copy)?;
        // Cargo would reuse an earlier build: the files of a package have a fixed time, and it does not check those of a Git checkout.
        let profile = if is_release { "release" } else { "dev" };
        let mut clean = cargo(&["clean", "--workspace", "--profile", profile, "--manifest-path"]);
        clean.arg(copy.join("Cargo.toml")).arg("--target-dir").arg(target_dir);
        quietly(clean)?;
        let mut install = match self {
            Source::Package => {
                let mut script = command("sh", &["packaging/install-packages.sh"]);
                script.arg(packages(&copy, scratch)?);
                script
            }
            Source::Git => cargo(&["install", "--locked", "--git", &committed(&copy)?, "ottla"]),
        };
        install.args(["--quiet", "--root"]).arg(scratch).arg("--target-dir").arg(target_dir);
        if !is_release {
            install.args(["--debug", "--config", "profile.dev.package.'*'.opt-level=0"]);
            install.env("CARGO_PROFILE_DEV_DEBUG", "0").env("CARGO_INCREMENTAL", "0");
        }
        // This variable overrides every other source of compiler flags, the checkout's configuration included.
        quietly(giving_way(install.env("CARGO_ENCODED_RUSTFLAGS", "")))?;
        Ok(scratch.join("bin/ottla"))
    }
}

/// Returns true if every chosen install works.
pub(crate) fn run(args: &Args) -> bool {
    if let Some(binary) = &args.binary {
        return check_binary(false, |_| Ok(binary.clone())).report(&binary.to_string_lossy());
    }
    let sources = if args.sources.is_empty() { &Source::ALL[..] } else { &args.sources };
    let checked = sources.iter().map(|source| source.check(args.release));
    checked.filter(|(name, outcome)| !outcome.report(name)).count() == 0
}

/// Checks both installs, unoptimised, for `cargo dev test --all`.
pub(crate) fn check() -> [(&'static str, Outcome); 2] {
    Source::ALL.map(|source| source.check(false))
}

/// Packages ottla and its inner crates in `source`, and returns the directory with the `.crate` files. The install verifies them.
fn packages(source: &Path, scratch: &Path) -> Fallible<PathBuf> {
    let mut package = cargo(&["package", "--quiet", "--no-verify", "--allow-dirty"]);
    package.arg("--manifest-path").arg(source.join("Cargo.toml")).arg("--target-dir").arg(scratch);
    quietly(package)?;
    Ok(scratch.join("package"))
}

/// Turns `source` into a Git repository with one commit and returns its URL.
fn committed(source: &Path) -> Fallible<String> {
    let commit =
        ["-c", "user.name=ottla", "-c", "user.email=ottla@localhost", "commit", "--quiet", "--message=Check"];
    for step in [&["init", "--quiet"][..], &["add", "--all"], &commit] {
        let mut git = Command::new("git");
        // The user's hooks and signing settings do not apply, nor does the `GIT_DIR` of a hook that runs this command.
        git.env_clear().envs(std::env::var_os("PATH").map(|path| ("PATH", path)));
        git.arg("-C").arg(source).args(step);
        quietly(git)?;
    }
    Ok(format!("file://{}", source.display()))
}

/// Gets a binary from `install`, which may use an empty directory outside the checkout, and checks it.
fn check_binary(must_be_optimised: bool, install: impl FnOnce(&Path) -> Fallible<PathBuf>) -> Outcome {
    trial_node::in_scratch("check-install", &["git", "kcat"], |scratch| {
        serve_kcat(&install(scratch)?, scratch, must_be_optimised)
    })
}

fn serve_kcat(binary: &Path, scratch: &Path, must_be_optimised: bool) -> Fallible<()> {
    let node = TrialNode::start(command(binary, &["start"]), scratch, START_TIMEOUT)?;
    node.serve_kcat()?;
    match (node.is_optimised()?, must_be_optimised) {
        (false, true) => return Err("the banner reports an unoptimised build".into()),
        (is_optimised, _) => println!("the binary is {}optimised", if is_optimised { "" } else { "not " }),
    }
    if !cfg!(target_os = "linux") {
        println!("{}: idle memory is measured only on Linux", binary.display());
        return Ok(());
    }
    let status = fs::read_to_string(format!("/proc/{}/status", node.id()))?;
    let kib = |field: &str| {
        let value = status.lines().find_map(|line| line.strip_prefix(field)?.split_whitespace().nth(1));
        value.ok_or_else(|| format!("no {field} in the node's status"))
    };
    println!("idle memory: {} KiB anonymous, {} KiB file-backed", kib("RssAnon")?, kib("RssFile")?);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Installs, from each source, a crate whose checkout configuration sets `--cfg checkout`. Returns what the binary prints.
    fn install_both_ways(main: &str, builds: &Path) -> [Result<String, String>; 2] {
        let tree = tempfile::tempdir().unwrap();
        let package = concat!("name = \"ottla\"\nversion = \"", env!("CARGO_PKG_VERSION"), "\"\n");
        for (name, content) in [
            (
                "Cargo.toml",
                &*format!("[package]\n{package}edition = \"2024\"\ninclude = [\"/src/main.rs\"]\n"),
            ),
            ("Cargo.lock", &format!("version = 4\n\n[[package]]\n{package}")),
            (".cargo/config.toml", "[build]\nrustflags = [\"--cfg\", \"checkout\"]\n"),
            ("src/main.rs", main),
            ("src/unpackaged.txt", "text"),
        ] {
            let path = tree.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        std::os::unix::fs::symlink("/no/such/file", tree.path().join("dangling")).unwrap();
        // `cargo clean` rejects a directory that Cargo has not created.
        let target_dir = builds.join("target");
        Source::ALL.map(|source| {
            let scratch = tempfile::tempdir().unwrap();
            let binary = source.install(tree.path(), scratch.path(), &target_dir, false);
            quietly(Command::new(binary.map_err(|e| e.to_string())?))
        })
    }

    #[test]
    fn installs_do_not_see_the_flags_of_the_checkout() {
        let printed = install_both_ways(
            "fn main() { print!(\"{}\", cfg!(any(checkout, tokio_unstable))) }",
            tempfile::tempdir().unwrap().path(),
        );
        assert_eq!(printed, [Ok("false".to_owned()), Ok("false".to_owned())]);
    }

    #[test]
    fn a_second_install_builds_the_changed_source() {
        let target_dir = tempfile::tempdir().unwrap();
        for text in ["first", "second"] {
            let printed = install_both_ways(&format!("fn main() {{ print!({text:?}) }}"), target_dir.path());
            assert_eq!(printed, [Ok(text.to_owned()), Ok(text.to_owned())]);
        }
    }

    #[test]
    fn a_file_that_the_package_lacks_fails_that_install() {
        let [package, git] = install_both_ways(
            "fn main() { print!(include_str!(\"unpackaged.txt\")) }",
            tempfile::tempdir().unwrap().path(),
        );
        assert!(package.unwrap_err().contains("failed to compile"));
        assert_eq!(git.unwrap(), "text");
    }
}
