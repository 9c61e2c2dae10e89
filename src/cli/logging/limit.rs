//! Limits how often each statement in the code may log, so that neither clients nor a failover of many partitions can flood the log.

use tracing::callsite::Identifier;
use tracing::{Level, Metadata};

use crate::types::{FastMap, Ms};

const WINDOW_MS: Ms = 10_000;

/// The lines of one statement within the current window.
struct Window {
    metadata: &'static Metadata<'static>,
    start: Ms,
    lines: u64,
    last_suppressed: String,
}

#[derive(Default)]
pub(super) struct Limiter {
    windows: FastMap<Identifier, Window>,
}

/// The most lines of one statement in a window. Debug output is asked for, and the authorizer's log has its own limit.
fn lines_max(metadata: &Metadata<'_>) -> u64 {
    match *metadata.level() {
        _ if !metadata.target().starts_with("ottla") => u64::MAX,
        Level::ERROR => 100,
        Level::WARN => 50,
        Level::INFO => 25,
        _ => u64::MAX,
    }
}

impl Limiter {
    /// Returns whether the line may be written.
    pub(super) fn admit(&mut self, metadata: &'static Metadata<'static>, message: &str, now: Ms) -> bool {
        let new = || Window { metadata, start: now, lines: 0, last_suppressed: String::new() };
        let window = self.windows.entry(metadata.callsite()).or_insert_with(new);
        window.lines += 1;
        let is_admitted = window.lines <= lines_max(metadata);
        if !is_admitted {
            message.clone_into(&mut window.last_suppressed);
        }
        is_admitted
    }

    /// Ends the windows that are over, or all of them, and returns a summary for each that suppressed lines.
    pub(super) fn close_windows(
        &mut self,
        now: Ms,
        closes_all: bool,
    ) -> Vec<(&'static Metadata<'static>, String)> {
        let mut summaries = Vec::new();
        self.windows.retain(|_, window| {
            // A clock that is set back also ends the window.
            let is_over = closes_all || !(0..WINDOW_MS).contains(&(now - window.start));
            let suppressed = window.lines.saturating_sub(lines_max(window.metadata));
            if is_over && suppressed > 0 {
                let summary = format!(
                    "Suppressed {suppressed} similar lines; the last was: {}",
                    window.last_suppressed
                );
                summaries.push((window.metadata, summary));
            }
            !is_over
        });
        summaries
    }
}
