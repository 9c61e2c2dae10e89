//! Every request and response arrives in full, wherever the socket blocks.
#![allow(clippy::unwrap_used)]

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http_body_util::Full;
use tokio::time::Instant;

use super::test_node::{connection_info, long_poll, make_topic_of_segments, name, on_a_node_with, produce};
use crate::client::Connection;
use crate::env::http_io::HttpIo;
use crate::env::transport_test::{FaultPlan, pattern, receive, send};
use crate::env::{Conn, Signal};
use crate::schema::api::{ApiVersionsRequest, FetchRequest};
use crate::security::tls::peers_test::Peers;
use crate::server::{ConnectionSettings, Place, RequestMemory, serve};
use crate::sim::node::Machine;
use crate::types::ErrorCode;
use crate::wire::records::BatchBuilder;

/// The buffer sizes, in KiB, of `ReadBuffer`, the outbox, a connection's turn, the TLS stream and the HTTP adapter.
const BUFFER_KIB: [usize; 11] = [2, 4, 8, 16, 18, 32, 64, 256, 512, 1024, 2048];
const PROTOCOLS: [Option<&str>; 3] = [None, Some("TLSv1.2"), Some("TLSv1.3")];
/// What precedes the records of topic `u` in a Fetch response of version 4.
const FETCH_HEADER_BYTES: usize = 53;

fn sizes() -> impl Iterator<Item = usize> {
    BUFFER_KIB.into_iter().flat_map(|kib| (kib << 10) - 1..=(kib << 10) + 1)
}

/// The client's and the server's end of a connection.
async fn connect(plan: &FaultPlan, tls: Option<&Peers>) -> [Box<dyn Conn>; 2] {
    match tls {
        Some(peers) => peers.secure(plan.connect()).await,
        None => plan.connect(),
    }
}

async fn connect_to_broker(machine: &Machine, plan: &FaultPlan, tls: Option<&Peers>) -> Box<dyn Conn> {
    let [client, server] = connect(plan, tls).await;
    let broker = &machine.node().unwrap().broker;
    let settings = Arc::new(ConnectionSettings {
        request_bytes_max: 4 << 20,
        idle: None,
        memory: RequestMemory::new(-1),
        tasks: broker.tasks.clone(),
        stopping: Signal::default(),
    });
    broker
        .tasks
        .spawn("connection", serve(server, Arc::clone(broker), connection_info(), settings, Place::new()));
    client
}

fn batch_of(size: usize) -> Vec<u8> {
    let build = |key_len| {
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, Some(&pattern(key_len)), Some(&pattern(size - 100)));
        batch.finish()
    };
    let batch = build(size - build(0).len());
    assert_eq!(batch.len(), size);
    batch
}

fn fetch_from(offset: i64) -> FetchRequest {
    let mut request = long_poll();
    request.topics[0].topic = name("u");
    request.topics[0].partitions[0].fetch_offset = offset;
    request
}

/// The client is the one that nodes and the command line use, so the sweep covers both ends.
fn sweep_kafka_requests(protocol: Option<&'static str>) {
    on_a_node_with(&["message.max.bytes=4000000"], |machine, mut encoder| async move {
        make_topic_of_segments(&mut encoder, "u", 64 << 20).await;
        let plan = FaultPlan::default();
        let conn = connect_to_broker(&machine, &plan, protocol.map(Peers::new).as_ref()).await;
        let client = Connection::new(conn, &machine.node().unwrap().broker.tasks, Default::default());
        let deadline = Instant::now() + Duration::from_secs(3600);
        encoder.id = "ottla";
        let produce_header_bytes = encoder.encode(7, &produce("absent", 1, Vec::new())).unwrap().len();
        for size in sizes() {
            // The topic does not exist, so that the repetitions do not fill the disk.
            let request = produce("absent", 1, batch_of(size - produce_header_bytes));
            plan.sweep(size as u64, &format!("a request of {size} bytes"), async || {
                let both =
                    tokio::join!(client.call(7, &request, deadline), client.call(7, &request, deadline));
                for response in [both.0, both.1] {
                    let error = response.unwrap().responses[0].partition_responses[0].error_code;
                    assert_eq!(error, ErrorCode::UnknownTopicOrPartition.code());
                }
            })
            .await;
            // First the records have the size, and then the whole response.
            for batch in [batch_of(size), batch_of(size - FETCH_HEADER_BYTES)] {
                let appended = client.call(7, &produce("u", -1, batch.clone()), deadline).await.unwrap();
                let request = fetch_from(appended.responses[0].partition_responses[0].base_offset);
                plan.sweep(batch.len() as u64, &format!("a fetch of {} bytes", batch.len()), async || {
                    let response = client.call(4, &request, deadline).await.unwrap();
                    let records = response.responses[0].partitions[0].records.as_ref().unwrap();
                    // The broker sets the base offset and the leader epoch.
                    assert!(records[16..] == batch[16..], "the batch of {} bytes differs", batch.len());
                })
                .await;
            }
        }
    });
}

#[test]
fn plaintext_requests_and_responses_arrive_in_full() {
    sweep_kafka_requests(None);
}

#[test]
fn tls_requests_and_responses_arrive_in_full() {
    sweep_kafka_requests(Some("TLSv1.3"));
}

#[test]
fn the_last_response_of_a_connection_arrives_in_full() {
    on_a_node_with(&[], |machine, encoder| async move {
        let (plan, request) =
            (FaultPlan::default(), encoder.encode(0, &ApiVersionsRequest::default()).unwrap());
        for protocol in PROTOCOLS {
            let tls = protocol.map(Peers::new);
            for seed in 0..8 {
                plan.sweep(seed, &format!("a whole connection over {protocol:?}"), async || {
                    let client = connect_to_broker(&machine, &plan, tls.as_ref()).await;
                    send(&*client, &request).await;
                    // Either the client closes first, or the broker does because of a negative length.
                    if seed % 2 == 0 {
                        client.shut_down_output().unwrap();
                    } else {
                        send(&*client, &[0xff; 4]).await;
                    }
                    let response = receive(&*client, 1 << 16).await;
                    let (length, body) = response.split_first_chunk().unwrap();
                    assert_eq!(u32::from_be_bytes(*length) as usize, body.len());
                })
                .await;
            }
        }
    });
}

#[tokio::test(start_paused = true)]
async fn http_responses_arrive_in_full() {
    let plan = FaultPlan::default();
    for protocol in PROTOCOLS {
        let tls = protocol.map(Peers::new);
        for size in sizes().take_while(|size| *size < 600 << 10) {
            let body = Bytes::from(pattern(size));
            let expected =
                [format!("HTTP/1.1 200 OK\r\ncontent-length: {size}\r\n\r\n").as_bytes(), &body].concat();
            let service = hyper::service::service_fn(|_| {
                std::future::ready(Ok::<_, Infallible>(hyper::Response::new(Full::new(body.clone()))))
            });
            let [client, server] = connect(&plan, tls.as_ref()).await;
            let serving = hyper::server::conn::http1::Builder::new()
                .auto_date_header(false)
                .serve_connection(HttpIo(server), service);
            let what = format!("a body of {size} bytes over {protocol:?}");
            let sweep = plan.sweep(size as u64, &what, async || {
                send(&*client, b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await;
                assert!(receive(&*client, expected.len()).await == expected, "{what} differs");
            });
            tokio::select! {
                biased;
                () = sweep => {}
                result = serving => panic!("the server closed the connection: {result:?}"),
            }
        }
    }
}
