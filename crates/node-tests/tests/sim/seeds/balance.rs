//! Clusters that balance, grow and shrink by themselves.

use crate::sim::cluster::balance::run;

#[test]
fn goals_are_reached_and_no_record_is_lost() {
    for seed in 1..6 {
        assert_eq!(run(seed).violation, None, "cargo dev sim --balance --seed {seed}");
    }
}
