//! The settings of the HTTP listener.

use std::time::Duration;

use super::endpoint::{SecurityProtocol, split_host_port};
use super::property::{one_line, split_list};
use super::{ConfigError, Layers};

pub(crate) struct HttpSettings {
    /// Empty for every address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// `http.listener.fallback`.
    pub(crate) may_move: bool,
    pub(crate) protocol: SecurityProtocol,
    /// `None` if the console is disabled.
    pub(crate) console: Option<ConsoleSettings>,
}

/// The `http.console.*` settings.
#[derive(Clone)]
pub(crate) struct ConsoleSettings {
    pub(crate) allows_remote: bool,
    pub(crate) allows_plaintext_login: bool,
    /// Names and `*.domain` patterns.
    pub(crate) allowed_hosts: Vec<String>,
    pub(crate) session_idle: Duration,
    pub(crate) session_max: Duration,
}

impl ConsoleSettings {
    fn read(layers: &Layers) -> Result<ConsoleSettings, ConfigError> {
        const HOSTS_KEY: &str = "http.console.allowed.hosts";
        let mut allowed_hosts = split_list(layers.file_value(HOSTS_KEY).unwrap_or_default());
        allowed_hosts.retain(|host| !host.is_empty());
        let is_valid = |host: &&String| {
            let name = host.strip_prefix("*.").unwrap_or(host);
            !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
        };
        if let Some(host) = allowed_hosts.iter().find(|host| !is_valid(host)) {
            return Err(ConfigError::Conflict(format!(
                "Invalid value {} for configuration {HOSTS_KEY}: use host names without a scheme or port, such as \
                 kafka.example.com or *.example.com",
                one_line(host)
            )));
        }
        let duration = |key| Duration::from_millis(layers.number(key).unsigned_abs());
        Ok(ConsoleSettings {
            allows_remote: layers.boolean("http.console.allow.remote"),
            allows_plaintext_login: layers.boolean("http.console.allow.plaintext.login"),
            allowed_hosts,
            session_idle: duration("http.console.session.idle.ms"),
            session_max: duration("http.console.session.max.ms"),
        })
    }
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
            console: layers
                .boolean("http.console.enable")
                .then(|| ConsoleSettings::read(layers))
                .transpose()?,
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
