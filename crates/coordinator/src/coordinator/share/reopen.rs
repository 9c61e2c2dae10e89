//! Reopens settled records, so that one group gets them again.
//!
//! The request is a [`Write`] whose state epoch is `-2 - epoch`, which a coordinator without this feature rejects. It raises the state
//! epoch by one. That applies the request at most once, and fences delayed writes, which would move the start offset past the records.

use super::command::Write;
use super::record::Snapshot;
use super::state::{StateBatch, overlay};
use crate::types::{LeaderEpoch, Offset};

const AVAILABLE: i8 = 0;
const ARCHIVED: i8 = 4;

pub(crate) fn request(state_epoch: i32, leader_epoch: LeaderEpoch, offsets: &[Offset]) -> Write {
    let batches = offsets.iter().map(|&at| StateBatch { first: at, last: at, state: AVAILABLE, count: 0 });
    Write {
        state_epoch: -2 - state_epoch,
        leader_epoch,
        start_offset: -1,
        delivery_complete_count: -1,
        batches: batches.collect(),
    }
}

/// The state epoch that `write` expects, if it reopens records.
pub(super) fn expected_epoch(write: &Write) -> Option<i32> {
    (write.state_epoch < -1).then(|| -2 - write.state_epoch)
}

/// `state` with `reopened` stored over it, under the next state epoch.
pub(super) fn apply(mut state: Snapshot, reopened: &[StateBatch]) -> Snapshot {
    let start = reopened.iter().map(|batch| batch.first).fold(state.start_offset, Offset::min);
    if start < state.start_offset {
        state
            .batches
            .insert(0, StateBatch { first: start, last: state.start_offset - 1, state: ARCHIVED, count: 0 });
    }
    overlay(&mut state.batches, reopened, start);
    let settled: i64 =
        state.batches.iter().filter(|it| it.is_settled()).map(|it| it.last - it.first + 1).sum();
    Snapshot {
        state_epoch: state.state_epoch.saturating_add(1),
        start_offset: start,
        delivery_complete_count: i32::try_from(settled).unwrap_or(i32::MAX),
        ..state
    }
}
