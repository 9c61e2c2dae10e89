//! Brokers with two log directories each: broker 1 has 11 and 12 (as hundreds), broker 2 has 21 and 22, and so on.

use super::super::test_cluster::{Cluster, topic};
use super::*;
use crate::controller::command::{BrokerHeartbeat, Command, ElectionKind, NewTopic};
use crate::metadata::ConfigResource;

const UNASSIGNED: u128 = directory::UNASSIGNED.as_u128();
const LOST: u128 = directory::LOST.as_u128();

fn dirs(ids: &[u128]) -> Vec<Uuid> {
    ids.iter().copied().map(Uuid::from_u128).collect()
}

impl Cluster {
    /// Three brokers with two directories each, and the topic `t` on all of them, which broker 1 leads.
    fn of_two_dirs(mut self) -> Cluster {
        for id in 1..=3 {
            self.start(
                id,
                &[u128::from(id.unsigned_abs()) * 1000 + 100, u128::from(id.unsigned_abs()) * 1000 + 200],
            );
        }
        self.create_on(&[1, 2, 3]);
        assert_eq!(*self.partition().directories, [directory::UNASSIGNED; 3]);
        for id in 1..=3 {
            self.assign(id, u128::from(id.unsigned_abs()) * 1000 + 100).unwrap();
        }
        assert_eq!(*self.partition().directories, *dirs(&[1100, 2100, 3100]));
        self
    }

    /// A broker starts after a clean stop, with these directories, and is alive.
    fn start(&mut self, id: NodeId, log_dirs: &[u128]) {
        self.register_with(id, true, log_dirs);
        self.unfence(id);
    }

    /// A broker says that its replica of `t` lies in `dir`.
    fn assign(&mut self, id: NodeId, dir: u128) -> Result<(), ErrorCode> {
        let topic = self.image.topics().get("t").unwrap().id;
        let replica = ReplicaInDir { dir: Uuid::from_u128(dir), topic, partition: 0 };
        self.assign_all(id, vec![replica]).remove(0)
    }

    fn assign_all(&mut self, broker: NodeId, replicas: Vec<ReplicaInDir>) -> Vec<Result<(), ErrorCode>> {
        let epoch = self.epoch(broker);
        match self.run(Command::AssignReplicasToDirs { broker, epoch, replicas }).unwrap() {
            Reply::AssignReplicasToDirs(answers) => answers.into_iter().map(|(_, answer)| answer).collect(),
            other => panic!("{other:?}"),
        }
    }

    /// A broker's heartbeat tells of directories. -> whether it is fenced, and how many records that took
    fn tell(&mut self, id: NodeId, offline: &[u128], full: &[u128]) -> (bool, usize) {
        let before = self.records.len();
        let dirs = LogDirsState { offline: dirs(offline), full: dirs(full), cordoned: None };
        let (epoch, current_offset) = (self.epoch(id), self.image.offset());
        let beat = BrokerHeartbeat { id, epoch, current_offset, dirs, ..BrokerHeartbeat::default() };
        match self.run(Command::BrokerHeartbeat(beat)).unwrap() {
            Reply::BrokerHeartbeat { is_fenced, .. } => (is_fenced, self.records.len() - before),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn another_leads_what_lies_in_a_failed_directory() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    let elsewhere = NewTopic { assignments: vec![(0, vec![1, 2])], ..topic("u", -1, -1) };
    let elsewhere = cluster.create(elsewhere).unwrap().id;
    let replica = ReplicaInDir { dir: Uuid::from_u128(1200), topic: elsewhere, partition: 0 };
    assert_eq!(cluster.assign_all(1, vec![replica]), [Ok(())]);

    assert_eq!(cluster.tell(1, &[1100], &[]), (false, 2));
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
    assert_eq!(cluster.image.brokers().get(1).unwrap().log_dirs, dirs(&[1200]));
    let other = cluster.image.topics().partition("u", 0).unwrap();
    assert_eq!((other.leader, &*other.isr), (1, &[1, 2][..]), "its other directory is as it was");
    assert_eq!(cluster.tell(1, &[1100], &[]), (false, 0), "that is nothing new");

    assert_eq!(cluster.alter_isr("t", 0, &[2, 3, 1]), Err(ErrorCode::IneligibleReplica));
    cluster.start(1, &[1100, 1200]);
    assert!(cluster.alter_isr("t", 0, &[2, 3, 1]).is_ok(), "it is mended");
}

#[test]
fn the_last_replica_in_sync_leads_again_once_its_directory_is_back() {
    for mut cluster in [Cluster::new(0), Cluster::with_elr(0, 1)] {
        cluster = cluster.of_two_dirs();
        cluster.tell(2, &[2100], &[]);
        cluster.tell(3, &[3100], &[]);
        assert_eq!(cluster.shape(), (1, vec![1], vec![]));
        cluster.tell(1, &[1100], &[]);
        assert_eq!(cluster.shape().0, NO_LEADER);
        cluster.start(2, &[2100, 2200]);
        assert_eq!(cluster.shape().0, NO_LEADER, "it lacks what came since");
        cluster.start(1, &[1200]);
        assert_eq!(cluster.shape().0, NO_LEADER);
        cluster.start(1, &[1100, 1200]);
        assert_eq!((cluster.shape().0, cluster.shape().1), (1, vec![1]));
    }
}

#[test]
fn a_replica_that_was_not_told_of_before_its_directory_failed_is_lost_all_the_same() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    cluster.tell(1, &[1200], &[]);
    assert_eq!(cluster.partition().leader, 1);
    assert_eq!(cluster.assign(1, 1200), Ok(()));
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
    assert_eq!(cluster.partition().directory_of(1), Some(Uuid::from_u128(1200)));
    // So is one whose log alone is of no use. It leads again when it can.
    assert_eq!(cluster.assign(2, LOST), Ok(()));
    assert_eq!(cluster.shape(), (3, vec![3], vec![]));
    assert_eq!(cluster.assign(3, LOST), Ok(()));
    assert_eq!(cluster.shape(), (NO_LEADER, vec![3], vec![]));
    assert_eq!(cluster.assign(3, 3200), Ok(()));
    assert_eq!(cluster.shape(), (3, vec![3], vec![]));
}

#[test]
fn a_broker_without_any_directory_is_fenced() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    assert!(cluster.tell(1, &[1100, 1200], &[]).0);
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
    assert!(cluster.tell(1, &[1100, 1200], &[]).0, "it stays so");
}

#[test]
fn a_full_directory_gives_way_to_whoever_is_in_sync_and_to_nobody_else() {
    for min_isr in [1, 2] {
        let mut cluster = if min_isr == 1 { Cluster::new(0) } else { Cluster::with_elr(0, 2) };
        cluster.set(ConfigResource::cluster(), "unclean.leader.election.enable", "true");
        cluster = cluster.of_two_dirs();
        assert_eq!(cluster.tell(1, &[], &[1200]), (false, 0), "it is in the other one");
        assert_eq!(cluster.tell(1, &[], &[1100]), (false, 1));
        assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
        assert_eq!(cluster.tell(1, &[], &[1100]), (false, 0), "nothing is left to give away");
        cluster.tell(3, &[], &[3100]);
        assert_eq!((cluster.shape().0, cluster.shape().1), (2, vec![2]));
        // All are full: whoever has everything leads on, and can be read from.
        assert_eq!(cluster.tell(2, &[], &[2100]), (false, 0));
        assert_eq!((cluster.shape().0, cluster.shape().1), (2, vec![2]));
        // One of them has room and has caught up; the leader is still full, and says so.
        assert!(cluster.alter_isr("t", 0, &[2, 1]).is_ok());
        cluster.tell(2, &[], &[2100]);
        if min_isr == 2 {
            assert_eq!(cluster.shape(), (2, vec![2, 1], vec![]), "one alone could acknowledge nothing");
            assert!(cluster.alter_isr("t", 0, &[2, 1, 3]).is_ok());
            cluster.tell(2, &[], &[2100]);
        }
        assert_eq!((cluster.shape().0, cluster.shape().1.len()), (1, min_isr));
        cluster.catch_up();
        assert_eq!(cluster.shape(), (1, vec![1, 2, 3], vec![]), "nothing holds them back");
    }
}

#[test]
fn remote_log_metadata_keeps_its_isr_while_a_full_directory_has_a_reserve_for_it() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    let new = NewTopic { assignments: vec![(0, vec![1, 2, 3])], ..topic(REMOTE_LOG_METADATA, -1, -1) };
    let replica =
        ReplicaInDir { dir: Uuid::from_u128(1100), topic: cluster.create(new).unwrap().id, partition: 0 };
    assert_eq!(cluster.assign_all(1, vec![replica]), [Ok(())]);
    let isr = |cluster: &Cluster| {
        cluster.image.topics().get(REMOTE_LOG_METADATA).unwrap().partition(0).unwrap().isr.to_vec()
    };

    cluster.tell(1, &[], &[1100, LogDirsState::HAS_RESERVE.as_u128()]);
    assert_eq!((cluster.shape().1, isr(&cluster)), (vec![2, 3], vec![1, 2, 3]));
    cluster.tell(1, &[], &[1100]);
    assert_eq!(isr(&cluster), [2, 3]);
}

/// Has broker 1 say that these of its directories are cordoned. Tells how many records that takes.
fn cordon(cluster: &mut Cluster, cordoned: &[u128]) -> usize {
    let state = LogDirsState { cordoned: Some(dirs(cordoned)), ..LogDirsState::default() };
    let (epoch, current_offset) = (cluster.epoch(1), cluster.image.offset());
    let beat = BrokerHeartbeat { id: 1, epoch, current_offset, dirs: state, ..Default::default() };
    let before = cluster.records.len();
    cluster.run(Command::BrokerHeartbeat(beat)).unwrap();
    cluster.records.len() - before
}

#[test]
fn a_broker_whose_directories_are_all_cordoned_gets_no_new_partitions() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    let make = |cluster: &mut Cluster, name, replicas| cluster.create(topic(name, 1, replicas));
    assert_eq!(cordon(&mut cluster, &[]), 0);
    assert_eq!(cordon(&mut cluster, &[1100]), 1);
    assert_eq!(cordon(&mut cluster, &[1100]), 0, "it is known");
    make(&mut cluster, "a", 3).unwrap();
    cordon(&mut cluster, &[1100, 1200]);
    assert_eq!(make(&mut cluster, "b", 3).unwrap_err().code, ErrorCode::InvalidReplicationFactor);
    make(&mut cluster, "b", 2).unwrap();
    let by_hand = NewTopic { assignments: vec![(0, vec![1])], ..topic("c", -1, -1) };
    assert_eq!(cluster.create(by_hand).unwrap_err().code, ErrorCode::InvalidReplicaAssignment);
    assert_eq!(cluster.partition().leader, 1, "what it has it keeps");
    cluster.start(1, &[1100, 1200]);
    assert!(make(&mut cluster, "c", 3).is_err(), "also when it starts again");
    cordon(&mut cluster, &[]);
    make(&mut cluster, "c", 3).unwrap();
}

#[test]
fn a_replica_may_stay_on_a_cordoned_broker_while_others_move() {
    let mut cluster = Cluster::new(4).of_two_dirs();
    cordon(&mut cluster, &[1100, 1200]);
    cluster.reassign(Some(&[2, 1, 4])).unwrap();
    cluster.catch_up();
    assert_eq!(*cluster.partition().replicas, [2, 1, 4]);
    // It is about to leave, and that is taken back.
    cluster.reassign(Some(&[2, 3, 4])).unwrap();
    cluster.reassign(Some(&[2, 1, 4])).unwrap();
    cluster.reassign(Some(&[2, 3, 4])).unwrap();
    cluster.catch_up();
    assert_eq!(*cluster.partition().replicas, [2, 3, 4]);
    let back = cluster.reassign(Some(&[2, 1, 4])).unwrap_err();
    assert_eq!(back.code, ErrorCode::InvalidReplicaAssignment, "it would be new there");
}

#[test]
fn a_disk_in_place_of_another_makes_nobody_a_leader_who_has_lost_everything() {
    for has_elr in [false, true] {
        let cluster = if has_elr { Cluster::with_elr(0, 2) } else { Cluster::new(0) };
        let mut cluster = cluster.of_two_dirs();
        cluster.fence(3);
        cluster.fence(2);
        // It stops in order, and comes with another disk. Nobody knows yet that the replica is not in its other directory.
        cluster.start(1, &[1200, 1300]);
        assert_eq!(cluster.partition().leader, NO_LEADER);
        assert!(!cluster.partition().elr.contains(&1), "it may have lost what it was trusted for");
        let elect = |kind| {
            let partitions = Some(vec![("t".into(), vec![0])]);
            Command::ElectLeaders { kind, partitions }
        };
        let outcome = |reply| match reply {
            Reply::ElectLeaders(mut answers) => answers.remove(0).1.remove(0).1,
            other => panic!("{other:?}"),
        };
        cluster.run(Command::ElectUncleanLeaders).unwrap();
        assert!(outcome(cluster.run(elect(ElectionKind::Preferred)).unwrap()).is_err());
        assert_eq!(cluster.partition().leader, NO_LEADER, "nobody has asked for that");

        let mut with_what_is_left = cluster;
        assert_eq!(outcome(with_what_is_left.run(elect(ElectionKind::Unclean)).unwrap()), Ok(()));
        let partition = with_what_is_left.partition();
        assert_eq!((partition.leader, &*partition.isr), (1, &[1][..]));
        assert_eq!(
            *partition.directories,
            *dirs(&[UNASSIGNED, 2100, 3100]),
            "it begins anew wherever it likes"
        );
    }
}

/// Another disk may be in its place, of which the broker says nothing while nobody leads.
#[test]
fn who_has_lost_the_last_replica_is_asked_again_where_records_may_be_lost() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    cluster.set(ConfigResource::topic("t"), "unclean.leader.election.enable", "true");
    cluster.fence(3);
    cluster.fence(2);
    for _ in 0..2 {
        assert_eq!(cluster.assign(1, LOST), Ok(()));
        assert_eq!(cluster.partition().leader, NO_LEADER);
        cluster.run(Command::ElectUncleanLeaders).unwrap();
        assert_eq!(cluster.partition().leader, 1);
        assert_eq!(*cluster.partition().directories, *dirs(&[UNASSIGNED, 2100, 3100]));
    }
}

#[test]
fn who_has_a_replica_is_taken_at_its_word_and_nobody_else() {
    let mut cluster = Cluster::new(0).of_two_dirs();
    cluster.create(NewTopic { assignments: vec![(0, vec![2])], ..topic("u", -1, -1) }).unwrap();
    let [t, u] = ["t", "u"].map(|name| cluster.image.topics().get(name).unwrap().id);
    let replica = |topic, partition| ReplicaInDir { dir: Uuid::from_u128(1200), topic, partition };
    let unknown = TopicId(Uuid::from_u128(5));
    let before = cluster.records.len();
    let answers = cluster
        .assign_all(1, vec![replica(t, 0), replica(t, 0), replica(t, 1), replica(u, 0), replica(unknown, 0)]);
    let errors = [
        ErrorCode::InvalidRequest,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::NotLeaderOrFollower,
        ErrorCode::UnknownTopicId,
    ];
    assert_eq!(answers[0], Ok(()));
    assert!(answers[1..].iter().copied().eq(errors.map(Err)), "{answers:?}");
    assert_eq!(cluster.records.len(), before + 1);
    assert_eq!(cluster.assign(1, 1200), Ok(()));
    assert_eq!(cluster.records.len(), before + 1, "that is known");
    assert_eq!(cluster.partition().leader_epoch, 0, "nobody has to notice");
    let stale = Command::AssignReplicasToDirs { broker: 1, epoch: 0, replicas: vec![replica(t, 0)] };
    assert_eq!(cluster.run(stale).unwrap_err().code, ErrorCode::StaleBrokerEpoch);
}
