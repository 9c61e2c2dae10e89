//! The groups of users that the cluster lists, and the claimed groups that delegation tokens keep.
//!
//! Both are stored as settings of a private resource type. A resource is a user or a token, and its keys are its groups as `Group:name`.

use std::sync::Arc;

use super::deleted_topics::config_record;
use super::{ConfigResource, Configs, MetadataImage, ResourceType};
use crate::schema::messages::user_groups::UserGroups;
use crate::schema::metadata::MetadataRecord;

/// The controller keeps this feature at level 1 while groups are in use, so that no earlier release can join and ignore a DENY.
pub const FEATURE: &str = "ottla.user.groups.version";
pub const RESOURCE_TYPE: ResourceType = ResourceType::Unknown(105);
pub const USER_PREFIX: &str = "User:";
/// The type of the principals that name a group of users.
pub const GROUP_PREFIX: &str = "Group:";
const TOKEN_PREFIX: &str = "Token:";

pub fn user_resource(name: &str) -> ConfigResource {
    ConfigResource::new(RESOURCE_TYPE, format!("{USER_PREFIX}{name}"))
}

pub fn token_resource(id: &str) -> ConfigResource {
    ConfigResource::new(RESOURCE_TYPE, format!("{TOKEN_PREFIX}{id}"))
}

/// `group` has the form `Group:name`.
pub fn membership_record(member: &ConfigResource, group: &str, is_member: bool) -> MetadataRecord {
    config_record(member, group, is_member.then_some("true"))
}

/// The groups of a principal such as `User:alice`, in the form `Group:name`.
pub fn listed_groups<'a>(
    configs: &'a Configs,
    principal: &Arc<str>,
) -> impl Iterator<Item = &'a Arc<str>> + Clone + use<'a> {
    let resource =
        principal.starts_with(USER_PREFIX).then(|| ConfigResource::new(RESOURCE_TYPE, Arc::clone(principal)));
    resource.map(|it| configs.of(&it).keys()).into_iter().flatten()
}

impl MetadataImage {
    #[doc(hidden)]
    pub fn uses_user_groups(&self) -> bool {
        self.features.level(FEATURE) > 0
    }

    /// Each user or token with one of its groups, both with their type.
    #[doc(hidden)]
    pub fn memberships(&self) -> impl Iterator<Item = (&Arc<str>, &Arc<str>)> {
        let all = self.configs.by_resource.range(ConfigResource::new(RESOURCE_TYPE, "")..);
        all.take_while(|it| it.0.kind == RESOURCE_TYPE)
            .flat_map(|(member, groups)| groups.keys().map(|group| (&member.name, group)))
    }

    #[doc(hidden)]
    pub fn user_groups(&self) -> UserGroups {
        let mut groups = UserGroups::new();
        for (member, group) in self.memberships() {
            if let Some((user, group)) =
                member.strip_prefix(USER_PREFIX).zip(group.strip_prefix(GROUP_PREFIX))
            {
                groups.entry(group.to_owned()).or_default().insert(user.to_owned());
            }
        }
        groups
    }

    /// The groups that the owner of a delegation token claimed when it requested the token, as `Group:name`.
    #[doc(hidden)]
    pub fn token_groups(&self, id: &str) -> impl Iterator<Item = &Arc<str>> + use<'_> {
        self.configs.of(&token_resource(id)).keys()
    }
}
