//! Members of groups, each with a connection of its own: they join, do what their coordinator says, and stay.
//!
//! A group shares out the partitions of one topic. It is settled when all its members are in one epoch, or generation, each has
//! something to read, and each partition has one reader; in share groups they have one or more.

use std::io;
use std::time::{Duration, Instant};

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable, Encodable, StrBytes};
use ottla::schema::api::join_group_response::JoinGroupResponseMember;
use ottla::schema::api::sync_group_request::SyncGroupRequestAssignment as Given;
use ottla::schema::{api, text};
use uuid::Uuid;

use super::commits::Committer;
use super::{connect, sleep_until, wrong};
use crate::bench::broker::Broker;
use crate::bench::client::{Client, Topic, commit_of};

const JOIN_GROUP_VERSION: i16 = 5;
const SYNC_GROUP_VERSION: i16 = 3;
const HEARTBEAT_VERSION: i16 = 3;
const CONSUMER_HEARTBEAT_VERSION: i16 = 1;
const SHARE_HEARTBEAT_VERSION: i16 = 1;
const STREAMS_HEARTBEAT_VERSION: i16 = 0;

const LEAVE_EPOCH: i32 = -1;
const REBALANCE_IN_PROGRESS: i16 = 27;
const MEMBER_ID_REQUIRED: i16 = 79;
/// Long enough that nobody is out of time while others are measured.
const TIMEOUT_MS: i32 = 600_000;
/// Members that are not settled send heartbeats this often, and do not depend on how fast they are answered.
const BEAT: Duration = Duration::from_millis(250);
/// How long a group may take to settle.
const SETTLE_WAIT: Duration = Duration::from_secs(120);

/// How a group agrees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    /// JoinGroup and SyncGroup: one of the members assigns.
    Classic,
    /// KIP-848.
    Consumer,
    /// KIP-932.
    Share,
    /// KIP-1071.
    Streams,
}

/// One member.
struct Member {
    client: Client,
    group: StrBytes,
    id: StrBytes,
    /// Its epoch; the generation in a classic group.
    epoch: i32,
    has: Vec<i32>,
    topic_id: Uuid,
    /// The coordinator has given it something, or wants it to join again, and does not know yet that it knows.
    is_told: bool,
}

/// Members of one or many groups. Those of one group follow one another.
pub(crate) struct Members {
    protocol: Protocol,
    topic: Topic,
    all: Vec<Member>,
}

impl Members {
    /// Connects members that have yet to join. Their groups are called `name` with a number.
    pub(crate) fn connect(
        broker: &Broker,
        (protocol, topic): (Protocol, &Topic),
        name: &str,
        (groups, each): (usize, usize),
    ) -> io::Result<Members> {
        let streams = connect::run(broker.address(), broker.pid(), groups * each)?.streams;
        let mut all = Vec::with_capacity(streams.len());
        for (at, stream) in streams.into_iter().enumerate() {
            let mut client = Client::over(stream);
            let group = format!("{name}-{}", at / each);
            if at % each == 0 {
                client.coordinated(&group)?;
            }
            all.push(Member::new(client, text(&group), protocol, at));
        }
        Ok(Members { protocol, topic: topic.clone(), all })
    }

    /// All join, and are led to where they have what they are to have.
    pub(crate) fn join(&mut self) -> io::Result<()> {
        if self.protocol == Protocol::Classic {
            ask_for_ids(&mut self.all, &self.topic)?;
            self.all.iter_mut().try_for_each(|member| member.send_join(&self.topic))?;
            return self.complete_round();
        }
        self.settle()
    }

    /// One more joins the last group, until all of it are where they are to be then.
    pub(crate) fn join_one_more(&mut self, broker: &Broker) -> io::Result<()> {
        let Some(group) = self.all.last().map(|last| last.group.clone()) else { return Ok(()) };
        let (at, client) = (self.all.len(), Client::connect(broker.address())?);
        self.all.push(Member::new(client, group, self.protocol, at));
        if self.protocol != Protocol::Classic {
            return self.settle();
        }
        let (others, new) = self.all.split_at_mut(at);
        ask_for_ids(new, &self.topic)?;
        new[0].send_join(&self.topic)?;
        // Those who are in hear of it by their heartbeats.
        while others.iter().any(|member| !member.is_told) {
            beat(self.protocol, &self.topic, others)?;
        }
        others.iter_mut().try_for_each(|member| member.send_join(&self.topic))?;
        self.complete_round()
    }

    /// Everybody sends a heartbeat.
    pub(crate) fn beat(&mut self) -> io::Result<()> {
        beat(self.protocol, &self.topic, &mut self.all)
    }

    /// All leave, so that no session of theirs ends while others are measured. Those of classic members last longer than that.
    pub(crate) fn leave(mut self) -> io::Result<()> {
        if self.protocol == Protocol::Classic {
            return Ok(());
        }
        for member in &mut self.all {
            (member.epoch, member.is_told) = (LEAVE_EPOCH, false);
        }
        self.beat()
    }

    /// How many there are.
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    /// The partitions of each member.
    pub(crate) fn assignments(&self) -> impl Iterator<Item = &[i32]> {
        self.all.iter().map(|member| &member.has[..])
    }

    /// Every member commits the `position` of each of its partitions.
    pub(crate) fn commit(&mut self, position: impl Fn(i32) -> i64) -> io::Result<()> {
        self.all.iter_mut().try_for_each(|member| {
            let mut request = member.commit_request(&self.topic, 0);
            for partition in &mut request.topics[0].partitions {
                partition.committed_offset = position(partition.partition_index);
            }
            member.client.commit(&request)
        })
    }

    /// Has everybody commit `offset` for all that it has.
    pub(crate) fn into_committers(self, offset: i64) -> io::Result<Vec<Committer>> {
        let topic = self.topic;
        let committer = |member: Member| {
            let request = member.commit_request(&topic, offset);
            Committer::new(member.client, &request)
        };
        self.all.into_iter().map(committer).collect()
    }

    fn settle(&mut self) -> io::Result<()> {
        let began = Instant::now();
        let mut next = began;
        loop {
            self.beat()?;
            let Err(why) = self.check() else { return Ok(()) };
            if began.elapsed() > SETTLE_WAIT {
                return Err(why);
            }
            next = Instant::now().max(next + BEAT);
            sleep_until(next);
        }
    }

    /// Whether all groups are settled.
    fn check(&self) -> io::Result<()> {
        for group in self.all.chunk_by(|a, b| a.group == b.group) {
            let epoch = group[0].epoch;
            let settled =
                group.iter().filter(|member| member.epoch == epoch && !member.has.is_empty()).count();
            let read: usize = group.iter().map(|member| member.has.len()).sum();
            let partitions = self.topic.partitions as usize;
            let is_shared_out = read == partitions || self.protocol == Protocol::Share && read > partitions;
            if epoch <= 0 || settled < group.len() || !is_shared_out {
                return Err(wrong(format!(
                    "{}: {settled} of {} members are settled, with {read} partitions",
                    group[0].group,
                    group.len()
                )));
            }
        }
        Ok(())
    }

    /// Everybody has sent JoinGroup: takes the generation, has its leader assign, and takes the assignments.
    fn complete_round(&mut self) -> io::Result<()> {
        let mut given: Vec<Vec<Given>> = Vec::with_capacity(self.all.len());
        for member in &mut self.all {
            let answer = member.client.answer::<api::JoinGroupRequest>(JOIN_GROUP_VERSION)?;
            succeeded("JoinGroup", answer.error_code)?;
            member.epoch = answer.generation_id;
            let count = answer.members.len();
            let give = |(at, to): (usize, JoinGroupResponseMember)| -> io::Result<Given> {
                let partitions = (at as i32..self.topic.partitions).step_by(count).collect();
                let assignment = assignment(&self.topic, partitions)?;
                Ok(Given::default().with_member_id(to.member_id).with_assignment(assignment))
            };
            // Only the leader is told who the members are.
            given.push(answer.members.into_iter().enumerate().map(give).collect::<io::Result<_>>()?);
        }
        for (member, assignments) in self.all.iter_mut().zip(given) {
            let request = api::SyncGroupRequest::default()
                .with_group_id(member.group.clone().into())
                .with_generation_id(member.epoch)
                .with_member_id(member.id.clone())
                .with_assignments(assignments);
            member.client.send(SYNC_GROUP_VERSION, &request)?;
        }
        for member in &mut self.all {
            let answer = member.client.answer::<api::SyncGroupRequest>(SYNC_GROUP_VERSION)?;
            succeeded("SyncGroup", answer.error_code)?;
            member.has = assigned(answer.assignment)?;
            member.is_told = false;
        }
        self.check()
    }
}

impl Member {
    fn new(client: Client, group: StrBytes, protocol: Protocol, at: usize) -> Member {
        // The newer protocols have clients choose their ids. These are as long as a UUID in base 64.
        let id = if protocol == Protocol::Classic { StrBytes::default() } else { text(&format!("{at:022}")) };
        Member { client, group, id, epoch: 0, has: Vec::new(), topic_id: Uuid::nil(), is_told: false }
    }

    fn commit_request(&self, topic: &Topic, offset: i64) -> api::OffsetCommitRequest {
        api::OffsetCommitRequest {
            generation_id_or_member_epoch: self.epoch,
            member_id: self.id.clone(),
            ..commit_of(&self.group, topic, self.has.iter().copied(), offset)
        }
    }

    fn send_join(&mut self, topic: &Topic) -> io::Result<()> {
        let subscription = api::ConsumerProtocolSubscription::default().with_topics(vec![text(&topic.name)]);
        let protocol = api::join_group_request::JoinGroupRequestProtocol::default()
            .with_name(text("range"))
            .with_metadata(versioned(&subscription)?);
        let request = api::JoinGroupRequest::default()
            .with_group_id(self.group.clone().into())
            .with_session_timeout_ms(TIMEOUT_MS)
            .with_rebalance_timeout_ms(TIMEOUT_MS)
            .with_member_id(self.id.clone())
            .with_protocol_type(text("consumer"))
            .with_protocols(vec![protocol]);
        self.client.send(JOIN_GROUP_VERSION, &request)
    }

    fn send_beat(&mut self, protocol: Protocol, topic: &Topic) -> io::Result<()> {
        let joins = self.epoch == 0;
        // What a member has is said when it has changed.
        let owned = (joins || std::mem::take(&mut self.is_told)).then(|| self.has.clone());
        let names = || vec![text(&topic.name).into()];
        match protocol {
            Protocol::Classic => {
                let request = api::HeartbeatRequest::default()
                    .with_group_id(self.group.clone().into())
                    .with_generation_id(self.epoch)
                    .with_member_id(self.id.clone());
                self.client.send(HEARTBEAT_VERSION, &request)
            }
            Protocol::Consumer => {
                let of_topic = |partitions: Vec<i32>| match partitions.is_empty() {
                    true => Vec::new(),
                    false => vec![
                        api::consumer_group_heartbeat_request::TopicPartitions::default()
                            .with_topic_id(self.topic_id)
                            .with_partitions(partitions),
                    ],
                };
                let request = api::ConsumerGroupHeartbeatRequest::default()
                    .with_group_id(self.group.clone().into())
                    .with_member_id(self.id.clone())
                    .with_member_epoch(self.epoch)
                    .with_rebalance_timeout_ms(if joins { TIMEOUT_MS } else { -1 })
                    .with_subscribed_topic_names(joins.then(names))
                    .with_topic_partitions(owned.map(of_topic));
                self.client.send(CONSUMER_HEARTBEAT_VERSION, &request)
            }
            Protocol::Share => {
                let request = api::ShareGroupHeartbeatRequest::default()
                    .with_group_id(self.group.clone().into())
                    .with_member_id(self.id.clone())
                    .with_member_epoch(self.epoch)
                    .with_subscribed_topic_names(joins.then(names));
                self.client.send(SHARE_HEARTBEAT_VERSION, &request)
            }
            Protocol::Streams => {
                use api::streams_group_heartbeat_request::{Subtopology, TaskIds, Topology};
                let tasks = |partitions: &Vec<i32>| match partitions.is_empty() {
                    true => Vec::new(),
                    false => vec![TaskIds { subtopology_id: text("0"), partitions: partitions.clone() }],
                };
                let subtopology = || Subtopology {
                    subtopology_id: text("0"),
                    source_topics: names(),
                    ..Default::default()
                };
                let request = api::StreamsGroupHeartbeatRequest {
                    group_id: self.group.clone().into(),
                    member_id: self.id.clone(),
                    member_epoch: self.epoch,
                    rebalance_timeout_ms: if joins { TIMEOUT_MS } else { -1 },
                    topology: joins.then(|| Topology { epoch: 0, subtopologies: vec![subtopology()] }),
                    active_tasks: owned.as_ref().map(tasks),
                    standby_tasks: owned.as_ref().map(|_| Vec::new()),
                    warmup_tasks: owned.as_ref().map(|_| Vec::new()),
                    process_id: joins.then(|| self.id.clone()),
                    ..Default::default()
                };
                self.client.send(STREAMS_HEARTBEAT_VERSION, &request)
            }
        }
    }

    fn take_beat(&mut self, protocol: Protocol) -> io::Result<()> {
        let (epoch, has) = match protocol {
            Protocol::Classic => {
                let answer = self.client.answer::<api::HeartbeatRequest>(HEARTBEAT_VERSION)?;
                self.is_told = answer.error_code == REBALANCE_IN_PROGRESS;
                return if self.is_told { Ok(()) } else { succeeded("Heartbeat", answer.error_code) };
            }
            Protocol::Consumer => {
                let answer =
                    self.client.answer::<api::ConsumerGroupHeartbeatRequest>(CONSUMER_HEARTBEAT_VERSION)?;
                succeeded("ConsumerGroupHeartbeat", answer.error_code)?;
                let topics = answer.assignment.map(|of| of.topic_partitions);
                self.topic_id = topics.iter().flatten().map(|of| of.topic_id).next().unwrap_or(self.topic_id);
                (answer.member_epoch, topics.map(|of| of.into_iter().flat_map(|of| of.partitions).collect()))
            }
            Protocol::Share => {
                let answer =
                    self.client.answer::<api::ShareGroupHeartbeatRequest>(SHARE_HEARTBEAT_VERSION)?;
                succeeded("ShareGroupHeartbeat", answer.error_code)?;
                let topics = answer.assignment.map(|of| of.topic_partitions);
                (answer.member_epoch, topics.map(|of| of.into_iter().flat_map(|of| of.partitions).collect()))
            }
            Protocol::Streams => {
                let answer =
                    self.client.answer::<api::StreamsGroupHeartbeatRequest>(STREAMS_HEARTBEAT_VERSION)?;
                succeeded("StreamsGroupHeartbeat", answer.error_code)?;
                let tasks = answer.active_tasks;
                (answer.member_epoch, tasks.map(|of| of.into_iter().flat_map(|of| of.partitions).collect()))
            }
        };
        self.epoch = epoch;
        if let Some(has) = has {
            (self.has, self.is_told) = (has, true);
        }
        Ok(())
    }
}

fn beat(protocol: Protocol, topic: &Topic, members: &mut [Member]) -> io::Result<()> {
    members.iter_mut().try_for_each(|member| member.send_beat(protocol, topic))?;
    members.iter_mut().try_for_each(|member| member.take_beat(protocol))
}

/// Classic members are given their ids when they ask to join without one (KIP-394).
fn ask_for_ids(members: &mut [Member], topic: &Topic) -> io::Result<()> {
    members.iter_mut().try_for_each(|member| member.send_join(topic))?;
    for member in members {
        let answer = member.client.answer::<api::JoinGroupRequest>(JOIN_GROUP_VERSION)?;
        if answer.error_code != MEMBER_ID_REQUIRED {
            return Err(wrong(format!("JoinGroup without an id: error {}", answer.error_code)));
        }
        member.id = answer.member_id;
    }
    Ok(())
}

fn succeeded(what: &str, code: i16) -> io::Result<()> {
    if code == 0 { Ok(()) } else { Err(wrong(format!("{what}: error {code}"))) }
}

/// What members of the classic protocol tell one another begins with a version.
fn versioned(value: &impl Encodable) -> io::Result<Bytes> {
    let mut out = BytesMut::new();
    out.put_i16(0);
    value.encode(&mut out, 0).map_err(|error| wrong(error.to_string()))?;
    Ok(out.freeze())
}

fn assignment(topic: &Topic, partitions: Vec<i32>) -> io::Result<Bytes> {
    let of_topic = api::consumer_protocol_assignment::TopicPartition::default()
        .with_topic(text(&topic.name).into())
        .with_partitions(partitions);
    versioned(&api::ConsumerProtocolAssignment::default().with_assigned_partitions(vec![of_topic]))
}

fn assigned(assignment: Bytes) -> io::Result<Vec<i32>> {
    let mut body = assignment.get(2..).map(|body| assignment.slice_ref(body)).unwrap_or_default();
    let read =
        api::ConsumerProtocolAssignment::decode(&mut body, 0).map_err(|error| wrong(error.to_string()))?;
    Ok(read.assigned_partitions.into_iter().flat_map(|of| of.partitions).collect())
}
