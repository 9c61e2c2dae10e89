//! The topics of coordinators: who may write to them, and what keeps them from being made.

use std::time::Duration;

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::sleep;

use super::test_node::{name, on_a_node, on_a_node_with, produce, soon};
use crate::coordinator::routing::CONSUMER_OFFSETS;
use crate::schema::api::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use crate::schema::api::{FindCoordinatorRequest, StreamsGroupHeartbeatRequest};
use crate::telemetry::lines::Lines;
use crate::types::ErrorCode;
use crate::wire::records::BatchBuilder;

#[test]
fn clients_do_not_write_to_topics_of_coordinators() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        client.call(2, &find).await.expect("an answer");
        soon("the topic is made", || node.broker.replicas.partition(CONSUMER_OFFSETS, 0).is_ok()).await;
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, Some(b"key"), None);
        let produce = produce(CONSUMER_OFFSETS, -1, batch.finish());
        let refused = ErrorCode::InvalidTopicException;
        for (id, expected) in [("anybody", refused), ("__admin_client", ErrorCode::None)] {
            client.id = id;
            let answer = client.call(9, &produce).await.expect("an answer");
            assert_eq!(answer.responses[0].partition_responses[0].error_code, expected.code(), "{id}");
        }
    });
}

/// Kafka's default on a single broker: groups wait for ever, and their clients only learn that there is no coordinator.
#[test]
fn the_log_names_the_setting_that_keeps_groups_waiting_and_does_not_repeat_it_for_each_request() {
    on_a_node_with(&["offsets.topic.replication.factor=3"], |machine, mut client| async move {
        let lines = Lines::take();
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        for _ in 0..20 {
            let answer = client.call(2, &find).await.expect("an answer");
            assert_eq!(answer.error_code, ErrorCode::CoordinatorNotAvailable.code());
        }
        assert_eq!(lines.with("offsets.topic.replication.factor").len(), 1);
        let node = machine.node().expect("the node runs");
        assert!(node.broker.replicas.partition(CONSUMER_OFFSETS, 0).is_err());
    });
}

#[test]
fn the_log_says_once_a_minute_which_topics_of_a_streams_group_cannot_be_made() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let lines = Lines::take();
        let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
        client.call(2, &find).await.expect("an answer");
        soon("the topic is made", || node.broker.replicas.partition(CONSUMER_OFFSETS, 0).is_ok()).await;
        let changelog = TopicInfo { name: name("store"), replication_factor: 3, ..TopicInfo::default() };
        let subtopology = Subtopology {
            subtopology_id: StrBytes::from_static_str("0"),
            source_topics: vec![name("t")],
            state_changelog_topics: vec![changelog],
            ..Subtopology::default()
        };
        let joins = StreamsGroupHeartbeatRequest {
            group_id: GroupId(StrBytes::from_static_str("g")),
            member_id: StrBytes::from_static_str("m"),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
            ..StreamsGroupHeartbeatRequest::default()
        };
        for _ in 0..50 {
            client.call(0, &joins).await.expect("an answer");
            sleep(Duration::from_secs(1)).await;
        }
        assert_eq!(lines.with("Failed to create internal topic").len(), 1);
    });
}
