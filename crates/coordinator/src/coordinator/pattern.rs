//! Regular expressions of clients: names of topics and transactional ids that match.
//!
//! Kafka takes the syntax of RE2, of which that of the `regex` crate is a sibling; `\Q...\E` is translated. An
//! expression has to match the whole name. Both engines take time in proportion to the text, whatever the expression.
//!
//! Expressions are of bytes: with Unicode's tables a class such as `(?i)[\s\S]` takes milliseconds to compile, and a
//! client may send ten thousand of them. `\w`, `\d` and `\s` are ASCII to RE2 too. What differs from it is that beyond
//! ASCII `.` is a single byte, that Unicode's categories have ASCII characters only, and that classes of others are refused.

use regex::bytes::{Regex, RegexBuilder};

/// What an expression may take as text, in bytes.
const TEXT_BYTES_MAX: usize = i16::MAX as usize;
/// What an expression may take compiled, in bytes.
const COMPILED_BYTES_MAX: usize = 1 << 20;
/// How deep an expression may be nested.
const NESTING_MAX: u32 = 100;
/// Settings within an expression that RE2 does not know; `u` would bring Unicode's tables back.
const UNKNOWN_FLAGS: [char; 3] = ['u', 'x', 'R'];

/// An expression that whole names match or do not.
#[derive(Clone, Debug)]
pub struct Pattern(Regex);

impl Pattern {
    /// # Errors
    ///
    /// Why `text` is no expression, in words for the client.
    pub fn new(text: &str) -> Result<Self, String> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(format!("it is longer than {TEXT_BYTES_MAX} bytes"));
        }
        let text = translated(text)?;
        let build = |text: &str| {
            let mut builder = RegexBuilder::new(text);
            builder
                .unicode(false)
                .size_limit(COMPILED_BYTES_MAX)
                .dfa_size_limit(COMPILED_BYTES_MAX)
                .nest_limit(NESTING_MAX)
                .build()
        };
        // The expression by itself first: one like `a)(b` must not become one with what is put around it.
        let built = build(&text).and_then(|_| build(&format!("^(?:{text})$")));
        built.map(Self).map_err(|error| {
            let text = error.to_string();
            let last = text.lines().last().unwrap_or_default();
            last.trim_start_matches("error: ").to_owned()
        })
    }

    /// True if all of `name` matches.
    #[must_use]
    pub fn matches(&self, name: &str) -> bool {
        self.0.is_match(name.as_bytes())
    }
}

/// The expression with `\Q...\E`, and Unicode's categories, as the characters that they stand for.
fn translated(text: &str) -> Result<String, String> {
    let mut out = String::with_capacity(text.len());
    let mut rest = text;
    while let Some(at) = rest.find('\\') {
        let (before, escape) = rest.split_at(at);
        out.push_str(before);
        if let Some(quoted) = escape.strip_prefix("\\Q") {
            let (literal, after) = quoted.split_once("\\E").unwrap_or((quoted, ""));
            out.push_str(&regex::escape(literal));
            rest = after;
        } else if escape.starts_with("\\p") || escape.starts_with("\\P") {
            let (is_inverse, category, after) =
                category(escape).ok_or("a Unicode class is unknown, or has no ASCII characters")?;
            out.push_str(if is_inverse { "[^" } else { "[" });
            out.push_str(category);
            out.push(']');
            rest = after;
        } else {
            let end = escape.char_indices().nth(2).map_or(escape.len(), |(end, _)| end);
            out.push_str(&escape[..end]);
            rest = &escape[end..];
        }
    }
    out.push_str(rest);
    // The check reads what the engine will read: removing a quote can form a flag, as in `(?\Qu\E)`.
    check_flags(&out)?;
    Ok(out)
}

/// Reads a category such as `\pL`, `\p{Lu}`, `\P{Lu}` or `\p{^Lu}`: whether all but it is meant, its ASCII characters as they stand in a
/// class, and what follows it. `None` if it has no such characters.
fn category(escape: &str) -> Option<(bool, &'static str, &str)> {
    let (is_inverse, name) = (escape.starts_with("\\P"), &escape[2..]);
    let (name, after) = match name.strip_prefix('{') {
        Some(name) => name.split_once('}')?,
        None => name.split_at_checked(1)?,
    };
    let (is_inverse, name) = match name.strip_prefix('^') {
        Some(name) => (!is_inverse, name),
        None => (is_inverse, name),
    };
    let characters = match name {
        "C" | "Cc" => r"\x00-\x1f\x7f",
        "L" => "A-Za-z",
        "Ll" => "a-z",
        "Lu" => "A-Z",
        "N" | "Nd" => "0-9",
        "P" => r"!-#%-*,-/:;?@\[-\]_{}",
        "Pc" => "_",
        "Pd" => r"\-",
        "Pe" => r")\]}",
        "Po" => r"!-#%-'*,./:;?@\\",
        "Ps" => r"(\[{",
        "S" => r"$+<->\^`|~",
        "Sc" => "$",
        "Sk" => r"\^`",
        "Sm" => "+<->|~",
        "Z" | "Zs" => " ",
        _ => return None,
    };
    Some((is_inverse, characters, after))
}

/// Rejects flags such as `(?u)` in a translated expression.
fn check_flags(text: &str) -> Result<(), String> {
    let mut chars = text.chars();
    while let Some(next) = chars.next() {
        if next == '\\' {
            chars.next();
        } else if next == '('
            && let Some(group) = chars.as_str().strip_prefix('?')
        {
            let flags: String = group.chars().take_while(|c| c.is_ascii_alphabetic() || *c == '-').collect();
            if flags.contains(UNKNOWN_FLAGS) {
                return Err(format!("unrecognized flag in `(?{flags}`"));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_names_match() {
        let matches = |text: &str, name: &str| Pattern::new(text).unwrap().matches(name);
        assert!(matches("or.*", "orders"));
        assert!(!matches("rd", "orders"));
        assert!(matches("a|b", "b") && !matches("a|b", "ab"));
        assert!(matches(r"\Qa.b\E\d", "a.b1") && !matches(r"\Qa.b\E\d", "axb1"));
        assert!(matches(r"\\Q", "\\Q"));
        assert!(matches("", "") && !matches("", "x"));
        assert!(matches(r"(?i)ORD\w{1,64}", "orders"));
        assert!(matches(r"\(?u", "u") && matches(r"\Q(?u\E", "(?u") && matches("(?P<u>u)", "u"));
        assert!(matches("gr\u{fc}.*", "gr\u{fc}n\u{e9}"));
    }

    #[test]
    fn categories_of_unicode_have_their_ascii_characters() {
        let matches = |text: &str, name: &str| Pattern::new(text).unwrap().matches(name);
        assert!(matches(r"\p{L}+-\pN", "Orders-1") && !matches(r"\p{L}+", "orders1"));
        assert!(matches(r"[\p{Lu}\d_]+", "A_1") && !matches(r"[^\p{Lu}]", "A"));
        assert!(matches(r"\P{Lu}\PN\p{^Ll}\P{^Ll}", "aaAa"));
        // Every character has one category.
        let each = ["Cc", "Ll", "Lu", "Nd", "Pc", "Pd", "Pe", "Po", "Ps", "Sc", "Sk", "Sm", "Zs"];
        for character in (0..128u8).map(|byte| char::from(byte).to_string()) {
            let of = |names: &[&str]| {
                let matching = names.iter().filter(|name| matches(&format!(r"\p{{{name}}}"), &character));
                matching.map(|name| name[..1].to_owned()).collect::<Vec<_>>()
            };
            assert_eq!(of(&each).len(), 1, "{character:?}");
            assert_eq!(of(&each), of(&["C", "L", "N", "P", "S", "Z"]), "{character:?}");
        }
        for text in [r"\p", r"\p{L", r"\p{}", r"\p{Greek}"] {
            assert!(Pattern::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn what_is_none_is_refused() {
        let long = "a".repeat(TEXT_BYTES_MAX + 1);
        let deep = "(".repeat(500);
        for text in
            ["(a", "a)(b", "[", "a{2,1}", "*", r"\", "(a{1000}){1000}", "(?iu)a", "(?x)a", &deep, &long]
        {
            assert!(Pattern::new(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_quote_does_not_hide_a_flag() {
        for text in [r"(?\Qu\E)a", r"(?i\Q\Eu)a", r"(\Q\E?u:a)", r"(?\Qx\E)a", r"\\(?u)a"] {
            let why = Pattern::new(text).unwrap_err();
            assert!(why.starts_with("unrecognized flag"), "{text}: {why}");
        }
    }

    /// With Unicode's tables this takes minutes, in which the coordinator serves no other group.
    #[test]
    fn classes_of_everything_cost_next_to_nothing() {
        let text = format!("(?i){}", r"[\s\S]".repeat(5000));
        assert!(!Pattern::new(&text).unwrap().matches("orders"));
    }
}
