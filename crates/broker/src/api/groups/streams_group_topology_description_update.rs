//! StreamsGroupTopologyDescriptionUpdate: a member describes its application's topology (KIP-1331).
//!
//! Kafka hands descriptions to a plug-in in Java, and has none without. Here the group's coordinator keeps them in memory.

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::TopicName;
use kafka_protocol::protocol::StrBytes;

use super::access::check_group;
use super::{ask, kept, mismatched, streams_protocol_is_on, text};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::Refusal;
use crate::coordinator::group::streams::description::{BYTES_MAX, Described};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::streams_group_describe_response as describe;
use crate::schema::api::streams_group_topology_description_update_request as update;
use crate::schema::api::{
    StreamsGroupTopologyDescriptionUpdateRequest, StreamsGroupTopologyDescriptionUpdateResponse,
};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// The version in which descriptions are kept.
const KEPT_VERSION: i16 = 0;
const SOURCE: i8 = 1;
const PROCESSOR: i8 = 2;
const SINK: i8 = 3;

/// Key 93.
pub struct StreamsGroupTopologyDescriptionUpdate;

impl Api for StreamsGroupTopologyDescriptionUpdate {
    type Request = StreamsGroupTopologyDescriptionUpdateRequest;
    type Response = StreamsGroupTopologyDescriptionUpdateResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    async fn handle(
        cx: &RequestContext,
        request: StreamsGroupTopologyDescriptionUpdateRequest,
    ) -> StreamsGroupTopologyDescriptionUpdateResponse {
        match keep(cx, request).await {
            Ok(()) => StreamsGroupTopologyDescriptionUpdateResponse::default(),
            Err(Refusal { error, message }) => StreamsGroupTopologyDescriptionUpdateResponse {
                error_code: error.code(),
                error_message: message.as_deref().map(text),
                ..Default::default()
            },
        }
    }
}

async fn keep(
    cx: &RequestContext,
    request: StreamsGroupTopologyDescriptionUpdateRequest,
) -> Result<(), Refusal> {
    if !streams_protocol_is_on(cx) {
        return Err(ErrorCode::UnsupportedVersion.into());
    }
    check_group(cx, Operation::Read, &request.group_id)?;
    let invalid = |why: &str| Err(Refusal::new(ErrorCode::InvalidRequest, why));
    if request.member_id.trim().is_empty() {
        return invalid("MemberId can't be empty.");
    }
    if request.group_id.trim().is_empty() {
        return invalid("GroupId can't be empty.");
    }
    let described = &request.topology_description;
    let nodes = described.subtopologies.iter().flat_map(|subtopology| &subtopology.nodes);
    if let Some(node) = nodes.into_iter().find(|node| !(SOURCE..=SINK).contains(&node.node_type)) {
        return invalid(&format!("Unknown topology node type: {}", node.node_type));
    }
    let is_whole = |store: &update::TopologyDescriptionGlobalStore| {
        (store.source.node_type, store.processor.node_type) == (SOURCE, PROCESSOR)
    };
    if !described.global_stores.iter().all(is_whole) {
        return invalid("Global store must be composed of a source and a processor node.");
    }
    let failed = |why: String| Refusal::new(ErrorCode::StreamsTopologyDescriptionUpdateFailed, why);
    let size = request.encoded_size(KEPT_VERSION);
    if size > BYTES_MAX {
        return Err(failed(format!("The description has {size} bytes; at most {BYTES_MAX} are kept.")));
    }
    // A copy, for parts of the request would keep all of its frame.
    let mut description = BytesMut::with_capacity(size);
    request.encode(&mut description, KEPT_VERSION).map_err(|error| failed(error.to_string()))?;
    let said = Described {
        group: kept(&request.group_id),
        member: kept(&request.member_id),
        topology_epoch: request.topology_epoch,
        description: description.freeze(),
    };
    match ask(cx, &request.group_id, Command::StreamsTopology(said)).await {
        Ok(Reply::StreamsTopology(kept)) => kept,
        Ok(other) => Err(mismatched(&other).into()),
        Err(refused) => Err(refused.error_code().into()),
    }
}

/// What was kept, for StreamsGroupDescribe; `None` if it cannot be read, which would be a mistake of ours.
pub(super) fn described(kept: &Bytes) -> Option<describe::TopologyDescription> {
    let request = StreamsGroupTopologyDescriptionUpdateRequest::decode(&mut kept.clone(), KEPT_VERSION);
    let description = request.ok()?.topology_description;
    let subtopology = |of: update::TopologyDescriptionSubtopology| describe::TopologyDescriptionSubtopology {
        subtopology_id: of.subtopology_id,
        nodes: of.nodes.into_iter().map(node).collect(),
    };
    let store = |of: update::TopologyDescriptionGlobalStore| describe::TopologyDescriptionGlobalStore {
        source: node(of.source),
        processor: node(of.processor),
    };
    Some(describe::TopologyDescription {
        subtopologies: description.subtopologies.into_iter().map(subtopology).collect(),
        global_stores: description.global_stores.into_iter().map(store).collect(),
    })
}

/// A node with what its type has.
fn node(of: update::TopologyDescriptionNode) -> describe::TopologyDescriptionNode {
    let only = |node_type| of.node_type == node_type;
    let source_topics: Vec<TopicName> = if only(SOURCE) { of.source_topics } else { Vec::new() };
    let stores: Vec<StrBytes> = if only(PROCESSOR) { of.stores } else { Vec::new() };
    describe::TopologyDescriptionNode {
        name: of.name,
        node_type: of.node_type,
        source_topics,
        sink_topic: of.sink_topic.filter(|_| of.node_type == SINK),
        stores,
        successors: of.successors,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_kept_is_described_node_by_node() {
        let node = |node_type, name: &str| update::TopologyDescriptionNode {
            name: text(name),
            node_type,
            source_topics: vec![text("in").into()],
            sink_topic: Some(text("out").into()),
            stores: vec![text("store")],
            successors: vec![text("next")],
        };
        let request = StreamsGroupTopologyDescriptionUpdateRequest {
            topology_description: update::TopologyDescription {
                subtopologies: vec![update::TopologyDescriptionSubtopology {
                    subtopology_id: text("0"),
                    nodes: vec![node(SOURCE, "a"), node(PROCESSOR, "b"), node(SINK, "c")],
                }],
                global_stores: vec![update::TopologyDescriptionGlobalStore {
                    source: node(SOURCE, "d"),
                    processor: node(PROCESSOR, "e"),
                }],
            },
            ..Default::default()
        };
        let mut kept = BytesMut::new();
        request.encode(&mut kept, KEPT_VERSION).expect("it can be written");
        let described = described(&kept.freeze()).expect("and read");
        let nodes = &described.subtopologies[0].nodes;
        let has = |node: &describe::TopologyDescriptionNode| {
            (node.source_topics.len(), node.stores.len(), node.sink_topic.is_some(), node.successors.len())
        };
        assert_eq!(
            nodes.iter().map(has).collect::<Vec<_>>(),
            [(1, 0, false, 1), (0, 1, false, 1), (0, 0, true, 1)]
        );
        assert_eq!(&*described.global_stores[0].processor.name, "e");
    }
}
