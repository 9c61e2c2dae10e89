//! The batches that a restored partition gets (pure).
//!
//! They depend only on the point, so the log is a prefix of the same sequence after any run, and a rerun continues at its end.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::backup::format::PartitionPoint;
use crate::types::{CollectBTree, LeaderEpoch, Ms, Offset};
use crate::wire::batch::batches;
use crate::wire::control::{EndTxnMarker, end_txn_batch};
use crate::wire::records::BatchBuilder;

/// The end of a partition's restored batches, which include the commit markers after the point's end.
pub(super) fn restored_end(point: &PartitionPoint) -> Offset {
    point.end.saturating_add(point.open.iter().filter(|it| it.is_committed).count() as Offset)
}

pub(super) struct Feed<'a> {
    point: &'a PartitionPoint,
    late_commits: BTreeSet<Offset>,
    /// The log end offset once the log has every batch that was returned.
    log_end: Offset,
}

impl<'a> Feed<'a> {
    pub(super) fn new(point: &'a PartitionPoint, log_end: Offset) -> Feed<'a> {
        Feed { point, late_commits: point.late_commits.iter().copied().collect_btree(), log_end }
    }

    pub(super) fn log_end(&self) -> Offset {
        self.log_end
    }

    /// The offsets whose chunks are still needed.
    pub(super) fn missing(&self) -> std::ops::Range<Offset> {
        self.log_end.max(self.point.start)..self.point.end
    }

    /// The batches of the next chunk that the log lacks, with late commit markers as abort markers.
    pub(super) fn chunk(&mut self, chunk: &Bytes) -> Result<Vec<Bytes>, String> {
        let (mut out, mut unchanged) = (Vec::new(), 0..0);
        for batch in batches(chunk) {
            let batch = batch
                .map_err(|error| format!("a batch after offset {} is corrupt: {error}", self.log_end))?;
            let header = batch.header();
            let (base, epoch) = (header.base_offset(), header.partition_leader_epoch());
            let is_needed = header.last_offset() >= self.missing().start && base < self.point.end;
            let is_late = header.is_control() && self.late_commits.contains(&base);
            let end = unchanged.end + batch.bytes().len();
            if is_needed {
                out.extend(self.start_marker(base, header.last_offset(), epoch));
                self.log_end = header.next_offset();
            }
            if is_needed && !is_late {
                unchanged.end = end;
                continue;
            }
            out.push(chunk.slice(std::mem::replace(&mut unchanged, end..end)));
            if is_needed {
                let abort = EndTxnMarker { commit: false, coordinator_epoch: 0 };
                let (id, time) = (header.producer_id(), header.max_timestamp());
                out.push(end_txn_batch(base, epoch, id, header.producer_epoch(), abort, time).into());
            }
        }
        out.push(chunk.slice(unchanged));
        out.retain(|it| !it.is_empty());
        Ok(out)
    }

    /// What follows the last chunk: an empty batch if no record ends the log, and the missing commit markers, with the timestamp `time`.
    pub(super) fn tail(&mut self, time: Ms) -> Vec<Bytes> {
        let (mut out, end, epoch) = (Vec::new(), self.point.end, self.point.leader_epoch);
        if self.log_end < end {
            out.extend(self.start_marker(end - 1, end - 1, epoch));
            out.push(empty_batch(end - 1, epoch));
        }
        let commit = EndTxnMarker { commit: true, coordinator_epoch: 0 };
        for (txn, offset) in self.point.open.iter().filter(|it| it.is_committed).zip(end..) {
            if offset >= self.log_end {
                out.push(
                    end_txn_batch(offset, epoch, txn.producer_id, txn.producer_epoch, commit, time).into(),
                );
            }
        }
        self.log_end = restored_end(self.point);
        out
    }

    /// A first batch at so high an offset begins a segment. If compaction has removed the records before it, a restart would raise the
    /// log start offset to it.
    fn start_marker(&self, base: Offset, last: Offset, epoch: LeaderEpoch) -> Option<Bytes> {
        let is_needed = self.log_end == 0 && base > self.point.start && last > Offset::from(i32::MAX);
        is_needed.then(|| empty_batch(self.point.start, epoch))
    }
}

fn empty_batch(offset: Offset, epoch: LeaderEpoch) -> Bytes {
    let mut batch = BatchBuilder::new(offset).leader_epoch(epoch);
    batch.keep_last_offset_delta(0);
    batch.finish().into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::format::OpenTransaction;
    use crate::wire::control::ControlRecord;
    use crate::wire::records::Records;

    fn data(base: Offset, count: usize) -> Vec<u8> {
        let mut batch = BatchBuilder::new(base).leader_epoch(1);
        (0..count).for_each(|_| _ = batch.append(1, None, Some(b"v")));
        batch.finish()
    }

    fn commit(offset: Offset) -> Vec<u8> {
        end_txn_batch(offset, 1, 7, 0, EndTxnMarker { commit: true, coordinator_epoch: 3 }, 1)
    }

    /// The base offset and the kind of each batch that a log which ends at `log_end` gets.
    fn fed(point: &PartitionPoint, log_end: Offset, chunk: &[Vec<u8>]) -> Vec<(Offset, &'static str)> {
        let mut feed = Feed::new(point, log_end);
        let bytes = [feed.chunk(&chunk.concat().into()).unwrap(), feed.tail(5)].concat().concat();
        assert_eq!(feed.log_end(), restored_end(point));
        let kinds = batches(&bytes).map(|batch| {
            let batch = batch.unwrap();
            batch.verify_checksum().unwrap();
            let control = || ControlRecord::parse(&Records::of(&batch).unwrap().next().unwrap().unwrap());
            let kind = match batch.header().is_control().then(control) {
                Some(Ok(ControlRecord::EndTxn(marker))) if marker.commit => "commit",
                Some(_) => "abort",
                None if batch.header().records_count() == 0 => "empty",
                None => "data",
            };
            (batch.header().base_offset(), kind)
        });
        kinds.collect()
    }

    #[test]
    fn a_rerun_continues_the_same_batches_from_any_log_end() {
        let open = |producer_id, is_committed| OpenTransaction {
            producer_id,
            producer_epoch: 0,
            first_offset: 8,
            is_committed,
        };
        let point = PartitionPoint {
            start: 3,
            end: 20,
            leader_epoch: 1,
            open: vec![open(1, true), open(2, false), open(3, true)],
            late_commits: vec![7],
            ..PartitionPoint::default()
        };
        let chunk = [data(0, 2), data(2, 3), commit(5), data(6, 1), commit(7), data(8, 2)];
        let all = [
            (2, "data"),
            (5, "commit"),
            (6, "data"),
            (7, "abort"),
            (8, "data"),
            (19, "empty"),
            (20, "commit"),
            (21, "commit"),
        ];
        for (done, log_end) in [0, 5, 6, 7, 8, 10, 20, 21, 22].into_iter().enumerate() {
            assert_eq!(fed(&point, log_end, &chunk), all[done..], "from {log_end}");
        }
    }

    #[test]
    fn a_partition_without_records_keeps_its_offsets() {
        let point = |start, end| PartitionPoint { start, end, ..PartitionPoint::default() };
        assert_eq!(fed(&point(0, 0), 0, &[]), []);
        assert_eq!(fed(&point(9, 9), 0, &[data(7, 2)]), [(8, "empty")]);
        let high = 1 << 40;
        assert_eq!(
            fed(&point(high, high + 6), 0, &[data(high + 5, 1)]),
            [(high, "empty"), (high + 5, "data")]
        );
    }
}
