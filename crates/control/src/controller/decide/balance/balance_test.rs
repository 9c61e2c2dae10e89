//! Tests of the goals and of the checks on a round's steps.

use std::collections::BTreeMap;

use super::{CORDON_KEY, alter};
use crate::controller::command::ApiError;
use crate::controller::decide::test_cluster::Cluster;
use crate::metadata::ConfigResource;
use crate::schema::balance::{BalanceCommand, Goal, MoveReason, Objective, RoundSteps, StartedMove};
use crate::types::{ErrorCode, NodeId};

const DRAIN: Objective = Objective::Drain { broker: 2 };

fn run(cluster: &mut Cluster, command: &BalanceCommand) -> Result<(), ApiError> {
    let (records, result) = alter(&cluster.facts(), command, cluster.now)?;
    cluster.apply(records);
    assert_eq!(result.metadata_offset, cluster.image.offset());
    Ok(())
}

fn state(cluster: &mut Cluster, objective: Objective) -> Result<(), ApiError> {
    run(cluster, &BalanceCommand::State { objectives: vec![objective], throttle: None })
}

fn round(cluster: &mut Cluster, steps: RoundSteps) {
    run(cluster, &BalanceCommand::Round(RoundSteps { planner: 1, ..steps })).unwrap();
}

/// Four brokers, and a partition on the first two.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new(4);
    cluster.create_on(&[1, 2]);
    cluster
}

fn start(cluster: &Cluster, to: &[NodeId], goal: &Objective) -> RoundSteps {
    let (topic, partition) = (cluster.image.topics().iter().next().unwrap(), cluster.partition());
    let started = StartedMove {
        topic_id: topic.id,
        partition: 0,
        from: partition.replicas.to_vec(),
        to: to.to_vec(),
        log_dirs: BTreeMap::new(),
        reason: MoveReason::Spread,
        goal: goal.key(),
    };
    RoundSteps { started: vec![(started, partition.partition_epoch)], ..RoundSteps::default() }
}

fn goals(cluster: &Cluster) -> Vec<Goal> {
    cluster.image.balance_goals().collect()
}

#[test]
fn a_broker_is_unregistered_only_when_it_is_empty() {
    let (mut cluster, objective) =
        (cluster(), Objective::Decommission { broker: 2, ignores_deleted_topics: false });
    state(&mut cluster, objective.clone()).unwrap();
    assert_eq!(&*cluster.image.configs().of(&ConfigResource::broker(2))[CORDON_KEY], "*");
    let (finish, steps) = (
        RoundSteps { finished: goals(&cluster), ..RoundSteps::default() },
        start(&cluster, &[1, 3], &objective),
    );
    round(&mut cluster, steps);
    round(&mut cluster, finish.clone());
    assert!(cluster.image.brokers().get(2).is_some() && goals(&cluster).len() == 1);
    cluster.catch_up();
    assert_eq!(*cluster.partition().replicas, [1, 3]);
    round(&mut cluster, finish);
    assert!(cluster.image.brokers().get(2).is_none() && goals(&cluster).is_empty());
}

#[test]
fn a_step_from_a_stale_image_is_skipped() {
    let changes: [(&str, fn(&mut Cluster)); 5] = [
        ("the ISR has shrunk", |it| it.fence(2)),
        ("the destination is fenced", |it| it.fence(3)),
        ("the destination is leaving", |it| state(it, Objective::Drain { broker: 3 }).unwrap()),
        ("the goal is cancelled", |it| run(it, &BalanceCommand::Cancel { objectives: Vec::new() }).unwrap()),
        ("another broker plans", |it| it.fence(1)),
    ];
    for (name, change) in changes {
        let mut cluster = cluster();
        state(&mut cluster, DRAIN).unwrap();
        let steps = start(&cluster, &[1, 3], &DRAIN);
        change(&mut cluster);
        round(&mut cluster, steps);
        assert!(!cluster.partition().is_reassigning(), "{name}");
        assert_eq!(cluster.image.balance_moves().count(), 0, "{name}");
    }
}

#[test]
fn only_its_goal_changes_a_replication_factor() {
    let mut cluster = cluster();
    let steps = start(&cluster, &[1], &Objective::Balance);
    round(&mut cluster, steps.clone());
    assert_eq!(*cluster.partition().replicas, [1, 2]);
    let topic = cluster.image.topics().iter().next().unwrap().name.to_string();
    state(&mut cluster, Objective::ReplicationFactor { topic, factor: 1 }).unwrap();
    round(&mut cluster, steps);
    assert_eq!(*cluster.partition().replicas, [1]);
}

#[test]
fn an_operator_who_cancels_a_move_cancels_its_goal() {
    for objective in [DRAIN, Objective::Balance] {
        let mut cluster = cluster();
        if objective == DRAIN {
            state(&mut cluster, DRAIN).unwrap();
        }
        let steps = start(&cluster, &[1, 3], &objective);
        round(&mut cluster, steps);
        assert_eq!(cluster.image.balance_moves().count(), 1);
        cluster.reassign(None).unwrap();
        assert_eq!(cluster.image.balance_moves().count(), 0);
        assert!(
            matches!(&goals(&cluster)[..], [goal] if goal.objective == objective && goal.cancelled.is_some())
        );
    }
}

#[test]
fn a_move_can_be_redirected_without_losing_its_copy() {
    let mut cluster = cluster();
    let steps = start(&cluster, &[1, 3], &Objective::Balance);
    round(&mut cluster, steps);
    let mut steps = start(&cluster, &[4, 3], &Objective::Balance);
    steps.started[0].0.from = vec![1, 2];
    round(&mut cluster, steps);
    assert_eq!((&*cluster.partition().adding, &*cluster.partition().removing), (&[3, 4][..], &[1, 2][..]));
    assert_eq!(Vec::from_iter(cluster.image.balance_moves().map(|it| it.to)), [[4, 3]]);
}

#[test]
fn the_balancer_never_cancels_an_operators_reassignment() {
    let mut cluster = cluster();
    let steps = start(&cluster, &[1, 3], &Objective::Balance);
    let key = steps.started[0].0.key();
    round(&mut cluster, steps);
    cluster.reassign(Some(&[1, 4])).unwrap();
    round(&mut cluster, RoundSteps { cancelled: vec![key], ..RoundSteps::default() });
    assert!(cluster.partition().adding.contains(&4));
}

#[test]
fn a_goal_needs_its_subject_and_upgraded_nodes() {
    let mut cluster = cluster();
    let mut code = |objective| state(&mut cluster, objective).unwrap_err().code;
    assert_eq!(code(Objective::Drain { broker: 9 }), ErrorCode::BrokerIdNotRegistered);
    assert_eq!(
        code(Objective::ReplicationFactor { topic: "none".into(), factor: 2 }),
        ErrorCode::ResourceNotFound
    );
    let mut old = cluster.registration(5, true, &[5000]);
    old.features.retain(|it| &*it.name != crate::metadata::balance::FEATURE);
    cluster.run(crate::controller::Command::RegisterBroker(old)).unwrap();
    assert_eq!(state(&mut cluster, DRAIN).unwrap_err().code, ErrorCode::UnsupportedVersion);
}
