//! What transactions add to a partition: markers that end them, and the check before their first batch (KIP-98, KIP-890).

use std::sync::Arc;

use parking_lot::MutexGuard;

use super::{Acks, AppendError, Appended, Lost, Partition, Role, State, fault_code};
use crate::replica::purgatory::ProduceWaitSlot;
use crate::schema::mirror::TopicState;
use crate::storage::producer_state::VerificationGuard;
use crate::storage::{AppendInfo, ReadOutcome, StorageError, TxnIndexJob, WriteMode};
use crate::types::{ErrorCode, LeaderEpoch, Ms, Offset, ProducerEpoch, ProducerId};
use crate::wire::control::EndTxnMarker;

/// The end of a producer's transaction, as WriteTxnMarkers brings it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnEnd {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The marker's epoch: that of the transaction, and one above with transaction version 2.
    pub producer_epoch: ProducerEpoch,
    /// How it ends, and the epoch of the coordinator that says so.
    pub marker: EndTxnMarker,
    /// The transaction's version; 0 where the request does not tell (KIP-1228).
    pub txn_version: i16,
    /// The leader epoch that it is meant for, where that is known; in another it is answered `NOT_LEADER_OR_FOLLOWER`.
    pub in_epoch: Option<LeaderEpoch>,
}

/// A batch that is to be the first of its transaction in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnBegin {
    /// Whose transaction.
    pub producer_id: ProducerId,
    /// The transaction's epoch.
    pub producer_epoch: ProducerEpoch,
    /// The batch's first sequence number; -1 for what coordinators write.
    pub sequence: i32,
    /// True with transaction version 2.
    pub supports_epoch_bump: bool,
}

impl Partition {
    /// Appends the marker that ends a transaction, under the rules of acks=all, as the leader. The wait that this calls for
    /// is added to `wait` under `index`.
    ///
    /// # Errors
    ///
    /// `INVALID_PRODUCER_EPOCH` for a marker of an earlier transaction, `TRANSACTION_COORDINATOR_FENCED` for one of an
    /// earlier coordinator, and what every append may answer.
    pub fn append_marker(
        self: &Arc<Self>,
        end: &TxnEnd,
        now: Ms,
        index: usize,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        // Only a coordinator names an epoch. It would unload its state after an error.
        let state = if end.in_epoch.is_some() { self.lock() } else { self.lock_for_request()? };
        self.writing(|| self.append_marker_locked(state, end, now, index, wait))
    }

    /// [`Partition::append_marker`] for a request, which fails if the partition hangs. `check_in_time` runs under the lock, so a marker
    /// that passes it precedes every retry in the log.
    #[doc(hidden)]
    pub fn append_marker_in_time(
        self: &Arc<Self>,
        end: &TxnEnd,
        check_in_time: impl FnOnce() -> Result<(), ErrorCode>,
        now: Ms,
        index: usize,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        let state = self.lock_for_request()?;
        check_in_time()?;
        self.writing(|| self.append_marker_locked(state, end, now, index, wait))
    }

    fn append_marker_locked(
        self: &Arc<Self>,
        mut state: MutexGuard<'_, State>,
        end: &TxnEnd,
        now: Ms,
        index: usize,
        wait: &mut ProduceWaitSlot,
    ) -> Result<Appended, AppendError> {
        let settings = self.settings.load();
        let epoch = state.leadership_in(end.in_epoch)?;
        if !state.stores_marker_of(end.producer_id)? {
            // An error would make the coordinator retry forever.
            let log_start_offset = state.log().log_start_offset();
            return Ok(Appended { first_offset: -1, last_offset: -1, log_append_time: -1, log_start_offset });
        }
        if state.mirror_state() == Some(TopicState::Stopped) {
            self.admit_local_write(&mut state, end.producer_id)?;
        }
        let rules = self.rules(&settings);
        if let Role::Leader(leader) = &state.role {
            leader.check_before_append(&rules)?;
        }
        let producer = (end.producer_id, end.producer_epoch);
        let appended = self.serving_reads(&mut state, |state| {
            state.log.for_append(WriteMode::Deferred).append_marker(
                producer,
                end.marker,
                end.txn_version,
                epoch,
                now,
            )
        });
        let info: AppendInfo = match appended {
            Ok(info) => info,
            Err(e) => return Err(self.refused(&mut state, e)),
        };
        Ok(self.after_append(state, &settings, &info, Acks::All, now, index, wait))
    }

    /// Begins the verification that a batch is part of a transaction which its coordinator knows of. `None` if the
    /// transaction is open here already, so that nothing has to be asked.
    ///
    /// # Errors
    ///
    /// `NOT_LEADER_OR_FOLLOWER`, and what else keeps a partition from being written to.
    pub fn begin_verification(
        &self,
        begin: &TxnBegin,
        now: Ms,
    ) -> Result<Option<VerificationGuard>, ErrorCode> {
        let mut state = self.lock_for_request()?;
        state.check_leader_epoch(-1)?;
        let TxnBegin { producer_id, producer_epoch, sequence, supports_epoch_bump } = *begin;
        let begun = self.reading(|| {
            state.log().begin_verification(producer_id, producer_epoch, sequence, supports_epoch_bump, now)
        });
        begun.map_err(fault_code)
    }

    /// Starts to rebuild a transaction index that is known to be lost.
    pub(in crate::replica) fn look_for_lost_txn_index(self: &Arc<Self>) {
        let mut state = self.lock();
        if state.lost_lists == Lost::Nothing
            && state.log_if_any().is_some_and(|log| log.txn_index_job().is_some())
        {
            state.lost_lists = Lost::Found;
            self.have_aborted_found(&mut state);
        }
    }

    /// Has lost lists of aborted transactions made anew, if a reader has found that there are some.
    pub(in crate::replica) fn have_aborted_found(self: &Arc<Self>, state: &mut State) {
        if state.lost_lists == Lost::Found {
            state.lost_lists = Lost::BeingMade;
            self.dir_work().aborted_finder.request(Arc::clone(self));
        }
    }

    /// Makes a lost list of aborted transactions anew, wakes those who may have waited for it, and goes on with the next one when it
    /// is this partition's turn again. Blocks, while the partition is in use.
    pub(in crate::replica) fn find_aborted(self: &Arc<Self>) {
        let job = self.lock().log_if_any().and_then(|log| log.txn_index_job());
        let made = job.map(TxnIndexJob::run);
        let mut state = self.lock();
        let Some(log) = state.log_if_any() else { return };
        let may_be_more = match made.map(|made| log.txn_index_made(made)) {
            None => false,
            Some(Ok(())) => true,
            Some(Err(fault)) => {
                // Whoever reads on is told that the log is out of use.
                tracing::error!("Failed to rebuild the transaction index of {}: {fault}", self.name());
                false
            }
        };
        state.commit.consumers().wake_all();
        if may_be_more {
            drop(state);
            self.dir_work().aborted_finder.request(Arc::clone(self));
        } else {
            state.lost_lists = Lost::Nothing;
        }
    }
}

impl State {
    /// The aborted transactions that concern what a reader of committed records was given: bounded by the bytes it was
    /// given, for every such transaction has records or a marker among them. `None` while that is not known.
    pub(super) fn aborted_in(
        &mut self,
        from: Offset,
        read: &ReadOutcome,
        end: Offset,
    ) -> Result<Option<Vec<(ProducerId, Offset)>>, StorageError> {
        if read.slice.is_none() {
            return Ok(Some(Vec::new()));
        }
        let log = self.log();
        let upto = log.offset_behind(read, end)?;
        let aborted = log.aborted_transactions(from, upto)?;
        if aborted.is_none() && self.lost_lists == Lost::Nothing {
            self.lost_lists = Lost::Found;
        }
        Ok(aborted.map(|all| all.iter().map(|txn| (txn.producer_id, txn.first_offset)).collect()))
    }
}

#[cfg(test)]
#[path = "transactions_test.rs"]
mod tests;
