//! The last warnings and errors of this process's log, which a failed health trial quotes.

use std::collections::VecDeque;

use parking_lot::Mutex;

use super::text::shortened;
use crate::types::Ms;

const LINES_MAX: usize = 200;
const LINE_BYTES_MAX: usize = 600;
const QUOTED_MAX: usize = 3;
/// An older line is unlikely to explain a current failure.
const AGE_MAX_MS: Ms = 3_600_000;
/// These loggers name principals and addresses of clients, which Describe on the cluster does not reveal.
const PRIVATE_LOGGERS: [&str; 5] = ["audit", "auth", "security", "server", "session"];

/// The log of this process.
pub static RECENT_LINES: RecentLines = RecentLines(Mutex::new(VecDeque::new()));

#[derive(Default)]
pub struct RecentLines(Mutex<VecDeque<Line>>);

struct Line {
    at: Ms,
    is_error: bool,
    text: String,
}

impl RecentLines {
    pub fn record(&self, at: Ms, logger: &str, is_error: bool, text: &str) {
        if PRIVATE_LOGGERS.iter().any(|name| logger.contains(name)) {
            return;
        }
        let line = Line { at, is_error, text: shortened(text.trim_end(), LINE_BYTES_MAX).into_owned() };
        let mut lines = self.0.lock();
        if lines.len() == LINES_MAX {
            let evicted = lines.iter().take(LINES_MAX / 2).position(|it| !it.is_error).unwrap_or(0);
            lines.remove(evicted);
        }
        lines.push_back(line);
    }

    /// The last lines that name `topic` or one of its partitions, or else the last errors. The oldest is first.
    pub fn related(&self, topic: Option<&str>, now: Ms) -> Vec<String> {
        let lines = self.0.lock();
        let last = |is_related: &dyn Fn(&Line) -> bool| {
            let recent = lines.iter().rev().filter(|it| now - it.at <= AGE_MAX_MS && is_related(it));
            let mut found: Vec<String> = recent.take(QUOTED_MAX).map(|it| it.text.clone()).collect();
            found.reverse();
            found
        };
        let named = last(&|line| topic.is_some_and(|topic| names_topic(&line.text, topic)));
        if named.is_empty() { last(&|line| line.is_error) } else { named }
    }
}

fn names_topic(text: &str, topic: &str) -> bool {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"._-".contains(c));
    words.filter_map(|word| word.trim_end_matches('.').strip_prefix(topic)).any(|rest| {
        rest.is_empty() || rest.strip_prefix('-').is_some_and(|index| index.parse::<u32>().is_ok())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_lines_about_the_topic_are_quoted_and_errors_outlast_warnings() {
        let log = RecentLines::default();
        log.record(0, "ottla::storage", true, "Disk error\n");
        (0..1000).for_each(|_| log.record(0, "ottla::replica", false, "Shrinking ISR of t-old-1"));
        log.record(0, "ottla::replica", false, "Cannot open /data/t-0.");
        log.record(0, "ottla::security::authorizer", false, "User:alice is denied on t");
        assert_eq!(log.0.lock().len(), LINES_MAX);
        assert_eq!(log.related(Some("t"), 1), ["Cannot open /data/t-0."]);
        assert_eq!(log.related(Some("t-old"), 1).len(), QUOTED_MAX);
        assert_eq!(log.related(Some("other"), 1), ["Disk error"]);
        assert!(log.related(Some("t"), AGE_MAX_MS + 1).is_empty());
    }
}
