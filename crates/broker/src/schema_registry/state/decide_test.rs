//! Commands and queries, as the REST API uses them.

use serde_json::{Value, json};

use super::fixture_test::*;
use super::*;
use crate::schema_format::PrintStyle;

fn with_properties(fields: &str, properties: Value) -> Value {
    with(avro(fields), json!({"metadata": {"properties": properties}}))
}

#[test]
fn an_identical_schema_shares_its_id_within_a_context() {
    let mut registry = TestRegistry::default();
    assert_eq!(registry.register("s", avro("a")), Ok((1, 1)));
    assert_eq!(registry.register("s", avro("b")), Ok((2, 2)));
    assert_eq!(registry.register("t", avro("b")), Ok((2, 1)));
    assert_eq!(
        registry.register("s", with(avro("a"), json!({"id": 0, "version": -1, "references": null}))),
        Ok((1, 1))
    );
    assert_eq!(registry.log.len(), 3);
    assert_eq!(registry.register(":.c:u", avro("b")), Ok((1, 1)));

    let state = &registry.state;
    let subjects = |prefix| state.subjects(prefix, Deleted::Exclude).collect::<Vec<_>>().join(" ");
    assert_eq!(
        [":*:", "", ":.:t", ":.c:", ":*:u"].map(subjects),
        [":.c:u s t", "s t", "t", ":.c:u", ":.c:u"]
    );
    assert_eq!(state.contexts(), [".", ".c"]);
    assert_eq!(["", "s", "u", ":.c:", "x"].map(|it| state.context_of_id(1, it)), [".", ".", ".c", ".c", "."]);
    assert_eq!([1, 2, 3].map(|id| state.subject_version_with_id("t", id).is_some()), [false, true, false]);
}

#[test]
fn equal_text_of_another_type_is_another_schema() {
    let mut registry = TestRegistry::default();
    let body = json!({"schema": r#"{"type":"string","title":"t"}"#});
    let as_json = with(body.clone(), json!({"schemaType": "JSON"}));
    assert_eq!(registry.register("s", body), Ok((1, 1)));
    assert_eq!(registry.register("s", as_json.clone()), Err(40901));
    registry.configure("s", json!({"compatibility": "NONE"})).unwrap();
    assert_eq!(registry.register("s", as_json.clone()), Err(42205));
    registry.set_mode("s", "IMPORT", true).unwrap();
    assert_eq!(registry.register("s", with(as_json, json!({"id": 2}))), Ok((2, 2)));
}

#[test]
fn a_schema_cannot_take_the_guid_of_another() {
    let mut registry = TestRegistry::default();
    registry
        .register("s", with(avro("a"), json!({"ruleSet": {"domainRules": [{"name": "encrypt"}]}})))
        .unwrap();
    assert_eq!(registry.register(":.c:t", with_properties("a", json!({"": "encrypt"}))), Err(42205));
}

#[test]
fn invalid_requests_write_nothing() {
    let mut registry = TestRegistry::default();
    for subject in ["", "a\nb", ":.c:", "__GLOBAL", ":*:s", &qualify(".", ":.::.c:s"), &"s".repeat(1025)] {
        assert_eq!(registry.register(subject, avro("a")), Err(42208), "{subject}");
    }
    for fields in [
        json!({"schema": null}),
        json!({"schema": "{"}),
        json!({"schemaType": "XML"}),
        json!({"version": 2}),
        json!({"metadata": {"tags": 1}}),
        json!({"metadata": {"x": [[[[[[[[]]]]]]]]}}),
        json!({"ruleSet": {"domainRules": [{"name": "r", "kind": "OTHER"}]}}),
        json!({"ruleSet": {"domainRules": [{"name": "r"}, {"name": "r"}]}}),
        referrer("missing", 1),
    ] {
        assert_eq!(registry.register("s", with(avro("a"), fields.clone())), Err(42201), "{fields}");
    }
    assert_eq!(registry.configure("s", json!({"compatibility": "SIDEWAYS"})), Err(42203));
    assert_eq!(registry.set_mode("s", "OFF", false), Err(42204));
    assert_eq!(
        ["latest", "-1", "3", "0", "x"].map(|it| parse_version(it).unwrap_or_else(|it| it.code)),
        [-1, -1, 3, 42202, 42202]
    );
    assert!(registry.log.is_empty());
}

#[test]
fn levels_choose_the_direction_and_the_versions() {
    let mut registry = TestRegistry::default();
    registry.configure("s", json!({"compatibility": "NONE"})).unwrap();
    registry.register("s", avro("A")).unwrap();
    registry.register("s", avro("B")).unwrap();
    for (level, accepted) in [
        ("NONE", "x Bx AB BC"),
        ("BACKWARD", "x Bx"),
        ("BACKWARD_TRANSITIVE", "x"),
        ("FORWARD", "Bx AB BC"),
        ("FORWARD_TRANSITIVE", "AB"),
        ("FULL", "Bx"),
        ("FULL_TRANSITIVE", ""),
    ] {
        registry.configure("s", json!({"compatibility": level})).unwrap();
        let passes =
            |fields: &&str| decide(&registry.state, &register("s", avro(fields)), &registry, 0).is_ok();
        assert_eq!(
            ["x", "Bx", "AB", "BC"].into_iter().filter(passes).collect::<Vec<_>>().join(" "),
            accepted,
            "{level}"
        );
    }
    assert_eq!(registry.register("s", avro("A")), Ok((1, 1)), "a live version is not checked again");
    let test = |subject, version, fields| {
        test_compatibility(&registry.state, subject, Some(version), &request(avro(fields)), false, &registry)
    };
    assert_eq!(test("s", 1, "Ax"), Ok(Vec::new()));
    assert_eq!(test("unknown", LATEST, "Ax"), Ok(Vec::new()));
    assert_eq!(test("s", 3, "Ax").unwrap_err().code, 40402);
    assert!(test("s", LATEST, "BZ").unwrap()[0].contains('Z'));
}

#[test]
fn a_compatibility_group_is_compared_only_with_itself() {
    let mut registry = TestRegistry::default();
    registry.configure("", json!({"compatibilityGroup": "major"})).unwrap();
    registry.register("s", with_properties("A", json!({"major": "1"}))).unwrap();
    assert_eq!(registry.register("s", avro("B")), Err(40901));
    registry.register("s", with_properties("B", json!({"major": "2"}))).unwrap();
    registry.register("s", with_properties("Ax", json!({"major": "1"}))).unwrap();
    assert!(
        registry.register("s", with_properties("C", json!({}))).is_ok(),
        "schemas without the property are a group too"
    );
    assert_eq!(
        registry.state.latest_with_metadata("s", &[("major", "2")], Deleted::Exclude).unwrap().version,
        2
    );
}

#[test]
fn metadata_and_rules_are_inherited_between_defaults_and_overrides() {
    let mut registry = TestRegistry::default();
    let config = json!({
        "defaultMetadata": {"properties": {"a": "default", "b": "default"}},
        "overrideMetadata": {"properties": {"c": "override"}},
        "overrideRuleSet": {"domainRules": [{"name": "r", "expr": "override"}]},
    });
    registry.configure("s", config).unwrap();
    let rules = json!({"ruleSet": {"domainRules": [{"name": "r", "expr": "own"}, {"name": "q"}]}});
    let first = with(with_properties("a", json!({"b": "own", "c": "own", "confluent:version": "0"})), rules);
    assert_eq!(registry.register("s", first.clone()), Ok((1, 1)));
    assert_eq!(registry.register("s", avro("b")), Ok((2, 2)));
    let latest = registry.latest("s");
    assert_eq!(
        latest["metadata"]["properties"],
        json!({"a": "default", "b": "own", "c": "override", "confluent:version": "2"})
    );
    assert_eq!(latest["ruleSet"]["domainRules"], json!([{"name": "q"}, {"name": "r", "expr": "override"}]));
    assert_eq!(registry.register("s", first), Ok((1, 1)));
    assert_eq!(registry.lookup("s", avro("b")), Ok(2));
    assert_eq!(registry.register("s", json!({"metadata": {"sensitive": ["x", "y"]}})), Ok((3, 3)));
    assert_ne!(registry.latest("s")["guid"], latest["guid"]);
    assert_eq!(
        registry.lookup("s", with(avro("b"), json!({"metadata": {"sensitive": ["y", "x"], "tags": {}}}))),
        Ok(3)
    );
}

#[test]
fn reordered_protobuf_fields_normalize_to_one_id() {
    let mut registry = TestRegistry::default();
    let body = |fields| json!({"schemaType": "PROTOBUF", "schema": format!("syntax = \"proto3\"; message M {{ {fields} }}")});
    let (ordered, reordered) = (body("int32 a = 1; int32 b = 2;"), body("int32 b = 2; int32 a = 1;"));
    assert_eq!(registry.register("s", ordered), Ok((1, 1)));
    assert_eq!(registry.lookup("s", reordered.clone()), Err(40403));
    registry.configure("", json!({"normalize": true})).unwrap();
    assert_eq!(registry.register("s", reordered.clone()), Ok((1, 1)));
    assert_eq!(registry.register("t", reordered), Ok((1, 1)));
}

#[test]
fn a_descriptor_finds_the_version_that_was_registered_as_text() {
    let mut registry = TestRegistry::default();
    let body = |text: &str| json!({"schemaType": "PROTOBUF", "schema": text});
    registry
        .register("s", body(r#"syntax = "proto3"; package p; message M { N n = 1; } message N {}"#))
        .unwrap();
    let schema = registry.state.parse(registry.state.version("s", 1, Deleted::Exclude).unwrap()).unwrap();
    assert_eq!(registry.lookup("s", body(&schema.print(PrintStyle::Serialized))), Ok(1));
}

#[test]
fn deletion_is_soft_and_then_permanent() {
    let mut registry = TestRegistry::default();
    registry.register("s", avro("a")).unwrap();
    registry.register("s", avro("b")).unwrap();
    registry.configure("s", json!({"compatibility": "FULL"})).unwrap();
    assert_eq!(registry.delete("t", None, false), Err(40401));
    assert_eq!(registry.delete("s", Some(3), false), Err(40402));
    assert_eq!(registry.delete("s", None, true), Err(40405));
    assert_eq!(registry.delete("s", Some(2), true), Err(40407));
    assert_eq!(registry.delete("s", Some(LATEST), false), Ok(json!(2)));
    assert_eq!(registry.delete("s", Some(2), false), Err(40406));
    assert_eq!(registry.delete("s", None, false), Ok(json!([1])));
    assert_eq!(registry.delete("s", None, false), Err(40404));
    assert!(registry.state.subject_version_with_id("s", 1).unwrap().deleted);
    assert_eq!(registry.state.subjects("", Deleted::Only).count(), 1);

    assert_eq!(registry.register("s", avro("a")), Ok((1, 3)));
    assert_eq!(registry.state.subjects("", Deleted::Exclude).count(), 1);
    assert!(registry.state.config("s", false).is_ok());
    registry.purge("s");
    assert_eq!(registry.state.config("s", false).unwrap_err().code, 40408);
    registry.compact_and_reload();
    assert_eq!(registry.register("s", avro("c")), Ok((3, 1)));
}

#[test]
fn a_referenced_version_outlives_its_referrers() {
    let mut registry = TestRegistry::default();
    registry.register(":.c:inner", avro("a")).unwrap();
    registry.register(":.c:outer", referrer("inner", LATEST)).unwrap();
    assert_eq!(registry.latest(":.c:outer")["references"], referrer("inner", 1)["references"]);
    assert_eq!(registry.delete(":.c:inner", Some(1), false), Err(42206));
    assert_eq!(registry.delete(":.c:inner", None, false), Err(42206));
    registry.delete(":.c:outer", None, false).unwrap();
    registry.delete(":.c:inner", None, false).unwrap();
    assert_eq!(registry.register(":.c:other", referrer("inner", 1)), Err(42201));
    assert_eq!(registry.delete(":.c:inner", None, true), Err(42206));
    registry.delete(":.c:outer", None, true).unwrap();
    registry.delete(":.c:inner", None, true).unwrap();
}

#[test]
fn import_chooses_ids_but_never_gives_one_a_second_schema() {
    let mut registry = TestRegistry::default();
    registry.register("s", avro("a")).unwrap();
    assert_eq!(registry.register("s", with_id("b", 9)), Err(42205));
    assert_eq!(registry.set_mode("", "IMPORT", false), Err(42205));
    registry.delete("s", None, false).unwrap();
    registry.set_mode("", "IMPORT", false).unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.register("s", avro("b")), Err(42205));
    assert_eq!(registry.register("s", with_id("b", 1)), Err(42205));
    assert_eq!(registry.register("s", with_id("a", 1)), Ok((1, 1)));
    assert_eq!(registry.register("s", with(with_id("B", 9), json!({"version": 5}))), Ok((9, 5)));
    assert_eq!(registry.register("s", with(with_id("C", 8), json!({"version": 5}))), Err(42205));
    assert_eq!(registry.register("t", with_id("C", 9)), Err(42205));
    let text = "syntax = \"proto3\";   message M {}";
    registry.register("p", json!({"schemaType": "PROTOBUF", "schema": text, "id": i32::MAX})).unwrap();
    assert_eq!(registry.latest("p")["schema"], text);
    registry.run(Command::DeleteMode { scope: String::new() }).unwrap();
    assert_eq!(registry.register("t", avro("z")), Err(42205), "no id is left");
}

#[test]
fn read_only_mode_still_returns_registered_versions() {
    let mut registry = TestRegistry::default();
    registry.register("s", avro("a")).unwrap();
    registry.set_mode("", "READONLY", false).unwrap();
    assert_eq!(registry.register("s", avro("a")), Ok((1, 1)));
    assert_eq!(registry.register("s", avro("b")), Err(42205));
    assert_eq!(registry.delete("s", None, false), Err(42205));
    assert_eq!(registry.configure("s", json!({"normalize": true})), Err(42205));
    assert_eq!(registry.state.mode("s", false).unwrap_err().code, 40409);
    registry.set_mode("s", "READWRITE", false).unwrap();
    assert_eq!(registry.register("s", avro("b")), Ok((2, 2)));
    registry.set_mode("", "READONLY_OVERRIDE", false).unwrap();
    assert_eq!(registry.register("s", avro("c")), Err(42205));
}

#[test]
fn configs_are_updated_and_inherited_field_by_field() {
    let mut registry = TestRegistry::default();
    registry.foreign(&subject_key("CONFIG", ":.c:s"), json!({"future": 1})).unwrap();
    registry.configure("", json!({"compatibility": "NONE", "normalize": true})).unwrap();
    let update = json!({"compatibility": "FULL", "compatibilityLevel": "NONE"});
    assert_eq!(registry.configure(":.c:", update), Ok(json!({"compatibility": "FULL"})));
    registry.configure(":.c:s", json!({"alias": "t"})).unwrap();
    let expected = json!({"compatibilityLevel": "FULL", "normalize": true, "alias": "t", "future": 1});
    assert_eq!(Value::from(registry.state.config(":.c:s", true).unwrap()), expected);
    assert_eq!([":.c:s", "s"].map(|it| registry.state.resolve_alias(it)), [":.c:t", "s"]);
    assert_eq!(
        registry.run(Command::DeleteConfig { scope: ":.c:".into() }),
        Ok(json!({"compatibilityLevel": "FULL"}))
    );
    assert_eq!(registry.state.config(":.c:s", true).unwrap()["compatibilityLevel"], "NONE");
}

#[test]
fn a_full_registry_can_still_delete() {
    for (versions, bytes) in [(VERSIONS_MAX, 0), (0, STORED_BYTES_MAX)] {
        let mut registry = TestRegistry::default();
        registry.register("s", avro("a")).unwrap();
        registry.state.version_count += versions;
        registry.state.stored_bytes += bytes;
        assert_eq!(registry.register("s", avro("b")), Err(42209));
        assert_eq!(registry.configure("t", json!({"normalize": true})), Err(42209));
        assert_eq!(registry.register("s", avro("a")), Ok((1, 1)));
        registry.purge("s");
    }
}

#[test]
fn a_user_cannot_take_more_than_it_leaves_free() {
    let mut registry = TestRegistry::default();
    registry.register("small", avro("a")).unwrap();
    for context in 0..4 {
        registry.register(&format!(":.c{context}:large"), avro("a")).unwrap();
    }
    registry.state.version_count = VERSIONS_MAX - 3;
    let fits = |name| registry.state.check_share(&|it| split_subject(it).1 == name).is_ok();
    assert!(registry.state.is_half_full() && fits("small") && !fits("large"));
}

#[test]
fn a_write_is_measured_by_its_records_and_cannot_grow_a_contract_without_limit() {
    let mut registry = TestRegistry::default();
    let large = |name: &str| json!({"properties": {name: "x".repeat(200_000)}});
    registry.register("s", with(avro("a"), json!({"metadata": large("a")}))).unwrap();
    assert!(written_bytes(&registry.state, &register("s", avro("b")), &registry) > 200_000);
    registry.configure("s", json!({"defaultMetadata": large("b")})).unwrap();
    assert_eq!(registry.register("s", avro("b")), Err(42201));
}

#[test]
fn the_leader_compares_again_only_if_the_subject_has_changed() {
    let mut registry = TestRegistry::default();
    registry.register("s", avro("AB")).unwrap();
    let body = request(avro("A"));
    let checked = Registration::new(&registry.state, "s", &body, false, &registry).unwrap().check(false).ok();
    let command = |force| Command::Register {
        subject: "s".into(),
        request: body.clone(),
        normalize: false,
        force,
        precheck: checked.clone(),
    };
    registry.parse_count.set(0);
    assert!(
        decide(&registry.state, &command(false), &registry, 0).is_ok() && registry.parse_count.get() == 0
    );
    registry.register("s", avro("B")).unwrap();
    assert_eq!(registry.run(command(false)), Err(40901));
    assert_eq!(registry.run(command(true)).unwrap()["version"], 3);
}

#[test]
fn the_leader_does_not_parse_a_schema_that_the_sender_has_checked() {
    let mut registry = TestRegistry::default();
    let checked = request(avro("a"));
    let precheck =
        Registration::new(&registry.state, "s", &checked, false, &registry).unwrap().check(false).ok();
    let request = request(json!({"schema": "no parser accepts this"}));
    let command =
        Command::Register { subject: "s".into(), request, normalize: false, force: false, precheck };
    assert_eq!(registry.run(command).unwrap()["schema"], avro("a")["schema"]);
}

#[test]
fn an_alias_keeps_its_setter_until_it_is_changed() {
    let mut registry = TestRegistry::default();
    let mut set = |user: &str, update: Value| {
        let alias_setter =
            Some(AliasSetter { principal: user.into(), host: "127.0.0.1".into(), groups: Vec::new() });
        registry
            .run(Command::SetConfig {
                scope: "s".into(),
                update: update.as_object().unwrap().clone(),
                alias_setter,
            })
            .unwrap();
        registry.state.alias_setter("s").unwrap().principal
    };
    assert_eq!(set("bob", json!({"alias": "t"})), "bob");
    assert_eq!(set("admin", json!({"alias": "t", "normalize": true})), "bob");
    assert_eq!(set("admin", json!({"alias": "u"})), "admin");
    assert_eq!(registry.state.config("s", false).unwrap().len(), 3, "the setter is not served");
    let mut changed_by_earlier_release: Value =
        serde_json::from_slice(registry.log[2].value.as_ref().unwrap()).unwrap();
    changed_by_earlier_release["alias"] = "v".into();
    registry.foreign(&subject_key("CONFIG", "s"), changed_by_earlier_release).unwrap();
    assert!(registry.state.alias_setter("s").is_none());
}

#[test]
fn only_an_import_and_its_later_versions_may_exceed_the_limits_of_a_request() {
    let large =
        |doc: &str| json!({"schema": format!(r#"{{"type":"int","{doc}":[{}0]}}"#, "0,".repeat(100_000))});
    let mut registry = TestRegistry::default();
    assert_eq!(registry.register("s", large("a")), Err(RegistryError::TOO_LARGE));
    registry.set_mode("s", "IMPORT", false).unwrap();
    assert_eq!(registry.register("s", with(large("a"), json!({"id": 1}))), Ok((1, 1)));
    registry.set_mode("s", "READWRITE", false).unwrap();
    assert_eq!(registry.register("s", large("b")), Ok((2, 2)));
    assert_eq!(registry.lookup("s", large("a")), Ok(1));
    assert_eq!(registry.register("t", large("a")), Err(RegistryError::TOO_LARGE));
}
