//! Tests of the Protobuf format through [`Schema`].

mod compatibility;
mod limits;
mod payloads;
mod schemas;

use super::*;
use crate::schema_format::ReferencedSchema;

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Arc<dyn Schema>, SchemaError> {
    let references: Vec<_> =
        references.iter().map(|it| ReferencedSchema { name: it.0.into(), text: it.1.into() }).collect();
    parse(SchemaSource { text, references: &references, is_stored: false })
}

fn schema(text: &str) -> Arc<dyn Schema> {
    parse_with(text, &[]).unwrap()
}

fn proto3(declarations: &str) -> Arc<dyn Schema> {
    schema(&format!("syntax = 'proto3'; {declarations}"))
}

fn rejection(text: &str) -> String {
    parse_with(text, &[]).err().expect("the schema is rejected").to_string()
}

fn descriptor(schema: &dyn Schema) -> FileDescriptorProto {
    FileDescriptorProto::decode(&BASE64_STANDARD.decode(schema.print(PrintStyle::Serialized)).unwrap()[..])
        .unwrap()
}

fn validate(schema: &dyn Schema, payload: &[u8]) -> Result<(), String> {
    schema.validate(&[0], payload, &mut Budget::for_payload(payload.len())).map_err(|it| it.to_string())
}

fn decode(schema: &dyn Schema, payload: &[u8]) -> Result<String, String> {
    schema.decode(&[0], payload, &mut Budget::for_payload(payload.len())).map_err(|it| it.to_string())
}

fn encode(schema: &dyn Schema, json: &str) -> Result<Vec<u8>, String> {
    schema.encode(&[0], json, &mut Budget::for_payload(json.len())).map_err(|it| it.to_string())
}

fn delimited(number: u32, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    prost::encoding::bytes::encode(number, &value.to_vec(), &mut out);
    out
}

#[track_caller]
fn assert_contains(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text}");
}
