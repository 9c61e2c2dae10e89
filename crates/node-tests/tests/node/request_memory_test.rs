use std::time::Duration;

use bytes::{Buf as _, Bytes};
use kafka_protocol::messages::{GroupId, TransactionalId};
use kafka_protocol::protocol::{Request, StrBytes};
use tokio::time::{sleep, timeout};

use super::Node;
use super::test_node::{
    AN_HOUR_MS, connection_info, long_poll, make_synced_topic, make_topic, on_a_node, on_a_node_with,
    open_listener, produce, records, soon,
};
use crate::api::{Answer, LargeRequests, Wait, registry};
use crate::coordinator::routing::TRANSACTION_STATE;
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::{
    ApiVersionsRequest, DescribeGroupsRequest, FindCoordinatorRequest, JoinGroupRequest, ProduceRequest,
    ShareFetchRequest,
};
use crate::server::RequestMemory;
use crate::sim::client::Client;
use crate::sim::node::{CONTROLLER_PORT, Machine, PORT};
use crate::types::ErrorCode;
use crate::wire::compress::{Codec, Compression};
use crate::wire::records::BatchBuilder;

/// Where there is room for one request.
const NARROW: u16 = 9999;

/// Opens another listener, whose requests find room only while there is none: any has more than one byte.
async fn open_narrow(machine: &Machine, node: &Node) {
    open_listener(machine, node, NARROW, RequestMemory::new(1), None).await;
}

#[test]
fn a_produce_that_has_taken_all_the_memory_is_answered() {
    on_a_node(|machine, mut admin| async move {
        open_narrow(&machine, machine.node().expect("the node runs")).await;
        // Its produces wait for the disk.
        make_synced_topic(&mut admin, "synced").await;
        let mut client = Client::connect(&machine.net, NARROW).await.expect("a connection");
        for _ in 0..3 {
            let answer = client.call(9, &produce("synced", -1, records(1))).await.expect("an answer");
            assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);
        }
    });
}

#[test]
fn requests_that_wait_for_others_keep_nobody_from_being_read() {
    on_a_node(|machine, _admin| async move {
        let node = machine.node().expect("the node runs");
        open_narrow(&machine, node).await;
        let mut waiting = Client::connect(&machine.net, NARROW).await.expect("a connection");
        waiting.send(12, &long_poll()).await.expect("sent");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        soon("the fetch waits", || partition.waiting_fetches() == 1).await;
        let mut other = Client::connect(&machine.net, NARROW).await.expect("a connection");
        other.call(0, &ApiVersionsRequest::default()).await.expect("an answer");
    });
}

#[test]
fn produces_that_wait_keep_nobody_from_being_read() {
    on_a_node(|machine, mut admin| async move {
        open_narrow(&machine, machine.node().expect("the node runs")).await;
        make_synced_topic(&mut admin, "synced").await;
        sleep(Duration::from_secs(1)).await;
        machine.slow_disk(Some(1000 * u64::from(AN_HOUR_MS.unsigned_abs())));
        let mut waiting = Client::connect(&machine.net, NARROW).await.expect("a connection");
        waiting.send(9, &produce("synced", -1, records(1))).await.expect("sent");
        sleep(Duration::from_secs(1)).await;
        // It might be a follower that has to say how far it is.
        let mut other = Client::connect(&machine.net, NARROW).await.expect("a connection");
        let answer = timeout(Duration::from_secs(1), other.call(0, &ApiVersionsRequest::default())).await;
        answer.expect("it is read at once").expect("an answer");
    });
}

/// Begins a request as its connection does, and keeps hold of its bytes.
fn begin<R: Request>(node: &Node, client: &Client, version: i16, request: &R) -> (Bytes, Answer) {
    let mut bytes = client.encode(version, request).expect("a request");
    bytes.advance(4);
    let frame = bytes.freeze();
    (frame.clone(), registry::begin(&node.broker, &connection_info(), frame))
}

#[test]
fn a_produce_that_waits_has_given_its_bytes_back() {
    on_a_node(|machine, mut admin| async move {
        make_synced_topic(&mut admin, "synced").await;
        let node = machine.node().expect("the node runs");
        let (frame, begun) = begin(node, &admin, 9, &produce("synced", -1, records(1)));
        let Answer::Later { answer, .. } = begun else { panic!("it waits for the disk") };
        assert!(frame.is_unique());
        assert!(answer.await.is_some());
    });
}

#[test]
fn a_fetch_that_waits_has_given_its_bytes_back() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        let (frame, begun) = begin(node, &client, 12, &long_poll());
        let Answer::Later { answer: _waits, .. } = begun else { panic!("it waits for records") };
        assert!(frame.is_unique());
    });
}

#[test]
fn a_member_that_waits_for_others_has_given_its_bytes_back() {
    on_a_node(|machine, mut client| async move {
        let node = machine.node().expect("the node runs");
        let find = FindCoordinatorRequest::default().with_key("g".into());
        let protocol = JoinGroupRequestProtocol::default().with_name("range".into());
        let join = JoinGroupRequest::default()
            .with_group_id(GroupId("g".into()))
            .with_session_timeout_ms(10_000)
            .with_rebalance_timeout_ms(10_000)
            .with_protocol_type("consumer".into())
            .with_protocols(vec![protocol]);
        for _ in 0..1000 {
            client.call(2, &find).await.expect("an answer");
            let (frame, begun) = begin(node, &client, 3, &join);
            let Answer::Later { mut answer, .. } = begun else { panic!("a coordinator is asked") };
            // One that is not ready yet says so at once.
            if timeout(Duration::from_millis(1), &mut answer).await.is_err() {
                assert!(frame.is_unique());
                return;
            }
            sleep(Duration::from_millis(1)).await;
        }
        panic!("it never waits");
    });
}

#[test]
fn clients_that_have_taken_all_the_memory_do_not_keep_nodes_from_being_heard() {
    let narrow = ["socket.request.max.bytes=100000", "queued.max.request.bytes=100000"];
    on_a_node_with(&narrow, |machine, _admin| async move {
        let broker = &machine.node().expect("the node runs").broker;
        // Those of the clients wait for it.
        let _under_way = broker.large_requests.take(LargeRequests::ALLOWED);
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId("g".into()); 25_000]);
        let mut greedy = Vec::new();
        for _ in 0..2 {
            let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
            client.send(4, &request).await.expect("sent");
            greedy.push(client);
        }
        sleep(Duration::from_secs(1)).await;
        let mut node = Client::connect(&machine.net, CONTROLLER_PORT).await.expect("a connection");
        let answer = timeout(Duration::from_secs(1), node.call(0, &ApiVersionsRequest::default())).await;
        answer.expect("it is read at once").expect("an answer");
    });
}

#[test]
fn what_controllers_send_each_other_may_be_larger_than_what_clients_send() {
    on_a_node_with(&["socket.request.max.bytes=1000"], |machine, mut client| async move {
        let client_software_name = StrBytes::from_string("x".repeat(2000));
        let large = ApiVersionsRequest { client_software_name, ..ApiVersionsRequest::default() };
        assert!(client.call(3, &large).await.is_err(), "it is too large for a client");
        let mut node = Client::connect(&machine.net, CONTROLLER_PORT).await.expect("a connection");
        node.call(3, &large).await.expect("an answer");
    });
}

/// The records of a batch that needs memory from a pool.
const COUNTED_RECORDS: usize = 2000;

/// A request other than Produce that needs memory from a pool.
fn counted_request() -> ApiVersionsRequest {
    let client_software_name = StrBytes::from_string("x".repeat(20_000));
    ApiVersionsRequest { client_software_name, ..ApiVersionsRequest::default() }
}

/// A batch that needs memory from a pool, and the large queue for its decompression.
fn expensive_batch() -> Vec<u8> {
    let mut batch = BatchBuilder::new(0).compression(Compression::new(Codec::Gzip));
    batch.append(1_700_000_000_000, None, Some(&vec![0; 20 << 20]));
    batch.finish()
}

/// Sends `request` on a new connection to the narrow listener.
async fn send_narrow<R: Request>(machine: &Machine, version: i16, request: &R) -> (Client, i32) {
    let mut client = Client::connect(&machine.net, NARROW).await.expect("a connection");
    let id = client.send(version, request).await.expect("sent");
    sleep(Duration::from_millis(50)).await;
    (client, id)
}

async fn produce_error((mut client, id): (Client, i32), version: i16) -> i16 {
    let response = timeout(Duration::from_secs(5), client.receive::<ProduceRequest>(version, id)).await;
    response.expect("a response in time").expect("a response").responses[0].partition_responses[0].error_code
}

#[test]
fn a_batch_that_waits_for_a_silent_coordinator_gives_its_memory_to_others() {
    on_a_node(|machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        open_narrow(&machine, node).await;
        make_topic(&mut admin, TRANSACTION_STATE).await;
        node.broker
            .txn_verifier
            .coordinate_here(std::sync::Arc::new(|_, _, _| Box::pin(std::future::pending())));
        let mut batch = BatchBuilder::new(0).producer(7, 0, 0).transactional();
        batch.append(1_700_000_000_000, None, Some(&[0; 20_000]));
        let first = produce("t", -1, batch.finish()).with_transactional_id(Some(TransactionalId("x".into())));
        let waiting = send_narrow(&machine, 12, &first).await;
        let other = send_narrow(&machine, 9, &produce("t", -1, records(COUNTED_RECORDS))).await;
        assert_eq!(produce_error(other, 9).await, 0);
        assert_eq!(produce_error(waiting, 12).await, ErrorCode::NotEnoughReplicas.code());
    });
}

#[test]
fn one_batch_at_a_time_keeps_scarce_memory_while_it_waits_for_decompression() {
    on_a_node(|machine, _admin| async move {
        let node = machine.node().expect("the node runs");
        let batch = expensive_batch();
        // The pool holds one such request, and the overdraft another.
        let memory = RequestMemory::new(16 * (batch.len() as i64 + 5000));
        open_listener(&machine, node, NARROW, memory, None).await;
        let busy = node
            .broker
            .replicas
            .partition("t", 0)
            .expect("the partition")
            .decompression()
            .occupy_large_queue();
        let (request, mut waiting) = (produce("t", -1, batch), Vec::new());
        for _ in 0..10 {
            waiting.push(send_narrow(&machine, 9, &request).await);
        }
        let other = send_narrow(&machine, 9, &produce("t", -1, records(COUNTED_RECORDS))).await;
        assert_eq!(produce_error(other, 9).await, 0);
        assert_eq!(produce_error(waiting.remove(9), 9).await, ErrorCode::RequestTimedOut.code());
        drop(busy);
        assert_eq!(produce_error(waiting.remove(0), 9).await, 0);
    });
}

#[test]
fn a_request_that_waits_behind_a_produce_is_not_evicted_and_keeps_no_memory() {
    on_a_node(|machine, mut admin| async move {
        open_narrow(&machine, machine.node().expect("the node runs")).await;
        make_synced_topic(&mut admin, "synced").await;
        sleep(Duration::from_secs(1)).await;
        machine.node().expect("the node runs").broker.tasks.pause_task("sync lane");
        let large = counted_request();
        let (mut client, first) = send_narrow(&machine, 9, &produce("synced", -1, records(1))).await;
        let second = client.send(3, &large).await.expect("sent");
        sleep(Duration::from_millis(50)).await;
        let (mut other, id) = send_narrow(&machine, 3, &large).await;
        other.receive::<ApiVersionsRequest>(3, id).await.expect("a response");
        sleep(Duration::from_secs(2)).await;
        machine.node().expect("the node runs").broker.tasks.resume();
        client.receive::<ProduceRequest>(9, first).await.expect("a response");
        client.receive::<ApiVersionsRequest>(3, second).await.expect("a response");
    });
}

#[test]
fn an_admin_request_that_waits_keeps_no_memory() {
    on_a_node(|machine, _admin| async move {
        let node = machine.node().expect("the node runs");
        open_narrow(&machine, node).await;
        let _under_way = node.broker.large_requests.take(LargeRequests::ALLOWED);
        let request = DescribeGroupsRequest::default().with_groups(vec![GroupId("g".into()); 25_000]);
        let (mut waiting, id) = send_narrow(&machine, 4, &request).await;
        let large = counted_request();
        let (mut other, other_id) = send_narrow(&machine, 3, &large).await;
        let within = Duration::from_millis(500);
        timeout(within, other.receive::<ApiVersionsRequest>(3, other_id))
            .await
            .expect("it is read")
            .expect("a response");
        assert!(timeout(within, waiting.receive::<DescribeGroupsRequest>(4, id)).await.is_err());
    });
}

#[test]
fn a_large_share_fetch_is_not_parked() {
    on_a_node(|machine, client| async move {
        let node = machine.node().expect("the node runs");
        for (bytes, expected) in [(10, Wait::Parked), (2 << 20, Wait::Alone)] {
            let mut frame = client.encode(2, &ShareFetchRequest::default()).expect("a request");
            frame.advance(4);
            frame.resize(frame.len() + bytes, 0);
            let begun = registry::begin(&node.broker, &connection_info(), frame.freeze());
            assert!(matches!(begun, Answer::Later { wait, .. } if wait == expected), "{bytes}");
        }
    });
}

#[test]
fn a_batch_that_waits_long_for_memory_does_not_overtake_a_rejected_one() {
    on_a_node(|machine, mut admin| async move {
        let node = machine.node().expect("the node runs");
        open_narrow(&machine, node).await;
        let sent = |sequence, bytes| {
            let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
            batch.append(1_700_000_000_000, None, Some(&vec![0; bytes]));
            produce("new", -1, batch.finish())
        };
        let unknown = ErrorCode::UnknownTopicOrPartition.code();
        let (mut producer, first) = send_narrow(&machine, 9, &sent(0, 10)).await;
        let response = producer.receive::<ProduceRequest>(9, first).await.expect("a response");
        assert_eq!(response.responses[0].partition_responses[0].error_code, unknown);
        make_topic(&mut admin, "new").await;
        // This request has the memory until the queue is free.
        let busy = node
            .broker
            .replicas
            .partition("t", 0)
            .expect("the partition")
            .decompression()
            .occupy_large_queue();
        let _holder = send_narrow(&machine, 9, &produce("t", -1, expensive_batch())).await;
        let second = producer.send(9, &sent(1, 20_000)).await.expect("sent");
        sleep(Duration::from_secs(15)).await;
        drop(busy);
        assert_eq!(produce_error((producer, second), 9).await, unknown);
    });
}
