//! What clients could do with the registry that wrote the log, and can still do.

use serde_json::{Value, json};
use uuid::Uuid;

use super::fixture_test::*;
use super::*;

const ADDRESS: &str =
    r#"{"type":"record","name":"Address","namespace":"shop","fields":[{"name":"city","type":"string"}]}"#;

fn id_of_guid(registry: &TestRegistry, guid: &str) -> Option<i32> {
    registry.state.versions_with_guid(Uuid::try_parse(guid).unwrap().into_bytes()).next().map(|it| it.id)
}

#[test]
fn a_contract_has_confluents_guid_and_the_one_of_earlier_releases() {
    let mut registry = TestRegistry::default();
    let value = json!({"id": 1, "schema": ADDRESS, "metadata": {"properties": {"owner": "billing"}}});
    registry.foreign(&schema_key("s", 1, 1), value).unwrap();
    assert_eq!(registry.latest("s")["guid"], "a7049b5a-ed61-70a0-f9e3-b3da60474c30");
    assert_eq!(id_of_guid(&registry, "91f02e12-50fb-553f-8680-af2060dca9f2"), Some(1));

    let rule =
        json!({"name": "r", "disabled": true, "tags": ["\u{ffff}", "\u{10000}"], "params": {"on": false}});
    let contract =
        json!({"schema": ADDRESS, "metadata": {"tags": {"path": []}}, "ruleSet": {"domainRules": [rule]}});
    assert_eq!(registry.register("t", contract), Ok((2, 1)));
    assert_eq!(registry.latest("t")["guid"], "f9711c02-83e8-d565-e8ef-fd90e6ab0886");
    let record: Value = serde_json::from_slice(registry.log[1].value.as_ref().unwrap()).unwrap();
    assert_eq!(record["md5"], "+XEcAoPo1WXo7/2Q5qsIhg==", "earlier releases serve a stored GUID");
}

#[test]
fn a_contract_matches_however_it_is_spelt_and_an_exact_one_goes_first() {
    let mut registry = TestRegistry::default();
    let contract = |rule: Value, major: Value| json!({"ruleSet": {"domainRules": [rule]}, "metadata": {"properties": {"major": major}}});
    let stored = contract(
        json!({"name": "r", "kind": "TRANSFORM", "mode": "WRITEREAD", "disabled": false}),
        json!("1"),
    );
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 1)).unwrap();
    registry.foreign(&schema_key("s", 2, 1), with(with_id("a", 2), stored)).unwrap();
    assert_eq!(registry.lookup("s", avro("a")), Ok(1));
    assert_eq!(registry.lookup("s", with(avro("a"), contract(json!({"name": "r"}), json!(1)))), Ok(2));
}

#[test]
fn references_match_inlined_and_in_any_spelling() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("inner", 1, 1), with_id("a", 1)).unwrap();
    registry.foreign(&schema_key("s", 1, 1), with(referrer(":.:inner", LATEST), json!({"id": 2}))).unwrap();
    let inner: Value = serde_json::from_str(avro("a")["schema"].as_str().unwrap()).unwrap();
    let inlined = json!({"schema": json!({"type": "record", "name": "Outer", "fields": [{"name": "r", "type": inner}]}).to_string()});
    for body in [inlined, referrer("inner", 1)] {
        assert_eq!(registry.lookup("s", body.clone()), Ok(2));
        assert_eq!(registry.register("s", body), Ok((2, 1)));
    }
}

#[test]
fn a_new_subject_shares_the_id_of_a_schema_that_was_stored_with_sorted_keys() {
    let mut registry = TestRegistry::default();
    let sorted =
        r#"{"fields":[{"name":"city","type":"string"}],"name":"Address","namespace":"shop","type":"record"}"#;
    registry.foreign(&schema_key("s", 1, 1), json!({"id": 5, "schema": sorted})).unwrap();
    assert_eq!(registry.register("t", json!({"schema": ADDRESS})), Ok((5, 1)));
    let same_words = ADDRESS.replace("city", "@").replace("shop", "city").replace('@', "shop");
    assert_eq!(registry.register("u", json!({"schema": same_words})), Ok((6, 1)));
}

#[test]
fn an_empty_value_is_a_deletion() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 1)).unwrap();
    registry.append(SchemaRecord::new(schema_key("s", 1, 1).into(), Some(Vec::new()))).unwrap();
    assert_eq!(registry.register("s", avro("b")), Ok((2, 1)));
}

#[test]
fn redpanda_deletes_a_subject_without_naming_a_version() {
    let mut registry = TestRegistry::default();
    for (number, fields) in [(1, "a"), (2, "b")] {
        let key = redpanda_key(&schema_key("s", number, 1), registry.log.len());
        registry.foreign(&key, with_id(fields, number)).unwrap();
        assert_eq!(registry.numbers("s", Deleted::Exclude), [number]);
        let key = redpanda_key(&subject_key("DELETE_SUBJECT", "s"), registry.log.len());
        registry.foreign(&key, json!({"subject": "s"})).unwrap();
    }
    assert_eq!(registry.numbers("s", Deleted::Only), [1, 2]);
    assert_eq!(registry.register("s", avro("C")), Ok((3, 3)));
    registry.compact_and_reload();
    assert_eq!(registry.numbers("s", Deleted::Exclude), [3]);
}

#[test]
fn karapace_deletes_confluents_records_under_its_own_keys() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 1)).unwrap();
    registry.foreign(&subject_key("CONFIG", "s"), json!({"compatibilityLevel": "NONE"})).unwrap();
    let key = r#"{"subject":"s","version":1,"magic":1,"keytype":"SCHEMA"}"#;
    registry.foreign(key, with(with_id("a", 1), json!({"deleted": true}))).unwrap();
    registry.foreign(key, Value::Null).unwrap();
    registry.foreign(r#"{"subject":"s","magic":0,"keytype":"CONFIG"}"#, Value::Null).unwrap();
    assert_eq!((registry.state.version_count(), registry.state.own_config("s")), (0, None));
    assert_eq!(registry.register("t", avro("b")), Ok((2, 1)));
    registry.compact_and_reload();
    assert_eq!((registry.state.version_count(), registry.state.own_config("s")), (1, None));
}

#[test]
fn an_id_may_have_texts_that_differ_only_in_layout() {
    let sorted =
        r#"{"fields":[{"name":"city","type":"string"}],"name":"Address","namespace":"shop","type":"record"}"#;
    let proto = "message M {\n  optional string city = 1;\n}\n";
    for (schema_type, first, second) in
        [("AVRO", ADDRESS, sorted), ("PROTOBUF", proto, &*proto.replace('\n', "\n\n"))]
    {
        let mut registry = TestRegistry::default();
        let body = |text: &str| json!({"id": 5, "schemaType": schema_type, "schema": text});
        registry.foreign(&schema_key("s", 1, 1), body(first)).unwrap();
        registry.foreign(&schema_key("t", 1, 1), body(second)).unwrap();
        registry.foreign(&schema_key("u", 1, 1), body(&second.replace("string", "bytes"))).unwrap_err();
        assert_eq!(registry.lookup("t", body(first)), Ok(5));
        registry.delete("s", Some(1), false).unwrap();
        registry.compact_and_reload();
        assert_eq!(registry.lookup("t", body(first)), Ok(5));
    }
}

#[test]
fn other_contexts_are_searched_unless_the_id_would_name_another_schema() {
    let mut registry = TestRegistry::default();
    registry.register(":.c:s", avro("a")).unwrap();
    registry.register(":.c:s", avro("b")).unwrap();
    assert_eq!((registry.lookup("s", avro("a")), registry.lookup(":.d:s", avro("a"))), (Ok(1), Err(40401)));
    registry.register("s", avro("x")).unwrap();
    assert_eq!((registry.lookup("s", avro("a")), registry.lookup("s", avro("b"))), (Err(40403), Ok(2)));
    assert_eq!(&*registry.state.version_in_any_context("s", 2, Deleted::Exclude).unwrap().subject, ":.c:s");
    assert_eq!([1, 2, 3].map(|id| registry.state.context_of_id(id, "s")), [".", ".c", "."]);
    registry.purge(":.c:s");
    assert!(registry.state.namesakes.is_empty());
}

#[test]
fn a_subject_with_a_lenient_schema_gets_a_next_version() {
    let mut registry = TestRegistry::default();
    let lenient =
        |fields| json!({"schema": avro(fields)["schema"].as_str().unwrap().replacen(":0", ":null", 1)});
    registry.foreign(&schema_key("s", 1, 1), with(lenient("a"), json!({"id": 1}))).unwrap();
    assert_eq!(registry.register("s", lenient("ab")), Ok((2, 2)));
    registry.configure("s", json!({"validateNewSchemas": true})).unwrap();
    assert_eq!(
        [registry.register("s", lenient("abc")), registry.register("t", lenient("abc"))],
        [Err(42201); 2]
    );
    registry.configure("t", json!({"validateNewSchemas": false})).unwrap();
    assert_eq!(registry.register("t", lenient("abc")), Ok((3, 1)));
}

#[test]
fn reserved_fields_and_rules_are_checked_on_request() {
    let mut registry = TestRegistry::default();
    let reserving = |fields, reserved| {
        with(avro(fields), json!({"metadata": {"properties": {"confluent:reserved": reserved}}}))
    };
    let untyped_rule = || with(avro("a"), json!({"ruleSet": {"domainRules": [{"name": "r"}]}}));
    assert!(
        registry.register("loose", reserving("a", "a")).is_ok()
            && registry.register("loose", untyped_rule()).is_ok()
    );
    registry
        .configure("s", json!({"validateFields": true, "validateRules": true, "compatibility": "NONE"}))
        .unwrap();
    registry.register("s", reserving("a", "b, c")).unwrap();
    assert_eq!(
        [registry.register("s", avro("ac")), registry.register("s", reserving("a", "b"))],
        [Err(40901); 2]
    );
    assert_eq!(registry.register("s", untyped_rule()), Err(42201));
}

#[test]
fn a_setting_is_stored_removed_or_rejected() {
    let mut registry = TestRegistry::default();
    registry.foreign(&subject_key("CONFIG", "s"), json!({"future": 1, "normalize": true})).unwrap();
    for (scope, update) in
        [("s", json!({"future": 2})), ("s", json!({"aliasForDeks": "t"})), ("", json!({"alias": "t"}))]
    {
        assert_eq!(registry.configure(scope, update), Err(42203));
    }
    let update = json!({"future": 1, "normalize": null, "compatibility": null, "compatibilityLevel": "FULL"});
    assert_eq!(registry.configure("s", update), Ok(json!({"compatibility": "FULL"})));
    assert_eq!(
        Value::from(registry.state.config("s", false).unwrap()),
        json!({"future": 1, "compatibilityLevel": "FULL"})
    );
    assert_eq!(
        registry.register("s", with(avro("a"), json!({"schemaTagsToAdd": [{"tags": ["PII"]}]}))),
        Err(42201)
    );
}

#[test]
fn an_import_is_not_normalized_and_modes_are_deleted_recursively() {
    let mut registry = TestRegistry::default();
    registry.configure(":.c:", json!({"normalize": true})).unwrap();
    for scope in [":.c:", ":.c:s", ":.cd:s", "s"] {
        registry.set_mode(scope, "IMPORT", false).unwrap();
    }
    let text = "syntax = \"proto3\"; message M { int32 b = 2; int32 a = 1; }";
    registry.register(":.c:s", json!({"schemaType": "PROTOBUF", "schema": text, "id": 4})).unwrap();
    assert_eq!(registry.latest(":.c:s")["schema"], text);
    assert_eq!(registry.run(Command::DeleteModes { scope: ":.c:".into() }), Ok(json!({"mode": "IMPORT"})));
    assert_eq!(
        [":.c:", ":.c:s", ":.cd:s", "s"].map(|it| registry.state.mode(it, false).is_ok()),
        [false, false, true, true]
    );
}

#[test]
fn a_large_schema_is_looked_up_in_few_namesakes() {
    let mut registry = TestRegistry::default();
    for (context, fields) in ["a", "b", "c", "d"].into_iter().enumerate() {
        // Equal ids in several contexts would hide the later ones.
        let subject = format!(":.c{context}:s");
        registry.set_mode(&subject, "IMPORT", false).unwrap();
        registry.register(&subject, with_id(fields, context as i32 + 1)).unwrap();
    }
    let padded = |fields| json!({"schema": format!("{}{}", avro(fields)["schema"].as_str().unwrap(), " ".repeat(900_000))});
    assert_eq!(registry.lookup("s", avro("d")), Ok(4));
    assert_eq!([registry.lookup("s", padded("c")), registry.lookup("s", padded("d"))], [Ok(3), Err(40401)]);
}
