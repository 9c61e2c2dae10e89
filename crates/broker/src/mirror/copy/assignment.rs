//! The right to copy one partition from one source leader. It applies the cursor's steps to the local log.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicI64;

use super::connection::{SourceCleanup, SourcePartition, Wanted};
use super::cursor::{Cursor, FetchPosition, Fetched, Step};
use super::deleted_gap::DeletedGap;
use super::led_partition::{LedPartition, LedState, Route};
use super::limits::CommitWindow;
use super::mirror_copy::MirrorCopy;
use super::tombstones::{GapCheck, RETENTION_MIN_MS, has_gap};
use crate::config::internal_topics::SCHEMAS_TOPIC;
use crate::replica::{MirrorLogError, Partition};
use crate::schema::mirror::{Failure, FailureCause, TopicChange};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset};
use crate::wire::batch::batches;

/// How long a cause must persist before the topic fails.
const PATIENCE_MS: Ms = 2_000;
/// The same for a source leader whose epoch is below that of the copied records, and which is probably about to be fenced.
const STALE_LEADER_PATIENCE_MS: Ms = 30_000;
/// How long the source's own `delete.retention.ms` applies after a lookup. The local topic's settings have followed by then.
const SOURCE_RETENTION_VALID_MS: Ms = 60_000;
const NARROW_GAP: &str = ", and the gap has fewer offsets than the copy has open transactions to abort. This cluster may have the only \
    copy of the older records: fail the topic over to keep them, or delete it to copy it again";

/// What must be read from the source before the next fetch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Lookup {
    StartTime,
    LogStart,
    /// The cleanup settings, which the local topic does not follow during a pause or an outage.
    Cleanup,
}

/// Why an assignment ends.
pub(super) enum Interruption {
    Retry(String),
    Suspect(Failure),
    EpochTooHigh(LeaderEpoch),
}

impl From<MirrorLogError> for Interruption {
    fn from(error: MirrorLogError) -> Interruption {
        let cause = match error {
            MirrorLogError::EpochTooHigh(epoch) => return Interruption::EpochTooHigh(epoch),
            MirrorLogError::NotLeader | MirrorLogError::Unavailable(_) => {
                return Interruption::Retry(error.to_string());
            }
            MirrorLogError::EpochFell { .. } | MirrorLogError::Overlap { .. } => {
                FailureCause::SourceTruncated
            }
            _ => FailureCause::InvalidBatch,
        };
        Interruption::Suspect(Failure { cause, message: error.to_string() })
    }
}

impl From<ErrorCode> for Interruption {
    fn from(error: ErrorCode) -> Interruption {
        Interruption::Retry(format!("the source returned {}", error.name()))
    }
}

/// One loop owns it at a time. Dropping it returns the partition to the router.
pub(super) struct Assignment {
    mirror: Arc<MirrorCopy>,
    pub(super) led: Arc<LedPartition>,
    pub(super) source: SourcePartition,
    /// The assignment is valid while the partition's state points to this allocation.
    claim: Arc<Route>,
    leader_epoch: LeaderEpoch,
    pub(super) cursor: Cursor,
    pub(super) lookup: Option<Lookup>,
    /// The last backfill fetch returned nothing. Another partition's slow remote read may have used up its size limit.
    pub(super) fetches_alone: bool,
    /// Connections up to this number were open when the last batch was compared, so they lead to the same process.
    trusted_connections: u64,
    followed_start: Offset,
    /// The cursor has skipped deleted records from this offset on. The next batch decides whether the log follows.
    missed_from: Option<Offset>,
    /// The time and the result of [`Lookup::Cleanup`].
    source_retention: Option<(Ms, SourceCleanup)>,
    window: CommitWindow,
    /// Lets the source broker count its assignments.
    _membership: Arc<()>,
}

impl Assignment {
    /// Continues at the end of the local log. Blocks.
    pub(super) fn open(
        mirror: &Arc<MirrorCopy>,
        led: Arc<LedPartition>,
        route: Route,
        membership: Arc<()>,
    ) -> Option<Assignment> {
        let claim = Arc::new(route);
        let leader_epoch = {
            let mut state = led.lock();
            let epoch = state.leader_epoch.filter(|_| state.needs_assignment())?;
            state.assignment = Arc::downgrade(&claim);
            epoch
        };
        let cursor = read_cursor(&led)
            .inspect_err(|error| led.lock().back_off(&error.to_string(), mirror.copier.now()))
            .ok()?;
        led.lock().progress.on_copied(cursor.next_offset(), 0, cursor.last_timestamp());
        let starts_at_time = cursor.next_offset() == 0
            && mirror.settings.options.start_at.is_some()
            && !holds_state(&led.partition);
        Some(Assignment {
            mirror: Arc::clone(mirror),
            source: SourcePartition::new(&led.partition, route),
            led,
            claim,
            leader_epoch,
            cursor,
            lookup: starts_at_time.then_some(Lookup::StartTime),
            fetches_alone: false,
            trusted_connections: 0,
            followed_start: 0,
            missed_from: None,
            source_retention: None,
            window: CommitWindow::default(),
            _membership: membership,
        })
    }

    /// The partition's state, unless the assignment has been revoked.
    fn state(&self) -> Option<parking_lot::MutexGuard<'_, LedState>> {
        Some(self.led.lock()).filter(|state| state.assignment.as_ptr() == Arc::as_ptr(&self.claim))
    }

    pub(super) fn is_valid(&self) -> bool {
        self.state().is_some()
    }

    pub(super) fn set_session(&self, contact: Option<&Arc<AtomicI64>>) {
        if let Some(mut state) = self.state() {
            state.progress.set_session(contact.cloned());
        }
    }

    /// The offset that the local high watermark has yet to reach before the next fetch.
    pub(super) fn awaited_commit(&self) -> Option<Offset> {
        Some(self.window.required)
            .filter(|&offset| offset > 0 && offset > self.led.partition.high_watermark())
    }

    /// What to fetch on the connection with this number, when `opened` connections to the broker have been opened.
    pub(super) fn wanted(&mut self, connection: u64, opened: u64) -> Wanted {
        if connection > self.trusted_connections {
            self.cursor.verify_again();
            self.trusted_connections = opened;
        }
        (self.source.clone(), self.cursor.position())
    }

    /// True if the source may compact the topic.
    pub(super) fn is_compacted(&self) -> bool {
        self.led.partition.settings().log.cleanup.compact || self.led.lock().has_own_compaction()
    }

    /// True if the operator has accepted a gap at the copy's end.
    pub(super) fn is_gap_accepted(&self) -> bool {
        self.cursor.next_offset() < self.led.lock().accepted_below()
    }

    /// Returns true, and shows an error in the status, if the source keeps returning nothing below its high watermark.
    pub(super) fn check_stall(&mut self) -> bool {
        let now = self.mirror.copier.now();
        let is_stalled = self.cursor.take_stall(now);
        if is_stalled && let Some(mut state) = self.state() {
            let offset = self.cursor.position().offset;
            state.back_off(
                &format!("the source returns no records at offset {offset}, below its high watermark"),
                now,
            );
        }
        is_stalled
    }

    pub(super) fn interrupt(self, why: Interruption) {
        let Some(mut state) = self.state() else { return };
        let now = self.mirror.copier.now();
        match why {
            Interruption::Retry(error) => state.back_off(&error, now),
            Interruption::EpochTooHigh(epoch) => {
                state.back_off(&format!("waiting for a local leader epoch above the source's {epoch}"), now);
                self.mirror.request(state.topic.version(), TopicChange::RaiseEpochs(epoch));
            }
            Interruption::Suspect(failure) => {
                drop(state);
                let is_stale = (0..self.cursor.position().last_epoch).contains(&self.claim.leader_epoch);
                self.mirror.suspect(
                    &self.led,
                    failure,
                    if is_stale { STALE_LEADER_PATIENCE_MS } else { PATIENCE_MS },
                );
            }
        }
    }

    pub(super) fn on_lookup(&mut self, offset: Offset) -> Result<(), Interruption> {
        if self.lookup.take() == Some(Lookup::StartTime) {
            self.cursor.skip_to(offset);
            return Ok(());
        }
        if self.led.lock().has_continued {
            self.cursor.mark_used();
        }
        let missed_from = self.cursor.on_source_start(offset).map_err(Interruption::Suspect)?;
        self.missed_from = self.missed_from.or(missed_from);
        if missed_from.is_some() && self.mirror.settings.options.keep_deleted {
            self.lookup = Some(Lookup::Cleanup);
        }
        Ok(())
    }

    pub(super) fn on_source_retention(&mut self, cleanup: SourceCleanup) {
        (self.lookup, self.source_retention) = (None, Some((self.mirror.copier.now(), cleanup)));
    }

    /// Moves the log past `offsets`, which the source has deleted, unless the copy should have kept them. `following` has the next
    /// batches. Returns true if the older records are deleted too.
    fn skip_gap(
        &self,
        offsets: Range<Offset>,
        following: &[u8],
        source_end: Offset,
    ) -> Result<bool, Interruption> {
        let (partition, now) = (&self.led.partition, self.mirror.copier.now());
        let (settings, state) = (partition.settings(), self.led.lock());
        let limit = |value: i64| (settings.log.cleanup.delete && value >= 0).then_some(value);
        let gap = DeletedGap {
            topic: partition.topic(),
            offsets: offsets.clone(),
            now,
            keeps_deleted: self.mirror.settings.options.keep_deleted,
            initial_end: state.topic.initial_ends.get(partition.index() as usize).copied().unwrap_or(0),
            retention_ms: limit(settings.log.retention_ms),
            retention_bytes: limit(settings.log.retention_bytes),
            source_retention_ms: self.source_retention.and_then(|it| it.1.retention_ms),
            written_after: state.progress.written_after(now),
            following,
            source_end,
        };
        let (is_accepted, count) = (offsets.start < state.accepted_below(), offsets.end - offsets.start);
        drop(state);
        let (reason, deletes_older) = match gap.reason_to_skip() {
            // The gap may hide the tombstones of older records.
            Some(reason) => (reason, !gap.keeps_deleted || settings.log.cleanup.compact),
            None if !is_accepted => return Err(Interruption::Suspect(gap.failure(""))),
            None if partition.mirror_open_transactions().len() as i64 > count => {
                return Err(Interruption::Suspect(gap.failure(NARROW_GAP)));
            }
            None => ("the operator has accepted the gap", false),
        };
        let time = self.mirror.copier.context.env.clock.now();
        partition.abort_before_gap(self.leader_epoch, offsets.end, time)?;
        partition.start_mirror_at(self.leader_epoch, offsets.end, source_end, time)?;
        if deletes_older {
            partition.follow_source_start(self.leader_epoch, offsets.end)?;
        }
        tracing::warn!(
            "Mirror {} skips offsets {} to {} of {}, which the source deleted before they were copied: {reason}",
            self.mirror.settings.name,
            offsets.start,
            offsets.end - 1,
            partition.name()
        );
        let mut state = self.led.lock();
        (state.skipped_offsets, state.last_gap) =
            (state.skipped_offsets.saturating_add(count), Some(offsets));
        Ok(deletes_older)
    }

    /// True if the response must be fetched again after [`Lookup::Cleanup`].
    fn needs_source_retention(&self, fetched: &Fetched, now: Ms) -> bool {
        self.source_retention.is_none()
            && !self.cursor.is_empty()
            && self.led.lock().lag_ms(now) > RETENTION_MIN_MS
            && (fetched.is_end_gap || has_gap(&fetched.records, self.cursor.next_offset()))
    }

    /// The lowest `delete.retention.ms` that may have applied to the missing records, or `None` if the topic is not compacted.
    fn delete_retention_ms(&self, state: &LedState, now: Ms) -> Option<Ms> {
        let (settings, is_own) = (self.led.partition.settings(), state.has_own_compaction());
        let local =
            (settings.log.cleanup.compact && !is_own).then_some(settings.log.compaction.delete_retention_ms);
        let source = self.source_retention.filter(|(at, _)| is_own || now - at < SOURCE_RETENTION_VALID_MS);
        let source = source.and_then(|(_, it)| it.delete_retention_ms);
        [local, source, state.overdue_retention_ms].into_iter().flatten().min()
    }

    /// Handles the response to a fetch of [`Assignment::wanted`], which is known to come from the pinned source topic.
    pub(super) fn on_fetched(&mut self, fetched: &Fetched) -> Result<(), Interruption> {
        let revoked = || Interruption::from(MirrorLogError::NotLeader);
        let now = self.mirror.copier.now();
        let may_have_lost_epoch = fetched.diverges_at.is_some()
            && self.is_compacted()
            && self.claim.leader_epoch > self.cursor.position().last_epoch;
        if (may_have_lost_epoch && self.cursor.compare_without_epoch(fetched))
            || self.needs_source_retention(fetched, now)
        {
            self.lookup = Some(Lookup::Cleanup);
            return Ok(());
        }
        let has_pending_skip = self.cursor.next_offset() > self.cursor.log_end();
        let (log_end, mut was_empty) = (self.cursor.next_offset(), self.cursor.is_empty());
        let stored = match self.cursor.on_fetched(fetched, now) {
            Step::Store { skip_to, records } => Some((skip_to, records)),
            Step::Unverified => None,
            Step::OutOfRange => {
                self.lookup = Some(Lookup::LogStart);
                return Ok(());
            }
            Step::Retry(error) => return Err(error.into()),
            Step::Suspect(failure) => return Err(Interruption::Suspect(failure)),
        };
        // The first batch may begin below the source's log start offset, and so narrow the gap or close it.
        if let Some((skip_to, records)) = stored.as_ref().filter(|it| it.0.is_some() || !it.1.is_empty())
            && let Some((from, to)) = self.missed_from.take().zip(*skip_to).filter(|(from, to)| from < to)
        {
            was_empty |= self.skip_gap(from..to, records, fetched.high_watermark)?;
        }

        let mut state = self.state().ok_or_else(revoked)?;
        let is_forwarding = state.is_forwarding();
        state.progress.on_high_watermark(fetched.high_watermark, is_forwarding, now);
        state.is_verified = stored.is_some();
        let Some((skip_to, records)) = stored else { return Ok(()) };
        state.accepted_end.get_or_insert(fetched.high_watermark);
        state.has_continued |= !has_pending_skip;
        if was_empty {
            state.empty_at = now;
        }
        let gaps = GapCheck {
            now,
            delete_retention_ms: self.delete_retention_ms(&state, now).unwrap_or(Ms::MAX),
            began_at: state.began_at(),
            is_first_copy: state.is_first_copy(),
            written_after: state.progress.written_after(now),
            log_end,
            accepted_below: state.accepted_below(),
        };
        let kept = state.overdue_retention_ms.filter(|_| gaps.is_overdue());
        state.overdue_retention_ms = gaps.overdue_retention_ms().or(kept);
        drop(state);

        let end = self.cursor.next_offset();
        if gaps.is_overdue() {
            let open =
                self.led.partition.mirror_open_transactions().iter().map(|it| it.producer_id).collect();
            let retention_ms = gaps.delete_retention_ms;
            if let Err(failure) = gaps.run(&records, end, open) {
                self.led.lock().overdue_retention_ms = Some(retention_ms);
                return Err(Interruption::Suspect(failure));
            }
        }
        if is_forwarding && let Some(end) = self.last_direct_write(&records) {
            self.led.lock().progress.on_direct_write(end, now);
        }
        self.store(fetched, skip_to, &records)?;

        let mut state = self.state().ok_or_else(revoked)?;
        state.progress.on_copied(end, records.len(), self.cursor.last_timestamp());
        if self.cursor.backlog() == 0 {
            state.overdue_retention_ms = None;
        }
        if !records.is_empty() || self.cursor.backlog() == 0 {
            state.clear_error();
        }
        Ok(())
    }

    fn store(
        &mut self,
        fetched: &Fetched,
        skip_to: Option<Offset>,
        records: &[u8],
    ) -> Result<(), MirrorLogError> {
        let (partition, now) = (&self.led.partition, self.mirror.copier.context.env.clock.now());
        if let Some(offset) = skip_to {
            partition.start_mirror_at(self.leader_epoch, offset, fetched.high_watermark, now)?;
        }
        let appended = if records.is_empty() {
            Ok(0)
        } else {
            partition.append_mirrored(self.leader_epoch, records, now)
        };
        // After an append to a full disk, this may free the space for the next one.
        let may_follow = matches!(appended, Ok(_) | Err(MirrorLogError::Unavailable(_)))
            && !self.mirror.settings.options.keep_deleted;
        if may_follow && fetched.log_start > self.followed_start && fetched.log_start <= self.cursor.log_end()
        {
            partition.follow_source_start(self.leader_epoch, fetched.log_start)?;
            self.followed_start = fetched.log_start;
        }
        self.window.on_appended(appended? as usize, self.cursor.log_end());
        Ok(())
    }

    /// The end of the last batch that a producer wrote to the source itself.
    fn last_direct_write(&self, records: &[u8]) -> Option<Offset> {
        let (forwarder, partition) = (&self.mirror.copier.forwarder, &self.led.partition);
        let headers = batches(records).map_while(Result::ok).map(|it| it.header());
        let direct = headers.filter(|it| {
            !it.is_control() && !forwarder.was_forwarded(partition.topic_id(), partition.index(), *it)
        });
        direct.last().map(|it| it.next_offset())
    }
}

impl Drop for Assignment {
    fn drop(&mut self) {
        if let Some(mut state) = self.state() {
            state.revoke();
            self.mirror.unassigned.notify_one();
        }
    }
}

/// True if the records are a state, which is wrong without the old ones.
fn holds_state(partition: &Partition) -> bool {
    partition.settings().log.cleanup.compact || &**partition.topic() == SCHEMAS_TOPIC
}

/// Blocks.
fn read_cursor(led: &LedPartition) -> Result<Cursor, MirrorLogError> {
    let position = led.partition.mirror_position()?;
    let end = FetchPosition { offset: position.log_end, last_epoch: position.last_epoch.unwrap_or(-1) };
    let last_batch = led.partition.last_batch_header()?;
    let mut cursor = Cursor::new(position.log_start, end, last_batch);
    if cursor.is_empty() && last_batch.is_none() && !position.has_epoch {
        cursor.mark_unused();
    }
    if position.next_offset > position.log_end {
        cursor.skip_to(position.next_offset);
    }
    Ok(cursor)
}
