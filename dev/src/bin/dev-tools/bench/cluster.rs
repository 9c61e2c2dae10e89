//! Several brokers, usually with one topic of three replicas.

use std::collections::BTreeMap;
use std::io;
use std::thread::scope;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla::schema::api::create_topics_request::CreatableTopic;
use ottla::schema::api::metadata_response::MetadataResponsePartition;
use ottla::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use ottla::schema::api::{
    CreateTopicsRequest, DescribeLogDirsRequest, MetadataRequest, MetadataResponse, ProduceRequest,
};
use ottla::schema::text;

use super::broker::Broker;
use super::client::{Client, PRODUCE_VERSION, Topic, until};
use super::frames::{Shape, batch};
use super::load::produce::Node;

pub(super) const TOPIC: &str = "bench";
const REPLICAS: i16 = 3;
/// The first version with leader epochs.
const METADATA_VERSION: i16 = 7;
const CREATE_TOPICS_VERSION: i16 = 4;
const DESCRIBE_LOG_DIRS_VERSION: i16 = 1;
/// A run fails if one of its steps takes longer.
const STEP_MAX: Duration = Duration::from_secs(60);
const RETRY_AFTER: Duration = Duration::from_millis(5);
const POLL_EVERY: Duration = Duration::from_millis(100);

/// The size of each replica on a broker, by topic and partition.
pub(super) type ReplicaSizes = BTreeMap<(String, i32), i64>;

/// The brokers in the order of their ids, which start at 1. The first is never killed.
pub(super) struct Cluster(pub(super) Vec<Broker>);

impl Cluster {
    pub(super) fn cpu_seconds(&self) -> f64 {
        self.0.iter().map(Broker::cpu_seconds).sum()
    }

    pub(super) fn metadata(&self) -> io::Result<MetadataResponse> {
        Client::connect(self.0[0].address())?
            .call(METADATA_VERSION, &MetadataRequest::default().with_topics(None))
    }

    pub(super) fn partitions(&self) -> io::Result<Vec<MetadataResponsePartition>> {
        Ok(self
            .metadata()?
            .topics
            .into_iter()
            .filter(|topic| !topic.is_internal)
            .flat_map(|topic| topic.partitions)
            .collect())
    }

    /// Returns each broker with the partitions that it leads.
    pub(super) fn nodes(&self) -> io::Result<Vec<Node>> {
        let mut all = self.partitions()?;
        all.sort_by_key(|it| it.partition_index);
        let node = |(id, broker): (i32, &Broker)| Node {
            address: broker.address(),
            pid: broker.pid(),
            partitions: all.iter().filter(|it| it.leader_id.0 == id).map(|it| it.partition_index).collect(),
        };
        Ok((1..).zip(&self.0).map(node).collect())
    }

    /// Returns the replicas of each broker.
    pub(super) fn replica_sizes(&self) -> io::Result<Vec<ReplicaSizes>> {
        let request = DescribeLogDirsRequest { topics: None };
        let stored_by = |broker: &Broker| {
            let response = Client::connect(broker.address())?.call(DESCRIBE_LOG_DIRS_VERSION, &request)?;
            let sizes = response.results.iter().flat_map(|dir| &dir.topics).flat_map(|topic| {
                topic
                    .partitions
                    .iter()
                    .map(|it| ((topic.name.0.to_string(), it.partition_index), it.partition_size))
            });
            Ok(sizes.collect())
        };
        self.0.iter().map(stored_by).collect()
    }

    /// Returns the total size of all replicas of the topic.
    pub(super) fn stored_bytes(&self) -> io::Result<i64> {
        let replicas = self.replica_sizes()?.into_iter().flatten();
        Ok(replicas.filter(|((topic, _), _)| topic == TOPIC).map(|(_, size)| size).sum())
    }

    pub(super) fn under_replicated(&self) -> io::Result<usize> {
        Ok(self.partitions()?.iter().filter(|it| it.isr_nodes.len() < REPLICAS as usize).count())
    }

    pub(super) fn create_topic(&self, partitions: i32) -> io::Result<()> {
        self.create_only_topic(TOPIC, partitions).map(drop)
    }

    /// Creates a topic of three replicas in a cluster that has no other, and waits for full ISRs.
    pub(super) fn create_only_topic(&self, name: &str, partitions: i32) -> io::Result<Topic> {
        self.create_named_topic(name, partitions, REPLICAS)?;
        self.wait_for_full_isrs(partitions)?;
        Ok(Topic { name: name.to_owned(), partitions })
    }

    pub(super) fn create_named_topic(&self, name: &str, partitions: i32, replicas: i16) -> io::Result<()> {
        until(STEP_MAX, POLL_EVERY, || {
            require(self.metadata()?.brokers.len() == self.0.len(), "a broker is fenced")
        })?;
        let topic = CreatableTopic::default()
            .with_name(text(name).into())
            .with_num_partitions(partitions)
            .with_replication_factor(replicas);
        let request = CreateTopicsRequest::default()
            .with_topics(vec![topic])
            .with_timeout_ms(STEP_MAX.as_millis() as i32);
        let response = Client::connect(self.0[0].address())?.call(CREATE_TOPICS_VERSION, &request)?;
        require(
            response.topics.iter().all(|it| it.error_code == 0),
            &format!("CreateTopics failed: {response:?}"),
        )
    }

    pub(super) fn wait_for_full_isrs(&self, partitions: i32) -> io::Result<()> {
        until(STEP_MAX, POLL_EVERY, || {
            let full = self.partitions()?.iter().filter(|it| it.isr_nodes.len() == REPLICAS as usize).count();
            require(full == partitions as usize, "a partition is under-replicated")
        })
    }

    /// Writes a record to each of the partitions with acks=all, to all leaders at once. Returns the time until the last acknowledgement.
    pub(super) fn write(&self, mut pending: Vec<i32>) -> io::Result<Duration> {
        let began = Instant::now();
        until(STEP_MAX, RETRY_AFTER, || {
            let mut by_leader: BTreeMap<i32, Vec<i32>> = BTreeMap::new();
            for partition in self.partitions()?.iter().filter(|it| pending.contains(&it.partition_index)) {
                by_leader.entry(partition.leader_id.0).or_default().push(partition.partition_index);
            }
            let written: Vec<i32> = scope(|scope| {
                let led = (1..).zip(&self.0).filter_map(|(id, broker)| Some((broker, by_leader.get(&id)?)));
                let writers: Vec<_> =
                    led.map(|(broker, led)| scope.spawn(move || produce(broker, led))).collect();
                writers.into_iter().filter_map(|writer| writer.join().ok()?.ok()).flatten().collect()
            });
            pending.retain(|index| !written.contains(index));
            require(pending.is_empty(), &format!("{} partitions accept no record", pending.len()))
        })?;
        Ok(began.elapsed())
    }
}

/// Sends one record for each of the partitions, and returns those that acknowledged it.
fn produce(leader: &Broker, partitions: &[i32]) -> io::Result<Vec<i32>> {
    let shape = Shape { batch_bytes: 0, value_bytes: 100, variants: 1, compressor: None };
    let records = Bytes::from(batch(&shape, 0).0);
    let data =
        |index: &i32| PartitionProduceData::default().with_index(*index).with_records(Some(records.clone()));
    let topic = TopicProduceData::default()
        .with_name(text(TOPIC).into())
        .with_partition_data(partitions.iter().map(data).collect());
    let request =
        ProduceRequest::default().with_acks(-1).with_timeout_ms(30_000).with_topic_data(vec![topic]);
    let response = Client::connect(leader.address())?.call(PRODUCE_VERSION, &request)?;
    let results = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    Ok(results.filter(|it| it.error_code == 0).map(|it| it.index).collect())
}

pub(super) fn require(holds: bool, problem: &str) -> io::Result<()> {
    if holds { Ok(()) } else { Err(io::Error::other(problem)) }
}
