//! The lists of users in groups. [`AlterUserGroupsRequest`], a private RPC, changes them, and DescribeAcls returns them in a tagged field.

use std::collections::{BTreeMap, BTreeSet};

/// The names of the users by the name of their group, without `User:` and `Group:`.
pub type UserGroups = BTreeMap<String, BTreeSet<String>>;

/// In a DescribeAcls request, empty. The response then has the [`UserGroups`] as JSON under the same tag, unless the broker has no lists.
pub const USER_GROUPS_TAG: i32 = 10_012;

message! {
    /// All of the changes apply, or none.
    AlterUserGroupsRequest [0] flexible [0+] {
        changes: Vec<MembershipChange>, [0+];
        validate_only: bool, [0+];
    }
}

structure! {
    /// The names have neither `User:` nor `Group:`.
    MembershipChange {
        user: String, [0+];
        group: String, [0+];
        is_member: bool, [0+];
    }
}

message! {
    /// `changed` leaves out the changes that were already in effect.
    AlterUserGroupsResponse [0] flexible [0+] {
        error_code: i16, [0+];
        error_message: String, [0+];
        changed: i32, [0+];
    }
}

wire_message! { request AlterUserGroupsRequest, key 10090, response AlterUserGroupsResponse }
wire_message! { response AlterUserGroupsResponse }
