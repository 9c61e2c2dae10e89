//! Checks that a closed segment has all its records before anything passes over its end: see [`crate::storage::gaps`].

use super::{Log, files};
use crate::storage::fault::StorageError;
use crate::storage::files::Files;
use crate::storage::gaps;
use crate::storage::segment::EndCheck;
use crate::types::Offset;

impl Log {
    /// Reports corruption through [`Log::corrupt_from`] if the segment that holds `offset` has lost its end.
    pub(crate) fn verify_segment_end(&mut self, offset: Offset) -> Result<(), StorageError> {
        let checked = self.check_complete(self.segments.floor(offset.max(self.start)));
        self.after_read(checked)
    }

    /// Fails with [`StorageError::Corrupt`] if records are lost between segment `i` and the next one.
    pub(super) fn check_complete(&mut self, i: usize) -> Result<(), StorageError> {
        let (Some(segment), Some(next)) = (self.segments.get(i), self.segments.get(i + 1)) else {
            return Ok(());
        };
        if self.config.cleanup.compact || self.swap.is_some() || next.base <= self.start {
            return Ok(());
        }
        let generation = self.generation;
        let lost_from = match segment.end_check.filter(|check| check.generation == generation) {
            Some(check) => check.lost_from,
            None => {
                let cleaned_to = self.dir.cleaned_to(&self.tp).unwrap_or(0);
                let later = self.segments.iter().skip(i + 1);
                gaps::lost_after(files!(self), segment, later, cleaned_to)?.map(|lost| lost.start)
            }
        };
        let lost = lost_from.map(|from| gaps::corruption(files!(self), segment, from..next.base));
        if let Some(segment) = self.segments.get_mut(i) {
            segment.end_check = Some(EndCheck { generation, lost_from });
        }
        lost.map_or(Ok(()), Err)
    }
}
