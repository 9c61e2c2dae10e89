//! Decides whether a dynamic setting may take a value from a config provider.
//!
//! A provider's allow-list says which values it reads, but not what they are for. A client that could put any of them into any setting
//! would read it from the listener's certificate, or test guesses against it. The errors here never contain the value.

use super::Props;
use super::alter::Resource;
use super::property::split_list;

/// The parameter of a provider that lists the dynamic settings that may use it.
pub(super) const SETTINGS_PARAMETER: &str = "dynamic.settings";

const PRIVATE_KEY: &str = "ssl.keystore.key";
const CERTIFICATES: [&str; 2] = ["ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
const STORE_TYPES: [&str; 2] = ["ssl.keystore.type", "ssl.truststore.type"];
/// They often have the same value, so they count as one setting.
const STORE_PASSWORDS: [&str; 3] = ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];

/// A dynamic setting that has a reference.
pub(super) struct DynamicSetting<'a> {
    /// The key with its listener prefix.
    pub(super) key: &'a str,
    /// Whether the value is one reference and nothing else.
    pub(super) is_whole_reference: bool,
    /// Whether the client has supplied the text of the listener's private key.
    pub(super) has_literal_key: bool,
}

impl DynamicSetting<'_> {
    /// The checks that need no value. `offered_to` is the provider's [`SETTINGS_PARAMETER`].
    pub(super) fn check_reference(&self, offered_to: Option<&str>) -> Result<(), String> {
        let name = unprefixed(self.key);
        // The text around a reference could frame it as a part of a certificate, which every client receives.
        let is_public = name == PRIVATE_KEY || CERTIFICATES.contains(&name) || STORE_TYPES.contains(&name);
        if is_public && !self.is_whole_reference {
            return Err("the reference must be the whole value".to_owned());
        }
        match offered_to.map(split_list) {
            Some(names) if !names.iter().any(|it| it == name || it == self.key) => {
                Err(format!("config.providers.<name>.param.{SETTINGS_PARAMETER} does not list this setting"))
            }
            _ => Ok(()),
        }
    }

    /// Checks the value that the provider has returned. `file` has the node's own settings, with their references resolved.
    pub(super) fn check_value(&self, value: &str, is_listed: bool, file: &Props) -> Result<(), String> {
        let (name, value) = (unprefixed(self.key), value.trim());
        let has_right_form = match name {
            _ if value.is_empty() => true,
            PRIVATE_KEY => value.contains("PRIVATE KEY-----"),
            _ if CERTIFICATES.contains(&name) => value.contains("CERTIFICATE-----"),
            _ if STORE_TYPES.contains(&name) => {
                ["JKS", "PKCS12", "PEM"].iter().any(|it| it.eq_ignore_ascii_case(value))
            }
            _ => true,
        };
        if !has_right_form {
            return Err("the provider's value does not have the form that this setting needs".to_owned());
        }
        let uses =
            || file.iter().filter(|(_, text)| contains_secret(text, value)).map(|(key, _)| key.as_str());
        if is_listed
            || value.is_empty()
            || STORE_TYPES.contains(&name)
            || uses().any(|key| is_same_setting(key, name))
        {
            return Ok(());
        }
        // Whether its own encrypted key loads would tell a client whether it has guessed the value.
        let is_guessable = self.has_literal_key && STORE_PASSWORDS.contains(&name);
        if is_guessable || uses().any(is_secret) {
            return Err(format!(
                "the broker's own configuration does not offer this value for this setting. List the setting in \
                 config.providers.<name>.param.{SETTINGS_PARAMETER}"
            ));
        }
        Ok(())
    }
}

/// The key of the inline private key of the listener that `key` belongs to.
pub(super) fn private_key_beside(key: &str) -> String {
    format!("{}{PRIVATE_KEY}", key.strip_suffix(unprefixed(key)).unwrap_or_default())
}

fn unprefixed(key: &str) -> &str {
    Resource::Broker.property(key).map_or(key, |property| property.name)
}

fn is_same_setting(key: &str, name: &str) -> bool {
    key.ends_with(name)
        || (STORE_PASSWORDS.contains(&name) && STORE_PASSWORDS.iter().any(|it| key.ends_with(it)))
}

/// Plug-ins and the options of tiered storage have keys that no table knows.
fn is_secret(key: &str) -> bool {
    match Resource::Broker.property(key) {
        Some(property) => property.is_sensitive() && !CERTIFICATES.contains(&property.name),
        None => {
            !key.starts_with("config.providers")
                && (["password", "secret", "token", "jaas"].iter().any(|it| key.contains(it))
                    || key.ends_with("key"))
        }
    }
}

/// True if `text` is `secret`, or has it as the value of a JAAS option.
fn contains_secret(text: &str, secret: &str) -> bool {
    let quoted = format!("\"{}\"", secret.replace('\\', "\\\\").replace('"', "\\\""));
    let mut option_values = text.split('=').skip(1).filter_map(|rest| {
        rest.split(|c: char| c.is_whitespace() || matches!(c, ';' | '\'' | '"')).find(|word| !word.is_empty())
    });
    text.trim() == secret || text.contains(&quoted) || option_values.any(|it| it == secret)
}
