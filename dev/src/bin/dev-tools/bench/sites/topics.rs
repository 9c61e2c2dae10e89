//! Creates topics whose leaders are in site 1, and reads the state of their partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use ottla::schema::api::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use ottla::schema::api::{CreateTopicsRequest, MetadataRequest, MetadataResponse};
use ottla::schema::text;

use super::nodes::address;
use super::router::SITES;
use crate::bench::client::{Client, Topic, offsets_of, until};
use crate::bench::cluster::require;

/// The first version with leader epochs.
const METADATA_VERSION: i16 = 7;
const CREATE_TOPICS_VERSION: i16 = 4;
const TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Debug)]
pub(super) struct PartitionState {
    pub(super) leader: i32,
    pub(super) leader_epoch: i32,
    pub(super) replicas: BTreeSet<i32>,
    pub(super) isr: BTreeSet<i32>,
}

/// The state of each partition, by topic and index.
pub(super) type PartitionStates = BTreeMap<(String, i32), PartitionState>;

fn metadata(client: &mut Client) -> io::Result<MetadataResponse> {
    client.call(METADATA_VERSION, &MetadataRequest::default().with_topics(None))
}

/// Returns the partitions of all topics but the internal ones. A partition without a leader has the leader -1.
pub(super) fn partition_states(client: &mut Client) -> io::Result<PartitionStates> {
    let mut states = PartitionStates::new();
    for topic in metadata(client)?.topics.into_iter().filter(|topic| !topic.is_internal) {
        let name = topic.name.map(|name| name.0.to_string()).unwrap_or_default();
        require(topic.error_code == 0, &format!("Metadata of {name}: error {}", topic.error_code))?;
        for partition in topic.partitions {
            let state = PartitionState {
                leader: partition.leader_id.0,
                leader_epoch: partition.leader_epoch,
                replicas: partition.replica_nodes.iter().map(|id| id.0).collect(),
                isr: partition.isr_nodes.iter().map(|id| id.0).collect(),
            };
            states.insert((name.clone(), partition.partition_index), state);
        }
    }
    Ok(states)
}

/// Returns the state of a topic's first partition.
pub(super) fn first_partition(client: &mut Client, topic: &Topic) -> io::Result<PartitionState> {
    let state = partition_states(client)?.remove(&(topic.name.clone(), 0));
    state.ok_or_else(|| io::Error::other(format!("Metadata does not list {}-0", topic.name)))
}

/// Creates a topic with these replicas for every partition, and waits until node 1 leads each with a full ISR.
pub(super) fn create(name: &str, partitions: i32, replicas: &[i32]) -> io::Result<Topic> {
    let mut client = Client::connect(address(1))?;
    until(TIMEOUT, POLL_INTERVAL, || {
        require(metadata(&mut client)?.brokers.len() == SITES.len(), "a broker is fenced or not registered")
    })?;
    let assignment = |index| {
        CreatableReplicaAssignment::default()
            .with_partition_index(index)
            .with_broker_ids(replicas.iter().map(|id| (*id).into()).collect())
    };
    let mut topic = CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(-1)
        .with_replication_factor(-1)
        .with_assignments((0..partitions).map(assignment).collect());
    if replicas.len() == 1 {
        let config = CreatableTopicConfig::default().with_name(text("min.insync.replicas"));
        topic.configs.push(config.with_value(Some(text("1"))));
    }
    let request =
        CreateTopicsRequest::default().with_topics(vec![topic]).with_timeout_ms(TIMEOUT.as_millis() as i32);
    let response = client.call(CREATE_TOPICS_VERSION, &request)?;
    let is_created = matches!(&response.topics[..], [result] if result.error_code == 0);
    require(is_created, &format!("CreateTopics failed: {response:?}"))?;
    until(TIMEOUT, POLL_INTERVAL, || {
        let states = partition_states(&mut client)?;
        let ready =
            states.iter().filter(|((topic, _), it)| topic == name && it.leader == 1 && it.isr == it.replicas);
        require(ready.count() == partitions as usize, &format!("node 1 does not lead {name} with full ISRs"))
    })?;
    let topic = Topic { name: name.to_owned(), partitions };
    // Metadata can name a leader before that leader accepts requests.
    offsets_of(address(1), &topic, -1)?;
    Ok(topic)
}
