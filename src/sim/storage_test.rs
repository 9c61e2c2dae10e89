use super::*;

/// Runs `steps` steps in each of `lives` lives; the power goes at disk call `power_at` of the first life, or
/// at a random one. Gives back how many disk calls the first life made if nothing ended it.
fn run(
    options: Options,
    power_at: Option<u64>,
    steps: usize,
    lives: usize,
    random: bool,
) -> Result<u64, String> {
    run_world(World::new(options), power_at, steps, lives, random)
}

fn run_world(
    mut world: World,
    power_at: Option<u64>,
    steps: usize,
    lives: usize,
    random: bool,
) -> Result<u64, String> {
    let (seed, kills) = (world.options.seed, world.options.kills);
    let mut crashes = Rng::new(seed ^ power_at.unwrap_or(0).wrapping_mul(0x9e37_79b9));
    // `OTTLA_TRACE=1` tells what the disk was asked for.
    let broken = |stop: Stop, what: &str, world: &World| match stop {
        Stop::Disk => Ok(()),
        Stop::Broken(why) => Err(format!("{what}: {why}\n{}", world.disk().trace().join("\n"))),
    };
    if std::env::var("OTTLA_TRACE").is_ok() {
        world.disk().start_trace();
    }
    let mut calls = 0;
    for life in 0..lives {
        if let (0, Some(call)) = (life, power_at) {
            world.disk().lose_power_at(call);
        } else if random {
            let ahead = 1 + crashes.below(600);
            world.disk().lose_power_at(world.disk().calls() + ahead);
        }
        let mut ended = world.open();
        if ended.is_ok() {
            ended = world.check();
        }
        for _ in 0..steps {
            if ended.is_err() {
                break;
            }
            ended = world.step();
        }
        calls = world.disk().calls();
        if let Err(stop) = ended {
            if matches!(stop, Stop::Disk) && !world.disk().is_without_power() {
                return Err(format!("life {life}: the disk failed by itself"));
            }
            broken(stop, &format!("life {life}"), &world)?;
        }
        let is_killed = match kills {
            true => crashes.chance(2),
            false => crashes.chance(5) && !world.disk().is_without_power(),
        };
        if is_killed {
            world.kill();
        } else {
            world.crash(&mut crashes);
        }
    }
    // The world heals, and everything must be usable.
    let last = |world: &mut World| -> Result<(), Stop> {
        world.open()?;
        world.check()?;
        for _ in 0..20 {
            world.step()?;
        }
        Ok(())
    };
    last(&mut world)
        .map_err(|stop| format!("after the last life: {stop:?}\n{}", world.disk().trace().join("\n")))?;
    Ok(calls)
}

fn must(seed: u64, power_at: Option<u64>, steps: usize, lives: usize, random: bool) -> u64 {
    must_with(Options::from_seed(seed), power_at, steps, lives, random)
}

fn must_with(options: Options, power_at: Option<u64>, steps: usize, lives: usize, random: bool) -> u64 {
    match run(options.clone(), power_at, steps, lives, random) {
        Ok(calls) => calls,
        Err(why) => panic!("{options:?}, power lost at {power_at:?}, {steps} steps, {lives} lives: {why}"),
    }
}

#[test]
fn the_power_goes_at_every_disk_call_in_turn() {
    for seed in 1..4 {
        let calls = must(seed, None, 60, 1, false);
        assert!(calls > 150, "{calls}");
        for call in 1..=calls {
            must(seed, Some(call), 60, 1, false);
        }
    }
}

#[test]
fn lost_lists_of_aborted_transactions_are_made_anew_whenever_the_power_goes() {
    let losing = |seed| Options { loses_lists: true, ..Options::from_seed(seed) };
    let calls = must_with(losing(1), None, 60, 1, false);
    for call in 1..=calls {
        must_with(losing(1), Some(call), 60, 1, false);
    }
    // With 578 a log that could not be synced passed for closed.
    for seed in (0..150).chain([578]) {
        must_with(losing(seed), None, 80, 4, true);
    }
}

#[test]
fn logs_that_move_are_whole_whenever_the_power_goes() {
    let moving = |seed| Options { moves: true, dirs: 2, ..Options::from_seed(seed) };
    for seed in 1..4 {
        let calls = must_with(moving(seed), None, 60, 1, false);
        for call in 1..=calls {
            must_with(moving(seed), Some(call), 60, 1, false);
        }
    }
    for seed in 0..200 {
        must_with(moving(seed), None, 80, 4, true);
    }
}

#[test]
fn logs_are_whole_whenever_the_process_is_killed() {
    // In segments of this size logs settle down. With an even seed the start after a kill then believes what it may.
    let killed =
        |seed| Options { kills: true, partitions: 1, segment_bytes: 8000, ..Options::from_seed(seed) };
    for seed in [2, 4, 6] {
        let calls = must_with(killed(seed), None, 100, 1, false);
        for call in 1..=calls {
            must_with(killed(seed), Some(call), 100, 1, false);
        }
    }
    for seed in 0..200 {
        must_with(killed(seed), None, 120, 6, true);
        must_with(Options { moves: true, dirs: 2, ..killed(seed) }, None, 80, 4, true);
    }
}

#[test]
fn many_seeds_with_several_crashes_each() {
    // `OTTLA_SEEDS=from..to` looks further.
    let (from, to) = std::env::var("OTTLA_SEEDS")
        .ok()
        .and_then(|range| {
            let (from, to) = range.split_once("..")?;
            Some((from.parse().ok()?, to.parse().ok()?))
        })
        .unwrap_or((1000, 1200));
    for seed in from..to {
        must(seed, None, 80, 4, true);
    }
}

#[test]
fn seeds_that_have_failed() {
    // Of an active segment whose records are lost, the index of aborted transactions stayed; so of one that ends below the
    // log start.
    // A topic in a directory that had failed before was deleted, and stayed.
    for seed in [2477, 6906, 8603, 16878, 61338, 69192] {
        must(seed, None, 80, 4, true);
    }
}

#[test]
fn the_same_seed_does_the_same() {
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

#[test]
fn logs_are_whole_after_a_failed_fsync_a_restart_and_a_later_power_loss() {
    use crate::sim::disk::{Call, Fault};

    for seed in 0..600 {
        let options = Options::from_seed(seed);
        let mut world = if seed < 300 { World::new(options) } else { with_journal(options, None) };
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
                Err(stop) => panic!("seed {seed}, life {life}: {stop:?}"),
            }
            world.disk().heal();
            if fails { world.kill() } else { world.crash(&mut rng) }
        }
    }
}

fn with_journal(options: Options, bug: Option<journal::JournalBug>) -> World {
    let plan = JournalPlan { bug, ..JournalPlan::from_seed(options.seed) };
    World { journal: Some(plan), ..World::new(options) }
}

/// A third of the seeds each lose power, are killed too, or also move logs.
fn journal_options(seed: u64) -> Options {
    let options = Options { kills: !seed.is_multiple_of(3), ..Options::from_seed(seed) };
    if seed % 3 == 2 { Options { moves: true, dirs: 2, ..options } } else { options }
}

#[test]
fn journaled_records_survive_a_power_loss_at_every_disk_call() {
    for seed in 0..4 {
        let run = |power_at| {
            let outcome = run_world(with_journal(journal_options(seed), None), power_at, 70, 1, false);
            outcome.unwrap_or_else(|why| panic!("seed {seed}, power lost at {power_at:?}: {why}"))
        };
        for call in 1..=run(None) {
            run(Some(call));
        }
    }
}

#[test]
fn journaled_records_survive_repeated_crashes_and_kills() {
    for seed in 0..600 {
        if let Err(why) = run_world(with_journal(journal_options(seed), None), None, 120, 5, true) {
            panic!("seed {seed}: {why}");
        }
    }
}

#[test]
fn planted_journal_bugs_are_found() {
    for bug in [journal::JournalBug::CommitsWithoutSync, journal::JournalBug::RetiresUnsyncedSegments] {
        let fails =
            |seed| run_world(with_journal(journal_options(seed), Some(bug)), None, 120, 5, true).is_err();
        assert!((0..20).any(fails), "{bug:?} passes 20 seeds");
    }
}

#[test]
fn planted_bugs_in_the_order_of_writes_are_found() {
    use crate::types::WriteBug::*;
    let bugs = [
        DefersAcknowledgedAppends,
        SyncsWithoutTail,
        SyncsFileSystemBeforeTails,
        RollsWithoutTail,
        CommitsOutOfOrder,
    ];
    for bug in bugs {
        bug.plant();
        let fails = |seed| run_world(with_journal(journal_options(seed), None), None, 120, 5, true).is_err();
        assert!((0..600).any(fails), "{bug:?} passes 600 seeds");
    }
}
