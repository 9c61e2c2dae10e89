//! How much one request may have said in its answer.
//!
//! The guard lets no request name more than can be answered in a few words each. But there may be much to say of one
//! thing, and a request may name a thousand such, or one of them a thousand times. Handlers that describe what they are
//! asked about have it counted here; once there is no more room, the rest of what was named gets an error.
//!
//! Most answers are short. One that is not has to wait for its [turn](super::large_requests), and is made anew then.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use kafka_protocol::protocol::Encodable;

use super::RequestContext;
use crate::types::ErrorCode;

/// Bytes on the wire: more than all configurations of ten thousand topics with their synonyms and documentation. In
/// memory it is several times as much until it is encoded.
pub(super) const ANSWER_BYTES_MAX: usize = 64 << 20;

/// Bytes on the wire of an answer that does not wait.
const SHORT_ANSWER_BYTES: usize = 1 << 20;

/// What may still be said.
pub struct AnswerBudget {
    left: AtomicUsize,
    is_cut: AtomicBool,
}

impl AnswerBudget {
    /// For an answer whose turn it is.
    pub(super) fn whole() -> Arc<AnswerBudget> {
        Arc::new(AnswerBudget { left: ANSWER_BYTES_MAX.into(), is_cut: false.into() })
    }

    /// For an answer that may only be short for now.
    pub(super) fn short() -> Arc<AnswerBudget> {
        Arc::new(AnswerBudget { left: SHORT_ANSWER_BYTES.into(), is_cut: false.into() })
    }

    /// True once something was left out of the answer.
    pub(super) fn is_cut(&self) -> bool {
        self.is_cut.load(Ordering::Relaxed)
    }
}

impl RequestContext {
    /// To be asked before another thing is described. What was begun before is always said to its end.
    ///
    /// # Errors
    ///
    /// INVALID_REQUEST once there is no more room, to be said of the thing instead: the request asks for too much at once.
    pub(super) fn check_room(&self) -> Result<(), ErrorCode> {
        match &self.budget {
            Some(budget) if budget.left.load(Ordering::Relaxed) == 0 => {
                budget.is_cut.store(true, Ordering::Relaxed);
                Err(ErrorCode::InvalidRequest)
            }
            _ => Ok(()),
        }
    }

    /// Counts a part of the answer, and gives it back.
    pub(super) fn said<T: Encodable>(&self, part: T) -> T {
        // What cannot be encoded is found out when the whole answer is.
        self.count_said(part.compute_size(self.version).unwrap_or(0));
        part
    }

    /// Counts a list of all there is, and gives it back. Nothing of it is left out, but a long one has to wait for its turn.
    pub(super) fn listed<T: Encodable>(&self, answer: T) -> T {
        let answer = self.said(answer);
        // Without room left, the answer is marked as one that is not short.
        let _room = self.check_room();
        answer
    }

    /// The same as `said` where the part is not made yet.
    pub(super) fn count_said(&self, bytes: usize) {
        if let Some(AnswerBudget { left, .. }) = self.budget.as_deref() {
            // One handler counts at a time.
            left.store(left.load(Ordering::Relaxed).saturating_sub(bytes), Ordering::Relaxed);
        }
    }
}
