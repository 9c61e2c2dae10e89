//! Drives a [`World`] through crashes. `crates/node-tests/tests/sim/seeds/storage.rs` runs it optimised, and unit tests run it with planted bugs.

use super::journal::JournalPlan;
use super::{Options, Stop, World};
use crate::types::Rng;

impl World {
    /// A world whose log directories have journals.
    pub fn with_journal(options: Options) -> World {
        World { journal: Some(JournalPlan::from_seed(options.seed)), ..World::new(options) }
    }
}

impl Options {
    /// A third of the seeds each lose power, are killed too, or also move logs.
    pub fn with_mixed_faults(seed: u64) -> Options {
        let options = Options { kills: !seed.is_multiple_of(3), ..Options::from_seed(seed) };
        if seed % 3 == 2 { Options { moves: true, dirs: 2, ..options } } else { options }
    }
}

/// Opens the storage `lives` times, and runs `steps` steps before each crash. The first life loses power at disk call `power_at`.
/// With `random`, the others lose it at a random call. Returns the number of disk calls before the last crash, or the violation.
pub fn run_world(
    mut world: World,
    power_at: Option<u64>,
    steps: usize,
    lives: usize,
    random: bool,
) -> Result<u64, String> {
    let (seed, kills) = (world.options.seed, world.options.kills);
    let mut crashes = Rng::new(seed ^ power_at.unwrap_or(0).wrapping_mul(0x9e37_79b9));
    // `OTTLA_TRACE=1` adds the disk calls to a violation.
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
    // Without further faults, the storage must be usable.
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
