//! Tests of the replica planner.

use std::collections::BTreeSet;

use super::balance_plan::{Goal, Placement, PlanBroker, PlanPartition, plan};
use crate::types::Rng;

fn brokers(racks: &[usize]) -> Vec<PlanBroker> {
    racks.iter().map(|&rack| PlanBroker { rack, placement: Placement::Open }).collect()
}

/// Twelve empty partitions, round-robin on brokers 0 to 2.
fn partitions(factor: usize) -> Vec<PlanPartition> {
    (0..12)
        .map(|n| PlanPartition { bytes: 0, replicas: (n..n + factor).map(|it| it % 3).collect() })
        .collect()
}

fn on_broker(broker: usize, count: usize, gib: u64) -> Vec<PlanPartition> {
    vec![PlanPartition { bytes: gib << 30, replicas: vec![broker] }; count]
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
    for topic in balanced(&[0; 2], &on_broker(0, 200, 1)).chunks(20) {
        assert!((8..=12).contains(&loads(topic, false)[1]), "{topic:?}");
    }
}

#[test]
fn racks_take_precedence_over_even_counts() {
    assert_eq!(loads(&balanced(&[0, 0, 0, 1], &partitions(2)), false), [4, 4, 4, 12]);
}

#[test]
fn a_drain_moves_only_the_replicas_of_the_drained_broker() {
    let (mut brokers, before) = (brokers(&[0; 4]), partitions(2));
    brokers[0].placement = Placement::Drained;
    let after = plan(&brokers, &before, Goal::Drain).expect("a plan");
    assert_eq!(loads(&after, false), [0, 8, 8, 8]);
    assert!(before.iter().zip(&after).all(|(old, new)| old == new || old.replicas.contains(&0)));
    brokers[3].placement = Placement::Cordoned;
    assert_eq!(plan(&brokers, &partitions(3), Goal::Drain), Err(0));
}

#[test]
fn equal_counts_with_unequal_bytes_are_balanced() {
    let after = balanced(&[0; 2], &[on_broker(0, 4, 100), on_broker(1, 4, 0)].concat());
    assert_eq!([loads(&after[..4], false), loads(&after[4..], false)], [[2, 2, 0, 0]; 2]);
}

#[test]
fn a_huge_partition_stays_and_the_small_ones_leave() {
    let after = balanced(&[0; 2], &[on_broker(0, 1, 1000), on_broker(0, 10, 20)].concat());
    assert_eq!(after, [on_broker(0, 1, 1000), on_broker(1, 10, 20)].concat());
}

#[test]
fn a_small_difference_moves_nothing() {
    let before = [on_broker(0, 100, 108), on_broker(1, 100, 100)].concat();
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
        for _ in 0..40 {
            let replicas: BTreeSet<usize> = (0..3).map(|_| rng.below(6) as usize).collect();
            before.push(PlanPartition { bytes: 1 << rng.below(36), replicas: Vec::from_iter(replicas) });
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
