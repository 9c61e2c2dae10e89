//! Where a command finds its cluster: flags, a client properties file, a named profile, or the environment.

use std::path::PathBuf;

use crate::admin::{AdminError, ClientSettings};
use crate::cli::{Environment, read_properties};
use crate::config::{Props, system_properties};
use crate::env::Env;

const DEFAULT_PROFILE: &str = "default";

#[derive(clap::Args, Clone, Default)]
pub(in crate::cli) struct ConnectionArgs {
    /// Brokers to connect to, separated by commas; also $OTTLA_BOOTSTRAP_SERVER [default: localhost:9092]
    #[arg(short = 'b', long, visible_alias = "brokers", global = true, value_name = "HOST:PORT")]
    #[arg(overrides_with = "bootstrap_server")]
    pub(in crate::cli) bootstrap_server: Option<String>,
    /// A client properties file with TLS and SASL settings
    #[arg(long, global = true, value_name = "FILE", conflicts_with = "profile")]
    #[arg(overrides_with = "command_config")]
    pub(in crate::cli) command_config: Option<PathBuf>,
    /// Read the client properties from ~/.config/ottla/NAME.properties; also $OTTLA_PROFILE
    #[arg(long, global = true, value_name = "NAME", overrides_with = "profile")]
    pub(in crate::cli) profile: Option<String>,
    /// A client property, which overrides the file
    #[arg(short = 'X', long, global = true, value_name = "KEY=VALUE")]
    pub(in crate::cli) command_property: Vec<String>,
    /// How long an operation may take [default: 30000]
    #[arg(long, global = true, value_name = "MS", value_parser = super::values::millis::<u32>)]
    #[arg(overrides_with = "api_timeout_ms")]
    pub(in crate::cli) api_timeout_ms: Option<u32>,
    /// Kafka's tools know neither profiles nor ottla's variables.
    #[arg(skip)]
    pub(in crate::cli) ignores_environment: bool,
    /// Kafka's tools retry while no bootstrap server is reachable.
    #[arg(skip)]
    pub(in crate::cli) waits_for_broker: bool,
    /// Set for the settings of a schema registry that the command line names.
    #[arg(skip)]
    pub(in crate::cli) skips_default_profile: bool,
    /// Set by `login` and `logout`, whose profile need not exist.
    #[arg(skip)]
    pub(in crate::cli) allows_new_profile: bool,
}

/// A named file of client properties.
pub(super) struct Profile {
    pub(super) name: String,
    pub(super) path: PathBuf,
}

impl Profile {
    pub(super) fn is_default(&self) -> bool {
        self.name == DEFAULT_PROFILE
    }

    /// The tokens have a file of their own, so that a refresh does not rewrite what the user has written.
    pub(super) fn token_path(&self) -> PathBuf {
        self.path.with_extension("token")
    }
}

impl ConnectionArgs {
    /// Whether the command line itself names a cluster.
    pub(super) fn names_cluster(&self) -> bool {
        self.names_servers() || self.command_config.is_some() || self.profile.is_some()
    }

    fn names_servers(&self) -> bool {
        self.bootstrap_server.is_some()
            || self.command_property.iter().any(|it| it.trim_start().starts_with("bootstrap.servers"))
    }

    /// The profile that `login` and `logout` work on.
    pub(super) fn profile(&self, environment: &Environment) -> Result<Profile, AdminError> {
        if self.command_config.is_some() {
            return Err(AdminError::Usage(
                "A login is kept in a profile. Use --profile instead of --command-config".to_owned(),
            ));
        }
        let name = self
            .profile
            .as_deref()
            .or(self.variable(environment, "OTTLA_PROFILE"))
            .unwrap_or(DEFAULT_PROFILE);
        let path = self.profile_path(environment, name);
        let path =
            path.ok_or_else(|| AdminError::Usage("Set HOME or XDG_CONFIG_HOME for the profiles".to_owned()))?;
        Ok(Profile { name: name.to_owned(), path })
    }

    /// The same arguments with `profile` named, also if it is the default one or does not exist.
    pub(super) fn of_login(&self, profile: &Profile) -> ConnectionArgs {
        ConnectionArgs { profile: Some(profile.name.clone()), allows_new_profile: true, ..self.clone() }
    }

    /// The client properties that `-X` and `-b` set.
    pub(super) fn overrides(&self) -> Result<Props, AdminError> {
        let mut overrides = Props::new();
        for text in &self.command_property {
            let invalid = || {
                AdminError::Usage(format!(
                    "Invalid client property {}: use KEY=VALUE",
                    crate::cli::without_value(text)
                ))
            };
            let (key, value) = text.split_once('=').ok_or_else(invalid)?;
            overrides.insert(key.trim().to_owned(), value.to_owned());
        }
        overrides
            .extend(self.bootstrap_server.clone().map(|servers| ("bootstrap.servers".to_owned(), servers)));
        Ok(overrides)
    }

    pub(in crate::cli) fn settings(
        &self,
        env: &Env,
        environment: &Environment,
    ) -> Result<ClientSettings, AdminError> {
        let mut overrides = self.overrides()?;
        overrides.extend(self.api_timeout_ms.map(|ms| ("default.api.timeout.ms".to_owned(), ms.to_string())));
        let path = self.file(env, environment)?;
        let mut props = read_properties(env, path.as_deref(), overrides, environment)
            .map_err(|error| AdminError::Usage(error.to_string()))?;
        if props.contains_key("oidc.issuer")
            && (path.is_some() || self.allows_new_profile)
            && let Ok(profile) = self.profile(environment)
        {
            props.insert("oidc.token.file".to_owned(), profile.token_path().display().to_string());
        }
        // A file that is named on the command line takes precedence over the environment.
        let is_named =
            self.bootstrap_server.is_some() || self.command_config.is_some() || self.profile.is_some();
        if let Some(servers) = self.variable(environment, "OTTLA_BOOTSTRAP_SERVER")
            && !(is_named && props.contains_key("bootstrap.servers"))
        {
            props.insert("bootstrap.servers".to_owned(), servers.to_owned());
        }
        crate::cli::docker_addresses::set_default_server(&*env.disk, environment, &mut props);
        let system_properties =
            system_properties::parse(environment.get("KAFKA_OPTS").map_or("", String::as_str));
        Ok(ClientSettings { props, system_properties })
    }

    fn variable<'a>(&self, environment: &'a Environment, name: &str) -> Option<&'a str> {
        environment
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty() && !self.ignores_environment)
    }

    fn profile_path(&self, environment: &Environment, name: &str) -> Option<PathBuf> {
        let home = || Some(PathBuf::from(self.variable(environment, "HOME")?).join(".config"));
        let dir = self.variable(environment, "XDG_CONFIG_HOME").map(PathBuf::from).or_else(home)?;
        Some(dir.join("ottla").join(format!("{name}.properties")))
    }

    fn file(&self, env: &Env, environment: &Environment) -> Result<Option<PathBuf>, AdminError> {
        if self.command_config.is_some() {
            return Ok(self.command_config.clone());
        }
        let named = self.profile.as_deref().or(self.variable(environment, "OTTLA_PROFILE"));
        match (named, self.profile_path(environment, named.unwrap_or(DEFAULT_PROFILE))) {
            (Some(_), Some(path)) if env.disk.exists(&path) => Ok(Some(path)),
            (Some(_), _) if self.allows_new_profile => Ok(None),
            (Some(name), path) => Err(AdminError::Usage(format!(
                "The profile {name} does not exist. Put its client properties into {}",
                path.unwrap_or_else(|| "$XDG_CONFIG_HOME/ottla".into()).display()
            ))),
            // The credentials of the default profile must not be sent to another cluster.
            (None, _)
                if self.names_servers()
                    || self.skips_default_profile
                    || self.variable(environment, "OTTLA_BOOTSTRAP_SERVER").is_some() =>
            {
                Ok(None)
            }
            (None, path) => Ok(path.filter(|path| env.disk.exists(path))),
        }
    }
}
