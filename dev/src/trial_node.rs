//! A broker that a check starts as a user would, to see that it serves kcat.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use crate::install::command;
use crate::process::{Fallible, found, quietly};
use crate::tally::Outcome;

/// Scripts wait for this line, so it never changes.
const READY_LINE: &str = "Transitioning from RECOVERY to RUNNING";
/// The banner of a debug build contains this.
const UNOPTIMISED: &str = "build      unoptimised";

/// Runs `check` with an empty directory outside the checkout, unless one of `programs` is missing.
pub(crate) fn in_scratch(
    name: &str,
    programs: &[&str],
    check: impl FnOnce(&Path) -> Fallible<()>,
) -> Outcome {
    if let Some(missing) = programs.iter().find(|program| !found(program)) {
        return Outcome::Skipped(format!("{missing} is not installed"));
    }
    let scratch = std::env::temp_dir().join(format!("ottla-{name}-{}", std::process::id()));
    if let Err(e) = fs::create_dir(&scratch) {
        return Outcome::Failed(format!("{}: {e}", scratch.display()));
    }
    let checked = check(&scratch);
    let _ = fs::remove_dir_all(&scratch);
    checked.map_err(|e| e.to_string()).into()
}

/// A node that is killed when it is dropped.
pub(crate) struct TrialNode {
    process: Child,
    address: String,
    scratch: PathBuf,
}

impl Drop for TrialNode {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl TrialNode {
    /// Runs `start`, a form of `ottla start`, on a free port and with its data in `scratch`. Returns when the node is ready.
    pub(crate) fn start(mut start: Command, scratch: &Path, timeout: Duration) -> Fallible<TrialNode> {
        // Below the ephemeral ports and those of the compatibility tests, which run at the same time. The controller needs the next port.
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let port = (9_592..9_999).find(|port| is_free(*port) && is_free(port + 1)).ok_or("no free port")?;
        let address = format!("127.0.0.1:{port}");
        let log = fs::File::create(scratch.join("node.log"))?;
        start.args(["--port", &port.to_string(), "--data-dir"]).arg(scratch.join("data"));
        start.args(["--override", &format!("advertised.listeners=PLAINTEXT://{address}")]);
        start.args(["--log", "info"]).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        let mut node = TrialNode { process: start.spawn()?, address, scratch: scratch.to_owned() };
        let deadline = Instant::now() + timeout;
        loop {
            let has_failed = node.process.try_wait()?.is_some() || Instant::now() > deadline;
            match node.log()? {
                log if has_failed => return Err(format!("the node did not become ready\n{log}").into()),
                log if log.contains(READY_LINE) => return Ok(node),
                _ => std::thread::sleep(Duration::from_millis(20)),
            }
        }
    }

    pub(crate) fn id(&self) -> u32 {
        self.process.id()
    }

    fn log(&self) -> std::io::Result<String> {
        fs::read(self.scratch.join("node.log")).map(|log| String::from_utf8_lossy(&log).into_owned())
    }

    /// Reads the kind of build from the banner.
    pub(crate) fn is_optimised(&self) -> std::io::Result<bool> {
        Ok(!self.log()?.contains(UNOPTIMISED))
    }

    /// Produces two records, and fails unless it consumes them.
    pub(crate) fn serve_kcat(&self) -> Fallible<()> {
        let (records, input) = ("first\nsecond\n", self.scratch.join("records"));
        fs::write(&input, records)?;
        let kcat = |args: &[&str]| {
            quietly(command("kcat", &[&["-b", &self.address, "-m", "60", "-t", "trial"], args].concat()))
        };
        kcat(&["-P", "-l", &input.to_string_lossy()])?;
        match kcat(&["-C", "-e", "-q"])? {
            consumed if consumed == records => Ok(()),
            consumed => Err(format!("kcat produced {records:?} and consumed {consumed:?}").into()),
        }
    }
}
