//! Decides whether any listener of a node reads a security setting. A mistake in one that none reads cannot leave the node open.

use super::split_listener_prefix;
use crate::config::property::split_list;
use crate::config::{Layers, SecurityProtocol};

/// A listener that the node accepts connections on or connects to.
pub(super) struct UsedListener {
    /// In lower case.
    pub(super) name: String,
    pub(super) protocol: SecurityProtocol,
}

/// False only if `key`, which is spelt correctly, certainly has no effect on this node.
pub(super) fn is_read(key: &str, listeners: &[UsedListener], layers: &Layers) -> bool {
    let (owner, name) =
        split_listener_prefix(key).map_or((None, key), |(owner, property)| (Some(owner), property.name));
    let needs_sasl = name.starts_with("sasl.") || name == "connections.max.reauth.ms";
    let needs_tls = name.starts_with("ssl.");
    if owner.is_none() && !needs_sasl && !needs_tls {
        return true;
    }
    let mechanism = match name.split('.').nth(1) {
        Some("oauthbearer") => Some("oauthbearer"),
        Some("kerberos") => Some("gssapi"),
        _ => key.strip_suffix(name).and_then(|prefix| prefix.split_terminator('.').nth(3)),
    };
    listeners.iter().any(|listener| {
        let has_tls = matches!(listener.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        let has_sasl =
            matches!(listener.protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl);
        owner.map_or_else(|| listener.own_value(name, layers).is_none(), |owner| owner == listener.name)
            && (has_tls || !needs_tls)
            && (has_sasl || !needs_sasl)
            && mechanism.is_none_or(|mechanism| listener.may_use(mechanism, layers))
    })
}

impl UsedListener {
    fn own_value<'a>(&self, key: &str, layers: &'a Layers) -> Option<&'a str> {
        layers.file_value(&format!("listener.name.{}.{key}", self.name))
    }

    fn may_use(&self, mechanism: &str, layers: &Layers) -> bool {
        [
            "sasl.enabled.mechanisms",
            "sasl.mechanism.inter.broker.protocol",
            "sasl.mechanism.controller.protocol",
        ]
        .iter()
        .any(|key| {
            let names = self.own_value(key, layers).or_else(|| layers.file_value(key)).unwrap_or("GSSAPI");
            split_list(names).iter().any(|name| name.eq_ignore_ascii_case(mechanism))
        })
    }
}
