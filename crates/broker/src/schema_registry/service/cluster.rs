//! What the registry uses of its broker, and how it reaches the leader of `_schemas`.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{SCHEMAS_TOPIC, SchemaRegistry};
use crate::client::{CallError, ToBrokers};
use crate::config::BrokerConfig;
use crate::controller::ActiveController;
use crate::coordinator::group::shard::GroupShard;
use crate::coordinator::runtime::Coordinator;
use crate::env::net::BoxFuture;
use crate::metadata::MetadataImage;
use crate::quorum::Publisher;
use crate::replica::{Partition, ReplicaManager};
use crate::schema::messages::schema_registry::{SchemaLogRequest, SchemaLogResponse};
use crate::schema_registry::state::RegistryError;
use crate::types::{ErrorCode, LeaderEpoch, NodeId, TopicId};

pub(super) const RETRY_BACKOFF: Duration = Duration::from_millis(50);
/// How long a forwarded write waits for a replaced leader, which still reports the outcome after a graceful handover.
const HANDOVER_WAIT: Duration = Duration::from_secs(1);

pub struct RegistryCluster {
    pub config: Arc<BrokerConfig>,
    pub cluster_id: Arc<str>,
    pub has_authorizer: bool,
    /// True if `schema.registry.listener` is set.
    pub accepts_writes: bool,
    /// The memory for parsed schemas.
    pub cache_bytes: usize,
    pub metadata: Publisher,
    pub controller: ActiveController,
    pub brokers: ToBrokers,
    pub replicas: Arc<ReplicaManager>,
    pub groups: Arc<Coordinator<GroupShard>>,
}

/// One leadership of `_schemas-0`. `node` is negative while the partition is offline.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct SchemasLeader {
    pub(super) topic_id: TopicId,
    pub(super) node: NodeId,
    pub(super) epoch: LeaderEpoch,
}

impl SchemasLeader {
    fn of(image: &MetadataImage) -> Option<SchemasLeader> {
        let topic = image.topics().get(SCHEMAS_TOPIC)?;
        let partition = topic.partition(0)?;
        Some(SchemasLeader { topic_id: topic.id, node: partition.leader, epoch: partition.leader_epoch })
    }

    pub(super) fn request(self, operation: i8) -> SchemaLogRequest {
        SchemaLogRequest {
            operation,
            topic_id: self.topic_id.0,
            leader_epoch: self.epoch,
            ..SchemaLogRequest::default()
        }
    }

    pub(super) fn explain(self, error: &LeaderError) -> RegistryError {
        if self.node < 0 {
            return RegistryError::new(
                RegistryError::NO_LEADER,
                format!("Partition {SCHEMAS_TOPIC}-0 has no leader"),
            );
        }
        let (code, cause) = match error {
            LeaderError::Rejected(ErrorCode::RequestTimedOut) | LeaderError::Call(CallError::TimedOut) => {
                (RegistryError::TIMEOUT, "it timed out".to_owned())
            }
            LeaderError::Rejected(ErrorCode::UnsupportedVersion) => {
                (RegistryError::FORWARDING, "it was built without the schema registry".to_owned())
            }
            LeaderError::Rejected(code) => (RegistryError::STORE, code.name().to_owned()),
            LeaderError::Call(error @ CallError::Lost(_)) => (
                RegistryError::FORWARDING,
                format!("{error}. If this persists, check that its release has the schema registry"),
            ),
            LeaderError::Call(error) => (RegistryError::FORWARDING, error.to_string()),
        };
        let node = self.node;
        RegistryError::new(
            code,
            format!("Request to broker {node}, the leader of {SCHEMAS_TOPIC}-0, failed: {cause}"),
        )
    }
}

pub(super) enum LeaderError {
    Rejected(ErrorCode),
    Call(CallError),
}

impl LeaderError {
    pub(super) fn may_have_written(&self) -> bool {
        match self {
            LeaderError::Rejected(code) => *code == ErrorCode::RequestTimedOut,
            LeaderError::Call(error) => !matches!(error, CallError::Unreachable(_) | CallError::Encode(_)),
        }
    }
}

impl RegistryCluster {
    /// `None` if this broker knows of no `_schemas`.
    pub(super) fn leader(&self) -> Option<SchemasLeader> {
        SchemasLeader::of(&self.metadata.image())
    }

    pub(super) async fn until_leader_changes(&self, known: Option<SchemasLeader>) {
        let mut image = self.metadata.image();
        while SchemasLeader::of(&image) == known {
            image = self.metadata.wait_for(image.offset() + 1).await;
        }
    }

    /// This broker's replica of the topic that a request names. A replica exists before the published metadata has its topic, when the
    /// reader could still give the writer an empty state.
    pub(super) fn partition(&self, request: &SchemaLogRequest) -> Result<Arc<Partition>, ErrorCode> {
        let known = self.leader().filter(|it| it.topic_id.0 == request.topic_id);
        let topic = known.and_then(|it| self.replicas.topic_by_id(it.topic_id));
        topic.ok_or(ErrorCode::UnknownTopicId)?.partition(0)
    }
}

impl SchemaRegistry {
    /// A cancelled call closes its connection, so a broker has at most one read and one write in flight, each on its own lane.
    pub(super) fn call_leader(
        &self,
        leader: SchemasLeader,
        request: SchemaLogRequest,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<SchemaLogResponse, LeaderError>> {
        let (lane, handover_wait) = match request.operation {
            SchemaLogRequest::WRITE => ("schema-write", HANDOVER_WAIT),
            _ => ("schema-read", Duration::ZERO),
        };
        Box::pin(async move {
            let call = async {
                // A single node may be unable to reach its advertised address, or to log in there.
                if leader.node == self.cluster.config.node_id {
                    return Ok(self.serve_peer(&request).await);
                }
                self.cluster.brokers.call(leader.node, lane, 0, &request, deadline).await
            };
            let replaced = async {
                self.cluster.until_leader_changes(Some(leader)).await;
                sleep(handover_wait).await;
            };
            let response = tokio::select! {
                biased;
                response = call => response.map_err(LeaderError::Call)?,
                () = replaced => return Err(LeaderError::Call(CallError::TimedOut)),
            };
            match ErrorCode::from_code(response.error_code).unwrap_or(ErrorCode::UnknownServerError) {
                ErrorCode::None => Ok(response),
                code => Err(LeaderError::Rejected(code)),
            }
        })
    }
}
