//! Which entries a log has: by index for openraft, by offset for those who fetch. Pure.
//!
//! The files have one of these, which says where each batch lies, and so has what is in memory ([`super::memory`]), which
//! goes ahead of them.

use std::collections::VecDeque;
use std::ops::Range;

use crate::quorum::types::{LogId, log_id, term_of};
use crate::types::{LeaderEpoch, Offset};

/// Where a log begins: everything before was dropped because a snapshot has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Start {
    pub(super) offset: Offset,
    /// The last entry that is gone; `None` if none is.
    pub(super) purged: Option<LogId>,
}

/// One entry. `held` is what is known of its batch besides.
pub(super) struct Slot<H> {
    pub(super) base: Offset,
    pub(super) term: u64,
    pub(super) bytes: u32,
    pub(super) held: H,
}

/// The entries of a log.
pub(in crate::quorum) struct Contents<H> {
    pub(super) start: Start,
    pub(super) slots: VecDeque<Slot<H>>,
    pub(super) end: Offset,
}

impl<H> Contents<H> {
    /// No entries.
    pub(super) fn new() -> Contents<H> {
        Contents { start: Start { offset: 0, purged: None }, slots: VecDeque::new(), end: 0 }
    }

    /// Index of the first entry that is there, or would be.
    pub(super) fn first_index(&self) -> u64 {
        self.start.purged.map_or(0, |purged| purged.index() + 1)
    }

    /// Index after the last entry.
    pub(in crate::quorum) fn next_index(&self) -> u64 {
        self.first_index() + self.slots.len() as u64
    }

    /// Offset of the first record that is there.
    pub(in crate::quorum) fn start_offset(&self) -> Offset {
        self.start.offset
    }

    /// Offset after the last record.
    pub(in crate::quorum) fn end_offset(&self) -> Offset {
        self.end
    }

    /// The last entry that was dropped from the front.
    pub(in crate::quorum) fn purged(&self) -> Option<LogId> {
        self.start.purged
    }

    /// The last entry; if there is none, the last that was dropped.
    pub(in crate::quorum) fn last_log_id(&self) -> Option<LogId> {
        match self.slots.back() {
            Some(slot) => Some(log_id(slot.term, self.next_index() - 1)),
            None => self.start.purged,
        }
    }

    pub(super) fn slot(&self, index: u64) -> Option<&Slot<H>> {
        self.slots.get(usize::try_from(index.checked_sub(self.first_index())?).ok()?)
    }

    /// Offset of an entry's first record.
    #[cfg(test)]
    pub(super) fn base_offset_of(&self, index: u64) -> Option<Offset> {
        Some(self.slot(index)?.base)
    }

    /// True if entry `id` is here.
    pub(in crate::quorum) fn has(&self, id: LogId) -> bool {
        self.start.purged == Some(id) || self.slot(id.index()).is_some_and(|slot| slot.term == term_of(&id))
    }

    /// Offset after an entry's last record.
    pub(in crate::quorum) fn end_of_entry(&self, index: u64) -> Option<Offset> {
        if self.start.purged.is_some_and(|purged| purged.index() == index) {
            return Some(self.start.offset);
        }
        self.slot(index)?;
        Some(self.slot(index + 1).map_or(self.end, |next| next.base))
    }

    /// The entry that ends before `offset`: the one that a snapshot up to `offset` contains last.
    pub(in crate::quorum) fn entry_before(&self, offset: Offset) -> Option<LogId> {
        if offset == self.start.offset {
            return self.start.purged;
        }
        let after = self.slots.partition_point(|slot| slot.base < offset);
        let ends_there = self.slots.get(after).map_or(self.end, |slot| slot.base) == offset;
        let before = after.checked_sub(1).filter(|_| ends_there)?;
        Some(log_id(self.slots[before].term, self.first_index() + before as u64))
    }

    /// The end of `epoch` here, or of the greatest before it: epoch, and the offset after its last record. `None` where
    /// the log has nothing so old.
    pub(in crate::quorum) fn end_of_epoch(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let after = self.slots.partition_point(|slot| slot.term as LeaderEpoch <= epoch);
        match after.checked_sub(1) {
            Some(last) => {
                let end = self.slots.get(after).map_or(self.end, |slot| slot.base);
                Some((self.slots[last].term as LeaderEpoch, end))
            }
            None => {
                let purged = self.start.purged.filter(|purged| term_of(purged) as LeaderEpoch <= epoch)?;
                Some((term_of(&purged) as LeaderEpoch, self.start.offset))
            }
        }
    }

    /// Index after the entries from `from` that take `bytes_max` together: at least the first, at most up to `to`.
    pub(in crate::quorum) fn index_within(&self, from: u64, to: u64, bytes_max: usize) -> u64 {
        let mut bytes = 0;
        let mut next = from;
        while next < to {
            let Some(slot) = self.slot(next) else { break };
            bytes += slot.bytes as usize;
            if bytes > bytes_max && next > from {
                break;
            }
            next += 1;
        }
        next
    }

    /// Indexes of the entries from the one that has `offset` on up to `end`, with no more than `bytes_max` bytes unless the
    /// first has more.
    pub(in crate::quorum) fn indexes_between(
        &self,
        offset: Offset,
        end: Offset,
        bytes_max: usize,
    ) -> Range<u64> {
        let before_end = self.slots.partition_point(|slot| slot.base < end);
        // The last of them may go on behind `end`.
        let goes_on = self.slots.get(before_end).map_or(self.end, |slot| slot.base) > end;
        let to = self.first_index() + before_end.saturating_sub(usize::from(goes_on)) as u64;
        let first = self.slots.partition_point(|slot| slot.base <= offset).saturating_sub(1);
        let from = self.first_index() + first as u64;
        if offset >= end || from >= to { from..from } else { from..self.index_within(from, to, bytes_max) }
    }

    /// Sees to it that entry `id` can come next. True if the log begins with it elsewhere than at its start, which it does
    /// in tests of the store only.
    pub(super) fn begin_at(&mut self, id: LogId) -> bool {
        let is_elsewhere = self.slots.is_empty() && self.start.purged.is_none() && id.index() > 0;
        if is_elsewhere {
            self.start.purged = Some(log_id(term_of(&id), id.index() - 1));
        }
        assert_eq!(id.index(), self.next_index(), "entries are appended without holes");
        is_elsewhere
    }

    /// Adds the next entry, whose batch has so many bytes and takes so many offsets.
    pub(super) fn push(&mut self, term: u64, bytes: usize, offsets: i64, held: H) {
        self.slots.push_back(Slot { base: self.end, term, bytes: bytes as u32, held });
        self.end += offsets;
    }

    /// Drops the entries after `last`, or all; returns the first that is gone.
    pub(super) fn truncate_after(&mut self, last: Option<LogId>) -> Option<Slot<H>> {
        let keep = match last {
            Some(last) => (last.index() + 1).saturating_sub(self.first_index()) as usize,
            None => 0,
        };
        let first = self.slots.drain(keep.min(self.slots.len())..).next()?;
        self.end = first.base;
        Some(first)
    }

    /// Drops the entries up to `upto`, which may lie after the end: then nothing is left, and the log goes on after it, at
    /// `offset`. False if they were gone before.
    pub(super) fn purge(&mut self, upto: LogId, offset: Option<Offset>) -> bool {
        if self.start.purged.is_some_and(|purged| purged.index() >= upto.index()) {
            return false;
        }
        let gone = (upto.index() + 1 - self.first_index()) as usize;
        if gone > self.slots.len() {
            self.end = offset.unwrap_or(self.end).max(self.end);
        }
        drop(self.slots.drain(..gone.min(self.slots.len())));
        self.start =
            Start { offset: self.slots.front().map_or(self.end, |slot| slot.base), purged: Some(upto) };
        true
    }

    /// Drops everything; the log goes on behind entry `last`, at `offset`.
    pub(super) fn reset_to(&mut self, last: LogId, offset: Offset) {
        self.slots.clear();
        self.end = offset;
        self.start = Start { offset, purged: Some(last) };
    }
}
