//! A node that serves, in virtual time, for the tests of what it is made of.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;
use tokio::runtime::Builder;

use super::Node;
use crate::api::{ConnectionInfo, ListenerInfo};
use crate::env::{Env, Seeds, Signal};
use crate::replica::{Acks, Append, Partition, ProduceWaitSlot};
use crate::schema::api::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{CreateTopicsRequest, FetchRequest, ProduceRequest};
use crate::server::{ConnectionSettings, ListenerSettings, RequestMemory, Server};
use crate::sim::client::Client;
use crate::sim::node::{Machine, PORT};
use crate::sim::options::Options;
use crate::types::{Ms, Offset};
use crate::wire::records::BatchBuilder;

/// Longer than any test waits.
pub(super) const AN_HOUR_MS: i32 = 3_600_000;
/// When records are written.
const NOW: Ms = 1_700_000_000_000;

/// Runs `test` in virtual time on a node that serves and has a topic `t` of one partition.
pub(super) fn on_a_node<F: Future<Output = ()>>(test: impl FnOnce(Machine, Client) -> F) {
    on_a_node_with(&[], test);
}

/// The same on a node with these properties, each `key=value`.
pub(super) fn on_a_node_with<F: Future<Output = ()>>(
    properties: &[&str],
    test: impl FnOnce(Machine, Client) -> F,
) {
    let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
    runtime.block_on(async {
        let options = Options { fsync: false, retention_ms: None, transformers: 0, ..Options::from_seed(1) };
        let mut machine = Machine::new(&options);
        machine.set(properties);
        machine.start().await.expect("the node starts");
        let mut client = Client::connect(&machine.net, PORT).await.expect("a connection");
        make_topic(&mut client, "t").await;
        test(machine, client).await;
    });
}

/// Makes a topic of one partition.
pub(super) async fn make_topic(client: &mut Client, topic: &str) {
    make_topic_of(client, topic, 1).await;
}

/// Makes a topic of so many partitions.
pub(super) async fn make_topic_of(client: &mut Client, topic: &str, partitions: i32) {
    make_topic_with(client, topic, partitions, Vec::new()).await;
}

/// Makes a topic of one partition whose acks=all waits for the disk.
pub(super) async fn make_synced_topic(client: &mut Client, topic: &str) {
    let durability = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("acks.all.durability"))
        .with_value(Some(StrBytes::from_static_str("fsync")));
    make_topic_with(client, topic, 1, vec![durability]).await;
}

/// Makes a topic of one partition whose segments have no more than so many bytes.
pub(super) async fn make_topic_of_segments(client: &mut Client, topic: &str, bytes: usize) {
    let segments = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("internal.segment.bytes"))
        .with_value(Some(StrBytes::from_string(bytes.to_string())));
    make_topic_with(client, topic, 1, vec![segments]).await;
}

async fn make_topic_with(
    client: &mut Client,
    topic: &str,
    partitions: i32,
    configs: Vec<CreatableTopicConfig>,
) {
    let topic = CreatableTopic::default()
        .with_name(name(topic))
        .with_num_partitions(partitions)
        .with_replication_factor(1)
        .with_configs(configs);
    let create = CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(10_000);
    let created = client.call(7, &create).await.expect("an answer");
    assert_eq!(created.topics[0].error_code, 0);
}

/// The name of a topic, as messages have it.
pub(super) fn name(topic: &str) -> TopicName {
    TopicName(StrBytes::from_string(topic.to_owned()))
}

/// A batch of so many records.
pub(super) fn records(count: usize) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    for _ in 0..count {
        batch.append(NOW, None, Some(b"value"));
    }
    batch.finish()
}

/// A produce of `batch` to partition 0 of `topic`.
pub(super) fn produce(topic: &str, acks: i16, batch: Vec<u8>) -> ProduceRequest {
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let topic = TopicProduceData::default().with_name(name(topic)).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(acks).with_timeout_ms(30_000).with_topic_data(vec![topic])
}

/// A fetch of `t`-0 that waits for an hour for its first byte.
pub(super) fn long_poll() -> FetchRequest {
    let partition = FetchPartition::default().with_partition(0).with_partition_max_bytes(1 << 20);
    let topic = FetchTopic::default().with_topic(name("t")).with_partitions(vec![partition]);
    FetchRequest::default()
        .with_max_wait_ms(AN_HOUR_MS)
        .with_min_bytes(1)
        .with_max_bytes(1 << 20)
        .with_topics(vec![topic])
}

/// Appends a client's batch to a partition that is led here, which waits for nobody. -> its first offset
pub(super) fn append(partition: &Arc<Partition>, batch: &[u8]) -> Offset {
    let append = Append::of_client(Acks::Leader, NOW);
    partition.append(batch, &append, &mut ProduceWaitSlot::default()).expect("appended").first_offset
}

/// A listener for clients.
fn listener_info() -> ListenerInfo {
    ListenerInfo {
        name: "PLAINTEXT".into(),
        security_protocol: 0,
        is_controller: false,
        principal: "User:ANONYMOUS".into(),
    }
}

/// A client's connection to it.
pub(super) fn connection_info() -> Arc<ConnectionInfo> {
    Arc::new(ConnectionInfo::new(Arc::new(listener_info()), ([127, 0, 0, 1], 1).into()))
}

/// Opens another listener of the node, with limits of its own.
pub(super) async fn open_listener(
    machine: &Machine,
    node: &Node,
    port: u16,
    memory: Arc<RequestMemory>,
    idle: Option<Duration>,
) {
    let env = Env {
        clock: Arc::clone(&node.broker.clock),
        disk: Arc::new(machine.disk.clone()),
        net: Arc::new(machine.net.clone()),
        seeds: Seeds::from_seed(5),
        tasks: node.broker.tasks.clone(),
    };
    let info = Arc::new(listener_info());
    let listener = ListenerSettings { info, host: String::new(), port, send_buffer_bytes: -1 };
    let server = Server::bind(&env, &listener).await.expect("the port is free");
    let settings = ConnectionSettings {
        request_bytes_max: 1 << 20,
        idle,
        memory,
        tasks: env.tasks.clone(),
        stopping: Signal::default(),
    };
    let limits = Arc::clone(&node.reception.limits);
    server.start(&env, Arc::clone(&node.broker), Arc::new(settings), limits);
}

/// Waits for something that nothing but a few tasks have to run for.
pub(super) async fn soon(what: &str, mut holds: impl FnMut() -> bool) {
    for _ in 0..1000 {
        if holds() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("{what}");
}
