//! Members that speak the classic protocol, in what scripts do not show.

use std::sync::Arc;

use bytes::Bytes;
use ottla::coordinator::group::GroupConfigs;
use ottla::coordinator::group::command::*;
use ottla::coordinator::group::modern::Partitions;
use ottla::coordinator::group::record::GroupRecord;
use ottla::coordinator::shard::Entry;
use ottla::types::{ErrorCode, Ms};

use super::consumer_scripts::{assignment, partitions, subscription};
use super::machine::{Machine, commit_of};

/// Who is `client` wants to become a member of "g".
fn join(client: &str) -> Join {
    Join {
        group: "g".into(),
        member: "".into(),
        instance_id: None,
        client_id: client.into(),
        client_host: "/127.0.0.1".into(),
        session_timeout_ms: 10_000,
        rebalance_timeout_ms: 60_000,
        protocol_type: "consumer".into(),
        protocols: vec![Protocol { name: "range".into(), metadata: subscription(&["foo"], None) }],
        requires_known_member_id: false,
        can_skip_assignment: true,
    }
}

/// The member that `client` is.
fn member(machine: &Machine, client: &str) -> Arc<str> {
    let mut members = machine.soft.groups().flat_map(|group| group.members());
    members.find(|member| &*member.client_id == client).expect("a member").id.clone()
}

/// The member that `client` is asks for its part. If it leads, it gives everybody `assignments`.
fn sync(machine: &mut Machine, client: &str, generation: i32, assignments: Vec<(Arc<str>, Bytes)>) {
    machine.ask(Command::Sync(Sync {
        group: "g".into(),
        generation,
        member: member(machine, client),
        instance_id: None,
        protocol_type: None,
        protocol: None,
        assignments,
    }));
}

fn without_delay() -> GroupConfigs {
    GroupConfigs { initial_rebalance_delay_ms: 0, ..GroupConfigs::default() }
}

#[test]
fn a_static_member_that_allows_no_time_to_rebalance_does_not_keep_the_shard_busy() {
    let mut machine = Machine::new(without_delay(), 1);
    machine.ask(Command::Join(join("leader")));
    let fixed = Join { instance_id: Some("i".into()), rebalance_timeout_ms: 0, ..join("fixed") };
    machine.ask(Command::Join(fixed));
    machine.pass(0, |_, _| {});
    sync(&mut machine, "leader", 1, Vec::new());
    sync(&mut machine, "fixed", 1, Vec::new());
    // The other is waited for until its session ends.
    let members = vec![(member(&machine, "leader"), None)];
    machine.ask(Command::Leave(Leave { group: "g".into(), members }));
    let mut turns = 0;
    machine.pass(9_000, |_, _| turns += 1);
    assert!(turns < 20, "{turns}");
    assert_eq!(machine.soft.groups().count(), 1);
    machine.pass(1_000, |_, _| {});
    assert_eq!(machine.soft.groups().count(), 0);
    machine.check();
}

#[test]
fn a_static_member_that_comes_back_is_shown_where_it_is_now() {
    let mut machine = Machine::new(without_delay(), 1);
    let fixed =
        |host: &str| Join { instance_id: Some("i".into()), client_host: host.into(), ..join("fixed") };
    machine.ask(Command::Join(fixed("/10.0.0.1")));
    machine.pass(0, |_, _| {});
    sync(&mut machine, "fixed", 1, Vec::new());
    machine.ask(Command::Join(fixed("/10.0.0.2")));
    machine.check();
    let group = machine.soft.groups().next().expect("a group");
    let hosts: Vec<&str> = group.members().map(|member| &*member.client_host).collect();
    assert_eq!(hosts, ["/10.0.0.2"]);
}

#[test]
fn who_names_many_protocols_is_let_in_at_once() {
    let mut machine = Machine::new(without_delay(), 1);
    let one = |i: usize| Protocol { name: format!("{i}").into(), metadata: Bytes::new() };
    // Minutes, if each name was compared with all before it.
    let protocols = (0..300_000).map(|i| one(i % 299_999)).collect();
    machine.ask(Command::Join(Join { protocols, ..join("a") }));
    machine.pass(0, |_, _| {});
    let group = machine.soft.groups().next().expect("a group");
    assert_eq!((group.generation, group.protocol.as_deref()), (1, Some("0")));
}

/// A member that speaks the newer protocol joins "g".
fn beat(machine: &mut Machine, member: &str, instance_id: Option<&str>) -> Beaten {
    let (_, done) = machine.ask(Command::ConsumerHeartbeat(Box::new(ConsumerHeartbeat {
        group: "g".into(),
        member: member.into(),
        instance_id: instance_id.map(Arc::from),
        rebalance_timeout_ms: 60_000,
        names: Some(vec!["foo".into()]),
        owned: Some(Vec::new()),
        ..ConsumerHeartbeat::default()
    })));
    machine.check();
    match done.replies.into_iter().next_back() {
        Some((_, Reply::ConsumerHeartbeat(Ok(beaten)))) => beaten,
        other => panic!("{other:?}"),
    }
}

#[test]
fn nobody_else_gets_what_a_member_may_read_when_its_group_becomes_a_consumer_group_in_a_broken_round() {
    let mut machine = Machine::new(without_delay(), 1);
    machine.set_topic("foo", 3);
    machine.ask(Command::Join(join("a")));
    machine.pass(0, |_, _| {});
    let a = member(&machine, "a");
    let all = ["foo-0", "foo-1", "foo-2"];
    sync(&mut machine, "a", 1, vec![(a.clone(), assignment(&all, None))]);
    // Another joins, so that there is a second generation; and one more before anything is assigned in it.
    machine.ask(Command::Join(join("b")));
    machine.ask(Command::Join(Join { member: a.clone(), ..join("a") }));
    machine.ask(Command::Join(join("c")));

    assert_eq!(beat(&mut machine, "A", None).assignment, Some(Partitions::none()));
    let group = machine.hard.consumer("g").expect("a consumer group");
    assert!(partitions(&all).into_iter().all(|of| group.owner(of) == Some(&a)));
}

/// A member joins that is answered at once, as in a consumer group.
fn joined(machine: &mut Machine, join: Join) -> (Arc<str>, i32) {
    let (_, done) = machine.ask(Command::Join(join));
    machine.check();
    match &done.replies[..] {
        [(_, Reply::Join(joined))] if joined.error == ErrorCode::None => {
            (joined.member.clone(), joined.generation)
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn who_waits_for_partitions_joins_again_when_its_group_becomes_a_classic_one() {
    let mut config = without_delay();
    config.consumer.assignment_interval_ms.value = 0;
    let mut machine = Machine::new(config, 1);
    machine.set_topic("foo", 3);
    beat(&mut machine, "A", Some("i"));
    // Its part of the target is still the other's.
    let (waits, generation) = joined(&mut machine, join("waits"));
    // Which comes back with the classic protocol, and wants what it wanted.
    joined(&mut machine, Join { instance_id: Some("i".into()), ..join("a") });
    assert!(machine.hard.classic("g").is_some());
    let beat = Heartbeat { group: "g".into(), generation, member: waits, instance_id: None };
    let (_, done) = machine.ask(Command::Heartbeat(beat));
    assert_eq!(done.replies[0].1, Reply::Heartbeat(ErrorCode::RebalanceInProgress));
}

/// Commits an offset of "foo". Who is no member is in generation -1.
fn commit(machine: &mut Machine, member: &str, generation: i32, index: i32) -> Result<(), ErrorCode> {
    let (_, done) = machine.ask(commit_of("g", (member, generation), "foo", index..index + 1));
    match &done.replies[..] {
        [(_, Reply::Commit(committed))] => committed.as_ref().map(|_| ()).map_err(|error| *error),
        other => panic!("{other:?}"),
    }
}

/// The log may have been written by anybody.
#[test]
fn what_was_committed_before_all_time_expires() {
    let mut machine = Machine::new(GroupConfigs::default(), 1);
    assert_eq!(commit(&mut machine, "", -1, 0), Ok(()));
    let mut offset = machine.hard.offsets.get("g", "foo", 0).expect("it is committed").clone();
    offset.commit_timestamp = Ms::MIN;
    let (group, topic) = ("g".into(), "foo".into());
    let record = GroupRecord::Offset { group, topic, partition: 0, offset: Some(offset) };
    machine.append(Entry::Record { producer: None, record });
    machine.pass(1_200_000, |_, _| {});
    assert!(machine.hard.offsets.get("g", "foo", 0).is_none());
}

#[test]
fn what_is_committed_after_the_last_member_has_left_is_kept_as_long() {
    let mut machine = Machine::new(GroupConfigs { offsets_retention_ms: 3_600_000, ..without_delay() }, 1);
    machine.ask(Command::Join(join("a")));
    machine.pass(0, |_, _| {});
    sync(&mut machine, "a", 1, Vec::new());
    let a = member(&machine, "a");
    assert_eq!(commit(&mut machine, &a, 1, 0), Ok(()));
    machine.ask(Command::Leave(Leave { group: "g".into(), members: vec![(a, None)] }));

    machine.pass(3_500_000, |_, _| {});
    assert_eq!(commit(&mut machine, "", -1, 1), Ok(()));
    let kept = |machine: &Machine| [0, 1].map(|index| machine.hard.offsets.get("g", "foo", index).is_some());
    machine.pass(200_000, |_, _| {});
    assert_eq!(kept(&machine), [false, true]);
    machine.pass(4_200_000, |_, _| {});
    assert_eq!(kept(&machine), [false, false]);
    machine.check();
}

#[test]
fn a_member_of_a_consumer_group_commits_in_an_older_generation_what_it_has_had_since() {
    let mut config = without_delay();
    config.consumer.assignment_interval_ms.value = 0;
    let mut machine = Machine::new(config, 1);
    machine.set_topic("foo", 3);
    beat(&mut machine, "A", None);
    let (id, _) = joined(&mut machine, join("c"));
    let again = || Join { member: id.clone(), ..join("c") };
    // The other begins anew, and has given up foo-2 so.
    beat(&mut machine, "A", None);
    assert_eq!(joined(&mut machine, again()), (id.clone(), 3));
    // One more joins, and leaves it what it has.
    beat(&mut machine, "B", None);
    assert_eq!(joined(&mut machine, again()), (id.clone(), 4));
    assert_eq!(commit(&mut machine, &id, 3, 2), Ok(()));
    assert_eq!(commit(&mut machine, &id, 2, 2), Err(ErrorCode::IllegalGeneration));
    assert_eq!(commit(&mut machine, &id, 3, 0), Err(ErrorCode::IllegalGeneration));
}

#[test]
fn a_group_that_has_become_a_classic_one_is_rebalanced_also_by_the_next_coordinator() {
    let mut config = without_delay();
    config.consumer.assignment_interval_ms.value = 0;
    let mut machine = Machine::new(config, 1);
    machine.set_topic("foo", 3);
    beat(&mut machine, "A", None);
    let (member, generation) = joined(&mut machine, join("c"));
    // What the other had is nobody's until there is another generation.
    let leave = ConsumerHeartbeat { group: "g".into(), member: "A".into(), epoch: -1, ..Default::default() };
    machine.ask(Command::ConsumerHeartbeat(Box::new(leave)));
    machine.restart();
    machine.check();
    let beat = Heartbeat { group: "g".into(), generation, member, instance_id: None };
    let (_, done) = machine.ask(Command::Heartbeat(beat));
    assert_eq!(done.replies[0].1, Reply::Heartbeat(ErrorCode::RebalanceInProgress));
}

#[test]
fn partitions_stay_whose_they_are_when_a_group_is_a_classic_one_for_a_moment() {
    let mut config = without_delay();
    config.consumer.assignment_interval_ms.value = 0;
    let mut machine = Machine::new(config, 1);
    machine.set_topic("foo", 4);
    // Its id is before all others, which says who has to give up something.
    beat(&mut machine, "!", None);
    let (has, _) = joined(&mut machine, join("has"));
    beat(&mut machine, "!", None);
    joined(&mut machine, Join { member: has.clone(), ..join("has") });
    joined(&mut machine, join("waits"));
    let leave = ConsumerHeartbeat { group: "g".into(), member: "!".into(), epoch: -1, ..Default::default() };
    machine.ask(Command::ConsumerHeartbeat(Box::new(leave)));
    assert!(machine.hard.classic("g").is_some());
    beat(&mut machine, "A", None);
    let group = machine.hard.consumer("g").expect("a consumer group");
    let both = partitions(&["foo-2", "foo-3"]);
    assert!(both.into_iter().all(|of| group.owner(of) == Some(&has)));
}

/// Who is `client` wants to become a member of "g", and knows these protocols.
fn join_with(client: &str, protocols: &[&str]) -> Join {
    let metadata = subscription(&["foo"], None);
    let protocol = |&name: &&str| Protocol { name: name.into(), metadata: metadata.clone() };
    Join { protocols: protocols.iter().map(protocol).collect(), ..join(client) }
}

/// What a member hears that asks for its part and says which protocol it was told.
fn synced(machine: &mut Machine, member: Arc<str>, generation: i32, protocol: &str) -> ErrorCode {
    let (_, done) = machine.ask(Command::Sync(Sync {
        group: "g".into(),
        generation,
        member,
        instance_id: None,
        protocol_type: Some("consumer".into()),
        protocol: Some(protocol.into()),
        assignments: Vec::new(),
    }));
    match &done.replies[..] {
        [(_, Reply::Sync(synced))] => synced.error,
        other => panic!("{other:?}"),
    }
}

#[test]
fn who_was_told_a_protocol_before_its_group_became_a_consumer_group_joins_again() {
    let mut machine = Machine::new(without_delay(), 1);
    machine.set_topic("foo", 3);
    machine.ask(Command::Join(join_with("a", &["range", "sticky"])));
    machine.ask(Command::Join(join_with("b", &["sticky"])));
    machine.pass(0, |_, _| {});
    let a = member(&machine, "a");
    beat(&mut machine, "A", None);
    assert_eq!(synced(&mut machine, a.clone(), 1, "sticky"), ErrorCode::RebalanceInProgress);
    assert_eq!(synced(&mut machine, a, 1, "other"), ErrorCode::InconsistentGroupProtocol);
}

#[test]
fn who_was_told_a_protocol_before_its_group_became_a_classic_one_joins_again() {
    let mut config = without_delay();
    config.consumer.assignment_interval_ms.value = 0;
    let mut machine = Machine::new(config, 1);
    machine.set_topic("foo", 3);
    beat(&mut machine, "A", None);
    joined(&mut machine, join_with("b", &["sticky"]));
    let (a, generation) = joined(&mut machine, join_with("a", &["range", "sticky"]));
    let leave = ConsumerHeartbeat { group: "g".into(), member: "A".into(), epoch: -1, ..Default::default() };
    machine.ask(Command::ConsumerHeartbeat(Box::new(leave)));
    assert_eq!(synced(&mut machine, a, generation, "range"), ErrorCode::RebalanceInProgress);
}

#[test]
fn who_makes_a_consumer_group_a_classic_one_is_told_the_protocol_that_all_know() {
    let mut machine = Machine::new(without_delay(), 1);
    machine.set_topic("foo", 3);
    beat(&mut machine, "A", Some("i"));
    joined(&mut machine, join_with("b", &["sticky"]));
    let back = Join { instance_id: Some("i".into()), ..join_with("a", &["range", "sticky"]) };
    let (_, done) = machine.ask(Command::Join(back));
    assert!(machine.hard.classic("g").is_some());
    match &done.replies[..] {
        [(_, Reply::Join(joined))] => assert_eq!(joined.protocol.as_deref(), Some("sticky")),
        other => panic!("{other:?}"),
    }
}

/// The join of the static member "a" after a start.
fn static_join() -> Join {
    Join { instance_id: Some("i".into()), ..join("a") }
}

/// A stable group in generation 1, in which the static leader "a" owns foo-0 and "b" owns foo-1.
fn stable_pair() -> Machine {
    let mut machine = Machine::new(without_delay(), 1);
    machine.set_topic("foo", 2);
    machine.ask(Command::Join(static_join()));
    machine.ask(Command::Join(join("b")));
    machine.pass(0, |_, _| {});
    let assignments = vec![
        (member(&machine, "a"), assignment(&["foo-0"], None)),
        (member(&machine, "b"), assignment(&["foo-1"], None)),
    ];
    sync(&mut machine, "a", 1, assignments);
    sync(&mut machine, "b", 1, Vec::new());
    machine
}

fn leave(machine: &mut Machine, client: &str) {
    let members = vec![(member(machine, client), None)];
    machine.ask(Command::Leave(Leave { group: "g".into(), members }));
}

#[test]
fn an_upgrade_by_a_static_member_assigns_the_partitions_of_a_member_that_has_left() {
    let mut machine = stable_pair();
    leave(&mut machine, "b");
    let assigned = beat(&mut machine, "A", Some("i")).assignment.expect("a join returns the assignment");
    assert_eq!(assigned.len(), 2);
}

#[test]
fn an_upgrade_by_a_static_member_assigns_partitions_that_the_leader_has_not_seen() {
    let mut machine = stable_pair();
    machine.set_topic("foo", 4);
    beat(&mut machine, "A", Some("i"));
    let group = machine.hard.consumer("g").expect("a consumer group");
    assert_eq!(group.targets().values().flat_map(|target| target.iter()).count(), 4);
}

#[test]
fn a_static_member_that_restarts_during_a_rebalance_is_not_fenced_by_the_next_coordinator() {
    let mut machine = stable_pair();
    leave(&mut machine, "b");
    let (member, generation) = joined(&mut machine, static_join());
    machine.restart();
    machine.check();
    assert_eq!(machine.hard.classic("g").expect("a classic group").leader.as_ref(), Some(&member));
    let beat = Heartbeat { group: "g".into(), generation, member, instance_id: Some("i".into()) };
    let (_, done) = machine.ask(Command::Heartbeat(beat));
    assert_eq!(done.replies[0].1, Reply::Heartbeat(ErrorCode::IllegalGeneration));
}

#[test]
fn a_static_member_that_restarts_with_other_topics_starts_a_rebalance() {
    for (topics, expected) in
        [(&["foo"][..], ErrorCode::None), (&["foo", "bar"][..], ErrorCode::RebalanceInProgress)]
    {
        let mut machine = stable_pair();
        let protocols = vec![Protocol { name: "range".into(), metadata: subscription(topics, None) }];
        machine.ask(Command::Join(Join { protocols, ..static_join() }));
        machine.check();
        let beat =
            Heartbeat { group: "g".into(), generation: 1, member: member(&machine, "b"), instance_id: None };
        let (_, done) = machine.ask(Command::Heartbeat(beat));
        assert_eq!(done.replies[0].1, Reply::Heartbeat(expected), "{topics:?}");
    }
}
