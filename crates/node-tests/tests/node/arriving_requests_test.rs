//! The memory of requests that are still arriving.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::protocol::StrBytes;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::test_node::{name, on_a_node, open_listener, produce, soon};
use crate::env::{Conn, Net as _};
use crate::schema::api::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use crate::schema::api::{ApiVersionsRequest, ProduceRequest, WriteTxnMarkersRequest};
use crate::server::RequestMemory;
use crate::sim::client::Client;
use crate::sim::node::Machine;
use crate::wire::records::BatchBuilder;

const PORT: u16 = 9999;
const BUDGET: usize = 400_000;
const REQUEST_BYTES: usize = 60_000;

async fn open(machine: &Machine) -> Arc<RequestMemory> {
    let memory = RequestMemory::new(BUDGET as i64);
    open_listener(machine, machine.node().expect("the node runs"), PORT, Arc::clone(&memory), None).await;
    memory
}

fn produce_of(bytes: usize) -> ProduceRequest {
    let mut batch = BatchBuilder::new(0);
    batch.append(1_700_000_000_000, None, Some(&vec![7; bytes]));
    produce("t", 1, batch.finish())
}

fn large_api_versions() -> ApiVersionsRequest {
    let client_software_name = StrBytes::from_string("x".repeat(30_000));
    ApiVersionsRequest { client_software_name, ..ApiVersionsRequest::default() }
}

async fn is_acknowledged(client: &mut Client, bytes: usize) -> bool {
    let response = client.call(9, &produce_of(bytes)).await.expect("a response");
    response.responses[0].partition_responses[0].error_code == 0
}

async fn write(conn: &dyn Conn, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        poll_fn(|cx| conn.poll_write_ready(cx)).await?;
        match conn.try_write(&[IoSlice::new(bytes)], false) {
            Ok(written) => bytes = &bytes[written..],
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
            Err(e) => return Err(e),
        }
    }
    Ok(())
}

/// Starts senders that each send `at_once` bytes of a produce, and then `step` bytes every 100 ms. Each returns whether a response came.
async fn start_senders(machine: &Machine, count: usize, at_once: usize, step: usize) -> JoinSet<bool> {
    let encoder = Client::connect(&machine.net, PORT).await.expect("a connection");
    let request: Bytes = encoder.encode(9, &produce_of(REQUEST_BYTES)).expect("a request").freeze();
    start_senders_of(machine, request, count, at_once, step).await
}

async fn start_senders_of(
    machine: &Machine,
    request: Bytes,
    count: usize,
    at_once: usize,
    step: usize,
) -> JoinSet<bool> {
    let mut senders = JoinSet::new();
    for _ in 0..count {
        let conn = machine.net.connect("localhost", PORT).await.expect("a connection");
        let request = request.clone();
        let send = async move {
            write(&*conn, &request[..at_once]).await?;
            for piece in request[at_once..].chunks(step.max(1)).filter(|_| step > 0) {
                sleep(Duration::from_millis(100)).await;
                write(&*conn, piece).await?;
            }
            loop {
                poll_fn(|cx| conn.poll_read_ready(cx)).await?;
                match conn.try_read(&mut [0]) {
                    Err(e) if e.kind() == io::ErrorKind::WouldBlock => {}
                    read => return read,
                }
            }
        };
        senders.spawn(async { matches!(send.await, Ok(1)) });
    }
    senders
}

#[test]
fn many_producers_stay_within_the_budget_and_all_get_a_response() {
    on_a_node(|machine, _admin| async move {
        let memory = open(&machine).await;
        let mut senders = start_senders(&machine, 50, 4, 10_000).await;
        let mut peak = 0;
        while !senders.is_empty() {
            peak = peak.max(memory.usage().used_bytes);
            match senders.try_join_next() {
                Some(has_response) => assert!(has_response.expect("no panic")),
                None => sleep(Duration::from_millis(5)).await,
            }
        }
        assert!((BUDGET / 4..=BUDGET).contains(&peak), "{peak} bytes");
        let usage = memory.usage();
        assert!(usage.used_bytes == 0 && usage.waited > Duration::ZERO, "{usage:?}");
    });
}

#[test]
fn senders_that_stall_or_trickle_hold_up_no_other_for_long() {
    let cases = [(4, 0, 0), (REQUEST_BYTES / 2, 0, 2), (REQUEST_BYTES, 0, 2), (REQUEST_BYTES / 2, 10, 2)];
    for (at_once, step, seconds_max) in cases {
        on_a_node(|machine, _admin| async move {
            let memory = open(&machine).await;
            let _senders = start_senders(&machine, 100, at_once, step).await;
            sleep(Duration::from_millis(500)).await;
            let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
            for _ in 0..3 {
                let began = Instant::now();
                assert!(is_acknowledged(&mut client, REQUEST_BYTES).await);
                let took = began.elapsed();
                assert!(took.as_secs() <= seconds_max, "{took:?} behind {at_once} bytes and steps of {step}");
                assert!(memory.usage().used_bytes <= BUDGET);
            }
        });
    }
}

#[test]
fn a_sender_that_pauses_keeps_its_connection_while_no_other_waits() {
    on_a_node(|machine, _admin| async move {
        let memory = open(&machine).await;
        // One fits the unqueued memory, and the other has the overdraft of its pool.
        let mut senders = start_senders(&machine, 2, REQUEST_BYTES, 0).await;
        sleep(Duration::from_secs(60)).await;
        assert!(memory.usage().used_bytes >= 2 * REQUEST_BYTES);
        assert_eq!(memory.usage().waiting_requests, 0);
        assert!(senders.try_join_next().is_none());
        senders.shutdown().await;
        soon("the memory of closed connections is released", || memory.usage().used_bytes == 0).await;
    });
}

#[test]
fn other_requests_do_not_wait_behind_producers() {
    on_a_node(|machine, _admin| async move {
        let memory = open(&machine).await;
        let _senders = start_senders(&machine, 100, 20_000, 2000).await;
        soon("producers wait", || memory.usage().waiting_requests > 50).await;
        let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
        let began = Instant::now();
        client.call(3, &large_api_versions()).await.expect("a response");
        assert!(is_acknowledged(&mut client, 1000).await, "a small produce waits for nothing");
        assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
        assert!(memory.usage().waiting_requests > 50);
    });
}

#[test]
fn requests_of_nodes_do_not_wait_behind_clients_on_a_shared_listener() {
    on_a_node(|machine, _admin| async move {
        let memory = open(&machine).await;
        let mut node = Client::connect(&machine.net, PORT).await.expect("a connection");
        let request = node.encode(3, &large_api_versions()).expect("a request").freeze();
        let _clients = start_senders_of(&machine, request, 100, 10_000, 1000).await;
        let _producers = start_senders(&machine, 100, 20_000, 2000).await;
        soon("clients wait", || memory.usage().waiting_requests > 150).await;
        let topic = WritableTxnMarkerTopic { name: name(&"x".repeat(30_000)), ..Default::default() };
        let marker = WritableTxnMarker { topics: vec![topic], ..Default::default() };
        let markers = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };
        let began = Instant::now();
        node.call(1, &markers).await.expect("a response");
        assert!(began.elapsed() < Duration::from_millis(100), "{:?}", began.elapsed());
    });
}

#[test]
fn a_request_above_the_budget_is_served() {
    on_a_node(|machine, _admin| async move {
        let memory = open(&machine).await;
        let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
        for _ in 0..2 {
            assert!(is_acknowledged(&mut client, 2 * BUDGET).await);
            assert_eq!(memory.usage().used_bytes, 0);
        }
    });
}
