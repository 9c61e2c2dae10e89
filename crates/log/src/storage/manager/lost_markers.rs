//! The transaction markers that a repair puts back in the place of lost records.
//!
//! Without its marker a transaction is ended by its producer's next one, which may commit what was aborted. The producer state before
//! and after the lost offsets shows which transactions ended there, and the transaction indexes show which of those were aborted.

use std::ops::Range;

use crate::storage::fault::StorageError;
use crate::storage::files::{Files, INDEX, TXN_INDEX};
use crate::storage::gaps;
use crate::storage::recovery::producers::{producers_at, read_snapshot};
use crate::storage::segment::{AbortedTxn, Segment};
use crate::types::{Offset, ProducerEpoch, ProducerId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    Committed,
    Aborted,
    /// The transaction index is lost too. The repair aborts the transaction.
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
    let (mut markers, mut indexed) = (Vec::new(), Vec::new());
    for base in files.list(TXN_INDEX)?.into_iter().filter(|base| *base == segment || lost.contains(base)) {
        let mut list = Segment::found(base, 0, 0).aborted;
        if list.load(files)? {
            indexed.push(base);
            let listed = list.all().iter().filter(|txn| lost.contains(&txn.last_offset));
            markers.extend(listed.map(|&txn| LostMarker { txn, epoch: -1, outcome: Outcome::Aborted }));
        }
    }
    markers.sort_by_key(|marker| marker.txn.last_offset);
    markers.dedup_by_key(|marker| marker.txn.last_offset);
    let ended = ended_in(files, (segment, bytes.start), lost)?;
    let last_stable_offset = ended.iter().map(|txn| txn.2).min().unwrap_or(lost.start);
    // A file that ends early looks like one whose successor is gone, so only its corrupt bytes show that its index covers the loss.
    let covers_start = indexed.contains(&lost.start) || (!bytes.is_empty() && indexed.contains(&segment));
    let is_listed =
        covers_start && files.list(INDEX)?.iter().all(|base| !lost.contains(base) || indexed.contains(base));
    let taken: Vec<Offset> = markers.iter().map(|marker| marker.txn.last_offset).collect();
    let mut free = lost.clone().filter(|offset| taken.binary_search(offset).is_err());
    for (producer_id, epoch, first_offset) in ended {
        let is_same =
            |it: &LostMarker| (it.txn.producer_id, it.txn.first_offset) == (producer_id, first_offset);
        if !markers.iter().any(is_same)
            && let Some(last_offset) = free.next()
        {
            let txn = AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset };
            let outcome = if is_listed { Outcome::Committed } else { Outcome::Unknown };
            markers.push(LostMarker { txn, epoch, outcome });
        }
    }
    markers.sort_by_key(|marker| marker.txn.last_offset);
    Ok(markers)
}

/// The producer, its epoch and the first offset of each transaction that is open before `lost` and not after. Empty if the state on either
/// side is unknown.
fn ended_in(
    files: Files<'_>,
    (segment, position): (Offset, u64),
    lost: &Range<Offset>,
) -> Result<Vec<(ProducerId, ProducerEpoch, Offset)>, StorageError> {
    let Some(after) = read_snapshot(files, lost.end)? else { return Ok(Vec::new()) };
    let earlier = gaps::stored_segments(files)?.into_iter().filter(|it| it.base < segment);
    let intact: Vec<_> = earlier.map(|it| (it.base, it.size)).chain([(segment, position as u32)]).collect();
    let before = match producers_at(files, &intact, lost.start) {
        Err(StorageError::Corrupt { .. }) => return Ok(Vec::new()),
        found => found?,
    };
    let ended = before.producers().into_iter().filter_map(|(id, entry)| {
        let first = entry.current_txn_first_offset?;
        let is_open = after.producer(id).is_some_and(|it| it.current_txn_first_offset == Some(first));
        (!is_open).then_some((id, entry.epoch, first))
    });
    Ok(ended.collect())
}
