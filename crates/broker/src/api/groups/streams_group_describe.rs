//! StreamsGroupDescribe: streams groups in detail (KIP-1071).

use std::collections::BTreeSet;

use super::access::{check_describe_all, take_denied};
use super::streams_group_topology_description_update::described;
use super::{ask_about, kept, mismatched, streams_protocol_is_on, text, text_option};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::state::GroupId;
use crate::coordinator::group::streams::command::DescribedStreamsGroup;
use crate::coordinator::group::streams::live::Offsets;
use crate::coordinator::group::streams::member::Member;
use crate::coordinator::group::streams::tasks::{Assignment, TaskId, Tasks, by_subtopology};
use crate::coordinator::group::streams::topics::Topics;
use crate::coordinator::group::streams::{ASSIGNOR, Topology};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::streams_group_describe_response as wire;
use crate::schema::api::{StreamsGroupDescribeRequest, StreamsGroupDescribeResponse};
use crate::schema::groups as record;
use crate::security::acl::Resource;
use crate::types::{CollectBTree, ErrorCode};

/// Nobody has described the topology (KIP-1331).
const NOT_STORED: i8 = 1;
/// The answer has the description.
const AVAILABLE: i8 = 3;

/// Key 89.
pub struct StreamsGroupDescribe;

impl Api for StreamsGroupDescribe {
    type Request = StreamsGroupDescribeRequest;
    type Response = StreamsGroupDescribeResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    async fn handle(
        cx: &RequestContext,
        request: StreamsGroupDescribeRequest,
    ) -> StreamsGroupDescribeResponse {
        let mut ids: BTreeSet<GroupId> = request.group_ids.iter().map(|group| kept(group)).collect_btree();
        let said = |reply| match reply {
            Reply::StreamsDescribe(described) => Ok(described),
            other => Err(mismatched(&other)),
        };
        let mut found = match streams_protocol_is_on(cx) {
            true => {
                let denied = take_denied(cx, &mut ids);
                let mut found =
                    ask_about(cx, ids, Command::StreamsDescribe, said, |error| Err(error.into())).await;
                found.extend(
                    denied.into_iter().map(|id| (id, Err(ErrorCode::GroupAuthorizationFailed.into()))),
                );
                found
            }
            false => {
                ids.into_iter().map(|id| (id, Err(ErrorCode::UnsupportedVersion.into()))).collect_btree()
            }
        };
        for result in found.values_mut() {
            if let Ok(group) = result
                && let Err(denied) = check_topology(cx, group.group.topology.as_deref())
            {
                *result = Err(denied);
            }
        }
        let answer = |id: &kafka_protocol::messages::GroupId| {
            let described = match (cx.check_room(), found.get(&***id)) {
                (Err(full), _) => wire::DescribedGroup { error_code: full.code(), ..Default::default() },
                (_, Some(Ok(group))) => {
                    let mut described = describe(group, &request);
                    if request.include_authorized_operations {
                        described.authorized_operations = cx.authorized_operations(Resource::Group(id));
                    }
                    described
                }
                (_, Some(Err(refusal))) => wire::DescribedGroup {
                    error_code: refusal.error.code(),
                    error_message: refusal.message.as_deref().map(text),
                    ..Default::default()
                },
                (_, None) => wire::DescribedGroup {
                    error_code: ErrorCode::UnknownServerError.code(),
                    ..Default::default()
                },
            };
            let groups = vec![wire::DescribedGroup { group_id: id.clone(), ..described }];
            cx.said(StreamsGroupDescribeResponse { groups, ..Default::default() }).groups
        };
        let groups = request.group_ids.iter().flat_map(answer).collect();
        StreamsGroupDescribeResponse { groups, ..Default::default() }
    }
}

/// Fails the description of a whole group if the client may not describe a topic of its topology.
fn check_topology(cx: &RequestContext, topology: Option<&Topology>) -> Result<(), Refusal> {
    let names = topology.into_iter().flat_map(|topology| &topology.subtopologies).flat_map(|subtopology| {
        let internal =
            subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics);
        let named = subtopology.source_topics.iter().chain(&subtopology.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    });
    let message = "The described group uses topics that the client is not authorized to describe.";
    check_describe_all(cx, names.map(String::as_str)).map_err(|error| Refusal::new(error, message))
}

fn describe(found: &DescribedStreamsGroup, request: &StreamsGroupDescribeRequest) -> wire::DescribedGroup {
    let group = &found.group;
    let members = group.members().iter().map(|(id, member)| {
        let target = group.target(id);
        wire::Member { member_id: text(id), ..describe_member(member, &target, found.offsets.get(id)) }
    });
    let description = found.description.as_ref().filter(|_| request.include_topology_description);
    let description = description.and_then(described);
    wire::DescribedGroup {
        group_state: text(group.state()),
        group_epoch: group.epochs.group,
        assignment_epoch: group.epochs.target,
        topology: group.topology.as_ref().map(|topology| describe_topology(topology, found.topics.as_ref())),
        members: members.collect(),
        topology_description_status: match (request.include_topology_description, &description) {
            (false, _) => 0,
            (true, None) => NOT_STORED,
            (true, Some(_)) => AVAILABLE,
        },
        topology_description: description,
        assignor_name: Some(text(ASSIGNOR)),
        ..Default::default()
    }
}

fn describe_member(member: &Member, target: &Assignment, offsets: Option<&Offsets>) -> wire::Member {
    let of = &member.metadata;
    let tag = |(key, value): (&std::sync::Arc<str>, &std::sync::Arc<str>)| wire::KeyValue {
        key: text(key),
        value: text(value),
    };
    let offset = |((id, partition), offset): (&TaskId, &i64)| wire::TaskOffset {
        subtopology_id: text(id),
        partition: *partition,
        offset: *offset,
    };
    wire::Member {
        member_epoch: member.current.epochs.current,
        instance_id: text_option(of.instance_id.as_ref()),
        rack_id: text_option(of.rack_id.as_ref()),
        client_id: text(&of.client_id),
        client_host: text(&of.client_host),
        topology_epoch: of.topology_epoch,
        process_id: text(&of.process_id),
        user_endpoint: of
            .endpoint
            .as_ref()
            .map(|endpoint| wire::Endpoint { host: text(&endpoint.host), port: endpoint.port }),
        client_tags: of.tags.iter().map(tag).collect(),
        task_offsets: offsets.map(|of| of.has.iter().map(offset).collect()).unwrap_or_default(),
        task_end_offsets: offsets.map(|of| of.ends.iter().map(offset).collect()).unwrap_or_default(),
        assignment: assignment(&member.current.assigned),
        target_assignment: assignment(target),
        ..Default::default()
    }
}

fn assignment(of: &Assignment) -> wire::Assignment {
    let tasks = |tasks: &Tasks| {
        let run = |(id, partitions): (&std::sync::Arc<str>, _)| wire::TaskIds {
            subtopology_id: text(id),
            partitions,
        };
        by_subtopology(tasks).into_iter().map(run).collect()
    };
    wire::Assignment {
        active_tasks: tasks(&of.active),
        standby_tasks: tasks(&of.standby),
        warmup_tasks: tasks(&of.warmup),
    }
}

/// A topology; with the numbers of partitions that internal topics have, once they are there.
fn describe_topology(topology: &Topology, topics: Option<&Topics>) -> wire::Topology {
    let names = |names: &[String]| {
        let mut names: Vec<&String> = names.iter().collect();
        names.sort_unstable();
        names.into_iter().map(|name| text(name).into()).collect()
    };
    let topic = |of: &record::StreamsGroupTopologyTopicInfo| wire::TopicInfo {
        name: text(&of.name).into(),
        partitions: topics.and_then(|topics| topics.internal.get(&of.name)).copied().unwrap_or(of.partitions),
        replication_factor: of.replication_factor,
        topic_configs: of
            .topic_configs
            .iter()
            .map(|config| wire::KeyValue { key: text(&config.key), value: text(&config.value) })
            .collect(),
    };
    let internal = |of: &[record::StreamsGroupTopologyTopicInfo]| {
        let mut of: Vec<_> = of.iter().collect();
        of.sort_unstable_by(|a, b| a.name.cmp(&b.name));
        of.into_iter().map(topic).collect()
    };
    let mut subtopologies: Vec<&record::Subtopology> = topology.subtopologies.iter().collect();
    subtopologies.sort_unstable_by(|a, b| a.subtopology_id.cmp(&b.subtopology_id));
    let subtopology = |of: &record::Subtopology| wire::Subtopology {
        subtopology_id: text(&of.subtopology_id),
        source_topics: names(&of.source_topics),
        repartition_sink_topics: names(&of.repartition_sink_topics),
        state_changelog_topics: internal(&of.state_changelog_topics),
        repartition_source_topics: internal(&of.repartition_source_topics),
    };
    let subtopologies = subtopologies.into_iter().map(subtopology).collect();
    wire::Topology { epoch: topology.epoch, subtopologies: Some(subtopologies) }
}
