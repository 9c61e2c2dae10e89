//! A failover between the batches of a deletion, in a log that several registries have written.

use serde_json::json;

use super::fixture_test::*;
use super::*;
use crate::wire::batch::BatchHeader;

/// Writes version 1 of a subject once in each encoding, soft-deleted the last time. Returns the records of its permanent deletion.
fn migrated_version(encodings: &[usize]) -> (TestRegistry, Vec<SchemaRecord>) {
    let mut registry = TestRegistry::default();
    for (index, &encoding) in encodings.iter().enumerate() {
        let value = with(with_id("a", 1), json!({"deleted": index + 1 == encodings.len()}));
        registry.foreign(&registry.encoded(&schema_key("s", 1, 1), encoding), value).unwrap();
    }
    let command = Command::DeleteVersion { subject: "s".into(), version: 1, permanent: true };
    let (records, _) = decide(&registry.state, &command, &registry, 0).unwrap();
    (registry, records)
}

fn record_counts(records: &[SchemaRecord], bytes_max: usize) -> Vec<usize> {
    let batches = pack(records, 0, bytes_max).unwrap();
    assert!(batches.iter().all(|it| it.len() <= bytes_max));
    let counts: Vec<_> =
        batches.iter().map(|it| BatchHeader::new(it).unwrap().records_count() as usize).collect();
    assert_eq!(counts.iter().sum::<usize>(), records.len());
    counts
}

/// Calls `check` after each batch, for every sequence of four encodings and for batch sizes that move the boundaries.
fn after_each_batch(check: fn(&TestRegistry) -> bool) {
    for choice in 0..256 {
        let encodings = [0, 2, 4, 6].map(|shift| (choice >> shift) & 3);
        for bytes_max in (350..550).step_by(40) {
            let (mut registry, mut records) = migrated_version(&encodings);
            for count in record_counts(&records, bytes_max) {
                records.drain(..count).for_each(|it| registry.append(it).unwrap());
                assert!(check(&registry), "{encodings:?}, {bytes_max} bytes, {} records left", records.len());
            }
            registry.compact_and_reload();
            assert_eq!(registry.state.version_count(), 0);
        }
    }
}

#[test]
fn compaction_does_not_undo_an_interrupted_deletion() {
    after_each_batch(|it| it.compacted(&|_| true, true).version_count() == it.state.version_count());
}

#[test]
fn an_interrupted_deletion_uncovers_no_older_value() {
    after_each_batch(|it| it.numbers("s", Deleted::Exclude).is_empty());
}

#[test]
fn tombstones_that_exceed_a_batch_together_are_still_written() {
    let (_, records) = migrated_version(&[3, 2, 0]);
    assert_eq!(record_counts(&records, 250), [1, 2, 1]);
}
