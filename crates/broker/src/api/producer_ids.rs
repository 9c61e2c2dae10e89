//! A stock of producer ids (KIP-730).
//!
//! The controller hands ids out in blocks, so that a producer that starts rarely waits for the metadata log. Ids of a
//! block that is not used up when the broker stops are never used.

use tokio::sync::Mutex;
use tokio::time::{Duration, Instant, timeout_at};

use super::Broker;
use crate::controller::command::{Command, Reply};
use crate::types::{ErrorCode, ProducerId};

/// How long the controller may take, and how long anybody waits for an id.
const WAIT: Duration = Duration::from_secs(10);

/// The block in use.
#[derive(Default)]
pub struct ProducerIdStock {
    block: Mutex<std::ops::Range<ProducerId>>,
}

impl ProducerIdStock {
    /// An id that nobody has. `COORDINATOR_LOAD_IN_PROGRESS`, which clients repeat, if the controller gives none now.
    pub async fn next(&self, broker: &Broker) -> Result<ProducerId, ErrorCode> {
        let deadline = Instant::now() + WAIT;
        // Another one may be asking the controller. Where that takes too long for the first of them it does for all: one after the
        // other they would wait for longer than clients do.
        let Ok(mut block) = timeout_at(deadline, self.block.lock()).await else {
            return Err(ErrorCode::CoordinatorLoadInProgress);
        };
        // A block from before the first mirror is discarded, because the source may have issued the same ids.
        if let Some(id) = block.next().filter(|id| *id >= broker.image().lowest_usable_producer_id()) {
            return Ok(id);
        }
        let id = broker.config.node_id;
        let epoch = broker.image().brokers().get(id).map_or(-1, |registration| registration.epoch);
        match broker.controller.submit(Command::AllocateProducerIds { broker: id, epoch }, deadline).await {
            Ok(Reply::ProducerIds { first, count }) => *block = first..first + ProducerId::from(count),
            Ok(other) => {
                tracing::error!(reply = ?other, "Unexpected reply from the controller to AllocateProducerIds");
                return Err(ErrorCode::UnknownServerError);
            }
            Err(e) => {
                tracing::warn!("Failed to allocate producer ids: {e}");
                return Err(ErrorCode::CoordinatorLoadInProgress);
            }
        }
        block.next().ok_or(ErrorCode::UnknownServerError)
    }
}
