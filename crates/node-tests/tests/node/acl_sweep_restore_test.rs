//! The RPCs that restore a backup, on a node with an authorizer. The sweep cannot generate their JSON.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::node::data_acls::{ALICE, BOB, SECURED, allow, connect};
use crate::node::test_node::{on_a_node_with, records};
use crate::schema::messages::restore::{AlterRestoreRequest, LogPiece, RestoreLogsRequest};
use crate::schema::restore::{NewRestore, RestoreChange, RestoreCommand, RestoreOrigin};
use crate::security::acl::{Operation, Resource};
use crate::sim::client::Client;
use crate::types::ErrorCode::{self, ClusterAuthorizationFailed, PolicyViolation, TopicAuthorizationFailed};
use crate::types::TopicId;

async fn command(client: &mut Client, command: &RestoreCommand) -> Result<Value, ErrorCode> {
    client.call(0, &AlterRestoreRequest::new(command, 5000)).await.unwrap().result().map_err(|(code, _)| code)
}

async fn change(client: &mut Client, change: &RestoreChange) -> Option<ErrorCode> {
    let result =
        command(client, &RestoreCommand::Change { change: change.clone(), validate_only: false }).await;
    result.inspect(|it| assert_eq!(it["changed"][0], "r", "{it}")).err()
}

async fn append(client: &mut Client, topic: TopicId) -> ErrorCode {
    let piece = LogPiece { topic_id: topic.0, batches: vec![records(1).into()], ..LogPiece::default() };
    let response = client.call(0, &RestoreLogsRequest { timeout_ms: 5000, logs: vec![piece] }).await.unwrap();
    ErrorCode::from_answer(response.logs.first().map_or(response.error_code, |it| it.error_code))
}

#[test]
fn a_restore_needs_alter_on_the_cluster_and_create_and_write_on_the_topic() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let (alice, bob) = (&mut connect(&machine, ALICE).await, &mut connect(&machine, BOB).await);
        let id_of = |name| machine.node().unwrap().image().topics().id_of(name);
        let begin = RestoreChange::Begin(vec![NewRestore {
            name: "r".to_owned(),
            origin: RestoreOrigin { point: "p".to_owned(), topic: "r".to_owned(), at: 0 },
            partition_count: 1,
            replication_factor: 1,
            leader_epoch: 0,
            configs: BTreeMap::new(),
        }]);
        assert_eq!(change(alice, &begin).await, Some(ClusterAuthorizationFailed));
        for user in ["alice", "bob"] {
            allow(&mut admin, user, Operation::Alter, Resource::Cluster).await;
        }
        for operation in [Operation::Create, Operation::Write] {
            assert_eq!(change(alice, &begin).await, Some(TopicAuthorizationFailed));
            allow(&mut admin, "alice", operation, Resource::Topic("*")).await;
        }
        assert_eq!(change(alice, &begin).await, None);
        let id = id_of("r");
        assert_eq!(
            (append(bob, id).await, append(alice, id).await),
            (TopicAuthorizationFailed, ErrorCode::None)
        );
        for step in [RestoreChange::Seal(vec![id]), RestoreChange::Finish(vec![(id, vec![1])])] {
            assert_eq!(
                (change(bob, &step).await, change(alice, &step).await),
                (Some(TopicAuthorizationFailed), None)
            );
        }
        let sees_topic = |target: Result<Value, _>| target.unwrap()["topics"].get("r").is_some();
        assert!(sees_topic(command(alice, &RestoreCommand::Describe).await));
        assert!(!sees_topic(command(bob, &RestoreCommand::Describe).await));
        // No right opens this way into another topic.
        assert_eq!(append(&mut admin, id_of("t")).await, PolicyViolation);
    });
}
