//! What comes in: batches of a leader's clients, and batches that a follower got from its leader.

use std::io::IoSlice;

use super::{Log, files};
use crate::env::shortage;
use crate::storage::fault::{StorageError, unless_full};
use crate::storage::files::Files;
use crate::storage::producer_state::{ProducerError, ReplayError, Verdict, VerificationGuard, marker_of};
use crate::storage::segment::BatchAt;
use crate::storage::validate::{AppendOrigin, AppendPlan, StoredError, check_stored};
use crate::types::{LeaderEpoch, Ms, Offset, ProducerEpoch, ProducerId, Threshold};
use crate::wire::batch::{Batch, BatchHeader, HEADER_BYTES};
use crate::wire::control::{EndTxnMarker, end_txn_batch};

/// Batches at the end of the log whose places are remembered, so that tailing readers cost no search.
const RECENT_MAX: usize = 64;

/// A verified batch of another log, with the end of a transaction that it holds.
pub(super) type StoredBatch<'a> = (Batch<'a>, Option<EndTxnMarker>);

/// What an append did.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendInfo {
    /// Offset of the first record.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The append time, where the topic has append times.
    pub append_time: Option<Ms>,
    /// The log start offset.
    pub log_start_offset: Offset,
    /// Bytes that the log grew by; 0 for a duplicate.
    pub bytes: u64,
    /// True if the batch had been appended before; the offsets are those it got then.
    pub duplicate: bool,
}

/// In whose name a leader appends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AppendBy {
    /// Client or coordinator.
    pub origin: AppendOrigin,
    /// The leader's epoch.
    pub leader_epoch: LeaderEpoch,
    /// What [`Log::begin_verification`] gave, if the transaction was verified.
    pub guard: Option<VerificationGuard>,
    /// `transaction.partition.verification.enable`: a first transactional batch must have been verified.
    pub verify: bool,
}

impl AppendBy {
    /// A client's batch outside of verified transactions.
    pub fn client(leader_epoch: LeaderEpoch) -> AppendBy {
        AppendBy { origin: AppendOrigin::Client, leader_epoch, guard: None, verify: false }
    }

    /// A batch of one of this node's coordinators.
    pub fn coordinator(leader_epoch: LeaderEpoch) -> AppendBy {
        AppendBy { origin: AppendOrigin::Coordinator, ..AppendBy::client(leader_epoch) }
    }
}

/// Why an append was refused.
#[derive(Debug, thiserror::Error)]
pub enum AppendError {
    /// The producer may not write this now.
    #[error(transparent)]
    Producer(#[from] ProducerError),
    /// The batch is larger than a segment.
    #[error("a batch of {bytes} bytes exceeds segment.bytes ({max})")]
    TooLarge {
        /// Bytes of the batch.
        bytes: u64,
        /// `segment.bytes`.
        max: u32,
    },
    /// The leader's batches do not continue this log.
    #[error("the leader sent offset {found}, the log ends at {end}")]
    UnexpectedOffset {
        /// The first offset that came.
        found: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// What the leader sent is damaged.
    #[error(transparent)]
    Stored(#[from] StoredError),
    /// A control batch that cannot be read.
    #[error(transparent)]
    Control(#[from] ReplayError),
    /// The disk.
    #[error(transparent)]
    Fault(#[from] StorageError),
}

impl Log {
    /// Appends a batch that [`crate::storage::validate::validate`] has let pass. `input` is what was validated.
    /// Offsets and leader epoch are given here; the payload is written from where it lies.
    pub fn append_as_leader(
        &mut self,
        input: &[u8],
        plan: &mut AppendPlan,
        by: AppendBy,
        now: Ms,
    ) -> Result<AppendInfo, AppendError> {
        self.ready()?;
        let first = self.end;
        plan.assign(first, by.leader_epoch);
        let mut info = AppendInfo {
            first_offset: first,
            last_offset: plan.last_offset(),
            append_time: plan.append_time,
            log_start_offset: self.log_start_offset(),
            bytes: plan.bytes as u64,
            duplicate: false,
        };
        match self.producers.check(plan.header(), by.origin, by.guard, by.verify)? {
            Verdict::Append => {}
            Verdict::Duplicate(batch) => {
                if self.deferral.is_immediate() {
                    self.release_tail()?;
                }
                (info.first_offset, info.last_offset) = (batch.first_offset(), batch.last_offset);
                info.append_time = info.append_time.map(|_| batch.timestamp);
                (info.bytes, info.duplicate) = (0, true);
                return Ok(info);
            }
        }
        // Followers take what is in their leader's log, which may be older than the setting: it gets a segment of its own.
        if info.bytes > u64::from(self.config.segment_bytes) {
            return Err(AppendError::TooLarge { bytes: info.bytes, max: self.config.segment_bytes });
        }
        let marker = if plan.header().is_control() {
            Batch::first_of(input).ok().map(|batch| marker_of(&batch)).transpose()?.flatten()
        } else {
            None
        };
        let place = BatchAt::new(plan.header(), 0, plan.bytes as u32);
        let parts = [IoSlice::new(plan.header_bytes()), IoSlice::new(plan.payload(input))];
        self.write(&parts, &[place], now)?;
        self.took(plan.header(), marker, now)?;
        Ok(info)
    }

    /// Appends the marker that ends a transaction of producer `id`, if it may be appended
    /// ([`crate::storage::producer_state::ProducerState::check_marker`]). `txn_version` is that of the request which brought it.
    pub fn append_marker(
        &mut self,
        (id, epoch): (ProducerId, ProducerEpoch),
        marker: EndTxnMarker,
        txn_version: i16,
        leader_epoch: LeaderEpoch,
        now: Ms,
    ) -> Result<AppendInfo, AppendError> {
        self.ready()?;
        self.producers.check_marker(id, epoch, marker, txn_version)?;
        let batch = end_txn_batch(self.end, leader_epoch, id, epoch, marker, now);
        let header = Batch::first_of(&batch).map_err(StoredError::Batch)?.header();
        let place = BatchAt::new(header, 0, batch.len() as u32);
        self.write(&[IoSlice::new(&batch)], &[place], now)?;
        self.took(header, Some(marker), now)?;
        Ok(AppendInfo {
            first_offset: place.base_offset,
            last_offset: place.last_offset,
            append_time: None,
            log_start_offset: self.log_start_offset(),
            bytes: u64::from(place.bytes),
            duplicate: false,
        })
    }

    /// Appends what the leader sent, as it is. A batch that is cut off at the end is left out. Gives back how
    /// many bytes were appended.
    pub fn append_as_follower(&mut self, input: &[u8], now: Ms) -> Result<u64, AppendError> {
        self.ready()?;
        let mut rest = input;
        let mut places: Vec<BatchAt> = Vec::new();
        let mut batches = Vec::new();
        let mut expected = self.end;
        while !rest.is_empty() {
            let batch = match check_stored(rest, expected) {
                Ok(batch) => batch,
                Err(StoredError::Batch(crate::wire::batch::BatchError::Truncated { .. })) => break,
                Err(StoredError::Offset { found, expected }) if places.is_empty() => {
                    return Err(AppendError::UnexpectedOffset { found, end: expected });
                }
                Err(error) => return Err(error.into()),
            };
            let header = batch.header();
            places.push(BatchAt::new(header, 0, batch.bytes().len() as u32));
            batches.push((batch, marker_of(&batch)?));
            expected = header.next_offset();
            rest = &rest[batch.bytes().len()..];
        }
        self.append_stored(input, &places, &batches, now)
    }

    /// Appends `batches`, which are at the front of `input` and continue the log.
    pub(super) fn append_stored(
        &mut self,
        input: &[u8],
        places: &[BatchAt],
        batches: &[StoredBatch<'_>],
        now: Ms,
    ) -> Result<u64, AppendError> {
        let mut batches = batches.iter();
        let mut taken = 0;
        let mut left = places;
        while !left.is_empty() {
            let run = self.run_that_fits(left);
            let bytes: usize = left[..run].iter().map(|place| place.bytes as usize).sum();
            self.write(&[IoSlice::new(&input[taken..taken + bytes])], &left[..run], now)?;
            for (batch, marker) in batches.by_ref().take(run) {
                self.producers.apply_reset(batch);
                self.took(batch.header(), *marker, now)?;
            }
            taken += bytes;
            left = &left[run..];
        }
        Ok(taken as u64)
    }

    /// How many of `places`, at least one, go into the segment that will take the first of them.
    fn run_that_fits(&mut self, places: &[BatchAt]) -> usize {
        let room = u64::from(self.config.segment_bytes);
        let (mut used, base) = match self.segments.active() {
            Some(active) if active.size > 0 => (u64::from(active.size), active.base),
            _ => (0, self.end),
        };
        if used + places.first().map_or(0, |place| u64::from(place.bytes)) > room {
            used = 0;
        }
        let mut count = 0;
        for place in places {
            used += u64::from(place.bytes);
            if count > 0 && (used > room || place.last_offset - base > i64::from(i32::MAX)) {
                break;
            }
            count += 1;
        }
        count
    }

    /// Writes `parts`, which hold the batches at `places`, and takes them into indexes and epochs.
    fn write(&mut self, parts: &[IoSlice<'_>], places: &[BatchAt], now: Ms) -> Result<(), AppendError> {
        let (Some(first), Some(last)) = (places.first(), places.last()) else { return Ok(()) };
        let bytes: u64 = places.iter().map(|place| u64::from(place.bytes)).sum();
        let max_timestamp = places.iter().map(|place| place.max_timestamp).max().unwrap_or(-1);
        // Compaction leaves gaps in a leader's log. A follower's new segment begins where the last one ends all the same, so that no gap
        // between two files passes for one that was lost.
        let reaches = last.last_offset - self.end <= i64::from(i32::MAX);
        let begin = if reaches { self.end } else { first.base_offset };
        let made =
            shortage::failing_fast(|| self.make_room(bytes, begin, last.last_offset, max_timestamp, now));
        self.after(made)?;
        let Some(from) = self.end_position() else { return Err(self.dir.offline().into()) };
        let (interval, mut position) = (self.config.index_interval_bytes, from.1);
        let written = self.defer(parts, places, bytes, now).unwrap_or_else(|| {
            let active = self.segments.active().expect("the log has an end position");
            active.append(files!(self), parts, places, interval, now)
        });
        if written.is_err() {
            self.journal.write_failed();
            if from.0 > self.end {
                // An empty segment after a gap would move the log end offset at the next start, and could not take a lower offset.
                self.segments.split_off(self.segments.len() - 1);
                let removed = self.remove_files(from.0, 0, true);
                self.after(removed)?;
            }
        }
        self.after(written)?;
        for place in places {
            if self.recent.len() == Threshold::RecentBatches.or(RECENT_MAX) {
                self.recent.pop_front();
            }
            self.recent.push_back(BatchAt { position, ..*place });
            position += place.bytes;
            if place.leader_epoch >= 0 {
                self.epochs_dirty |= self.epochs.assign(place.leader_epoch, place.base_offset);
            }
        }
        assert!(first.base_offset >= self.end, "an offset is not used twice");
        let end_before = std::mem::replace(&mut self.end, last.last_offset + 1);
        self.journal_append(from, end_before, parts);
        self.changed = true;
        self.note_unsynced(now);
        if !self.data_noted {
            self.data_noted = true;
            self.dir.note_data(&self.tp);
        }
        Ok(())
    }

    pub(super) fn note_unsynced(&mut self, now: Ms) {
        if !self.unsynced_noted {
            self.unsynced_noted = true;
            (self.unsynced_since, self.unsynced_from) = (now, self.synced);
            self.dir.note_unsynced(&self.tp, now);
        }
    }

    /// Takes a batch that was written into the state of its producer.
    fn took(
        &mut self,
        header: BatchHeader<'_>,
        marker: Option<EndTxnMarker>,
        now: Ms,
    ) -> Result<(), StorageError> {
        if let Some(txn) = self.producers.apply(header, marker, now) {
            let added = match self.segments.active() {
                Some(active) => active.aborted.add(files!(self), txn),
                None => Ok(()),
            };
            // It is in memory, and can be had from the log.
            unless_full(self.after(added))?;
        }
        Ok(())
    }

    /// Notes that a leader with `epoch` begins at the log end offset.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch) -> Result<(), StorageError> {
        self.ready()?;
        self.epochs_dirty |= self.epochs.assign(epoch, self.end);
        Ok(())
    }
}

const _: () = assert!(HEADER_BYTES == 61, "the header is written in front of the payload as one part");
