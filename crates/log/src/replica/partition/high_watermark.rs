//! The **high watermark**: the offset up to which records are safe and may be read.
//!
//! With `acks.all.durability` = `fsync` a replica counts with what it has synced; with `replicated`, with what it has appended, as
//! Kafka has it.

use tokio::sync::watch;

use super::{Isolation, Partition, Role, State, fault_code};
use crate::replica::leading::leader::{Local, Rules};
use crate::replica::settings::PartitionSettings;
use crate::replica::state::PartitionChange;
use crate::storage::{ReadError, StorageError};
use crate::types::{ErrorCode, Offset};

impl Partition {
    pub(in crate::replica) fn rules(&self, settings: &PartitionSettings) -> Rules {
        Rules {
            durability: settings.durability,
            min_insync_replicas: settings.min_insync_replicas,
            lag_ms_max: self.shared.lag_ms_max(),
        }
    }

    /// Raises the high watermark as far as it may go now.
    pub(in crate::replica) fn advance(&self, state: &mut State, rules: &Rules) {
        let (Some(log), Role::Leader(leader)) = (state.log.get(), &state.role) else { return };
        let local = Local { log_end: log.log_end_offset(), synced: log.synced_end_offset() };
        let to = if leader.followers().is_empty() {
            Some(local.counted(rules.durability))
        } else {
            leader.high_watermark(local, rules, &self.shared.brokers.load(), self.shared.now())
        };
        let mut acknowledged = leader.check_after_append(rules);
        // An unclean election waits for nothing but the end of the lease, and gives the partition to a replica that may lack this.
        if leader.is_alone() && !leader.followers().is_empty() {
            acknowledged = acknowledged.and_then(|()| self.check_not_replaced_in(state));
        }
        let failed = acknowledged.err();
        if let Some(to) = to {
            state.advance_high_watermark(to, failed);
            state.apply_pending_start();
        }
    }

    /// Follows the high watermark. The sender goes away when the partition is not led here any more.
    pub fn watch_high_watermark(&self) -> watch::Receiver<Offset> {
        self.lock().watch_high_watermark()
    }
}

impl State {
    /// That the high watermark has reached the start of this leader's epoch: else `OFFSET_NOT_AVAILABLE`, since readers may
    /// have seen more of the leader before (KIP-207). After a crash, an only replica is behind too until it has synced its log.
    pub(super) fn check_caught_up(&self) -> Result<(), ErrorCode> {
        match &self.role {
            Role::Leader(leader) if self.commit.high_watermark() < leader.epoch_start() => {
                Err(ErrorCode::OffsetNotAvailable)
            }
            _ => Ok(()),
        }
    }

    /// The offset before which everything may be read.
    pub(super) fn readable_end(&mut self, isolation: Isolation) -> Result<Offset, ErrorCode> {
        match isolation {
            Isolation::ReadUncommitted => Ok(self.commit.high_watermark()),
            Isolation::ReadCommitted => {
                let high_watermark = self.commit.high_watermark();
                let log = self.log();
                let settled = log.settle(high_watermark);
                settled.and_then(|()| log.last_stable_offset(high_watermark)).map_err(fault_code)
            }
        }
    }

    pub(super) fn watch_high_watermark(&mut self) -> watch::Receiver<Offset> {
        if !matches!(self.role, Role::Leader(_)) {
            return watch::channel(self.commit.high_watermark()).1;
        }
        self.commit.subscribe()
    }

    /// Produces that it passes end with `failed`, if set.
    pub(super) fn advance_high_watermark(&mut self, to: Offset, failed: Option<ErrorCode>) {
        if to <= self.commit.high_watermark() {
            return;
        }
        self.report_change(PartitionChange::Routine);
        let ends_transaction = self.log().on_high_watermark(to);
        let log_end = self.log().log_end_offset();
        // A log is opened on first use, and may then turn out shorter than its checkpoint.
        if to <= log_end || !self.log().is_offline() {
            self.commit.advance(to, log_end, ends_transaction, failed);
        }
    }

    /// Adopts the leader's high watermark and log start offset, as far as this log reaches. A new leader may report a lower high watermark,
    /// which is ignored: committed records stay committed.
    pub(in crate::replica) fn take_over(
        &mut self,
        high_watermark: Offset,
        log_start: Offset,
    ) -> Result<(), StorageError> {
        let (start, end) = (self.log().log_start_offset(), self.log().log_end_offset());
        let to = self.follower.on_leader_high_watermark(high_watermark, end);
        // Consumers may be reading here (KIP-392).
        self.advance_high_watermark(to, None);
        let log_start = log_start.min(self.commit.high_watermark());
        if log_start > start {
            self.commit.consumers().report_change();
            match self.log().advance_log_start_offset(log_start) {
                // Bounded by the end of the log, so it is in range.
                Ok(_) | Err(ReadError::OffsetOutOfRange { .. }) => {}
                Err(ReadError::Fault(fault)) => return Err(fault),
            }
        }
        Ok(())
    }
}
