//! Clusters that balance, grow and shrink by themselves.

use crate::run_seed;
use crate::sim::cluster::balance::{run, run_with_settings};

fn assert_passes(seed: u64) {
    assert_eq!(run(seed).violation, None, "cargo dev sim --balance --seed {seed}");
}

/// Requires that one of `seeds` fails with `expected` if the cluster has a setting that the checks do not know of.
fn assert_found(seeds: &[u64], setting: (&'static str, &'static str), expected: &str) {
    let mut violations = Vec::new();
    let is_found = seeds.iter().any(|seed| {
        violations.extend(run_with_settings(*seed, &[setting]).violation);
        violations.last().is_some_and(|it| it.contains(expected))
    });
    assert!(is_found, "{setting:?} gives only {violations:#?}");
}

#[test]
fn goals_are_reached_and_no_record_is_lost() {
    for seed in [2, 15, 26, 41, 46, run_seed()] {
        assert_passes(seed);
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    assert_eq!(run(18).first_difference(&run(18)), None);
}

#[test]
fn a_move_that_the_mode_forbids_is_found() {
    assert_found(&[46, 1, 4, 5, 6, 7], ("cluster.balance.mode", "on"), "without a cause");
}

#[test]
fn an_uneven_cluster_is_found() {
    for expected in ["could even out", "The brokers of its rack"] {
        assert_found(
            &Vec::from_iter([28, 15, 42, 18].into_iter().chain(0..60)),
            ("cluster.balance.mode", "off"),
            expected,
        );
    }
}

#[test]
fn a_move_that_fills_a_disk_is_found() {
    assert_found(&[26, 2, 15, 3, 4, 5, 6, 7, 8, 9], ("cluster.balance.disk.max.percent", "99"), " fills ");
}
