//! Tests of `min.insync.racks` at the controller. Brokers with odd ids are in rack a, and the others in rack b.

use super::super::test_cluster::{Cluster, LEASE_MS};
use super::*;
use crate::controller::command::{Command, ConfigChange, ConfigOp, Reply};
use crate::controller::rack_watch::{Handover, RackStep, RackWatch};
use crate::metadata::FeatureRange;
use crate::metadata::racks::RackPhase::{self, CatchingUp, OutOfService, Restored};
use crate::schema::messages::report_racks::ReportRacksRequest;
use crate::types::Ms;

const TICK_MS: Ms = 250;

struct Sites {
    cluster: Cluster,
    watch: RackWatch,
    /// Whether a broker reaches the other rack. A broker without an entry is dead.
    links: Vec<(NodeId, bool)>,
}

fn rack_of(id: NodeId) -> &'static str {
    ["b", "a"][id as usize % 2]
}

fn two_racks() -> Cluster {
    let mut cluster = Cluster::new(0);
    for id in 1..=4 {
        let mut registration = cluster.registration(id, true, &[1000 + id as u128]);
        registration.rack = Some(rack_of(id).to_owned());
        registration.features.push(FeatureRange::new(FEATURE, 0, 1));
        cluster.run(Command::RegisterBroker(registration)).unwrap();
        cluster.unfence(id);
    }
    cluster.create_on(&[1, 2, 3, 4]);
    cluster
}

impl Sites {
    fn new() -> Sites {
        let mut cluster = two_racks();
        cluster.set(ConfigResource::cluster(), MIN_RACKS, "2");
        cluster.live.voters = vec![0, 8, 9];
        let mut sites = Sites { cluster, watch: RackWatch::new(0, 1), links: Vec::new() };
        sites.set_link(true);
        sites.pass(1000);
        assert!(sites.cluster.image.spans_racks());
        sites
    }

    fn set_link(&mut self, is_up: bool) {
        self.links = (1..=4).map(|id| (id, is_up)).collect();
    }

    /// The living brokers send heartbeats and reports, and the controller takes its steps.
    fn pass(&mut self, ms: Ms) {
        let cluster = &mut self.cluster;
        for _ in 0..ms / TICK_MS {
            cluster.monotonic_ms += TICK_MS;
            for &(id, is_up) in &self.links {
                cluster.unfence(id);
                let mut report = ReportRacksRequest {
                    broker_id: id,
                    broker_epoch: cluster.epoch(id),
                    ..Default::default()
                };
                if is_up { &mut report.reached } else { &mut report.unreachable }
                    .push(rack_of(id + 1).to_owned());
                self.watch.note_report(&cluster.image, report, cluster.monotonic_ms);
            }
            match self.watch.step(&cluster.facts()) {
                Some(RackStep::Write(records)) => cluster.apply(records),
                Some(RackStep::Fence(brokers)) => brokers.into_iter().for_each(|(id, _)| cluster.fence(id)),
                None => {}
            }
        }
    }

    /// The phases of a and b.
    fn phases(&self) -> [Option<RackPhase>; 2] {
        [1, 2].map(|id| self.cluster.image.rack_phase_of(id))
    }
}

fn try_to_set(cluster: &mut Cluster, resource: ConfigResource, value: &str) -> String {
    let change = ConfigChange { name: MIN_RACKS.into(), op: ConfigOp::Set, value: Some(value.into()) };
    let command =
        Command::IncrementalAlterConfigs { changes: vec![(resource, vec![change])], validate_only: false };
    let Ok(Reply::AlterConfigs(mut results)) = cluster.run(command) else { panic!("no results") };
    results.remove(0).1.unwrap_err().to_string()
}

#[test]
fn a_value_that_cannot_work_is_rejected() {
    let mut cluster = two_racks();
    assert!(try_to_set(&mut cluster, ConfigResource::topic("t"), "3").contains("only 2 different values"));
    assert!(try_to_set(&mut cluster, ConfigResource::broker(1), "2").contains("the same value"));
    cluster.join(5);
    for resource in [ConfigResource::topic("t"), ConfigResource::cluster()] {
        assert!(try_to_set(&mut cluster, resource, "2").contains("upgraded first (Broker 5"));
    }
}

#[test]
fn the_feature_level_keeps_earlier_releases_out_while_the_setting_is_used() {
    let mut sites = Sites::new();
    let old = sites.cluster.registration(5, true, &[1005]);
    let error = sites.cluster.run(Command::RegisterBroker(old)).unwrap_err();
    assert_eq!(error.code, ErrorCode::UnsupportedVersion);
    sites.cluster.set(ConfigResource::cluster(), MIN_RACKS, "1");
    sites.watch.note_records(&sites.cluster.records);
    sites.pass(TICK_MS);
    sites.cluster.join(5);
}

#[test]
fn neither_a_leader_nor_a_reassignment_gives_up_a_rack() {
    let Sites { mut cluster, .. } = Sites::new();
    assert_eq!(cluster.alter_isr("t", 0, &[1, 3]), Err(ErrorCode::IneligibleReplica));
    cluster.alter_isr("t", 0, &[1, 4]).unwrap();
    assert_eq!(cluster.reassign(Some(&[1, 3])).unwrap_err().code, ErrorCode::InvalidReplicaAssignment);
    cluster.reassign(Some(&[1, 4])).unwrap();
}

#[test]
fn a_dead_rack_is_waived_until_it_has_caught_up_and_cannot_lead_before() {
    let mut sites = Sites::new();
    sites.links.retain(|(id, _)| rack_of(*id) == "a");
    sites.cluster.fence(2);
    sites.pass(5000);
    assert_eq!(sites.phases(), [None, None], "one broker is no rack");
    sites.cluster.fence(4);
    sites.pass(TICK_MS);
    assert_eq!(sites.phases(), [None, Some(OutOfService)]);
    sites.set_link(true);
    sites.pass(5000);
    assert_eq!(sites.phases(), [None, Some(CatchingUp)]);
    for id in [1, 3] {
        sites.cluster.fence(id);
    }
    assert_eq!(sites.cluster.partition().leader, NO_LEADER);
    sites.pass(1000);
    sites.cluster.catch_up();
    sites.pass(1000);
    assert_eq!(sites.phases(), [None, Some(Restored)]);
}

#[test]
fn the_preferred_rack_wins_a_cut_once_the_other_has_no_lease() {
    let mut sites = Sites::new();
    sites.cluster.set(ConfigResource::cluster(), "cluster.balance.leader.rack", "b");
    sites.set_link(false);
    sites.pass(LEASE_MS);
    assert_eq!((sites.phases(), sites.cluster.partition().leader), ([Some(OutOfService), None], 1));
    let known = sites.cluster.image.offset();
    assert!(matches!(sites.cluster.beat_knowing(1, known), Reply::BrokerHeartbeat { lease_ms: 0, .. }));
    sites.pass(60_000);
    assert_eq!(sites.cluster.shape(), (2, vec![2, 4], vec![]));
}

#[test]
fn a_rack_that_would_be_below_the_minimum_isr_loses_a_cut_although_it_is_preferred() {
    let mut sites = Sites::new();
    sites.cluster.set(ConfigResource::cluster(), "cluster.balance.leader.rack", "b");
    sites.cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "2");
    sites.cluster.fence(4);
    sites.links = vec![(1, false), (2, false), (3, false)];
    sites.pass(60_000);
    assert_eq!((sites.phases(), sites.cluster.partition().isr.len()), ([None, Some(OutOfService)], 2));
}

#[test]
fn a_rack_that_has_not_caught_up_loses_a_cut_although_it_is_preferred() {
    let mut sites = Sites::new();
    sites.cluster.set(ConfigResource::topic("t"), "balance.leader.rack", "b");
    sites.cluster.create(super::super::test_cluster::topic("behind", 1, 4)).unwrap();
    sites.links.retain(|(id, _)| rack_of(*id) == "a");
    [2, 4].into_iter().for_each(|id| sites.cluster.fence(id));
    sites.pass(1000);
    sites.set_link(true);
    sites.pass(1000);
    sites.cluster.alter_isr("t", 0, &[1, 2, 3, 4]).unwrap();
    assert_eq!(
        sites.cluster.alter_isr("t", 0, &[1, 3]),
        Err(ErrorCode::IneligibleReplica),
        "the waiver has ended for it"
    );
    sites.set_link(false);
    sites.pass(5000);
    assert_eq!(sites.phases(), [None, Some(OutOfService)]);
}

#[test]
fn a_report_from_one_side_takes_no_rack_out() {
    let mut sites = Sites::new();
    sites.cluster.set(ConfigResource::topic("t"), "balance.leader.rack", "b");
    sites.links = vec![(1, false), (3, false)];
    sites.pass(8000);
    assert_eq!((sites.phases(), sites.cluster.partition().isr.len()), ([None, None], 4));
}

#[test]
fn a_leader_that_alone_is_cut_off_from_the_other_rack_is_replaced() {
    let mut sites = Sites::new();
    sites.links[0].1 = false;
    sites.pass(1000);
    assert_eq!((sites.phases(), sites.cluster.shape()), ([None, None], (2, vec![2, 3, 4], vec![])));
}

#[test]
fn a_flapping_rack_waits_longer_each_time_and_gets_its_leaders_back_when_stable() {
    let mut sites = Sites::new();
    sites.cluster.set(ConfigResource::topic("t"), "balance.leader.rack", "b");
    for hold_ms in [0, 10_000, 20_000] {
        sites.set_link(false);
        sites.pass(5000);
        sites.set_link(true);
        sites.pass(hold_ms);
        assert_eq!(sites.phases()[0], Some(OutOfService));
        sites.pass(1000);
        sites.cluster.catch_up();
        sites.pass(1000);
        sites.cluster.run(Command::BalanceLeaders).unwrap();
        assert_eq!((sites.phases()[0], sites.cluster.partition().leader), (Some(Restored), 2));
    }
    sites.pass(300_000);
    sites.cluster.run(Command::BalanceLeaders).unwrap();
    assert_eq!((sites.phases()[0], sites.cluster.partition().leader), (None, 1));
}

#[test]
fn the_value_of_a_brokers_file_becomes_the_clusters() {
    let (mut cluster, mut watch) = (two_racks(), RackWatch::new(0, 1));
    assert!(watch.step(&cluster.facts()).is_none() && !watch.is_busy(&cluster.image));
    let report = ReportRacksRequest {
        broker_id: 1,
        broker_epoch: cluster.epoch(1),
        static_min_racks: 2,
        ..Default::default()
    };
    watch.note_report(&cluster.image, report, 0);
    assert!(watch.is_busy(&cluster.image));
    let Some(RackStep::Write(records)) = watch.step(&cluster.facts()) else { panic!("nothing is written") };
    cluster.apply(records);
    assert_eq!(cluster.image.default_min_racks(), Some(2));
}

#[test]
fn a_rack_that_cannot_connect_to_the_other_stays_out_until_it_can() {
    let mut sites = Sites::new();
    sites.links = (1..=4).map(|id| (id, rack_of(id) == "a")).collect();
    sites.pass(60_000);
    assert_eq!(
        (sites.phases(), sites.cluster.shape()),
        ([None, Some(OutOfService)], (1, vec![1, 3], vec![]))
    );
}

#[test]
fn a_rack_with_the_only_copies_of_a_partition_is_not_held_back_during_a_cut() {
    let mut sites = Sites::new();
    let only_in_b = crate::controller::command::NewTopic {
        assignments: vec![(0, vec![2])],
        ..super::super::test_cluster::topic("single", -1, -1)
    };
    sites.cluster.create(only_in_b).unwrap();
    sites.set_link(false);
    sites.pass(10_000);
    assert_eq!((sites.phases(), sites.cluster.partition().leader), ([None, Some(CatchingUp)], 1));
    assert_eq!(sites.cluster.image.topics().partition("single", 0).unwrap().leader, 2);
}

#[test]
fn a_new_controller_that_reaches_only_the_waived_rack_hands_over() {
    let mut sites = Sites::new();
    sites.set_link(false);
    sites.pass(5000);
    sites.cluster.live = crate::controller::liveness::Liveness::new(LEASE_MS, 9000);
    sites.watch = RackWatch::new(sites.cluster.monotonic_ms, 1);
    sites.links.retain(|(id, _)| rack_of(*id) == "b");
    sites.pass(2000);
    let silence = sites.watch.silence_of(&sites.cluster.facts(), "a");
    assert_eq!(silence.map(|it| it.handover), Some(Handover::UnlessRepeated));
}
