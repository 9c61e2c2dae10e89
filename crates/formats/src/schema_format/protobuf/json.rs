//! Converts payloads from and to Protobuf's standard JSON mapping.
//!
//! prost-reflect decodes, encodes, reads JSON and writes the well-known types. Messages and maps are written here, because
//! its writer follows nested `Any` without a limit, and orders map keys differently each time.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine};
use prost::Message;
use prost_reflect::{DynamicMessage, Kind, MapKey, ReflectMessage, Value, prost_types};

use super::table::{MessageTable, Tables};
use super::wire::{self, MemoryUse, malformed, within};
use super::{literal, printable};
use crate::schema_format::json_text::write_string;
use crate::schema_format::limits::DECODED_BYTES_MAX;
use crate::schema_format::{Budget, PayloadError};

pub(super) fn decode(
    tables: &Tables,
    message: &MessageTable,
    payload: &[u8],
    budget: &mut Budget,
) -> Result<String, PayloadError> {
    let mut memory = MemoryUse::default();
    let message = wire::decode(tables, message, payload, 0, &mut memory, budget)?;
    let mut writer = JsonWriter { tables, memory, budget, out: String::new() };
    writer.message(&message, 0)?;
    writer.check_size()?;
    Ok(writer.out)
}

/// How a message is written.
enum JsonForm {
    Object,
    Any,
    /// prost-reflect would write a wrapped NaN or infinity as null.
    Wrapper,
    WellKnown,
}

fn json_form(message: &DynamicMessage) -> JsonForm {
    match message.descriptor().full_name().strip_prefix("google.protobuf.").unwrap_or_default() {
        "Any" => JsonForm::Any,
        "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value" | "UInt32Value"
        | "BoolValue" | "StringValue" | "BytesValue" => JsonForm::Wrapper,
        "Timestamp" | "Duration" | "FieldMask" | "Struct" | "ListValue" | "Value" | "Empty" => {
            JsonForm::WellKnown
        }
        _ => JsonForm::Object,
    }
}

struct JsonWriter<'a> {
    tables: &'a Tables,
    memory: MemoryUse,
    budget: &'a mut Budget,
    out: String,
}

impl JsonWriter<'_> {
    fn message(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), PayloadError> {
        match (json_form(message), message.descriptor().get_field(1)) {
            // A schema can declare its own type under a wrapper's name, with a default that never ends.
            (JsonForm::Wrapper, Some(field)) if field.kind().as_message().is_none() => {
                self.value(&message.get_field(&field), &field.kind(), depth)?
            }
            (JsonForm::Wrapper | JsonForm::WellKnown, _) => {
                self.out += &serde_json::to_string(message).map_err(|it| malformed(&reason(&it)))?;
            }
            (JsonForm::Any, _) if message.fields().next().is_some() => self.any(message, depth)?,
            (JsonForm::Object | JsonForm::Any, _) => {
                self.out.push('{');
                self.fields(message, depth)?;
                self.out.push('}');
            }
        }
        Ok(())
    }

    fn any(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), PayloadError> {
        let any: prost_types::Any = message.transcode_to().map_err(|it| malformed(&it.to_string()))?;
        let table = any.type_url.rsplit_once('/').and_then(|it| self.tables.named(it.1));
        let table =
            table.ok_or_else(|| malformed("the type of the Any is not in the schema or its imports"))?;
        self.memory.add(0, 0, any.value.len())?;
        let content = wire::decode(self.tables, table, &any.value, depth + 1, &mut self.memory, self.budget)?;
        self.out.push_str("{\"@type\":");
        write_string(&mut self.out, &any.type_url);
        if let JsonForm::Object = json_form(&content) {
            self.fields(&content, depth + 1)?;
        } else {
            self.key("value");
            self.message(&content, depth + 1)?;
        }
        self.out.push('}');
        Ok(())
    }

    fn fields(&mut self, message: &DynamicMessage, depth: usize) -> Result<(), PayloadError> {
        for (field, value) in message.fields() {
            self.key(field.json_name());
            self.value(value, &field.kind(), depth).map_err(|it| within(field.name(), it))?;
        }
        for (field, value) in message.extensions() {
            self.key(field.json_name());
            self.value(value, &field.kind(), depth).map_err(|it| within(field.json_name(), it))?;
        }
        Ok(())
    }

    fn separate(&mut self) {
        if !self.out.ends_with(['{', '[']) {
            self.out.push(',');
        }
    }

    fn key(&mut self, key: &str) {
        self.separate();
        write_string(&mut self.out, key);
        self.out.push(':');
    }

    fn value(&mut self, value: &Value, kind: &Kind, depth: usize) -> Result<(), PayloadError> {
        match (value, kind) {
            (Value::Message(message), _) => self.message(message, depth + 1)?,
            (Value::List(values), _) => {
                self.out.push('[');
                for (index, value) in values.iter().enumerate() {
                    self.separate();
                    self.value(value, kind, depth).map_err(|it| within(&format!("[{index}]"), it))?;
                }
                self.out.push(']');
            }
            (Value::Map(entries), Kind::Message(entry)) => {
                let kind = entry.map_entry_value_field().kind();
                self.out.push('{');
                for (key, value) in entries.iter().collect::<BTreeMap<_, _>>() {
                    match key {
                        MapKey::String(key) => self.key(key),
                        _ => self.key(&Value::from(key.clone()).to_string()),
                    }
                    self.value(value, &kind, depth + 1)?;
                }
                self.out.push('}');
            }
            (Value::String(text), _) => write_string(&mut self.out, text),
            _ => self.out += &scalar(value, kind),
        }
        self.check_size()
    }

    fn check_size(&self) -> Result<(), PayloadError> {
        if self.out.len() > DECODED_BYTES_MAX {
            return Err(malformed(&format!("the JSON exceeds the limit of {DECODED_BYTES_MAX} bytes")));
        }
        Ok(())
    }
}

fn scalar(value: &Value, kind: &Kind) -> String {
    match (value, kind) {
        (Value::I64(_) | Value::U64(_), _) => format!("\"{value}\""),
        (Value::F32(number), _) if number.is_finite() => format!("{number:?}"),
        (Value::F64(number), _) if number.is_finite() => format!("{number:?}"),
        (Value::F32(_) | Value::F64(_), _) => format!("\"{value}\"").replace("inf", "Infinity"),
        (Value::Bytes(bytes), _) => format!("\"{}\"", BASE64_STANDARD.encode(bytes)),
        (_, Kind::Enum(it)) if it.full_name() == "google.protobuf.NullValue" => "null".to_owned(),
        (Value::EnumNumber(number), Kind::Enum(it)) => {
            it.get_value(*number).map_or_else(|| number.to_string(), |it| format!("\"{}\"", it.name()))
        }
        _ => value.to_string(),
    }
}

pub(super) fn encode(
    tables: &Tables,
    message: &MessageTable,
    json: &str,
    budget: &mut Budget,
) -> Result<Vec<u8>, PayloadError> {
    let shape = JsonShape::scan(json);
    MemoryUse::default().add(shape.containers, shape.values, json.len())?;
    budget.spend(
        json.len() as u64 + shape.values * (10 + shape.depth) + shape.keys * tables.steps_per_field_max,
    )?;
    let mut deserializer = serde_json::Deserializer::from_str(json);
    let parsed = DynamicMessage::deserialize(message.descriptor.clone(), &mut deserializer);
    let parsed = parsed.and_then(|it| deserializer.end().map(|()| it)).map_err(|error| {
        let line_start: usize =
            json.split_inclusive('\n').take(error.line().saturating_sub(1)).map(str::len).sum();
        let before = json.get(..line_start + error.column()).unwrap_or_default();
        PayloadError::Invalid { field: JsonShape::scan(before).path(), reason: reason(&error) }
    })?;
    let payload = parsed.encode_to_vec();
    // prost-reflect does not check required fields.
    wire::validate(tables, message, &payload, budget)?;
    Ok(payload)
}

/// The error's message without its position and without the value that it quotes.
fn reason(error: &serde_json::Error) -> String {
    let message = error.to_string();
    if !error.is_data() {
        return format!("invalid JSON: {message}");
    }
    let message = message.rsplit_once(" at line ").map_or(&*message, |it| it.0);
    printable(&match (message.rsplit_once(", expected "), message.find(['\'', '"', '`'])) {
        (Some((_, expected)), _)
            if message.starts_with("invalid type") || message.starts_with("invalid value") =>
        {
            format!("expected {expected}")
        }
        _ if message.starts_with("message '") => {
            "the type of the Any is not in the schema or its imports".to_owned()
        }
        (_, Some(quote)) => message[..quote].trim_end().to_owned(),
        _ => message.to_owned(),
    })
}

/// The size of a JSON text, and the position in the document at which the text ends.
#[derive(Default)]
struct JsonShape<'a> {
    containers: u64,
    values: u64,
    keys: u64,
    depth: u64,
    open: Vec<PathStep<'a>>,
}

enum PathStep<'a> {
    Key(Option<&'a str>),
    Index(usize),
}

impl JsonShape<'_> {
    /// serde_json stops at this depth.
    const DEPTH_MAX: usize = 128;

    fn scan(mut rest: &str) -> JsonShape<'_> {
        let mut shape = JsonShape::default();
        while let Some(at) = rest.find(['"', '{', '}', '[', ']', ','])
            && shape.open.len() <= Self::DEPTH_MAX
        {
            let token;
            rest = &rest[at..];
            (token, rest) = rest.split_at(if rest.starts_with('"') { literal::quoted_len(rest) } else { 1 });
            shape.containers += u64::from(matches!(token, "{" | "["));
            shape.values += u64::from(matches!(token, "{" | "[" | ","));
            match (token, shape.open.last_mut()) {
                ("{", _) => shape.open.push(PathStep::Key(None)),
                ("[", _) => shape.open.push(PathStep::Index(0)),
                // An error's position can include the delimiter after the bad value.
                ("}" | "]" | ",", _) if rest.is_empty() => {}
                ("}" | "]", _) => _ = shape.open.pop(),
                (",", Some(PathStep::Index(index))) => *index += 1,
                (",", Some(PathStep::Key(key))) => *key = None,
                (_, Some(PathStep::Key(key @ None))) => {
                    *key = Some(token.trim_matches('"'));
                    shape.keys += 1;
                }
                _ => {}
            }
            shape.depth = shape.depth.max(shape.open.len() as u64);
        }
        shape
    }

    fn path(&self) -> String {
        let steps = self.open.iter().filter_map(|step| match step {
            PathStep::Key(key) => key.map(|key| format!(".{key}")),
            PathStep::Index(index) => Some(format!("[{index}]")),
        });
        printable(steps.collect::<String>().trim_start_matches('.'))
    }
}
