//! A partition that another broker leads: appended to, cut back, and told of the high watermark by its fetcher.
//!
//! Every call names the leader epoch that the fetcher follows. A fetcher that has not heard yet of a newer one finds itself
//! refused here, under the lock that the new role was taken under, so what an old leader has sent never gets into the log.

use std::sync::Arc;

use super::follower::LogView;
use super::sync_notices::SyncNotices;
use crate::config::topic::Durability;
use crate::replica::partition::{Partition, Role, State};
use crate::storage::{self, Log, StorageError, WriteMode};
use crate::types::{LeaderEpoch, Ms, Offset};
use crate::wire::batch::{Batch, batches};

/// Why a follower's log was not changed.
#[derive(Debug)]
pub(in crate::replica) enum FollowError {
    /// This broker does not follow in that epoch any more.
    NotFollowing,
    /// What came does not continue the log, or is damaged.
    Refused(storage::AppendError),
    /// The disk is full, or file descriptors have run out. Nothing was changed, and the same may work later.
    NoRoom,
    /// The disk has failed; the partition is offline.
    Disk,
}

/// What came of a partition with one fetch.
#[derive(Clone, Copy)]
pub(in crate::replica) struct Took<'a> {
    /// Whole batches; the last may be cut off.
    pub(in crate::replica) records: &'a [u8],
    /// The leader's high watermark.
    pub(in crate::replica) high_watermark: Offset,
    /// The leader's log start offset.
    pub(in crate::replica) log_start: Offset,
}

/// What a fetch needs to know of a log besides its end.
pub(super) struct FetchState {
    pub(super) log_start: Offset,
    pub(super) synced: Offset,
    /// Whether the leader has found this log to be a prefix of its own.
    pub(super) is_validated: bool,
}

impl Partition {
    /// Begins to follow in `epoch`. Ended syncs are told to `notices` from here on.
    pub(super) fn follow(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        notices: &Arc<SyncNotices>,
    ) -> Result<LogView, FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        self.retract_sync_notice(&state);
        state.follower.report_to(notices);
        let view = view(&mut state).map_err(|fault| {
            // A log that was stopped in order shows only now that it has rotted. Whoever wants to follow has it cut at once.
            if state.is_log_damaged() && !state.may_elect(self.shared.node_id) {
                state.damage.found(0);
            }
            self.failed(&mut state, &fault)
        })?;
        // What was appended under another leader must be synced too before it counts.
        let sync = state.log.needs_sync(self.settings.load().durability);
        self.unlock(state, sync);
        Ok(view)
    }

    /// Appends what the leader sent, and takes over what it says of its log.
    pub(in crate::replica) fn take(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        took: Took<'_>,
        now: Ms,
    ) -> Result<LogView, FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        state.follower.validate(epoch);
        let records = of_leader(epoch, took.records);
        let mut has_room = true;
        if !records.is_empty() {
            match state.log.for_append(WriteMode::Deferred).append_as_follower(records, now) {
                Ok(_appended) => {
                    state.commit.on_append(records.len() as i64);
                    self.traffic().add(crate::replica::Traffic::ReplicationBytesIn, records.len() as u64);
                }
                Err(storage::AppendError::Fault(fault)) => match self.failed(&mut state, &fault) {
                    // What the leader has deleted goes here too, and may make some.
                    FollowError::NoRoom => has_room = false,
                    failed => return Err(failed),
                },
                Err(refused) => return Err(FollowError::Refused(refused)),
            }
        }
        if let Err(fault) = state.take_over(took.high_watermark, took.log_start) {
            return Err(self.failed(&mut state, &fault));
        }
        if !has_room {
            return Err(FollowError::NoRoom);
        }
        let view = view(&mut state).map_err(|fault| self.failed(&mut state, &fault))?;
        let sync = state.log.needs_sync_after_append(self.settings.load().durability);
        self.unlock(state, sync);
        Ok(view)
    }

    /// Takes over that the leader has deleted what lies before `log_start`. For a log that gets no records now, since there is no room for
    /// any: what goes may make some.
    pub(super) fn take_start(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        log_start: Offset,
    ) -> Result<(), FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        // What a leader has deleted was below its high watermark, which says something of this log too where the two go together.
        let high_watermark =
            if state.follower.is_validated_in(epoch) { log_start } else { state.commit.high_watermark() };
        state.take_over(high_watermark, log_start).map_err(|fault| self.failed(&mut state, &fault))
    }

    /// True if the log has records, and ends before `log_start`.
    pub(super) fn has_only_records_before(&self, log_start: Offset) -> bool {
        let mut state = self.lock();
        let Some(log) = state.log_if_any() else { return false };
        log.log_end_offset() < log_start && log.size().is_ok_and(|bytes| bytes > 0)
    }

    /// Has an empty log begin where the first batch of `records` does, if that holds the offset that the log is to begin with: a
    /// leader's log may begin inside of a batch, by DeleteRecords, and the batch comes whole. What lies below the leader's log
    /// start is out of sight again once the batch is taken. Blocks for the disk.
    pub(in crate::replica) fn begin_with(
        &self,
        epoch: LeaderEpoch,
        records: &[u8],
    ) -> Result<(), FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        let Ok(first) = Batch::first_of(records) else { return Ok(()) };
        let (base, next) = (first.header().base_offset(), first.header().next_offset());
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        if start != end || !(0..end).contains(&base) || next <= end {
            return Ok(());
        }
        self.retract_sync_notice(&state);
        let begun = state.log().truncate_fully_and_start_at(base);
        state.log_was_cut();
        begun.map_err(|fault| self.failed(&mut state, &fault))?;
        state.commit.reset_to(base);
        Ok(())
    }

    /// Removes every record from `to` on. Blocks for the disk.
    pub(in crate::replica) fn truncate(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        to: Offset,
    ) -> Result<LogView, FollowError> {
        let is_committed = to < self.high_watermark();
        self.shorten(epoch, |log| if is_committed { log.truncate_committed(to) } else { log.truncate_to(to) })
    }

    /// Removes every record; the next one has the offset `at`. Blocks for the disk.
    pub(in crate::replica) fn start_over(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        at: Offset,
    ) -> Result<LogView, FollowError> {
        self.shorten(epoch, |log| log.truncate_fully_and_start_at(at))
    }

    pub(in crate::replica) fn shorten(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        cut: impl FnOnce(&mut Log) -> Result<(), StorageError>,
    ) -> Result<LogView, FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        self.retract_sync_notice(&state);
        let outcome = cut(state.log());
        state.log_was_cut();
        outcome.map_err(|fault| self.failed(&mut state, &fault))?;
        let (start, end) = (state.log().log_start_offset(), state.log().log_end_offset());
        if end < state.commit.high_watermark() {
            tracing::warn!(
                "Truncating {} to offset {end}, below its high watermark {}, to match the leader of epoch {epoch}: acknowledged records are lost",
                self.name(),
                state.commit.high_watermark()
            );
        }
        state.commit.clamp_to(start..end);
        let view = view(&mut state).map_err(|fault| self.failed(&mut state, &fault))?;
        // The leader may have nothing new to send, and waits for what is left to be durable.
        let sync = state.log.needs_sync(self.settings.load().durability);
        self.unlock(state, sync);
        Ok(view)
    }

    /// The log as its fetcher sees it.
    pub(in crate::replica) fn followed_view(&self, epoch: LeaderEpoch) -> Result<LogView, FollowError> {
        let mut state = self.lock();
        state.following(epoch)?;
        view(&mut state).map_err(|fault| self.failed(&mut state, &fault))
    }

    /// The largest epoch at or below `epoch` in this log, and its end.
    pub(super) fn own_end_of(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        self.lock().log_if_any()?.end_offset_for_epoch(epoch).ok()?
    }

    /// Returns `None` if this broker does not follow in `epoch`.
    pub(super) fn fetch_state(&self, epoch: LeaderEpoch) -> Option<FetchState> {
        let mut state = self.lock();
        state.following(epoch).ok()?;
        let is_validated = state.follower.is_validated_in(epoch);
        let log = state.log_if_any()?;
        Some(FetchState { log_start: log.log_start_offset(), synced: log.synced_end_offset(), is_validated })
    }

    /// Keeps a queued notice from being sent once the log may be truncated. See [`State::synced_end`].
    pub(in crate::replica) fn retract_sync_notice(&self, state: &State) {
        if let Some(notices) = state.follower.notices() {
            notices.retract((self.topic_id(), self.index()));
        }
    }

    /// The epoch in which another broker leads, as far as is known here.
    pub(in crate::replica) fn followed_epoch(&self) -> Option<LeaderEpoch> {
        match self.lock().role {
            Role::NotLeader { epoch, .. } => Some(epoch),
            Role::Leader(_) | Role::Offline | Role::Gone(_) => None,
        }
    }

    fn failed(&self, state: &mut State, fault: &StorageError) -> FollowError {
        if fault.is_transient() && !state.log().is_offline() {
            return FollowError::NoRoom;
        }
        self.went_offline(state, fault);
        FollowError::Disk
    }
}

impl State {
    pub(in crate::replica) fn following(&self, epoch: LeaderEpoch) -> Result<(), FollowError> {
        if self.followed_epoch() == Some(epoch) { Ok(()) } else { Err(FollowError::NotFollowing) }
    }
}

/// What of `records` comes before the first batch of an epoch after `epoch`. An answer goes out from the leader's file. Where another leads
/// meanwhile, the file has been cut, and records of the next epoch may lie where the answer goes on. With them in it a log would pass for that of
/// the next leader, whatever went out before.
fn of_leader(epoch: LeaderEpoch, records: &[u8]) -> &[u8] {
    let mut len = 0;
    for batch in batches(records).map_while(Result::ok) {
        if batch.header().partition_leader_epoch() > epoch {
            return &records[..len];
        }
        len += batch.bytes().len();
    }
    records
}

/// The epoch is that of the last record: a leader that never wrote in its epoch has nothing of it to compare.
fn view(state: &mut State) -> Result<LogView, StorageError> {
    let high_watermark = state.commit.high_watermark();
    let log = state.log();
    let (start, end) = (log.log_start_offset(), log.log_end_offset());
    let last_epoch = if end > start { log.epoch_for_offset(end - 1)? } else { None };
    Ok(LogView { start, end, last_epoch, high_watermark })
}
