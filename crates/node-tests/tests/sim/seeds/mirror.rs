//! Two clusters with a mirror between them.

use crate::sim::mirror::run;

#[test]
fn each_kind_of_switch_passes() {
    let mut has_saved = false;
    for seed in 0..4 {
        let outcome = run(seed);
        assert_eq!(outcome.violation, None, "cargo dev sim --mirror --seed {seed}");
        has_saved |= outcome.trace.iter().any(|line| line.contains("diverged records are saved"));
    }
    assert!(has_saved, "no failover has left records behind");
}

/// Both seeds have two mirrors. The first stalls the high watermark, and the second fails over.
#[test]
fn a_varied_source_and_operator_pass() {
    for (seed, event) in [(120, "serves the stalled record"), (107, "responses were empty")] {
        let outcome = run(seed);
        assert_eq!(outcome.violation, None, "cargo dev sim --mirror --seed {seed}");
        assert!(outcome.trace.iter().any(|line| line.contains(event)), "seed {seed}: {event}");
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    assert_eq!(run(5).first_difference(&run(5)), None);
}
