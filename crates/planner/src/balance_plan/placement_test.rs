//! Tests of the racks that a partition keeps when its brokers leave.

use super::Placement::{Cordoned, Drained, Lost, Open};
use super::plan_test::{GIB, LIMITS, brokers, dir, partition};
use super::*;

fn cluster(layout: &[(usize, Placement)]) -> Vec<PlanBroker> {
    layout.iter().map(|&(rack, placement)| PlanBroker { rack, placement, dirs: Vec::new() }).collect()
}

/// The replicas after the plan, and the obstacle.
fn placed(brokers: &[PlanBroker], before: PlanPartition) -> (Vec<usize>, Option<Obstacle>) {
    let Plan { mut moves, unplaced, .. } = plan(brokers, std::slice::from_ref(&before), Scope::Place, LIMITS);
    (moves.pop().map_or(before.replicas, |it| it.to), unplaced.first().map(|it| it.1))
}

#[test]
fn a_lost_broker_keeps_a_partitions_last_replica_in_its_rack() {
    let kept = |broker| Some(Obstacle::LastInRack(broker));
    for (site, to, obstacle) in [
        ([Lost, Lost, Cordoned], [0, 1, 2, 4], kept(4)),
        ([Lost, Cordoned, Cordoned], [0, 1, 2, 4], None),
        ([Lost, Drained, Cordoned], [0, 1, 3, 2], kept(3)),
        ([Lost, Lost, Open], [0, 1, 5, 2], None),
    ] {
        let brokers = cluster(&[[(0, Open); 3], site.map(|it| (1, it))].concat());
        assert_eq!(placed(&brokers, partition(GIB, vec![0, 1, 3, 4])), (to.to_vec(), obstacle), "{site:?}");
    }
}

#[test]
fn a_lost_replica_moves_only_to_where_its_partition_spans_as_many_racks() {
    let before = || partition(GIB, vec![0, 1]);
    let with = |spare| cluster(&[(0, Open), (1, Lost), (0, Open), spare]);
    assert_eq!(placed(&with((1, Open)), before()), (vec![0, 3], None));
    assert_eq!(placed(&with((2, Open)), before()), (vec![0, 3], None));
    assert_eq!(placed(&with((0, Open)), before()), (vec![0, 1], Some(Obstacle::LastInRack(1))));
    let mut full = with((1, Open));
    full[3].dirs = vec![dir(95)];
    assert_eq!(placed(&full, before()), (vec![0, 1], Some(Obstacle::LastInRack(1))));
}

#[test]
fn a_drain_gives_up_a_rack() {
    let brokers = cluster(&[(0, Open), (1, Drained), (0, Open)]);
    assert_eq!(placed(&brokers, partition(GIB, vec![0, 1])), (vec![0, 2], None));
}

#[test]
fn a_replacement_stays_in_the_leader_rack() {
    let brokers = cluster(&[(0, Open), (1, Lost), (2, Open), (1, Open)]);
    let before = PlanPartition { leader_rack: Some(1), ..partition(GIB, vec![0, 1]) };
    assert_eq!(placed(&brokers, before), (vec![0, 3], None));
}

#[test]
fn balancing_restores_two_replicas_in_each_of_two_racks() {
    let brokers = brokers(&[0, 0, 0, 0, 1, 1]);
    let before = [vec![0, 1, 2, 3], vec![0, 1, 2, 5]].map(|it| partition(GIB, it));
    let moves = plan(&brokers, &before, Scope::Balance, LIMITS).moves;
    assert_eq!(moves.len(), 2);
    assert!(moves.iter().all(|it| it.cause == Cause::Racks && it.to.contains(&4) && it.to.contains(&5)));
}
