//! The settings of a Java or librdkafka client properties file, and the connector that follows from them.

use std::sync::Arc;
use std::time::Duration;

use super::AdminError;
use crate::client::connector::{Connector, SaslLogin};
use crate::config::endpoint::{SecurityProtocol, split_host_port};
use crate::config::property::split_list;
use crate::config::{Layers, Props};
use crate::env::Env;
use crate::security::tls::{TlsContext, TlsUsage};
use crate::security::{ListenerConfig, SecurityConfigError, sasl};

const DEFAULT_SERVER: &str = "localhost:9092";
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
/// The listener name under which the node's TLS and SASL code reads client settings.
const LISTENER: &str = "client";

/// The host and port of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Address {
    pub(crate) host: String,
    pub(crate) port: u16,
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Address { host, port } = self;
        if host.contains(':') { write!(f, "[{host}]:{port}") } else { write!(f, "{host}:{port}") }
    }
}

/// Everything that an [`AdminClient`](super::AdminClient) is configured with.
#[derive(Clone, Default)]
pub(crate) struct ClientSettings {
    /// The keys of Kafka's Java client, such as `bootstrap.servers` and `sasl.jaas.config`.
    pub(crate) props: Props,
    /// The `-D` options of `KAFKA_OPTS`.
    pub(crate) system_properties: Props,
}

impl ClientSettings {
    pub(crate) fn get(&self, key: &str) -> Option<&str> {
        self.props.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    pub(super) fn bootstrap(&self) -> Result<Vec<Address>, AdminError> {
        let address = |entry: &String| {
            let plain = entry.split_once("://").map_or(entry.as_str(), |(_, address)| address);
            match split_host_port(plain).and_then(|(host, port)| Some((host, port.parse().ok()?))) {
                Some((host, port)) => {
                    Ok(Address { host: host.unwrap_or_else(|| "localhost".to_owned()), port })
                }
                None => Err(AdminError::Usage(format!("Invalid bootstrap server {entry}: use HOST:PORT"))),
            }
        };
        split_list(self.get("bootstrap.servers").unwrap_or(DEFAULT_SERVER)).iter().map(address).collect()
    }

    pub(super) fn timeout(&self) -> Result<Duration, AdminError> {
        const KEY: &str = "default.api.timeout.ms";
        let invalid = |value| {
            AdminError::Usage(format!("Invalid value {value} for {KEY}: use a number of milliseconds"))
        };
        let parse = |value: &str| value.parse::<u32>().map_err(|_| invalid(value.to_owned()));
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

    pub(super) async fn connector(&self, env: &Env) -> Result<Connector, AdminError> {
        let mechanism = self.get("sasl.mechanism").or(self.get("sasl.mechanisms")).unwrap_or("GSSAPI");
        let jaas_key =
            format!("listener.name.{LISTENER}.{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
        let mut props = self.props.clone();
        props.remove("sasl.jaas.config");
        props.extend(self.login_module(env)?.map(|module| (jaas_key.clone(), module)));
        if let Some(path) =
            self.get("ssl.ca.location").filter(|_| self.get("ssl.truststore.location").is_none())
        {
            props.insert("ssl.truststore.location".to_owned(), path.to_owned());
        }
        let layers = Layers::new(props).with_system_properties(self.system_properties.clone());
        let config = ListenerConfig::new(Arc::new(layers), LISTENER);
        let invalid = |error: SecurityConfigError| {
            let text = error.to_string().replace(&jaas_key, "sasl.jaas.config");
            AdminError::Usage(text.replace("sasl.mechanism.inter.broker.protocol", "sasl.mechanism"))
        };
        let protocol = self.protocol()?;
        let has_sasl = matches!(protocol, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl);
        let has_tls = matches!(protocol, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl);
        let usage = TlsUsage { accepts: false, connects: true, has_sasl };
        let tls = has_tls.then(|| TlsContext::new(env, &config, usage)).transpose().map_err(invalid)?;
        let mut login = None;
        if has_sasl {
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
    fn login_module(&self, env: &Env) -> Result<Option<String>, AdminError> {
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
