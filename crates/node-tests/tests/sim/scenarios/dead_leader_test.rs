//! What clients are told of a leader that has just died, or that leads no more.

use std::time::Duration;

use futures_util::future::join_all;
use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, timeout};

use super::client::Client;
use super::cluster_options::ClusterOptions;
use super::leaders;
use super::net::SimNet;
use super::node::{Machine, PORT, host_name};
use super::runner::runtime;
use crate::schema::api::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use crate::schema::api::create_topics_request::{CreatableReplicaAssignment, CreatableTopic};
use crate::schema::api::metadata_request::MetadataRequestTopic;
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{
    AlterPartitionReassignmentsRequest, BrokerId, CreateTopicsRequest, MetadataRequest, ProduceRequest,
    TopicName,
};
use crate::schema::messages::ListOffsetsRequest;
use crate::schema::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::types::{ErrorCode, NodeId, Offset, Rng};
use crate::wire::records::BatchBuilder;

const TOPIC: TopicName = TopicName(StrBytes::from_static_str("t"));
/// Who leads it first: the broker that is no controller, so that nobody else has to be replaced.
const LEADER: NodeId = 4;

/// Starts four nodes, of which three are controllers.
async fn start(net: &SimNet) -> Vec<Machine> {
    start_with(net, &[]).await
}

/// The same with these properties.
async fn start_with(net: &SimNet, properties: &[&str]) -> Vec<Machine> {
    let mut options = ClusterOptions::from_seed(1);
    (options.nodes, options.controllers) = (4, 3);
    (options.lease_ms, options.lag_ms_max) = (1500, 5000);
    let machine = |id: NodeId| {
        let rng = Rng::new(id.unsigned_abs().into());
        Machine::in_cluster(&options, id, "4L6g3nShT-eMCtK--X86sw", net, rng)
    };
    let mut machines: Vec<Machine> = (1..=4).map(machine).collect();
    machines.iter_mut().for_each(|machine| machine.set(properties));
    for started in join_all(machines.iter_mut().map(Machine::start)).await {
        started.unwrap();
    }
    machines
}

/// Makes the topic, with its replicas on these nodes.
async fn make_topic(client: &mut Client, replicas: &[NodeId]) {
    let replicas = replicas.iter().copied().map(BrokerId).collect();
    let topic = CreatableTopic::default()
        .with_name(TOPIC)
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)]);
    let request = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(30_000);
    let created = client.call(7, &request).await.unwrap();
    assert_eq!(created.topics[0].error_code, 0, "{created:?}");
}

/// What a client is told: who leads the topics that it asks for, and which brokers there are. It is told soon.
async fn told(client: &mut Client, topics: &[TopicName]) -> (Vec<NodeId>, Vec<NodeId>) {
    let topics = topics.iter().map(|topic| MetadataRequestTopic::default().with_name(Some(topic.clone())));
    let request =
        MetadataRequest::default().with_topics(Some(topics.collect())).with_allow_auto_topic_creation(false);
    let answer = timeout(Duration::from_millis(500), client.call(12, &request)).await;
    let answer = answer.expect("nobody waits for long").unwrap();
    let partitions = answer.topics.iter().flat_map(|topic| &topic.partitions);
    let leaders = partitions.map(|partition| partition.leader_id.0).collect();
    (leaders, answer.brokers.iter().map(|broker| broker.node_id.0).collect())
}

#[test]
fn who_asks_as_soon_as_a_leader_has_died_is_told_the_next_one() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let mut machines = start(&net).await;
        let clients = net.host("client");
        let mut first = Client::connect_to(&clients, &host_name(1), PORT).await.unwrap();
        let mut second = Client::connect_to(&clients, &host_name(2), PORT).await.unwrap();
        make_topic(&mut first, &[LEADER, 1, 2]).await;
        // Until the others follow.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(told(&mut first, &[TOPIC]).await, (vec![LEADER], vec![1, 2, 3, LEADER]));

        // The controllers take longer to agree than clients to ask.
        let controllers = &machines[..3];
        for (at, from) in controllers.iter().enumerate() {
            let others = controllers.iter().enumerate().filter(|(other, _)| *other != at);
            others.for_each(|(_, to)| from.net.slow_down(&to.net, Some(60)));
        }
        machines[LEADER as usize - 1].kill().await;
        // The simulated network may deliver in no time, and a request must not overtake the reset of the followers' connections.
        sleep(Duration::from_millis(1)).await;
        let topic = [TOPIC];
        let (by_first, by_second) = tokio::join!(told(&mut first, &topic), told(&mut second, &topic));
        // Clients drop a broker that is missing, and may drop with it what it has led.
        let expected = (vec![1], vec![1, 2, 3, LEADER]);
        assert_eq!((&by_first, &by_second), (&expected, &expected));
        assert_eq!(told(&mut first, &[]).await, (vec![], vec![1, 2, 3, LEADER]), "whatever they ask");
        sleep(Duration::from_secs(4)).await;
        assert_eq!(told(&mut first, &topic).await, (vec![1], vec![1, 2, 3]));
        for machine in &mut machines {
            machine.kill().await;
        }
    });
}

/// Waits until a client is told that `leader` leads the topic.
async fn until_led(client: &mut Client, leader: NodeId) {
    let led = async {
        while told(client, &[TOPIC]).await.0 != [leader] {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(30), led).await.expect("it leads");
}

#[test]
fn a_preferred_leader_that_is_back_leads_again_by_itself() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let mut machines = start_with(&net, &["leader.imbalance.check.interval.seconds=5"]).await;
        let mut client = Client::connect_to(&net.host("client"), &host_name(1), PORT).await.unwrap();
        make_topic(&mut client, &[LEADER, 1, 2]).await;
        until_led(&mut client, LEADER).await;
        // Until the others follow.
        sleep(Duration::from_secs(2)).await;
        let preferred = LEADER as usize - 1;
        machines[preferred].stop().await.unwrap();
        until_led(&mut client, 1).await;
        machines[preferred].start().await.unwrap();
        until_led(&mut client, LEADER).await;
        for machine in &mut machines {
            machine.kill().await;
        }
    });
}

/// Whom a producer is sent to that has a record for the topic, and which brokers it is told of; `None` if the record is taken.
async fn sent_to(client: &mut Client) -> Option<(NodeId, Vec<NodeId>)> {
    let mut batch = BatchBuilder::new(0);
    batch.append(0, None, Some(b"value"));
    let data = PartitionProduceData::default().with_records(Some(batch.finish().into()));
    let topic = TopicProduceData::default().with_name(TOPIC).with_partition_data(vec![data]);
    let request = ProduceRequest::default().with_acks(1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let answer = client.call(12, &request).await.unwrap();
    let partition = &answer.responses[0].partition_responses[0];
    let error = ErrorCode::from_code(partition.error_code).unwrap();
    let reachable = answer.node_endpoints.iter().map(|node| node.node_id.0).collect();
    match error {
        ErrorCode::None => None,
        ErrorCode::NotLeaderOrFollower => Some((partition.current_leader.leader_id.0, reachable)),
        other => panic!("{other:?}"),
    }
}

#[test]
fn who_produces_to_a_partition_that_moves_away_is_told_where_it_goes() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let mut machines = start(&net).await;
        let clients = net.host("client");
        let mut admin = Client::connect_to(&clients, &host_name(1), PORT).await.unwrap();
        let mut producer = Client::connect_to(&clients, &host_name(LEADER), PORT).await.unwrap();
        make_topic(&mut admin, &[LEADER]).await;
        // Until the leader knows of it.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(sent_to(&mut producer).await, None);

        let partition = ReassignablePartition::default().with_replicas(Some(vec![BrokerId(1)]));
        let topic = ReassignableTopic::default().with_name(TOPIC).with_partitions(vec![partition]);
        let request =
            AlterPartitionReassignmentsRequest::default().with_timeout_ms(30_000).with_topics(vec![topic]);
        let begun = admin.call(0, &request).await.unwrap();
        assert_eq!(begun.responses[0].partitions[0].error_code, 0, "{begun:?}");
        let moved = async {
            loop {
                if let Some(told) = sent_to(&mut producer).await {
                    return told;
                }
            }
        };
        let there = (1, vec![1]);
        assert_eq!(timeout(Duration::from_secs(60), moved).await.expect("it moves"), there);
        // Also once nothing is left of it here.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(sent_to(&mut producer).await, Some(there));
        for machine in &mut machines {
            machine.kill().await;
        }
    });
}

/// Where the topic ends, as a client is told.
async fn end(client: &mut Client) -> Result<Offset, ErrorCode> {
    let wanted = ListOffsetsPartition { timestamp: -1, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name: TOPIC, partitions: vec![wanted] };
    let request = ListOffsetsRequest { replica_id: (-1).into(), topics: vec![topic], ..Default::default() };
    let answer = client.call(5, &request).await.unwrap();
    let found = &answer.topics[0].partitions[0];
    match ErrorCode::from_code(found.error_code).unwrap() {
        ErrorCode::None => Ok(found.offset),
        error => Err(error),
    }
}

#[test]
fn who_was_replaced_and_does_not_hear_of_it_gives_way_before_the_next_leader_serves() {
    runtime(1).block_on(async {
        let net = SimNet::new(Rng::new(3), 5);
        let mut machines = start(&net).await;
        let clients = net.host("client");
        let mut next = Client::connect_to(&clients, &host_name(1), PORT).await.unwrap();
        let mut before = Client::connect_to(&clients, &host_name(LEADER), PORT).await.unwrap();
        make_topic(&mut next, &[LEADER, 1, 2]).await;
        // Until the others follow.
        sleep(Duration::from_secs(2)).await;
        assert_eq!(end(&mut before).await, Ok(0));

        machines[LEADER as usize - 1].hold_metadata();
        leaders::ask(&mut next, &[(TOPIC, 0, vec![1, 2])]).await.unwrap();
        let moved = Instant::now();
        while sent_to(&mut next).await.is_some() {
            assert!(moved.elapsed() < Duration::from_secs(1), "nobody has to wait for the end of a lease");
            sleep(Duration::from_millis(10)).await;
        }
        assert_eq!(end(&mut before).await, Err(ErrorCode::NotLeaderOrFollower), "that would be old");
        for machine in &mut machines {
            machine.kill().await;
        }
    });
}
