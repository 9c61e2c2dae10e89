//! RemoveRaftVoter: a controller loses its vote (KIP-853).

use tokio::time::Instant;

use super::raft_voters::{check_cluster, check_key, check_leads, of_change};
use crate::api::controller_gate::{DEFAULT_WAIT, deadline_of, require_cluster};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::ApiError;
use crate::schema::api::{RemoveRaftVoterRequest, RemoveRaftVoterResponse};
use crate::security::acl::Operation;

/// Key 81.
pub struct RemoveRaftVoter;

impl Api for RemoveRaftVoter {
    type Request = RemoveRaftVoterRequest;
    type Response = RemoveRaftVoterResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: RemoveRaftVoterRequest) -> RemoveRaftVoterResponse {
        answer(remove(cx, &request, deadline_of(cx, DEFAULT_WAIT)).await)
    }
}

impl Forwardable for RemoveRaftVoterRequest {
    const CHANGES_METADATA: bool = false;

    fn error_response(self, _version: i16, error: &ApiError) -> RemoveRaftVoterResponse {
        answer(Err(error.clone()))
    }
}

async fn remove(
    cx: &RequestContext,
    request: &RemoveRaftVoterRequest,
    deadline: Instant,
) -> Result<(), ApiError> {
    require_cluster(cx, Operation::Alter)?;
    check_cluster(cx, request.cluster_id.as_ref())?;
    check_leads(cx)?;
    let (id, directory) = (request.voter_id, request.voter_directory_id);
    check_key("Remove", id, directory)?;
    let removed = cx.broker.quorum.remove_voter(id, directory, deadline).await;
    removed.map_err(|error| of_change(cx, &error))
}

fn answer(outcome: Result<(), ApiError>) -> RemoveRaftVoterResponse {
    let (code, message) = code_and_message(outcome.err().as_ref());
    RemoveRaftVoterResponse::default().with_error_code(code).with_error_message(message)
}
