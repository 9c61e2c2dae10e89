//! Entry points of the fuzz targets. Each panics if a property does not hold.
//!
//! An input has four parts, separated by `--` lines: a schema, a second schema, a payload as JSON, and any bytes. The second schema is
//! compared with the first, which can also refer to it as `other`. The bytes serve as a framed record, and as edits of the encoded payload
//! or descriptor, so that readable seeds lead to nearly valid binary input.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};

use super::framing::{self, Framed, SchemaRef};
use super::json_text::{Json, check_syntax};
use super::{
    Budget, CompatibilityPolicy, Normalization, PayloadError, PrintStyle, ReferencedSchema, Schema,
    SchemaError, SchemaSource, SchemaType, Search,
};

const SEPARATOR: &[u8] = b"\n--\n";

/// Avro schemas and payloads.
pub fn avro(data: &[u8]) {
    Input::new(SchemaType::Avro, data).check();
}

/// JSON schemas and payloads.
pub fn json_schema(data: &[u8]) {
    Input::new(SchemaType::Json, data).check();
}

/// `.proto` text and Protobuf payloads.
pub fn protobuf(data: &[u8]) {
    Input::new(SchemaType::Protobuf, data).check();
}

/// The edited descriptor of the schema, or the bytes as a descriptor if the schema does not parse.
pub fn protobuf_descriptor(data: &[u8]) {
    let input = Input::new(SchemaType::Protobuf, data);
    let descriptor = match input.parse(input.text, false) {
        Ok(schema) => edited(
            BASE64_STANDARD.decode(schema.print(PrintStyle::Serialized)).expect("a descriptor is base64"),
            input.bytes,
        ),
        Err(_) => input.bytes.to_vec(),
    };
    Input { text: &BASE64_STANDARD.encode(descriptor), ..input }.check();
}

struct Input<'a> {
    schema_type: SchemaType,
    text: &'a str,
    /// The second schema, if it parses.
    other: Option<Arc<dyn Schema>>,
    references: Vec<ReferencedSchema>,
    json: &'a str,
    bytes: &'a [u8],
}

impl Input<'_> {
    fn new(schema_type: SchemaType, mut bytes: &[u8]) -> Input<'_> {
        let [text, other, json] = [(); 3].map(|()| {
            let end = bytes.windows(SEPARATOR.len()).position(|it| it == SEPARATOR).unwrap_or(bytes.len());
            let part = str::from_utf8(&bytes[..end]).unwrap_or_default();
            bytes = bytes.get(end + SEPARATOR.len()..).unwrap_or_default();
            part
        });
        let reference = ReferencedSchema { name: "other".to_owned(), text: other.into() };
        let other =
            super::parse(schema_type, SchemaSource { text: other, references: &[], is_stored: false }).ok();
        let references = Vec::from_iter(other.is_some().then_some(reference));
        Input { schema_type, text, other, references, json, bytes }
    }

    fn parse(&self, text: &str, is_stored: bool) -> Result<Arc<dyn Schema>, SchemaError> {
        super::parse(self.schema_type, SchemaSource { text, references: &self.references, is_stored })
    }

    fn check(&self) {
        let Ok(schema) = self.parse(self.text, false) else { return self.check_stored() };
        self.check_printing(&*schema);
        compute_keys(&*schema);
        self.compare_with_other(&*schema);
        for (message, payload) in self.payloads(&*schema) {
            self.check_payload(&*schema, &message, &payload);
        }
    }

    /// A schema that only another registry would accept must cause no panic.
    fn check_stored(&self) {
        let Ok(schema) = self.parse(self.text, true) else { return };
        for style in [PrintStyle::Normalized, PrintStyle::Serialized, PrintStyle::Resolved] {
            schema.print(style);
        }
        compute_keys(&*schema);
        self.compare_with_other(&*schema);
        for (message, payload) in self.payloads(&*schema) {
            let _ = schema.validate(&message, &payload, &mut budget());
            let _ = schema.decode(&message, &payload, &mut budget());
        }
    }

    /// Each printed form parses, prints the same, and reads the schema's data.
    fn check_printing(&self, schema: &dyn Schema) {
        let own_style = match self.schema_type {
            SchemaType::Avro => Some(PrintStyle::Resolved),
            SchemaType::Protobuf => Some(PrintStyle::Serialized),
            SchemaType::Json => None,
        };
        for style in [PrintStyle::Canonical, PrintStyle::Normalized].into_iter().chain(own_style) {
            let text = schema.print(style);
            let references = if style == PrintStyle::Resolved { &[] } else { &self.references[..] };
            let again = match super::parse(
                self.schema_type,
                SchemaSource { text: &text, references, is_stored: false },
            ) {
                Ok(again) => again,
                // This form is never stored.
                Err(SchemaError::LimitExceeded(_)) if Some(style) == own_style => continue,
                Err(error) => panic!("the {style:?} form does not parse: {error}\n{text}"),
            };
            // A descriptor keeps the declared order of fields, which printing changes.
            if style != PrintStyle::Serialized {
                assert_eq!(again.print(style), text, "the {style:?} form is not stable");
            }
            match again.incompatibilities(schema, CompatibilityPolicy::Strict, &mut budget()) {
                Err(SchemaError::LimitExceeded(_)) => {}
                Ok(found)
                    if !found.is_empty()
                        && Json::parse(&schema.print(PrintStyle::Resolved))
                            .is_ok_and(|it| has_ambiguous_alias(&it)) => {}
                found => {
                    assert_eq!(found, Ok(Vec::new()), "the {style:?} form cannot read the schema\n{text}")
                }
            }
        }
    }

    fn compare_with_other(&self, schema: &dyn Schema) {
        let Some(other) = self.other.as_deref() else { return };
        for policy in [CompatibilityPolicy::Strict, CompatibilityPolicy::Lenient] {
            let _ = schema.incompatibilities(other, policy, &mut budget());
            let _ = other.incompatibilities(schema, policy, &mut budget());
        }
    }

    /// Index paths and payloads, from the bytes and from the encoded JSON with and without the edits.
    fn payloads(&self, schema: &dyn Schema) -> Vec<(Vec<u32>, Vec<u8>)> {
        let mut records = vec![self.bytes.to_vec()];
        if let Ok(payload) = schema.encode(&[0], self.json, &mut budget()) {
            assert_valid(schema, &[0], &payload);
            let record = [framing::write(SchemaRef::Id(1), self.schema_type, &[0]), payload].concat();
            records.extend([record.clone(), edited(record, self.bytes)]);
        }
        let unframed = records.iter().flat_map(|it| Framed::read(None, it)?.unframe(self.schema_type));
        unframed.map(|it| (it.message, it.payload.to_vec())).collect()
    }

    /// A valid payload decodes to one line of JSON, which encodes to a valid payload.
    fn check_payload(&self, schema: &dyn Schema, message: &[u32], payload: &[u8]) {
        let is_protobuf = self.schema_type == SchemaType::Protobuf;
        let validity = schema.validate(message, payload, &mut budget());
        let json = match schema.decode(message, payload, &mut budget()) {
            Ok(json) => json,
            Err(error) => {
                return assert!(
                    validity.is_err() || is_known_gap(schema, &error),
                    "a valid payload does not decode: {error}"
                );
            }
        };
        assert!(check_syntax(&json).is_ok() && !json.contains('\n'), "not one line of JSON: {json}");
        if let Err(error) = validity {
            // JSON is shown even if it violates its schema.
            return assert!(
                self.schema_type == SchemaType::Json || error == PayloadError::BudgetExhausted,
                "an invalid payload decodes: {error}"
            );
        }
        // The path of a nested message can name another message for `encode`, which has no payload to decide by.
        if is_protobuf && message.len() > 1 {
            return;
        }
        match schema.encode(message, &json, &mut budget()) {
            Ok(encoded) => assert_valid(schema, message, &encoded),
            Err(error) => {
                assert!(is_known_gap(schema, &error), "decoded JSON does not encode: {error}\n{json}")
            }
        }
    }
}

fn compute_keys(schema: &dyn Schema) {
    for normalization in [Normalization::Off, Normalization::Requested] {
        schema.search_keys(Search { normalization, is_lookup: true }).for_each(drop);
    }
}

/// An Avro field whose alias names another field must read both, so its record may not read itself.
fn has_ambiguous_alias(json: &Json) -> bool {
    match json {
        Json::Object(members) => members.iter().any(|it| has_ambiguous_alias(&it.1)),
        Json::Array(fields) => {
            let is_field = |alias: &Json| {
                fields.iter().any(|it| it.get("name").and_then(Json::as_str) == alias.as_str())
            };
            fields.iter().any(|it| {
                has_ambiguous_alias(it)
                    || matches!(it.get("aliases"), Some(Json::Array(aliases)) if aliases.iter().any(is_field))
            })
        }
        _ => false,
    }
}

/// Whether the manual allows this failure to convert a valid payload.
fn is_known_gap(schema: &dyn Schema, error: &PayloadError) -> bool {
    let PayloadError::Invalid { reason, .. } = error else { return true };
    // Validation does not check the content of Protobuf's well-known types, such as an `Any` or the range of a `Timestamp`.
    schema.schema_type() == SchemaType::Protobuf
        && (reason.contains("limit") || schema.print(PrintStyle::Normalized).contains("google.protobuf"))
}

fn assert_valid(schema: &dyn Schema, message: &[u32], encoded: &[u8]) {
    if let Err(error @ PayloadError::Invalid { .. }) = schema.validate(message, encoded, &mut budget()) {
        panic!("an encoded payload is invalid: {error}");
    }
}

/// A small budget keeps expensive inputs from slowing the fuzzer down.
fn budget() -> Budget {
    Budget::new(100_000)
}

/// Each edit is a 16-bit position and the new byte.
fn edited(mut bytes: Vec<u8>, edits: &[u8]) -> Vec<u8> {
    for &[high, low, byte] in edits.as_chunks().0 {
        if let Some(at) = usize::from(u16::from_be_bytes([high, low])).checked_rem(bytes.len()) {
            bytes[at] = byte;
        }
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    type Target = fn(&[u8]);

    #[test]
    #[allow(clippy::disallowed_methods)] // The seeds are real files.
    fn the_seeds_are_valid_and_have_the_properties() {
        for file in
            std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/schema-fuzz"))
                .unwrap()
        {
            let path = file.unwrap().path();
            let (schema_type, targets): (_, &[Target]) = match path.extension().unwrap().to_str() {
                Some("avro-seed") => (SchemaType::Avro, &[avro]),
                Some("json-seed") => (SchemaType::Json, &[json_schema]),
                _ => (SchemaType::Protobuf, &[protobuf, protobuf_descriptor]),
            };
            let seed = std::fs::read(&path).unwrap();
            let input = Input::new(schema_type, &seed);
            assert!(input.other.is_some(), "{path:?}");
            let encoded = input.parse(input.text, false).map(|it| it.encode(&[0], input.json, &mut budget()));
            assert!(matches!(encoded, Ok(Ok(_))), "{path:?}: {encoded:?}");
            targets.iter().for_each(|target| target(&seed));
        }
    }
}
