//! The simulator: seeds of every day, sameness of runs, and proof that the checkers find what is broken.

mod backup;
mod balance;
mod clocks;
mod cluster;
mod episodes;
mod links;
mod mirror;
mod planned_work;
mod schema_registry;
mod sites;
mod storage;
mod tiering;

use crate::sim::options::{Ending, Life, Options};
use crate::sim::runner::{Outcome, run};
use crate::sim::sabotage::Sabotage;
use crate::types::Bug;

/// How many seeds are run with every change.
const SEEDS_OF_EVERY_DAY: u64 = 10;
/// How many seeds are run with every change of each kind that few stand for.
const SEEDS_OF_A_KIND: usize = 3;
/// How many seeds a broken node may pass.
const SEEDS_TO_FIND: u64 = 150;

pub(super) fn must_be_well(outcome: &Outcome) {
    let Some(violation) = &outcome.violation else { return };
    let from = outcome.trace.len().saturating_sub(40);
    let end = outcome.trace[from..].join("\n");
    panic!("{:#?}\n{end}\n{violation}\nagain: {}", outcome.options, outcome.command());
}

/// Seeds that found bugs which are mended, each with what it found: the first ones when there were few kinds of
/// clients.
#[test]
fn pinned_seeds_stay_well() {
    const FORGOTTEN: &str = "after a restart a partition knew only the last batch of each producer, and took \
                             retries of the others for gaps";
    let few_kinds = [
        (1, FORGOTTEN),
        (7, FORGOTTEN),
        (29, FORGOTTEN),
        (1007, "a coordinator gave up when its append met a full disk"),
        (1079, "a write cut off at a full disk came back behind what was durable, after a power loss"),
    ];
    for (seed, what) in few_kinds {
        println!("seed {seed} with few kinds of clients: {what}");
        must_be_well(&run(&Options::from_seed(seed).with_few_kinds_of_clients()));
    }
    let all_kinds = [
        (163, "a coordinator never loaded a log whose unsynced records were lost"),
        (1512, "a node whose only log directory had failed lived on and served nothing"),
        (800225, "a new topic counted as missing after a crash, because a stray log had had its name"),
    ];
    for (seed, what) in all_kinds {
        println!("seed {seed}: {what}");
        must_be_well(&run(&Options::from_seed(seed)));
    }
}

/// So few that all tests here take a minute at most on two busy cores; `cargo dev sim` runs more.
#[test]
fn seeds_of_every_day() {
    let seeds: Vec<Options> = (0..SEEDS_OF_EVERY_DAY).map(Options::from_seed).collect();
    let start_full = seeds.iter().filter(|options| options.lives.iter().any(|life| life.full.is_some()));
    assert!(start_full.count() >= SEEDS_OF_A_KIND, "too few nodes start with full disks");
    seeds.iter().for_each(|options| must_be_well(&run(options)));
}

/// Runs the first seeds of a kind, but for those of every day.
fn some_are_well(is_of_kind: impl Fn(&Options) -> bool) {
    let seeds = (0..).map(Options::from_seed).filter(is_of_kind).take(SEEDS_OF_A_KIND);
    let others = seeds.filter(|options| options.seed >= SEEDS_OF_EVERY_DAY);
    others.for_each(|options| must_be_well(&run(&options)));
}

#[test]
fn records_that_go_from_full_disks() {
    some_are_well(|options| options.makes_room && options.trims);
    some_are_well(|options| options.makes_room && !options.trims && options.retention_ms.is_some());
}

#[test]
fn the_same_seed_gives_the_same_run() {
    // The second one starts with a full disk.
    for seed in [3, 4, 21] {
        let options = Options::from_seed(seed);
        let (first, second) = (run(&options), run(&options));
        assert!(first.trace.len() > 50, "seed {seed} does nothing");
        assert_eq!(first.first_difference(&second), None, "seed {seed}");
    }
}

/// Else the checker of compacted logs would have nothing to look at.
#[test]
fn logs_are_compacted_while_they_are_written() {
    let life = Life {
        ms: 4000,
        full: None,
        in_transaction: None,
        ending: Ending::Kill,
        down_ms: 0,
        power_loss_in_start: None,
        clock_jump: 0,
    };
    let few_kinds = Options::from_seed(1).with_few_kinds_of_clients();
    let outcome = run(&Options { compacts: true, roll_ms: 200, lives: vec![life], ..few_kinds });
    must_be_well(&outcome);
    assert!(outcome.counts.compacted > 0, "every record is there");
}

/// Looks from seed `from` on, which saves time where those before miss it or take long.
fn is_found(sabotage: Sabotage, from: u64) {
    is_found_among(&format!("{sabotage:?}"), from, |options| options.with_sabotage(sabotage));
}

fn bug_is_found(bug: Bug, from: u64) {
    is_found_among(&format!("{bug:?}"), from, |options| options.with_bug(bug));
}

fn is_found_among(what: &str, from: u64, broken: impl Fn(Options) -> Options) {
    let found = (from..from + SEEDS_TO_FIND).find_map(|seed| {
        let broken = broken(Options::from_seed(seed));
        let why = run(&broken).violation?;
        // It counts only if the same run of a node that is not broken is well.
        let whole = Options { sabotage: None, bug: None, ..broken };
        run(&whole).violation.is_none().then_some((seed, why))
    });
    let (seed, why) = found.unwrap_or_else(|| panic!("{what} passes {SEEDS_TO_FIND} seeds"));
    println!("{what} is found by seed {seed}: {why}");
}

#[test]
fn answers_before_the_sync_are_found() {
    is_found(Sabotage::AnswersBeforeSync, 6);
}

#[test]
fn syncs_that_do_nothing_are_found() {
    is_found(Sabotage::SyncsNothing, 8);
}

#[test]
fn names_that_are_not_synced_are_found() {
    is_found(Sabotage::SyncsNoNames, 6);
}

#[test]
fn forgotten_producers_are_found() {
    is_found(Sabotage::ForgetsProducers, 5);
}

#[test]
fn a_recovery_that_cuts_nothing_is_found() {
    is_found(Sabotage::CutsNothing, 26);
}

#[test]
fn ends_of_the_transaction_before_that_end_the_next_are_found() {
    bug_is_found(Bug::EndsNextTransaction, 10);
}
