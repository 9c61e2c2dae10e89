//! Keeps a broker from presenting metadata as current that may be stale.
//!
//! A broker's metadata may be stale when it has no controller lease, and the other brokers do not report a controller outage: it has
//! stalled, or is cut off from them. During an outage no metadata can change, so nothing here applies.
//!
//! A request that [reads metadata](super::Api::reads_metadata) then waits briefly, because a broker that has stalled catches up within
//! milliseconds. If the broker stays cut off, the connection decides:
//!
//! * One that was open before is closed without a response. Its client knows other brokers, and keeps what they have told it.
//! * One that was opened since is served. Its client may have no other broker, and needs this one's list of brokers and the partitions
//!   that it still serves. The response denies no topic and no leader, because clients take either as final.
//!
//! ottla's own clients learn from ApiVersions that the metadata may be stale, and prefer another broker.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{Broker, ConnectionInfo, RequestContext};
use crate::types::ErrorCode;

/// How long a connection waits for the broker to catch up. Its other requests wait too.
const CATCH_UP_WAIT: Duration = Duration::from_millis(500);
/// Nothing signals that a lease was renewed, or that the other brokers have reported an outage.
const CHECK_INTERVAL: Duration = Duration::from_millis(5);

/// What a connection has seen of the broker's metadata.
#[derive(Clone, Copy, Default, PartialEq)]
pub(super) enum MetadataSeen {
    #[default]
    Nothing,
    /// It was open while the metadata was current.
    Current,
    /// It has waited in vain, and does not wait again.
    Stale,
}

impl Broker {
    /// A broker in controlled shutdown gives its lease up while it still receives the metadata. Its clients are just then looking for
    /// the new leaders, and must not wait.
    pub(super) fn may_have_stale_metadata(&self) -> bool {
        self.replicas.may_be_cut_off()
            && !self.image().brokers().get(self.config.node_id).is_some_and(|it| it.in_controlled_shutdown)
    }

    /// The heartbeat response that unfences a broker can arrive before the metadata that gives it its partitions back.
    #[doc(hidden)]
    pub fn has_caught_up(&self) -> bool {
        let is_fenced = self.image().brokers().get(self.config.node_id).is_some_and(|it| it.fenced);
        !self.may_have_stale_metadata() && !is_fenced
    }
}

impl ConnectionInfo {
    /// To be called when a listener accepts the connection.
    pub(crate) fn note_accepted(&self, broker: &Broker) {
        if !broker.may_have_stale_metadata() {
            *self.metadata_seen.lock() = MetadataSeen::Current;
        }
    }
}

impl RequestContext {
    /// Waits for metadata that may be stale. Returns false if the connection must close without a response.
    pub(super) async fn admit_metadata_read(&self) -> bool {
        let (broker, connection) = (&self.broker, &self.connection);
        // A controller listener serves the quorum's view, which does not depend on the broker's lease.
        if connection.listener.is_controller {
            return true;
        }
        let seen = *connection.metadata_seen.lock();
        if seen != MetadataSeen::Stale && broker.may_have_stale_metadata() {
            let deadline = Instant::now() + CATCH_UP_WAIT;
            while !broker.has_caught_up() && Instant::now() < deadline {
                sleep(CHECK_INTERVAL).await;
            }
            connection.note_delay();
        }
        let is_stale = broker.may_have_stale_metadata();
        *connection.metadata_seen.lock() = if is_stale { MetadataSeen::Stale } else { MetadataSeen::Current };
        // The console would only connect to this broker again.
        let must_close = is_stale && seen == MetadataSeen::Current && !connection.is_console_user;
        if must_close && broker.repeats.is_due("stale metadata") {
            tracing::warn!(
                "Closing connections that request metadata, so that their clients use another broker: broker {} has no controller \
                 lease, and its metadata may be stale. Check its connection to the controllers",
                broker.config.node_id
            );
        }
        !must_close
    }

    /// The error for a topic that this broker does not know, in place of `unknown`. Tools and mirrors take `unknown` for a deletion,
    /// but the topic may be newer than this broker's metadata.
    pub(super) fn unknown_topic_error(&self, unknown: ErrorCode) -> ErrorCode {
        if self.broker.may_have_stale_metadata() { ErrorCode::LeaderNotAvailable } else { unknown }
    }
}
