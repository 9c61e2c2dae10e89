//! The `--key-separator` of `ottla produce`, in which `\t`, `\0` and `\xNN` stand for characters that are hard to type.

use std::cell::OnceCell;

use super::output::Output;
use super::produce::split_once;

pub(super) struct KeySeparator<'a> {
    literal: &'a str,
    unescaped: String,
    /// The first record decides, so that input that is separated by a backslash and a `t` works too.
    is_literal: OnceCell<bool>,
}

impl<'a> KeySeparator<'a> {
    pub(super) fn new(literal: &'a str) -> Self {
        let mut parts = literal.split('\\');
        let mut unescaped = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            let code = part.get(1..3).and_then(|hex| u8::from_str_radix(hex, 16).ok()).filter(u8::is_ascii);
            let (character, length) = match (part.chars().next(), code) {
                (Some('t'), _) => ('\t', 1),
                (Some('0'), _) => ('\0', 1),
                (Some('x'), Some(code)) => (char::from(code), 3),
                _ => ('\\', 0),
            };
            unescaped.push(character);
            unescaped.push_str(&part[length..]);
        }
        KeySeparator { literal, unescaped, is_literal: OnceCell::new() }
    }

    /// Returns the key and the value, or nothing for a blank line.
    pub(super) fn split<'b>(
        &self,
        out: &Output,
        line: &'b [u8],
    ) -> Result<Option<(&'b [u8], &'b [u8])>, String> {
        let position = |separator: &str| split_once(line, separator).map_or(usize::MAX, |(key, _)| key.len());
        if line.trim_ascii().is_empty() && position(&self.unescaped) == usize::MAX {
            return Ok(None);
        }
        let is_literal = *self.is_literal.get_or_init(|| {
            let is_literal = position(self.literal) < position(&self.unescaped);
            if is_literal {
                out.warn_once(&format!(
                    "Splitting at the text {} itself, because the first record contains it",
                    self.literal
                ));
            }
            is_literal
        });
        let separator = if is_literal { self.literal } else { self.unescaped.as_str() };
        split_once(line, separator)
            .map(Some)
            .ok_or_else(|| format!("the key separator {separator:?} is missing"))
    }
}
