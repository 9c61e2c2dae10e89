use super::super::test_cluster::Cluster;
use super::*;
use crate::controller::command::{Command, ElectionKind, NewPartitions};
use crate::metadata::supported::REASSIGNMENT_CONFIRMATION;
use crate::metadata::{ConfigResource, FeatureRange};

/// Replicas, those being added, those being taken away, in-sync replicas, leader.
type Shape = (Vec<NodeId>, Vec<NodeId>, Vec<NodeId>, Vec<NodeId>, NodeId);

fn shape(cluster: &Cluster) -> Shape {
    let p = cluster.partition();
    (p.replicas.to_vec(), p.adding.to_vec(), p.removing.to_vec(), p.isr.to_vec(), p.leader)
}

fn on(replicas: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::new(5);
    cluster.create_on(replicas);
    cluster
}

#[test]
fn replicas_are_added_and_the_others_go_when_the_new_ones_are_in_sync() {
    let mut cluster = on(&[1, 2]);
    cluster.reassign(Some(&[3, 2])).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 2, 1], vec![3], vec![1], vec![1, 2], 1));
    assert_eq!(cluster.partition().leader_epoch, 0, "nobody has to notice yet");
    let directories = cluster.partition().directories;
    assert_eq!(directories.iter().map(|d| d.as_u128()).collect::<Vec<_>>(), [1003, 1002, 1001]);
    // The leader is among those that go: it is told so.
    assert_eq!(cluster.alter_isr("t", 0, &[1, 2, 3]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![3, 2], vec![], vec![], vec![2, 3], 3));
    let partition = cluster.partition();
    assert_eq!((partition.leader_epoch, partition.partition_epoch), (1, 2));
    assert_eq!(partition.directories.len(), 2);
}

#[test]
fn a_leader_that_stays_gets_a_new_epoch_when_others_go() {
    let mut cluster = on(&[1, 2]);
    cluster.reassign(Some(&[1, 4])).unwrap();
    // An in-sync set that is not whole ends nothing.
    assert_eq!(cluster.alter_isr("t", 0, &[1]).unwrap().partition_epoch, 2);
    assert!(cluster.partition().is_reassigning());
    let state = cluster.alter_isr("t", 0, &[1, 4]).unwrap();
    assert_eq!((state.leader, state.leader_epoch, state.isr), (1, 1, vec![1, 4]));
    assert_eq!(shape(&cluster), (vec![1, 4], vec![], vec![], vec![1, 4], 1));
}

#[test]
fn what_needs_nobody_new_is_done_at_once() {
    let mut cluster = on(&[1, 2, 3]);
    cluster.reassign(Some(&[2, 1, 3])).unwrap();
    assert_eq!(shape(&cluster), (vec![2, 1, 3], vec![], vec![], vec![1, 2, 3], 1));
    let directories = cluster.partition().directories;
    assert_eq!(directories.iter().map(|d| d.as_u128()).collect::<Vec<_>>(), [1002, 1001, 1003]);
    cluster.reassign(Some(&[3])).unwrap();
    assert_eq!(shape(&cluster), (vec![3], vec![], vec![], vec![3], 3));
    assert_eq!(cluster.partition().leader_epoch, 1);
    let epoch = cluster.partition().partition_epoch;
    cluster.reassign(Some(&[3])).unwrap();
    assert_eq!(cluster.partition().partition_epoch, epoch, "it is there already");
    // More replicas.
    cluster.reassign(Some(&[3, 4, 5])).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 4, 5], vec![4, 5], vec![], vec![3], 3));
    cluster.catch_up();
    assert_eq!(shape(&cluster), (vec![3, 4, 5], vec![], vec![], vec![3, 4, 5], 3));
}

#[test]
fn a_replica_that_stays_and_is_behind_keeps_it_under_way() {
    let mut cluster = on(&[1, 2, 3]);
    cluster.alter_isr("t", 0, &[1]).unwrap();
    cluster.reassign(Some(&[2, 3])).unwrap();
    assert_eq!(shape(&cluster), (vec![2, 3, 1], vec![], vec![1], vec![1], 1));
    cluster.catch_up();
    assert_eq!(shape(&cluster), (vec![2, 3], vec![], vec![], vec![2, 3], 2));
}

#[test]
fn a_replica_that_stays_and_is_gone_keeps_no_other_from_being_replaced() {
    let mut cluster = on(&[1, 2, 3]);
    cluster.fence(2);
    cluster.reassign(Some(&[1, 2, 4])).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2, 4, 3], vec![4], vec![3], vec![1, 3], 1));
    cluster.alter_isr("t", 0, &[1, 3, 4]).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2, 4], vec![], vec![], vec![1, 4], 1));

    // Not where nothing could be acknowledged then.
    let mut cluster = on(&[1, 2, 3]);
    cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "2");
    cluster.fence(1);
    cluster.fence(2);
    cluster.reassign(Some(&[1, 2, 4])).unwrap();
    cluster.alter_isr("t", 0, &[3, 4]).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2, 4, 3], vec![4], vec![3], vec![3, 4], 3));
    cluster.unfence(1);
    assert_eq!(cluster.alter_isr("t", 0, &[3, 4, 1]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![1, 2, 4], vec![], vec![], vec![4, 1], 1));
}

#[test]
fn one_that_waits_for_more_in_sync_ends_once_fewer_are_enough() {
    let key = "min.insync.replicas";
    for resource in [ConfigResource::topic("t"), ConfigResource::cluster()] {
        let mut cluster = on(&[1, 2, 3]);
        cluster.set(resource.clone(), key, "2");
        cluster.fence(1);
        cluster.fence(2);
        cluster.reassign(Some(&[1, 2, 4])).unwrap();
        cluster.alter_isr("t", 0, &[3, 4]).unwrap();
        assert_eq!(shape(&cluster), (vec![1, 2, 4, 3], vec![4], vec![3], vec![3, 4], 3));
        cluster.set(resource, key, "1");
        assert_eq!(shape(&cluster), (vec![1, 2, 4], vec![], vec![], vec![4], 4));
    }
}

#[test]
fn an_unclean_election_of_the_only_new_replica_completes_the_reassignment() {
    for is_unregistered in [false, true] {
        let mut cluster = on(&[1]);
        cluster.reassign(Some(&[2])).unwrap();
        if is_unregistered {
            cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
            cluster.run(Command::UnregisterBroker(1)).unwrap();
        } else {
            cluster.fence(1);
            assert_eq!(shape(&cluster), (vec![2, 1], vec![2], vec![1], vec![1], NO_LEADER));
            cluster.run(Command::ElectLeaders { kind: ElectionKind::Unclean, partitions: None }).unwrap();
        }
        assert_eq!(shape(&cluster), (vec![2], vec![], vec![], vec![2], 2));
    }
}

#[test]
fn the_election_of_an_eligible_replica_completes_the_reassignment() {
    let mut cluster = Cluster::with_elr(3, 3);
    cluster.create_on(&[1, 2, 3]);
    cluster.fence(3);
    cluster.fence(2);
    cluster.reassign(Some(&[3])).unwrap();
    cluster.fence(1);
    cluster.unfence(3);
    assert_eq!(shape(&cluster), (vec![3], vec![], vec![], vec![3], 3));
    assert_eq!(cluster.shape(), (3, vec![3], vec![]));
}

#[test]
fn the_last_known_leader_completes_the_reassignment_only_when_it_has_recovered() {
    let mut cluster = Cluster::with_elr(3, 1);
    cluster.create_on(&[1, 3]);
    cluster.fence(3);
    cluster.register(1, false);
    cluster.reassign(Some(&[1])).unwrap();
    cluster.unfence(1);
    cluster.unfence(3);
    assert_eq!(shape(&cluster), (vec![1, 3], vec![], vec![3], vec![1], 1));
    cluster.alter_isr("t", 0, &[1]).unwrap();
    assert_eq!(shape(&cluster), (vec![1], vec![], vec![], vec![1], 1));
}

#[test]
fn it_can_be_given_up() {
    let mut cluster = on(&[1, 2]);
    let none = cluster.reassign(None).unwrap_err();
    assert_eq!(none.code, ErrorCode::NoReassignmentInProgress);
    assert_eq!(none.message.as_deref(), Some("No partition reassignment is in progress."));
    cluster.reassign(Some(&[3, 4])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2, 3]).unwrap();
    cluster.reassign(None).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2], vec![], vec![], vec![1, 2], 1));
    assert_eq!(cluster.partition().leader_epoch, 1, "3 and 4 have to notice");
}

#[test]
fn giving_up_loses_nothing_unless_that_is_allowed() {
    let mut cluster = on(&[1]);
    cluster.reassign(Some(&[2, 3])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    cluster.fence(1);
    assert_eq!(shape(&cluster), (vec![2, 3, 1], vec![2, 3], vec![1], vec![2], 2));
    let error = cluster.reassign(None).unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidReplicaAssignment);
    assert_eq!(
        error.message.as_deref(),
        Some(
            "Unable to revert partition assignment for t:0 because it would require an unclean leader election."
        )
    );
    cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
    cluster.reassign(None).unwrap();
    assert_eq!(shape(&cluster), (vec![1], vec![], vec![], vec![1], -1));
    assert!(cluster.partition().recovering, "the election is unclean");
    cluster.unfence(1);
    assert_eq!(cluster.partition().leader, 1);
}

#[test]
fn giving_up_takes_no_leader_away_while_nobody_else_can_lead() {
    let mut cluster = Cluster::with_elr(4, 2);
    cluster.create_on(&[1, 2]);
    cluster.reassign(Some(&[3, 4])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2, 3]).unwrap();
    cluster.fence(2);
    cluster.fence(1);
    assert_eq!(cluster.shape(), (3, vec![3], vec![1]));
    assert_eq!(cluster.reassign(None).unwrap_err().code, ErrorCode::InvalidReplicaAssignment);
    assert_eq!(cluster.shape(), (3, vec![3], vec![1]));
    cluster.unfence(1);
    cluster.reassign(None).unwrap();
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
}

#[test]
fn an_unclean_election_begins_with_a_replica_that_was_there_before_if_one_is_up() {
    let mut cluster = on(&[1, 2]);
    cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
    cluster.alter_isr("t", 0, &[1]).unwrap();
    cluster.reassign(Some(&[3, 4])).unwrap();
    cluster.fence(1);
    assert_eq!(shape(&cluster), (vec![3, 4, 1, 2], vec![3, 4], vec![1, 2], vec![2], 2));
    cluster.fence(2);
    assert_eq!(cluster.partition().leader, NO_LEADER);
    cluster.run(Command::ElectLeaders { kind: ElectionKind::Unclean, partitions: None }).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 4, 1, 2], vec![3, 4], vec![1, 2], vec![3], 3));
}

#[test]
fn a_new_one_takes_the_place_of_one_that_is_under_way() {
    let mut cluster = on(&[1, 2]);
    cluster.reassign(Some(&[3, 4])).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 4, 1, 2], vec![3, 4], vec![1, 2], vec![1, 2], 1));
    cluster.reassign(Some(&[4, 5])).unwrap();
    assert_eq!(shape(&cluster), (vec![4, 5, 1, 2, 3], vec![3, 4, 5], vec![1, 2, 3], vec![1, 2], 1));
    // Nothing shall go any more.
    cluster.reassign(Some(&[1, 2, 3, 4, 5])).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2, 3, 4, 5], vec![3, 4, 5], vec![], vec![1, 2], 1));
    // Back to what it was, at once.
    cluster.reassign(Some(&[1, 2])).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2], vec![], vec![], vec![1, 2], 1));
    // Who was to be added still is, and the rest is as Kafka lists it.
    cluster.reassign(Some(&[1, 2, 3])).unwrap();
    cluster.reassign(Some(&[3, 2, 1])).unwrap();
    assert_eq!(shape(&cluster), (vec![3, 2, 1], vec![3], vec![], vec![1, 2], 1));
    cluster.catch_up();
    assert_eq!(shape(&cluster), (vec![3, 2, 1], vec![], vec![], vec![3, 2, 1], 1));
}

#[test]
fn a_new_broker_that_dies_can_be_replaced_and_leaves_nothing_behind() {
    let moving = || {
        let mut cluster = on(&[1, 2, 3]);
        cluster.reassign(Some(&[1, 2, 4])).unwrap();
        cluster.fence(4);
        cluster.reassign(Some(&[1, 2, 5])).unwrap();
        cluster
    };
    let mut cluster = moving();
    cluster.reassign(None).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2, 3], vec![], vec![], vec![1, 2, 3], 1));
    // No other that is away keeps it under way.
    let mut cluster = moving();
    cluster.fence(2);
    cluster.catch_up();
    assert_eq!(shape(&cluster), (vec![1, 2, 5], vec![], vec![], vec![1, 5], 1));
}

#[test]
fn partitions_that_are_added_meanwhile_get_no_more_replicas_than_the_others_will_have() {
    let mut cluster = on(&[1, 2]);
    cluster.reassign(Some(&[3, 4])).unwrap();
    assert_eq!(cluster.partition().replicas.len(), 4);
    let more = |count, assignments| Command::CreatePartitions {
        topics: vec![NewPartitions { topic: "t".into(), count, assignments }],
        validate_only: false,
    };
    let done = Ok(Reply::CreatePartitions(vec![("t".into(), Ok(()))]));
    assert_eq!(cluster.run(more(2, None)), done);
    assert_eq!(cluster.run(more(3, Some(vec![vec![5, 1]]))), done);
    let topic = cluster.image.topics().get("t").unwrap();
    assert!(topic.iter().skip(1).all(|(_, p)| p.replicas.len() == 2));
}

#[test]
fn what_cannot_be_is_refused_in_kafkas_words() {
    let mut cluster = on(&[1, 2]);
    let cases: [(&str, i32, &[NodeId], ErrorCode, &str); 6] = [
        ("x", 0, &[1], ErrorCode::UnknownTopicOrPartition, "Unable to find a topic named x."),
        ("t", 1, &[1], ErrorCode::UnknownTopicOrPartition, "Unable to find partition t:1."),
        ("t", -1, &[1], ErrorCode::UnknownTopicOrPartition, "Unable to find partition t:-1."),
        (
            "t",
            0,
            &[],
            ErrorCode::InvalidReplicaAssignment,
            "The manual partition assignment includes an empty replica list.",
        ),
        (
            "t",
            0,
            &[1, 2, 1],
            ErrorCode::InvalidReplicaAssignment,
            "The manual partition assignment includes the broker 1 more than once.",
        ),
        (
            "t",
            0,
            &[1, 9],
            ErrorCode::InvalidReplicaAssignment,
            "The manual partition assignment includes broker 9, but no such broker is registered.",
        ),
    ];
    let before = cluster.partition();
    for (name, index, replicas, code, message) in cases {
        let error = cluster.reassign_some(name, index, Some(replicas), true).unwrap_err();
        assert_eq!((error.code, error.message.as_deref()), (code, Some(message)));
    }
    assert_eq!(cluster.partition(), before);
    // KIP-860.
    let error = cluster.reassign_some("t", 0, Some(&[1]), false).unwrap_err();
    assert_eq!(error.code, ErrorCode::InvalidReplicationFactor);
    assert_eq!(error.message.as_deref(), Some("The replication factor is changed from 2 to 1"));
    cluster.reassign_some("t", 0, Some(&[3, 4]), false).unwrap();
    cluster.reassign_some("t", 0, Some(&[1, 5]), false).unwrap();
    assert!(cluster.reassign_some("t", 0, Some(&[1, 5, 4]), false).is_err());
}

/// [`on`] with brokers that confirm reassignments.
fn on_confirming(replicas: &[NodeId]) -> Cluster {
    let mut cluster = Cluster::new(5);
    for id in 1..=5 {
        let mut broker = crate::metadata::Broker::clone(cluster.image.brokers().get(id).unwrap());
        broker.features.push(FeatureRange::new(REASSIGNMENT_CONFIRMATION, 0, 1));
        cluster.apply(vec![crate::metadata::snapshot::broker_record(&broker)]);
    }
    cluster.create_on(replicas);
    cluster
}

#[test]
fn replicas_are_removed_only_when_a_leader_that_stays_has_confirmed_it() {
    let mut cluster = on_confirming(&[1]);
    cluster.reassign(Some(&[2])).unwrap();
    assert_eq!(cluster.alter_isr("t", 0, &[1, 2]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(shape(&cluster), (vec![2, 1], vec![2], vec![1], vec![1, 2], 2));
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(shape(&cluster), (vec![2], vec![], vec![], vec![2], 2));

    let mut cluster = on_confirming(&[1, 2, 3]);
    cluster.reassign(Some(&[1])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(
        shape(&cluster),
        (vec![1, 2, 3], vec![], vec![2, 3], vec![1, 2], 1),
        "a shrink confirms nothing"
    );
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(shape(&cluster), (vec![1], vec![], vec![], vec![1], 1));
}

#[test]
fn a_cancellation_keeps_a_new_replica_that_has_led_until_its_successor_confirms() {
    let mut cluster = on_confirming(&[1]);
    cluster.reassign(Some(&[2])).unwrap();
    assert_eq!(cluster.alter_isr("t", 0, &[1, 2]), Err(ErrorCode::NewLeaderElected));
    cluster.reassign(None).unwrap();
    assert_eq!(shape(&cluster), (vec![1, 2], vec![2], vec![2], vec![1, 2], 1));
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    assert_eq!(shape(&cluster), (vec![1], vec![], vec![], vec![1], 1));
}

#[test]
fn a_replica_that_is_being_added_does_not_make_another_one_eligible() {
    let mut cluster = Cluster::with_elr(5, 2);
    cluster.create_on(&[1]);
    cluster.reassign(Some(&[2, 3])).unwrap();
    cluster.alter_isr("t", 0, &[1, 2]).unwrap();
    cluster.alter_isr("t", 0, &[1]).unwrap();
    assert!(cluster.partition().elr.is_empty(), "the leader goes on acknowledging without broker 2");
}

#[test]
fn a_graceful_restart_of_the_only_replica_does_not_elect_its_incomplete_copy() {
    for is_requested in [false, true] {
        let mut cluster = on(&[1]);
        cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
        cluster.reassign(Some(&[2])).unwrap();
        cluster.beat(1, cluster.epoch(1), false, true);
        assert_eq!(shape(&cluster), (vec![2, 1], vec![2], vec![1], vec![1], NO_LEADER));
        if is_requested {
            cluster.run(Command::ElectLeaders { kind: ElectionKind::Unclean, partitions: None }).unwrap();
            assert_eq!(shape(&cluster), (vec![2], vec![], vec![], vec![2], 2));
        } else {
            // The copy is unfenced first, as can happen when the whole cluster starts.
            cluster.fence(1);
            cluster.register(1, true);
            cluster.restart(2, true);
            cluster.unfence(1);
            assert_eq!(shape(&cluster), (vec![2, 1], vec![2], vec![1], vec![1], 1));
        }
    }
}
