//! The storage layer alone, under power losses, kills and failed syncs.

use crate::sim::disk::{Call, Fault};
use crate::sim::storage::{Options, Stop, World, run_world};
use crate::types::Rng;

/// Moves a test's seeds by the seed of the run. The distance is even, because a seed's parity selects behaviour.
fn varied(seeds: impl IntoIterator<Item = u64>) -> impl Iterator<Item = u64> {
    seeds.into_iter().map(|seed| seed + crate::run_seed() * 2000)
}

fn check_seed(seed: u64, power_at: Option<u64>, steps: usize, lives: usize, random: bool) -> u64 {
    check_options(Options::from_seed(seed), power_at, steps, lives, random)
}

fn check_options(options: Options, power_at: Option<u64>, steps: usize, lives: usize, random: bool) -> u64 {
    match run_world(World::new(options.clone()), power_at, steps, lives, random) {
        Ok(calls) => calls,
        Err(why) => panic!("{options:?}, power lost at {power_at:?}, {steps} steps, {lives} lives: {why}"),
    }
}

#[test]
fn logs_survive_a_power_loss_at_every_disk_call() {
    for seed in 1..4 {
        let calls = check_seed(seed, None, 60, 1, false);
        assert!(calls > 150, "{calls}");
        for call in 1..=calls {
            check_seed(seed, Some(call), 60, 1, false);
        }
    }
}

#[test]
fn lost_transaction_indexes_are_rebuilt_across_power_losses() {
    let losing = |seed| Options { loses_lists: true, ..Options::from_seed(seed) };
    let calls = check_options(losing(1), None, 60, 1, false);
    for call in 1..=calls {
        check_options(losing(1), Some(call), 60, 1, false);
    }
    // Seed 578 checks that a log whose sync failed does not count as cleanly closed.
    for seed in varied(0..150).chain([578]) {
        check_options(losing(seed), None, 80, 4, true);
    }
}

#[test]
fn moving_logs_survive_power_losses() {
    let moving = |seed| Options { moves: true, dirs: 2, ..Options::from_seed(seed) };
    for seed in varied(1..4) {
        let calls = check_options(moving(seed), None, 60, 1, false);
        for call in 1..=calls {
            check_options(moving(seed), Some(call), 60, 1, false);
        }
    }
    for seed in varied(0..200) {
        check_options(moving(seed), None, 80, 4, true);
    }
}

#[test]
fn logs_survive_a_kill_at_every_disk_call() {
    // Logs settle in segments of this size. With an even seed, recovery after a kill trusts the settled ones.
    let killed =
        |seed| Options { kills: true, partitions: 1, segment_bytes: 8000, ..Options::from_seed(seed) };
    for seed in varied([2, 4, 6]) {
        let calls = check_options(killed(seed), None, 100, 1, false);
        for call in 1..=calls {
            check_options(killed(seed), Some(call), 100, 1, false);
        }
    }
    for seed in varied(0..200) {
        check_options(killed(seed), None, 120, 6, true);
        check_options(Options { moves: true, dirs: 2, ..killed(seed) }, None, 80, 4, true);
    }
}

#[test]
fn many_seeds_with_several_crashes_each() {
    // `OTTLA_SEEDS=from..to` selects other seeds.
    let (from, to) = std::env::var("OTTLA_SEEDS")
        .ok()
        .and_then(|range| {
            let (from, to) = range.split_once("..")?;
            Some((from.parse().ok()?, to.parse().ok()?))
        })
        .unwrap_or((1000, 1200));
    for seed in varied(from..to) {
        check_seed(seed, None, 80, 4, true);
    }
}

#[test]
fn regression_seeds_pass() {
    // These check that a transaction index is removed with an active segment that lost its records or ends below the log start offset,
    // and that a deleted topic is removed from a directory that had failed.
    for seed in [2477, 6906, 8603, 16878, 61338, 69192] {
        check_seed(seed, None, 80, 4, true);
    }
}

#[test]
fn a_seed_always_gives_the_same_trace() {
    let trace = |seed| {
        let mut world = World::new(Options::from_seed(seed));
        world.disk().start_trace();
        world.open().unwrap();
        for _ in 0..100 {
            world.step().unwrap();
        }
        world.disk().trace()
    };
    assert_eq!(trace(5), trace(5));
    assert_ne!(trace(5), trace(6));
}

/// Three times: a sync fails, the process restarts, and later the power fails.
fn run_with_failed_syncs(mut world: World, seed: u64) -> Result<(), String> {
    let mut rng = Rng::new(seed);
    for life in 0..6 {
        let fails = life % 2 == 0;
        let live = |world: &mut World, after: u64| -> Result<(), Stop> {
            world.open()?;
            world.check()?;
            if fails {
                let path_contains = String::new();
                world.disk().inject(Fault { path_contains, call: Call::Sync, after, times: 1 });
            }
            (0..50).try_for_each(|_| world.step())
        };
        match live(&mut world, rng.below(30)) {
            Ok(()) => {}
            Err(Stop::Disk) if fails => {}
            Err(stop) => return Err(format!("seed {seed}, life {life}: {stop:?}")),
        }
        world.disk().heal();
        if fails { world.kill() } else { world.crash(&mut rng) }
    }
    Ok(())
}

#[test]
fn logs_survive_a_failed_fsync_a_restart_and_a_later_power_loss() {
    for seed in varied(0..600) {
        let options = Options::from_seed(seed);
        let world = if seed % 2000 < 300 { World::new(options) } else { World::with_journal(options) };
        run_with_failed_syncs(world, seed).unwrap();
    }
}

#[test]
fn a_rewrite_that_leaves_the_failed_pages_cached_is_found() {
    let is_found = |seed| {
        let world = World::new(Options::from_seed(seed));
        world.disk().set_pages_pinned(true);
        run_with_failed_syncs(world, seed).is_err()
    };
    assert!((0..100).any(is_found));
}

#[test]
fn journaled_records_survive_a_power_loss_at_every_disk_call() {
    for seed in varied(0..4) {
        let run = |power_at| {
            let outcome =
                run_world(World::with_journal(Options::with_mixed_faults(seed)), power_at, 70, 1, false);
            outcome.unwrap_or_else(|why| panic!("seed {seed}, power lost at {power_at:?}: {why}"))
        };
        for call in 1..=run(None) {
            run(Some(call));
        }
    }
}

#[test]
fn journaled_records_survive_repeated_crashes_and_kills() {
    for seed in varied(0..600) {
        if let Err(why) = run_world(World::with_journal(Options::with_mixed_faults(seed)), None, 120, 5, true)
        {
            panic!("seed {seed}: {why}");
        }
    }
}
