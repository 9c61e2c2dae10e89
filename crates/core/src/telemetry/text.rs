//! Makes foreign text safe for logs, terminals and metric labels.

use std::borrow::Cow;
use std::fmt::Write as _;

/// True for characters that move the cursor, start an escape sequence, break a line or reorder the text around them.
pub fn is_unsafe(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces unsafe characters with escapes such as `\n` and `\u{1b}`.
pub fn escaped(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unsafe) {
        return Cow::Borrowed(text);
    }
    let mut safe = String::with_capacity(text.len() + 8);
    for c in text.chars() {
        if is_unsafe(c) { safe.extend(c.escape_default()) } else { safe.push(c) }
    }
    Cow::Owned(safe)
}

/// Converts an output type to JSON, with the keys in alphabetical order. Using no other serializer keeps the generated code small.
pub fn json_value(output: &impl serde::Serialize) -> serde_json::Value {
    serde_json::to_value(output).expect("output types have only maps with string keys")
}

/// Serializes JSON on one line. Unlike `serde_json` alone, it also escapes DEL, the C1 controls and the bidirectional overrides.
pub fn json_line(value: &serde_json::Value) -> String {
    json_escaped(value.to_string())
}

/// Replaces the unsafe characters in one line of JSON with JSON's escapes.
pub fn json_escaped(json: String) -> String {
    if !json.contains(is_unsafe) {
        return json;
    }
    let mut safe = String::with_capacity(json.len() + 8);
    for c in json.chars() {
        // Writing to a string cannot fail.
        if is_unsafe(c) { _ = write!(safe, "\\u{:04x}", u32::from(c)) } else { safe.push(c) }
    }
    safe
}

/// Cuts `text` to about `bytes_max` bytes. A hash of the whole text ends the result, so different texts stay different.
pub fn shortened(text: &str, bytes_max: usize) -> Cow<'_, str> {
    if text.len() <= bytes_max {
        return Cow::Borrowed(text);
    }
    let hash = twox_hash::XxHash3_64::oneshot(text.as_bytes());
    Cow::Owned(format!("{}~{hash:016x}", &text[..text.floor_char_boundary(bytes_max.saturating_sub(17))]))
}

/// A count with its noun, such as `1 partition` and `2 partitions`.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Node ids as Kafka prints them, such as `[1,2,3]`.
pub fn id_list<'a>(ids: impl IntoIterator<Item = &'a i32>) -> String {
    format!("[{}]", ids.into_iter().map(i32::to_string).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn control_characters_and_overrides_are_escaped() {
        let hostile = "a\n\u{1b}[2J\u{9b}\u{202e}é";
        assert_eq!(escaped(hostile), r"a\n\u{1b}[2J\u{9b}\u{202e}é");
        let line = json_line(&hostile.into());
        assert!(!line.contains(is_unsafe), "{line:?}");
        assert_eq!(serde_json::from_str::<String>(&line).unwrap(), hostile);
    }

    #[test]
    fn long_texts_with_one_prefix_stay_distinct() {
        let [a, b] = ["a", "b"].map(|end| format!("{}{end}", "é".repeat(100)));
        assert_ne!(shortened(&a, 50), shortened(&b, 50));
        assert!(shortened(&a, 50).len() <= 50);
        assert_eq!(shortened("short", 50), "short");
    }
}
