//! Appending as the leader.

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Partition, Role, State};
use crate::config::topic::Durability;
use crate::replica::purgatory::ProduceWaitSlot;
use crate::replica::settings::PartitionSettings;
use crate::replica::stats::Traffic;
use crate::storage::producer_state::VerificationGuard;
use crate::storage::validate::{AppendOrigin, AppendPlan, ValidateError, validate};
use crate::storage::{self, AppendBy, AppendInfo, WriteMode};
use crate::types::{ErrorCode, LeaderEpoch, Ms, NodeId, Offset};

/// How much of an append a client wants to be told: the `acks` of a produce.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Acks {
    /// Nothing.
    None,
    /// That the leader has appended.
    Leader,
    /// That every in-sync replica has it, as durably as `acks.all.durability` says.
    All,
}

impl Acks {
    /// What a produce says with -1, 0 or 1.
    pub fn from_code(code: i16) -> Option<Acks> {
        match code {
            0 => Some(Acks::None),
            1 => Some(Acks::Leader),
            -1 => Some(Acks::All),
            _ => None,
        }
    }
}

/// An append to make.
pub struct Append {
    /// What to wait for.
    pub acks: Acks,
    /// Who made the records.
    pub origin: AppendOrigin,
    /// The wall clock.
    pub now: Ms,
    /// The partition's place in its produce, for [`ProduceWaitSlot`].
    pub index: usize,
    /// Whether a transaction's first batch must have been verified, and by what it was (KIP-890).
    pub verification: Verification,
    /// Set where the append is good in one leader epoch only; in another it is answered `NOT_LEADER_OR_FOLLOWER`.
    pub in_epoch: Option<LeaderEpoch>,
}

#[cfg(any(test, feature = "sim"))]
impl Append {
    /// A client's, outside of transactions.
    #[doc(hidden)]
    pub fn of_client(acks: Acks, now: Ms) -> Append {
        let (origin, verification) = (AppendOrigin::Client, Verification::default());
        Append { acks, origin, now, index: 0, verification, in_epoch: None }
    }
}

/// How far it is known that a transactional batch is part of a transaction.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verification {
    /// `transaction.partition.verification.enable`.
    pub is_required: bool,
    /// What [`Partition::begin_verification`] gave, once the coordinator has said yes.
    pub guard: Option<VerificationGuard>,
}

/// What an append has done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record; of a retry, the offset that the first try got.
    pub first_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The time the records were stamped with, or -1 where they keep the producer's.
    pub log_append_time: Ms,
    /// The log start offset.
    pub log_start_offset: Offset,
}

/// Why an append was refused, in the client's terms.
#[derive(Debug)]
pub struct AppendError {
    /// Kafka's error.
    pub code: ErrorCode,
    /// More about it.
    pub message: Option<String>,
    /// Records that are at fault, by their index in the batch.
    pub records: Vec<(i32, Option<String>)>,
    /// Who leads, where the client asked the wrong broker.
    pub current_leader: Option<(NodeId, LeaderEpoch)>,
}

impl From<ErrorCode> for AppendError {
    fn from(code: ErrorCode) -> AppendError {
        AppendError { code, message: None, records: Vec::new(), current_leader: None }
    }
}

impl From<ValidateError> for AppendError {
    fn from(e: ValidateError) -> AppendError {
        let records = e.refused_records().iter().map(|r| (r.batch_index, Some(r.message()))).collect();
        AppendError { code: e.code(), message: Some(e.to_string()), records, current_leader: None }
    }
}

impl Partition {
    /// Appends as the leader. `records` is one batch as it came from whoever made it. A wait that the append calls for
    /// is added to `wait`.
    pub fn append(
        self: &Arc<Self>,
        records: &[u8],
        append: &Append,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        // The checksum and the walk over the records need no lock.
        let checked = validate(records, &self.settings.load().log.validate, append.origin, append.now);
        self.append_validated(records, checked.map_err(AppendError::from), append, wait)
    }

    /// [`Partition::append`] for a batch that has been validated. Leadership errors take precedence over an error in `checked`.
    #[doc(hidden)]
    pub fn append_validated(
        self: &Arc<Self>,
        records: &[u8],
        checked: Result<AppendPlan, AppendError>,
        append: &Append,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        // A coordinator has one task for each partition, and would unload its state after an error.
        let is_coordinator = append.origin == AppendOrigin::Coordinator;
        let state = if is_coordinator { self.lock() } else { self.lock_for_produce()? };
        let appended = self.writing(|| self.append_locked(state, records, checked, append, wait))?;
        // The write may have hung while another broker became the leader, and no replica confirms this acknowledgement.
        if append.acks != Acks::All {
            self.check_role_is_current()?;
        }
        Ok(appended)
    }

    fn append_locked(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        records: &[u8],
        checked: Result<AppendPlan, AppendError>,
        append: &Append,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        // Outdated `replicated` durability would acknowledge an append that the log defers.
        let settings = self.settings.load();
        let epoch = state.leadership_in(append.in_epoch)?;
        // What coordinators append is for all replicas, and safe without a lease.
        if append.origin != AppendOrigin::Coordinator {
            self.check_lease(&state)?;
        }
        let mut plan = checked?;
        if state.mirror.is_some() {
            self.admit_local_write(&mut state, plan.header().producer_id())?;
        }
        let rules = self.rules(&settings);
        if let Role::Leader(leader) = &state.role
            && append.acks == Acks::All
        {
            leader.check_before_append(&rules)?;
        }
        let Verification { is_required: verify, guard } = append.verification;
        let by = AppendBy { origin: append.origin, leader_epoch: epoch, guard, verify };
        let mode = if append.acks == Acks::All { WriteMode::Deferred } else { WriteMode::Immediate };
        let write = |state: &mut State| {
            state.log.for_append(mode).append_as_leader(records, &mut plan, by, append.now)
        };
        let info = match self.serving_reads(&mut state, write) {
            Ok(info) => info,
            Err(e) => return Err(self.refused(&mut state, e)),
        };
        Ok(self.after_append(state, &settings, &info, append.acks, append.now, append.index, wait))
    }

    /// Draws the conclusions from an append of this leader, with what `acks` calls for added to `wait` under `index`.
    pub(super) fn after_append(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        settings: &PartitionSettings,
        info: &AppendInfo,
        acks: Acks,
        now: Ms,
        index: usize,
        wait: &mut ProduceWaitSlot,
    ) -> Appended {
        let end = info.last_offset + 1;
        assert!(
            matches!(state.role, Role::Leader(_)),
            "only the leader of {} appends for clients",
            self.name()
        );
        if !info.duplicate {
            assert_eq!(end, state.log().log_end_offset(), "a new batch ends the log of {}", self.name());
        }
        self.traffic.add(Traffic::ProduceRequests, 1);
        if !info.duplicate {
            self.traffic.add(Traffic::BytesIn, info.bytes);
            self.traffic.add(Traffic::MessagesIn, (end - info.first_offset).unsigned_abs());
        }
        state.report_append(info.bytes as i64);
        if settings.durability == Durability::Replicated && state.is_alone() {
            self.advance(&mut state, &self.rules(settings));
        }
        if acks == Acks::All {
            state.commit.await_commit(end, index, wait);
        }
        let flush_is_due = settings.log.flush_messages < i64::MAX && state.log().sync_due(now);
        if flush_is_due && acks != Acks::None && state.log().synced_end_offset() < end {
            state.commit.await_flush(end, index, wait);
        }
        let sync =
            state.log.needs_sync_after_append(settings.durability) || (flush_is_due && state.log.is_dirty());
        self.unlock(state, sync);
        Appended {
            first_offset: info.first_offset,
            last_offset: info.last_offset,
            log_append_time: info.append_time.unwrap_or(-1),
            log_start_offset: info.log_start_offset,
        }
    }

    /// What an error of the log means to the client; takes the partition offline where it must.
    pub(super) fn refused(&self, state: &mut State, error: storage::AppendError) -> AppendError {
        let code = match &error {
            storage::AppendError::Producer(e) => e.code(),
            storage::AppendError::TooLarge { .. } => ErrorCode::RecordListTooLarge,
            // A leader does not meet these.
            storage::AppendError::UnexpectedOffset { .. } => ErrorCode::OffsetOutOfRange,
            storage::AppendError::Stored(_) | storage::AppendError::Control(_) => ErrorCode::CorruptMessage,
            storage::AppendError::Fault(fault) => {
                if state.log().is_offline() {
                    self.went_offline(state, fault);
                }
                ErrorCode::KafkaStorageError
            }
        };
        AppendError { message: Some(error.to_string()), ..AppendError::from(code) }
    }
}
