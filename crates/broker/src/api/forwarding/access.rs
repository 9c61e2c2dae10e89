//! How requests for ACLs, SCRAM credentials, delegation tokens and client quotas are forwarded.

use std::collections::BTreeSet;

use kafka_protocol::protocol::StrBytes;

use super::Forwardable;
use crate::api::RequestContext;
use crate::api::access::check_token_channel;
use crate::api::errors::code_and_message;
use crate::controller::command::ApiError;
use crate::controller::decide::access::user_groups;
use crate::schema::api::alter_client_quotas_response::{EntityData, EntryData};
use crate::schema::api::alter_user_scram_credentials_response::AlterUserScramCredentialsResult;
use crate::schema::api::create_acls_response::AclCreationResult;
use crate::schema::api::delete_acls_response::DeleteAclsFilterResult;
use crate::schema::api::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, AlterUserScramCredentialsRequest,
    AlterUserScramCredentialsResponse, CreateAclsRequest, CreateAclsResponse, CreateDelegationTokenRequest,
    CreateDelegationTokenResponse, DeleteAclsRequest, DeleteAclsResponse, ExpireDelegationTokenRequest,
    ExpireDelegationTokenResponse, RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use crate::security::principal::is_group;
use crate::types::CollectBTree;

/// From this version on CreateDelegationToken returns the requester.
const REQUESTER_FROM: i16 = 3;

impl Forwardable for CreateAclsRequest {
    fn check_before_forwarding(&self, cx: &RequestContext) -> Result<(), ApiError> {
        let names_group = self.creations.iter().any(|it| is_group(&it.principal));
        if names_group { user_groups::check_nodes(&cx.broker.image()) } else { Ok(()) }
    }

    fn error_response(self, _version: i16, error: &ApiError) -> CreateAclsResponse {
        let (code, message) = code_and_message(Some(error));
        let result = AclCreationResult::default().with_error_code(code).with_error_message(message);
        CreateAclsResponse::default().with_results(vec![result; self.creations.len()])
    }
}

impl Forwardable for DeleteAclsRequest {
    fn error_response(self, _version: i16, error: &ApiError) -> DeleteAclsResponse {
        let (code, message) = code_and_message(Some(error));
        let result = DeleteAclsFilterResult::default().with_error_code(code).with_error_message(message);
        DeleteAclsResponse::default().with_filter_results(vec![result; self.filters.len()])
    }
}

impl Forwardable for AlterClientQuotasRequest {
    fn is_idempotent(&self) -> bool {
        self.validate_only
    }

    fn error_response(self, _version: i16, error: &ApiError) -> AlterClientQuotasResponse {
        let (code, message) = code_and_message(Some(error));
        let entries = self.entries.into_iter().map(|entry| {
            let entity = entry.entity.into_iter().map(|part| {
                EntityData::default().with_entity_type(part.entity_type).with_entity_name(part.entity_name)
            });
            let failed = EntryData::default().with_error_code(code).with_error_message(message.clone());
            failed.with_entity(entity.collect())
        });
        AlterClientQuotasResponse::default().with_entries(entries.collect())
    }
}

impl Forwardable for AlterUserScramCredentialsRequest {
    fn error_response(self, _version: i16, error: &ApiError) -> AlterUserScramCredentialsResponse {
        let (code, message) = code_and_message(Some(error));
        let deleted = self.deletions.into_iter().map(|deletion| deletion.name);
        let users: BTreeSet<StrBytes> =
            deleted.chain(self.upsertions.into_iter().map(|upsertion| upsertion.name)).collect_btree();
        let results = users.into_iter().map(|user| {
            let result = AlterUserScramCredentialsResult::default().with_user(user);
            result.with_error_code(code).with_error_message(message.clone())
        });
        AlterUserScramCredentialsResponse::default().with_results(results.collect())
    }
}

impl Forwardable for CreateDelegationTokenRequest {
    fn check_on_broker(cx: &RequestContext) -> Result<(), ApiError> {
        Ok(check_token_channel(cx)?)
    }

    fn error_response(self, version: i16, error: &ApiError) -> CreateDelegationTokenResponse {
        let (kind, name) = (StrBytes::from_static_str("User"), StrBytes::from_static_str("ANONYMOUS"));
        let response = CreateDelegationTokenResponse::default()
            .with_error_code(error.code.code())
            .with_principal_type(kind.clone())
            .with_principal_name(name.clone())
            .with_issue_timestamp_ms(-1)
            .with_expiry_timestamp_ms(-1)
            .with_max_timestamp_ms(-1);
        if version < REQUESTER_FROM {
            return response;
        }
        response.with_token_requester_principal_type(kind).with_token_requester_principal_name(name)
    }
}

impl Forwardable for RenewDelegationTokenRequest {
    fn check_on_broker(cx: &RequestContext) -> Result<(), ApiError> {
        Ok(check_token_channel(cx)?)
    }

    fn error_response(self, _version: i16, error: &ApiError) -> RenewDelegationTokenResponse {
        RenewDelegationTokenResponse::default()
            .with_error_code(error.code.code())
            .with_expiry_timestamp_ms(-1)
    }
}

impl Forwardable for ExpireDelegationTokenRequest {
    fn check_on_broker(cx: &RequestContext) -> Result<(), ApiError> {
        Ok(check_token_channel(cx)?)
    }

    fn error_response(self, _version: i16, error: &ApiError) -> ExpireDelegationTokenResponse {
        ExpireDelegationTokenResponse::default()
            .with_error_code(error.code.code())
            .with_expiry_timestamp_ms(-1)
    }
}
