//! The settings that select mechanisms, and the checks of those that name Java classes.

use super::mechanism::quoted;
use super::scram::ScramHash;
use crate::security::{ListenerConfig, SecurityConfigError};

const ENABLED_MECHANISMS: &str = "sasl.enabled.mechanisms";
const SUPPORTED: &str = "PLAIN, SCRAM-SHA-256, SCRAM-SHA-512, OAUTHBEARER or GSSAPI";
const KAFKA_PACKAGE: &str = "org.apache.kafka.common.security.";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mechanism {
    Plain,
    Scram(ScramHash),
    OAuthBearer,
    #[cfg(feature = "gssapi")]
    Gssapi,
}

impl Mechanism {
    const ALL: &[Mechanism] = &[
        Mechanism::Plain,
        Mechanism::Scram(ScramHash::Sha256),
        Mechanism::Scram(ScramHash::Sha512),
        Mechanism::OAuthBearer,
        #[cfg(feature = "gssapi")]
        Mechanism::Gssapi,
    ];

    pub(super) fn name(self) -> &'static str {
        match self {
            Mechanism::Plain => "PLAIN",
            Mechanism::Scram(hash) => hash.mechanism_name(),
            Mechanism::OAuthBearer => "OAUTHBEARER",
            #[cfg(feature = "gssapi")]
            Mechanism::Gssapi => "GSSAPI",
        }
    }

    /// The mechanism that `key` names.
    fn parse(config: &ListenerConfig, key: &str, name: &str) -> Result<Mechanism, SecurityConfigError> {
        let listener = config.listener();
        let known = Mechanism::ALL.iter().copied().find(|mechanism| mechanism.name() == name);
        known.ok_or_else(|| {
            let why = if name == "GSSAPI" {
                format!(
                    "listener {listener} uses GSSAPI, which is also the default, but this build lacks the cargo feature gssapi"
                )
            } else {
                let name = quoted(name);
                format!("the SASL mechanism {name} is not supported. Listener {listener} uses SASL: set {key} to {SUPPORTED}")
            };
            config.error(key, why)
        })
    }
}

/// The mechanisms that a listener enables, without duplicates, and an error for each unknown one.
pub(super) fn enabled_mechanisms(config: &ListenerConfig) -> Vec<Result<Mechanism, SecurityConfigError>> {
    let mut enabled = Vec::new();
    for name in config.list(ENABLED_MECHANISMS) {
        let mechanism = Mechanism::parse(config, ENABLED_MECHANISMS, &name);
        if !enabled.contains(&mechanism) {
            enabled.push(mechanism);
        }
    }
    if enabled.is_empty() {
        let why =
            format!("listener {} uses SASL but has no mechanism: enable {SUPPORTED}", config.listener());
        enabled.push(Err(config.error(ENABLED_MECHANISMS, why)));
    }
    enabled
}

/// The mechanism with which this node logs in. An error names the key that selects it for this listener.
pub(super) fn client_mechanism(
    config: &ListenerConfig,
    name: &str,
) -> Result<Mechanism, SecurityConfigError> {
    let controllers = config.list("controller.listener.names");
    let key = if controllers.iter().any(|listener| listener.eq_ignore_ascii_case(config.listener())) {
        "sasl.mechanism.controller.protocol"
    } else {
        "sasl.mechanism.inter.broker.protocol"
    };
    Mechanism::parse(config, key, name)
}

pub(super) fn receive_bytes_max(config: &ListenerConfig) -> Result<usize, SecurityConfigError> {
    const KEY: &str = "sasl.server.max.receive.size";
    let bytes = config.parse::<usize>(KEY)?.filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| config.error(KEY, "the value must be a positive number of bytes"))
}

/// Rejects custom Java classes. Ignoring one would accept other credentials than the operator intends.
pub(super) fn check_classes(
    config: &ListenerConfig,
    mechanism: Mechanism,
) -> Result<(), SecurityConfigError> {
    let server_handler = match mechanism {
        Mechanism::Plain => "plain.internals.PlainServerCallbackHandler",
        Mechanism::Scram(_) => "scram.internals.ScramServerCallbackHandler",
        #[cfg(feature = "gssapi")]
        Mechanism::Gssapi => "authenticator.SaslServerCallbackHandler",
        // The OAuth module checks its own classes.
        Mechanism::OAuthBearer => return Ok(()),
    };
    let defaults = [
        ("sasl.server.callback.handler.class", server_handler),
        ("sasl.client.callback.handler.class", "authenticator.SaslClientCallbackHandler"),
        ("sasl.login.class", "authenticator.DefaultLogin"),
        ("sasl.login.callback.handler.class", "authenticator.AbstractLogin$DefaultLoginCallbackHandler"),
    ];
    let mechanism_infix = format!(".{}.sasl.", mechanism.name().to_ascii_lowercase());
    for (key, default) in defaults {
        let Some((full_key, class)) = config.explicit(key).filter(|(_, class)| !class.is_empty()) else {
            continue;
        };
        // One of Kafka's classes without a mechanism prefix is meant for another mechanism, usually OAUTHBEARER.
        let is_supported = class.strip_prefix(KAFKA_PACKAGE).is_some_and(|name| {
            name == default || name.starts_with("kerberos.") || !full_key.contains(&mechanism_infix)
        });
        if !is_supported {
            let why = format!(
                "the Java class {} cannot be loaded. Remove the setting to use the built-in {} implementation",
                quoted(class),
                mechanism.name()
            );
            return Err(SecurityConfigError::new(full_key, why));
        }
    }
    Ok(())
}
