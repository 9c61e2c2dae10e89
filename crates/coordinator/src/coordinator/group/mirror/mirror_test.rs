use super::Accuracy::{self, Clamped, Exact, Provisional};
use super::GroupMirror;
use super::MirrorPhase::{self, Following, Moved};
use super::fixture::{OTHER_TOPIC, TOPIC, image, image_with, state};
use super::rpc::{GroupWrite, GroupsResult, LocalGroup, OffsetsWrite, Position, ShardCall};
use crate::coordinator::group::command::{ConsumerHeartbeat, FetchTopic, OffsetFetch};
use crate::coordinator::group::control::test_shard::{TOKEN, TestShard, heartbeat, join};
use crate::coordinator::group::streams::Topology;
use crate::coordinator::group::streams::command::StreamsHeartbeat;
use crate::coordinator::group::{Command, GroupShard, Reply, offsets};
use crate::coordinator::shard::{Entry, Producer, Shard as _};
use crate::metadata::MetadataDelta;
use crate::schema::groups::Subtopology;
use crate::schema::messages::control_group::ControlAction::{Hold, Pause, Resume, Seek};
use crate::schema::mirror::TopicState::{self, Mirroring, Sealing, Truncating};
use crate::types::{ErrorCode, Offset};

const PRODUCER: Producer = Producer { id: 9, epoch: 0 };

impl TestShard {
    fn mirrored() -> TestShard {
        let mut shard = TestShard::new();
        shard.switch(Mirroring);
        shard
    }

    /// The group follows the source, at offset 10.
    fn following() -> TestShard {
        let mut shard = TestShard::mirrored();
        assert!(shard.copy(Following, Exact, 10));
        shard
    }

    fn switch(&mut self, to: TopicState) {
        let before = std::mem::replace(&mut self.image, image(to));
        let delta = MetadataDelta::between(&before, &self.image);
        self.run(|hard, soft, cx, out| GroupShard::metadata_changed(hard, soft, cx, &delta, out));
    }

    fn call(&mut self, sender: i32, call: ShardCall) -> GroupsResult {
        self.run(|hard, soft, cx, out| super::handle(hard, soft, cx, ("dr", sender), call, out))
    }

    fn local(&mut self) -> LocalGroup {
        self.call(1, ShardCall::Describe(vec!["g".to_owned()])).groups.remove("g").unwrap()
    }

    fn prepare(&mut self, state: GroupMirror, offset: Offset) -> ShardCall {
        let offsets =
            [(TOPIC, [(0, Position { offset, epoch: 3, metadata: "note".to_owned() })].into())].into();
        let topics = vec![self.image.mirrored_topic(TOPIC).unwrap().version()];
        ShardCall::Write(vec![(
            "g".to_owned(),
            GroupWrite { version: self.local().version, topics, state, offsets },
        )])
    }

    fn copy(&mut self, phase: MirrorPhase, accuracy: Accuracy, offset: Offset) -> bool {
        let write = self.prepare(state(phase, accuracy), offset);
        !self.call(1, write).names.is_empty()
    }

    fn rewind(&mut self) {
        self.switch(Truncating);
        let topics = vec![self.image.mirrored_topic(TOPIC).unwrap().version()];
        assert_eq!(self.call(1, ShardCall::Rewind(topics)).error, None);
    }
}

#[test]
fn a_consumer_group_waits_through_a_failover_until_it_has_moved() {
    let mut shard = TestShard::following();
    assert_eq!(shard.beat(heartbeat("m", 0, &[])), (2, vec![]));
    shard.fail_over();
    shard.pass(30_000);
    let reply = shard.send(Command::ConsumerHeartbeat(Box::new(heartbeat("m", 2, &[]))));
    assert!(
        matches!(reply, Some(Reply::ConsumerHeartbeat(Ok(it))) if (it.epoch, it.heartbeat_interval_ms) == (2, 500))
    );
    assert_eq!(&*shard.activity().held_by, "dr");
    assert!(shard.copy(Moved, Exact, 20));
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (3, vec![0, 1]));
    assert_eq!((shard.copy(Following, Exact, 5), shard.offset()), (false, Some(20)));
    shard.commit("m", 3, 25).unwrap();
    shard.beat(heartbeat("m", -1, &[]));
    assert!(shard.local().may_return && !shard.local().may_follow);
}

#[test]
fn a_switch_releases_a_classic_group_even_if_its_coordinator_missed_it() {
    for is_missed in [false, true] {
        let mut shard = TestShard::following();
        let (joined, partitions) = shard.rebalance(join("", "range", &[]), b"");
        assert!(partitions.is_empty());
        if is_missed {
            shard.image = image(Sealing);
            shard.fail_over();
            shard.pass(500);
        } else {
            shard.switch(Sealing);
        }
        assert_eq!(shard.rebalance(join(&joined.member, "range", &[]), b"").1, [0, 1]);
    }
}

#[test]
fn late_and_duplicate_writes_are_rejected() {
    let mut shard = TestShard::following();
    let [first, late] = [20, 15].map(|offset| shard.prepare(state(Following, Clamped), offset));
    assert_eq!([first, late].map(|it| shard.call(1, it).names.len()), [1, 0]);
    let [deposed, after_switch] = [30, 40].map(|offset| shard.prepare(state(Following, Exact), offset));
    assert!(shard.call(2, deposed).error.is_some());
    shard.switch(Sealing);
    assert_eq!((shard.call(1, after_switch).rejected.len(), shard.offset()), (1, Some(20)));
    assert!(shard.hard.is_held("g"), "a clamped offset must first be compared with the log start offset");
}

#[test]
fn a_group_that_commits_here_is_never_overwritten() {
    for mut shard in [TestShard::mirrored(), TestShard::following()] {
        shard.commit("", -1, 7).unwrap();
        shard.fail_over();
        assert_eq!(
            (shard.copy(Following, Exact, 20), shard.offset(), shard.hard.is_held("g")),
            (false, Some(7), false)
        );
        shard.send(Command::Delete(vec!["g".into()]));
        assert!(shard.hard.mirror("g").is_none() && shard.copy(Following, Exact, 20));
    }
    let mut shard = TestShard::following();
    let attempts = [7, 7].map(|offset| shard.commit_as(Some(PRODUCER), "", -1, offset));
    assert_eq!(attempts, [Err(ErrorCode::CoordinatorLoadInProgress), Ok(())]);
    assert!(!shard.copy(Following, Exact, 20));
}

#[test]
fn a_streams_application_waits_in_its_join() {
    let mut shard = TestShard::following();
    let reply = shard.send(Command::Join(join("", "stream", &[])));
    assert!(matches!(reply, Some(Reply::Join(it)) if it.error == ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(shard.local().members, 1);
    assert!(shard.copy(Moved, Exact, 20));
    assert_eq!(shard.rebalance(join("", "stream", &[]), b"").1, [0, 1]);
}

#[test]
fn consumers_do_not_read_a_placeholder() {
    let mut shard = TestShard::mirrored();
    let fetch =
        OffsetFetch { group: "g".into(), member: None, member_epoch: -1, topics: None, require_stable: true };
    for (accuracy, error) in [(Provisional, ErrorCode::UnstableOffsetCommit), (Exact, ErrorCode::None)] {
        assert!(shard.copy(Following, accuracy, 0));
        assert_eq!(offsets::fetch(&shard.hard, &fetch).unwrap()[0].partitions[0].error, error);
    }
    let topics = Some(vec![FetchTopic { name: "t".into(), id: TOPIC, partitions: vec![0] }]);
    let fetch = OffsetFetch { topics, require_stable: false, ..fetch };
    for (accuracy, error) in [(Provisional, Some(ErrorCode::CoordinatorLoadInProgress)), (Exact, None)] {
        assert!(shard.copy(Following, accuracy, 0));
        assert_eq!(offsets::fetch(&shard.hard, &fetch).err(), error);
    }
}

#[test]
fn the_retention_of_copied_offsets_starts_when_the_hold_ends() {
    let mut shard = TestShard::following();
    let retention_ms = shard.config.offsets_retention_ms;
    shard.pass(2 * retention_ms);
    shard.switch(Sealing);
    shard.pass(retention_ms - 1);
    assert_eq!(shard.offset(), Some(10));
    shard.pass(retention_ms);
    assert_eq!(shard.hard, TestShard::new().hard);
}

#[test]
fn a_pause_is_independent_of_the_hold() {
    let mut shard = TestShard::following();
    shard.beat(heartbeat("m", 0, &[]));
    assert_eq!([Hold, Pause, Resume].map(|it| shard.control(it)), [0; 3]);
    let (epoch, partitions) = shard.beat(heartbeat("m", 2, &[]));
    assert!(partitions.is_empty() && shard.hard.offsets.get("g", "t", 1).is_none());
    assert_eq!([Hold, Pause].map(|it| shard.control(it)), [0; 2]);
    assert!(shard.control_as(TOKEN, Seek, 5).is_err() && shard.copy(Moved, Exact, 20));
    let (epoch, partitions) = shard.beat(heartbeat("m", epoch, &[]));
    assert!(partitions.is_empty());
    shard.control(Resume);
    assert_eq!(shard.beat(heartbeat("m", epoch, &[])).1, [0, 1]);
}

#[test]
fn a_failback_rewinds_a_running_group_and_rejects_its_old_position() {
    let mut shard = TestShard::mirrored();
    shard.beat(heartbeat("m", 0, &[]));
    shard.commit("m", 2, 50).unwrap();
    shard.commit_as(Some(PRODUCER), "m", 2, 60).unwrap();
    shard.rewind();
    GroupShard::replay(&mut shard.hard, 100, Entry::EndTxn { producer: PRODUCER, committed: true });
    assert_eq!((shard.commit("m", 2, 50), shard.offset()), (Err(ErrorCode::UnknownMemberId), Some(30)));
    assert!(!shard.copy(Moved, Exact, 40), "the member still owns its partitions");
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (3, vec![]));
    assert!(shard.copy(Moved, Exact, 40));
}

impl TestShard {
    /// Writes the state of the mirror `second`, which has [`OTHER_TOPIC`].
    fn write_second(&mut self, phase: MirrorPhase, is_ready: bool) -> bool {
        let mut call =
            |call| self.run(|hard, soft, cx, out| super::handle(hard, soft, cx, ("second", 1), call, out));
        let version = call(ShardCall::Describe(vec!["g".to_owned()])).groups["g"].version;
        let state = GroupMirror {
            mirror: "second".to_owned(),
            topics: [OTHER_TOPIC].into(),
            is_ready,
            ..state(phase, Exact)
        };
        let offsets =
            [(OTHER_TOPIC, [(0, Position { offset: 4, epoch: -1, metadata: String::new() })].into())].into();
        let write = GroupWrite { version, topics: Vec::new(), state, offsets };
        !call(ShardCall::Write(vec![("g".to_owned(), write)])).names.is_empty()
    }

    /// A write of one offset of a group that is not held.
    fn prepare_offset(&mut self, index: i32, offset: Offset) -> ShardCall {
        let stored = self.local().unheld.unwrap().offsets;
        let version = stored.get(&TOPIC).and_then(|it| it.get(&index)).map(|it| it.version);
        let position = Position { offset, epoch: -1, metadata: String::new() };
        let write = OffsetsWrite {
            topics: Vec::new(),
            offsets: [(TOPIC, [(index, (version, position))].into())].into(),
        };
        ShardCall::CopyOffsets(vec![("g".to_owned(), write)])
    }
}

#[test]
fn a_group_of_two_mirrors_moves_when_both_are_ready() {
    let mut shard = TestShard::following();
    shard.image = image_with(Mirroring, "second");
    let mut join = heartbeat("m", 0, &[]);
    join.names.as_mut().unwrap().push("other".into());
    assert_eq!(shard.beat(join), (2, vec![]));
    assert!(shard.write_second(Following, false));
    shard.fail_over();
    let first = shard.prepare(state(Following, Exact), 15);
    assert!(shard.write_second(Following, false) && !shard.call(1, first).names.is_empty());
    assert!(shard.local().awaits_other_mirror && !shard.copy(Moved, Exact, 20));
    assert!(shard.write_second(Following, true) && shard.copy(Moved, Exact, 20));
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (4, vec![0, 1]));
    assert!(!shard.write_second(Following, false));
}

#[test]
fn a_group_moves_in_the_one_mirror_whose_topics_its_members_read() {
    let mut shard = TestShard::following();
    shard.image = image_with(Mirroring, "second");
    assert_eq!(shard.beat(heartbeat("m", 0, &[])), (2, vec![]));
    assert!(shard.write_second(Following, false));
    assert!(!shard.local().awaits_other_mirror && shard.copy(Moved, Exact, 20));
    assert_eq!(shard.beat(heartbeat("m", 2, &[])), (3, vec![0, 1]));
    assert_eq!((shard.commit("m", 3, 21), shard.hard.holding_mirror("g")), (Ok(()), Some("second")));
    assert!(shard.write_second(Following, false), "the other mirror still copies offsets");
}

#[test]
fn the_switch_of_one_mirror_leaves_the_hold_of_the_other() {
    let mut shard = TestShard::following();
    shard.image = image_with(Mirroring, "second");
    assert!(shard.write_second(Following, false));
    let before = std::mem::replace(&mut shard.image, image_with(Sealing, "second"));
    let delta = MetadataDelta::between(&before, &shard.image);
    shard.run(|hard, soft, cx, out| GroupShard::metadata_changed(hard, soft, cx, &delta, out));
    assert_eq!(shard.local().state.unwrap().phase, MirrorPhase::Released);
    assert_eq!(shard.hard.holding_mirror("g"), Some("second"));
}

#[test]
fn a_single_offset_replaces_neither_a_newer_commit_nor_one_that_a_member_uses() {
    let mut shard = TestShard::following();
    shard.commit("", -1, 7).unwrap();
    let [overtaken, other] = [0, 1].map(|index| shard.prepare_offset(index, 20));
    shard.commit("", -1, 8).unwrap();
    assert_eq!([overtaken, other].map(|it| shard.call(1, it).names.len()), [0, 1]);
    let current = shard.prepare_offset(0, 20);
    assert_eq!((shard.call(1, current).names.len(), shard.offset()), (1, Some(20)));
    let late = shard.prepare_offset(0, 30);
    shard.beat(heartbeat("m", 0, &[]));
    assert_eq!((shard.call(1, late).rejected.len(), shard.offset()), (1, Some(20)));
}

#[test]
fn the_origin_of_an_offset_is_stored_in_a_field_that_other_readers_skip() {
    use crate::coordinator::group::record::GroupRecord;
    use crate::coordinator::shard::LogRecord as _;
    use crate::schema::groups as wire;

    let mut shard = TestShard::following();
    let is_copied = |shard: &mut TestShard| {
        let offset = shard.hard.offsets.get("g", "t", 0).cloned().map(|mut it| {
            it.at = -1;
            it
        });
        let record = GroupRecord::Offset { group: "g".into(), topic: "t".into(), partition: 0, offset };
        let mut written = Vec::new();
        let value_at = record.encode_to(&mut written).unwrap().unwrap();
        let mut key = bytes::Bytes::from(written);
        let value = key.split_off(value_at);
        assert_eq!(GroupRecord::decode(Some(&key), Some(&value)).unwrap(), Some(record));
        let plain = wire::GroupRecord::decode(&key, Some(&value)).unwrap();
        assert!(matches!(plain, wire::GroupRecord::OffsetCommit(_, Some(it)) if it.expire_timestamp == -1));
        let local = shard.local();
        (local.unheld.unwrap().offsets[&TOPIC][&0].is_copied, local.offsets[&TOPIC].is_empty())
    };
    shard.commit("", -1, 7).unwrap();
    let copy = shard.prepare_offset(0, 20);
    shard.call(1, copy);
    shard.fail_over();
    assert_eq!(is_copied(&mut shard), (true, true));
    shard.commit("", -1, 20).unwrap();
    assert_eq!(is_copied(&mut shard), (false, false));
}

#[test]
fn an_equal_commit_keeps_its_metadata_when_it_becomes_a_copy() {
    let mut shard = TestShard::following();
    shard.commit("", -1, 7).unwrap();
    let stored = |shard: &TestShard| {
        shard.hard.offsets.get("g", "t", 0).map(|it| (it.offset, it.leader_epoch, it.metadata.to_string()))
    };
    let before = stored(&shard);
    let version = shard.local().unheld.unwrap().offsets[&TOPIC][&0].version;
    let position = Position { offset: 7, epoch: 42, metadata: "from the source".to_owned() };
    let offsets = [(TOPIC, [(0, (Some(version), position))].into())].into();
    shard.call(
        1,
        ShardCall::CopyOffsets(vec![("g".to_owned(), OffsetsWrite { topics: Vec::new(), offsets })]),
    );
    assert!(shard.local().unheld.unwrap().offsets[&TOPIC][&0].is_copied);
    assert_eq!(stored(&shard), before);
}

#[test]
fn the_hold_of_another_mirror_does_not_turn_a_local_commit_into_a_copy() {
    let mut shard = TestShard::following();
    shard.commit("", -1, 80).unwrap();
    shard.image = image_with(Mirroring, "second");
    // A failback holds every group with an offset on its topics, whatever the group has committed elsewhere.
    let second = GroupMirror {
        mirror: "second".to_owned(),
        topics: [OTHER_TOPIC].into(),
        ..state(Following, Provisional)
    };
    shard.run(|hard, soft, cx, out| {
        super::hold::store(hard, soft, cx, &"g".into(), vec![second], out);
    });
    assert_eq!(shard.hard.holding_mirror("g"), Some("second"));
    assert!(!shard.local().unheld.unwrap().offsets[&TOPIC][&0].is_copied);
}

impl TestShard {
    /// The mirror `second` holds the group for [`OTHER_TOPIC`], and the topic `t` is writable.
    fn held_for_other_topic() -> TestShard {
        let mut shard = TestShard::new();
        shard.image = image_with(TopicState::Stopped, "second");
        assert!(shard.write_second(Following, false));
        shard
    }
}

#[test]
fn a_held_group_is_assigned_its_local_topics_and_commits_on_them() {
    let mut shard = TestShard::held_for_other_topic();
    let both = |epoch, owned| ConsumerHeartbeat {
        names: Some(vec!["other".into(), "t".into()]),
        ..heartbeat("m", epoch, owned)
    };
    assert_eq!(shard.beat(both(0, &[])), (2, vec![0, 1]));
    shard.commit("m", 2, 7).unwrap();
    assert_eq!((shard.offset(), shard.hard.holding_mirror("g")), (Some(7), Some("second")));
    assert!(shard.write_second(Moved, false), "the partitions of a local topic do not delay the move");
    assert_eq!(shard.beat(both(2, &[0, 1])), (3, vec![0, 1, 0, 1]));
}

#[test]
fn a_classic_member_without_a_copy_is_not_held() {
    for assignor in ["range", "stream"] {
        let mut shard = TestShard::held_for_other_topic();
        let (joined, partitions) = shard.rebalance(join("", assignor, &[]), b"");
        assert_eq!((partitions, &*shard.activity().held_by), (vec![0, 1], ""));
        shard.commit(&joined.member, joined.generation, 7).unwrap();
        assert_eq!(shard.hard.holding_mirror("g"), Some("second"));
    }
}

#[test]
fn an_operator_seeks_a_local_topic_of_a_held_group() {
    let mut shard = TestShard::held_for_other_topic();
    let (epoch, _) = shard.beat(heartbeat("m", 0, &[]));
    assert_eq!([Hold, Seek].map(|it| shard.control(it)), [0, 1], "the seek waits for the member");
    let (epoch, _) = shard.beat(heartbeat("m", epoch, &[0, 1]));
    let (epoch, _) = shard.beat(heartbeat("m", epoch, &[]));
    assert_eq!((shard.control(Seek), shard.offset()), (0, Some(5)));
    assert_eq!(shard.beat(heartbeat("m", epoch, &[])).1, [0, 1]);
}

#[test]
fn a_streams_group_waits_only_if_its_topology_reads_a_copy() {
    for (topic, joins) in [("t", true), ("other", false)] {
        let source_topics = vec![topic.into()];
        let subtopologies =
            vec![Subtopology { subtopology_id: "0".into(), source_topics, ..Default::default() }];
        let beat = StreamsHeartbeat {
            group: "g".into(),
            member: "m".into(),
            process_id: Some("p".into()),
            rebalance_timeout_ms: 10_000,
            topology: Some(Topology { epoch: 0, subtopologies }),
            owned: [(); 3].map(|()| Some(Vec::new())),
            ..StreamsHeartbeat::default()
        };
        let reply = TestShard::held_for_other_topic().send(Command::StreamsHeartbeat(Box::new(beat)));
        assert!(matches!(reply, Some(Reply::StreamsHeartbeat(it)) if it.is_ok() == joins), "{topic}");
    }
}
