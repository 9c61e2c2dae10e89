use super::super::elr;
use super::super::test_cluster::{Cluster, LEASE_MS, topic};
use crate::controller::command::{
    BrokerHeartbeat, Command, ElectionKind, FeatureUpdate, IsrChange, LogDirsState, Reply,
};
use crate::metadata::{ConfigResource, MetadataDelta, NO_LEADER};
use crate::schema::metadata::{FeatureLevelRecord, MetadataRecord};
use crate::types::{ErrorCode, NodeId};

const UNCLEAN: &str = "unclean.leader.election.enable";

#[test]
fn who_leaves_a_set_that_is_too_small_stays_eligible() {
    let mut cluster = Cluster::with_elr(3, 2);
    cluster.create_on(&[1, 2, 3]);
    cluster.fence(3);
    assert_eq!(cluster.shape(), (1, vec![1, 2], vec![]));
    cluster.fence(2);
    assert_eq!(cluster.shape(), (1, vec![1], vec![2]));
    cluster.fence(1);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![2, 1]));
    assert_eq!(*cluster.partition().last_known_elr, [1]);
    // Who is not eligible does not lead.
    cluster.unfence(3);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![2, 1]));
    cluster.unfence(2);
    assert_eq!(cluster.shape(), (2, vec![2], vec![1]));
    assert!(cluster.partition().last_known_elr.is_empty() && !cluster.partition().recovering);
    cluster.catch_up();
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
}

#[test]
fn a_broker_that_was_not_shut_down_cleanly_is_not_trusted() {
    let mut cluster = Cluster::with_elr(3, 2);
    cluster.create_on(&[1, 2, 3]);
    // A clean stop: out of the set, and still eligible.
    cluster.fence(2);
    cluster.fence(3);
    cluster.register(3, true);
    assert_eq!(cluster.shape(), (1, vec![1], vec![3]));
    cluster.register(3, false);
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
    // It leads and is gone without a word: nobody is left, but whoever led last has most.
    cluster.register(1, false);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![]));
    assert_eq!(*cluster.partition().last_known_elr, [1]);
    cluster.unfence(2);
    assert_eq!(cluster.partition().leader, NO_LEADER);
    cluster.unfence(1);
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
    let partition = cluster.partition();
    assert!(partition.recovering && partition.last_known_elr.is_empty());
    cluster.catch_up();
    assert!(!cluster.partition().recovering);
}

#[test]
fn without_eligible_replicas_the_last_in_sync_stays_in_sync() {
    let mut cluster = Cluster::new(2);
    cluster.create_on(&[1, 2]);
    cluster.fence(2);
    cluster.restart(1, false);
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
    cluster.fence(1);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![1], vec![]));
    cluster.unfence(2);
    assert_eq!(cluster.partition().leader, NO_LEADER);
    assert_eq!(cluster.partition().leader_epoch, 3);
}

#[test]
fn who_was_last_in_sync_when_eligible_replicas_were_turned_on_leads_again() {
    let mut cluster = Cluster::new(2);
    cluster.create_on(&[1, 2]);
    cluster.fence(2);
    cluster.fence(1);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![1], vec![]));
    let on = FeatureLevelRecord { name: elr::FEATURE.into(), feature_level: 1 };
    cluster.image.apply(&on.into(), &mut MetadataDelta::default()).unwrap();
    cluster.register(1, false);
    cluster.unfence(2);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![]));
    cluster.unfence(1);
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
}

#[test]
fn a_lower_min_insync_replicas_ends_eligibility_where_somebody_leads() {
    for (resource, at_once) in [(ConfigResource::topic("t"), true), (ConfigResource::cluster(), false)] {
        let mut cluster = Cluster::with_elr(3, 3);
        cluster.create_on(&[1, 2, 3]);
        cluster.fence(3);
        assert_eq!(cluster.shape(), (1, vec![1, 2], vec![3]));
        if at_once {
            cluster.set(resource, "min.insync.replicas", "1");
            assert_eq!(cluster.shape(), (1, vec![1, 2], vec![]));
            continue;
        }
        cluster.fence(2);
        cluster.fence(1);
        cluster.set(resource, "min.insync.replicas", "1");
        assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![3, 2, 1]), "nobody acknowledges anything");
        cluster.unfence(3);
        assert_eq!(cluster.shape(), (3, vec![3], vec![]), "from now on it does");
    }
}

#[test]
fn who_was_eligible_before_that_was_turned_off_leads_only_where_nobody_has_been_in_sync_since() {
    let turned_off = |cluster: &mut Cluster| {
        let update = FeatureUpdate { name: elr::FEATURE.into(), level: 0, kind: 2 };
        cluster.run(Command::UpdateFeatures { updates: vec![update], validate_only: false }).unwrap();
    };
    let mut cluster = Cluster::with_elr(3, 2);
    cluster.create_on(&[1, 2, 3]);
    cluster.fence(3);
    cluster.fence(2);
    assert_eq!(cluster.shape(), (1, vec![1], vec![2]));
    turned_off(&mut cluster);
    // From now on 1 acknowledges alone.
    cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "1");
    cluster.unfence(2);
    cluster.fence(1);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![1], vec![]));

    let mut cluster = Cluster::with_elr(3, 2);
    cluster.create_on(&[1, 2, 3]);
    for broker in [3, 2, 1] {
        cluster.fence(broker);
    }
    turned_off(&mut cluster);
    cluster.unfence(3);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![2, 1]));
    cluster.unfence(2);
    assert_eq!(cluster.shape(), (2, vec![2], vec![]));
}

#[test]
fn an_elr_from_before_the_feature_was_disabled_does_not_count_when_it_is_enabled_again() {
    let set_level = |cluster: &mut Cluster, level, kind| {
        let update = FeatureUpdate { name: elr::FEATURE.into(), level, kind };
        cluster.run(Command::UpdateFeatures { updates: vec![update], validate_only: false }).unwrap();
    };
    let mut cluster = Cluster::with_elr(2, 2);
    cluster.create_on(&[1, 2]);
    cluster.fence(2);
    assert_eq!(cluster.shape(), (1, vec![1], vec![2]));
    set_level(&mut cluster, 0, 2);
    // From here on, broker 1 acknowledges records that broker 2 lacks.
    cluster.set(ConfigResource::topic("t"), "min.insync.replicas", "1");
    set_level(&mut cluster, 1, 1);
    cluster.fence(1);
    cluster.unfence(2);
    assert_eq!(cluster.shape(), (NO_LEADER, vec![], vec![1]));
}

#[test]
fn enabling_elr_bumps_the_partition_epochs() {
    let mut cluster = Cluster::with_elr(2, 2);
    cluster.create_on(&[1, 2]);
    let epoch = cluster.partition().partition_epoch;
    for (level, kind, bumps) in [(0, 2, 0), (1, 1, 1), (1, 1, 1)] {
        let update = FeatureUpdate { name: elr::FEATURE.into(), level, kind };
        cluster.run(Command::UpdateFeatures { updates: vec![update], validate_only: false }).unwrap();
        assert_eq!(cluster.partition().partition_epoch, epoch + bumps);
    }
}

#[test]
fn a_leader_cannot_shrink_its_isr_before_it_knows_of_a_higher_min_insync_replicas() {
    for resource in [ConfigResource::topic("t"), ConfigResource::cluster()] {
        let mut cluster = Cluster::with_elr(2, 1);
        cluster.create_on(&[1, 2]);
        let known = cluster.partition();
        cluster.set(resource.clone(), "min.insync.replicas", "1");
        assert_eq!(cluster.partition().partition_epoch, known.partition_epoch, "the value is the same");
        cluster.set(resource, "min.insync.replicas", "2");
        assert_eq!(cluster.partition().leader_epoch, known.leader_epoch);

        let (topic, epoch) = (cluster.image.topics().get("t").unwrap().id, cluster.epoch(1));
        let shrink = IsrChange {
            topic,
            partition: 0,
            leader_epoch: known.leader_epoch,
            partition_epoch: known.partition_epoch,
            isr: vec![(1, epoch)],
            recovering: false,
        };
        let reply = cluster.run(Command::AlterPartition { broker: 1, epoch, partitions: vec![shrink] });
        assert_eq!(reply, Ok(Reply::AlterPartition(vec![(topic, 0, Err(ErrorCode::InvalidUpdateVersion))])));
        assert_eq!(cluster.shape(), (1, vec![1, 2], vec![]));
        cluster.alter_isr("t", 0, &[1]).unwrap();
        assert_eq!(cluster.shape(), (1, vec![1], vec![2]));
    }
}

#[test]
fn min_insync_replicas_can_be_lowered_however_many_partitions_lack_a_replica() {
    let mut cluster = Cluster::with_elr(2, 2);
    for name in ["a", "b"] {
        cluster.create(topic(name, 6000, 2)).unwrap();
    }
    cluster.fence(2);
    cluster.set(ConfigResource::cluster(), "min.insync.replicas", "1");
    let topics = cluster.image.topics();
    assert!(topics.iter().flat_map(|topic| topic.iter()).all(|(_, p)| p.elr.is_empty() && p.leader == 1));
}

#[test]
fn any_replica_may_lead_where_that_is_allowed() {
    for of_cluster in [false, true] {
        let mut cluster = Cluster::new(2);
        cluster.create_on(&[1, 2]);
        cluster.fence(2);
        cluster.unfence(2);
        let resource = if of_cluster { ConfigResource::cluster() } else { ConfigResource::topic("t") };
        cluster.set(resource, UNCLEAN, "true");
        cluster.fence(1);
        assert_eq!(cluster.shape(), (2, vec![2], vec![]));
        assert!(cluster.partition().recovering);
        assert!(cluster.alter_isr("t", 0, &[2]).is_ok());
        assert!(!cluster.partition().recovering);
    }
}

#[test]
fn a_partition_gets_a_leader_as_soon_as_its_topic_allows_an_unclean_election() {
    let mut cluster = Cluster::new(2);
    cluster.create_on(&[1, 2]);
    cluster.fence(2);
    cluster.unfence(2);
    cluster.fence(1);
    assert_eq!(cluster.partition().leader, NO_LEADER);
    let written = cluster.records.len();
    let none = Reply::Elections { more: false };
    assert_eq!(cluster.run(Command::ElectUncleanLeaders), Ok(none));
    assert_eq!(cluster.records.len(), written, "it is not allowed");
    cluster.set(ConfigResource::topic("t"), UNCLEAN, "true");
    assert_eq!(cluster.shape(), (2, vec![2], vec![]));
}

#[test]
fn a_replica_whose_records_are_damaged_takes_itself_out() {
    let mut cluster = Cluster::with_elr(3, 3);
    cluster.create_on(&[1, 2, 3]);
    assert_eq!(cluster.alter_isr("t", 0, &[2, 3]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]), "and it is not eligible either");
    cluster.alter_isr("t", 0, &[2, 3, 1]).unwrap();
    // A follower may, too, and takes nobody else out.
    assert_eq!(cluster.alter_isr_as(3, "t", 0, &[2]), Err(ErrorCode::InvalidRequest));
    assert_eq!(cluster.alter_isr_as(3, "t", 0, &[2, 1]), Err(ErrorCode::NewLeaderElected));
    assert_eq!(cluster.shape(), (2, vec![2, 1], vec![]));
    assert_eq!(cluster.alter_isr("t", 0, &[]), Err(ErrorCode::InvalidRequest), "somebody has to have it");
}

fn elect(cluster: &mut Cluster, kind: ElectionKind) -> Result<(), ErrorCode> {
    let partitions = Some(vec![("t".into(), vec![0])]);
    match cluster.run(Command::ElectLeaders { kind, partitions }).unwrap() {
        Reply::ElectLeaders(answers) => answers[0].1[0].1.clone().map_err(|error| error.code),
        other => panic!("{other:?}"),
    }
}

#[test]
fn leaders_are_elected_on_request() {
    let mut cluster = Cluster::new(3);
    cluster.create_on(&[1, 2, 3]);
    assert_eq!(elect(&mut cluster, ElectionKind::Preferred), Err(ErrorCode::ElectionNotNeeded));
    cluster.fence(1);
    let not_there = Err(ErrorCode::PreferredLeaderNotAvailable);
    assert_eq!(elect(&mut cluster, ElectionKind::Preferred), not_there);
    cluster.unfence(1);
    assert_eq!(elect(&mut cluster, ElectionKind::Preferred), not_there, "it is not in sync");
    cluster.catch_up();
    assert_eq!(elect(&mut cluster, ElectionKind::Preferred), Ok(()));
    assert_eq!(cluster.partition().leader, 1);

    assert_eq!(elect(&mut cluster, ElectionKind::Unclean), Err(ErrorCode::ElectionNotNeeded));
    cluster.alter_isr("t", 0, &[1]).unwrap();
    cluster.fence(1);
    assert_eq!(elect(&mut cluster, ElectionKind::Unclean), Ok(()));
    assert_eq!(cluster.shape(), (2, vec![2], vec![]));
    assert!(cluster.partition().recovering);
    cluster.fence(2);
    cluster.fence(3);
    let nobody = Err(ErrorCode::EligibleLeadersNotAvailable);
    assert_eq!(elect(&mut cluster, ElectionKind::Unclean), nobody);
}

#[test]
fn a_partition_that_is_named_again_in_one_request_has_its_leader_already() {
    let mut cluster = Cluster::new(2);
    cluster.create_on(&[1, 2]);
    cluster.fence(1);
    cluster.unfence(1);
    cluster.catch_up();
    let written = cluster.records.len();
    let partitions = Some(vec![("t".into(), vec![0, 0]), ("t".into(), vec![0])]);
    let reply = cluster.run(Command::ElectLeaders { kind: ElectionKind::Preferred, partitions });
    let again = || (0, Err(ErrorCode::ElectionNotNeeded.into()));
    let answers = vec![("t".into(), vec![(0, Ok(())), again()]), ("t".into(), vec![again()])];
    assert_eq!(reply, Ok(Reply::ElectLeaders(answers)));
    assert_eq!((cluster.partition().leader, cluster.records.len()), (1, written + 1));
}

#[test]
fn leadership_goes_back_a_thousand_partitions_at_a_time() {
    let mut cluster = Cluster::new(2);
    cluster.create(topic("many", 2100, 2)).unwrap();
    cluster.fence(1);
    cluster.unfence(1);
    let balance = |cluster: &mut Cluster| {
        let before = cluster.records.len();
        let reply = cluster.run(Command::BalanceLeaders).unwrap();
        (reply, cluster.records.len() - before)
    };
    assert_eq!(balance(&mut cluster), (Reply::Elections { more: false }, 0), "nobody is in sync yet");
    cluster.catch_up();
    assert_eq!(balance(&mut cluster), (Reply::Elections { more: true }, 1000));
    let (reply, count) = balance(&mut cluster);
    assert!(reply == Reply::Elections { more: false } && count < 1000 && count > 0, "{count}");
    assert_eq!(balance(&mut cluster), (Reply::Elections { more: false }, 0));
    let topic = cluster.image.topics().get("many").unwrap();
    assert!(topic.iter().all(|(_, p)| p.leader == p.replicas[0]));
}

#[test]
fn a_broker_that_shuts_down_is_let_go_when_the_others_know() {
    let mut cluster = Cluster::new(3);
    cluster.create_on(&[1, 2, 3]);
    cluster.create(topic("alone", 3, 1)).unwrap();
    let epoch = cluster.epoch(1);
    let shut_down = |cluster: &mut Cluster| match cluster.beat(1, epoch, false, true) {
        Reply::BrokerHeartbeat { is_fenced, should_shut_down, .. } => (is_fenced, should_shut_down),
        other => panic!("{other:?}"),
    };
    assert_eq!(shut_down(&mut cluster), (false, false));
    assert!(cluster.image.brokers().get(1).unwrap().in_controlled_shutdown);
    assert_eq!(cluster.shape(), (2, vec![2, 3], vec![]));
    let alone = cluster.image.topics().get("alone").unwrap();
    assert!(alone.iter().all(|(_, p)| p.leader == p.replicas[0]), "what only it has, it leads to the end");
    let written = cluster.records.len();
    assert_eq!(shut_down(&mut cluster), (false, false), "2 and 3 have not applied it");
    cluster.unfence(2);
    assert_eq!(shut_down(&mut cluster), (false, false), "3 has not");
    assert_eq!(cluster.records.len(), written);
    cluster.unfence(3);
    assert_eq!(shut_down(&mut cluster), (true, true));
    assert!(cluster.image.brokers().get(1).unwrap().fenced);
    // What it has said before that comes late.
    cluster.unfence(1);
    assert!(cluster.image.brokers().get(1).unwrap().fenced);
    // It comes back.
    cluster.join(1);
    let alone = cluster.image.topics().get("alone").unwrap();
    assert!(alone.iter().all(|(_, p)| p.leader == p.replicas[0]));
}

#[test]
fn who_leads_nothing_may_go_at_once() {
    let mut cluster = Cluster::new(2);
    cluster.create_on(&[1, 2]);
    let epoch = cluster.epoch(2);
    let reply = cluster.beat(2, epoch, false, true);
    assert_eq!(reply, Reply::BrokerHeartbeat { is_fenced: true, should_shut_down: true, lease_ms: LEASE_MS });
    assert_eq!(cluster.shape(), (1, vec![1], vec![]));
    // What it has said before that comes late.
    cluster.unfence(2);
    assert!(cluster.image.brokers().get(2).unwrap().fenced);
    cluster.join(2);
    assert!(cluster.image.is_active(2));
}

#[test]
fn the_leader_epoch_rises_with_a_smaller_set_only_in_old_clusters() {
    for (level, epoch) in [(11, 1), (12, 0)] {
        let mut cluster = Cluster::new(2);
        cluster.create_on(&[1, 2]);
        let record = crate::schema::metadata::FeatureLevelRecord {
            name: crate::metadata::features::METADATA_VERSION.into(),
            feature_level: level,
        };
        cluster.image.apply(&MetadataRecord::from(record), &mut Default::default()).unwrap();
        let isr: &[NodeId] = &[1];
        assert_eq!(cluster.alter_isr("t", 0, isr).unwrap().leader_epoch, epoch);
        assert_eq!(cluster.alter_isr("t", 0, &[1, 2]).unwrap().leader_epoch, epoch, "a larger one never");
    }
}

/// Every way in which a broker that lives may lose a leadership.
#[test]
fn a_leader_that_was_replaced_gets_no_new_lease_before_it_knows() {
    type Replaces = fn(&mut Cluster);
    let ways: [(&str, Replaces); 6] = [
        ("a preferred election", |cluster| {
            cluster.reassign(Some(&[2, 1, 3])).unwrap();
            assert_eq!(cluster.partition().leader, 1, "another order takes nothing from anybody");
            elect(cluster, ElectionKind::Preferred).unwrap();
        }),
        ("balancing", |cluster| {
            cluster.reassign(Some(&[2, 1, 3])).unwrap();
            cluster.run(Command::BalanceLeaders).unwrap();
        }),
        ("the end of a reassignment", |cluster| cluster.reassign(Some(&[2, 3])).unwrap()),
        ("a full disk", |cluster| {
            let full = cluster.image.brokers().get(1).unwrap().log_dirs.clone();
            let (epoch, current_offset) = (cluster.epoch(1), cluster.image.offset());
            let dirs = LogDirsState { full, ..LogDirsState::default() };
            let beat = BrokerHeartbeat { id: 1, epoch, current_offset, dirs, ..BrokerHeartbeat::default() };
            cluster.run(Command::BrokerHeartbeat(beat)).unwrap();
        }),
        ("damaged records", |cluster| {
            assert_eq!(cluster.alter_isr("t", 0, &[2, 3]), Err(ErrorCode::NewLeaderElected));
        }),
        ("a controlled shutdown", |cluster| {
            let epoch = cluster.epoch(1);
            cluster.beat(1, epoch, false, true);
        }),
    ];
    for (way, replace) in ways {
        let mut cluster = Cluster::new(3);
        cluster.create_on(&[1, 2, 3]);
        let lease = |cluster: &mut Cluster, id, knows| match cluster.beat_knowing(id, knows) {
            Reply::BrokerHeartbeat { is_fenced: false, lease_ms, .. } => lease_ms,
            other => panic!("{way}: {other:?}"),
        };
        let before = cluster.image.offset();
        replace(&mut cluster);
        assert_eq!(cluster.partition().leader, 2, "{way}");
        let taken = cluster.image.offset();
        // What is nobody's loss need not be known.
        cluster.create(topic("u", 1, 1)).unwrap();
        for (passed, left) in [(0, LEASE_MS), (300, LEASE_MS - 300), (LEASE_MS, 0), (2 * LEASE_MS, 0)] {
            cluster.monotonic_ms = passed;
            assert_eq!(lease(&mut cluster, 1, before), left, "{way}");
            assert_eq!(lease(&mut cluster, 3, before), LEASE_MS, "{way}: nothing was taken from it");
        }
        assert_eq!(lease(&mut cluster, 1, taken), LEASE_MS, "{way}");
    }
}
