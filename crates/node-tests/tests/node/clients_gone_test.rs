use std::time::Duration;

use kafka_protocol::messages::GroupId;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep};

use super::test_node::{AN_HOUR_MS, long_poll, on_a_node, open_listener, produce, soon};
use crate::schema::api::join_group_request::JoinGroupRequestProtocol;
use crate::schema::api::{ApiVersionsRequest, FindCoordinatorRequest, JoinGroupRequest};
use crate::server::RequestMemory;
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::types::ErrorCode;
use crate::wire::records::BatchBuilder;

const CLIENTS: usize = 300;

#[test]
fn fetches_of_clients_that_are_gone_are_given_up_at_once() {
    on_a_node(|machine, admin| async move {
        let node = machine.node().expect("the node runs");
        let partition = node.broker.replicas.partition("t", 0).expect("the partition");
        let mut clients = Vec::new();
        for number in 0..CLIENTS {
            let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
            client.send(12, &long_poll()).await.expect("sent");
            if number % 3 == 0 {
                // Requests that a client sends behind its fetch do not hide its end.
                client.send(0, &ApiVersionsRequest::default()).await.expect("sent");
            }
            clients.push(client);
        }
        soon("all wait", || partition.waiting_fetches() == CLIENTS).await;
        clients.truncate(1);
        soon("one waits", || partition.waiting_fetches() == 1).await;
        soon("two are connected", || node.reception.limits.connections() == 2).await;
        drop((clients, admin));
        soon("nobody waits", || partition.waiting_fetches() == 0).await;
        soon("nobody is connected", || node.reception.limits.connections() == 0).await;
    });
}

#[test]
fn joins_of_clients_that_are_gone_are_given_up_at_once() {
    on_a_node(|machine, mut first| async move {
        let node = machine.node().expect("the node runs");
        let (second, _) = join_in_vain(&machine, &mut first).await;
        soon("two are connected", || node.reception.limits.connections() == 2).await;
        drop(second);
        soon("one is connected", || node.reception.limits.connections() == 1).await;
    });
}

#[test]
fn who_waits_for_other_members_is_sent_away_at_once_when_the_node_stops() {
    on_a_node(|mut machine, mut first| async move {
        let (mut second, id) = join_in_vain(&machine, &mut first).await;
        let began = Instant::now();
        let (stopped, answer) = tokio::join!(machine.stop(), second.receive::<JoinGroupRequest>(3, id));
        stopped.expect("in order");
        assert_eq!(answer.expect("an answer").error_code, ErrorCode::NotCoordinator.code());
        assert!(began.elapsed() < Duration::from_secs(4), "{:?}", began.elapsed());
    });
}

/// Has `first` join a group, and another one that waits for it to join again. -> the other, and the id of its request
async fn join_in_vain(machine: &Machine, first: &mut Client) -> (Client, i32) {
    let protocol = JoinGroupRequestProtocol::default().with_name(StrBytes::from_static_str("range"));
    let join = JoinGroupRequest::default()
        .with_group_id(GroupId(StrBytes::from_static_str("g")))
        .with_session_timeout_ms(60_000)
        .with_rebalance_timeout_ms(AN_HOUR_MS)
        .with_protocol_type(StrBytes::from_static_str("consumer"))
        .with_protocols(vec![protocol]);
    // The coordinator's topic is made when somebody asks for it.
    let find = FindCoordinatorRequest::default().with_key(StrBytes::from_static_str("g"));
    let mut error = -1;
    for _ in 0..1000 {
        first.call(2, &find).await.expect("an answer");
        error = first.call(3, &join).await.expect("an answer").error_code;
        if error == 0 {
            break;
        }
        sleep(Duration::from_millis(1)).await;
    }
    assert_eq!(error, 0);
    let mut second = Client::connect(&machine.net, PORT).await.expect("a connection");
    let id = second.send(3, &join).await.expect("sent");
    sleep(Duration::from_secs(1)).await;
    (second, id)
}

#[test]
fn a_client_that_takes_long_to_read_its_answer_is_not_idle() {
    const SHORT: u16 = 9998;
    const IDLE: Duration = Duration::from_millis(1500);
    on_a_node(|machine, mut client| async move {
        let mut batch = BatchBuilder::new(0);
        batch.append(1_700_000_000_000, None, Some("x".repeat(900_000).as_bytes()));
        let answer = client.call(9, &produce("t", -1, batch.finish())).await.expect("an answer");
        assert_eq!(answer.responses[0].partition_responses[0].error_code, 0);

        let node = machine.node().expect("the node runs");
        open_listener(&machine, node, SHORT, RequestMemory::new(-1), Some(IDLE)).await;
        let mut slow = Client::connect(&machine.net, SHORT).await.expect("a connection");
        // What is under way at a time takes up to a second, and the answer is more than ten times as long.
        machine.net.slow_down(&machine.net, Some(1000));
        let began = Instant::now();
        let fetched = slow.call(12, &long_poll()).await.expect("the whole answer");
        let records = fetched.responses[0].partitions[0].records.as_ref().expect("records");
        assert!(records.len() > 900_000 && began.elapsed() > 2 * IDLE);
        // Now it is.
        let limits = &node.reception.limits;
        let before = limits.connections();
        sleep(3 * IDLE).await;
        assert_eq!(limits.connections(), before - 1);
    });
}
