//! DescribeClientQuotas and AlterClientQuotas (KIP-546).

use std::ops::RangeInclusive;
use std::sync::Arc;

use kafka_protocol::protocol::StrBytes;

use super::{check_response_size, submit};
use crate::api::controller_gate::require_cluster;
use crate::api::errors::{code_and_message, invalid_request};
use crate::api::{Api, On, RequestContext};
use crate::controller::ApiError;
use crate::controller::decide::access::excerpt;
use crate::controller::decide::access::quotas::{self, CLIENT_ID, IP, QuotaAlteration, QuotaResults, USER};
use crate::metadata::quotas::QuotaEntity;
use crate::schema::api::describe_client_quotas_request::ComponentData;
use crate::schema::api::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_request, alter_client_quotas_response as altered,
    describe_client_quotas_response as described,
};
use crate::schema::text;
use crate::security::acl::Operation;
use crate::types::ErrorCode;

const MATCH_TYPE_EXACT: i8 = 0;
const MATCH_TYPE_DEFAULT: i8 = 1;
const MATCH_TYPE_SPECIFIED: i8 = 2;

/// Key 48.
pub(crate) struct DescribeClientQuotas;

impl Api for DescribeClientQuotas {
    type Request = DescribeClientQuotasRequest;
    type Response = DescribeClientQuotasResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ON: On = On::Broker;
    const DESCRIBES: bool = true;

    fn reads_metadata(_: &Self::Request) -> bool {
        true
    }

    async fn handle(
        cx: &RequestContext,
        request: DescribeClientQuotasRequest,
    ) -> DescribeClientQuotasResponse {
        let outcome = describe(cx, &request);
        let (code, message) = code_and_message(outcome.as_ref().err());
        DescribeClientQuotasResponse::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_entries(outcome.ok())
    }
}

fn describe(
    cx: &RequestContext,
    request: &DescribeClientQuotasRequest,
) -> Result<Vec<described::EntryData>, ApiError> {
    require_cluster(cx, Operation::DescribeConfigs)?;
    validate_filter(&request.components)?;
    let image = cx.broker.image();
    let mut entries = Vec::new();
    for (entity, values) in image.quotas().iter().filter(|(entity, _)| matches(request, entity)) {
        check_response_size(cx)?;
        let parts = entity.iter().map(|(kind, name)| {
            described::EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let values = values
            .iter()
            .map(|(key, value)| described::ValueData::default().with_key(text(key)).with_value(*value));
        let entry =
            described::EntryData::default().with_entity(parts.collect()).with_values(values.collect());
        entries.push(cx.said(entry));
    }
    Ok(entries)
}

fn validate_filter(components: &[ComponentData]) -> Result<(), ApiError> {
    let mut kinds = Vec::new();
    for component in components {
        let kind = component.entity_type.as_str();
        if kind.is_empty() {
            return Err(invalid_request("Invalid empty entity type."));
        }
        if kinds.contains(&kind) {
            return Err(invalid_request(format!(
                "Entity type {kind} cannot appear more than once in the filter."
            )));
        }
        if ![USER, CLIENT_ID, IP].contains(&kind) {
            let message = format!("Unsupported entity type {}", excerpt(kind));
            return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
        }
        kinds.push(kind);
        let mismatch = match (component.match_type, component._match.is_some()) {
            (MATCH_TYPE_EXACT, true) | (MATCH_TYPE_DEFAULT | MATCH_TYPE_SPECIFIED, false) => continue,
            (MATCH_TYPE_EXACT, false) => "MATCH_TYPE_EXACT, but set match string to null",
            (MATCH_TYPE_DEFAULT, true) => "MATCH_TYPE_DEFAULT, but also specified a match string",
            (MATCH_TYPE_SPECIFIED, true) => "MATCH_TYPE_SPECIFIED, but also specified a match string",
            (unknown, _) => return Err(invalid_request(format!("Unknown match type {unknown}"))),
        };
        return Err(invalid_request(format!("Request specified {mismatch}.")));
    }
    if kinds.contains(&IP) && kinds.len() > 1 {
        return Err(invalid_request(
            "Invalid entity filter component combination. IP filter component should not be used with user or \
             clientId filter component.",
        ));
    }
    Ok(())
}

/// As in Kafka, `MATCH_TYPE_SPECIFIED` also selects the default entity of its type.
fn matches(filter: &DescribeClientQuotasRequest, entity: &QuotaEntity) -> bool {
    let has_part = |component: &ComponentData| {
        entity.iter().any(|(kind, name)| {
            **kind == *component.entity_type
                && (component.match_type == MATCH_TYPE_SPECIFIED
                    || name.as_deref() == component._match.as_deref())
        })
    };
    filter.components.iter().all(has_part) && (!filter.strict || entity.len() == filter.components.len())
}

/// Key 49.
pub(crate) struct AlterClientQuotas;

impl Api for AlterClientQuotas {
    type Request = AlterClientQuotasRequest;
    type Response = AlterClientQuotasResponse;
    const VERSIONS: RangeInclusive<i16> = 0..=1;
    const ON: On = On::Both;

    async fn handle(cx: &RequestContext, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
        let entries = match alter(cx, &request).await {
            Ok(results) => results
                .iter()
                .map(|(entity, outcome)| result(entity, code_and_message(outcome.as_ref().err())))
                .collect(),
            Err(error) => {
                let error = code_and_message(Some(&error));
                request.entries.iter().map(|entry| result(&entity_of(entry), error.clone())).collect()
            }
        };
        AlterClientQuotasResponse::default().with_entries(entries)
    }
}

async fn alter(cx: &RequestContext, request: &AlterClientQuotasRequest) -> Result<QuotaResults, ApiError> {
    require_cluster(cx, Operation::AlterConfigs)?;
    let alteration = |entry: &alter_client_quotas_request::EntryData| QuotaAlteration {
        entity: entity_of(entry),
        ops: entry.ops.iter().map(|op| (op.key.to_string(), (!op.remove).then_some(op.value))).collect(),
    };
    let alterations: Vec<QuotaAlteration> = request.entries.iter().map(alteration).collect();
    let validate_only = request.validate_only;
    let results = submit(cx, move |facts| quotas::alter(facts, &alterations, validate_only)).await?;
    let altered = results.iter().filter(|(_, outcome)| outcome.is_ok() && !validate_only);
    cx.audit_changes(altered.map(|(entity, _)| {
        let parts =
            entity.iter().map(|(kind, name)| format!("{kind}={}", name.as_deref().unwrap_or("<default>")));
        parts.collect::<Vec<_>>().join(",")
    }));
    Ok(results)
}

fn entity_of(entry: &alter_client_quotas_request::EntryData) -> QuotaEntity {
    let parts = entry.entity.iter();
    let mut entity: QuotaEntity = parts
        .map(|part| (part.entity_type.as_str().into(), part.entity_name.as_deref().map(Arc::from)))
        .collect();
    entity.sort();
    entity
}

fn result(entity: &QuotaEntity, (code, message): (i16, Option<StrBytes>)) -> altered::EntryData {
    let parts = entity.iter().map(|(kind, name)| {
        altered::EntityData::default()
            .with_entity_type(text(kind))
            .with_entity_name(name.as_deref().map(text))
    });
    altered::EntryData::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_entity(parts.collect())
}
