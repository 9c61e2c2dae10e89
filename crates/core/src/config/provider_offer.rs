//! Decides whether a dynamic setting may take a value from a config provider.
//!
//! A provider's allow-list says which values it reads, but not what they are for. A client that could put any of them into any setting
//! would read it from the listener's certificate, or test guesses against it. The errors here never contain the value.

use std::path::{Component, Path};

use super::alter::Resource;
use super::property::split_list;
use super::providers::is_whole_reference;
use super::{Props, broker};
use crate::env::Disk;

/// The parameter of a provider that lists the dynamic settings that may use it.
pub(super) const SETTINGS_PARAMETER: &str = "dynamic.settings";

const PRIVATE_KEY: &str = "ssl.keystore.key";
const CERTIFICATES: [&str; 2] = ["ssl.keystore.certificate.chain", "ssl.truststore.certificates"];
const STORE_TYPES: [&str; 2] = ["ssl.keystore.type", "ssl.truststore.type"];
/// They often have the same value, so they count as one setting.
const STORE_PASSWORDS: [&str; 3] = ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];
/// The settings that name where the node stores what clients send.
const CLIENT_DATA: [&str; 4] = ["log.dirs", "log.dir", "metadata.log.dir", "audit.log.path"];

/// A dynamic setting that has a reference.
pub(super) struct DynamicSetting<'a> {
    /// The key with its listener prefix.
    pub(super) key: &'a str,
    /// Whether the value is one reference and nothing else.
    pub(super) is_whole_reference: bool,
    /// The result of [`opens_client_store`].
    pub(super) opens_client_store: bool,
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
        if self.opens_client_store || uses().any(is_secret) {
            return Err(format!(
                "the broker's own configuration does not offer this value for this setting. List the setting in \
                 config.providers.<name>.param.{SETTINGS_PARAMETER}"
            ));
        }
        Ok(())
    }
}

/// True if `key` is the password of a store whose content a client may have chosen with the dynamic settings `stated`.
/// `resolved` has their resolved locations. Blocks.
pub(super) fn opens_client_store(
    key: &str,
    stated: &Props,
    resolved: &Props,
    file: &Props,
    disk: &dyn Disk,
) -> bool {
    let name = unprefixed(key);
    let prefix = key.strip_suffix(name).unwrap_or_default();
    let beside = |layer: &Props, name: &str| {
        layer.get(&format!("{prefix}{name}")).map(|it| it.trim().to_owned()).filter(|it| !it.is_empty())
    };
    let is_client_file =
        |name: &str| beside(resolved, name).is_some_and(|it| may_hold_client_data(&it, file, disk));
    match name {
        "ssl.truststore.password" => is_client_file("ssl.truststore.location"),
        _ if STORE_PASSWORDS.contains(&name) => {
            beside(stated, PRIVATE_KEY).is_some_and(|it| !is_whole_reference(&it))
                || is_client_file("ssl.keystore.location")
        }
        _ => false,
    }
}

/// A log segment with a PEM record is a valid key store. A missing file may become one later, and so may a file descriptor.
fn may_hold_client_data(location: &str, file: &Props, disk: &dyn Disk) -> bool {
    let path = Path::new(location);
    let Ok(real) = disk.canonicalize(path) else { return true };
    let is_indirect = |it: Component<'_>| it == Component::ParentDir || it.as_os_str() == "fd";
    let values = CLIENT_DATA.into_iter().filter_map(|key| {
        file.get(key).map(String::as_str).or_else(|| broker::property(key)?.default_text())
    });
    let mut roots = values.flat_map(split_list).filter(|it| !it.is_empty());
    path.components().any(is_indirect)
        || roots.any(|root| disk.canonicalize(Path::new(&root)).is_ok_and(|root| real.starts_with(root)))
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
