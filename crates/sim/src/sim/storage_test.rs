use super::*;

fn with_journal_bug(seed: u64, bug: journal::JournalBug) -> World {
    let plan = JournalPlan { bug: Some(bug), ..JournalPlan::from_seed(seed) };
    World { journal: Some(plan), ..World::new(Options::with_mixed_faults(seed)) }
}

#[test]
fn planted_journal_bugs_are_found() {
    for bug in [journal::JournalBug::CommitsWithoutSync, journal::JournalBug::RetiresUnsyncedSegments] {
        let fails = |seed| run_world(with_journal_bug(seed, bug), None, 120, 5, true).is_err();
        assert!((0..20).any(fails), "{bug:?} passes 20 seeds");
    }
}

#[test]
fn planted_bugs_in_the_order_of_writes_are_found() {
    use crate::types::WriteBug::*;
    let bugs = [DefersAcknowledgedAppends, SyncsWithoutTail, RollsWithoutTail, CommitsOutOfOrder];
    for bug in bugs {
        bug.plant();
        let fails = |seed| {
            run_world(World::with_journal(Options::with_mixed_faults(seed)), None, 120, 5, true).is_err()
        };
        assert!((0..600).any(fails), "{bug:?} passes 600 seeds");
    }
}
