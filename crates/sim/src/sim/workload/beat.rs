//! Heartbeats to coordinators that say what members have: the same question and answer in the words of either protocol.

use std::io;

use kafka_protocol::protocol::StrBytes;

use super::commit::{Identity, coordinator, group_id};
use super::kafka_topic;
use super::membership::{Failed, refused};
use crate::schema::api::consumer_group_heartbeat_request::TopicPartitions;
use crate::schema::api::streams_group_heartbeat_request::{Subtopology, TaskIds, TopicInfo, Topology};
use crate::schema::api::streams_group_heartbeat_response::TaskIds as ToldIds;
use crate::schema::api::{ConsumerGroupHeartbeatRequest, StreamsGroupHeartbeatRequest, TopicName};
use crate::sim::model::Slot;
use crate::sim::route::Routed;

const CONSUMER_VERSION: i16 = 1;
const STREAMS_VERSION: i16 = 1;
/// The epoch with which a member joins.
pub(super) const JOINS: i32 = 0;
/// The epoch with which it leaves.
pub(super) const LEAVES: i32 = -1;
/// The epoch with which a static one leaves and comes back.
pub(super) const LEAVES_FOR_A_WHILE: i32 = -2;
/// How long a member may take to let go of what it has, in milliseconds.
const REBALANCE_MS: i32 = 30_000;
/// The topic that the streams application keeps its state in.
const CHANGELOG: StrBytes = StrBytes::from_static_str("application-changelog");
/// Members of a streams application that share a process, and with it a directory for their state.
const MEMBERS_OF_PROCESS: u32 = 2;

/// What a member says.
pub(super) struct Beat<'a> {
    pub(super) who: &'a Identity,
    pub(super) epoch: i32,
    pub(super) has: &'a [Slot],
    /// Partitions whose state it keeps a copy of.
    pub(super) copies: &'a [Slot],
    /// How many topics are read.
    pub(super) topics: u32,
    /// Its number.
    pub(super) number: u32,
}

/// What it is told.
#[derive(Default)]
pub(super) struct Told {
    pub(super) epoch: i32,
    /// What it is to have, if that is said.
    pub(super) has: Option<Vec<Slot>>,
    /// What it is to keep a copy of, if that is said.
    pub(super) copies: Option<Vec<Slot>>,
}

/// ConsumerGroupHeartbeat.
pub(super) async fn of_consumer(client: &mut Routed, group: u32, beat: &Beat<'_>) -> Result<Told, Failed> {
    let mut has = Vec::new();
    for (topic, partition) in beat.has {
        let topic = TopicPartitions::default().with_topic_id(client.topic_id(*topic)?);
        has.push(topic.with_partitions(vec![*partition]));
    }
    let request = ConsumerGroupHeartbeatRequest::default()
        .with_group_id(group_id(group))
        .with_member_id(beat.who.member.clone())
        .with_instance_id(beat.who.instance.clone())
        .with_member_epoch(beat.epoch)
        .with_rebalance_timeout_ms(REBALANCE_MS)
        .with_subscribed_topic_names(Some((0..beat.topics).map(kafka_topic).collect()))
        .with_topic_partitions(Some(has));
    let answer = coordinator(client, group).await?.call(CONSUMER_VERSION, &request).await?;
    refused(answer.error_code)?;
    let mut told = Told { epoch: answer.member_epoch, ..Told::default() };
    if let Some(assignment) = answer.assignment {
        let mut has = Vec::new();
        for topic in assignment.topic_partitions {
            let number = client.topic_of(topic.topic_id)?;
            has.extend(topic.partitions.into_iter().map(|partition| (number, partition)));
        }
        told.has = Some(has);
    }
    Ok(told)
}

/// StreamsGroupHeartbeat. Each topic has its own subtopology, so that tasks are partitions; that of the first one has state.
pub(super) async fn of_streams(client: &mut Routed, group: u32, beat: &Beat<'_>) -> Result<Told, Failed> {
    let joins = beat.epoch == JOINS;
    let process = format!("process-{}", beat.number / MEMBERS_OF_PROCESS);
    let request = StreamsGroupHeartbeatRequest {
        group_id: group_id(group),
        member_id: beat.who.member.clone(),
        member_epoch: beat.epoch,
        instance_id: beat.who.instance.clone(),
        rebalance_timeout_ms: if joins { REBALANCE_MS } else { -1 },
        topology: joins.then(|| topology(beat.topics)),
        active_tasks: Some(tasks(beat.has)),
        standby_tasks: Some(tasks(beat.copies)),
        warmup_tasks: Some(Vec::new()),
        process_id: joins.then(|| StrBytes::from_string(process)),
        ..StreamsGroupHeartbeatRequest::default()
    };
    let answer = coordinator(client, group).await?.call(STREAMS_VERSION, &request).await?;
    refused(answer.error_code)?;
    let (has, copies) = (slots(answer.active_tasks)?, slots(answer.standby_tasks)?);
    Ok(Told { epoch: answer.member_epoch, has, copies })
}

fn tasks(slots: &[Slot]) -> Vec<TaskIds> {
    let task = |&(topic, partition): &Slot| TaskIds {
        subtopology_id: subtopology_id(topic),
        partitions: vec![partition],
    };
    slots.iter().map(task).collect()
}

fn slots(tasks: Option<Vec<ToldIds>>) -> io::Result<Option<Vec<Slot>>> {
    let Some(tasks) = tasks else { return Ok(None) };
    let mut slots = Vec::new();
    for task in tasks {
        let topic: u32 = task.subtopology_id.parse().map_err(|_| io::ErrorKind::InvalidData)?;
        slots.extend(task.partitions.into_iter().map(|partition| (topic, partition)));
    }
    Ok(Some(slots))
}

fn subtopology_id(topic: u32) -> StrBytes {
    StrBytes::from_string(topic.to_string())
}

fn topology(topics: u32) -> Topology {
    let subtopology = |topic: u32| {
        let changelog = TopicInfo { name: TopicName(CHANGELOG), ..TopicInfo::default() };
        Subtopology {
            subtopology_id: subtopology_id(topic),
            source_topics: vec![kafka_topic(topic)],
            state_changelog_topics: if topic == 0 { vec![changelog] } else { Vec::new() },
            ..Subtopology::default()
        }
    };
    Topology { epoch: 0, subtopologies: (0..topics).map(subtopology).collect() }
}
