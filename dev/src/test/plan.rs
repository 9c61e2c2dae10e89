//! The options of `cargo dev test`, and what they select.

use std::hash::{BuildHasher as _, RandomState};
use std::path::PathBuf;
use std::process::Command;

use crate::process::Profile;
use crate::tiers::Tier;

/// Options of `cargo dev test`.
#[derive(clap::Args)]
pub(crate) struct Args {
    /// Also the slow Rust tests, the simulator's other seeds, every client and the linters, on an optimised build
    #[arg(long)]
    full: bool,
    /// --full with new seeds, and the fuzz targets, the runbooks, the installs, the README's commands and the other long checks
    #[arg(long, conflicts_with_all = ["rust_only", "compat_only", "rest"])]
    all: bool,
    /// Only what --full adds to the quick tests
    #[arg(long, conflicts_with = "full")]
    rest: bool,
    /// Runs the quick tests on the optimised build of --full
    #[arg(long)]
    optimised: bool,
    /// Draws new seeds for the property tests, the simulator, the sweeps and the client tests
    #[arg(long)]
    new_seeds: bool,
    /// Replays the seeds of an earlier run; 0 selects the fixed ones
    #[arg(long, conflicts_with = "new_seeds")]
    seed: Option<u32>,
    /// Only the Rust tests of --full
    #[arg(long, conflicts_with = "compat_only")]
    rust_only: bool,
    /// Only the compatibility tests of --full
    #[arg(long)]
    compat_only: bool,
    /// Which server the compatibility tests run against; Apache Kafka judges the tests themselves
    #[arg(long, default_value = "ottla", value_parser = ["ottla", "kafka"])]
    against: String,
    /// Handed to pytest, as `-- -k kcat`; selects among the tests of --full
    #[arg(last = true)]
    pytest: Vec<String>,
}

/// What one run does.
pub(super) struct Plan {
    pub(super) tier: Tier,
    /// False if an earlier command has run the quick tier.
    pub(super) has_quick: bool,
    pub(super) has_rust: bool,
    pub(super) has_clients: bool,
    pub(super) profile: Profile,
    pub(super) against: String,
    pub(super) pytest: Vec<String>,
    /// Every seeded test derives its seeds from this one.
    seed: u32,
}

impl Plan {
    pub(super) fn new(args: &Args) -> Plan {
        let selects =
            args.rust_only || args.compat_only || args.against != "ottla" || !args.pytest.is_empty();
        let tier = match (args.all, args.full || args.rest || selects) {
            (true, _) => Tier::All,
            (false, true) => Tier::Full,
            (false, false) => Tier::Quick,
        };
        let drawn = || (RandomState::new().hash_one(()) as u32).max(1);
        Plan {
            tier,
            has_quick: !args.rest,
            has_rust: !args.compat_only,
            has_clients: !args.rust_only,
            profile: if tier == Tier::Quick && !args.optimised { Profile::Dev } else { Profile::TestRelease },
            against: args.against.clone(),
            pytest: args.pytest.clone(),
            seed: args.seed.unwrap_or_else(|| if args.new_seeds || args.all { drawn() } else { 0 }),
        }
    }

    pub(super) fn needs_binary(&self) -> bool {
        self.has_rust || self.against == "ottla"
    }

    pub(super) fn has_linters(&self) -> bool {
        self.tier > Tier::Quick && self.has_rust && self.has_clients
    }

    /// The broker that the client tests start.
    pub(super) fn binary(&self) -> PathBuf {
        self.profile.output().join("ottla")
    }

    /// Gives the seed to a process that runs tests.
    pub(super) fn seed(&self, tests: &mut Command) {
        for variable in ["OTTLA_TEST_SEED", "PROPTEST_RNG_SEED", "PYTHONHASHSEED"] {
            tests.env(variable, self.seed.to_string());
        }
    }

    /// How to repeat a run whose seeds are not the fixed ones.
    pub(super) fn replay_hint(&self) -> Option<String> {
        let (seed, tier) = (self.seed, ["", " --full", " --all"][self.tier as usize]);
        (seed != 0).then(|| {
            format!(
                "to replay this run: cargo dev test{tier} --seed {seed}\n\
                 to replay one test, set OTTLA_TEST_SEED={seed} PROPTEST_RNG_SEED={seed} PYTHONHASHSEED={seed} for cargo test or pytest"
            )
        })
    }

    /// One line for each group of tests that this run does not include.
    pub(super) fn left_out(&self) -> Vec<&'static str> {
        let groups = [
            (!self.has_quick, "not run with --rest: the quick tests"),
            (!self.has_rust, "not run with --compat-only: the Rust tests and the linters"),
            (!self.has_clients, "not run with --rust-only: the compatibility tests and the linters"),
            (
                self.tier < Tier::Full,
                "not run without --full: the slow Rust tests, most simulator seeds, the client tests beyond the smoke set \
                 (Java, Go, Node, Streams, Connect, Kerberos, object stores, a browser, injected faults), the linters",
            ),
            (
                self.tier < Tier::All,
                "not run without --all: fuzz targets, `cargo install`, the README's commands, release checks, instruction counts, \
                 the shipped build, the runbooks, the rehearsal, the long compatibility tests, the Python and Java packages, the Helm chart, \
                 the Connect pipelines",
            ),
        ];
        groups.into_iter().filter_map(|(is_left_out, line)| is_left_out.then_some(line)).collect()
    }
}

#[cfg(test)]
impl Plan {
    /// The plan of `cargo dev test` with these options.
    pub(super) fn of(options: &str) -> Plan {
        use clap::{Args as _, FromArgMatches as _};
        let words = ["test"].into_iter().chain(options.split_whitespace());
        let matches = Args::augment_args(clap::Command::new("test")).try_get_matches_from(words).unwrap();
        Plan::new(&Args::from_arg_matches(&matches).unwrap())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_quick_tier_is_unoptimised() {
        let built = |options| (Plan::of(options).tier, Plan::of(options).profile);
        assert_eq!(built(""), (Tier::Quick, Profile::Dev));
        assert_eq!(built("--optimised"), (Tier::Quick, Profile::TestRelease));
        for options in ["--full", "--rest", "--rust-only", "--compat-only", "--against kafka", "-- -k kcat"] {
            assert_eq!(built(options), (Tier::Full, Profile::TestRelease), "{options}");
        }
        assert_eq!(built("--all"), (Tier::All, Profile::TestRelease));
    }

    #[test]
    fn seeds_are_fixed_unless_they_are_drawn() {
        for options in ["", "--full", "--rest", "--all --seed 0"] {
            assert_eq!(Plan::of(options).replay_hint(), None, "{options}");
        }
        for options in ["--new-seeds", "--full --new-seeds", "--all"] {
            let plan = Plan::of(options);
            let hint = plan.replay_hint().unwrap();
            let replay = Plan::of(hint.lines().next().unwrap().split_once("cargo dev test").unwrap().1);
            assert_eq!((replay.seed, replay.tier), (plan.seed, plan.tier), "{hint}");
        }
    }

    #[test]
    fn each_tier_says_what_it_leaves_out() {
        assert_eq!(["", "--full", "--rest", "--all"].map(|it| Plan::of(it).left_out().len()), [2, 1, 2, 0]);
    }
}
