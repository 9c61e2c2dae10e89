//! The JAAS login modules of one mechanism on one listener.
//!
//! As in Kafka, the first of these applies: `listener.name.<listener>.<mechanism>.sasl.jaas.config`, the section `<listener>.KafkaServer` of
//! the JAAS file, its section `KafkaServer`. A module's class name only selects built-in behaviour; nothing is loaded.

pub(super) mod syntax;

use std::path::PathBuf;
use std::sync::Arc;

use self::syntax::ModuleEntry;
use super::mechanism::{JaasOptions, quoted};
use super::secret::Secret;
use crate::config::Layers;
use crate::env::{Env, disk};
use crate::security::{ListenerConfig, SecurityConfigError};
use crate::types::CollectBTree;

/// The system property that names the JAAS file.
const FILE_PROPERTY: &str = "java.security.auth.login.config";
const FILE_BYTES_MAX: u64 = 16 << 20;
const SERVER_SECTION: &str = "KafkaServer";

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum ModuleKind {
    Plain,
    Scram,
    OAuthBearer,
    Kerberos,
}

impl ModuleKind {
    fn class(self) -> &'static str {
        match self {
            ModuleKind::Plain => "org.apache.kafka.common.security.plain.PlainLoginModule",
            ModuleKind::Scram => "org.apache.kafka.common.security.scram.ScramLoginModule",
            ModuleKind::OAuthBearer => "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
            ModuleKind::Kerberos => "com.sun.security.auth.module.Krb5LoginModule",
        }
    }
}

struct LoginModule {
    kind: ModuleKind,
    options: JaasOptions,
}

impl LoginModule {
    fn new(entry: ModuleEntry) -> Result<LoginModule, String> {
        let kinds = [ModuleKind::Plain, ModuleKind::Scram, ModuleKind::OAuthBearer, ModuleKind::Kerberos];
        let class = entry.class.trim();
        let Some(kind) = kinds.into_iter().find(|kind| kind.class() == class) else {
            return Err(format!(
                "line {}: the login module {} is not supported. Use PlainLoginModule, ScramLoginModule, \
                 OAuthBearerLoginModule or Krb5LoginModule with its full class name",
                entry.line,
                quoted(class)
            ));
        };
        Ok(LoginModule { kind, options: entry.options })
    }

    fn from_property(text: &str) -> Result<LoginModule, String> {
        let entries = syntax::parse_property(text).map_err(|e| e.to_string())?;
        match <[ModuleEntry; 1]>::try_from(entries) {
            Ok([entry]) => LoginModule::new(entry),
            Err(entries) => Err(format!(
                "JAAS config property contains {} login modules, should be 1 module",
                entries.len()
            )),
        }
    }
}

/// Checks a value of `sasl.jaas.config` without using it. The error quotes no option.
pub fn check_property(text: &str) -> Result<(), String> {
    LoginModule::from_property(text).map(drop)
}

/// The class and the options of a value of `sasl.jaas.config`. The error quotes no option.
pub fn parse_property(text: &str) -> Result<(&'static str, JaasOptions), String> {
    LoginModule::from_property(text).map(|module| (module.kind.class(), module.options))
}

/// What this node logs in with over PLAIN or SCRAM.
pub(super) struct Credentials {
    pub(super) username: String,
    pub(super) password: Secret,
    /// `tokenauth=true`: the name is a delegation token's id, and the password its HMAC.
    pub(super) is_token: bool,
}

pub(super) struct LoginContext {
    /// Empty if nothing is configured.
    modules: Vec<LoginModule>,
    /// The setting that an error names.
    key: String,
    /// Where the modules come from, or where they were looked for.
    origin: String,
}

impl LoginContext {
    pub(super) async fn load(
        env: &Env,
        config: &ListenerConfig,
        mechanism: &str,
    ) -> Result<LoginContext, SecurityConfigError> {
        let listener = config.listener().to_ascii_lowercase();
        let key = format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.to_ascii_lowercase());
        let mut ignored = String::new();
        match config.explicit("sasl.jaas.config") {
            Some((found, text)) if found == key => {
                let module =
                    LoginModule::from_property(text).map_err(|why| SecurityConfigError::new(&key, why))?;
                return Ok(LoginContext { modules: vec![module], key, origin: "the value".to_owned() });
            }
            Some((found, _)) => {
                tracing::warn!(
                    "Server config {found} should be prefixed with SASL mechanism name, ignoring config. Use {key}"
                );
                ignored = format!(". {found} is ignored because it lacks the listener and mechanism prefix");
            }
            None => {}
        }

        let sections = [format!("{listener}.{SERVER_SECTION}"), SERVER_SECTION.to_owned()];
        let path = config.layers().system_property(FILE_PROPERTY);
        if let Some(path) = path {
            let in_file = |why: String| SecurityConfigError::new(FILE_PROPERTY, format!("{path}: {why}"));
            let text = read(env, config.layers(), path).await.map_err(in_file)?;
            let mut file = syntax::parse_file(&text).map_err(|e| in_file(e.to_string()))?;
            // Other sections, such as ZooKeeper's `Client`, may name any module.
            for section in &sections {
                let Some(entries) = file.remove(section).filter(|entries| !entries.is_empty()) else {
                    continue;
                };
                let modules =
                    entries.into_iter().map(|entry| LoginModule::new(expanded(entry, config.layers())?));
                return Ok(LoginContext {
                    modules: modules.collect::<Result<_, _>>().map_err(in_file)?,
                    key: FILE_PROPERTY.to_owned(),
                    origin: format!("section {section} of {path}"),
                });
            }
        }
        let origin = format!(
            "Could not find a '{SERVER_SECTION}' or '{}' entry in the JAAS configuration. System property \
             '{FILE_PROPERTY}' is {}{ignored}",
            sections[0],
            path.unwrap_or("not set"),
        );
        Ok(LoginContext { modules: Vec::new(), key, origin })
    }

    /// The options of the modules of one kind. If several set a key, the first one wins.
    pub(super) fn options(&self, kind: ModuleKind) -> Result<JaasOptions, SecurityConfigError> {
        let modules = || self.modules.iter().filter(|module| module.kind == kind);
        if modules().next().is_none() {
            return Err(self.missing(kind.class()));
        }
        Ok(modules().rev().flat_map(|module| module.options.clone()).collect_btree())
    }

    /// As in Kafka, the first PLAIN or SCRAM module with a `username` supplies the login, whichever of the two mechanisms is used.
    pub(super) fn credentials(&self, kind: ModuleKind) -> Result<Credentials, SecurityConfigError> {
        let mut modules =
            self.modules.iter().filter(|m| matches!(m.kind, ModuleKind::Plain | ModuleKind::Scram));
        let credentials = modules.find(|module| module.options.contains_key("username")).and_then(|module| {
            let option = |key: &str| module.options.get(key).filter(|value| !value.is_empty());
            Some(Credentials {
                username: option("username")?.clone(),
                password: Secret::new(option("password")?),
                is_token: option("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true")),
            })
        });
        credentials.ok_or_else(|| {
            self.missing(&format!(
                "{} with the username and password for connections to other nodes",
                kind.class()
            ))
        })
    }

    /// An error about the options of a login module.
    #[cfg(feature = "gssapi")]
    pub(super) fn invalid(&self, why: &str) -> SecurityConfigError {
        SecurityConfigError::new(&self.key, format!("{}: {why}", self.origin))
    }

    fn missing(&self, what: &str) -> SecurityConfigError {
        let why = if self.modules.is_empty() {
            format!("set it to a {what}. {}", self.origin)
        } else {
            format!("{} has no {what}", self.origin)
        };
        SecurityConfigError::new(&self.key, why)
    }
}

async fn read(env: &Env, layers: &Layers, location: &str) -> Result<String, String> {
    let location = syntax::expand(location, |name| layers.system_property(name))
        .ok_or("the path refers to a system property that KAFKA_OPTS does not set")?;
    // Java reads `==path` as "only this file", and also accepts a URL.
    let location = location.strip_prefix('=').unwrap_or(&location);
    let path =
        location.strip_prefix("file://").or_else(|| location.strip_prefix("file:")).unwrap_or(location);
    let (path, files) = (PathBuf::from(path), Arc::clone(&env.disk));
    let content = env.tasks.run_blocking(move || disk::read_file(&*files, &path, FILE_BYTES_MAX)).await;
    let content = content.ok_or("the node is shutting down")?;
    let content = content.map_err(|e| format!("the JAAS file cannot be read: {e}"))?;
    Ok(decode(&content))
}

pub(super) fn decode(content: &[u8]) -> String {
    String::from_utf8_lossy(content).trim_start_matches('\u{feff}').to_owned()
}

fn expanded(mut entry: ModuleEntry, layers: &Layers) -> Result<ModuleEntry, String> {
    for value in entry.options.values_mut().filter(|value| !value.is_empty()) {
        let text = syntax::expand(value, |name| layers.system_property(name)).filter(|text| !text.is_empty());
        *value = text.ok_or_else(|| {
            format!(
                "line {}: an option of this login module refers to a system property with ${{...}} that is empty or \
                 that KAFKA_OPTS does not set",
                entry.line
            )
        })?;
    }
    Ok(entry)
}

/// The user of a PLAIN or SCRAM `sasl.jaas.config`. A login with a delegation token has none.
pub fn username(text: &str) -> Option<String> {
    let module = LoginModule::from_property(text).ok()?;
    let is_token = module.options.get("tokenauth").is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let has_user = matches!(module.kind, ModuleKind::Plain | ModuleKind::Scram) && !is_token;
    module.options.get("username").filter(|_| has_user).cloned()
}

/// Writes a login module as the value of `sasl.jaas.config`.
pub fn property_text<'a>(class: &str, options: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let quote =
        |text: &str| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"));
    let options: Vec<String> =
        options.into_iter().map(|(key, value)| format!("{key}={}", quote(value))).collect();
    format!("{class} required {};", options.join(" "))
}

/// The first module of the `KafkaClient` section of a JAAS file, as the value of `sasl.jaas.config`.
pub fn client_property(disk: &dyn crate::env::Disk, path: &str) -> Result<Option<String>, String> {
    let content = disk::read_file(disk, path.as_ref(), FILE_BYTES_MAX).map_err(|e| e.to_string())?;
    let file = syntax::parse_file(&crate::config::encoding::decode(&content)).map_err(|e| e.to_string())?;
    let module = file.get("KafkaClient").and_then(|modules| modules.first());
    Ok(module.map(|it| property_text(&it.class, it.options.iter().map(|(key, value)| (&**key, &**value)))))
}
