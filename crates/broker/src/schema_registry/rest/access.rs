//! Authorizes subjects with the ACLs of topics. `docs/reference/acls.md` has the rules.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use crate::schema_registry::state::{RegistryError, RegistryState, SchemaVersion, split_subject};
use crate::security::acl::{Operation, Resource};
use crate::security::authorizer::{AuthorizationContext, Purpose};
use crate::security::{NodeSecurity, Principal};
use crate::telemetry::text::{escaped, shortened};

/// The scope of the whole registry, which the ACLs of the cluster cover.
pub(super) const GLOBAL_SCOPE: &str = "";
const DENIED: i32 = 40301;

/// An authenticated client.
pub struct Caller {
    pub security: Arc<NodeSecurity>,
    pub principal: Principal,
    pub address: IpAddr,
    /// -1 for HTTP.
    pub api_key: i16,
    pub listener: Arc<str>,
    pub client_id: Arc<str>,
}

/// A missing right. It is logged only when it becomes the response, because a newer state may allow the request.
pub(super) struct Denial {
    operation: Operation,
    scope: String,
    /// The request has only an id, and the response must not reveal its subject.
    is_by_id: bool,
}

impl Denial {
    pub(super) fn new(operation: Operation, scope: &str) -> Denial {
        Denial { operation, scope: scope.to_owned(), is_by_id: false }
    }

    pub(super) fn by_id(version: &SchemaVersion) -> Denial {
        Denial { is_by_id: true, ..Denial::new(Operation::Read, &version.subject) }
    }
}

fn resource_of(scope: &str) -> Resource<'_> {
    match split_subject(scope).1 {
        "" => Resource::Cluster,
        name => {
            Resource::Topic(name.strip_suffix("-key").or_else(|| name.strip_suffix("-value")).unwrap_or(name))
        }
    }
}

impl Caller {
    fn context(&self) -> AuthorizationContext<'_> {
        let Caller { principal, address, api_key, listener, client_id, .. } = self;
        AuthorizationContext { principal, address: *address, api_key: *api_key, listener, client_id }
    }

    fn authorize(&self, operation: Operation, scope: &str, purpose: Purpose) -> bool {
        let authorizer = self.security.authorizer.as_ref();
        authorizer.is_none_or(|it| it.authorize(self.context(), operation, resource_of(scope), purpose))
    }

    pub(super) fn may(&self, operation: Operation, scope: &str) -> bool {
        self.authorize(operation, scope, Purpose::Filter)
    }

    pub(super) fn require(&self, operation: Operation, scope: &str) -> Result<(), Denial> {
        if self.may(operation, scope) { Ok(()) } else { Err(Denial::new(operation, scope)) }
    }

    /// Producers fetch schemas too.
    pub(super) fn may_read(&self, subject: &str) -> bool {
        self.may(Operation::Read, subject) || self.may(Operation::Write, subject)
    }

    pub(super) fn require_read(&self, subject: &str) -> Result<(), Denial> {
        if self.may_read(subject) { Ok(()) } else { Err(Denial::new(Operation::Read, subject)) }
    }

    /// Returns a test of whether a version is readable, which remembers the referrers that it has visited.
    /// A schema is useless without those that it references, so a readable referrer counts too.
    pub(super) fn version_filter(&self, state: &RegistryState) -> impl FnMut(&SchemaVersion) -> bool {
        let mut verdicts = BTreeMap::new();
        move |version: &SchemaVersion| {
            self.may_read(&version.subject)
                || state.is_referenced_by(version, &mut verdicts, &|it| self.may_read(&it.subject))
        }
    }

    /// Logs a denial, and returns its error.
    pub(super) fn enforce(&self, denial: &Denial) -> RegistryError {
        self.authorize(denial.operation, &denial.scope, Purpose::Enforce);
        let resource = match resource_of(&denial.scope) {
            _ if denial.is_by_id => "the topic of a subject that has this schema".to_owned(),
            Resource::Topic(topic) => format!("topic {}", shortened(topic, 300)),
            _ => "the cluster".to_owned(),
        };
        let operation =
            if denial.operation == Operation::Read { "READ or WRITE" } else { denial.operation.name() };
        let why = format!("Authorization failed: {} needs {operation} on {resource}", self.principal);
        RegistryError::new(DENIED, escaped(&why))
    }

    pub(super) fn audit_change(&self, change: Option<String>) {
        self.security.audit.changes(self.context(), change);
    }
}
