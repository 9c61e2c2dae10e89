//! Clusters with the clients of the schema registry.

use crate::sim::cluster::schema_registry::run;

#[test]
fn ids_are_unique_and_stable_under_faults() {
    for seed in 1..4 {
        assert_eq!(run(seed).violation, None, "cargo dev sim --registry --seed {seed}");
    }
}

/// A replica of `_schemas` lags for longer than the brokers' default `delete.retention.ms`, and later becomes the leader.
#[test]
fn a_lagging_replica_misses_no_deletion() {
    assert_eq!(run(215).violation, None);
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    assert_eq!(run(0).first_difference(&run(0)), None);
}
