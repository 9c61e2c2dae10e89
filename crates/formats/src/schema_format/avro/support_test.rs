//! What the Avro tests share.

use std::sync::Arc;

use crate::schema_format::limits::Budget;
use crate::schema_format::schema::*;

pub(super) fn parse_with(
    text: &str,
    references: &[&str],
    is_stored: bool,
) -> Result<Arc<dyn Schema>, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|&text| ReferencedSchema { name: "other".into(), text: text.into() }).collect();
    super::parse(SchemaSource { text, references: &references, is_stored })
}

pub(super) fn schema(text: &str) -> Arc<dyn Schema> {
    parse_with(text, &[], false).unwrap()
}

/// A field's type may be followed by more of the field's members.
pub(super) fn record(name: &str, fields: &[(&str, &str)]) -> String {
    let fields =
        join(fields.len(), &|at| format!(r#"{{"name":"{}","type":{}}}"#, fields[at].0, fields[at].1));
    format!(r#"{{"type":"record","name":"{name}","fields":[{fields}]}}"#)
}

pub(super) fn array(item: &str) -> String {
    format!(r#"{{"type":"array","items":{item}}}"#)
}

pub(super) fn join(count: usize, item: &dyn Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}

/// A union of the records `T0` to `T{last}`. `T0` holds a `leaf`, and each of the others holds its predecessor twice.
pub(super) fn chain(last: usize, leaf: &str) -> String {
    let link =
        |at| record(&format!("T{}", at + 1), &[("a", &format!("\"T{at}\"")), ("b", &format!("\"T{at}\""))]);
    format!("[{},{}]", record("T0", &[("leaf", leaf)]), join(last, &link))
}

pub(super) fn compare(reader: &dyn Schema, writer: &dyn Schema) -> Result<Vec<Incompatibility>, SchemaError> {
    reader.incompatibilities(writer, CompatibilityPolicy::Strict, &mut Budget::for_comparison())
}

pub(super) fn validate(schema: &dyn Schema, payload: &[u8]) -> Result<(), PayloadError> {
    schema.validate(&[], payload, &mut Budget::for_payload(payload.len()))
}

pub(super) fn decode(schema: &dyn Schema, payload: &[u8]) -> Result<String, PayloadError> {
    schema.decode(&[], payload, &mut Budget::for_payload(payload.len()))
}

pub(super) fn encode(schema: &dyn Schema, json: &str) -> Result<Vec<u8>, PayloadError> {
    schema.encode(&[], json, &mut Budget::for_payload(json.len()))
}

pub(super) fn long(value: i64) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::sint64::encode(1, &value, &mut field);
    field.split_off(1)
}

/// Runs on half of a 2 MB stack, which leaves the rest to the callers in the broker.
pub(super) fn on_small_stack(test: fn()) {
    std::thread::Builder::new().stack_size(1 << 20).spawn(test).unwrap().join().unwrap();
}
