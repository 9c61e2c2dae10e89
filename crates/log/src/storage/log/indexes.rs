//! Indexes of closed segments that are lost: made anew while the log is in use.
//!
//! Without its index a batch can only be found by a walk over all that lie before it, and that takes seconds where they are not in memory.

use std::path::Path;
use std::sync::Arc;

use super::{Log, files};
use crate::storage::dir::LogDir;
use crate::storage::fault::{StorageError, unless_full};
use crate::storage::files::{BESIDE, Files, INDEX, TIME_INDEX};
use crate::storage::segment::Segment;

/// A closed segment that is to be walked because its indexes are lost. [`IndexJob::run`] blocks; the log may be used meanwhile.
pub struct IndexJob {
    dir: Arc<LogDir>,
    path: Box<Path>,
    interval: u32,
    generation: u32,
    swaps: u32,
    /// Another one on the same file.
    segment: Segment,
}

/// The outcome of an [`IndexJob`], for [`Log::index_made`].
#[must_use = "the log must be told"]
pub struct IndexMade {
    generation: u32,
    swaps: u32,
    /// With the indexes.
    segment: Segment,
    /// Whether they lie ready beside where they are to be.
    written: Result<(), StorageError>,
}

impl IndexJob {
    /// Walks the segment, and syncs its indexes. Blocks for as long as that takes.
    pub fn run(self) -> IndexMade {
        let IndexJob { dir, path, interval, generation, swaps, mut segment } = self;
        let files = Files::new(&**dir.disk(), &path);
        let written = segment.make_indexes(files, files.with_tail(BESIDE), interval);
        IndexMade { generation, swaps, segment, written }
    }
}

impl Log {
    /// What has to be walked for indexes that somebody has found lost; `None` if none are.
    pub fn index_job(&self) -> Option<IndexJob> {
        let lacking = self.segments.iter().find(|segment| segment.lacks_indexes)?;
        Some(IndexJob {
            dir: Arc::clone(&self.dir),
            path: self.path.clone(),
            interval: self.config.index_interval_bytes,
            generation: self.generation,
            swaps: self.swaps,
            segment: lacking.reader(),
        })
    }

    /// Takes the outcome of an [`IndexJob`]. An error means that the log is out of use from now on.
    pub fn index_made(&mut self, made: IndexMade) -> Result<(), StorageError> {
        self.ready()?;
        let taken = self.take_indexes(made);
        self.after(taken)
    }

    fn take_indexes(&mut self, made: IndexMade) -> Result<(), StorageError> {
        let files = files!(self);
        let (base, beside) = (made.segment.base, files.with_tail(BESIDE));
        // Else what was walked is not in the log any more, or somebody who could wait was here before.
        let is_same = (made.generation, made.swaps) == (self.generation, self.swaps);
        let lacking = self.segments.iter_mut().find(|segment| segment.base == base && segment.lacks_indexes);
        if let Some(segment) = lacking.filter(|_| is_same) {
            let in_place = made.written.and_then(|()| made.segment.put_indexes_in_place(files, beside));
            // Without room on the disk memory has them, until it forgets them.
            unless_full(in_place)?;
            segment.take_indexes(made.segment);
        }
        // What has not found its place would only take room.
        [INDEX, TIME_INDEX].into_iter().try_for_each(|suffix| beside.remove(base, suffix))
    }
}
