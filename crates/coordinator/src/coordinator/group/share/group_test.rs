use std::collections::BTreeSet;
use std::sync::Arc;

use uuid::Uuid;

use super::heartbeat::{Around, Decided, heartbeat, initialized, remove};
use super::*;
use crate::coordinator::group::command::{ShareBeat, ShareHeartbeat};
use crate::coordinator::group::modern::{Partitions, TopicIdPartition};
use crate::coordinator::group::record::GroupRecord;
use crate::coordinator::group::state::{GroupId, Hard};
use crate::coordinator::shard::LogRecord as _;
use crate::metadata::test_image::{image_of, topic_records};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::schema::metadata::{MetadataRecord, PartitionRecord, RemoveTopicRecord};
use crate::types::{ErrorCode, TopicId};

struct Machine {
    hard: Hard,
    image: MetadataImage,
    id: GroupId,
    now: Ms,
    /// How long it is from one heartbeat to the next.
    pause_ms: Ms,
    /// How long from one assignment to the next, at least.
    interval_ms: Ms,
    log: Vec<GroupRecord>,
}

impl Machine {
    fn new() -> Machine {
        let image = image_of(&topic_records("t", Uuid::from_u128(7), 4));
        Machine {
            hard: Hard::default(),
            image,
            id: Arc::from("g"),
            now: 10_000,
            pause_ms: 5_000,
            interval_ms: 1_000,
            log: Vec::new(),
        }
    }

    /// One whose members come so often that assignments have to wait for the interval.
    fn of_hasty_members(interval_ms: Ms) -> Machine {
        Machine { pause_ms: 100, interval_ms, ..Machine::new() }
    }

    fn change_cluster(&mut self, records: &[MetadataRecord]) {
        for record in records {
            self.image.apply(record, &mut MetadataDelta::default()).expect("sensible");
        }
    }

    fn group(&self) -> &ShareGroup {
        self.hard.share("g").expect("there")
    }

    fn replay(&mut self, records: Vec<GroupRecord>) {
        for record in records {
            let (key, value) = record.encode().expect("writable");
            let read = GroupRecord::decode(Some(&key), value.as_ref()).expect("readable").expect("known");
            assert_eq!(read, record);
            let GroupRecord::Share(record) = read else { panic!("another record") };
            self.hard.put_share(&record);
            self.log.push(GroupRecord::Share(record));
        }
    }

    fn beat(
        &mut self,
        member: &str,
        member_epoch: i32,
        names: Option<&[&str]>,
    ) -> Result<ShareBeat, ErrorCode> {
        self.now += self.pause_ms;
        let beat = ShareHeartbeat {
            group: self.id.clone(),
            member: member.into(),
            member_epoch,
            rack_id: None,
            names: names.map(|names| names.iter().map(|name| Arc::from(*name)).collect()),
            client_id: "c".into(),
            client_host: "/1.2.3.4".into(),
        };
        let config = ShareGroupConfigs {
            max_size: 3,
            assignment_interval_ms: Bounded { value: self.interval_ms, min: 0, max: Ms::MAX },
            ..ShareGroupConfigs::default()
        };
        let first = BTreeSet::new();
        let around = Around { now: self.now, image: &self.image, config, asks_again: false, first: &first };
        let decided =
            heartbeat(&self.id, self.hard.share("g"), &beat, &around).map_err(|refusal| refusal.error)?;
        let Decided { records, beat } = decided;
        self.replay(records);
        Ok(beat)
    }

    /// Positions have begun.
    fn begin(&mut self, partitions: &[TopicIdPartition]) {
        let id = self.id.clone();
        let records = initialized(&id, self.group(), partitions);
        self.replay(records);
    }

    /// Joins, with positions begun as they are asked for.
    fn join(&mut self, member: &str) -> i32 {
        let beat = self.beat(member, 0, Some(&["t"])).expect("joined");
        self.begin(&beat.initialize);
        self.beat(member, beat.member_epoch, None).expect("known").member_epoch
    }

    /// Sends heartbeats until the member is to read something else, with positions begun as they are asked for. -> its epoch
    /// then, and how many partitions it reads
    fn next_assignment(&mut self, member: &str, mut epoch: i32) -> (i32, usize) {
        for _ in 0..100 {
            let beat = self.beat(member, epoch, None).expect("known");
            self.begin(&beat.initialize);
            epoch = beat.member_epoch;
            if let Some(partitions) = beat.assignment {
                return (epoch, partitions.len());
            }
        }
        panic!("the member hears nothing new");
    }

    fn assigned(&self) -> Vec<usize> {
        self.group().members.values().map(|member| member.assigned.len()).collect()
    }
}

#[test]
fn only_partitions_with_positions_are_assigned() {
    let mut machine = Machine::new();
    let beat = machine.beat("a", 0, Some(&["t", "missing"])).expect("joined");
    assert!(beat.member_epoch > 0);
    assert_eq!(beat.initialize.len(), 4);
    assert_eq!(beat.assignment, Some(Default::default()));
    let again = machine.beat("a", beat.member_epoch, None).expect("known");
    assert_eq!(again.initialize, [], "it was asked already");
    machine.begin(&beat.initialize[..3]);
    let told = machine.beat("a", beat.member_epoch, None).expect("known");
    assert!(told.member_epoch > beat.member_epoch);
    assert_eq!(told.assignment.map(|partitions| partitions.len()), Some(3));
    let quiet = machine.beat("a", told.member_epoch, None).expect("known");
    assert_eq!(quiet.assignment, None, "nothing is new");
    let unheard = machine.beat("a", beat.member_epoch, None).expect("the epoch before");
    assert_eq!(unheard.assignment.map(|partitions| partitions.len()), Some(3), "the answer was lost");
}

#[test]
fn positions_that_are_about_to_begin_are_not_begun_by_the_next_member_again() {
    let mut machine = Machine::new();
    assert_eq!(machine.beat("a", 0, Some(&["t"])).expect("joined").initialize.len(), 4);
    let id = Uuid::from_u128(8);
    machine.change_cluster(&topic_records("u", id, 1));
    let beat = machine.beat("b", 0, Some(&["t", "u"])).expect("joined");
    assert_eq!(beat.initialize, [(TopicId(id), 0)]);
}

#[test]
fn partitions_that_are_added_to_a_topic_are_read_from_their_first_record_on() {
    let mut machine = Machine::new();
    let joined = machine.beat("a", 0, Some(&["t"])).expect("joined");
    assert!(joined.added.is_empty(), "the group says where it begins");
    let topic = TopicId(Uuid::from_u128(7));
    machine.begin(&joined.initialize);
    let added =
        PartitionRecord { partition_id: 4, topic_id: topic.0, replicas: vec![1], ..Default::default() };
    machine.change_cluster(&[added.into()]);
    let beat = machine.beat("a", joined.member_epoch, None).expect("known");
    assert_eq!(beat.initialize, [(topic, 4)]);
    assert_eq!(beat.added, BTreeSet::from([(topic, 4)]));
}

#[test]
fn positions_that_begin_have_an_epoch_of_their_own_unless_an_assignment_is_due() {
    for (interval_ms, epochs) in [(1_000, [3, 4, 5]), (0, [4, 6, 8])] {
        let mut machine = Machine::of_hasty_members(interval_ms);
        let joined = machine.beat("a", 0, Some(&["u", "v"])).expect("joined");
        assert_eq!((joined.member_epoch, joined.assignment), (2, Some(Partitions::none())));
        let (u, v) = (Uuid::from_u128(8), Uuid::from_u128(9));
        machine.change_cluster(&topic_records("u", u, 3));
        assert_eq!(machine.next_assignment("a", 2), (epochs[0], 3), "a first topic");
        machine.change_cluster(&topic_records("v", v, 2));
        assert_eq!(machine.next_assignment("a", epochs[0]), (epochs[1], 5), "another one");
        let added = PartitionRecord { partition_id: 2, topic_id: v, replicas: vec![1], ..Default::default() };
        machine.change_cluster(&[added.into()]);
        assert_eq!(machine.next_assignment("a", epochs[1]), (epochs[2], 6), "a new partition");
        let quiet = machine.beat("a", epochs[2], None).expect("known");
        assert_eq!((quiet.member_epoch, quiet.assignment), (epochs[2], None));
    }
}

#[test]
fn what_is_gone_or_not_wanted_any_more_is_taken_away_before_the_next_assignment() {
    // The epochs: with everything to read, without one topic, and once there is another assignment.
    for (interval_ms, epochs) in [(1_000, [2, 2, 3]), (0, [3, 4, 4])] {
        for is_deleted in [true, false] {
            let mut machine = Machine::of_hasty_members(interval_ms);
            let u = Uuid::from_u128(8);
            machine.change_cluster(&topic_records("u", u, 2));
            let joined = machine.beat("a", 0, Some(&["t", "u"])).expect("joined");
            machine.begin(&joined.initialize);
            assert_eq!(machine.next_assignment("a", joined.member_epoch), (epochs[0], 6));
            let left = if is_deleted {
                machine.change_cluster(&[RemoveTopicRecord { topic_id: u }.into()]);
                machine.beat("a", epochs[0], None)
            } else {
                machine.beat("a", epochs[0], Some(&["t"]))
            };
            let left = left.expect("known");
            assert_eq!((left.member_epoch, left.assignment.map(|of| of.len())), (epochs[1], Some(4)));
            let quiet = machine.beat("a", epochs[1], None).expect("known");
            assert_eq!((quiet.member_epoch, quiet.assignment), (epochs[1], None), "it stays away");
            machine.now += 1_000;
            let later = machine.beat("a", epochs[1], None).expect("known");
            assert_eq!((later.member_epoch, later.assignment), (epochs[2], None));
        }
    }
}

#[test]
fn who_comes_back_reads_nothing_until_the_next_assignment() {
    for (interval_ms, waits) in [(1_000, true), (0, false)] {
        let mut machine = Machine::of_hasty_members(interval_ms);
        let epoch = machine.join("a");
        machine.beat("a", -1, None).expect("left");
        let back = machine.beat("a", 0, Some(&["t"])).expect("joined");
        let told = (back.member_epoch, back.assignment.map(|of| of.len()));
        // Leaving and joining have an epoch each.
        let both = epoch + 2;
        assert_eq!(told, if waits { (epoch, Some(0)) } else { (both, Some(4)) });
        machine.now += 1_000;
        let again = machine.beat("a", 0, Some(&["t"])).expect("joined");
        assert_eq!((again.member_epoch, again.assignment.map(|of| of.len())), (both, Some(4)));
    }
}

#[test]
fn members_share_and_take_over() {
    let mut machine = Machine::new();
    let a = machine.join("a");
    machine.join("b");
    let a = machine.beat("a", a, None).expect("known").member_epoch;
    assert_eq!(machine.assigned(), [2, 2]);
    machine.join("c");
    assert_eq!(machine.beat("d", 0, Some(&["t"])), Err(ErrorCode::GroupMaxSizeReached));
    let a = machine.beat("a", a, None).expect("known").member_epoch;
    let left = machine.beat("c", -1, None).expect("left");
    assert_eq!(left.member_epoch, -1);
    let id = machine.id.clone();
    let records = remove(&id, machine.group(), &"b".into(), &machine.image);
    machine.replay(records);
    machine.beat("a", a, None).expect("known");
    assert_eq!(machine.assigned(), [4]);
}

#[test]
fn who_joins_gets_its_share_and_the_others_keep_theirs() {
    let mut machine = Machine::new();
    machine.join("b");
    machine.join("c");
    let had = machine.group().targets.clone();
    machine.join("a");
    let targets = &machine.group().targets;
    assert_eq!(targets.values().map(|target| target.len()).collect::<Vec<_>>(), [1, 2, 1]);
    for (member, had) in &had {
        assert!(
            targets[member].iter().all(|one| had.contains(one)),
            "{member} gets nothing that was another's"
        );
    }
}

#[test]
fn topics_are_subscribed_to_while_any_member_wants_them() {
    let mut machine = Machine::new();
    let subscribed = |machine: &Machine| -> Vec<String> {
        machine.group().subscribed().map(|name| name.to_string()).collect()
    };
    machine.beat("a", 0, Some(&["t", "u"])).expect("joined");
    let epoch = machine.beat("b", 0, Some(&["t"])).expect("joined").member_epoch;
    assert_eq!(subscribed(&machine), ["t", "u"]);
    machine.beat("a", -1, None).expect("left");
    assert_eq!(subscribed(&machine), ["t"]);
    machine.beat("b", epoch, Some(&["u"])).expect("known");
    assert_eq!(subscribed(&machine), ["u"]);
}

#[test]
fn epochs_fence() {
    let mut machine = Machine::new();
    assert_eq!(machine.beat("a", 5, None), Err(ErrorCode::GroupIdNotFound));
    assert_eq!(machine.beat("a", -1, None), Err(ErrorCode::GroupIdNotFound));
    let epoch = machine.join("a");
    assert_eq!(machine.beat("b", epoch, None), Err(ErrorCode::UnknownMemberId));
    assert_eq!(machine.beat("b", -1, None), Err(ErrorCode::UnknownMemberId));
    assert_eq!(machine.beat("a", epoch + 1, None), Err(ErrorCode::FencedMemberEpoch));
    let before = machine.group().members["a"].epochs.previous;
    assert!(before < epoch);
    assert!(machine.beat("a", before, None).is_ok(), "the answer may have been lost");
    assert!(machine.beat("a", 0, Some(&["t"])).is_ok(), "it comes back");
}

#[test]
fn positions_are_altered_and_forgotten_only_while_nobody_is_there() {
    let mut machine = Machine::new();
    let epoch = machine.join("a");
    let (id, topic) = (machine.id.clone(), TopicId(Uuid::from_u128(7)));
    let topics = offsets::positions(machine.group());
    assert_eq!(topics[&topic].1.len(), 4);
    let mut records = Vec::new();
    assert_eq!(
        offsets::alter(&id, Some(machine.group()), &topics, &mut records),
        Err(ErrorCode::NonEmptyGroup)
    );
    let forgotten = offsets::forget(&id, machine.group(), Some(&[topic]), &machine.image, &mut records);
    assert_eq!(forgotten, Err(ErrorCode::NonEmptyGroup));
    machine.beat("a", -1, None).expect("left");
    let before = machine.group().epochs.group;
    let altered = offsets::alter(&id, Some(machine.group()), &topics, &mut records).expect("empty");
    assert!(altered > before && before > epoch, "leaders of before are fenced");
    machine.replay(std::mem::take(&mut records));
    let gone = offsets::forget(&id, machine.group(), Some(&[topic]), &machine.image, &mut records);
    let gone = gone.expect("empty");
    assert_eq!(gone, topics);
    machine.replay(std::mem::take(&mut records));
    assert!(offsets::positions(machine.group()).is_empty());
    assert!(machine.group().states.deleting.contains_key(&topic));
    offsets::forgotten(&id, machine.group(), &[topic], &mut records);
    machine.replay(records);
    assert!(machine.group().states.deleting.is_empty());
}

#[test]
fn who_alters_the_positions_of_a_group_that_is_not_there_makes_it() {
    let mut machine = Machine::new();
    let (id, topic) = (machine.id.clone(), TopicId(Uuid::from_u128(7)));
    let mut records = Vec::new();
    let fresh = ShareGroup::default().epochs.group;
    assert_eq!(offsets::alter(&id, None, &Topics::new(), &mut records), Ok(fresh));
    assert!(records.is_empty(), "nothing was altered");
    let topics = Topics::from([(topic, ("t".into(), [2].into()))]);
    assert_eq!(offsets::alter(&id, None, &topics, &mut records), Ok(fresh + 1));
    machine.replay(records);
    assert_eq!(offsets::positions(machine.group()), Topics::new(), "nobody keeps them yet");
    machine.begin(&[(topic, 2)]);
    assert_eq!(offsets::positions(machine.group()), topics);
    let beat = machine.beat("a", 0, Some(&["t"])).expect("joined");
    assert_eq!(beat.initialize.len(), 3, "what was set is not begun anew by the first member");
}

#[test]
fn replay_gives_the_group_and_tombstones_take_it_away() {
    let mut machine = Machine::new();
    machine.join("a");
    machine.join("b");
    let mut again = Hard::default();
    for record in &machine.log {
        let GroupRecord::Share(record) = record else { panic!("another record") };
        again.put_share(record);
    }
    assert_eq!(again, machine.hard);
    let mut records = Vec::new();
    tombstones::forget_group(&machine.id, machine.group(), &mut records);
    machine.replay(records);
    assert_eq!(machine.hard, Hard::default());
}
