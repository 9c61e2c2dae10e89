//! Which transactions were aborted: what a reader of committed records must leave out, and how a list of that is made anew.
//!
//! Every segment has its list. One that is lost can only be had from the log's batches, which may take as long as it takes to read
//! them all. A [`TxnIndexJob`] does so while the log is in use; until it has ended nobody is told of transactions that the lost
//! list may have more of.

use std::path::Path;
use std::sync::Arc;

use super::{Log, files};
use crate::env::disk::{put_in_place, write_beside};
use crate::storage::dir::LogDir;
use crate::storage::fault::{At, StorageError};
use crate::storage::files::{Files, TXN_INDEX};
use crate::storage::recovery::producers::{newest_snapshot, read_snapshot, replay_segment};
use crate::storage::recovery::txn_index_sizes;
use crate::storage::segment::{AbortedTxn, Segment};
use crate::types::Offset;

/// A segment that is to be read for the transactions that were aborted in it, because the list of them is lost.
/// [`TxnIndexJob::run`] blocks; the log may be used meanwhile.
pub struct TxnIndexJob {
    dir: Arc<LogDir>,
    path: Box<Path>,
    generation: u32,
    swaps: u32,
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
    generation: u32,
    swaps: u32,
    /// Base offset of the first segment that there was.
    first: Offset,
    base: Offset,
    upto: Offset,
    /// The transactions, and whether their file lies ready beside where it is to be.
    found: Result<(Vec<AbortedTxn>, bool), StorageError>,
}

impl TxnIndexJob {
    /// Reads the segment. Blocks for as long as that takes.
    pub fn run(mut self) -> TxnIndexMade {
        let segments = std::mem::take(&mut self.segments);
        let [first, base] = [segments.first(), segments.last()].map(|it| it.map_or(0, |it| it.base));
        let found = self.find(base, segments);
        let (generation, swaps) = (self.generation, self.swaps);
        TxnIndexMade { generation, swaps, first, base, upto: self.upto, found }
    }

    fn find(&self, base: Offset, segments: Vec<Segment>) -> Result<(Vec<AbortedTxn>, bool), StorageError> {
        let files = files!(self);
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

impl Log {
    /// The transactions that were aborted between `from` and `upto`, which a read_committed reader must leave out. `None` if
    /// a list of them is lost: [`Log::txn_index_job`] makes it anew.
    pub fn aborted_transactions(
        &mut self,
        from: Offset,
        upto: Offset,
    ) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
        self.ready()?;
        let first = self.segments.floor(from);
        // The check of the segments after a start may not have reached this log yet.
        for base in self.unread_lists(from).collect::<Vec<_>>() {
            match self.verify_segment_end(base) {
                Ok(()) | Err(StorageError::Corrupt { .. }) => {}
                Err(fault) => return Err(fault),
            }
        }
        let decided = self.check_decided(first, upto);
        self.after_read(decided)?;
        let found = self.find_aborted(from, upto);
        self.after(found)
    }

    /// The segments whose lists have to be read for that, where nobody has asked since a start.
    pub fn unread_lists(&self, from: Offset) -> impl Iterator<Item = Offset> {
        let first = self.segments.floor(from);
        let count = if self.segments.wants_aborted_in(first) { self.segments.len() } else { 1 };
        let asked = self.segments.iter().skip(first).take(count);
        asked.filter(|segment| segment.aborted.is_unread()).map(|segment| segment.base)
    }

    fn find_aborted(&mut self, from: Offset, upto: Offset) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
        let files = files!(self);
        let mut found = Vec::new();
        let last = self.segments.len().saturating_sub(1);
        let first = self.segments.floor(from);
        let mut is_lost = false;
        if first < last && self.segments.wants_aborted_in(first) {
            for segment in self.segments.iter_mut().take(last).skip(first + 1) {
                is_lost |= segment.aborted.first().is_none() && !segment.aborted.load(files)?;
            }
            if !is_lost {
                self.segments.note_aborted_in(first);
            } else if is_wanted_behind(files, self.segments.end_of(first, self.end), upto)? {
                return Ok(None);
            }
        }
        let mut next = Some(first);
        while let Some(i) = next {
            next = match self.segments.next_aborted_in(i, upto) {
                _ if is_lost => None,
                // Of those between, none reaches back so far. The last one is still written to.
                None if i < last => Some(last),
                closed => closed,
            };
            let Some(segment) = self.segments.get_mut(i) else { break };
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

    /// What has to be read for a list of aborted transactions that is lost; `None` if none is known to be.
    pub fn txn_index_job(&self) -> Option<TxnIndexJob> {
        if self.swap.is_some() {
            // Some files do not have their names. That is soon over, and whoever wants to know asks again.
            return None;
        }
        let i = self.segments.iter().position(|segment| segment.aborted.is_lost())?;
        Some(TxnIndexJob {
            dir: Arc::clone(&self.dir),
            path: self.path.clone(),
            generation: self.generation,
            swaps: self.swaps,
            segments: self.segments.iter().take(i + 1).map(Segment::reader).collect(),
            upto: self.segments.end_of(i, self.end),
            is_closed: i + 1 < self.segments.len(),
        })
    }

    /// Takes the outcome of a [`TxnIndexJob`]. An error means that the log is out of use from now on.
    pub fn txn_index_made(&mut self, made: TxnIndexMade) -> Result<(), StorageError> {
        self.ready()?;
        let taken = self.take_txn_index(made);
        self.after(taken)
    }

    fn take_txn_index(&mut self, made: TxnIndexMade) -> Result<(), StorageError> {
        let (list, is_beside) = match made.found {
            // What was read is not in the log any more.
            _ if (made.generation, made.swaps) != (self.generation, self.swaps) => return Ok(()),
            Ok(found) => found,
            // Files may have been removed that were to be read.
            Err(_) if self.segments.first_base() != Some(made.first) => return Ok(()),
            Err(fault) => return Err(fault),
        };
        if let Some(segment) = self.segments.iter_mut().find(|segment| segment.base == made.base) {
            let path = files!(self).path(made.base, TXN_INDEX);
            let is_written = is_beside && unless_full(put_in_place(&**self.dir.disk(), &path).at(&path))?;
            segment.aborted.complete(list, made.upto, is_written);
            if is_written {
                txn_index_sizes::record(files!(self), made.base)?;
            }
        }
        Ok(())
    }
}
