//! What each API must authorize.
//!
//! The registry looks every API up in [`table::RULES`] at compile time, so an API without a rule does not compile. Handlers make the
//! checks, because they know the resources, and debug builds assert that each check is in the rule. For the APIs that only nodes
//! call, dispatch makes the check before the handler starts. `docs/reference/acls.md` is generated from the table.

#[cfg(test)]
#[path = "access_rules/audit_test.rs"]
mod audit_test;
#[cfg(test)]
mod docs;
mod table;

use super::{Answer, RequestContext, Response};
use crate::security::acl::{Operation, Resource, ResourceType};
use crate::types::ErrorCode;

/// The authorization of one API.
pub(super) struct AccessRule {
    key: i16,
    /// In the order in which they are made. An API without checks is open to every authenticated client.
    checks: &'static [Check],
    /// For an API that only nodes call, the response to any other client.
    rejection: Option<fn(&RequestContext) -> Option<Response>>,
}

/// One question to the authorizer.
#[derive(Clone, Copy)]
#[cfg_attr(not(test), expect(dead_code, reason = "only the documentation reads some of the fields"))]
struct Check {
    operation: Operation,
    kind: ResourceType,
    denial: Denial,
    /// When or for what the check is made. Empty if it is made for every request.
    condition: &'static str,
}

/// What the client gets if a check fails. The error is that of the resource type unless another one is named.
#[derive(Clone, Copy)]
#[cfg_attr(not(test), expect(dead_code, reason = "only the documentation reads the text"))]
enum Denial {
    /// The whole request fails.
    Whole,
    /// The resource fails, and the rest of the request is served.
    Each,
    /// The resource is left out of the response.
    Omitted,
    /// The next check decides. A grant skips it.
    Next,
    /// Something else, in words.
    Other(&'static str),
}

impl AccessRule {
    /// The rule of an API. In a constant context, a missing rule is a compile error.
    pub(super) const fn of(key: i16) -> &'static AccessRule {
        let mut at = 0;
        while at < table::RULES.len() {
            if table::RULES[at].key == key {
                return &table::RULES[at];
            }
            at += 1;
        }
        panic!("this API has no access rule: add one to crates/broker/src/api/access_rules/table.rs")
    }

    pub(super) fn lists(&self, operation: Operation, kind: ResourceType) -> bool {
        self.checks.iter().any(|check| check.operation == operation && check.kind == kind)
    }

    /// The response to a request that must not reach its handler.
    pub(super) fn reject(&self, cx: &RequestContext) -> Option<Answer> {
        let rejection =
            self.rejection.filter(|_| !cx.authorize(Operation::ClusterAction, Resource::Cluster))?;
        let failed = || {
            Answer::Close(format!("the request failed with {}", ErrorCode::ClusterAuthorizationFailed.name()))
        };
        Some(rejection(cx).map_or_else(failed, Answer::Ready))
    }
}
