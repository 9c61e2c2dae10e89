//! The logs as they lie on the disks of nodes. Once these have stopped, below the end that clients have read, replicas are the
//! same, byte for byte.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use super::disk::SimDisk;
use super::model::{Slot, topic_name};
use super::node::{DATA_DIR, LOG_DIRS};
use crate::env::Disk as _;
use crate::env::disk::read_file;
use crate::storage::checkpoint::{HIGH_WATERMARK, RECOVERY_POINT, read_offsets, read_recent_points};
use crate::types::{NodeId, Offset, Rng, TopicPartition};
use crate::wire::batch::{HEADER_BYTES, batches};

/// What a node has of a partition.
pub(super) struct Replica {
    /// By their first offsets.
    pub(super) batches: BTreeMap<Offset, Vec<u8>>,
    /// Where its first segment begins. What was before it was deleted, by each node in its own time.
    start: Offset,
    /// The offset after its last record, which may be deleted.
    pub(super) end: Offset,
}

/// Compares the replicas of a partition, one on each of `disks`, each of which must reach `end`.
pub fn are_the_same(disks: &[(NodeId, SimDisk)], slot: Slot, end: Offset) -> Result<(), String> {
    if disks.len() < 2 {
        return Err(format!("{slot:?}: there are no two replicas to compare"));
    }
    check_replicas(disks, slot, end)
}

/// [`are_the_same`] for any number of replicas.
pub(super) fn check_replicas(disks: &[(NodeId, SimDisk)], slot: Slot, end: Offset) -> Result<(), String> {
    if end == 0 {
        // A log without records has no directory.
        return Ok(());
    }
    let name = format!("{}-{}", topic_name(slot.0), slot.1);
    let mut first: Option<(NodeId, Replica)> = None;
    for (node, disk) in disks {
        let Some(replica) = find(disk, &name).map_err(|e| format!("node {node}, {name}: {e}"))? else {
            return Err(format!("{slot:?}: node {node} has no replica"));
        };
        if replica.end < end {
            return Err(format!(
                "{slot:?}: node {node} has stopped in sync at {}, before {end}",
                replica.end
            ));
        }
        let Some((other, expected)) = &first else {
            first = Some((*node, replica));
            continue;
        };
        let from = expected.start.max(replica.start).min(end);
        let (expected, replica) = (&expected.batches, &replica.batches);
        if let Some((offset, _)) =
            expected.range(from..end).find(|(at, batch)| replica.get(at) != Some(batch))
        {
            return Err(format!("{slot:?}: nodes {other} and {node} differ at {offset}"));
        }
        if expected.range(from..end).count() != replica.range(from..end).count() {
            return Err(format!("{slot:?}: node {node} has batches that node {other} has not"));
        }
    }
    Ok(())
}

/// Flips a bit of a batch that other replicas have too, since it lies below the high watermark. No start of the node looks there, so
/// that it can lead even if it was the last one in sync. -> the batch's offset; `None` if there is no such batch yet
pub fn rot(disk: &SimDisk, slot: Slot, rng: &mut Rng) -> Option<Offset> {
    let (data_dir, name) = (Path::new(DATA_DIR), TopicPartition::new(topic_name(slot.0), slot.1));
    let high_watermarks = read_offsets(disk, &data_dir.join(HIGH_WATERMARK)).ok()?;
    let mut recovery_points = read_offsets(disk, &data_dir.join(RECOVERY_POINT)).ok()?;
    recovery_points.extend(read_recent_points(disk, data_dir).ok()?);
    let settled = *high_watermarks.get(&name)?.min(recovery_points.get(&name)?);

    let dir = data_dir.join(name.to_string());
    let files = disk.list(&dir).ok()?;
    let bases: Vec<Offset> =
        files.iter().filter_map(|file| file.name.strip_suffix(".log")?.parse().ok()).collect();
    // A start looks at the end of the last closed segment, too.
    let closed: Vec<Offset> =
        bases.windows(3).filter(|three| three[2] <= settled).map(|three| three[0]).collect();
    let base = *closed.get(rng.below(closed.len().max(1) as u64) as usize)?;

    let path = dir.join(format!("{base:020}.log"));
    let bytes = read_file(disk, &path, u64::MAX).ok()?;
    let (at, mut begins) = (rng.below(bytes.len().max(1) as u64) as usize, 0);
    for batch in batches(&bytes).map_while(Result::ok) {
        let ends = begins + batch.bytes().len();
        if at < ends {
            // Clients here go by headers that they have not checked.
            let (at, offset) = (at.max(begins + HEADER_BYTES) as u64, batch.header().base_offset());
            return disk.rot(&path, at, rng.below(8) as u8).then_some(offset);
        }
        begins = ends;
    }
    None
}

/// True if a node has records of a partition that are not what was written.
pub fn have_rotted(disk: &SimDisk, slot: Slot) -> bool {
    let found = find(disk, &format!("{}-{}", topic_name(slot.0), slot.1)).ok().flatten();
    found.is_some_and(|replica| replica.batches.values().any(|batch| is_rotten(batch)))
}

/// True if a batch does not fit its checksum.
pub fn is_rotten(bytes: &[u8]) -> bool {
    batches(bytes).map_while(Result::ok).any(|batch| batch.verify_checksum().is_err())
}

/// Looks for a replica in all log directories. `None` if there is none.
pub(super) fn find(disk: &SimDisk, name: &str) -> io::Result<Option<Replica>> {
    let mut found = None;
    for dir in LOG_DIRS {
        if let Some(replica) = read(disk, &Path::new(dir).join(name))?
            && found.replace(replica).is_some()
        {
            return Err(io::Error::other("it is in two log directories"));
        }
    }
    Ok(found)
}

/// `None` if there is no replica.
fn read(disk: &SimDisk, dir: &Path) -> io::Result<Option<Replica>> {
    let files = match disk.list(dir) {
        Ok(files) => files,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(e) => return Err(e),
    };
    let mut replica = Replica { batches: BTreeMap::new(), start: Offset::MAX, end: 0 };
    for entry in &files {
        let Some(base) = entry.name.strip_suffix(".log") else { continue };
        let base: Offset = base.parse().map_err(io::Error::other)?;
        (replica.start, replica.end) = (replica.start.min(base), replica.end.max(base));
        let bytes = read_file(disk, &dir.join(&entry.name), u64::MAX)?;
        for batch in batches(&bytes).map_while(Result::ok) {
            replica.end = replica.end.max(batch.header().next_offset());
            replica.batches.insert(batch.header().base_offset(), batch.bytes().to_vec());
        }
    }
    Ok(Some(replica))
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::env::disk::OpenMode;
    use crate::storage::checkpoint::write_offsets;
    use crate::wire::records::BatchBuilder;

    fn add_segment(disk: &SimDisk, log_dir: &str, base: Offset, bytes: &[u8]) {
        let dir = Path::new(log_dir).join("events-0-0");
        disk.create_dir_all(&dir).unwrap();
        let file = disk.open(&dir.join(format!("{base:020}.log")), OpenMode::CreateNew).unwrap();
        file.write_at(0, &[IoSlice::new(bytes)]).unwrap();
    }

    fn with_a_segment(base: Offset, bytes: &[u8]) -> SimDisk {
        let disk = SimDisk::new();
        add_segment(&disk, LOG_DIRS[0], base, bytes);
        disk
    }

    fn batch_of(value: &[u8]) -> Vec<u8> {
        let mut batch = BatchBuilder::new(0);
        batch.append(0, None, Some(value));
        batch.finish()
    }

    fn with_a_replica(value: &[u8]) -> SimDisk {
        with_a_segment(0, &batch_of(value))
    }

    #[test]
    fn replicas_that_differ_or_are_not_there_are_seen() {
        let compared = |other: SimDisk| are_the_same(&[(1, with_a_replica(b"a")), (2, other)], (0, 0), 1);
        assert_eq!(compared(with_a_replica(b"a")), Ok(()));
        assert!(compared(with_a_replica(b"b")).is_err());
        assert!(compared(SimDisk::new()).is_err());
        assert!(are_the_same(&[(1, with_a_replica(b"a"))], (0, 0), 1).is_err(), "nothing is compared");
    }

    #[test]
    fn replicas_may_be_in_any_log_directory_but_not_in_two() {
        let other = SimDisk::new();
        add_segment(&other, LOG_DIRS[1], 0, &batch_of(b"a"));
        let compared =
            |other: &SimDisk| are_the_same(&[(1, with_a_replica(b"a")), (2, other.clone())], (0, 0), 1);
        assert_eq!(compared(&other), Ok(()));
        add_segment(&other, LOG_DIRS[2], 0, &batch_of(b"a"));
        assert!(compared(&other).is_err());
    }

    #[test]
    fn a_partition_that_nobody_wrote_to_has_no_replicas() {
        assert_eq!(are_the_same(&[(1, SimDisk::new()), (2, SimDisk::new())], (0, 0), 0), Ok(()));
    }

    #[test]
    fn one_node_may_have_deleted_more_than_another() {
        let compared = |other: SimDisk| are_the_same(&[(1, with_a_replica(b"a")), (2, other)], (0, 0), 1);
        assert_eq!(compared(with_a_segment(1, b"")), Ok(()));
        assert!(compared(with_a_segment(0, b"")).is_err(), "that one never had it");
    }

    #[test]
    fn records_rot_where_others_have_them_and_no_start_looks() {
        let disk = SimDisk::new();
        for base in 0..4 {
            let mut batch = BatchBuilder::new(base);
            batch.append(0, None, Some(b"a"));
            add_segment(&disk, DATA_DIR, base, &batch.finish());
        }
        let name = TopicPartition::new("events-0", 0);
        let rots = |high_watermark: Offset, recovery_point: Offset| {
            for (file, offset) in [(HIGH_WATERMARK, high_watermark), (RECOVERY_POINT, recovery_point)] {
                let path = Path::new(DATA_DIR).join(file);
                write_offsets(&disk, &path, [(&name, offset)].into_iter()).unwrap();
            }
            rot(&disk, (0, 0), &mut Rng::new(1))
        };
        assert_eq!([rots(1, 4), rots(4, 1)], [None, None]);
        assert!(!have_rotted(&disk, (0, 0)));
        assert_eq!(rots(2, 4), Some(0));
        assert!(have_rotted(&disk, (0, 0)));
    }
}
