//! The SASL and TLS variables of `bitnami/kafka`, translated into configuration properties and SCRAM users.
//!
//! Unlike that image, this one has no default passwords.

use std::path::{Path, PathBuf};

use super::docker_variables::non_blank;
use super::{CliError, Environment};
use crate::config::property::split_list;
use crate::config::{Props, encoding};
use crate::env::Disk;
use crate::env::disk::read_file;

/// Where Bitnami's image takes mounted configuration files and certificates from.
pub(super) const CONFIG_DIRS: [&str; 2] = ["/bitnami/kafka/config", "/opt/bitnami/kafka/config"];
const FILE_BYTES_MAX: u64 = 1 << 20;
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";

/// Variables that the image's scripts read, each also with the suffix `_FILE`.
const SCRIPT_VARIABLES: [&str; 12] = [
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_CLIENT_SASL_MECHANISM",
    "KAFKA_CLIENT_USERS",
    "KAFKA_CONTROLLER_PASSWORD",
    "KAFKA_CONTROLLER_USER",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_INITIAL_CONTROLLERS",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_SKIP_KRAFT_STORAGE_INIT",
];

/// True for a variable that Bitnami's scripts interpret, and that is therefore not a property.
pub(super) fn is_script_variable(name: &str) -> bool {
    SCRIPT_VARIABLES.contains(&name.strip_suffix("_FILE").unwrap_or(name)) || name.starts_with("KAFKA_TLS_")
}

/// True if the environment was written for Bitnami's image.
pub(super) fn is_used(environment: &Environment) -> bool {
    environment.keys().any(|name| {
        name.starts_with("KAFKA_CFG_") || name == "KAFKA_KRAFT_CLUSTER_ID" || is_script_variable(name)
    })
}

/// Bitnami's image keeps the underscore in the listener names `SASL_SSL` and `SASL_PLAINTEXT`.
pub(super) fn restore_listener_name(key: String) -> String {
    match key.strip_prefix("listener.name.sasl.") {
        Some(rest) if rest.starts_with("plaintext.") || rest.starts_with("ssl.") => {
            format!("listener.name.sasl_{rest}")
        }
        _ => key,
    }
}

/// What the SASL and TLS variables stand for.
#[derive(Default)]
pub(super) struct Security {
    /// Defaults for the node's properties.
    pub(super) server: Props,
    /// The content of `producer.properties` and `consumer.properties`, which health checks pass to the tools.
    pub(super) client: Props,
    /// The SCRAM users of a new cluster, as arguments of `--add-scram`.
    pub(super) scram_users: Vec<String>,
}

#[derive(Clone, PartialEq)]
struct User {
    name: String,
    password: String,
}

struct Listener {
    name: String,
    protocol: String,
}

/// The container's variables and files, and the properties that are set explicitly.
pub(super) struct Inputs<'a> {
    pub(super) disk: &'a dyn Disk,
    pub(super) environment: &'a Environment,
    pub(super) props: &'a Props,
}

impl Inputs<'_> {
    /// Translates the variables for the listeners that are configured.
    pub(super) fn security(&self) -> Result<Security, CliError> {
        let mut security = Security::default();
        let listeners = self.listeners();
        if listeners.iter().any(|listener| listener.protocol.ends_with("SSL")) {
            self.add_tls(&listeners, &mut security)?;
        }
        let sasl: Vec<&Listener> = listeners.iter().filter(|l| l.protocol.starts_with("SASL_")).collect();
        let sets_password = |name: &String| {
            is_script_variable(name) && name.contains("_PASSWORD") && !name.contains("CERTIFICATE")
        };
        if !sasl.is_empty() && self.environment.keys().any(sets_password) {
            self.add_sasl(&sasl, &mut security)?;
        }
        let name = non_blank(self.environment, "KAFKA_CLIENT_LISTENER_NAME").unwrap_or("CLIENT");
        if let Some(listener) = listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name)) {
            security.client.insert("security.protocol".to_owned(), listener.protocol.clone());
        }
        Ok(security)
    }

    fn list(&self, key: &str) -> Vec<String> {
        self.props.get(key).map(|text| split_list(&text.to_uppercase())).unwrap_or_default()
    }

    /// The node's listeners, and the controller listener that a broker only connects to.
    fn listeners(&self) -> Vec<Listener> {
        let endpoints = self.list("listeners");
        let mut names: Vec<String> =
            endpoints.iter().filter_map(|endpoint| Some(endpoint.split_once("://")?.0.to_owned())).collect();
        names.extend(self.list("controller.listener.names"));
        names.sort();
        names.dedup();
        let map = self.list("listener.security.protocol.map");
        let listener = |name: String| {
            let mapped =
                map.iter().filter_map(|entry| entry.split_once(':')).find(|(key, _)| key.trim() == name);
            Listener { protocol: mapped.map_or(&*name, |(_, protocol)| protocol.trim()).to_owned(), name }
        };
        names.into_iter().map(listener).collect()
    }

    /// The value of a variable, or the content of the file that `NAME_FILE` names.
    fn secret(&self, name: &str) -> Result<Option<String>, CliError> {
        match non_blank(self.environment, &format!("{name}_FILE")) {
            Some(path) => self.read(Path::new(path), &format!("{name}_FILE")).map(Some),
            None => Ok(self.environment.get(name).filter(|value| !value.is_empty()).cloned()),
        }
    }

    fn read(&self, path: &Path, what: &str) -> Result<String, CliError> {
        // The path is left out, because a common mistake is to put the password itself into the variable.
        let content = read_file(self.disk, path, FILE_BYTES_MAX)
            .map_err(|error| CliError::Other(format!("Cannot read {what}: {}", error.kind())))?;
        Ok(encoding::decode(&content).trim_end_matches(['\r', '\n']).to_owned())
    }

    fn client_users(&self) -> Result<Vec<User>, CliError> {
        let split = |text: &str| -> Vec<String> {
            text.split([',', ';', ' ', '\n']).filter(|word| !word.is_empty()).map(str::to_owned).collect()
        };
        let passwords = split(&self.secret("KAFKA_CLIENT_PASSWORDS")?.unwrap_or_default());
        let default_name = if passwords.is_empty() { "" } else { "user" };
        let names = split(self.secret("KAFKA_CLIENT_USERS")?.as_deref().unwrap_or(default_name));
        if names.len() != passwords.len() {
            return Err(CliError::Other(format!(
                "KAFKA_CLIENT_USERS has {} entries, but KAFKA_CLIENT_PASSWORDS has {}. Set one password for each user",
                names.len(),
                passwords.len()
            )));
        }
        Ok(names.into_iter().zip(passwords).map(|(name, password)| User { name, password }).collect())
    }

    /// The mechanism and the user with which nodes authenticate to each other on `listener`, if they use it.
    fn node_login(&self, listener: &Listener) -> Result<Option<(&'static str, String, User)>, CliError> {
        let inter_broker =
            [self.list("inter.broker.listener.name"), self.list("security.inter.broker.protocol")];
        let (key, prefix, default_name) = if self.list("controller.listener.names").contains(&listener.name) {
            ("sasl.mechanism.controller.protocol", "KAFKA_CONTROLLER", "controller_user")
        } else if inter_broker.concat().contains(&listener.name) {
            ("sasl.mechanism.inter.broker.protocol", "KAFKA_INTER_BROKER", "user")
        } else {
            return Ok(None);
        };
        let mechanism = self.list(key).pop().unwrap_or_else(|| "PLAIN".to_owned());
        if login_module(&mechanism).is_none() || self.props.contains_key(&jaas_key(listener, &mechanism)) {
            return Ok(None);
        }
        let name = self.secret(&format!("{prefix}_USER"))?.unwrap_or_else(|| default_name.to_owned());
        let password = self.secret(&format!("{prefix}_PASSWORD"))?.ok_or_else(|| {
            CliError::Other(format!(
                "Listener {} uses SASL, but {prefix}_PASSWORD is not set. This image has no default password",
                listener.name
            ))
        })?;
        Ok(Some((key, mechanism, User { name, password })))
    }

    fn add_sasl(&self, listeners: &[&Listener], security: &mut Security) -> Result<(), CliError> {
        let mut enabled = self.list("sasl.enabled.mechanisms");
        if enabled.is_empty() {
            enabled = ["PLAIN", "SCRAM-SHA-256", "SCRAM-SHA-512"].map(str::to_owned).into();
            security.server.insert("sasl.enabled.mechanisms".to_owned(), enabled.join(","));
        }
        let clients = self.client_users()?;
        for listener in listeners {
            let login = self.node_login(listener)?;
            let (mut mechanisms, mut accepted) = (enabled.clone(), clients.clone());
            if let Some((key, mechanism, user)) = &login {
                security.server.insert((*key).to_owned(), mechanism.clone());
                if self.list("controller.listener.names").contains(&listener.name) {
                    let key =
                        format!("listener.name.{}.sasl.enabled.mechanisms", listener.name.to_lowercase());
                    security.server.insert(key, mechanism.clone());
                    (mechanisms, accepted) = (vec![mechanism.clone()], Vec::new());
                }
                accepted.retain(|client| client.name != user.name);
                accepted.push(user.clone());
            }
            for mechanism in &mechanisms {
                let Some(module) = login_module(mechanism) else { continue };
                let own = login.as_ref().map(|(_, _, user)| login_options(user)).unwrap_or_default();
                let mut entry = format!("{module}{own}");
                for User { name, password } in &accepted {
                    if module == PLAIN_MODULE {
                        entry.push_str(&format!(" {}={}", quoted(&format!("user_{name}")), quoted(password)));
                    } else {
                        let prefix = format!("{mechanism}=[name={name},");
                        security.scram_users.retain(|other| !other.starts_with(&prefix));
                        security.scram_users.push(format!("{prefix}password={password}]"));
                    }
                }
                security.server.insert(jaas_key(listener, mechanism), entry + ";");
            }
        }
        let mechanism = non_blank(self.environment, "KAFKA_CLIENT_SASL_MECHANISM").unwrap_or(&enabled[0]);
        if let (Some(user), Some(module)) = (clients.first(), login_module(mechanism)) {
            security.client.insert("sasl.mechanism".to_owned(), mechanism.to_owned());
            security
                .client
                .insert("sasl.jaas.config".to_owned(), format!("{module}{};", login_options(user)));
        }
        Ok(())
    }

    fn certificate_file(&self, name: &str) -> Option<PathBuf> {
        CONFIG_DIRS
            .iter()
            .map(|dir| Path::new(dir).join("certs").join(name))
            .find(|path| self.disk.exists(path))
    }

    fn add_tls(&self, listeners: &[Listener], security: &mut Security) -> Result<(), CliError> {
        let kind = non_blank(self.environment, "KAFKA_TLS_TYPE").unwrap_or("JKS").to_uppercase();
        if kind != "JKS" && kind != "PEM" {
            return Err(CliError::Other("KAFKA_TLS_TYPE must be JKS or PEM".to_owned()));
        }
        let extension = kind.to_lowercase();
        // Without the image's key store, TLS is configured through ordinary properties.
        let Some(keystore) = self.certificate_file(&format!("kafka.keystore.{extension}")) else {
            return Ok(());
        };
        let truststore = non_blank(self.environment, "KAFKA_TLS_TRUSTSTORE_FILE")
            .map(PathBuf::from)
            .or_else(|| self.certificate_file(&format!("kafka.truststore.{extension}")));
        let password = self.secret("KAFKA_CERTIFICATE_PASSWORD")?;
        let mut stores = Props::new();
        let mut set =
            |key: &str, value: Option<String>| stores.extend(value.map(|value| (key.to_owned(), value)));
        set("ssl.keystore.type", Some(kind.clone()));
        set("ssl.truststore.type", Some(kind.clone()));
        set("ssl.truststore.location", truststore.map(|path| path.display().to_string()));
        set("ssl.key.password", password.clone());
        if kind == "PEM" {
            let read = |path: &Path| self.read(path, &path.display().to_string()).map(Some);
            set("ssl.keystore.certificate.chain", read(&keystore)?);
            set("ssl.keystore.key", read(&keystore.with_extension("key"))?);
        } else {
            set("ssl.keystore.location", Some(keystore.display().to_string()));
            set("ssl.keystore.password", password.clone());
            set("ssl.truststore.password", password);
        }
        security.client.extend(stores.clone());
        security.server.extend(stores);
        let client_auth = non_blank(self.environment, "KAFKA_TLS_CLIENT_AUTH").unwrap_or("required");
        security.server.insert("ssl.client.auth".to_owned(), client_auth.to_owned());
        for Listener { name, .. } in listeners {
            if let Some(value) = non_blank(self.environment, &format!("KAFKA_TLS_{name}_CLIENT_AUTH")) {
                let key = format!("listener.name.{}.ssl.client.auth", name.to_lowercase());
                security.server.insert(key, value.to_owned());
            }
        }
        Ok(())
    }
}

fn login_module(mechanism: &str) -> Option<&'static str> {
    match mechanism {
        "PLAIN" => Some(PLAIN_MODULE),
        "SCRAM-SHA-256" | "SCRAM-SHA-512" => Some(SCRAM_MODULE),
        _ => None,
    }
}

fn jaas_key(listener: &Listener, mechanism: &str) -> String {
    format!("listener.name.{}.{mechanism}.sasl.jaas.config", listener.name).to_lowercase()
}

fn login_options(user: &User) -> String {
    format!(" username={} password={}", quoted(&user.name), quoted(&user.password))
}

fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::test_props::props;
    use crate::env::Env;

    fn security(variables: &[(&str, &str)]) -> Result<Security, String> {
        let explicit = props(&[
            ("listeners", "CLIENT://:9092,CONTROLLER://:9093"),
            ("controller.listener.names", "CONTROLLER"),
            ("listener.security.protocol.map", "CLIENT:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"),
        ]);
        let inputs = Inputs { disk: &*Env::os().disk, environment: &props(variables), props: &explicit };
        inputs.security().map_err(|error| error.to_string())
    }

    #[test]
    fn client_users_cannot_log_in_to_the_controller() {
        let variables = [("KAFKA_CLIENT_PASSWORDS", "a\"b"), ("KAFKA_CONTROLLER_PASSWORD", "c")];
        let security = security(&variables).expect("valid variables");
        let entry = |listener| &security.server[&format!("listener.name.{listener}.plain.sasl.jaas.config")];
        assert_eq!(*entry("client"), format!(r#"{PLAIN_MODULE} "user_user"="a\"b";"#));
        assert!(!entry("controller").contains("user_user"), "{}", entry("controller"));
        assert_eq!(security.scram_users.len(), 2);
    }

    #[test]
    fn a_missing_password_is_an_error_that_names_the_variable() {
        let error = |variables: &[(&str, &str)]| security(variables).err().expect("an error");
        assert!(error(&[("KAFKA_CLIENT_PASSWORDS", "a")]).contains("KAFKA_CONTROLLER_PASSWORD"));
        assert!(
            error(&[("KAFKA_CLIENT_USERS", "a,b"), ("KAFKA_CLIENT_PASSWORDS", "a")])
                .contains("has 2 entries")
        );
    }
}
