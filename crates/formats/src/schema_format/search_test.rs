//! The keys of Avro and JSON schemas.

use std::sync::Arc;

use super::{KeyLevel, Normalization, Origin, ReferencedSchema, Schema, SchemaSource, SchemaType, Search};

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
fn a_normalized_avro_request_finds_what_confluent_stored_for_it() {
    let money =
        r#"{"type":"record","name":"M","doc":"","fields":[{"name":"n","type":"double","default":1}]}"#;
    let record = |head: &str, field: &str| {
        parse(
            SchemaType::Avro,
            &format!(r#"{{{head},"name":"R","fields":[{{"name":"a",{field}}}]}}"#),
            &[money],
        )
    };
    let plain = |field: &str| record(r#""type":"record""#, field);
    let origins = |request: &dyn Schema, stored: &dyn Schema, normalization| -> Vec<_> {
        let keys = request.search_keys(Search { normalization, is_lookup: false });
        keys.filter(|it| stored.key(it.level).as_ref() == Some(&it.key)).map(|it| it.origin).collect()
    };
    let fields = [
        (r#""type":"double","default":0"#, r#""type":"double","default":0.0"#),
        (
            r#""type":["float","null"],"default":0.123456789"#,
            r#""type":["float","null"],"default":0.12345679"#,
        ),
        (r#""type":["null","string"],"default":"x""#, r#""type":["null","string"]"#),
        (r#""type":"int","default":1.0"#, r#""type":"int""#),
        (r#""type":"M","default":{"n":2}"#, r#""type":"M","default":{"n":2.0}"#),
        (
            r#""type":{"type":"array","items":"float"},"default":[1]"#,
            r#""type":{"type":"array","items":"float"},"default":[1.0]"#,
        ),
    ];
    let heads = [r#""type":"error""#, r#""type":"record","doc":"""#]
        .map(|it| (record(it, r#""type":"int""#), plain(r#""type":"int""#)));
    for (request, stored) in fields.map(|it| (plain(it.0), plain(it.1))).into_iter().chain(heads) {
        assert_eq!(origins(&*request, &*stored, Normalization::Requested), [Some(Origin::Foreign)]);
        assert_eq!(origins(&*request, &*stored, Normalization::Off), []);
    }
    assert_eq!(
        origins(&*plain(r#""type":"double","default":1"#), &*plain(fields[0].1), Normalization::Requested),
        []
    );
}

#[test]
fn a_json_schema_means_the_same_as_karapace_stores_it() {
    let meaning = |text| parse(SchemaType::Json, text, &[]).key(KeyLevel::Meaning).unwrap();
    assert_eq!(
        meaning(r#"{"type":"number","maximum":1e3}"#),
        meaning(r#"{"maximum":1000.0,"type":"number"}"#)
    );
    assert_eq!(meaning(r#"{"maximum":1000}"#), meaning(r#"{"maximum":1000.0}"#));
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
