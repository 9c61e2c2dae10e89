//! The text of constants: strings, numbers, defaults and option values.

use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{FieldDescriptorProto, UninterpretedOption};

/// The length of the string literal that starts `text`. An unterminated literal ends with its line.
pub(super) fn quoted_len(text: &str) -> usize {
    let bytes = text.as_bytes();
    let mut is_escaped = false;
    for (at, &byte) in bytes.iter().enumerate().skip(1) {
        if byte == b'\n' || (byte == bytes[0] && !is_escaped) {
            return at + 1;
        }
        is_escaped = byte == b'\\' && !is_escaped;
    }
    text.len()
}

fn push_octal(out: &mut String, bytes: &[u8]) {
    for byte in bytes {
        out.extend([b'\\', b'0' + (byte >> 6), b'0' + ((byte >> 3) & 7), b'0' + (byte & 7)].map(char::from));
    }
}

/// Appends text with escapes for the characters beyond ASCII, except where that would complete a bad escape.
pub(super) fn push_ascii(out: &mut String, text: &str) {
    for c in text.chars() {
        if c.is_ascii() || out.ends_with('\\') {
            out.push(c);
        } else {
            push_octal(out, c.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }
}

pub(super) fn quote(bytes: &[u8]) -> String {
    let mut out = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            match c {
                '"' | '\\' | '\n' | '\r' | '\t' => out.extend(c.escape_default()),
                _ if c.is_control() => push_octal(&mut out, c.encode_utf8(&mut [0; 4]).as_bytes()),
                _ => out.push(c),
            }
        }
        push_octal(&mut out, chunk.invalid());
    }
    out + "\""
}

/// Returns one string literal with the escapes of [`quote`], or `None` if the text is anything else.
fn requote(literal: &str) -> Option<String> {
    if quoted_len(literal) != literal.len() {
        return None;
    }
    let mut statement = String::from("option o = ");
    push_ascii(&mut statement, literal);
    let options = protox_parse::parse("", &(statement + ";")).ok()?.options?;
    Some(quote(options.uninterpreted_option.first()?.string_value()))
}

fn float(value: f64) -> String {
    // The parser accepts `-inf` only as a default.
    if value == f64::NEG_INFINITY { "-1e999".to_owned() } else { format!("{value:?}").to_lowercase() }
}

/// Returns `None` if the field has no default, or one that is not a constant.
pub(super) fn default_value(field: &FieldDescriptorProto) -> Option<String> {
    let value = field.default_value.as_deref()?;
    let shortest = |number: String| number.trim_end_matches(".0").to_lowercase();
    match field.r#type.map(|_| field.r#type()) {
        Some(Type::String) => Some(quote(value.as_bytes())),
        Some(Type::Bytes) => requote(&format!("\"{value}\"")),
        Some(Type::Float) => Some(shortest(format!("{:?}", value.parse::<f32>().ok()?))),
        Some(Type::Double) => Some(shortest(format!("{:?}", value.parse::<f64>().ok()?))),
        _ => value
            .bytes()
            .all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
            .then(|| value.to_owned()),
    }
}

pub(super) fn option_name(option: &UninterpretedOption) -> String {
    let parts = option
        .name
        .iter()
        .map(|it| if it.is_extension { format!("({})", it.name_part) } else { it.name_part.clone() });
    parts.collect::<Vec<_>>().join(".")
}

pub(super) fn option_value(option: &UninterpretedOption) -> String {
    match option {
        UninterpretedOption { positive_int_value: Some(value), .. } => value.to_string(),
        UninterpretedOption { negative_int_value: Some(value), .. } => value.to_string(),
        UninterpretedOption { double_value: Some(value), .. } => float(*value),
        UninterpretedOption { string_value: Some(value), .. } => quote(value),
        UninterpretedOption { aggregate_value: Some(tokens), .. } => aggregate(tokens),
        _ => option.identifier_value().to_owned(),
    }
}

/// The parser separates all tokens of a message value by spaces. This removes those that a person would not write.
fn aggregate(mut rest: &str) -> String {
    let is_name = |token: &str| token.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let mut out = String::from('{');
    let mut previous = "{";
    while !rest.is_empty() {
        let is_string = rest.starts_with('"');
        let (token, after) =
            rest.split_at(if is_string { quoted_len(rest) } else { rest.find(' ').unwrap_or(rest.len()) });
        let is_joined = match (previous, token) {
            ("-" | "[", _) | (_, ":" | "," | ";" | "]") | ("{", "}") => true,
            ("." | "/", name) | (name, "." | "/") => is_name(name),
            _ => false,
        };
        if !is_joined {
            out.push(' ');
        }
        let requoted = if is_string && token.contains('\\') { requote(token) } else { None };
        out.push_str(requoted.as_deref().unwrap_or(token));
        (previous, rest) = (token, after.trim_start());
    }
    out + if previous == "{" { "}" } else { " }" }
}

/// The value of a built-in Boolean option that is still text. It accepts every spelling that normalization does, or the normal form could be invalid.
pub(super) fn flag(options: &[UninterpretedOption], name: &str) -> Option<bool> {
    options.iter().rev().filter(|it| option_name(it) == name).find_map(|it| match option_value(it).as_str() {
        "true" | "True" | "t" | "1" => Some(true),
        "false" | "False" | "f" | "0" => Some(false),
        _ => None,
    })
}

/// The JSON name of a field without the option `json_name`.
pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for mut word in words.map(str::chars) {
        out.extend(word.next().map(|c| c.to_ascii_uppercase()));
        out.push_str(word.as_str());
    }
    out
}

/// The name that protoc gives to the entry of a map field.
pub(super) fn entry_name(field: &str) -> String {
    camel_case(&format!("_{field}_entry"))
}
