//! Changes the lists of users in groups, and keeps the feature level of groups in step with their use.

use std::collections::{BTreeMap, BTreeSet};

use super::{AccessDecision, AccessFacts, check_item_count, excerpt, invalid_request};
use crate::controller::command::ApiError;
use crate::controller::decide::{Facts, features};
use crate::metadata::MetadataImage;
use crate::metadata::supported::first_node_without;
use crate::metadata::user_groups::{FEATURE, RESOURCE_TYPE, membership_record, user_resource};
use crate::schema::messages::user_groups::MembershipChange;
use crate::schema::metadata::{FeatureLevelRecord, MetadataRecord};
use crate::security::principal::{
    CLAIMED_GROUPS_MAX, GROUP_NAME_BYTES_MAX, GROUP_PREFIX, USER_PREFIX, is_group,
};
use crate::types::ErrorCode;

/// The size of all lists, which one response must hold. It allows about 100,000 memberships with ordinary names.
const LISTS_BYTES_MAX: usize = 8 << 20;
/// What a membership costs besides its two names.
const MEMBERSHIP_OVERHEAD: usize = 32;

/// The error for a first use of groups, if a node would ignore them.
pub(in crate::controller) fn unsupported(facts: &Facts<'_>) -> Option<ApiError> {
    if facts.image.uses_user_groups() {
        return None;
    }
    Some(needs_upgrade(&features::not_supported(facts, FEATURE, 1)?))
}

/// For a broker that forwards an ACL for a group: a controller of an earlier release would store it, and ignore it.
pub fn check_nodes(image: &MetadataImage) -> Result<(), ApiError> {
    let older = first_node_without(image, FEATURE).filter(|_| !image.uses_user_groups());
    older.map_or(Ok(()), |id| Err(needs_upgrade(&format!("node {id} runs an earlier release"))))
}

fn needs_upgrade(why: &str) -> ApiError {
    let message = format!(
        "Groups of users need every node to be upgraded, because an earlier release would ignore a DENY for a group ({}).",
        why.trim_end_matches('.')
    );
    ApiError::new(ErrorCode::UnsupportedVersion, message)
}

/// Returns how many of the changes were not in effect yet. The last change of a membership counts.
pub fn alter(
    facts: &AccessFacts<'_>,
    changes: &[MembershipChange],
    validate_only: bool,
) -> Result<AccessDecision<usize>, ApiError> {
    check_item_count(changes.len())?;
    let mut wanted: BTreeMap<&str, BTreeMap<String, bool>> = BTreeMap::new();
    for MembershipChange { user, group, is_member } in changes {
        check_name("user", user, USER_PREFIX)?;
        check_name("group", group, GROUP_PREFIX)?;
        wanted.entry(user).or_default().insert(format!("{GROUP_PREFIX}{group}"), *is_member);
    }
    let size = |member: &str, group: &str| MEMBERSHIP_OVERHEAD + member.len() + group.len();
    let of_users = facts.image.memberships().filter(|it| it.0.starts_with(USER_PREFIX));
    let (mut bytes, mut records): (usize, _) = (of_users.map(|it| size(it.0, it.1)).sum(), Vec::new());
    for (user, groups) in wanted {
        let member = user_resource(user);
        let listed = facts.image.configs().of(&member);
        let mut count = listed.len();
        for (group, is_member) in groups.into_iter().filter(|it| listed.contains_key(&*it.0) != it.1) {
            if is_member {
                facts.check_groups_supported()?;
                (count, bytes) = (count + 1, bytes + size(&member.name, &group));
            } else {
                (count, bytes) = (count - 1, bytes - size(&member.name, &group));
            }
            records.push(membership_record(&member, &group, is_member));
        }
        if count > CLAIMED_GROUPS_MAX {
            let why = format!("User {} cannot be in more than {CLAIMED_GROUPS_MAX} groups.", excerpt(user));
            return Err(ApiError::new(ErrorCode::PolicyViolation, why));
        }
    }
    if bytes > LISTS_BYTES_MAX {
        let why = format!("The lists of all groups must not exceed {LISTS_BYTES_MAX} bytes.");
        return Err(ApiError::new(ErrorCode::PolicyViolation, why));
    }
    let mut decision = AccessDecision::new(records, 0)?;
    decision.reply = decision.records.len();
    if validate_only {
        decision.records.clear();
    }
    Ok(decision)
}

fn check_name(kind: &str, name: &str, prefix: &str) -> Result<(), ApiError> {
    let why = if name.is_empty() || name.len() > GROUP_NAME_BYTES_MAX {
        format!("it must have 1 to {GROUP_NAME_BYTES_MAX} bytes")
    } else if name.trim() != name || name.contains(char::is_control) {
        "it starts or ends with white space, or has a control character".to_owned()
    } else if name == "*" {
        "a list has no wildcards".to_owned()
    } else if name.starts_with(prefix) {
        format!("omit {prefix}")
    } else {
        return Ok(());
    };
    Err(invalid_request(format!("Invalid {kind} name {:?}: {why}.", excerpt(name))))
}

/// Raises the feature level before the first record that uses a group, and lowers it after the last use is removed.
///
/// The ACLs for groups that a cluster had before its upgrade raise nothing, so that it can still be rolled back.
pub(in crate::controller) fn with_level(
    image: &MetadataImage,
    mut records: Vec<MetadataRecord>,
) -> Vec<MetadataRecord> {
    let (mut is_added, mut removed_acls, mut removed_memberships) = (false, BTreeSet::new(), 0);
    for record in &records {
        match record {
            MetadataRecord::AccessControlEntry(acl) => is_added |= is_group(&acl.principal),
            MetadataRecord::RemoveAccessControlEntry(removal) => {
                let acl = image.acls().get(removal.id).filter(|it| is_group(&it.principal));
                removed_acls.extend(acl.map(|_| removal.id));
            }
            MetadataRecord::Config(it) if it.resource_type == RESOURCE_TYPE.code() => {
                is_added |= it.value.is_some();
                removed_memberships += usize::from(it.value.is_none());
            }
            _ => {}
        }
    }
    let level = |feature_level| FeatureLevelRecord { name: FEATURE.to_owned(), feature_level }.into();
    if is_added && !image.uses_user_groups() {
        records.insert(0, level(1));
    } else if !is_added
        && image.uses_user_groups()
        && removed_acls.len() + removed_memberships > 0
        && image.memberships().nth(removed_memberships).is_none()
        && image.acls().iter().all(|(id, acl)| !is_group(&acl.principal) || removed_acls.contains(id))
    {
        records.push(level(0));
    }
    records
}
