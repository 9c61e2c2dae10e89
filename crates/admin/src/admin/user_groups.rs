//! Reads and changes the lists of users in groups.

use bytes::Bytes;

use super::items::has_code;
use super::{AdminClient, AdminError, KafkaError, Target, acls};
use crate::schema::api::{DescribeAclsRequest, DescribeAclsResponse};
use crate::schema::messages::user_groups::{AlterUserGroupsRequest, USER_GROUPS_TAG};
pub use crate::schema::messages::user_groups::{MembershipChange, UserGroups};
use crate::schema::mirror::from_json;
use crate::schema::text;
use crate::security::principal::{GROUP_PREFIX, USER_PREFIX};
use crate::types::ErrorCode;

/// Accepts the names also as ACLs have them, with `User:` and `Group:`.
pub fn change(user: &str, group: &str, is_member: bool) -> MembershipChange {
    let name = |text: &str, prefix| text.strip_prefix(prefix).unwrap_or(text).to_owned();
    MembershipChange { user: name(user, USER_PREFIX), group: name(group, GROUP_PREFIX), is_member }
}

/// Makes the response to `request` include the lists, as of the same moment as its ACLs.
pub fn with_lists(request: DescribeAclsRequest) -> DescribeAclsRequest {
    request.with_unknown_tagged_field(USER_GROUPS_TAG, Bytes::new())
}

/// `None` if the broker has no lists, like Apache Kafka and release 0.5.0.
pub fn lists_of(response: &DescribeAclsResponse) -> Result<Option<UserGroups>, AdminError> {
    let json = response.unknown_tagged_fields.get(&USER_GROUPS_TAG);
    let malformed = |why| AdminError::Other(format!("The broker's groups of users are malformed: {why}"));
    json.map(|it| from_json(it).map_err(malformed)).transpose()
}

/// Needs Describe on the cluster. Fails with `UNSUPPORTED_VERSION` if the broker has no lists.
pub async fn list(client: &AdminClient) -> Result<UserGroups, AdminError> {
    let why = "The broker is Apache Kafka or an earlier ottla release, and has no groups of users";
    list_if_any(client).await?.ok_or_else(|| KafkaError::new(ErrorCode::UnsupportedVersion, why).into())
}

/// `None` if the broker has no lists.
pub async fn list_if_any(client: &AdminClient) -> Result<Option<UserGroups>, AdminError> {
    // No useful ACL has this principal, so the response has only the lists.
    let request = with_lists(acls::request_for_all().with_principal_filter(Some(text(GROUP_PREFIX))));
    let response = client.call(Target::Any, 2..=3, &request).await?;
    KafkaError::check(response.error_code, response.error_message.as_deref())?;
    lists_of(&response)
}

/// Needs Alter on the cluster. Returns how many of the changes were not in effect yet.
pub async fn alter(
    client: &AdminClient,
    changes: &[MembershipChange],
    validate_only: bool,
) -> Result<usize, AdminError> {
    let request = AlterUserGroupsRequest { changes: changes.to_vec(), validate_only };
    let response = client.call_private(Target::Any, &request).await?;
    KafkaError::check(
        response.error_code,
        Some(response.error_message.as_str()).filter(|it| !it.is_empty()),
    )?;
    Ok(response.changed.try_into().unwrap_or(0))
}

/// Fails if the controller would reject an ACL for a group because of an earlier release. Apache Kafka accepts one, for its plug-ins.
pub(super) async fn check_supported(client: &AdminClient) -> Result<(), AdminError> {
    if has_code(&list(client).await, ErrorCode::UnsupportedVersion) {
        return Ok(());
    }
    let probe = alter(client, &[change("probe", "probe", true)], true).await;
    if has_code(&probe, ErrorCode::UnsupportedVersion) { probe.map(drop) } else { Ok(()) }
}

/// Makes one change. Leaving fails for a user that is not listed, because a mistyped name must not pass for a revocation.
pub async fn alter_one(client: &AdminClient, change: &MembershipChange) -> Result<(), AdminError> {
    if alter(client, std::slice::from_ref(change), false).await? == 0 && !change.is_member {
        let why =
            "The group does not list this user. The groups of an OAuth token are changed at its provider";
        return Err(KafkaError::new(ErrorCode::ResourceNotFound, why).into());
    }
    Ok(())
}

/// Each user with one of its groups.
pub fn memberships(groups: &UserGroups) -> impl Iterator<Item = (&String, &String)> {
    groups.iter().flat_map(|(group, users)| users.iter().map(move |user| (user, group)))
}

pub fn is_listed(groups: &UserGroups, user: &str, group: &str) -> bool {
    groups.get(group).is_some_and(|users| users.contains(user))
}
