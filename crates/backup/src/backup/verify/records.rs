//! Compares the batches of one partition in a backup with those of a cluster.

use std::collections::VecDeque;

use crate::admin::mirrors::BatchVisitor;
use crate::admin::record::{self, StoredRecord};
use crate::types::Offset;
use crate::wire::batch::{Batch, CHECKSUMMED_FROM};

pub(super) struct BatchComparison<'a> {
    /// The backup's batches that the cluster has not returned yet. Each has records.
    expected: VecDeque<Batch<'a>>,
    /// The records below it are not compared.
    start: Offset,
    /// Each side may lack records, because replicas are compacted at different times.
    is_compacted: bool,
    late_commits: &'a [Offset],
    pub(super) equal_batches: u64,
    /// The first one.
    difference: Option<String>,
}

impl<'a> BatchComparison<'a> {
    pub(super) fn new(
        batches: impl Iterator<Item = Batch<'a>>,
        start: Offset,
        is_compacted: bool,
        late_commits: &'a [Offset],
    ) -> BatchComparison<'a> {
        let expected = batches.filter(|it| it.header().records_count() > 0).collect();
        let mut comparison = BatchComparison {
            expected,
            start,
            is_compacted,
            late_commits,
            equal_batches: 0,
            difference: None,
        };
        comparison.skip_to(start);
        comparison
    }

    /// The first difference, after the cluster has returned all its batches below `end`.
    pub(super) fn finish(mut self, end: Offset) -> Option<String> {
        self.pass(end);
        self.difference
    }

    /// The cluster has no further batch below `offset`.
    fn pass(&mut self, offset: Offset) {
        while let Some(batch) = self.expected.pop_front_if(|it| it.header().next_offset() <= offset) {
            self.one_sided(&batch, "the cluster");
        }
    }

    fn one_sided(&mut self, batch: &Batch<'_>, lacking: &str) {
        if !self.is_compacted {
            let offset = batch.header().base_offset();
            self.difference.get_or_insert_with(|| format!("{lacking} lacks the batch at offset {offset}"));
        }
    }

    /// The first offset at which two batches differ.
    fn mismatch(&self, ours: &Batch<'_>, theirs: &Batch<'_>) -> Result<Option<Offset>, String> {
        let (our, their) = (ours.header(), theirs.header());
        let base = our.base_offset();
        // A restore has turned a late commit marker into an abort marker.
        let is_late = our.is_control() && their.is_control() && self.late_commits.contains(&base);
        let is_same = ours.bytes()[CHECKSUMMED_FROM..] == theirs.bytes()[CHECKSUMMED_FROM..];
        if base == their.base_offset() && (is_same || is_late) {
            return Ok(None);
        }
        if (our.is_control(), our.is_transactional()) != (their.is_control(), their.is_transactional()) {
            return Ok(Some(base));
        }
        let (mut our_buffer, mut their_buffer) = (Vec::new(), Vec::new());
        let is_wanted =
            |it: &Result<StoredRecord<'_>, String>| !it.as_ref().is_ok_and(|it| it.offset < self.start);
        let mut ours = record::records(ours, &mut our_buffer)?.filter(is_wanted);
        let mut theirs = record::records(theirs, &mut their_buffer)?.filter(is_wanted);
        let (mut our, mut their) = (ours.next().transpose()?, theirs.next().transpose()?);
        while let Some(offset) = our.iter().chain(&their).map(|it| it.offset).min() {
            match (our.take_if(|it| it.offset == offset), their.take_if(|it| it.offset == offset)) {
                (Some(a), Some(b)) if has_same_content(&a, &b) => {}
                (None, _) | (_, None) if self.is_compacted => {}
                _ => return Ok(Some(offset)),
            }
            our = our.map(Ok).or_else(|| ours.next()).transpose()?;
            their = their.map(Ok).or_else(|| theirs.next()).transpose()?;
        }
        Ok(None)
    }
}

fn has_same_content(a: &StoredRecord<'_>, b: &StoredRecord<'_>) -> bool {
    (a.timestamp, a.key, a.value) == (b.timestamp, b.key, b.value) && Iterator::eq(a.headers, b.headers)
}

impl BatchVisitor for BatchComparison<'_> {
    fn visit(&mut self, theirs: Batch<'_>) {
        let (base, next) = (theirs.header().base_offset(), theirs.header().next_offset());
        self.pass(base);
        let Some(ours) = self.expected.pop_front_if(|it| it.header().base_offset() < next) else {
            return self.one_sided(&theirs, "the backup");
        };
        let difference = match self.mismatch(&ours, &theirs) {
            Ok(None) => return self.equal_batches += 1,
            Ok(Some(offset)) => format!("the records at offset {offset} differ"),
            Err(why) => format!("the batch at offset {base} cannot be decoded: {why}"),
        };
        self.difference.get_or_insert(difference);
    }

    fn skip_to(&mut self, start: Offset) {
        self.start = start;
        while self.expected.pop_front_if(|it| it.header().next_offset() <= start).is_some() {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::batch::batches;
    use crate::wire::control::{EndTxnMarker, end_txn_batch};
    use crate::wire::records::BatchBuilder;

    fn batch(base: Offset, values: &str) -> Vec<u8> {
        let mut builder = BatchBuilder::new(base);
        for value in values.bytes() {
            builder.append(1000, None, Some(&[value]));
        }
        builder.finish()
    }

    fn marker(offset: Offset, commit: bool) -> Vec<u8> {
        end_txn_batch(offset, 0, 7, 0, EndTxnMarker { commit, coordinator_epoch: 0 }, 1000)
    }

    /// The backup has the offsets 0..7, with a late commit marker at 6.
    fn compare(cluster: &[Vec<u8>], start: Offset, is_compacted: bool) -> Option<String> {
        let backup = [batch(0, "abc"), marker(3, true), batch(4, "de"), marker(6, true)].concat();
        let mut comparison = BatchComparison::new(batches(&backup).flatten(), start, is_compacted, &[6]);
        batches(&cluster.concat()).for_each(|it| comparison.visit(it.unwrap()));
        comparison.finish(7)
    }

    #[test]
    fn only_a_late_commit_marker_may_be_an_abort_marker() {
        let log = |first, last| [batch(0, "abc"), marker(3, first), batch(4, "de"), marker(6, last)];
        assert_eq!(compare(&log(true, true), 0, false), None);
        assert_eq!(compare(&log(true, false), 0, false), None);
        assert_eq!(compare(&log(false, true), 0, false).unwrap(), "the records at offset 3 differ");
    }

    #[test]
    fn records_may_be_missing_only_below_the_start_or_after_compaction() {
        let rest = [batch(4, "de"), marker(6, true)];
        assert_eq!(compare(&rest, 4, false), None);
        assert_eq!(compare(&rest, 0, true), None);
        assert_eq!(compare(&rest, 0, false).unwrap(), "the cluster lacks the batch at offset 0");
        assert_eq!(compare(&rest[..1], 4, false).unwrap(), "the cluster lacks the batch at offset 6");
        let thinned = [batch(4, "d"), marker(6, true)];
        assert_eq!(compare(&thinned, 4, true), None);
        assert_eq!(compare(&thinned, 4, false).unwrap(), "the records at offset 5 differ");
    }

    #[test]
    fn compaction_does_not_excuse_another_value() {
        assert_eq!(compare(&[batch(0, "aXc")], 0, true).unwrap(), "the records at offset 1 differ");
        assert_eq!(compare(&[batch(0, "aXc")], 2, true), None);
    }
}
