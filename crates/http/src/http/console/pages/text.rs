//! Numbers, times, names and URLs as pages show them.

use std::fmt::{self, Write as _};

use crate::admin::text as units;
use crate::telemetry::text::is_unsafe;
use crate::types::{Ms, civil};

/// Longer names and messages are truncated, so that one of them cannot bloat a page.
const TEXT_BYTES_MAX: usize = 2000;

/// True for characters that are invisible, or that change how their neighbours are shown.
pub(super) fn is_hidden(c: char) -> bool {
    is_unsafe(c) || matches!(c, '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2060}' | '\u{feff}')
}

/// Foreign text with escapes in place of hidden characters. Templates escape the markup.
pub(super) fn visible(text: &str) -> String {
    let kept = &text[..text.floor_char_boundary(TEXT_BYTES_MAX)];
    let mut shown = String::with_capacity(kept.len());
    for c in kept.chars() {
        if is_hidden(c) { shown.extend(c.escape_default()) } else { shown.push(c) }
    }
    if kept.len() < text.len() {
        shown.push('…');
    }
    shown
}

/// A name that may be empty, in a form that can be seen and clicked.
pub(super) fn named(name: &str) -> &str {
    if name.trim().is_empty() { "(blank name)" } else { name }
}

/// A number with thousands separators.
pub(super) fn number(value: i64) -> String {
    let digits = value.unsigned_abs().to_string();
    let mut text = String::from(if value < 0 { "-" } else { "" });
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

pub(super) fn count(value: usize) -> String {
    number(value as i64)
}

pub(super) fn size(bytes: u64) -> String {
    units::bytes(bytes.try_into().unwrap_or(i64::MAX))
}

/// A negative duration comes from clocks that differ, and counts as none.
pub(super) fn duration(ms: Ms) -> String {
    units::duration(ms.max(0))
}

/// A time in UTC. A negative one means that there is none.
pub(super) fn time(ms: Ms) -> String {
    if ms < 0 {
        return "–".to_owned();
    }
    let t = civil(ms);
    let (year, month, day) = (t.year, t.month, t.day);
    format!("{year}-{month:02}-{day:02} {:02}:{:02}:{:02}.{:03}", t.hour, t.minute, t.second, t.millisecond)
}

/// Numbers with runs collapsed, such as `0–3, 7`.
pub(super) fn ranges(sorted: &[i32]) -> String {
    let runs = sorted.chunk_by(|a, b| a.checked_add(1) == Some(*b)).map(|run| match run {
        [first, _, .., last] => format!("{first}–{last}"),
        _ => list(run),
    });
    runs.collect::<Vec<_>>().join(", ")
}

pub(super) fn list(ids: &[i32]) -> String {
    ids.iter().map(i32::to_string).collect::<Vec<_>>().join(", ")
}

/// A link within the console. Names go into the query, where no name can change the path.
#[derive(Clone)]
pub(super) struct Url {
    path: &'static str,
    query: Vec<(String, String)>,
}

impl Url {
    /// `path` follows `/console`.
    pub(super) fn new(path: &'static str) -> Url {
        Url { path, query: Vec::new() }
    }

    pub(super) fn topic(path: &'static str, topic: &str) -> Url {
        Url::new(path).with("topic", topic)
    }

    pub(super) fn group(path: &'static str, group: &str) -> Url {
        Url::new(path).with("group", group)
    }

    pub(super) fn with(self, name: &str, value: &str) -> Url {
        let mut url = self.without(name);
        url.query.push((name.to_owned(), value.to_owned()));
        url
    }

    pub(super) fn without(mut self, name: &str) -> Url {
        self.query.retain(|(known, _)| known != name);
        self
    }

    /// The same query at another path.
    pub(super) fn at(self, path: &'static str) -> Url {
        Url { path, ..self }
    }

    pub(super) fn path(&self) -> &'static str {
        self.path
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/console{}", self.path)?;
        if !self.query.is_empty() {
            f.write_char('?')?;
            f.write_str(&form_urlencoded::Serializer::new(String::new()).extend_pairs(&self.query).finish())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_leave_its_query_parameter() {
        let url = Url::group("/group", "../a?b#c&d=\"\n").with("page", "1").with("page", "2");
        assert_eq!(url.to_string(), "/console/group?group=..%2Fa%3Fb%23c%26d%3D%22%0A&page=2");
    }

    #[test]
    fn hidden_characters_are_shown_and_long_texts_truncated() {
        assert_eq!(visible("a\u{202e}\u{200f}\0é"), r"a\u{202e}\u{200f}\u{0}é");
        assert_eq!(visible(&"€".repeat(1000)), "€".repeat(666) + "…");
    }

    #[test]
    fn quantities_are_formatted() {
        assert_eq!([number(999), number(-1000), number(1_234_567)], ["999", "-1,000", "1,234,567"]);
        assert_eq!([duration(-5000), duration(61_000)], ["0 ms", "1 min 1 s"]);
        assert_eq!(time(951_782_400_007), "2000-02-29 00:00:00.007");
        assert_eq!(ranges(&[0, 1, 2, 3, 5, 6, 9]), "0–3, 5, 6, 9");
    }
}
