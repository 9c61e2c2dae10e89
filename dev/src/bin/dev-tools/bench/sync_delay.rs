//! `--sync-delay-ms`: models a network disk with a preloaded library that delays each `fsync`, `fdatasync` and `syncfs`.
//!
//! This needs no support from the broker. A static binary ignores the library, so the library creates a marker file when it first
//! delays a call, and a broker without that file fails the run.

use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::client::until;
use crate::install;
use crate::process::{quietly, target};

const SOURCE: &str = "dev/src/bin/dev-tools/bench/sync_delay.c";
/// The library creates this file in the broker's working directory.
const MARKER: &str = "sync-delayed";
/// Every broker syncs its metadata at startup, so the marker normally exists before its first response.
const MARKER_TIMEOUT: Duration = Duration::from_secs(5);
const DELAY_MS_MAX: f64 = 1000.0;

/// Parses the value of `--sync-delay-ms`.
pub(super) fn parse_ms(text: &str) -> Result<f64, String> {
    let ms = text.parse().ok().filter(|ms| (0.0..=DELAY_MS_MAX).contains(ms));
    ms.ok_or_else(|| format!("expected 0 to {DELAY_MS_MAX} milliseconds"))
}

/// The library, compiled for one delay.
#[derive(Clone, Debug)]
pub(crate) struct SyncDelay {
    library: PathBuf,
}

impl SyncDelay {
    pub(super) fn build(ms: f64) -> io::Result<SyncDelay> {
        let ns = (ms * 1e6).round() as u64;
        let library = target().join(format!("sync-delay-{ns}.so"));
        std::fs::create_dir_all(target())?;
        let mut compile = install::command("cc", &["-shared", "-fPIC", SOURCE, "-ldl", "-o"]);
        compile.arg(&library).args([format!("-DDELAY_NS={ns}"), format!("-DMARKER=\"{MARKER}\"")]);
        quietly(compile)
            .map_err(|error| io::Error::other(format!("--sync-delay-ms needs a C compiler: {error}")))?;
        Ok(SyncDelay { library })
    }

    /// Adds the library to those that the broker preloads.
    pub(super) fn apply(&self, broker: &mut Command) {
        let mut libraries = self.library.clone().into_os_string();
        if let Some(inherited) = std::env::var_os("LD_PRELOAD") {
            libraries.push(":");
            libraries.push(inherited);
        }
        broker.env("LD_PRELOAD", libraries);
    }

    /// Fails unless the library has delayed a sync of the broker that runs in `dir`.
    pub(super) fn verify(&self, dir: &Path) -> Result<(), String> {
        until(MARKER_TIMEOUT, Duration::from_millis(10), || dir.join(MARKER).metadata().map(drop)).map_err(|_| {
            let library = self.library.display();
            format!("--sync-delay-ms has no effect: no sync went through {library}. Use a dynamically linked binary")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_delay_is_a_bounded_number_of_milliseconds() {
        assert_eq!(parse_ms("0.5"), Ok(0.5));
        for invalid in ["-1", "NaN", "inf", "1001", "1ms"] {
            assert!(parse_ms(invalid).is_err(), "{invalid}");
        }
    }
}
