use serde_json::{Value, json};

use super::compare::{changes, doubts};
use super::summary::Summary;
use super::{SchemaChanges, SchemaVersion};

type Record = (Value, Option<Value>);

fn version(subject: &str, version: i32, id: i32, text: &str) -> Record {
    let key = json!({"keytype": "SCHEMA", "subject": subject, "version": version, "magic": 1});
    (key, Some(json!({"subject": subject, "version": version, "id": id, "schema": format!("\"{text}\"")})))
}

fn with(mut record: Record, field: &str, value: Value) -> Record {
    record.1.as_mut().expect("it is no tombstone")[field] = value;
    record
}

fn referring(record: Record, subject: &str) -> Record {
    with(record, "references", json!([{"name": subject, "subject": subject, "version": 1}]))
}

fn other(keytype: &str, subject: &str, value: Value) -> Record {
    (json!({"keytype": keytype, "subject": subject, "magic": 0}), Some(value))
}

fn tombstone(record: Record) -> Record {
    (record.0, None)
}

fn summary(log: &[Record]) -> Summary {
    let mut summary = Summary::default();
    for (offset, (key, value)) in (0..).zip(log) {
        let value = value.as_ref().map(Value::to_string);
        summary.replay(offset, key.to_string().as_bytes(), value.as_deref().map(str::as_bytes));
    }
    summary
}

/// The registry confirms every doubt.
fn plan(backup: &[Record], cluster: &[Record]) -> Result<SchemaChanges, String> {
    let (backup, cluster) = (summary(backup), summary(cluster));
    changes(&backup, &cluster, &doubts(&backup, &cluster)).map_err(|error| error.to_string())
}

fn ids(versions: &[SchemaVersion]) -> Vec<i32> {
    versions.iter().map(|it| it.id).collect()
}

#[test]
fn a_registry_that_has_moved_on_needs_nothing() {
    let backup = [version("a", 1, 1, "int"), other("CONFIG", "a", json!({"compatibilityLevel": "FULL"}))];
    let later = [
        version("a", 2, 2, "long"),
        other("DELETE_SUBJECT", "a", json!({"version": 2})),
        tombstone(backup[1].clone()),
    ];
    assert_eq!(plan(&backup, &[&backup[..], &later].concat()), Ok(SchemaChanges::default()));
}

#[test]
fn collisions_are_named() {
    let backup = [version("a", 1, 1, "int"), version("b", 1, 2, "long")];
    let error = plan(&backup, &[version("c", 1, 1, "string"), version("b", 1, 7, "long")]).unwrap_err();
    assert!(error.contains("id 1 is version 1 of a in the backup, but another schema"), "{error}");
    assert!(error.contains("version 1 of b has id 2 in the backup, but id 7"), "{error}");
    let gone = version("c", 1, 1, "string");
    let error = plan(&backup, &[gone.clone(), tombstone(gone)]).unwrap_err();
    assert!(error.contains("was another schema"), "{error}");
}

#[test]
fn each_context_has_its_own_ids() {
    let changes = plan(&[version(":.eu:a", 1, 1, "int")], &[version("a", 1, 1, "string")]).unwrap();
    assert_eq!(ids(&changes.versions), [1]);
}

#[test]
fn references_are_imported_first_and_soft_deleted_last() {
    let backup = [
        referring(version("a", 1, 3, "x"), "b"),
        referring(version("b", 1, 2, "y"), "c"),
        version("c", 1, 1, "int"),
    ];
    let changes = plan(&backup.map(|it| with(it, "deleted", true.into())), &[]).unwrap();
    assert_eq!((ids(&changes.versions), ids(&changes.soft_deletes)), (vec![1, 2, 3], vec![3, 2, 1]));
}

#[test]
fn permanent_deletions_stay_also_after_compaction() {
    let (deleted, shared) = (version("a", 1, 1, "int"), version("d", 1, 3, "long"));
    let kept = version("c", 1, 3, "long");
    let backup = [deleted.clone(), referring(version("b", 1, 2, "x"), "a"), kept.clone(), shared.clone()];
    let cluster =
        [other("NOOP", "__ottla_deleted_id:1:.", json!({})), tombstone(deleted), kept, tombstone(shared)];
    let changes = plan(&backup, &cluster).unwrap();
    assert_eq!((ids(&changes.versions), ids(&changes.deleted)), (vec![], vec![1, 3, 2]));
}

#[test]
fn an_interrupted_import_is_finished() {
    let live = version("a", 1, 1, "int");
    let backup = [with(live.clone(), "deleted", true.into())];
    let changes = plan(&backup, &[other("MODE", "a", json!({"mode": "IMPORT"})), live.clone()]).unwrap();
    assert_eq!((ids(&changes.soft_deletes), changes.modes.get("a")), (vec![1], Some(&None)));
    assert_eq!(plan(&backup, &[live]), Ok(SchemaChanges::default()));
}

#[test]
fn a_read_only_registry_is_not_changed() {
    let error = plan(&[version("a", 1, 1, "int")], &[other("MODE", "", json!({"mode": "READONLY"}))]);
    assert!(error.unwrap_err().contains("is read-only"));
}

#[test]
fn a_tombstone_of_an_older_encoding_deletes_nothing() {
    let (current, mut redpandas) = (version("a", 1, 1, "int"), version("a", 1, 1, "int"));
    redpandas.0["seq"] = 0.into();
    let changes = plan(&[redpandas.clone(), current, tombstone(redpandas)], &[]).unwrap();
    assert_eq!(ids(&changes.versions), [1]);
}
