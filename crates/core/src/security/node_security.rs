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
pub(crate) struct NodeSecurity {
    /// `None` allows everything.
    pub(crate) authorizer: Option<Arc<Authorizer>>,
    pub(crate) audit: AuditLog,
    pub(crate) quotas: Arc<ClientQuotas>,
    pub(crate) rejections: RejectionLog,
    /// `None` if delegation tokens are disabled.
    pub(crate) token_key: Option<TokenKey>,
    /// Where config providers find the files that dynamic settings refer to.
    pub(crate) disk: Option<Arc<dyn Disk>>,
    /// By listener name.
    pub(crate) listeners: BTreeMap<Arc<str>, ListenerSecurity>,
}

/// The handshakes of one listener.
#[derive(Clone, Default)]
pub(crate) struct ListenerSecurity {
    pub(crate) tls: Option<Arc<TlsContext>>,
    pub(crate) sasl: Option<Arc<SaslServer>>,
}
