//! Rewrites text that Confluent's or Karapace's parser accepts, and protoc does not, into text with the same fields.
//!
//! The result is only parsed. A repaired schema is served and stored as it was written.

use std::fmt::Write;

use super::{check_limit, literal, source};
use crate::schema_format::SchemaError;
use crate::schema_format::limits::SCHEMA_BYTES_MAX;

/// An option's name is repeated for each value of its list.
const REPAIRED_BYTES_MAX: usize = 2 * SCHEMA_BYTES_MAX;

/// `text` must come from `source::prepare_text`, which bounds its tokens.
pub(super) fn repair(text: &str) -> Result<String, SchemaError> {
    let tokens: Vec<&str> = source::words(text).filter(|it| *it != "#").collect();
    let is_proto3 = matches!(tokens[..], ["syntax", "=", "\"proto3\"" | "'proto3'", ..]);
    let mut repairer = Repairer { out: String::new(), is_proto3 };
    // Whether each enclosing block has fields with labels.
    let mut blocks = Vec::new();
    let mut rest = &tokens[..];
    while !rest.is_empty() {
        let (statement, after) = rest.split_at(until(rest, &[";", "{", "}"]));
        let end = after.first().copied().unwrap_or_default();
        rest = after.get(1..).unwrap_or_default();
        if let (["oneof", _], "{", ["}", after @ ..]) = (statement, end, rest) {
            rest = after;
            continue;
        }
        repairer.statement(statement, blocks.last() == Some(&true))?;
        repairer.out.extend([end, "\n"]);
        match end {
            "{" => blocks.push(!matches!(statement.first(), Some(&("oneof" | "enum" | "service" | "rpc")))),
            "}" => _ = blocks.pop(),
            _ => {}
        }
    }
    Ok(repairer.out)
}

/// Returns the text with each string as Confluent's parser reads it, if that differs. It takes a numeric escape for a character
/// and not for a byte, and drops the backslash of `\u` and of every unknown escape.
pub(super) fn as_confluent_reads(text: &str) -> Option<String> {
    if !text.contains('\\') {
        return None;
    }
    let (mut out, mut rest) = (String::new(), text);
    while let Some(first) = rest.chars().next() {
        let token;
        (token, rest) = rest.split_at(source::token_len(first, rest).ok()?);
        if !matches!(first, '"' | '\'') {
            out.push_str(token);
            continue;
        }
        rewrite_escapes(&mut out, token, |out, escape, code| match code {
            Some(code @ 0x80..) => out.extend(char::from_u32(code)),
            None if !is_common_escape(escape) => out.push_str(&escape[1..]),
            _ => out.push_str(escape),
        });
    }
    (out != text).then_some(out)
}

fn is_common_escape(escape: &str) -> bool {
    escape[1..].starts_with(['a', 'b', 'f', 'n', 'r', 't', 'v', '\\', '\'', '"'])
}

/// Appends a string literal. `rewrite` appends each escape, and gets the value of an octal or hexadecimal one.
fn rewrite_escapes(out: &mut String, mut literal: &str, rewrite: impl Fn(&mut String, &str, Option<u32>)) {
    while let Some(at) = literal.find('\\') {
        out.push_str(&literal[..at]);
        literal = &literal[at..];
        let (start, radix) = if literal[1..].starts_with(['x', 'X']) { (2, 16) } else { (1, 8) };
        let digits = literal[start..].chars().take(4 - start).take_while(|it| it.is_digit(radix)).count();
        let code = u32::from_str_radix(&literal[start..start + digits], radix).ok();
        let length = match code {
            Some(_) => start + digits,
            None => 1 + literal[1..].chars().next().map_or(0, char::len_utf8),
        };
        rewrite(out, &literal[..length], code);
        literal = &literal[length..];
    }
    out.push_str(literal);
}

/// The number of tokens before the first of `ends` that is outside all brackets and option values.
fn until(tokens: &[&str], ends: &[&str]) -> usize {
    let (mut depth, mut previous) = (0usize, "");
    for (at, &token) in tokens.iter().enumerate() {
        match token {
            "{" if previous == "=" => depth += 1,
            _ if depth == 0 && ends.contains(&token) => return at,
            "{" | "[" | "(" => depth += 1,
            "}" | "]" | ")" => depth = depth.saturating_sub(1),
            _ => {}
        }
        previous = token;
    }
    tokens.len()
}

/// The items of a list with commas.
fn items<'a, 'b>(mut tokens: &'a [&'b str]) -> impl Iterator<Item = &'a [&'b str]> {
    std::iter::from_fn(move || {
        let (item, rest) = tokens.split_at(until(tokens, &[","]));
        let is_last = tokens.is_empty();
        tokens = rest.get(1..).unwrap_or_default();
        (!is_last).then_some(item)
    })
}

struct Repairer {
    out: String,
    is_proto3: bool,
}

impl Repairer {
    fn statement(&mut self, statement: &[&str], has_labels: bool) -> Result<(), SchemaError> {
        let (head, options) = statement.split_at(until(statement, &["["]));
        match statement {
            // Karapace prints numbers and names in one statement. The parser also rejects names that start with `_`.
            ["reserved", list @ ..] if !head.contains(&"=") => {
                for item in items(list) {
                    let name = item.first().and_then(|it| it.strip_prefix(['"', '\'']));
                    if name.is_none_or(|it| is_reservable(it.trim_end_matches(['"', '\'']))) {
                        self.out.push_str("reserved ");
                        match item {
                            // Confluent's early releases printed the exclusive end of a descriptor's range.
                            [start, "to", "536870912"] => self.tokens(&[*start, "to", "max"]),
                            _ => self.tokens(item),
                        }
                        self.out.push(';');
                    }
                }
            }
            ["option", assignment @ ..] => self.assignment(assignment, "option ", ";")?,
            _ => {
                let is_field = has_labels && head.contains(&"=");
                match head {
                    ["required", rest @ ..] if is_field && self.is_proto3 => self.tokens(rest),
                    ["optional" | "required" | "repeated", ..] | ["map", "<", ..] => self.tokens(head),
                    _ => {
                        self.out.push_str(if is_field && !self.is_proto3 { "optional " } else { "" });
                        self.tokens(head);
                    }
                }
                match options {
                    ["[", list @ .., "]"] => self.option_list(head, list)?,
                    _ => self.tokens(options),
                }
            }
        }
        Ok(())
    }

    fn option_list(&mut self, field: &[&str], list: &[&str]) -> Result<(), SchemaError> {
        self.out.push('[');
        for item in items(list) {
            match item {
                ["default", "=", value @ ..] if self.is_proto3 || field.first() == Some(&"repeated") => {
                    self.assignment(&[&["(default)", "="], value].concat(), "", ",")?;
                }
                // Both registries print the default of a bytes field without quotes.
                ["default", "=", value @ ..]
                    if field.iter().rev().nth(3) == Some(&"bytes")
                        && !value.iter().any(|it| it.starts_with(['"', '\''])) =>
                {
                    _ = write!(self.out, "default = {},", literal::quote(value.join(" ").as_bytes()));
                }
                ["default", "=", "-inf"] => self.out.push_str("default = -inf,"),
                _ => self.assignment(item, "", ",")?,
            }
        }
        if self.out.pop() == Some(',') {
            self.out.push(']');
        }
        Ok(())
    }

    /// Appends `name = value`, or one assignment for each value of `name = [values]`.
    fn assignment(&mut self, assignment: &[&str], prefix: &str, suffix: &str) -> Result<(), SchemaError> {
        let (name, value) = assignment.split_at(assignment.len().min(until(assignment, &["="]) + 1));
        let values = match value {
            ["[", list @ .., "]"] => items(list).collect(),
            _ => vec![value],
        };
        for value in values {
            self.out.push_str(prefix);
            self.tokens(name);
            self.tokens(if value == ["-inf"] { &["-1e999"] } else { value });
            self.out.push_str(suffix);
            check_limit(self.out.len(), REPAIRED_BYTES_MAX, "bytes with each list of options expanded")?;
        }
        Ok(())
    }

    fn tokens(&mut self, tokens: &[&str]) {
        for &token in tokens {
            let is_name =
                token.trim_start_matches('.').starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
            let digits = token.trim_start_matches('-');
            if token.starts_with(['"', '\'']) {
                self.string(token);
            } else if is_name {
                self.out.push_str(&token.replace('-', "_"));
            } else if digits.len() > 19 && digits.bytes().all(|it| it.is_ascii_digit()) {
                // Confluent's normalization prints a large float with all its digits.
                self.out.extend([token, if digits.parse::<u64>().is_ok() { "" } else { ".0" }]);
            } else {
                self.out.push_str(token);
            }
            self.out.push(' ');
        }
    }

    /// Karapace prints strings without escapes, so the backslash of an unknown escape belongs to the value.
    fn string(&mut self, literal: &str) {
        let mut escaped = String::new();
        rewrite_escapes(&mut escaped, literal, |out, escape, code| {
            let is_known =
                code.map_or(is_common_escape(escape) || escape.ends_with(['u', 'U']), |it| it <= 0xff);
            out.extend([if is_known { "" } else { "\\" }, escape]);
        });
        self.out.push_str(&escaped.replace('\0', "\\000"));
    }
}

fn is_reservable(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphabetic())
        && name.bytes().all(|it| it.is_ascii_alphanumeric() || it == b'_')
}
