//! Authorizes subjects with the ACLs of topics. `docs/reference/acls.md` has the rules.

use std::net::IpAddr;
use std::sync::Arc;

use crate::schema_registry::state::{Reference, RegistryError, RegistryState, SchemaVersion, split_subject};
use crate::security::acl::{Operation, Resource};
use crate::security::authorizer::{AuthorizationContext, Purpose};
use crate::security::{NodeSecurity, Principal};
use crate::telemetry::text::{escaped, shortened};

/// The scope of the whole registry, which the ACLs of the cluster cover.
pub(super) const GLOBAL_SCOPE: &str = "";
pub(super) const DENIED: i32 = 40301;

/// An authenticated client.
#[derive(Clone)]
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
    pub(super) operation: Operation,
    pub(super) scope: String,
    /// Stands for the subject in the response, if the request does not name it.
    description: Option<&'static str>,
}

impl Denial {
    pub(super) fn new(operation: Operation, scope: &str) -> Denial {
        Denial { operation, scope: scope.to_owned(), description: None }
    }

    pub(super) fn by_id(version: &SchemaVersion) -> Denial {
        Denial::new(Operation::Read, &version.subject).described_as("a subject that has this schema")
    }

    pub(super) fn described_as(self, description: &'static str) -> Denial {
        Denial { description: Some(description), ..self }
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

pub(crate) fn belongs_to_topic(subject: &str, topic: &str) -> bool {
    matches!(resource_of(subject), Resource::Topic(own) if own == topic)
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
    pub(crate) fn may_read(&self, subject: &str) -> bool {
        self.may(Operation::Read, subject) || self.may(Operation::Write, subject)
    }

    pub(super) fn require_read(&self, subject: &str) -> Result<(), Denial> {
        if self.may_read(subject) { Ok(()) } else { Err(Denial::new(Operation::Read, subject)) }
    }

    /// Requires the right to read every schema that these references lead to.
    pub(super) fn require_references(
        &self,
        state: &RegistryState,
        referrer: &str,
        references: &[Reference],
    ) -> Result<(), Denial> {
        if self.security.authorizer.is_none() {
            return Ok(());
        }
        state.referenced_subjects(referrer, references).iter().try_for_each(|it| self.require_read(it))
    }

    /// Logs a denial, and returns its error.
    pub(super) fn enforce(&self, denial: &Denial) -> RegistryError {
        self.authorize(denial.operation, &denial.scope, Purpose::Enforce);
        let resource = match (denial.description, resource_of(&denial.scope)) {
            (Some(subject), _) => format!("the topic of {subject}"),
            (None, Resource::Topic(topic)) => format!("topic {}", shortened(topic, 300)),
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
