//! Backups under faults, and their restores.

use crate::run_seed;
use crate::sim::backup::{run, situations};
use crate::types::WriteBug;

/// A change of timing can move a bug out of a seed's reach, so later seeds of the same kind are tried too.
const SEEDS_TO_FIND: usize = 12;

/// Requires that a seed from `first` on fails with `symptom`. Choose a `first` that does, because each miss takes a second or two.
fn assert_found(bug: WriteBug, first: u64, symptom: &'static str) {
    // A bug stays planted in its thread.
    let search = std::thread::spawn(move || {
        bug.plant();
        let mut others = Vec::new();
        for seed in (first..).step_by(4).take(SEEDS_TO_FIND) {
            match run(seed).violation {
                Some(why) if why.contains(symptom) => return Ok(()),
                Some(why) => {
                    others.push(format!("cargo dev sim --backup --seed {seed} --backup-bug {bug:?}: {why}"))
                }
                None => {}
            }
        }
        Err(others)
    });
    assert_eq!(search.join().unwrap(), Ok(()), "no seed finds {bug:?} as \"{symptom}\"");
}

#[test]
fn a_restore_to_each_destination_passes() {
    let mut missing =
        vec!["of another size", "beside the originals", "in place of deleted topics", "aborts a late commit"];
    // Seed 93 kills a broker during a handshake of the restore.
    // Only every fourth seed delays the end offsets, which a late commit needs.
    let mut seeds = [run_seed(), 93, 10, 14].into_iter().chain((13..).step_by(4).take(SEEDS_TO_FIND));
    while !missing.is_empty() {
        let seed = seeds.next().unwrap_or_else(|| panic!("no seed reaches {missing:?}"));
        let outcome = run(seed);
        assert_eq!(outcome.violation, None, "cargo dev sim --backup --seed {seed}");
        missing.retain(|situation| !situations(&outcome).any(|it| it.contains(situation)));
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    assert_eq!(run(2).first_difference(&run(2)), None);
}

#[test]
fn offsets_that_are_read_after_the_records_are_found() {
    assert_found(WriteBug::BackupReadsOffsetsLast, 0, "skips");
}

#[test]
fn a_late_commit_that_is_kept_is_found() {
    assert_found(WriteBug::BackupKeepsLateCommits, 13, "is half visible");
}

#[test]
fn a_stream_that_spans_a_recreated_topic_is_found() {
    assert_found(WriteBug::BackupIgnoresTopicId, 3, "has a foreign record");
}

#[test]
fn a_prune_that_breaks_an_older_point_is_found() {
    assert_found(WriteBug::PruneMarksOnlyLastPoint, 2, "is missing");
}

#[test]
fn a_restore_without_its_last_chunk_is_found() {
    assert_found(WriteBug::RestoreSkipsLastChunk, 0, "is lost");
}
