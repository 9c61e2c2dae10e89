//! Asks the active controller for its voters.

use std::time::Duration;

use tokio::time::Instant;

use crate::api::Broker;
use crate::schema::api::DescribeQuorumRequest;
use crate::schema::api::describe_quorum_request::{PartitionData, TopicData};
use crate::schema::text;
use crate::types::{Ms, NodeId};

/// The active controller's view of the quorum. The times are of its clock.
pub struct QuorumSample {
    pub leader: NodeId,
    pub now: Ms,
    /// When each voter last had the whole metadata log.
    pub voters: Vec<(NodeId, Ms)>,
}

/// `None` if no active controller responds within `limit`.
pub async fn sample_quorum_within(broker: &Broker, limit: Duration) -> Option<QuorumSample> {
    let topic = TopicData::default().with_topic_name(text("__cluster_metadata").into());
    let request = DescribeQuorumRequest::default()
        .with_topics(vec![topic.with_partitions(vec![PartitionData::default()])]);
    let response = broker.controller.call_as_node(1, &request, Instant::now() + limit).await.ok()?;
    let (leader, now, voters): (_, _, Vec<_>) = match response {
        None => {
            let now = broker.clock.now();
            let voters =
                broker.quorum.describe_at(now).voters.into_iter().map(|it| (it.id, it.heard.last_caught_up));
            (broker.quorum.status().leader?, now, voters.collect())
        }
        Some(response) => {
            let quorum = response.topics.first()?.partitions.first().filter(|it| it.error_code == 0)?;
            let voters =
                quorum.current_voters.iter().map(|it| (it.replica_id.0, it.last_caught_up_timestamp));
            // The leader reports its own entry with its current time, so this node's clock does not matter. A removed leader is listed as
            // an observer until it has handed over.
            let mut replicas = quorum.current_voters.iter().chain(&quorum.observers);
            let leader = replicas.find(|it| it.replica_id == quorum.leader_id)?;
            (quorum.leader_id.0, leader.last_caught_up_timestamp, voters.collect())
        }
    };
    Some(QuorumSample { leader, now, voters })
}
