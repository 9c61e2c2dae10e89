//! The lines of the audit log. A field may be added, but not renamed, removed or given another type.

use serde::Serialize;

use crate::types::Ms;

#[derive(Serialize)]
pub(super) struct AuditLine<'a> {
    pub(super) timestamp: Ms,
    #[serde(flatten)]
    pub(super) event: AuditEvent<'a>,
}

#[derive(Serialize)]
pub(super) struct AuditedRequest<'a> {
    pub(super) listener: &'a str,
    pub(super) host: String,
    pub(super) principal: String,
    pub(super) client_id: String,
    pub(super) request: &'a str,
}

#[derive(Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(super) enum AuditEvent<'a> {
    Authentication {
        result: &'a str,
        listener: &'a str,
        host: String,
        mechanism: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        principal: Option<String>,
        #[serde(skip_serializing_if = "Vec::is_empty")]
        groups: Vec<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        reason: Option<String>,
    },
    Authorization {
        #[serde(flatten)]
        request: AuditedRequest<'a>,
        result: &'a str,
        operation: &'a str,
        resource_type: &'a str,
        resource_name: Option<String>,
        rule: String,
        #[serde(skip_serializing_if = "Option::is_none")]
        group: Option<String>,
    },
    Change {
        #[serde(flatten)]
        request: AuditedRequest<'a>,
        target: String,
    },
    Dropped {
        count: usize,
    },
}
