//! The `ssl.*` settings that are not about stores: protocol versions, cipher suites and what is verified.

use rustls::crypto::aws_lc_rs::ALL_CIPHER_SUITES;
use rustls::version::{TLS12, TLS13};
use rustls::{SupportedCipherSuite, SupportedProtocolVersion};

use super::TlsUsage;
use crate::config::property::one_line;
use crate::security::{ListenerConfig, SecurityConfigError};

/// Java knows these names and disables them by default. Old configurations still list them.
const OBSOLETE_PROTOCOLS: [&str; 5] = ["TLSv1.1", "TLSv1", "SSLv3", "SSLv2", "SSLv2Hello"];

/// Settings that select Java code, with the values that mean Java's standard behaviour.
const JAVA_SETTINGS: [(&str, &[&str]); 6] = [
    ("ssl.engine.factory.class", &["org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"]),
    ("ssl.provider", &["SunJSSE"]),
    ("ssl.keymanager.algorithm", &["SunX509", "NewSunX509", "PKIX"]),
    ("ssl.trustmanager.algorithm", &["PKIX", "SunPKIX", "SunX509", "X509", "X.509"]),
    ("ssl.keystore.type", &["JKS", "PKCS12", "PEM"]),
    ("ssl.truststore.type", &["JKS", "PKCS12", "PEM"]),
];

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum ClientAuth {
    None,
    Requested,
    Required,
}

#[derive(PartialEq)]
pub(super) struct Settings {
    /// In order of preference.
    pub(super) cipher_suites: Vec<SupportedCipherSuite>,
    pub(super) server_versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) client_versions: Vec<&'static SupportedProtocolVersion>,
    pub(super) client_auth: ClientAuth,
    pub(super) checks_host_name: bool,
    pub(super) principal_rules: String,
    /// Whether these are set with the listener's prefix.
    pub(super) has_own_principal_rules: bool,
    pub(super) has_own_truststore: bool,
    /// What is configured and has no effect.
    pub(super) warnings: Vec<String>,
}

impl Settings {
    pub(super) fn read(config: &ListenerConfig, usage: TlsUsage) -> Result<Settings, SecurityConfigError> {
        for (key, standard) in JAVA_SETTINGS {
            one_of(config, key, standard)?;
        }
        let mut warnings = Vec::new();
        let cipher_suites = cipher_suites(config, &mut warnings)?;
        let mut server_versions = versions(config, &mut warnings)?;
        server_versions.retain(|version| cipher_suites.iter().any(|suite| suite.version() == *version));
        if server_versions.is_empty() {
            return Err(config
                .error("ssl.cipher.suites", "none of these cipher suites works with ssl.enabled.protocols"));
        }
        // As in Kafka, ssl.protocol only limits what the node offers as a client.
        let protocol = match config.text("ssl.protocol") {
            Some(name) if OBSOLETE_PROTOCOLS.contains(&name) => {
                warnings.push(format!("ssl.protocol: {name} is obsolete and stays disabled"));
                None
            }
            _ => one_of(config, "ssl.protocol", &["TLSv1.3", "TLSv1.2", "TLS", "SSL", "Default"])?,
        };
        let is_limited = protocol == Some("TLSv1.2") && server_versions.contains(&&TLS12);
        Ok(Settings {
            cipher_suites,
            client_versions: if is_limited { vec![&TLS12] } else { server_versions.clone() },
            server_versions,
            client_auth: client_auth(config, usage, &mut warnings)?,
            checks_host_name: checks_host_name(config, usage, &mut warnings)?,
            principal_rules: config.get("ssl.principal.mapping.rules").unwrap_or("DEFAULT").to_owned(),
            has_own_principal_rules: config.is_own("ssl.principal.mapping.rules"),
            has_own_truststore: config.is_own("ssl.truststore.location")
                || config.is_own("ssl.truststore.certificates"),
            warnings,
        })
    }
}

/// The one of `values` that the key is set to, ignoring case. `None` if the value is empty.
fn one_of(
    config: &ListenerConfig,
    key: &str,
    values: &[&'static str],
) -> Result<Option<&'static str>, SecurityConfigError> {
    let Some(value) = config.text(key) else { return Ok(None) };
    match values.iter().find(|known| known.eq_ignore_ascii_case(value)) {
        Some(known) => Ok(Some(known)),
        None => Err(config
            .error(key, format!("{} is not supported; use one of {}", one_line(value), values.join(", ")))),
    }
}

/// A listener starts with a value such as `none`, as in Kafka. The check then stays on.
fn checks_host_name(
    config: &ListenerConfig,
    usage: TlsUsage,
    warnings: &mut Vec<String>,
) -> Result<bool, SecurityConfigError> {
    match one_of(config, "ssl.endpoint.identification.algorithm", &["https", "ldaps"]) {
        Err(error) if usage.accepts => {
            warnings.push(format!("{error}. Host names are checked unless the value is empty"));
            Ok(true)
        }
        algorithm => Ok(algorithm?.is_some()),
    }
}

fn client_auth(
    config: &ListenerConfig,
    usage: TlsUsage,
    warnings: &mut Vec<String>,
) -> Result<ClientAuth, SecurityConfigError> {
    const KEY: &str = "ssl.client.auth";
    let client_auth = match one_of(config, KEY, &["required", "requested", "none"])? {
        _ if !usage.accepts => ClientAuth::None,
        Some("required") => ClientAuth::Required,
        Some("requested") => ClientAuth::Requested,
        _ => ClientAuth::None,
    };
    if usage.has_sasl
        && client_auth != ClientAuth::None
        && config.explicit(KEY).is_some_and(|(key, _)| key == KEY)
    {
        let listener = config.listener().to_ascii_lowercase();
        warnings.push(format!(
            "{KEY} applies only to SSL listeners. For SASL_SSL, set listener.name.{listener}.{KEY}"
        ));
        return Ok(ClientAuth::None);
    }
    Ok(client_auth)
}

fn versions(
    config: &ListenerConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<&'static SupportedProtocolVersion>, SecurityConfigError> {
    const KEY: &str = "ssl.enabled.protocols";
    let (names, mut versions) = (config.list(KEY), Vec::new());
    for name in &names {
        match name.as_str() {
            "TLSv1.3" => versions.push(&TLS13),
            "TLSv1.2" => versions.push(&TLS12),
            name if OBSOLETE_PROTOCOLS.contains(&name) => {
                warnings.push(format!("{KEY}: {name} is obsolete and stays disabled"))
            }
            name => {
                return Err(
                    config.error(KEY, format!("unknown protocol {}; use TLSv1.2 or TLSv1.3", one_line(name)))
                );
            }
        }
    }
    match (names.is_empty(), versions.is_empty()) {
        (true, _) => Ok(vec![&TLS13, &TLS12]),
        (false, true) => Err(config.error(KEY, "only TLSv1.2 and TLSv1.3 are supported")),
        (false, false) => Ok(versions),
    }
}

fn java_name(suite: &SupportedCipherSuite) -> String {
    suite.suite().as_str().unwrap_or_default().replace("TLS13_", "TLS_")
}

fn cipher_suites(
    config: &ListenerConfig,
    warnings: &mut Vec<String>,
) -> Result<Vec<SupportedCipherSuite>, SecurityConfigError> {
    const KEY: &str = "ssl.cipher.suites";
    let (names, mut suites) = (config.list(KEY), Vec::new());
    if names.is_empty() {
        return Ok(ALL_CIPHER_SUITES.to_vec());
    }
    for name in &names {
        match ALL_CIPHER_SUITES.iter().find(|suite| java_name(suite) == *name) {
            Some(suite) => suites.push(*suite),
            None => warnings.push(format!("{KEY}: {} is not supported and stays disabled", one_line(name))),
        }
    }
    if suites.is_empty() {
        let supported: Vec<String> = ALL_CIPHER_SUITES.iter().map(java_name).collect();
        return Err(config.error(
            KEY,
            format!("none of these cipher suites is supported; use some of {}", supported.join(", ")),
        ));
    }
    Ok(suites)
}
