//! Tests of the replica planner.

use std::collections::BTreeSet;

use super::balance_plan::{Goal, Placement, PlanBroker, PlanPartition, plan};
use crate::types::Rng;

fn brokers(racks: &[usize]) -> Vec<PlanBroker> {
    racks.iter().map(|&rack| PlanBroker { rack, placement: Placement::Open }).collect()
}

fn partition(bytes: u64, replicas: Vec<usize>) -> PlanPartition {
    PlanPartition { topic: 0, replication_factor: replicas.len(), bytes, replicas }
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

fn balanced(racks: &[usize], before: &[PlanPartition]) -> Vec<PlanPartition> {
    plan(&brokers(racks), before, Goal::Balance).expect("a plan")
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
        plan(&brokers(&[0, 0, 1, 1]), &wanted, Goal::Place)
    };
    for before in [on_broker(0, 12, 1), vec![partition(1 << 30, vec![0, 1, 2, 3]); 12]] {
        let after = resize(&before, 2).expect("a plan");
        assert_eq!((loads(&after, false), loads(&after, true)), ([12, 0, 6, 6], [12, 0, 0, 0]));
        assert_eq!(resize(&before, 5), Err(0));
    }
}

#[test]
fn a_lower_replication_factor_relieves_a_cordoned_broker() {
    let mut brokers = brokers(&[0; 3]);
    brokers[1].placement = Placement::Cordoned;
    let before = vec![PlanPartition { replication_factor: 2, ..partition(0, vec![0, 1, 2]) }; 4];
    assert_eq!(loads(&plan(&brokers, &before, Goal::Place).expect("a plan"), false), [4, 0, 4, 0]);
}

#[test]
fn racks_take_precedence_over_even_counts() {
    assert_eq!(loads(&balanced(&[0, 0, 0, 1], &partitions(2)), false), [4, 4, 4, 12]);
}

#[test]
fn a_drain_moves_only_the_replicas_of_the_drained_broker() {
    let (mut brokers, before) = (brokers(&[0; 4]), partitions(2));
    brokers[0].placement = Placement::Drained;
    let after = plan(&brokers, &before, Goal::Place).expect("a plan");
    assert_eq!(loads(&after, false), [0, 8, 8, 8]);
    assert!(before.iter().zip(&after).all(|(old, new)| old == new || old.replicas.contains(&0)));
    brokers[3].placement = Placement::Cordoned;
    assert_eq!(plan(&brokers, &partitions(3), Goal::Place), Err(0));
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
        let after = plan(&brokers, &before, Goal::Balance).expect("a plan");
        let spread = |it: &PlanPartition| BTreeSet::from_iter(it.replicas.iter().map(|id| racks[*id])).len();
        for (old, new) in before.iter().zip(&after) {
            assert_eq!(BTreeSet::from_iter(&new.replicas).len(), old.replicas.len(), "seed {seed}");
            assert!(old.replicas.contains(&0) || !new.replicas.contains(&0), "seed {seed}");
            assert!(spread(new) >= spread(old), "seed {seed}");
        }
        assert_eq!(plan(&brokers, &after, Goal::Balance), Ok(after), "seed {seed}");
    }
}
