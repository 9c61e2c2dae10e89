//! Security settings that would silently have no effect: Java plug-ins, misspelt keys and invalid values under a listener prefix.
//!
//! Each of them can leave a node more open than its operator intends, so a secured node does not start with one and AlterConfigs rejects
//! it. A node without TLS, SASL and authorizer promises nothing, and only logs a warning. So does a secured node if the mistake
//! opens nothing.

use super::security::SECURITY;
use super::security_usage::{UsedListener, is_read};
use super::view::BrokerConfig;
use super::{PLUGIN_KEYS, property, split_listener_prefix};
use crate::config::property::{ConfigError, one_line, split_list};
use crate::config::{ConfigWarning, Layers, Props, SecurityProtocol, providers, rest, schema_registry};

const LISTENER_PREFIX: &str = "listener.name.";
const MECHANISMS: [&str; 5] = ["gssapi", "oauthbearer", "plain", "scram-sha-256", "scram-sha-512"];
/// Inserted, deleted or replaced characters by which a misspelling differs at most.
const TYPOS_MAX: usize = 2;

/// The keys that select Java code, each with the values whose behaviour is built in.
const PLUGINS: &[(&str, &[&str])] = &[
    ("alter.config.policy.class.name", &[]),
    ("client.quota.callback.class", &[]),
    ("create.topic.policy.class.name", &[]),
    (
        "principal.builder.class",
        &[
            "org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder",
            "io.strimzi.kafka.oauth.server.OAuthKafkaPrincipalBuilder",
        ],
    ),
    (
        "sasl.client.callback.handler.class",
        &[
            "org.apache.kafka.common.security.authenticator.SaslClientCallbackHandler",
            "org.apache.kafka.common.security.oauthbearer.internals.OAuthBearerSaslClientCallbackHandler",
        ],
    ),
    (
        "sasl.login.class",
        &[
            "org.apache.kafka.common.security.authenticator.DefaultLogin",
            "org.apache.kafka.common.security.oauthbearer.internals.OAuthBearerRefreshingLogin",
        ],
    ),
    ("security.providers", &[]),
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
];

/// Security settings that are in other tables than [`SECURITY`].
const OTHER_KEYS: [&str; 3] =
    ["inter.broker.listener.name", "listener.security.protocol.map", "security.inter.broker.protocol"];

/// Prefixes of the settings whose absence lets no additional client in.
const HARMLESS_IF_MISSING: &[&str] = &[
    "allow.everyone.if.no.acl.found",
    "sasl.kerberos.service.name",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "ssl.key.password",
    "ssl.keystore.",
    "ssl.secure.random.implementation",
    "ssl.truststore.type",
    "super.users",
];

/// Checks the settings of the file. Returns the warnings to log.
pub fn check_file(
    layers: &Layers,
    config: &BrokerConfig,
    stated: &Props,
) -> Result<Vec<ConfigWarning>, ConfigError> {
    let is_secured = is_secured(layers, config);
    let mut listeners: Vec<String> = protocol_map(layers).into_iter().map(|(name, _)| name).collect();
    let used = used_listeners(layers, config);
    listeners.extend(used.iter().map(|listener| listener.name.clone()));
    let mut warnings = Vec::new();
    for (key, value) in stated {
        // A stray copy beside the correct key leaves nothing open.
        if let Some(intended) = intended_key(key, &listeners).filter(|key| !stated.contains_key(key)) {
            if is_secured
                && is_read(&intended, &used, layers)
                && !is_harmless_if_missing(&intended, value, layers)
            {
                return Err(misspelt(key, &intended));
            }
            warnings.push(ConfigWarning::Other(misspelt(key, &intended).to_string()));
        } else if is_secured {
            match check_value(key, value) {
                Err(error) if is_read(key, &used, layers) => return Err(error),
                Err(error) => warnings.push(ConfigWarning::Other(format!(
                    "Ignoring a setting that no listener of this node uses. {error}"
                ))),
                Ok(()) => {}
            }
            if split_listener_prefix(key)
                .is_some_and(|(name, _)| !listeners.iter().any(|known| known == name))
            {
                warnings.push(ConfigWarning::ignored(key, "there is no such listener"));
            }
        }
    }
    Ok(warnings)
}

/// Checks a value that AlterConfigs sets.
pub(crate) fn check_change(key: &str, value: &str) -> Result<(), ConfigError> {
    match intended_key(key, &[]) {
        Some(intended) => Err(misspelt(key, &intended)),
        None => check_plugin(key, value),
    }
}

/// True if `key` selects Java code, and `value` selects none or what is built in.
pub fn is_built_in(key: &str, value: &str) -> bool {
    let is_among = |values: &[&str]| values.iter().any(|known| known.eq_ignore_ascii_case(value.trim()));
    PLUGINS.iter().any(|(name, values)| *name == key && (value.trim().is_empty() || is_among(values)))
}

fn is_secured(layers: &Layers, config: &BrokerConfig) -> bool {
    // A broker connects to the controller listener without having it among its own.
    let is_controllers =
        |name: &str| config.controller_listener_names.iter().any(|n| n.eq_ignore_ascii_case(name));
    layers.has_authorizer()
        || config.listeners.iter().any(|endpoint| endpoint.protocol != SecurityProtocol::Plaintext)
        || protocol_map(layers)
            .iter()
            .any(|(name, protocol)| *protocol != SecurityProtocol::Plaintext && is_controllers(name))
}

/// True if `props` name an authorizer.
#[doc(hidden)]
pub fn has_authorizer(props: &Props) -> bool {
    props.get("authorizer.class.name").is_some_and(|class| !class.trim().is_empty())
}

/// The listener names of `listener.security.protocol.map` in lower case, each with its protocol.
fn protocol_map(layers: &Layers) -> Vec<(String, SecurityProtocol)> {
    let key = "listener.security.protocol.map";
    let map = layers.file_value(key).or_else(|| property(key)?.default_text()).unwrap_or_default();
    let entry = |entry: &String| {
        let (name, protocol) = entry.rsplit_once(':')?;
        Some((name.trim().to_ascii_lowercase(), parse_protocol(protocol)))
    };
    split_list(map).iter().filter_map(entry).collect()
}

/// An invalid name is reported elsewhere. Here it counts as the protocol that reads every setting.
fn parse_protocol(name: &str) -> SecurityProtocol {
    SecurityProtocol::from_name(&name.trim().to_ascii_uppercase()).unwrap_or(SecurityProtocol::SaslSsl)
}

fn used_listeners(layers: &Layers, config: &BrokerConfig) -> Vec<UsedListener> {
    let map = protocol_map(layers);
    let own = config.listeners.iter().map(|endpoint| (endpoint.listener.as_str(), endpoint.protocol));
    let controllers = config.controller_listener_names.iter().map(|name| {
        let entry = map.iter().rfind(|(listener, _)| listener.eq_ignore_ascii_case(name));
        (name.as_str(), entry.map_or(SecurityProtocol::Plaintext, |(_, protocol)| *protocol))
    });
    let http = [
        ("http", "http.security.protocol"),
        (schema_registry::LISTENER_NAME, schema_registry::PROTOCOL_KEY),
        (rest::LISTENER_NAME, rest::PROTOCOL_KEY),
    ];
    let http =
        http.into_iter().filter_map(|(name, key)| Some((name, parse_protocol(layers.file_value(key)?))));
    own.chain(controllers)
        .chain(http)
        .map(|(name, protocol)| UsedListener { name: name.to_ascii_lowercase(), protocol })
        .collect()
}

/// True if a file that lacks `key` admits no more clients than one that sets it to `value`.
fn is_harmless_if_missing(key: &str, value: &str, layers: &Layers) -> bool {
    let Some((_, prefixed)) = split_listener_prefix(key) else {
        let in_effect = layers.file_value(key).or_else(|| property(key)?.default_text());
        return in_effect == Some(value.trim()) || HARMLESS_IF_MISSING.iter().any(|it| key.starts_with(it));
    };
    // An equal value without the prefix does not count: `ssl.client.auth` applies to SASL_SSL only with it.
    HARMLESS_IF_MISSING.iter().any(|it| prefixed.name.starts_with(it))
}

fn check_value(key: &str, value: &str) -> Result<(), ConfigError> {
    check_plugin(key, value)?;
    let name = split_listener_prefix(key).map_or(key, |(_, property)| property.name);
    if providers::has_reference(value) && security_keys().any(|known| known == name) {
        // Kafka would use the text of the reference, which is easy to guess, as the secret.
        let why = "has a ${provider:path:key} reference that no config provider resolves";
        return Err(ConfigError::Conflict(format!("Security configuration {} {why}", one_line(key))));
    }
    // Keys without a prefix are checked with the rest of the file. Under a prefix Kafka takes `REQUIRED` for `required`.
    let Some((_, property)) = split_listener_prefix(key) else { return Ok(()) };
    match property.parse(value) {
        Err(error) if property.parse(&value.to_ascii_lowercase()).is_err() => {
            Err(ConfigError::Conflict(error.explained().replacen(property.name, &one_line(key), 1)))
        }
        _ => Ok(()),
    }
}

fn check_plugin(key: &str, value: &str) -> Result<(), ConfigError> {
    let name = split_listener_prefix(key).map_or(key, |(_, property)| property.name);
    let Some((_, built_in)) = PLUGINS.iter().find(|(plugin, _)| *plugin == name) else { return Ok(()) };
    if is_built_in(name, value) {
        return Ok(());
    }
    let advice = match built_in {
        [] if name.ends_with(".policy.class.name") => {
            "remove the setting, and state its rules with the topic.policy.* settings".to_owned()
        }
        [] => "remove the setting".to_owned(),
        values => format!("remove the setting or use {}", values.join(" or ")),
    };
    let why = format!("Java plug-ins cannot be loaded, so this one would not be enforced; {advice}");
    Err(ConfigError::Value { key: one_line(key), value: one_line(value), why })
}

fn misspelt(key: &str, intended: &str) -> ConfigError {
    let (key, intended) = (one_line(key), one_line(intended));
    ConfigError::Conflict(format!("Security configuration {key} is not recognized. Did you mean {intended}?"))
}

fn security_keys() -> impl Iterator<Item = &'static str> {
    let plugins = PLUGINS.iter().map(|(key, _)| *key).chain(PLUGIN_KEYS.iter().map(|(key, _)| *key));
    SECURITY.iter().map(|property| property.name).chain(plugins).chain(OTHER_KEYS)
}

/// The security setting that `key` is a misspelling of. `listeners` are the known listener names in lower case.
fn intended_key(key: &str, listeners: &[String]) -> Option<String> {
    if property(key).is_some() {
        return None;
    }
    let lower = key.to_ascii_lowercase();
    let intended = match strip_listener_prefix(&lower) {
        Some(rest) => intended_prefixed_key(rest, listeners)?,
        None => closest(&lower.replace(['_', '-'], "."), security_keys())?.to_owned(),
    };
    (intended != key).then_some(intended)
}

/// What follows `listener.name.`, or a misspelling of it such as `listeners.name.`.
fn strip_listener_prefix(key: &str) -> Option<&str> {
    let (second_dot, _) = key.match_indices('.').nth(1)?;
    let (prefix, rest) = key.split_at(second_dot + 1);
    closest(prefix, [LISTENER_PREFIX].into_iter()).map(|_| rest)
}

/// `rest` is the listener, perhaps a mechanism, and a key.
fn intended_prefixed_key(rest: &str, listeners: &[String]) -> Option<String> {
    // The variables of the container image turn the underscore of `SASL_SSL` into a dot unless it is doubled.
    let by_variable = |name: &'_ String| {
        let rest = rest.strip_prefix(&name.replace(['_', '-'], "."))?.strip_prefix('.')?;
        Some((name.clone(), rest))
    };
    let as_written = rest.split_once('.').map(|(name, rest)| {
        (closest(name, listeners.iter().map(String::as_str)).unwrap_or(name).to_owned(), rest)
    });
    as_written.into_iter().chain(listeners.iter().filter_map(by_variable)).find_map(|(listener, rest)| {
        let (mechanism, key) = match closest(rest, security_keys()) {
            Some(key) => (String::new(), key),
            None => {
                let (mechanism, key) = rest.split_once('.')?;
                (format!("{}.", closest(mechanism, MECHANISMS.into_iter())?), closest(key, security_keys())?)
            }
        };
        // Some keys cannot be set per mechanism, and some not per listener.
        let forms = [
            format!("{LISTENER_PREFIX}{listener}.{mechanism}{key}"),
            format!("{LISTENER_PREFIX}{listener}.{key}"),
        ];
        Some(
            forms
                .into_iter()
                .find(|form| split_listener_prefix(form).is_some())
                .unwrap_or_else(|| key.to_owned()),
        )
    })
}

/// The candidate that is equal to `text`, or else the closest one within [`TYPOS_MAX`].
fn closest<'a>(text: &str, candidates: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let near = candidates.filter_map(|candidate| {
        // Short names such as `tc-0` and `ssl` are within two characters of too many others.
        let budget = TYPOS_MAX.min(candidate.len() / 4);
        let typos = (0..=budget).find(|typos| is_within(text.as_bytes(), candidate.as_bytes(), *typos))?;
        Some((typos, candidate))
    });
    near.min().map(|(_, candidate)| candidate)
}

/// True if at most `typos` edits turn `a` into `b`. The time is linear in the shorter text, because a request may carry many long keys.
fn is_within(a: &[u8], b: &[u8], typos: usize) -> bool {
    if a.len().abs_diff(b.len()) > typos {
        return false;
    }
    let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    match (&a[common..], &b[common..]) {
        ([], _) | (_, []) => true,
        _ if typos == 0 => false,
        (a, b) => {
            [(&a[1..], &b[1..]), (&a[1..], b), (a, &b[1..])].iter().any(|(a, b)| is_within(a, b, typos - 1))
        }
    }
}

#[cfg(test)]
#[path = "security_check_test.rs"]
mod tests;
