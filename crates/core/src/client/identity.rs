//! Checks that a connection has reached the intended node of this cluster.
//!
//! Addresses are reused and name records lag, so a name can lead to another node. That node would respond to most requests, and the
//! connection would outlive the stale record. The check is ApiVersions v5 (KIP-1242), which every release serves on every listener.

use bytes::Bytes;
use tokio::time::Instant;

use super::{CallError, Connection, MembershipProof};
use crate::config::property::one_line;
use crate::schema::messages::node_api_versions::NodeApiVersionsRequest;
use crate::schema::text;
use crate::telemetry::Repeats;
use crate::types::{ErrorCode, NodeId};

/// The first version of ApiVersions that names a cluster and a node.
const VERSION: i16 = 5;
const ANY_NODE: NodeId = -1;

/// The node that a connection is meant for.
pub struct ExpectedNode<'a> {
    pub cluster_id: &'a str,
    /// `None` for a bootstrap server, which may be any node of the cluster.
    pub node_id: Option<NodeId>,
    pub host: &'a str,
    pub port: u16,
    /// Sent with the check, if the node is a broker.
    pub proof: Option<MembershipProof>,
}

/// How the node that responded differs from the expected one.
#[derive(Clone, Copy, Debug)]
pub enum Mismatch {
    Cluster,
    Node,
    /// The node id or the directory id: Raft has one error code for both.
    Voter,
}

impl ExpectedNode<'_> {
    /// Must succeed before any other request is sent on `connection`. `warnings` limits the log lines.
    pub async fn verify(
        &self,
        connection: &Connection,
        warnings: &Repeats,
        deadline: Instant,
    ) -> Result<(), CallError> {
        if self.matches(connection, self.node_id.unwrap_or(ANY_NODE), deadline).await? {
            return Ok(());
        }
        let is_same_cluster = self.node_id.is_some() && self.matches(connection, ANY_NODE, deadline).await?;
        let mismatch = if is_same_cluster { Mismatch::Node } else { Mismatch::Cluster };
        Err(self.reject(connection, mismatch, warnings))
    }

    /// Closes a connection to the wrong node and logs it. The next connection resolves the name again.
    pub(super) fn reject(
        &self,
        connection: &Connection,
        mismatch: Mismatch,
        warnings: &Repeats,
    ) -> CallError {
        let expected = self.node_id.map_or_else(|| "a controller".to_owned(), |id| format!("node {id}"));
        let why = match mismatch {
            Mismatch::Cluster => {
                format!(
                    "it belongs to a different cluster than {} (INCONSISTENT_CLUSTER_ID)",
                    self.cluster_id
                )
            }
            Mismatch::Node => "it has a different node id".to_owned(),
            Mismatch::Voter => "it has a different node id or directory id".to_owned(),
        };
        let check = match mismatch {
            Mismatch::Cluster => "the cluster id, the DNS record and the listeners",
            Mismatch::Node | Mismatch::Voter => "the DNS record and the listeners",
        };
        let line = format!(
            "Connection to {expected} ({}:{}) reached the wrong node: {why}. Closing it and resolving the address again. If this \
             persists, check {check} of both nodes",
            one_line(self.host),
            self.port
        );
        if warnings.is_due(&line) {
            tracing::warn!("{line}");
        }
        connection.close(&format!("the wrong node responded: {why}"))
    }

    async fn matches(
        &self,
        connection: &Connection,
        node_id: NodeId,
        deadline: Instant,
    ) -> Result<bool, CallError> {
        let request = NodeApiVersionsRequest {
            client_software_name: text("ottla-node"),
            client_software_version: text(env!("CARGO_PKG_VERSION")),
            cluster_id: Some(text(self.cluster_id)),
            node_id,
            membership_proof: self.proof.map(|it| Bytes::copy_from_slice(it.as_bytes())).unwrap_or_default(),
        };
        match ErrorCode::from_answer(connection.call(VERSION, &request, deadline).await?.error_code) {
            ErrorCode::None => Ok(true),
            ErrorCode::RebootstrapRequired => Ok(false),
            other => Err(connection.close(&format!("ApiVersions failed with {}", other.name()))),
        }
    }
}
