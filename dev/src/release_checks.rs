//! `cargo dev check-release`: checks the workflows, the dependencies' licences and the library's public API.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::conda;
use crate::install::{command, go_program};
use crate::process::{Fallible, cargo, passes, quietly, root};
use crate::public_api;
use crate::tally::Outcome;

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
    Tool { name: "cargo-deny", version: "0.22.3", go_package: None, check: dependencies },
    // This version must support the rustdoc JSON format of the `rust-version` in Cargo.toml.
    Tool { name: "cargo-semver-checks", version: "0.52.0", go_package: None, check: public_api::check },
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
        // A tool runs too briefly to repay optimisation.
        install.arg(prefix).args(["--debug", "--config", "profile.dev.package.'*'.opt-level=0"]);
        install.args(["--config", "profile.dev.debug=0", "--config", "profile.dev.opt-level=0"]);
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
