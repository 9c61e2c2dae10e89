//! The authorization of Produce, Fetch and the other requests for partitions.

use std::sync::Arc;

use kafka_protocol::protocol::Request;
use uuid::Uuid;

use super::Node;
use super::test_node::{append, make_topic, name, on_a_node_with, produce, records};
use crate::metadata::{MetadataDelta, MetadataImage};
use crate::replica::Partition;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use crate::schema::api::describe_producers_request::TopicRequest;
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic, ReplicaState};
use crate::schema::api::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::api::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use crate::schema::api::{
    CreateAclsRequest, DeleteRecordsRequest, DescribeProducersRequest, DescribeTransactionsRequest,
    FetchRequest, FetchResponse, FindCoordinatorRequest, InitProducerIdRequest, ListOffsetsRequest,
    OffsetForLeaderEpochRequest, ProduceRequest,
};
use crate::schema::metadata::{MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord};
use crate::schema::text;
use crate::security::acl::Operation::{Alter, ClusterAction, Delete, Describe, Read, Write};
use crate::security::acl::Resource::{Cluster, Topic, TransactionalId};
use crate::security::acl::{Operation, PatternType, Permission, Resource};
use crate::sim::client::Client;
use crate::sim::node::Machine;
use crate::telemetry::lines::Lines;
use crate::types::ErrorCode::{
    self, FetchSessionIdNotFound, InvalidTopicException, TopicAuthorizationFailed,
    TransactionalIdAuthorizationFailed, UnknownTopicId, UnknownTopicOrPartition,
};
use crate::types::Offset;
use crate::wire::records::BatchBuilder;

pub(super) const ALICE: u16 = 9094;
pub(super) const BOB: u16 = 9095;
/// The clients of the fixture's own listener are super users.
pub(super) const SECURED: &[&str] = &[
    "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,ALICE://127.0.0.1:9094,BOB://127.0.0.1:9095",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,ALICE:PLAINTEXT,BOB:PLAINTEXT",
    "conformance.listener.principals=ALICE:User:alice,BOB:User:bob",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "offsets.topic.num.partitions=1",
    "transaction.state.log.num.partitions=1",
    "share.coordinator.state.topic.num.partitions=1",
];
const OK: ErrorCode = ErrorCode::None;
const FOLLOWER: i32 = 7;
const FOLLOWER_EPOCH: i64 = 1000;

pub(super) async fn connect(machine: &Machine, port: u16) -> Client {
    Client::connect(&machine.net, port).await.expect("a connection")
}

async fn call<R: Request>(client: &mut Client, version: i16, request: &R) -> R::Response {
    client.call(version, request).await.expect("a response")
}

fn error(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).expect("one of Kafka's error codes")
}

/// `user` may also be a principal with its type.
pub(super) async fn add_acl(
    admin: &mut Client,
    permission: Permission,
    user: &str,
    operation: Operation,
    resource: Resource<'_>,
) {
    let acl = AclCreation::default()
        .with_resource_type(resource.kind() as i8)
        .with_resource_name(text(resource.name()))
        .with_resource_pattern_type(PatternType::Literal as i8)
        .with_principal(text(&if user.contains(':') { user.to_owned() } else { format!("User:{user}") }))
        .with_host(text("*"))
        .with_operation(operation as i8)
        .with_permission_type(permission as i8);
    let response = call(admin, 3, &CreateAclsRequest::default().with_creations(vec![acl])).await;
    assert_eq!(response.results[0].error_code, 0);
}

pub(super) async fn allow(admin: &mut Client, user: &str, operation: Operation, resource: Resource<'_>) {
    add_acl(admin, Permission::Allow, user, operation, resource).await;
}

fn partition(node: &Node, topic: &str) -> Arc<Partition> {
    node.broker.replicas.partition(topic, 0).expect("the partition")
}

/// One produce with a batch for each topic, named both ways so that it suits every version.
fn produce_to(node: &Node, batches: &[(&str, Vec<u8>)]) -> ProduceRequest {
    let topics = batches.iter().map(|(topic, batch)| {
        let data = produce(topic, 1, batch.clone()).topic_data.remove(0);
        data.with_topic_id(node.broker.image().topics().id_of(topic).0)
    });
    produce("", 1, Vec::new()).with_topic_data(topics.collect())
}

async fn produced(client: &mut Client, version: i16, request: &ProduceRequest) -> Vec<ErrorCode> {
    let response = call(client, version, request).await;
    response.responses.iter().map(|topic| error(topic.partition_responses[0].error_code)).collect()
}

fn fetch(node: &Node, version: i16, replica: Option<i32>, topics: &[&str], offset: Offset) -> FetchRequest {
    let topics = topics.iter().map(|topic| {
        let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(1 << 20);
        let id = node.broker.image().topics().id_of(topic).0;
        FetchTopic::default().with_topic(name(topic)).with_topic_id(id).with_partitions(vec![partition])
    });
    let request = FetchRequest::default().with_max_bytes(1 << 20).with_topics(topics.collect());
    match replica {
        None => request,
        Some(id) if version < 15 => request.with_replica_id(id.into()),
        Some(id) => request.with_replica_state(
            ReplicaState::default().with_replica_id(id.into()).with_replica_epoch(FOLLOWER_EPOCH),
        ),
    }
}

/// The error of each partition, and whether it has records.
fn fetched(response: &FetchResponse) -> Vec<(ErrorCode, bool)> {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions
        .map(|it| (error(it.error_code), it.records.as_ref().is_some_and(|records| !records.is_empty())))
        .collect()
}

/// Makes the node lead a topic `replicated` with one record that its follower has not fetched. No metadata change may follow.
fn lead_with_follower(node: &Node) -> Arc<Partition> {
    let (leader, topic_id) = (node.broker.config.node_id, Uuid::from_u128(55));
    let changes: [MetadataRecord; 3] = [
        RegisterBrokerRecord {
            broker_id: FOLLOWER,
            broker_epoch: FOLLOWER_EPOCH,
            fenced: false,
            ..RegisterBrokerRecord::default()
        }
        .into(),
        TopicRecord { name: "replicated".to_owned(), topic_id }.into(),
        PartitionRecord {
            partition_id: 0,
            topic_id,
            replicas: vec![leader, FOLLOWER],
            isr: vec![leader, FOLLOWER],
            leader,
            leader_epoch: 0,
            partition_epoch: 0,
            directories: vec![Uuid::from_u128(1000); 2],
            ..PartitionRecord::default()
        }
        .into(),
    ];
    let mut image = MetadataImage::clone(&node.broker.image());
    let mut delta = MetadataDelta::from(&image);
    for record in &changes {
        image.apply(record, &mut delta).expect("the record applies");
    }
    let image = Arc::new(image);
    node.broker.metadata.store(Arc::clone(&image));
    node.broker.replicas.apply(&image, &delta);
    let partition = partition(node, "replicated");
    append(&partition, &records(1));
    partition
}

/// Repeats a request until its coordinator is ready.
async fn call_until<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    is_ready: impl Fn(&R::Response) -> bool,
) -> R::Response {
    for _ in 0..300 {
        let response = call(client, version, request).await;
        if is_ready(&response) {
            return response;
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    panic!("API {} keeps failing", R::KEY);
}

async fn find_coordinator(admin: &mut Client, key_type: i8) {
    let request = FindCoordinatorRequest::default().with_key_type(key_type).with_key(text("any"));
    call_until(admin, 2, &request, |response| response.error_code == 0).await;
}

#[test]
fn a_produce_appends_only_to_topics_with_write() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut admin, "denied").await;
        allow(&mut admin, "alice", Write, Topic("t")).await;
        allow(&mut admin, "alice", Read, Topic("denied")).await;
        let mut alice = connect(&machine, ALICE).await;
        let request = produce_to(node, &[("denied", records(1)), ("t", records(1)), ("missing", records(1))]);
        for version in 3..=13 {
            let of_missing = if version < 13 { TopicAuthorizationFailed } else { UnknownTopicId };
            assert_eq!(
                produced(&mut alice, version, &request).await,
                [TopicAuthorizationFailed, OK, of_missing]
            );
        }
        let closed =
            alice.call(9, &produce("denied", 0, records(1))).await.expect_err("acks=0 has no response");
        assert_ne!(closed.kind(), std::io::ErrorKind::TimedOut, "the connection stays open");
        assert_eq!(
            [partition(node, "denied").log_offsets(), partition(node, "t").log_offsets()],
            [(0, 0), (0, 11)]
        );
    });
}

/// CVE-2018-17196: a crafted produce avoided the authorization of its transaction.
#[test]
fn a_transactional_batch_in_any_partition_needs_write_on_the_transactional_id() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        for topic in ["u", "denied"] {
            make_topic(&mut admin, topic).await;
        }
        for resource in [Topic("t"), Topic("u"), TransactionalId("own")] {
            allow(&mut admin, "alice", Write, resource).await;
        }
        find_coordinator(&mut admin, 1).await;
        let mut alice = connect(&machine, ALICE).await;
        let own = Some(text("own").into());
        let init = InitProducerIdRequest::default()
            .with_transactional_id(own.clone())
            .with_transaction_timeout_ms(60_000);
        let producer = call_until(&mut alice, 2, &init, |response| response.error_code == 0).await;
        let batch = |producer_id| {
            let mut batch =
                BatchBuilder::new(0).producer(producer_id, producer.producer_epoch, 0).transactional();
            batch.append(1_700_000_000_000, None, Some(b"value"));
            batch.finish()
        };
        let transactional = batch(producer.producer_id.0);
        for (first, second) in [
            (transactional.clone(), records(1)),
            (records(1), transactional.clone()),
            (records(1), batch(-1)),
        ] {
            let request = produce_to(node, &[("t", first), ("u", second)]);
            for id in [None, Some(text("foreign").into())] {
                for version in 3..=13 {
                    let request = request.clone().with_transactional_id(id.clone());
                    assert_eq!(
                        produced(&mut alice, version, &request).await,
                        [TransactionalIdAuthorizationFailed; 2]
                    );
                }
            }
        }
        let hidden = produce_to(node, &[("t", [records(1), transactional.clone()].concat())]);
        assert_eq!(
            produced(&mut alice, 9, &hidden).await,
            [ErrorCode::InvalidRecord],
            "behind a plain batch"
        );
        assert_eq!([partition(node, "t").log_offsets(), partition(node, "u").log_offsets()], [(0, 0); 2]);

        // From version 12 on a produce adds its partitions to the transaction. A denied one must stay out.
        let request = produce_to(node, &[("denied", transactional.clone()), ("t", transactional)])
            .with_transactional_id(own);
        assert_eq!(produced(&mut alice, 12, &request).await, [TopicAuthorizationFailed, OK]);
        let describe =
            DescribeTransactionsRequest::default().with_transactional_ids(vec![text("own").into()]);
        let described = call(&mut admin, 0, &describe).await.transaction_states.remove(0);
        assert_eq!(described.topics.into_iter().map(|topic| topic.topic).collect::<Vec<_>>(), [name("t")]);
    });
}

#[test]
fn the_admin_client_id_gives_no_right_to_write_to_internal_topics() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        find_coordinator(&mut admin, 0).await;
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, Some(b"key"), None);
        let request = produce("__consumer_offsets", 1, batch.finish());
        for (user, port, operation) in [("alice", ALICE, Alter), ("bob", BOB, ClusterAction)] {
            let mut client = connect(&machine, port).await;
            client.id = "__admin_client";
            assert_eq!(produced(&mut client, 9, &request).await, [TopicAuthorizationFailed]);
            allow(&mut admin, user, Write, Topic("*")).await;
            assert_eq!(produced(&mut client, 9, &request).await, [InvalidTopicException]);
            allow(&mut admin, user, operation, Cluster).await;
            assert_eq!(produced(&mut client, 9, &request).await, [OK]);
            client.id = "application";
            assert_eq!(produced(&mut client, 9, &request).await, [InvalidTopicException]);
        }
    });
}

#[test]
fn every_fetch_of_a_session_needs_read() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        make_topic(&mut admin, "denied").await;
        for topic in ["t", "denied"] {
            append(&partition(node, topic), &records(1));
        }
        allow(&mut admin, "alice", Read, Topic("t")).await;
        allow(&mut admin, "alice", Describe, Topic("denied")).await;
        let mut alice = connect(&machine, ALICE).await;
        for version in 4..=18 {
            let response =
                call(&mut alice, version, &fetch(node, version, None, &["denied", "t", "missing"], 0)).await;
            let of_missing = if version < 13 { TopicAuthorizationFailed } else { UnknownTopicId };
            assert_eq!(
                fetched(&response),
                [(TopicAuthorizationFailed, false), (OK, true), (of_missing, false)]
            );
        }
        let mut sessions = Vec::new();
        for version in [12, 18] {
            let response =
                call(&mut alice, version, &fetch(node, version, None, &["t"], 0).with_session_epoch(0)).await;
            sessions.push((version, response.session_id));
        }
        add_acl(&mut admin, Permission::Deny, "alice", Read, Topic("t")).await;
        for (version, id) in sessions {
            let next = fetch(node, version, None, &[], 0).with_session_id(id).with_session_epoch(1);
            assert_eq!(fetched(&call(&mut alice, version, &next).await), [(TopicAuthorizationFailed, false)]);
        }
    });
}

#[test]
fn a_revoked_acl_fails_an_idle_partition_of_a_session() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        allow(&mut admin, "alice", Read, Topic("t")).await;
        let mut alice = connect(&machine, ALICE).await;
        let request = |topics: &[&str], epoch| {
            fetch(node, 18, None, topics, 0).with_max_wait_ms(0).with_session_epoch(epoch)
        };
        let id = call(&mut alice, 18, &request(&["t"], 0)).await.session_id;
        assert_eq!(fetched(&call(&mut alice, 18, &request(&[], 1).with_session_id(id)).await), []);
        add_acl(&mut admin, Permission::Deny, "alice", Read, Topic("t")).await;
        let response = call(&mut alice, 18, &request(&[], 2).with_session_id(id)).await;
        assert_eq!(fetched(&response), [(TopicAuthorizationFailed, false)]);
    });
}

/// CVE-2018-1288: a client's fetch with a replica id was treated as a follower's.
#[test]
fn only_a_node_fetches_as_a_follower_or_uses_a_followers_session() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        allow(&mut admin, "alice", Read, Topic("*")).await;
        allow(&mut admin, "bob", ClusterAction, Cluster).await;
        let replicated = lead_with_follower(node);
        let (mut alice, mut follower) = (connect(&machine, ALICE).await, connect(&machine, BOB).await);
        let at = |version, replica, offset| fetch(node, version, replica, &["replicated"], offset);
        for version in 4..=18 {
            for offset in [0, 1] {
                let response = call(&mut alice, version, &at(version, Some(FOLLOWER), offset)).await;
                assert_eq!(fetched(&response), [(TopicAuthorizationFailed, false)], "version {version}");
            }
        }
        let first = call(&mut follower, 18, &at(18, Some(FOLLOWER), 0).with_session_epoch(0)).await;
        assert_eq!(fetched(&first), [(OK, true)], "a follower needs no ACL on the topic");
        let in_session =
            |replica, epoch| at(18, replica, 1).with_session_id(first.session_id).with_session_epoch(epoch);
        for replica in [None, Some(FOLLOWER)] {
            assert_eq!(
                error(call(&mut alice, 18, &in_session(replica, 1)).await.error_code),
                FetchSessionIdNotFound
            );
            // This would close the session.
            call(&mut alice, 18, &in_session(replica, -1)).await;
        }
        assert_eq!(
            error(call(&mut follower, 18, &in_session(None, 1)).await.error_code),
            FetchSessionIdNotFound
        );
        assert_eq!(replicated.high_watermark(), 0);
        assert_eq!(call(&mut follower, 18, &in_session(Some(FOLLOWER), 1)).await.error_code, 0);
        assert_eq!(replicated.high_watermark(), 1);
    });
}

async fn latest_offset(client: &mut Client, replica: i32, topic: &str) -> (ErrorCode, Offset) {
    let partitions = vec![ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() }];
    let topics = vec![ListOffsetsTopic { name: name(topic), partitions }];
    let request = ListOffsetsRequest { replica_id: replica.into(), topics, ..ListOffsetsRequest::default() };
    let response = call(client, 7, &request).await.topics.remove(0).partitions.remove(0);
    (error(response.error_code), response.offset)
}

#[test]
fn only_a_node_lists_offsets_as_a_follower() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        allow(&mut admin, "alice", Describe, Topic("replicated")).await;
        allow(&mut admin, "bob", ClusterAction, Cluster).await;
        lead_with_follower(machine.node().expect("the node runs"));
        let (mut alice, mut follower) = (connect(&machine, ALICE).await, connect(&machine, BOB).await);
        assert_eq!(latest_offset(&mut follower, FOLLOWER, "replicated").await, (OK, 1));
        assert_eq!(latest_offset(&mut follower, -1, "replicated").await, (TopicAuthorizationFailed, -1));
        assert_eq!(latest_offset(&mut alice, FOLLOWER, "replicated").await, (OK, 0), "the high watermark");
        assert_eq!(latest_offset(&mut alice, FOLLOWER, "t").await, (TopicAuthorizationFailed, -1));
    });
}

/// The errors of OffsetForLeaderEpoch, DescribeProducers and DeleteRecords.
async fn partition_errors(client: &mut Client, topic: &str) -> [ErrorCode; 3] {
    let epochs = OffsetForLeaderTopic::default()
        .with_topic(name(topic))
        .with_partitions(vec![OffsetForLeaderPartition::default()]);
    let producers = TopicRequest::default().with_name(name(topic)).with_partition_indexes(vec![0]);
    let deletion = DeleteRecordsTopic::default()
        .with_name(name(topic))
        .with_partitions(vec![DeleteRecordsPartition::default()]);
    let epochs = call(client, 4, &OffsetForLeaderEpochRequest::default().with_topics(vec![epochs])).await;
    let producers = call(client, 0, &DescribeProducersRequest::default().with_topics(vec![producers])).await;
    let deletion = call(client, 2, &DeleteRecordsRequest::default().with_topics(vec![deletion])).await;
    [
        epochs.topics[0].partitions[0].error_code,
        producers.topics[0].partitions[0].error_code,
        deletion.topics[0].partitions[0].error_code,
    ]
    .map(error)
}

#[test]
fn requests_about_partitions_need_their_own_operations() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        const DENIED: ErrorCode = TopicAuthorizationFailed;
        let (mut alice, mut bob) = (connect(&machine, ALICE).await, connect(&machine, BOB).await);
        assert_eq!(partition_errors(&mut alice, "missing").await, [DENIED; 3]);
        assert_eq!(partition_errors(&mut alice, "no topic").await, [DENIED, InvalidTopicException, DENIED]);
        for (operation, expected) in
            [(Describe, [OK, DENIED, DENIED]), (Read, [OK, OK, DENIED]), (Delete, [OK; 3])]
        {
            allow(&mut admin, "alice", operation, Topic("*")).await;
            assert_eq!(partition_errors(&mut alice, "t").await, expected, "{operation:?}");
        }
        assert_eq!(partition_errors(&mut alice, "missing").await, [UnknownTopicOrPartition; 3]);
        allow(&mut admin, "bob", ClusterAction, Cluster).await;
        assert_eq!(partition_errors(&mut bob, "t").await, [OK, DENIED, DENIED]);
    });
}

#[test]
fn denials_are_logged_as_in_kafka_and_rate_limited() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        add_acl(&mut admin, Permission::Deny, "bob", Write, Topic("t")).await;
        let (mut alice, mut bob) = (connect(&machine, ALICE).await, connect(&machine, BOB).await);
        let lines = Lines::take();
        let mut flood = produce(&format!("forged\nline{}", "x".repeat(1000)), 1, records(1));
        flood.topic_data = vec![flood.topic_data[0].clone(); 80];
        produced(&mut alice, 9, &flood).await;
        produced(&mut bob, 9, &produce("t", 1, records(1))).await;

        let of_alice = lines.with("Principal = User:alice is Denied");
        assert_eq!(of_alice.len(), 50);
        assert!(
            of_alice[0].contains(r"Topic:LITERAL:forged\nlinexxx") && of_alice[0].len() < 600,
            "{}",
            of_alice[0]
        );
        assert!(
            of_alice[0].ends_with(
                "xxx... for request = Produce with resourceRefCount = 1 based on rule DefaultDeny"
            )
        );
        let of_bob = lines
            .with("kafka.authorizer.logger: Principal = User:bob is Denied operation = WRITE from host = ");
        let rest = " on resource = Topic:LITERAL:t for request = Produce with resourceRefCount = 1 based on rule \
            MatchingAcl(acl=StandardAcl[resourceType=TOPIC, resourceName=t, patternType=LITERAL, principal=User:bob, host=*, \
            operation=WRITE, permissionType=DENY])";
        assert!(matches!(&of_bob[..], [line] if line.ends_with(rest)), "{of_bob:?}");

        // The time is virtual.
        tokio::time::sleep(std::time::Duration::from_secs(11)).await;
        assert_eq!(
            lines.with("Suppressed 30 denials in the last 10 s, 30 of them for principal User:alice").len(),
            1
        );
        produced(&mut alice, 9, &flood).await;
        assert_eq!(lines.with("Principal = User:alice is Denied").len(), 100);
    });
}

#[test]
fn the_audit_log_has_changes_and_denials_after_a_graceful_shutdown() {
    let settings = [SECURED, &["audit.log.path=/logs/audit.log"]].concat();
    on_a_node_with(&settings, |mut machine, mut admin| async move {
        allow(&mut admin, "alice", Read, Topic("t")).await;
        produced(&mut connect(&machine, ALICE).await, 9, &produce("t", 1, records(1))).await;
        machine.stop().await.expect("a graceful shutdown");
        let log = crate::env::disk::read_file(&machine.disk, "/logs/audit.log".as_ref(), 1 << 20);
        let log = String::from_utf8(log.expect("the audit log")).expect("UTF-8");
        let summary = |line| {
            let event: serde_json::Value = serde_json::from_str(line).expect("JSON");
            let fields = ["principal", "request", "result", "target"];
            fields.iter().filter_map(|field| event[field].as_str()).collect::<Vec<_>>().join(" ")
        };
        let expected = [
            "User:ANONYMOUS CreateTopics allowed",
            "User:ANONYMOUS CreateTopics t",
            "User:ANONYMOUS CreateAcls allowed",
            "User:ANONYMOUS CreateAcls StandardAcl[resourceType=TOPIC, resourceName=t, patternType=LITERAL, \
             principal=User:alice, host=*, operation=READ, permissionType=ALLOW]",
            "User:alice Produce denied",
        ];
        assert_eq!(log.lines().map(summary).collect::<Vec<_>>(), expected);
    });
}
