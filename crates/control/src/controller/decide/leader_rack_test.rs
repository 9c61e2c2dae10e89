//! Where new partitions are placed if their topic has a leader rack.

use super::test_cluster::{Cluster, topic};
use crate::config::internal_topics::CONSUMER_OFFSETS;
use crate::config::leader_rack::{CLUSTER_KEY, TOPIC_KEY};
use crate::controller::command::{Command, NewPartitions, NewTopic};
use crate::metadata::ConfigResource;
use crate::types::NodeId;

/// Each letter is the rack of one broker, from id 1 up. The cluster's leader rack is `b`.
fn cluster(racks: &str) -> Cluster {
    let mut cluster = Cluster::new(0);
    for (id, rack) in (1..).zip(racks.chars()) {
        let mut registration = cluster.registration(id, true, &[id as u128 + 1000]);
        registration.rack = Some(rack.to_string());
        cluster.run(Command::RegisterBroker(registration)).unwrap();
        cluster.unfence(id);
    }
    cluster.set(ConfigResource::cluster(), CLUSTER_KEY, "b");
    cluster
}

fn with_rack(rack: &str, topic: NewTopic) -> NewTopic {
    NewTopic { configs: vec![(TOPIC_KEY.to_owned(), Some(rack.to_owned()))], ..topic }
}

/// How many partitions each broker leads, and how many replicas it has.
fn counts(cluster: &Cluster, name: &str) -> (Vec<usize>, Vec<usize>) {
    let partitions = || cluster.image.topics().get(name).unwrap().iter().map(|(_, it)| it);
    let count = |id: NodeId| {
        let led = partitions().filter(|it| it.leader == id && it.preferred_leader() == id);
        (led.count(), partitions().filter(|it| it.is_on(id)).count())
    };
    cluster.image.brokers().iter().map(|it| count(it.id)).unzip()
}

#[test]
fn the_rack_leads_evenly_and_the_replicas_still_span_the_racks() {
    for (racks, factor, leaders, replicas) in [
        ("aabbb", 4, vec![0, 0, 4, 4, 4], vec![12, 12, 8, 8, 8]),
        ("abbc", 2, vec![0, 6, 6, 0], vec![6, 6, 6, 6]),
        ("abc", 3, vec![0, 12, 0], vec![12, 12, 12]),
        ("abb", 1, vec![0, 6, 6], vec![0, 6, 6]),
        ("bb", 2, vec![6, 6], vec![12, 12]),
    ] {
        let mut cluster = cluster(racks);
        cluster.create(topic(CONSUMER_OFFSETS, 12, factor)).unwrap();
        assert_eq!(counts(&cluster, CONSUMER_OFFSETS), (leaders, replicas), "{racks}");
    }
}

#[test]
fn the_leadership_stays_in_the_rack_when_one_broker_fails() {
    let mut cluster = cluster("aabb");
    cluster.create(topic("t", 8, 4)).unwrap();
    cluster.fence(3);
    assert!(cluster.image.topics().get("t").unwrap().iter().all(|(_, it)| it.leader == 4));
}

#[test]
fn a_topic_overrides_the_cluster_and_a_rack_that_cannot_lead_has_no_effect() {
    let mut cluster = cluster("abc");
    for (name, rack, leaders) in [("own", " a ", [6, 0, 0]), ("none", "", [2; 3]), ("unknown", "x", [2; 3])] {
        cluster.create(with_rack(rack, topic(name, 6, 3))).unwrap();
        assert_eq!(counts(&cluster, name).0, leaders, "{name}");
    }
    cluster.fence(2);
    cluster.create(topic("fenced", 6, 3)).unwrap();
    assert_eq!(counts(&cluster, "fenced").0, [3, 0, 3]);
}

#[test]
fn added_partitions_even_out_the_leaders_and_explicit_assignments_stay() {
    let mut cluster = cluster("aaab");
    let assigned = NewTopic { assignments: vec![(0, vec![4, 1])], ..topic("t", -1, -1) };
    cluster.create(with_rack("a", assigned)).unwrap();
    let mut add = |count, assignments| {
        let topics = vec![NewPartitions { topic: "t".into(), count, assignments }];
        cluster.run(Command::CreatePartitions { topics, validate_only: false }).unwrap();
    };
    add(2, Some(vec![vec![4, 2]]));
    (3..=14).for_each(|count| add(count, None));
    assert_eq!(counts(&cluster, "t").0, [4, 4, 4, 2]);
}
