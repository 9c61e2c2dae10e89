//! The questions that handlers ask the authorizer.
//!
//! Each question must be in the [access rule](super::access_rules) of the request's API, which debug builds assert.

use super::RequestContext;
use super::access_rules::AccessRule;
use crate::security::acl::{Operation, Resource, ResourceType};
use crate::security::authorizer::{AuthorizationContext, Authorizer, Purpose};
use crate::security::{NodeSecurity, Principal};

impl RequestContext {
    pub(crate) fn security(&self) -> &NodeSecurity {
        &self.connection.security
    }

    /// The client's principal. For a forwarded request it is that of the original client.
    pub(crate) fn principal(&self) -> &Principal {
        self.connection.principal()
    }

    pub(crate) fn has_authorizer(&self) -> bool {
        self.security().authorizer.is_some()
    }

    /// For a check whose denial fails the request or a part of it. A denial is logged.
    pub(crate) fn authorize(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.assert_listed(operation, resource.kind());
        let is_allowed = self.decide(operation, resource, Purpose::Enforce);
        if !is_allowed {
            self.record_denial(operation, resource);
        }
        is_allowed
    }

    /// For a check that filters a list or tries a shortcut. A denial is not logged.
    pub(crate) fn is_allowed(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.assert_listed(operation, resource.kind());
        self.decide(operation, resource, Purpose::Filter)
    }

    /// True if the operation is allowed on at least one resource of this type.
    pub(crate) fn authorize_any(&self, operation: Operation, kind: ResourceType) -> bool {
        self.assert_listed(operation, kind);
        self.ask(|authorizer, context| authorizer.authorize_any(context, operation, kind))
    }

    /// True if the principal may act as a node. It is for scheduling, and must not grant access.
    pub(super) fn has_node_principal(&self) -> bool {
        self.decide(Operation::ClusterAction, Resource::Cluster, Purpose::Report)
    }

    /// For a question whose answer does not change the response. It is not logged.
    pub(super) fn has_right(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.decide(operation, resource, Purpose::Report)
    }

    /// The `authorizedOperations` bit set of a topic, a group or the cluster (KIP-430).
    pub(crate) fn authorized_operations(&self, resource: Resource<'_>) -> i32 {
        let candidates = match resource {
            Resource::Topic(_) => super::authorized::TOPIC,
            Resource::Group(_) => super::authorized::GROUP,
            Resource::Cluster => super::authorized::CLUSTER,
            _ => 0,
        };
        if !self.has_authorizer() {
            return candidates;
        }
        let operations =
            (0..31).filter(|code| candidates & (1 << code) != 0).filter_map(Operation::from_code);
        operations
            .filter(|operation| self.decide(*operation, resource, Purpose::Report))
            .map(|operation| 1 << operation as i32)
            .sum()
    }

    /// Records in the audit log what this request has changed.
    pub(super) fn audit_changes(&self, targets: impl IntoIterator<Item: std::fmt::Display>) {
        self.security().audit.changes(self.authorization_context(), targets);
    }

    fn assert_listed(&self, operation: Operation, kind: ResourceType) {
        debug_assert!(
            AccessRule::of(self.api_key).lists(operation, kind),
            "the access rule of API {} does not list {operation:?} on {kind:?}",
            self.api_key
        );
    }

    fn decide(&self, operation: Operation, resource: Resource<'_>, purpose: Purpose) -> bool {
        self.ask(|authorizer, context| authorizer.authorize(context, operation, resource, purpose))
    }

    fn ask(&self, question: impl FnOnce(&Authorizer, AuthorizationContext<'_>) -> bool) -> bool {
        let Some(authorizer) = &self.security().authorizer else { return true };
        question(authorizer, self.authorization_context())
    }

    fn authorization_context(&self) -> AuthorizationContext<'_> {
        AuthorizationContext {
            principal: self.principal(),
            address: self.connection.peer.ip().to_canonical(),
            api_key: self.api_key,
            listener: &self.connection.listener.name,
            client_id: &self.client_id,
        }
    }
}
