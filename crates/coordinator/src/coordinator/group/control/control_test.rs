use super::steps::{FENCE_MS, HOLD_LEASE_MS};
use super::test_shard::{TOKEN, TestShard, heartbeat, join};
use crate::coordinator::group::command::{ConsumerHeartbeat, Join, Leave};
use crate::coordinator::group::{Command, GroupShard, Reply};
use crate::coordinator::shard::{Entry, Producer, Shard as _};
use crate::schema::groups as wire;
use crate::schema::messages::consumer_start::StartResult;
use crate::schema::messages::control_group::ControlAction::{Cancel, Check, Hold, Pause, Resume, Seek, Wait};
use crate::types::ErrorCode::{
    self, IllegalGeneration, RebalanceInProgress, StaleMemberEpoch, UnknownMemberId,
};

const PRODUCER: Producer = Producer { id: 9, epoch: 0 };

/// A consumer group whose member `m` owns both partitions in epoch 2, and has committed offset 50.
fn consumer_group() -> TestShard {
    let mut shard = TestShard::new();
    assert_eq!(shard.beat(heartbeat("m", 0, &[])), (2, vec![0, 1]));
    shard.commit("m", 2, 50).unwrap();
    shard
}

/// The same group, paused in epoch 3.
fn paused_consumer_group() -> TestShard {
    let mut shard = consumer_group();
    shard.control(Hold);
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (3, vec![]));
    assert_eq!(shard.control(Pause), 0);
    shard
}

/// A classic group whose member owns both partitions in generation 1, and has committed offset 50.
fn classic_group(assignor: &str) -> (TestShard, String) {
    let mut shard = TestShard::new();
    let member = shard.rebalance(join("", assignor, &[]), b"").0.member.to_string();
    shard.commit(&member, 1, 50).unwrap();
    (shard, member)
}

fn rejection(shard: &mut TestShard) -> String {
    let written = shard.log.len();
    let [check, hold] = [Check, Hold].map(|action| shard.control_as(TOKEN, action, 5).unwrap_err());
    assert_eq!((&check, shard.log.len()), (&hold, written), "nothing is changed");
    check.message.unwrap().into()
}

#[test]
fn a_seek_waits_for_the_revocation_and_outlasts_stale_commits() {
    let mut shard = consumer_group();
    shard.control(Hold);
    assert_eq!(shard.beat(heartbeat("m", 2, &[0, 1])), (2, vec![]));
    assert_eq!((shard.control(Seek), shard.offset()), (1, Some(50)));
    assert_eq!(shard.commit("m", 2, 60), Ok(()), "the commit during the revocation counts");
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (3, vec![]));
    assert_eq!(shard.commit("m", 3, 60), Ok(()), "repeating it is harmless");
    assert_eq!((shard.control(Seek), shard.offset()), (0, Some(5)));
    shard.fail_over();
    assert_eq!([2, 3].map(|epoch| shard.commit("m", epoch, 60)), [Err(UnknownMemberId); 2]);
    assert_eq!(shard.beat(heartbeat("m", 3, &[])), (4, vec![0, 1]));
    assert_eq!(shard.commit("m", 2, 60), Err(UnknownMemberId), "clients would retry STALE_MEMBER_EPOCH");
    assert_eq!(shard.commit("m", 4, 6), Ok(()));
    assert_eq!((shard.control(Seek), shard.offset()), (0, Some(6)), "a repeated request has no effect");
    for _ in 0..10 {
        shard.pass(FENCE_MS / 10);
        shard.beat(heartbeat("m", 4, &[0, 1]));
    }
    assert_eq!((shard.hard.control("g").cloned(), shard.commit("m", 2, 60)), (None, Err(StaleMemberEpoch)));
}

#[test]
fn a_pause_outlasts_failovers_new_members_and_seeks() {
    let mut shard = paused_consumer_group();
    shard.fail_over();
    shard.pass(HOLD_LEASE_MS + 1);
    assert_eq!(shard.beat(heartbeat("m", 3, &[])), (3, vec![]));
    assert_eq!(shard.beat(heartbeat("new", 0, &[])), (4, vec![]));
    assert!(shard.control_as(TOKEN + 1, Seek, 7).unwrap().was_paused);
    assert_eq!((shard.control(Cancel), shard.offset(), shard.hard.is_paused("g")), (0, Some(7), true));
    shard.control(Resume);
    assert_eq!(shard.commit("m", 3, 60), Err(UnknownMemberId));
    assert_eq!(
        [("m", 3), ("new", 4)].map(|(id, epoch)| shard.beat(heartbeat(id, epoch, &[])).1.len()),
        [1, 1]
    );
}

#[test]
fn a_hold_expires_unless_its_client_renews_it() {
    let mut shard = consumer_group();
    shard.control(Hold);
    shard.beat(heartbeat("m", 2, &[]));
    assert_eq!(shard.control_as(TOKEN + 1, Hold, 0).unwrap_err().error, ErrorCode::ReassignmentInProgress);
    shard.pass(HOLD_LEASE_MS - 1);
    shard.control(Wait);
    shard.pass(HOLD_LEASE_MS - 1);
    shard.fail_over();
    shard.pass(HOLD_LEASE_MS - 1);
    assert!(shard.hard.is_held("g"));
    shard.pass(1);
    assert_eq!(shard.beat(heartbeat("m", 3, &[])), (4, vec![0, 1]));
    assert_eq!(shard.control_as(TOKEN, Seek, 5).unwrap_err().error, ErrorCode::InvalidRequest);
    assert_eq!((shard.offset(), shard.hard.control("g")), (Some(50), None));
}

#[test]
fn transactions_cannot_undo_a_seek() {
    let mut shard = consumer_group();
    shard.commit_as(Some(PRODUCER), "m", 2, 70).unwrap();
    assert_eq!(shard.activity().topics[0].partitions[0].pending_producer_id, PRODUCER.id);
    shard.control(Hold);
    shard.beat(heartbeat("m", 2, &[]));
    for (member, epoch, offset) in [("m", 2, 80), ("m", 3, 50), ("", -1, 80)] {
        assert_eq!(shard.commit_as(Some(PRODUCER), member, epoch, offset), Err(IllegalGeneration));
    }
    shard.control(Seek);
    GroupShard::replay(&mut shard.hard, 1000, Entry::EndTxn { producer: PRODUCER, committed: true });
    assert_eq!(shard.offset(), Some(5));
}

#[test]
fn a_static_member_that_is_away_does_not_delay_a_seek() {
    let beat = |epoch| ConsumerHeartbeat { instance_id: Some("i".into()), ..heartbeat("m", epoch, &[]) };
    let mut shard = TestShard::new();
    shard.beat(beat(0));
    shard.beat(beat(-2));
    shard.control(Hold);
    assert_eq!(shard.control(Seek), 0);
    assert_eq!(shard.beat(beat(0)), (4, vec![0, 1]));
    assert_eq!((shard.commit("m", 2, 60), shard.offset()), (Err(UnknownMemberId), Some(5)));
}

#[test]
fn an_eager_group_gets_its_partitions_back_after_a_failover() {
    let (mut shard, member) = classic_group("range");
    shard.control(Hold);
    shard.fail_over();
    assert_eq!((shard.control(Seek), shard.commit(&member, 1, 60)), (1, Ok(())));
    assert_eq!(shard.rebalance(join(&member, "range", &[]), b"").1, [0; 0]);
    assert_eq!((shard.control(Seek), shard.offset()), (0, Some(5)));
    shard.fail_over();
    assert_eq!([1, 2].map(|generation| shard.commit(&member, generation, 60)), [Err(RebalanceInProgress); 2]);
    assert_eq!(shard.activity().awaited_members.len(), 1, "the empty generation does not stand");
    assert_eq!(shard.rebalance(join(&member, "range", &[]), b"").1, [0, 1]);
    assert_eq!(
        [2, 3].map(|generation| shard.commit(&member, generation, 6)),
        [Err(IllegalGeneration), Ok(())]
    );
}

#[test]
fn a_cooperative_member_owns_its_partitions_until_it_rejoins_without_them() {
    let (mut shard, member) = classic_group("cooperative-sticky");
    shard.control(Hold);
    assert_eq!(shard.rebalance(join(&member, "cooperative-sticky", &[0, 1]), b"").1, [0; 0]);
    assert_eq!((shard.control(Pause), shard.commit(&member, 2, 60)), (1, Ok(())));
    shard.rebalance(join(&member, "cooperative-sticky", &[]), b"");
    assert_eq!((shard.control(Pause), shard.commit(&member, 3, 70)), (0, Err(RebalanceInProgress)));
}

#[test]
fn a_seek_waits_until_the_stored_generation_has_no_owner() {
    let (mut shard, member) = classic_group("range");
    shard.control(Hold);
    assert!(
        shard
            .send(Command::Join(Join { requires_known_member_id: true, ..join("", "range", &[]) }))
            .is_some()
    );
    shard.send(Command::Leave(Leave { group: "g".into(), members: vec![(member.into(), None)] }));
    assert_eq!((shard.control(Seek), shard.offset()), (1, Some(50)));
    shard.pass(11_000);
    assert_eq!((shard.control(Seek), shard.offset()), (0, Some(5)));
}

#[test]
fn a_static_classic_member_that_restarts_during_a_pause_gets_nothing() {
    let static_join = |member: &str| Join { instance_id: Some("i".into()), ..join(member, "range", &[]) };
    let mut shard = TestShard::new();
    let member = shard.rebalance(static_join(""), b"").0.member;
    shard.control(Hold);
    shard.rebalance(static_join(&member), b"");
    assert_eq!(shard.control(Pause), 0);
    let (joined, partitions) = shard.rebalance(static_join(""), b"");
    assert_eq!((partitions, &shard.hard.classic("g").unwrap().leader), (vec![], &None));
    shard.control(Resume);
    assert_eq!(shard.rebalance(static_join(&joined.member), b"").1, [0, 1]);
}

#[test]
fn a_paused_group_stays_paused_when_it_changes_its_protocol() {
    let (mut shard, member) = classic_group("range");
    shard.control(Hold);
    shard.rebalance(join(&member, "range", &[]), b"");
    shard.control(Pause);
    assert_eq!(shard.beat(heartbeat("m", 0, &[])).1, [0; 0]);
    shard.beat(heartbeat("m", -1, &[]));
    assert!(shard.hard.classic("g").is_some());
    assert_eq!(shard.rebalance(join(&member, "range", &[]), b"").1, [0; 0]);
}

#[test]
fn the_offsets_of_a_paused_group_do_not_expire() {
    let mut shard = paused_consumer_group();
    let retention_ms = shard.config.offsets_retention_ms;
    shard.pass(2 * retention_ms);
    let waiting = shard.send(Command::Join(join("", "stream", &[])));
    assert!(matches!(waiting, Some(Reply::Join(it)) if it.error == ErrorCode::CoordinatorLoadInProgress));
    shard.control(Resume);
    shard.pass(retention_ms - 1);
    assert_eq!(shard.offset(), Some(50));
    shard.pass(retention_ms);
    assert_eq!(shard.hard, Default::default());
}

#[test]
fn deleting_a_paused_group_ends_the_pause() {
    let mut shard = paused_consumer_group();
    shard.beat(heartbeat("m", -1, &[]));
    shard.send(Command::Delete(vec!["g".into()]));
    assert_eq!(shard.hard, Default::default());
}

#[test]
fn a_coordinator_that_skips_the_control_record_assigns_the_partitions_again() {
    let mut shard = paused_consumer_group();
    let is_unknown = |(key, value): &&(_, Option<_>)| {
        matches!(wire::GroupRecord::decode(key, value.as_ref()).unwrap(), wire::GroupRecord::Unknown { .. })
    };
    let skipped: Vec<_> = shard.log.iter().filter(is_unknown).map(|it| &it.0[..]).collect();
    assert_eq!(skipped, [b"\x27\x10\0\x01g"; 2]);
    let control = shard.hard.control("g").cloned();
    shard.hard.put_control("g".into(), None);
    shard.fail_over();
    assert_eq!(shard.beat(heartbeat("m", 3, &[])), (4, vec![0, 1]));
    shard.hard.put_control("g".into(), control);
    shard.fail_over();
    assert_eq!(
        shard.beat(heartbeat("m", 4, &[0, 1])),
        (4, vec![]),
        "a coordinator that knows it pauses the group again"
    );
}

#[test]
fn a_seek_that_exceeds_a_batch_moves_nothing() {
    let mut shard = paused_consumer_group();
    shard.max_batch_bytes = 100;
    assert_eq!(shard.control_as(TOKEN, Seek, 5).unwrap_err().error, ErrorCode::InvalidCommitOffsetSize);
    assert_eq!(shard.offset(), Some(50));
}

#[test]
fn groups_that_cannot_be_paused_or_moved_are_rejected_with_the_reason() {
    assert!(rejection(&mut TestShard::new()).contains("not found"));
    let connect = Join { protocol_type: "connect".into(), ..join("", "sessioned", &[]) };
    for (join, reason) in [
        (connect, "'connect'"),
        (join("", "stream", &[]), "Kafka Streams"),
        (join("", "own", &[]), "assignor 'own'"),
    ] {
        let mut shard = TestShard::new();
        shard.rebalance(join, b"tasks");
        assert!(rejection(&mut shard).contains(reason));
    }
    let mut shard = TestShard::new();
    shard.commit("", -1, 1).unwrap();
    assert!(rejection(&mut shard).contains("without being members"));

    let mut shard = consumer_group();
    shard.commit_as(Some(PRODUCER), "", -1, 1).unwrap();
    assert!(rejection(&mut shard).contains("without being a member"));
    shard.pass(60_000);
    shard.commit("", -1, 1).unwrap();
    assert_eq!(shard.control(Check), 0, "one reset by an admin client is no obstacle");
    shard.commit("", -1, 2).unwrap();
    assert!(rejection(&mut shard).contains("without being a member"));
    shard.beat(heartbeat("m", 0, &[]));
    assert_eq!(shard.control(Check), 0, "a group with members rejects such commits");

    let mut shard = TestShard::new();
    shard.join_share_group();
    assert!(rejection(&mut shard).contains("share group"));
}

fn offsets(shard: &TestShard) -> Vec<i64> {
    shard.hard.offsets.of("g").unwrap()["t"].values().map(|it| it.offset).collect()
}

fn start(log_start_offset: i64, client_start_offset: i64) -> Option<StartResult> {
    Some(StartResult { log_start_offset, high_watermark: 100, client_start_offset })
}

#[test]
fn a_hold_commits_where_the_owner_began_or_else_the_log_start() {
    for (client_start, expected, warnings) in [(30, 30, 0), (3, 10, 0), (-1, 10, 1)] {
        for mut shard in [consumer_group(), classic_group("range").0, classic_group("cooperative-sticky").0] {
            shard.pass(700);
            let survey = shard.survey(Hold);
            assert_eq!((survey.active_ms, survey.partitions.len()), (Some(700), 1));
            assert_eq!(survey.partitions[0].owner, Some(("client".into(), "/host".into())));
            shard.start = start(10, client_start);
            assert_eq!(shard.control_as(TOKEN, Hold, 0).unwrap().warnings.len(), warnings);
            shard.fail_over();
            assert_eq!((offsets(&shard), shard.survey(Resume).active_ms), (vec![50, expected], None));
        }
    }
}

#[test]
fn a_hold_is_rejected_if_a_partition_without_an_offset_has_no_leader() {
    let mut shard = consumer_group();
    shard.start = None;
    assert!(shard.control_as(TOKEN, Hold, 0).unwrap_err().message.unwrap().contains("t-1"));
    assert_eq!((offsets(&shard), shard.hard.is_held("g")), (vec![50], false));
}

#[test]
fn a_partition_that_is_added_during_a_hold_gets_an_offset_however_the_hold_ends() {
    for end in [Some(Resume), Some(Cancel), Some(Seek), None] {
        let mut shard = consumer_group();
        shard.control(Hold);
        shard.beat(heartbeat("m", 2, &[]));
        shard.add_third_partition();
        shard.fail_over();
        match end {
            Some(action) => assert_eq!(shard.control(action), 0),
            None => shard.pass(HOLD_LEASE_MS),
        }
        assert_eq!((&offsets(&shard)[1..], shard.hard.is_held("g")), (&[0, 0][..], false), "{end:?}");
    }
}

#[test]
fn a_resume_moves_an_offset_that_retention_has_passed_and_warns() {
    let mut shard = paused_consumer_group();
    shard.start = start(20, -1);
    let warnings = shard.control_as(TOKEN, Resume, 0).unwrap().warnings;
    assert_eq!((offsets(&shard), warnings.len()), (vec![50, 20], 1));
    assert!(warnings[0].message.starts_with("Offsets 0 to 19 of t-1 were deleted"));
}

#[test]
fn a_hold_waits_for_the_transaction_that_has_the_first_offset_of_a_partition() {
    for (committed, expected) in [(true, 70), (false, 30)] {
        let mut shard = TestShard::new();
        shard.start = start(0, 30);
        shard.beat(heartbeat("m", 0, &[]));
        shard.commit_as(Some(PRODUCER), "m", 2, 70).unwrap();
        assert_eq!(shard.control_as(TOKEN, Hold, 0).unwrap_err().error, ErrorCode::UnstableOffsetCommit);
        assert!(!shard.hard.is_held("g"));
        GroupShard::replay(&mut shard.hard, 1000, Entry::EndTxn { producer: PRODUCER, committed });
        shard.control(Hold);
        assert_eq!(offsets(&shard), [expected, 30]);
    }
}
