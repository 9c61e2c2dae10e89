//! Groups and transactions on a node with an authorizer: what the node does on a client's behalf, and what the documented ACLs allow.

use std::collections::BTreeSet;
use std::time::Duration;

use kafka_protocol::protocol::Request;
use tokio::time::sleep;

use super::test_node::{self, make_topic, name, on_a_node_with};
use crate::metadata::ResourceType as ConfigResourceType;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use crate::schema::api::streams_group_heartbeat_request::{Subtopology, TopicInfo, Topology};
use crate::schema::api::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use crate::schema::api::{
    ConsumerGroupHeartbeatRequest, CreateAclsRequest, EndTxnRequest, FindCoordinatorRequest,
    IncrementalAlterConfigsRequest, InitProducerIdRequest, OffsetFetchRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, TxnOffsetCommitRequest,
};
use crate::schema::messages::list_rejections::{ListRejectionsRequest, ListedRejection};
use crate::schema::text;
use crate::security::acl::Operation::{AlterConfigs, Create, Describe, DescribeConfigs, Read, Write};
use crate::security::acl::ResourceType::{Group, Topic, TransactionalId};
use crate::security::acl::{Operation, PatternType, Permission, ResourceType};
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::{ErrorCode, TopicId};
use crate::wire::records::BatchBuilder;

const ALICE: u16 = 9094;
const BOB: u16 = 9095;
/// The clients of the fixture's own listener are super users.
const SECURED: &[&str] = &[
    "listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093,ALICE://127.0.0.1:9094,BOB://127.0.0.1:9095",
    "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,ALICE:PLAINTEXT,BOB:PLAINTEXT",
    "conformance.listener.principals=ALICE:User:alice,BOB:User:bob",
    "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users=User:ANONYMOUS",
    "errors.deadletterqueue.auto.create.topics.enable=true",
];
const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
/// How often the tests repeat a request, and how long they pause in between: 60 s of virtual time in all.
const ATTEMPTS: usize = 300;
const PAUSE: Duration = Duration::from_millis(200);

async fn connect(machine: &Machine, port: u16) -> Client {
    Client::connect(&machine.net, port).await.expect("a connection")
}

async fn call<R: Request>(client: &mut Client, version: i16, request: &R) -> R::Response {
    client.call(version, request).await.expect("a response")
}

async fn call_until<R: Request>(
    client: &mut Client,
    version: i16,
    request: &R,
    is_done: impl Fn(&R::Response) -> bool,
) -> R::Response
where
    R::Response: std::fmt::Debug,
{
    let mut last = None;
    for _ in 0..ATTEMPTS {
        let response = call(client, version, request).await;
        if is_done(&response) {
            return response;
        }
        last = Some(response);
        sleep(PAUSE).await;
    }
    panic!("the last response was {last:?}");
}

async fn add_acls(
    admin: &mut Client,
    user: &str,
    permission: Permission,
    acls: &[(Operation, ResourceType, &str)],
) {
    let creation = |&(operation, kind, resource): &(Operation, ResourceType, &str)| {
        AclCreation::default()
            .with_resource_type(kind as i8)
            .with_resource_name(text(resource))
            .with_resource_pattern_type(PatternType::Prefixed as i8)
            .with_principal(text(&format!("User:{user}")))
            .with_host(text("*"))
            .with_operation(operation as i8)
            .with_permission_type(permission as i8)
    };
    let response =
        call(admin, 3, &CreateAclsRequest::default().with_creations(acls.iter().map(creation).collect()))
            .await;
    assert!(response.results.iter().all(|result| result.error_code == 0), "{response:?}");
}

/// The names are prefixes.
async fn allow(admin: &mut Client, user: &str, acls: &[(Operation, ResourceType, &str)]) {
    add_acls(admin, user, Permission::Allow, acls).await;
}

/// Waits for the coordinator of a group (0) or a transactional id (1), whose internal topic does not exist yet.
async fn find_coordinator(client: &mut Client, key_type: i8, key: &str) {
    let request = FindCoordinatorRequest::default().with_key_type(key_type).with_key(text(key));
    call_until(client, 2, &request, |response| response.error_code == 0).await;
}

fn exists(machine: &Machine, topic: &str) -> bool {
    machine.node().expect("the node runs").broker.image().topics().get(topic).is_some()
}

/// A member of the consumer group `g` that subscribes to `logs-.*`.
struct RegexMember {
    client: Client,
    request: ConsumerGroupHeartbeatRequest,
    topics: BTreeSet<String>,
}

impl RegexMember {
    async fn new(machine: &Machine, port: u16) -> RegexMember {
        let mut client = connect(machine, port).await;
        find_coordinator(&mut client, 0, "g").await;
        let request = ConsumerGroupHeartbeatRequest::default()
            .with_group_id(text("g").into())
            .with_member_id(text(&port.to_string()))
            .with_rebalance_timeout_ms(60_000)
            .with_subscribed_topic_regex(Some(text("logs-.*")))
            .with_topic_partitions(Some(Vec::new()));
        RegexMember { client, request, topics: BTreeSet::new() }
    }

    /// Sends a heartbeat that owns nothing, so every revocation is complete at once.
    async fn heartbeat(&mut self, machine: &Machine) {
        let response =
            call_until(&mut self.client, 1, &self.request, |response| response.error_code == 0).await;
        self.request.member_epoch = response.member_epoch;
        let image = machine.node().expect("the node runs").broker.image();
        let name_of = |id| image.topics().get_by_id(TopicId(id)).expect("the topic exists").name.to_string();
        if let Some(assignment) = response.assignment {
            self.topics = assignment.topic_partitions.iter().map(|topic| name_of(topic.topic_id)).collect();
        }
    }
}

/// Sends heartbeats until the members together are assigned exactly `expected`. No member is ever assigned `logs-secret`.
async fn await_assignment(machine: &Machine, members: &mut [&mut RegexMember], expected: &[&str]) {
    let mut assigned = BTreeSet::new();
    for _ in 0..ATTEMPTS {
        for member in members.iter_mut() {
            member.heartbeat(machine).await;
        }
        assigned = members.iter().flat_map(|member| member.topics.clone()).collect();
        assert!(!assigned.contains("logs-secret"));
        if assigned.iter().eq(expected) {
            return;
        }
        sleep(PAUSE).await;
    }
    panic!("{assigned:?} are assigned instead of {expected:?}");
}

#[test]
fn a_regular_expression_matches_only_topics_that_the_subscriber_may_describe() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        for topic in ["logs-a1", "logs-b1", "logs-secret"] {
            make_topic(&mut admin, topic).await;
        }
        allow(&mut admin, "alice", &[(Read, Group, "g"), (Read, Topic, "logs-a")]).await;
        let mut alice = RegexMember::new(&machine, ALICE).await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a1"]).await;
        // The filter also applies to later resolutions, which new topics and new ACLs start.
        make_topic(&mut admin, "logs-b2").await;
        make_topic(&mut admin, "logs-a2").await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a1", "logs-a2"]).await;
        allow(&mut admin, "alice", &[(Describe, Topic, "logs-b1")]).await;
        add_acls(&mut admin, "alice", Permission::Deny, &[(Describe, Topic, "logs-a1")]).await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a2", "logs-b1"]).await;
    });
}

#[test]
fn a_shared_regular_expression_is_resolved_for_the_subscriber_that_starts_the_resolution() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        for topic in ["logs-a", "logs-b"] {
            make_topic(&mut admin, topic).await;
        }
        allow(&mut admin, "alice", &[(Read, Group, "g"), (Read, Topic, "logs-")]).await;
        allow(&mut admin, "bob", &[(Read, Group, "g"), (Read, Topic, "logs-b")]).await;
        let mut alice = RegexMember::new(&machine, ALICE).await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a", "logs-b"]).await;
        let mut bob = RegexMember::new(&machine, BOB).await;
        await_assignment(&machine, &mut [&mut bob, &mut alice], &["logs-a", "logs-b"]).await;
        // Alice's session expires, and then Bob's.
        await_assignment(&machine, &mut [&mut bob], &["logs-b"]).await;
        let mut alice = RegexMember::new(&machine, ALICE).await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a", "logs-b"]).await;
    });
}

#[test]
fn a_new_coordinator_does_not_resolve_an_expression_without_its_subscriber() {
    on_a_node_with(SECURED, |mut machine, mut admin| async move {
        make_topic(&mut admin, "logs-a1").await;
        allow(&mut admin, "alice", &[(Read, Group, "g"), (Read, Topic, "logs-a")]).await;
        let mut alice = RegexMember::new(&machine, ALICE).await;
        await_assignment(&machine, &mut [&mut alice], &["logs-a1"]).await;
        machine.stop().await.expect("the node stops");
        machine.set(&["group.consumer.session.timeout.ms=60000"]);
        machine.start().await.expect("the node starts");
        let mut admin = connect(&machine, PORT).await;
        make_topic(&mut admin, "logs-secret").await;
        make_topic(&mut admin, "logs-a2").await;
        // A super user with another expression starts resolutions before Alice is back.
        let mut other = RegexMember::new(&machine, PORT).await;
        other.request.subscribed_topic_regex = Some(text("t"));
        await_assignment(&machine, &mut [&mut other], &["t"]).await;
        alice.client = connect(&machine, ALICE).await;
        await_assignment(&machine, &mut [&mut alice, &mut other], &["logs-a1", "logs-a2", "t"]).await;
    });
}

#[test]
fn streams_internal_topics_are_created_only_for_a_member_that_may_create_all_of_them() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let acls = [(Read, Group, "g"), (Read, Topic, "t"), (Describe, Topic, "g-"), (Create, Topic, "g-a")];
        allow(&mut admin, "alice", &acls).await;
        let mut alice = connect(&machine, ALICE).await;
        find_coordinator(&mut alice, 0, "g").await;
        let changelog = |topic| TopicInfo { name: name(topic), ..TopicInfo::default() };
        let subtopology = Subtopology {
            subtopology_id: text("0"),
            source_topics: vec![name("t")],
            state_changelog_topics: vec![changelog("g-a"), changelog("g-b")],
            ..Subtopology::default()
        };
        let join = StreamsGroupHeartbeatRequest {
            group_id: text("g").into(),
            member_id: text("m"),
            rebalance_timeout_ms: 60_000,
            topology: Some(Topology { epoch: 0, subtopologies: vec![subtopology] }),
            process_id: Some(text("p")),
            active_tasks: Some(Vec::new()),
            standby_tasks: Some(Vec::new()),
            warmup_tasks: Some(Vec::new()),
            ..StreamsGroupHeartbeatRequest::default()
        };
        let status = call_until(&mut alice, 0, &join, |response| response.error_code == 0).await.status;
        let mut details = status.iter().flatten().map(|status| &status.status_detail);
        assert!(
            details.any(|detail| detail.ends_with("; Unauthorized to CREATE on topics g-b.")),
            "{status:?}"
        );
        assert!(!exists(&machine, "g-a") && !exists(&machine, "g-b"));
        allow(&mut admin, "alice", &[(Create, Topic, "g-b")]).await;
        assert_eq!(call(&mut alice, 0, &join).await.error_code, 0);
        assert!(exists(&machine, "g-a") && exists(&machine, "g-b"));
    });
}

async fn configure_group(client: &mut Client, key: &str, value: &str) -> ErrorCode {
    let config = AlterableConfig::default().with_name(text(key)).with_value(Some(text(value)));
    let group = AlterConfigsResource::default()
        .with_resource_type(ConfigResourceType::Group.code())
        .with_resource_name(text("g"))
        .with_configs(vec![config]);
    let response =
        call(client, 1, &IncrementalAlterConfigsRequest::default().with_resources(vec![group])).await;
    ErrorCode::from_answer(response.responses[0].error_code)
}

#[test]
fn choosing_a_dead_letter_topic_needs_the_rights_to_write_and_to_create_it() {
    const DENIED: ErrorCode = ErrorCode::TopicAuthorizationFailed;
    on_a_node_with(SECURED, |machine, mut admin| async move {
        make_topic(&mut admin, "dlq.old").await;
        allow(&mut admin, "alice", &[(AlterConfigs, Group, "g")]).await;
        allow(&mut admin, "bob", &[(AlterConfigs, Group, "g")]).await;
        let (mut alice, mut bob) = (connect(&machine, ALICE).await, connect(&machine, BOB).await);
        assert_eq!(configure_group(&mut alice, DEAD_LETTER_TOPIC, "dlq.old").await, DENIED);
        allow(&mut admin, "alice", &[(Write, Topic, "dlq.")]).await;
        assert_eq!(configure_group(&mut alice, DEAD_LETTER_TOPIC, "dlq.old").await, ErrorCode::None);
        assert_eq!(configure_group(&mut alice, DEAD_LETTER_TOPIC, "dlq.new").await, DENIED);
        allow(&mut admin, "alice", &[(Create, Topic, "dlq.new")]).await;
        assert_eq!(configure_group(&mut alice, DEAD_LETTER_TOPIC, "dlq.new").await, ErrorCode::None);
        // Without rights on the topic, a client may change whatever does not write more to it.
        assert_eq!(
            configure_group(&mut bob, "errors.deadletterqueue.copy.record.enable", "true").await,
            DENIED
        );
        assert_eq!(configure_group(&mut bob, "share.auto.offset.reset", "earliest").await, ErrorCode::None);
        assert_eq!(configure_group(&mut bob, DEAD_LETTER_TOPIC, "").await, ErrorCode::None);
    });
}

#[test]
fn a_share_consumer_needs_only_read_on_its_group_and_topic() {
    const REJECT: i8 = 3;
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let broker = &machine.node().expect("the node runs").broker;
        assert_eq!(configure_group(&mut admin, "share.auto.offset.reset", "earliest").await, ErrorCode::None);
        assert_eq!(configure_group(&mut admin, DEAD_LETTER_TOPIC, "dlq.g").await, ErrorCode::None);
        call(&mut admin, 9, &test_node::produce("t", -1, test_node::records(2))).await;
        allow(&mut admin, "alice", &[(Read, Group, "g"), (Read, Topic, "t")]).await;
        let mut alice = connect(&machine, ALICE).await;
        find_coordinator(&mut alice, 0, "g").await;
        let join = ShareGroupHeartbeatRequest::default()
            .with_group_id(text("g").into())
            .with_member_id(text("m"))
            .with_subscribed_topic_names(Some(vec![name("t")]));
        call_until(&mut alice, 1, &join, |joined| {
            joined.assignment.as_ref().is_some_and(|to| !to.topic_partitions.is_empty())
        })
        .await;
        let fetch = |share_session_epoch, acknowledgement_batches| ShareFetchRequest {
            group_id: Some(text("g").into()),
            member_id: Some(text("m")),
            share_session_epoch,
            max_wait_ms: 500,
            min_bytes: 1,
            max_records: 10,
            batch_size: 10,
            topics: vec![FetchTopic {
                topic_id: broker.image().topics().id_of("t").0,
                partitions: vec![FetchPartition { acknowledgement_batches, ..FetchPartition::default() }],
            }],
            ..ShareFetchRequest::default()
        };
        let fetched = call(&mut alice, 2, &fetch(0, Vec::new())).await;
        assert_eq!(fetched.responses[0].partitions[0].acquired_records[0].last_offset, 1);
        let rejection =
            AcknowledgementBatch { first_offset: 0, last_offset: 1, acknowledge_types: vec![REJECT] };
        let rejected = call(&mut alice, 2, &fetch(1, vec![rejection])).await;
        assert_eq!(rejected.responses[0].partitions[0].acknowledge_error_code, 0);
        test_node::soon("the node creates the dead-letter topic", || exists(&machine, "dlq.g")).await;
        // A revoked right also stops a session that names no topic any more.
        add_acls(&mut admin, "alice", Permission::Deny, &[(Read, Topic, "t")]).await;
        call(&mut admin, 9, &test_node::produce("t", -1, test_node::records(2))).await;
        let denied =
            call(&mut alice, 2, &ShareFetchRequest { topics: Vec::new(), ..fetch(2, Vec::new()) }).await;
        let partition = &denied.responses[0].partitions[0];
        assert_eq!(
            (partition.error_code, partition.acquired_records.len()),
            (ErrorCode::TopicAuthorizationFailed.code(), 0)
        );
    });
}

#[test]
fn a_transaction_needs_no_rights_on_the_cluster() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let acls =
            [(Write, TransactionalId, "x"), (Write, Topic, "t"), (Read, Topic, "t"), (Read, Group, "g")];
        allow(&mut admin, "alice", &acls).await;
        let mut alice = connect(&machine, ALICE).await;
        find_coordinator(&mut alice, 0, "g").await;
        find_coordinator(&mut alice, 1, "x").await;
        let init = InitProducerIdRequest::default()
            .with_transactional_id(Some(text("x").into()))
            .with_transaction_timeout_ms(60_000);
        let producer = call_until(&mut alice, 5, &init, |response| response.error_code == 0).await;
        let (producer_id, producer_epoch) = (producer.producer_id, producer.producer_epoch);
        let mut batch = BatchBuilder::new(0).producer(producer_id.0, producer_epoch, 0).transactional();
        batch.append(1_700_000_000_000, None, Some(b"value"));
        let produce =
            test_node::produce("t", -1, batch.finish()).with_transactional_id(Some(text("x").into()));
        assert_eq!(call(&mut alice, 12, &produce).await.responses[0].partition_responses[0].error_code, 0);
        let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: 7, ..Default::default() }];
        let commit = TxnOffsetCommitRequest {
            transactional_id: text("x").into(),
            group_id: text("g").into(),
            producer_id,
            producer_epoch,
            topics: vec![TxnOffsetCommitRequestTopic { name: name("t"), partitions, ..Default::default() }],
            ..TxnOffsetCommitRequest::default()
        };
        call_until(&mut alice, 5, &commit, |response| response.topics[0].partitions[0].error_code == 0).await;
        let end = EndTxnRequest::default()
            .with_transactional_id(text("x").into())
            .with_producer_id(producer_id)
            .with_producer_epoch(producer_epoch)
            .with_committed(true);
        assert_eq!(call(&mut alice, 5, &end).await.error_code, 0);
        // The offset becomes visible when the node has written the markers.
        let fetch = OffsetFetchRequest { group_id: text("g").into(), topics: None, ..Default::default() };
        let fetched = call_until(&mut alice, 7, &fetch, |response| !response.topics.is_empty()).await;
        assert_eq!(fetched.topics[0].partitions[0].committed_offset, 7);
    });
}

/// CVE-2023-50976 (Redpanda): these requests were served without authorization. compat-tests/test_authorization.py covers every version.
#[test]
fn a_client_without_acls_cannot_end_a_transaction_or_create_the_coordinators_topics() {
    on_a_node_with(SECURED, |machine, _admin| async move {
        let mut bob = connect(&machine, BOB).await;
        let denied = ErrorCode::TransactionalIdAuthorizationFailed.code();
        let end = EndTxnRequest::default().with_transactional_id(text("x").into());
        assert_eq!(call(&mut bob, 5, &end).await.error_code, denied);
        let add =
            crate::schema::api::AddOffsetsToTxnRequest::default().with_transactional_id(text("x").into());
        assert_eq!(call(&mut bob, 4, &add).await.error_code, denied);
        let find = FindCoordinatorRequest::default().with_key_type(1).with_key(text("x"));
        assert_eq!(call(&mut bob, 2, &find).await.error_code, denied);
        assert!(!exists(&machine, "__consumer_offsets") && !exists(&machine, "__transaction_state"));
    });
}

#[test]
fn rejections_hide_the_clients_of_other_users() {
    on_a_node_with(SECURED, |machine, mut admin| async move {
        let acls = [(Describe, Topic, "t"), (DescribeConfigs, Topic, "t"), (Describe, Group, "g")];
        allow(&mut admin, "alice", &acls).await;
        allow(&mut admin, "bob", &acls).await;
        for (kind, resource, api) in [
            (Topic, "t", "Fetch"),
            (Topic, "t", "Produce"),
            (Group, "g", "JoinGroup"),
            (Group, "hidden", "JoinGroup"),
        ] {
            let rejection = ListedRejection {
                resource_type: kind as i8,
                resource_name: resource.to_owned(),
                request: api.to_owned(),
                principal: "User:bob".to_owned(),
                client_id: "shop".to_owned(),
                host: "127.0.0.7".to_owned(),
                detail: "why".to_owned(),
                ..ListedRejection::default()
            };
            machine.node().expect("the node runs").reception.security.rejections.record(rejection, false);
        }
        for (port, count, client_texts, [topic_detail, group_detail]) in [
            (ALICE, 3, ["", "", ""], ["", ""]),
            (BOB, 3, ["", "shop", "127.0.0.7"], ["why", ""]),
            (PORT, 4, ["User:bob", "shop", "127.0.0.7"], ["why", "why"]),
        ] {
            let (mut client, request) = (connect(&machine, port).await, ListRejectionsRequest::default());
            let response = call_until(&mut client, 0, &request, |it| it.rejections.len() == count).await;
            for it in response.rejections {
                assert_eq!(it.detail, if it.resource_name == "t" { topic_detail } else { group_detail });
                assert_eq!([it.principal, it.client_id, it.host], client_texts);
            }
        }
    });
}
