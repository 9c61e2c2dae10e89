//! The figures of a share partition that operators see.

use std::collections::BTreeMap;

use super::span::{MemberId, Phase};
use super::{Limits, ShareState, TRACKED_MAX};
use crate::types::{Ms, Offset};

/// One partition of a share group. The five counts add up to `end - start`.
///
/// A transaction marker counts as settled once it is delivered: librdkafka does not acknowledge one that arrives alone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QueueStatus {
    /// Every record before this offset is settled.
    pub start: Offset,
    /// The first offset that was never delivered.
    pub end: Offset,
    pub available: i64,
    pub acquired: i64,
    pub backing_off: i64,
    pub awaiting_dead_letter: i64,
    pub settled: i64,
    /// No new record is delivered because of `share.partition.max.record.locks`.
    pub is_at_lock_limit: bool,
    /// No new record is delivered because the partition tracks as many records as it can, usually records that back off.
    pub is_at_backoff_limit: bool,
    /// The record at `start` is backing off.
    pub is_oldest_backing_off: bool,
    pub next_redelivery_in_ms: Option<Ms>,
    /// The number of records that each member has acquired.
    pub holders: Vec<(MemberId, i64)>,
    pub dead_letter_failure: Option<DeadLetterFailure>,
}

/// Why the dead letters of a share partition cannot be written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterFailure {
    /// The time since the first of the failed attempts.
    pub for_ms: Ms,
    pub cause: String,
}

impl ShareState {
    pub(crate) fn status(&self, now: Ms, limits: &Limits) -> QueueStatus {
        let oldest = self.spans.iter().find(|(_, span)| !span.is_marker && !span.phase.is_terminal());
        let start = oldest.map_or(self.end, |(first, _)| first);
        let mut status = QueueStatus {
            start,
            end: self.end,
            backing_off: self.spans.backing_off_records(),
            settled: self.spans.settled_records() - (start - self.start),
            is_oldest_backing_off: oldest.is_some_and(|(_, it)| matches!(it.phase, Phase::BackingOff { .. })),
            is_at_lock_limit: self.locks() >= limits.records_max,
            is_at_backoff_limit: self.tracked() >= TRACKED_MAX,
            next_redelivery_in_ms: self.spans.first_backoff_end().map(|until| (until - now).max(0)),
            ..QueueStatus::default()
        };
        let mut holders = BTreeMap::new();
        for (first, span) in self.spans.iter() {
            let records = span.last - first + 1;
            match &span.phase {
                Phase::Acquired { .. } if span.is_marker => status.settled += records,
                Phase::Available => status.available += records,
                Phase::Acquired { member, .. } => {
                    status.acquired += records;
                    *holders.entry(member.clone()).or_default() += records;
                }
                Phase::Archiving { .. } => status.awaiting_dead_letter += records,
                Phase::BackingOff { .. } | Phase::Acknowledged | Phase::Archived => {}
            }
        }
        QueueStatus { holders: holders.into_iter().collect(), ..status }
    }
}
