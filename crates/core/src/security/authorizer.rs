//! Kafka's StandardAuthorizer.
//!
//! A decision takes no lock: it reads the current index, which [`Authorizer::update`] replaces when ACLs change.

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
use super::acl::{AclIndex, Match, Operation, Resource, ResourceType};
use super::audit::AuditLog;
use super::{Principal, SecurityConfigError};
use crate::config::Layers;
use crate::metadata::MetadataImage;
use crate::metadata::acls::{Acl, Acls};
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
    /// The node has not caught up with the metadata log, so a DENY may be missing.
    NotLoaded,
    DefaultAllow,
    DefaultDeny,
    AllowAcl(&'a Acl),
    DenyAcl(&'a Acl),
}

impl Rule<'_> {
    pub(super) fn allows(self) -> bool {
        matches!(self, Rule::SuperUser | Rule::DefaultAllow | Rule::AllowAcl(_))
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

pub struct Authorizer {
    super_users: BTreeSet<String>,
    allows_without_acls: bool,
    is_loaded: AtomicBool,
    index: ArcSwap<AclIndex>,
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
            let why =
                format!("expected principals of the form User:name, separated by semicolons, but got {user}");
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
            super_users,
            allows_without_acls,
            is_loaded: AtomicBool::new(false),
            index: ArcSwap::default(),
            indexed: Mutex::default(),
            logger: AuthorizerLogger::new(audit.tasks().cloned()),
            audit,
        }
    }

    /// Takes the ACLs of `image`. It is called for every metadata change.
    pub fn update(&self, image: &MetadataImage) {
        let mut indexed = self.indexed.lock();
        let acls = image.acls();
        // Images share their ACLs until these change, so the comparison is that of two pointers as a rule.
        if *indexed != *acls {
            let mut index = AclIndex::clone(&self.index.load());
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
            self.index.store(Arc::new(index));
        }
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
            None => record(self.rule(&self.index.load(), context, operation, resource)),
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
        let index = self.index.load();
        let rule = fixed.unwrap_or_else(|| {
            // Only ACLs on `*` match the empty name, so this finds the rule for resources that have no ACLs of their own.
            match self.rule(&index, context, operation, Resource::of(kind, "")) {
                Rule::DefaultDeny => index
                    .find_any(context.principal.text(), context.address, operation, kind)
                    .map_or(Rule::DefaultDeny, Rule::AllowAcl),
                rule => rule,
            }
        });
        self.record(&Decision { context, operation, kind, name: None, rule, purpose: Purpose::Enforce })
    }

    /// The caller loads the index after this call. An index that was loaded earlier could lack ACLs.
    fn rule_without_acls(&self, context: AuthorizationContext<'_>) -> Option<Rule<'static>> {
        if self.super_users.contains(&**context.principal.text()) {
            return Some(Rule::SuperUser);
        }
        (!self.is_loaded.load(Ordering::Acquire)).then_some(Rule::NotLoaded)
    }

    fn rule<'a>(
        &self,
        index: &'a AclIndex,
        context: AuthorizationContext<'_>,
        operation: Operation,
        resource: Resource<'_>,
    ) -> Rule<'a> {
        match index.find(context.principal.text(), context.address, operation, resource) {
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
