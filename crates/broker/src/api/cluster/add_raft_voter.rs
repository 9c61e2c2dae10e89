//! AddRaftVoter: a controller gets a vote (KIP-853).

use std::time::Duration;

use tokio::time::{Instant, timeout_at};

use super::raft_voters::{check_cluster, check_key, check_leads, of_change, voter};
use crate::api::controller_gate::{deadline_of, require_cluster, wait_of};
use crate::api::errors::code_and_message;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::command::ApiError;
use crate::schema::api::{AddRaftVoterRequest, AddRaftVoterResponse};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 80. The answer comes when the change is committed, also where the sender would be content with less.
pub struct AddRaftVoter;

impl Api for AddRaftVoter {
    type Request = AddRaftVoterRequest;
    type Response = AddRaftVoterResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=1;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AddRaftVoterRequest) -> AddRaftVoterResponse {
        let deadline = deadline_of(cx, request.timeout());
        answer(add(cx, request, deadline).await)
    }
}

impl Forwardable for AddRaftVoterRequest {
    const CHANGES_METADATA: bool = false;

    fn timeout(&self) -> Duration {
        wait_of(self.timeout_ms)
    }

    fn error_response(self, _version: i16, error: &ApiError) -> AddRaftVoterResponse {
        answer(Err(error.clone()))
    }
}

async fn add(cx: &RequestContext, request: AddRaftVoterRequest, deadline: Instant) -> Result<(), ApiError> {
    require_cluster(cx, Operation::Alter)?;
    check_cluster(cx, request.cluster_id.as_ref())?;
    check_leads(cx)?;
    let id = request.voter_id;
    check_key("Add", id, request.voter_directory_id)?;
    if cx.broker.config.is_alone() {
        let why = "This controller was started as the only one. Name all controllers in \
                   controller.quorum.bootstrap.servers, without controller.quorum.voters, and restart it.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, why));
    }
    let listeners = request.listeners.into_iter().map(|l| (l.name, l.host, l.port));
    let voter = voter(cx, "Add", request.voter_directory_id, listeners)?;
    if cx.broker.quorum.is_only_voter()
        && timeout_at(deadline, cx.broker.controller.old_leases_ended_here()).await.is_err()
    {
        let why = "This controller has just started, and takes in no other one for some seconds. Try again.";
        return Err(ApiError::new(ErrorCode::RequestTimedOut, why));
    }
    cx.broker.quorum.add_voter(id, voter, deadline).await.map_err(|error| of_change(cx, &error))
}

fn answer(outcome: Result<(), ApiError>) -> AddRaftVoterResponse {
    let (error_code, error_message) = code_and_message(outcome.err().as_ref());
    AddRaftVoterResponse { error_code, error_message, ..AddRaftVoterResponse::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voter_that_was_added_needs_no_words() {
        let answer = answer(Ok(()));
        assert_eq!((answer.error_code, answer.error_message), (0, None));
    }
}
