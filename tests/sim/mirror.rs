//! Two clusters with a mirror between them.

use ottla::sim::mirror::run;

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

#[test]
fn a_seed_always_gives_the_same_trace() {
    assert_eq!(run(5).first_difference(&run(5)), None);
}
