//! JoinGroup: become, or stay, a member of a classic group.

use std::sync::Arc;

use bytes::Bytes;

use super::access::check_group;
use super::{ask_and_wait, invalid_group, kept, kept_option, mismatched, reason_of, text, text_option};
use crate::api::{Api, On, RequestContext};
use crate::coordinator::group::command::{Join, Joined, Protocol};
use crate::coordinator::group::{Command, Reply};
use crate::schema::api::join_group_response::JoinGroupResponseMember;
use crate::schema::api::{JoinGroupRequest, JoinGroupResponse};
use crate::security::acl::{Operation, Resource};
use crate::types::ErrorCode;

/// From this version on a new member is given its id first (KIP-394).
const REQUIRES_MEMBER_ID_FROM: i16 = 4;
/// From this version on the name of the protocol may be null.
const NULL_PROTOCOL_FROM: i16 = 7;
/// From this version on a leader may be told not to assign (KIP-814).
const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// Key 11.
pub struct JoinGroup;

impl Api for JoinGroup {
    type Request = JoinGroupRequest;
    type Response = JoinGroupResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=9;
    const ON: On = On::Broker;
    const PARKS: bool = true;

    async fn handle(cx: &RequestContext, request: JoinGroupRequest) -> JoinGroupResponse {
        if let Err(denied) = check_group(cx, Operation::Read, &request.group_id) {
            return answer(cx, Joined::error(denied, Arc::default()));
        }
        let member = kept(&request.member_id);
        let config = &cx.broker.config;
        let session = request.session_timeout_ms;
        if let Some(error) = invalid_group(&request.group_id) {
            cx.record_outcome(Resource::Group(&request.group_id), error);
            return answer(cx, Joined::error(error, member));
        }
        if session < config.group_min_session_timeout_ms || session > config.group_max_session_timeout_ms {
            let (min, max) = (config.group_min_session_timeout_ms, config.group_max_session_timeout_ms);
            let detail = || format!("session.timeout.ms is {session}, and must be from {min} to {max}");
            cx.record_rejection(
                Resource::Group(&request.group_id),
                None,
                ErrorCode::InvalidSessionTimeout,
                &detail,
            );
            return answer(cx, Joined::error(ErrorCode::InvalidSessionTimeout, member));
        }
        #[cfg(feature = "schema-registry")]
        super::outside_registry::on_join(cx, &request.group_id, &request.protocol_type);
        let group = kept(&request.group_id);
        let join = Join {
            group: Arc::clone(&group),
            member: member.clone(),
            instance_id: kept_option(request.group_instance_id.as_ref()),
            client_id: kept(&cx.client_id),
            client_host: format!("/{}", cx.connection.peer.ip()).into(),
            session_timeout_ms: session,
            rebalance_timeout_ms: if cx.version == 0 { session } else { request.rebalance_timeout_ms },
            protocol_type: kept(&request.protocol_type),
            protocols: request
                .protocols
                .iter()
                .map(|p| Protocol { name: kept(&p.name), metadata: Bytes::copy_from_slice(&p.metadata) })
                .collect(),
            requires_known_member_id: cx.version >= REQUIRES_MEMBER_ID_FROM,
            can_skip_assignment: cx.version >= SKIP_ASSIGNMENT_FROM,
        };
        let offered: [_; 3] = std::array::from_fn(|at| join.protocols.get(at).map(|it| it.name.clone()));
        let reason = reason_of(request.reason.as_ref());
        // Its memory is not kept while others are waited for.
        drop(request);
        let joined = match ask_and_wait(cx, &group, Command::Join(join), reason).await {
            Ok(Reply::Join(joined)) => joined,
            Ok(other) => Joined::error(mismatched(&other), member),
            Err(refused) => Joined::error(refused.error_code(), member),
        };
        if joined.error == ErrorCode::InconsistentGroupProtocol {
            let detail = || format!("the client offers {:?}", offered.iter().flatten().collect::<Vec<_>>());
            cx.record_rejection(Resource::Group(&group), None, joined.error, &detail);
        } else {
            cx.record_outcome(Resource::Group(&group), joined.error);
        }
        answer(cx, joined)
    }
}

fn answer(cx: &RequestContext, joined: Joined) -> JoinGroupResponse {
    let member = |m: &crate::coordinator::group::command::JoinedMember| {
        JoinGroupResponseMember::default()
            .with_member_id(text(&m.id))
            .with_group_instance_id(text_option(m.instance_id.as_ref()))
            .with_metadata(m.metadata.clone())
    };
    let no_protocol = (cx.version < NULL_PROTOCOL_FROM).then(|| text(""));
    JoinGroupResponse::default()
        .with_error_code(joined.error.code())
        .with_generation_id(joined.generation)
        .with_protocol_type(text_option(joined.protocol_type.as_ref()))
        .with_protocol_name(text_option(joined.protocol.as_ref()).or(no_protocol))
        .with_leader(text(&joined.leader))
        .with_skip_assignment(joined.skip_assignment)
        .with_member_id(text(&joined.member))
        .with_members(joined.members.iter().map(member).collect())
}
