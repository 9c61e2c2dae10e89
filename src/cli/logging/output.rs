//! The layer that writes log lines.

use std::sync::Arc;

use ottla_core::telemetry::recent_lines::RECENT_LINES;
use parking_lot::Mutex;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

use super::format::{Content, LogFormat};
use super::limit::Limiter;
use crate::env::Clock;

pub(super) struct LogOutput {
    pub(super) format: LogFormat,
    clock: Arc<dyn Clock>,
    limiter: Mutex<Limiter>,
    write: Box<dyn Fn(&str) + Send + Sync>,
}

impl LogOutput {
    pub(super) fn new(
        format: LogFormat,
        clock: Arc<dyn Clock>,
        write: Box<dyn Fn(&str) + Send + Sync>,
    ) -> LogOutput {
        LogOutput { format, clock, limiter: Mutex::default(), write }
    }

    /// Writes the summaries of suppressed lines that are due, or all of them.
    pub(super) fn flush(&self, is_final: bool) {
        let now = self.clock.now();
        let summaries = self.limiter.lock().close_windows(now, is_final);
        for (metadata, summary) in summaries {
            (self.write)(&Content::summary(summary).line(self.format, now, metadata));
        }
    }
}

impl<S: Subscriber> Layer<S> for LogOutput {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        self.flush(false);
        let (content, now) = (Content::of(event), self.clock.now());
        if self.limiter.lock().admit(event.metadata(), &content.message, now) {
            let metadata = event.metadata();
            let line = content.line(self.format, now, metadata);
            if *metadata.level() <= Level::WARN {
                RECENT_LINES.record(now, metadata.target(), *metadata.level() == Level::ERROR, &line);
            }
            (self.write)(&line);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicI64, Ordering};

    use tracing_subscriber::layer::SubscriberExt as _;

    use super::*;

    struct TestClock(AtomicI64);

    impl Clock for TestClock {
        fn now(&self) -> i64 {
            self.0.load(Ordering::Relaxed)
        }
    }

    fn lines(format: LogFormat, log: impl FnOnce(&TestClock)) -> Vec<String> {
        let (clock, lines) =
            (Arc::new(TestClock(AtomicI64::new(1_795_188_572_123))), Arc::new(Mutex::new(Vec::new())));
        let written = Arc::clone(&lines);
        let output =
            LogOutput::new(format, clock.clone(), Box::new(move |line| written.lock().push(line.to_owned())));
        // With a single subscriber, tracing would cache the interest of whichever thread reaches a statement first.
        let _other = tracing::Dispatch::new(tracing_subscriber::registry());
        tracing::subscriber::with_default(tracing_subscriber::registry().with(output), || log(&clock));
        lines.lock().clone()
    }

    #[test]
    fn foreign_text_cannot_forge_a_line_in_either_format() {
        let log = |_: &TestClock| tracing::warn!(target: "ottla", group = %"g\n", members = 2, "Group {}", "a\nb\u{1b}");
        let text = "[2026-11-20 15:29:32,123] WARN Group a\\nb\\u{1b} group=g\\n members=2 (ottla)\n";
        assert_eq!(lines(LogFormat::Text, log), [text]);
        let json: serde_json::Value = serde_json::from_str(&lines(LogFormat::Json, log)[0]).unwrap();
        let expected = serde_json::json!({
            "time": "2026-11-20T15:29:32.123Z", "level": "WARN", "logger": "ottla", "message": "Group a\nb\u{1b}",
            "group": "g\n", "members": 2,
        });
        assert_eq!(json, expected);
    }

    #[test]
    fn a_flood_from_one_statement_is_summarized_and_hides_no_other_line() {
        let lines = lines(LogFormat::Text, |clock| {
            (1..=1000).for_each(|number| tracing::info!("Flood {number}"));
            tracing::info!("Other");
            clock.0.fetch_add(10_000, Ordering::Relaxed);
            tracing::info!("Later");
        });
        assert_eq!(lines.len(), 28, "{lines:?}");
        assert!(lines[25].contains("Other") && lines[27].contains("Later"));
        assert!(lines[26].contains("INFO Suppressed 975 similar lines; the last was: Flood 1000"));
    }
}
