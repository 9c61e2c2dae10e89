//! Reads that return only verified batches, and what the log knows about corruption.
//!
//! Fetch responses go from the file to the socket, so the broker does not see their bytes. Each segment therefore tracks which of its
//! bytes this process has verified. A read of verified bytes costs two range lookups. A read of other bytes is shortened, and its caller
//! runs a [`VerifyJob`] on a blocking thread.
//!
//! Corruption does not take the log offline: the batches around it stay readable, and followers can still catch up from its end. The
//! owner of the log starts the repair ([`Log::corrupt_from`]).

use std::ops::Range;
use std::path::Path;

use super::verify_job::{Verification, VerifyJob};
use super::{Log, ReadOutcome, WaitsFor, files};
use crate::env::shortage;
use crate::storage::fault::{At, ReadError, StorageError};
use crate::storage::files::{Files, LOG, parse};
use crate::storage::segment::{BatchAt, Segment};
use crate::types::{Offset, Threshold};

/// A reader that may wait for small reads verifies up to so many cached bytes itself.
const INLINE_BYTES_MAX: u32 = 64 << 10;
/// Jobs that one read runs itself at most.
const INLINE_JOBS_MAX: usize = 4;
/// The most that one job verifies, apart from the rest of its last batch.
const JOB_BYTES_MAX: u32 = 16 << 20;

/// The arguments of [`Log::read_with`].
#[derive(Clone, Copy)]
pub(crate) struct LogRead {
    pub(crate) from: Offset,
    pub(crate) max_bytes: u32,
    pub(crate) upto: Offset,
    pub(crate) min_one_message: bool,
    pub(crate) waits_for: WaitsFor,
}

/// How the bytes of a read stand with verification.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Integrity {
    /// The read has all the bytes that it can have.
    Verified,
    /// The read was shortened, possibly to nothing, and returns more after [`Log::verify_job`].
    Unverified,
    /// The first batch is corrupt, and the read has no bytes.
    Corrupt,
}

/// What stands between a reader and the batch that it located.
struct Inspection {
    integrity: Integrity,
    /// Bytes from the batch on that may be served.
    servable: u32,
    /// The index of a segment, the bytes that have to be verified there first, and the position of the batch that the reader waits for.
    needed: Option<(usize, Range<u32>, u32)>,
}

impl Log {
    /// The offset at which the log must be truncated to remove all corruption that was found in it.
    pub(crate) fn corrupt_from(&self) -> Option<Offset> {
        self.corrupt_from
    }

    /// Takes the log offline if corruption was found in it, as recovery does.
    pub(in crate::storage) fn fail_if_corrupt(&mut self) -> Result<(), StorageError> {
        let Some(from) = self.corrupt_from else { return Ok(()) };
        let corrupt =
            |segment: &Segment| Some((segment.base, segment.verified.first_corrupt(0..segment.size)?));
        let holding = self.segments.get(self.segments.floor(from)).map_or(from, |segment| segment.base);
        let (base, position) = self.segments.iter().find_map(corrupt).unwrap_or((holding, 0));
        let why = format!("a batch at or after offset {from} is corrupt");
        self.after(Err(StorageError::Corrupt {
            path: files!(self).path(base, LOG),
            position: position.into(),
            why,
        }))
    }

    /// [`Log::read_with`], limited to verified batches. With `distrust` the bytes are verified again even if they were before.
    pub(crate) fn read_verified(
        &mut self,
        read: LogRead,
        distrust: bool,
    ) -> Result<(ReadOutcome, Integrity), ReadError> {
        let (mut outcome, first) = self.locate_to_verify(read, distrust)?;
        let Some((i, batch)) = first else { return Ok((outcome, Integrity::Verified)) };
        let len = outcome.slice.as_ref().map_or(0, |slice| slice.len);
        let mut inspection = self.inspect(read.from, i, batch, len);
        for _ in 0..INLINE_JOBS_MAX {
            let Some((segment, range, resume_at)) = inspection.needed.take() else { break };
            let is_small = range.end - range.start <= Threshold::InlineVerifiedBytes.or(INLINE_BYTES_MAX);
            let done = match read.waits_for {
                WaitsFor::Disk if is_small => {
                    self.job_for(segment, range, resume_at)?.run_in_memory(2 * INLINE_BYTES_MAX)
                }
                WaitsFor::Index => Some(self.job_for(segment, range, resume_at)?.run()),
                WaitsFor::Nothing | WaitsFor::Disk => None,
            };
            let Some(done) = done else { break };
            self.apply_verification(done)?;
            inspection = self.inspect(read.from, i, batch, len);
        }
        assert!(
            inspection.integrity != Integrity::Corrupt || inspection.servable == 0,
            "no byte of a corrupt batch is served"
        );
        if inspection.servable < len {
            outcome.goes_on = true;
            outcome.slice = outcome.slice.filter(|_| inspection.servable > 0);
            outcome.slice.iter_mut().for_each(|slice| slice.len = inspection.servable);
        }
        Ok((outcome, inspection.integrity))
    }

    /// The next job that `read` waits for, extended to `ahead` bytes for the reads that follow it.
    pub(crate) fn verify_job(
        &mut self,
        read: LogRead,
        ahead: u32,
        distrust: bool,
    ) -> Result<Option<VerifyJob>, ReadError> {
        let (outcome, Some((i, batch))) = self.locate_to_verify(read, distrust)? else { return Ok(None) };
        let len = outcome.slice.map_or(0, |slice| slice.len);
        let Some((i, mut range, resume_at)) = self.inspect(read.from, i, batch, len).needed else {
            return Ok(None);
        };
        if let Some(all) = self.segments.get(i).and_then(|it| it.verified.first_unverified(range.clone())) {
            range.end = range.end.max(range.start.saturating_add(ahead)).min(all.end);
        }
        Ok(Some(self.job_for(i, range, resume_at)?))
    }

    /// A job for up to `bytes` unverified bytes among the last `tail` bytes of the log.
    pub(crate) fn verify_job_in_tail(
        &mut self,
        mut tail: u32,
        bytes: u32,
    ) -> Result<Option<VerifyJob>, StorageError> {
        self.ready()?;
        for i in (self.segments.floor(self.start)..self.segments.len()).rev() {
            let Some(segment) = self.segments.get(i).filter(|_| tail > 0) else { break };
            let window = segment.size.saturating_sub(tail)..segment.size;
            tail -= window.end - window.start;
            if let Some(range) = segment.verified.first_unverified(window) {
                let range = range.start..range.end.min(range.start.saturating_add(bytes));
                return self.job_for(i, range, 0).map(Some);
            }
            self.verify_segment_end(segment.base)?;
        }
        Ok(None)
    }

    /// A job that confirms or refutes the corruption that `fault` reports in a segment.
    pub(crate) fn verify_job_for(&mut self, fault: &StorageError) -> Result<Option<VerifyJob>, StorageError> {
        self.ready()?;
        let StorageError::Corrupt { path, position, .. } = fault else { return Ok(None) };
        let (Some(i), Ok(position)) = (self.segment_at(path), u32::try_from(*position)) else {
            return Ok(None);
        };
        self.job_for(i, position..position.saturating_add(1), 0).map(Some)
    }

    /// Takes the result of a job. An I/O error takes the log directory offline.
    pub(crate) fn apply_verification(&mut self, done: Verification) -> Result<(), StorageError> {
        let i = self.segments.floor(done.base);
        let is_there = self.segments.get(i).is_some_and(|segment| segment.base == done.base);
        if !is_there || done.version != (self.generation, self.swaps) {
            return Ok(());
        }
        let path = files!(self).path(done.base, LOG);
        let findings = self.after(done.findings.at(&path))?;
        let Some(segment) = self.segments.get_mut(i) else { return Ok(()) };
        findings.intact.iter().for_each(|range| segment.verified.confirm(range));
        let mut truncate_at = None;
        for batch in findings.corrupt {
            if segment.verified.add_corrupt(batch.bytes.clone()) {
                tracing::error!(
                    "Found a corrupt record batch of {} in {} at byte {}, at or after offset {}: {}",
                    self.tp,
                    path.display(),
                    batch.bytes.start,
                    batch.truncate_at,
                    batch.why
                );
            }
            truncate_at.get_or_insert(batch.truncate_at);
        }
        truncate_at.into_iter().for_each(|offset| self.note_corruption(offset));
        Ok(())
    }

    /// Has the segment that holds `offset` verified again before any of it is served.
    pub(crate) fn distrust_segment_of(&mut self, offset: Offset) {
        if let Some(segment) = self.segments.get_mut(self.segments.floor(offset)) {
            segment.verified.distrust(0..segment.size);
        }
    }

    /// Records corruption in the segment that holds `offset`, so that the removal of an earlier corrupt segment does not clear the alarm.
    pub(crate) fn flag_corrupt_segment(&mut self, offset: Offset) {
        if let Some(segment) = self.segments.get_mut(self.segments.floor(offset))
            && segment.base <= offset
        {
            segment.corrupt_from = Some(segment.corrupt_from.map_or(offset, |known| known.min(offset)));
        }
    }

    /// Like [`Log::after`] for an operation that only reads: a corrupt segment is reported, and the log stays online.
    pub(super) fn after_read<T>(&mut self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        let Err(error @ StorageError::Corrupt { path, .. }) = &result else { return self.after(result) };
        let Some(base) = self.segment_at(path).and_then(|i| self.segments.get(i)).map(|it| it.base) else {
            return self.after(result);
        };
        self.flag_corrupt_segment(base);
        if self.corrupt_from.is_none_or(|known| known > base) {
            tracing::error!("Found a corrupt record batch of {}: {error}", self.tp);
            self.distrust_segment_of(base);
            self.note_corruption(base);
        }
        result
    }

    pub(super) fn note_corruption(&mut self, truncate_at: Offset) {
        self.corrupt_from = Some(self.corrupt_from.map_or(truncate_at, |known| known.min(truncate_at)));
        self.dir.note_corrupt(&self.tp);
    }

    /// Moves [`Log::corrupt_from`] to the next segment with known corruption, if its own has been removed from the start of the log.
    pub(super) fn forget_removed_corruption(&mut self) {
        if self.corrupt_from.zip(self.segments.get(0)).is_some_and(|(from, first)| from < first.base) {
            let next = self.segments.iter().find(|it| {
                let end_check = it.end_check.filter(|check| check.generation == self.generation);
                it.corrupt_from.is_some()
                    || it.verified.first_corrupt(0..it.size).is_some()
                    || end_check.is_some_and(|check| check.lost_from.is_some())
            });
            self.corrupt_from = next.map(|segment| segment.base);
        }
    }

    /// The index of the segment whose records are stored at `path`.
    fn segment_at(&self, path: &Path) -> Option<usize> {
        let (base, _) = parse(path.file_name()?.to_str()?).filter(|&(_, suffix)| suffix == LOG)?;
        let i = self.segments.floor(base);
        (self.segments.get(i)?.base == base).then_some(i)
    }

    fn locate_to_verify(
        &mut self,
        read: LogRead,
        distrust: bool,
    ) -> Result<(ReadOutcome, Option<(usize, BatchAt)>), ReadError> {
        let LogRead { from, max_bytes, upto, min_one_message, waits_for } = read;
        self.ready_to_read(from)?;
        let mut locate = || self.locate(from, max_bytes, upto.min(self.end), min_one_message, waits_for);
        let located = if waits_for == WaitsFor::Index { locate() } else { shortage::failing_fast(locate) };
        let (outcome, first) = self.after_read(located)?;
        if distrust
            && let (Some((i, batch)), Some(slice)) = (first, &outcome.slice)
            && let Some(segment) = self.segments.get_mut(i)
        {
            segment.verified.distrust(batch.position..batch.position + slice.len);
        }
        Ok((outcome, first))
    }

    /// Inspects `len` bytes from `batch` on, which a reader of offset `from` located in segment `i`.
    fn inspect(&self, from: Offset, i: usize, batch: BatchAt, len: u32) -> Inspection {
        let corrupt = Inspection { integrity: Integrity::Corrupt, servable: 0, needed: None };
        let Some(segment) = self.segments.get(i) else { return corrupt };
        // The lookup passes over a batch whose base offset is too low. That looks like a gap from compaction.
        if batch.base_offset > from
            && let Some((before, end)) = self.end_of_previous(from, i, batch.position)
            && let Some(previous) = self.segments.get(before)
        {
            if previous.verified.first_corrupt(end - 1..end).is_some() {
                return corrupt;
            }
            if previous.verified.first_unverified(end - 1..end).is_some() {
                let needed = Some((before, end - 1..end, end));
                return Inspection { integrity: Integrity::Unverified, servable: 0, needed };
            }
        }
        let start = batch.position;
        let end = start + len.max(1);
        let end = segment.verified.first_corrupt(start..end).unwrap_or(end);
        if end == start {
            return corrupt;
        }
        match segment.verified.first_unverified(start..end) {
            None => Inspection { integrity: Integrity::Verified, servable: end - start, needed: None },
            Some(range) => Inspection {
                integrity: Integrity::Unverified,
                servable: range.start - start,
                needed: Some((i, range.start..range.end.min(end), range.start)),
            },
        }
    }

    /// The segment and the end position of the batch before `position` of segment `i`, if that batch can hold `from`.
    fn end_of_previous(&self, from: Offset, i: usize, position: u32) -> Option<(usize, u32)> {
        if position > 0 {
            return Some((i, position));
        }
        let before = Some(self.segments.floor(from)).filter(|&before| before < i)?;
        Some((before, self.segments.get(before)?.size)).filter(|&(_, size)| size > 0)
    }

    fn job_for(&mut self, i: usize, range: Range<u32>, resume_at: u32) -> Result<VerifyJob, StorageError> {
        let (version, end) = ((self.generation, self.swaps), self.segments.end_of(i, self.end));
        self.segments.limit_open_files(i);
        let files = files!(self);
        let Some(segment) = self.segments.get_mut(i) else { return Err(self.dir.offline()) };
        let (offsets, size) = (segment.base..end, segment.size);
        let start = range.start.min(size);
        let range = start..range.end.min(size).min(start.saturating_add(JOB_BYTES_MAX));
        let lead_in = match segment.lead_in(files, start) {
            // The job finds out exactly what is corrupt.
            Err(StorageError::Corrupt { .. }) => Ok(0),
            lead_in => lead_in,
        };
        let job = lead_in.and_then(|lead_in| {
            Ok(VerifyJob { version, file: segment.file(files)?, offsets, size, range, lead_in, resume_at })
        });
        self.after(job)
    }
}
