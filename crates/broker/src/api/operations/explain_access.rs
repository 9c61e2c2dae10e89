//! ExplainAccess: how the authorizer decides an operation of any principal. A private RPC.

use crate::api::{Api, On, RequestContext};
use crate::schema::messages::explain_access::{
    Basis, ExplainAccessRequest, ExplainAccessResponse, NAME_BYTES_MAX,
};
use crate::security::Principal;
use crate::security::acl::{AccessQuery, Operation, Resource, ResourceType};
use crate::types::ErrorCode;

/// Key 10023.
pub(crate) struct ExplainAccess;

impl Api for ExplainAccess {
    type Request = ExplainAccessRequest;
    type Response = ExplainAccessResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Broker;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(cx: &RequestContext, request: ExplainAccessRequest) -> ExplainAccessResponse {
        let failed =
            |error: ErrorCode| ExplainAccessResponse { error_code: error.code(), ..Default::default() };
        explain(cx, request).await.unwrap_or_else(failed)
    }
}

async fn explain(
    cx: &RequestContext,
    request: ExplainAccessRequest,
) -> Result<ExplainAccessResponse, ErrorCode> {
    if !cx.authorize(Operation::Describe, Resource::Cluster) {
        return Err(ErrorCode::ClusterAuthorizationFailed);
    }
    let (Some(operation), Some(kind), Ok(address), ..=NAME_BYTES_MAX) = (
        Operation::from_code(request.operation),
        ResourceType::from_code(request.resource_type),
        request.host.parse(),
        request.principal.len().max(request.resource_name.len()),
    ) else {
        return Err(ErrorCode::InvalidRequest);
    };
    let Some(authorizer) = cx.security().authorizer.clone() else {
        return Ok(ExplainAccessResponse { basis: Basis::NoAuthorizer as i8, ..Default::default() });
    };
    let principal = if request.claimed_groups.is_empty() && request.principal == **cx.principal().text() {
        cx.principal().clone()
    } else {
        Principal::new(request.principal.as_str())
            .with_claimed_groups(request.claimed_groups.iter().map(String::as_str))
            .map_err(|_| ErrorCode::InvalidRequest)?
    };
    // The search for near misses scans every ACL.
    let explained = cx.broker.tasks.run_blocking(move || {
        let resource = Resource::of(kind, &request.resource_name);
        authorizer.explain(&AccessQuery { principal: &principal, address, operation, resource })
    });
    explained.await.flatten().ok_or(ErrorCode::BrokerNotAvailable)
}
