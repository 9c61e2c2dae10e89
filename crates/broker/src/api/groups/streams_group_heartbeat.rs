//! StreamsGroupHeartbeat: join, stay in, or leave a streams group (KIP-1071).
//!
//! The topics that an application keeps for itself are made here, on behalf of the member that brings the topology or finds
//! them missing.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

use super::access::{check_describe_all, check_group};
use super::{ask, kept, kept_option, mismatched, streams_protocol_is_on, text};
use crate::api::auto_create::create_as_client;
use crate::api::controller_gate::unexpected;
use crate::api::internal_topics::is_internal;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::{NewTopic, Reply as ControllerReply};
use crate::controller::decide::RECORDS_PER_COMMAND_MAX;
use crate::controller::decide::topics::invalid_name;
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::streams::command::{EndpointPartitions, StreamsBeat, StreamsHeartbeat};
use crate::coordinator::group::streams::member::Endpoint;
use crate::coordinator::group::streams::tasks::{TaskId, Tasks, by_subtopology};
use crate::coordinator::group::streams::topics::InternalTopic;
use crate::coordinator::group::streams::{Status, Topology};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::streams_group_heartbeat_request as ask_for;
use crate::schema::api::streams_group_heartbeat_response as answer;
use crate::schema::api::{StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse};
use crate::schema::groups as record;
use crate::security::acl::{Operation, Resource};
use crate::types::{CollectBTree, ErrorCode};

/// From this version on clients know of missing tags and can describe their topology (KIP-1331).
const MORE_KNOWN_FROM: i16 = 1;
/// How long a member is kept waiting for topics to be made. It comes again anyway.
const CREATE_WAIT: Duration = Duration::from_secs(5);
/// How many failures a message names at most.
const FAILURES_NAMED_MAX: usize = 3;

/// Key 88.
pub struct StreamsGroupHeartbeat;

impl Api for StreamsGroupHeartbeat {
    type Request = StreamsGroupHeartbeatRequest;
    type Response = StreamsGroupHeartbeatResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON: On = On::Broker;

    async fn handle(
        cx: &RequestContext,
        request: StreamsGroupHeartbeatRequest,
    ) -> StreamsGroupHeartbeatResponse {
        let member_id = request.member_id.clone();
        let group = request.group_id.clone();
        // The error message is not recorded, because it may name topics.
        match beat(cx, request).await.inspect_err(|it| cx.record_outcome(Resource::Group(&group), it.error)) {
            Ok(beat) => told(member_id, *beat),
            Err(Refusal { error, message }) => StreamsGroupHeartbeatResponse {
                error_code: error.code(),
                error_message: message.as_deref().map(text),
                ..Default::default()
            },
        }
    }
}

async fn beat(
    cx: &RequestContext,
    request: StreamsGroupHeartbeatRequest,
) -> Result<Box<StreamsBeat>, Refusal> {
    if !streams_protocol_is_on(cx) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    check_group(cx, Operation::Read, &request.group_id)?;
    if let Some(topology) = &request.topology {
        check_names(topology)?;
        check_describe_all(cx, topic_names(topology).map(|name| &***name))?;
    }
    if request.group_id.is_empty() {
        return Err(Refusal::new(ErrorCode::InvalidRequest, "GroupId can't be empty."));
    }
    let command = Command::StreamsHeartbeat(Box::new(heartbeat(cx, &request)));
    let mut beat = match ask(cx, &request.group_id, command).await {
        Ok(Reply::StreamsHeartbeat(beat)) => beat?,
        Ok(other) => return Err(mismatched(&other).into()),
        Err(refused) => return Err(refused.error_code().into()),
    };
    if !beat.missing.is_empty() {
        let (group, missing) = (kept(&request.group_id), std::mem::take(&mut beat.missing));
        // A denial is not cached for the group, because another member may have the right to create the topics.
        let why =
            creation_denied(cx, &missing).or_else(|| cx.broker.unmade_topics.try_now(&group, CREATE_WAIT));
        let why = match why {
            Some(why) => why,
            None => {
                let why = failed(&create(cx, at_once(missing)).await);
                // As long as Kafka waits.
                let patience = Duration::from_millis(2 * beat.heartbeat_interval_ms.max(0) as u64);
                cx.broker.unmade_topics.tried(&group, &why, patience);
                why
            }
        };
        let missing = beat.status.iter_mut().find(|(status, _)| *status == Status::MissingInternalTopics);
        if let Some((_, detail)) = missing {
            detail.push_str(&why);
        }
    }
    Ok(beat)
}

/// The status detail for a client that may not create all of the missing topics. None of them is created then.
fn creation_denied(cx: &RequestContext, missing: &[InternalTopic]) -> Option<String> {
    if cx.is_allowed(Operation::Create, Resource::Cluster) {
        return None;
    }
    let names = missing.iter().map(|topic| topic.name.as_str());
    let denied: Vec<&str> =
        names.filter(|name| !cx.authorize(Operation::Create, Resource::Topic(name))).collect();
    (!denied.is_empty()).then(|| format!("; Unauthorized to CREATE on topics {}.", denied.join(", ")))
}

/// What members are told of topics that could not be made; nothing if there are none.
fn failed(failures: &[String]) -> String {
    if failures.is_empty() {
        return String::new();
    }
    let named = failures.iter().take(FAILURES_NAMED_MAX).cloned().collect::<Vec<_>>().join(", ");
    match failures.len().saturating_sub(FAILURES_NAMED_MAX) {
        0 => format!("; Creation failed: {named}."),
        more => format!("; Creation failed: {named} and {more} more."),
    }
}

/// Every topic that a topology names, possibly more than once.
fn topic_names(topology: &ask_for::Topology) -> impl Iterator<Item = &TopicName> {
    topology.subtopologies.iter().flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    })
}

/// An application reads and writes topics of its own and of others, none of Kafka's.
fn check_names(topology: &ask_for::Topology) -> Result<(), Refusal> {
    let listed = |wrong: &dyn Fn(&str) -> bool| -> Option<String> {
        let wrong: std::collections::BTreeSet<&str> =
            topic_names(topology).map(|n| &***n).filter(|n| wrong(n)).collect_btree();
        (!wrong.is_empty()).then(|| wrong.into_iter().collect::<Vec<_>>().join(","))
    };
    let refuse = |why: String| Err(Refusal::new(ErrorCode::StreamsInvalidTopology, why));
    if let Some(names) = listed(&is_internal) {
        return refuse(format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        ));
    }
    if let Some(names) = listed(&|name| invalid_name(name).is_some()) {
        return refuse(format!("Topic names {names} are not valid topic names."));
    }
    Ok(())
}

fn heartbeat(cx: &RequestContext, request: &StreamsGroupHeartbeatRequest) -> StreamsHeartbeat {
    let tasks = |said: &Option<Vec<ask_for::TaskIds>>| -> Option<Vec<TaskId>> {
        let of = |ids: &ask_for::TaskIds| {
            let subtopology = kept(&ids.subtopology_id);
            let task = move |&partition| (subtopology.clone(), partition);
            ids.partitions.iter().map(task).collect::<Vec<_>>()
        };
        said.as_ref().map(|said| said.iter().flat_map(of).collect())
    };
    let offsets = |said: &Option<Vec<ask_for::TaskOffset>>| -> Option<Vec<(TaskId, i64)>> {
        let of = |one: &ask_for::TaskOffset| ((kept(&one.subtopology_id), one.partition), one.offset);
        said.as_ref().map(|said| said.iter().map(of).collect())
    };
    let tags = |tags: &Vec<ask_for::KeyValue>| -> BTreeMap<_, _> {
        tags.iter().map(|tag| (kept(&tag.key), kept(&tag.value))).collect_btree()
    };
    StreamsHeartbeat {
        group: kept(&request.group_id),
        member: kept(&request.member_id),
        epoch: request.member_epoch,
        instance_id: kept_option(request.instance_id.as_ref()),
        rack_id: kept_option(request.rack_id.as_ref()),
        client_id: kept(&cx.client_id),
        client_host: format!("/{}", cx.connection.peer.ip()).into(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        topology: request.topology.as_ref().map(topology),
        owned: [&request.active_tasks, &request.standby_tasks, &request.warmup_tasks].map(tasks),
        process_id: kept_option(request.process_id.as_ref()),
        endpoint: request.user_endpoint.as_ref().map(|of| Endpoint { host: kept(&of.host), port: of.port }),
        tags: request.client_tags.as_ref().map(tags),
        offsets: offsets(&request.task_offsets),
        end_offsets: offsets(&request.task_end_offsets),
        shutdown: request.shutdown_application,
        endpoints_epoch: request.endpoint_information_epoch,
        knows_more: cx.version >= MORE_KNOWN_FROM,
    }
}

/// A topology as its record has it.
fn topology(of: &ask_for::Topology) -> Topology {
    let names = |names: &[TopicName]| names.iter().map(|name| name.to_string()).collect();
    let topic = |of: &ask_for::TopicInfo| {
        let config = |of: &ask_for::KeyValue| record::TopicConfig {
            key: of.key.to_string(),
            value: of.value.to_string(),
        };
        record::StreamsGroupTopologyTopicInfo {
            name: of.name.to_string(),
            partitions: of.partitions,
            replication_factor: of.replication_factor,
            topic_configs: of.topic_configs.iter().map(config).collect(),
        }
    };
    let group = |of: &ask_for::CopartitionGroup| record::CopartitionGroup {
        source_topics: of.source_topics.clone(),
        source_topic_regex: of.source_topic_regex.clone(),
        repartition_source_topics: of.repartition_source_topics.clone(),
    };
    let subtopology = |of: &ask_for::Subtopology| record::Subtopology {
        subtopology_id: of.subtopology_id.to_string(),
        source_topics: names(&of.source_topics),
        source_topic_regex: of.source_topic_regex.iter().map(|regex| regex.to_string()).collect(),
        state_changelog_topics: of.state_changelog_topics.iter().map(topic).collect(),
        repartition_sink_topics: names(&of.repartition_sink_topics),
        repartition_source_topics: of.repartition_source_topics.iter().map(topic).collect(),
        copartition_groups: of.copartition_groups.iter().map(group).collect(),
    };
    Topology { epoch: of.epoch, subtopologies: of.subtopologies.iter().map(subtopology).collect() }
}

/// The first of the topics that are missing: as many as one command can make, which with more makes none. The others are
/// still missing at the next heartbeat.
fn at_once(mut missing: Vec<InternalTopic>) -> Vec<InternalTopic> {
    let mut records = 0;
    let fits = |topic: &&InternalTopic| {
        // One for the topic, and one for each of its settings and partitions.
        records += 1 + topic.configs.len() + usize::try_from(topic.partitions).unwrap_or(0);
        records <= RECORDS_PER_COMMAND_MAX
    };
    // The first one in any case: if it is too large by itself, the member is told.
    let fitting = missing.iter().take_while(fits).count().max(1);
    missing.truncate(fitting);
    missing
}

/// Makes topics. Gives those that could not be made, each with the reason.
async fn create(cx: &RequestContext, missing: Vec<InternalTopic>) -> Vec<String> {
    let new = |topic: InternalTopic| NewTopic {
        name: topic.name,
        partitions: topic.partitions,
        replication_factor: topic.replication_factor,
        assignments: Vec::new(),
        configs: topic.configs.into_iter().map(|(key, value)| (key, Some(value))).collect(),
    };
    let names: Vec<String> = missing.iter().map(|topic| topic.name.clone()).collect();
    let topics = missing.into_iter().map(new).collect();
    let outcomes = match create_as_client(cx, topics, CREATE_WAIT).await {
        Ok(ControllerReply::CreateTopics(outcomes)) => outcomes,
        Ok(other) => names.into_iter().map(|name| (name, Err(unexpected(&other)))).collect(),
        Err(error) => names.into_iter().map(|name| (name, Err(error.clone()))).collect(),
    };
    let failed = outcomes.into_iter().filter_map(|(name, outcome)| match outcome {
        Ok(_) => {
            tracing::info!("Created internal topic {name} for a streams group");
            None
        }
        // Another member was faster.
        Err(error) if error.code == ErrorCode::TopicAlreadyExists => None,
        Err(error) => {
            // Members ask again every few seconds, and for thousands of topics perhaps.
            if cx.broker.repeats.is_due(&name) {
                tracing::warn!("Failed to create internal topic {name} for a streams group: {error}");
            }
            Some(format!("{name} ({error})"))
        }
    });
    failed.collect()
}

fn told(member_id: StrBytes, beat: StreamsBeat) -> StreamsGroupHeartbeatResponse {
    let tasks = |tasks: &Tasks| {
        let run = |(id, partitions): (&std::sync::Arc<str>, _)| answer::TaskIds {
            subtopology_id: text(id),
            partitions,
        };
        by_subtopology(tasks).into_iter().map(run).collect::<Vec<_>>()
    };
    let status = |(status, detail): &(Status, String)| answer::Status {
        status_code: status.code(),
        status_detail: text(detail),
    };
    let assigned = beat.assignment.as_ref();
    StreamsGroupHeartbeatResponse {
        member_id,
        member_epoch: beat.epoch,
        heartbeat_interval_ms: i32::try_from(beat.heartbeat_interval_ms).unwrap_or(i32::MAX),
        task_offset_interval_ms: i32::try_from(beat.task_offset_interval_ms).unwrap_or(i32::MAX),
        acceptable_recovery_lag: beat.acceptable_recovery_lag,
        status: Some(beat.status.iter().map(status).collect()),
        active_tasks: assigned.map(|of| tasks(&of.active)),
        standby_tasks: assigned.map(|of| tasks(&of.standby)),
        warmup_tasks: assigned.map(|of| tasks(&of.warmup)),
        topology_description_required: beat.is_to_describe,
        endpoint_information_epoch: beat.endpoints_epoch,
        partitions_by_user_endpoint: beat.endpoints.map(|of| of.all().into_iter().map(endpoint).collect()),
        ..Default::default()
    }
}

fn endpoint(of: EndpointPartitions) -> answer::EndpointToPartitions {
    let partitions = |of: BTreeMap<std::sync::Arc<str>, Vec<i32>>| {
        let topic = |(name, partitions): (std::sync::Arc<str>, _)| answer::TopicPartition {
            topic: text(&name).into(),
            partitions,
        };
        of.into_iter().map(topic).collect()
    };
    answer::EndpointToPartitions {
        user_endpoint: answer::Endpoint { host: text(&of.endpoint.host), port: of.endpoint.port },
        active_partitions: partitions(of.active),
        standby_partitions: partitions(of.standby),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_more_topics_are_made_at_once_than_can_be() {
        let topics = |partitions: &[i32]| -> Vec<InternalTopic> {
            let topic = |&partitions: &i32| InternalTopic {
                name: format!("of-{partitions}"),
                partitions,
                replication_factor: -1,
                configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
            };
            partitions.iter().map(topic).collect()
        };
        let made = |partitions: &[i32]| at_once(topics(partitions)).len();
        assert_eq!(made(&[4_998, 4_998]), 2);
        assert_eq!(made(&[4_998, 4_999, 1]), 1);
        assert_eq!(made(&[20_000, 1]), 1);
    }
}
