//! The settings of a Java or librdkafka client properties file, and the connector that follows from them.

use std::net::Ipv6Addr;
use std::sync::Arc;
use std::time::Duration;

use super::{AdminError, units};
use crate::client::connector::{Connector, SaslLogin};
use crate::config::endpoint::{SecurityProtocol, split_host_port};
use crate::config::property::split_list;
use crate::config::{Layers, Props};
use crate::env::Env;
use crate::security::oauth::oidc::{Provider, SavedLogin};
use crate::security::tls::{TlsContext, TlsUsage};
use crate::security::{ListenerConfig, SecurityConfigError, sasl};

const DEFAULT_SERVER: &str = "localhost:9092";
const DEFAULT_PORT: u16 = 9092;
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The listener name under which the node's TLS and SASL code reads client settings.
const LISTENER: &str = "client";

/// The host and port of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub host: String,
    pub port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Parses `[SCHEME://]HOST[:PORT]`.
pub(super) fn parse_address(entry: &str) -> Option<Address> {
    let plain = entry.split_once("://").map_or(entry, |(_, address)| address).trim_end_matches('/');
    let is_ipv6 = |text: &str| text.parse::<Ipv6Addr>().is_ok();
    let lacks_port = match plain.rsplit_once(':') {
        Some((host, _)) => plain.ends_with(']') || (is_ipv6(plain) && !is_ipv6(host)),
        // The resolver would read a bare port as an IPv4 address.
        None => !plain.bytes().all(|byte| byte.is_ascii_digit()),
    };
    let complete = if lacks_port { format!("{plain}:{DEFAULT_PORT}") } else { plain.to_owned() };
    let (host, port) = split_host_port(&complete)?;
    Some(Address { host: host.unwrap_or_else(|| "localhost".to_owned()), port: port.parse().ok()? })
}

/// Everything that an [`AdminClient`](super::AdminClient) is configured with.
#[derive(Clone, Default)]
pub struct ClientSettings {
    /// The keys of Kafka's Java client, such as `bootstrap.servers` and `sasl.jaas.config`.
    pub props: Props,
    /// The `-D` options of `KAFKA_OPTS`.
    pub system_properties: Props,
}

impl ClientSettings {
    pub fn get(&self, key: &str) -> Option<&str> {
        self.props.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn bootstrap(&self) -> Result<Vec<Address>, AdminError> {
        let address = |entry: &String| {
            parse_address(entry)
                .ok_or_else(|| AdminError::Usage(format!("Invalid bootstrap server {entry}: use HOST:PORT")))
        };
        let servers = self.get("bootstrap.servers").unwrap_or(DEFAULT_SERVER);
        let servers = servers.strip_suffix(',').filter(|rest| !rest.is_empty()).unwrap_or(servers);
        split_list(servers).iter().map(address).collect()
    }

    pub fn timeout(&self) -> Result<Duration, AdminError> {
        const KEY: &str = "default.api.timeout.ms";
        let invalid = |value| {
            AdminError::Usage(format!("Invalid value {value} for {KEY}: use a number of milliseconds"))
        };
        let parse = |value: &str| {
            units::parse_millis(value)
                .and_then(|ms| u32::try_from(ms).ok())
                .ok_or_else(|| invalid(value.to_owned()))
        };
        Ok(self
            .get(KEY)
            .map(parse)
            .transpose()?
            .map_or(DEFAULT_TIMEOUT, |ms| Duration::from_millis(ms.into())))
    }

    pub(super) fn protocol(&self) -> Result<SecurityProtocol, AdminError> {
        let name = self.get("security.protocol").unwrap_or("PLAINTEXT").to_ascii_uppercase();
        SecurityProtocol::from_name(&name).ok_or_else(|| {
            AdminError::Usage(format!(
                "Invalid security.protocol {name}: use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL"
            ))
        })
    }

    /// The properties, with librdkafka's `ssl.ca.location` as the trust store unless there is one.
    pub(super) fn with_truststore(&self) -> Props {
        let mut props = self.props.clone();
        if let Some(path) =
            self.get("ssl.ca.location").filter(|_| self.get("ssl.truststore.location").is_none())
        {
            props.insert("ssl.truststore.location".to_owned(), path.to_owned());
        }
        props
    }

    pub(super) async fn connector(&self, env: &Env) -> Result<Connector, AdminError> {
        let default = if self.get("oidc.issuer").is_some() { "OAUTHBEARER" } else { "GSSAPI" };
        let mechanism = self.get("sasl.mechanism").or(self.get("sasl.mechanisms")).unwrap_or(default);
        let jaas_key =
            format!("listener.name.{LISTENER}.{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
        let mut props = self.with_truststore();
        props.remove("sasl.jaas.config");
        props.extend(self.login_module(env)?.map(|module| (jaas_key.clone(), module)));
        let layers = Layers::new(props).with_system_properties(self.system_properties.clone());
        let config = ListenerConfig::new(Arc::new(layers), LISTENER);
        let invalid = |error: SecurityConfigError| {
            let mut text = error.to_string().replace(&jaas_key, "sasl.jaas.config");
            if self.get("ssl.key.location").is_some() {
                text = text.replace("ssl.keystore.key", "ssl.key.location");
            }
            AdminError::Usage(text.replace("sasl.mechanism.inter.broker.protocol", "sasl.mechanism"))
        };
        let protocol = self.protocol()?;
        let has_sasl = matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl);
        let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        let usage = TlsUsage { accepts: false, connects: true, has_sasl };
        let mut tls = None;
        if has_tls {
            let (task_env, config) = (env.clone(), config.clone());
            let loaded = env.tasks.run_blocking(move || TlsContext::new(&task_env, &config, usage)).await;
            let loaded =
                loaded.ok_or_else(|| AdminError::Other("The process is shutting down".to_owned()))?;
            tls = Some(loaded.map_err(invalid)?);
        }
        let mut login = None;
        if has_sasl
            && mechanism == "OAUTHBEARER"
            && let Some(saved) = self.saved_login(env).await?
        {
            // A refresh happens here, where no timeout of a connection applies, and where its error is not taken for the broker's.
            saved.token().await.map_err(AdminError::Other)?;
            login = Some(SaslLogin { name: mechanism.to_owned(), mechanism: Arc::new(saved) });
        } else if has_sasl {
            if config.explicit(&jaas_key).is_none() {
                let why =
                    "security.protocol uses SASL: set sasl.jaas.config, or sasl.username and sasl.password";
                return Err(AdminError::Usage(why.to_owned()));
            }
            let client = sasl::client(env, &config, mechanism).await.map_err(invalid)?;
            login = Some(SaslLogin { name: mechanism.to_owned(), mechanism: client });
        }
        Ok(Connector::new(Arc::clone(&env.net), LISTENER, tls, login))
    }

    /// The login of `ottla login`, if the settings name a provider.
    pub async fn saved_login(&self, env: &Env) -> Result<Option<SavedLogin>, AdminError> {
        let layers = Layers::new(self.props.clone()).with_system_properties(self.system_properties.clone());
        let provider =
            Provider::from_config(env, &ListenerConfig::new(Arc::new(layers), LISTENER), "oidc.").await;
        let Some(provider) = provider.map_err(|error| AdminError::Usage(error.to_string()))? else {
            return Ok(None);
        };
        let path = self.get("oidc.token.file").ok_or_else(|| {
            AdminError::Usage(
                "oidc.issuer works only in a profile, which has the tokens of `ottla login`. Use --profile"
                    .to_owned(),
            )
        })?;
        Ok(Some(SavedLogin::new(env, provider, path.as_ref())))
    }

    /// The mechanism that the settings name, if the security protocol uses SASL.
    pub(super) fn sasl_mechanism(&self) -> Option<&str> {
        let has_sasl =
            matches!(self.protocol(), Ok(SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl));
        self.get("sasl.mechanism").or(self.get("sasl.mechanisms")).filter(|_| has_sasl)
    }

    /// The user that logs in with PLAIN or SCRAM.
    pub(super) fn username(&self, env: &Env) -> Result<Option<String>, AdminError> {
        if self.sasl_mechanism().is_none() {
            return Ok(None);
        }
        Ok(self.login_module(env)?.as_deref().and_then(sasl::jaas::username))
    }

    /// The value of `sasl.jaas.config`, or its equivalent from librdkafka's keys or from the `KafkaClient` section of a JAAS file.
    pub(super) fn login_module(&self, env: &Env) -> Result<Option<String>, AdminError> {
        if let Some(module) = self.get("sasl.jaas.config") {
            return Ok(Some(module.to_owned()));
        }
        if let (Some(user), Some(password)) = (self.get("sasl.username"), self.get("sasl.password")) {
            let options = [("username", user), ("password", password)];
            return Ok(Some(sasl::jaas::property_text(
                "org.apache.kafka.common.security.plain.PlainLoginModule",
                options,
            )));
        }
        let Some(path) = self.system_properties.get("java.security.auth.login.config") else {
            return Ok(None);
        };
        sasl::jaas::client_property(&*env.disk, path)
            .map_err(|why| AdminError::Usage(format!("{path}: {why}")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_of_a_bootstrap_server_is_optional() {
        for (entry, expected) in [
            ("localhost", "localhost:9092"),
            ("PLAINTEXT://a:1/", "a:1"),
            (":1", "localhost:1"),
            ("::1", "[::1]:9092"),
            ("[::1]", "[::1]:9092"),
            ("::1:9093", "[::1]:9093"),
        ] {
            assert_eq!(parse_address(entry).unwrap().to_string(), expected);
        }
        for entry in ["", "9092", "a:", "a:99999", "a b"] {
            assert_eq!(parse_address(entry), None, "{entry}");
        }
    }
}
