//! Decides which topics, users, ACLs, quotas and settings the files own. Nothing else is pruned.

use std::collections::BTreeSet;

use super::document::Node;
use super::fields::{check_keys, check_values, name};
use super::manifest::USER_GROUPS;
use super::{ApplyError, Position};
use crate::admin::acls::Acl;
use crate::admin::quotas::QuotaEntity;
use crate::security::principal::GROUP_PREFIX;

/// The keys of a scope. Arrays in this module have the same order.
const KEYS: [&str; 5] = ["topics", "users", "clientIds", "groups", USER_GROUPS];

#[derive(Clone, Copy)]
pub(super) enum NameKind {
    Topic,
    User,
    ClientId,
    Group,
    UserGroup,
}

#[derive(Default)]
pub(super) struct Scope {
    /// Names, and prefixes that end with `*`.
    included: [Option<BTreeSet<String>>; 5],
    excluded: [BTreeSet<String>; 5],
    /// The names of paused and unmanaged resources. Unlike an excluded topic, such a topic does not protect the ACLs on it.
    skipped: [BTreeSet<String>; 5],
    /// The sections that the files have in ottla's format. Without included names, such a section describes the whole cluster.
    pub(super) whole_sections: BTreeSet<&'static str>,
    /// A KafkaUser describes all ACLs and quotas of its own user, and says nothing about other users.
    pub(super) resource_users: BTreeSet<String>,
}

fn has_match(patterns: &BTreeSet<String>, name: &str) -> bool {
    patterns.iter().any(|it| it.strip_suffix('*').map_or(it == name, |prefix| name.starts_with(prefix)))
}

fn patterns(list: &Node) -> Result<Vec<String>, ApplyError> {
    let pattern = |node: &Node| {
        let text = name(node)?;
        if text.strip_suffix('*').unwrap_or(&text).contains(['*', '?', '[', '^', '|']) {
            return Err(node.at.error("Use a name, or a prefix that ends with *"));
        }
        if text.starts_with("User:") {
            return Err(node.at.error("Name the user without User:"));
        }
        if text.starts_with(GROUP_PREFIX) {
            return Err(node.at.error("Name the group under userGroups, without Group:"));
        }
        Ok(text)
    };
    list.items().iter().map(pattern).collect()
}

/// An exclusion such as `a, b` or `a b` would match no topic, and so protect none.
fn check_topic_patterns(list: &Node) -> Result<(), ApplyError> {
    for node in list.items() {
        if !name(node)?.chars().all(|c| c.is_ascii_alphanumeric() || "._-*".contains(c)) {
            return Err(node.at.error("No topic can have this name. Write several names as a list"));
        }
    }
    Ok(())
}

impl Scope {
    /// Adds the `scope` of one document.
    pub(super) fn read(&mut self, node: &Node) -> Result<(), ApplyError> {
        check_keys(node, &[KEYS.as_slice(), &["exclude"]].concat())?;
        if node.entries()?.is_empty() {
            return Err(node
                .at
                .error("A scope needs topics, users, clientIds, groups, userGroups or exclude"));
        }
        let exclude = node.get("exclude");
        exclude.map(|it| check_keys(it, &KEYS)).transpose()?;
        for part in [node].into_iter().chain(exclude) {
            check_values(part)?;
            part.get("topics").map(check_topic_patterns).transpose()?;
        }
        for (index, key) in KEYS.into_iter().enumerate() {
            if let Some(list) = node.get(key) {
                self.included[index].get_or_insert_default().extend(patterns(list)?);
            }
            if let Some(list) = exclude.and_then(|it| it.get(key)) {
                self.excluded[index].extend(patterns(list)?);
            }
        }
        Ok(())
    }

    pub(super) fn skip(&mut self, kind: NameKind, name: String) {
        self.skipped[kind as usize].insert(name);
    }

    fn is_excluded(&self, kind: NameKind, name: &str) -> bool {
        has_match(&self.excluded[kind as usize], name) || self.skipped[kind as usize].contains(name)
    }

    /// True if the scope itself names it, so that its ownership is stated instead of assumed.
    pub(super) fn includes(&self, kind: NameKind, name: &str) -> bool {
        self.included[kind as usize].as_ref().is_some_and(|it| has_match(it, name))
    }

    /// True if the section describes the whole cluster.
    pub(super) fn is_whole(&self, section: &str) -> bool {
        self.whole_sections.contains(section) && self.included.iter().all(Option::is_none)
    }

    /// Rejects an entry that would change what the files do not own.
    pub(super) fn check_entry(&self, kind: NameKind, name: &str, at: Position) -> Result<(), ApplyError> {
        let key = KEYS[kind as usize];
        if self.is_excluded(kind, name) {
            return Err(at.error(format!("{name} is excluded from the scope")));
        }
        if self.included[kind as usize].is_some() && !self.includes(kind, name) {
            return Err(
                at.error(format!("{name} is outside the scope. If it is yours, add it to scope.{key}"))
            );
        }
        Ok(())
    }

    pub(super) fn owns_topic(&self, name: &str) -> bool {
        !self.is_excluded(NameKind::Topic, name)
            && (self.is_whole("topics") || self.includes(NameKind::Topic, name))
    }

    pub(super) fn owns_group(&self, name: &str) -> bool {
        !self.is_excluded(NameKind::Group, name)
            && (self.is_whole("groups") || self.includes(NameKind::Group, name))
    }

    pub(super) fn owns_user(&self, name: &str) -> bool {
        !self.is_excluded(NameKind::User, name)
            && (self.is_whole("users")
                || self.includes(NameKind::User, name)
                || self.resource_users.contains(name))
    }

    pub(super) fn owns_user_group(&self, name: &str) -> bool {
        !self.is_excluded(NameKind::UserGroup, name)
            && (self.is_whole(USER_GROUPS) || self.includes(NameKind::UserGroup, name))
    }

    /// An ACL belongs to its principal. One for `User:*` belongs to the whole cluster.
    pub(super) fn owns_acl(&self, acl: &Acl) -> bool {
        let user = acl.principal.strip_prefix("User:");
        let group = acl.principal.strip_prefix(GROUP_PREFIX);
        if user.is_some_and(|it| self.is_excluded(NameKind::User, it))
            || group.is_some_and(|it| self.is_excluded(NameKind::UserGroup, it))
            || (acl.pattern.resource_type == "TOPIC"
                && has_match(&self.excluded[NameKind::Topic as usize], &acl.pattern.name))
        {
            return false;
        }
        let user = user.filter(|it| *it != "*");
        self.is_whole("acls")
            || group.is_some_and(|it| self.includes(NameKind::UserGroup, it))
            || user.is_some_and(|it| self.includes(NameKind::User, it) || self.resource_users.contains(it))
    }

    /// A quota belongs to its user, or else to its client id. Defaults and addresses belong to the whole cluster.
    pub(super) fn owns_quota(&self, entity: &QuotaEntity) -> bool {
        let named = |key: &str| entity.get(key).and_then(Option::as_deref);
        let (user, client_id) = (named("user"), named("client-id"));
        if user.is_some_and(|it| self.is_excluded(NameKind::User, it))
            || client_id.is_some_and(|it| self.is_excluded(NameKind::ClientId, it))
        {
            return false;
        }
        self.is_whole("quotas")
            || match user {
                Some(user) => {
                    self.includes(NameKind::User, user)
                        || (entity.len() == 1 && self.resource_users.contains(user))
                }
                None => client_id.is_some_and(|it| self.includes(NameKind::ClientId, it)),
            }
    }
}
