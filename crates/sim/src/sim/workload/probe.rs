//! Probes: clients that each use one partition at a steady rate, and report every success to the monitor.
//!
//! The other clients wait for all of their partitions at once, so one offline partition hides the state of the rest. A probe connects
//! to the true leader of its partition, so a gap between its successes is the cluster's and not the client's.

use std::io;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::commit::{coordinator, fetch, group_id, send_commit};
use super::membership::{Failed, Member, refused};
use super::{CREATE_TOPICS_VERSION, Context, kafka_topic};
use crate::coordinator::routing::{CONSUMER_OFFSETS, partition_for};
use crate::env::{Clock as _, Tasks};
use crate::schema::api::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use crate::schema::api::fetch_request::{FetchPartition, FetchTopic};
use crate::schema::api::{CreateTopicsRequest, FetchRequest};
use crate::sim::model::{Commit, Slot, topic_name};
use crate::sim::monitor::{Monitor, Probed};
use crate::sim::node::{PORT, host_name};
use crate::sim::route::Routed;
use crate::types::{ErrorCode, NodeId, Offset};
use crate::wire::records::BatchBuilder;

/// The numbers of the probed topics. Each has one partition, with one, two and three replicas, on the brokers with the highest ids:
/// those are the last to be controllers too.
pub(in crate::sim) const PROBED_TOPICS: [u32; 3] = [71, 72, 73];
/// One group for each partition of `__consumer_offsets`.
const PROBED_GROUPS: [u32; 2] = [200, 201];
const SESSION_MS: i32 = 10_000;
/// The time from the start of one round of requests to the start of the next. A slower round is followed by the next at once.
const INTERVAL: Duration = Duration::from_millis(400);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
const PRODUCE_VERSION: i16 = 11;
const FETCH_VERSION: i16 = 12;
const FETCH_BYTES: i32 = 1024;

/// Starts all probes as `tasks`. `min_isr` is the brokers' `min.insync.replicas`.
pub(in crate::sim) fn start(tasks: &Tasks, cx: &Context, monitor: &Monitor, min_isr: usize) {
    tasks.spawn("probed topics", create_topics(cx.another()));
    for topic in PROBED_TOPICS {
        let probe = Probe::new(cx, monitor, (topic_name(topic), 0), 1);
        tasks.spawn("partition probe", probe.run_on_partition((topic, 0)));
    }
    for group in PROBED_GROUPS {
        let index = partition_for(&group_id(group), PROBED_GROUPS.len() as i32);
        let probe = Probe::new(cx, monitor, (CONSUMER_OFFSETS.to_owned(), index), min_isr);
        tasks.spawn("group probe", probe.run_on_group(group));
    }
}

async fn create_topics(cx: Context) {
    let last = cx.places.len() as NodeId;
    let min_isr = CreatableTopicConfig::default()
        .with_name(StrBytes::from_static_str("min.insync.replicas"))
        .with_value(Some(StrBytes::from_static_str("1")));
    let topics = (0..).zip(PROBED_TOPICS).map(|(followers, topic)| {
        let replicas = (last - followers..=last).map(Into::into).collect();
        CreatableTopic::default()
            .with_name(kafka_topic(topic))
            .with_num_partitions(-1)
            .with_replication_factor(-1)
            .with_assignments(vec![CreatableReplicaAssignment::default().with_broker_ids(replicas)])
            .with_configs(vec![min_isr.clone()])
    });
    let request =
        CreateTopicsRequest::default().with_topics(topics.collect()).with_timeout_ms(cx.timeout_ms());
    let exists = [ErrorCode::None.code(), ErrorCode::TopicAlreadyExists.code()];
    loop {
        let Some(mut client) = cx.connect().await else { continue };
        if let Ok(client) = client.any().await
            && let Ok(response) = client.call(CREATE_TOPICS_VERSION, &request).await
            && response.topics.iter().all(|topic| exists.contains(&topic.error_code))
        {
            return;
        }
        sleep(INTERVAL).await;
    }
}

struct Probe {
    cx: Context,
    monitor: Monitor,
    probed: Probed,
    /// The last failure that was noted in the trace.
    failure: String,
}

impl Probe {
    fn new(cx: &Context, monitor: &Monitor, probed: Probed, min_isr: usize) -> Probe {
        monitor.add_probe(probed.clone(), min_isr);
        Probe { cx: cx.another(), monitor: monitor.clone(), probed, failure: String::new() }
    }

    /// Connects to the leader, or to the first broker while there is none: asking for a coordinator creates `__consumer_offsets`.
    async fn connect(&self) -> io::Result<Routed> {
        let place = (host_name(self.monitor.leader_of(&self.probed).unwrap_or(1)), PORT);
        timeout(CONNECT_TIMEOUT, Routed::connect(&self.cx.net, place, REQUEST_TIMEOUT)).await?
    }

    /// Reports a response in the middle of a round, whose requests each wait for the ISR. After a failure only a whole round counts, so
    /// that working heartbeats cannot hide failing commits.
    fn progressed(&self) {
        if self.failure.is_empty() {
            self.monitor.probe_succeeded(&self.probed);
        }
    }

    async fn succeeded(&mut self, began: Instant) {
        self.monitor.probe_succeeded(&self.probed);
        self.failure.clear();
        sleep_until(began + INTERVAL).await;
    }

    async fn failed(&mut self, why: String) {
        if why != self.failure {
            self.cx.model.note(format!("probe of {}-{}: {why}", self.probed.0, self.probed.1));
            self.failure = why;
        }
        sleep(RETRY_BACKOFF).await;
    }

    async fn run_on_partition(mut self, slot: Slot) {
        loop {
            if let Err(error) = self.produce_and_fetch(slot).await {
                self.failed(error.to_string()).await;
            }
        }
    }

    /// Produces a record with acks=all and fetches it, again and again until something fails.
    async fn produce_and_fetch(&mut self, slot: Slot) -> io::Result<()> {
        let mut client = self.connect().await?;
        client.ask(&[slot.0], false).await?;
        loop {
            let began = Instant::now();
            let mut batch = BatchBuilder::new(0);
            batch.append(self.cx.model.clock().now(), None, Some(b"probe"));
            let request = self.cx.produce_request(slot, batch.finish());
            let response = client.leader(slot).await?.call(PRODUCE_VERSION, &request).await?;
            let produced = response.responses.first().and_then(|topic| topic.partition_responses.first());
            let produced = produced.ok_or(io::ErrorKind::InvalidData)?;
            check("Produce", produced.error_code)?;

            let partition = FetchPartition::default()
                .with_partition(slot.1)
                .with_fetch_offset(produced.base_offset)
                .with_partition_max_bytes(FETCH_BYTES);
            let topic =
                FetchTopic::default().with_topic(kafka_topic(slot.0)).with_partitions(vec![partition]);
            let request = FetchRequest::default().with_max_bytes(FETCH_BYTES).with_topics(vec![topic]);
            let response = client.leader(slot).await?.call(FETCH_VERSION, &request).await?;
            let fetched = response.responses.first().and_then(|topic| topic.partitions.first());
            let fetched = fetched.ok_or(io::ErrorKind::InvalidData)?;
            check("Fetch", fetched.error_code)?;
            if fetched.records.as_ref().is_none_or(|records| records.is_empty()) {
                return Err(io::Error::other("Fetch did not return the acknowledged record"));
            }
            self.succeeded(began).await;
        }
    }

    async fn run_on_group(mut self, group: u32) {
        let mut member = Member::new(self.cx.clone(), group, group, SESSION_MS);
        let (mut generation, mut offset) = (None, 0);
        loop {
            match self.heartbeat_and_commit(&mut member, &mut generation, &mut offset).await {
                Ok(()) => {}
                Err(Failed::Io(error)) => self.failed(error.to_string()).await,
                Err(Failed::Refused(error)) => {
                    match error {
                        ErrorCode::UnknownMemberId => {
                            (member.who.member, generation) = (StrBytes::default(), None)
                        }
                        ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => generation = None,
                        _ => {}
                    }
                    self.failed(error.name().to_owned()).await;
                }
            }
        }
    }

    /// Sends a heartbeat, commits an offset and fetches it, again and again until something fails.
    async fn heartbeat_and_commit(
        &mut self,
        member: &mut Member,
        joined: &mut Option<i32>,
        offset: &mut Offset,
    ) -> Result<(), Failed> {
        let (group, slot) = (member.group, (0, 0));
        let mut client = self.connect().await?;
        let client = coordinator(&mut client, group).await?;
        let generation = match *joined {
            Some(generation) => generation,
            None => *joined.insert(member.join(client).await?.0),
        };
        loop {
            let began = Instant::now();
            member.heartbeat(client, generation).await?;
            self.progressed();
            *offset += 1;
            let commit = Commit { client: member.id, group, generation, slot, offset: *offset };
            refused(send_commit(&self.cx, client, &member.who, commit).await?.code())?;
            self.progressed();
            fetch(&self.cx, member.id, group, client, slot).await?;
            self.succeeded(began).await;
        }
    }
}

fn check(api: &str, code: i16) -> io::Result<()> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        error => {
            Err(io::Error::other(format!("{api} failed: {}", error.map_or("unknown error", ErrorCode::name))))
        }
    }
}
