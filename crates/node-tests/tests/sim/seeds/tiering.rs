//! Clusters with tiered storage and an object store that fails.

use crate::sim::cluster::run;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::runner::Outcome;
use crate::types::TieringBug;

use super::must_be_well;

const FIRST_SEED: u64 = 600_000;

fn run_with(seed: u64, bug: Option<TieringBug>) -> Outcome {
    TieringBug::plant(bug);
    let outcome = run(&ClusterOptions::from_seed(seed));
    TieringBug::plant(None);
    outcome
}

/// Requires that one of the first seeds fails with the bug, and passes without it. Returns the violation.
fn violation_of(bug: TieringBug) -> String {
    let found =
        (FIRST_SEED..FIRST_SEED + 40).find_map(|seed| Some((seed, run_with(seed, Some(bug)).violation?)));
    let (seed, violation) = found.unwrap_or_else(|| panic!("{bug:?} is not found"));
    must_be_well(&run_with(seed, None));
    violation
}

#[test]
fn clients_read_from_a_store_that_fails() {
    let mut has_read = false;
    for seed in FIRST_SEED..FIRST_SEED + 7 {
        let outcome = run_with(seed, None);
        must_be_well(&outcome);
        let summary = outcome.trace.iter().find(|line| line.contains("reads of records")).unwrap();
        has_read |= !summary.contains("served 0 reads");
    }
    assert!(has_read);
}

#[test]
fn a_late_retry_of_an_evicted_batch_is_a_duplicate() {
    must_be_well(&run_with(600_186, None));
}

#[test]
fn a_new_replica_does_not_stall_the_other_partitions_of_its_fetcher() {
    must_be_well(&run_with(600_132, None));
}

#[test]
fn a_tiered_run_is_reproducible() {
    assert_eq!(run_with(FIRST_SEED, None).first_difference(&run_with(FIRST_SEED, None)), None);
}

#[test]
fn deleting_a_segment_before_its_upload_is_recorded_is_found() {
    println!("{}", violation_of(TieringBug::DeletesBeforeRecorded));
}

#[test]
fn counting_a_segment_in_both_tiers_is_found() {
    let violation = violation_of(TieringBug::CountsBothTiers);
    assert!(violation.contains("retention.bytes keeps"), "{violation}");
}
