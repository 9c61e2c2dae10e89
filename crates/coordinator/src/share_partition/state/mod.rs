//! One partition as one share group sees it, on the leader: what is in flight (KIP-932; pure).
//!
//! Everything from the **start offset** (Kafka's SPSO: before it the group is done) up to the **end offset** (from there on
//! nothing was delivered yet) is covered by spans: ranges of records that are available, acquired by a member,
//! backing off, acknowledged, on their way to the dead-letter queue, or archived.
//!
//! Records are taken by [`acquire`](ShareState::acquire). What members say of them
//! ([`acknowledge`](ShareState::acknowledge)) counts only once the share coordinator has kept it: until then a record is
//! *acquired and wanted something else*, and if that fails, it is acquired again. What happens by itself (locks that run
//! out, members that go away) counts at once and is kept afterwards: losing it delivers a record once more.
//!
//! There is one write to the coordinator at a time ([`begin_write`](ShareState::begin_write),
//! [`end_write`](ShareState::end_write)); what changes meanwhile goes with the next. When one fails, nobody knows what the
//! coordinator has, so the next one carries everything.
//!
//! Invariants:
//! * spans are without gaps and overlaps from start to end;
//! * the first span is not terminal, or something about it is under way;
//! * no record is acquired whose delivery count has reached the limit.

mod acknowledge;
mod acquire;
mod backoff;
mod redeliver;
mod span;
mod spans;
mod status;
mod write;

pub use acknowledge::{AckBatch, AckType};
pub use acquire::{Acquire, Acquired, Content, Fetched, Mode};
pub(crate) use backoff::ReleaseBackoff;
pub use span::{AckId, Cause, MemberId};
use span::{Phase, Span};
use spans::Spans;
pub use status::{DeadLetterFailure, QueueStatus};

use crate::coordinator::share::StateBatch;
use crate::types::{LeaderEpoch, Ms, Offset};

/// The limit on unsettled records plus settled ranges behind the start offset. A write of the whole state and the coordinator's copy,
/// at 20 bytes a range, must together fit in a batch of 1 MB.
const TRACKED_MAX: i64 = 24_000;
/// Available records that are further apart than this do not share a fetch, which would also carry the records between them.
const FETCH_GAP_MAX: i64 = 100;

/// The group's settings, which may change at any time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// How long a member holds a record: `share.record.lock.duration.ms`.
    pub lock_ms: Ms,
    /// How often a record is delivered: `share.delivery.count.limit`.
    pub deliveries_max: i16,
    /// Records in flight: `share.partition.max.record.locks`.
    pub records_max: i64,
    /// True if records that are given up go to a dead-letter queue.
    pub has_dead_letters: bool,
}

/// Records on their way to the dead-letter queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// Offset of the first.
    pub first: Offset,
    /// Offset of the last.
    pub last: Offset,
    /// How often they were delivered.
    pub count: i16,
    /// Why they are there.
    pub cause: Cause,
}

/// A state that makes no sense.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the state of the share partition is invalid")]
pub struct BadState;

/// See the module.
#[derive(Clone, Debug)]
pub struct ShareState {
    /// The epoch of the state, as it was read.
    state_epoch: i32,
    /// The epoch in which this broker leads the partition.
    leader_epoch: LeaderEpoch,
    start: Offset,
    end: Offset,
    spans: Spans,
    /// Acknowledgements whose outcome nobody knows yet.
    open_acks: Vec<AckId>,
    last_ack: u64,
    /// Set while a write is under way: acknowledgements up to here go with it.
    writing: Option<AckId>,
    /// The start offset that was written last: another one has to be, whatever else there is.
    start_written: Offset,
    /// The start offset has to be written though it has not moved: it was found out here, or the coordinator may have forgotten it.
    tells_start: bool,
    /// The next write has to carry everything.
    resync: bool,
}

impl ShareState {
    /// The state that the coordinator has given out. What it does not mention behind `start` was not delivered yet, as far as
    /// anybody remembers.
    ///
    /// # Errors
    ///
    /// If batches overlap, run backwards, or are in a state that there is not.
    pub fn load(
        state_epoch: i32,
        leader_epoch: LeaderEpoch,
        start: Offset,
        batches: &[StateBatch],
    ) -> Result<ShareState, BadState> {
        let mut state = ShareState {
            state_epoch,
            leader_epoch,
            start,
            end: start,
            spans: Spans::default(),
            open_acks: Vec::new(),
            last_ack: 0,
            writing: None,
            start_written: start,
            tells_start: false,
            resync: false,
        };
        for batch in batches.iter().filter(|batch| batch.last >= start) {
            let first = batch.first.max(start);
            if first < state.end || batch.last < first || batch.last == Offset::MAX {
                return Err(BadState);
            }
            let phase = match batch.state {
                0 => Phase::Available,
                2 => Phase::Acknowledged,
                3 => Phase::Archiving { cause: Cause::Rejected, handed: false },
                4 => Phase::Archived,
                _ => return Err(BadState),
            };
            state.fill_to(first, Phase::Available);
            state.spans.insert(first, Span::new(batch.last, phase, batch.count.max(0)));
            state.end = batch.last + 1;
        }
        state.advance_start();
        Ok(state)
    }

    /// Where the group begins: before it, it is done.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// From here on nothing was delivered yet.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Records between start and end, whatever they are.
    pub fn in_flight(&self) -> i64 {
        self.end - self.start
    }

    /// The first record that may be delivered, or where new ones begin.
    pub fn next_fetch_offset(&self) -> Offset {
        self.available().next().map_or(self.end, |(first, _)| first)
    }

    fn available(&self) -> impl Iterator<Item = (Offset, Offset)> {
        self.spans.available().map(|(first, span)| (first, span.last))
    }

    /// The offset from which on a fetch of `records` records needs no batch.
    pub(crate) fn fetch_end(&self, records: i64, limits: &Limits) -> Offset {
        let with_new_records = self.end.saturating_add(records);
        let mut reached = self.next_fetch_offset();
        if self.end - reached <= limits.records_max {
            return with_new_records;
        }
        let mut left = records;
        for (first, last) in self.available() {
            if left <= 0 || first - reached > FETCH_GAP_MAX {
                return reached;
            }
            reached = (last + 1).min(first + left);
            left -= reached - first;
        }
        if left <= 0 || self.end - reached > FETCH_GAP_MAX { reached } else { with_new_records }
    }

    /// True if it makes sense to read for a member.
    pub fn can_acquire(&self, limits: &Limits) -> bool {
        self.capacity(limits) > 0 || self.next_fetch_offset() < self.end
    }

    /// The records that count towards `share.partition.max.record.locks`. Settled records do not, so a slow record holds up no other.
    fn locks(&self) -> i64 {
        self.in_flight() - self.spans.settled_records() - self.spans.backing_off_records()
    }

    /// An upper bound for the number of spans. Only a first delivery or a redelivery raises it.
    fn tracked(&self) -> i64 {
        self.in_flight() - self.spans.settled_records() + self.spans.settled_spans()
    }

    /// How many records may still get their first delivery.
    fn capacity(&self, limits: &Limits) -> i64 {
        (limits.records_max - self.locks()).min(TRACKED_MAX - self.tracked()).max(0)
    }

    /// Where the group begins has to be kept: it was found out here, or nobody is sure that the coordinator still has it.
    pub fn save_start(&mut self) {
        self.tells_start = true;
    }

    /// The log begins at `to` now: the group is done with everything before. True if it was not yet, which has to be kept.
    pub fn log_start_moved(&mut self, to: Offset) -> bool {
        if to <= self.start {
            return false;
        }
        self.spans.remove_before(to);
        self.start = to;
        self.end = self.end.max(to);
        self.advance_start();
        true
    }

    pub(crate) fn has_acquired_records(&self) -> bool {
        self.spans.first_lock_end().is_some()
    }

    /// When the first lock or back-off ends; `None` if no record has one.
    pub fn next_deadline(&self) -> Option<Ms> {
        self.spans.first_lock_end().into_iter().chain(self.spans.first_backoff_end()).min()
    }

    /// Takes records back whose locks have run out. True if any may be delivered again, or there is room for others.
    pub fn on_deadline(&mut self, now: Ms, limits: &Limits) -> bool {
        self.take_back(limits, now, |_| true) | self.end_backoffs(now)
    }

    /// Takes back what a member holds that has gone away. True as with [`on_deadline`](ShareState::on_deadline).
    ///
    /// It counts as delivered: a record may be what its members die of, and would be given to one after the other for ever.
    pub fn release_member(&mut self, member: &str, limits: &Limits) -> bool {
        self.take_back(limits, Ms::MAX, |holder| **holder == *member)
    }

    /// Takes back the records whose lock ends by `time`, and whose holder `is_taken` selects.
    fn take_back(&mut self, limits: &Limits, time: Ms, is_taken: impl Fn(&MemberId) -> bool) -> bool {
        let is_taken = |span: &Span| matches!(&span.phase, Phase::Acquired { member, .. } if is_taken(member));
        let any = self.spans.update_locks(time, is_taken, |span| {
            span.phase = given_back(span, limits);
            span.unsaved = true;
        });
        self.advance_start();
        any
    }

    /// True if nothing is held, kept or given up any more: the coordinator knows all there is.
    pub fn is_at_rest(&self) -> bool {
        let is_busy = |span: &Span| {
            span.unsaved || matches!(span.phase, Phase::Acquired { .. } | Phase::Archiving { .. })
        };
        self.writing.is_none()
            && self.open_acks.is_empty()
            && self.start <= self.start_written
            && !self.tells_start
            && !self.resync
            && self.spans.backing_off_records() == 0
            && self.spans.first_lock_end().is_none()
            && !self.spans.pending().any(|it| is_busy(it.1))
    }

    /// Records that are to be written to the dead-letter queue, each named once. The caller answers with
    /// [`dead_letter_done`](ShareState::dead_letter_done).
    pub fn take_dead_letters(&mut self) -> Vec<DeadLetter> {
        self.take_letters(|_| true)
    }

    /// Only those that the share coordinator has stored. A next leader would deliver the others again, and a record could then be both
    /// accepted and a dead letter.
    pub(crate) fn take_stored_dead_letters(&mut self) -> Vec<DeadLetter> {
        if self.writing.is_some() || self.resync {
            return Vec::new();
        }
        self.take_letters(|span| !span.unsaved)
    }

    fn take_letters(&mut self, is_due: impl Fn(&Span) -> bool) -> Vec<DeadLetter> {
        let letters = self.spans.pending().filter(|it| is_due(it.1)).filter_map(|(first, span)| match span.phase {
            Phase::Archiving { cause, handed: false } => {
                Some(DeadLetter { first, last: span.last, count: span.count, cause })
            }
            _ => None,
        });
        let letters: Vec<_> = letters.collect();
        let ranges: Vec<_> = letters.iter().map(|it| (it.first, it.last, it.cause)).collect();
        self.spans.update_ranges(&ranges, |span, cause| span.phase = Phase::Archiving { cause, handed: true });
        letters
    }

    /// Records have reached the dead-letter queue, or the group no longer has one.
    pub fn dead_letter_done(&mut self, first: Offset, last: Offset) {
        self.spans.update(first, last, |span| {
            if matches!(span.phase, Phase::Archiving { .. }) {
                span.phase = Phase::Archived;
                span.unsaved = true;
            }
        });
        self.advance_start();
    }

    /// Derives the cause of the loaded dead letters from their delivery counts, because the share coordinator does not store it.
    pub(crate) fn infer_causes(&mut self, limits: &Limits) {
        self.spans.update_pending(
            |span| matches!(span.phase, Phase::Archiving { .. }) && span.count >= limits.deliveries_max,
            |span| span.phase = Phase::Archiving { cause: Cause::DeliveryCount, handed: false },
        );
    }

    /// Covers what is between the end and `to`.
    fn fill_to(&mut self, to: Offset, phase: Phase) {
        if self.end < to {
            self.spans.insert(self.end, Span::new(to - 1, phase, 0));
            self.end = to;
        }
    }

    /// Moves the start past everything that the group is done with.
    fn advance_start(&mut self) {
        let settled = self.spans.iter().take_while(|(_, span)| span.phase.is_terminal());
        if let Some(last) = settled.last().map(|(_, span)| span.last) {
            self.start = last + 1;
            self.spans.remove_before(self.start);
        }
        if self.spans.is_empty() {
            self.start = self.end;
        }
        self.check();
    }

    /// That the invariants hold.
    fn check(&self) {
        if cfg!(debug_assertions) {
            let (mut at, mut settled) = (self.start, 0);
            for (first, span) in self.spans.iter() {
                settled += if span.phase.is_terminal() { span.last - first + 1 } else { 0 };
                assert_eq!(first, at, "spans follow each other");
                assert!(span.last >= first, "spans are not empty");
                at = span.last + 1;
            }
            assert_eq!(at, self.end, "spans reach the end");
            assert_eq!(settled, self.spans.settled_records(), "the settled records are counted");
            self.spans.check();
        }
    }
}

/// What becomes of records whose holder has not processed them.
fn given_back(span: &Span, limits: &Limits) -> Phase {
    if span.is_marker {
        Phase::Archived
    } else if span.count >= limits.deliveries_max {
        given_up(Cause::DeliveryCount, limits)
    } else {
        Phase::Available
    }
}

/// What becomes of a record that is not delivered any more.
fn given_up(cause: Cause, limits: &Limits) -> Phase {
    if limits.has_dead_letters { Phase::Archiving { cause, handed: false } } else { Phase::Archived }
}

#[cfg(test)]
#[path = "state_test.rs"]
mod tests;

#[cfg(test)]
#[path = "queue_test.rs"]
mod queue_tests;
