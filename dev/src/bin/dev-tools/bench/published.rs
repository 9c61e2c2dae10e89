//! Writes measured figures into the manual.

use std::io;

use super::Args;
use super::broker::Site;
use crate::install::command;
use crate::process::{quietly, root};

pub(super) const PAGE: &str = "docs/performance.md";
/// A build is named after the last commit that changed these, so that publishing one figure does not rename it for the next.
const SOURCES: [&str; 5] = ["src", "crates", "Cargo.toml", "Cargo.lock", ".cargo"];

/// Paths, each with its content.
pub(super) type Files = Vec<(&'static str, String)>;

/// True unless the arguments measure this checkout's release build with default settings.
pub(super) fn is_custom(args: &Args) -> bool {
    !args.set.is_empty()
        || args.sync_delay_ms.is_some()
        || std::env::var_os("OTTLA_BIN").is_some()
        || cfg!(debug_assertions)
}

/// Names the build and the hardware.
pub(super) fn origin(site: &Site) -> io::Result<String> {
    let git = |words: &[&str]| {
        quietly(command("git", &[words, &["--"], &SOURCES].concat())).map_err(io::Error::other)
    };
    let commit = git(&["log", "-1", "--format=%h"])?;
    let changes = if git(&["status", "--porcelain"])?.trim().is_empty() { "" } else { "-dirty" };
    let kafka =
        site.class_path.split(':').find_map(|jar| jar.rsplit_once("/kafka-clients-")?.1.strip_suffix(".jar"));
    let cpus = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = cpus.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    Ok(format!(
        "Build {}{changes}{} on {} cores ({}).",
        commit.trim(),
        kafka.map(|version| format!(" against Kafka {version}")).unwrap_or_default(),
        std::thread::available_parallelism().map_or(1, usize::from),
        model.map_or("unknown CPU", |(_, model)| model),
    ))
}

/// A page with `content` between the markers of `section`.
pub(super) fn page_with(
    path: &'static str,
    section: &str,
    content: &str,
) -> io::Result<(&'static str, String)> {
    let page = std::fs::read_to_string(root().join(path))?;
    let (begin, end) = (format!("<!-- {section} -->\n"), format!("<!-- /{section} -->"));
    let parts = page.split_once(&begin).and_then(|(before, rest)| Some((before, rest.split_once(&end)?.1)));
    let (before, after) =
        parts.ok_or_else(|| io::Error::other(format!("{path} has no {section} markers")))?;
    Ok((path, format!("{before}{begin}{content}{end}{after}")))
}

pub(super) fn write(files: Files) -> io::Result<bool> {
    for (path, content) in files {
        std::fs::write(root().join(path), content)?;
        println!("wrote {path}");
    }
    Ok(true)
}
