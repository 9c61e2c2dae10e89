//! The audit log: one JSON object per line for authentications, denials and administrative operations.
//!
//! A request thread only appends the line to a bounded queue. `docs/reference/acls.md` describes the events.

mod event;
mod writer;

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;

use self::event::{AuditEvent, AuditedRequest};
use self::writer::{AuditWriter, Priority, Rotation};
use super::acl::{JavaAddress, Operation};
use super::authorizer::{AuthorizationContext, Decision};
use super::{Principal, SecurityConfigError};
use crate::config::Layers;
use crate::env::{Env, Tasks};

const PATH_KEY: &str = "audit.log.path";
/// Bytes of foreign text that an event holds per field.
const TEXT_BYTES_MAX: usize = 1024;
/// The claimed groups that an event lists.
const GROUPS_MAX: usize = 50;
/// WriteTxnMarkers and DescribeCluster check ALTER on the cluster, and nodes and tools send them all the time.
const ROUTINE_APIS: [i16; 2] = [27, 60];

/// Clones share the log. The default records nothing.
#[derive(Clone, Default)]
pub struct AuditLog {
    /// `None` if the log is disabled.
    writer: Option<Arc<AuditWriter>>,
    includes_all_grants: bool,
    tasks: Option<Tasks>,
}

/// The end of a TLS or SASL authentication.
pub struct AuthenticationEvent<'a> {
    pub listener: &'a str,
    pub address: IpAddr,
    /// The SASL mechanism, or `SSL`.
    pub mechanism: &'a str,
    /// The principal, or why the authentication failed.
    pub outcome: Result<&'a Principal, &'a str>,
}

impl AuditLog {
    /// Blocks.
    pub fn from_config(env: &Env, layers: &Layers) -> Result<AuditLog, SecurityConfigError> {
        let tasks = Some(env.tasks.clone());
        let path = layers.file_value(PATH_KEY).unwrap_or_default().trim();
        if path.is_empty() {
            return Ok(AuditLog { tasks, ..AuditLog::default() });
        }
        let rotation = Rotation {
            bytes_max: layers.number("audit.log.max.bytes").unsigned_abs(),
            backups_max: layers.number("audit.log.max.backups").unsigned_abs(),
        };
        let writer = AuditWriter::start(env, path.into(), rotation)
            .map_err(|error| SecurityConfigError::new(PATH_KEY, format!("cannot open {path}: {error}")))?;
        Ok(AuditLog {
            writer: Some(writer),
            includes_all_grants: layers.boolean("audit.log.all.grants"),
            tasks,
        })
    }

    pub fn authentication(&self, event: &AuthenticationEvent<'_>) {
        let Some(writer) = &self.writer else { return };
        // Any client can cause these events, even the successful ones.
        writer.record(Priority::Low, || AuditEvent::Authentication {
            result: if event.outcome.is_ok() { "succeeded" } else { "failed" },
            listener: event.listener,
            host: JavaAddress(event.address).to_string(),
            mechanism: shortened(event.mechanism),
            principal: event.outcome.ok().map(|principal| shortened(principal.text())),
            groups: event
                .outcome
                .iter()
                .flat_map(|it| it.claimed_groups())
                .take(GROUPS_MAX)
                .map(|it| shortened(it))
                .collect(),
            reason: event.outcome.err().map(shortened),
        });
    }

    /// Records what a request has changed. A right on the cluster, or none at all, allows many changes, so the authorization
    /// event does not name their targets. A target must not contain a secret.
    pub fn changes(&self, context: AuthorizationContext<'_>, targets: impl IntoIterator<Item: Display>) {
        let Some(writer) = &self.writer else { return };
        for target in targets {
            writer.record(Priority::High, || AuditEvent::Change {
                request: audited_request(context),
                target: shortened(&target.to_string()),
            });
        }
    }

    /// Writes the queued events. Blocks.
    pub fn flush(&self) {
        if let Some(writer) = &self.writer {
            writer.flush();
        }
    }

    pub(super) fn authorization(&self, decision: &Decision<'_>) {
        let Some(writer) = self.writer.as_ref().filter(|_| decision.has_effect()) else { return };
        let is_allowed = decision.rule.allows();
        let priority = if is_allowed && is_administrative(decision.context.api_key, decision.operation) {
            Priority::High
        } else if !is_allowed || (self.includes_all_grants && decision.operation != Operation::ClusterAction)
        {
            Priority::Low
        } else {
            return;
        };
        writer.record(priority, || AuditEvent::Authorization {
            request: audited_request(decision.context),
            result: if is_allowed { "allowed" } else { "denied" },
            operation: decision.operation.name(),
            resource_type: decision.kind.name(),
            resource_name: decision.name.map(shortened),
            rule: decision.rule.to_string(),
            group: decision.rule.group().map(shortened),
        });
    }

    /// The tasks of the node, which the authorizer log needs even if the audit log is disabled.
    pub(super) fn tasks(&self) -> Option<&Tasks> {
        self.tasks.as_ref()
    }
}

fn audited_request(context: AuthorizationContext<'_>) -> AuditedRequest<'_> {
    AuditedRequest {
        listener: context.listener,
        host: JavaAddress(context.address).to_string(),
        principal: shortened(context.principal.text()),
        client_id: shortened(context.client_id),
        request: context.api_name(),
    }
}

/// True if a grant of `operation` in a request of this API is always recorded.
pub fn is_administrative(api_key: i16, operation: Operation) -> bool {
    use Operation::{Alter, AlterConfigs, Create, CreateTokens, Delete};
    matches!(operation, Create | Delete | Alter | AlterConfigs | CreateTokens)
        && !ROUTINE_APIS.contains(&api_key)
}

fn shortened(text: &str) -> String {
    match text.floor_char_boundary(TEXT_BYTES_MAX) {
        end if end < text.len() => format!("{}...", &text[..end]),
        _ => text.into(),
    }
}

#[cfg(test)]
#[path = "audit_test.rs"]
mod tests;
