//! Restores ACLs, the lists of users in groups, and quotas. It only adds what the cluster lacks.

use std::collections::{BTreeMap, BTreeSet};

use super::cluster::retrying;
use super::{RestorePlan, RestoreReport};
use crate::admin::acls::{self, Acl, OPERATIONS, PATTERN_TYPES, PERMISSIONS, Pattern, RESOURCE_TYPES};
use crate::admin::user_groups::{self, MembershipChange, is_listed};
use crate::admin::{AdminClient, AdminError, quotas};
use crate::backup::format::Quota;
use crate::backup::{BackupError, Selection};
use crate::schema::mirror::SourceAcl;
use crate::security::principal::GROUP_PREFIX;

const ACLS_PER_REQUEST: usize = 1000;

/// The ACLs of the newest point that has them, in the order in which they are safe to create.
pub(super) async fn missing_acls(
    client: &AdminClient,
    selection: &Selection,
) -> Result<Vec<SourceAcl>, BackupError> {
    let Some(stored) = selection.manifests.iter().find_map(|it| it.acls.as_ref()) else {
        let why = "The point has no ACLs, because the backup could not describe them. Run the command without --acls";
        return Err(BackupError::Rejected(why.to_owned()));
    };
    if stored.is_empty() {
        return Ok(Vec::new());
    }
    let existing = retrying(client, || acls::list(client, &[])).await?;
    let mut missing: Vec<_> = stored.iter().filter(|it| !existing.contains(&acl_of(it))).cloned().collect();
    missing.sort_by_key(rank);
    Ok(missing)
}

/// The memberships of the point that has the ACLs. Those in groups with a DENY come first.
pub(super) async fn missing_memberships(
    client: &AdminClient,
    selection: &Selection,
) -> Result<Vec<MembershipChange>, BackupError> {
    let point = selection.manifests.iter().find(|it| it.acls.is_some());
    let Some(point) = point.filter(|it| !it.user_groups.is_empty()) else { return Ok(Vec::new()) };
    let existing = retrying(client, || user_groups::list(client)).await?;
    let missing = user_groups::memberships(&point.user_groups).filter(|it| !is_listed(&existing, it.0, it.1));
    let mut missing = Vec::from_iter(missing.map(|(user, group)| user_groups::change(user, group, true)));
    let denials = point.acls.iter().flatten().filter(|it| !is_allow(it));
    let denied = BTreeSet::from_iter(denials.filter_map(|it| it.principal.strip_prefix(GROUP_PREFIX)));
    missing.sort_by_key(|it| !denied.contains(it.group.as_str()));
    Ok(missing)
}

fn is_allow(acl: &SourceAcl) -> bool {
    PERMISSIONS.name(acl.permission_type) == "ALLOW"
}

/// An ACL on the cluster may lock this user out, and a grant without its denial would allow too much.
fn rank(acl: &SourceAcl) -> (bool, bool) {
    (RESOURCE_TYPES.name(acl.resource_type) == "CLUSTER", is_allow(acl))
}

/// The quotas of the newest point that has them, for the entities that have none.
pub(super) async fn missing_quotas(
    client: &AdminClient,
    selection: &Selection,
) -> Result<Vec<Quota>, AdminError> {
    let stored = selection.manifests.iter().find_map(|it| it.quotas.as_ref());
    let Some(stored) = stored.filter(|it| !it.is_empty()) else { return Ok(Vec::new()) };
    let any = BTreeMap::new();
    let existing = retrying(client, || quotas::list(client, &any, &[], false)).await?;
    Ok(stored.iter().filter(|it| !existing.contains_key(&it.entity)).cloned().collect())
}

pub(super) async fn restore(
    client: &AdminClient,
    plan: &RestorePlan,
    report: &mut RestoreReport,
) -> Result<(), BackupError> {
    let failed = |what: &str, error: AdminError| {
        BackupError::Rejected(format!(
            "The topics are restored, but {what} is not: {error}. Resolve the cause, and run the same command again"
        ))
    };
    for quota in &plan.quotas {
        let values: Vec<_> = quota.values.iter().map(|(key, value)| (key.clone(), Some(*value))).collect();
        let altered = retrying(client, || quotas::alter(client, &quota.entity, &values, false)).await;
        altered.map_err(|error| failed("a quota", error))?;
        report.quotas += 1;
    }
    // A membership restricts and grants at once, so it comes between the denials and the grants.
    let (denials, others) = plan.acls.split_at(plan.acls.partition_point(|it| rank(it) == (false, false)));
    create_acls(client, denials, report).await.map_err(|error| failed("an ACL", error))?;
    for part in plan.memberships.chunks(ACLS_PER_REQUEST) {
        let altered = retrying(client, || user_groups::alter(client, part, false)).await;
        altered.map_err(|error| failed("a group of users", error))?;
        report.memberships += part.len();
    }
    create_acls(client, others, report).await.map_err(|error| failed("an ACL", error))
}

async fn create_acls(
    client: &AdminClient,
    all: &[SourceAcl],
    report: &mut RestoreReport,
) -> Result<(), AdminError> {
    for part in all.chunks(ACLS_PER_REQUEST) {
        let part: Vec<Acl> = part.iter().map(acl_of).collect();
        let create = || async {
            acls::create(client, &part).await?.into_iter().try_for_each(|it| it.map_err(AdminError::from))
        };
        retrying(client, create).await?;
        report.acls += part.len();
    }
    Ok(())
}

fn acl_of(acl: &SourceAcl) -> Acl {
    Acl {
        pattern: Pattern {
            resource_type: RESOURCE_TYPES.name(acl.resource_type),
            name: acl.resource_name.clone(),
            pattern_type: PATTERN_TYPES.name(acl.pattern_type),
        },
        principal: acl.principal.clone(),
        host: acl.host.clone(),
        operation: OPERATIONS.name(acl.operation),
        permission: PERMISSIONS.name(acl.permission_type),
    }
}
