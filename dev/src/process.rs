//! Running other programs: shown before they start, their output passed through and, where asked, read along.

use std::ffi::OsString;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub(crate) type Fallible<T> = Result<T, Box<dyn std::error::Error>>;

/// A list of test names would fill the screen.
const SHOWN_WORDS_MAX: usize = 16;

/// The workspace's directory.
pub fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("this crate is in the workspace").to_owned()
}

/// Where builds go.
pub fn target() -> PathBuf {
    let dir = std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| PathBuf::from("target"), PathBuf::from);
    root().join(dir)
}

/// The cargo that started us.
pub fn cargo(args: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo")));
    command.args(args);
    // Either variable replaces the flags in .cargo/config.toml, which the simulator needs.
    for (variable, separator) in [("RUSTFLAGS", " "), ("CARGO_ENCODED_RUSTFLAGS", "\x1f")] {
        if let Some(mut flags) = std::env::var_os(variable) {
            flags.push(if flags.is_empty() { "" } else { separator });
            flags.push("--cfg=tokio_unstable");
            command.env(variable, flags);
        }
    }
    command
}

/// Lists the files and symbolic links below `dir`, relative to it, without Git's files and build outputs.
pub(crate) fn source_files(dir: &Path) -> std::io::Result<Vec<PathBuf>> {
    let (mut files, mut open) = (Vec::new(), vec![PathBuf::new()]);
    while let Some(relative) = open.pop() {
        for entry in std::fs::read_dir(dir.join(&relative))? {
            let entry = entry?;
            let is_named =
                [".git", "target", "node_modules", "__pycache__"].iter().any(|n| entry.file_name() == *n);
            // Caches and virtual environments may have any name.
            if is_named || ["CACHEDIR.TAG", "pyvenv.cfg"].iter().any(|mark| entry.path().join(mark).exists())
            {
                continue;
            }
            let list = if entry.file_type()?.is_dir() { &mut open } else { &mut files };
            list.push(relative.join(entry.file_name()));
        }
    }
    Ok(files)
}

/// Copies the [`source_files`] of `tree` to `copy`. That is a clone with the uncommitted changes, and needs no Git.
pub(crate) fn copy_sources(tree: &Path, copy: &Path) -> std::io::Result<()> {
    for file in source_files(tree)? {
        let (from, to) = (tree.join(&file), copy.join(&file));
        std::fs::create_dir_all(to.parent().unwrap_or(copy))?;
        match std::fs::read_link(&from) {
            Ok(link) => std::os::unix::fs::symlink(link, to)?,
            Err(_) => std::fs::copy(from, to).map(drop)?,
        }
    }
    Ok(())
}

fn shown(command: &Command) -> String {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let mut words: Vec<String> = words.map(|w| w.to_string_lossy().into_owned()).collect();
    if words.len() > SHOWN_WORDS_MAX {
        words.splice(SHOWN_WORDS_MAX.., ["…".to_owned()]);
    }
    words.join(" ")
}

/// Writes the source tree of `commit` to `dir`.
pub fn extract_commit(commit: &str, dir: &Path) -> Result<(), String> {
    std::fs::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    let (archive, mut git, mut tar) = (dir.join("source.tar"), Command::new("git"), Command::new("tar"));
    git.args(["archive", commit, "--output"]).arg(&archive);
    quietly(git).map_err(|error| format!("commit {commit} needs the full Git history: {error}"))?;
    tar.arg("-xf").arg(&archive).arg("-C").arg(dir);
    quietly(tar).map(drop)
}

/// Runs in the workspace's directory, output to the terminal. True when it ends well.
pub fn passes(mut command: Command) -> bool {
    println!("\n--- {}", shown(&command));
    match command.current_dir(root()).status() {
        Ok(status) => status.success(),
        Err(error) => {
            println!("could not run it: {error}");
            false
        }
    }
}

/// Like [`passes`], and hands each line of standard output to `read` as it is passed on.
pub(crate) fn passes_reading(mut command: Command, read: &mut dyn FnMut(&str)) -> bool {
    println!("\n--- {}", shown(&command));
    let mut child = match command.current_dir(root()).stdout(Stdio::piped()).spawn() {
        Ok(child) => child,
        Err(error) => {
            println!("could not run it: {error}");
            return false;
        }
    };
    if let Some(out) = child.stdout.take() {
        let mut lines = BufReader::new(out);
        let mut line = Vec::new();
        while lines.read_until(b'\n', &mut line).is_ok_and(|n| n > 0) {
            let text = String::from_utf8_lossy(&line).into_owned();
            print!("{text}");
            let _ = std::io::stdout().flush(); // A closed terminal must not end the tests.
            read(text.trim_end());
            line.clear();
        }
    }
    child.wait().is_ok_and(|status| status.success())
}

/// The same command, to run beside something more urgent.
pub(crate) fn giving_way(command: &Command) -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "10"]).arg(command.get_program()).args(command.get_args());
    nice.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
    nice
}

/// Like [`passes_reading`], beside something more urgent whose output it does not tear: its own comes when it has ended.
pub(crate) fn passes_aside(command: Command, read: &mut dyn FnMut(&str)) -> bool {
    let done = giving_way(&command).current_dir(root()).stdin(Stdio::null()).output();
    let (good, said) = match done {
        Ok(done) => (done.status.success(), [done.stderr, done.stdout].concat()),
        Err(error) => (false, format!("could not run it: {error}").into_bytes()),
    };
    let said = String::from_utf8_lossy(&said);
    println!("\n--- {}\n{said}", shown(&command));
    for line in said.lines() {
        read(line);
    }
    good
}

/// Builds the broker for release. Returns true if it compiles.
pub(crate) fn build_release() -> bool {
    passes(cargo(&["build", "--release"]))
}

/// The Cargo profile of a build for tests.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Profile {
    /// Unoptimised. The README's first command builds it.
    Dev,
    /// The server's crates are optimised, and keep their assertions.
    TestRelease,
}

impl Profile {
    /// Cargo's options for every build for tests. With other packages or features, Cargo would compile the dependencies again.
    pub(crate) fn options(self) -> [&'static str; 4] {
        let name = match self {
            Profile::Dev => "dev",
            Profile::TestRelease => "test-release",
        };
        ["--profile", name, "--workspace", "--all-features"]
    }

    /// A Cargo command for the given targets.
    pub(crate) fn cargo(self, command: &str, targets: &[&str]) -> Command {
        let mut build = cargo(&[&[command], &self.options()[..], targets].concat());
        // The wrapper is a part of each crate's fingerprint, so with it Cargo would not reuse the README's build.
        if self == Profile::TestRelease {
            build.env("RUSTC_WORKSPACE_WRAPPER", root().join("dev/rustc"));
        }
        build
    }

    /// The unit and integration tests of every crate.
    pub(crate) fn rust_tests(self) -> Command {
        self.cargo("test", &["--tests"])
    }

    pub(crate) fn doc_tests(self) -> Command {
        self.cargo("test", &["--doc"])
    }

    /// The directory of the programs that this profile builds.
    pub(crate) fn output(self) -> PathBuf {
        target().join(match self {
            Profile::Dev => "debug",
            Profile::TestRelease => "test-release",
        })
    }
}

/// Runs quietly; what it said comes back when it fails.
pub fn quietly(mut command: Command) -> Result<String, String> {
    let what = shown(&command);
    let done =
        command.current_dir(root()).stdin(Stdio::null()).output().map_err(|e| format!("{what}: {e}"))?;
    let out = String::from_utf8_lossy(&done.stdout).into_owned();
    if done.status.success() {
        return Ok(out);
    }
    let said = format!("{out}{}", String::from_utf8_lossy(&done.stderr));
    let lines: Vec<&str> = said.lines().filter(|line| !line.trim().is_empty()).collect();
    Err(format!("{what}: {}", lines[lines.len().saturating_sub(8)..].join(" | ")))
}

/// Whether a program of this name can be found.
pub fn found(name: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|dir| dir.join(name).is_file())
}
