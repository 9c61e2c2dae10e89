//! The **high watermark**: the offset up to which records are safe and may be read.
//!
//! With `acks.all.durability` = `fsync` a replica counts with what it has synced; with `replicated`, with what it has appended, as
//! Kafka has it.

use tokio::sync::watch;

use super::{Isolation, Partition, Role, State, fault_code};
use crate::replica::leading::leader::{Local, Rules};
use crate::replica::leading::quiet::Stir;
use crate::replica::settings::PartitionSettings;
use crate::types::{ErrorCode, Offset};

/// More bytes than any fetch waits for.
const MANY: i64 = 1 << 31;

/// How many bytes are appended that may not be read yet: those who wait for records are told of them when the high watermark moves. It may
/// move to the middle of them, so there are two sums, and the older one counts until all of it is passed. That is never too little; who is
/// woken too early looks, and goes on waiting.
pub(in crate::replica) struct Unread {
    /// Bytes before `middle`.
    older: i64,
    middle: Offset,
    /// Bytes from there on.
    newer: i64,
}

impl Unread {
    /// For a log that was just opened. What it has after the high watermark nobody has counted.
    pub(super) fn of_opened(high_watermark: Offset, end: Offset) -> Unread {
        Unread { older: if high_watermark < end { MANY } else { 0 }, middle: end, newer: 0 }
    }

    /// So many bytes were appended.
    pub(in crate::replica) fn came(&mut self, bytes: i64) {
        self.newer += bytes;
    }

    /// Records were cut off, and the log ends at `end`.
    pub(super) fn cut(&mut self, end: Offset) {
        self.middle = self.middle.min(end);
    }

    /// How many bytes can be read now that the high watermark has moved to `to`, in a log that ends at `end`.
    pub(super) fn passed(&mut self, to: Offset, end: Offset) -> i64 {
        if to < self.middle {
            return self.older;
        }
        let bytes = self.older + if to > self.middle { self.newer } else { 0 };
        *self = Unread { older: if to < end { self.newer } else { 0 }, middle: end, newer: 0 };
        bytes
    }
}

impl Partition {
    pub(super) fn rules(&self, settings: &PartitionSettings) -> Rules {
        Rules {
            durability: settings.durability,
            min_insync_replicas: settings.min_insync_replicas,
            lag_ms_max: self.shared.lag_ms_max(),
        }
    }

    /// Raises the high watermark as far as it may go now.
    pub(in crate::replica) fn advance(&self, state: &mut State, rules: &Rules) {
        let State { log: Some(log), role: Role::Leader(leader), .. } = &*state else { return };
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
        }
    }

    /// Follows the high watermark. The sender goes away when the partition is not led here any more.
    pub fn watch_high_watermark(&self) -> watch::Receiver<Offset> {
        self.state.lock().watch_high_watermark()
    }
}

impl State {
    /// That the high watermark has reached the start of this leader's epoch: else `OFFSET_NOT_AVAILABLE`, since readers may
    /// have seen more of the leader before (KIP-207). After a crash, an only replica is behind too until it has synced its log.
    pub(super) fn check_caught_up(&self) -> Result<(), ErrorCode> {
        match &self.role {
            Role::Leader(leader) if self.high_watermark < leader.epoch_start() => {
                Err(ErrorCode::OffsetNotAvailable)
            }
            _ => Ok(()),
        }
    }

    /// The offset before which everything may be read.
    pub(super) fn readable_end(&mut self, isolation: Isolation) -> Result<Offset, ErrorCode> {
        match isolation {
            Isolation::ReadUncommitted => Ok(self.high_watermark),
            Isolation::ReadCommitted => {
                let high_watermark = self.high_watermark;
                let log = self.log();
                let settled = log.settle(high_watermark);
                settled.and_then(|()| log.last_stable_offset(high_watermark)).map_err(fault_code)
            }
        }
    }

    pub(super) fn watch_high_watermark(&mut self) -> watch::Receiver<Offset> {
        let high_watermark = self.high_watermark;
        if !matches!(self.role, Role::Leader(_)) {
            return watch::channel(high_watermark).1;
        }
        self.watch.get_or_insert_with(|| watch::channel(high_watermark).0).subscribe()
    }

    /// Produces that it passes end with `failed`, if set.
    pub(in crate::replica) fn advance_high_watermark(&mut self, to: Offset, failed: Option<ErrorCode>) {
        if to <= self.high_watermark {
            return;
        }
        self.high_watermark = to;
        self.stir(Stir::Soon);
        let settled = self.log().on_high_watermark(to);
        self.produces.passed(to, failed);
        if let Some(watch) = &self.watch {
            watch.send_replace(to);
        }
        let end = self.log().log_end_offset();
        let bytes = self.unread.passed(to, end);
        if settled {
            // Readers of committed records may have waited at far more than the marker's bytes.
            self.fetches.wake_all();
        } else {
            self.fetches.arrived(bytes);
        }
    }
}
