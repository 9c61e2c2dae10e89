use super::super::test_cluster::{Cluster, topic};
use super::super::{balance, restore};
use super::*;
use crate::config::test_props::props;
use crate::controller::command::{Command, NewPartitions, NewTopic, Reply, TopicRef};
use crate::controller::decide::deletion::DeletedTopicRef;
use crate::metadata::deleted_topics::config_record;
use crate::schema::balance::{BalanceCommand, MoveReason, RoundSteps, StartedMove};

fn set(cluster: &mut Cluster, rule: &str, value: &str) {
    cluster.set(ConfigResource::cluster(), &format!("{PREFIX}{rule}"), value);
}

fn replace(cluster: &mut Cluster, resource: ConfigResource, values: &[(&str, &str)]) -> Result<(), ApiError> {
    let values = props(values).into_iter().map(|(key, value)| (key, Some(value))).collect();
    match cluster.run(Command::AlterConfigs { configs: vec![(resource, values)], validate_only: false })? {
        Reply::AlterConfigs(mut results) => results.remove(0).1,
        other => panic!("{other:?}"),
    }
}

#[track_caller]
fn assert_violates<T: std::fmt::Debug>(result: Result<T, ApiError>, rule: &str) {
    let error = result.unwrap_err();
    assert!(error.code == ErrorCode::PolicyViolation && error.to_string().contains(rule), "{error}");
}

#[test]
fn the_items_of_a_request_share_the_cluster_limit() {
    let mut cluster = Cluster::new(1);
    set(&mut cluster, "max.cluster.partitions", "10");
    cluster.create(topic("__consumer_offsets", 50, 1)).unwrap();
    for validate_only in [true, false] {
        let topics = vec![topic("a", 4, 1), topic("_schemas", 1, 1), topic("b", 7, 1), topic("c", 4, 1)];
        let Ok(Reply::CreateTopics(results)) = cluster.run(Command::CreateTopics { topics, validate_only })
        else {
            panic!("no results");
        };
        assert_eq!(Vec::from_iter(results.iter().map(|it| it.1.is_ok())), [true, true, false, true]);
    }
    let topics =
        ["a", "c"].map(|it| NewPartitions { topic: it.into(), count: 6, assignments: None }).to_vec();
    let reply = cluster.run(Command::CreatePartitions { topics, validate_only: false });
    let Ok(Reply::CreatePartitions(results)) = reply else { panic!("no results") };
    assert_eq!(results[0].1, Ok(()));
    assert_violates(results[1].1.clone(), "in the cluster: 12");
    assert_eq!(cluster.image.topics().partition_count(), 61);
}

#[test]
fn defaults_and_manual_assignments_are_judged_and_an_existing_topic_is_reported_first() {
    let mut cluster = Cluster::new(3);
    cluster.create(topic("old", 1, 1)).unwrap();
    set(&mut cluster, "min.replication.factor", "2");
    assert_violates(cluster.create(topic("t", -1, -1)), "min.replication.factor");
    let manual = NewTopic { assignments: vec![(0, vec![1])], ..topic("t", -1, -1) };
    assert_violates(cluster.create(manual), "min.replication.factor");
    assert_eq!(cluster.create(topic("old", 1, 1)).unwrap_err().code, ErrorCode::TopicAlreadyExists);
}

#[test]
fn replacing_the_settings_is_judged_with_what_it_omits() {
    let mut cluster = Cluster::new(1);
    cluster.create_on(&[1]);
    set(&mut cluster, "max.retention.ms", "1000");
    let topic = || ConfigResource::topic("t");
    replace(&mut cluster, topic(), &[("retention.ms", "1000")]).unwrap();
    assert_violates(replace(&mut cluster, topic(), &[("segment.ms", "5")]), "the broker default");
    let defaults = [("topic.policy.max.retention.ms", "1000"), ("log.retention.ms", "-1")];
    assert_violates(replace(&mut cluster, ConfigResource::cluster(), &defaults), "The broker defaults");
}

#[test]
fn a_reassignment_may_not_lose_replicas_below_the_minimum() {
    let mut cluster = Cluster::new(4);
    cluster.create_on(&[1, 2]);
    set(&mut cluster, "min.replication.factor", "4");
    assert_violates(cluster.reassign(Some(&[1])), "at least 4");
    for replicas in [Some(&[1, 3][..]), Some(&[1, 2, 3]), Some(&[1, 4]), None] {
        assert_eq!(cluster.reassign(replicas), Ok(()), "{replicas:?}");
    }
}

#[test]
fn a_goal_is_judged_when_it_is_stated_and_its_moves_never() {
    let mut cluster = Cluster::new(3);
    cluster.create_on(&[1, 2, 3]);
    let goal = |factor| Objective::ReplicationFactor { topic: "t".to_owned(), factor };
    let run = |cluster: &mut Cluster, command| {
        balance::alter(&cluster.facts(), &command, 0).map(|(records, _)| cluster.apply(records))
    };
    let state = |factor| BalanceCommand::State { objectives: vec![goal(factor)], throttle: None };
    run(&mut cluster, state(2)).unwrap();
    set(&mut cluster, "min.replication.factor", "3");
    assert_violates(run(&mut cluster, state(1)), "at least 3");
    run(&mut cluster, state(2)).unwrap();
    let started = StartedMove {
        topic_id: cluster.image.topics().id_of("t"),
        partition: 0,
        from: vec![1, 2, 3],
        to: vec![1, 2],
        log_dirs: Default::default(),
        reason: MoveReason::Spread,
        goal: goal(2).key(),
    };
    let started = vec![(started, cluster.partition().partition_epoch)];
    run(&mut cluster, BalanceCommand::Round(RoundSteps { planner: 1, started, ..RoundSteps::default() }))
        .unwrap();
    let partition = cluster.partition();
    assert_eq!(partition.replicas.len() - partition.removing.len(), 2);
}

#[test]
fn a_deleted_topic_returns_as_it_was_but_is_not_changed_against_the_policy() {
    let mut cluster = Cluster::new(1);
    cluster.create(topic("t", 2, 1)).unwrap();
    cluster.set(ConfigResource::topic("t"), "deletion.grace.ms", "60000");
    cluster.run(Command::DeleteTopics(vec![TopicRef::Name("t".into())])).unwrap();
    for rule in ["max.partitions", "max.cluster.partitions", "max.retention.ms"] {
        set(&mut cluster, rule, "1");
    }
    set(&mut cluster, "name.pattern", "a.*");
    let restore = |new_name: Option<&str>, retention_ms| {
        let topic = DeletedTopicRef { name: "t".to_owned(), id: None };
        let wanted = restore::Restore { topic, new_name: new_name.map(str::to_owned), retention_ms };
        restore::restore(&cluster.facts(), &wanted, cluster.now)
    };
    assert!(restore(None, None).is_ok() && restore(Some("a"), Some(5000)).is_ok());
    assert_violates(restore(Some("b"), None), "name.pattern");
    assert_violates(restore(None, Some(-1)), "max.retention.ms");
}

#[test]
fn the_name_of_saved_records_is_no_exemption_by_itself() {
    let mut cluster = Cluster::new(1);
    cluster.create_on(&[1]);
    set(&mut cluster, "max.partitions", "1");
    assert_violates(cluster.create(topic("t.diverged-1100", 2, 1)), "max.partitions");
}

#[test]
fn an_invalid_policy_is_rejected_unless_it_is_stored_already() {
    let mut cluster = Cluster::new(1);
    let (bad, fine) = (("topic.policy.name.pattern", "("), ("topic.policy.max.partitions", "1"));
    for (resource, setting, cause) in [
        (ConfigResource::cluster(), bad, "unclosed group"),
        (ConfigResource::cluster(), ("topic.policy.max.partitons", "1"), "Unknown"),
        (ConfigResource::broker(1), fine, "only for all brokers"),
    ] {
        let error = replace(&mut cluster, resource, &[setting]).unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    cluster.apply(vec![config_record(&ConfigResource::cluster(), bad.0, Some(bad.1))]);
    replace(&mut cluster, ConfigResource::cluster(), &[bad, fine]).unwrap();
}

#[test]
fn a_rule_can_be_deleted_but_not_set_while_an_older_node_is_registered() {
    let mut cluster = Cluster::new(1);
    set(&mut cluster, "max.partitions", "1");
    let mut old = cluster.registration(2, true, &[2000]);
    old.features.retain(|it| &*it.name != TOPIC_POLICY);
    cluster.run(Command::RegisterBroker(old)).unwrap();
    let error = replace(&mut cluster, ConfigResource::cluster(), &[("topic.policy.max.partitions", "2")]);
    assert!(error.unwrap_err().to_string().contains("upgraded first (Broker 2"));
    replace(&mut cluster, ConfigResource::cluster(), &[]).unwrap();
}
