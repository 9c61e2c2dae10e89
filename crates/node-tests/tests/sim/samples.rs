//! One seed of each kind of simulation, derived from the seed of the run.
//!
//! Most tests in `seeds` keep theirs, because they also require that a seed reaches a certain state.

use super::seeds::must_be_well;
use crate::run_seed;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::options::Options;
use crate::sim::{cluster, mirror, runner};

/// Each block of this many cluster seeds adds features to the blocks below it.
const SEEDS_PER_BLOCK: u64 = 100_000;
const BLOCKS: u64 = 11;

#[test]
fn a_single_node_passes() {
    must_be_well(&runner::run(&Options::from_seed(run_seed())));
}

fn run_cluster_of(block: u64) {
    let seed = block * SEEDS_PER_BLOCK + run_seed() % SEEDS_PER_BLOCK;
    must_be_well(&cluster::run(&ClusterOptions::from_seed(seed)));
}

#[test]
fn a_cluster_passes() {
    run_cluster_of(0);
}

#[test]
fn a_cluster_of_each_later_block_passes() {
    (1..BLOCKS).for_each(run_cluster_of);
}

#[test]
fn a_mirror_passes() {
    let seed = run_seed();
    assert_eq!(mirror::run(seed).violation, None, "cargo dev sim --mirror --seed {seed}");
}

#[test]
fn a_schema_registry_passes() {
    let seed = run_seed();
    assert_eq!(cluster::schema_registry::run(seed).violation, None, "cargo dev sim --registry --seed {seed}");
}

#[test]
fn two_sites_pass() {
    let seed = run_seed();
    assert_eq!(cluster::sites::run(seed).violation, None, "cargo dev sim --sites --seed {seed}");
}

#[test]
fn planned_work_passes() {
    let seed = run_seed();
    assert_eq!(cluster::planned_work::run(seed).violation, None, "cargo dev sim --planned --seed {seed}");
}
