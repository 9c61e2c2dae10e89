//! Names the current leaders in a Produce response (KIP-951).

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::access::PRODUCE_TOPIC_ID_FROM;
use crate::api::RequestContext;
use crate::metadata::MetadataImage;
use crate::schema::api::ProduceResponse;
use crate::schema::api::produce_response::{NodeEndpoint, PartitionProduceResponse};
use crate::schema::text;
use crate::types::{CollectBTree, ErrorCode, NodeId, TopicId};

/// From this version on the answer tells the current leader (KIP-951).
pub(super) const CURRENT_LEADER_FROM: i16 = 10;

/// How long after its request an answer waits at most for who leads next. As a rule that is known by then. Answers of a connection leave one
/// after another, so that each would else wait for as long once those before it have.
pub(super) const NEXT_LEADER_MAX: Duration = Duration::from_millis(500);

fn is_led_elsewhere(answer: &PartitionProduceResponse) -> bool {
    answer.error_code == ErrorCode::NotLeaderOrFollower.code()
}

/// True if the client can be told who leads instead of this broker.
pub(super) fn has_other_leaders(cx: &RequestContext, response: &ProduceResponse) -> bool {
    let mut partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    cx.version >= CURRENT_LEADER_FROM && partitions.any(is_led_elsewhere)
}

/// Says who leads instead of this broker, so that the client goes on there at once (KIP-951). Some look for the next leader only after
/// seconds.
pub(super) async fn tell_leaders(cx: &RequestContext, response: &mut ProduceResponse, deadline: Instant) {
    let named = async {
        let mut image = cx.broker.image();
        while !name_leaders(cx, &image, response) {
            image = cx.broker.quorum.publisher().wait_for(image.offset() + 1).await;
        }
    };
    // Where that takes too long, the client has to ask.
    let _in_time = timeout_at(deadline, named).await;
    tell_endpoints(cx, response);
}

/// Names the leaders of partitions that this broker does not lead. False if it knows of one of them only that it was replaced, and the
/// metadata have yet to say by whom.
fn name_leaders(cx: &RequestContext, image: &MetadataImage, response: &mut ProduceResponse) -> bool {
    let mut are_all_known = true;
    for topic in &mut response.responses {
        let found = match cx.version >= PRODUCE_TOPIC_ID_FROM {
            true => image.topics().get_by_id(TopicId(topic.topic_id)),
            false => image.topics().get(&topic.name),
        };
        let Some(found) = found else { continue };
        for answer in topic.partition_responses.iter_mut().filter(|answer| is_led_elsewhere(answer)) {
            let Some(partition) = found.partition(answer.index) else { continue };
            let leader = &mut answer.current_leader;
            if partition.leader_epoch < leader.leader_epoch {
                are_all_known &= leader.leader_id.0 >= 0;
            } else if partition.leader != cx.broker.config.node_id {
                leader.leader_id = partition.leader.into();
                leader.leader_epoch = partition.leader_epoch;
            }
        }
    }
    are_all_known
}

/// Says where the leaders can be reached that the answer names.
fn tell_endpoints(cx: &RequestContext, response: &mut ProduceResponse) {
    let partitions = response.responses.iter().flat_map(|topic| &topic.partition_responses);
    let named = partitions.map(|partition| partition.current_leader.leader_id.0).filter(|id| *id >= 0);
    let leaders: BTreeSet<NodeId> = named.collect_btree();
    if leaders.is_empty() {
        return;
    }
    let image = cx.broker.image();
    for broker in leaders.into_iter().filter_map(|id| image.brokers().get(id)) {
        let Some(endpoint) = broker.endpoint(&cx.connection.listener.name) else { continue };
        let mut node = NodeEndpoint::default();
        node.node_id = broker.id.into();
        node.host = text(&endpoint.host);
        node.port = i32::from(endpoint.port);
        node.rack = broker.rack.as_deref().map(text);
        response.node_endpoints.push(node);
    }
}
