//! The settings of the HTTP listener.

use super::endpoint::{SecurityProtocol, split_host_port};
use super::property::one_line;
use super::{ConfigError, Layers};

pub(crate) struct HttpSettings {
    /// Empty for every address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// `http.listener.fallback`.
    pub(crate) may_move: bool,
    pub(crate) protocol: SecurityProtocol,
}

impl HttpSettings {
    /// Returns `None` if the node has no HTTP listener.
    pub(crate) fn read(layers: &Layers) -> Result<Option<HttpSettings>, ConfigError> {
        let value = |key| layers.file_value(key).map(str::trim).filter(|value| !value.is_empty());
        let Some(address) = value("http.listener") else { return Ok(None) };
        let parsed = split_host_port(address)
            .and_then(|(host, port)| Some((host.unwrap_or_default(), port.parse().ok()?)));
        let (host, port) = parsed.filter(|_| !address.contains('/')).ok_or_else(|| {
            let address = one_line(address);
            ConfigError::Conflict(format!(
                "Invalid value {address} for configuration http.listener: use HOST:PORT, such as 0.0.0.0:9404"
            ))
        })?;
        let protocol = value("http.security.protocol")
            .and_then(|name| SecurityProtocol::from_name(&name.to_ascii_uppercase()));
        let may_move = layers.boolean("http.listener.fallback");
        Ok(Some(HttpSettings {
            host,
            port,
            may_move,
            protocol: protocol.unwrap_or(SecurityProtocol::Plaintext),
        }))
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if matches!(self.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
            "https"
        } else {
            "http"
        }
    }
}
