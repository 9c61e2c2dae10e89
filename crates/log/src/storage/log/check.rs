//! Looking for damage where nobody reads: closed segments, batch by batch, by their checksums.

use std::io;

use super::{Log, files};
use crate::env::disk::OpenMode;
use crate::storage::files::{Files, LOG};
use crate::storage::recovery::chunks::Chunks;
use crate::storage::validate::{StoredError, check_stored};
use crate::types::Offset;

/// A closed segment that is being checked. The log may be used meanwhile.
pub struct SegmentCheck {
    generation: u32,
    reader: Chunks,
    size: u32,
    position: u32,
    /// The smallest offset that the next batch may have.
    next: Offset,
    /// The same of the batch before it.
    before: Offset,
    /// Where the segment ends.
    end: Offset,
}

/// What a part of a segment is like.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Checked {
    /// Whole, and there is more to check.
    Whole,
    /// Whole, and the segment ends here.
    Ended,
    /// Damaged from this offset on, if [`Log::is_cut_since`] says no.
    Damaged(Offset),
}

impl SegmentCheck {
    /// Checks the next `bytes`, and the batch that they end in. Blocks.
    pub fn run(&mut self, bytes: u32) -> io::Result<Checked> {
        let upto = self.position.saturating_add(bytes).min(self.size);
        while self.position < upto {
            match check_stored(self.reader.at(self.position)?, self.next) {
                Ok(batch) => {
                    (self.before, self.next) = (self.next, batch.header().next_offset());
                    self.position += batch.bytes().len() as u32;
                }
                // No checksum is of a batch's offset: it may be that of the one before which is wrong.
                Err(StoredError::Offset { .. }) => return Ok(Checked::Damaged(self.before)),
                Err(StoredError::Batch(_) | StoredError::Header(_)) => {
                    return Ok(Checked::Damaged(self.next));
                }
            }
        }
        Ok(match self.position < self.size {
            true => Checked::Whole,
            false if self.next > self.end => Checked::Damaged(self.before),
            false => Checked::Ended,
        })
    }

    /// Where the next segment begins.
    pub fn end(&self) -> Offset {
        self.end
    }
}

impl Log {
    /// The first closed segment that has records from `from` on, to be checked; `None` if there is none. A log that has not been
    /// used yet stays as it is, and has none.
    pub fn segment_check(&self, from: Offset) -> Option<SegmentCheck> {
        let i = self.segments.floor(from.max(self.start));
        let segment = self.segments.get(i).filter(|s| i + 1 < self.segments.len() && !s.unsynced)?;
        let files = files!(self);
        // A handle of its own: what is open for readers stays open. If the disk fails, whoever needs the file will meet that.
        let file = files.open(segment.base, LOG, OpenMode::Read).ok()?;
        Some(SegmentCheck {
            generation: self.generation,
            reader: Chunks::new(file, segment.size),
            size: segment.size,
            position: 0,
            next: segment.base,
            before: segment.base,
            end: self.segments.end_of(i, self.end),
        })
    }

    /// True if something was cut off the end of the log since the check began: what it has found says nothing then.
    pub fn is_cut_since(&self, check: &SegmentCheck) -> bool {
        check.generation != self.generation
    }
}
