//! The settings of the HTTP listener.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use super::endpoint::{SecurityProtocol, split_host_port};
use super::property::{one_line, split_list};
use super::{BrokerConfig, ConfigError, Layers};

/// Where and how a listener serves HTTP.
pub struct HttpEndpoint {
    /// The setting that has the address.
    pub key: &'static str,
    /// Empty for every address.
    pub host: String,
    pub port: u16,
    /// Whether a port that is in use is replaced with a free one.
    pub may_move: bool,
    pub protocol: SecurityProtocol,
}

pub struct HttpSettings {
    pub endpoint: HttpEndpoint,
    /// `None` if the console is disabled.
    pub console: Option<ConsoleSettings>,
}

/// The `http.console.*` settings.
#[derive(Clone)]
pub struct ConsoleSettings {
    pub allows_remote: bool,
    pub allows_plaintext_login: bool,
    /// Names and `*.domain` patterns.
    pub allowed_hosts: Vec<String>,
    pub session_idle: Duration,
    pub session_max: Duration,
    /// How often a session with single sign-on refreshes its tokens.
    pub sso_refresh: Duration,
}

pub(super) fn read_allowed_hosts(layers: &Layers, key: &str) -> Result<Vec<String>, ConfigError> {
    let mut allowed_hosts = split_list(layers.file_value(key).unwrap_or_default());
    allowed_hosts.retain(|host| !host.is_empty());
    let is_valid = |host: &&String| {
        let name = host.strip_prefix("*.").unwrap_or(host);
        !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
    };
    if let Some(host) = allowed_hosts.iter().find(|host| !is_valid(host)) {
        return Err(ConfigError::Conflict(format!(
            "Invalid value {} for configuration {key}: use host names without a scheme or port, such as \
             kafka.example.com or *.example.com",
            one_line(host)
        )));
    }
    Ok(allowed_hosts)
}

impl ConsoleSettings {
    fn read(layers: &Layers) -> Result<ConsoleSettings, ConfigError> {
        let duration = |key| Duration::from_millis(layers.number(key).unsigned_abs());
        Ok(ConsoleSettings {
            allows_remote: layers.boolean("http.console.allow.remote"),
            allows_plaintext_login: layers.boolean("http.console.allow.plaintext.login"),
            allowed_hosts: read_allowed_hosts(layers, "http.console.allowed.hosts")?,
            session_idle: duration("http.console.session.idle.ms"),
            session_max: duration("http.console.session.max.ms"),
            sso_refresh: duration("http.console.oidc.refresh.ms"),
        })
    }
}

impl HttpSettings {
    /// Returns `None` if the node has no HTTP listener.
    pub fn read(layers: &Layers) -> Result<Option<HttpSettings>, ConfigError> {
        let Some(endpoint) = HttpEndpoint::read(layers, "http.listener", "http.security.protocol", 9404)?
        else {
            return Ok(None);
        };
        let console = layers.boolean("http.console.enable").then(|| ConsoleSettings::read(layers));
        Ok(Some(HttpSettings { endpoint, console: console.transpose()? }))
    }
}

impl HttpEndpoint {
    /// Returns `None` if `key` is empty.
    pub(super) fn read(
        layers: &Layers,
        key: &'static str,
        protocol_key: &'static str,
        usual_port: u16,
    ) -> Result<Option<HttpEndpoint>, ConfigError> {
        let value = |key| layers.file_value(key).map(str::trim).filter(|value| !value.is_empty());
        let Some(address) = value(key) else { return Ok(None) };
        let parsed = split_host_port(address)
            .and_then(|(host, port)| Some((host.unwrap_or_default(), port.parse().ok()?)));
        let (host, port) = parsed.filter(|_| !address.contains('/')).ok_or_else(|| {
            let address = one_line(address);
            ConfigError::Conflict(format!(
                "Invalid value {address} for configuration {key}: use HOST:PORT, such as 0.0.0.0:{usual_port}"
            ))
        })?;
        let protocol = value(protocol_key)
            .and_then(|name| SecurityProtocol::from_name(&name.to_ascii_uppercase()))
            .unwrap_or(SecurityProtocol::Plaintext);
        let may_move = layers.boolean(&format!("{key}.fallback"));
        Ok(Some(HttpEndpoint { key, host, port, may_move, protocol }))
    }

    /// The names under which the node is known.
    pub fn own_hosts(&self, config: &BrokerConfig) -> Vec<String> {
        advertised_hosts(config).chain([self.host.as_str()]).map(str::to_owned).collect()
    }

    /// The URL to show to a user, once the listener has bound `address`.
    pub fn url(&self, config: &BrokerConfig, address: SocketAddr) -> String {
        let (scheme, port) = (self.scheme(), address.port());
        let host = match address.ip() {
            // A certificate is issued for the advertised name.
            ip if ip.is_unspecified() => {
                advertised_hosts(config).next().filter(|_| scheme == "https").unwrap_or("localhost")
            }
            IpAddr::V4(Ipv4Addr::LOCALHOST) => "localhost",
            _ => &self.host,
        };
        if host.contains(':') {
            format!("{scheme}://[{host}]:{port}")
        } else {
            format!("{scheme}://{host}:{port}")
        }
    }

    pub fn scheme(&self) -> &'static str {
        if matches!(self.protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl) {
            "https"
        } else {
            "http"
        }
    }
}

fn advertised_hosts(config: &BrokerConfig) -> impl Iterator<Item = &str> {
    let advertised = config.advertised_listeners.iter().chain(&config.advertised_controller_listeners);
    advertised.filter_map(|endpoint| endpoint.host.as_deref())
}
