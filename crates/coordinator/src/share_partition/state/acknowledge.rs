//! What members say of the records they hold.

use super::span::{AckId, Cause, Phase, Wanted};
use super::{Limits, ShareState, given_back, given_up};
use crate::types::{ErrorCode, Ms, Offset};

/// What a member says of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckType {
    /// There is no such record.
    Gap,
    /// It is processed.
    Accept,
    /// Somebody may try again.
    Release,
    /// It cannot be processed.
    Reject,
    /// It takes longer (KIP-1222).
    Renew,
}

impl AckType {
    /// Kafka's number.
    pub fn from_code(code: i8) -> Option<AckType> {
        match code {
            0 => Some(AckType::Gap),
            1 => Some(AckType::Accept),
            2 => Some(AckType::Release),
            3 => Some(AckType::Reject),
            4 => Some(AckType::Renew),
            _ => None,
        }
    }
}

/// What a member says of a range of records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AckBatch {
    /// Offset of the first.
    pub first: Offset,
    /// Offset of the last.
    pub last: Offset,
    /// One for all of them, or one for each.
    pub types: Vec<AckType>,
}

impl AckBatch {
    /// The same in ranges of one type each.
    fn runs(&self) -> impl Iterator<Item = (Offset, Offset, AckType)> {
        let mut next = self.first;
        self.types.chunk_by(AckType::eq).map_while(move |run| {
            let first = Some(next).filter(|first| *first <= self.last)?;
            next = first.saturating_add(run.len() as Offset);
            Some((first, if self.types.len() == 1 { self.last } else { self.last.min(next - 1) }, run[0]))
        })
    }
}

impl ShareState {
    /// Takes in what `member` says: all of it or nothing. `Ok(None)` if that is all; else it counts once
    /// [`end_write`](ShareState::end_write) names the id.
    ///
    /// # Errors
    ///
    /// `INVALID_REQUEST` if records are named that nobody was given, or batches are not in order; `INVALID_RECORD_STATE` if
    /// the member does not hold a record (any more), or has said something of it that is not kept yet, and for any record as
    /// long as nothing is in flight.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[AckBatch],
        now: Ms,
        limits: &Limits,
    ) -> Result<Option<AckId>, ErrorCode> {
        let mut before = Offset::MIN;
        for batch in batches {
            if batch.first < 0 || batch.first > batch.last || batch.first <= before {
                return Err(ErrorCode::InvalidRequest);
            }
            before = batch.last;
            if batch.last >= self.start {
                self.check_held(member, batch.first.max(self.start), batch.last)?;
            }
        }
        let ack = AckId(self.last_ack + 1);
        // An expired last delivery moves the start before that is written. Until then, another leader would deliver the record again.
        let is_start_durable = self.start <= self.start_written && self.writing.is_none() && !self.resync;
        let mut any = !is_start_durable && batches.first().is_some_and(|batch| batch.first < self.start);
        let runs = batches.iter().flat_map(AckBatch::runs).filter(|run| run.1 >= self.start);
        let runs: Vec<_> = runs.map(|(first, last, kind)| (first.max(self.start), last, kind)).collect();
        self.spans.update_ranges(&runs, |span, kind| {
            if span.is_gap() {
                return;
            }
            let phase = match kind {
                AckType::Renew => {
                    if let Phase::Acquired { until, .. } = &mut span.phase {
                        *until = now + limits.lock_ms;
                    }
                    return;
                }
                AckType::Gap => Phase::Archived,
                AckType::Accept => Phase::Acknowledged,
                AckType::Release => given_back(span, limits),
                AckType::Reject if span.is_marker => Phase::Archived,
                AckType::Reject => given_up(Cause::Rejected, limits),
            };
            span.wanted = Some(Wanted { ack, phase });
            any = true;
        });
        self.check();
        if !any {
            return Ok(None);
        }
        self.last_ack = ack.0;
        self.open_acks.push(ack);
        Ok(Some(ack))
    }

    fn check_held(&self, member: &str, first: Offset, last: Offset) -> Result<(), ErrorCode> {
        // After a change of leaders nobody knows what was given out before it: the member has done nothing wrong.
        if self.spans.is_empty() {
            return Err(ErrorCode::InvalidRecordState);
        }
        if last >= self.end {
            return Err(ErrorCode::InvalidRequest);
        }
        // Who names all that it was given as one range names what the log has nothing of too.
        let named = self.spans.overlapping(first, last).map(|(_, span)| span);
        let mut named = named.filter(|span| !span.is_gap()).peekable();
        let is_held = named.peek().is_some()
            && named.all(|span| {
                span.wanted.is_none()
                    && matches!(&span.phase, Phase::Acquired { member: holder, .. } if **holder == *member)
            });
        if is_held { Ok(()) } else { Err(ErrorCode::InvalidRecordState) }
    }
}
