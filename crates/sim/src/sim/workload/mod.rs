//! Clients at work, one file per kind.

pub(super) mod backed_up;
mod beat;
mod by_time;
pub mod commit;
pub mod consume;
pub(super) mod coordinated;
pub mod crew;
pub mod ends;
mod fetch;
pub mod in_sync;
pub mod join;
pub mod lag;
pub(super) mod ledger;
mod membership;
pub(super) mod mirrored;
pub mod outputs;
pub(super) mod probe;
pub mod produce;
pub mod reassign;
mod replication;
pub mod room;
#[cfg(feature = "schema-registry")]
#[doc(hidden)]
pub mod schemas;
pub mod share;
pub(super) mod sized;
pub mod topics;
mod transactional;
pub mod transform;
pub mod trim;
pub mod upgrade;
pub mod verify;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::sleep;

use self::fetch::{Answer, Fetch, Sessions, sources_of, unreadable};
use super::client::Client;
use super::cluster::tiering::TieringPlan;
use super::logs::is_rotten;
use super::model::{Event, KEPT, Model, OUTPUTS, Slot, Value, topic_name};
use super::net::SimNet;
use super::options::Options;
use super::route::{Leader, Place, Routed};
use crate::schema::api::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use crate::schema::api::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use crate::schema::api::produce_request::{PartitionProduceData, TopicProduceData};
use crate::schema::api::{CreateTopicsRequest, ListOffsetsRequest, ProduceRequest, TopicName};
use crate::types::{ErrorCode, LeaderEpoch, Ms, NodeId, Offset};
use crate::wire::batch::batches;
use crate::wire::records::Records;

/// The number of the reader that reads everything at the end.
pub const VERIFIER: u32 = 1000;
/// The number of the group whose members divide the partitions among themselves.
pub const TEAM: u32 = 100;
/// The number of the group whose members make outputs of inputs, in transactions.
pub const TRANSFORMERS: u32 = 101;
/// The number of the share group.
pub const SHARERS: u32 = 102;
/// The number of the group of the newer protocol.
pub const CREW: u32 = 103;
/// The number of the streams group.
pub const STREAMERS: u32 = 104;
/// How long these two go on with a member that is silent, in milliseconds (`group.consumer.session.timeout.ms`).
pub const CREW_SESSION_MS: i32 = 1500;
/// How often a record is delivered at most (`group.share.delivery.count.limit`).
pub const DELIVERIES_MAX: i16 = 5;
/// How long a member has a record at most, in milliseconds (`group.share.record.lock.duration.ms`).
pub const SHARE_LOCK_MS: Ms = 1500;
/// How long a client waits before it tries again.
const BACKOFF: Duration = Duration::from_millis(40);
const CREATE_TOPICS_VERSION: i16 = 7;
const LIST_OFFSETS_VERSION: i16 = 7;
const EARLIEST: i64 = -2;
const LATEST: i64 = -1;

/// What clients are to do.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// Go on.
    Work,
    /// Nothing is broken any more: go on, but leave partitions where they are.
    Healed,
    /// Begin nothing new, and end once nothing is under way.
    Finish,
    /// Nobody writes records to be worked on any more: whoever works on them ends with the last.
    WorkOff,
}

/// What every client has.
#[derive(Clone)]
pub struct Context {
    /// The network, as clients see it.
    pub net: SimNet,
    /// Where nodes are.
    pub places: Arc<Vec<Place>>,
    /// Which of them is asked next.
    pub turn: Arc<AtomicUsize>,
    /// The newest leader epochs that this client has heard of.
    pub epochs: Arc<Mutex<BTreeMap<Slot, LeaderEpoch>>>,
    /// Where everything is written down.
    pub model: Model,
    /// What was drawn.
    pub options: Arc<Options>,
    /// What is to be done.
    pub phase: watch::Receiver<Phase>,
}

impl Context {
    /// The same for another client.
    pub fn another(&self) -> Context {
        Context { epochs: Arc::default(), ..self.clone() }
    }

    /// The partitions that everybody writes to.
    pub(super) fn slots(&self) -> Vec<Slot> {
        let partitions = self.options.partitions;
        (0..self.options.topics).flat_map(|topic| (0..partitions).map(move |p| (topic, p))).collect()
    }

    /// The partitions that transactions write to.
    fn outputs(&self) -> Vec<Slot> {
        let partitions = if self.options.transformers == 0 { 0 } else { self.options.partitions };
        (0..partitions).map(|partition| (OUTPUTS, partition)).collect()
    }

    /// The partitions that are compacted.
    fn kept(&self) -> Vec<Slot> {
        let partitions = if self.options.compacts { self.options.partitions } else { 0 };
        (0..partitions).map(|partition| (KEPT, partition)).collect()
    }

    /// The topics that stay.
    fn topics(&self) -> Vec<u32> {
        let outputs = (self.options.transformers > 0).then_some(OUTPUTS);
        let kept = self.options.compacts.then_some(KEPT);
        (0..self.options.topics).chain(outputs).chain(kept).collect()
    }

    /// True if topics have settings of their own, so that metadata must not make them.
    fn makes_topics(&self) -> bool {
        self.options.segment_bytes.is_some()
            || self.options.compacts
            || self.tiering().is_some()
            || self.draws_replication()
    }

    fn tiering(&self) -> Option<TieringPlan> {
        TieringPlan::of(&self.options).filter(|_| self.is_cluster())
    }

    /// The node to connect to next.
    fn next_place(&self) -> Place {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        self.places[turn % self.places.len()].clone()
    }

    /// The name of a member across restarts, where members are static.
    fn instance(&self, kind: &str, id: u32) -> Option<StrBytes> {
        self.options.static_members.then(|| StrBytes::from_string(format!("{kind}-{id}")))
    }

    /// The rack of a reader that is to read from replicas there, else nothing. Who reads all in the end asks leaders.
    fn rack_of(&self, reader: u32) -> StrBytes {
        match self.options.reads_nearby && self.is_cluster() && reader != VERIFIER {
            true => StrBytes::from_string(rack_name(reader)),
            false => StrBytes::default(),
        }
    }

    /// True if nodes are to remember what a reader fetches. Who reads all in the end may begin anew again and again.
    fn keeps_sessions(&self, reader: u32) -> bool {
        self.options.keeps_sessions && reader != VERIFIER
    }

    fn is_finishing(&self) -> bool {
        matches!(*self.phase.borrow(), Phase::Finish | Phase::WorkOff)
    }

    /// True if there are several nodes: what one of them does not know, another may.
    fn is_cluster(&self) -> bool {
        self.places.len() > 1
    }

    /// How long an answer may take.
    fn patience(&self) -> Duration {
        Duration::from_secs(if self.is_cluster() { 6 } else { 30 })
    }

    /// How long a server may take over something, in milliseconds.
    fn timeout_ms(&self) -> i32 {
        if self.is_cluster() { 4_000 } else { 10_000 }
    }

    /// Writes down why somebody tries again, unless there is nothing to say but that a connection has failed.
    fn note_failure(&self, who: &str, why: &io::Error) {
        if why.kind() == io::ErrorKind::Other {
            self.model.note(format!("{who}: {why}"));
        }
    }

    /// A request to append a batch, with acks=all.
    fn produce_request(&self, slot: Slot, batch: Vec<u8>) -> ProduceRequest {
        let data = PartitionProduceData::default().with_index(slot.1).with_records(Some(batch.into()));
        let topic =
            TopicProduceData::default().with_name(kafka_topic(slot.0)).with_partition_data(vec![data]);
        ProduceRequest::default()
            .with_acks(-1)
            .with_timeout_ms(self.timeout_ms())
            .with_topic_data(vec![topic])
    }

    /// Connects to a node that knows every topic, which are made if they are not there. `None` if it must be
    /// tried again.
    async fn connect(&self) -> Option<Routed> {
        let ready = async {
            let mut client = Routed::connect(&self.net, self.next_place(), self.patience()).await?;
            let topics = self.topics();
            let answer = client.ask(&topics, !self.makes_topics()).await?;
            let mut all = answer.topics.len() == topics.len();
            for (topic, found) in topics.into_iter().zip(&answer.topics) {
                match ErrorCode::from_code(found.error_code) {
                    Some(ErrorCode::None) if found.partitions.len() == self.options.partitions as usize => {
                        self.model.see(Event::Created(topic));
                        self.see_leaders(&client, topic);
                        all &= self.hears_nothing_old(&client, topic);
                    }
                    Some(ErrorCode::None) => self.model.violated(format!(
                        "topic {topic} has {} partitions, not {}",
                        found.partitions.len(),
                        self.options.partitions
                    )),
                    Some(ErrorCode::UnknownTopicOrPartition) => {
                        self.create(&mut client, topic).await?;
                        all = false;
                    }
                    _ => all = false,
                }
            }
            io::Result::Ok(all.then_some(client))
        };
        match ready.await {
            Ok(Some(client)) => Some(client),
            Ok(None) | Err(_) => {
                sleep(BACKOFF).await;
                None
            }
        }
    }

    /// Writes down who leads what, where it matters.
    fn see_leaders(&self, client: &Routed, topic: u32) {
        if !self.is_cluster() {
            return;
        }
        for slot in (0..self.options.partitions).map(|partition| (topic, partition)) {
            if let Some(Leader { node, epoch, .. }) = client.leader_of(slot) {
                self.model.see(Event::Led { slot, leader: node, epoch });
            }
        }
    }

    /// False if this client has heard of a newer leader of one of the topic's partitions. Then it asks another node.
    fn hears_nothing_old(&self, client: &Routed, topic: u32) -> bool {
        if !self.options.remembers_leaders || !self.is_cluster() {
            return true;
        }
        let mut epochs = self.epochs.lock();
        let mut is_new = true;
        for slot in (0..self.options.partitions).map(|partition| (topic, partition)) {
            let Some(Leader { epoch, .. }) = client.leader_of(slot) else { continue };
            let newest = epochs.entry(slot).or_insert(epoch);
            is_new &= epoch >= *newest;
            *newest = epoch.max(*newest);
        }
        is_new
    }

    /// Makes a topic of the ones that stay, unless metadata makes it.
    async fn create(&self, client: &mut Routed, topic: u32) -> io::Result<()> {
        if !self.makes_topics() {
            return Ok(());
        }
        let segment_bytes =
            self.options.segment_bytes.map(|bytes| ("internal.segment.bytes", bytes.to_string()));
        let policy = (topic == KEPT).then(|| ("cleanup.policy", "compact".to_owned()));
        let tiering =
            self.tiering().filter(|_| topic != KEPT).into_iter().flat_map(TieringPlan::topic_configs);
        let configs = segment_bytes.into_iter().chain(policy).chain(tiering).collect();
        self.create_topic(client, topic, self.options.partitions, configs).await
    }

    async fn create_topic(
        &self,
        client: &mut Routed,
        topic: u32,
        partitions: i32,
        configs: Vec<(&'static str, String)>,
    ) -> io::Result<()> {
        let replication = self.replication(topic);
        let min_isr = replication.min_isr.map(|count| ("min.insync.replicas", count.to_string()));
        let configs = configs.into_iter().chain(min_isr).map(|(name, value)| {
            CreatableTopicConfig::default()
                .with_name(StrBytes::from_static_str(name))
                .with_value(Some(StrBytes::from_string(value)))
        });
        let wanted = CreatableTopic::default()
            .with_name(kafka_topic(topic))
            .with_num_partitions(partitions)
            .with_replication_factor(replication.factor)
            .with_configs(configs.collect());
        let request =
            CreateTopicsRequest::default().with_topics(vec![wanted]).with_timeout_ms(self.timeout_ms());
        client.any().await?.call(CREATE_TOPICS_VERSION, &request).await.map(drop)
    }
}

/// The rack of a node, or of a reader, by its number: there are two.
pub fn rack_name(number: u32) -> String {
    format!("rack-{}", number % 2)
}

/// True of groups whose coordinator says what each member has.
pub fn is_assigned_by_coordinator(group: u32) -> bool {
    matches!(group, CREW | STREAMERS)
}

/// The groups in which somebody commits.
pub fn groups_of(options: &Options) -> Vec<u32> {
    let with_members = [
        (options.members, TEAM),
        (options.transformers, TRANSFORMERS),
        (options.crew, CREW),
        (options.streamers, STREAMERS),
    ];
    let with_members = with_members.into_iter().filter(|(members, _)| *members > 0);
    (0..options.committers).chain(with_members.map(|(_, group)| group)).collect()
}

pub(super) fn kafka_topic(topic: u32) -> TopicName {
    TopicName(StrBytes::from_string(topic_name(topic)))
}

fn encode_value((producer, number): Value, bytes_min: usize) -> String {
    let mut text = format!("{producer}/{number}/");
    while text.len() < bytes_min {
        text.push('.');
    }
    text
}

fn decode_value(bytes: &[u8]) -> Option<Value> {
    let mut parts = std::str::from_utf8(bytes).ok()?.split('/');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

/// A reader of everything, with its position in each partition.
struct Reader {
    cx: Context,
    id: u32,
    positions: Vec<(Slot, Offset)>,
    sessions: Sessions,
    /// The offset and timestamp of each record, for who reads all in the end.
    times: BTreeMap<Slot, Vec<(Offset, Ms)>>,
}

impl Reader {
    fn new(cx: &Context, id: u32) -> Reader {
        let positions = cx.slots().into_iter().map(|slot| (slot, 0)).collect();
        Reader { cx: cx.clone(), id, positions, sessions: Sessions::new(), times: BTreeMap::new() }
    }

    /// Reads once from every partition; waits up to `wait_ms` if there is nothing.
    async fn fetch(&mut self, client: &mut Routed, wait_ms: i32) -> io::Result<usize> {
        let sources = sources_of(client, &self.positions)?;
        let (mut records, each) = (0, wait_ms / sources.len() as i32);
        for source in sources {
            records += self.fetch_from(client, source, each).await?;
        }
        Ok(records)
    }

    /// Reads once from every partition that is to be read from `source`.
    async fn fetch_from(
        &mut self,
        client: &mut Routed,
        source: (NodeId, Place),
        wait_ms: i32,
    ) -> io::Result<usize> {
        let rack = self.cx.rack_of(self.id);
        let fetch = Fetch { cx: &self.cx, positions: &self.positions, committed: false, wait_ms, rack };
        let sessions = self.cx.keeps_sessions(self.id).then_some(&mut self.sessions);
        let answers = fetch.read_from(client, source, sessions).await?;
        let mut records = 0;
        for Answer { slot, leader, data } in answers {
            match ErrorCode::from_code(data.error_code) {
                Some(ErrorCode::None) => {
                    self.cx.model.see(Event::Answer {
                        reader: self.id,
                        slot,
                        leader,
                        high_watermark: data.high_watermark,
                        start: data.log_start_offset,
                    });
                    let bytes = data.records.as_deref().unwrap_or_default();
                    records += self.take(slot, bytes);
                    if self.cx.options.rots && is_rotten(bytes) {
                        // Kafka's consumers go on with the same connection too, by which the broker notices.
                        self.cx.model.see(Event::Rotten { reader: self.id, slot });
                        sleep(BACKOFF).await;
                    }
                }
                // A follower may not be there yet.
                Some(ErrorCode::OffsetOutOfRange) if leader.is_some() => self.reset(client, slot).await?,
                Some(ErrorCode::UnknownTopicOrPartition) if !self.cx.is_cluster() => {
                    self.cx.model.see(Event::Missing(slot.0))
                }
                error => return Err(unreadable(&self.cx, slot, error)),
            }
        }
        Ok(records)
    }

    fn take(&mut self, slot: Slot, bytes: &[u8]) -> usize {
        let Some((_, position)) = self.positions.iter_mut().find(|(at, _)| *at == slot) else { return 0 };
        let mut count = 0;
        // A last batch that is cut off is no error: the answer's size is limited.
        for batch in batches(bytes).map_while(Result::ok) {
            let header = batch.header();
            if batch.verify_checksum().is_err() {
                if !self.cx.options.rots {
                    self.cx.model.violated(format!("{slot:?}: a batch with a wrong checksum was served"));
                }
                return count;
            }
            for record in Records::of(&batch).into_iter().flatten().map_while(Result::ok) {
                let offset = record.offset(header.base_offset());
                if offset < *position {
                    continue;
                }
                if self.id == VERIFIER {
                    let timestamp = record.timestamp(header.base_timestamp());
                    self.times.entry(slot).or_default().push((offset, timestamp));
                }
                let Some(value) = record.value.and_then(decode_value) else {
                    self.cx.model.violated(format!("{slot:?}: the record at {offset} was never sent"));
                    return count;
                };
                let expected = *position;
                self.cx.model.see(Event::Read { reader: self.id, slot, offset, expected, value });
                *position = offset + 1;
                count += 1;
            }
            // The last records of a batch may be compacted away, or all of them.
            *position = header.next_offset().max(*position);
        }
        count
    }

    async fn reset(&mut self, client: &mut Routed, slot: Slot) -> io::Result<()> {
        let start = list_offset(client, slot, EARLIEST).await?;
        let end = end_of(&self.cx, client, slot).await?;
        let Some((_, position)) = self.positions.iter_mut().find(|(at, _)| *at == slot) else {
            return Ok(());
        };
        self.cx.model.see(Event::OutOfRange { reader: self.id, slot, position: *position, start, end });
        *position = start;
        Ok(())
    }
}

/// How far a partition goes by the word of its leader.
async fn end_of(cx: &Context, client: &mut Routed, slot: Slot) -> io::Result<Offset> {
    let asked = cx.model.clock().elapsed();
    let end = list_offset(client, slot, LATEST).await?;
    cx.model.see(Event::End { slot, asked, end });
    Ok(end)
}

async fn list_offset(client: &mut Routed, slot: Slot, timestamp: i64) -> io::Result<Offset> {
    list_offset_at(client.leader(slot).await?, kafka_topic(slot.0), slot.1, timestamp).await
}

async fn list_offset_at(
    leader: &mut Client,
    name: TopicName,
    partition_index: i32,
    timestamp: i64,
) -> io::Result<Offset> {
    let partition = ListOffsetsPartition { partition_index, timestamp, ..ListOffsetsPartition::default() };
    let topic = ListOffsetsTopic { name, partitions: vec![partition] };
    let request =
        ListOffsetsRequest { replica_id: (-1).into(), topics: vec![topic], ..ListOffsetsRequest::default() };
    let answer = leader.call(LIST_OFFSETS_VERSION, &request).await?;
    let partition = answer.topics.first().and_then(|topic| topic.partitions.first());
    match partition {
        Some(partition) if partition.error_code == 0 => Ok(partition.offset),
        Some(partition) => Err(io::Error::other(ErrorCode::from_answer(partition.error_code))),
        None => Err(io::Error::other("offsets could not be listed")),
    }
}
