//! Reads JSON as Avro's Java library does: comments are allowed, and numbers lose their spelling.

use crate::schema_format::json_text::Json;
use crate::schema_format::schema::SchemaError;

pub(super) fn parse(text: &str) -> Result<Json, SchemaError> {
    let mut json = Json::parse(&blank_comments(text))?;
    respell_numbers(&mut json);
    Ok(json)
}

/// Replaces comments with spaces, so that errors keep their line and column.
pub(super) fn blank_comments(mut text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let (mut is_in_string, mut is_escaped) = (false, false);
    while let Some(next) = text.chars().next() {
        if next == '/' && !is_in_string {
            let length = match text.as_bytes().get(1) {
                Some(b'/') => Some(text.find(['\n', '\r']).unwrap_or(text.len())),
                Some(b'*') => text[2..].find("*/").map(|at| at + 4),
                _ => None,
            };
            // The JSON parser reports a slash that starts no complete comment.
            let Some(length) = length else { break };
            out.extend(text[..length].bytes().map(|byte| if byte == b'\n' { '\n' } else { ' ' }));
            text = &text[length..];
        } else {
            is_in_string ^= next == '"' && !is_escaped;
            is_escaped = next == '\\' && !is_escaped;
            out.push(next);
            text = &text[next.len_utf8()..];
        }
    }
    out + text
}

fn respell_numbers(json: &mut Json) {
    match json {
        Json::Number(text) if &**text == "-0" => *text = "0".into(),
        Json::Number(text) if text.contains(['.', 'e', 'E']) => {
            *json = double(text.parse().unwrap_or(f64::NAN))
        }
        Json::Array(items) => items.iter_mut().for_each(respell_numbers),
        Json::Object(members) => members.iter_mut().for_each(|(_, value)| respell_numbers(value)),
        _ => {}
    }
}

/// Spells a number as `Double.toString` does.
pub(super) fn double(value: f64) -> Json {
    if let Some(name) = non_finite_name(value) {
        return Json::String(name.to_owned());
    }
    if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
        return Json::Number(format!("{value:?}").into());
    }
    // Java prints at least two digits and rounds a tie to even, as Rust does only with an explicit precision.
    let shortest = format!("{value:E}");
    let digits = shortest.bytes().take_while(|byte| *byte != b'E').filter(u8::is_ascii_digit).count();
    let rounded = format!("{value:.*E}", digits.max(2) - 1);
    Json::Number(if rounded.parse() == Ok(value) { rounded } else { shortest }.into())
}

pub(super) fn non_finite_name(value: f64) -> Option<&'static str> {
    match value {
        f64::INFINITY => Some("Infinity"),
        f64::NEG_INFINITY => Some("-Infinity"),
        _ => value.is_nan().then_some("NaN"),
    }
}

pub(super) fn is_non_finite_name(text: &str) -> bool {
    matches!(text, "NaN" | "Infinity" | "-Infinity")
}

/// Returns a member that is a Java `int` and not negative.
pub(super) fn natural(json: &Json, key: &str) -> Option<usize> {
    let Json::Number(text) = json.get(key)? else { return None };
    text.parse::<i32>().ok()?.try_into().ok()
}
