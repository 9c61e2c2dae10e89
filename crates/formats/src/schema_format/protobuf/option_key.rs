//! One spelling for the options of a declaration, without knowing their types.
//!
//! `(a).b = 1, (a).c = 2, (a).c = 3`, `(a) = { c: [2, 3], b: 1 }` and `(a) = { b: 1.0 c: 2 c: 3 }` all have the same key.

use std::collections::BTreeMap;
use std::iter::Peekable;

use prost_reflect::prost_types::UninterpretedOption;

use super::literal;
use super::source::{self, BRACKET_DEPTH_MAX};

/// The values of each field by its name. The name of an extension is in brackets.
type Fields = BTreeMap<String, Vec<Value>>;

enum Value {
    Scalar(String),
    Message(Fields),
}

/// `is_rounded` is as in [`number`].
pub(super) fn write<'a>(
    out: &mut String,
    options: impl Iterator<Item = &'a UninterpretedOption>,
    is_rounded: bool,
) {
    let mut fields = Fields::new();
    for option in options {
        let text = literal::option_value(option);
        let mut tokens = source::words(&text).peekable();
        let value = parse_value(&mut tokens, 0).filter(|_| tokens.next().is_none());
        let value = value.unwrap_or_else(|| Value::Scalar(text.clone()));
        let path: Vec<String> = if option.name.len() > BRACKET_DEPTH_MAX {
            vec![literal::option_name(option)]
        } else {
            let names = option.name.iter().map(|it| (it.name_part.as_str(), it.is_extension));
            names
                .map(|(name, is_extension)| if is_extension { extension(name) } else { name.into() })
                .collect()
        };
        assign(&mut fields, &path, value);
    }
    write_fields(out, &fields, is_rounded);
}

/// Returns other text as it is. Confluent's normalization rounds to three decimal places.
pub(super) fn number(text: &str, is_rounded: bool) -> String {
    let is_float = text.trim_start_matches('-').starts_with(|c: char| c.is_ascii_digit())
        && text.contains(['.', 'e', 'E']);
    match text.parse::<f64>() {
        Ok(value) if is_float && is_rounded => format!("{value:.3}").parse().unwrap_or(value).to_string(),
        Ok(value) if is_float => value.to_string(),
        _ => text.to_owned(),
    }
}

fn extension(name: &str) -> String {
    format!("[{}]", name.trim_start_matches('.'))
}

/// Every part of a path but the last is a message that is not repeated, so assignments through it are merged.
fn assign(fields: &mut Fields, path: &[String], value: Value) {
    let Some((name, rest)) = path.split_first() else { return };
    let values = fields.entry(name.clone()).or_default();
    match values.last_mut() {
        _ if rest.is_empty() => values.push(value),
        Some(Value::Message(inner)) => assign(inner, rest, value),
        _ => {
            let mut inner = Fields::new();
            assign(&mut inner, rest, value);
            values.push(Value::Message(inner));
        }
    }
}

fn parse_value<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> Option<Value> {
    let first = tokens.next()?;
    if matches!(first, "{" | "<") {
        return parse_fields(tokens, depth + 1).map(Value::Message);
    }
    let mut text = first.to_owned();
    while first.starts_with('"')
        && let Some(next) = tokens.next_if(|it| it.starts_with('"'))
    {
        text.pop();
        text.push_str(&next[1..]);
    }
    Some(Value::Scalar(text))
}

/// Reads up to and including the closing bracket.
fn parse_fields<'a>(tokens: &mut Peekable<impl Iterator<Item = &'a str>>, depth: usize) -> Option<Fields> {
    if depth > 2 * BRACKET_DEPTH_MAX {
        return None;
    }
    let mut fields = Fields::new();
    loop {
        let name = match tokens.next()? {
            "}" | ">" => return Some(fields),
            "," | ";" => continue,
            "[" => extension(&tokens.by_ref().take_while(|it| *it != "]").collect::<String>()),
            name => name.to_owned(),
        };
        tokens.next_if_eq(&":");
        if tokens.next_if_eq(&"[").is_none() {
            fields.entry(name).or_default().push(parse_value(tokens, depth)?);
            continue;
        }
        let values = fields.entry(name).or_default();
        while tokens.next_if_eq(&"]").is_none() {
            values.push(parse_value(tokens, depth)?);
            tokens.next_if_eq(&",");
        }
    }
}

fn write_fields(out: &mut String, fields: &Fields, is_rounded: bool) {
    for (name, values) in fields.iter().filter(|it| !it.1.is_empty()) {
        out.extend([" ", name, ":"]);
        for value in values {
            match value {
                Value::Scalar(text) => out.extend([&number(text, is_rounded), ","]),
                Value::Message(inner) => {
                    out.push('{');
                    write_fields(out, inner, is_rounded);
                    out.push('}');
                }
            }
        }
    }
}
