//! The metadata log on disk: Kafka's segments of record batches, one batch for each entry.
//!
//! Lies in `<metadata.log.dir>/__cluster_metadata-0/` as `%020d.log`, named by base offset. Kafka's offsets count records,
//! openraft's indexes count entries: the index of a batch is its rank in the log. Where the log does not begin with the
//! first batch ever written, `ottla-log-start` names the offset and the index of the first one. `import` numbers a log that Kafka wrote.
//!
//! Invariants:
//! * Batches follow each other without gaps in offsets, over all segments. Terms never fall.
//! * What is written stays in the file's order; a sync of [`MetadataLog::file_to_sync`] makes it durable, and after a sync that failed
//!   nothing is written or believed any more.
//! * Room is reserved ahead of what is written. A disk that others have filled must not end the node, whose replicas can
//!   only give way to others by a change of the metadata.
//! * On opening, a torn end is cut: bytes after the last whole batch with no whole batch behind them, or with sectors before
//!   that one which were never written. Anything else that is not whole is damage, which is refused and never cut, and so is
//!   whatever lies before the end of a snapshot. `tail` records when the truncated end was corrupt rather than torn, and makes the rest durable.
//!
//! # Rooms
//!
//! One [`MetadataLog`], its methods by what they do: `open`, `append`, `read`, `cut` (from the end and from the front); the files beside the
//! segments are `start_file` and `epochs`; `stored_batch` tells whole batches from others. `contents` says which entries there are, and
//! `memory` is the log without its files, for those who cannot wait for a disk.

mod append;
mod contents;
mod cut;
mod epochs;
mod import;
mod memory;
mod open;
mod read;
mod restarted_epoch;
mod scan;
mod start_file;
mod stored_batch;
mod tail;

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use thiserror::Error;

use crate::env::{Disk, File};
use crate::types::{LeaderEpoch, Offset};

pub(super) use contents::Contents;
pub(super) use memory::{Kept, MemoryLog};
pub(super) use scan::scan;

/// Largest file of a segment, whatever the configuration says; keeps positions and memory in bounds.
const SEGMENT_BYTES_MAX: u64 = 4 << 30;

/// A log that cannot be opened or used.
#[derive(Debug, Error)]
pub enum MetadataLogError {
    /// The disk said no.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// What it said.
        source: io::Error,
    },
    /// Bytes that are not what was written.
    #[error(
        "{path} is corrupt at byte {position}: {what}. Restore the metadata log from another controller: start this node while the others have a quorum. See docs/runbooks/controller-log-corrupt.md"
    )]
    Damaged {
        /// The file.
        path: PathBuf,
        /// Where in it.
        position: u64,
        /// What is wrong.
        what: String,
    },
    /// What this release does not know. Nothing of it is lost as long as nobody takes it for damage.
    #[error("{path} has {what}. The file is intact: start this node with the newer release")]
    Newer {
        /// The file.
        path: PathBuf,
        /// What is in it.
        what: String,
    },
    /// An earlier write or sync failed, so nothing can be promised any more.
    #[error("an earlier write to the metadata log failed")]
    Failed,
}

impl From<MetadataLogError> for io::Error {
    fn from(error: MetadataLogError) -> io::Error {
        let kind = match &error {
            MetadataLogError::Io { source, .. } => source.kind(),
            MetadataLogError::Damaged { .. } | MetadataLogError::Newer { .. } => io::ErrorKind::InvalidData,
            MetadataLogError::Failed => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}

/// Where a batch lies.
#[derive(Clone, Copy)]
pub(super) struct Place {
    segment: Offset,
    position: u64,
}

struct Segment {
    file: Arc<dyn File>,
    len: u64,
    /// Up to here the file has its room on the disk, as far as this process knows.
    reserved: u64,
    /// Where the last batch starts.
    last_batch: u64,
}

impl Segment {
    fn new(file: Arc<dyn File>, len: u64) -> Segment {
        Segment { file, len, reserved: 0, last_batch: 0 }
    }
}

/// The log's files. Plain calls that may block; [`super::log_store`] has them follow what openraft does.
pub(super) struct MetadataLog {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    segment_bytes: u64,
    /// Which entries there are.
    pub(super) contents: Contents<Place>,
    segments: BTreeMap<Offset, Segment>,
    epochs: Vec<(LeaderEpoch, Offset)>,
    failed: bool,
    /// The size of the unreadable end that opening the log found.
    pub(super) bad_tail_bytes: u64,
}

fn at_path(path: &Path) -> impl FnOnce(io::Error) -> MetadataLogError + '_ {
    |source| MetadataLogError::Io { path: path.to_owned(), source }
}

/// True if there was no room.
pub(super) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Name of the segment that begins at `base`.
fn segment_name(base: Offset) -> String {
    format!("{base:020}.log")
}

/// The base offsets of the segments in `dir`, ascending.
fn segment_bases(disk: &dyn Disk, dir: &Path) -> Result<Vec<Offset>, MetadataLogError> {
    let mut bases = Vec::new();
    for entry in disk.list(dir).map_err(at_path(dir))? {
        let stem = entry.name.strip_suffix(".log").filter(|s| s.len() == 20 && !entry.is_dir);
        if let Some(base) = stem.and_then(|s| s.parse::<Offset>().ok()) {
            bases.push(base);
        }
    }
    bases.sort_unstable();
    Ok(bases)
}

/// The files that hold or describe the log in `dir`, in an order in which removing them shortens the log from its end.
pub(super) fn log_files(disk: &dyn Disk, dir: &Path) -> Result<Vec<PathBuf>, MetadataLogError> {
    let segments = segment_bases(disk, dir)?.into_iter().rev().map(|base| dir.join(segment_name(base)));
    let snapshots = super::snapshot::list(disk, dir).map_err(at_path(dir))?;
    let others = [start_file::START_FILE, epochs::EPOCHS_FILE].map(|name| dir.join(name));
    let others = others.into_iter().filter(|path| disk.exists(path));
    Ok(segments.chain(snapshots.iter().rev().map(|id| id.path(dir))).chain(others).collect())
}

impl MetadataLog {
    /// Whether it can still be believed.
    pub(super) fn check(&self) -> Result<(), MetadataLogError> {
        if self.failed { Err(MetadataLogError::Failed) } else { Ok(()) }
    }

    /// Names the segments that would hold the records after the log's end.
    pub(super) fn describe_tail(&self) -> String {
        let next = self.dir.join(segment_name(self.contents.end));
        match self.segments.keys().next_back().filter(|base| **base < self.contents.end) {
            Some(last) => format!("{} or {}", next.display(), segment_name(*last)),
            None => next.display().to_string(),
        }
    }

    /// Durably withdraws the claim that records after the log's end were synced. Call it before they leave the files.
    pub(super) fn forget_synced_tail(&self) -> Result<(), MetadataLogError> {
        let end = self.contents.end.unsigned_abs();
        super::markers::SYNCED_OFFSET.remove_above(&*self.disk, &self.dir, end).map_err(at_path(&self.dir))
    }

    /// Nothing is believed any more.
    pub(super) fn fail(&mut self) {
        self.failed = true;
    }
}

#[cfg(test)]
#[path = "log_test.rs"]
mod tests;
