use std::collections::BTreeSet;
use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;
use uuid::Uuid;

use super::epochs::EPOCHS_FILE;
use super::*;
use crate::env::Env;
use crate::env::disk::{OpenMode, read_file, replace_file};
use crate::quorum::batches;
use crate::quorum::snapshot::{self, SnapshotId};
use crate::quorum::types::{
    Entry, EntryPayload, Membership, Payload, RaftId, Records, Voter, log_id, membership,
};
use crate::schema::quorum::KRaftVersionRecord;
use crate::sim::disk::{Call, Fault, SimDisk};
use crate::types::Rng;
use crate::wire::batch::Batch;
use crate::wire::control::ControlType;
use crate::wire::records::BatchBuilder;

fn open(dir: &Path) -> Result<MetadataLog, MetadataLogError> {
    MetadataLog::open(Env::os().disk, dir, 2048)
}

fn normal(index: u64, sizes: &[usize]) -> Entry {
    let values: Vec<Bytes> = sizes.iter().map(|size| Bytes::from(vec![index as u8; *size])).collect();
    Entry {
        log_id: log_id(1 + index / 10, index),
        payload: Payload::Normal(Records(Arc::from(values))).into(),
    }
}

fn append(log: &mut MetadataLog, entries: Vec<Entry>) {
    log.append(entries, 1, 1, &BTreeMap::new()).unwrap();
    log.file_to_sync().unwrap().sync().unwrap();
}

fn last_segment(dir: &Path) -> PathBuf {
    let mut names: Vec<String> = Env::os().disk.list(dir).unwrap().into_iter().map(|e| e.name).collect();
    names.retain(|name| name.ends_with(".log"));
    dir.join(names.pop().unwrap())
}

fn indexes(log: &MetadataLog) -> Vec<u64> {
    log.entries(0, u64::MAX).unwrap().iter().map(|e| e.log_id.index()).collect()
}

#[test]
fn a_torn_end_is_cut_and_damage_before_it_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, (0..3).map(|i| normal(i, &[40, 50])).collect());
    let whole_end = log.segments.last_key_value().unwrap().1.len;
    append(&mut log, vec![normal(3, &[100])]);
    drop(log);
    let path = last_segment(dir.path());
    let disk = Env::os().disk;
    let file = disk.open(&path, OpenMode::Write).unwrap();
    let len = file.len().unwrap();
    // Every cut within the last batch leaves the first three, and the log goes on.
    for cut in [whole_end + 1, whole_end + 61, len - 1] {
        file.set_len(cut).unwrap();
        let mut log = open(dir.path()).unwrap();
        assert_eq!(indexes(&log), [0, 1, 2]);
        assert_eq!(log.contents.end_offset(), 6);
        append(&mut log, vec![normal(3, &[100])]);
        assert_eq!(file.len().unwrap(), len);
    }
    // Zeros at the end are pages that were never written.
    file.set_len(len + 4000).unwrap();
    assert_eq!(indexes(&open(dir.path()).unwrap()), [0, 1, 2, 3]);
    assert_eq!(file.len().unwrap(), len);
    // One wrong byte with whole batches behind it is damage.
    file.write_at(80, &[IoSlice::new(&[0xff])]).unwrap();
    let error = open(dir.path()).err().unwrap();
    assert!(matches!(error, MetadataLogError::Damaged { position: 0, .. }), "{error}");
}

#[test]
fn a_purged_log_keeps_its_indexes_and_offsets() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, (0..60).map(|i| normal(i, &[100, 1])).collect());
    assert!(log.segments.len() > 3);
    log.purge(log_id(4, 35), None).unwrap();
    assert_eq!((log.contents.start_offset(), log.contents.end_offset()), (72, 120));
    let first_segment = *log.segments.first_key_value().unwrap().0;
    assert!(first_segment > 0 && first_segment <= 72);
    drop(log);
    let mut log = open(dir.path()).unwrap();
    assert_eq!(log.contents.purged(), Some(log_id(4, 35)));
    assert_eq!(indexes(&log), (36..60).collect::<Vec<_>>());
    assert_eq!(log.contents.base_offset_of(36), Some(72));
    assert_eq!(log.contents.entry_before(72), Some(log_id(4, 35)));
    assert_eq!(log.contents.entry_before(74), Some(log_id(4, 36)));
    assert_eq!(log.contents.entry_before(120), log.contents.last_log_id());
    assert_eq!(log.contents.entry_before(73), None);
    // All of it, and then on.
    log.purge(log_id(6, 59), None).unwrap();
    assert_eq!(log.contents.last_log_id(), Some(log_id(6, 59)));
    append(&mut log, vec![normal(60, &[5])]);
    drop(log);
    let log = open(dir.path()).unwrap();
    assert_eq!((indexes(&log), log.contents.start_offset(), log.contents.end_offset()), (vec![60], 120, 121));
    assert_eq!(log.segments.len(), 1);
}

#[test]
fn control_batches_come_back() {
    let dir = tempfile::tempdir().unwrap();
    let voter = |n| Voter {
        directory: Uuid::from_u128(n),
        endpoints: vec![("CONTROLLER".into(), "host".into(), 9093)],
    };
    let one = membership([(1, voter(1))]);
    let nodes: BTreeMap<RaftId, Voter> = (1..5).map(|n| (RaftId(n), voter(n as u128))).collect();
    let configs = vec![BTreeSet::from([RaftId(1)]), BTreeSet::from([RaftId(1), RaftId(2), RaftId(3)])];
    let joint = Membership::new(configs, nodes).unwrap();
    let payloads = [
        Payload::Membership(one),
        Payload::Blank,
        Payload::Membership(joint),
        Payload::Control { records: 3, membership: None },
    ];
    let entries: Vec<Entry> = payloads
        .into_iter()
        .enumerate()
        .map(|(i, payload)| Entry { log_id: log_id(1, i as u64), payload: payload.into() })
        .collect();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, entries.clone());
    drop(log);
    let log = open(dir.path()).unwrap();
    assert_eq!(log.entries(0, 10).unwrap(), entries);
    assert_eq!(log.contents.end_offset(), 8);
}

/// Who is told that it is damaged takes it away.
#[test]
fn what_a_newer_release_has_written_is_not_called_damaged() {
    let dir = tempfile::tempdir().unwrap();
    let mut level = bytes::BytesMut::new();
    KRaftVersionRecord { version: 0, k_raft_version: 2 }.encode(&mut level, 0).unwrap();
    let mut batch = BatchBuilder::new(0).leader_epoch(1).control();
    batch.append(0, Some(&ControlType::KRaftVersion.key()), Some(&level));
    let content = Payload::Control { records: 1, membership: None };
    let payload = EntryPayload { content, batch: Some(batch.finish().into()) };
    append(&mut open(dir.path()).unwrap(), vec![Entry { log_id: log_id(1, 0), payload }]);
    let error = open(dir.path()).err().unwrap();
    assert!(matches!(error, MetadataLogError::Newer { .. }), "{error}");

    let dir = tempfile::tempdir().unwrap();
    replace_file(&*Env::os().disk, &dir.path().join("ottla-log-start"), b"1\n5 6 7\n").unwrap();
    let error = open(dir.path()).err().unwrap();
    assert!(matches!(error, MetadataLogError::Newer { .. }), "{error}");
}

#[test]
fn a_leader_change_has_the_version_that_kafka_reads() {
    let voters = BTreeMap::from([(1, Voter::default()), (2, Voter::default())]);
    let bytes = batches::encode(&Payload::Blank, 5, 3, 0, (2, &voters));
    let batch = Batch::first_of(&bytes).unwrap();
    let mut records = crate::wire::records::Records::of(&batch).unwrap();
    let mut value = Bytes::copy_from_slice(records.next().unwrap().unwrap().value.unwrap());
    let message = crate::schema::quorum::LeaderChangeMessage::decode(&mut value, 0).unwrap();
    assert!(value.is_empty());
    assert_eq!((message.version, message.leader_id, message.voters.len()), (0, 2, 2));
    assert_eq!(message.granting_voters.len(), 1);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Whatever is appended, truncated and purged: what is opened is what was there, and a file cut anywhere opens to a
    /// prefix.
    #[test]
    fn what_was_written_comes_back(
        steps in prop::collection::vec((0..8u8, 1..40usize), 1..30),
        cut in 0..600u64,
    ) {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path()).unwrap();
        let mut model: Vec<Entry> = Vec::new();
        let mut purged = 0;
        for (kind, n) in steps {
            let next = log.contents.next_index();
            match kind {
                0..=4 => {
                    let new: Vec<Entry> = (next..next + n as u64 % 5 + 1).map(|i| normal(i, &[n, 1])).collect();
                    model.extend(new.clone());
                    append(&mut log, new);
                }
                5 => {
                    let keep = purged + (next - purged).saturating_sub(n as u64);
                    let last = if keep == 0 { None } else { Some(keep - 1) };
                    let last = last.map(|i| model[i as usize].log_id);
                    log.truncate_after(last).unwrap();
                    model.truncate(keep as usize);
                }
                6 if next > purged => {
                    let upto = purged + (n as u64) % (next - purged);
                    log.purge(model[upto as usize].log_id, None).unwrap();
                    purged = upto + 1;
                }
                _ => {
                    drop(log);
                    log = open(dir.path()).unwrap();
                }
            }
            prop_assert_eq!(log.entries(0, u64::MAX).unwrap(), &model[purged as usize..]);
            prop_assert_eq!(log.contents.end_offset(), 2 * model.len() as i64);
        }
        drop(log);
        if model.len() as u64 > purged {
            let file = Env::os().disk.open(&last_segment(dir.path()), OpenMode::Write).unwrap();
            let len = file.len().unwrap();
            file.set_len(len.saturating_sub(cut)).unwrap();
            let log = open(dir.path()).unwrap();
            let left = log.entries(0, u64::MAX).unwrap();
            prop_assert_eq!(&left[..], &model[purged as usize..][..left.len()]);
        }
    }
}

#[test]
fn the_epochs_for_kafka_are_written_anew_where_a_power_loss_took_them() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = open(dir.path()).unwrap();
    append(&mut log, vec![normal(0, &[40]), normal(1, &[40])]);
    let disk = Env::os().disk;
    let path = dir.path().join(EPOCHS_FILE);
    let whole = read_file(&*disk, &path, 1000).unwrap();
    assert_eq!(whole, b"0\n1\n1 0\n");
    drop(log);
    // It is not synced: its content may be missing, or all of it.
    for left in [Some(0), Some(3), None] {
        match left {
            Some(len) => disk.open(&path, OpenMode::Write).unwrap().set_len(len).unwrap(),
            None => disk.remove_file(&path).unwrap(),
        }
        open(dir.path()).unwrap();
        assert_eq!(read_file(&*disk, &path, 1000).unwrap(), whole);
    }
}

#[test]
fn a_disk_that_others_have_filled_does_not_end_the_log() {
    let disk = SimDisk::new();
    let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    let mut log = open();
    append(&mut log, vec![normal(0, &[100])]);
    disk.set_capacity(Some(disk.used()));
    // Of another epoch, too, whose file finds no room.
    append(&mut log, (1..100).map(|i| normal(i, &[1000])).collect());
    assert!(log.give_back_room() && disk.used() < 200_000);
    disk.set_capacity(None);
    drop(log);
    assert_eq!(indexes(&open()).len(), 100);
}

#[test]
fn a_log_that_begins_a_file_keeps_its_room() {
    let disk = SimDisk::new();
    let mut log = MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    append(&mut log, vec![normal(0, &[100])]);
    log.purge(log_id(1, 0), None).unwrap();
    // Others fill the disk before anything more is written.
    disk.set_capacity(Some(disk.used()));
    append(&mut log, (1..100).map(|i| normal(i, &[1000])).collect());
}

#[test]
fn a_new_log_has_space_for_its_first_entries_after_a_power_loss() {
    for seed in 0..16 {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
        open().reserve_if_new().unwrap();
        disk.set_capacity(Some(disk.used()));
        disk.crash(&mut Rng::new(seed));
        let mut log = open();
        log.lend_room(|| crate::env::disk::replace_file(&disk, Path::new("/m/vote"), b"1")).unwrap();
        append(&mut log, (0..100).map(|i| normal(i, &[1000])).collect());
    }
}

#[test]
fn a_new_log_on_a_full_disk_opens_and_is_written_later() {
    let disk = SimDisk::new();
    let mut log = MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    disk.set_room_for_files(false);
    log.reserve_if_new().unwrap();
    disk.set_room_for_files(true);
    append(&mut log, vec![normal(0, &[100])]);
    assert_eq!(indexes(&log), [0]);
}

#[test]
fn the_space_reserved_in_an_empty_segment_survives_a_power_loss() {
    for seed in 0..16 {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
        let mut log = open();
        append(&mut log, vec![normal(0, &[100])]);
        log.purge(log_id(1, 0), None).unwrap();
        if seed % 2 == 1 {
            // The start truncates a torn first batch, which drops the reservation and makes it again.
            let file = &log.segments.last_key_value().unwrap().1.file;
            file.write_at(0, &[IoSlice::new(b"half a batch")]).unwrap();
            log = open();
        }
        drop(log);
        disk.crash(&mut Rng::new(seed));
        disk.set_capacity(Some(disk.used()));
        append(&mut open(), (1..100).map(|i| normal(i, &[1000])).collect());
    }
}

#[test]
fn a_log_whose_torn_end_is_cut_keeps_its_room() {
    let disk = SimDisk::new();
    let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    let mut log = open();
    append(&mut log, vec![normal(0, &[100])]);
    let end = log.segments.last_key_value().unwrap().1.len;
    drop(log);
    let file = disk.open(&Path::new("/m").join(segment_name(0)), OpenMode::Write).unwrap();
    file.write_at(end, &[IoSlice::new(b"half a batch")]).unwrap();
    disk.set_capacity(Some(disk.used()));
    let mut log = open();
    // Others fill what was free meanwhile.
    disk.set_capacity(Some(disk.used()));
    append(&mut log, (1..100).map(|i| normal(i, &[1000])).collect());
}

#[test]
fn a_log_that_has_lost_its_room_takes_also_less_than_it_wants() {
    let disk = SimDisk::new();
    let mut log = MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    append(&mut log, vec![normal(0, &[100])]);
    // As after a power loss just behind a vote that was lent some.
    assert!(log.give_back_room());
    disk.set_capacity(Some(disk.used() + (1 << 20) - 1));
    append(&mut log, vec![normal(1, &[100])]);
    // Others fill what is left.
    disk.set_capacity(Some(disk.used()));
    append(&mut log, (2..100).map(|i| normal(i, &[1000])).collect());
}

#[test]
fn a_log_is_shortened_on_a_full_disk_and_goes_on() {
    let disk = SimDisk::new();
    let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20).unwrap();
    let mut log = open();
    append(&mut log, (0..10).map(|i| normal(i, &[100])).collect());
    disk.set_capacity(Some(disk.used()));
    log.purge(log_id(1, 5), None).unwrap();
    append(&mut log, (10..20).map(|i| normal(i, &[100])).collect());
    drop(log);
    assert_eq!(indexes(&open()), (6..20).collect::<Vec<_>>());
}

#[test]
fn a_power_loss_while_entries_are_cut_leaves_no_hole() {
    for (call, seed) in (1..40).flat_map(|call| (0..6).map(move |seed| (call, seed))) {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 2048);
        let mut log = open().unwrap();
        append(&mut log, (0..60).map(|i| normal(i, &[100, 1])).collect());
        assert!(log.segments.len() > 3);
        disk.settle();
        disk.lose_power_at(disk.calls() + call);
        let is_cut = log.truncate_after(Some(log_id(1, 5))).is_ok();
        drop(log);
        disk.crash(&mut Rng::new(seed));
        let log = open().unwrap_or_else(|e| panic!("call {call}, seed {seed}: {e}"));
        let left = indexes(&log);
        assert!(left.len() >= 6 && left.iter().copied().eq(0..left.len() as u64), "{left:?}");
        assert!(left.len() == 6 || !is_cut, "call {call}, seed {seed}: {left:?}");
    }
}

#[test]
fn a_power_loss_while_entries_are_written_takes_only_those() {
    for seed in 0..200 {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20);
        let mut log = open().unwrap();
        append(&mut log, (0..3).map(|i| normal(i, &[100])).collect());
        disk.settle();
        // Of those that were not synced the disk may have any part.
        log.append((3..10).map(|i| normal(i, &[700])), 1, 1, &BTreeMap::new()).unwrap();
        drop(log);
        disk.crash(&mut Rng::new(seed));
        let log = open().unwrap_or_else(|e| panic!("seed {seed}: {e}"));
        let left = indexes(&log);
        assert!(left.len() >= 3 && left.iter().copied().eq(0..left.len() as u64), "seed {seed}: {left:?}");
    }
}

#[test]
fn entries_that_are_loaded_after_a_failed_sync_survive_a_power_loss() {
    // The power fails at each call of the open.
    for call in 1.. {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1 << 20);
        let mut log = open().unwrap();
        append(&mut log, (0..3).map(|i| normal(i, &[100])).collect());
        disk.settle();
        log.append((3..10).map(|i| normal(i, &[700])), 1, 1, &BTreeMap::new()).unwrap();
        disk.inject(Fault { path_contains: ".log".into(), call: Call::Sync, after: 0, times: 1 });
        log.file_to_sync().unwrap().sync().unwrap_err();
        drop(log);
        disk.kill();
        disk.lose_power_at(disk.calls() + call);
        let is_open = open().is_ok();
        disk.crash(&mut Rng::new(call));
        let left = indexes(&open().unwrap()).len();
        assert!(left >= if is_open { 10 } else { 3 }, "call {call}: {left} entries");
        if is_open {
            break;
        }
    }
}

#[test]
fn what_a_snapshot_shows_to_have_been_synced_is_never_cut() {
    let (disk, dir) = (SimDisk::new(), Path::new("/m"));
    let open = || MetadataLog::open(Arc::new(disk.clone()), dir, 1 << 20);
    let mut log = open().unwrap();
    append(&mut log, (0..6).map(|i| normal(i, &[1500])).collect());
    drop(log);
    // A sector within the fourth entry that the disk has never written, whatever it said.
    let file = disk.open(&dir.join(segment_name(0)), OpenMode::Write).unwrap();
    file.write_at(10 * 512, &[IoSlice::new(&[0; 512])]).unwrap();
    let id = SnapshotId { end: 4, epoch: 1 };
    snapshot::write(&disk, dir, id, b"snapshot").unwrap();
    let error = open().err().unwrap();
    assert!(matches!(error, MetadataLogError::Damaged { .. }), "{error}");
    // Without the snapshot it may be what a power loss has left.
    disk.remove_file(&id.path(dir)).unwrap();
    assert_eq!(indexes(&open().unwrap()), [0, 1, 2]);
}

#[test]
fn a_power_loss_while_a_log_is_emptied_leaves_all_of_it_or_nothing() {
    for (call, seed) in (8..36).flat_map(|call| (0..40).map(move |seed| (call, seed))) {
        let disk = SimDisk::new();
        let open = || MetadataLog::open(Arc::new(disk.clone()), Path::new("/m"), 1024);
        let mut log = open().unwrap();
        append(&mut log, (0..20).map(|i| normal(i, &[100, 1])).collect());
        assert!(log.segments.len() > 2);
        disk.settle();
        let mut rng = Rng::new(seed);
        disk.lose_power_at(disk.calls() + 5 + rng.below(15));
        // A snapshot of another history ends within what is there.
        let is_emptied = log.reset_to(log_id(7, 12), 25).is_ok();
        drop(log);
        disk.crash(&mut rng);
        // And once more, while the next start clears away what is left.
        disk.lose_power_at(disk.calls() + call);
        drop(open());
        disk.crash(&mut rng);
        let log = open().unwrap_or_else(|e| panic!("call {call}, seed {seed}: {e}"));
        let left = (indexes(&log).len(), log.contents.start_offset(), log.contents.end_offset());
        let is_whole = left == (20, 0, 40) && !is_emptied;
        assert!(is_whole || left == (0, 25, 25), "call {call}, seed {seed}: {left:?}");
    }
}

#[test]
fn an_epoch_that_restarted_is_repaired_only_in_the_log_of_an_only_voter() {
    for count in [1, 3] {
        let dir = tempfile::tempdir().unwrap();
        let mut log = open(dir.path()).unwrap();
        append(&mut log, (0..25).map(|i| normal(i, &[40])).collect());
        let voters =
            (1..=count).map(|id| (id, Voter { directory: Uuid::nil(), endpoints: Vec::new() })).collect();
        log.append([Entry { log_id: log_id(1, 25), payload: Payload::Blank.into() }], 1, 1, &voters).unwrap();
        append(&mut log, (26..60).map(|i| Entry { log_id: log_id(1, i), ..normal(i, &[40]) }).collect());
        drop(log);
        let last = open(dir.path()).ok().and_then(|log| log.contents.last_log_id());
        assert_eq!(last, (count == 1).then(|| log_id(3, 59)));
    }
}

#[test]
fn a_missing_first_segment_is_named_and_can_be_restored() {
    let (dir, disk) = (tempfile::tempdir().unwrap(), Env::os().disk);
    append(&mut open(dir.path()).unwrap(), (0..40).map(|i| normal(i, &[40])).collect());
    let (first, backup) = (dir.path().join(segment_name(0)), dir.path().join("backup"));
    disk.rename(&first, &backup).unwrap();
    assert!(open(dir.path()).is_err_and(|error| error.to_string().contains(&segment_name(0))));
    disk.rename(&backup, &first).unwrap();
    assert_eq!(indexes(&open(dir.path()).unwrap()).len(), 40);
}
