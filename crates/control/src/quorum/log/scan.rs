//! Reads the log that follows a snapshot without changing any file, for callers that must not run recovery.

use std::io;
use std::path::Path;

use super::stored_batch::{ReadError, is_torn_end, read_batch};
use super::{MetadataLogError, at_path, segment_bases, segment_name};
use crate::env::Disk;
use crate::env::disk::OpenMode;
use crate::quorum::batches::{self, BatchContentError};
use crate::quorum::snapshot::SnapshotId;
use crate::quorum::types::Payload;
use crate::types::{LeaderEpoch, Offset};
use crate::wire::batch::Batch;

/// What a scan found besides the batches.
pub(in crate::quorum) struct LogScan {
    /// The base offset of the first segment file.
    pub(in crate::quorum) first_offset: Offset,
    /// The offset after the last record that counts.
    pub(in crate::quorum) end_offset: Offset,
    /// The highest epoch in the snapshot and the segments.
    pub(in crate::quorum) last_epoch: LeaderEpoch,
    /// False if the segments end before the snapshot or diverge from it: the node stopped while it installed a leader's snapshot.
    pub(in crate::quorum) continues_snapshot: bool,
    /// True if the last segment ends with bytes that recovery truncates.
    pub(in crate::quorum) has_torn_tail: bool,
}

/// Passes every batch after `snapshot` to `visit`, in order. Blocks.
pub(in crate::quorum) fn scan(
    disk: &dyn Disk,
    dir: &Path,
    snapshot: Option<SnapshotId>,
    mut visit: impl FnMut(&Payload, LeaderEpoch) -> io::Result<()>,
) -> Result<LogScan, MetadataLogError> {
    let start = snapshot.unwrap_or(SnapshotId { end: 0, epoch: 0 });
    let all = segment_bases(disk, dir)?;
    let bases = &all[all.partition_point(|base| *base <= start.end).saturating_sub(1)..];
    let mut found = LogScan {
        first_offset: all.first().copied().unwrap_or(start.end),
        end_offset: start.end,
        last_epoch: start.epoch,
        continues_snapshot: bases.first().is_none_or(|base| *base == start.end),
        has_torn_tail: false,
    };
    let mut next = bases.first().map_or(start.end, |base| start.end.min(*base));
    for &base in bases {
        let path = dir.join(segment_name(base));
        let corrupt =
            |position: u64, what: String| MetadataLogError::Damaged { path: path.clone(), position, what };
        if base != next {
            return Err(corrupt(0, format!("the snapshot and the log before it end at offset {next}")));
        }
        let file = disk.open(&path, OpenMode::Read).map_err(at_path(&path))?;
        let (len, is_last) = (file.len().map_err(at_path(&path))?, bases.last() == Some(&base));
        let mut position = 0;
        while position < len {
            let whole = match read_batch(&*file, position, len) {
                Ok(whole) => whole,
                Err(ReadError::Io(e)) => return Err(at_path(&path)(e)),
                Err(ReadError::Torn(what)) => {
                    if !is_last || !is_torn_end(&*file, position, len, next).map_err(at_path(&path))? {
                        return Err(corrupt(position, what));
                    }
                    found.has_torn_tail = true;
                    break;
                }
            };
            let batch = Batch::first_of(&whole).map_err(|e| corrupt(position, e.to_string()))?;
            let (offset, epoch) = (batch.header().base_offset(), batch.header().partition_leader_epoch());
            if offset != next {
                if is_last && position > 0 && position + whole.len() as u64 == len {
                    found.has_torn_tail = true;
                    break;
                }
                return Err(corrupt(position, format!("offset {offset} instead of {next}")));
            }
            next = batch.header().next_offset();
            found.last_epoch = found.last_epoch.max(epoch);
            if offset < start.end && next >= start.end && epoch == start.epoch {
                if next > start.end {
                    return Err(corrupt(
                        position,
                        format!("the snapshot ends inside a batch, at {}", start.end),
                    ));
                }
                found.continues_snapshot = true;
            } else if offset >= start.end && found.continues_snapshot {
                let payload = batches::decode(&batch, &whole).map_err(|e| match e {
                    BatchContentError::Newer(..) => {
                        MetadataLogError::Newer { path: path.clone(), what: e.to_string() }
                    }
                    _ => corrupt(position, e.to_string()),
                })?;
                visit(&payload, epoch).map_err(at_path(&path))?;
                found.end_offset = next;
            }
            position += whole.len() as u64;
        }
    }
    Ok(found)
}
