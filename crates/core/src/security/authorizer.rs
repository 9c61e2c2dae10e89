//! Kafka's StandardAuthorizer, with groups of users.
//!
//! A decision takes no lock: it reads the current [`Rules`], which [`Authorizer::update`] replaces when ACLs or groups change.

mod explain;
mod logger;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arc_swap::ArcSwap;
use parking_lot::Mutex;

use self::logger::AuthorizerLogger;
pub use self::logger::StandardAcl;
use super::acl::{AclIndex, Client, Match, Operation, Resource, ResourceType};
use super::audit::AuditLog;
use super::principal::is_group;
use super::{Principal, SecurityConfigError};
use crate::config::Layers;
use crate::metadata::acls::{Acl, Acls};
use crate::metadata::user_groups::listed_groups;
use crate::metadata::{Configs, MetadataImage};
use crate::types::CollectBTree;

const CLASS_KEY: &str = "authorizer.class.name";
const SUPER_USERS_KEY: &str = "super.users";
const ALLOW_EVERYONE_KEY: &str = "allow.everyone.if.no.acl.found";
const STANDARD_AUTHORIZER: &str = "org.apache.kafka.metadata.authorizer.StandardAuthorizer";

/// The request on whose behalf an operation is authorized.
#[derive(Clone, Copy)]
pub struct AuthorizationContext<'a> {
    pub principal: &'a Principal,
    pub address: IpAddr,
    pub api_key: i16,
    pub listener: &'a str,
    pub client_id: &'a str,
}

impl AuthorizationContext<'_> {
    pub(super) fn api_name(&self) -> &'static str {
        // Only HTTP requests have no API key.
        crate::wire::versions::known(self.api_key).map_or("HTTP", |api| api.name)
    }
}

/// Whether a decision is worth logging.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Purpose {
    /// A denial fails the request or a part of it.
    Enforce,
    /// A denial only filters a list or rules out a shortcut.
    Filter,
    /// The decision grants nothing: it is reported to the client, or it repeats one that was logged.
    Report,
}

/// The reason for a decision.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Rule<'a> {
    SuperUser,
    /// `super.users` names this group of the principal.
    SuperGroup(&'a str),
    /// The node has not caught up with the metadata log, so a DENY may be missing.
    NotLoaded,
    DefaultAllow,
    DefaultDeny,
    AllowAcl(&'a Acl),
    DenyAcl(&'a Acl),
}

impl<'a> Rule<'a> {
    pub(super) fn allows(self) -> bool {
        matches!(self, Rule::SuperUser | Rule::SuperGroup(_) | Rule::DefaultAllow | Rule::AllowAcl(_))
    }

    /// The group that has decided, as `Group:name`.
    pub(super) fn group(self) -> Option<&'a str> {
        match self {
            Rule::SuperGroup(group) => Some(group),
            Rule::AllowAcl(acl) | Rule::DenyAcl(acl) => Some(&*acl.principal).filter(|it| is_group(it)),
            _ => None,
        }
    }
}

/// A decision, for the logs.
pub(super) struct Decision<'a> {
    pub(super) context: AuthorizationContext<'a>,
    pub(super) operation: Operation,
    pub(super) kind: ResourceType,
    /// `None` stands for any resource of the type.
    pub(super) name: Option<&'a str>,
    pub(super) rule: Rule<'a>,
    pub(super) purpose: Purpose,
}

impl Decision<'_> {
    /// True if the decision granted access or failed a request.
    pub(super) fn has_effect(&self) -> bool {
        match self.purpose {
            Purpose::Enforce => true,
            Purpose::Filter => self.rule.allows(),
            Purpose::Report => false,
        }
    }
}

/// The ACLs and the lists of one metadata image. A mix of two images could grant what neither does.
#[derive(Clone, Default)]
struct Rules {
    index: AclIndex,
    /// They include the lists of users in groups.
    configs: Configs,
}

impl Rules {
    /// The claimed and the listed groups of `principal`. A group that is both occurs twice.
    fn groups_of<'a>(&'a self, principal: &'a Principal) -> impl Iterator<Item = &'a Arc<str>> + Clone {
        principal.claimed_groups().iter().chain(listed_groups(&self.configs, principal.text()))
    }

    /// It has no groups while no ACL names one, which saves their lookup.
    fn client<'a>(
        &'a self,
        context: AuthorizationContext<'a>,
    ) -> Client<'a, impl Iterator<Item = &'a Arc<str>> + Clone> {
        let groups = self.index.has_group_acls().then(|| self.groups_of(context.principal));
        Client {
            principal: context.principal.text(),
            groups: groups.into_iter().flatten(),
            address: context.address,
        }
    }
}

pub struct Authorizer {
    super_users: BTreeSet<String>,
    has_super_groups: bool,
    allows_without_acls: bool,
    is_loaded: AtomicBool,
    rules: ArcSwap<Rules>,
    /// The ACLs that are in the index.
    indexed: Mutex<Acls>,
    logger: AuthorizerLogger,
    audit: AuditLog,
}

impl Authorizer {
    /// `None` if `authorizer.class.name` is empty.
    pub fn from_config(
        layers: &Layers,
        audit: AuditLog,
    ) -> Result<Option<Arc<Authorizer>>, SecurityConfigError> {
        let value = |key| layers.file_value(key).unwrap_or_default().trim();
        match value(CLASS_KEY) {
            "" => return Ok(None),
            STANDARD_AUTHORIZER => {}
            class => {
                let why =
                    format!("the class {class} cannot be loaded. Only {STANDARD_AUTHORIZER} is supported");
                return Err(SecurityConfigError::new(CLASS_KEY, why));
            }
        }
        let super_users = value(SUPER_USERS_KEY).split(';').map(str::trim).filter(|user| !user.is_empty());
        if let Some(user) = super_users.clone().find(|user| !user.contains(':')) {
            let why = format!(
                "expected principals of the form User:name or Group:name, separated by semicolons, but got {user}"
            );
            return Err(SecurityConfigError::new(SUPER_USERS_KEY, why));
        }
        let allows_without_acls = match value(ALLOW_EVERYONE_KEY).to_ascii_lowercase().as_str() {
            "true" => true,
            "false" | "" => false,
            _ => return Err(SecurityConfigError::new(ALLOW_EVERYONE_KEY, "expected true or false")),
        };
        Ok(Some(Arc::new(Authorizer::new(
            super_users.map(str::to_owned).collect_btree(),
            allows_without_acls,
            audit,
        ))))
    }

    fn new(super_users: BTreeSet<String>, allows_without_acls: bool, audit: AuditLog) -> Authorizer {
        Authorizer {
            has_super_groups: super_users.iter().any(|it| is_group(it)),
            super_users,
            allows_without_acls,
            is_loaded: AtomicBool::new(false),
            rules: ArcSwap::default(),
            indexed: Mutex::default(),
            logger: AuthorizerLogger::new(audit.tasks().cloned()),
            audit,
        }
    }

    /// Takes the ACLs and the groups of `image`. It is called for every metadata change.
    pub fn update(&self, image: &MetadataImage) {
        let mut indexed = self.indexed.lock();
        let acls = image.acls();
        // Images share their ACLs until these change, so the comparison is that of two pointers as a rule.
        let (has_new_acls, rules) = (*indexed != *acls, self.rules.load());
        if !has_new_acls && rules.configs.is_clone_of(image.configs()) {
            *indexed = acls.clone();
            return;
        }
        let mut index = rules.index.clone();
        if has_new_acls {
            let (mut old, mut new) = (indexed.iter().peekable(), acls.iter().peekable());
            loop {
                match (old.peek(), new.peek()) {
                    (None, None) => break,
                    (Some(a), Some(b)) if a == b => _ = (old.next(), new.next()),
                    (Some((id, acl)), b) if b.is_none_or(|b| *id <= b.0) => {
                        index.remove(**id, acl);
                        old.next();
                    }
                    _ => new.next().into_iter().for_each(|(id, acl)| index.insert(*id, acl)),
                }
            }
        }
        self.rules.store(Arc::new(Rules { index, configs: image.configs().clone() }));
        *indexed = acls.clone();
    }

    /// The node has caught up with the metadata log. Until then only super users are allowed anything.
    pub fn set_loaded(&self) {
        self.is_loaded.store(true, Ordering::Release);
    }

    pub fn authorize(
        &self,
        context: AuthorizationContext<'_>,
        operation: Operation,
        resource: Resource<'_>,
        purpose: Purpose,
    ) -> bool {
        let (kind, name) = (resource.kind(), Some(resource.name()));
        let record =
            |rule: Rule<'_>| self.record(&Decision { context, operation, kind, name, rule, purpose });
        match self.rule_without_acls(context) {
            Some(rule) => record(rule),
            None => record(self.rule(&self.rules.load(), context, operation, resource)),
        }
    }

    /// True if the operation is allowed on at least one resource of this type.
    pub fn authorize_any(
        &self,
        context: AuthorizationContext<'_>,
        operation: Operation,
        kind: ResourceType,
    ) -> bool {
        let fixed = self.rule_without_acls(context);
        let rules = self.rules.load();
        let rule = fixed.unwrap_or_else(|| {
            // Only ACLs on `*` match the empty name, so this finds the rule for resources that have no ACLs of their own.
            match self.rule(&rules, context, operation, Resource::of(kind, "")) {
                Rule::DefaultDeny => rules
                    .index
                    .find_any(rules.client(context), operation, kind)
                    .map_or(Rule::DefaultDeny, Rule::AllowAcl),
                rule => rule,
            }
        });
        self.record(&Decision { context, operation, kind, name: None, rule, purpose: Purpose::Enforce })
    }

    pub fn is_super_user(&self, principal: &Principal) -> bool {
        self.super_users.contains(&**principal.text())
            || self.super_group(self.rules.load().groups_of(principal)).is_some()
    }

    fn super_group<'g>(&self, mut groups: impl Iterator<Item = &'g Arc<str>>) -> Option<&str> {
        groups.find_map(|group| self.super_users.get(&**group)).map(String::as_str)
    }

    /// The caller loads the rules after this call. Rules that were loaded earlier could lack ACLs.
    fn rule_without_acls(&self, context: AuthorizationContext<'_>) -> Option<Rule<'_>> {
        if self.super_users.contains(&**context.principal.text()) {
            return Some(Rule::SuperUser);
        }
        // The lists may be outdated until then.
        (!self.is_loaded.load(Ordering::Acquire)).then(|| {
            self.super_group(context.principal.claimed_groups().iter())
                .map_or(Rule::NotLoaded, Rule::SuperGroup)
        })
    }

    fn rule<'a>(
        &'a self,
        rules: &'a Rules,
        context: AuthorizationContext<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Rule<'a> {
        if self.has_super_groups
            && let Some(group) = self.super_group(rules.groups_of(context.principal))
        {
            return Rule::SuperGroup(group);
        }
        let found = if rules.index.has_group_acls() {
            rules.index.find(rules.client(context), operation, resource)
        } else {
            let (principal, address) = (context.principal.text(), context.address);
            rules.index.find(Client { principal, groups: std::iter::empty(), address }, operation, resource)
        };
        match found {
            Match::Denied(acl) => Rule::DenyAcl(acl),
            Match::Allowed(acl) => Rule::AllowAcl(acl),
            Match::NoAcls if self.allows_without_acls => Rule::DefaultAllow,
            Match::NoAcls | Match::Unmatched => Rule::DefaultDeny,
        }
    }

    fn record(&self, decision: &Decision<'_>) -> bool {
        self.logger.log(decision);
        self.audit.authorization(decision);
        decision.rule.allows()
    }
}

/// For `benches/acls.rs`: each call decides whether the next of `clients` (principal, address, topic) may read.
#[doc(hidden)]
pub fn read_decisions(
    image: &MetadataImage,
    clients: Vec<(String, IpAddr, String)>,
) -> impl FnMut() -> bool + use<> {
    let authorizer = Authorizer::new(BTreeSet::from(["User:admin".to_owned()]), false, AuditLog::default());
    authorizer.update(image);
    authorizer.set_loaded();
    let clients: Vec<_> = clients
        .into_iter()
        .map(|(principal, address, topic)| (Principal::new(principal), address, topic))
        .collect();
    let mut next = 0;
    move || {
        next = (next + 1) % clients.len();
        let (principal, address, topic) = &clients[next];
        let context =
            AuthorizationContext { principal, address: *address, api_key: 1, listener: "", client_id: "" };
        authorizer.authorize(context, Operation::Read, Resource::Topic(topic), Purpose::Enforce)
    }
}

#[cfg(test)]
#[path = "authorizer_test.rs"]
mod tests;
