//! Translates librdkafka's TLS properties, and names the client properties that have no effect.

use std::path::Path;

use crate::admin::ClientSettings;
use crate::config::property::one_line;
use crate::config::{broker, encoding, mistakes};
use crate::env::Env;
use crate::env::disk::read_file;

const PEM_BYTES_MAX: u64 = 1 << 20;
const SERVERS: &str = "bootstrap.servers";

/// The keys that the client reads, besides the TLS and SASL keys that it shares with the broker.
const KEYS: [&str; 21] = [
    SERVERS,
    "client.id",
    "default.api.timeout.ms",
    "oidc.client.id",
    "oidc.client.secret",
    "oidc.issuer",
    "oidc.parameters",
    "oidc.scope",
    "oidc.ssl.truststore.location",
    "oidc.token.file",
    "sasl.mechanism",
    "sasl.mechanisms",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.key.location",
    "ssl.key.pem",
];

/// The keys of a schema registry's client. Like its TLS keys, they may follow `schema.registry.`.
const REGISTRY_KEYS: [&str; 7] = [
    "basic.auth.credentials.source",
    "basic.auth.user.info",
    "bearer.auth.credentials.source",
    "bearer.auth.identity.pool.id",
    "bearer.auth.logical.cluster",
    "bearer.auth.token",
    "schema.registry.url",
];

/// Keys of rpk and other clients, and what replaces them here.
const REPLACEMENTS: [(&str, &str); 13] = [
    ("auto.offset.reset", "consume --from-beginning"),
    ("brokers", SERVERS),
    ("compression.type", "produce --compression"),
    ("group.id", "consume --group"),
    ("isolation.level", "consume --read-committed"),
    ("metadata.broker.list", SERVERS),
    ("pass", "sasl.password"),
    ("request.timeout.ms", "default.api.timeout.ms"),
    ("tls.ca", "ssl.ca.location"),
    ("tls.cert", "ssl.certificate.location"),
    ("tls.enabled", "security.protocol"),
    ("tls.key", "ssl.key.location"),
    ("user", "sasl.username"),
];

/// A file is often shared with applications. Their tuning keys, which have these endings, do not change the result of a command.
const TUNING: [&str; 11] = [
    ".ms",
    ".bytes",
    ".size",
    ".memory",
    ".records",
    ".lookup",
    ".connection",
    ".idempotence",
    "serializer",
    "acks",
    "retries",
];

fn protocol_has(settings: &ClientSettings, layer: &str) -> bool {
    settings.get("security.protocol").is_some_and(|name| name.to_ascii_uppercase().contains(layer))
}

/// Sets the Java client's TLS keys from librdkafka's, unless they are set. The error says why there is no client certificate.
pub(super) fn translate_tls(env: &Env, settings: &mut ClientSettings) -> Result<(), String> {
    let has_any = |keys: &[&str]| keys.iter().any(|key| settings.get(key).is_some());
    let has_truststore =
        has_any(&["ssl.truststore.location", "ssl.truststore.certificates", "ssl.ca.location"]);
    let has_keystore = has_any(&["ssl.keystore.location", "ssl.keystore.key"]);
    if !has_truststore && let Some(authority) = settings.get("ssl.ca.pem").map(str::to_owned) {
        settings.props.insert("ssl.truststore.certificates".to_owned(), authority);
    }
    if has_keystore || !protocol_has(settings, "SSL") {
        return Ok(());
    }
    let (key, chain) = match (pem(env, settings, "ssl.key")?, pem(env, settings, "ssl.certificate")?) {
        (None, None) => return Ok(()),
        (Some(key), Some(chain)) => (key, chain),
        _ => return Err("set both ssl.certificate.location and ssl.key.location".to_owned()),
    };
    let key = blocks(&key, "PRIVATE KEY-----").ok_or("ssl.key.location has no private key in PEM format")?;
    let chain = blocks(&chain, "CERTIFICATE-----")
        .ok_or("ssl.certificate.location has no certificate in PEM format")?;
    settings.props.insert("ssl.keystore.key".to_owned(), key);
    settings.props.insert("ssl.keystore.certificate.chain".to_owned(), chain);
    Ok(())
}

fn pem(env: &Env, settings: &ClientSettings, prefix: &str) -> Result<Option<String>, String> {
    let Some(path) = settings.get(&format!("{prefix}.location")) else {
        return Ok(settings.get(&format!("{prefix}.pem")).map(str::to_owned));
    };
    read_file(&*env.disk, Path::new(path), PEM_BYTES_MAX)
        .map(|bytes| Some(encoding::decode(&bytes)))
        .map_err(|error| format!("cannot read the file in {prefix}.location: {error}"))
}

/// The PEM blocks of one kind. Both settings may name one file, which has the key and the certificates.
fn blocks(text: &str, label: &str) -> Option<String> {
    const BEGIN: &str = "-----BEGIN ";
    let found: Vec<&str> = text.split(BEGIN).skip(1).filter(|block| block.contains(label)).collect();
    (!found.is_empty()).then(|| format!("{BEGIN}{}", found.join(BEGIN)))
}

fn known_keys() -> impl Iterator<Item = &'static str> {
    let names = broker::properties().iter().map(|it| it.name);
    names
        .filter(|name| name.starts_with("ssl.") || name.starts_with("sasl."))
        .chain(KEYS)
        .chain(REGISTRY_KEYS)
}

/// A warning for each property that does not do what it says. `flags` are the `-X` arguments. No warning repeats a value.
pub(super) fn warnings(settings: &ClientSettings, flags: &[String]) -> Vec<String> {
    let flags: Vec<(&str, &str)> = flags.iter().filter_map(|flag| flag.split_once('=')).collect();
    let mut warnings = Vec::new();
    for (key, value) in settings.props.iter().filter(|(key, _)| !key.starts_with("config.providers")) {
        let flag = flags.iter().rfind(|it| it.0.trim() == key.as_str()).map(|it| it.1);
        let unprefixed =
            key.strip_prefix("schema.registry.").filter(|it| it.starts_with("ssl.") || it.contains(".auth."));
        if !known_keys().any(|known| known == unprefixed.unwrap_or(key)) {
            warnings.extend(unused_key(key, flag.is_some()));
        } else if let Some(mistake) = mistakes::in_value(value) {
            warnings.push(format!("Check the client property {key}: {mistake}"));
        } else if key == SERVERS && value.trim().is_empty() {
            warnings.push("The bootstrap server is empty, so the default applies".to_owned());
        } else if key == SERVERS && flag.is_some_and(|it| it != value.as_str() && !it.contains("${")) {
            warnings.push(format!("-X {SERVERS} has no effect: -b and OTTLA_BOOTSTRAP_SERVER override it"));
        }
    }
    let scheme = settings.get(SERVERS).and_then(|it| it.split_once("://")).map_or("", |it| it.0);
    for (prefix, layer) in [("ssl.", "SSL"), ("sasl.", "SASL")] {
        let is_wanted = scheme.to_ascii_uppercase().contains(layer)
            || settings.props.keys().any(|key| key.starts_with(prefix));
        if is_wanted && !protocol_has(settings, layer) {
            warnings.push(format!(
                "The connection does not use {layer}, because security.protocol does not include it"
            ));
        }
    }
    warnings
}

fn unused_key(key: &str, is_flag: bool) -> Option<String> {
    let similar = mistakes::similar_key(key, known_keys());
    if !is_flag && similar.is_none() && TUNING.into_iter().any(|ending| key.ends_with(ending)) {
        return None;
    }
    let shown = one_line(key);
    Some(match REPLACEMENTS.iter().find(|it| it.0 == key).map(|it| it.1).or(similar) {
        Some(intended) => format!("The client property {shown} has no effect. Did you mean {intended}?"),
        None if is_flag || key.contains('.') => format!("The client property {shown} has no effect"),
        // The line may be part of a password or a private key.
        None => "A line of the client properties has no known key. To continue a value, end its line with a backslash".to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::file::parse;

    fn warned(file: &str, flags: &[String]) -> String {
        let settings = ClientSettings { props: parse(file.as_bytes()).unwrap(), ..ClientSettings::default() };
        warnings(&settings, flags).join("\n")
    }

    #[test]
    fn a_property_without_effect_is_named_without_its_value() {
        for (file, expected) in [
            ("bootstrap.server=secret", "Did you mean bootstrap.servers?"),
            ("brokers=secret", "Did you mean bootstrap.servers?"),
            ("isolation.level=secret", "--read-committed"),
            ("sasl.password=\"secret\"", "quotes"),
            ("ssl.ca.location=secret", "does not use SSL"),
            ("bootstrap.servers=SASL_SSL://secret:1", "does not use SASL"),
            ("bootstrap.servers=", "empty"),
            ("secret", "backslash"),
        ] {
            let text = warned(file, &[]);
            assert!(text.contains(expected) && !text.contains("secret"), "{file}: {text}");
        }
        assert!(warned("bootstrap.servers=a", &["bootstrap.servers=b".to_owned()]).contains("override"));
    }

    #[test]
    fn tuning_keys_are_named_only_on_the_command_line() {
        let file =
            "security.protocol=sasl_ssl\nsasl.jaas.config=x\nssl.truststore.location=y\nacks=1\nlinger.ms=5";
        assert_eq!(warned(file, &[]), "");
        assert_eq!(warned(file, &["acks=1".to_owned()]), "The client property acks has no effect");
    }
}
