//! A mirrored partition that this broker leads: the state that the loops and the status share.

use std::ops::Range;
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};

use super::progress::Progress;
use super::tombstones::RETENTION_MIN_MS;
use crate::mirror::source::printable;
use crate::replica::Partition;
use crate::schema::mirror::{MirroredTopic, PartitionStatus, StepDone, TopicState};
use crate::types::{LeaderEpoch, Ms, NodeId, Offset, TopicId, WriteBug};

const RETRY_FIRST_MS: Ms = 25;
const RETRY_MAX_MS: Ms = 1_000;

/// Where the source has a partition.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Route {
    pub(super) leader: NodeId,
    pub(super) leader_epoch: LeaderEpoch,
    /// Nil if the source has no topic ids.
    pub(super) topic_id: TopicId,
}

pub(super) struct LedPartition {
    pub(super) partition: Arc<Partition>,
    state: Mutex<LedState>,
}

pub(super) struct LedState {
    pub(super) topic: Arc<MirroredTopic>,
    /// `None` once this broker no longer leads.
    pub(super) leader_epoch: Option<LeaderEpoch>,
    pub(super) route: Option<Route>,
    /// The route of the one assignment that may copy.
    pub(super) assignment: Weak<Route>,
    /// That assignment has found that the source's log continues the copy.
    pub(super) is_verified: bool,
    pub(super) progress: Progress,
    /// When this leader last saw the copy empty, or 0.
    pub(super) empty_at: Ms,
    /// This leader has fetched successfully at the end of the log, so a later gap there is a loss even if the log looks unused.
    pub(super) has_continued: bool,
    /// A `delete.retention.ms` that the copy's lag exceeds. Raising the setting does not bring removed tombstones back.
    pub(super) overdue_retention_ms: Option<Ms>,
    /// An accepted gap begins below this offset, which is `None` until the first contact after the acceptance.
    ///
    /// It is not stored. So only the broker that leads when the operator accepts a gap passes it: a later leader cannot tell it from a new one.
    pub(super) accepted_end: Option<Offset>,
    /// The number of deleted offsets that this leader has skipped, and the last such range.
    pub(super) skipped_offsets: i64,
    pub(super) last_gap: Option<Range<Offset>>,
    /// In `Draining`: the source's end after the last forwarded produce.
    pub(super) drain_end: Option<Offset>,
    /// In `Sealing`, `Fenced` and `Truncating`.
    pub(super) done: Option<StepDone>,
    pub(super) retry_at: Ms,
    retry_ms: Ms,
    error: Option<String>,
}

impl LedState {
    /// Voids the assignment, wherever it is.
    pub(super) fn revoke(&mut self) {
        (self.assignment, self.is_verified) = (Weak::new(), false);
        self.progress.set_session(None);
    }

    pub(super) fn is_assigned(&self) -> bool {
        self.assignment.strong_count() > 0
    }

    pub(super) fn needs_assignment(&self) -> bool {
        self.leader_epoch.is_some() && self.topic.state.is_copying() && !self.is_assigned()
    }

    pub(super) fn is_forwarding(&self) -> bool {
        matches!(self.topic.state, TopicState::Forwarding | TopicState::Draining)
    }

    /// The offset below which the operator has accepted a gap.
    pub(super) fn accepted_below(&self) -> Offset {
        self.accepted_end.unwrap_or(Offset::MAX)
    }

    /// True if the operator has set the compaction here, so that the local settings say nothing about the source's.
    pub(super) fn has_own_compaction(&self) -> bool {
        ["cleanup.policy", "delete.retention.ms"].iter().any(|key| self.topic.local_settings.contains(*key))
    }

    /// No record was copied before this time.
    pub(super) fn began_at(&self) -> Ms {
        self.empty_at.max(self.topic.created_at)
    }

    pub(super) fn lag_ms(&self, now: Ms) -> Ms {
        super::tombstones::lag_ms(now, self.began_at(), self.progress.written_after(now))
    }

    /// Keeps a `delete.retention.ms` that the lag exceeds, because a higher one may be synced before the next fetch finds the gap.
    pub(super) fn keep_overdue_retention(&mut self, retention_ms: Ms, now: Ms) {
        if self.lag_ms(now) > retention_ms.max(RETENTION_MIN_MS) && !self.is_first_copy() {
            self.overdue_retention_ms = Some(self.overdue_retention_ms.unwrap_or(Ms::MAX).min(retention_ms));
        }
    }

    /// True if the copy is known to have begun with an empty log, and has not reached the source's end since.
    pub(super) fn is_first_copy(&self) -> bool {
        // A failback changes the state after the topic has joined the mirror.
        let began_empty = self.empty_at > 0 || self.topic.changed_at == self.topic.created_at;
        began_empty && self.progress.complete_at() < Some(self.empty_at)
    }

    /// Shows `error` in the status, and delays the next attempt.
    pub(super) fn back_off(&mut self, error: &str, now: Ms) {
        self.error = Some(printable(error));
        self.retry_ms = (2 * self.retry_ms).clamp(RETRY_FIRST_MS, RETRY_MAX_MS);
        self.retry_at = now + self.retry_ms;
    }

    pub(super) fn clear_error(&mut self) {
        (self.error, self.retry_at, self.retry_ms) = (None, 0, 0);
        self.progress.clear_suspicion();
    }
}

impl LedPartition {
    pub(super) fn new(partition: Arc<Partition>, topic: &Arc<MirroredTopic>) -> Arc<LedPartition> {
        let state = LedState {
            topic: Arc::clone(topic),
            leader_epoch: None,
            route: None,
            assignment: Weak::new(),
            is_verified: false,
            progress: Progress::default(),
            empty_at: 0,
            has_continued: false,
            overdue_retention_ms: None,
            accepted_end: Some(0),
            skipped_offsets: 0,
            last_gap: None,
            drain_end: None,
            done: None,
            retry_at: 0,
            retry_ms: 0,
            error: None,
        };
        Arc::new(LedPartition { partition, state: Mutex::new(state) })
    }

    /// The guard is never held across a call to the partition, which may wait for the disk.
    pub(super) fn lock(&self) -> MutexGuard<'_, LedState> {
        self.state.lock()
    }

    /// Copying continues without a break between the states that copy.
    pub(super) fn update(&self, topic: &Arc<MirroredTopic>, leader_epoch: LeaderEpoch) {
        let mut state = self.lock();
        let is_new_epoch = state.leader_epoch != Some(leader_epoch);
        if is_new_epoch || !topic.state.is_copying() {
            state.revoke();
        }
        if is_new_epoch || state.topic.generation != topic.generation {
            (state.drain_end, state.done) = (None, None);
            state.clear_error();
        }
        if state.topic.generation != topic.generation {
            state.accepted_end = if topic.accepts_gap { None } else { Some(0) };
            state.overdue_retention_ms.take_if(|_| topic.accepts_gap);
        }
        if matches!(topic.state, TopicState::Fenced | TopicState::Truncating) {
            // A failback has another source.
            (state.progress, state.route, state.empty_at) = (Progress::default(), None, 0);
            (state.has_continued, state.overdue_retention_ms) = (false, None);
            (state.skipped_offsets, state.last_gap) = (0, None);
        }
        (state.topic, state.leader_epoch) = (Arc::clone(topic), Some(leader_epoch));
    }

    pub(super) fn retire(&self) {
        let mut state = self.lock();
        state.leader_epoch = None;
        state.revoke();
    }

    pub(super) fn status(&self, now: Ms) -> Option<PartitionStatus> {
        let position = self.partition.mirror_position().ok()?;
        let open_transactions = match position.has_open_transaction && self.partition.mirrored().is_some() {
            true => self.partition.mirror_open_transactions(),
            false => Vec::new(),
        };
        let mut state = self.lock();
        if state.topic.state.is_copy() && !state.is_assigned() {
            state.progress.on_copied(position.log_end, 0, None);
        }
        let done = if state.topic.state == TopicState::Draining {
            let is_drained = state.is_verified
                && state.drain_end.is_some_and(|end| state.progress.is_drained_to(end))
                && [position.high_watermark, position.log_end] == [state.progress.copied_end(); 2]
                && !position.has_open_transaction;
            (is_drained || WriteBug::MirrorDrainsEarly.is_planted()).then(|| StepDone {
                generation: state.topic.generation,
                offset: position.high_watermark,
                aborted: Vec::new(),
            })
        } else {
            state.done.clone()
        };
        Some(PartitionStatus {
            partition: self.partition.index(),
            leader_epoch: position.leader_epoch,
            log_start: position.log_start,
            high_watermark: position.high_watermark,
            open_transactions,
            skipped_offsets: state.skipped_offsets,
            last_gap: state.last_gap.clone(),
            error: state.error.clone(),
            done: done.filter(|_| state.leader_epoch == Some(position.leader_epoch)),
            ..state.progress.status(now)
        })
    }
}
