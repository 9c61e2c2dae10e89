//! Whole clusters: seeds of every day, sameness of runs, and proof that bugs which servers of this kind have had are found.

use std::ops::Range;

use crate::sim::cluster::run;
use crate::sim::cluster_options::{ClusterOptions, Fault, LinkFault};
use crate::sim::runner::Outcome;
use crate::types::Bug;

use super::must_be_well;

/// The seeds that are run with every change, which are quick; `cargo dev sim --cluster` runs more.
const SEEDS_OF_EVERY_DAY: Range<u64> = 16..20;
/// How many clusters are run with every change of each kind that few seeds stand for.
const CLUSTERS_OF_A_KIND: usize = 2;
/// In how many clusters with records that rot nobody may come upon one.
const CLUSTERS_UNTIL_ROTTEN: usize = 10;
/// Clusters that are upgraded begin with nodes of an older release from this seed on.
const OLD_NODES_FROM: u64 = 150_000;
/// How many seeds a planted bug may pass.
const SEEDS_TO_FIND: usize = 60;

#[test]
fn clusters_of_every_day() {
    let well = |seed| {
        let outcome = run(&ClusterOptions::from_seed(seed));
        must_be_well(&outcome);
        outcome
    };
    let outcomes: Vec<Outcome> = SEEDS_OF_EVERY_DAY.map(well).collect();
    let controllers = |outcome: &Outcome| outcome.cluster.as_ref().map(|cluster| cluster.controllers);
    assert!(outcomes.iter().any(|outcome| controllers(outcome) == Some(1)), "no controller is alone");
    assert!(outcomes.iter().any(|outcome| outcome.counts.nearby > 0), "nobody reads from followers");
}

/// Runs the first clusters of a kind from seed `from` on, which saves time where those before take long.
fn some_are_well(from: u64, is_of_kind: impl Fn(&ClusterOptions) -> bool) {
    let clusters = (from..).map(ClusterOptions::from_seed).filter(is_of_kind);
    clusters.take(CLUSTERS_OF_A_KIND).for_each(|options| must_be_well(&run(&options)));
}

#[test]
fn clusters_whose_log_directories_fail() {
    some_are_well(64, |options| options.log_dirs > 1);
}

#[test]
fn clusters_whose_nodes_come_back_with_full_disks() {
    some_are_well(129, |options| {
        let mut steps = options.scripts.iter().flatten();
        steps.any(|step| matches!(step.fault, Fault::DownWhileFull { .. }))
    });
}

#[test]
fn clusters_in_which_records_go_from_a_full_disk() {
    some_are_well(4, |options| options.base.makes_room && options.base.trims);
}

#[test]
fn clusters_whose_leaders_go_on_alone() {
    some_are_well(0, |options| options.in_sync_min == 1);
}

#[test]
fn clusters_whose_controllers_are_no_brokers() {
    some_are_well(0, |options| options.isolated);
}

#[test]
fn clusters_whose_feature_levels_are_raised() {
    some_are_well(0, |options| options.base.upgrade.is_some());
}

#[test]
fn clusters_of_two_releases() {
    let clusters = (OLD_NODES_FROM..).map(ClusterOptions::from_seed).filter(ClusterOptions::has_old_nodes);
    let is_refused = |options: &ClusterOptions| {
        let outcome = run(options);
        must_be_well(&outcome);
        outcome.trace.iter().any(|line| line.contains("INVALID_UPDATE_VERSION"))
    };
    let refused = clusters.take(CLUSTERS_OF_A_KIND).filter(is_refused).count();
    assert!(refused > 0, "no level is refused while there are nodes that cannot do it");
}

#[test]
fn clusters_in_which_records_rot() {
    let clusters = (2000..).map(ClusterOptions::from_seed).filter(|options| options.base.rots);
    let finds_some = |options: ClusterOptions| {
        let outcome = run(&options);
        must_be_well(&outcome);
        println!("seed {}: {} answers had rotten records", options.base.seed, outcome.counts.rotten);
        outcome.counts.rotten > 0
    };
    // Only a corrupt leader serves consumers, and timing decides which node leads. So each broker is the corrupt one in turn.
    let on_each_broker = |options: ClusterOptions| [0, 1, 2].map(|index| corrupting(options.clone(), index));
    let mut runs = clusters.take(CLUSTERS_UNTIL_ROTTEN).flat_map(on_each_broker);
    assert!(runs.any(finds_some), "nobody has read any of them");
}

/// Moves the corruption to the node with this index.
fn corrupting(mut options: ClusterOptions, index: usize) -> ClusterOptions {
    let mut steps = Vec::new();
    for script in &mut options.scripts {
        steps.extend(script.extract_if(.., |step| matches!(step.fault, Fault::Rot(_))));
    }
    options.scripts[index].extend(steps);
    options.scripts[index].sort_by_key(|step| step.at);
    options
}

#[test]
fn clusters_whose_preferred_leaders_are_elected_by_themselves() {
    some_are_well(100_000, |options| options.base.balances);
}

/// From this seed on a leader that was replaced and lives may tell nothing that is old, whoever is the controller and whoever listens.
#[test]
fn clusters_whose_living_leaders_are_replaced() {
    some_are_well(200_000, |options| options.base.balances && options.base.transformers > 0);
    some_are_well(200_000, |options| options.base.moves && options.controllers == 1);
}

/// Seeds that found bugs which are mended, each with what it found.
#[test]
fn pinned_clusters_stay_well() {
    let pinned = [
        (31, "a member that could not ask where to go on went on at 0, and took its group's offset back"),
        (35, "a follower whose disk had been full was offline until it was started again"),
        (100, "transformers worked off a dozen records at a time, and were taken for stuck after a minute"),
        (90168, "a controller that had started again let a broker lead on that others had replaced"),
        (100_003, "a replica that had left for want of room was compared as if it were in sync"),
        (
            800_237,
            "a controller that waited to join had no space reserved, and exited when it joined on a full disk",
        ),
    ];
    for (seed, what) in pinned {
        println!("seed {seed}: {what}");
        must_be_well(&run(&ClusterOptions::from_seed(seed)));
    }
}

/// Also when runs of other clusters go on in the same process, as tests do.
#[test]
fn the_same_seed_gives_the_same_run_of_a_cluster() {
    let options = ClusterOptions::from_seed(5);
    let first = run(&options);
    assert!(first.trace.len() > 50, "it does nothing");
    let at_once = std::thread::scope(|scope| {
        let running = [scope.spawn(|| run(&options)), scope.spawn(|| run(&options))];
        running.map(|run| run.join().expect("it does not panic"))
    });
    for again in at_once {
        assert_eq!(first.first_difference(&again), None);
    }
}

/// Looks from seed `from` on, which saves time where those before miss it or take long.
fn is_found(bug: Bug, from: u64) {
    is_found_where(bug, from, |_| true);
}

/// The same among the clusters that suffer what it takes for the bug to do harm.
fn is_found_where(bug: Bug, from: u64, suffers: impl Fn(&ClusterOptions) -> bool) {
    let clusters = (from..).map(|seed| (seed, ClusterOptions::from_seed(seed)));
    let mut clusters = clusters.filter(|(_, options)| suffers(options)).take(SEEDS_TO_FIND);
    let found = clusters.find_map(|(seed, options)| {
        let why = run(&options.clone().with_bug(bug)).violation?;
        // It counts only if the same run without the bug is well.
        run(&options).violation.is_none().then_some((seed, why))
    });
    let (seed, why) = found.unwrap_or_else(|| panic!("{bug:?} passes {SEEDS_TO_FIND} seeds"));
    println!("{bug:?} is found by seed {seed}: {why}");
}

#[test]
fn a_follower_that_does_not_cut_back_is_found() {
    is_found(Bug::NoTruncation, 911);
}

#[test]
fn answers_before_followers_have_anything_are_found() {
    is_found(Bug::AcksWithoutFollowers, 56);
}

#[test]
fn leaders_that_are_not_in_sync_are_found() {
    is_found(Bug::ElectsOutOfSync, 217);
}

#[test]
fn producer_ids_that_are_given_twice_are_found() {
    is_found(Bug::ReusedProducerIds, 65);
}

#[test]
fn votes_that_are_forgotten_are_found() {
    is_found(Bug::ForgetsVote, 55);
}

#[test]
fn reads_above_the_high_watermark_are_found() {
    is_found(Bug::ReadsAboveHighWatermark, 55);
}

#[test]
fn replicas_that_join_before_they_have_everything_are_found() {
    let kills_at_join = |options: &ClusterOptions| {
        let mut steps = options.scripts.iter().flatten();
        steps.any(|step| matches!(step.fault, Fault::KillAtJoin { .. }))
    };
    is_found_where(Bug::JoinsBehind, 1, kills_at_join);
}

#[test]
fn acknowledgements_of_what_no_disk_has_are_found() {
    let loses_unsynced = |options: &ClusterOptions| {
        let mut steps = options.scripts.iter().flatten();
        steps.any(|step| matches!(step.fault, Fault::PowerLossWhileSlow { .. }))
    };
    is_found_where(Bug::CountsUnsynced, 1067, loses_unsynced);
}

#[test]
fn a_high_watermark_by_an_in_sync_set_that_nobody_has_agreed_to_is_found() {
    is_found(Bug::HighWatermarkFromProposedIsr, 285);
}

#[test]
fn offsets_that_are_told_before_their_transaction_has_ended_are_found() {
    let is_slow =
        |options: &ClusterOptions| options.links.iter().any(|step| step.fault == LinkFault::SlowNodes);
    is_found_where(Bug::TellsUnstableOffsets, 479, is_slow);
}

#[test]
fn leaders_by_old_metadata_are_found() {
    let learns_nothing = |options: &ClusterOptions| {
        let mut steps = options.scripts.iter().flatten();
        steps.any(|step| matches!(step.fault, Fault::OldMetadata(_)))
    };
    is_found_where(Bug::LeadsByOldMetadata, 1391, learns_nothing);
}

#[test]
fn levels_that_are_raised_without_asking_the_nodes_are_found() {
    is_found_where(Bug::RaisesUnasked, OLD_NODES_FROM, ClusterOptions::has_old_nodes);
}
