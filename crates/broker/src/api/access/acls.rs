//! DescribeAcls, CreateAcls and DeleteAcls (KIP-140, KIP-290).

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use super::{check_response_size, submit};
use crate::api::controller_gate::require_cluster;
use crate::api::errors::code_and_message;
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::controller::decide::access::acl_filter::AclFilter;
use crate::controller::decide::access::acls::{self, FilterResult};
use crate::metadata::MetadataImage;
use crate::metadata::acls::Acl;
use crate::schema::api::create_acls_request::AclCreation;
use crate::schema::api::create_acls_response::AclCreationResult;
use crate::schema::api::delete_acls_request::DeleteAclsFilter;
use crate::schema::api::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use crate::schema::api::describe_acls_response::{AclDescription, DescribeAclsResource};
use crate::schema::api::{
    CreateAclsRequest, CreateAclsResponse, DeleteAclsRequest, DeleteAclsResponse, DescribeAclsRequest,
    DescribeAclsResponse,
};
use crate::schema::messages::user_groups::USER_GROUPS_TAG;
use crate::schema::mirror::{omitted_cluster, to_json};
use crate::schema::text;
use crate::security::acl::Operation;
use crate::security::authorizer::StandardAcl;
use crate::types::{CollectBTree, ErrorCode};

/// Key 29.
pub struct DescribeAcls;

impl Api for DescribeAcls {
    type Request = DescribeAclsRequest;
    type Response = DescribeAclsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ON: On = On::Both;
    const DESCRIBES: bool = true;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(cx: &RequestContext, request: DescribeAclsRequest) -> DescribeAclsResponse {
        let image = cx.broker.image();
        match describe(cx, &image, &request) {
            Ok(resources) => {
                let mut response = DescribeAclsResponse::default().with_resources(resources);
                if request.unknown_tagged_fields.contains_key(&USER_GROUPS_TAG) {
                    let groups = to_json(&image.user_groups());
                    cx.count_said(groups.len());
                    response.unknown_tagged_fields.insert(USER_GROUPS_TAG, groups.into());
                }
                response
            }
            Err(error) => {
                let (code, message) = code_and_message(Some(&error));
                DescribeAclsResponse::default().with_error_code(code).with_error_message(message)
            }
        }
    }
}

fn describe(
    cx: &RequestContext,
    image: &MetadataImage,
    request: &DescribeAclsRequest,
) -> Result<Vec<DescribeAclsResource>, ApiError> {
    require_cluster(cx, Operation::Describe)?;
    if !cx.has_authorizer() {
        return Err(ApiError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker"));
    }
    let filter = AclFilter {
        resource_type: request.resource_type_filter,
        resource_name: request.resource_name_filter.as_deref().map(str::to_owned),
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter.as_deref().map(str::to_owned),
        host: request.host_filter.as_deref().map(str::to_owned),
        operation: request.operation,
        permission_type: request.permission_type,
    };
    filter.validate()?;
    let mut resources: Vec<DescribeAclsResource> = Vec::new();
    // The ACLs that a switched mirror has left are this cluster's own. A failback needs them in place of the patterns that it removes.
    let omitted = omitted_cluster(&request.unknown_tagged_fields);
    let mirrors = image.mirrors().filter(|it| it.new_topics.is_some() && omitted == Some(&it.source_cluster_id));
    let copies: BTreeSet<_> = mirrors.flat_map(|it| image.mirrored_acl_ids(&it.name)).collect_btree();
    for (acl, _) in filter.candidates(image.acls()).filter(|(acl, id)| filter.matches(acl) && !copies.contains(id)) {
        check_response_size(cx)?;
        let description = AclDescription::default()
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation)
            .with_permission_type(acl.permission_type);
        let pattern = (acl.resource_type, &*acl.resource_name, acl.pattern_type);
        match resources.last_mut() {
            Some(last) if (last.resource_type, &*last.resource_name, last.pattern_type) == pattern => {
                last.acls.push(cx.said(description));
            }
            _ => {
                let resource = DescribeAclsResource::default()
                    .with_resource_type(acl.resource_type)
                    .with_resource_name(text(&acl.resource_name))
                    .with_pattern_type(acl.pattern_type)
                    .with_acls(vec![description]);
                resources.push(cx.said(resource));
            }
        }
    }
    Ok(resources)
}

/// Key 30.
pub struct CreateAcls;

impl Api for CreateAcls {
    type Request = CreateAclsRequest;
    type Response = CreateAclsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: CreateAclsRequest) -> CreateAclsResponse {
        let result = |error: Option<&ApiError>| {
            let (code, message) = code_and_message(error);
            AclCreationResult::default().with_error_code(code).with_error_message(message)
        };
        let results = match create(cx, &request.creations).await {
            Ok(outcomes) => outcomes.iter().map(|outcome| result(outcome.as_ref().err())).collect(),
            Err(error) => vec![result(Some(&error)); request.creations.len()],
        };
        CreateAclsResponse::default().with_results(results)
    }
}

async fn create(
    cx: &RequestContext,
    creations: &[AclCreation],
) -> Result<Vec<Result<(), ApiError>>, ApiError> {
    authorize_change(cx)?;
    let acl = |creation: &AclCreation| Acl {
        resource_type: creation.resource_type,
        resource_name: creation.resource_name.as_str().into(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.as_str().into(),
        host: creation.host.as_str().into(),
        operation: creation.operation,
        permission_type: creation.permission_type,
    };
    let new: Vec<Acl> = creations.iter().map(acl).collect();
    let outcomes = submit(cx, move |facts| acls::create(facts, &new)).await?;
    let created = creations.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok());
    cx.audit_changes(created.map(|(creation, _)| StandardAcl(&acl(creation)).to_string()));
    Ok(outcomes)
}

/// Key 31.
pub struct DeleteAcls;

impl Api for DeleteAcls {
    type Request = DeleteAclsRequest;
    type Response = DeleteAclsResponse;
    const VERSIONS: RangeInclusive<i16> = 1..=3;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse {
        let results = match delete(cx, &request.filters).await {
            Ok(outcomes) => outcomes.iter().map(filter_result).collect(),
            Err(error) => vec![filter_result(&Err(error)); request.filters.len()],
        };
        DeleteAclsResponse::default().with_filter_results(results)
    }
}

async fn delete(cx: &RequestContext, filters: &[DeleteAclsFilter]) -> Result<Vec<FilterResult>, ApiError> {
    authorize_change(cx)?;
    let filter = |filter: &DeleteAclsFilter| AclFilter {
        resource_type: filter.resource_type_filter,
        resource_name: filter.resource_name_filter.as_deref().map(str::to_owned),
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref().map(str::to_owned),
        host: filter.host_filter.as_deref().map(str::to_owned),
        operation: filter.operation,
        permission_type: filter.permission_type,
    };
    let filters: Vec<AclFilter> = filters.iter().map(filter).collect();
    let outcomes = submit(cx, move |facts| acls::delete(facts, &filters)).await?;
    cx.audit_changes(outcomes.iter().flatten().flatten().map(|acl| StandardAcl(acl)));
    Ok(outcomes)
}

fn filter_result(outcome: &FilterResult) -> DeleteAclsFilterResult {
    let (code, message) = code_and_message(outcome.as_ref().err());
    let deleted = outcome.iter().flatten().map(|acl| {
        DeleteAclsMatchingAcl::default()
            .with_error_message(None)
            .with_resource_type(acl.resource_type)
            .with_resource_name(text(&acl.resource_name))
            .with_pattern_type(acl.pattern_type)
            .with_principal(text(&acl.principal))
            .with_host(text(&acl.host))
            .with_operation(acl.operation)
            .with_permission_type(acl.permission_type)
    });
    DeleteAclsFilterResult::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_matching_acls(deleted.collect())
}

fn authorize_change(cx: &RequestContext) -> Result<(), ApiError> {
    require_cluster(cx, Operation::Alter)?;
    if !cx.has_authorizer() {
        return Err(ApiError::new(ErrorCode::SecurityDisabled, "No Authorizer is configured."));
    }
    Ok(())
}
