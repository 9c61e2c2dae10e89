//! Decides which connections are served the private RPCs between brokers. Their access rules apply in addition.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use kafka_protocol::protocol::Message as _;

use super::{ConnectionInfo, RequestContext};
use crate::client::MembershipProof;
use crate::config::BrokerConfig;
use crate::schema::messages::node_api_versions::NodeApiVersionsRequest;

impl ConnectionInfo {
    /// True on this broker's inter-broker listener. On its other listeners it is true only for a node that has presented the
    /// [`MembershipProof`], as nodes with another `inter.broker.listener.name` do during a rolling restart.
    pub(crate) fn is_inter_broker(&self, config: &BrokerConfig) -> bool {
        !self.is_console_user
            && (self.listener.is_for_brokers(config) || self.has_proven_membership.load(Ordering::Relaxed))
    }
}

/// Checks the proof in the `body` of an ApiVersions request, which has passed the guard. Without a valid one, the peer is a client.
pub(super) fn check_proof(cx: &RequestContext, body: &Bytes) {
    let (connection, config) = (&cx.connection, &cx.broker.config);
    if cx.version < NodeApiVersionsRequest::VERSIONS.min || connection.listener.is_controller {
        return;
    }
    let Ok(request) = NodeApiVersionsRequest::decode(&mut body.clone(), cx.version) else { return };
    let expected = MembershipProof::new(&cx.broker.image(), config.node_id, &connection.listener.name);
    if expected.is_some_and(|it| it.matches(&request.membership_proof)) {
        connection.has_proven_membership.store(true, Ordering::Relaxed);
    }
}
