//! Decides whether a copy may skip records that the source deleted before they were copied. Pure.
//!
//! The source reports neither why it deleted them nor how old they were, so the records on both sides of the gap are the evidence.

use std::ops::Range;

use crate::admin::apply::is_streams_topic;
use crate::schema::mirror::{Failure, FailureCause};
use crate::types::{Ms, Offset};
use crate::wire::batch::batches;

pub(super) struct DeletedGap<'a> {
    pub(super) topic: &'a str,
    pub(super) offsets: Range<Offset>,
    pub(super) now: Ms,
    pub(super) keeps_deleted: bool,
    /// The source's log end offset when the copy was created.
    pub(super) initial_end: Offset,
    /// The limits of the copy and of the source. `None` is unlimited.
    pub(super) retention_ms: Option<Ms>,
    pub(super) retention_bytes: Option<i64>,
    pub(super) source_retention_ms: Option<Ms>,
    /// The deleted records were written after this time.
    pub(super) written_after: Option<Ms>,
    /// The first batches after the gap.
    pub(super) following: &'a [u8],
    pub(super) source_end: Offset,
}

impl DeletedGap<'_> {
    /// Why the copy does not need the records, or `None` if it should have kept them.
    pub(super) fn reason_to_skip(&self) -> Option<&'static str> {
        if !self.keeps_deleted {
            Some("the copy deletes what the source deletes")
        } else if self.offsets.start < self.initial_end {
            Some("the first copy had not reached them")
        } else if self.is_expired() || self.exceeds_size() {
            Some("the retention of the copy would have deleted them too")
        } else if is_streams_topic(self.topic) && !self.topic.ends_with("-changelog") {
            Some("Kafka Streams deletes the records of a repartition topic once it has processed them")
        } else {
            None
        }
    }

    pub(super) fn failure(&self, detail: &str) -> Failure {
        let Range { start, end } = self.offsets;
        let message =
            format!("the source deleted offsets {start} to {} before they were copied{detail}", end - 1);
        Failure { cause: FailureCause::RecordsMissed, message }
    }

    /// True if even the next record has expired here, or if a retention that is no shorter than the copy's explains the gap.
    fn is_expired(&self) -> bool {
        let Some(limit) = self.retention_ms else { return false };
        let age = |at: Ms| self.now.saturating_sub(at);
        let next = batches(self.following).map_while(Result::ok).next().map(|it| it.header().max_timestamp());
        next.is_some_and(|at| at >= 0 && age(at) > limit)
            || self.source_retention_ms.is_some_and(|source_limit| {
                source_limit >= limit && self.written_after.is_none_or(|at| age(at) > source_limit)
            })
    }

    /// True if the records after the gap fill `retention.bytes`. Their size is an estimate from the first batches, so half is enough.
    fn exceeds_size(&self) -> bool {
        let last = batches(self.following).map_while(Result::ok).last();
        let (Some(limit), Some(last)) = (self.retention_bytes, last) else {
            return self.retention_bytes == Some(0);
        };
        let offsets_up_to = |end: Offset| i128::from(end) - i128::from(self.offsets.end);
        let sampled = offsets_up_to(last.header().next_offset()).max(1);
        self.following.len() as i128 * offsets_up_to(self.source_end) / sampled >= i128::from(limit / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::records::BatchBuilder;

    /// A backup with a retention of 10 s was complete at 95 s, and finds a gap at 100 s.
    fn recent(following: &[u8]) -> DeletedGap<'_> {
        DeletedGap {
            topic: "orders",
            offsets: 5..9,
            now: 100_000,
            keeps_deleted: true,
            initial_end: 5,
            retention_ms: Some(10_000),
            retention_bytes: None,
            source_retention_ms: Some(10_000),
            written_after: Some(95_000),
            following,
            source_end: 10,
        }
    }

    fn batch(timestamp: Ms) -> Vec<u8> {
        let mut builder = BatchBuilder::new(9);
        builder.append(timestamp, None, Some(&[0; 1000]));
        builder.finish()
    }

    fn skips(gap: &DeletedGap<'_>) -> bool {
        gap.reason_to_skip().is_some()
    }

    #[test]
    fn only_a_copy_that_keeps_deleted_records_misses_them() {
        assert!(!skips(&recent(&[])));
        assert!(skips(&DeletedGap { keeps_deleted: false, ..recent(&[]) }));
        assert!(skips(&DeletedGap { initial_end: 6, ..recent(&[]) }));
        assert!(skips(&DeletedGap { topic: "app-counts-repartition", ..recent(&[]) }));
        assert!(!skips(&DeletedGap { topic: "app-counts-changelog", ..recent(&[]) }));
    }

    #[test]
    fn a_gap_has_expired_only_under_the_retention_of_the_copy() {
        let (new, old) = (batch(99_000), batch(89_000));
        let late = || DeletedGap { written_after: Some(80_000), ..recent(&new) };
        assert!(skips(&late()) && skips(&recent(&old)) && !skips(&recent(&new)));
        assert!(!skips(&DeletedGap { retention_ms: None, ..late() }));
        for source_retention_ms in [Some(1), Some(30_000), None] {
            assert!(!skips(&DeletedGap { source_retention_ms, ..late() }), "{source_retention_ms:?}");
        }
    }

    #[test]
    fn a_size_limit_covers_a_gap_only_if_the_rest_fills_it() {
        let next = batch(99_000);
        let limited = |source_end| DeletedGap { retention_bytes: Some(100_000), source_end, ..recent(&next) };
        assert!(skips(&limited(109)) && !skips(&limited(19)));
    }
}
