//! The client properties with which brokers connect to the source of a mirror.
//!
//! They come from a client and are used against an address of its choice. So they must be self-contained: a broker resolves no reference
//! in them, and uses a file or URL only if its own `KAFKA_OPTS` allow that for mirrors.

use std::sync::Arc;

use super::ClientSettings;
use crate::config::{Layers, Props, broker};
use crate::env::Env;
use crate::schema::mirror::{SourceAccess, SourceConfig};
use crate::security::sasl::jaas;
use crate::security::{ListenerConfig, tls};

/// The default `client.id` with which a mirror connects to its source.
pub const MIRROR_CLIENT_ID: &str = "ottla-mirror";
/// The same for a backup.
pub const BACKUP_CLIENT_ID: &str = "ottla-backup";
/// Kafka's own allow-lists do not apply: they name the broker's credentials, which a mirror would send to any host.
const ALLOWED_FILES: &str = "ottla.mirror.allowed.files";
const ALLOWED_URLS: &str = "ottla.mirror.allowed.urls";
/// Java's `cacerts` takes half of this as PEM.
const CONFIG_BYTES_MAX: usize = 512 << 10;

const JAAS: &str = "sasl.jaas.config";
const TOKEN_URL: &str = "sasl.oauthbearer.token.endpoint.url";
const TLS_KEYS: [&str; 7] = [
    "ssl.cipher.suites",
    "ssl.enabled.protocols",
    "ssl.endpoint.identification.algorithm",
    "ssl.keystore.certificate.chain",
    "ssl.keystore.key",
    "ssl.protocol",
    "ssl.truststore.certificates",
];
const OTHER_KEYS: [&str; 9] = [
    "client.id",
    "sasl.client.callback.handler.class",
    JAAS,
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "security.protocol",
];

fn is_allowed(key: &str) -> bool {
    let is_login = key.starts_with("sasl.login.") || key.starts_with("sasl.oauthbearer.");
    TLS_KEYS.contains(&key) || OTHER_KEYS.contains(&key) || (is_login && broker::property(key).is_some())
}

/// Makes a command's client settings self-contained, and drops those that do not concern the connection. Blocks.
pub fn load(env: &Env, settings: &ClientSettings) -> Result<SourceConfig, String> {
    let protocol = settings.protocol().map_err(|error| error.to_string())?.name();
    let mut props = settings.props.clone();
    if protocol.contains("SSL") {
        if let (Some(path), None) = (settings.get("ssl.ca.location"), settings.get("ssl.truststore.location"))
        {
            props.insert("ssl.truststore.location".to_owned(), path.to_owned());
        }
        inline_stores(env, &mut props)?;
    } else {
        props.retain(|key, _| !key.starts_with("ssl."));
    }
    if !protocol.contains("SASL") {
        props.retain(|key, _| !key.starts_with("sasl."));
    } else if let Some(module) = settings.login_module(env).map_err(|error| error.to_string())? {
        let (class, mut options) = parse_login(&module)?;
        // These stores are for HTTPS to an OAuth provider.
        inline_stores(env, &mut options)?;
        let options = options.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        props.insert(JAAS.to_owned(), jaas::property_text(class, options));
    }
    props.retain(|key, _| is_allowed(key));
    let config = SourceConfig(props);
    validate(&config)?;
    Ok(config)
}

fn inline_stores(env: &Env, props: &mut Props) -> Result<(), String> {
    let config = ListenerConfig::new(Arc::new(Layers::new(props.clone())), "client");
    props.extend(tls::stores_as_pem(env, &config).map_err(|error| error.to_string())?);
    props.retain(|key, _| !key.starts_with("ssl.") || TLS_KEYS.contains(&key.as_str()));
    Ok(())
}

fn parse_login(module: &str) -> Result<(&'static str, Props), String> {
    jaas::parse_property(module.trim()).map_err(|why| format!("Invalid configuration {JAAS}: {why}"))
}

fn login_options(config: &SourceConfig) -> Result<Props, String> {
    config.0.get(JAAS).map_or_else(|| Ok(Props::new()), |module| Ok(parse_login(module)?.1))
}

/// Checks that `config` may be stored. The error contains no secret.
pub fn validate(config: &SourceConfig) -> Result<(), String> {
    let bytes: usize = config.0.iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > CONFIG_BYTES_MAX {
        return Err(format!(
            "The source configuration has {bytes} bytes, and the limit is {CONFIG_BYTES_MAX}. Use a smaller trust store"
        ));
    }
    let options = login_options(config)?;
    // Strimzi's login handler has options of its own for the trust store.
    let names_store = |key: &&String| key.starts_with("ssl.") || *key == "oauth.ssl.truststore.location";
    let mut keys = config.0.keys().chain(options.keys().filter(names_store));
    let Some(key) = keys.find(|key| !is_allowed(key)) else { return Ok(()) };
    // An unknown key may be a stray line of a password or a private key.
    let shown = if broker::property(key).is_some() { key.as_str() } else { "an unknown property" };
    Err(format!(
        "The source configuration cannot contain {shown}: only TLS and SASL client settings with inline PEM stores are allowed"
    ))
}

/// The settings with which a broker connects. `system_properties` are the `-D` options of its `KAFKA_OPTS`.
pub fn client_settings(access: &SourceAccess, system_properties: &Props) -> Result<ClientSettings, String> {
    validate(&access.config)?;
    if access.bootstrap_servers.trim().is_empty() {
        return Err("The source has no bootstrap server".to_owned());
    }
    let list = |name: &str| system_properties.get(name).cloned().unwrap_or_default();
    let options = login_options(&access.config)?;
    for (key, value) in access.config.0.iter().chain(&options).filter(|(_, value)| !value.is_empty()) {
        let name = match key.as_str() {
            TOKEN_URL => ALLOWED_URLS,
            "keyTab" => ALLOWED_FILES,
            key if key.ends_with(".file") && is_allowed(key) => ALLOWED_FILES,
            _ => continue,
        };
        if !list(name).split(',').any(|entry| entry.trim() == value.trim()) {
            return Err(format!(
                "The value of {key} is not allowed for mirrors. Add it to -D{name} in KAFKA_OPTS on every broker"
            ));
        }
    }
    // In particular, the broker's JAAS file is left out.
    let mut visible = system_properties.clone();
    visible.retain(|name, _| name.starts_with("javax.net.ssl.trustStore"));
    visible.insert("org.apache.kafka.sasl.oauthbearer.allowed.urls".to_owned(), list(ALLOWED_URLS));
    visible.insert("org.apache.kafka.sasl.oauthbearer.allowed.files".to_owned(), list(ALLOWED_FILES));
    let mut props = access.config.0.clone();
    props.insert("bootstrap.servers".to_owned(), access.bootstrap_servers.clone());
    props.entry("client.id".to_owned()).or_insert_with(|| MIRROR_CLIENT_ID.to_owned());
    Ok(ClientSettings { props, system_properties: visible })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::parse;

    const OAUTH: &str =
        "sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required";

    fn props(text: &str) -> Props {
        parse(
            text.replace("DIR", concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/tls")).as_bytes(),
        )
        .unwrap()
    }

    fn loaded(text: &str) -> Props {
        load(&Env::os(), &ClientSettings { props: props(text), ..ClientSettings::default() }).unwrap().0
    }

    fn on_broker(config: Props, system: &str) -> Result<ClientSettings, String> {
        client_settings(
            &SourceAccess { bootstrap_servers: "localhost:1".to_owned(), config: SourceConfig(config) },
            &props(system),
        )
    }

    #[tokio::test]
    async fn stores_are_inlined_without_their_passwords() {
        for stores in [
            "ssl.keystore.location=DIR/keytool.jks\nssl.key.password=key-secret\nssl.truststore.location=DIR/keytool-trust.jks",
            "ssl.keystore.location=DIR/keytool.p12\nssl.keystore.type=PKCS12\nssl.ca.location=DIR/ca.pem",
        ] {
            let config = loaded(&format!(
                "security.protocol=ssl\nacks=1\nssl.keystore.password=store-secret\n{stores}"
            ));
            let keys: Vec<&str> = config.keys().map(String::as_str).collect();
            assert_eq!(
                keys,
                [
                    "security.protocol",
                    "ssl.keystore.certificate.chain",
                    "ssl.keystore.key",
                    "ssl.truststore.certificates"
                ]
            );
            on_broker(config, "").unwrap().connector(&Env::os()).await.unwrap();
        }
        let config = loaded(&format!(
            "security.protocol=SASL_PLAINTEXT\n{OAUTH} ssl.truststore.location=\"DIR/ca.pem\";"
        ));
        assert!(config[JAAS].contains("BEGIN CERTIFICATE") && !config[JAAS].contains("ca.pem"));
    }

    #[test]
    fn settings_that_read_the_brokers_files_are_rejected_without_their_values() {
        for text in [
            "ssl.keystore.location=secret",
            "ssl.ca.location=secret",
            "listener.name.client.ssl.keystore.location=secret",
            "config.providers=secret",
            "secret",
            &format!("{OAUTH} ssl.keystore.location=secret;"),
            &format!("{OAUTH} oauth.ssl.truststore.location=secret;"),
            "oidc.token.file=secret",
        ] {
            assert!(!validate(&SourceConfig(props(text))).unwrap_err().contains("secret"), "{text}");
        }
    }

    #[test]
    fn files_and_urls_need_the_allow_lists_for_mirrors() {
        let own = "org.apache.kafka.sasl.oauthbearer.allowed.urls=secret\norg.apache.kafka.sasl.oauthbearer.allowed.files=secret\n\
                   java.security.auth.login.config=own";
        for (text, list) in [
            ("sasl.oauthbearer.token.endpoint.url=secret", ALLOWED_URLS),
            ("sasl.oauthbearer.assertion.private.key.file=secret", ALLOWED_FILES),
            (
                "sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required keyTab=secret;",
                ALLOWED_FILES,
            ),
        ] {
            let error = on_broker(props(text), own).err().unwrap();
            assert!(error.contains(list) && !error.contains("secret"), "{error}");
            let settings = on_broker(props(text), &format!("{own}\n{list}=other, secret")).unwrap();
            assert!(!settings.system_properties.contains_key("java.security.auth.login.config"));
        }
    }
}
