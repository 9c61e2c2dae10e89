//! The log in memory: what openraft and other nodes see of it. It goes ahead of the files, which follow in the same order.
//!
//! What is appended is read again at once, to be sent and to be applied, so the newest entries are kept. What is not in
//! the files yet is kept in any case.

use std::collections::BTreeMap;
use std::ops::Range;

use super::append::batch_of;
use super::contents::{Contents, Slot};
use super::{MetadataLog, Place};
use crate::quorum::types::{Entry, EntryPayload, LogId, Voter, log_id, term_of};
use crate::types::{Ms, NodeId, Offset, Threshold};

/// Bytes of entries that are kept, each counted as records and as a batch.
const KEPT_BYTES: usize = 8 << 20;

/// What is in memory of an entry.
pub(in crate::quorum) struct Kept {
    /// The entry with its batch, if it is kept.
    payload: Option<EntryPayload>,
    /// Number of the append that brought it; 0 for what was in the files at the start.
    append: u64,
}

/// The log in memory.
pub(in crate::quorum) struct MemoryLog {
    contents: Contents<Kept>,
    /// Slots before this one have no payload, all others have.
    kept_from: usize,
    kept_bytes: usize,
    /// Number of the last append.
    appends: u64,
    /// Number of the last append that is in the files.
    stored: u64,
}

impl MemoryLog {
    /// What is in the files, none of it kept.
    pub(in crate::quorum) fn of(files: &MetadataLog) -> MemoryLog {
        let of_file = |slot: &Slot<Place>| Slot {
            base: slot.base,
            term: slot.term,
            bytes: slot.bytes,
            held: Kept { payload: None, append: 0 },
        };
        let slots = files.contents.slots.iter().map(of_file).collect();
        let contents = Contents { start: files.contents.start, slots, end: files.contents.end };
        MemoryLog { kept_from: contents.slots.len(), contents, kept_bytes: 0, appends: 0, stored: 0 }
    }

    /// Which entries there are.
    pub(in crate::quorum) fn contents(&self) -> &Contents<Kept> {
        &self.contents
    }

    /// Adds entries at the end. Gives them back as they are to be written, each with its batch, and the number of this
    /// append, by which [`MemoryLog::stored`] knows it. The arguments are those of [`MetadataLog::append`]; the error says
    /// what is wrong with a batch.
    pub(in crate::quorum) fn append(
        &mut self,
        entries: impl IntoIterator<Item = Entry>,
        now: Ms,
        leader: NodeId,
        voters: &BTreeMap<NodeId, Voter>,
    ) -> Result<(Vec<Entry>, u64), String> {
        self.appends += 1;
        let mut to_write = Vec::new();
        for Entry { log_id, payload } in entries {
            self.contents.begin_at(log_id);
            let term = term_of(&log_id);
            let batch = batch_of(&payload, self.contents.end, term, now, (leader, voters))?;
            let (bytes, offsets) = (batch.len(), payload.content.offsets());
            let payload = EntryPayload { content: payload.content, batch: Some(batch) };
            self.kept_bytes += payload.memory();
            let held = Kept { payload: Some(payload.clone()), append: self.appends };
            self.contents.push(term, bytes, offsets, held);
            to_write.push(Entry { log_id, payload });
        }
        Ok((to_write, self.appends))
    }

    /// The appends up to number `append` are in the files, where they can be read again.
    pub(in crate::quorum) fn stored(&mut self, append: u64) {
        self.stored = append;
        while self.kept_bytes > Threshold::CachedMetadataBytes.or(KEPT_BYTES)
            && let Some(slot) = self.contents.slots.get_mut(self.kept_from)
            && slot.held.append <= self.stored
        {
            self.kept_bytes -= slot.held.payload.take().map_or(0, |payload| payload.memory());
            self.kept_from += 1;
        }
    }

    /// False while the entry at `index` is still on its way to the disk.
    pub(in crate::quorum) fn is_synced(&self, index: u64) -> bool {
        self.contents.slot(index).is_none_or(|slot| slot.held.append <= self.stored)
    }

    /// What there is of the entries from `from` up to but not including `to`: the indexes of those that are in the files
    /// only, and behind them those that are kept.
    pub(in crate::quorum) fn entries(&self, from: u64, to: u64) -> (Range<u64>, Vec<Entry>) {
        let first = self.contents.first_index();
        let from = from.max(first);
        let to = to.min(self.contents.next_index()).max(from);
        let kept_from = (first + self.kept_from as u64).clamp(from, to);
        let kept = (kept_from..to).filter_map(|index| {
            let slot = self.contents.slot(index)?;
            Some(Entry { log_id: log_id(slot.term, index), payload: slot.held.payload.clone()? })
        });
        (from..kept_from, kept.collect())
    }

    /// Drops the entries after `last`, or all.
    pub(in crate::quorum) fn truncate_after(&mut self, last: Option<LogId>) {
        self.contents.truncate_after(last);
        self.kept_from = self.kept_from.min(self.contents.slots.len());
        self.recount();
    }

    /// Drops the entries up to `upto`, as [`MetadataLog::purge`] does.
    pub(in crate::quorum) fn purge(&mut self, upto: LogId, offset: Option<Offset>) {
        let before = self.contents.slots.len();
        self.contents.purge(upto, offset);
        self.kept_from = self.kept_from.saturating_sub(before - self.contents.slots.len());
        self.recount();
    }

    /// Drops everything and goes on elsewhere, as [`MetadataLog::reset_to`] does.
    pub(in crate::quorum) fn reset_to(&mut self, last: LogId, offset: Offset) {
        self.contents.reset_to(last, offset);
        self.kept_from = 0;
        self.recount();
    }

    fn recount(&mut self) {
        let kept = self.contents.slots.range(self.kept_from..);
        let payloads = kept.filter_map(|slot| slot.held.payload.as_ref());
        self.kept_bytes = payloads.map(EntryPayload::memory).sum();
    }
}
