//! The SASL exchange, and the admin APIs for ACLs, groups of users, client quotas, SCRAM credentials and delegation tokens.
//!
//! Any node describes those from its metadata image. A change is forwarded to the active controller, whose handler authorizes it and
//! submits a decision of `controller::decide::access`.

mod acls;
mod client_quotas;
mod delegation_tokens;
mod sasl;
mod scram_credentials;
mod user_groups;

pub use acls::{CreateAcls, DeleteAcls, DescribeAcls};
pub(crate) use client_quotas::{AlterClientQuotas, DescribeClientQuotas};
pub(super) use delegation_tokens::check_token_channel;
pub(crate) use delegation_tokens::{
    CreateDelegationToken, DescribeDelegationToken, ExpireDelegationToken, RenewDelegationToken,
};
pub(super) use sasl::{SaslAuthenticate, SaslHandshake, begin_raw_message};
pub(crate) use scram_credentials::{AlterUserScramCredentials, DescribeUserScramCredentials};
pub(crate) use user_groups::AlterUserGroups;

use super::RequestContext;
use super::controller_gate::{DEFAULT_WAIT, deadline_of, submit_error};
use crate::controller::decide::access::{AccessDecision, AccessFacts};
use crate::controller::{AccessCommand, ApiError};
use crate::types::ErrorCode;

/// Runs `decide` on this node's controller and returns its reply once the records are committed and in effect here.
async fn submit<T: Send + 'static>(
    cx: &RequestContext,
    decide: impl FnOnce(&mut AccessFacts<'_>) -> Result<AccessDecision<T>, ApiError> + Send + 'static,
) -> Result<T, ApiError> {
    let (command, reply) = AccessCommand::new(decide);
    if let Err(error) = cx.broker.controller.submit_access(command, deadline_of(cx, DEFAULT_WAIT)).await {
        return Err(submit_error(cx, &error));
    }
    cx.until_up_to_date().await;
    reply.await.map_err(|_| ErrorCode::UnknownServerError.into())
}

/// Fails once a response has outgrown its budget. A partial list would look complete, so the whole request fails.
fn check_response_size(cx: &RequestContext) -> Result<(), ApiError> {
    cx.check_room()
        .map_err(|code| ApiError::new(code, "The response would be too large. Use a narrower filter."))
}
