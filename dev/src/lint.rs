//! `cargo dev lint`: rustfmt, clippy, ruff and mypy on every source file that `.ci/lint-exempt.txt` does not list.
//!
//! rustfmt and clippy work on whole crates, so their findings are filtered by file. Any finding fails the check, warnings
//! included. Git is not needed: the tree may be an export or a shallow clone.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use parking_lot::Mutex;
use serde_json::Value;

use crate::install;
use crate::phases::Phases;
use crate::process::{Profile, cargo, giving_way, quietly, root, source_files};
use crate::tally::Outcome;

const EXEMPT_LIST: &str = ".ci/lint-exempt.txt";

/// Options of `cargo dev lint`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Only these linters
    #[arg(value_parser = LINTERS.map(|linter| linter.name))]
    linters: Vec<String>,
}

struct Linter {
    name: &'static str,
    is_for_rust: bool,
    /// Returns the findings in the checked files, or why the linter could not run.
    findings: fn(&Tree) -> Result<Vec<String>, String>,
}

const LINTERS: [Linter; 4] = [
    Linter { name: "rustfmt", is_for_rust: true, findings: rustfmt },
    Linter { name: "ruff", is_for_rust: false, findings: ruff },
    Linter { name: "mypy", is_for_rust: false, findings: mypy },
    Linter { name: "clippy", is_for_rust: true, findings: clippy },
];

impl Linter {
    fn set_up(&self) -> Result<(), String> {
        if self.is_for_rust { install_rust_linters() } else { install_python_linters() }
    }

    fn check(&self, dir: &Path, shows_progress: bool) -> Outcome {
        if let Err(why) = self.set_up() {
            return Outcome::Skipped(format!("it cannot be installed: {why}"));
        }
        let findings = Tree::read(dir, shows_progress).and_then(|tree| (self.findings)(&tree));
        Outcome::from(findings.and_then(|findings| match findings.len() {
            0 => Ok(()),
            count => Err(format!("{count} finding(s)\n{}", findings.join("\n"))),
        }))
    }
}

/// Returns true if every chosen linter ran and found nothing.
pub(crate) fn run(args: &Args) -> bool {
    let is_chosen = |name: &str| args.linters.is_empty() || args.linters.iter().any(|chosen| chosen == name);
    let chosen = LINTERS.iter().filter(|linter| is_chosen(linter.name));
    let phases = Phases::new();
    let passes =
        |linter: &Linter| phases.run(linter.name, || linter.check(&root(), true).report(linter.name));
    chosen.filter(|linter| !passes(linter)).count() == 0
}

/// Runs every linter and returns true if none found anything.
pub(crate) fn run_all() -> bool {
    run(&Args { linters: Vec::new() })
}

/// Runs the linters for `cargo dev test --full`. Each Rust release adds lints, so another release does not fail the tests.
pub(crate) fn check() -> Vec<(&'static str, Outcome)> {
    let wanted = env!("CARGO_PKG_RUST_VERSION");
    let is_pinned = quietly(cargo(&["--version"])).is_ok_and(|v| v.starts_with(&format!("cargo {wanted}.")));
    let outcome = |linter: &Linter| {
        if linter.is_for_rust && !is_pinned {
            return Outcome::Skipped(format!(
                "CI lints with Rust {wanted}; `cargo dev lint` uses any release"
            ));
        }
        linter.check(&root(), false)
    };
    LINTERS.iter().map(|linter| (linter.name, outcome(linter))).collect()
}

/// Installs the linters that are missing.
pub(crate) fn set_up() -> Result<(), String> {
    install_rust_linters().and_then(|()| install_python_linters())
}

fn install_rust_linters() -> Result<(), String> {
    if ["fmt", "clippy"].iter().all(|tool| quietly(cargo(&[tool, "--version"])).is_ok()) {
        return Ok(());
    }
    quietly(install::command("rustup", &["component", "add", "rustfmt", "clippy"])).map(drop)
}

fn install_python_linters() -> Result<(), String> {
    // Tests call this from several threads.
    static INSTALLING: Mutex<()> = Mutex::new(());
    let _installing = INSTALLING.lock();
    install::python_environment("lint-venv", &[".ci/lint-requirements.txt"])
}

fn python_linter(name: &str) -> Command {
    let mut command = Command::new(install::compat().join("lint-venv/bin/python"));
    command.args(["-m", name]);
    command
}

/// A source tree and the files in it that are not exempt.
struct Tree {
    dir: PathBuf,
    /// Relative to `dir`.
    checked: BTreeSet<PathBuf>,
    /// False where the linters run beside tests, whose output must stay readable.
    shows_progress: bool,
}

impl Tree {
    fn read(dir: &Path, shows_progress: bool) -> Result<Tree, String> {
        let exempt =
            std::fs::read_to_string(dir.join(EXEMPT_LIST)).map_err(|e| format!("{EXEMPT_LIST}: {e}"))?;
        let exempt: BTreeSet<&Path> = exempt.lines().map(Path::new).collect();
        let read = || std::io::Result::Ok((dir.canonicalize()?, source_files(dir)?));
        let (dir, files) = read().map_err(|e| format!("{}: {e}", dir.display()))?;
        let checked = files.into_iter().filter(|file| !exempt.contains(file.as_path())).collect();
        Ok(Tree { dir, checked, shows_progress })
    }

    /// `path` is absolute or relative to the tree, and may contain `..` from a `#[path]` attribute.
    fn is_checked(&self, path: &str) -> bool {
        let path = self.dir.join(path).canonicalize().unwrap_or_default();
        path.strip_prefix(&self.dir).is_ok_and(|relative| self.checked.contains(relative))
    }

    fn python_files(&self) -> impl Iterator<Item = &PathBuf> {
        self.checked.iter().filter(|file| file.extension().is_some_and(|extension| extension == "py"))
    }

    fn run(&self, command: &Command, stderr: Stdio) -> Result<Output, String> {
        let output = giving_way(command).current_dir(&self.dir).stdin(Stdio::null()).stderr(stderr).output();
        output.map_err(|e| format!("{}: {e}", command.get_program().display()))
    }

    /// Runs a linter on `files`. It prints one finding per line, and exits with an error if there is any.
    fn run_on(&self, mut linter: Command, files: Vec<&PathBuf>) -> Result<Vec<String>, String> {
        if files.is_empty() {
            return Ok(Vec::new());
        }
        let output = self.run(linter.args(files), Stdio::piped())?;
        match lines(&output.stdout) {
            _ if output.status.success() => Ok(Vec::new()),
            findings if findings.is_empty() => Err(failure(&output)),
            findings => Ok(findings),
        }
    }
}

fn lines(output: &[u8]) -> Vec<String> {
    String::from_utf8_lossy(output).lines().map(str::to_owned).collect()
}

fn failure(output: &Output) -> String {
    format!("{}\n{}", output.status, String::from_utf8_lossy(&output.stderr))
}

fn rustfmt(tree: &Tree) -> Result<Vec<String>, String> {
    let output = tree.run(&cargo(&["fmt", "--all", "--check", "--", "--files-with-diff"]), Stdio::piped())?;
    let unformatted: BTreeSet<String> = lines(&output.stdout).into_iter().collect();
    // A file that cannot be parsed is reported on standard error.
    if !output.status.success() && (unformatted.is_empty() || !output.stderr.is_empty()) {
        return Err(failure(&output));
    }
    let checked = unformatted.iter().filter(|file| tree.is_checked(file));
    Ok(checked.map(|file| format!("{file}: not formatted; run `cargo fmt`")).collect())
}

fn clippy(tree: &Tree) -> Result<Vec<String>, String> {
    let mut clippy = cargo(&["clippy", "--all-targets"]);
    // The tests' profile has the build scripts and macros compiled already.
    clippy.args(Profile::TestRelease.options());
    // A denied lint in an exempt file must not stop the build.
    clippy.args(["--message-format=json", "--", "--cap-lints=warn"]);
    let progress = if tree.shows_progress { Stdio::inherit() } else { Stdio::piped() };
    let output = tree.run(&clippy, progress)?;
    // The library is compiled twice, with and without its tests, and reports most findings both times.
    let mut findings = BTreeSet::new();
    for line in lines(&output.stdout) {
        let message = &serde_json::from_str::<Value>(&line).unwrap_or_default()["message"];
        let spans = message["spans"].as_array().map(Vec::as_slice).unwrap_or_default();
        let is_checked = |span: &Value| span["is_primary"] == true && tree.is_checked(file_of(span));
        if message["level"] == "error" || spans.iter().any(is_checked) {
            findings.extend(message["rendered"].as_str().map(str::to_owned));
        }
    }
    if findings.is_empty() && !output.status.success() {
        return Err(failure(&output));
    }
    Ok(findings.into_iter().collect())
}

/// Returns the file of a diagnostic's span. Code from a macro belongs to the file that calls the macro.
fn file_of(span: &Value) -> &str {
    match &span["expansion"]["span"] {
        Value::Null => span["file_name"].as_str().unwrap_or_default(),
        call_site => file_of(call_site),
    }
}

fn ruff(tree: &Tree) -> Result<Vec<String>, String> {
    let mut ruff = python_linter("ruff");
    ruff.args(["check", "--quiet", "--no-cache", "--output-format=concise", "--config"]);
    ruff.arg(root().join(".ci/ruff.toml"));
    tree.run_on(ruff, tree.python_files().collect())
}

fn mypy(tree: &Tree) -> Result<Vec<String>, String> {
    let mut mypy = python_linter("mypy");
    mypy.args(["--no-error-summary", "--cache-dir=/dev/null", "--config-file"])
        .arg(root().join(".ci/mypy.ini"));
    let is_test = |file: &Path| {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        name.starts_with("test_") || name == "conftest.py"
    };
    tree.run_on(mypy, tree.python_files().filter(|file| !is_test(file)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_exempt_list_does_not_grow() {
        let list = std::fs::read_to_string(root().join(EXEMPT_LIST)).unwrap();
        assert!(list.lines().filter(|line| !line.starts_with('#')).count() <= 863);
        let tree = Tree::read(&root(), false).unwrap();
        assert!(tree.is_checked(file!()) && !tree.is_checked("src/lib.rs"));
    }

    mod with_linters {
        use super::*;

        /// Misformatted, with a clippy warning and a lint that clippy denies by default.
        const BAD_RUST: &str = "pub fn f(v: &Vec<u8>) -> bool {   v[0] == v[0] }\n";
        /// An unused import and a function without annotations.
        const BAD_PYTHON: &str = "import os\n\n\ndef f(x):\n    return x\n";
        const GOOD_RUST: &str = "pub fn f() {}\n";
        const GOOD_PYTHON: &str = "import old\n\n\ndef f(x: int) -> None:\n    old.f(x)\n";

        /// Lints a crate whose exempt files are full of findings. Returns the linters that fail.
        fn failing(new_files: &[(&str, &str)]) -> Vec<&'static str> {
            let dir = tempfile::tempdir().unwrap();
            let tree = [
                (
                    "Cargo.toml",
                    "[package]\nname = \"linted\"\nedition = \"2024\"\n[workspace]\n[profile.test-release]\ninherits = \"dev\"\n",
                ),
                (EXEMPT_LIST, "# A comment.\nold.py\nsrc/old.rs\n"),
                ("src/lib.rs", "pub mod new;\npub mod old;\n"),
                ("src/old.rs", BAD_RUST),
                ("old.py", BAD_PYTHON),
                ("src/new.rs", GOOD_RUST),
                ("new.py", GOOD_PYTHON),
            ];
            for (name, content) in tree.iter().chain(new_files) {
                let path = dir.path().join(name);
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, content).unwrap();
            }
            let fails = |linter: &&Linter| match linter.check(dir.path(), false) {
                Outcome::Passed => false,
                Outcome::Failed(why) => {
                    assert!(new_files.iter().any(|(name, _)| why.contains(name)), "{}: {why}", linter.name);
                    assert!(!why.contains("old."), "{}: {why}", linter.name);
                    true
                }
                Outcome::Skipped(why) => panic!("{}: {why}", linter.name),
            };
            LINTERS.iter().filter(fails).map(|linter| linter.name).collect()
        }

        #[test]
        #[ignore = "needs the linters; `cargo dev test --full` installs them and runs this test"]
        fn findings_in_exempt_files_pass() {
            assert_eq!(failing(&[]), [""; 0]);
        }

        #[test]
        #[ignore = "needs the linters; `cargo dev test --full` installs them and runs this test"]
        fn findings_in_new_files_fail() {
            let failed = failing(&[("src/new.rs", BAD_RUST), ("new.py", BAD_PYTHON)]);
            assert_eq!(failed, ["rustfmt", "ruff", "mypy", "clippy"]);
        }

        #[test]
        #[ignore = "needs the linters; `cargo dev test --full` installs them and runs this test"]
        fn new_tests_are_linted_but_need_no_type_annotations() {
            let only_a_warning =
                "#[test]\nfn t() {\n    assert!(std::env::args().collect::<Vec<_>>().len() > 0);\n}\n";
            assert_eq!(
                failing(&[("tests/new.rs", only_a_warning), ("test_new.py", BAD_PYTHON)]),
                ["ruff", "clippy"]
            );
        }
    }
}
