//! What of a log is dirty, journaled, being synced and durable. The state machine calls no disk: it returns the next step, and the log
//! reports how that step ended.
//!
//! A record is durable when one of two things has succeeded:
//!
//! * **A sync** ([`Durability::next_sync`]) that began after the append. It covers the dirty segments, the files and names that a roll
//!   or the log's creation left unsynced, and the leader epochs. One sync runs at a time, and it moves the recovery point.
//! * **A journal commit** ([`Durability::next_journal_step`]) of the record's bytes. Replay writes them to a position in a named
//!   segment, so the journal takes them only if all bytes before them are synced or journaled, and all names are durable.
//!
//! After a roll, therefore, appends wait for a sync. A truncation voids the sync in flight and the uncommitted journal entries.

use std::sync::Arc;

use smallvec::SmallVec;

use crate::env::File;
use crate::storage::journal::Round;
use crate::types::{Ms, Offset};

/// The base offset of a segment and a position in it.
pub(in crate::storage::log) type LogPosition = (Offset, u32);

pub(in crate::storage) struct Durability {
    /// Everything below it is synced in the log's own files.
    synced: Offset,
    names: Names,
    /// Files besides the segments' that the next sync covers.
    files: Vec<Arc<dyn File>>,
    in_flight: Option<InFlight>,
    /// The segments up to the one that begins here have durable names and producer snapshots.
    named_to: Offset,
    /// Since when the log directory lists the log as unsynced.
    unsynced_since: Option<Ms>,
    /// The offset from which `flush.messages` counts.
    unsynced_from: Offset,
    /// Whether records were appended or truncated since the log was opened.
    has_changed: bool,
    /// True from the creation of the partition directory until its topic id is durable.
    is_new: bool,
    truncations: u32,
    journal: JournalProgress,
}

/// The directories whose entries may not be durable.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Names {
    Durable,
    Dirty,
    /// The name of the partition directory itself is new too.
    DirtyWithParent,
}

struct InFlight {
    /// Whether the sync covers more than records.
    has_names: bool,
    /// Where the log ended when it began.
    position: Option<LogPosition>,
    /// False if files have been renamed or removed since it began.
    covers_names: bool,
}

#[derive(Default)]
struct JournalProgress {
    /// Whether appends are copied to the journal as they are written.
    is_wanted: bool,
    /// Everything before it is synced or in the journal, though perhaps not committed.
    covered: Option<LogPosition>,
    /// The oldest first.
    pending: SmallVec<Uncommitted, 2>,
    /// Everything below it is synced or committed.
    committed: Offset,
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

/// What the other parts of the log know.
#[derive(Clone, Copy)]
pub(in crate::storage::log) struct LogEnd {
    pub(in crate::storage::log) offset: Offset,
    /// `None` without a segment.
    pub(in crate::storage::log) position: Option<LogPosition>,
    /// True if a segment or the leader epochs have changed since the last sync began.
    pub(in crate::storage::log) is_dirty: bool,
}

pub(in crate::storage::log) enum SyncStep {
    /// A sync is in flight, or none is needed.
    None,
    /// None is needed, although the log directory lists the log as unsynced: a truncation has removed the unsynced records.
    BecameClean,
    /// Sync the dirty segments and `files`, write the leader epochs, and then sync the directories.
    Sync { ticket: SyncTicket, files: Vec<Arc<dyn File>>, syncs_dir: bool, syncs_parent: bool },
}

/// Identifies a sync for [`Durability::sync_succeeded`].
#[derive(Clone, Copy, Debug)]
pub(in crate::storage) struct SyncTicket {
    upto: Offset,
    truncations: u32,
}

impl SyncTicket {
    /// The log end offset when the sync began.
    pub(in crate::storage) fn upto(self) -> Offset {
        self.upto
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::storage::log) enum JournalStep {
    /// The journal has the whole log, which is durable after its next commit.
    Commit,
    /// The journal can take the bytes from this position on.
    CopyFrom(LogPosition),
    /// Only a sync makes the log durable.
    Sync,
}

impl Durability {
    /// A log that is durable up to `synced` and ends there.
    pub(in crate::storage::log) fn new(synced: Offset) -> Durability {
        Durability {
            synced,
            names: Names::Durable,
            files: Vec::new(),
            in_flight: None,
            named_to: Offset::MIN,
            unsynced_since: None,
            unsynced_from: synced,
            has_changed: false,
            is_new: false,
            truncations: 0,
            journal: JournalProgress::default(),
        }
    }

    /// Everything below it survives a power loss.
    pub(in crate::storage) fn durable_end(&self) -> Offset {
        self.synced.max(self.journal.committed)
    }

    /// Everything below it survives a power loss without the journal.
    pub(in crate::storage) fn synced(&self) -> Offset {
        self.synced
    }

    pub(in crate::storage) fn is_new(&self) -> bool {
        self.is_new
    }

    pub(in crate::storage) fn is_syncing(&self) -> bool {
        self.in_flight.is_some()
    }

    /// True if the topic id, the names of all files, and the indexes and producer snapshots of the last roll are durable.
    pub(in crate::storage) fn are_names_durable(&self) -> bool {
        self.names == Names::Durable
            && self.files.is_empty()
            && !self.in_flight.as_ref().is_some_and(|sync| sync.has_names)
    }

    /// The base offset of the last segment whose name and producer snapshot are known to be durable.
    pub(in crate::storage) fn named_to(&self) -> Offset {
        self.named_to
    }

    /// How many offsets count for `flush.messages` and since when, if the log is listed as unsynced.
    pub(in crate::storage::log) fn backlog(&self, end: Offset) -> Option<(Offset, Ms)> {
        self.unsynced_since.map(|since| (end - self.unsynced_from, since))
    }

    /// True if the files still are what the last graceful shutdown left.
    pub(in crate::storage::log) fn is_untouched(&self, end: Offset) -> bool {
        self.synced == end && self.unsynced_since.is_none() && self.files.is_empty() && !self.has_changed
    }

    pub(in crate::storage::log) fn is_clean(&self, end: LogEnd) -> bool {
        self.synced == end.offset && !self.needs_sync(end)
    }

    fn needs_sync(&self, end: LogEnd) -> bool {
        end.is_dirty || self.names != Names::Durable || !self.files.is_empty()
    }

    /// Recovery has found the log durable up to `synced`.
    pub(in crate::storage::log) fn recovered(&mut self, synced: Offset) {
        (self.synced, self.unsynced_from) = (synced, synced);
    }

    /// The partition directory was created, or a killed process may have left it unsynced. `is_new` if that goes for the topic id too.
    pub(in crate::storage::log) fn dir_created(&mut self, is_new: bool) {
        (self.names, self.is_new) = (Names::DirtyWithParent, is_new);
    }

    /// A file was created in the partition directory.
    pub(in crate::storage::log) fn name_added(&mut self) {
        self.names = self.names.max(Names::Dirty);
    }

    /// Files were renamed or removed, which no sync that began earlier makes durable.
    pub(in crate::storage::log) fn names_replaced(&mut self) {
        self.named_to = Offset::MIN;
        self.in_flight.iter_mut().for_each(|sync| sync.covers_names = false);
    }

    pub(in crate::storage::log) fn files_written(&mut self, files: impl IntoIterator<Item = Arc<dyn File>>) {
        self.files.extend(files);
    }

    /// Returns true if the log directory has to list the log as unsynced from now on.
    pub(in crate::storage::log) fn mark_unsynced(&mut self, now: Ms) -> bool {
        let was_clean = self.unsynced_since.is_none();
        if was_clean {
            (self.unsynced_since, self.unsynced_from) = (Some(now), self.synced);
        }
        was_clean
    }

    /// Everything that the log had before `since` is synced.
    pub(in crate::storage::log) fn restart_unsynced_age(&mut self, since: Ms) {
        self.unsynced_since = self.unsynced_since.map(|_| since);
    }

    /// Batches were written at `from`, where the log had ended with offset `first`. Returns true if they go to the journal at once.
    pub(in crate::storage::log) fn appended(&mut self, from: LogPosition, first: Offset) -> bool {
        self.has_changed = true;
        if self.synced == first {
            self.journal.covered = Some(from);
        }
        self.journal.is_wanted && self.next_uncovered() == Some(from)
    }

    pub(in crate::storage::log) fn write_failed(&mut self) {
        self.journal.failed_write = FailedWrite::Unsynced;
    }

    /// Begins a sync if one is needed and none is in flight. From here on, all that is dirty counts as in flight.
    pub(in crate::storage::log) fn next_sync(&mut self, end: LogEnd) -> SyncStep {
        if self.in_flight.is_some() {
            return SyncStep::None;
        }
        if !self.needs_sync(end) {
            if self.synced != end.offset || self.unsynced_since.take().is_none() {
                return SyncStep::None;
            }
            self.unsynced_from = self.synced;
            return SyncStep::BecameClean;
        }
        let has_names = !self.are_names_durable();
        self.in_flight = Some(InFlight { has_names, position: end.position, covers_names: true });
        if self.journal.failed_write == FailedWrite::Unsynced {
            self.journal.failed_write = FailedWrite::Syncing;
        }
        let names = std::mem::replace(&mut self.names, Names::Durable);
        SyncStep::Sync {
            ticket: SyncTicket { upto: end.offset, truncations: self.truncations },
            files: std::mem::take(&mut self.files),
            syncs_dir: names != Names::Durable,
            syncs_parent: names == Names::DirtyWithParent,
        }
    }

    /// The sync in flight has failed, which ends the use of the log. Nothing has become durable.
    pub(in crate::storage::log) fn sync_failed(&mut self) {
        self.in_flight = None;
    }

    /// The sync in flight has covered the names, but a full disk has rejected the newest records.
    pub(in crate::storage::log) fn sync_lacked_records(&mut self) {
        (self.in_flight, self.is_new) = (None, false);
    }

    /// Returns false if the log was truncated since the sync began. The truncation has synced what stays, and the sync has not covered
    /// the records that came after it.
    pub(in crate::storage::log) fn sync_succeeded(&mut self, ticket: SyncTicket, end: LogEnd) -> bool {
        let sync = self.in_flight.take();
        self.is_new = false;
        let Some(sync) = sync.filter(|_| ticket.truncations == self.truncations) else { return false };
        assert!(ticket.upto <= end.offset, "only a truncation shortens a log");
        self.synced = self.synced.max(ticket.upto);
        self.named_to = sync.position.filter(|_| sync.covers_names).map_or(self.named_to, |(base, _)| base);
        self.journal.covered = self.journal.covered.max(sync.position);
        self.journal.pending.retain(|pending| pending.end > ticket.upto);
        if self.journal.failed_write == FailedWrite::Syncing {
            self.journal.failed_write = FailedWrite::None;
        }
        self.unsynced_from = self.durable_end();
        if self.is_clean(end) {
            self.unsynced_since = None;
        }
        true
    }

    pub(in crate::storage::log) fn wants_journal(&self) -> bool {
        self.journal.is_wanted
    }

    /// Sets whether appends are copied to the journal as they are written.
    pub(in crate::storage::log) fn set_wants_journal(&mut self, is_wanted: bool) {
        self.journal.is_wanted = is_wanted;
    }

    pub(in crate::storage::log) fn next_journal_step(&self, end: Offset) -> JournalStep {
        match self.journal.pending.last() {
            Some(last) if last.end == end => JournalStep::Commit,
            _ => self.next_uncovered().map_or(JournalStep::Sync, JournalStep::CopyFrom),
        }
    }

    /// Where the next journal entry has to begin, if there may be one.
    fn next_uncovered(&self) -> Option<LogPosition> {
        self.journal
            .covered
            .filter(|_| self.are_names_durable() && self.journal.failed_write == FailedWrite::None)
    }

    /// The bytes that the log has in `round` and later ones.
    pub(in crate::storage::log) fn journaled_bytes_from(&self, round: Round) -> usize {
        self.journal.pending.iter().filter(|it| it.round >= round).map(|it| it.bytes).sum()
    }

    /// The round of the log's last entry, unless that is committed.
    pub(in crate::storage::log) fn awaited_round(&self) -> Option<Round> {
        self.journal.pending.last().map(|pending| pending.round)
    }

    /// `round` has got the `bytes` from `from` to the end of the log, which is at offset `end`.
    pub(in crate::storage::log) fn journaled(
        &mut self,
        round: Round,
        from: LogPosition,
        bytes: usize,
        end: Offset,
    ) {
        assert_eq!(
            self.next_uncovered(),
            Some(from),
            "replay needs the bytes before an entry, and its segment"
        );
        self.journal.covered = Some((from.0, from.1 + bytes as u32));
        match self.journal.pending.last_mut() {
            Some(last) if last.round == round => (last.end, last.bytes) = (end, last.bytes + bytes),
            _ => self.journal.pending.push(Uncommitted { round, end, bytes }),
        }
    }

    /// The journal has committed all rounds up to `round`.
    pub(in crate::storage::log) fn journal_committed(&mut self, round: Round) {
        let count = self.journal.pending.iter().take_while(|pending| pending.round <= round).count();
        if let Some(Uncommitted { end, .. }) = self.journal.pending.drain(..count).next_back() {
            self.journal.committed = end;
            self.unsynced_from = self.unsynced_from.max(end);
        }
    }

    /// True if the journal has records that the log has not synced.
    pub(in crate::storage::log) fn depends_on_journal(&self) -> bool {
        self.journal.pending.last().map_or(self.journal.committed, |pending| pending.end) > self.synced
    }

    /// The log's entries are about to be revoked. No later entry may continue them, even if the revocation fails.
    pub(in crate::storage::log) fn leave_journal(&mut self) {
        self.journal.covered = None;
        self.journal.pending.clear();
    }

    /// No file claims any more that the log is durable above `offset`, and it is about to end there.
    pub(in crate::storage::log) fn truncated(&mut self, offset: Offset) {
        assert!(self.journal.pending.is_empty(), "replay would undo a truncation");
        self.synced = self.synced.min(offset);
        self.journal.committed = self.journal.committed.min(offset);
        self.unsynced_from = self.unsynced_from.min(offset);
        (self.truncations, self.has_changed) = (self.truncations.wrapping_add(1), true);
        self.names_replaced();
    }

    /// The files that a log has to sync itself before [`Durability::restarted`].
    pub(in crate::storage::log) fn take_files(&mut self) -> Vec<Arc<dyn File>> {
        std::mem::take(&mut self.files)
    }

    /// The log is empty at `offset`, and has synced all its files and names.
    pub(in crate::storage::log) fn restarted(&mut self, offset: Offset) {
        assert!(self.files.is_empty(), "a restarted log has synced its files");
        (self.synced, self.names, self.unsynced_since) = (offset, Names::Durable, None);
        (self.is_new, self.has_changed) = (false, true);
    }

    /// This log takes the place of `old`, whose syncs say nothing about it.
    pub(in crate::storage::log) fn succeed(&mut self, old: &Durability) {
        self.truncations = old.truncations.wrapping_add(1);
    }
}

#[cfg(test)]
#[path = "durability_test.rs"]
mod tests;
