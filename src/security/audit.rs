//! The JSON audit log.
#![allow(unused_variables)] // SKELETON

use std::net::IpAddr;

use super::{Principal, SecurityConfigError};
use crate::config::Layers;
use crate::env::Env;

/// Clones share the log. The default records nothing.
#[derive(Clone, Default)]
pub(crate) struct AuditLog {}

/// The end of a TLS or SASL authentication.
pub(crate) struct AuthenticationEvent<'a> {
    pub(crate) listener: &'a str,
    pub(crate) address: IpAddr,
    /// The SASL mechanism, or `SSL`.
    pub(crate) mechanism: &'a str,
    /// The principal, or why the authentication failed.
    pub(crate) outcome: Result<&'a Principal, &'a str>,
}

impl AuditLog {
    /// Blocks.
    pub(crate) fn from_config(env: &Env, layers: &Layers) -> Result<AuditLog, SecurityConfigError> {
        Ok(AuditLog {})
    }

    pub(crate) fn authentication(&self, event: &AuthenticationEvent<'_>) {}
}
