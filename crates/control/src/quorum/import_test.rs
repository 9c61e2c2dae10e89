//! Controllers that start on the metadata logs of a stopped Kafka cluster.

use super::*;
use crate::env::disk::replace_file;
use crate::metadata::MetadataDelta;
use crate::metadata::versions::METADATA_VERSION_MAX;
use crate::quorum::log::MetadataLog;
use crate::quorum::snapshot::{Content, SnapshotId};
use crate::quorum::types::{Payload, term_of};

/// Kafka's log has one topic record at each offset, in batches of this size.
const BATCH_RECORDS: Offset = 5;
/// Epoch 1 ends here, and epoch 3 follows. A deposed leader may have written on in epoch 2.
const EPOCH_END: Offset = 60;

/// One node's share of the log.
#[derive(Clone, Copy)]
struct KafkaLog {
    start: Offset,
    /// The end offset of its snapshot; 0 for none.
    snapshot: Offset,
    end: Offset,
    /// The epoch of its records from [`EPOCH_END`] on.
    last_epoch: LeaderEpoch,
}

fn kafka_log(start: Offset, snapshot: Offset, end: Offset) -> KafkaLog {
    KafkaLog { start, snapshot, end, last_epoch: 3 }
}

fn log_dir() -> PathBuf {
    Path::new(DIR).join(METADATA_LOG_DIR)
}

fn topic_name(offset: Offset, epoch: LeaderEpoch) -> String {
    format!("kafka-{offset:03}-{epoch}")
}

impl KafkaLog {
    fn epoch_at(&self, offset: Offset) -> LeaderEpoch {
        if offset < EPOCH_END { 1 } else { self.last_epoch }
    }

    fn record(&self, offset: Offset) -> MetadataRecord {
        let name = topic_name(offset, self.epoch_at(offset));
        TopicRecord { name, topic_id: Uuid::from_u128(10_000 + offset as u128) }.into()
    }

    /// Writes segments of four batches, the snapshot, and a `quorum-state` in Kafka's field order.
    fn write(&self, disk: &SimDisk) {
        let dir = log_dir();
        disk.create_dir_all(&dir).unwrap();
        let batch = |base: Offset| {
            let records: Vec<_> = (base..base + BATCH_RECORDS).map(|offset| self.record(offset)).collect();
            let payload = Payload::Normal(propose::encode(&records, METADATA_VERSION_MAX).unwrap());
            batches::encode(&payload, base, self.epoch_at(base), 7, (1, &BTreeMap::new()))
        };
        let bases: Vec<Offset> = (self.start..self.end).step_by(BATCH_RECORDS as usize).collect();
        replace_file(disk, &dir.join(format!("{:020}.log", self.start)), &[]).unwrap();
        for segment in bases.chunks(4) {
            let bytes: Vec<u8> = segment.iter().copied().flat_map(batch).collect();
            replace_file(disk, &dir.join(format!("{:020}.log", segment[0])), &bytes).unwrap();
        }
        if self.snapshot > 0 {
            let mut image = MetadataImage::empty();
            for offset in 0..self.snapshot {
                image.apply(&self.record(offset), &mut MetadataDelta::default()).unwrap();
            }
            let id = SnapshotId { end: self.snapshot, epoch: self.epoch_at(self.snapshot - 1) };
            let bytes = snapshot::to_bytes(&Content { image, membership: None }, id.epoch, 7).unwrap();
            snapshot::write(disk, &dir, id, &bytes).unwrap();
        }
        let state = format!(
            r#"{{"leaderId":-1,"leaderEpoch":{},"votedId":-1,"votedDirectoryId":"AAAAAAAAAAAAAAAAAAAAAA","data_version":1}}"#,
            self.last_epoch
        );
        replace_file(disk, &dir.join("quorum-state"), state.as_bytes()).unwrap();
        disk.settle();
    }
}

fn open(disk: &SimDisk) -> Result<MetadataLog, MetadataLogError> {
    MetadataLog::open(Arc::new(disk.clone()), &log_dir(), 1 << 20)
}

/// Asserts that the log has the records of `kafka` from its snapshot on, each at the index that equals its offset.
fn assert_imported(log: &MetadataLog, kafka: KafkaLog) {
    let entries = log.entries(0, u64::MAX).unwrap();
    let found: Vec<_> = entries
        .iter()
        .map(|it| (it.log_id.index(), term_of(&it.log_id), it.payload.content.clone()))
        .collect();
    let entry = |offset: Offset| {
        let records = propose::encode(&[kafka.record(offset)], METADATA_VERSION_MAX).unwrap();
        (offset as u64, kafka.epoch_at(offset) as u64, Payload::Normal(records))
    };
    assert_eq!(found, (kafka.snapshot..kafka.end).map(entry).collect::<Vec<_>>());
    assert_eq!(log.contents.end_offset(), kafka.end.max(kafka.snapshot));
}

/// Starts all controllers but `late`, then that one, then restarts all. Each must have the log of the first leader.
async fn continue_from(logs: [KafkaLog; 3], late: NodeId, rng: Rng) {
    let mut cluster = Cluster::new(3, rng);
    for (id, log) in (1..).zip(logs) {
        log.write(&cluster.machines[&id].disk);
        // With inconsistent indexes openraft panics and the run hangs, so a copy is checked first.
        let copy = SimDisk::new();
        log.write(&copy);
        assert_imported(&open(&copy).unwrap(), log);
    }
    for id in (1..=3).filter(|id| *id != late) {
        cluster.start(id).await;
    }
    let leader = cluster.leader().await;
    let position = |id: NodeId| {
        let log = logs[id as usize - 1];
        let end = log.end.max(log.snapshot);
        (log.epoch_at(end - 1), end)
    };
    assert_eq!(Some(position(leader)), cluster.running().into_iter().map(position).max());
    let (kept, end) = (logs[leader as usize - 1], position(leader).1);
    let expected: Vec<String> = (0..end).map(|offset| topic_name(offset, kept.epoch_at(offset))).collect();
    cluster.propose(leader, 3).await;
    cluster.start(late).await;
    for _ in 0..2 {
        let leader = cluster.leader().await;
        let last = cluster.propose(leader, 3).await;
        cluster.wait_for(&[1, 2, 3], last).await;
        for id in 1..=3 {
            let image = cluster.quorum(id).image();
            let names = image.topics().iter().map(|topic| topic.name.to_string());
            assert_eq!(names.filter(|name| name.starts_with("kafka")).collect::<Vec<_>>(), expected);
            cluster.assert_has_topics(id, cluster.topics);
        }
        for id in 1..=3 {
            cluster.crash(id).await;
        }
        for id in 1..=3 {
            cluster.start(id).await;
        }
    }
}

#[test]
fn any_majority_continues_logs_that_start_and_end_at_different_offsets() {
    let deposed = KafkaLog { last_epoch: 2, ..kafka_log(20, 25, 120) };
    for logs in [
        [kafka_log(0, 0, 100), kafka_log(20, 35, 100), kafka_log(80, 80, 100)],
        [kafka_log(0, 10, 90), kafka_log(40, 70, 100), kafka_log(15, 15, 95)],
        // The first log ends before the others start, and the last one is only a snapshot.
        [kafka_log(0, 0, 30), kafka_log(60, 65, 90), kafka_log(90, 90, 90)],
        [deposed, kafka_log(0, 0, 80), kafka_log(40, 70, 75)],
        // The first controller stopped after it fetched a snapshot and before it truncated its log.
        [kafka_log(0, 70, 30), kafka_log(0, 0, 80), kafka_log(40, 70, 80)],
    ] {
        for late in 1..=3 {
            simulate(late as u64..late as u64 + 1, |rng| continue_from(logs, late, rng));
        }
    }
}

#[test]
fn a_broker_follows_from_its_own_kafka_log_and_imports_it_only_once() {
    simulate(0..2, async |rng| {
        let mut cluster = Cluster::new(3, rng);
        for id in 1..=3 {
            kafka_log(20, 25, 100).write(&cluster.machines[&id].disk);
            cluster.start(id).await;
        }
        let broker = Machine::new(Uuid::from_u128(4));
        kafka_log(70, 70, 70).write(&broker.disk);
        cluster.machines.insert(4, broker);
        cluster.observe(4, 4).await;
        let leader = cluster.leader().await;
        let records = [cluster.topic(0), cluster.topic(0)];
        let last = cluster.quorum(leader).propose_now(&records).await.unwrap();
        cluster.until_kept(4, last, leader).await;
        assert_eq!(cluster.quorum(4).image().topics().len(), 102);
        cluster.stop(4).await;

        let log = open(&cluster.machines[&4].disk).unwrap();
        let on_leader =
            cluster.quorum(leader).voter().unwrap().log.with_log(|log| log.entry_before(last + 1));
        assert_eq!(log.contents.entry_before(last + 1), on_leader);
        assert_eq!(log.contents.entry_before(last), None, "ottla's batch of two records was split");
    });
}

#[test]
fn the_snapshots_of_a_broker_keep_the_voters_for_kafka() {
    simulate(0..1, async |rng| {
        let mut cluster = Cluster::started(3, rng).await;
        let leader = cluster.leader().await;
        cluster.wait_until_named().await;
        cluster.snapshot_bytes = 1;
        // After the restart the voters are only in the broker's own snapshot.
        for _ in 0..2 {
            cluster.observe(4, 4).await;
            let last = cluster.propose(leader, 3).await;
            cluster.until_kept(4, last, leader).await;
            cluster.stop(4).await;
            let disk = &cluster.machines[&4].disk;
            let newest = snapshot::list(disk, &log_dir()).unwrap().pop().unwrap();
            assert_eq!(newest.end, last + 1);
            let stored = StoredMetadata::read(disk, Path::new(DIR)).unwrap().unwrap();
            assert_eq!(stored.voters, Some(vec![1, 2, 3]));
        }
    });
}

#[test]
fn a_log_that_ottla_has_voted_on_keeps_its_bytes_and_indexes() {
    let disk = SimDisk::new();
    kafka_log(0, 10, 20).write(&disk);
    quorum_state::write(&disk, &log_dir(), &types::Vote::new(3, RaftId(1)), Uuid::nil()).unwrap();
    let segment = || read_file(&disk, &log_dir().join(format!("{:020}.log", 0)), 1 << 20).unwrap();
    let before = segment();
    assert_eq!(open(&disk).unwrap().contents.last_log_id(), Some(types::log_id(1, 3)));
    assert_eq!(segment(), before);
}

#[test]
fn a_start_file_from_an_earlier_migration_is_replaced() {
    for kafka in [kafka_log(0, 0, 40), kafka_log(40, 50, 80)] {
        let disk = SimDisk::new();
        kafka.write(&disk);
        replace_file(&disk, &log_dir().join("ottla-log-start"), b"0\n10 4 1\n").unwrap();
        assert_imported(&open(&disk).unwrap(), kafka);
    }
}

#[test]
fn a_corrupt_snapshot_fails_the_import_before_any_segment_is_deleted() {
    let disk = SimDisk::new();
    kafka_log(0, 50, 80).write(&disk);
    replace_file(&disk, &SnapshotId { end: 50, epoch: 1 }.path(&log_dir()), b"corrupt").unwrap();
    let before = disk.list(&log_dir()).unwrap();
    let error = open(&disk).err().unwrap().to_string();
    assert!(error.contains(".checkpoint"), "{error}");
    assert_eq!(disk.list(&log_dir()).unwrap(), before);
}

#[test]
fn an_import_survives_a_power_loss_at_every_step() {
    for kafka in [kafka_log(0, 25, 70), kafka_log(0, 70, 30)] {
        for call in 1.. {
            let disk = SimDisk::new();
            kafka.write(&disk);
            disk.lose_power_at(disk.calls() + call);
            drop(open(&disk));
            let has_finished = !disk.is_without_power();
            disk.crash(&mut Rng::new(call));
            assert_imported(&open(&disk).unwrap(), kafka);
            if has_finished {
                assert!(call > 10, "{call}");
                break;
            }
        }
    }
}
