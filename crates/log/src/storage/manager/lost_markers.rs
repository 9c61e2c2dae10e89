//! The transaction markers that a repair puts back in the place of lost records.
//!
//! Without its marker a transaction is ended by its producer's next one, which may commit what was aborted. The producer state before
//! and after the lost offsets shows which transactions ended there, and the transaction indexes show which of those were aborted.

use std::ops::Range;

use crate::storage::fault::StorageError;
use crate::storage::files::{Files, TXN_INDEX};
use crate::storage::gaps;
use crate::storage::recovery::producers::{producers_at, read_snapshot};
use crate::storage::segment::{AbortedTxn, Segment};
use crate::types::{Offset, ProducerEpoch, ProducerId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Committed,
    Aborted,
    /// No transaction index is known to cover the marker's offset. The repair aborts the transaction.
    Unknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct LostMarker {
    /// `last_offset` is where the marker goes.
    pub(super) txn: AbortedTxn,
    /// -1 if it is not known.
    pub(super) epoch: ProducerEpoch,
    pub(super) outcome: Outcome,
}

/// The markers for the `lost` offsets, in order. `bytes` are what is left of them in `segment`. Changes no file. Blocks.
pub(super) fn find(
    files: Files<'_>,
    (segment, bytes): (Offset, &Range<u64>),
    lost: &Range<Offset>,
) -> Result<Vec<LostMarker>, StorageError> {
    let mut markers = Vec::new();
    // No file says where a lost segment ended, and the next one may be gone with its index. So an index proves only up to its last entry
    // that a transaction was not aborted.
    let mut listed_to = lost.start;
    let mut aborted_later = Vec::new();
    for base in files.list(TXN_INDEX)?.into_iter().filter(|base| *base == segment || lost.contains(base)) {
        let mut list = Segment::found(base, 0, 0).aborted;
        if !list.load(files)? {
            continue;
        }
        let listed = list.all().iter().filter(|txn| lost.contains(&txn.last_offset));
        markers.extend(listed.map(|&txn| LostMarker { txn, epoch: -1, outcome: Outcome::Aborted }));
        aborted_later.extend(list.all().iter().filter(|txn| txn.last_offset >= lost.end));
        if base <= listed_to {
            listed_to = list.all().last().map_or(listed_to, |txn| listed_to.max(txn.last_offset + 1));
        }
    }
    markers.sort_by_key(|marker| marker.txn.last_offset);
    markers.dedup_by_key(|marker| marker.txn.last_offset);
    let open = open_before(files, (segment, bytes), lost, &aborted_later)?;
    let last_stable_offset = open.iter().map(|txn| txn.first_offset).min().unwrap_or(lost.start);
    // A marker precedes the next transaction of its producer.
    let next_begins = |txn: &OpenTxn| {
        let next = markers.iter().find(|it| it.txn.producer_id == txn.producer_id);
        next.map_or(lost.end, |it| it.txn.first_offset)
    };
    let ended = open.into_iter().filter(|txn| txn.has_ended).map(|txn| (next_begins(&txn), txn));
    // The others are listed as aborted.
    let mut unlisted: Vec<_> = ended.filter(|(below, _)| *below > lost.start).collect();
    unlisted.sort_by_key(|(below, txn)| (*below, txn.producer_id));
    let taken: Vec<Offset> = markers.iter().map(|marker| marker.txn.last_offset).collect();
    let free = lost.clone().filter(|offset| taken.binary_search(offset).is_err());
    for ((below, OpenTxn { producer_id, epoch, first_offset, .. }), last_offset) in
        unlisted.into_iter().zip(free)
    {
        let txn = AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset };
        let outcome = if below <= listed_to { Outcome::Committed } else { Outcome::Unknown };
        markers.push(LostMarker { txn, epoch, outcome });
    }
    markers.sort_by_key(|marker| marker.txn.last_offset);
    Ok(markers)
}

struct OpenTxn {
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    first_offset: Offset,
    /// True if its marker is taken to be among the lost offsets.
    has_ended: bool,
}

/// The transactions that are open before `lost`. Empty if that is unknown.
///
/// Without a producer snapshot after `lost`, all count as ended if the end of a file is lost. A loss within a file is mostly one batch.
/// There a transaction counts as ended only if its producer's first entry in `aborted_later` is another transaction, whose marker would
/// otherwise abort both. If the real marker is intact after all, it is a commit too.
fn open_before(
    files: Files<'_>,
    (segment, bytes): (Offset, &Range<u64>),
    lost: &Range<Offset>,
    aborted_later: &[AbortedTxn],
) -> Result<Vec<OpenTxn>, StorageError> {
    let stored = gaps::stored_segments(files)?;
    let is_within_file = stored.iter().any(|it| it.base == segment && bytes.end < u64::from(it.size));
    let after = read_snapshot(files, lost.end)?;
    if after.is_none() && is_within_file && aborted_later.is_empty() {
        return Ok(Vec::new());
    }
    let earlier = stored.iter().filter(|it| it.base < segment);
    let intact: Vec<_> =
        earlier.map(|it| (it.base, it.size)).chain([(segment, bytes.start as u32)]).collect();
    let before = match producers_at(files, &intact, lost.start) {
        Err(StorageError::Corrupt { .. }) => return Ok(Vec::new()),
        found => found?,
    };
    let open = before.producers().into_iter().filter_map(|(producer_id, entry)| {
        let first_offset = entry.current_txn_first_offset?;
        let has_ended = match &after {
            Some(after) => {
                after.producer(producer_id).and_then(|it| it.current_txn_first_offset) != Some(first_offset)
            }
            None if is_within_file => {
                let next = aborted_later.iter().find(|txn| txn.producer_id == producer_id);
                next.is_some_and(|txn| txn.first_offset != first_offset)
            }
            None => true,
        };
        Some(OpenTxn { producer_id, epoch: entry.epoch, first_offset, has_ended })
    });
    Ok(open.collect())
}
