//! Test clusters on real sockets and files.
#![allow(clippy::disallowed_methods)] // These tests run in real time.

use std::collections::BTreeSet;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{MetadataRequest, MetadataResponse, ProduceRequest, TopicName};
use kafka_protocol::protocol::{Decodable as _, Request};

use super::Cluster;
use crate::wire::header::{decode_response, encode_request};
use crate::wire::records::BatchBuilder;
use crate::wire::{frame, versions};

const TIMEOUT: Duration = Duration::from_secs(120);

fn address(cluster: &Cluster, id: i32) -> String {
    cluster.bootstrap_servers().split(',').nth(id as usize - 1).unwrap().to_owned()
}

fn call<R: Request>(cluster: &Cluster, id: i32, version: i16, request: &R) -> R::Response {
    let (api, mut out) = (versions::api(R::KEY).unwrap(), BytesMut::new());
    let start = frame::begin(&mut out);
    encode_request(&mut out, api, version, 1, None);
    request.encode(&mut out, version).unwrap();
    frame::finish(&mut out, start, 0).unwrap();
    let mut stream = TcpStream::connect(address(cluster, id)).unwrap();
    stream.set_read_timeout(Some(TIMEOUT)).unwrap();
    stream.write_all(&out).unwrap();
    let mut length = [0; 4];
    stream.read_exact(&mut length).unwrap();
    let mut body = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut body).unwrap();
    let mut body = Bytes::from(body);
    decode_response(&mut body, api.response_header_version(version)).unwrap();
    R::Response::decode(&mut body, version).unwrap()
}

fn wait_for<T>(mut poll: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(value) = poll() {
            return value;
        }
        assert!(Instant::now() < deadline, "the condition did not become true");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Requests the metadata of topic `t`, which creates the topic.
fn metadata(cluster: &Cluster, id: i32) -> MetadataResponse {
    let topic = MetadataRequestTopic::default().with_name(Some(TopicName("t".into())));
    call(cluster, id, 4, &MetadataRequest::default().with_topics(Some(vec![topic])))
}

/// Writes a record to `t-0` with acks=all as soon as it has a leader, and returns the record's offset.
fn produce(cluster: &Cluster) -> i64 {
    let mut batch = BatchBuilder::new(0);
    batch.append(crate::env::Env::os().clock.now(), None, Some(b"value"));
    let partition = PartitionProduceData::default().with_records(Some(batch.finish().into()));
    let topic =
        TopicProduceData::default().with_name(TopicName("t".into())).with_partition_data(vec![partition]);
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(60_000).with_topic_data(vec![topic]);
    wait_for(|| {
        cluster.running.keys().find_map(|&id| {
            metadata(cluster, id);
            let response = call(cluster, id, 7, &request);
            let partition = &response.responses[0].partition_responses[0];
            (partition.error_code == 0).then_some(partition.base_offset)
        })
    })
}

fn panic_message(action: impl FnOnce()) -> String {
    *catch_unwind(AssertUnwindSafe(action)).unwrap_err().downcast::<String>().unwrap()
}

fn assert_restart_keeps_records() {
    let mut cluster = Cluster::start(1);
    let offset = produce(&cluster);
    cluster.stop_node(1);
    cluster.start_node(1);
    assert!(produce(&cluster) > offset);
}

#[tokio::test(start_paused = true)]
async fn a_broker_runs_inside_a_current_thread_runtime_with_paused_time() {
    assert_restart_keeps_records();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_broker_runs_inside_a_task() {
    tokio::spawn(async { assert_restart_keeps_records() }).await.unwrap();
}

#[test]
fn settings_apply() {
    let cluster = Cluster::start_with(2, &[("num.partitions", "5"), ("default.replication.factor", "1")]);
    let topic = wait_for(|| metadata(&cluster, 2).topics.pop().filter(|topic| topic.error_code == 0));
    assert_eq!((topic.partitions.len(), topic.partitions[0].replica_nodes.len()), (5, 1));
}

#[test]
fn clusters_start_in_parallel() {
    let clusters =
        [(); 6].map(|()| std::thread::spawn(|| Cluster::start(1))).map(|thread| thread.join().unwrap());
    let ids: BTreeSet<String> =
        clusters.iter().map(|cluster| metadata(cluster, 1).cluster_id.unwrap().to_string()).collect();
    assert_eq!(ids.len(), clusters.len());
}

#[test]
fn a_cluster_serves_without_one_node_and_restarts_after_losing_its_quorum() {
    // A long lease keeps an overloaded machine from fencing a broker between the start and the assertion.
    let mut cluster = Cluster::start_with(3, &[("broker.lease.ms", "8000")]);
    assert_eq!([1, 2, 3].map(|id| metadata(&cluster, id).brokers.len()), [3; 3]);
    let first = produce(&cluster);
    cluster.stop_node(1);
    let second = produce(&cluster);
    (2..=3).for_each(|id| cluster.stop_node(id));
    (1..=3).for_each(|id| cluster.start_node(id));
    assert!(first < second && second < produce(&cluster));
}

#[cfg(target_os = "linux")]
#[test]
fn a_stopped_node_refuses_connections_but_keeps_its_port() {
    let mut cluster = Cluster::start(1);
    cluster.stop_node(1);
    let address = address(&cluster, 1).parse().unwrap();
    let other = tokio::net::TcpSocket::new_v4().unwrap();
    assert_eq!(other.bind(address).unwrap_err().kind(), ErrorKind::AddrInUse);
    // A child process of another test holds a copy of the listener until it calls exec.
    wait_for(|| TcpStream::connect(address).err().filter(|e| e.kind() == ErrorKind::ConnectionRefused));
}

#[test]
fn a_panic_closes_connections_and_files_and_deletes_the_data() {
    let cluster = Cluster::start(3);
    produce(&cluster);
    let data_dir = cluster.layout.data_dir().to_owned();
    let mut client = TcpStream::connect(address(&cluster, 1)).unwrap();
    client.set_read_timeout(Some(TIMEOUT)).unwrap();
    panic_message(move || panic!("a test fails with {cluster:?}"));
    assert!(!data_dir.exists());
    assert!(matches!(client.read(&mut [0]).map_err(|e| e.kind()), Ok(0) | Err(ErrorKind::ConnectionReset)));
    if cfg!(target_os = "linux") {
        let descriptors = std::fs::read_dir("/proc/self/fd").unwrap().flatten();
        let files = descriptors.filter_map(|entry| entry.path().read_link().ok());
        let leaked: Vec<_> = files.filter(|file| file.starts_with(&data_dir)).collect();
        assert!(leaked.is_empty(), "{leaked:?}");
    }
}

#[test]
fn misuse_panics_with_the_cause() {
    let start_with = |key, value| panic_message(|| drop(Cluster::start_with(3, &[(key, value)])));
    let mut cluster = Cluster::start(1);
    for (message, cause) in [
        (panic_message(|| drop(Cluster::start(0))), "at least one node"),
        (start_with("num.partitions", "many"), "num.partitions"),
        (start_with("node.id", "7"), "node.id is assigned by the cluster"),
        (panic_message(|| cluster.start_node(1)), "node 1 is already running"),
        (panic_message(|| cluster.start_node(0)), "node 0 does not exist"),
        (panic_message(|| cluster.stop_node(2)), "node 2 is not running"),
    ] {
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn a_cluster_can_be_shared_between_threads() {
    fn assert_shareable<T: Send + Sync>() {}
    assert_shareable::<Cluster>();
}

#[test]
fn a_leader_can_be_killed_repeatedly_until_the_quorum_is_lost() {
    let mut cluster = Cluster::start_with(3, &[("default.replication.factor", "2")]);
    produce(&cluster);
    for _ in 0..4 {
        let leader = cluster.leader("t", 0);
        cluster.kill_node(leader);
        assert_ne!(cluster.leader("t", 0), leader);
        cluster.start_node(leader);
    }
    let leader = cluster.leader("t", 0);
    cluster.kill_node(leader);
    let successor = cluster.leader("t", 0);
    cluster.kill_node(successor);
    let panic = catch_unwind(AssertUnwindSafe(|| cluster.leader("t", 0))).unwrap_err();
    assert!(panic.downcast_ref::<String>().unwrap().contains("the controller quorum has no majority"));
}
