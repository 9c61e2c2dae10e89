//! The Java regular expressions and replacements in the rules that map names to principals.
//!
//! They are translated where the `regex` crate would read them differently, and rejected where it has no equivalent.

use regex::{Captures, Regex, RegexBuilder};

const COMPILED_BYTES_MAX: usize = 1 << 20;
/// Bounds the work and the memory of a rule that matches at every position of a long name.
const NAME_BYTES_MAX: usize = 32 << 10;

/// Java's `Matcher.matches`.
pub struct WholeMatch(Regex);

/// Java's `Matcher.replaceAll` and `Matcher.replaceFirst`.
pub(super) struct Substitution {
    pattern: Regex,
    replacement: Vec<Piece>,
}

enum Piece {
    Literal(char),
    Group(usize),
}

impl WholeMatch {
    pub fn new(pattern: &str) -> Result<WholeMatch, String> {
        let source = translate(pattern)?;
        // An unbalanced pattern such as `a)(b` would become valid inside the group.
        compile(&source)?;
        compile(&format!(r"\A(?:{source})\z")).map(WholeMatch)
    }

    pub fn is_match(&self, name: &str) -> bool {
        self.0.is_match(name)
    }
}

impl Substitution {
    pub(super) fn new(pattern: &str, replacement: &str) -> Result<Substitution, String> {
        let pattern = compile(&translate(pattern)?)?;
        Ok(Substitution { replacement: parse_replacement(replacement, &pattern)?, pattern })
    }

    /// Replaces up to `count` matches. `None` if the result is too long.
    ///
    /// Unlike the `regex` crate, Java also replaces an empty match that directly follows another match.
    pub(super) fn replace(&self, name: &str, count: usize) -> Option<String> {
        let (mut out, mut copied, mut from) = (String::new(), 0, 0);
        for _ in 0..count {
            let next = (from <= name.len()).then(|| self.pattern.captures_at(name, from));
            let Some(captures) = next.flatten() else { break };
            let found = captures.get_match();
            out.push_str(&name[copied..found.start()]);
            expand(&captures, &self.replacement, &mut out)?;
            copied = found.end();
            from = copied
                + if found.is_empty() { name[copied..].chars().next().map_or(1, char::len_utf8) } else { 0 };
        }
        Some(out + &name[copied..])
    }
}

fn compile(source: &str) -> Result<Regex, String> {
    RegexBuilder::new(source).crlf(true).size_limit(COMPILED_BYTES_MAX).build().map_err(|error| {
        let error = error.to_string();
        format!(
            "unsupported regular expression: {}",
            error.lines().last().unwrap_or_default().trim_start_matches("error: ")
        )
    })
}

/// Java's predefined classes are ASCII, and it has `\Q…\E` and no `\<`.
fn translate(java: &str) -> Result<String, String> {
    const POSIX: [&str; 13] = [
        "Lower", "Upper", "ASCII", "Alpha", "Digit", "Alnum", "Punct", "Graph", "Print", "Blank", "Cntrl",
        "XDigit", "Space",
    ];
    let (mut out, mut chars, mut class_depth) = (String::new(), java.chars(), 0_usize);
    while let Some(c) = chars.next() {
        if c != '\\' {
            match c {
                '[' => class_depth += 1,
                ']' => class_depth = class_depth.saturating_sub(1),
                '*' | '+' | '?' if class_depth == 0 && chars.as_str().starts_with('+') => {
                    return Err("possessive quantifiers are not supported".to_owned());
                }
                _ => {}
            }
            out.push(c);
            continue;
        }
        let escaped = chars.next().ok_or("the pattern ends with a backslash")?;
        let rest = chars.as_str();
        let posix = rest
            .strip_prefix('{')
            .and_then(|rest| rest.split_once('}'))
            .filter(|(name, _)| POSIX.contains(name));
        let class = match (escaped.to_ascii_lowercase(), posix) {
            ('d', _) => "digit",
            ('s', _) => "space",
            ('w', _) => "word",
            ('p', Some((name, after))) => {
                chars = after.chars();
                name
            }
            _ => {
                match escaped {
                    'Q' => {
                        let (quoted, after) = rest.split_once(r"\E").unwrap_or((rest, ""));
                        out.push_str(&regex::escape(quoted));
                        chars = after.chars();
                    }
                    '<' | '>' => out.push(escaped),
                    _ => out.extend(['\\', escaped]),
                }
                continue;
            }
        };
        let negation = if escaped.is_ascii_uppercase() { "^" } else { "" };
        out.push_str(&format!("[[:{negation}{}:]]", class.to_ascii_lowercase()));
    }
    Ok(out)
}

/// `$12` is group 12 if there is one, or else group 1 and a digit. Kafka keeps a reference to a missing group as text.
fn parse_replacement(text: &str, pattern: &Regex) -> Result<Vec<Piece>, String> {
    let (mut pieces, mut chars) = (Vec::new(), text.chars());
    while let Some(c) = chars.next() {
        let rest = chars.as_str();
        pieces.push(match c {
            '\\' => Piece::Literal(chars.next().unwrap_or('\\')),
            '$' if rest.starts_with('{') => {
                let (name, after) = rest[1..].split_once('}').ok_or("the replacement has an unclosed ${")?;
                chars = after.chars();
                let group = pattern.capture_names().position(|group| group == Some(name));
                Piece::Group(group.ok_or("the replacement names a group that the pattern does not have")?)
            }
            '$' => {
                let digits = rest.bytes().take_while(u8::is_ascii_digit).take(9).count();
                if digits == 0 {
                    return Err(
                        r"a $ in the replacement must be followed by a group, or written as \$".to_owned()
                    );
                }
                let mut groups =
                    (1..=digits).rev().filter_map(|len| Some((len, rest[..len].parse::<usize>().ok()?)));
                groups.find(|(_, group)| *group < pattern.captures_len()).map_or(
                    Piece::Literal('$'),
                    |(len, group)| {
                        chars = rest[len..].chars();
                        Piece::Group(group)
                    },
                )
            }
            c => Piece::Literal(c),
        });
    }
    Ok(pieces)
}

fn expand(captures: &Captures<'_>, replacement: &[Piece], out: &mut String) -> Option<()> {
    replacement.iter().try_for_each(|piece| {
        match piece {
            Piece::Literal(c) => out.push(*c),
            Piece::Group(group) => out.push_str(captures.get(*group).map_or("", |group| group.as_str())),
        }
        (out.len() <= NAME_BYTES_MAX).then_some(())
    })
}
