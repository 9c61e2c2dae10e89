//! Clusters that undergo only planned work.

use crate::sim::cluster::planned_work::run;

#[test]
fn planned_work_loses_no_record_and_blocks_no_write() {
    for seed in 1..6 {
        assert_eq!(run(seed).violation, None, "cargo dev sim --planned --seed {seed}");
    }
}
