//! Finds a text in the bytes of a record, and in JSON as the console shows it: indented, and with its escapes decoded.

use std::borrow::Cow;

use regex::bytes::{Regex, RegexBuilder};

use super::record_numbers::{hex, readings};
use super::text::is_hidden;

const JSON_PUNCTUATION: [char; 6] = ['{', '}', '[', ']', ',', ':'];

pub(super) struct RecordSearch {
    literal: Regex,
    json: Regex,
    /// Trimmed, and in lower case.
    text: String,
}

impl RecordSearch {
    pub(super) fn new(text: &str) -> Result<RecordSearch, regex::Error> {
        let compile = |pattern: &str| RegexBuilder::new(pattern).case_insensitive(true).build();
        let json = json_pattern(&String::from_utf8_lossy(&decode_escapes(text.as_bytes())));
        let (literal, json) = (compile(&regex::escape(text))?, compile(&json)?);
        Ok(RecordSearch { literal, json, text: text.trim().to_lowercase() })
    }

    pub(super) fn is_match(&self, bytes: &[u8]) -> bool {
        let may_be_json = matches!(bytes.trim_ascii_start(), [b'{' | b'[' | b'"', ..]);
        self.literal.is_match(bytes) || may_be_json && self.json.is_match(&decode_escapes(bytes))
    }

    /// True if `bytes` are shown as a number that contains the text. Their hex must match whole, or 42 would find 66.
    pub(super) fn is_number_match(&self, bytes: &[u8]) -> bool {
        let (readings, text) = (readings(bytes), self.text.as_str());
        if readings.is_empty() || text.is_empty() {
            return false;
        }
        readings
            .iter()
            .any(|it| it.number.contains(text) || text.strip_suffix(it.suffix) == Some(it.number.as_str()))
            || text.contains(' ') && text == hex(bytes)
    }
}

/// A pattern for `text` that allows any white space around punctuation, and a backslash before a quote or a backslash.
fn json_pattern(text: &str) -> String {
    let mut parts = Vec::new();
    // The indentation of a copied line stands for the start of a token.
    if text.starts_with(' ') && !text.trim_start().starts_with(JSON_PUNCTUATION) {
        parts.push(r"[\[{,:[:space:]]".to_owned());
    }
    for piece in text.split_inclusive(JSON_PUNCTUATION) {
        let (words, punctuation) = match piece.strip_suffix(JSON_PUNCTUATION) {
            Some(words) => (words.trim(), &piece[words.len()..]),
            None => (piece.trim_start(), ""),
        };
        parts.push(regex::escape(words).replace(r"\\", r"\\\\?").replace('"', r#"\\?""#));
        parts.push(regex::escape(punctuation));
    }
    parts.retain(|part| !part.is_empty());
    if text.trim().is_empty() { regex::escape(text) } else { parts.join("[[:space:]]*") }
}

/// Decodes `\/` and `\uXXXX`. The JSON keeps its meaning, because quotes, backslashes and hidden characters stay escaped.
pub(super) fn decode_escapes(json: &[u8]) -> Cow<'_, [u8]> {
    if !json.contains(&b'\\') {
        return Cow::Borrowed(json);
    }
    let (mut decoded, mut rest) = (Vec::with_capacity(json.len()), json);
    while let Some(at) = rest.iter().position(|byte| *byte == b'\\') {
        let (plain, escape) = rest.split_at(at);
        decoded.extend_from_slice(plain);
        if let Some((c, length)) = escaped_char(escape) {
            decoded.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
            rest = &escape[length..];
        } else {
            let (kept, after) = escape.split_at(escape.len().min(2));
            decoded.extend_from_slice(kept);
            rest = after;
        }
    }
    decoded.extend_from_slice(rest);
    Cow::Owned(decoded)
}

/// The character and the length of the escape with which `json` begins, unless it must stay escaped.
fn escaped_char(json: &[u8]) -> Option<(char, usize)> {
    if json.starts_with(br"\/") {
        return Some(('/', 2));
    }
    let unit = |at: usize| -> Option<u16> {
        let digits = json.get(at..at + 6)?.strip_prefix(br"\u")?;
        digits.iter().try_fold(0_u16, |sum, digit| Some(sum * 16 + char::from(*digit).to_digit(16)? as u16))
    };
    let c = char::decode_utf16([0, 6].into_iter().map_while(unit)).next()?.ok()?;
    let stays = c.is_control() || is_hidden(c) || matches!(c, '"' | '\\');
    (!stays).then_some((c, 6 * c.len_utf16()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_found_as_it_is_shown_and_as_it_is_stored() {
        let json =
            br#"{"name":"M\u00fcller \ud83d\ude00","status" :"UNPAID","n":[1,42],"note":"a\/b \"c\" d\\e"}"#;
        let finds = |text: &str| RecordSearch::new(text).unwrap().is_match(json);
        for text in
            ["MÜLLER 😀", r"M\u00fc", r#"  "status": "UNPAID","#, "    42", "[ 1, 42 ]", r#"a/b "c" d\e"#]
        {
            assert!(finds(text), "{text}");
        }
        for text in ["Muller", " PAID", r#""status": "PAID""#, "4 2", "   "] {
            assert!(!finds(text), "{text}");
        }
        assert!(!RecordSearch::new("a, b").unwrap().is_match(b"a,b"));
    }

    #[test]
    fn hidden_structural_and_incomplete_escapes_stay() {
        for json in [r"\u202e\u0022\u005c\u000a\n", r"\\u00fc", r"\ud83d!", r"\u00f", r"\u+0fc", r"\"] {
            assert_eq!(&*decode_escapes(json.as_bytes()), json.as_bytes());
        }
    }
}
