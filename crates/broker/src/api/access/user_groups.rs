//! AlterUserGroups: changes the lists of users in groups. Brokers forward this private RPC to the active controller.

use std::sync::Arc;

use super::submit;
use crate::api::controller_gate::require_cluster;
use crate::api::forwarding::Forwardable;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::controller::decide::access::user_groups;
use crate::schema::messages::user_groups::{AlterUserGroupsRequest, AlterUserGroupsResponse};
use crate::security::acl::Operation;
use crate::types::ErrorCode;

/// Key 10090.
pub(crate) struct AlterUserGroups;

impl Api for AlterUserGroups {
    type Request = AlterUserGroupsRequest;
    type Response = AlterUserGroupsResponse;
    const VERSIONS: std::ops::RangeInclusive<i16> = 0..=0;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AlterUserGroupsRequest) -> AlterUserGroupsResponse {
        match alter(cx, request).await {
            Ok(changed) => AlterUserGroupsResponse { changed: changed as i32, ..Default::default() },
            Err(error) => failed(&error),
        }
    }
}

impl Forwardable for AlterUserGroupsRequest {
    fn is_idempotent(&self) -> bool {
        self.validate_only
    }

    fn error_response(self, _version: i16, error: &ApiError) -> AlterUserGroupsResponse {
        failed(error)
    }
}

fn failed(error: &ApiError) -> AlterUserGroupsResponse {
    let error_message = error.message.as_deref().unwrap_or_default().to_owned();
    AlterUserGroupsResponse { error_code: error.code.code(), error_message, changed: 0 }
}

/// It needs the right that changes ACLs, because a membership grants what the ACLs of its group do.
async fn alter(cx: &RequestContext, request: AlterUserGroupsRequest) -> Result<usize, ApiError> {
    require_cluster(cx, Operation::Alter)?;
    if !cx.has_authorizer() {
        return Err(ApiError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured."));
    }
    let request = Arc::new(request);
    let submitted = Arc::clone(&request);
    let changed =
        submit(cx, move |facts| user_groups::alter(facts, &submitted.changes, submitted.validate_only))
            .await?;
    cx.audit_changes(request.changes.iter().filter(|_| changed > 0 && !request.validate_only).map(|it| {
        format!("User:{} {} Group:{}", it.user, if it.is_member { "joins" } else { "leaves" }, it.group)
    }));
    Ok(changed)
}
