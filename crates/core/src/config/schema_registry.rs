//! The settings of the schema registry's listener.

use super::http::{HttpEndpoint, read_allowed_hosts};
use super::{BrokerConfig, ConfigError, Layers, Props, SecurityProtocol};

pub const LISTENER_KEY: &str = "schema.registry.listener";
pub(crate) const PROTOCOL_KEY: &str = "schema.registry.security.protocol";
/// The name under which the listener has its settings, as in `listener.name.registry.ssl.client.auth`.
pub const LISTENER_NAME: &str = "registry";
pub const DEFAULT_PORT: u16 = 8081;

pub fn has_listener(layers: &Layers) -> bool {
    layers.file_value(LISTENER_KEY).is_some_and(|address| !address.trim().is_empty())
}

/// Has a developer's node serve the registry on a loopback port, or on a free one if that is in use.
pub fn listen_on_loopback(props: &mut Props, port: u16) {
    if cfg!(feature = "schema-registry") {
        props.insert(LISTENER_KEY.to_owned(), format!("127.0.0.1:{port}"));
        props.insert(format!("{LISTENER_KEY}.fallback"), "true".to_owned());
    }
}

#[cfg_attr(not(feature = "schema-registry"), allow(dead_code))]
pub struct RegistryListenerSettings {
    pub endpoint: HttpEndpoint,
    pub accepts_remote_login: bool,
    /// Names and `*.domain` patterns, including the node's own names.
    pub allowed_hosts: Vec<String>,
}

impl RegistryListenerSettings {
    /// Returns `None` without a listener, and on a node that is only a controller, so that all nodes can share the setting.
    pub fn read(layers: &Layers, config: &BrokerConfig) -> Result<Option<Self>, ConfigError> {
        if has_listener(layers) && !cfg!(feature = "schema-registry") {
            return Err(ConfigError::Conflict(format!(
                "{LISTENER_KEY} is set, but this binary was built without the schema-registry feature"
            )));
        }
        let endpoint = HttpEndpoint::read(layers, LISTENER_KEY, PROTOCOL_KEY, DEFAULT_PORT)?;
        let Some(endpoint) = endpoint.filter(|_| config.is_broker) else { return Ok(None) };
        let mut allowed_hosts = read_allowed_hosts(layers, "schema.registry.allowed.hosts")?;
        allowed_hosts.extend(endpoint.own_hosts(config));
        let accepts_remote_login = endpoint.protocol != SecurityProtocol::Plaintext
            || layers.boolean("schema.registry.allow.plaintext.login");
        Ok(Some(RegistryListenerSettings { endpoint, accepts_remote_login, allowed_hosts }))
    }
}
