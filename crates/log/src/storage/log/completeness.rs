//! Checks that a closed segment has all its records before anything passes over its end: see [`crate::storage::gaps`].

mod chain;

use std::ops::Range;

use super::{Log, files};
use crate::storage::fault::StorageError;
use crate::storage::files::Files;
use crate::storage::recovery::producers::producers_at;
use crate::storage::segment::{EndCheck, Segment};
use crate::storage::{contiguous, gaps};
use crate::types::Offset;

impl Log {
    /// Gives a compacted log with closed segments its [`contiguous`] marker, above the last gap that it has now. If the marker is missing,
    /// this blocks for a few small reads per segment.
    pub(super) fn mark_contiguous(&mut self) {
        if !self.config.cleanup.compact
            || self.contiguous_from != contiguous::UNKNOWN
            || self.segments.len() < 2
        {
            return;
        }
        let files = files!(self);
        let mut pairs = self.segments.iter().rev().skip(1).zip(self.segments.iter().rev());
        let gap = pairs
            .find(|(segment, next)| gaps::end_of_records(files, segment, next.base).ok() != Some(next.base));
        self.contiguous_from = contiguous::create(files, gap.map_or(0, |(_, next)| next.base));
    }

    /// Reports corruption through [`Log::corrupt_from`] if the segment that holds `offset` has lost its end.
    pub(crate) fn verify_segment_end(&mut self, offset: Offset) -> Result<(), StorageError> {
        let checked = self.check_complete(self.segments.floor(offset.max(self.start)));
        self.after_read(checked)
    }

    /// True if this kind of log gets an empty file in the place of a missing first segment.
    pub(in crate::storage) fn may_have_placeholder(&self) -> bool {
        !self.is_tiered && !self.config.cleanup.compact
    }

    /// Reports corruption through [`Log::corrupt_from`] if the first segment has lost all its records. Does not open the log.
    pub(crate) fn verify_first_segment(&mut self) {
        if let Some(offsets) = self.empty_first_segment() {
            let _logged = self.verify_segment_end(offsets.start);
        }
    }

    /// The offsets that are known to be lost with the first segment. Does not read the disk.
    pub(crate) fn lost_first_segment(&self) -> Option<Range<Offset>> {
        self.empty_first_segment().filter(|offsets| self.corrupt_from.is_some_and(|from| from < offsets.end))
    }

    fn empty_first_segment(&self) -> Option<Range<Offset>> {
        let (first, next) = (self.segments.get(0)?, self.segments.get(1)?);
        (self.may_have_placeholder() && first.size == 0 && self.start < next.base)
            .then_some(self.start..next.base)
    }

    /// False if a gap between `segment` and the one at `next_base` cannot be a loss of readable records.
    fn must_reach(&self, segment: &Segment, next_base: Offset) -> bool {
        assert!(segment.base < next_base, "segments are ordered by base offset");
        let is_exempt = match self.config.cleanup.compact {
            true => next_base <= self.contiguous_from || segment.is_unnamed,
            false => self.swap.is_some(),
        };
        !is_exempt && next_base > self.start
    }

    fn may_be_compacted_below(&self) -> Offset {
        if self.config.cleanup.compact { Offset::MAX } else { self.dir.cleaned_to(&self.tp).unwrap_or(0) }
    }

    /// Fails with [`StorageError::Corrupt`] if a transaction that began below `upto` is open where records are lost, in segment `first`
    /// or after it. Its abort marker may be among them.
    pub(super) fn check_decided(&mut self, first: usize, upto: Offset) -> Result<(), StorageError> {
        if self.corrupt_from.is_none() {
            return Ok(());
        }
        let gap = |i| {
            let check = self.segments.get(i)?.end_check.filter(|it| it.generation == self.generation)?;
            Some((i, check.lost_from?, check))
        };
        let Some((i, lost_from, mut check)) = (first..self.segments.len()).find_map(gap) else {
            return Ok(());
        };
        if check.undecided_from.is_none() {
            let before: Vec<_> = self.segments.iter().take(i + 1).map(|it| (it.base, it.size)).collect();
            let open = producers_at(files!(self), &before, lost_from)?.first_undecided_offset();
            check.undecided_from = Some(open.unwrap_or(Offset::MAX));
            self.segments.get_mut(i).into_iter().for_each(|segment| segment.end_check = Some(check));
        }
        if check.undecided_from < Some(upto) { self.check_complete(i) } else { Ok(()) }
    }

    /// Fails with [`StorageError::Corrupt`] if records are lost between segment `i` and the next one.
    pub(super) fn check_complete(&mut self, i: usize) -> Result<(), StorageError> {
        let (Some(segment), Some(next)) = (self.segments.get(i), self.segments.get(i + 1)) else {
            return Ok(());
        };
        if !self.must_reach(segment, next.base) {
            return Ok(());
        }
        let generation = self.generation;
        let check = match segment.end_check.filter(|check| check.generation == generation) {
            Some(check) => check,
            None => {
                let (later, cleaned_to) = (self.segments.iter().skip(i + 1), self.may_be_compacted_below());
                let lost = gaps::lost_after(files!(self), segment, later, cleaned_to, self.contiguous_from)?;
                EndCheck { generation, lost_from: lost.map(|lost| lost.start), undecided_from: None }
            }
        };
        let lost = check.lost_from.map(|from| gaps::corruption(files!(self), segment, from..next.base));
        if let Some(segment) = self.segments.get_mut(i) {
            segment.end_check = Some(check);
        }
        lost.map_or(Ok(()), Err)
    }
}
