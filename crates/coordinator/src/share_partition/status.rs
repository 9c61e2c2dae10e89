//! Reports the state of share partitions.

use super::manager::SharePartitions;
use super::partition::{Phase, SharePartition};
use super::state::{DeadLetterFailure, QueueStatus, ShareState};
use crate::coordinator::share::ShareKey;
use crate::types::{ErrorCode, Offset};

impl SharePartition {
    /// `None` unless the state is loaded.
    #[doc(hidden)]
    pub fn status(&self) -> Option<QueueStatus> {
        let (limits, now) = (self.settings().limits, self.now());
        let inner = self.inner.lock();
        let Phase::Active(state) = &inner.phase else { return None };
        let status = state.status(now, &limits);
        let failure = inner.letter_failure.as_ref().filter(|_| status.awaiting_dead_letter > 0);
        let dead_letter_failure =
            failure.map(|(since, cause)| DeadLetterFailure { for_ms: now - since, cause: cause.clone() });
        Some(QueueStatus { dead_letter_failure, ..status })
    }

    /// The offset of the first unsettled record. `None` unless the state is loaded.
    #[doc(hidden)]
    pub fn start_offset(&self) -> Option<Offset> {
        let Phase::Active(state) = &self.inner.lock().phase else { return None };
        Some(state.start())
    }
}

impl SharePartitions {
    /// The status that the share coordinator stores, for a share partition that is not loaded. It fences no leader. `None` if the group has
    /// no start offset there yet, and `INVALID_REQUEST` if it has no state.
    #[doc(hidden)]
    pub async fn stored_status(&self, key: &ShareKey) -> Result<Option<QueueStatus>, ErrorCode> {
        let found = self.states.read(key, -1).await?;
        if found.start_offset == -1 {
            return Ok(None);
        }
        let state = ShareState::load(found.state_epoch, -1, found.start_offset, &found.batches);
        let limits = (self.settings_of())(&key.group).limits;
        Ok(Some(state.map_err(|_| ErrorCode::UnknownServerError)?.status(0, &limits)))
    }
}
