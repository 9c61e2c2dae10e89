//! Where the copy of one partition continues, and what a response of the source means for it. Pure.

use bytes::Bytes;

use crate::schema::mirror::{Failure, FailureCause};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, WriteBug};
use crate::wire::batch::{Batch, BatchError, BatchHeader, HEADER_BYTES, batches};
use crate::wire::control::ControlType;
use crate::wire::records::Records;

/// A partition is stalled once the source has returned nothing below its high watermark for this long, and this often.
const STALL_MS: Ms = 2_000;
const STALL_RESPONSES: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchPosition {
    pub(super) offset: Offset,
    pub(super) last_epoch: LeaderEpoch,
}

/// One partition of a fetch response.
pub(super) struct Fetched {
    pub(super) error: ErrorCode,
    pub(super) high_watermark: Offset,
    pub(super) log_start: Offset,
    pub(super) diverges_at: Option<Offset>,
    pub(super) records: Bytes,
    /// The fetch had no other partition and was not throttled, so the size limits cannot have kept the first batch out. Kafka also
    /// charges a remote read that returns nothing, so the empty results of other partitions do not show that.
    pub(super) is_alone: bool,
    /// [`super::end_gap`] has shown that the source has no batch from the fetch position up to the high watermark.
    pub(super) is_end_gap: bool,
}

impl Fetched {
    /// Where the next fetch starts if these records are stored, unless they are the source's last.
    pub(super) fn continues_at(&self) -> Option<FetchPosition> {
        let last = batches(&self.records).map_while(Result::ok).last()?.header();
        (last.next_offset() < self.high_watermark).then(|| position_after(last))
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// The source's log continues the copy. Move the log to `skip_to`, then append `records`: whole batches, possibly none.
    Store {
        skip_to: Option<Offset>,
        records: Bytes,
    },
    /// The last batch has not been compared yet.
    Unverified,
    /// Read the source's log start offset, for [`Cursor::on_source_start`].
    OutOfRange,
    Retry(ErrorCode),
    /// The topic fails if this persists.
    Suspect(Failure),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verification {
    /// The next fetch starts inside the last batch.
    Pending,
    /// The source's high watermark is below the copy's end. The next fetch starts at that end, which the source rejects only if its
    /// log is shorter too.
    Probing,
    Done,
}

/// A cursor assumes that each [`Step::Store`] succeeds. It is discarded otherwise.
pub(super) struct Cursor {
    next: FetchPosition,
    /// Below `next` while a skip is pending.
    log_end: Offset,
    is_empty: bool,
    /// The end of a log that has never had a batch. Such a copy starts wherever the source's log does.
    unused_end: Offset,
    last_batch: Option<[u8; HEADER_BYTES]>,
    verification: Verification,
    source_end: Offset,
    /// The time of the first of the consecutive responses without a batch below the high watermark, and their number.
    empty_responses: Option<(Ms, u32)>,
}

impl Cursor {
    /// `last_batch` is `None` if it is no longer on the disk.
    pub(super) fn new(
        log_start: Offset,
        end: FetchPosition,
        last_batch: Option<[u8; HEADER_BYTES]>,
    ) -> Cursor {
        let is_empty = log_start >= end.offset;
        let mut cursor = Cursor {
            next: if is_empty { FetchPosition { last_epoch: -1, ..end } } else { end },
            log_end: end.offset,
            is_empty,
            unused_end: 0,
            last_batch: None,
            verification: Verification::Done,
            source_end: -1,
            empty_responses: None,
        };
        if let Some(header) =
            last_batch.filter(|it| !is_empty && BatchHeader::of(it).next_offset() == end.offset)
        {
            cursor.advance_past(BatchHeader::of(&header), &header);
        }
        cursor.verify_again();
        cursor
    }

    /// Lets a log that a failback has emptied start like a new copy.
    pub(super) fn mark_unused(&mut self) {
        assert!(self.is_empty, "only an empty log starts again");
        self.unused_end = self.log_end;
    }

    /// Undoes [`Cursor::mark_unused`].
    pub(super) fn mark_used(&mut self) {
        self.unused_end = 0;
    }

    /// Returns true if a diverging epoch is no proof, and the last batch is compared instead. A replica that was created after the
    /// cleaner had removed all batches of the copy's last epoch does not know that epoch.
    pub(super) fn compare_without_epoch(&mut self, fetched: &Fetched) -> bool {
        let is_unproven = !fetched.error.is_err()
            && fetched.diverges_at >= Some(self.next.offset)
            && self.next.last_epoch >= 0
            && self.last_batch.is_some();
        if is_unproven {
            self.next.last_epoch = -1;
            self.verify_again();
        }
        is_unproven
    }

    pub(super) fn position(&self) -> FetchPosition {
        FetchPosition {
            offset: self.next.offset - Offset::from(self.verification == Verification::Pending),
            ..self.next
        }
    }

    pub(super) fn next_offset(&self) -> Offset {
        self.next.offset
    }

    pub(super) fn log_end(&self) -> Offset {
        self.log_end
    }

    pub(super) fn is_empty(&self) -> bool {
        self.is_empty
    }

    pub(super) fn last_timestamp(&self) -> Option<Ms> {
        self.last_batch.as_ref().map(|it| BatchHeader::of(it).max_timestamp()).filter(|&it| it >= 0)
    }

    /// The number of offsets that the source is known to have from the fetch position on.
    pub(super) fn backlog(&self) -> i64 {
        self.source_end.saturating_sub(self.position().offset).max(0)
    }

    /// True if the last response had no batch for this partition, although the source has a backlog.
    pub(super) fn is_starved(&self) -> bool {
        self.empty_responses.is_some()
    }

    /// True if the responses have long been empty. The count then starts again.
    pub(super) fn take_stall(&mut self, now: Ms) -> bool {
        let is_stalled = self
            .empty_responses
            .is_some_and(|(since, count)| now - since >= STALL_MS && count >= STALL_RESPONSES);
        if is_stalled {
            self.empty_responses = Some((now, 0));
        }
        is_stalled
    }

    /// The source may have restarted, lost its tail and rewritten it in the same leader epoch.
    pub(super) fn verify_again(&mut self) {
        if self.last_batch.is_some() {
            self.verification = Verification::Pending;
        }
    }

    /// Continues at a higher offset. The log follows with the next response, whose first batch may begin before that offset.
    pub(super) fn skip_to(&mut self, offset: Offset) {
        self.next = FetchPosition { offset: offset.max(self.next.offset), last_epoch: -1 };
        (self.last_batch, self.verification) = (None, Verification::Done);
    }

    /// Explains [`Step::OutOfRange`], and continues at `start`. Returns the first offset that the copy has missed, if it has missed any.
    pub(super) fn on_source_start(&mut self, start: Offset) -> Result<Option<Offset>, Failure> {
        let next = self.next.offset;
        if start <= self.position().offset {
            return Err(truncated(format!(
                "the source's log does not reach offset {next} in leader epoch {}, where the copy ends",
                self.next.last_epoch
            )));
        }
        self.skip_to(start);
        Ok((start > next && self.log_end != self.unused_end).then_some(next))
    }

    /// Handles the response to a fetch at [`Cursor::position`].
    pub(super) fn on_fetched(&mut self, fetched: &Fetched, now: Ms) -> Step {
        match (fetched.error, fetched.diverges_at) {
            (ErrorCode::None, None) if fetched.high_watermark < 0 => {
                Step::Retry(ErrorCode::OffsetNotAvailable)
            }
            (ErrorCode::None, None) => self.on_records(fetched, now).unwrap_or_else(Step::Suspect),
            (ErrorCode::None, Some(offset)) => Step::Suspect(truncated(format!(
                "the source's log diverges at or before offset {offset}, and the copy ends at {}",
                self.next.offset
            ))),
            (ErrorCode::OffsetOutOfRange, _) => Step::OutOfRange,
            (error, _) => Step::Retry(error),
        }
    }

    fn on_records(&mut self, fetched: &Fetched, now: Ms) -> Result<Step, Failure> {
        self.source_end = fetched.high_watermark;
        let has_batch = batches(&fetched.records).next().is_some_and(|it| it.is_ok());
        let (since, count) = self.empty_responses.unwrap_or((now, 0));
        let is_gap = fetched.is_end_gap
            || WriteBug::MirrorSkipsAfterEmptyResponses.is_planted()
                && !has_batch
                && count + 1 >= STALL_RESPONSES;
        if is_gap && self.source_end >= self.next.offset {
            assert!(!has_batch, "a gap has no batch");
            self.skip_to(self.source_end);
        }
        self.empty_responses = (!has_batch && self.backlog() > 0).then(|| (since, count.saturating_add(1)));
        if !self.verify(fetched)? {
            return Ok(Step::Unverified);
        }
        let (from, log_end) = (self.next.offset, self.log_end);
        let records = self.take_new_batches(fetched)?;
        let start = match BatchHeader::new(&records) {
            Some(first) => first.base_offset().min(from),
            None if from == self.source_end => from,
            None => return Ok(Step::Store { skip_to: None, records }),
        };
        self.log_end = self.next.offset;
        let records =
            if WriteBug::MirrorDropsAbortMarkers.is_planted() { without_aborts(&records) } else { records };
        Ok(Step::Store { skip_to: (start > log_end).then_some(start), records })
    }

    /// Returns true once the source is known to have the copy's last batch, or to have compacted it away.
    fn verify(&mut self, fetched: &Fetched) -> Result<bool, Failure> {
        let Some(ours) = self.last_batch.as_ref().map(BatchHeader::of) else { return Ok(true) };
        self.verification = match (self.verification, BatchHeader::new(&fetched.records)) {
            _ if fetched.high_watermark < self.next.offset => Verification::Probing,
            (Verification::Done, _) => Verification::Done,
            (Verification::Pending, Some(theirs)) => {
                if theirs.base_offset() < self.next.offset && !is_same_batch(ours, theirs) {
                    return Err(truncated(format!(
                        "the source has other records at offsets {} to {} than were copied from it",
                        ours.base_offset(),
                        ours.last_offset()
                    )));
                }
                Verification::Done
            }
            _ => Verification::Pending,
        };
        Ok(self.verification == Verification::Done)
    }

    /// Advances past the whole batches that the copy lacks, and returns them. An invalid batch is an error once it is the first.
    fn take_new_batches(&mut self, fetched: &Fetched) -> Result<Bytes, Failure> {
        let (mut start, mut end) = (0, 0);
        while end < fetched.records.len() {
            match self.check_batch(&fetched.records[end..], fetched.is_alone && end == 0) {
                Ok(Some(batch)) if batch.header().next_offset() > self.next.offset => {
                    end += batch.bytes().len();
                    self.advance_past(batch.header(), batch.bytes());
                }
                Ok(Some(known)) if start == end => {
                    end += known.bytes().len();
                    start = end;
                }
                Err(failure) if start == end => return Err(failure),
                _ => break,
            }
        }
        Ok(fetched.records.slice(start..end))
    }

    /// Returns `None` for the partial batch with which a response may end.
    fn check_batch<'a>(&self, bytes: &'a [u8], must_be_whole: bool) -> Result<Option<Batch<'a>>, Failure> {
        let invalid = |why: &str| Failure {
            cause: FailureCause::InvalidBatch,
            message: format!("the source's batch at offset {} cannot be copied: {why}", self.next.offset),
        };
        let batch = match Batch::first_of(bytes) {
            Ok(batch) => batch,
            Err(BatchError::Truncated { .. }) if !must_be_whole => return Ok(None),
            Err(BatchError::Magic(0 | 1)) => {
                return Err(invalid("it has a record format from before Kafka 0.11"));
            }
            Err(error) => return Err(invalid(&error.to_string())),
        };
        let (base, next) = (batch.header().base_offset(), batch.header().next_offset());
        if base < 0 || next <= base {
            return Err(invalid("its offsets are out of range"));
        }
        if base < self.log_end && next > self.log_end && !self.is_empty {
            return Err(truncated(format!(
                "the source's batch of offsets {base} to {} spans offset {}, where the copy ends",
                next - 1,
                self.log_end
            )));
        }
        // The checksum does not cover the base offset, and a corrupt one would move the copy past records that it lacks.
        match base >= self.source_end {
            true if must_be_whole => Err(invalid("it is above the source's high watermark")),
            true => Ok(None),
            false => Ok(Some(batch)),
        }
    }

    fn advance_past(&mut self, header: BatchHeader<'_>, bytes: &[u8]) {
        self.next = position_after(header);
        self.log_end = self.next.offset;
        self.last_batch = bytes.first_chunk().copied().filter(|_| !is_filler(header));
        self.is_empty = false;
    }
}

/// For [`WriteBug::MirrorDropsAbortMarkers`].
fn without_aborts(records: &[u8]) -> Bytes {
    let is_abort = |batch: &Batch<'_>| {
        let first = Records::of(batch).and_then(|mut it| it.next()?.ok());
        batch.header().is_control() && first.is_some_and(|it| it.key == Some(&ControlType::Abort.key()))
    };
    batches(records).flatten().filter(|it| !is_abort(it)).flat_map(|it| it.bytes()).copied().collect()
}

/// True for a batch that only occupies offsets. The local log may have written it, so it says nothing about the source.
fn is_filler(batch: BatchHeader<'_>) -> bool {
    batch.records_count() == 0 && !batch.has_producer_id()
}

fn position_after(batch: BatchHeader<'_>) -> FetchPosition {
    let last_epoch = if is_filler(batch) { -1 } else { batch.partition_leader_epoch().max(-1) };
    FetchPosition { offset: batch.next_offset(), last_epoch }
}

/// True if compaction has removed none of the batch's records.
pub(super) fn has_all_records(batch: BatchHeader<'_>) -> bool {
    i64::from(batch.records_count()) > i64::from(batch.last_offset_delta())
}

/// Compaction on either side changes the checksum, but keeps the offsets, the epoch and the producer.
fn is_same_batch(ours: BatchHeader<'_>, theirs: BatchHeader<'_>) -> bool {
    let identity = |it: BatchHeader<'_>| {
        (
            it.base_offset(),
            it.last_offset(),
            it.partition_leader_epoch(),
            it.producer_id(),
            it.base_sequence(),
        )
    };
    let is_rewritten = |it: BatchHeader<'_>| !has_all_records(it) || it.has_delete_horizon();
    is_filler(theirs)
        || identity(ours) == identity(theirs)
            && (ours.crc() == theirs.crc() || is_rewritten(ours) || is_rewritten(theirs))
}

fn truncated(message: String) -> Failure {
    Failure { cause: FailureCause::SourceTruncated, message }
}

#[cfg(test)]
#[path = "cursor_test.rs"]
mod tests;
