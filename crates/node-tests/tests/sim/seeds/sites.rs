//! Two sites and a witness.

use crate::sim::cluster::sites::{RACK_BUGS, run};

#[test]
fn two_sites_resume_unattended_and_lose_no_record() {
    // In seed 97 the link is cut while a new controller's first sessions are still long, and in 203 after the witness has restarted.
    // In seed 29 the leaders of the other site shrink their ISRs before a site is chosen.
    for seed in (0..8).chain([29, 97, 203]) {
        assert_eq!(run(seed).violation, None, "cargo dev sim --sites --seed {seed}");
    }
}

#[test]
fn planted_bugs_of_the_waiver_are_found() {
    for bug in RACK_BUGS {
        bug.plant();
        assert!((0..30).any(|seed| run(seed).violation.is_some()), "{bug:?}");
    }
}
