//! Client quotas on a node in virtual time: throttle times, muting and connection rates.
#![allow(clippy::unwrap_used)]

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::{BufMut, BytesMut};
use futures_util::future::join_all;
use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, timeout};

use super::test_node::{
    append, long_poll, make_topic, name, on_a_node, on_a_node_with, produce, records, soon,
};
use crate::api::stats::{ConnectionStats, RequestStats};
use crate::api::{Answer, ConnectionInfo, ListenerInfo, Part, registry};
use crate::coordinator::routing::SHARE_GROUP_STATE;
use crate::coordinator::share::command::{Initialize, Of};
use crate::schema::api::alter_client_quotas_request::{EntityData, EntryData, OpData};
use crate::schema::api::create_partitions_request::CreatePartitionsTopic;
use crate::schema::api::create_topics_request::CreatableTopic;
use crate::schema::api::share_fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::{
    AlterClientQuotasRequest, ApiVersionsRequest, CreatePartitionsRequest, CreateTopicsRequest,
    DeleteTopicsRequest, FetchRequest, FetchResponse, MetadataRequest, ProduceRequest, ShareFetchRequest,
};
use crate::schema::layout::{Kind, StructLayout};
use crate::schema::{requests, responses};
use crate::security::NodeSecurity;
use crate::security::quota::ClientQuotas;
use crate::sim::client::Client;
use crate::sim::cluster_options::ClusterOptions;
use crate::sim::net::SimNet;
use crate::sim::node::{Machine, PORT, host_name};
use crate::types::{ErrorCode, NodeId, Rng};
use crate::wire::header::{decode_response, encode_request};
use crate::wire::records::BatchBuilder;
use crate::wire::{guard, versions};

/// The quotas of the tests are for this client id, unless they say otherwise.
const APP: &str = "client-id=app";

/// Sets a quota of an entity such as `user=alice,client-id`, where a type without a name is the default.
async fn set_quota(admin: &mut Client, entity: &str, key: &'static str, value: f64) {
    let text = |text: &str| StrBytes::from_string(text.to_owned());
    let part = |part: &str| {
        let (kind, name) = part.split_once('=').map_or((part, None), |(kind, name)| (kind, Some(name)));
        EntityData::default().with_entity_type(text(kind)).with_entity_name(name.map(text))
    };
    let op = OpData::default().with_key(text(key)).with_value(value);
    let entry = EntryData::default().with_entity(entity.split(',').map(part).collect()).with_ops(vec![op]);
    let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
    assert_eq!(admin.call(1, &request).await.unwrap().entries[0].error_code, 0);
}

async fn connect(machine: &Machine, client_id: &'static str) -> Client {
    let mut client =
        Client::connect(&machine.net, PORT).await.unwrap().with_patience(Duration::from_secs(100));
    client.id = client_id;
    client
}

fn batch_of(bytes: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    batch.append(1_700_000_000_000, None, Some(&vec![7; bytes]));
    batch.finish()
}

/// The virtual time in milliseconds until the next request of `client` gets its response.
async fn muted_for(client: &mut Client) -> i32 {
    let start = Instant::now();
    client.call(0, &ApiVersionsRequest::default()).await.unwrap();
    start.elapsed().as_millis() as i32
}

#[track_caller]
fn assert_within(millis: i32, range: RangeInclusive<i32>) {
    assert!(range.contains(&millis), "{millis} ms are not within {range:?}");
}

#[test]
fn a_producer_over_its_quota_gets_its_response_at_once_and_is_muted() {
    on_a_node(|machine, mut admin| async move {
        set_quota(&mut admin, APP, "producer_byte_rate", 1000.0).await;
        let mut client = connect(&machine, "app").await;
        let request = produce("t", -1, batch_of(20_000));
        let request_bytes = client.encode(9, &request).unwrap().len() as i32 - 4;
        let start = Instant::now();
        let response = client.call(9, &request).await.unwrap();
        assert!(start.elapsed() < Duration::from_secs(1));
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        assert_eq!(response.throttle_time_ms, request_bytes - 10_000);
        assert_eq!(admin.call(9, &request).await.unwrap().throttle_time_ms, 0, "another client id");
        assert_within(muted_for(&mut client).await, 9_000..=11_000);
        assert_within(muted_for(&mut client).await, 0..=500);
    });
}

#[test]
fn the_most_specific_quota_applies() {
    on_a_node(|machine, mut admin| async move {
        let request = produce("t", 1, batch_of(1000));
        for (entity, rate) in [("client-id", 10.0), ("user", 1e9), ("user=ANONYMOUS,client-id=app", 10.0)] {
            set_quota(&mut admin, entity, "producer_byte_rate", rate).await;
            let response = connect(&machine, "app").await.call(9, &request).await.unwrap();
            assert_eq!(response.throttle_time_ms > 0, rate == 10.0, "{entity}");
        }
    });
}

#[test]
fn pipelined_produces_wait_for_the_mute_and_survive_the_close_of_their_client() {
    for acks in [0, -1] {
        on_a_node(|machine, mut admin| async move {
            set_quota(&mut admin, APP, "producer_byte_rate", 1000.0).await;
            let partition = machine.node().unwrap().broker.replicas.partition("t", 0).unwrap();
            let mut client = connect(&machine, "app").await;
            let first = client.send(9, &produce("t", acks, batch_of(20_000))).await.unwrap();
            client.send(9, &produce("t", acks, records(1))).await.unwrap();
            if acks != 0 {
                assert!(client.receive::<ProduceRequest>(9, first).await.unwrap().throttle_time_ms > 0);
            }
            let _still_open = (acks != 0).then_some(client);
            sleep(Duration::from_secs(9)).await;
            assert_eq!(append(&partition, &records(1)), 1, "only the first produce is appended");
            sleep(Duration::from_secs(3)).await;
            assert_eq!(append(&partition, &records(1)), 3, "the second follows the mute");
        });
    }
}

#[test]
fn a_muted_connection_neither_outlives_its_client_nor_delays_a_shutdown() {
    on_a_node(|mut machine, mut admin| async move {
        set_quota(&mut admin, APP, "producer_byte_rate", 1.0).await;
        let (mut gone, mut waiting) = (connect(&machine, "app").await, connect(&machine, "app").await);
        for client in [&mut gone, &mut waiting] {
            let response = client.call(9, &produce("t", 1, batch_of(20_000))).await.unwrap();
            assert!(response.throttle_time_ms > 3_600_000);
        }
        waiting.send(9, &produce("t", 1, records(1))).await.unwrap();
        drop(gone);
        let limits = &machine.node().unwrap().reception.limits;
        soon("two are connected", || limits.connections() == 2).await;
        timeout(Duration::from_secs(2), machine.stop()).await.expect("nothing waits for the mute").unwrap();
    });
}

fn fetched_bytes(response: &FetchResponse) -> usize {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.records.as_ref().map_or(0, |records| records.len())).sum()
}

#[test]
fn a_throttled_fetch_is_empty_and_keeps_its_session_consistent() {
    on_a_node(|machine, mut admin| async move {
        set_quota(&mut admin, APP, "consumer_byte_rate", 1000.0).await;
        let partition = machine.node().unwrap().broker.replicas.partition("t", 0).unwrap();
        let batch = batch_of(6000);
        for _ in 0..5 {
            append(&partition, &batch);
        }
        let mut client = connect(&machine, "app").await;
        let full = long_poll().with_session_epoch(0);
        let first = client.call(12, &full).await.unwrap();
        assert_eq!(first.throttle_time_ms, 0);
        assert_within(fetched_bytes(&first) as i32, batch.len() as i32..=10_000);
        let next = |epoch| {
            let request = FetchRequest::default().with_max_bytes(1 << 20);
            request.with_session_id(first.session_id).with_session_epoch(epoch)
        };

        let throttled = client.call(12, &next(1)).await.unwrap();
        assert!(throttled.throttle_time_ms > 0 && throttled.responses.is_empty(), "{throttled:?}");
        assert_eq!((throttled.error_code, throttled.session_id), (0, first.session_id));
        let other = connect(&machine, "app").await.call(12, &full).await.unwrap();
        assert_eq!(
            (other.session_id, other.responses.len()),
            (0, 0),
            "a throttled full fetch gets no session"
        );
        assert!(
            other.throttle_time_ms < throttled.throttle_time_ms + 1000,
            "withheld bytes are not recorded"
        );
        assert_within(
            muted_for(&mut client).await,
            throttled.throttle_time_ms - 1000..=throttled.throttle_time_ms + 500,
        );

        sleep(Duration::from_secs(11)).await;
        let resumed = client.call(12, &next(2)).await.unwrap();
        assert_eq!((resumed.error_code, resumed.throttle_time_ms), (0, 0));
        assert_eq!(fetched_bytes(&resumed), fetched_bytes(&first));
    });
}

#[test]
fn a_share_fetch_draws_on_the_fetch_quota_and_acquires_nothing_while_throttled() {
    on_a_node(|machine, mut admin| async move {
        set_quota(&mut admin, APP, "consumer_byte_rate", 1000.0).await;
        make_topic(&mut admin, SHARE_GROUP_STATE).await;
        let broker = &machine.node().unwrap().broker;
        let partition = broker.replicas.partition("t", 0).unwrap();
        let state = (partition.topic_id(), 0, Initialize { state_epoch: 1, start_offset: 0 });
        broker.share.states().initialize(Of { group: Arc::from("g"), partitions: vec![state] }).await;
        for _ in 0..2 {
            append(&partition, &batch_of(30_000));
        }
        let fetch = async |client_id, member| {
            let request = ShareFetchRequest {
                group_id: Some(GroupId(StrBytes::from_static_str("g"))),
                member_id: Some(StrBytes::from_static_str(member)),
                max_wait_ms: 1000,
                min_bytes: 1,
                max_bytes: 1 << 20,
                max_records: 500,
                batch_size: 500,
                topics: vec![FetchTopic {
                    topic_id: partition.topic_id().0,
                    partitions: vec![FetchPartition::default()],
                }],
                ..ShareFetchRequest::default()
            };
            let mut client = connect(&machine, client_id).await;
            let response = client.call(2, &request).await.unwrap();
            let acquired =
                response.responses.iter().flat_map(|it| &it.partitions).flat_map(|it| &it.acquired_records);
            let acquired: Vec<_> =
                acquired.map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect();
            (client, response.throttle_time_ms, acquired)
        };
        let (_first, throttle_ms, acquired) = fetch("app", "a").await;
        assert_within(throttle_ms, 19_000..=21_000);
        assert_eq!(acquired, [(0, 0, 1)]);
        let (_second, throttle_ms, acquired) = fetch("app", "b").await;
        assert!(throttle_ms > 0 && acquired.is_empty(), "{acquired:?}");
        assert_eq!(fetch("other", "c").await.2, [(1, 1, 1)]);
    });
}

/// A request with zeros, empty strings and empty arrays.
fn put_minimal(out: &mut BytesMut, layout: &StructLayout, version: i16, is_flexible: bool) {
    for field in
        layout.fields.iter().filter(|field| field.versions.has(version) && !field.tagged.has(version))
    {
        match field.kind {
            Kind::Int16 if field.name == "acks" => out.put_i16(1),
            Kind::Int32 if field.name == "replica_id" => out.put_i32(-1),
            Kind::Struct(_) if field.nullable.has(version) => out.put_i8(-1),
            Kind::Struct(inner) => put_minimal(out, inner, version, is_flexible),
            Kind::String | Kind::Bytes | Kind::Records | Kind::Array(_) if is_flexible => out.put_u8(1),
            Kind::String => out.put_i16(0),
            Kind::Bytes | Kind::Records | Kind::Array(_) => out.put_i32(0),
            fixed => out.put_bytes(0, fixed.fixed_size().unwrap()),
        }
    }
    if is_flexible {
        out.put_u8(0);
    }
}

/// Returns the `throttle_time_ms` of the response to a minimal request, if it has the field, and whether the connection is muted.
async fn throttle_of(
    machine: &Machine,
    connection: &Arc<ConnectionInfo>,
    key: i16,
    version: i16,
) -> (Option<i32>, bool) {
    let (api, mut frame) = (versions::known(key).unwrap(), BytesMut::new());
    encode_request(&mut frame, api, version, 1, Some("app"));
    put_minimal(&mut frame, requests::layout(key).unwrap().body, version, api.flexible.has(version));
    let response = match registry::begin(&machine.node().unwrap().broker, connection, frame.freeze()) {
        Answer::Ready(response) => response,
        Answer::Later { answer, .. } => answer.await.unwrap(),
        Answer::Nothing => panic!("{} v{version} has no response", api.name),
        Answer::Close(why) => panic!("{} v{version}: {why}", api.name),
    };
    let mut whole = BytesMut::new();
    for part in response.into_parts() {
        let Part::Bytes(bytes) = part else { panic!("no records are fetched") };
        whole.put(bytes);
    }
    let mut body = whole.freeze().slice(4..);
    decode_response(&mut body, api.response_header_version(version)).unwrap();
    guard::check_response(key, version, &body, &guard::Limits::default()).unwrap();
    let at = guard::field_offset(responses::layout(key).unwrap(), version, &body, "throttle_time_ms");
    let throttle_ms = at.map(|at| i32::from_be_bytes(*body[at..].first_chunk().unwrap()));
    (throttle_ms, connection.throttling.take_mute().is_some())
}

/// A connection of `security_protocol` whose client exceeds its request quota with any request.
async fn over_request_quota(
    machine: &Machine,
    admin: &mut Client,
    security_protocol: i16,
    is_controller: bool,
) -> Arc<ConnectionInfo> {
    set_quota(admin, APP, "request_percentage", 1e-9).await;
    let quotas = Arc::<ClientQuotas>::default();
    quotas.update(&machine.node().unwrap().image());
    let listener = ListenerInfo {
        name: "PLAINTEXT".into(),
        security_protocol,
        is_controller,
        principal: "User:ANONYMOUS".into(),
    };
    let security = Arc::new(NodeSecurity { quotas, ..NodeSecurity::default() });
    let mut connection =
        ConnectionInfo::secured(Arc::new(listener), ([127, 0, 0, 1], 1).into(), security, Arc::default());
    let stats = Arc::new(RequestStats::new(crate::types::Rng::new(1)));
    connection.stats = Some(Arc::new(ConnectionStats::new(&stats, &connection.listener.name)));
    Arc::new(connection)
}

#[test]
fn every_api_reports_the_request_throttle_at_every_version_unless_it_is_exempt() {
    on_a_node(|machine, mut admin| async move {
        let connection = over_request_quota(&machine, &mut admin, 0, false).await;
        let mut reported = 0;
        for entry in registry::APIS.iter().filter(|entry| connection.listener.serves(entry.on)) {
            for version in entry.versions.clone() {
                let is_exempt =
                    matches!((entry.key, version), (17 | 27 | 36 | 83..=87, _) | (18, 5..) | (24, 4..));
                let (throttle_ms, is_muted) = throttle_of(&machine, &connection, entry.key, version).await;
                let what = format!("key {} v{version}", entry.key);
                assert_eq!(is_muted, !is_exempt, "{what}");
                let fields = responses::layout(entry.key).unwrap().body.fields;
                let has_field =
                    fields.iter().any(|it| it.name.contains("throttle") && it.versions.has(version));
                assert_eq!(throttle_ms, has_field.then_some(if is_exempt { 0 } else { 1000 }), "{what}");
                reported += usize::from(throttle_ms == Some(1000));
            }
        }
        assert!(reported > 200, "{reported}");
    });
}

#[test]
fn requests_before_the_login_are_not_charged() {
    on_a_node(|machine, mut admin| async move {
        let connection = over_request_quota(&machine, &mut admin, 2, false).await;
        assert_eq!(throttle_of(&machine, &connection, 18, 3).await, (Some(0), false));
        connection.authenticated.set(crate::security::Principal::user("alice")).unwrap();
        assert_eq!(throttle_of(&machine, &connection, 18, 3).await, (Some(1000), true));
    });
}

#[test]
fn the_request_quota_mutes_but_spares_acks_0_and_followers() {
    on_a_node(|machine, mut admin| async move {
        set_quota(&mut admin, APP, "request_percentage", 1e-9).await;
        let mut client = connect(&machine, "app").await;
        client.send(9, &produce("t", 0, records(1))).await.unwrap();
        let start = Instant::now();
        let follower = long_poll().with_max_wait_ms(0).with_replica_id(2.into());
        assert_eq!(client.call(12, &follower).await.unwrap().throttle_time_ms, 0);
        assert_eq!(client.call(12, &MetadataRequest::default()).await.unwrap().throttle_time_ms, 1000);
        assert_within(start.elapsed().as_millis() as i32, 0..=500);
        let fetched = client.call(12, &long_poll()).await.unwrap();
        assert_eq!((fetched.throttle_time_ms, fetched.responses.len()), (1000, 0));
        assert_within(start.elapsed().as_millis() as i32, 1000..=1500);
        let versions = client.call(3, &ApiVersionsRequest::default()).await.unwrap();
        assert_eq!(versions.throttle_time_ms, 1000, "a field behind an array");
    });
}

#[test]
fn a_fetch_that_claims_to_be_a_follower_without_cluster_action_is_throttled() {
    let authorizer = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer";
    on_a_node_with(&[authorizer, "allow.everyone.if.no.acl.found=true"], |machine, mut admin| async move {
        set_quota(&mut admin, APP, "request_percentage", 1e-9).await;
        // Any ACL of the cluster closes it to the other principals.
        let acl = crate::schema::api::create_acls_request::AclCreation::default()
            .with_resource_type(4)
            .with_resource_name(StrBytes::from_static_str("kafka-cluster"))
            .with_resource_pattern_type(3)
            .with_principal(StrBytes::from_static_str("User:broker"))
            .with_host(StrBytes::from_static_str("*"))
            .with_operation(2)
            .with_permission_type(3);
        let create = crate::schema::api::CreateAclsRequest::default().with_creations(vec![acl]);
        assert_eq!(admin.call(3, &create).await.unwrap().results[0].error_code, 0);
        let follower = long_poll().with_max_wait_ms(0).with_replica_id(2.into());
        let mut client = connect(&machine, "app").await;
        assert_eq!(client.call(12, &follower).await.unwrap().throttle_time_ms, 1000);
    });
}

/// Creates topics with these numbers of partitions, and returns the error codes by topic name and the throttle time.
async fn create(client: &mut Client, version: i16, topics: &[(&str, i32)]) -> (Vec<i16>, i32) {
    let topic = |&(topic, partitions): &(&str, i32)| {
        CreatableTopic::default()
            .with_name(name(topic))
            .with_num_partitions(partitions)
            .with_replication_factor(1)
    };
    let request = CreateTopicsRequest::default().with_topics(topics.iter().map(topic).collect());
    let mut response = client.call(version, &request).await.unwrap();
    response.topics.sort_by(|a, b| a.name.cmp(&b.name));
    (response.topics.iter().map(|topic| topic.error_code).collect(), response.throttle_time_ms)
}

#[test]
fn the_mutation_quota_rejects_new_versions_and_throttles_old_ones() {
    on_a_node(|machine, mut admin| async move {
        set_quota(&mut admin, APP, "controller_mutation_rate", 0.1).await;
        let (exceeded, exists) =
            (ErrorCode::ThrottlingQuotaExceeded.code(), ErrorCode::TopicAlreadyExists.code());
        let app = async || connect(&machine, "app").await;
        let invalid = vec![ErrorCode::InvalidTopicException.code()];
        assert_eq!(create(&mut app().await, 7, &[("?", 50)]).await, (invalid, 0), "failures are free");

        let mut client = app().await;
        let (errors, throttle_ms) = create(&mut client, 6, &[("a", 4), ("b", 1), ("t", 1)]).await;
        assert_eq!(errors, [0, exceeded, exists]);
        assert_within(throttle_ms, 27_000..=29_000);

        let grow = CreatePartitionsTopic::default().with_name(name("t")).with_count(2).with_assignments(None);
        let grow = CreatePartitionsRequest::default().with_topics(vec![grow]);
        let delete = DeleteTopicsRequest::default().with_topic_names(vec![name("a")]);
        let response = app().await.call(3, &grow).await.unwrap();
        assert_eq!(response.results[0].error_code, exceeded);
        assert_within(response.throttle_time_ms, 25_000..=29_000);
        let response = app().await.call(5, &delete).await.unwrap();
        assert_eq!(response.responses[0].error_code, exceeded);
        assert_within(response.throttle_time_ms, 25_000..=29_000);

        let (errors, throttle_ms) = create(&mut app().await, 5, &[("b", 1)]).await;
        assert_eq!(errors, [0]);
        assert_within(throttle_ms, 35_000..=39_000);
        let response = app().await.call(2, &grow).await.unwrap();
        assert_eq!(response.results[0].error_code, 0);
        assert_within(response.throttle_time_ms, 45_000..=49_000);
        let response = app().await.call(4, &delete).await.unwrap();
        assert_eq!(response.responses[0].error_code, 0);
        assert_within(response.throttle_time_ms, 85_000..=89_000);
        assert_within(muted_for(&mut client).await, 24_000..=29_500);
    });
}

#[tokio::test(start_paused = true)]
async fn a_broker_mutes_for_the_controllers_throttle_and_replication_is_exempt() {
    let mut options = ClusterOptions::from_seed(1);
    (options.nodes, options.controllers) = (2, 1);
    let net = SimNet::new(Rng::new(3), 5);
    let machine = |id: NodeId| {
        Machine::in_cluster(&options, id, "4L6g3nShT-eMCtK--X86sw", &net, Rng::new(id.unsigned_abs().into()))
    };
    let mut machines: Vec<Machine> = (1..=2).map(machine).collect();
    for started in join_all(machines.iter_mut().map(Machine::start)).await {
        started.unwrap();
    }
    let clients = net.host("client");
    let connect_to = async |node: NodeId, client_id| {
        let mut client = Client::connect_to(&clients, &host_name(node), PORT).await.unwrap();
        client.id = client_id;
        client
    };
    let mut admin = connect_to(2, "admin").await;
    set_quota(&mut admin, APP, "controller_mutation_rate", 0.1).await;
    let mut client = connect_to(2, "app").await;
    let (errors, throttle_ms) = create(&mut client, 7, &[("a", 3), ("b", 1)]).await;
    assert_eq!(errors, [0, ErrorCode::ThrottlingQuotaExceeded.code()]);
    assert_within(throttle_ms, 17_000..=19_000);
    assert_within(muted_for(&mut client).await, throttle_ms - 500..=throttle_ms + 500);

    // The nodes are anonymous too, so this quota would starve the follower.
    set_quota(&mut admin, "user", "consumer_byte_rate", 1.0).await;
    let topic =
        CreatableTopic::default().with_name(name("t")).with_num_partitions(1).with_replication_factor(2);
    let created = admin.call(7, &CreateTopicsRequest::default().with_topics(vec![topic])).await.unwrap();
    assert_eq!(created.topics[0].error_code, 0);
    let partition = || Arc::clone(machines[1].node().unwrap().image().topics().partition("t", 0).unwrap());
    let mut producer = connect_to(partition().leader, "producer").await;
    sleep(Duration::from_secs(1)).await;
    let response = producer.call(9, &produce("t", -1, batch_of(20_000))).await.unwrap();
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(partition().isr.len(), 2);
}

#[test]
fn connections_over_the_rate_of_their_address_are_held_and_closed() {
    on_a_node_with(
        &["quota.window.num=2", "quota.window.size.seconds=60"],
        |machine, mut admin| async move {
            set_quota(&mut admin, "ip", "connection_creation_rate", 1.0).await;
            let start = Instant::now();
            let mut clients = Vec::new();
            while start.elapsed() < Duration::from_secs(30) {
                let mut client = connect(&machine, "app").await;
                let connected = Instant::now();
                if client.call(0, &ApiVersionsRequest::default()).await.is_err() {
                    assert!(clients.len() >= 60, "{}", clients.len());
                    assert_within(connected.elapsed().as_millis() as i32, 1..=1500);
                    assert_within(muted_for(&mut clients[0]).await, 0..=500);
                    return;
                }
                clients.push(client);
            }
            panic!("{} connections were served", clients.len());
        },
    );
}

#[test]
fn connections_over_the_rate_of_the_listener_are_delayed() {
    for key in ["max.connection.creation.rate", "listener.name.plaintext.max.connection.creation.rate"] {
        on_a_node_with(&[&format!("{key}=1")], |machine, _admin| async move {
            let start = Instant::now();
            for _ in 0..30 {
                muted_for(&mut connect(&machine, "app").await).await;
            }
            assert_within(start.elapsed().as_millis() as i32, 10_000..=30_000);
        });
    }
}
