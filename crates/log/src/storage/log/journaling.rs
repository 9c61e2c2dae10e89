//! Makes small appends durable through the journal of the log directory instead of a sync of the log's own files.
//!
//! Only bytes of the active segment are journaled. The recovery point stays at what the log has synced itself, so recovery rebuilds the
//! indexes, leader epochs, aborted transactions and producer state of journaled records from those records.

use std::io::IoSlice;

use smallvec::SmallVec;

use super::{Log, files};
use crate::env::disk::read_exact_at;
use crate::storage::fault::{StorageError, synced};
use crate::storage::files::{Files, LOG};
use crate::storage::journal::{Placement, Round};
use crate::storage::validate::check_stored;
use crate::types::Offset;

/// The base offset of a segment and a position in it.
pub(super) type LogPosition = (Offset, u32);

/// A log's progress in the journal.
#[derive(Default)]
pub(super) struct JournalProgress {
    /// Whether appends are copied to the journal as they are written.
    is_wanted: bool,
    /// Everything before it is synced or in the journal, though perhaps not committed.
    covered: Option<LogPosition>,
    /// Where the log ended when the running sync began.
    syncing_to: Option<LogPosition>,
    /// The oldest first.
    pending: SmallVec<[Uncommitted; 2]>,
    /// Everything below it is synced or committed.
    pub(super) committed: Offset,
    failed_write: FailedWrite,
}

/// What a log has in one round of the journal.
struct Uncommitted {
    round: Round,
    /// The log end offset that becomes durable with the round.
    end: Offset,
    bytes: usize,
}

/// The truncation that follows a failed write is not durable until the segment is synced. A power loss could bring its bytes back behind
/// replayed records, where recovery would take them for corruption.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum FailedWrite {
    #[default]
    None,
    Unsynced,
    Syncing,
}

impl JournalProgress {
    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    pub(super) fn write_failed(&mut self) {
        self.failed_write = FailedWrite::Unsynced;
    }

    pub(super) fn sync_began(&mut self, end: Option<LogPosition>) {
        self.syncing_to = end;
        if self.failed_write == FailedWrite::Unsynced {
            self.failed_write = FailedWrite::Syncing;
        }
    }

    /// A sync has made everything below `upto` durable, and the log was not truncated meanwhile.
    pub(super) fn sync_ended(&mut self, upto: Offset) {
        self.covered = self.covered.max(self.syncing_to.take());
        self.pending.retain(|pending| pending.end > upto);
        if self.failed_write == FailedWrite::Syncing {
            self.failed_write = FailedWrite::None;
        }
    }
}

impl Log {
    /// Returns true if the next commit of the journal makes the whole log durable; [`Log::journal_committed`] has to follow it. Otherwise
    /// the log needs a [`super::SyncJob`]. From now on, appends are journaled as they are written where that is possible.
    #[doc(hidden)]
    pub fn journal_tail(&mut self) -> bool {
        self.journal.is_wanted = true;
        if self.dir.journal().is_none_or(|journal| journal.is_stalled()) || self.is_offline() {
            return false;
        }
        if !self.is_journaled_to_end()
            && let Some((from, bytes)) = self.read_uncovered()
        {
            self.add_to_journal(from, &[IoSlice::new(&bytes)]);
        }
        self.is_journaled_to_end()
    }

    /// Stops copying appends to the journal, because they no longer have to be durable. Deferred appends are written, since they may
    /// be acknowledged from now on.
    pub(crate) fn stop_journaling(&mut self) -> Result<(), StorageError> {
        self.journal.is_wanted = false;
        self.release_tail()
    }

    /// Advances [`Log::synced_end_offset`] over what the journal has committed.
    #[doc(hidden)]
    pub fn journal_committed(&mut self) -> Result<(), StorageError> {
        if self.is_offline() {
            return Err(StorageError::Offline { path: self.path.to_path_buf() });
        }
        let committed = self.dir.journal().map_or(0, |journal| journal.committed());
        let count = self.journal.pending.iter().take_while(|pending| pending.round <= committed).count();
        if let Some(Uncommitted { end, .. }) = self.journal.pending.drain(..count).next_back() {
            self.journal.committed = end;
            self.unsynced_from = self.unsynced_from.max(end);
        }
        Ok(())
    }

    /// The round of the log's last entry, unless that is committed.
    pub(crate) fn awaited_round(&self) -> Option<Round> {
        self.journal.pending.last().map(|pending| pending.round)
    }

    fn is_journaled_to_end(&self) -> bool {
        self.journal.pending.last().is_some_and(|pending| pending.end == self.end)
    }

    /// Journals the batches that were just written at `from`. `first` is where the log ended before them.
    pub(super) fn journal_append(&mut self, from: LogPosition, first: Offset, parts: &[IoSlice<'_>]) {
        if self.synced == first {
            self.journal.covered = Some(from);
        }
        if self.journal.is_wanted && self.journal.covered == Some(from) && self.may_journal() {
            self.add_to_journal(from, parts);
        }
    }

    /// Replay needs the active segment's name and the topic id to be durable. On a full disk the journal would only take space.
    fn may_journal(&self) -> bool {
        let has_unsynced_names =
            self.dir_dirty || self.parent_dirty || self.names_in_flight || !self.also_sync.is_empty();
        !has_unsynced_names && self.journal.failed_write == FailedWrite::None && !self.dir.is_full()
    }

    /// How many more bytes this log may journal before the next commit. On a disk whose bandwidth is saturated, commits take long and
    /// appends pile up behind them; the log then syncs its segment, so that they are written once.
    fn journal_allowance(&self) -> usize {
        let Some(journal) = self.dir.journal() else { return 0 };
        let waiting = self.journal.pending.iter().filter(|pending| pending.round >= journal.round());
        (journal.append_bytes_max() as usize).saturating_sub(waiting.map(|pending| pending.bytes).sum())
    }

    /// Reads back what was appended while it could not be journaled, if that is little and all in the active segment.
    fn read_uncovered(&mut self) -> Option<(LogPosition, Vec<u8>)> {
        let (base, position) = self.journal.covered.filter(|_| self.may_journal())?;
        let bytes_max = self.journal_allowance();
        let active = self.segments.active().filter(|active| active.base == base)?;
        let len = active.size.checked_sub(position)? as usize;
        let mut bytes = (1..=bytes_max).contains(&len).then(|| vec![0; len])?;
        read_exact_at(&*active.file(files!(self)).ok()?, u64::from(position), &mut bytes).ok()?;
        // The kernel may have evicted pages that it failed to write. A sync of the segment reports that.
        let mut rest = &bytes[..];
        while !rest.is_empty() {
            rest = &rest[check_stored(rest, base).ok()?.bytes().len()..];
        }
        Some(((base, position), bytes))
    }

    /// Adds the bytes from `from` to the end of the log.
    fn add_to_journal(&mut self, (segment, position): LogPosition, parts: &[IoSlice<'_>]) {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        let Some(journal) = self.dir.journal().filter(|_| bytes <= self.journal_allowance()) else { return };
        let at = Placement { topic_id: self.topic_id, segment, position, end: self.end };
        // The journal must never have the only copy of an acknowledged append.
        let active =
            self.segments.active().filter(|it| it.tail().is_none_or(|tail| tail.try_write_through()));
        let Some(file) = active.and_then(|active| active.open_file()) else { return };
        let Some(round) = journal.append(&self.tp, file, at, parts) else { return };
        self.journal.covered = self.end_position();
        match self.journal.pending.last_mut() {
            Some(last) if last.round == round => (last.end, last.bytes) = (self.end, last.bytes + bytes),
            _ => self.journal.pending.push(Uncommitted { round, end: self.end, bytes }),
        }
    }

    pub(super) fn end_position(&mut self) -> Option<LogPosition> {
        self.segments.active().map(|active| (active.base, active.size))
    }

    /// Revokes the log's entries before it is truncated to `offset`, or replay would undo the truncation. The journaled records that stay
    /// are synced first. Blocks.
    pub(super) fn leave_journal(&mut self, offset: Offset) -> Result<(), StorageError> {
        self.release_tail()?;
        let journaled = self.journal.pending.last().map_or(self.journal.committed, |pending| pending.end);
        if journaled > self.synced {
            let (files, first) = (files!(self), self.segments.floor(self.synced));
            for segment in self.segments.iter_mut().skip(first) {
                synced(segment.file(files)?.sync(), &files.path(segment.base, LOG))?;
            }
        }
        // No later entry may continue revoked ones, even if the revocation fails to commit.
        self.journal.covered = None;
        self.journal.pending.clear();
        self.dir.revoke_journaled(&self.tp)?;
        self.journal.committed = self.journal.committed.min(offset);
        Ok(())
    }
}
