//! The keys of Avro and JSON schemas.

use std::sync::Arc;

use super::{KeyLevel, ReferencedSchema, Schema, SchemaSource, SchemaType};

fn parse(schema_type: SchemaType, text: &str, references: &[&str]) -> Arc<dyn Schema> {
    let references: Vec<_> =
        references.iter().map(|&text| ReferencedSchema { name: "other".into(), text: text.into() }).collect();
    super::parse(schema_type, SchemaSource { text, references: &references, is_stored: true }).unwrap()
}

#[test]
fn an_avro_schema_means_the_same_with_its_references_inlined() {
    let address =
        r#"{"type":"record","name":"shop.Address","fields":[{"name":"city","type":"string","p":1,"q":2}]}"#;
    let meaning = |home: &str, references: &[&str]| {
        let fields = format!(r#"[{{"name":"home","type":{home}}},{{"name":"work","type":"Address"}}]"#);
        let text = format!(r#"{{"type":"record","name":"shop.Customer","fields":{fields}}}"#);
        parse(SchemaType::Avro, &text, references).key(KeyLevel::Meaning).unwrap()
    };
    let registered = meaning("\"shop.Address\"", &[address]);
    assert_eq!(meaning(address, &[]), registered);
    assert_eq!(meaning(&address.replace(r#""p":1,"q":2"#, r#""q":2,"p":1"#), &[]), registered);
    for (old, new) in [("string", "bytes"), ("city", "town"), (r#""p":1"#, r#""doc":"d","p":1"#)] {
        assert_ne!(meaning(&address.replace(old, new), &[]), registered);
    }
}

#[test]
fn a_json_schema_means_the_same_as_karapace_stores_it() {
    let meaning = |text| parse(SchemaType::Json, text, &[]).key(KeyLevel::Meaning).unwrap();
    assert_eq!(
        meaning(r#"{"type":"number","maximum":1e3}"#),
        meaning(r#"{"maximum":1000.0,"type":"number"}"#)
    );
    assert_ne!(meaning(r#"{"maximum":1.5}"#), meaning(r#"{"maximum":1.25}"#));
}

#[test]
fn only_the_outermost_fields_are_top_level() {
    let inner = r#"{"type":"record","name":"I","aliases":"J","fields":[{"name":"b","type":"int"}]}"#;
    for (schema_type, text) in [
        (
            SchemaType::Avro,
            &*format!(r#"{{"type":"record","name":"R","fields":[{{"name":"a","type":{inner}}}]}}"#),
        ),
        (SchemaType::Json, r#"{"properties":{"a":{"properties":{"b":{}}}}}"#),
        (SchemaType::Protobuf, "message M { optional I a = 1; message I { optional M b = 1; } }"),
    ] {
        assert_eq!(Vec::from_iter(parse(schema_type, text, &[]).top_level_fields()), ["a"]);
    }
}
