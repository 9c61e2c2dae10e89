//! A plain client: one request, one answer, by the schema's own types. For everything that is not on the
//! clock.
//!
//! Versions are the last ones before flexible encodings, which Apache Kafka 4 still serves: the loads read
//! their answers by hand, and these are the simplest to read. Only the newer group protocols have no such version.

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use bytes::{Buf as _, Bytes};
use kafka_protocol::protocol::{Decodable, Request};
use ottla::schema::{api, text};
use ottla::wire::header::encode_request;
use ottla::wire::versions;

pub(crate) const PRODUCE_VERSION: i16 = 8;
pub(crate) const FETCH_VERSION: i16 = 11;
const LIST_OFFSETS_VERSION: i16 = 2;
pub(crate) const METADATA_VERSION: i16 = 5;
const CREATE_TOPICS_VERSION: i16 = 4;
const API_VERSIONS_VERSION: i16 = 0;
const FIND_COORDINATOR_VERSION: i16 = 2;
pub(crate) const OFFSET_COMMIT_VERSION: i16 = 7;
const OFFSET_FETCH_VERSION: i16 = 5;

const CLIENT_ID: &str = "bench";
/// The largest answer that is read whole.
const ANSWER_BYTES_MAX: usize = 256 << 20;
const ANSWER_WAIT: Duration = Duration::from_secs(60);
/// How long a broker may take until topics are ready.
const READY_WAIT: Duration = Duration::from_secs(600);
/// Errors that pass while a cluster or a topic forms: unavailable leaders and controllers, moved partitions.
const PASSING: [i16; 8] = [3, 5, 6, 7, 14, 15, 38, 41];
const TOPIC_ALREADY_EXISTS: i16 = 36;

fn bad(what: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what.into())
}

/// A request as it goes over the wire, its length in front.
pub(crate) fn frame<Q: Request>(request: &Q, version: i16, correlation: i32) -> io::Result<Vec<u8>> {
    let mut out = bytes::BytesMut::new();
    frame_into(&mut out, request, version, correlation).map(|()| out.to_vec())
}

/// [`frame`] into an empty buffer.
pub(crate) fn frame_into<Q: Request>(
    out: &mut bytes::BytesMut,
    request: &Q,
    version: i16,
    correlation: i32,
) -> io::Result<()> {
    let api = versions::api(Q::KEY).ok_or_else(|| bad("an API that Kafka does not have"))?;
    out.extend_from_slice(&[0; 4]);
    encode_request(out, api, version, correlation, Some(CLIENT_ID));
    request.encode(out, version).map_err(|e| bad(e.to_string()))?;
    let length = (out.len() - 4) as i32;
    out[..4].copy_from_slice(&length.to_be_bytes());
    Ok(())
}

/// A topic whose every partition has a leader.
#[derive(Clone, Debug)]
pub(crate) struct Topic {
    pub(crate) name: String,
    pub(crate) partitions: i32,
}

/// A connection with one request at a time.
pub(crate) struct Client {
    stream: TcpStream,
    correlation: i32,
}

impl Client {
    pub(crate) fn connect(address: SocketAddr) -> io::Result<Client> {
        let stream = TcpStream::connect_timeout(&address, Duration::from_secs(10))?;
        stream.set_nodelay(true)?;
        stream.set_read_timeout(Some(ANSWER_WAIT))?;
        Ok(Client::over(stream))
    }

    /// A client on the socket of one that every answer was taken from.
    pub(crate) fn over(stream: TcpStream) -> Client {
        Client { stream, correlation: 0 }
    }

    /// The socket, for what reads and writes by itself.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Sends a frame whose correlation id is `correlation`, and gives its answer's body.
    pub(crate) fn exchange(&mut self, frame: &[u8], correlation: i32) -> io::Result<Bytes> {
        self.stream.write_all(frame)?;
        self.body(correlation)
    }

    fn body(&mut self, correlation: i32) -> io::Result<Bytes> {
        let mut front = [0u8; 8];
        self.stream.read_exact(&mut front)?;
        let [l0, l1, l2, l3, c0, c1, c2, c3] = front;
        let length = usize::try_from(i32::from_be_bytes([l0, l1, l2, l3])).unwrap_or(0);
        let answered = i32::from_be_bytes([c0, c1, c2, c3]);
        if !(4..=ANSWER_BYTES_MAX).contains(&length) {
            return Err(bad(format!("an answer of {length} bytes")));
        }
        if answered != correlation {
            return Err(bad(format!("the answer to {answered}, asked was {correlation}")));
        }
        let mut body = vec![0; length - 4];
        self.stream.read_exact(&mut body)?;
        Ok(body.into())
    }

    /// Sends a request without waiting for its answer, which [`Client::answer`] takes.
    pub(crate) fn send<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<()> {
        self.correlation += 1;
        self.stream.write_all(&frame(request, version, self.correlation)?)
    }

    /// The answer to the request that was sent last.
    pub(crate) fn answer<Q: Request>(&mut self, version: i16) -> io::Result<Q::Response> {
        let mut body = self.body(self.correlation)?;
        if versions::api(Q::KEY).is_some_and(|api| api.response_header_version(version) > 0) {
            // Flexible headers end with tagged fields, of which there are none yet.
            match body.first() {
                Some(0) => body.advance(1),
                _ => return Err(bad("tagged fields in the header of an answer")),
            }
        }
        Q::Response::decode(&mut body, version).map_err(|e| bad(e.to_string()))
    }

    pub(crate) fn call<Q: Request>(&mut self, version: i16, request: &Q) -> io::Result<Q::Response> {
        self.send(version, request)?;
        self.answer::<Q>(version)
    }

    pub(crate) fn api_versions(&mut self) -> io::Result<()> {
        let answer = self.call(API_VERSIONS_VERSION, &api::ApiVersionsRequest::default())?;
        if answer.error_code != 0 {
            return Err(bad(format!("ApiVersions: error {}", answer.error_code)));
        }
        Ok(())
    }

    /// Asks once for the topics to be made; an error code of any of them is given back.
    fn try_create(&mut self, topics: &[Topic], configs: &[(&str, &str)]) -> io::Result<i16> {
        let mut request = api::CreateTopicsRequest::default();
        request.timeout_ms = 60_000;
        for topic in topics {
            let mut one = api::create_topics_request::CreatableTopic::default();
            one.name = text(&topic.name).into();
            one.num_partitions = topic.partitions;
            one.replication_factor = 1;
            for (name, value) in configs {
                let mut config = api::create_topics_request::CreatableTopicConfig::default();
                config.name = text(name);
                config.value = Some(text(value));
                one.configs.push(config);
            }
            request.topics.push(one);
        }
        let answer = self.call(CREATE_TOPICS_VERSION, &request)?;
        Ok(answer
            .topics
            .iter()
            .map(|topic| topic.error_code)
            .find(|code| ![0, TOPIC_ALREADY_EXISTS].contains(code))
            .unwrap_or(0))
    }

    /// Whether all partitions of the topics have leaders.
    fn have_leaders(&mut self, topics: &[Topic]) -> io::Result<bool> {
        let mut request = api::MetadataRequest::default();
        let mut names = Vec::new();
        for topic in topics {
            let mut one = api::metadata_request::MetadataRequestTopic::default();
            one.name = Some(text(&topic.name).into());
            names.push(one);
        }
        request.topics = Some(names);
        request.allow_auto_topic_creation = false;
        let answer = self.call(METADATA_VERSION, &request)?;
        let mut led = 0;
        for topic in &answer.topics {
            let ready = |p: &&api::metadata_response::MetadataResponsePartition| {
                p.error_code == 0 && p.leader_id.0 >= 0
            };
            led += topic.partitions.iter().filter(ready).count() as i32;
        }
        Ok(led == topics.iter().map(|topic| topic.partitions).sum::<i32>())
    }

    /// Offsets of all partitions, topic after topic; `timestamp` is -1 for the end and -2 for the start.
    pub(crate) fn offsets(&mut self, topics: &[Topic], timestamp: i64) -> io::Result<Vec<i64>> {
        self.offsets_where(topics, timestamp, |_| true)
    }

    /// The same for only the partitions whose index `is_wanted` accepts.
    pub(crate) fn offsets_where(
        &mut self,
        topics: &[Topic],
        timestamp: i64,
        is_wanted: impl Fn(&i32) -> bool,
    ) -> io::Result<Vec<i64>> {
        let mut request = api::ListOffsetsRequest::default();
        request.replica_id = (-1).into();
        for topic in topics {
            let mut asked = api::list_offsets_request::ListOffsetsTopic::default();
            asked.name = text(&topic.name).into();
            for index in (0..topic.partitions).filter(&is_wanted) {
                let mut partition = api::list_offsets_request::ListOffsetsPartition::default();
                partition.partition_index = index;
                partition.timestamp = timestamp;
                asked.partitions.push(partition);
            }
            request.topics.push(asked);
        }
        let answer = self.call(LIST_OFFSETS_VERSION, &request)?;
        let mut found = std::collections::BTreeMap::new();
        for topic in &answer.topics {
            for partition in &topic.partitions {
                if partition.error_code != 0 {
                    let at = format!("{}-{}", topic.name.0, partition.partition_index);
                    return Err(bad(format!("ListOffsets of {at}: error {}", partition.error_code)));
                }
                found.insert((topic.name.0.to_string(), partition.partition_index), partition.offset);
            }
        }
        let mut out = Vec::new();
        for topic in topics {
            for index in (0..topic.partitions).filter(&is_wanted) {
                let offset = found.get(&(topic.name.clone(), index));
                out.push(*offset.ok_or_else(|| bad(format!("no offset of {}-{index}", topic.name)))?);
            }
        }
        Ok(out)
    }

    /// Commits offsets; an error of any of them fails it.
    pub(crate) fn commit(&mut self, request: &api::OffsetCommitRequest) -> io::Result<()> {
        let answer = self.call(OFFSET_COMMIT_VERSION, request)?;
        let mut codes = answer.topics.iter().flat_map(|topic| &topic.partitions).map(|p| p.error_code);
        match codes.find(|code| *code != 0) {
            Some(code) => Err(bad(format!("OffsetCommit: error {code}"))),
            None => Ok(()),
        }
    }

    /// All that a group has committed.
    pub(crate) fn committed(&mut self, group: &str) -> io::Result<Vec<i64>> {
        let request =
            api::OffsetFetchRequest { group_id: text(group).into(), topics: None, ..Default::default() };
        let answer = self.call(OFFSET_FETCH_VERSION, &request)?;
        let partitions = || answer.topics.iter().flat_map(|topic| &topic.partitions);
        match partitions().map(|p| p.error_code).chain([answer.error_code]).find(|code| *code != 0) {
            Some(code) => Err(bad(format!("OffsetFetch of {group}: error {code}"))),
            None => Ok(partitions().map(|p| p.committed_offset).collect()),
        }
    }

    /// Waits until the group has a coordinator that has loaded what there is of it.
    pub(crate) fn coordinated(&mut self, group: &str) -> io::Result<()> {
        let request = api::FindCoordinatorRequest::default().with_key(text(group));
        until(READY_WAIT, Duration::from_millis(2), || {
            // Who asks first has the topic made in which groups are kept.
            let answer = self.call(FIND_COORDINATOR_VERSION, &request)?;
            match answer.error_code {
                0 => self.committed(group).map(|_| ()),
                code => Err(bad(format!("FindCoordinator: error {code}"))),
            }
        })
    }
}

/// A commit of the same offset for some partitions of a topic, by who is in no group.
pub(crate) fn commit_of(
    group: &str,
    topic: &Topic,
    partitions: impl IntoIterator<Item = i32>,
    offset: i64,
) -> api::OffsetCommitRequest {
    use api::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
    let partition = |partition_index| OffsetCommitRequestPartition {
        partition_index,
        committed_offset: offset,
        ..Default::default()
    };
    let topic = OffsetCommitRequestTopic {
        name: text(&topic.name).into(),
        partitions: partitions.into_iter().map(partition).collect(),
        ..Default::default()
    };
    api::OffsetCommitRequest { group_id: text(group).into(), topics: vec![topic], ..Default::default() }
}

/// Asks again, with a new connection, until it works or `wait` is over.
pub(crate) fn until<T>(
    wait: Duration,
    pause: Duration,
    mut ask: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let deadline = Instant::now() + wait;
    loop {
        match ask() {
            Ok(done) => return Ok(done),
            Err(error) if Instant::now() > deadline => return Err(error),
            Err(_) => std::thread::sleep(pause),
        }
    }
}

/// Makes topics, `at_once` in a request, and waits until each of their partitions answers for itself.
pub(crate) fn create(
    address: SocketAddr,
    topics: &[Topic],
    configs: &[(&str, &str)],
    at_once: usize,
) -> io::Result<()> {
    let mut client = Client::connect(address)?;
    for some in topics.chunks(at_once.max(1)) {
        let code = until(Duration::from_secs(60), Duration::from_millis(20), || {
            match client.try_create(some, configs)? {
                code if PASSING.contains(&code) => Err(bad(format!("CreateTopics: error {code}"))),
                code => Ok(code),
            }
        })?;
        if code != 0 {
            return Err(bad(format!("CreateTopics: error {code}")));
        }
    }
    wait_for(address, topics)
}

/// Waits until every partition has a leader that answers: metadata names a leader before it knows that it
/// leads.
pub(crate) fn wait_for(address: SocketAddr, topics: &[Topic]) -> io::Result<()> {
    until(READY_WAIT, Duration::from_millis(2), || {
        let mut client = Client::connect(address)?;
        if !client.have_leaders(topics)? {
            return Err(bad("partitions without a leader"));
        }
        client.offsets(topics, -1).map(|_| ())
    })
}

/// Start or end offsets of one topic's partitions, in order.
pub(crate) fn offsets_of(address: SocketAddr, topic: &Topic, timestamp: i64) -> io::Result<Vec<i64>> {
    until(Duration::from_secs(30), Duration::from_millis(20), || {
        Client::connect(address)?.offsets(std::slice::from_ref(topic), timestamp)
    })
}
