//! Members of a share group (KIP-932): they are given records, accept, release or reject them, keep them too long, or vanish
//! with them.

use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

use kafka_protocol::protocol::StrBytes;
use tokio::time::sleep;

use super::commit::{coordinator, group_id};
use super::{BACKOFF, Context, EARLIEST, LATEST, Phase, SHARERS, kafka_topic, list_offset};
use crate::schema::api::describe_share_group_offsets_request::{
    DescribeShareGroupOffsetsRequestGroup, DescribeShareGroupOffsetsRequestTopic,
};
use crate::schema::api::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use crate::schema::api::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use crate::schema::api::share_fetch_response::PartitionData;
use crate::schema::api::{
    DescribeShareGroupOffsetsRequest, GroupId, IncrementalAlterConfigsRequest, ShareFetchRequest,
    ShareGroupHeartbeatRequest,
};
use crate::sim::model::{Event, Slot, Verdict};
use crate::sim::route::{Place, Routed};
use crate::types::{ErrorCode, Ms, Offset, Rng, uuid_to_base64};

const ALTER_CONFIGS_VERSION: i16 = 1;
const HEARTBEAT_VERSION: i16 = 1;
const SHARE_FETCH_VERSION: i16 = 1;
const DESCRIBE_OFFSETS_VERSION: i16 = 1;
/// The kind of resource that a group is (KIP-848).
const GROUP: i8 = 32;
/// The epoch with which a member leaves, and a session ends.
const LAST: i32 = -1;
/// Records of a fetch.
const RECORDS_MAX: i32 = 100;

/// Records, and what is made of them.
type Judged = ((Offset, Offset), Verdict);

struct Sharer<'a> {
    cx: &'a Context,
    id: u32,
    rng: &'a mut Rng,
    name: StrBytes,
    epoch: i32,
    /// What is read.
    slots: Vec<Slot>,
    /// The next epoch of the session with each leader.
    sessions: BTreeMap<Place, i32>,
    /// What is to be said with the next fetch.
    judged: BTreeMap<Slot, Vec<Judged>>,
}

/// Works until everything is done that there is to do.
pub async fn run(cx: Context, id: u32, mut rng: Rng) {
    loop {
        let name = StrBytes::from_string(uuid_to_base64(rng.kafka_uuid()));
        let mut sharer = Sharer {
            cx: &cx,
            id,
            rng: &mut rng,
            name,
            epoch: 0,
            slots: Vec::new(),
            sessions: BTreeMap::new(),
            judged: BTreeMap::new(),
        };
        // Whatever goes wrong: the next life has another name, and other connections.
        let outcome = sharer.live().await;
        cx.model.see(Event::Vanishes { client: id });
        match outcome {
            Ok(()) if *cx.phase.borrow() == Phase::WorkOff => return,
            Ok(()) => cx.model.note(format!("sharer {id} vanishes")),
            Err(e) => cx.note_failure(&format!("sharer {id}"), &e),
        }
        sleep(BACKOFF).await;
    }
}

fn refused(what: &str, code: i16) -> io::Result<()> {
    match ErrorCode::from_code(code) {
        Some(ErrorCode::None) => Ok(()),
        Some(error) => Err(io::Error::other(format!("{what}: {}", error.name()))),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}

impl Sharer<'_> {
    async fn live(&mut self) -> io::Result<()> {
        let Some(mut client) = self.cx.connect().await else {
            return Err(io::ErrorKind::NotConnected.into());
        };
        let client = &mut client;
        begin_early(client).await?;
        loop {
            self.heartbeat(client).await?;
            let works_off = *self.cx.phase.borrow() == Phase::WorkOff;
            if works_off && self.is_done(client).await? {
                self.epoch = LAST;
                return self.heartbeat(client).await;
            }
            if !works_off && self.rng.chance(60) {
                return Ok(());
            }
            let mut by_leader: BTreeMap<Place, Vec<Slot>> = BTreeMap::new();
            for slot in self.slots.clone() {
                by_leader.entry(client.place_of(slot)?).or_default().push(slot);
            }
            for (place, slots) in by_leader {
                self.fetch(client, place, slots).await?;
            }
            sleep(Duration::from_millis(self.rng.below(self.cx.options.think_ms_max + 1))).await;
        }
    }

    async fn heartbeat(&mut self, client: &mut Routed) -> io::Result<()> {
        let topics = (0..self.cx.options.topics).map(kafka_topic).collect();
        let request = ShareGroupHeartbeatRequest::default()
            .with_group_id(group_id(SHARERS))
            .with_member_id(self.name.clone())
            .with_member_epoch(self.epoch)
            .with_subscribed_topic_names((self.epoch == 0).then_some(topics));
        let answer = coordinator(client, SHARERS).await?.call(HEARTBEAT_VERSION, &request).await?;
        refused("the heartbeat", answer.error_code)?;
        self.epoch = answer.member_epoch;
        if let Some(assignment) = answer.assignment {
            let mut slots = Vec::new();
            for topic in assignment.topic_partitions {
                let number = client.topic_of(topic.topic_id)?;
                slots.extend(topic.partitions.into_iter().map(|partition| (number, partition)));
            }
            if slots != self.slots {
                // Sessions are begun anew. What is held is given to others when its time is up.
                self.slots = slots;
                self.sessions.clear();
                self.judged.clear();
            }
        }
        Ok(())
    }

    async fn fetch(&mut self, client: &mut Routed, place: Place, slots: Vec<Slot>) -> io::Result<()> {
        let epoch = self.sessions.get(&place).copied().unwrap_or(0);
        let mut said: Vec<(Slot, Vec<Judged>)> = Vec::new();
        let mut topics: Vec<FetchTopic> = Vec::new();
        for slot in &slots {
            // A session cannot begin with what was given out in another one.
            let judged = self.judged.remove(slot).filter(|_| epoch != 0).unwrap_or_default();
            if epoch != 0 && judged.is_empty() {
                continue;
            }
            let batches = judged.iter().map(|((first, last), verdict)| AcknowledgementBatch {
                first_offset: *first,
                last_offset: *last,
                acknowledge_types: vec![*verdict as i8],
            });
            let partition = FetchPartition {
                partition_index: slot.1,
                acknowledgement_batches: batches.collect(),
                ..FetchPartition::default()
            };
            topics.push(FetchTopic { topic_id: client.topic_id(slot.0)?, partitions: vec![partition] });
            said.push((*slot, judged));
        }
        let request = ShareFetchRequest {
            group_id: Some(GroupId(group_id(SHARERS).0)),
            member_id: Some(self.name.clone()),
            share_session_epoch: epoch,
            max_wait_ms: 50,
            min_bytes: 1,
            max_bytes: 16 << 10,
            max_records: RECORDS_MAX,
            batch_size: RECORDS_MAX,
            topics,
            ..ShareFetchRequest::default()
        };
        for (slot, offsets, verdict) in every(&said) {
            self.cx.model.see(Event::Judging { client: self.id, slot, offsets, verdict });
        }
        let asked = self.cx.model.clock().elapsed();
        let answer = client.at(place.clone()).await?.call(SHARE_FETCH_VERSION, &request).await;
        let answer = match answer {
            Ok(answer) => answer,
            Err(e) => {
                let at = self.cx.model.clock().elapsed();
                slots.into_iter().for_each(|slot| self.cx.model.see(Event::AcquiredInVain { slot, at }));
                return Err(e);
            }
        };
        if answer.error_code != 0 {
            // Nothing was looked at, neither what was said nor what there is.
            every(&said).for_each(|said| self.see_refused(said));
            return refused("the fetch", answer.error_code);
        }
        self.sessions.insert(place, epoch + 1);
        let mut outcome = Ok(());
        for topic in answer.responses {
            let number = client.topic_of(topic.topic_id)?;
            for partition in topic.partitions {
                let slot = (number, partition.partition_index);
                for judged in every(&said).filter(|(of, ..)| *of == slot) {
                    let (_, offsets, verdict) = judged;
                    match ErrorCode::from_code(partition.acknowledge_error_code) {
                        Some(ErrorCode::None) => {
                            self.cx.model.see(Event::Judged { client: self.id, slot, offsets, verdict });
                        }
                        Some(ErrorCode::InvalidRecordState) => self.see_refused(judged),
                        // It may have been taken all the same.
                        Some(_) | None => {}
                    }
                }
                // What came of the other partitions is held, whatever is wrong with this one.
                outcome = outcome.and(self.take(slot, &partition, asked));
            }
        }
        outcome
    }

    fn see_refused(&self, (slot, offsets, verdict): (Slot, (Offset, Offset), Verdict)) {
        self.cx.model.see(Event::Refused { slot, offsets, verdict });
    }

    /// Decides what to make of what came, which was asked for at `asked`.
    fn take(&mut self, slot: Slot, partition: &PartitionData, asked: Ms) -> io::Result<()> {
        refused("a partition", partition.error_code)?;
        let works_off = *self.cx.phase.borrow() == Phase::WorkOff;
        let judged = self.judged.entry(slot).or_default();
        for acquired in &partition.acquired_records {
            let offsets = (acquired.first_offset, acquired.last_offset);
            let deliveries = acquired.delivery_count;
            let when = (asked, self.cx.model.clock().elapsed());
            self.cx.model.see(Event::Acquired { client: self.id, slot, offsets, deliveries, when });
            let mut from = acquired.first_offset;
            while from <= acquired.last_offset {
                let last = acquired.last_offset.min(from + self.rng.below(20) as Offset);
                match self.rng.below(20) {
                    _ if works_off => judged.push(((from, last), Verdict::Accept)),
                    0..14 => judged.push(((from, last), Verdict::Accept)),
                    14..17 => judged.push(((from, last), Verdict::Release)),
                    17 => judged.push(((from, last), Verdict::Reject)),
                    // Kept until the time is up.
                    _ => {}
                }
                from = last + 1;
            }
        }
        Ok(())
    }

    /// True if the group has made something of every record.
    async fn is_done(&self, client: &mut Routed) -> io::Result<bool> {
        for slot in self.cx.slots() {
            let topic = DescribeShareGroupOffsetsRequestTopic {
                topic_name: kafka_topic(slot.0),
                partitions: vec![slot.1],
            };
            let group = DescribeShareGroupOffsetsRequestGroup {
                group_id: group_id(SHARERS),
                topics: Some(vec![topic]),
            };
            let request = DescribeShareGroupOffsetsRequest { groups: vec![group] };
            let answer = coordinator(client, SHARERS).await?.call(DESCRIBE_OFFSETS_VERSION, &request).await?;
            let found = answer.groups.first().and_then(|group| group.topics.first());
            let Some(found) = found.and_then(|topic| topic.partitions.first()) else { return Ok(false) };
            // What was removed meanwhile is nobody's any more.
            let start = list_offset(client, slot, EARLIEST).await?;
            if found.start_offset.max(start) < list_offset(client, slot, LATEST).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

fn every(said: &[(Slot, Vec<Judged>)]) -> impl Iterator<Item = (Slot, (Offset, Offset), Verdict)> + '_ {
    said.iter().flat_map(|(slot, judged)| judged.iter().map(|(offsets, verdict)| (*slot, *offsets, *verdict)))
}

/// Has the group begin with the oldest records.
async fn begin_early(client: &mut Routed) -> io::Result<()> {
    let config = AlterableConfig::default()
        .with_name(StrBytes::from_static_str("share.auto.offset.reset"))
        .with_value(Some(StrBytes::from_static_str("earliest")));
    let resource = AlterConfigsResource::default()
        .with_resource_type(GROUP)
        .with_resource_name(group_id(SHARERS).0)
        .with_configs(vec![config]);
    let request = IncrementalAlterConfigsRequest::default().with_resources(vec![resource]);
    let answer = client.any().await?.call(ALTER_CONFIGS_VERSION, &request).await?;
    refused("the group's settings", answer.responses.first().map_or(0, |response| response.error_code))
}
