//! Records that go from a full disk, and the room that this has to make: nobody gives it any other.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::{Context, topics, trim};
use crate::env::Disk as _;
use crate::sim::disk::SimDisk;
use crate::sim::model::{Slot, topic_name};
use crate::sim::node::LOG_DIRS;
use crate::sim::runner::PROGRESS;
use crate::types::Offset;

/// How long a disk is full before its node is killed, and from the next start on before anything goes.
pub const FULL: Duration = Duration::from_secs(2);
/// How often it is looked what is left.
const LOOK: Duration = Duration::from_millis(50);

/// The closed segments of a partition.
struct Closed {
    slot: Slot,
    logs: Vec<PathBuf>,
    /// The base offset of the segment after each of `logs`.
    ends: Vec<Offset>,
    /// How many of their indexes take room. That is what there is to write down that the segments go.
    indexes: usize,
}

/// Has all records removed from a disk that is full, or waits for retention, and then until the closed segments are gone that were there.
pub async fn is_made(disk: &SimDisk, cx: &Context) -> Result<(), String> {
    let found: io::Result<Vec<Vec<Closed>>> = cx.slots().into_iter().map(|slot| closed(disk, slot)).collect();
    let mut doomed: Vec<Closed> = found.map_err(|e| e.to_string())?.into_iter().flatten().collect();
    if cx.options.trims {
        doomed.retain(|closed| closed.indexes > 0);
        for Closed { slot, logs, ends, .. } in &mut doomed {
            let removed = timeout(PROGRESS, trim::remove_committed(cx, *slot)).await;
            let start =
                removed.map_err(|_| format!("{slot:?}: records cannot be removed while a disk is full"))?;
            // The full replica stops the high watermark, and DeleteRecords cannot remove the records above that.
            if cx.replication(slot.0).needs_every_replica() {
                logs.truncate(ends.partition_point(|end| *end <= start));
            }
        }
    } else if !is_enough_for_retention(cx, &doomed) {
        doomed.clear();
    }
    cx.model.note(format!("{} partitions make room", doomed.len()));
    let logs: Vec<&PathBuf> = doomed.iter().flat_map(|closed| &closed.logs).collect();
    let gone = async {
        while logs.iter().any(|log| disk.exists(log) || disk.exists(&log.with_extension("log.deleted"))) {
            sleep(LOOK).await;
        }
    };
    timeout(PROGRESS, gone).await.map_err(|_| "what was removed from a full disk is still there".to_owned())
}

/// True if retention must find room whatever it begins with: it may close the only segment of any other partition first.
fn is_enough_for_retention(cx: &Context, doomed: &[Closed]) -> bool {
    let others = (u64::from(cx.options.topics) + topics::NAMES) as usize * cx.options.partitions as usize;
    let indexes: usize = doomed.iter().map(|closed| closed.indexes).sum();
    // By a clock that was set back records are young.
    let is_clock_right = cx.options.lives.iter().all(|life| life.clock_jump == 0);
    cx.options.retention_ms.is_some() && is_clock_right && indexes > others
}

/// The closed segments of a partition, in each log directory that has it.
fn closed(disk: &SimDisk, slot: Slot) -> io::Result<Vec<Closed>> {
    let mut found = Vec::new();
    for log_dir in LOG_DIRS {
        let dir = Path::new(log_dir).join(format!("{}-{}", topic_name(slot.0), slot.1));
        let files = match disk.list(&dir) {
            Ok(files) => files,
            Err(e) if e.kind() == io::ErrorKind::NotFound => continue,
            Err(e) => return Err(e),
        };
        let logs = files.iter().filter(|file| file.name.ends_with(".log"));
        let mut logs: Vec<PathBuf> = logs.map(|file| dir.join(&file.name)).collect();
        let ends = logs.iter().skip(1).filter_map(|log| log.file_stem()?.to_str()?.parse().ok()).collect();
        // The last one is written to.
        logs.pop();
        let indexes = logs.iter().flat_map(|log| ["index", "timeindex"].map(|kind| log.with_extension(kind)));
        let indexes = indexes.filter(|index| disk.metadata(index).is_ok_and(|found| found.len > 0)).count();
        found.push(Closed { slot, logs, ends, indexes });
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use super::*;
    use crate::env::disk::OpenMode;

    #[test]
    fn closed_segments_are_to_go_and_the_last_one_is_not() {
        let disk = SimDisk::new();
        let dir = Path::new(LOG_DIRS[1]).join("events-0-0");
        disk.create_dir_all(&dir).unwrap();
        let files = [("0.log", 9), ("0.index", 0), ("0.timeindex", 12), ("5.log", 9), ("5.index", 8)];
        for (name, bytes) in files {
            let file = disk.open(&dir.join(name), OpenMode::CreateNew).unwrap();
            file.write_at(0, &[IoSlice::new(&[0; 20][..bytes])]).unwrap();
        }
        let found = closed(&disk, (0, 0)).unwrap();
        assert_eq!(found.len(), 1);
        assert_eq!((&found[0].logs[..], found[0].indexes), (&[dir.join("0.log")][..], 1));
        assert!(closed(&disk, (0, 1)).unwrap().is_empty());
    }
}
