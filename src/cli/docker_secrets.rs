//! The `KAFKA_SSL_…_FILENAME` and `KAFKA_SSL_…_CREDENTIALS` variables of Kafka's image, which name files in its secrets volume.

use std::path::Path;

use super::{CliError, docker_values};
use crate::config::{Props, encoding};
use crate::env::Disk;
use crate::env::disk::read_file;

/// Where the image's secrets volume is mounted.
pub(super) const DIRECTORY: &str = "/etc/kafka/secrets";
const PASSWORD_BYTES_MAX: u64 = 64 * 1024;

/// The keys that name a store, each with the setting that receives its path.
const STORES: [(&str, &str); 2] = [
    ("ssl.keystore.filename", "ssl.keystore.location"),
    ("ssl.truststore.filename", "ssl.truststore.location"),
];
/// The keys that name a file with a password, each with the setting that receives its content.
const PASSWORDS: [(&str, &str); 3] = [
    ("ssl.key.credentials", "ssl.key.password"),
    ("ssl.keystore.credentials", "ssl.keystore.password"),
    ("ssl.truststore.credentials", "ssl.truststore.password"),
];

/// Replaces the image's keys in `stated` with the settings that they stand for. A node without a TLS listener ignores a missing file, as
/// the image does. So does a node that has the setting itself, because the image skips these keys unless a listener's name ends in `SSL`.
pub(super) fn expand(disk: &dyn Disk, directory: &Path, stated: &mut Props) -> Result<(), CliError> {
    let uses_tls = uses_tls(stated);
    // The image appends the name to the directory, also if it starts with a slash.
    let take = |stated: &mut Props, key: &str| {
        let name = stated.remove(key).filter(|name| !name.trim().is_empty())?;
        Some(directory.join(name.trim().trim_start_matches('/')))
    };
    for (key, setting) in STORES {
        if let Some(path) = take(stated, key)
            && (disk.exists(&path) || !stated.contains_key(setting))
        {
            stated.insert(setting.to_owned(), path.display().to_string());
        }
    }
    for (key, setting) in PASSWORDS {
        let Some(path) = take(stated, key) else { continue };
        let variable = format!("KAFKA_{}", key.replace('.', "_").to_ascii_uppercase());
        match read_file(disk, &path, PASSWORD_BYTES_MAX) {
            Ok(content) => {
                let raw = encoding::decode(&content);
                docker_values::warn_of_escape(&variable, &raw);
                let password = docker_values::password(&variable, &raw)?;
                stated.insert(setting.to_owned(), password);
            }
            // The name is left out: a common mistake is to put the password itself into the variable.
            Err(error) if uses_tls && !stated.contains_key(setting) => {
                return Err(CliError::Other(format!(
                    "{variable} must name a file in {} that holds the password: {}",
                    directory.display(),
                    error.kind()
                )));
            }
            Err(_) => {}
        }
    }
    Ok(())
}

fn uses_tls(stated: &Props) -> bool {
    let has = |key: &str, text: &str| stated.get(key).is_some_and(|value| value.contains(text));
    let map = stated.get("listener.security.protocol.map").map_or("", String::as_str);
    let mapped_to_tls = map.split(',').filter_map(|entry| entry.split_once(':'));
    let mapped_to_tls = mapped_to_tls.filter(|(_, protocol)| protocol.contains("SSL"));
    let mut names =
        mapped_to_tls.map(|(name, _)| name.trim()).chain(["SSL"]).map(|name| format!("{name}://"));
    names.any(|name| has("listeners", &name) || has("advertised.listeners", &name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;
    use crate::env::Env;
    use crate::env::disk::replace_file;

    #[test]
    fn file_names_become_locations_and_passwords() {
        let (disk, dir) = (Env::os().disk, tempfile::tempdir().expect("a directory"));
        replace_file(&*disk, &dir.path().join("creds"), b"\xEF\xBB\xBF change\\it\r\n").expect("written");
        let mut stated = props(&[("ssl.keystore.filename", "node.jks"), ("ssl.key.credentials", "creds")]);
        expand(&*disk, dir.path(), &mut stated).expect("expanded");
        let location = dir.path().join("node.jks").display().to_string();
        assert_eq!(stated, props(&[("ssl.keystore.location", &location), ("ssl.key.password", "changeit")]));
    }

    #[test]
    fn a_missing_file_leaves_an_explicit_setting_in_place() {
        let (disk, dir) = (Env::os().disk, tempfile::tempdir().expect("a directory"));
        let explicit = props(&[
            ("listeners", "OUT://:9092"),
            ("listener.security.protocol.map", "OUT:SSL"),
            ("ssl.keystore.location", "/certs/node.jks"),
            ("ssl.key.password", "secret"),
        ]);
        let mut stated = props(&[("ssl.keystore.filename", "node.jks"), ("ssl.key.credentials", "creds")]);
        stated.extend(explicit.clone());
        expand(&*disk, dir.path(), &mut stated).expect("expanded");
        assert_eq!(stated, explicit);
    }

    #[test]
    fn a_missing_password_file_stops_only_a_node_with_tls() {
        let (disk, dir) = (Env::os().disk, tempfile::tempdir().expect("a directory"));
        let expanded = |map| {
            let mut stated = props(&[
                ("listeners", "OUT://:9092"),
                ("listener.security.protocol.map", map),
                ("ssl.key.credentials", "marked-secret"),
            ]);
            expand(&*disk, dir.path(), &mut stated).map_err(|error| error.to_string())
        };
        assert_eq!(expanded("OUT:PLAINTEXT,SSL:SSL"), Ok(()));
        let error = expanded("OUT:SASL_SSL").expect_err("no file");
        assert!(error.contains("KAFKA_SSL_KEY_CREDENTIALS") && !error.contains("marked-secret"), "{error}");
    }
}
