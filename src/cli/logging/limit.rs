//! Limits how often each statement in the code may log, so that neither clients nor a failover of many partitions can flood the log.

use std::time::Duration;

use tracing::callsite::Identifier;
use tracing::{Level, Metadata};

use crate::telemetry::LogLimiter;
use crate::types::{FastMap, Ms};

const WINDOW: Duration = Duration::from_secs(10);

/// The lines of one statement within the current window.
struct Window {
    metadata: &'static Metadata<'static>,
    start: Ms,
    limiter: LogLimiter<Ms>,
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
        let new = || Window {
            metadata,
            start: now,
            limiter: LogLimiter::new(lines_max(metadata), WINDOW),
            last_suppressed: String::new(),
        };
        let window = self.windows.entry(metadata.callsite()).or_insert_with(new);
        // Only `close_windows` ends a window, so that no summary is lost.
        let is_admitted = window.limiter.admit(window.start);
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
            let is_over = closes_all || window.limiter.has_expired(now);
            let suppressed = window.limiter.suppressed();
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
