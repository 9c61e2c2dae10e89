//! Tests of the Protobuf format through [`Schema`].

mod compatibility;
mod indexes;
mod lenient;
mod limits;
mod payloads;
mod schemas;
mod search;

use prost::Message;
use prost_reflect::prost_types::DescriptorProto;

use super::*;
use crate::schema_format::ReferencedSchema;

const NORMALIZATIONS: [Normalization; 3] =
    [Normalization::Off, Normalization::Configured, Normalization::Requested];

fn referenced(references: &[(&str, &str)]) -> Vec<ReferencedSchema> {
    references.iter().map(|it| ReferencedSchema { name: it.0.into(), text: it.1.into() }).collect()
}

fn parse_with(text: &str, references: &[(&str, &str)]) -> Result<Arc<dyn Schema>, SchemaError> {
    parse(SchemaSource { text, references: &referenced(references), is_stored: false })
}

fn parse_stored(text: &str, references: &[(&str, &str)]) -> Arc<dyn Schema> {
    parse(SchemaSource { text, references: &referenced(references), is_stored: true })
        .unwrap_or_else(|error| panic!("{error}: {text}"))
}

/// The descriptor that protoc writes: entries and groups are where their fields are.
fn compiled(text: &str) -> String {
    let parsed = schema(text);
    let parsed = (&*parsed as &dyn Any).downcast_ref::<ProtobufSchema>().unwrap();
    BASE64_STANDARD.encode(options::to_descriptor(&parsed.file, &parsed.linked).unwrap())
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
