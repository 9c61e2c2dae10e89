//! Durations, sizes and shell commands as the CLI and the console show them.

use std::fmt::Write as _;

use crate::telemetry::text::is_unsafe;
use crate::types::Ms;

/// The two largest units of a duration, such as `3 min 5 s`. The sign is dropped.
pub fn duration(ms: Ms) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "min"), (1000, "s")];
    let ms = ms.unsigned_abs();
    let Some(first) = UNITS.iter().position(|(unit, _)| ms >= *unit) else { return format!("{ms} ms") };
    let (unit, name) = UNITS[first];
    match UNITS.get(first + 1).map(|(next, name)| (ms % unit / next, name)) {
        Some((rest @ 1.., next)) => format!("{} {name} {rest} {next}", ms / unit),
        _ => format!("{} {name}", ms / unit),
    }
}

/// A size such as `512 B` or `1.5 GiB`.
pub fn bytes(count: i64) -> String {
    let units = [(1_i64 << 40, "TiB"), (1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")];
    match units.into_iter().find(|(unit, _)| count >= *unit) {
        Some((unit, name)) => format!("{:.1} {name}", count as f64 / unit as f64),
        None => format!("{count} B"),
    }
}

/// Quotes foreign text as one word of a shell command. The word has no control character, which would be escaped on its way to the
/// terminal, and no backtick, which delimits commands in a finding.
pub(crate) fn shell_word(text: &str) -> String {
    if !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || "_-.,:/@+".contains(c)) {
        return text.to_owned();
    }
    let needs_escape = |c: char| is_unsafe(c) || c == '`';
    if !text.contains(needs_escape) {
        return format!("'{}'", text.replace('\'', r"'\''"));
    }
    let mut word = String::from("$'");
    for c in text.chars() {
        if needs_escape(c) || c == '\'' || c == '\\' {
            // Writing to a string cannot fail.
            c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| _ = write!(word, "\\{byte:03o}"));
        } else {
            word.push(c);
        }
    }
    word + "'"
}

/// An option with a foreign value, which must not be taken for another option.
pub(crate) fn option(name: &str, value: &str) -> String {
    format!("{name}{}{}", if value.starts_with('-') { '=' } else { ' ' }, shell_word(value))
}

/// A foreign value as the last argument of a command.
pub fn last_argument(value: &str) -> String {
    format!("{}{}", if value.starts_with('-') { "-- " } else { "" }, shell_word(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_use_the_largest_units() {
        let durations = [0, 999, 1500, 185_000, 3_600_000, -90_000_000].map(duration);
        assert_eq!(durations, ["0 ms", "999 ms", "1 s", "3 min 5 s", "1 h", "1 d 1 h"]);
        assert_eq!([0, 1023, 1536, 5 << 30].map(bytes), ["0 B", "1023 B", "1.5 KiB", "5.0 GiB"]);
    }

    #[test]
    fn foreign_text_stays_one_argument() {
        assert_eq!(shell_word("User:alice"), "User:alice");
        assert_eq!(shell_word(""), "''");
        assert_eq!(shell_word("it's $(x) *"), r"'it'\''s $(x) *'");
        assert_eq!(shell_word("a\n`'\\\u{9b}1"), r"$'a\012\140\047\134\302\2331'");
        assert_eq!(option("--topic", "-y"), "--topic=-y");
        assert_eq!(last_argument("-y"), "-- -y");
    }
}
