//! The nodes of a cluster and the state of its metadata quorum.

use std::time::Duration;

use bytes::Bytes;
use tokio::time::timeout;
use uuid::Uuid;

use super::{Address, AdminClient, AdminError, KafkaError, Target};
use crate::schema::api::describe_quorum_request::{PartitionData, TopicData};
use crate::schema::api::describe_quorum_response::ReplicaState;
use crate::schema::api::{DescribeClusterRequest, DescribeQuorumRequest, UnregisterBrokerRequest};
use crate::schema::{REMOTE_STORAGE_PROBLEM_TAG, text};
use crate::types::{ErrorCode, Ms, NodeId, Offset};

/// Without an active controller, a broker holds a forwarded request for much longer than a status command should take.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// The endpoint types of DescribeCluster.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EndpointType {
    Broker = 1,
    Controller = 2,
}

pub struct ClusterNode {
    pub id: NodeId,
    pub address: Address,
    pub rack: Option<String>,
    pub is_fenced: bool,
}

pub struct ClusterDescription {
    pub id: String,
    /// Sorted by id. Brokers older than Kafka 4.0 do not report fenced brokers.
    pub nodes: Vec<ClusterNode>,
}

pub async fn describe(
    client: &AdminClient,
    endpoint_type: EndpointType,
) -> Result<ClusterDescription, AdminError> {
    let version = client.version::<DescribeClusterRequest>(Target::Any, 0..=2).await?;
    let request = DescribeClusterRequest::default()
        .with_endpoint_type(endpoint_type as i8)
        .with_include_fenced_brokers(version >= 2 && endpoint_type == EndpointType::Broker);
    let response = client.call(Target::Any, 0..=2, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let nodes = response.brokers.iter().map(|node| ClusterNode {
        id: node.broker_id.0,
        address: Address { host: node.host.to_string(), port: u16::try_from(node.port).unwrap_or(0) },
        rack: node.rack.as_deref().map(str::to_owned),
        is_fenced: node.is_fenced,
    });
    let mut nodes: Vec<_> = nodes.collect();
    nodes.sort_by_key(|node| node.id);
    Ok(ClusterDescription { id: response.cluster_id.to_string(), nodes })
}

/// What is wrong with a broker's remote storage, if anything. Kafka brokers report nothing.
pub(crate) async fn remote_storage_problem(
    client: &AdminClient,
    broker: NodeId,
) -> Result<Option<String>, AdminError> {
    let tag = REMOTE_STORAGE_PROBLEM_TAG;
    let request = DescribeClusterRequest::default().with_unknown_tagged_field(tag, Bytes::new());
    let response = client.call(Target::Broker(broker), 0..=2, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let problem = response.unknown_tagged_fields.get(&tag);
    Ok(problem.map(|problem| String::from_utf8_lossy(problem).into_owned()))
}

pub async fn unregister(client: &AdminClient, broker: NodeId) -> Result<(), AdminError> {
    let request = UnregisterBrokerRequest::default().with_broker_id(broker.into());
    let response = client.call(Target::Any, 0..=0, &request).await?;
    Ok(KafkaError::check(response.error_code, response.error_message.as_deref())?)
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuorumRole {
    Leader,
    Follower,
    Observer,
}

impl QuorumRole {
    pub fn name(self) -> &'static str {
        match self {
            QuorumRole::Leader => "Leader",
            QuorumRole::Follower => "Follower",
            QuorumRole::Observer => "Observer",
        }
    }
}

pub struct QuorumReplica {
    pub id: NodeId,
    pub role: QuorumRole,
    pub directory_id: Uuid,
    pub log_end_offset: Offset,
    /// The number of records behind the leader.
    pub lag: i64,
    /// This time and the next are -1 if unknown.
    pub last_fetch: Ms,
    pub last_caught_up: Ms,
    pub endpoints: Vec<String>,
}

pub struct Quorum {
    pub leader: NodeId,
    pub epoch: i32,
    pub high_watermark: Offset,
    /// The voters, then the observers.
    pub replicas: Vec<QuorumReplica>,
}

impl Quorum {
    /// The time since `replica` last had all of the leader's records, by the leader's clock.
    pub fn lag_ms(&self, replica: &QuorumReplica) -> Option<Ms> {
        // A removed leader is listed as an observer until it has handed over.
        let leader = self.replicas.iter().find(|it| it.id == self.leader)?;
        (leader.last_caught_up >= 0 && replica.last_caught_up >= 0)
            .then(|| leader.last_caught_up - replica.last_caught_up)
    }
}

pub async fn quorum(client: &AdminClient) -> Result<Quorum, AdminError> {
    let topic = TopicData::default()
        .with_topic_name(text("__cluster_metadata").into())
        .with_partitions(vec![PartitionData::default()]);
    let request = DescribeQuorumRequest::default().with_topics(vec![topic]);
    let timed_out = |_| {
        AdminError::Disconnected(format!(
            "No active controller responded within {} s",
            QUORUM_TIMEOUT.as_secs()
        ))
    };
    let response =
        timeout(QUORUM_TIMEOUT, client.call(Target::Any, 0..=2, &request)).await.map_err(timed_out)??;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let partition = response
        .topics
        .first()
        .and_then(|topic| topic.partitions.first())
        .ok_or(ErrorCode::UnknownServerError)?;
    KafkaError::check(partition.error_code, partition.error_message.as_deref())?;
    let mut replicas = partition.current_voters.iter().chain(&partition.observers);
    let leader = replicas.find(|replica| replica.replica_id == partition.leader_id);
    let leader_end = leader.map_or(partition.high_watermark, |leader| leader.log_end_offset);
    let replica = |state: &ReplicaState, role| QuorumReplica {
        id: state.replica_id.0,
        role,
        directory_id: state.replica_directory_id,
        log_end_offset: state.log_end_offset,
        lag: leader_end.saturating_sub(state.log_end_offset),
        last_fetch: state.last_fetch_timestamp,
        last_caught_up: state.last_caught_up_timestamp,
        endpoints: (response.nodes.iter().filter(|node| node.node_id == state.replica_id))
            .flat_map(|node| &node.listeners)
            .map(|it| format!("{}://{}", it.name, Address { host: it.host.to_string(), port: it.port }))
            .collect(),
    };
    let role = |voter: &ReplicaState| {
        if voter.replica_id == partition.leader_id { QuorumRole::Leader } else { QuorumRole::Follower }
    };
    let voters = partition.current_voters.iter().map(|voter| replica(voter, role(voter)));
    let observers = partition.observers.iter().map(|observer| replica(observer, QuorumRole::Observer));
    Ok(Quorum {
        leader: partition.leader_id.0,
        epoch: partition.leader_epoch,
        high_watermark: partition.high_watermark,
        replicas: voters.chain(observers).collect(),
    })
}

/// The address of the active controller, from a client that is connected to any controller. Controllers do not forward requests.
pub async fn active_controller(client: &AdminClient) -> Result<Address, AdminError> {
    let request = DescribeClusterRequest::default().with_endpoint_type(EndpointType::Controller as i8);
    let response = client.call(Target::Any, 1..=2, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    let active = response.brokers.iter().find(|node| node.broker_id == response.controller_id);
    let active =
        active.ok_or_else(|| KafkaError::new(ErrorCode::NotController, "There is no active controller"))?;
    Ok(Address { host: active.host.to_string(), port: u16::try_from(active.port).unwrap_or(0) })
}
