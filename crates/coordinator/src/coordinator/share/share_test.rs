use std::sync::Arc;

use uuid::Uuid;

use super::command::{Delete, Each, Initialize, Of, Read, Summarize, Summary, Write};
use super::record::ShareRecord;
use super::state::{Hard, overlay};
use super::*;
use crate::coordinator::shard::{Cx, Entry, LogRecord as _, Output, Shard, Ticket};
use crate::metadata::MetadataImage;
use crate::metadata::test_image::{image_of, topic_records};
use crate::types::{ErrorCode, Offset, Rng, TopicId};

fn topic() -> TopicId {
    TopicId(Uuid::from_u128(7))
}

/// A shard with its log.
struct Machine {
    hard: Hard,
    image: MetadataImage,
    config: ShareConfigs,
    log: Vec<ShareRecord>,
    rng: Rng,
}

impl Machine {
    fn new(updates: u32) -> Machine {
        let config = ShareConfigs { update_records_per_snapshot: updates };
        let image = image_of(&topic_records("t", topic().0, 3));
        Machine { hard: Hard::default(), image, config, log: Vec::new(), rng: Rng::new(1) }
    }

    fn ask(&mut self, command: Command) -> Reply {
        let mut out: Output<ShareShard> = Output::default();
        let mut cx = Cx {
            now: 1000,
            monotonic: 0,
            cluster: &self.image,
            config: &self.config,
            max_batch_bytes: 1 << 20,
            rng: &mut self.rng,
        };
        ShareShard::handle(&self.hard, &mut (), &mut cx, Ticket(1), command, &mut out);
        for record in out.records {
            let at = self.log.len() as Offset;
            ShareShard::replay(&mut self.hard, at, Entry::Record { producer: None, record: record.clone() });
            self.log.push(record);
        }
        out.replies.pop().expect("an answer").1
    }

    /// What a new leader of the shard knows, that reads from `from` on.
    fn loaded(&self, from: Offset) -> Hard {
        let mut hard = Hard::default();
        for (at, record) in self.log.iter().enumerate().skip(from as usize) {
            let (key, value) = record.encode().expect("writable");
            let read = ShareRecord::decode(Some(&key), value.as_ref()).expect("readable").expect("known");
            assert_eq!(read, *record);
            ShareShard::replay(&mut hard, at as Offset, Entry::Record { producer: None, record: read });
        }
        hard
    }

    fn initialize(
        &mut self,
        partition: i32,
        state_epoch: i32,
        start_offset: Offset,
    ) -> Result<(), ErrorCode> {
        let what = Initialize { state_epoch, start_offset };
        one(self.ask(Command::Initialize(of(partition, what))))
    }

    fn write(&mut self, partition: i32, write: Write) -> Result<(), ErrorCode> {
        one(self.ask(Command::Write(of(partition, write))))
    }

    fn read(&mut self, partition: i32, leader_epoch: i32) -> Result<command::Found, ErrorCode> {
        match self.ask(Command::Read(of(partition, Read(leader_epoch)))) {
            Reply::Found(each) => first(each),
            other => panic!("{other:?}"),
        }
    }

    fn summary(&mut self, partition: i32) -> Result<Summary, ErrorCode> {
        match self.ask(Command::Summarize(of(partition, Summarize))) {
            Reply::Summaries(each) => first(each),
            other => panic!("{other:?}"),
        }
    }
}

fn of<T>(partition: i32, what: T) -> Of<T> {
    Of { group: "g".into(), partitions: vec![(topic(), partition, what)] }
}

fn first<T>(each: Each<T>) -> Result<T, ErrorCode> {
    each.into_iter().next().expect("one").2
}

fn one(reply: Reply) -> Result<(), ErrorCode> {
    match reply {
        Reply::Done(each) => first(each),
        other => panic!("{other:?}"),
    }
}

fn batch(first: Offset, last: Offset, state: i8, count: i16) -> StateBatch {
    StateBatch { first, last, state, count }
}

fn write(leader_epoch: i32, start_offset: Offset, batches: &[StateBatch]) -> Write {
    Write {
        state_epoch: 0,
        leader_epoch,
        start_offset,
        delivery_complete_count: 0,
        batches: batches.to_vec(),
    }
}

#[test]
fn what_is_not_begun_is_not_read_or_written() {
    let mut machine = Machine::new(500);
    assert_eq!(machine.read(0, 1), Err(ErrorCode::InvalidRequest));
    assert_eq!(machine.write(0, write(1, 0, &[])), Err(ErrorCode::InvalidRequest));
    assert_eq!(machine.summary(0), Ok(Summary::UNINITIALIZED));
    assert_eq!(machine.initialize(9, 0, -1), Err(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(machine.initialize(-1, 0, -1), Err(ErrorCode::InvalidRequest));
    assert_eq!(machine.initialize(0, -1, -1), Err(ErrorCode::InvalidRequest));
    assert!(machine.log.is_empty());
}

/// What is written once is there for all leaders to come.
#[test]
fn states_that_no_leader_or_record_can_hold_are_refused() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 0, 0).expect("new");
    machine.read(0, 1).expect("there");
    let endless = [batch(5, Offset::MAX, 2, 1)];
    assert_eq!(machine.write(0, write(1, 0, &endless)), Err(ErrorCode::InvalidRequest));
    let every_other = |range: std::ops::Range<Offset>| -> Vec<StateBatch> {
        range.map(|i| batch(2 * i, 2 * i, 2, 1)).collect()
    };
    assert_eq!(machine.write(0, write(1, 0, &every_other(0..60_000))), Err(ErrorCode::InvalidRequest));
    assert_eq!(machine.write(0, write(1, 0, &every_other(0..30_000))), Ok(()));
    assert_eq!(machine.write(0, write(1, 0, &every_other(30_000..60_000))), Err(ErrorCode::InvalidRequest));
    assert_eq!(machine.write(0, write(1, 50_000, &[])), Ok(()));
}

#[test]
fn older_leaders_and_older_states_are_fenced() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 3, -1).expect("new");
    let found = machine.read(0, 5).expect("there");
    assert_eq!((found.state_epoch, found.start_offset), (3, -1));
    assert_eq!(machine.read(0, 4), Err(ErrorCode::FencedLeaderEpoch));
    let at = |leader_epoch, state_epoch| Write { state_epoch, ..write(leader_epoch, 10, &[]) };
    assert_eq!(machine.write(0, at(4, 3)), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(machine.write(0, at(5, 2)), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(machine.write(0, at(5, 3)), Ok(()));
    assert_eq!(machine.initialize(0, 2, 0), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(machine.initialize(0, 4, 7), Ok(()));
    assert_eq!(machine.write(0, at(5, 3)), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(machine.write(0, at(4, 4)), Err(ErrorCode::FencedLeaderEpoch), "leaders stay fenced");
    let summary = machine.summary(0).expect("there");
    assert_eq!((summary.state_epoch, summary.leader_epoch, summary.start_offset), (4, 5, 7));
    // The epochs are in the log, and hold after a restart.
    assert_eq!(machine.loaded(0), machine.hard);
}

#[test]
fn a_beginning_that_comes_twice_forgets_nothing() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 3, 0).expect("new");
    machine.read(0, 1).expect("there");
    let read = Write { state_epoch: 3, ..write(1, 10, &[batch(12, 19, 2, 1)]) };
    machine.write(0, read).expect("begun");
    for start_offset in [-1, 0, 10] {
        assert_eq!(machine.initialize(0, 3, start_offset), Ok(()));
        let found = machine.read(0, 1).expect("there");
        assert_eq!((found.start_offset, found.batches), (10, vec![batch(12, 19, 2, 1)]));
    }
    assert_eq!(machine.initialize(0, 4, -1), Ok(()));
    let found = machine.read(0, 1).expect("there");
    assert_eq!((found.start_offset, found.batches), (-1, vec![]), "another epoch begins anew");
}

#[test]
fn deleting_forgets_and_may_be_repeated() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 0, 5).expect("new");
    for _ in 0..2 {
        assert_eq!(one(machine.ask(Command::Delete(of(0, Delete)))), Ok(()));
        assert_eq!(machine.summary(0), Ok(Summary::UNINITIALIZED));
    }
    assert_eq!(machine.log.len(), 2);
}

#[test]
fn who_knows_the_state_of_a_deleted_group_does_not_write_to_that_of_the_next() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 7, 100).expect("new");
    machine.read(0, 0).expect("there");
    let late = Write { state_epoch: 7, ..write(0, 110, &[]) };
    machine.write(0, late.clone()).expect("in order");
    // That may come to the same epoch.
    for state_epoch in [2, 7] {
        machine.ask(Command::Delete(of(0, Delete)));
        machine.initialize(0, state_epoch, -1).expect("new");
        assert_eq!(machine.summary(0).expect("there").leader_epoch, 0);
        assert_eq!(machine.write(0, late.clone()), Err(ErrorCode::FencedStateEpoch));
    }
    assert_eq!(machine.read(0, 0).expect("there").start_offset, -1);
    assert_eq!(machine.write(0, late), Ok(()), "it knows this one now");
}

#[test]
fn a_delayed_write_does_not_undo_acknowledgements() {
    // The delayed write becomes a snapshot in the first case and an update in the second.
    for updates in [0, 500] {
        let mut machine = Machine::new(updates);
        machine.initialize(0, 0, 0).expect("new");
        machine.read(0, 1).expect("initialized");
        let newer = write(1, 20, &[batch(22, 23, 2, 2), batch(26, 26, 4, 1)]);
        machine.write(0, Write { delivery_complete_count: 3, ..newer }).expect("accepted");
        machine.write(0, write(1, 10, &[batch(10, 29, 0, 1)])).expect("accepted");
        let found = machine.read(0, 2).expect("initialized");
        assert_eq!(found.start_offset, 20);
        let expected = [
            batch(20, 21, 0, 1),
            batch(22, 23, 2, 2),
            batch(24, 25, 0, 1),
            batch(26, 26, 4, 1),
            batch(27, 29, 0, 1),
        ];
        assert_eq!(found.batches, expected);
        assert_eq!(machine.summary(0).expect("initialized").delivery_complete_count, 3);
        assert_eq!(machine.loaded(0), machine.hard);
    }
}

#[test]
fn only_a_later_delivery_lowers_the_complete_count_at_one_start_offset() {
    for updates in [0, 500] {
        let mut machine = Machine::new(updates);
        machine.initialize(0, 0, 0).expect("new");
        machine.read(0, 1).expect("initialized");
        let mut count_after = |delivery_complete_count: i32, written: StateBatch| {
            let what = Write { delivery_complete_count, ..write(1, 20, &[written]) };
            machine.write(0, what).expect("accepted");
            machine.summary(0).expect("initialized").delivery_complete_count
        };
        assert_eq!(count_after(3, batch(22, 24, 2, 1)), 3);
        assert_eq!(count_after(1, batch(22, 22, 2, 1)), 3, "a delayed acknowledgement");
        assert_eq!(count_after(0, batch(20, 29, 0, 1)), 3, "a delayed release");
        assert_eq!(count_after(2, batch(24, 24, 0, 2)), 2, "the release of a later delivery");
    }
}

#[test]
fn later_batches_lie_over_earlier_ones() {
    let mut batches = Vec::new();
    overlay(&mut batches, &[batch(0, 99, 0, 1)], 0);
    overlay(&mut batches, &[batch(10, 19, 2, 1)], 0);
    assert_eq!(batches, [batch(0, 9, 0, 1), batch(10, 19, 2, 1), batch(20, 99, 0, 1)]);
    overlay(&mut batches, &[batch(20, 29, 2, 1), batch(5, 9, 2, 1)], 0);
    assert_eq!(batches, [batch(0, 4, 0, 1), batch(5, 29, 2, 1), batch(30, 99, 0, 1)]);
    overlay(&mut batches, &[batch(25, 40, 0, 1)], 27);
    assert_eq!(batches, [batch(27, 99, 0, 1)], "joined, and cut off before the start");
    overlay(&mut batches, &[batch(0, 10, 4, 1), batch(40, 30, 4, 1)], 27);
    assert_eq!(batches, [batch(27, 99, 0, 1)], "what is done or runs backwards says nothing");
}

/// Whatever is written: what is read back is the last word on each unsettled record, a new leader of the shard knows the same,
/// also from the oldest snapshot that counts alone, and the log before that grows no longer than it must.
#[test]
fn replay_gives_the_state_from_the_oldest_snapshot_on() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let mut machine = Machine::new(rng.below(6) as u32);
        let mut model = vec![[(0i8, 0i16); 40]; 3];
        let mut starts = [0i64; 3];
        for partition in 0..3 {
            machine.initialize(partition, 0, 0).expect("new");
            machine.read(partition, 1).expect("there");
        }
        for _ in 0..120 {
            let partition = rng.below(3) as usize;
            let mut batches = Vec::new();
            for _ in 0..rng.below(4) {
                let first = rng.below(40) as i64;
                let last = (first + rng.below(8) as i64).min(39);
                let state = [0, 2, 3, 4][rng.below(4) as usize];
                batches.push(batch(first, last, state, rng.below(4) as i16));
            }
            starts[partition] = starts[partition].max(rng.below(40) as i64 - 30);
            let before = model[partition];
            for one in &batches {
                for offset in one.first..=one.last {
                    let (state, count) = before[offset as usize];
                    let is_settled = matches!(state, 2 | 4) && count >= one.count;
                    if !is_settled {
                        model[partition][offset as usize] = (one.state, one.count);
                    }
                }
            }
            machine.write(partition as i32, write(1, starts[partition], &batches)).expect("in order");
            if rng.below(20) == 0 {
                machine.read(partition as i32, 1).expect("there");
            }
        }
        assert_eq!(machine.loaded(0), machine.hard, "seed {seed}");
        let Reply::Redundant(from) = machine.ask(Command::Redundant) else { panic!("another answer") };
        let (late, all) = (machine.loaded(from), machine.hard.clone());
        for (key, state) in &all.states {
            let same = &late.states[key];
            assert_eq!(
                (&same.batches, same.start_offset),
                (&state.batches, state.start_offset),
                "seed {seed}"
            );
        }
        for partition in 0..3usize {
            let found = machine.read(partition as i32, 1).expect("there");
            for batch in &found.batches {
                for offset in batch.first..=batch.last {
                    assert!(offset >= starts[partition]);
                    assert_eq!(model[partition][offset as usize], (batch.state, batch.count), "seed {seed}");
                }
            }
            assert!(found.batches.is_sorted_by(|a, b| a.last < b.first), "seed {seed}");
        }
    }
}

#[test]
fn states_that_lie_far_back_are_written_anew() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 0, 0).expect("new");
    machine.initialize(1, 0, 0).expect("new");
    machine.read(1, 1).expect("there");
    assert_eq!(machine.ask(Command::SnapshotCold), Reply::Snapshots(0));
    for _ in 0..10_001 {
        machine.write(1, write(1, 0, &[])).expect("in order");
    }
    assert_eq!(machine.ask(Command::Redundant), Reply::Redundant(0));
    assert_eq!(machine.ask(Command::SnapshotCold), Reply::Snapshots(1));
    let Reply::Redundant(from) = machine.ask(Command::Redundant) else { panic!("another answer") };
    assert!(from > 9_000, "{from}");
    assert_eq!(machine.ask(Command::SnapshotCold), Reply::Snapshots(0));
}

#[test]
fn keys_have_kafkas_form() {
    let key = ShareKey { group: Arc::from("a:b"), topic: topic(), partition: 3 };
    assert_eq!(key.to_string(), "a:b:AAAAAAAAAAAAAAAAAAAABw:3");
    assert_eq!(ShareKey::parse(&key.to_string()), Some(key));
    for bad in ["", "g:3", "g:AAAA:3", ":AAAAAAAAAAAAAAAAAAAABw:3", "g:AAAAAAAAAAAAAAAAAAAABw:-1"] {
        assert_eq!(ShareKey::parse(bad), None, "{bad}");
    }
}

#[test]
fn records_are_reopened_once_and_a_delayed_write_cannot_close_them() {
    let mut machine = Machine::new(500);
    machine.initialize(0, 3, 0).unwrap();
    machine.read(0, 1).unwrap();
    let batch = |first, last, state, count| StateBatch { first, last, state, count };
    let batches = vec![batch(100, 101, 0, 1), batch(102, 104, 2, 1)];
    let progress = Write { state_epoch: 3, leader_epoch: 1, start_offset: 100, delivery_complete_count: 3, batches };
    machine.write(0, progress.clone()).unwrap();

    let request = reopen::request(3, 1, &[7, 103]);
    assert_eq!(machine.write(0, request.clone()), Ok(()));
    assert_eq!(machine.write(0, request), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(machine.write(0, progress), Err(ErrorCode::FencedStateEpoch));
    assert_eq!(machine.write(0, reopen::request(4, 0, &[8])), Err(ErrorCode::FencedLeaderEpoch));

    let found = machine.read(0, 1).unwrap();
    assert_eq!((found.state_epoch, found.start_offset), (4, 7));
    let available = found.batches.iter().filter(|it| it.state == 0);
    assert_eq!(available.copied().collect::<Vec<_>>(), [batch(7, 7, 0, 0), batch(100, 101, 0, 1), batch(103, 103, 0, 0)]);
    assert_eq!(machine.summary(0).unwrap().delivery_complete_count, 94);
    assert_eq!(machine.loaded(0), machine.hard);
}
