//! Which transactions were aborted: what a reader of committed records must leave out, and how a list of that is made anew.
//!
//! Every segment has its list. One that is lost can only be had from the log's batches, which may take as long as it takes to read
//! them all. A [`TxnIndexJob`] does so while the log is in use; until it has ended nobody is told of transactions that the lost
//! list may have more of.

use super::completeness::{check_decided, verify_segment_end};
use crate::env::disk::{put_in_place, write_beside};
use crate::storage::fault::{At, StorageError};
use crate::storage::files::{Files, TXN_INDEX};
use crate::storage::log::Log;
use crate::storage::log::state::{LogPath, Version};
use crate::storage::recovery::producers::{newest_snapshot, read_snapshot, replay_segment};
use crate::storage::recovery::txn_index_sizes;
use crate::storage::segment::{AbortedTxn, Segment};
use crate::types::Offset;

/// A segment that is to be read for the transactions that were aborted in it, because the list of them is lost.
/// [`TxnIndexJob::run`] blocks; the log may be used meanwhile.
pub struct TxnIndexJob {
    log: LogPath,
    version: Version,
    /// Readers of all earlier segments, and then of the segment itself.
    segments: Vec<Segment>,
    /// Where the segment ends.
    upto: Offset,
    /// True if nothing is appended to it any more.
    is_closed: bool,
}

/// The outcome of a [`TxnIndexJob`], for [`Log::txn_index_made`].
#[must_use = "the log must be told"]
pub struct TxnIndexMade {
    version: Version,
    /// Base offset of the first segment that there was.
    first: Offset,
    base: Offset,
    upto: Offset,
    /// The transactions, and whether their file lies ready beside where it is to be.
    found: Result<(Vec<AbortedTxn>, bool), StorageError>,
}

impl TxnIndexJob {
    pub(in crate::storage) fn of(log: &Log) -> Option<TxnIndexJob> {
        // During a swap some files lack their names. That ends soon, and the caller asks again.
        let segments = (!log.swap().is_under_way()).then(|| log.segments())?;
        let i = segments.iter().position(|segment| segment.aborted.is_lost())?;
        Some(TxnIndexJob {
            log: log.dir().location(),
            version: segments.version(),
            segments: segments.iter().take(i + 1).map(Segment::reader).collect(),
            upto: segments.end_of(i, log.offsets().end()),
            is_closed: i + 1 < segments.len(),
        })
    }

    /// Reads the segment. Blocks for as long as that takes.
    pub fn run(mut self) -> TxnIndexMade {
        let segments = std::mem::take(&mut self.segments);
        let [first, base] = [segments.first(), segments.last()].map(|it| it.map_or(0, |it| it.base));
        let found = self.find(base, segments);
        TxnIndexMade { version: self.version, first, base, upto: self.upto, found }
    }

    fn find(&self, base: Offset, segments: Vec<Segment>) -> Result<(Vec<AbortedTxn>, bool), StorageError> {
        let files = self.log.files();
        let path = files.path(base, TXN_INDEX);
        tracing::info!("Rebuilding the transaction index {}", path.display());
        // What is known of the producers before the segment tells where its transactions began.
        let mut producers = newest_snapshot(files, base)?.unwrap_or_default();
        let mut list = Vec::new();
        let mut segments = segments.into_iter().peekable();
        while let Some(mut segment) = segments.next() {
            let end = segments.peek().map_or(self.upto, |next| next.base);
            let from = producers.end_offset();
            if end > from {
                list.clear();
                replay_segment(files, &mut segment, 0, from..Offset::MAX, &mut producers, &mut list)?;
                producers.advance_to(end);
            }
        }
        // To the list of a segment in use more is added, which no sync would cover that is under way.
        let write =
            || write_beside(files.disk, &path, &AbortedTxn::encode_all(&list)).and_then(|file| file.sync());
        let is_written = self.is_closed && unless_full(write().at(&path))?;
        Ok((list, is_written))
    }
}

/// True unless it is known that every transaction that began below `upto` has ended where a segment does, at `end`.
fn is_wanted_behind(files: Files<'_>, end: Offset, upto: Offset) -> Result<bool, StorageError> {
    if upto > end {
        return Ok(true);
    }
    let producers = read_snapshot(files, end)?;
    Ok(producers.is_none_or(|known| known.first_undecided_offset().is_some_and(|first| first < upto)))
}

/// False if there was no room on the disk: the list is then in memory only.
fn unless_full(written: Result<(), StorageError>) -> Result<bool, StorageError> {
    match written {
        Err(error) if error.is_full() => Ok(false),
        other => other.map(|()| true),
    }
}

impl TxnIndexMade {
    pub(in crate::storage) fn apply(self, log: &mut Log) -> Result<(), StorageError> {
        log.ready()?;
        let applied = self.put_in_place(log);
        log.after(applied)
    }

    fn put_in_place(self, log: &mut Log) -> Result<(), StorageError> {
        let (files, segments) = log.segments_mut();
        let (list, is_beside) = match self.found {
            _ if self.version != segments.version() => return Ok(()),
            Ok(found) => found,
            // Retention may have removed files that the job was to read.
            Err(_) if segments.first_base() != Some(self.first) => return Ok(()),
            Err(fault) => return Err(fault),
        };
        let Some(segment) = segments.iter_mut().find(|segment| segment.base == self.base) else {
            return Ok(());
        };
        let path = files.path(self.base, TXN_INDEX);
        let is_written = is_beside && unless_full(put_in_place(files.disk, &path).at(&path))?;
        segment.aborted.complete(list, self.upto, is_written);
        if is_written { txn_index_sizes::record(files, self.base) } else { Ok(()) }
    }
}

/// See [`Log::aborted_transactions`].
pub(in crate::storage) fn aborted_transactions(
    log: &mut Log,
    from: Offset,
    upto: Offset,
) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
    log.ready()?;
    // The check of the segments after a start may not have reached this log yet.
    for base in unread_lists(log, from).collect::<Vec<_>>() {
        match verify_segment_end(log, base) {
            Ok(()) | Err(StorageError::Corrupt { .. }) => {}
            Err(fault) => return Err(fault),
        }
    }
    let decided = check_decided(log, from, upto);
    log.after_read(decided)?;
    let found = find_aborted(log, from, upto);
    log.after(found)
}

/// See [`Log::unread_lists`].
pub(in crate::storage) fn unread_lists(log: &Log, from: Offset) -> impl Iterator<Item = Offset> {
    let (segments, first) = (log.segments(), log.segments().floor(from));
    let count = if segments.wants_aborted_in(first) { segments.len() } else { 1 };
    segments.iter().skip(first).take(count).filter(|it| it.aborted.is_unread()).map(|it| it.base)
}

fn find_aborted(log: &mut Log, from: Offset, upto: Offset) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
    let end = log.offsets().end();
    let (files, segments) = log.segments_mut();
    let mut found = Vec::new();
    let last = segments.len().saturating_sub(1);
    let first = segments.floor(from);
    let mut is_lost = false;
    if first < last && segments.wants_aborted_in(first) {
        for segment in segments.iter_mut().take(last).skip(first + 1) {
            is_lost |= segment.aborted.first().is_none() && !segment.aborted.load(files)?;
        }
        if !is_lost {
            segments.note_aborted_in(first);
        } else if is_wanted_behind(files, segments.end_of(first, end), upto)? {
            return Ok(None);
        }
    }
    let mut next = Some(first);
    while let Some(i) = next {
        next = match segments.next_aborted_in(i, upto) {
            _ if is_lost => None,
            // Of those between, none reaches back so far. The last one is still written to.
            None if i < last => Some(last),
            closed => closed,
        };
        let Some(segment) = segments.get_mut(i) else { break };
        if !segment.aborted.load(files)? {
            return Ok(None);
        }
        let aborted = segment.aborted.all();
        let begin = aborted.partition_point(|txn| txn.last_offset < from);
        for txn in &aborted[begin..] {
            if txn.first_offset < upto {
                found.push(*txn);
            }
            // No transaction that ends later began below this one's stable offset.
            if txn.last_stable_offset >= upto {
                return Ok(Some(found));
            }
        }
    }
    Ok(Some(found))
}
