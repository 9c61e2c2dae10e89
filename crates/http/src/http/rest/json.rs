//! Reads request bodies without copying them or building a tree, and writes responses.

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;
use std::str::FromStr;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::{self, DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::error::RestError;
use crate::telemetry::text::shortened;

/// The JSON text of each known member of an object. A missing member and `null` are `None`.
pub(super) type Members<'a, const N: usize> = [Option<&'a str>; N];
/// Stops the parser with an error that is not one of syntax.
type Failure = Cell<Option<RestError>>;

/// The body as text, without the byte order mark that Windows programs write.
pub(super) fn text(body: &[u8]) -> Result<&str, RestError> {
    let text = str::from_utf8(body)
        .map_err(|error| RestError::bad_request(format!("The request body is not UTF-8: {error}")))?;
    Ok(text.trim_start_matches('\u{feff}'))
}

/// Parses an object that has no other members than `names`.
pub(super) fn members<'a, const N: usize>(
    json: &'a str,
    names: &[&str; N],
) -> Result<Members<'a, N>, RestError> {
    let failure = Failure::default();
    parse(json, &failure, Object { names, failure: &failure, list: None::<List<'_, '_, 0>> })
}

/// The objects of an array, with the names of their members, the most that there may be, and their consumer.
pub(super) struct Items<'a, 'b, const M: usize> {
    pub(super) what: &'static str,
    pub(super) names: &'b [&'b str; M],
    pub(super) count_max: usize,
    pub(super) take: &'b mut dyn FnMut(Members<'a, M>) -> Result<(), RestError>,
}

/// [`members`] that passes on the objects of the array `items.what` as it reads them, so a batch is scanned once.
pub(super) fn members_with_items<'a, const N: usize, const M: usize>(
    json: &'a str,
    names: &[&str; N],
    items: Items<'a, '_, M>,
) -> Result<Members<'a, N>, RestError> {
    let failure = Failure::default();
    let Items { what, names: item_names, count_max, take } = items;
    let list = List { items: Items { what, names: item_names, count_max, take }, failure: &failure };
    parse(json, &failure, Object { names, failure: &failure, list: Some(list) })
}

pub(super) fn items<'a, const M: usize>(json: &'a str, items: Items<'a, '_, M>) -> Result<(), RestError> {
    let failure = Failure::default();
    let Items { what, names, count_max, take } = items;
    parse(json, &failure, List { items: Items { what, names, count_max, take }, failure: &failure })
}

fn parse<'a, S: DeserializeSeed<'a>>(
    json: &'a str,
    failure: &Failure,
    seed: S,
) -> Result<S::Value, RestError> {
    let mut parser = serde_json::Deserializer::from_str(json);
    let parsed = seed.deserialize(&mut parser).and_then(|value| parser.end().map(|()| value));
    parsed.map_err(|error| failure.take().unwrap_or_else(|| invalid(&error)))
}

pub(super) fn invalid(error: &serde_json::Error) -> RestError {
    RestError::bad_request(format!("Invalid JSON: {error}"))
}

fn stop<E: de::Error>(failure: &Failure, error: RestError) -> E {
    failure.set(Some(error));
    E::custom("stopped")
}

struct Object<'a, 'b, const N: usize, const M: usize> {
    names: &'b [&'b str; N],
    failure: &'b Failure,
    list: Option<List<'a, 'b, M>>,
}

impl<'a, const N: usize, const M: usize> DeserializeSeed<'a> for Object<'a, '_, N, M> {
    type Value = Members<'a, N>;

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> Result<Self::Value, D::Error> {
        parser.deserialize_map(self)
    }
}

impl<'a, const N: usize, const M: usize> Visitor<'a> for Object<'a, '_, N, M> {
    type Value = Members<'a, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(mut self, mut map: A) -> Result<Self::Value, A::Error> {
        let (mut members, list_name) = ([None; N], self.list.as_ref().map(|it| it.items.what));
        while let Some(Name(name)) = map.next_key()? {
            if let Some(index) = self.names.iter().position(|it| *it == name) {
                members[index] = Some(map.next_value::<&RawValue>()?.get()).filter(|it| *it != "null");
            } else if let Some(list) = self.list.take_if(|it| it.items.what == name) {
                map.next_value_seed(list)?;
            } else {
                let known: Vec<&str> = list_name.into_iter().chain(self.names.iter().copied()).collect();
                let why = format!(
                    "Unknown or repeated field \"{}\". The fields are: {}",
                    shortened(&name, 100),
                    known.join(", ")
                );
                return Err(stop(self.failure, RestError::new(422, why)));
            }
        }
        Ok(members)
    }
}

#[derive(serde::Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

struct List<'a, 'b, const M: usize> {
    items: Items<'a, 'b, M>,
    failure: &'b Failure,
}

impl<'a, const M: usize> DeserializeSeed<'a> for List<'a, '_, M> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> Result<(), D::Error> {
        parser.deserialize_seq(self)
    }
}

impl<'a, const M: usize> Visitor<'a> for List<'a, '_, M> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "an array of {}", self.items.what)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut seq: A) -> Result<(), A::Error> {
        let (Items { what, names, count_max, take }, failure, mut index) = (self.items, self.failure, 0);
        while let Some(members) =
            seq.next_element_seed(Object { names, failure, list: None::<List<'_, '_, 0>> })?
        {
            if index == count_max {
                return Err(stop(failure, too_many(what, count_max)));
            }
            take(members).map_err(|error| stop(failure, error.at(format_args!("{what}[{index}]"))))?;
            index += 1;
        }
        Ok(())
    }
}

pub(super) fn too_many(what: &str, count_max: usize) -> RestError {
    RestError::new(413, format!("There are more than {count_max} {what}"))
}

/// The content of the member `name`, which must be a string.
pub(super) fn string<'a>(json: &'a str, name: &str) -> Result<Cow<'a, str>, RestError> {
    match json.strip_prefix('"').and_then(|it| it.strip_suffix('"')) {
        Some(plain) if !plain.contains('\\') => Ok(Cow::Borrowed(plain)),
        Some(_) => serde_json::from_str(json).map(Cow::Owned).map_err(|error| invalid(&error)),
        None => Err(RestError::bad_request(format!("The {name} must be a string"))),
    }
}

/// An integer that is not negative. As in Confluent's proxy, it may be in quotes.
pub(super) fn integer<T: FromStr>(json: Option<&str>, name: &str) -> Result<Option<T>, RestError> {
    let parse = |json: &str| Some(json.trim_matches('"')).filter(|it| !it.starts_with('-'))?.parse().ok();
    let invalid = |json| {
        RestError::bad_request(format!(
            "Invalid {name} {}: use an integer that is not negative",
            shortened(json, 100)
        ))
    };
    json.map(|json| parse(json).ok_or_else(|| invalid(json))).transpose()
}

/// Removes the white space between the tokens of valid JSON. With `normalizes_strings`, a string also gets the escapes that Jackson
/// writes, so that a key has the same partition whichever library has written its JSON.
pub(super) fn compact(json: &str, normalizes_strings: bool) -> Cow<'_, str> {
    let is_nested = json.starts_with(['{', '[']);
    let bytes = json.as_bytes();
    // Without a branch in the loop, the compiler checks many bytes at once.
    let may_change = |escapes: bool| {
        bytes.iter().fold(false, |found, it| found | (is_nested & (*it <= b' ')) | (escapes & (*it == b'\\')))
    };
    if !(is_nested || normalizes_strings) || !may_change(normalizes_strings) {
        return Cow::Borrowed(json);
    }
    let (mut out, mut start, mut at) = (String::with_capacity(json.len()), 0, 0);
    while at < bytes.len() {
        if bytes[at] == b'"' {
            let first = at;
            at += 1;
            while bytes[at] != b'"' {
                at += 1 + usize::from(bytes[at] == b'\\');
            }
            let token = &json[first..=at];
            if normalizes_strings && let Ok(content) = serde_json::from_str::<String>(token) {
                out.extend([&json[start..first], &serde_json::Value::from(content).to_string()]);
                start = at + 1;
            }
        } else if bytes[at] <= b' ' {
            out.push_str(&json[start..at]);
            start = at + 1;
        }
        at += 1;
    }
    Cow::Owned(out + &json[start..])
}

pub(super) fn put(out: &mut Vec<u8>, text: &str) {
    out.extend_from_slice(text.as_bytes());
}

/// Begins a member after the first.
pub(super) fn put_name(out: &mut Vec<u8>, name: &str) {
    [",\"", name, "\":"].into_iter().for_each(|it| put(out, it));
}

pub(super) fn put_number(out: &mut Vec<u8>, number: i64) {
    serde_json::to_writer(out, &number).expect("a vector takes every write");
}

pub(super) fn put_string(out: &mut Vec<u8>, text: &str) {
    serde_json::to_writer(out, text).expect("a vector takes every write");
}

/// A string that is no markup even for a client that puts the whole body into a page.
pub(super) fn put_inert_string(out: &mut Vec<u8>, text: &str) {
    put(
        out,
        &serde_json::Value::from(text)
            .to_string()
            .replace('<', "\\u003c")
            .replace('>', "\\u003e")
            .replace('&', "\\u0026"),
    );
}

pub(super) fn put_base64(out: &mut Vec<u8>, bytes: Option<&[u8]>) {
    let Some(bytes) = bytes else { return put(out, "null") };
    let start = out.len() + 1;
    out.resize(start + bytes.len().div_ceil(3) * 4 + 1, b'"');
    STANDARD.encode_slice(bytes, &mut out[start..]).expect("the space is that of padded base64");
}

/// Ends a body, so that a shell's prompt starts on a new line.
pub(super) fn line(mut body: Vec<u8>) -> Vec<u8> {
    body.push(b'\n');
    body
}

pub(super) fn response(status: u16, body: Bytes) -> Response {
    let mut response = Response::new(Body::from(body));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compacting_keeps_the_order_of_members_and_the_spelling_of_numbers() {
        assert_eq!(
            compact("{ \"b\" : 1.10,\n\"a\": [\"x \\\" y\", 1e3] }", false),
            r#"{"b":1.10,"a":["x \" y",1e3]}"#
        );
        assert_eq!(compact(r#""\u00e9 \/""#, false), r#""\u00e9 \/""#);
        assert_eq!(compact(r#"{"\u00e9": "\/\n"}"#, true), "{\"é\":\"/\\n\"}");
    }

    #[test]
    fn an_unknown_field_and_a_wrong_type_have_different_statuses() {
        let status = |json| {
            let items = Items { what: "records", names: &["value"], count_max: 2, take: &mut |_| Ok(()) };
            members_with_items(json, &["id"], items).map_or_else(|it| it.status(), |_| 200)
        };
        for (json, expected) in [
            (r#"{"id":1,"records":[{"value":[1]},{}]}"#, 200),
            (r#"{"records":[{"valur":1}]}"#, 422),
            (r#"{"records":[],"records":[]}"#, 422),
            (r#"{"records":[{},{},{}]}"#, 413),
            (r#"{"records":["a"]}"#, 400),
            (r#"{"records":[]} x"#, 400),
        ] {
            assert_eq!(status(json), expected, "{json}");
        }
    }
}
