//! `cargo dev check-release`: checks the workflows, the dependencies' licences and the library's public API.

use std::error::Error;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::conda;
use crate::install::{command, compat, go_program};
use crate::process::{TEST_BUILD, cargo, passes, quietly, root, target};
use crate::tally::Outcome;

type Fallible<T> = Result<T, Box<dyn Error>>;

/// The commit of release 0.2.0. Programs that compile against it must keep compiling.
const BASELINE: &str = "163ea1b";

/// A pinned tool and the check that it runs.
struct Tool {
    name: &'static str,
    version: &'static str,
    /// The import path, if the tool is a Go program and not a crate.
    go_package: Option<&'static str>,
    check: fn(Command) -> Fallible<Outcome>,
}

const TOOLS: [Tool; 3] = [
    Tool {
        name: "actionlint",
        version: "1.7.12",
        go_package: Some("github.com/rhysd/actionlint/cmd/actionlint"),
        check: workflows,
    },
    Tool { name: "cargo-deny", version: "0.19.0", go_package: None, check: dependencies },
    // This version must support the rustdoc JSON format of the `rust-version` in Cargo.toml.
    Tool { name: "cargo-semver-checks", version: "0.51.0", go_package: None, check: public_api },
];

/// Options of `cargo dev check-release`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Runs only this check
    #[arg(value_parser = TOOLS.map(|tool| tool.name))]
    name: Option<String>,
}

/// Returns true if every selected check passed.
pub(crate) fn run(args: &Args) -> bool {
    let selected = TOOLS.iter().filter(|tool| args.name.as_deref().is_none_or(|name| name == tool.name));
    selected.filter(|tool| !tool.run().report(tool.name)).count() == 0
}

/// Runs every check.
pub(crate) fn check() -> Vec<(&'static str, Outcome)> {
    TOOLS.iter().map(|tool| (tool.name, tool.run())).collect()
}

impl Tool {
    fn run(&self) -> Outcome {
        match self.install() {
            Ok(program) => {
                (self.check)(Command::new(program)).unwrap_or_else(|e| Outcome::Failed(e.to_string()))
            }
            Err(why) => Outcome::Skipped(format!("the tool cannot be installed: {why}")),
        }
    }

    fn install(&self) -> Result<PathBuf, String> {
        let prefix = conda::prefix(self.name, self.version);
        let program = prefix.join("bin").join(self.name);
        if !program.exists()
            && let Err(why) = conda::install(self.name, self.version, &[])
        {
            println!("{why}\nCompiling {} {} instead", self.name, self.version);
            quietly(self.source_build(&prefix)?)?;
        }
        Ok(program)
    }

    fn source_build(&self, prefix: &Path) -> Result<Command, String> {
        if let Some(package) = self.go_package {
            let mut install = command(go_program()?, &["install", &format!("{package}@v{}", self.version)]);
            install.env("GOBIN", prefix.join("bin"));
            return Ok(install);
        }
        let mut install = cargo(&["install", "--locked", self.name, "--version", self.version, "--root"]);
        install.arg(prefix);
        Ok(install)
    }
}

fn outcome_of(tool: Command) -> Outcome {
    if passes(tool) { Outcome::Passed } else { Outcome::Failed("see the tool's output".to_owned()) }
}

fn workflows(mut actionlint: Command) -> Fallible<Outcome> {
    // Without file names, actionlint needs a Git repository.
    for workflow in fs::read_dir(root().join(".github/workflows"))? {
        actionlint.arg(workflow?.path());
    }
    Ok(outcome_of(actionlint))
}

fn dependencies(mut deny: Command) -> Fallible<Outcome> {
    deny.args(["--locked", "check", "licenses", "bans", "sources"]);
    Ok(outcome_of(deny))
}

fn public_api(mut semver: Command) -> Fallible<Outcome> {
    if quietly(command("git", &["cat-file", "-e", &format!("{BASELINE}^{{commit}}")])).is_err() {
        return Ok(Outcome::Skipped(format!("commit {BASELINE} is missing; clone the full Git history")));
    }
    let rustc = quietly(command("rustc", &["--version"]))?;
    let cache = compat().join(format!("public-api-{}", rustc.split_whitespace().nth(1).unwrap_or_default()));
    let (baseline, current) = (cache.join(format!("{BASELINE}.json")), cache.join("current.json"));
    fs::create_dir_all(&cache)?;
    if !baseline.exists() {
        let (source, archive) = (cache.join(BASELINE), cache.join("baseline.tar"));
        fs::create_dir_all(&source)?;
        quietly(command("git", &["archive", "--output", &archive.to_string_lossy(), BASELINE]))?;
        quietly(command("tar", &["-xf", &archive.to_string_lossy(), "-C", &source.to_string_lossy()]))?;
        use_current_profiles(&source.join("Cargo.toml"))?;
        write_rustdoc_json(&source, &baseline)?;
    }
    write_rustdoc_json(&root(), &current)?;
    // By Cargo's rules a new 0.x version may break anything, so the tool would check nothing.
    semver.args(["semver-checks", "--release-type", "minor"]);
    semver.arg("--baseline-rustdoc").arg(baseline).arg("--current-rustdoc").arg(current);
    Ok(outcome_of(semver))
}

/// Replaces the end of a manifest, from its first profile, with this checkout's, so that both share compiled dependencies.
fn use_current_profiles(manifest: &Path) -> Fallible<()> {
    let (old, current) = (fs::read_to_string(manifest)?, fs::read_to_string(root().join("Cargo.toml"))?);
    let start = |text: &str| text.find("\n[profile.").unwrap_or(text.len());
    Ok(fs::write(manifest, [&old[..start(&old)], &current[start(&current)..]].concat())?)
}

/// Documents a package with its lock file and the shared target directory. cargo-semver-checks would use neither.
fn write_rustdoc_json(package: &Path, out: &Path) -> Fallible<()> {
    // Only rustdoc gets the variable. Build scripts watch it, so Cargo would recompile most dependencies.
    let wrapper = out.with_file_name("rustdoc");
    fs::write(&wrapper, "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n")?;
    fs::set_permissions(&wrapper, fs::Permissions::from_mode(0o755))?;
    // Cargo takes this file as proof that rustdoc's output is up to date.
    let _ = fs::remove_file(target().join("doc/ottla/index.html"));
    let mut rustdoc = cargo(&["rustdoc", "--lib", "--locked"]);
    rustdoc.args(TEST_BUILD).arg("--manifest-path").arg(package.join("Cargo.toml"));
    rustdoc.arg("--target-dir").arg(target()).env("RUSTDOC", wrapper);
    rustdoc.args(["--", "-Zunstable-options", "--output-format=json", "--cap-lints=allow"]);
    rustdoc.args(["--document-private-items", "--document-hidden-items"]);
    if !passes(rustdoc) {
        return Err(format!("rustdoc failed for {}", package.display()).into());
    }
    Ok(fs::rename(target().join("doc/ottla.json"), out)?)
}
