//! The HTTP listener on a simulated node.

use std::future::poll_fn;
use std::io::{self, IoSlice};

use tokio::time::Instant;

use super::test_node::{make_topic_of, on_a_node_with};
use crate::api::registry::CLIENT_METRICS;
use crate::schema::api::ApiVersionsRequest;
use crate::sim::client::Client;
use crate::sim::node::Machine;

const LISTENER: &[&str] = &["http.listener=127.0.0.1:9404"];

/// Sends `request`, and returns everything that arrives until the node closes the connection.
async fn exchange(machine: &Machine, request: &str) -> String {
    let conn = machine.node().unwrap().env.net.connect("127.0.0.1", 9404).await.unwrap();
    let mut unsent = request.as_bytes();
    while !unsent.is_empty() {
        poll_fn(|cx| conn.poll_write_ready(cx)).await.unwrap();
        match conn.try_write(&[IoSlice::new(unsent)], false) {
            Ok(count) => unsent = &unsent[count..],
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // The node has rejected the request before its end.
            Err(_) => break,
        }
    }
    let (mut response, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        poll_fn(|cx| conn.poll_read_ready(cx)).await.unwrap();
        match conn.try_read(&mut chunk) {
            Ok(count @ 1..) => response.extend(&chunk[..count]),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            _ => return String::from_utf8(response).unwrap(),
        }
    }
}

async fn offers_client_metrics(client: &mut Client) -> bool {
    let apis = client.call(0, &ApiVersionsRequest::default()).await.unwrap().api_keys;
    apis.iter().any(|api| CLIENT_METRICS.contains(&api.api_key))
}

#[test]
fn a_scrape_has_the_requests_and_partitions_of_the_node() {
    on_a_node_with(LISTENER, |machine, mut client| async move {
        make_topic_of(&mut client, "orders", 2).await;
        let scrape = exchange(&machine, "GET /metrics HTTP/1.0\r\n\r\n").await;
        for line in [
            "kafka_network_requestmetrics_errors_total{request=\"CreateTopics\",error=\"NONE\"} 2\n",
            "kafka_topic_partitions{topic=\"orders\"} 2\n",
            "kafka_server_replicamanager_leadercount 3\n",
        ] {
            assert!(scrape.contains(line), "{line}{scrape}");
        }
    });
}

#[test]
fn an_incomplete_request_times_out_and_an_oversized_one_is_rejected() {
    on_a_node_with(LISTENER, |machine, _client| async move {
        let started = Instant::now();
        assert_eq!(exchange(&machine, "GET /health/live HTTP/1.1\r\nHost:").await, "");
        assert_eq!(started.elapsed().as_secs(), 10);
        let headers = "A: b\r\n".repeat(200);
        assert!(exchange(&machine, &format!("GET / HTTP/1.1\r\n{headers}\r\n")).await.contains(" 431 "));
    });
}

#[test]
fn client_metrics_are_offered_only_with_a_receiver() {
    on_a_node_with(&["http.listener="], |_machine, mut client| async move {
        assert!(!offers_client_metrics(&mut client).await)
    });
    on_a_node_with(LISTENER, |_machine, mut client| async move {
        assert!(offers_client_metrics(&mut client).await)
    });
}
