//! Decides whether a compaction gap may hide a tombstone or a transaction marker that the copy needs. Pure.
//!
//! The source removes either one `delete.retention.ms` after it has removed the records that it applies to. So the copy is safe for that
//! long from the latest of three times: when it began, when the source had nothing beyond its present end, and when its last batch was
//! written.

use super::cursor::has_all_records;
use crate::admin::mirrors::FIRST_COPY_MS;
use crate::schema::mirror::{Failure, FailureCause};
use crate::types::{FastSet, Ms, Offset, ProducerId};
use crate::wire::batch::batches;

/// An idle long poll confirms the source's end no more precisely than this.
pub(super) const RETENTION_MIN_MS: Ms = 1_000;

/// True if compaction has removed records of the batches that follow `log_end`, or between them.
pub(super) fn has_gap(records: &[u8], mut log_end: Offset) -> bool {
    for batch in batches(records).map_while(Result::ok).map(|it| it.header()) {
        if batch.next_offset() > log_end {
            if batch.base_offset() > log_end || !has_all_records(batch) {
                return true;
            }
            log_end = batch.next_offset();
        }
    }
    false
}

/// The longest time for which the source may have had the records that the copy lacks.
pub(super) fn lag_ms(now: Ms, began_at: Ms, written_after: Option<Ms>) -> Ms {
    now - written_after.map_or(began_at, |at| at.max(began_at))
}

pub(super) struct GapCheck {
    pub(super) now: Ms,
    pub(super) delete_retention_ms: Ms,
    /// No record was copied before this time.
    pub(super) began_at: Ms,
    /// The log was empty at `began_at`, and has not reached the source's end since.
    pub(super) is_first_copy: bool,
    /// The records from `log_end` on were written after this time.
    pub(super) written_after: Option<Ms>,
    pub(super) log_end: Offset,
    /// The operator has accepted missed tombstones below this offset.
    pub(super) accepted_below: Offset,
}

impl GapCheck {
    /// False if no gap can matter, which spares the scan.
    pub(super) fn is_overdue(&self) -> bool {
        self.age() > self.delete_retention_ms
    }

    /// The retention that still applies if the setting is raised now. A first copy may be saved by raising it.
    pub(super) fn overdue_retention_ms(&self) -> Option<Ms> {
        (self.is_overdue() && !self.is_first_copy).then_some(self.delete_retention_ms)
    }

    fn age(&self) -> Ms {
        lag_ms(self.now, self.began_at, self.written_after)
    }

    /// Checks the `records` that take the log to `end`. `open` has the producers with an open transaction in the copy.
    pub(super) fn run(
        mut self,
        records: &[u8],
        end: Offset,
        mut open: FastSet<ProducerId>,
    ) -> Result<(), Failure> {
        for batch in batches(records).map_while(Result::ok).map(|it| it.header()) {
            let skips_offsets = batch.base_offset() > self.log_end;
            let ends_open = batch.is_control() && open.contains(&batch.producer_id());
            if skips_offsets || !has_all_records(batch) {
                let may_hide_marker = ends_open || (skips_offsets && !open.is_empty());
                self.check_gap(batch.max_timestamp() < self.began_at, may_hide_marker)?;
            }
            if ends_open {
                open.remove(&batch.producer_id());
            }
            self.log_end = batch.next_offset();
            self.written_after =
                self.written_after.max(Some(batch.max_timestamp()).filter(|&at| at <= self.now));
        }
        if end > self.log_end {
            self.check_gap(self.written_after < Some(self.began_at), !open.is_empty())?;
        }
        Ok(())
    }

    fn check_gap(&self, predates_copy: bool, may_hide_marker: bool) -> Result<(), Failure> {
        // Without its abort marker, a transaction would be committed by the producer's next one. That is never tolerated.
        let grace_ms = if predates_copy && self.is_first_copy { FIRST_COPY_MS } else { RETENTION_MIN_MS };
        let is_tolerated = self.log_end < self.accepted_below || self.age() <= grace_ms;
        if !self.is_overdue() || (is_tolerated && !may_hide_marker) {
            return Ok(());
        }
        let message = format!(
            "the source compacted its log from offset {} on while the copy was {} ms behind, which exceeds delete.retention.ms ({}), \
             so {} may be missing. To copy it again, raise delete.retention.ms at the source and delete the local topic",
            self.log_end,
            self.age(),
            self.delete_retention_ms,
            if may_hide_marker { "the marker of an open transaction" } else { "tombstones" }
        );
        Err(Failure { cause: FailureCause::TombstonesMissed, message })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::batch::{BatchHeader, without_records};
    use crate::wire::records::BatchBuilder;

    /// A copy that began at 10 s, was complete at 20 s, and continues at 100 s.
    fn late() -> GapCheck {
        GapCheck {
            now: 100_000,
            delete_retention_ms: 5_000,
            began_at: 10_000,
            is_first_copy: true,
            written_after: Some(20_000),
            log_end: 5,
            accepted_below: 0,
        }
    }

    fn finish(mut builder: BatchBuilder, timestamp: Ms) -> Vec<u8> {
        builder.append(timestamp, Some(b"k"), Some(b"v"));
        builder.finish()
    }

    fn batch(offset: Offset, timestamp: Ms) -> Vec<u8> {
        finish(BatchBuilder::new(offset), timestamp)
    }

    fn passes(check: GapCheck, records: &[u8], open: &[ProducerId]) -> bool {
        check.run(records, 0, open.iter().copied().collect()).is_ok()
    }

    #[test]
    fn only_a_gap_after_the_retention_fails() {
        assert!(!passes(late(), &batch(9, 99_000), &[]));
        assert!(late().run(&[], 9, FastSet::default()).is_err(), "a gap at the end");
        assert!(passes(late(), &batch(5, 30_000), &[]));
        assert!(passes(GapCheck { written_after: Some(96_000), ..late() }, &batch(9, 99_000), &[]));
        assert!(passes(late(), &[batch(5, 98_000), batch(9, 99_000)].concat(), &[]), "the topic was idle");
    }

    #[test]
    fn a_first_copy_of_old_records_has_a_day() {
        let first = || GapCheck { written_after: Some(1), ..late() };
        assert!(passes(first(), &batch(9, 2), &[]));
        assert!(!passes(GapCheck { now: 2 * FIRST_COPY_MS, ..first() }, &batch(9, 2), &[]));
        assert!(!passes(first(), &batch(9, 50_000), &[]), "written while this broker was down");
        assert!(
            !passes(GapCheck { is_first_copy: false, ..first() }, &batch(9, 2), &[]),
            "kept by a failback"
        );
    }

    #[test]
    fn the_minimum_retention_does_not_cover_a_missed_marker() {
        let brief = || GapCheck { delete_retention_ms: 100, written_after: Some(99_500), ..late() };
        assert!(passes(brief(), &batch(9, 99_900), &[]));
        assert!(!passes(brief(), &batch(9, 99_900), &[7]));
    }

    #[test]
    fn a_missed_marker_cannot_be_accepted() {
        let accepted = || GapCheck { accepted_below: 100, ..late() };
        let marker = finish(BatchBuilder::new(5).producer(7, 0, -1).transactional().control(), 30_000);
        assert!(passes(accepted(), &batch(9, 30_000), &[]));
        assert!(!passes(accepted(), &batch(9, 30_000), &[7]));
        assert!(!passes(accepted(), &without_records(BatchHeader::new(&marker).unwrap()), &[7]));
        assert!(passes(accepted(), &[marker, batch(9, 30_000)].concat(), &[7]));
    }
}
