//! The format of `_schemas`, and logs that other registries wrote.

use serde_json::{Value, json};

use super::fixture_test::*;
use super::*;

fn deleted(value: Value) -> Value {
    with(value, json!({"deleted": true}))
}

#[test]
fn records_have_confluents_bytes() {
    let mut registry = TestRegistry::default();
    registry.register(":.c:s", json!({"schema": r#"{"type":"string"}"#})).unwrap();
    registry.configure("", json!({"compatibility": "full"})).unwrap();
    registry.set_mode("t", "READONLY", false).unwrap();
    registry.purge(":.c:s");
    let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
    let lines: Vec<_> = registry
        .log
        .iter()
        .map(|it| text(&it.key) + &text(it.value.as_deref().unwrap_or_default()))
        .collect();
    let expected = [
        r#"{"keytype":"CONTEXT","tenant":"default","context":".c","magic":0}{"tenant":"default","context":".c"}"#,
        r#"{"keytype":"SCHEMA","subject":":.c:s","version":1,"magic":1}{"subject":":.c:s","version":1,"id":1,"schema":"\"string\"","ts":7,"deleted":false}"#,
        r#"{"keytype":"CONFIG","magic":0}{"compatibilityLevel":"FULL"}"#,
        r#"{"keytype":"MODE","subject":"t","magic":0}{"mode":"READONLY","subject":"t"}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":":.c:s","magic":0}{"subject":":.c:s","version":1}"#,
        r#"{"keytype":"NOOP","subject":"__ottla_deleted_id:1:.c","magic":0}{"guid":"095d71cf-1255-6b9d-5e33-0ad575b3df5d","schemaType":"AVRO"}"#,
        r#"{"keytype":"SCHEMA","subject":":.c:s","version":1,"magic":1}"#,
        r#"{"keytype":"DELETE_SUBJECT","subject":":.c:s","magic":0}"#,
    ];
    assert_eq!(lines, expected);
}

#[test]
fn the_guid_covers_references_and_a_stored_guid_resolves_too() {
    let mut registry = TestRegistry::default();
    let value =
        json!({"id": 1, "schema": "text", "references": [{"name": "n", "subject": "r", "version": 2}]});
    registry.foreign(&schema_key("s", 1, 1), value.clone()).unwrap();
    assert_eq!(registry.latest("s")["guid"], "61437dac-8167-dd55-02d3-ea9fa80c81eb");
    registry
        .foreign(&schema_key("s", 1, 1), with(value, json!({"md5": "AQEBAQEBAQEBAQEBAQEBAQ=="})))
        .unwrap();
    assert_eq!(registry.state.subject_version_with_guid("s", [1; 16]).unwrap().id, 1);
    assert!(registry.state.subject_version_with_guid("s", [2; 16]).is_none());
}

#[test]
fn a_soft_delete_keeps_text_that_does_not_parse_and_unknown_fields() {
    let mut registry = TestRegistry::default();
    let value = json!({"subject": "s", "version": 1, "id": 4, "schema": "{ not Avro", "future": {"a": [1]}});
    registry.foreign(&schema_key("s", 1, 1), value.clone()).unwrap();
    assert_eq!(registry.lookup("s", json!({"schema": "{ not Avro"})), Ok(4));
    registry.delete("s", Some(1), false).unwrap();
    assert_eq!(
        serde_json::from_slice::<Value>(registry.log[1].value.as_ref().unwrap()).unwrap(),
        deleted(value)
    );
}

#[test]
fn lookup_finds_migrated_text_that_we_print_differently_or_reject() {
    let mut registry = TestRegistry::default();
    let reordered = r#"{"fields": [{"default": 0, "name": "a", "type": {"type": "int"}}], "name": "R", "type": "record"}"#;
    let bad_default = reordered.replace(": 0", ": null");
    registry.foreign(&schema_key("s", 1, 1), json!({"id": 8, "schema": reordered})).unwrap();
    registry.foreign(&schema_key("s", 2, 1), json!({"id": 9, "schema": bad_default})).unwrap();
    assert_eq!(registry.lookup("s", avro("a")), Ok(8));
    assert_eq!(registry.register("s", avro("a")), Ok((8, 1)));
    assert_eq!(registry.register("s", json!({"schema": bad_default.replace(' ', "")})), Ok((9, 2)));
    assert_eq!(registry.register("t", json!({"schema": bad_default})), Err(42201));
    assert_eq!(registry.register("t", json!({"schema": reordered})), Ok((8, 1)));

    assert_eq!(registry.lookup("s", avro("c")), Err(40403));
    registry.parse_count.set(0);
    assert_eq!(registry.lookup("s", avro("b")), Err(40403));
    assert_eq!(registry.parse_count.get(), 0, "only the first miss parses the versions");
    assert_eq!(registry.lookup("unknown", avro("b")), Err(40401));
}

#[test]
fn a_tombstone_applies_without_its_soft_delete_and_the_next_write_records_the_id() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 5)).unwrap();
    registry.foreign(&schema_key("s", 1, 1), Value::Null).unwrap();
    assert_eq!(registry.state.subject_count(), 0);
    registry.set_mode("", "READWRITE", false).unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.register("s", avro("b")), Ok((6, 1)));
}

#[test]
fn a_schema_under_an_old_key_stays_deleted_after_compaction() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("ours", 1, 0), with_id("a", 1)).unwrap();
    registry.foreign(&schema_key("theirs", 1, 0), with_id("b", 2)).unwrap();
    registry.foreign(&schema_key("theirs", 1, 1), Value::Null).unwrap();
    assert_eq!(registry.state.version_count(), 1);
    registry.delete("ours", Some(1), false).unwrap();
    registry.delete("ours", Some(1), true).unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.state.version_count(), 0);
}

#[test]
fn a_redpanda_record_counts_only_at_its_predicted_offset() {
    let mut registry = TestRegistry::default();
    let key = |version, seq| redpanda_key(&schema_key("s", version, 1), seq);
    registry.foreign(&key(1, 0), with_id("a", 1)).unwrap();
    registry.foreign(&key(2, 0), with_id("b", 2)).unwrap_err();
    registry.foreign(&key(3, 2), with_id("c", 3)).unwrap();
    registry.foreign(&key(3, 3), deleted(with_id("c", 3))).unwrap();
    assert_eq!(registry.numbers("s", Deleted::Exclude), [1]);
    registry.foreign(&key(3, 3), Value::Null).unwrap();
    assert_eq!(registry.numbers("s", Deleted::Include), [1]);
    registry.purge("s");
    registry.compact_and_reload();
    assert_eq!(registry.state.version_count(), 0);
}

#[test]
fn the_id_of_a_skipped_redpanda_record_can_only_be_imported_again() {
    let mut registry = TestRegistry::default();
    registry.foreign(&redpanda_key(&schema_key("s", 1, 1), 7), with_id("a", 1)).unwrap_err();
    assert_eq!(registry.register("t", avro("b")), Ok((2, 1)));
    registry.set_mode("s", "IMPORT", false).unwrap();
    assert_eq!(registry.register("s", with_id("c", 1)), Err(42205));
    assert_eq!(registry.register("s", with_id("a", 1)), Ok((1, 1)));
}

#[test]
fn a_tombstone_for_an_unused_older_encoding_changes_nothing() {
    let (mut registry, key) = (TestRegistry::default(), schema_key("s", 1, 1));
    registry.foreign(&key, deleted(with_id("a", 1))).unwrap();
    registry.foreign(&redpanda_key(&key, 1), with_id("a", 1)).unwrap();
    registry.foreign(&redpanda_key(&key, 2), Value::Null).unwrap();
    assert_eq!(registry.numbers("s", Deleted::Exclude), [1]);
}

#[test]
fn a_record_that_reuses_an_id_is_rejected_also_after_compaction() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 1)).unwrap();
    registry.foreign(&schema_key("t", 1, 1), with_id("b", 1)).unwrap_err();
    registry.delete("s", Some(1), false).unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.state.subjects(":*:", Deleted::Include).collect::<Vec<_>>(), ["s"]);
}

#[test]
fn clear_subject_drops_only_deleted_versions() {
    let mut registry = TestRegistry::default();
    registry.foreign(&schema_key("s", 1, 1), with_id("a", 1)).unwrap();
    registry.foreign(&schema_key("live", 1, 1), with_id("b", 2)).unwrap();
    registry.foreign(&subject_key("DELETE_SUBJECT", "s"), json!({"version": 1})).unwrap();
    registry.foreign(r#"{"keytype":"CLEAR_SUBJECT","subject":null,"magic":0}"#, json!({})).unwrap();
    registry.foreign(&schema_key("s", 2, 1), with_id("c", 1)).unwrap();
    registry.delete("s", None, false).unwrap();
    registry.delete("live", None, false).unwrap();
    registry.compact_and_reload();
    assert_eq!(registry.numbers("s", Deleted::Only), [2]);
    assert_eq!(registry.numbers("live", Deleted::Only), [1]);
}

#[test]
fn unreadable_records_are_skipped_and_keep_their_id_and_version() {
    let mut registry = TestRegistry::default();
    for key in ["", "[]", r#"{"keytype":"SCHEMA","version":-1}"#, r#"{"keytype":"MODE"}"#] {
        registry.foreign(key, json!(1)).unwrap_err();
    }
    for key_type in ["NOOP", "ASSOC"] {
        registry.foreign(&subject_key(key_type, "s"), json!({})).unwrap();
    }
    registry
        .foreign(&schema_key("s", 1, 1), json!({"id": 3, "schemaType": "XML", "schema": "<a/>"}))
        .unwrap_err();
    assert_eq!(registry.register("s", avro("a")), Ok((4, 2)));
}

#[test]
fn references_resolve_lazily_and_within_limits() {
    let mut registry = TestRegistry::default();
    let reference = |version: i32| json!({"name": format!("n{version}"), "subject": "s", "version": version});
    // Each version references all lower ones, and the first references itself.
    for version in (1..=34).rev() {
        let references: Value = (1..version.max(2)).map(reference).collect();
        registry
            .foreign(
                &schema_key("s", version, 1),
                with(with_id("a", version), json!({"references": references})),
            )
            .unwrap();
    }
    let version = |number| registry.state.version("s", number, Deleted::Exclude).unwrap();
    let resolve = |number| registry.state.resolve_references("s", &version(number).schema.references);
    assert_eq!(resolve(4).unwrap().iter().map(|it| &it.name).collect::<Vec<_>>(), ["n1", "n2", "n3"]);
    assert_eq!(resolve(32).unwrap().len(), 31);
    assert_eq!(resolve(34).unwrap_err().code, 42209);
    registry.purge("s");
    assert_eq!(registry.state.version_count(), 0);
}
