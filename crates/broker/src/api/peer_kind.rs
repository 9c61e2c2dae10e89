//! Tells nodes from clients on a listener that they share. The result decides which connections stay open, and grants no access.

use std::sync::Arc;

use bytes::Bytes;

use super::throttle::{awaits_login, is_node_api};
use super::{Broker, ConnectionInfo, RequestContext};
use crate::wire::header::RequestHeader;

const API_VERSIONS: i16 = 18;

/// Whether a node has sent `frame`. `None` if only a later request can show that.
pub(crate) fn is_node(broker: &Arc<Broker>, connection: &Arc<ConnectionInfo>, frame: &Bytes) -> Option<bool> {
    let is_api_versions = frame.starts_with(&API_VERSIONS.to_be_bytes());
    if awaits_login(connection) {
        // Nodes log in before they send ApiVersions.
        return is_api_versions.then_some(false);
    }
    let header = RequestHeader::decode(&mut frame.clone()).ok()?;
    let cx = RequestContext::new(Arc::clone(broker), Arc::clone(connection), header);
    // Applications are named after their hosts too, so the id has to be that of another broker.
    let claimed = cx.client_id.strip_prefix("node-").and_then(|id| id.parse().ok());
    if claimed.is_some_and(|id| id != broker.config.node_id && broker.image().brokers().get(id).is_some()) {
        return Some(cx.has_node_principal());
    }
    if !is_node_api(&cx) {
        return Some(false);
    }
    // Recent clients send the same version of ApiVersions as nodes.
    (!is_api_versions).then(|| cx.has_node_principal())
}
