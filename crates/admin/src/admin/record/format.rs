//! The text forms of a record: the lossless JSON format, and bytes that are safe for a terminal.

use std::io::{self, Write};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::{NewRecord, StoredRecord};
use crate::telemetry::text::{escaped, json_line, json_value};
use crate::types::TopicPartition;

/// A record in the JSON format. Only `ottla log dump` omits the topic and partition, and shows control records.
#[derive(Serialize)]
pub struct JsonRecord<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    topic: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<i32>,
    offset: i64,
    timestamp: i64,
    key: Option<JsonBytes<'a>>,
    value: Option<JsonBytes<'a>>,
    headers: Vec<JsonHeader<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub control_type: Option<String>,
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    key: JsonBytes<'a>,
    value: Option<JsonBytes<'a>>,
}

#[derive(Serialize)]
#[serde(untagged)]
enum JsonBytes<'a> {
    Text(&'a str),
    Binary { base64: String },
}

fn bytes_to_json(bytes: &[u8]) -> JsonBytes<'_> {
    str::from_utf8(bytes)
        .map_or_else(|_| JsonBytes::Binary { base64: STANDARD.encode(bytes) }, JsonBytes::Text)
}

/// Any other JSON than a string, null or Base64 is stored as its `source` text. Serializing it again would sort keys and round numbers.
fn bytes_from_json<'a>(
    field: &str,
    value: &Value,
    source: &dyn Fn() -> Option<&'a [u8]>,
) -> Result<Option<Vec<u8>>, String> {
    match (value, value["base64"].as_str()) {
        (Value::Null, _) => Ok(None),
        (Value::String(text), _) => Ok(Some(text.clone().into_bytes())),
        (Value::Object(fields), Some(text)) if fields.len() == 1 => STANDARD
            .decode(text)
            .map(Some)
            .map_err(|error| format!("\"{field}\" is not valid base64 ({error})")),
        _ => source().map(|text| Some(text.to_vec())).ok_or_else(|| format!("\"{field}\" is not valid JSON")),
    }
}

/// The source text of each element of a valid JSON array, or of each name and value of an object.
fn children(json: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = json;
    std::iter::from_fn(move || {
        // One bracket, comma or colon precedes each child.
        let text = rest.trim_ascii_start().get(1..)?.trim_ascii_start();
        let mut stream = serde_json::Deserializer::from_slice(text).into_iter::<IgnoredAny>();
        stream.next()?.ok()?;
        let (child, after) = text.split_at_checked(stream.byte_offset())?;
        rest = after;
        Some(child)
    })
}

/// The source text of a field of a valid JSON object. The last of two fields with one name counts, as in [`Value`].
pub(super) fn member<'a>(object: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let parts: Vec<&[u8]> = children(object).collect();
    let pair =
        parts.chunks(2).rfind(|pair| serde_json::from_slice::<String>(pair[0]).is_ok_and(|it| it == name))?;
    pair.get(1).copied()
}

/// The fields of `record`, without its topic and partition.
pub fn to_json<'a>(record: &StoredRecord<'a>) -> JsonRecord<'a> {
    let headers = record
        .headers
        .map(|(key, value)| JsonHeader { key: bytes_to_json(key), value: value.map(bytes_to_json) });
    JsonRecord {
        topic: None,
        partition: None,
        offset: record.offset,
        timestamp: record.timestamp,
        key: record.key.map(bytes_to_json),
        value: record.value.map(bytes_to_json),
        headers: headers.collect(),
        control_type: None,
    }
}

/// A record as one line of the JSON format, without the line break.
pub fn to_line(partition: &TopicPartition, record: &StoredRecord<'_>) -> String {
    json_line(&to_value(partition, record))
}

pub(super) fn to_value(partition: &TopicPartition, record: &StoredRecord<'_>) -> Value {
    let json =
        JsonRecord { topic: Some(&partition.topic), partition: Some(partition.partition), ..to_json(record) };
    json_value(&json)
}

/// Parses a line of the JSON format. Unknown fields are rejected, so that arbitrary JSON does not turn into tombstones.
pub fn from_json(line: &[u8]) -> Result<NewRecord, String> {
    from_fields(line, &parse_fields(line)?)
}

pub(super) fn parse_fields(line: &[u8]) -> Result<Map<String, Value>, String> {
    let mut json: Value =
        serde_json::from_slice(line).map_err(|error| format!("invalid JSON at column {}", error.column()))?;
    let fields = json.as_object_mut().filter(|fields| fields.contains_key("value"));
    let fields = fields.ok_or(
        "a record is a JSON object with a \"value\"; to send each line as a value, pass --format lines",
    )?;
    Ok(std::mem::take(fields))
}

pub(super) fn from_fields(line: &[u8], fields: &Map<String, Value>) -> Result<NewRecord, String> {
    let mut record = NewRecord::default();
    for (field, value) in fields {
        let invalid = |expected| format!("\"{field}\" must be {expected}");
        match field.as_str() {
            "offset" => {}
            "topic" | "partition" | "timestamp" | "headers" if value.is_null() => {}
            "topic" => record.topic = value.as_str().ok_or_else(|| invalid("a string"))?.into(),
            "partition" => {
                record.partition = Some(
                    value
                        .as_u64()
                        .and_then(|it| it.try_into().ok())
                        .ok_or_else(|| invalid("a partition number"))?,
                )
            }
            "timestamp" => {
                record.timestamp = Some(
                    value
                        .as_i64()
                        .filter(|ms| *ms >= -1)
                        .ok_or_else(|| invalid("milliseconds since 1970"))?,
                )
            }
            "key" => record.key = bytes_from_json(field, value, &|| member(line, field))?,
            "value" => record.value = bytes_from_json(field, value, &|| member(line, field))?,
            "headers" => {
                let invalid = || invalid("an array of objects with a \"key\" and a \"value\"");
                let sources = std::cell::LazyCell::new(|| {
                    children(member(line, field).unwrap_or_default()).collect::<Vec<_>>()
                });
                for (index, header) in value.as_array().ok_or_else(invalid)?.iter().enumerate() {
                    let part = |name: &str| {
                        bytes_from_json(name, header.get(name).ok_or_else(invalid)?, &|| {
                            member(sources.get(index).copied()?, name)
                        })
                    };
                    record.headers.push((part("key")?.ok_or_else(invalid)?, part("value")?));
                }
            }
            "key_schema" | "key_error" | "value_schema" | "value_error" => {
                return Err(format!("\"{field}\" comes from --decode; pass --encode with the same parts"));
            }
            _ => {
                return Err(format!(
                    "unknown field \"{field}\"; a record has topic, partition, offset, timestamp, key, value and headers"
                ));
            }
        }
    }
    Ok(record)
}

/// Writes `bytes` with escapes in place of control characters and invalid UTF-8.
pub fn write_escaped(out: &mut dyn Write, bytes: &[u8]) -> io::Result<()> {
    bytes
        .utf8_chunks()
        .try_for_each(|chunk| write!(out, "{}{}", escaped(chunk.valid()), chunk.invalid().escape_ascii()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_json_is_stored_as_it_is_written() {
        let value = r#"{"z": 1.10, "value": ["}\"", 123456789012345678901234567890]}"#;
        let line = format!(r#" {{"key":7, "value" : {value} ,"headers":[{{"key":"h","value":true}}]}}"#);
        let record = from_json(line.as_bytes()).unwrap();
        assert_eq!(record.key.unwrap(), b"7");
        assert_eq!(record.value.unwrap(), value.as_bytes());
        assert_eq!(record.headers, [(b"h".to_vec(), Some(b"true".to_vec()))]);
    }
}
