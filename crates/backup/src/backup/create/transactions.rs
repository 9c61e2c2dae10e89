//! Decides which transactions a point shows. Pure.
//!
//! A cut reads the end offsets twice. A marker below a first end offset was written before any second one was read, and so were all
//! records of its transaction. Such a transaction is whole in the point. A marker between the two proves nothing.

use std::collections::BTreeSet;

use crate::backup::format::OpenTransaction;
use crate::types::{FastMap, Offset, ProducerEpoch, ProducerId, WriteBug};
use crate::wire::batch::Batch;
use crate::wire::control::{ControlRecord, EndTxnMarker};
use crate::wire::records::Records;

/// A pass that sees the markers of more producers forgets them, and is repeated.
const PRODUCERS_MAX: usize = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) offset: Offset,
    producer_id: ProducerId,
    epoch: ProducerEpoch,
    /// It commits records of the previous epoch, as in transaction version 2. Its epoch then identifies the transaction.
    pub(super) is_identified_commit: bool,
}

/// Updates the `open` transactions of a partition, which are ordered by producer. Returns the batch's marker, if it has one.
pub(super) fn track(open: &mut Vec<OpenTransaction>, batch: &Batch<'_>) -> Option<Marker> {
    let header = batch.header();
    if !header.is_transactional() || !header.has_producer_id() {
        return None;
    }
    let (producer_id, epoch, offset) = (header.producer_id(), header.producer_epoch(), header.base_offset());
    let found = open.binary_search_by_key(&producer_id, |it| it.producer_id);
    if header.is_control() {
        let data_epoch = found.ok().map(|at| open.remove(at).producer_epoch);
        let is_identified = data_epoch.is_some_and(|it| it.checked_add(1) == Some(epoch));
        let is_identified_commit = is_identified && is_commit(batch);
        return Some(Marker { offset, producer_id, epoch, is_identified_commit });
    }
    match found {
        Ok(at) => open[at].producer_epoch = epoch,
        Err(at) => {
            let (producer_epoch, first_offset) = (epoch, offset);
            open.insert(
                at,
                OpenTransaction { producer_id, producer_epoch, first_offset, is_committed: false },
            );
        }
    }
    None
}

fn is_commit(batch: &Batch<'_>) -> bool {
    let record = Records::of(batch).and_then(|mut it| it.next()?.ok());
    let parsed = record.and_then(|it| ControlRecord::parse(&it).ok());
    matches!(parsed, Some(ControlRecord::EndTxn(EndTxnMarker { commit: true, .. })))
}

#[derive(Clone, Copy)]
struct EarlyMarkers {
    highest_epoch: ProducerEpoch,
    highest_commit_epoch: Option<ProducerEpoch>,
}

/// The markers that one pass has copied, in all partitions. The cut has waited for the transactions of earlier passes.
#[derive(Default)]
pub(super) struct Markers {
    /// Those below the first end offsets.
    early: FastMap<ProducerId, EarlyMarkers>,
    late_commits: BTreeSet<(ProducerId, ProducerEpoch)>,
    pub(super) is_incomplete: bool,
}

impl Markers {
    pub(super) fn record(&mut self, marker: Marker, first_end: Offset) {
        let commit_epoch = marker.is_identified_commit.then_some(marker.epoch);
        if marker.offset >= first_end {
            self.late_commits.extend(commit_epoch.map(|epoch| (marker.producer_id, epoch)));
            return;
        }
        if self.early.len() >= PRODUCERS_MAX {
            self.early.clear();
            self.is_incomplete = true;
        }
        let first = EarlyMarkers { highest_epoch: marker.epoch, highest_commit_epoch: None };
        let early = self.early.entry(marker.producer_id).or_insert(first);
        early.highest_epoch = early.highest_epoch.max(marker.epoch);
        early.highest_commit_epoch = early.highest_commit_epoch.max(commit_epoch);
    }

    /// True if the transaction with these markers had been decided when the first end offsets were read.
    fn is_decided(&self, producer_id: ProducerId, marker_epoch: ProducerEpoch) -> bool {
        self.early.get(&producer_id).is_some_and(|it| it.highest_epoch >= marker_epoch)
    }

    /// True if a restore has to turn this commit marker into an abort marker.
    pub(super) fn must_abort(&self, marker: &Marker) -> bool {
        !self.is_decided(marker.producer_id, marker.epoch) && !WriteBug::BackupKeepsLateCommits.is_planted()
    }

    /// True if the transaction is visible in another partition, so that a restore has to commit it in this one.
    pub(super) fn must_commit(&self, open: &OpenTransaction) -> bool {
        let Some(epoch) = open.producer_epoch.checked_add(1) else { return false };
        let early_commit = self.early.get(&open.producer_id).and_then(|it| it.highest_commit_epoch);
        self.is_decided(open.producer_id, epoch)
            && (early_commit == Some(epoch) || self.late_commits.contains(&(open.producer_id, epoch)))
    }
}
