//! Snapshots on disk: Kafka's `%020d-%010d.checkpoint` files, named by the offset after the last record in them and its
//! epoch (KIP-630).
//!
//! A file is batches: a header, the set of voters if the log names them (KIP-853), the image as metadata records, a
//! footer. It is written beside its name, synced, and renamed, so a file with the right name is whole; its checksums are
//! checked all the same.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use bytes::Bytes;

use crate::env::Disk;
use crate::env::disk::{OpenMode, read_file};
use crate::metadata::{MetadataDelta, MetadataImage, checkpoint_file};
use crate::types::{LeaderEpoch, Ms, Offset};
use crate::wire::batch::Batch;

use super::applier::read_record;
use super::batches;
use super::corruption::corrupt_snapshot;
use super::log::Contents;
use super::types::{Membership, Payload, term_of};

const SUFFIX: &str = ".checkpoint";
/// The name of the last snapshot that did not fit the log. If the log has lost records, it may be their only copy.
const UNUSED: &str = "ottla-unused-snapshot";
/// Largest snapshot that is read: some ten million partitions.
const BYTES_MAX: u64 = 4 << 30;

/// Which snapshot: the offset after the last record in it, and that record's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct SnapshotId {
    pub(super) end: Offset,
    pub(super) epoch: LeaderEpoch,
}

impl SnapshotId {
    fn parse(name: &str) -> Option<SnapshotId> {
        let (end, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        if end.len() != 20 || epoch.len() != 10 {
            return None;
        }
        Some(SnapshotId { end: end.parse().ok()?, epoch: epoch.parse().ok()? })
    }

    pub(super) fn path(&self, dir: &Path) -> PathBuf {
        dir.join(format!("{:020}-{:010}{SUFFIX}", self.end, self.epoch))
    }
}

/// Snapshots in `dir`, oldest first.
pub(super) fn list(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<SnapshotId>> {
    let mut found: Vec<SnapshotId> =
        disk.list(dir)?.iter().filter_map(|entry| SnapshotId::parse(&entry.name)).collect();
    found.sort_unstable();
    Ok(found)
}

/// The newest snapshot that the log goes on from. One that came from elsewhere may lie there without the log having been
/// emptied for it, because the node stopped between: it is set aside, and comes again. The log may reach further than such a
/// snapshot, with entries of a leader that was overruled.
pub(super) fn newest_that_meets<H>(
    disk: &dyn Disk,
    dir: &Path,
    log: &Contents<H>,
) -> io::Result<Option<SnapshotId>> {
    let mut found = list(disk, dir)?;
    let meets = |id: &SnapshotId| {
        let last = log.entry_before(id.end);
        // Of what comes before the start only the snapshot knows.
        let is_start = id.end == log.start_offset();
        is_start || last.is_some_and(|last| term_of(&last) as LeaderEpoch == id.epoch)
    };
    while let Some(newest) = found.pop() {
        let goes_on_without = log.start_offset() == 0 || found.iter().any(meets);
        if meets(&newest) || !goes_on_without {
            return Ok(Some(newest));
        }
        tracing::warn!(
            "Renaming {} to {UNUSED}: its installation did not complete, or the metadata log has lost records",
            newest.path(dir).display()
        );
        disk.rename(&newest.path(dir), &dir.join(UNUSED))?;
        // If it came back, the log would seem to have been synced up to its end.
        disk.sync_dir(dir)?;
    }
    if log.start_offset() > 0 {
        let why = format!(
            "the metadata log in {} starts at offset {}, and no snapshot covers the earlier records: a {SUFFIX} file is missing",
            dir.display(),
            log.start_offset()
        );
        return Err(corrupt_snapshot(why));
    }
    Ok(None)
}

/// What a snapshot holds.
#[derive(Clone, Debug)]
pub(super) struct Content {
    pub(super) image: MetadataImage,
    /// The voters; `None` if they are not in the log but in the configuration.
    pub(super) membership: Option<Membership>,
}

/// The bytes of a snapshot file.
pub(super) fn to_bytes(content: &Content, epoch: LeaderEpoch, now: Ms) -> io::Result<Vec<u8>> {
    let voters = content.membership.iter().flat_map(batches::membership_records);
    let (records, level) = (content.image.to_records(), content.image.features().metadata_version());
    checkpoint_file::encode(now, voters, records, level, epoch, now).map_err(io::Error::other)
}

/// Writes a snapshot so that it is there whole or not at all. Blocks.
pub(super) fn write(disk: &dyn Disk, dir: &Path, id: SnapshotId, bytes: &[u8]) -> io::Result<()> {
    let path = id.path(dir);
    let mut part = path.clone();
    part.as_mut_os_string().push(".part");
    let file = disk.open_secret(&part, OpenMode::Create)?;
    let written = file.set_len(0).and_then(|()| file.write_at(0, &[IoSlice::new(bytes)]));
    let synced = written.and_then(|()| file.sync());
    drop(file);
    if let Err(e) = synced {
        // It must not take the last room on a full disk. Where it stays all the same, the next snapshot removes it.
        let _ = disk.remove_file(&part);
        return Err(e);
    }
    disk.rename(&part, &path)?;
    disk.sync_dir(dir)
}

/// Reads a snapshot file. Blocks.
pub(super) fn read(disk: &dyn Disk, dir: &Path, id: SnapshotId) -> io::Result<Content> {
    let path = id.path(dir);
    let named = |e: io::Error| io::Error::new(e.kind(), format!("{}: {e}", path.display()));
    let bytes = Bytes::from(read_file(disk, &path, BYTES_MAX).map_err(named)?);
    let mut content = parse(&bytes).map_err(|why| {
        let why = format!("{}: {why}", path.display());
        // An intact file may be from a newer release.
        if is_intact(&bytes) {
            io::Error::new(io::ErrorKind::InvalidData, why)
        } else {
            corrupt_snapshot(why)
        }
    })?;
    content.image.set_position(id.end - 1, id.epoch);
    Ok(content)
}

/// True if every batch matches its checksum and the last one is a footer.
fn is_intact(mut bytes: &[u8]) -> bool {
    let mut has_footer = false;
    while let Some(batch) = Batch::first_of(bytes).ok().filter(|batch| batch.verify_checksum().is_ok()) {
        has_footer = batch.header().is_control() && batch.header().base_offset() > 0;
        bytes = &bytes[batch.bytes().len()..];
    }
    bytes.is_empty() && has_footer
}

/// What the bytes of a snapshot hold. The image's position is the caller's to set.
pub(super) fn parse(bytes: &Bytes) -> Result<Content, String> {
    let mut content = Content { image: MetadataImage::empty(), membership: None };
    let mut delta = MetadataDelta::default();
    let mut rest = bytes.clone();
    let mut ended = false;
    while !rest.is_empty() {
        let batch = Batch::first_of(&rest).map_err(|e| e.to_string())?;
        batch.verify_checksum().map_err(|e| e.to_string())?;
        let length = batch.bytes().len();
        let is_footer = batch.header().is_control() && batch.header().base_offset() > 0;
        match batches::decode(&batch, &rest).map_err(|e| e.to_string())? {
            Payload::Normal(records) => {
                for value in records.0.iter() {
                    let record = read_record(value)?;
                    content.image.apply(&record, &mut delta).map_err(|e| e.to_string())?;
                }
            }
            Payload::Membership(membership) => content.membership = Some(membership),
            Payload::Control { membership, .. } => {
                content.membership = membership.or(content.membership);
                ended = is_footer;
            }
            Payload::Blank => {}
        }
        rest = rest.slice(length..);
    }
    if ended { Ok(content) } else { Err("the footer is missing".to_owned()) }
}

/// Removes snapshots older than `keep`, and what writing left behind.
pub(super) fn remove_older(disk: &dyn Disk, dir: &Path, keep: SnapshotId) -> io::Result<()> {
    let mut old: Vec<PathBuf> =
        list(disk, dir)?.into_iter().filter(|id| *id < keep).map(|id| id.path(dir)).collect();
    for entry in disk.list(dir)? {
        if entry.name.ends_with(".checkpoint.part") || entry.name.ends_with(".checkpoint.deleted") {
            old.push(dir.join(entry.name));
        }
    }
    for path in old {
        match disk.remove_file(&path) {
            Ok(()) => {}
            Err(e) if e.kind() == io::ErrorKind::NotFound => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::sync::Arc;

    use super::*;
    use crate::quorum::QuorumError;
    use crate::quorum::log::MetadataLog;
    use crate::quorum::types::{Entry, Records, log_id};
    use crate::sim::disk::SimDisk;
    use crate::types::Rng;

    #[test]
    fn a_snapshot_that_was_not_installed_does_not_come_back() {
        for seed in 0..20 {
            let (disk, dir) = (SimDisk::new(), Path::new("/m"));
            let log = MetadataLog::open(Arc::new(disk.clone()), dir, 1 << 20).unwrap();
            write(&disk, dir, SnapshotId { end: 5, epoch: 2 }, b"snapshot").unwrap();
            assert_eq!(newest_that_meets(&disk, dir, &log.contents).unwrap(), None);
            disk.crash(&mut Rng::new(seed));
            assert!(list(&disk, dir).unwrap().is_empty(), "seed {seed}");
            assert_eq!(read_file(&disk, &dir.join(UNUSED), 8).unwrap(), b"snapshot");
        }
    }

    #[test]
    fn a_snapshot_with_unknown_records_is_not_taken_for_a_corrupt_one() {
        let (disk, dir, id) = (SimDisk::new(), Path::new("/m"), SnapshotId { end: 5, epoch: 2 });
        disk.create_dir_all(dir).unwrap();
        let is_corruption = |bytes: &[u8]| {
            write(&disk, dir, id, bytes).unwrap();
            QuorumError::from(read(&disk, dir, id).unwrap_err()).is_corruption()
        };
        let known = to_bytes(&Content { image: MetadataImage::empty(), membership: None }, 2, 0).unwrap();
        let unknown = Payload::Normal(Records([Bytes::from_static(&[1, 99, 0, 0])].into()));
        let newer = [batches::encode(&unknown, 0, 2, 0, (1, &BTreeMap::new())).to_vec(), known].concat();
        assert!(!is_corruption(&newer));
        assert!(is_corruption(&newer[..newer.len() - 1]));
        assert!(is_corruption(&[]));
    }

    #[test]
    fn nothing_goes_on_from_a_snapshot_of_another_history() {
        let (disk, dir) = (SimDisk::new(), Path::new("/m"));
        let mut log = MetadataLog::open(Arc::new(disk.clone()), dir, 1 << 20).unwrap();
        let entry = |index: u64, records: usize| Entry {
            log_id: log_id(1, index),
            payload: Payload::Normal(Records(vec![Bytes::from_static(b"value"); records].into())).into(),
        };
        // The second was never committed: the others have gone on from offset 3 in epoch 2.
        log.append([entry(0, 3), entry(1, 10)], 0, 1, &BTreeMap::new()).unwrap();
        let own = SnapshotId { end: 3, epoch: 1 };
        write(&disk, dir, own, b"snapshot").unwrap();
        for end in [5, 13, 20] {
            write(&disk, dir, SnapshotId { end, epoch: 2 }, b"snapshot").unwrap();
            assert_eq!(newest_that_meets(&disk, dir, &log.contents).unwrap(), Some(own), "up to {end}");
        }
        assert_eq!(list(&disk, dir).unwrap(), [own]);
    }
}
