#![allow(clippy::unwrap_used)]

use super::*;
use crate::admin::explain::writability::MIN_ISR;

/// Broker 1 leads, and replica 3 is 40 offsets behind.
fn facts(isr: &[NodeId], fetched_ms_ago: Ms) -> PartitionFacts {
    let replica = |broker| {
        let follower = |broker, log_end_offset| FollowerActivity {
            broker,
            log_end_offset,
            fetched_ms_ago,
            appended_since_fetch: 0,
            caught_up_ms_ago: fetched_ms_ago,
        };
        let activity = ReplicaActivity {
            is_leader: broker == 1,
            log_end_offset: 100,
            is_under_min_isr: isr.len() < 2,
            followers: vec![follower(2, 100), follower(3, 60)],
            ..ReplicaActivity::default()
        };
        Replica { broker, is_listed_offline: false, is_running: true, activity: Some(Ok(activity)) }
    };
    PartitionFacts {
        topic: "orders".to_owned(),
        leader: Some(1),
        isr: isr.to_vec(),
        replicas: (1..=3).map(replica).collect(),
        ..PartitionFacts::default()
    }
}

fn activity(facts: &mut PartitionFacts, broker: usize) -> &mut ReplicaActivity {
    facts.replicas[broker - 1].activity.as_mut().unwrap().as_mut().unwrap()
}

fn codes(facts: &PartitionFacts) -> Vec<&'static str> {
    facts.findings().iter().map(|it| it.code).collect()
}

#[test]
fn an_isr_member_is_reported_only_if_it_stalls_while_it_is_behind() {
    assert_eq!(facts(&[1, 2, 3], 10).findings(), []);
    let stalled = facts(&[1, 2, 3], 20_000).findings();
    assert_eq!(stalled.len(), 1, "replica 2 is idle, not behind");
    assert!(stalled[0].cause.starts_with("Replica 3 is in the ISR but behind"));
}

#[test]
fn writes_are_said_to_work_only_if_the_whole_isr_responds() {
    let mut facts = facts(&[1, 2], 10);
    assert!(facts.findings()[0].cause.contains("writes still work"));
    facts.replicas[1].activity = Some(Err(ProbeError::Unreachable("connection refused".to_owned())));
    assert!(!facts.findings()[0].cause.contains("writes still work"));
}

#[test]
fn a_missing_replica_has_one_cause() {
    let mut facts = facts(&[1, 2], 10);
    let lagging = &facts.findings()[1];
    assert_eq!((lagging.code, lagging.severity), ("REPLICA_LAGGING", Severity::Warning));
    assert!(lagging.cause.contains("is fetching") && lagging.evidence[1].contains("40 offsets behind"));
    activity(&mut facts, 1).throttles_followers = true;
    assert_eq!(
        (codes(&facts), facts.throttling_brokers()),
        (vec!["UNDER_REPLICATED", "REPLICA_THROTTLED"], vec![1])
    );
    activity(&mut facts, 3).is_disk_full = true;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "DISK_FULL"]);
    facts.replicas[2].is_listed_offline = true;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "LOG_DIRECTORY_FAILED"]);
    activity(&mut facts, 3).is_corrupt = true;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "REPLICA_CORRUPT"]);
    activity(&mut facts, 3).has_missing_files = true;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "LOG_FILES_MISSING"]);
    assert_eq!(facts.findings()[1].runbook(), Some("docs/runbooks/files-missing.md"));
    facts.replicas[2].activity = None;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "REPLICA_OFFLINE"]);
    assert!(facts.gaps().is_empty());
}

#[test]
fn a_replica_that_a_reassignment_adds_is_not_missing() {
    let facts = PartitionFacts { adding: vec![3], ..facts(&[1, 2], 10) };
    assert_eq!(codes(&facts), ["REPLICA_LAGGING", "REASSIGNMENT"]);
}

#[test]
fn only_a_usable_replica_outside_the_elr_suggests_an_unclean_election() {
    let mut facts = PartitionFacts { leader: None, elr: vec![1, 2], ..facts(&[], 10) };
    (facts.replicas[0].activity, facts.replicas[1].activity) = (None, None);
    assert_eq!(
        codes(&facts),
        ["NO_LEADER", "REPLICA_OFFLINE", "REPLICA_OFFLINE", "UNCLEAN_ELECTION_DISABLED"]
    );
    assert!(facts.findings()[0].cause.contains("[1,2]"));
    facts.replicas[2].is_listed_offline = true;
    assert_eq!(codes(&facts).last(), Some(&"LOG_DIRECTORY_FAILED"));
}

#[test]
fn without_the_private_rpc_the_settings_decide_and_the_gap_is_reported() {
    let mut facts = facts(&[1], 10);
    facts.replicas.iter_mut().for_each(|it| it.activity = Some(Err(ProbeError::Unsupported)));
    facts.settings.0.insert(MIN_ISR.to_owned(), "2".to_owned());
    assert_eq!(codes(&facts), ["UNDER_MIN_ISR", "REPLICA_LAGGING", "REPLICA_LAGGING"]);
    assert!(facts.gaps().len() == 3 && facts.may_have_open_transactions());
}

#[test]
fn a_broker_that_was_just_fenced_has_no_failed_log_directory() {
    let failed =
        ReplicaActivity { error_code: ErrorCode::KafkaStorageError.code(), ..ReplicaActivity::default() };
    for (activity, expected) in [
        (Err(ProbeError::Unreachable("no response".to_owned())), "REPLICA_OFFLINE"),
        (Ok(ReplicaActivity::default()), "REPLICA_OFFLINE"),
        (Ok(failed), "LOG_DIRECTORY_FAILED"),
        (Err(ProbeError::Unsupported), "LOG_DIRECTORY_FAILED"),
    ] {
        let mut facts = facts(&[1, 2], 10);
        facts.replicas[2] = Replica::new(3, true, Some(activity));
        assert_eq!(codes(&facts), ["UNDER_REPLICATED", expected]);
    }
}

#[test]
fn a_broker_that_responds_is_not_to_be_started() {
    for (is_directory_missing, expected) in [(true, "LOG_DIRECTORY_MISSING"), (false, "REPLICA_OFFLINE")] {
        let mut facts = facts(&[1, 2], 10);
        let activity = ReplicaActivity { is_directory_missing, ..ReplicaActivity::default() };
        facts.replicas[2] = Replica::new(3, true, Some(Ok(activity)));
        let found = &facts.findings()[1];
        assert_eq!(found.code, expected);
        assert!(
            !found.cause.contains("3 is offline") && !found.next_step.to_lowercase().contains("start"),
            "{found:?}"
        );
    }
}

#[test]
fn a_leader_that_has_not_taken_its_role_is_the_cause() {
    let mut facts = facts(&[1, 2], 10);
    assert!(facts.findings()[0].cause.contains("still work"));
    activity(&mut facts, 1).is_leader = false;
    assert_eq!(codes(&facts), ["UNDER_REPLICATED", "LEADER_INACTIVE"]);
    assert!(!facts.findings()[0].cause.contains("still work"));
    assert_eq!(facts.findings()[1].severity, Severity::Problem);
}

#[test]
fn a_leader_without_the_listener_is_not_called_offline() {
    let mut facts = PartitionFacts { leader: None, lacks_listener: true, ..facts(&[1, 2, 3], 10) };
    facts.replicas[0] = Replica::new(1, false, None);
    assert_eq!(codes(&facts), ["LEADER_UNREACHABLE"]);
    assert!(facts.findings()[0].next_step.contains("advertised.listeners"));
}
