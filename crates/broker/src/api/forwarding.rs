//! Forwards clients' admin requests to the active controller in an Envelope, and relays the responses (KIP-590).
//!
//! The handler of a forwardable API runs only on a controller, which also authorizes the request. A request is retried while it
//! finds no active controller. One that may have been applied is retried only if it is idempotent. The response to a change leaves
//! when this broker's image shows it, because the client's next request often depends on it.

mod access;

use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable as _, HeaderVersion as _, Request};
use tokio::time::Instant;

use super::controller_gate::DEFAULT_WAIT;
use super::large_requests::LARGE;
use super::{Answer, RequestContext, Response, Wait};
use crate::controller::ControllerError;
use crate::controller::command::ApiError;
use crate::controller::remote::envelope::{self, ClientRequest};
use crate::schema::api;
use crate::schema::messages::balance::AlterBalanceRequest;
use crate::schema::messages::mirror::AlterMirrorRequest;
use crate::schema::messages::restore::AlterRestoreRequest;
use crate::schema::messages::restore_topic::RestoreTopicRequest;
use crate::schema::messages::user_groups::AlterUserGroupsRequest;
use crate::types::ErrorCode;
use crate::wire::guard;
use crate::wire::header::{decode_response, encode_request};
use crate::wire::versions::known;

/// What a broker must know of a request that it forwards.
pub(super) trait Forwardable: Request {
    /// True if the response waits until this broker's image is as new as the controller's.
    const CHANGES_METADATA: bool = true;

    /// How long the broker tries to get a response.
    fn timeout(&self) -> Duration {
        DEFAULT_WAIT
    }

    /// True if the request may be sent again after its response was lost.
    fn is_idempotent(&self) -> bool {
        false
    }

    /// Checks what only the broker knows, such as the client's listener.
    fn check_on_broker(_cx: &RequestContext) -> Result<(), ApiError> {
        Ok(())
    }

    /// Rejects what a controller of an earlier release would accept and then not enforce.
    fn check_before_forwarding(&self, _cx: &RequestContext) -> Result<(), ApiError> {
        Ok(())
    }

    /// The response that fails the whole request with `error`.
    fn error_response(self, version: i16, error: &ApiError) -> Self::Response;
}

/// How the requests of one API are forwarded.
pub(super) struct Route {
    key: i16,
    check_on_broker: fn(&RequestContext) -> Result<(), ApiError>,
    /// Consumes the request from the front of the buffer.
    policy: fn(&RequestContext, &mut Bytes) -> Option<Result<Policy, ApiError>>,
    reject: fn(&RequestContext, Bytes, &ApiError) -> Option<Response>,
}

/// The properties of one request that decide about retries and waiting.
#[derive(Clone, Copy)]
struct Policy {
    timeout: Duration,
    is_idempotent: bool,
    changes_metadata: bool,
}

impl Policy {
    fn of<R: Forwardable>(request: &R) -> Policy {
        Policy {
            timeout: request.timeout(),
            is_idempotent: request.is_idempotent(),
            changes_metadata: R::CHANGES_METADATA,
        }
    }
}

const fn route_of<R: Forwardable>() -> Route {
    Route {
        key: R::KEY,
        check_on_broker: R::check_on_broker,
        policy: |cx, body| {
            let request = R::decode(body, cx.version).ok()?;
            Some(request.check_before_forwarding(cx).map(|()| Policy::of(&request)))
        },
        reject: |cx, mut body, error| {
            let request = R::decode(&mut body, cx.version).ok()?;
            Response::encode(cx, &request.error_response(cx.version, error))
        },
    }
}

/// The APIs whose requests are forwarded whole.
static ROUTES: &[Route] = &[
    route_of::<api::CreateTopicsRequest>(),
    route_of::<api::DeleteTopicsRequest>(),
    route_of::<api::CreateAclsRequest>(),
    route_of::<api::DeleteAclsRequest>(),
    route_of::<api::CreatePartitionsRequest>(),
    route_of::<api::CreateDelegationTokenRequest>(),
    route_of::<api::RenewDelegationTokenRequest>(),
    route_of::<api::ExpireDelegationTokenRequest>(),
    route_of::<api::ElectLeadersRequest>(),
    route_of::<api::AlterPartitionReassignmentsRequest>(),
    route_of::<api::ListPartitionReassignmentsRequest>(),
    route_of::<api::AlterClientQuotasRequest>(),
    route_of::<api::AlterUserScramCredentialsRequest>(),
    route_of::<api::DescribeQuorumRequest>(),
    route_of::<api::UpdateFeaturesRequest>(),
    route_of::<api::UnregisterBrokerRequest>(),
    route_of::<api::AddRaftVoterRequest>(),
    route_of::<api::RemoveRaftVoterRequest>(),
    route_of::<api::UnregisterControllerRequest>(),
    route_of::<RestoreTopicRequest>(),
    route_of::<AlterMirrorRequest>(),
    route_of::<AlterBalanceRequest>(),
    route_of::<AlterRestoreRequest>(),
    route_of::<AlterUserGroupsRequest>(),
];

/// The broker handles some resources of these APIs itself, and their handlers pass the rest to [`forward_part`].
const PREPROCESSED: [i16; 2] = [api::AlterConfigsRequest::KEY, api::IncrementalAlterConfigsRequest::KEY];

/// True for the APIs that an Envelope may carry.
pub(super) fn is_forwardable(key: i16) -> bool {
    PREPROCESSED.contains(&key) || ROUTES.iter().any(|route| route.key == key)
}

/// The route of a request that dispatch passes to [`begin`]. A controller listener forwards nothing.
pub(super) fn route(cx: &RequestContext) -> Option<&'static Route> {
    ROUTES.iter().find(|route| route.key == cx.api_key).filter(|_| !cx.connection.listener.is_controller)
}

/// Runs `handler` if this node is the active controller, and forwards the request otherwise. `body` has passed the guard.
pub(super) fn begin(
    route: &'static Route,
    handler: fn(RequestContext, Bytes) -> Answer,
    cx: RequestContext,
    body: Bytes,
) -> Answer {
    let rejection = (route.check_on_broker)(&cx).err();
    if rejection.is_none() && !cx.broker.controller.has_remote() {
        return handler(cx, body);
    }
    let answer = async move {
        let mut started = None;
        if rejection.is_none() && cx.broker.controller.is_local() {
            started = Some(Instant::now());
            cx.connection.take_met_no_controller();
            let response = handler(cx.clone(), body.clone()).late().await;
            if !cx.connection.take_met_no_controller() {
                return response;
            }
        }
        // The request is not decoded before it is admitted to the budget.
        let share = if cx.cost >= LARGE { Some(cx.broker.large_requests.turn(cx.cost).await) } else { None };
        let response = match rejection {
            Some(error) => (route.reject)(&cx, body, &error)?,
            None => forward_whole(route, &cx, body, started.unwrap_or_else(Instant::now)).await?,
        };
        Some(match share {
            Some(share) => response.counted(share),
            None => response,
        })
    };
    Answer::Later { answer: Box::pin(answer), wait: Wait::Alone }
}

async fn forward_whole(
    route: &Route,
    cx: &RequestContext,
    body: Bytes,
    started: Instant,
) -> Option<Response> {
    let mut trailing = body.clone();
    let policy = match (route.policy)(cx, &mut trailing)? {
        Ok(policy) => policy,
        Err(error) => return (route.reject)(cx, body, &error),
    };
    // Trailing bytes are not counted in the request's cost, so they must not be copied.
    let message = &body[..body.len() - trailing.len()];
    match exchange(cx, message, policy, started).await {
        Ok(response) => {
            let mut frame = BytesMut::with_capacity(4 + response.len());
            frame.put_i32(i32::try_from(response.len()).ok()?);
            frame.put_slice(&response);
            Some(Response::from_bytes(frame.freeze()))
        }
        Err(error) => (route.reject)(cx, body, &error),
    }
}

/// Forwards `request`, the part of the client's request that the broker has not handled, under the client's header. The timeout counts
/// from `started`.
pub(super) async fn forward_part<R: Forwardable>(
    cx: &RequestContext,
    request: R,
    started: Instant,
) -> R::Response {
    let response = async {
        let mut message = BytesMut::new();
        request.encode(&mut message, cx.version).map_err(|e| internal_error(cx, &e))?;
        let mut response = exchange(cx, &message, Policy::of(&request), started).await?;
        decode_response(&mut response, R::Response::header_version(cx.version))
            .map_err(|e| internal_error(cx, &e))?;
        guard::check_response(R::KEY, cx.version, &response, &guard::Limits::default())
            .map_err(|e| internal_error(cx, &e))?;
        R::Response::decode(&mut response, cx.version).map_err(|e| internal_error(cx, &e))
    };
    let response = response.await;
    response.unwrap_or_else(|error| request.error_response(cx.version, &error))
}

/// Sends `message` with the client's header, principal and address. Returns the response's header and body.
async fn exchange(
    cx: &RequestContext,
    message: &[u8],
    policy: Policy,
    started: Instant,
) -> Result<Bytes, ApiError> {
    let api = known(cx.api_key).ok_or(ErrorCode::UnsupportedVersion)?;
    let mut data = BytesMut::with_capacity(message.len() + cx.client_id.len() + 16);
    encode_request(&mut data, api, cx.version, cx.correlation_id, Some(&cx.client_id));
    data.put_slice(message);
    let request =
        ClientRequest { data: data.freeze(), principal: cx.principal(), address: cx.connection.peer.ip() };
    let (controller, deadline) = (&cx.broker.controller, started + policy.timeout);
    let relayed = controller.relay(request, policy.is_idempotent, deadline).await;
    let response = relayed.map_err(|error| client_error(cx, error))?;
    let offset = envelope::offset_of(&response);
    let data = response.response_data.unwrap_or_default();
    // A foreign correlation id would make the client close its connection.
    if data.first_chunk() != Some(&cx.correlation_id.to_be_bytes()) {
        return Err(internal_error(cx, &"the response has another correlation id"));
    }
    if policy.changes_metadata {
        controller.until_shown(offset, deadline).await;
    }
    Ok(data)
}

/// Errors of the Envelope concern the broker. Passing them on would, for example, blame the client for the broker's missing ACL.
fn client_error(cx: &RequestContext, error: ControllerError) -> ApiError {
    match error {
        ControllerError::NotController(_) | ControllerError::TimedOut | ControllerError::Busy => {
            ErrorCode::RequestTimedOut.into()
        }
        ControllerError::Refused(error) => match error.code {
            ErrorCode::UnsupportedVersion => ApiError::new(
                ErrorCode::UnsupportedVersion,
                "The active controller does not support this request. Upgrade the controllers first.",
            ),
            ErrorCode::ClusterAuthorizationFailed => internal_error(
                cx,
                &"CLUSTER_AUTHORIZATION_FAILED. Add this node's principal to super.users, or allow it ClusterAction on the cluster",
            ),
            _ => internal_error(cx, &error),
        },
    }
}

fn internal_error(cx: &RequestContext, why: &dyn std::fmt::Display) -> ApiError {
    if cx.broker.repeats.is_due("forwarding failed") {
        let api = known(cx.api_key).map_or("a request", |api| api.name);
        tracing::warn!("Forwarding {api} to the active controller failed: {why}");
    }
    ErrorCode::UnknownServerError.into()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::{On, registry};

    #[test]
    fn the_forwardable_apis_are_kafkas_and_are_served_on_both_kinds_of_listener() {
        let keys: Vec<i16> = (0..200).filter(|key| is_forwardable(*key)).collect();
        assert_eq!(
            keys,
            [19, 20, 30, 31, 33, 37, 38, 39, 40, 43, 44, 45, 46, 49, 51, 55, 57, 64, 80, 81, 94]
        );
        for entry in keys.into_iter().filter_map(registry::find) {
            assert_eq!(entry.on, On::Both, "{}", entry.key);
        }
    }
}
