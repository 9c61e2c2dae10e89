//! Tests of the coordinator's records and decisions.

use std::sync::Arc;

use bytes::Bytes;
use uuid::Uuid;

use super::record::Record;
use super::state::State;
use super::{Command, RemoteLogShard};
use crate::coordinator::shard::{Cx, Entry, LogRecord, Output, Shard, Ticket};
use crate::metadata::MetadataImage;
use crate::metadata::test_image::image_of;
use crate::schema::messages::remote_log::{RemoteLogRequest, RemoteLogResponse};
use crate::schema::metadata::{PartitionRecord, TopicRecord};
use crate::schema::remote_log::{RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord};
use crate::storage::leader_epochs::EpochEntry;
use crate::tiered::SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
use crate::tiered::{DELETED_SEGMENTS_KEPT, PartitionKey, RemoteSegment, SegmentState, View};
use crate::types::{ErrorCode, Offset, Rng, TopicId, murmur2};

const TOPIC_ID: Uuid = Uuid::from_u128(7);
const EPOCH: i32 = 5;
const STATES: [SegmentState; 4] = [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished];

fn key() -> Arc<PartitionKey> {
    Arc::new(PartitionKey { topic_id: TopicId(TOPIC_ID), partition: 0, topic: "t".into() })
}

/// The segment of the ten offsets from `10 * number`.
fn segment(number: i64, state: SegmentState) -> RemoteLogSegmentMetadataRecord {
    let segment = RemoteSegment {
        partition: key(),
        id: Uuid::from_u128(number as u128),
        start: 10 * number,
        end: 10 * number + 10,
        size: 100,
        max_timestamp: 8,
        epochs: vec![EpochEntry { epoch: 4, start_offset: 10 * number }],
        state,
        is_txn_index_empty: true,
        broker: 1,
        created: 9,
        custom_metadata: None,
    };
    segment.to_record()
}

fn write_request(number: i64, expected: SegmentState, state: SegmentState) -> RemoteLogRequest {
    RemoteLogRequest {
        partition: key().to_entry(),
        leader_epoch: EPOCH,
        expected_state: expected as i8,
        segment: Some(segment(number, state)),
        ..Default::default()
    }
}

struct Coordinator {
    state: State,
    cluster: MetadataImage,
    /// The values of the records in the topic.
    log: Vec<Bytes>,
}

impl Coordinator {
    fn new() -> Coordinator {
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC_ID };
        let partition = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC_ID,
            replicas: vec![1],
            leader: 1,
            leader_epoch: EPOCH,
            ..Default::default()
        };
        Coordinator {
            state: State::default(),
            cluster: image_of(&[topic.into(), partition.into()]),
            log: Vec::new(),
        }
    }

    fn append(&mut self, record: &Record) {
        let (key, value) = record.encode().unwrap();
        assert!(key.is_empty());
        let decoded = Record::decode(None, value.as_ref()).unwrap().unwrap();
        assert_eq!(&decoded, record);
        let entry = Entry::Record { producer: None, record: decoded };
        RemoteLogShard::replay(&mut self.state, self.log.len() as Offset, entry);
        self.log.extend(value);
    }

    fn handle(&mut self, command: Command) -> RemoteLogResponse {
        let (mut out, rng) = (Output::default(), &mut Rng::new(1));
        let mut cx =
            Cx { now: 11, monotonic: 0, cluster: &self.cluster, config: &2, max_batch_bytes: 1 << 20, rng };
        RemoteLogShard::handle(&self.state, &mut (), &mut cx, Ticket(1), command, &mut out);
        out.records.iter().for_each(|record| self.append(record));
        out.replies.pop().unwrap().1
    }

    /// The error code of a write, and how many records it appended.
    fn write(&mut self, request: RemoteLogRequest) -> (i16, usize) {
        let before = self.log.len();
        (self.handle(Command::Request(request)).error_code, self.log.len() - before)
    }

    /// Takes a new segment through all states up to `last`.
    fn advance(&mut self, number: i64, last: SegmentState) {
        for i in 0..=last as usize {
            assert_eq!(self.write(write_request(number, STATES[i.saturating_sub(1)], STATES[i])), (0, 1));
        }
    }

    fn changes(&mut self, view: &View) -> RemoteLogResponse {
        let (partition, version, forgotten_to) = (key().to_entry(), view.version, view.forgotten_to);
        self.handle(Command::Request(RemoteLogRequest {
            partition,
            version,
            forgotten_to,
            ..Default::default()
        }))
    }

    /// Updates a view. Returns the size of each page, and whether it was a reset.
    fn update(&mut self, view: &mut View) -> Vec<(usize, bool)> {
        let mut pages = Vec::new();
        loop {
            let page = self.changes(view);
            view.apply(&key(), &page);
            pages.push((page.segments.len(), page.is_reset));
            assert!(pages.len() < 10, "{pages:?}");
            if !page.has_more {
                return pages;
            }
        }
    }
}

#[test]
fn records_have_kafkas_format() {
    let mut coordinator = Coordinator::new();
    coordinator.advance(1, CopyFinished);
    coordinator.handle(Command::StartDeletion(key()));
    let (int, long) = (i32::to_be_bytes, i64::to_be_bytes);
    let partition = [&b"\x02t"[..], TOPIC_ID.as_bytes(), &int(0), &[0]].concat();
    let id = [&partition[..], &1u128.to_be_bytes(), &[0]].concat();
    let epochs = [&[2][..], &int(4), &long(10), &[0]].concat();
    // After the size come null custom metadata, the state, and the tagged field TxnIndexEmpty.
    let started = [
        &[1, 0, 0][..],
        &id,
        &long(10),
        &long(19),
        &int(1),
        &long(8),
        &long(9),
        &epochs,
        &int(100),
        &[0, 0, 1, 0, 1, 1],
    ];
    let finished = [&[1, 1, 0][..], &id, &int(1), &long(11), &[0, 1, 0]];
    let deletion = |state: u8| [&[1, 2, 0][..], &partition, &int(2), &long(11), &[state, 0]].concat();
    assert_eq!(coordinator.log, [started.concat(), finished.concat(), deletion(0), deletion(1)]);

    let decode = |value: &[u8]| Record::decode(None, Some(&Bytes::copy_from_slice(value)));
    let value = started.concat();
    assert!((0..value.len()).all(|len| decode(&value[..len]).is_err()));
    assert!(decode(&[&[0], &value[1..]].concat()).is_err(), "frame version 0");
    assert_eq!(decode(&[1, 3, 0]), Ok(None), "a snapshot record is skipped");
}

#[test]
fn only_valid_transitions_are_written_or_replayed() {
    let valid = [
        (CopyStarted, CopyFinished),
        (CopyStarted, DeleteStarted),
        (CopyFinished, DeleteStarted),
        (DeleteStarted, DeleteFinished),
    ];
    let rejected = (ErrorCode::InvalidUpdateVersion.code(), 0);
    for (from, to) in STATES.into_iter().flat_map(|from| STATES.map(|to| (from, to))) {
        let (mut written, mut replayed, is_valid) =
            (Coordinator::new(), Coordinator::new(), valid.contains(&(from, to)));
        written.advance(1, from);
        let expected = if is_valid || from == to { (0, usize::from(is_valid)) } else { rejected };
        assert_eq!(written.write(write_request(1, from, to)), expected, "{from:?} to {to:?}");
        replayed.advance(1, from);
        replayed.append(&Record::Update(RemoteLogSegmentMetadataUpdateRecord {
            remote_log_segment_id: segment(1, to).remote_log_segment_id,
            remote_log_segment_state: to as i8,
            ..Default::default()
        }));
        replayed.append(&Record::Segment(segment(1, CopyStarted)));
        for mut coordinator in [written, replayed] {
            assert_eq!(
                coordinator.changes(&View::default()).segments,
                [segment(1, if is_valid { to } else { from })]
            );
        }
    }
    for state in &STATES[1..] {
        assert_eq!(
            Coordinator::new().write(write_request(1, CopyStarted, *state)),
            rejected,
            "an unknown segment"
        );
    }
}

#[test]
fn aborting_an_upload_fails_once_it_has_finished() {
    let mut coordinator = Coordinator::new();
    coordinator.advance(1, CopyFinished);
    let abort = write_request(1, CopyStarted, DeleteStarted);
    assert_eq!(coordinator.write(abort), (ErrorCode::InvalidUpdateVersion.code(), 0));
    coordinator.advance(2, CopyStarted);
    assert_eq!(coordinator.write(write_request(2, CopyStarted, DeleteStarted)), (0, 1));
    assert!(coordinator.changes(&View::default()).deleted_to.is_empty(), "no readable record was deleted");
    assert_eq!(coordinator.write(write_request(1, CopyFinished, DeleteStarted)), (0, 1));
    let deleted_to = coordinator.changes(&View::default()).deleted_to;
    assert_eq!(deleted_to.iter().map(|it| (it.leader_epoch, it.offset)).collect::<Vec<_>>(), [(4, 20)]);
}

#[test]
fn former_leaders_deleted_partitions_and_invalid_segments_are_rejected() {
    let mut coordinator = Coordinator::new();
    let mut write = |change: fn(&mut RemoteLogRequest)| {
        let mut request = write_request(1, CopyStarted, CopyStarted);
        change(&mut request);
        coordinator.write(request)
    };
    let unknown = (ErrorCode::UnknownTopicId.code(), 0);
    assert_eq!(write(|it| it.leader_epoch -= 1), (ErrorCode::FencedLeaderEpoch.code(), 0));
    assert_eq!(write(|it| it.partition.id = Uuid::from_u128(8)), unknown);
    assert_eq!(write(|it| it.partition.partition = 1), unknown);
    for change in [
        |it: &mut RemoteLogRequest| it.segment.as_mut().unwrap().end_offset = 9,
        |it: &mut RemoteLogRequest| it.segment.as_mut().unwrap().end_offset = Offset::MAX,
        |it: &mut RemoteLogRequest| it.segment.as_mut().unwrap().segment_size_in_bytes = -1,
        |it: &mut RemoteLogRequest| it.segment.as_mut().unwrap().segment_leader_epochs.clear(),
    ] {
        assert_eq!(write(change), (ErrorCode::InvalidRequest.code(), 0));
    }
    assert_eq!(write(|it| it.leader_epoch += 1), (0, 1), "the coordinator's image may be behind");
    coordinator.handle(Command::FinishDeletion(key()));
    assert_eq!(coordinator.state.partitions(), [key()], "the deletion has not started");
    coordinator.handle(Command::StartDeletion(key()));
    assert_eq!(coordinator.write(write_request(1, CopyStarted, CopyFinished)), unknown);
    coordinator.handle(Command::FinishDeletion(key()));
    assert!(coordinator.state.partitions().is_empty());
}

#[test]
fn changes_come_in_pages_and_a_view_that_missed_forgotten_deletions_is_reset() {
    let (mut coordinator, mut stale) = (Coordinator::new(), View::default());
    (0..2200).for_each(|number| coordinator.advance(number, CopyStarted));
    assert_eq!(coordinator.update(&mut stale), [(2000, false), (200, false)]);
    assert_eq!(coordinator.update(&mut stale), [(0, false)]);
    let (mut current, deleted) = (stale.clone(), DELETED_SEGMENTS_KEPT + 1);
    for number in 0..deleted as i64 {
        assert_eq!(coordinator.write(write_request(number, CopyStarted, DeleteStarted)), (0, 1));
        assert_eq!(coordinator.write(write_request(number, DeleteStarted, DeleteFinished)), (0, 1));
        assert_eq!(coordinator.update(&mut current), [(1, false)]);
    }
    assert_eq!(coordinator.update(&mut stale), [(2000, true), (199, false)]);
    assert!(stale.segments().eq(current.segments()));
    assert_eq!(stale.segments().count(), 2200 - deleted);
    assert_eq!(Coordinator::new().update(&mut current), [(0, true)], "the view is ahead of the topic");
    assert_eq!(current.segments().count(), 0);
}

#[test]
fn the_metadata_partition_is_the_one_that_kafka_chooses() {
    // The halves of the id fold to 3 (high) and 12 (low), and to -1 and i32::MAX, which overflows.
    for (id, partition, hash) in [
        (0x0000_0001_0000_0002_0000_0004_0000_0008, 5, 29_791 + 961 * 12 + 31 * 3 + 5),
        (0xffff_ffff_0000_0000_0000_0000_7fff_ffff, 0, i32::MIN + 29_791 - 961 - 31),
    ] {
        let key = PartitionKey { topic_id: TopicId(Uuid::from_u128(id)), partition, topic: "t".into() };
        for count in [1, 50, 1_000_003] {
            assert_eq!(
                key.metadata_partition(count) as u32,
                (murmur2(&i32::to_be_bytes(hash)) & 0x7fff_ffff) % count
            );
        }
    }
}
