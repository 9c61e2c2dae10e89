//! The settings of the REST API's listener.

use super::http::{HttpEndpoint, read_allowed_hosts};
use super::property::{one_line, split_list};
use super::{BrokerConfig, ConfigError, Layers, Props, SecurityProtocol};

pub const LISTENER_KEY: &str = "rest.listener";
pub const OPTIONAL_KEY: &str = "rest.security.optional";
pub(crate) const PROTOCOL_KEY: &str = "rest.security.protocol";
const ORIGINS_KEY: &str = "rest.cors.allowed.origins";
/// The name under which the listener has its settings, as in `listener.name.rest.ssl.client.auth`.
pub const LISTENER_NAME: &str = "rest";
pub const DEFAULT_PORT: u16 = 8082;

/// Has a developer's node serve the REST API on a loopback port, or on a free one if that is in use.
pub fn listen_on_loopback(props: &mut Props, port: u16) {
    props.insert(LISTENER_KEY.to_owned(), format!("127.0.0.1:{port}"));
    props.insert(format!("{LISTENER_KEY}.fallback"), "true".to_owned());
}

pub struct RestSettings {
    pub endpoint: HttpEndpoint,
    pub accepts_remote_login: bool,
    /// Names and `*.domain` patterns, including the node's own names.
    pub allowed_hosts: Vec<String>,
    /// As browsers send them in `Origin`, or `*`.
    pub allowed_origins: Vec<String>,
    pub request_bytes_max: usize,
    pub waiting_requests_max: usize,
}

impl RestSettings {
    /// Returns `None` without a listener, and on a node that is only a controller, so that all nodes can share the setting.
    pub fn read(layers: &Layers, config: &BrokerConfig) -> Result<Option<Self>, ConfigError> {
        let endpoint = HttpEndpoint::read(layers, LISTENER_KEY, PROTOCOL_KEY, DEFAULT_PORT)?;
        let Some(endpoint) = endpoint.filter(|_| config.is_broker) else { return Ok(None) };
        let mut allowed_hosts = read_allowed_hosts(layers, "rest.allowed.hosts")?;
        allowed_hosts.extend(endpoint.own_hosts(config));
        let origins = split_list(layers.file_value(ORIGINS_KEY).unwrap_or_default());
        let size = |key| layers.number(key).unsigned_abs() as usize;
        Ok(Some(RestSettings {
            accepts_remote_login: endpoint.protocol != SecurityProtocol::Plaintext
                || layers.boolean("rest.allow.plaintext.login"),
            endpoint,
            allowed_hosts,
            allowed_origins: origins
                .iter()
                .filter(|it| !it.is_empty())
                .map(|it| origin(it))
                .collect::<Result<_, _>>()?,
            request_bytes_max: size("rest.max.request.bytes"),
            waiting_requests_max: size("rest.max.waiting.requests"),
        }))
    }
}

/// The form in which a browser sends the origin: in lower case, and without a default port or a slash.
fn origin(text: &str) -> Result<String, ConfigError> {
    if text == "*" {
        return Ok(text.to_owned());
    }
    let url =
        url::Url::parse(text).ok().filter(|it| it.path() == "/" && !text.contains(['*', '?', '#', '@']));
    url.map(|it| it.origin()).filter(url::Origin::is_tuple).map(|it| it.ascii_serialization()).ok_or_else(|| {
        ConfigError::Conflict(format!(
            "Invalid value {} for configuration {ORIGINS_KEY}: use origins without a path, such as https://app.example.com, or *",
            one_line(text)
        ))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn origins_are_compared_as_browsers_send_them() {
        assert_eq!(origin("HTTPS://App.example.com:443/").unwrap(), "https://app.example.com");
        assert_eq!(origin("http://localhost:3000").unwrap(), "http://localhost:3000");
        for invalid in
            ["app.example.com", "localhost:3000", "https://*.example.com", "https://a.example/app", "null"]
        {
            assert!(origin(invalid).is_err(), "{invalid}");
        }
    }
}
