use super::*;
use crate::coordinator::group::Command;
use crate::coordinator::group::command::{ConsumerHeartbeat, Join, Leave};
use crate::coordinator::group::control::test_shard::{TestShard, heartbeat, join};

/// The cause, epoch and duration of each entry, the oldest first.
fn history(shard: &TestShard) -> Vec<(&'static str, i32, i32)> {
    let rebalances = shard.activity().rebalances.into_iter().rev();
    rebalances.map(|it| (RebalanceCause::from_id(it.cause).code(), it.epoch, it.duration_ms)).collect()
}

#[test]
fn a_consumer_group_names_the_cause_and_duration_of_each_epoch() {
    let mut shard = TestShard::new();
    shard.beat(heartbeat("a", 0, &[]));
    shard.pass(1000);
    shard.beat(heartbeat("b", 0, &[]));
    let kept = shard.beat(heartbeat("a", 2, &[0, 1])).1;
    assert_eq!(history(&shard), [("MEMBER_JOINED", 2, 0), ("MEMBER_JOINED", 3, -1)]);
    assert_eq!(&*shard.activity().awaited_members[0].member.id, "a");
    shard.pass(300);
    shard.beat(heartbeat("a", 2, &kept));
    shard.beat(heartbeat("b", 3, &[]));
    shard.pass(1000);
    shard.beat(ConsumerHeartbeat { names: Some(vec!["other".into()]), ..heartbeat("b", 3, &[]) });
    shard.beat(heartbeat("b", -1, &[]));
    shard.pass(60_000);
    let later = [
        ("MEMBER_JOINED", 3, 300),
        ("SUBSCRIPTION_CHANGED", 4, 44_000),
        ("MEMBER_LEFT", 5, 44_000),
        ("SESSION_TIMEOUT", 6, 0),
    ];
    assert_eq!(history(&shard)[1..], later);
    assert_eq!(
        shard.activity().rebalances[0].member,
        identity(&"a".into(), &"client".into(), &"/host".into())
    );
}

#[test]
fn a_classic_group_names_the_member_that_it_evicts_and_the_reason_of_one_that_leaves() {
    let mut shard = TestShard::new();
    let first = shard.rebalance(join("", "range", &[]), b"").0.member;
    shard.rebalance(join(&first, "range", &[]), b"");
    assert!(
        shard.send(Command::Join(Join { client_id: "second".into(), ..join("", "range", &[]) })).is_none()
    );
    assert_eq!(shard.activity().awaited_members[0].member.id, first);
    shard.pass(11_000);
    assert_eq!(shard.commit(&first, 2, 1), Err(ErrorCode::UnknownMemberId));
    let activity = shard.activity();
    assert_eq!(activity.rejected_commits[0].member, activity.rebalances[0].member);
    shard.soft.set_reason("consumer poll timeout has expired.".into());
    shard.send(Command::Leave(Leave {
        group: "g".into(),
        members: vec![(activity.rebalances[1].member.id.clone(), None)],
    }));
    let causes = [
        ("MEMBER_JOINED", 1, 0),
        ("METADATA_CHANGED", 2, 0),
        ("MEMBER_JOINED", 3, 11_000),
        ("REBALANCE_TIMEOUT", 3, 0),
        ("POLL_INTERVAL_EXCEEDED", 4, 0),
    ];
    assert_eq!(history(&shard), causes);
}

#[test]
fn rewinds_are_counted_until_the_group_gets_past_them() {
    let mut shard = TestShard::new();
    let member = shard.rebalance(join("", "range", &[]), b"").0.member;
    let mut rewinds_after = |offsets: &[i64]| {
        offsets.iter().for_each(|offset| assert_eq!(shard.commit(&member, 1, *offset), Ok(())));
        shard.activity().topics[0].partitions[0].rewinds
    };
    assert_eq!(rewinds_after(&[0, 5, 10, 10]), 0);
    assert_eq!(rewinds_after(&[0, 5, 10, 0, 10, 3]), 3);
    assert_eq!(rewinds_after(&[50, 40]), 1);
}

#[test]
fn members_that_leave_do_not_evict_the_entry_of_a_group_that_is_too_large() {
    let (mut activity, id) = (Activity::default(), GroupId::from("g"));
    activity.push(&id, entry(RebalanceCause::GroupTooLarge, 1, MemberIdentity::default(), 0));
    for _ in 0..2 * REBALANCES_MAX {
        activity.push(&id, entry(RebalanceCause::MemberLeft, 2, MemberIdentity::default(), 0));
    }
    let kept = &activity.history(&id).rebalances;
    assert_eq!((kept.len(), kept[0].cause), (REBALANCES_MAX, RebalanceCause::GroupTooLarge as i8));
}

#[test]
fn a_share_group_has_a_history() {
    let mut shard = TestShard::new();
    shard.join_share_group();
    shard.pass(60_000);
    assert_eq!(history(&shard), [("MEMBER_JOINED", 2, 0), ("SESSION_TIMEOUT", 3, 0)]);
}

#[test]
fn the_history_is_bounded_and_ends_with_its_group() {
    let mut shard = TestShard::new();
    assert_eq!(shard.commit("m", 1, 1), Err(ErrorCode::GroupIdNotFound));
    assert!(shard.soft.activity.groups.is_empty());
    shard.commit("", -1, 1).unwrap();
    for n in 0..50 {
        let member = format!("{n}{}", "m".repeat(10_000));
        shard.beat(heartbeat(&member, 0, &[]));
        shard.beat(heartbeat(&member, -1, &[]));
        (0..3).for_each(|_| assert!(shard.commit(&member, 1, 1).is_err()));
    }
    let activity = shard.activity();
    assert_eq!(
        (activity.rebalances.len(), activity.rejected_commits.len()),
        (REBALANCES_MAX, REJECTIONS_MAX)
    );
    assert_eq!(
        (activity.rebalances[0].member.id.len(), activity.rejected_commits[0].count),
        (TEXT_BYTES_MAX, 3)
    );
    shard.pass(2 * RETENTION_MS);
    assert_eq!((shard.activity().rebalances.len(), shard.activity().rejected_commits.len()), (1, 0));
    shard.pass(shard.config.offsets_retention_ms);
    assert!(shard.hard.groups.is_empty() && shard.soft.activity.groups.is_empty());
}

#[test]
fn the_commit_interval_is_measured_and_repeated_offsets_are_timed() {
    let mut shard = TestShard::new();
    let mut commit_after = |ms, offset| {
        shard.pass(ms);
        shard.commit("", -1, offset).unwrap();
        (shard.activity().commit_interval_ms, shard.activity().repeating_ms)
    };
    assert_eq!(commit_after(0, 1), (0, 0));
    assert_eq!(commit_after(60_000, 2), (60_000, 0));
    assert_eq!(commit_after(1000, 2), (45_000, 0), "one early commit does not erase the interval");
    assert_eq!(commit_after(60_000, 2), (60_000, 60_000));
    assert_eq!(commit_after(2 * COMMIT_INTERVAL_MAX_MS, 3), (60_000, 0), "downtime is not an interval");
}
