//! Requests to deliver settled records to one group again. They take their turn among the share partition's writes.

use std::sync::Arc;

use tokio::sync::oneshot;

use super::manager::SharePartitions;
use super::partition::{Inner, Phase, SharePartition};
use super::state::ShareState;
use crate::coordinator::share::ShareKey;
use crate::coordinator::share::command::Write;
use crate::types::{ErrorCode, Offset};

/// The requests that may wait at one share partition.
const WAITING_MAX: usize = 16;

/// The result of a request. Either all of its records are reopened, or none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Redelivery {
    Reopened,
    /// The state epoch is this one, and not the expected one.
    OtherEpoch(i32),
    Rejected {
        unsettled: Vec<Offset>,
        not_in_log: Vec<Offset>,
    },
}

pub(super) struct Request {
    state_epoch: i32,
    offsets: Vec<Offset>,
    not_in_log: Vec<Offset>,
    reply: oneshot::Sender<Result<Redelivery, ErrorCode>>,
}

impl Request {
    /// The write that carries out the request. Without one, the request has been answered.
    fn begin(self, state: &ShareState) -> Option<(Write, Request)> {
        let unsettled = state.not_redeliverable(&self.offsets);
        let result = if self.state_epoch != state.state_epoch() {
            Redelivery::OtherEpoch(state.state_epoch())
        } else if !unsettled.is_empty() || !self.not_in_log.is_empty() {
            Redelivery::Rejected { unsettled, not_in_log: self.not_in_log }
        } else {
            return Some((state.redelivery_write(&self.offsets), self));
        };
        let _client_is_gone = self.reply.send(Ok(result));
        None
    }
}

impl SharePartitions {
    /// Has the group get `offsets` again, which are ascending, if the state epoch is `state_epoch`. After an error, the state epoch shows
    /// whether that happened.
    #[doc(hidden)]
    pub async fn redeliver(
        self: &Arc<Self>,
        key: &ShareKey,
        state_epoch: i32,
        mut offsets: Vec<Offset>,
    ) -> Result<Redelivery, ErrorCode> {
        let share = self.get_or_load(&key.group, key.topic, key.partition)?;
        let (reply, result) = oneshot::channel();
        let queued = share.partition().try_log_offsets().and_then(|(log_start, _)| {
            let not_in_log = offsets.extract_if(.., |offset| *offset < log_start).collect();
            share.enqueue(Request { state_epoch, offsets, not_in_log, reply })
        });
        self.retire_if_unused(&share);
        queued?;
        result.await.unwrap_or_else(|_| Err(share.load_error().unwrap_or(ErrorCode::NotLeaderOrFollower)))
    }
}

impl SharePartition {
    fn enqueue(&self, request: Request) -> Result<(), ErrorCode> {
        let mut inner = self.inner.lock();
        inner.redeliveries.retain(|waiting| !waiting.reply.is_closed());
        match inner.phase {
            Phase::Ended(error) => return Err(error),
            _ if inner.redeliveries.len() >= WAITING_MAX => return Err(ErrorCode::RequestTimedOut),
            _ => inner.redeliveries.push_back(request),
        }
        drop(inner);
        self.has_changed();
        Ok(())
    }

    /// Answers the waiting requests up to the first that needs a write. No other write may be in flight.
    pub(super) fn begin_redelivery(&self) -> Option<(Write, Request)> {
        let mut inner = self.inner.lock();
        let Inner { phase: Phase::Active(state), redeliveries, .. } = &mut *inner else { return None };
        std::iter::from_fn(|| redeliveries.pop_front()).find_map(|request| request.begin(state))
    }

    pub(super) fn end_redelivery(&self, request: Request, outcome: Result<(), ErrorCode>) {
        if let Err(error) = outcome {
            // The write may have been applied all the same, so only a new load can tell the state.
            tracing::info!("Failed to reopen records of share partition {}: {error}", self.key());
            self.end(ErrorCode::NotLeaderOrFollower);
        } else if let Inner { phase: Phase::Active(state), waiters, .. } = &mut *self.inner.lock() {
            state.redelivered(&request.offsets);
            waiters.wake_all();
        }
        let result = outcome.map(|()| Redelivery::Reopened).map_err(|_| ErrorCode::NotLeaderOrFollower);
        let _client_is_gone = request.reply.send(result);
    }
}
