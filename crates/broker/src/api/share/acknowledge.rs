//! ShareAcknowledge: what a member says of records it holds.

use std::collections::BTreeMap;

use super::{acks, sessionless};
use super::{asked_wrong_broker, is_member_id, kept, leader_of, message, share_groups_enabled, text};
use crate::api::groups::access::check_group;
use crate::api::{Api, On, RequestContext};
use crate::schema::api::share_acknowledge_response as wire;
use crate::schema::api::{ShareAcknowledgeRequest, ShareAcknowledgeResponse};
use crate::security::acl::{Operation, Resource};
use crate::share_partition::session::FINAL_EPOCH;
use crate::types::{ErrorCode, TopicId};

/// Key 79.
pub struct ShareAcknowledge;

impl Api for ShareAcknowledge {
    type Request = ShareAcknowledgeRequest;
    type Response = ShareAcknowledgeResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 1..=2;
    const ON: On = On::Broker;

    async fn handle(cx: &RequestContext, request: ShareAcknowledgeRequest) -> ShareAcknowledgeResponse {
        let group = request.group_id.clone().unwrap_or_default();
        let response = match acknowledge(cx, request).await {
            Ok(response) => response,
            Err(error) => ShareAcknowledgeResponse {
                error_code: error.code(),
                error_message: message(error),
                ..ShareAcknowledgeResponse::default()
            },
        };
        let codes = response.responses.iter().flat_map(|topic| &topic.partitions).map(|it| it.error_code);
        cx.record_first_error(Resource::Group(&group), codes.chain([response.error_code]));
        response
    }
}

async fn acknowledge(
    cx: &RequestContext,
    request: ShareAcknowledgeRequest,
) -> Result<ShareAcknowledgeResponse, ErrorCode> {
    if !share_groups_enabled(cx) {
        return Err(ErrorCode::UnsupportedVersion);
    }
    check_group(cx, Operation::Read, request.group_id.as_ref().ok_or(ErrorCode::InvalidRequest)?)?;
    let group = request.group_id.filter(|group| !group.is_empty()).ok_or(ErrorCode::InvalidRequest)?;
    let member = request.member_id.filter(|member| is_member_id(member)).ok_or(ErrorCode::InvalidRequest)?;
    let is_sessionless = sessionless::applies(cx, request.share_session_epoch);
    let session = (kept(&group), if is_sessionless { sessionless::holder(cx, &member) } else { kept(&member) });
    let settings = (cx.broker.share.settings_of())(&session.0);
    if !is_sessionless {
        cx.broker.share.sessions().lock().acknowledge(&session, request.share_session_epoch)?;
    }
    let acks = request.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|partition| {
            let at = (TopicId(topic.topic_id), partition.partition_index);
            (at, acks::parse(&partition.acknowledgement_batches, request.is_renew_ack))
        })
    });
    let acks = acks.map(|it| if is_sessionless { sessionless::check_unsettled(cx, &session.0, it) } else { it });
    let outcomes = acks::keep(cx, &session, acks.collect()).await;
    if request.share_session_epoch == FINAL_EPOCH {
        cx.broker.share.end_session(&session, None);
    }
    let mut response = ShareAcknowledgeResponse {
        acquisition_lock_timeout_ms: i32::try_from(settings.limits.lock_ms).unwrap_or(i32::MAX),
        ..ShareAcknowledgeResponse::default()
    };
    let mut endpoints = BTreeMap::new();
    for ((topic, index), error) in outcomes {
        let mut partition = wire::PartitionData {
            partition_index: index,
            error_code: error.code(),
            error_message: message(error),
            ..wire::PartitionData::default()
        };
        if asked_wrong_broker(error)
            && let Some((leader, epoch, endpoint)) = leader_of(cx, topic, index)
        {
            partition.current_leader = wire::LeaderIdAndEpoch { leader_id: leader, leader_epoch: epoch };
            endpoints.extend(endpoint.map(|endpoint| (leader, endpoint)));
        }
        match response.responses.last_mut() {
            Some(last) if last.topic_id == topic.0 => last.partitions.push(partition),
            _ => response
                .responses
                .push(wire::ShareAcknowledgeTopicResponse { topic_id: topic.0, partitions: vec![partition] }),
        }
    }
    let endpoints = endpoints.into_iter().map(|(id, endpoint)| wire::NodeEndpoint {
        node_id: id.into(),
        host: text(&endpoint.host),
        port: i32::from(endpoint.port),
        rack: None,
    });
    response.node_endpoints = endpoints.collect();
    Ok(response)
}
