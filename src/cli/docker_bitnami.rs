//! The SASL and TLS variables of `bitnami/kafka`, translated into configuration properties and SCRAM users.
//!
//! Unlike that image, this one has no default passwords.

use std::path::{Path, PathBuf};

use super::docker_variables::non_blank;
use super::{CliError, Environment, docker_values};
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
pub(super) const SCRIPT_VARIABLES: [&str; 13] = [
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
    "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS",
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

/// The mounted JAAS file, which takes the place of the entries that the variables generate.
pub(super) fn jaas_file(disk: &dyn Disk) -> Option<PathBuf> {
    CONFIG_DIRS.iter().map(|dir| Path::new(dir).join("kafka_jaas.conf")).find(|path| disk.exists(path))
}

/// Reads a file without its final line breaks. An error calls the file `what`.
pub(super) fn read_text(disk: &dyn Disk, path: &Path, what: &str) -> Result<String, CliError> {
    // The path is left out, because a common mistake is to put the password itself into the variable.
    let content = read_file(disk, path, FILE_BYTES_MAX)
        .map_err(|error| CliError::Other(format!("Cannot read {what}: {}", error.kind())))?;
    Ok(encoding::decode(&content).trim_end_matches(['\r', '\n']).to_owned())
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

impl Security {
    /// Does nothing for a mechanism other than SCRAM.
    fn add_scram_user(&mut self, mechanism: &str, User { name, password }: &User) {
        if login_module(mechanism) == Some(SCRAM_MODULE) {
            let prefix = format!("{mechanism}=[name={name},");
            self.scram_users.retain(|other| !other.starts_with(&prefix));
            self.scram_users.push(format!("{prefix}password={password}]"));
        }
    }
}

/// The property with the mechanism, the prefix of the variables and the default user for connections between nodes.
type NodeRole = (&'static str, &'static str, &'static str);
const CONTROLLER: NodeRole = ("sasl.mechanism.controller.protocol", "KAFKA_CONTROLLER", "controller_user");
const INTER_BROKER: NodeRole = ("sasl.mechanism.inter.broker.protocol", "KAFKA_INTER_BROKER", "user");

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
        let has_passwords = self.environment.keys().any(sets_password);
        let wants_scram_users = non_blank(self.environment, "KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS")
            .is_some_and(|value| matches!(value.to_lowercase().as_str(), "1" | "true" | "yes"));
        if has_passwords && (wants_scram_users || !sasl.is_empty()) {
            self.add_scram_users(&mut security)?;
        }
        if !sasl.is_empty() && (has_passwords || jaas_file(self.disk).is_some()) {
            let clients = if has_passwords { self.client_users()? } else { Vec::new() };
            self.add_sasl(&sasl, &clients, &mut security)?;
        }
        let name = non_blank(self.environment, "KAFKA_CLIENT_LISTENER_NAME").unwrap_or("CLIENT");
        if let Some(listener) = listeners.iter().find(|listener| listener.name.eq_ignore_ascii_case(name)) {
            security.client.insert("security.protocol".to_owned(), listener.protocol.clone());
        }
        Ok(security)
    }

    /// True if a listener uses TLS or SASL.
    pub(super) fn has_secured_listener(&self) -> bool {
        self.listeners()
            .iter()
            .any(|listener| listener.protocol == "SSL" || listener.protocol.starts_with("SASL_"))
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

    /// The value of a variable. Fails if there is none because the file of `NAME_FILE` is unreadable.
    fn secret(&self, name: &str) -> Result<Option<String>, CliError> {
        if let Some(value) = self.environment.get(name).filter(|value| !value.is_empty()) {
            return Ok(Some(value.clone()));
        }
        let variable = format!("{name}_FILE");
        non_blank(self.environment, &variable)
            .map(|path| read_text(self.disk, Path::new(path), &variable))
            .transpose()
    }

    fn client_users(&self) -> Result<Vec<User>, CliError> {
        let split = |text: &str| -> Vec<String> {
            text.split([',', ';', ' ', '\t', '\r', '\n'])
                .filter(|word| !word.is_empty())
                .map(str::to_owned)
                .collect()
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

    fn enabled_mechanisms(&self) -> Vec<String> {
        let enabled = self.list("sasl.enabled.mechanisms");
        if enabled.is_empty() { split_list("PLAIN,SCRAM-SHA-256,SCRAM-SHA-512") } else { enabled }
    }

    fn node_user(&self, (_, prefix, default_name): NodeRole) -> Result<Option<User>, CliError> {
        let name = self.secret(&format!("{prefix}_USER"))?.unwrap_or_else(|| default_name.to_owned());
        Ok(self.secret(&format!("{prefix}_PASSWORD"))?.map(|password| User { name, password }))
    }

    /// The users do not depend on the node's listeners or JAAS entries, because a controller creates them for the whole cluster.
    fn add_scram_users(&self, security: &mut Security) -> Result<(), CliError> {
        for user in self.client_users()? {
            for mechanism in self.enabled_mechanisms() {
                security.add_scram_user(&mechanism, &user);
            }
        }
        for role in [INTER_BROKER, CONTROLLER] {
            if let Some(mechanism) = self.list(role.0).pop().filter(|name| name.starts_with("SCRAM"))
                && let Some(user) = self.node_user(role)?
            {
                security.add_scram_user(&mechanism, &user);
            }
        }
        Ok(())
    }

    /// The role and the mechanism with which nodes authenticate to each other on `listener`, if they use it with a password.
    fn node_login(&self, listener: &Listener) -> Option<(NodeRole, String)> {
        let inter_broker =
            [self.list("inter.broker.listener.name"), self.list("security.inter.broker.protocol")];
        let role = if self.list("controller.listener.names").contains(&listener.name) {
            CONTROLLER
        } else if inter_broker.concat().contains(&listener.name) {
            INTER_BROKER
        } else {
            return None;
        };
        let mechanism = self.list(role.0).pop().unwrap_or_else(|| "PLAIN".to_owned());
        login_module(&mechanism).is_some().then_some((role, mechanism))
    }

    fn add_sasl(
        &self,
        listeners: &[&Listener],
        clients: &[User],
        security: &mut Security,
    ) -> Result<(), CliError> {
        let enabled = self.enabled_mechanisms();
        security.server.insert("sasl.enabled.mechanisms".to_owned(), enabled.join(","));
        let has_jaas_file = jaas_file(self.disk).is_some();
        for listener in listeners {
            let (mut mechanisms, mut accepted, mut own) = (enabled.clone(), clients.to_vec(), None);
            if let Some((role, mechanism)) = self.node_login(listener) {
                let (key, prefix, _) = role;
                security.server.insert(key.to_owned(), mechanism.clone());
                if role == CONTROLLER {
                    let key =
                        format!("listener.name.{}.sasl.enabled.mechanisms", listener.name.to_lowercase());
                    security.server.insert(key, mechanism.clone());
                    (mechanisms, accepted) = (vec![mechanism.clone()], Vec::new());
                }
                if !has_jaas_file && !self.props.contains_key(&jaas_key(listener, &mechanism)) {
                    let user = self.node_user(role)?.ok_or_else(|| {
                        CliError::Other(format!(
                            "Listener {} uses SASL, but {prefix}_PASSWORD is not set. This image has no default password",
                            listener.name
                        ))
                    })?;
                    accepted.retain(|client| client.name != user.name);
                    accepted.push(user.clone());
                    own = Some(user);
                }
            }
            if has_jaas_file {
                continue;
            }
            for mechanism in &mechanisms {
                let Some(module) = login_module(mechanism) else { continue };
                let mut entry = module.to_owned();
                if let Some(user) = &own {
                    entry.push_str(&login_options(module, user)?);
                    security.add_scram_user(mechanism, user);
                }
                if module == PLAIN_MODULE {
                    for user in &accepted {
                        let option = quoted(&format!("user_{}", user.name));
                        entry.push_str(&format!(" {option}={}", plain_password(user)?));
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
                .insert("sasl.jaas.config".to_owned(), format!("{module}{};", login_options(module, user)?));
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
        self.add_client_auth(listeners, security);
        // Without the image's key store, its defaults do not apply, but a variable that restricts the clients still does.
        let Some(keystore) = self.certificate_file(&format!("kafka.keystore.{extension}")) else {
            return self.add_named_truststore(&kind, security);
        };
        let truststore = non_blank(self.environment, "KAFKA_TLS_TRUSTSTORE_FILE")
            .map(PathBuf::from)
            .or_else(|| self.certificate_file(&format!("kafka.truststore.{extension}")));
        let password = self.certificate_password()?;
        let mut stores = Props::new();
        let mut set =
            |key: &str, value: Option<String>| stores.extend(value.map(|value| (key.to_owned(), value)));
        set("ssl.keystore.type", Some(kind.clone()));
        set("ssl.truststore.type", Some(kind.clone()));
        set("ssl.truststore.location", truststore.map(|path| path.display().to_string()));
        set("ssl.key.password", password.clone());
        if kind == "PEM" {
            let read = |path: &Path| read_text(self.disk, path, &path.display().to_string()).map(Some);
            set("ssl.keystore.certificate.chain", read(&keystore)?);
            set("ssl.keystore.key", read(&keystore.with_extension("key"))?);
        } else {
            set("ssl.keystore.location", Some(keystore.display().to_string()));
            set("ssl.keystore.password", password.clone());
            set("ssl.truststore.password", password);
        }
        security.client.extend(stores.clone());
        security.server.extend(stores);
        security.server.entry("ssl.client.auth".to_owned()).or_insert_with(|| "required".to_owned());
        Ok(())
    }

    fn certificate_password(&self) -> Result<Option<String>, CliError> {
        self.secret("KAFKA_CERTIFICATE_PASSWORD")?
            .map(|raw| docker_values::password("KAFKA_CERTIFICATE_PASSWORD", &raw))
            .transpose()
    }

    /// Applies `KAFKA_TLS_TRUSTSTORE_FILE` unless the properties have a trust store, so that the system's CAs are not trusted instead.
    fn add_named_truststore(&self, kind: &str, security: &mut Security) -> Result<(), CliError> {
        let Some(path) = non_blank(self.environment, "KAFKA_TLS_TRUSTSTORE_FILE") else { return Ok(()) };
        if self.props.contains_key("ssl.truststore.location")
            || self.props.contains_key("ssl.truststore.certificates")
        {
            return Ok(());
        }
        security.server.insert("ssl.truststore.type".to_owned(), kind.to_owned());
        security.server.insert("ssl.truststore.location".to_owned(), path.to_owned());
        if kind == "JKS"
            && let Some(password) = self.certificate_password()?
        {
            security.server.insert("ssl.truststore.password".to_owned(), password);
        }
        Ok(())
    }

    fn add_client_auth(&self, listeners: &[Listener], security: &mut Security) {
        if let Some(value) = non_blank(self.environment, "KAFKA_TLS_CLIENT_AUTH") {
            security.server.insert("ssl.client.auth".to_owned(), value.to_owned());
        }
        for Listener { name, .. } in listeners {
            if let Some(value) = non_blank(self.environment, &format!("KAFKA_TLS_{name}_CLIENT_AUTH")) {
                let key = format!("listener.name.{}.ssl.client.auth", name.to_lowercase());
                security.server.insert(key, value.to_owned());
            }
        }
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

fn login_options(module: &str, user: &User) -> Result<String, CliError> {
    let password = if module == PLAIN_MODULE { plain_password(user)? } else { quoted(&user.password) };
    Ok(format!(" username={} password={password}", quoted(&user.name)))
}

/// Bitnami's image puts a PLAIN password into a JAAS string in a properties file, so the escapes of both formats apply.
fn plain_password(user: &User) -> Result<String, CliError> {
    let source = format!("The password of user {}", user.name);
    let raw = format!("\"{}\"", user.password.trim_end_matches(['\r', '\n']));
    let text = docker_values::password(&source, &raw)?;
    let unescaped = text.replace(r"\\", "").replace("\\\"", "");
    let is_one_string =
        unescaped.ends_with('"') && unescaped.matches('"').count() == 2 && !text.contains(['\r', '\n']);
    // A password that would break the entry is taken literally.
    Ok(if is_one_string { text } else { quoted(&user.password) })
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
    fn plain_passwords_are_unescaped_unless_that_breaks_the_entry() {
        for (raw, expected) in [(r"a\$b", r#""a$b""#), (r#"a\\"b"#, r#""a\"b""#), (r"a\\", r#""a\\\\""#)] {
            let user = User { name: "alice".to_owned(), password: raw.to_owned() };
            assert_eq!(plain_password(&user).expect("a password"), expected);
        }
    }

    #[test]
    fn the_inter_broker_scram_user_needs_no_generated_jaas_entry() {
        let environment =
            props(&[("KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS", "true"), ("KAFKA_INTER_BROKER_PASSWORD", "p")]);
        for listeners in ["SASL_PLAINTEXT://:9092", "CONTROLLER://:9093"] {
            let explicit = props(&[
                ("listeners", listeners),
                ("inter.broker.listener.name", "SASL_PLAINTEXT"),
                ("sasl.mechanism.inter.broker.protocol", "SCRAM-SHA-512"),
                ("listener.name.sasl_plaintext.scram-sha-512.sasl.jaas.config", "mounted"),
            ]);
            let inputs = Inputs { disk: &*Env::os().disk, environment: &environment, props: &explicit };
            let users = inputs.security().expect("valid variables").scram_users;
            assert_eq!(users, ["SCRAM-SHA-512=[name=user,password=p]"]);
        }
    }

    #[test]
    fn tls_variables_apply_to_a_key_store_from_the_properties() {
        let explicit = props(&[("listeners", "SSL://:9092"), ("ssl.keystore.location", "/certs/node.jks")]);
        let server = |variables: &[(&str, &str)]| {
            let inputs = Inputs { disk: &*Env::os().disk, environment: &props(variables), props: &explicit };
            inputs.security().expect("valid variables").server
        };
        assert_eq!(server(&[]), Props::new());
        let variables = [
            ("KAFKA_TLS_CLIENT_AUTH", "requested"),
            ("KAFKA_TLS_SSL_CLIENT_AUTH", "required"),
            ("KAFKA_TLS_TRUSTSTORE_FILE", "/certs/ca.jks"),
            ("KAFKA_CERTIFICATE_PASSWORD", "secret"),
        ];
        let expected = props(&[
            ("ssl.client.auth", "requested"),
            ("listener.name.ssl.ssl.client.auth", "required"),
            ("ssl.truststore.type", "JKS"),
            ("ssl.truststore.location", "/certs/ca.jks"),
            ("ssl.truststore.password", "secret"),
        ]);
        assert_eq!(server(&variables), expected);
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
