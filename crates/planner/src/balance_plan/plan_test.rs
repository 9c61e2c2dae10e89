//! Tests of single plans.

use std::collections::BTreeSet;

use super::*;
use crate::types::Rng;

pub(super) const LIMITS: DiskLimits = DiskLimits { fill: 75, nearly_full: 80, full: 90 };
pub(super) const GIB: u64 = 1 << 30;

pub(super) fn brokers(racks: &[usize]) -> Vec<PlanBroker> {
    racks.iter().map(|&rack| PlanBroker { rack, placement: Placement::Open, dirs: Vec::new() }).collect()
}

pub(super) fn partition(bytes: u64, replicas: Vec<usize>) -> PlanPartition {
    PlanPartition { replication_factor: replicas.len(), bytes, replicas, ..PlanPartition::default() }
}

/// Divides the partitions into topics of `size`.
fn topics_of(size: usize, parts: &[Vec<PlanPartition>]) -> Vec<PlanPartition> {
    parts.concat().into_iter().enumerate().map(|(n, it)| PlanPartition { topic: n / size, ..it }).collect()
}

/// Twelve empty partitions, round-robin on brokers 0 to 2.
fn partitions(factor: usize) -> Vec<PlanPartition> {
    (0..12).map(|n| partition(0, (n..n + factor).map(|it| it % 3).collect())).collect()
}

fn on_broker(broker: usize, count: usize, gib: u64) -> Vec<PlanPartition> {
    vec![partition(gib << 30, vec![broker]); count]
}

fn loads(partitions: &[PlanPartition], leaders_only: bool) -> [usize; 4] {
    let holds = |it: &PlanPartition, broker| {
        if leaders_only { it.replicas[0] == broker } else { it.replicas.contains(&broker) }
    };
    [0, 1, 2, 3].map(|broker| partitions.iter().filter(|it| holds(it, broker)).count())
}

/// The partitions after the whole plan, or the first one that is unplaced.
fn planned(
    brokers: &[PlanBroker],
    before: &[PlanPartition],
    scope: Scope,
) -> Result<Vec<PlanPartition>, (usize, Obstacle)> {
    let (plan, mut after) = (plan(brokers, before, scope, LIMITS), before.to_vec());
    plan.moves.into_iter().for_each(|it| after[it.partition].replicas = it.to);
    plan.unplaced.first().map_or(Ok(after), |it| Err(*it))
}

/// A log directory of 100 GiB.
pub(super) fn dir(used_gib: u64) -> PlanDir {
    let disk = DiskUse { used: used_gib * GIB, capacity: 100 * GIB };
    PlanDir { disk, shares_with: None, replica_bytes: 0, placement: Placement::Open }
}

fn with_disks(racks: &[usize], used_gib: &[u64]) -> Vec<PlanBroker> {
    brokers(racks)
        .into_iter()
        .zip(used_gib)
        .map(|(it, used)| PlanBroker { dirs: vec![dir(*used)], ..it })
        .collect()
}

fn balanced(racks: &[usize], before: &[PlanPartition]) -> Vec<PlanPartition> {
    planned(&brokers(racks), before, Scope::Balance).expect("a plan")
}

#[test]
fn a_new_broker_gets_its_share_with_the_fewest_moves() {
    let before = partitions(3);
    let after = balanced(&[0; 4], &before);
    assert_eq!((loads(&after, false), loads(&after, true)), ([9; 4], [3; 4]));
    let moves = before
        .iter()
        .zip(&after)
        .flat_map(|(old, new)| new.replicas.iter().filter(|it| !old.replicas.contains(it)));
    assert_eq!(moves.count(), 9);
}

#[test]
fn a_new_broker_gets_a_share_of_every_topic() {
    for topic in balanced(&[0; 2], &topics_of(20, &[on_broker(0, 200, 1)])).chunks(20) {
        assert_eq!(loads(topic, false)[1], 10);
    }
}

#[test]
fn idle_partitions_hide_no_busy_ones() {
    let busy = partitions(3).into_iter().map(|it| PlanPartition { bytes: 5 << 20, ..it }).collect();
    let parts = [busy, vec![partitions(3); 4].concat()];
    for size in [12, 60] {
        let after = balanced(&[0; 4], &topics_of(size, &parts));
        assert_eq!(
            (loads(&after[..12], false), loads(&after[..12], true)),
            ([9; 4], [3; 4]),
            "topics of {size}"
        );
    }
}

#[test]
fn the_leaders_of_large_topics_with_one_partition_are_spread() {
    let parts = [vec![partition(1 << 30, vec![0, 1]); 8], vec![partition(0, vec![1, 0]); 8]];
    let leaders = loads(&balanced(&[0; 2], &topics_of(1, &parts))[..8], true);
    assert!(leaders[0].abs_diff(leaders[1]) <= 2, "{leaders:?}");
}

#[test]
fn a_new_replication_factor_spans_the_racks_and_keeps_the_leaders() {
    let resize = |before: &[PlanPartition], replication_factor| {
        let wanted: Vec<_> =
            before.iter().map(|it| PlanPartition { replication_factor, ..it.clone() }).collect();
        planned(&brokers(&[0, 0, 1, 1]), &wanted, Scope::Place)
    };
    for before in [on_broker(0, 12, 1), vec![partition(1 << 30, vec![0, 1, 2, 3]); 12]] {
        let after = resize(&before, 2).expect("a plan");
        assert_eq!((loads(&after, false), loads(&after, true)), ([12, 0, 6, 6], [12, 0, 0, 0]));
        assert_eq!(resize(&before, 5), Err((0, Obstacle::TooFewBrokers)));
    }
}

#[test]
fn a_lower_replication_factor_relieves_a_cordoned_broker() {
    let mut brokers = brokers(&[0; 3]);
    brokers[1].placement = Placement::Cordoned;
    let before = vec![PlanPartition { replication_factor: 2, ..partition(0, vec![0, 1, 2]) }; 4];
    assert_eq!(loads(&planned(&brokers, &before, Scope::Place).expect("a plan"), false), [4, 0, 4, 0]);
}

#[test]
fn racks_take_precedence_over_even_counts() {
    assert_eq!(loads(&balanced(&[0, 0, 0, 1], &partitions(2)), false), [4, 4, 4, 12]);
}

#[test]
fn a_drain_moves_only_the_replicas_of_the_drained_broker() {
    let (mut brokers, before) = (brokers(&[0; 4]), partitions(2));
    brokers[0].placement = Placement::Drained;
    let after = planned(&brokers, &before, Scope::Place).expect("a plan");
    assert_eq!(loads(&after, false), [0, 8, 8, 8]);
    assert!(before.iter().zip(&after).all(|(old, new)| old == new || old.replicas.contains(&0)));
    brokers[3].placement = Placement::Cordoned;
    assert_eq!(planned(&brokers, &partitions(3), Scope::Place), Err((0, Obstacle::TooFewBrokers)));
}

#[test]
fn equal_counts_with_unequal_bytes_are_balanced() {
    let after = balanced(&[0; 2], &[on_broker(0, 4, 100), on_broker(1, 4, 0)].concat());
    assert_eq!([loads(&after[..4], false), loads(&after[4..], false)], [[2, 2, 0, 0]; 2]);
}

#[test]
fn a_huge_partition_stays_and_the_small_topics_leave() {
    let after = balanced(&[0; 2], &topics_of(1, &[on_broker(0, 1, 1000), on_broker(0, 10, 20)]));
    assert_eq!(after, topics_of(1, &[on_broker(0, 1, 1000), on_broker(1, 10, 20)]));
}

#[test]
fn a_small_difference_moves_nothing() {
    let before = topics_of(1, &[on_broker(0, 100, 108), on_broker(1, 100, 100)]);
    assert_eq!(balanced(&[0; 2], &before), before);
}

#[test]
fn a_lower_replication_factor_removes_lagging_replicas_and_then_drained_ones() {
    let mut brokers = brokers(&[0; 4]);
    brokers[2].placement = Placement::Drained;
    for (replication_factor, lagging, expected) in
        [(3, vec![], vec![0, 1, 3]), (2, vec![0], vec![1, 3]), (1, vec![0, 1], vec![3])]
    {
        let before = [PlanPartition { replication_factor, lagging, ..partition(GIB, vec![0, 1, 2, 3]) }];
        assert_eq!(planned(&brokers, &before, Scope::Place).expect("a plan")[0].replicas, expected);
    }
}

#[test]
fn a_partition_without_disk_space_stays_unchanged_and_holds_up_no_other() {
    let mut brokers = with_disks(&[0; 4], &[50, 50, 10, 80]);
    (brokers[0].placement, brokers[1].placement) = (Placement::Drained, Placement::Drained);
    let before = [partition(40 * GIB, vec![0, 1]), partition(10 * GIB, vec![0, 1])];
    let plan = plan(&brokers, &before, Scope::Balance, LIMITS);
    assert_eq!(plan.unplaced, [(0, Obstacle::NoDiskSpace)]);
    assert_eq!(plan.moves, [PlannedMove { partition: 1, to: vec![2, 3], cause: Cause::Drain }]);
}

#[test]
fn a_drain_starts_with_the_partitions_that_lack_a_replica() {
    let (mut brokers, mut before) = (brokers(&[0; 3]), vec![partition(GIB, vec![0, 1]); 3]);
    (brokers[1].placement, before[2].lagging) = (Placement::Drained, vec![1]);
    assert_eq!(plan(&brokers, &before, Scope::Place, LIMITS).moves[0].partition, 2);
}

#[test]
fn mobility_limits_the_changes() {
    let mut brokers = brokers(&[0, 0, 1, 1]);
    let moves = |brokers: &[PlanBroker], mobility| {
        let before = vec![PlanPartition { mobility, ..partition(GIB, vec![0, 1]) }; 4];
        Vec::from_iter(plan(brokers, &before, Scope::Balance, LIMITS).moves.iter().map(|it| it.cause))
    };
    assert_eq!(moves(&brokers, Mobility::Free), [Cause::Racks; 4]);
    assert_eq!(moves(&brokers, Mobility::OnlyRequired), []);
    brokers[1].placement = Placement::Drained;
    assert_eq!(moves(&brokers, Mobility::OnlyRequired), [Cause::Drain; 4]);
    assert_eq!(moves(&brokers, Mobility::Fixed), []);
}

#[test]
fn a_nearly_full_disk_is_relieved_although_the_bytes_are_even() {
    let before = [on_broker(0, 10, 2), on_broker(1, 10, 2)].concat();
    let plan = plan(&with_disks(&[0; 2], &[82, 20]), &before, Scope::Balance, LIMITS);
    assert_eq!(Vec::from_iter(plan.moves.iter().map(|it| (it.cause, it.to[0]))), [(Cause::Disk, 1); 3]);
}

#[test]
fn a_disk_receives_replicas_only_up_to_the_fill_limit() {
    let after = planned(&with_disks(&[0; 2], &[60, 70]), &on_broker(0, 30, 2), Scope::Balance);
    assert_eq!(loads(&after.expect("a plan"), false), [28, 2, 0, 0]);
}

#[test]
fn small_busy_partitions_are_spread_and_the_large_idle_ones_stay() {
    let busy = PlanPartition { bytes_in: 1 << 20, ..partition(2 << 20, vec![0]) };
    let before =
        [vec![busy; 4], vec![partition(2 << 20, vec![1]); 4], on_broker(0, 4, 9), on_broker(1, 4, 9)]
            .concat();
    let after = balanced(&[0; 2], &before);
    assert_eq!((loads(&after[..4], false), &after[8..]), ([2, 2, 0, 0], &before[8..]));
}

#[test]
fn leader_changes_even_out_traffic_without_a_copy() {
    let mut before = partitions(2);
    before.iter_mut().for_each(|it| it.bytes = GIB);
    before.iter_mut().filter(|it| it.replicas[0] == 0).for_each(|it| it.bytes_out = 1 << 20);
    before.iter_mut().filter(|it| it.replicas[0] == 1).for_each(|it| it.bytes_out = 1 << 19);
    let moves = plan(&brokers(&[0; 3]), &before, Scope::Balance, LIMITS).moves;
    assert!(!moves.is_empty() && moves.iter().all(|it| it.cause == Cause::Leader), "{moves:?}");
}

#[test]
fn negligible_bytes_and_traffic_move_nothing() {
    let tiny = PlanPartition { bytes_in: 1_000, bytes_out: 3_000, ..partition(900 << 10, vec![0]) };
    let before = [vec![tiny; 6], on_broker(1, 6, 0)].concat();
    assert_eq!(balanced(&[0; 2], &before), before);
}

#[test]
fn leaders_are_spread_within_their_rack_and_are_in_sync() {
    let mut before = vec![PlanPartition { leader_rack: Some(1), ..partition(GIB, vec![0, 1, 2, 3]) }; 8];
    assert_eq!(loads(&balanced(&[0, 0, 1, 1], &before), true), [0, 0, 4, 4]);
    before.iter_mut().for_each(|it| it.lagging = vec![2]);
    assert_eq!(loads(&balanced(&[0, 0, 1, 1], &before), true), [0, 0, 0, 8]);
}

#[test]
fn a_huge_partition_stays_and_the_small_ones_of_its_topic_leave() {
    let after = balanced(&[0; 2], &[on_broker(0, 1, 1000), on_broker(0, 10, 50)].concat());
    assert_eq!(after, [on_broker(0, 1, 1000), on_broker(1, 10, 50)].concat());
}

#[test]
fn uneven_counts_move_no_large_partition_if_the_bytes_are_even() {
    let before = [on_broker(0, 4, 150), on_broker(1, 6, 100)].concat();
    assert_eq!(balanced(&[0; 2], &before), before);
}

#[test]
fn each_topic_is_spread_although_the_brokers_are_even() {
    let after = balanced(&[0; 2], &topics_of(20, &[on_broker(0, 20, 1), on_broker(1, 20, 1)]));
    assert!(after.chunks(20).all(|topic| (7..=13).contains(&loads(topic, false)[0])), "{after:?}");
}

#[test]
fn the_brokers_of_a_rack_are_even_although_the_racks_are_not() {
    let before = topics_of(1, &[vec![partition(GIB, vec![0, 1, 2]); 100]]);
    let after = loads(&balanced(&[0, 1, 2, 0], &before), false);
    assert!(after[0].abs_diff(after[3]) <= 12 && after[1..3] == [100; 2], "{after:?}");
}

#[test]
fn leaders_wait_for_the_copies_that_follow_a_running_move() {
    let mut before = vec![partition(GIB, vec![0, 1, 2]); 24];
    let causes = |racks: &[usize], before: &[PlanPartition]| {
        BTreeSet::from_iter(
            plan(&brokers(racks), before, Scope::Balance, LIMITS).moves.iter().map(|it| it.cause),
        )
    };
    assert_eq!(causes(&[0, 1, 2, 2], &before), [Cause::Spread, Cause::Leader].into());
    before[0].mobility = Mobility::Fixed;
    assert_eq!(causes(&[0, 1, 2, 2], &before), [Cause::Spread].into());
    assert_eq!(causes(&[0; 3], &before), [Cause::Leader].into());
}

#[test]
fn a_lower_replication_factor_keeps_no_offline_replica() {
    let mut brokers = brokers(&[0; 5]);
    (brokers[3].placement, brokers[4].placement) = (Placement::Cordoned, Placement::Cordoned);
    let before =
        [PlanPartition { replication_factor: 3, lagging: vec![3, 4], ..partition(GIB, vec![1, 2, 3, 4]) }];
    assert_eq!(planned(&brokers, &before, Scope::Place).expect("a plan")[0].replicas, [1, 2, 0]);
    brokers[0].placement = Placement::Cordoned;
    assert_eq!(planned(&brokers, &before, Scope::Place), Err((0, Obstacle::TooFewBrokers)));
}

#[test]
fn pinned_partitions_do_not_unbalance_another_topic() {
    let pinned = PlanPartition { topic: 1, mobility: Mobility::OnlyRequired, ..partition(0, vec![0]) };
    for bytes in [0, 2 << 20, GIB] {
        let after =
            balanced(&[0; 3], &[vec![partition(bytes, vec![0, 1]); 6], vec![pinned.clone(); 3]].concat());
        assert_eq!((loads(&after[..6], false), loads(&after[..6], true)), ([4, 4, 4, 0], [2, 2, 2, 0]));
    }
}

#[test]
fn a_topic_of_a_few_megabytes_is_spread() {
    let lists = [[0, 1, 2], [1, 2, 0], [2, 1, 3], [1, 2, 4], [3, 4, 0]];
    let after = balanced(&[0; 5], &lists.map(|it| partition(3 << 20, it.to_vec())));
    assert_eq!(loads(&after, false), [3; 4]);
}

#[test]
fn idle_topics_with_one_partition_are_spread() {
    let after = balanced(&[0; 2], &topics_of(1, &[on_broker(0, 12, 0), on_broker(1, 8, 0)]));
    assert_eq!(loads(&after, false), [10, 10, 0, 0]);
}

#[test]
fn log_directories_are_relieved_with_few_bytes() {
    let moved = |used, gib: &[u64], other| {
        let mut brokers = brokers(&[0]);
        brokers[0].dirs = vec![dir(used), PlanDir { placement: Placement::Cordoned, ..dir(0) }, dir(other)];
        let before = Vec::from_iter(gib.iter().map(|it| partition(it * GIB, vec![0])));
        let moves = plan(&brokers, &before, Scope::Balance, LIMITS).dir_moves;
        assert!(moves.iter().all(|it| (it.broker, it.to) == (0, 2)), "{moves:?}");
        Vec::from_iter(moves.iter().map(|it| gib[it.partition]))
    };
    assert_eq!(moved(80, &[40, 4, 3], 10), [0; 0]);
    assert_eq!(moved(82, &[40, 3, 4, 2, 0], 10), [4, 3]);
    assert_eq!(moved(85, &[40, 1, 20], 10), [20]);
    assert_eq!(moved(85, &[40, 4, 3, 2], 70), [4]);
}

#[test]
fn other_brokers_take_what_does_not_fit_in_another_directory() {
    let mut brokers = with_disks(&[0; 2], &[0, 17]);
    brokers[0].dirs = vec![dir(70), dir(88)];
    let in_full_dir = vec![PlanPartition { dirs: vec![1], ..partition(4 * GIB, vec![0]) }; 4];
    let before = [on_broker(0, 4, 4), in_full_dir, on_broker(1, 4, 4)].concat();
    let plan = plan(&brokers, &before, Scope::Balance, LIMITS);
    assert_eq!(plan.dir_moves, [DirMove { partition: 4, broker: 0, to: 0, cause: Cause::Disk }]);
    assert_eq!(
        Vec::from_iter(plan.moves.iter().map(|it| (it.partition, it.cause))),
        [(5, Cause::Disk), (6, Cause::Disk)]
    );
}

#[test]
fn a_copy_must_fit_one_open_directory() {
    let mut brokers = with_disks(&[0; 4], &[0, 0, 0, 30]);
    brokers[0].placement = Placement::Drained;
    brokers[1].dirs = vec![dir(50); 3];
    brokers[2].dirs = vec![dir(50), PlanDir { placement: Placement::Cordoned, ..dir(0) }];
    let before = [on_broker(0, 1, 48), on_broker(3, 1, 30)].concat();
    assert_eq!(planned(&brokers, &before, Scope::Place).expect("a plan")[0].replicas, [3]);
}

#[test]
fn a_full_disk_gets_small_replicas_only_as_the_last_resort() {
    let (mut brokers, before) = (with_disks(&[0; 3], &[10, 95, 10]), on_broker(0, 6, 0));
    let placed =
        |brokers: &[PlanBroker]| loads(&planned(brokers, &before, Scope::Balance).expect("a plan"), false);
    assert_eq!(placed(&brokers), [3, 0, 3, 0]);
    brokers[0].placement = Placement::Drained;
    assert_eq!(placed(&brokers), [0, 0, 6, 0]);
    brokers[2].placement = Placement::Cordoned;
    assert_eq!(placed(&brokers), [0, 6, 0, 0]);
}

#[test]
fn leadership_passes_through_a_third_broker() {
    let before = [[0, 1], [0, 1], [1, 2]].map(|it| partition(0, it.to_vec()));
    let brokers = vec![PlanBroker { placement: Placement::Cordoned, ..brokers(&[0]).remove(0) }; 3];
    let running = PlanPartition { topic: 1, mobility: Mobility::Fixed, ..partition(0, Vec::new()) };
    let after = planned(&brokers, &[&before[..], &[running]].concat(), Scope::Balance).expect("a plan");
    assert_eq!(loads(&after[..3], true), [1, 1, 1, 0]);
}

#[test]
fn a_neutral_move_is_no_gain() {
    for count in 3..40 {
        let mut before = topics_of(1, &[on_broker(0, 1, 0), on_broker(1, 1, 0)]);
        before[0].mobility = Mobility::Fixed;
        assert_eq!(balanced(&vec![0; count], &before), before);
    }
}

#[test]
fn extreme_input_does_not_overflow() {
    let huge = PlanPartition { bytes_in: u64::MAX, bytes_out: u64::MAX, ..partition(u64::MAX, vec![0]) };
    assert_eq!(loads(&balanced(&[0; 2], &vec![huge; 4]), false), [2, 2, 0, 0]);
    assert_eq!(plan(&[], &[], Scope::Balance, LIMITS), Plan::default());
}

#[test]
fn random_plans_respect_cordons_and_racks_and_are_final() {
    for seed in 0..200 {
        let mut rng = Rng::new(seed);
        let racks: Vec<usize> = (0..7).map(|_| rng.below(3) as usize).collect();
        let mut brokers = brokers(&racks);
        brokers[0].placement = Placement::Cordoned;
        let mut before = Vec::new();
        for n in 0..40 {
            let replicas: BTreeSet<usize> = (0..3).map(|_| rng.below(6) as usize).collect();
            before.push(PlanPartition {
                topic: n / (1 + seed as usize % 40),
                ..partition(1 << rng.below(36), Vec::from_iter(replicas))
            });
        }
        let after = planned(&brokers, &before, Scope::Balance).expect("a plan");
        let spread = |it: &PlanPartition| BTreeSet::from_iter(it.replicas.iter().map(|id| racks[*id])).len();
        for (old, new) in before.iter().zip(&after) {
            assert_eq!(BTreeSet::from_iter(&new.replicas).len(), old.replicas.len(), "seed {seed}");
            assert!(old.replicas.contains(&0) || !new.replicas.contains(&0), "seed {seed}");
            assert!(spread(new) >= spread(old), "seed {seed}");
        }
        assert_eq!(planned(&brokers, &after, Scope::Balance), Ok(after), "seed {seed}");
    }
}

#[test]
fn topics_that_are_each_as_even_as_possible_hide_no_uneven_cluster() {
    let topic = [on_broker(0, 4, 0), on_broker(1, 3, 0)].concat();
    let after = balanced(&[0; 2], &topics_of(7, &vec![topic; 10]));
    let [first, second, ..] = loads(&after, false);
    assert!(first.abs_diff(second) <= 2, "{first} and {second}");
}

#[test]
fn a_trickle_of_writes_does_not_decide_where_a_partition_is_led() {
    let brokers = brokers(&[0; 2]);
    let plan_with = |bytes_in| {
        let idle = PlanPartition { bytes_in, ..partition(0, vec![0, 1]) };
        let busy = PlanPartition { topic: 1, bytes_in: 1 << 20, ..partition(0, vec![0]) };
        let others = [vec![0, 1], vec![1, 0], vec![1, 0]].map(|replicas| partition(0, replicas));
        let partitions = [&[idle][..], &others, &[busy]].concat();
        let plan = plan(&brokers, &partitions, Scope::Balance, LIMITS);
        plan.moves.into_iter().map(|it| (it.partition, it.to)).collect::<Vec<_>>()
    };
    assert_eq!(plan_with(1000), plan_with(0));
}
