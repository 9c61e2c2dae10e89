//! Serves consumers of a leader whose lock is held by a write that hangs.
//!
//! The writer publishes the partition's offsets for the duration of its disk call. They cannot change while it holds the lock.

use std::sync::Arc;

use super::{Isolation, Partition, PartitionRead, Role, State};
use crate::replica::fetch_session::Wanted;
use crate::storage::FileRead;
use crate::types::{ErrorCode, LeaderEpoch, Offset};

#[derive(Clone, Copy)]
pub(super) struct CommittedOffsets {
    leader_epoch: LeaderEpoch,
    log_start: Offset,
    last_stable: Offset,
    high_watermark: Offset,
}

impl Partition {
    /// Runs a write under the lock. Consumers are served without the lock if it stalls.
    pub(in crate::replica) fn serving_reads<R>(
        &self,
        state: &mut State,
        write: impl FnOnce(&mut State) -> R,
    ) -> R {
        let offsets = self.committed_offsets_of(state);
        let earlier = std::mem::replace(&mut *self.committed_offsets.lock(), offsets);
        assert!(earlier.is_none(), "the offsets of {} are published by one write at a time", self.name());
        let result = write(state);
        *self.committed_offsets.lock() = None;
        result
    }

    fn committed_offsets_of(&self, state: &State) -> Option<CommittedOffsets> {
        let (Role::Leader(leader), Some(log)) = (&state.role, state.log.get()) else { return None };
        let high_watermark = state.commit.high_watermark();
        let may_serve =
            state.mirror.is_none() && !state.damage.is_known() && self.check_handover(state).is_ok();
        let last_stable = high_watermark - log.stable_lag_if_known(high_watermark).filter(|_| may_serve)?;
        let (leader_epoch, log_start) = (leader.epoch(), log.log_start_offset());
        Some(CommittedOffsets { leader_epoch, log_start, last_stable, high_watermark })
    }

    /// A consumer's read without the lock. `None` if only the ordinary read can tell the result.
    pub(in crate::replica) async fn read_during_stall(
        self: &Arc<Self>,
        wanted: &Wanted,
        isolation: Isolation,
        (bytes_max, whole_batch): (u32, bool),
    ) -> Option<PartitionRead> {
        let known = (*self.committed_offsets.lock())?;
        let is_committed = isolation == Isolation::ReadCommitted;
        let (from, end) =
            (wanted.fetch_offset, if is_committed { known.last_stable } else { known.high_watermark });
        let is_plain = [-1, known.leader_epoch].contains(&wanted.current_leader_epoch)
            && wanted.last_fetched_epoch < 0
            && (known.log_start..=known.high_watermark).contains(&from);
        if !is_plain || self.shared.lease.check().is_err() || self.has_outdated_role() {
            return None;
        }
        let mut records = None;
        if from < end && (bytes_max > 0 || whole_batch) {
            let read =
                FileRead { offsets: from..end, bytes_max, whole_batch, skips_transactions: is_committed };
            let (dir, name) = (self.log_dir.load_full(), self.name());
            records = Some(self.dir_work().read_in_time(move || read.run(&dir, &name)).await??);
        }
        // After a role change the files may belong to another log.
        let is_current =
            self.committed_offsets.lock().is_some_and(|now| now.leader_epoch == known.leader_epoch);
        is_current.then(|| PartitionRead {
            high_watermark: known.high_watermark,
            last_stable_offset: known.last_stable,
            log_start_offset: known.log_start,
            aborted: is_committed.then(Vec::new),
            goes_on: records.is_some(),
            records,
            ..PartitionRead::failed(ErrorCode::None)
        })
    }
}
