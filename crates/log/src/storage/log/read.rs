//! What goes out: bytes from an offset on.

use super::{Log, files};
use crate::storage::fault::{ReadError, StorageError};
use crate::storage::files::Files;
use crate::storage::segment::{BatchAt, Indexed};
use crate::storage::slice::FileSlice;
use crate::types::Offset;

/// What a reader may be held up by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WaitsFor {
    /// Nothing: what is not in memory is left to [`Log::cold`].
    Nothing,
    /// Some small reads.
    Disk,
    /// Also an index that is made anew, for which all batches of a segment may have to be walked.
    Index,
}

/// What a read found.
#[derive(Clone, Debug)]
pub struct ReadOutcome {
    /// The bytes: whole batches, but for the last one, which may be cut off. `None` if there is nothing to
    /// read yet.
    pub slice: Option<FileSlice>,
    /// Base offset of the segment that was read or will be written.
    pub segment_base: Offset,
    /// Where in that segment the bytes begin.
    pub position: u32,
    /// True if more may be read behind the bytes, in that segment or the next one, where another read has to begin.
    pub goes_on: bool,
    /// True if nothing can be found before an index is made anew, and the reader does not wait for that: see [`Log::index_job`].
    pub lacks_index: bool,
    /// True if the disk would have to be waited for, and the reader does not.
    pub is_cold: bool,
}

impl ReadOutcome {
    fn nothing(segment_base: Offset, position: u32) -> ReadOutcome {
        let (slice, goes_on, lacks_index, is_cold) = (None, false, false, false);
        ReadOutcome { slice, segment_base, position, goes_on, lacks_index, is_cold }
    }
}

impl Log {
    /// Bytes from `from` on, at most `max_bytes` of them and nothing at or above `upto` (the high watermark
    /// or the last stable offset). Where not even the first batch fits there is nothing to read, or with `min_one_message` that
    /// batch, whole.
    pub fn read(
        &mut self,
        from: Offset,
        max_bytes: u32,
        upto: Offset,
        min_one_message: bool,
    ) -> Result<ReadOutcome, ReadError> {
        self.read_with(from, max_bytes, upto, min_one_message, WaitsFor::Index)
    }

    /// The same for those who may not be held up for so long.
    pub fn read_with(
        &mut self,
        from: Offset,
        max_bytes: u32,
        upto: Offset,
        min_one_message: bool,
        waits_for: WaitsFor,
    ) -> Result<ReadOutcome, ReadError> {
        let upto = upto.min(self.end);
        self.ready_to_read(from)?;
        let read = self.read_ready(from, max_bytes, upto, min_one_message, waits_for);
        Ok(self.after_read(read)?)
    }

    /// Opens the log and checks that `from` is on the local disk.
    pub(super) fn ready_to_read(&mut self, from: Offset) -> Result<(), ReadError> {
        if (self.start..=self.end).contains(&from) {
            self.ready()?;
        }
        // Opening a tiered log raises `start` to its first segment.
        if from < self.start || from > self.end {
            return Err(ReadError::OffsetOutOfRange { offset: from, start: self.start, end: self.end });
        }
        Ok(())
    }

    pub(super) fn read_ready(
        &mut self,
        from: Offset,
        max_bytes: u32,
        upto: Offset,
        min_one_message: bool,
        waits_for: WaitsFor,
    ) -> Result<ReadOutcome, StorageError> {
        self.locate(from, max_bytes, upto, min_one_message, waits_for).map(|(outcome, _)| outcome)
    }

    /// Also returns the first batch of the read and the index of its segment.
    pub(super) fn locate(
        &mut self,
        from: Offset,
        max_bytes: u32,
        upto: Offset,
        min_one_message: bool,
        waits_for: WaitsFor,
    ) -> Result<(ReadOutcome, Option<(usize, BatchAt)>), StorageError> {
        // Where nothing fits nothing is looked for: a fetch may be full before it comes to the last of thousands of partitions.
        if from >= upto || (max_bytes == 0 && !min_one_message) {
            let (segment_base, position) =
                self.segments.active().map_or((self.end, 0), |active| (active.base, active.size));
            return Ok((ReadOutcome::nothing(segment_base, position), None));
        }
        let last = self.segments.len().saturating_sub(1);
        let mut i = self.segments.floor(from);
        let (batch, i) = loop {
            let recent = if i == last { self.recent_at(from) } else { None };
            let found = match recent {
                Some(batch) => Some(batch),
                None => match self.find_in(i, from, waits_for)? {
                    Indexed::Batch(found) => found,
                    Indexed::Lost => {
                        return Ok((
                            ReadOutcome { lacks_index: true, ..ReadOutcome::nothing(self.end, 0) },
                            None,
                        ));
                    }
                    Indexed::Cold => {
                        return Ok((
                            ReadOutcome { is_cold: true, ..ReadOutcome::nothing(self.end, 0) },
                            None,
                        ));
                    }
                },
            };
            match found {
                Some(batch) => break (batch, i),
                None if i < last => {
                    // Only compaction may have emptied the rest of the segment.
                    self.check_complete(i)?;
                    i += 1;
                }
                None => return Ok((ReadOutcome::nothing(self.end, 0), None)),
            }
        };
        let limit = self.position_of(i, upto)?;
        let ends_below = self.segments.end_of(i, self.end) < upto;
        self.segments.limit_open_files(i);
        let Some(segment) = self.segments.get_mut(i) else { return Err(self.dir.offline()) };
        let available = limit.saturating_sub(batch.position);
        let newest_from = self.recent.front().map_or(Offset::MAX, |batch| batch.base_offset);
        let fits = batch.bytes <= max_bytes || min_one_message;
        let len = if fits { available.min(max_bytes.max(batch.bytes)) } else { 0 };
        let goes_on = ends_below || len < available;
        let slice = (len > 0).then_some(FileSlice {
            file: segment.file(files!(self))?,
            position: u64::from(batch.position),
            len,
            is_new: batch.base_offset >= self.synced.max(newest_from) && segment.tail().is_none(),
        });
        let outcome = ReadOutcome { slice, goes_on, ..ReadOutcome::nothing(segment.base, batch.position) };
        Ok((outcome, fits.then_some((i, batch))))
    }

    /// Looks for `from` in segment `i`.
    fn find_in(&mut self, i: usize, from: Offset, waits_for: WaitsFor) -> Result<Indexed, StorageError> {
        let (interval, is_last) = (self.config.index_interval_bytes, i + 1 == self.segments.len());
        let Some(segment) = self.segments.get_mut(i) else { return Ok(Indexed::Batch(None)) };
        if waits_for != WaitsFor::Index {
            match segment.find_by_index(files!(self), from, waits_for == WaitsFor::Nothing)? {
                // Nothing can be appended to the last one without its index.
                Indexed::Lost if is_last => {}
                found => return Ok(found),
            }
        }
        segment.find(files!(self), from, interval).map(Indexed::Batch)
    }

    /// The batch with `offset`, if it is one of the newest.
    fn recent_at(&self, offset: Offset) -> Option<BatchAt> {
        if self.recent.front()?.base_offset > offset {
            return None;
        }
        let i = self.recent.partition_point(|batch| batch.last_offset < offset);
        self.recent.get(i).copied()
    }

    /// Where in segment `i` the bytes end that lie below `upto`.
    fn position_of(&mut self, i: usize, upto: Offset) -> Result<u32, StorageError> {
        let interval = self.config.index_interval_bytes;
        let ends_below = self.segments.end_of(i, self.end) <= upto;
        let is_last = i + 1 == self.segments.len();
        if !ends_below
            && is_last
            && let Some(batch) = self.recent_at(upto)
        {
            return Ok(batch.position);
        }
        let Some(segment) = self.segments.get_mut(i) else { return Ok(0) };
        if ends_below {
            return Ok(segment.size);
        }
        let found = segment.find(files!(self), upto, interval)?;
        Ok(found.map_or(segment.size, |batch| batch.position))
    }

    /// An offset that lies behind every batch of `read`, and not far: what a reader that leaves out aborted transactions
    /// must know of. `end` is where its reading had to stop.
    pub fn offset_behind(&mut self, read: &ReadOutcome, end: Offset) -> Result<Offset, StorageError> {
        self.ready()?;
        let len = read.slice.as_ref().map_or(0, |slice| slice.len);
        let interval = self.config.index_interval_bytes;
        let i = self.segments.floor(read.segment_base);
        let behind = match self.segments.get_mut(i) {
            Some(segment) => segment.indexed_from(files!(self), read.position.saturating_add(len), interval),
            None => Ok(None),
        };
        let behind = self.after(behind)?;
        Ok(behind.unwrap_or_else(|| self.segments.end_of(i, self.end)).min(end))
    }
}
