//! Shows that the checks find planted bugs, which exist in unit tests only. `crates/node-tests/tests/sim/seeds/mirror.rs` has the seeds that must pass.

use super::run;
use crate::types::WriteBug;

/// Tries seeds with the same first switch as `first`. Choose a `first` that finds the bug, because each miss takes seconds.
fn assert_found(bug: WriteBug, first: u64, symptom: &str) {
    bug.plant();
    let found = (first..).step_by(4).take(12).find_map(|seed| Some((seed, run(seed).violation?)));
    println!("{found:?}");
    assert!(found.is_some_and(|(_, why)| why.contains(symptom)));
}

#[test]
fn an_acknowledgement_before_the_copy_is_found() {
    assert_found(WriteBug::MirrorAcksBeforeCopy, 29, "is lost");
}

#[test]
fn a_transaction_that_a_failover_leaves_open_is_found() {
    assert_found(WriteBug::MirrorKeepsOpenTransactions, 9, "has an open transaction");
}

#[test]
fn an_incomplete_drain_is_found() {
    assert_found(WriteBug::MirrorDrainsEarly, 14, "is lost");
}
