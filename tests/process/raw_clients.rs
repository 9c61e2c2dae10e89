//! Unusual clients on real sockets: half-closes, resets and address families do not exist in the simulator.

use std::io::{BufRead as _, BufReader, Lines, PipeReader, Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::messages::offset_commit_request::{
    OffsetCommitRequestPartition, OffsetCommitRequestTopic,
};
use kafka_protocol::messages::offset_fetch_request::OffsetFetchRequestTopic;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    FetchRequest, FindCoordinatorRequest, GroupId, JoinGroupRequest, MetadataRequest, OffsetCommitRequest,
    OffsetFetchRequest, ProduceRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::{Decodable as _, Request};
use ottla::node::READY_LINE;
use ottla::types::ErrorCode;
use ottla::wire::header::{decode_response, encode_request};
use ottla::wire::records::BatchBuilder;
use ottla::wire::{frame, versions};

use super::OTTLA;

const PATIENCE: Duration = Duration::from_secs(120);

/// A single node with the topic `t`.
struct Node {
    process: Child,
    log: Lines<BufReader<PipeReader>>,
    port: u16,
    _data: tempfile::TempDir,
}

impl Node {
    fn start(overrides: &[&str]) -> Node {
        let (data, (output, input)) = (tempfile::tempdir().unwrap(), std::io::pipe().unwrap());
        let process = Command::new(OTTLA)
            .args(["start", "--port", "0", "--data-dir"])
            .arg(data.path())
            .args(overrides.iter().flat_map(|setting| ["--override", setting]))
            .stdin(Stdio::null())
            .stdout(input.try_clone().unwrap())
            .stderr(input)
            .spawn()
            .unwrap();
        let mut node = Node { process, log: BufReader::new(output).lines(), port: 0, _data: data };
        let line = node.log_line("Advertised listeners: PLAINTEXT");
        let (_, rest) = line.split_once("localhost:").unwrap();
        node.port = rest.split(|c: char| !c.is_ascii_digit()).next().unwrap().parse().unwrap();
        node.log_line(READY_LINE);
        let mut client = node.connect();
        until(|| client.call(4, &metadata("t")).topics[0].error_code == 0);
        node
    }

    /// Skips to the next log line that contains `text`.
    fn log_line(&mut self, text: &str) -> String {
        self.log.by_ref().map(Result::unwrap).find(|line| line.contains(text)).expect(text)
    }

    fn connect(&self) -> Client {
        self.connect_to("127.0.0.1")
    }

    fn connect_to(&self, host: &str) -> Client {
        let stream = TcpStream::connect((host, self.port)).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        Client(stream)
    }

    /// Waits until the coordinator of `group` serves requests.
    fn await_coordinator(&self, group: &'static str) {
        let mut client = self.connect();
        until(|| client.call(2, &FindCoordinatorRequest::default().with_key(group.into())).error_code == 0);
        until(|| {
            client.call(3, &OffsetFetchRequest::default().with_group_id(GroupId(group.into()))).error_code
                == 0
        });
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.process.kill().unwrap();
        self.process.wait().unwrap();
    }
}

pub(super) struct Client(pub(super) TcpStream);

impl Client {
    fn send<R: Request>(&mut self, version: i16, request: &R) {
        self.0.write_all(&encoded(version, request)).unwrap();
    }

    fn receive<R: Request>(&mut self, version: i16) -> R::Response {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).unwrap();
        let mut body = vec![0; u32::from_be_bytes(length) as usize];
        self.0.read_exact(&mut body).unwrap();
        let mut body = Bytes::from(body);
        decode_response(&mut body, versions::api(R::KEY).unwrap().response_header_version(version)).unwrap();
        R::Response::decode(&mut body, version).unwrap()
    }

    pub(super) fn call<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        self.send(version, request);
        self.receive::<R>(version)
    }

    /// Sends each `~` of the request as a Latin-1 byte.
    fn call_in_latin1<R: Request>(&mut self, version: i16, request: &R) -> R::Response {
        let mut bytes = encoded(version, request);
        bytes[4..].iter_mut().filter(|byte| **byte == b'~').for_each(|byte| *byte = 0xe4);
        self.0.write_all(&bytes).unwrap();
        self.receive::<R>(version)
    }

    fn receive_produce_error(&mut self) -> i16 {
        self.receive::<ProduceRequest>(7).responses[0].partition_responses[0].error_code
    }

    fn assert_closed(&mut self) {
        assert_eq!(self.0.read(&mut [0]).unwrap(), 0);
    }
}

fn encoded<R: Request>(version: i16, request: &R) -> BytesMut {
    let mut out = BytesMut::new();
    let begun = frame::begin(&mut out);
    encode_request(&mut out, versions::api(R::KEY).unwrap(), version, 1, Some("raw"));
    request.encode(&mut out, version).unwrap();
    frame::finish(&mut out, begun, 0).unwrap();
    out
}

pub(super) fn until(mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "the condition did not become true");
        std::thread::sleep(Duration::from_millis(20));
    }
}

fn topic(name: &'static str) -> TopicName {
    TopicName(name.into())
}

fn metadata(name: &'static str) -> MetadataRequest {
    MetadataRequest::default()
        .with_topics(Some(vec![MetadataRequestTopic::default().with_name(Some(topic(name)))]))
}

fn batch(value: &[u8]) -> Vec<u8> {
    let mut batch = BatchBuilder::new(0);
    batch.append(SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64, None, Some(value));
    batch.finish()
}

fn produce(batch: Vec<u8>) -> ProduceRequest {
    let data = PartitionProduceData::default().with_records(Some(batch.into()));
    let data = TopicProduceData::default().with_name(topic("t")).with_partition_data(vec![data]);
    ProduceRequest::default().with_acks(-1).with_timeout_ms(100_000).with_topic_data(vec![data])
}

/// A fetch that waits an hour for records at `offset`.
fn fetch(offset: i64) -> FetchRequest {
    let partition = FetchPartition::default().with_fetch_offset(offset).with_partition_max_bytes(10 << 20);
    let wanted = FetchTopic::default().with_topic(topic("t")).with_partitions(vec![partition]);
    FetchRequest::default().with_max_wait_ms(3_600_000).with_min_bytes(1).with_topics(vec![wanted])
}

fn join(group: &'static str) -> JoinGroupRequest {
    JoinGroupRequest::default()
        .with_group_id(GroupId(group.into()))
        .with_session_timeout_ms(1_800_000)
        .with_rebalance_timeout_ms(3_600_000)
        .with_protocol_type("consumer".into())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name("range".into())])
}

#[test]
fn requests_before_a_half_close_get_their_responses() {
    // The JoinGroup waits long enough for its first byte to be sent early.
    let node = Node::start(&["acks.all.durability=fsync", "group.initial.rebalance.delay.ms=1500"]);
    node.await_coordinator("g");
    let mut client = node.connect();
    (0..3).for_each(|_| client.send(7, &produce(batch(b"value"))));
    client.send(11, &fetch(3));
    client.send(3, &join("g"));
    client.send(4, &metadata("t"));
    client.0.write_all(&[0, 0, 0, 50, 1, 2]).unwrap();
    client.0.shutdown(Shutdown::Write).unwrap();

    assert_eq!([(); 3].map(|()| client.receive_produce_error()), [0; 3]);
    assert_eq!(client.receive::<FetchRequest>(11).responses[0].partitions[0].high_watermark, 3);
    assert_eq!(client.receive::<JoinGroupRequest>(3).generation_id, 1);
    assert_eq!(client.receive::<MetadataRequest>(4).topics.len(), 1);
    client.assert_closed();
}

#[test]
fn a_client_that_is_gone_does_not_hold_its_connection_until_its_join_completes() {
    let node = Node::start(&["max.connections=2"]);
    node.await_coordinator("g");
    let mut member = node.connect();
    assert_eq!(member.call(3, &join("g")).error_code, 0);
    node.connect().send(3, &join("g"));
    // This connection is accepted only after the previous one has ended.
    assert_eq!(node.connect().call(4, &metadata("t")).topics.len(), 1);
}

#[test]
fn a_response_is_not_lost_to_what_follows_its_request() {
    let node = Node::start(&[]);
    let mut writer = node.connect();
    for _ in 0..8 {
        writer.send(7, &produce(batch(&vec![7; 1_000_000])));
        assert_eq!(writer.receive_produce_error(), 0);
    }
    let (negative_length, oversized, unknown_api) = ([0xff; 6], [0x7f; 6], [0, 0, 0, 100, 0x70, 0]);
    for garbage in [negative_length, oversized, unknown_api] {
        let mut client = node.connect();
        client.0.set_write_timeout(Some(PATIENCE)).unwrap();
        let request = encoded(11, &fetch(0));
        client.0.write_all(&[&request, &garbage[..], &[0; 20_000]].concat()).unwrap();
        let response = client.receive::<FetchRequest>(11);
        assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > 8_000_000);
        client.assert_closed();
    }
    // A client that sends all of an oversized request before it reads.
    let mut client = node.connect();
    client.0.set_write_timeout(Some(PATIENCE)).unwrap();
    client.0.write_all(&[&encoded(4, &metadata("t"))[..], &oversized, &vec![0; 30 << 20]].concat()).unwrap();
    assert_eq!(client.receive::<MetadataRequest>(4).topics.len(), 1);
}

#[test]
#[ignore = "needs IPv6; `cargo dev test --full` runs this test where the machine has it"]
fn a_node_that_advertises_localhost_listens_on_both_loopback_addresses() {
    let node = Node::start(&[]);
    for host in ["127.0.0.1", "::1"] {
        assert_eq!(&*node.connect_to(host).call(4, &metadata("t")).brokers[0].host, "localhost");
    }
}

#[test]
fn strings_that_are_not_utf8_are_read_with_replacement_characters() {
    let node = Node::start(&[]);
    node.await_coordinator("k\u{fffd}se");
    let mut client = node.connect();
    let described = client.call_in_latin1(9, &metadata("k~se"));
    assert_eq!(described.topics[0].error_code, ErrorCode::InvalidTopicException.code());

    let offset = OffsetCommitRequestPartition::default().with_committed_metadata(Some("a~".into()));
    let offsets = OffsetCommitRequestTopic::default().with_name(topic("t")).with_partitions(vec![offset]);
    let commit =
        OffsetCommitRequest::default().with_group_id(GroupId("k~se".into())).with_topics(vec![offsets]);
    assert_eq!(client.call_in_latin1(2, &commit).topics[0].partitions[0].error_code, 0);
    let wanted = OffsetFetchRequestTopic::default().with_name(topic("t")).with_partition_indexes(vec![0]);
    let read =
        OffsetFetchRequest::default().with_group_id(GroupId("k~se".into())).with_topics(Some(vec![wanted]));
    assert_eq!(
        client.call_in_latin1(6, &read).topics[0].partitions[0].metadata.as_deref(),
        Some("a\u{fffd}")
    );
}

#[test]
fn the_log_names_the_request_and_the_client_of_an_unsupported_version() {
    let mut node = Node::start(&[]);
    let mut client = node.connect();
    let mut request = encoded(2, &OffsetCommitRequest::default());
    request[7] = 1;
    client.0.write_all(&request).unwrap();
    client.assert_closed();
    let line = node.log_line("Closing connection");
    assert!(
        line.contains(r#"version 1 of OffsetCommit (API key 8) from client id "raw": versions 2 to "#),
        "{line}"
    );
}

#[test]
fn only_a_group_leader_sees_a_topic_in_the_response_that_creates_it() {
    let node = Node::start(&[]);
    node.await_coordinator("g");
    let mut client = node.connect();
    let joined = client.call(3, &join("g"));
    assert_eq!(client.call(6, &metadata("while-assigning")).topics[0].partitions.len(), 1);
    let sync = SyncGroupRequest::default().with_group_id(GroupId("g".into()));
    let sync = sync.with_member_id(joined.member_id).with_generation_id(joined.generation_id);
    assert_eq!(client.call(1, &sync).error_code, 0);
    let errors = [(); 2].map(|()| client.call(6, &metadata("afterwards")).topics[0].error_code);
    assert_eq!(errors, [ErrorCode::UnknownTopicOrPartition.code(), 0]);
}

/// A batch with one record of `mebibytes` of zeros, in a zstd frame that declares a window of `2^window_log`.
#[cfg(target_os = "linux")]
fn zstd_bomb(mebibytes: usize, window_log: u8) -> Vec<u8> {
    use ottla::wire::batch::{HEADER_BYTES, LOG_OVERHEAD_BYTES, checksum};
    use ottla::wire::records::{put_varint, varint_bytes};

    let block = |bytes: usize, kind: usize| ((bytes << 3 | kind) as u32).to_le_bytes()[..3].to_vec();
    let (raw, repeated, last_raw) = (0, 2, 1);
    let (mut head, value_bytes) = (Vec::new(), (mebibytes << 20) as i32);
    put_varint(&mut head, 5 + varint_bytes(value_bytes) as i32 + value_bytes);
    head.extend([0, 0, 0, 1]);
    put_varint(&mut head, value_bytes);

    let mut bomb = batch(b"")[..HEADER_BYTES].to_vec();
    bomb.extend([0x28, 0xb5, 0x2f, 0xfd, 0, (window_log - 10) << 3]);
    bomb.extend([block(head.len(), raw), head].concat());
    bomb.extend([block(128 << 10, repeated), vec![0]].concat().repeat(8 * mebibytes));
    bomb.extend([block(1, last_raw), vec![0]].concat());
    let length = (bomb.len() - LOG_OVERHEAD_BYTES) as u32;
    bomb[8..12].copy_from_slice(&length.to_be_bytes());
    bomb[22] = 4;
    let crc = checksum(&bomb);
    bomb[17..21].copy_from_slice(&crc.to_be_bytes());
    bomb
}

#[test]
#[cfg(target_os = "linux")]
fn concurrent_compression_bombs_add_less_than_64_mib() {
    let node = Node::start(&[]);
    let peak_kib = || -> usize {
        let status = std::fs::read_to_string(format!("/proc/{}/status", node.process.id())).unwrap();
        let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
        line.split_whitespace().nth(1).unwrap().parse().unwrap()
    };
    let before = peak_kib();
    let mut clients: Vec<Client> = (0..12).map(|_| node.connect()).collect();
    for (client, window_log) in clients.iter_mut().zip([21, 23, 27].into_iter().cycle()) {
        client.send(7, &produce(zstd_bomb(200, window_log)));
    }
    assert_eq!(clients.iter_mut().map(Client::receive_produce_error).collect::<Vec<_>>(), [0; 12]);
    assert!(peak_kib() - before < 64 << 10, "{before} KiB grew to {} KiB", peak_kib());
}
