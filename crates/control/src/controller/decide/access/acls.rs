//! Creates and deletes ACLs (KIP-801).

use std::collections::BTreeSet;
use std::sync::Arc;

use super::acl_filter::{ANY, AclFilter, MATCH};
use super::{
    AccessDecision, AccessFacts, RECORDS_PER_COMMAND_MAX, check_item_count, check_length, excerpt,
    invalid_request,
};
use crate::controller::command::ApiError;
use crate::metadata::acls::Acl;
use crate::metadata::versions::CIDR_ACLS;
use crate::schema::metadata::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};
use crate::security::acl::{
    HostKind, Operation, PatternType, Permission, Resource, ResourceType, check_host,
};
use crate::security::principal::is_group;
use crate::types::ErrorCode;

/// How many ACLs the filters of one DeleteAcls may examine together. The controller serves no heartbeat meanwhile.
const COMPARISONS_MAX: usize = 20_000_000;
/// The size of one DeleteAcls response. Overlapping filters each report the same ACL.
const DELETED_BYTES_MAX: usize = 32 << 20;
/// The memory that an ACL takes in a response besides its strings.
const DELETED_ACL_OVERHEAD: usize = 200;

/// The ACLs that one filter deleted.
pub type FilterResult = Result<Vec<Arc<Acl>>, ApiError>;

/// Returns a result for each ACL. Creating an ACL that exists succeeds and writes nothing.
pub fn create(
    facts: &mut AccessFacts<'_>,
    acls: &[Acl],
) -> Result<AccessDecision<Vec<Result<(), ApiError>>>, ApiError> {
    check_item_count(acls.len())?;
    let metadata_version = facts.image.features().metadata_version();
    let (mut records, mut results, mut created) = (Vec::new(), Vec::new(), BTreeSet::new());
    for acl in acls {
        let mut result = validate(acl, metadata_version);
        if is_group(&acl.principal) && !facts.image.acls().contains(acl) {
            result = result.and_then(|()| facts.check_groups_supported());
        }
        if result.is_ok() && !facts.image.acls().contains(acl) && created.insert(acl) {
            records.push(record(facts.rng.kafka_uuid(), acl).into());
        }
        results.push(result);
    }
    AccessDecision::new(records, results)
}

pub(crate) fn record(id: uuid::Uuid, acl: &Acl) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id,
        resource_type: acl.resource_type,
        resource_name: acl.resource_name.to_string(),
        pattern_type: acl.pattern_type,
        principal: acl.principal.to_string(),
        host: acl.host.to_string(),
        operation: acl.operation,
        permission_type: acl.permission_type,
    }
}

pub(crate) fn validate(acl: &Acl, metadata_version: i16) -> Result<(), ApiError> {
    let invalid_code = |field: &str, code: i8| {
        let name = match code {
            ANY => "ANY",
            MATCH => "MATCH",
            _ => "UNKNOWN",
        };
        invalid_request(format!("Invalid {field} {name}"))
    };
    let cluster = Resource::Cluster.name();
    if acl.resource_type == ResourceType::Cluster as i8 && &*acl.resource_name != cluster {
        return Err(invalid_request(format!("The only valid name for the CLUSTER resource is {cluster}")));
    }
    if acl.resource_name.is_empty() {
        return Err(invalid_request("Invalid empty resource name"));
    }
    check_length("resource name", &acl.resource_name)?;
    check_length("principal", &acl.principal)?;
    check_length("host", &acl.host)?;
    ResourceType::from_code(acl.resource_type)
        .ok_or_else(|| invalid_code("resourceType", acl.resource_type))?;
    PatternType::from_code(acl.pattern_type).ok_or_else(|| invalid_code("patternType", acl.pattern_type))?;
    Operation::from_code(acl.operation).ok_or_else(|| invalid_code("operation", acl.operation))?;
    Permission::from_code(acl.permission_type)
        .ok_or_else(|| invalid_code("permissionType", acl.permission_type))?;
    if !acl.principal.contains(':') {
        return Err(invalid_request(format!(
            "Could not parse principal from `{}` (no colon is present separating the principal type from the \
             principal name)",
            excerpt(&acl.principal)
        )));
    }
    if check_host(&acl.host).map_err(invalid_request)? == HostKind::Cidr && metadata_version < CIDR_ACLS {
        let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    Ok(())
}

/// Returns a result for each filter. A request that exceeds a limit deletes nothing.
pub fn delete(
    facts: &AccessFacts<'_>,
    filters: &[AclFilter],
) -> Result<AccessDecision<Vec<FilterResult>>, ApiError> {
    let too_broad = || {
        invalid_request(
            "The filters examine or match too many ACLs. Send fewer filters in one delete operation.",
        )
    };
    let too_many = || {
        invalid_request(format!(
            "Cannot remove more than {RECORDS_PER_COMMAND_MAX} acls in a single delete operation."
        ))
    };
    if filters.len() > RECORDS_PER_COMMAND_MAX {
        return Err(too_many());
    }
    let (mut ids, mut results) = (BTreeSet::new(), Vec::new());
    let (mut comparisons, mut bytes) = (0, 0);
    for filter in filters {
        if let Err(error) = filter.validate() {
            results.push(Err(error));
            continue;
        }
        let mut deleted = Vec::new();
        for (acl, id) in filter.candidates(facts.image.acls()) {
            comparisons += 1;
            if filter.matches(acl) {
                ids.insert(*id);
                bytes +=
                    DELETED_ACL_OVERHEAD + acl.resource_name.len() + acl.principal.len() + acl.host.len();
                deleted.push(Arc::clone(acl));
            }
            if ids.len() > RECORDS_PER_COMMAND_MAX {
                return Err(too_many());
            }
            if comparisons > COMPARISONS_MAX || bytes > DELETED_BYTES_MAX {
                return Err(too_broad());
            }
        }
        results.push(Ok(deleted));
    }
    let records = ids.into_iter().map(|id| RemoveAccessControlEntryRecord { id }.into()).collect();
    AccessDecision::new(records, results)
}
