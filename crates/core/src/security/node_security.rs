//! Everything that secures one node.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::audit::AuditLog;
use super::authorizer::Authorizer;
use super::quota::ClientQuotas;
use super::rejections::RejectionLog;
use super::sasl::SaslServer;
use super::tls::TlsContext;
use super::token::TokenKey;
use crate::env::Disk;

/// The default enforces nothing.
#[derive(Default)]
pub struct NodeSecurity {
    /// `None` allows everything.
    pub authorizer: Option<Arc<Authorizer>>,
    pub audit: AuditLog,
    pub quotas: Arc<ClientQuotas>,
    pub rejections: RejectionLog,
    /// `None` if delegation tokens are disabled.
    pub token_key: Option<TokenKey>,
    /// Where config providers find the files that dynamic settings refer to.
    pub disk: Option<Arc<dyn Disk>>,
    /// By listener name.
    pub listeners: BTreeMap<Arc<str>, ListenerSecurity>,
}

/// The handshakes of one listener.
#[derive(Clone, Default)]
pub struct ListenerSecurity {
    pub tls: Option<Arc<TlsContext>>,
    pub sasl: Option<Arc<SaslServer>>,
}
