//! `ottla docker-start`: runs a node that is configured like `apache/kafka`, `confluentinc/cp-kafka` or `bitnami/kafka`.
//!
//! Properties come from the image's defaults, a mounted `server.properties`, `KAFKA_…` variables and `KEY=VALUE` arguments. Later
//! sources override earlier ones, except as `docker_precedence` decides. New directories are formatted at the first start.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use clap::Args;

use super::docker_addresses::{self, ConsoleLocation};
use super::docker_precedence::MountedFile;
use super::docker_variables::non_blank;
use super::docker_volumes::{Backing, Mounts, choose_log_dir, is_present, keep_data};
use super::format::java_date;
use super::start::{self, Announcement, Bootstrap};
use super::{
    CliError, Environment, docker_bitnami, docker_environment, docker_precedence, docker_secrets,
    docker_variables, read_with_provider_values,
};
use crate::config::directories::MetaProperties;
use crate::config::endpoint::split_host_port;
use crate::config::property::split_list;
use crate::config::{Props, ProviderValues, Setup, file};
use crate::env::disk::replace_secret_file;
use crate::env::{Disk, Env};

/// The command of `apache/kafka`. Called by this name, the binary runs `docker-start`.
pub(super) const CALLED: &str = "/etc/kafka/docker/run";
/// Where `apache/kafka` takes a mounted configuration file from.
const MOUNTED: &str = "/mnt/shared/config/server.properties";
/// The default cluster ID of `apache/kafka`.
const CLUSTER_ID: &str = "5L6g3nShT-eMCtK--X86sw";
/// The image sets this variable to the default of `http.listener`. Outside the image, `docker-start` opens no HTTP port by default.
pub(super) const IMAGE_HTTP_LISTENER: &str = "OTTLA_IMAGE_HTTP_LISTENER";
/// A node with none of these properties is a single node on localhost:9092.
const IDENTITY_KEYS: [&str; 6] = [
    "process.roles",
    "node.id",
    "broker.id",
    "controller.quorum.voters",
    "controller.quorum.bootstrap.servers",
    "zookeeper.connect",
];
const GENERATED_COMMENT: &str = "Generated from the container's environment";
const SINGLE_NODE: [(&str, &str); 7] = [
    ("process.roles", "broker,controller"),
    ("node.id", "1"),
    ("controller.quorum.voters", "1@localhost:9093"),
    ("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093"),
    ("advertised.listeners", "PLAINTEXT://localhost:9092"),
    ("inter.broker.listener.name", "PLAINTEXT"),
    ("controller.listener.names", "CONTROLLER"),
];
/// The values of Kafka's packaged `server.properties`. They apply to the single node, and to every node in Bitnami's image.
const PACKAGED: [(&str, &str); 8] = [
    ("num.partitions", "1"),
    ("num.recovery.threads.per.data.dir", "2"),
    ("offsets.topic.replication.factor", "1"),
    ("transaction.state.log.replication.factor", "1"),
    ("transaction.state.log.min.isr", "1"),
    ("share.coordinator.state.topic.replication.factor", "1"),
    ("share.coordinator.state.topic.min.isr", "1"),
    ("log.retention.hours", "168"),
];

/// The arguments of `ottla docker-start`.
#[derive(Args, Clone, Debug, Default)]
pub struct DockerStartArgs {
    /// Variables that override the environment, such as KAFKA_NODE_ID=2
    #[arg(value_name = "KEY=VALUE")]
    pub variables: Vec<String>,
}

/// Runs a node until it receives a signal to stop.
pub(super) fn run(
    env: &Env,
    args: &DockerStartArgs,
    environment: &Environment,
) -> Result<ExitCode, CliError> {
    let environment = with_arguments(args, environment)?;
    super::logging::init(None, &environment, Arc::clone(&env.clock)).map_err(CliError::Other)?;
    let config = ContainerConfig::new(env, &environment, &config_file(&*env.disk, &environment)?)?;
    config.write_client_files(env);
    let may_be_ephemeral = config.chose_log_dir || environment.contains_key(IMAGE_HTTP_LISTENER);
    let setup = config.into_setup(env)?;
    docker_addresses::record_listeners(&*env.disk, &environment, &setup.config);
    let mounts = Mounts::read(&*env.disk);
    let is_ephemeral = setup.log_directories.iter().any(|dir| mounts.backing(&dir.path) != Backing::Volume);
    let announcement = Announcement {
        is_ephemeral: may_be_ephemeral && is_ephemeral,
        // Testcontainers for Python waits for the first line in KRaft mode, and for the second otherwise.
        ready_lines: vec![
            "Kafka Server started".to_owned(),
            format!("[KafkaServer id={}] started", setup.config.node_id),
        ],
        console: ConsoleLocation::new(&environment),
        development_port: None,
    };
    start::run_node(env, &setup, &announcement)
}

/// `ottla docker-configure`: writes the properties that `docker-start` would use to `path`.
pub(super) fn configure(env: &Env, path: &Path, environment: &Environment) -> Result<ExitCode, CliError> {
    super::logging::init(None, environment, Arc::clone(&env.clock)).map_err(CliError::Other)?;
    let config = ContainerConfig::new(env, environment, &config_file(&*env.disk, environment)?)?;
    for warning in &config.warnings {
        tracing::warn!("{warning}");
    }
    config.write_client_files(env);
    let comment = if config.is_file_only { docker_precedence::FILE_ONLY_COMMENT } else { GENERATED_COMMENT };
    write_properties(env, path, &config.props, comment)?;
    Ok(ExitCode::SUCCESS)
}

/// Prepares a node from the environment and from the configuration file at `mounted`, if that exists.
pub fn prepare(env: &Env, environment: &Environment, mounted: &Path) -> Result<Setup, CliError> {
    ContainerConfig::new(env, environment, mounted)?.into_setup(env)
}

fn with_arguments(args: &DockerStartArgs, environment: &Environment) -> Result<Environment, CliError> {
    let mut environment = environment.clone();
    for text in &args.variables {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            CliError::Other(format!("Invalid argument {}: expected KEY=VALUE", super::without_value(text)))
        })?;
        environment.insert(key.to_owned(), value.to_owned());
        environment.entry(docker_precedence::ARGUMENT_NAMES.to_owned()).or_default().extend([" ", key]);
    }
    Ok(environment)
}

/// Returns the path of the configuration file, which exists only if one is mounted.
fn config_file(disk: &dyn Disk, environment: &Environment) -> Result<PathBuf, CliError> {
    if let Some(path) = non_blank(environment, "OTTLA_CONFIG_FILE").map(PathBuf::from) {
        return match disk.metadata(&path) {
            Ok(_) => Ok(path),
            Err(error) => {
                Err(CliError::Other(format!("Cannot read OTTLA_CONFIG_FILE {}: {error}", path.display())))
            }
        };
    }
    let bitnami = docker_bitnami::CONFIG_DIRS.map(|dir| Path::new(dir).join("server.properties"));
    for path in [PathBuf::from(MOUNTED)].into_iter().chain(bitnami) {
        let unreadable = |error| CliError::Other(format!("Cannot read {}: {error}", path.display()));
        if is_present(disk, &path).map_err(unreadable)? {
            return Ok(path);
        }
    }
    Ok(MOUNTED.into())
}

/// The properties of `mounted`, overridden by `variables`.
fn merge_properties(
    env: &Env,
    mounted: Option<&MountedFile<'_>>,
    variables: Props,
    environment: &Environment,
) -> Result<(Props, ProviderValues), CliError> {
    let mut props = mounted.and_then(|it| it.props.clone()).unwrap_or_default();
    props.extend(variables);
    // Only an invalid file is read again, to report its error.
    let invalid = mounted.filter(|it| it.props.is_none()).map(|it| it.path);
    read_with_provider_values(env, invalid, props, environment)
}

fn write_properties(env: &Env, path: &Path, props: &Props, comment: &str) -> Result<(), CliError> {
    let text = file::write(props, comment, &java_date(env.clock.now()));
    replace_secret_file(&*env.disk, path, text.as_bytes())
        .map_err(|error| CliError::Other(format!("Cannot write {}: {error}", path.display())))
}

/// A container's configuration, with the image's defaults applied.
struct ContainerConfig {
    props: Props,
    provided: ProviderValues,
    /// The result of [`docker_environment::resolve`].
    environment: Environment,
    security: docker_bitnami::Security,
    /// True if the configuration names no log directory.
    chose_log_dir: bool,
    /// True if the mounted file replaces the variables, as in Bitnami's image.
    is_file_only: bool,
    warnings: Vec<String>,
}

impl ContainerConfig {
    fn new(env: &Env, given: &Environment, mounted: &Path) -> Result<ContainerConfig, CliError> {
        let disk = &*env.disk;
        let mut warnings = Vec::new();
        let environment = docker_environment::resolve(disk, given, &mut warnings);
        docker_variables::warn_of_escapes(&environment);
        let (replaced, rest) = docker_precedence::split(&environment);
        let names = docker_environment::given_names(given, &replaced).join(", ");
        let mounted = &MountedFile::read(disk, mounted);
        let build = |only: Option<&Environment>| {
            ContainerConfig::build(env, given, &environment, only, mounted, warnings.clone())
        };
        let path = mounted.path.display();
        let ignoring = |mut alone: ContainerConfig| {
            if !names.is_empty() {
                alone.warnings.push(format!(
                    "Ignoring {names}: as in bitnami/kafka, the mounted {path} replaces these variables. Set the properties in the file."
                ));
            }
            alone
        };
        if mounted.is_file_only_copy {
            return build(Some(&rest)).map(ignoring);
        }
        let is_bitnami_file = docker_precedence::is_bitnami_file(given, mounted.path);
        let Some(in_file) = mounted.props.as_ref().filter(|props| is_bitnami_file && !props.is_empty())
        else {
            return build(None);
        };
        // A file that fails without the variables is no error for a node that keeps them.
        let alone = build(Some(&rest));
        let merged = build(None);
        let alone_props = alone.as_ref().ok().map(|config| &config.props);
        let merged_props = merged.as_ref().ok().map(|config| &config.props);
        if docker_precedence::stays_file_only(disk, merged_props, alone_props) {
            return alone.map(ignoring);
        }
        let mut merged = merged?;
        let may_join = may_join_cluster(&merged.props);
        let reason = docker_precedence::reason_to_override(
            disk,
            &replaced,
            in_file,
            &merged.props,
            alone_props,
            may_join,
        );
        let Some(reason) = reason else { return alone.map(ignoring) };
        if !names.is_empty() {
            merged.warnings.push(format!(
                "Unlike in bitnami/kafka, variables override {path}, because {reason}: {names}. Move the settings that you need \
                 into the file, and remove the variables."
            ));
        }
        Ok(merged)
    }

    /// `environment` is the resolved form of `given`. If `only` is set, no other variables set properties.
    fn build(
        env: &Env,
        given: &Environment,
        environment: &Environment,
        only: Option<&Environment>,
        mounted: &MountedFile<'_>,
        mut warnings: Vec<String>,
    ) -> Result<ContainerConfig, CliError> {
        let disk = &*env.disk;
        let is_file_only = only.is_some();
        let mut variables = docker_variables::properties(only.unwrap_or(environment), &mut warnings)?;
        docker_secrets::expand(disk, Path::new(docker_secrets::DIRECTORY), &mut variables)?;
        // As in apache/kafka, an empty file leaves the defaults in place.
        let has_file = mounted.props.as_ref().map_or_else(|| disk.exists(mounted.path), |it| !it.is_empty());
        let file = has_file.then_some(mounted);
        let is_single_node = file.is_none() && !IDENTITY_KEYS.iter().any(|key| variables.contains_key(*key));
        let is_bitnami = docker_bitnami::is_used(environment);
        let (explicit, provided) = merge_properties(env, file, variables, environment)?;
        let mut props = explicit.clone();
        if is_single_node {
            set_defaults(&mut props, SINGLE_NODE.into_iter().chain(PACKAGED));
            start::advertise_here(&mut props, &explicit);
        } else if is_bitnami && file.is_none() {
            set_bitnami_defaults(&mut props, &mut warnings);
        }
        derive_listeners(&mut props);
        derive_voters(&mut props);
        let security = match is_bitnami {
            true => docker_bitnami::Inputs { disk, environment, props: &props }.security()?,
            false => docker_bitnami::Security::default(),
        };
        set_defaults(&mut props, security.server.iter().map(|(key, value)| (key.as_str(), value.as_str())));
        if let Some(address) = non_blank(environment, IMAGE_HTTP_LISTENER) {
            // Containers that share a network namespace compete for the port.
            set_defaults(&mut props, [("http.listener", address), ("http.listener.fallback", "true")]);
        }
        let chose_log_dir = !props.contains_key("log.dirs") && !props.contains_key("log.dir");
        let fallback = if is_single_node { "/tmp/kraft-combined-logs" } else { "/tmp/kafka-logs" };
        if chose_log_dir {
            let dir = choose_log_dir(disk, &Mounts::read(disk), fallback, &mut warnings)?;
            props.insert("log.dir".to_owned(), dir);
        }
        // Release 0.2.0 ignores these two variables, so a volume may have its data elsewhere.
        let is_linked = given.contains_key("KAFKA_MOUNTED_CONF_DIR")
            && !given.contains_key("OTTLA_CONFIG_FILE")
            && mounted.path.starts_with(docker_bitnami::CONFIG_DIRS[1]);
        if !is_file_only && (is_linked || given.contains_key("KAFKA_LOGS_DIRS")) {
            let variable = if is_linked { "KAFKA_MOUNTED_CONF_DIR" } else { "KAFKA_LOGS_DIRS" };
            let plain = docker_variables::properties(given, &mut Vec::new())?;
            let (without, _) = merge_properties(env, file.filter(|_| !is_linked), plain, given)?;
            keep_data(disk, variable, fallback, without, &mut props, &mut warnings)?;
        }
        Ok(ContainerConfig {
            props,
            provided,
            environment: environment.clone(),
            security,
            chose_log_dir,
            is_file_only,
            warnings,
        })
    }

    /// Writes the client properties that Bitnami's image provides, unless they are mounted.
    fn write_client_files(&self, env: &Env) {
        let [_, dir] = docker_bitnami::CONFIG_DIRS.map(Path::new);
        let is_placeholder = |path: &PathBuf| env.disk.metadata(path).is_ok_and(|file| file.len == 0);
        let paths = ["producer.properties", "consumer.properties"].map(|name| dir.join(name));
        for path in paths.into_iter().filter(|path| !self.security.client.is_empty() && is_placeholder(path))
        {
            if let Err(error) = write_properties(env, &path, &self.security.client, GENERATED_COMMENT) {
                tracing::warn!("{error}");
            }
        }
    }

    fn into_setup(mut self, env: &Env) -> Result<Setup, CliError> {
        let environment = &self.environment;
        let bitnami_id =
            non_blank(environment, "KAFKA_CLUSTER_ID").or(non_blank(environment, "KAFKA_KRAFT_CLUSTER_ID"));
        let stored = self.stored_cluster_id(&*env.disk);
        // Bitnami's variables apply only to new directories.
        if let Some((given, stored)) = bitnami_id.zip(stored.as_deref())
            && given != stored
        {
            self.warnings.push(format!(
                "The configured cluster ID {given} has no effect: the log directories belong to cluster {stored}."
            ));
        }
        let cluster_id = non_blank(environment, "CLUSTER_ID").or(stored.as_deref()).or(bitnami_id);
        let bootstrap = Bootstrap {
            cluster_id: Some(cluster_id.unwrap_or(CLUSTER_ID)),
            scram_users: &self.security.scram_users,
            initial_controllers: non_blank(environment, "KAFKA_INITIAL_CONTROLLERS"),
        };
        let assembled = start::assemble(env, self.props.clone(), &self.props, &bootstrap, environment);
        let mut setup = start::with_provider_values(assembled, std::mem::take(&mut self.provided))?;
        setup.warnings.extend(self.warnings);
        if self.is_file_only {
            docker_precedence::mark(&*env.disk, &mut setup);
        }
        Ok(setup)
    }

    /// The cluster ID of directories that are already formatted, for example with a random ID by an init script.
    fn stored_cluster_id(&self, disk: &dyn Disk) -> Option<String> {
        let log_dirs = self.props.get("log.dirs").or(self.props.get("log.dir"));
        let dirs =
            self.props.get("metadata.log.dir").into_iter().chain(log_dirs).flat_map(|dirs| split_list(dirs));
        dirs.filter_map(|dir| MetaProperties::read(disk, Path::new(&dir)).ok()?)
            .map(|meta| meta.cluster_id)
            .next()
    }
}

fn set_defaults<'a>(props: &mut Props, defaults: impl IntoIterator<Item = (&'a str, &'a str)>) {
    for (key, value) in defaults {
        props.entry(key.to_owned()).or_insert_with(|| value.to_owned());
    }
}

fn list(props: &Props, key: &str) -> Vec<String> {
    props.get(key).map(|text| split_list(text)).unwrap_or_default()
}

fn has_role(props: &Props, role: &str) -> bool {
    list(props, "process.roles").iter().any(|own| own == role)
}

/// False for the only voter of a static quorum, which creates a new cluster if it starts empty.
fn may_join_cluster(props: &Props) -> bool {
    !has_role(props, "controller") || list(props, "controller.quorum.voters").len() != 1
}

fn set_bitnami_defaults(props: &mut Props, warnings: &mut Vec<String>) {
    let quorum =
        [list(props, "controller.quorum.voters"), list(props, "controller.quorum.bootstrap.servers")];
    let has_peers = quorum.iter().any(|controllers| controllers.len() > 1);
    if has_peers && has_role(props, "broker") && !props.contains_key("offsets.topic.replication.factor") {
        warnings.push(
            "offsets.topic.replication.factor defaults to 1, as in bitnami/kafka, so consumer groups stall while a broker is down. \
             Set KAFKA_CFG_OFFSETS_TOPIC_REPLICATION_FACTOR before the first group is used."
                .to_owned(),
        );
    }
    set_defaults(props, PACKAGED.into_iter().chain([("controller.listener.names", "CONTROLLER")]));
    match (has_role(props, "controller"), has_role(props, "broker")) {
        (true, true) => set_defaults(props, [("listeners", "PLAINTEXT://:9092,CONTROLLER://:9093")]),
        (true, false) => set_defaults(props, [("listeners", "CONTROLLER://:9093")]),
        (false, _) => {}
    }
}

/// Listens on every address at the advertised ports if `listeners` is not set.
fn derive_listeners(props: &mut Props) {
    if let Some(advertised) = props.get("advertised.listeners") {
        let derived = advertised.split(',').map(on_every_address).collect::<Vec<_>>().join(",");
        set_defaults(props, [("listeners", derived.as_str())]);
    }
}

/// Turns `PLAINTEXT://broker-1:9092` into `PLAINTEXT://0.0.0.0:9092`.
fn on_every_address(listener: &str) -> String {
    let parts = listener.split_once("://").and_then(|(name, address)| {
        let (_, port) = address.rsplit_once(':')?;
        Some(format!("{}://0.0.0.0:{port}", name.trim()))
    });
    // The validation of the configuration reports a malformed listener.
    parts.unwrap_or_else(|| listener.to_owned())
}

/// Makes a controller the only voter if no quorum is configured.
fn derive_voters(props: &mut Props) {
    let has_quorum = ["controller.quorum.voters", "controller.quorum.bootstrap.servers"]
        .iter()
        .any(|key| !list(props, key).is_empty());
    if has_quorum || !has_role(props, "controller") {
        return;
    }
    let controller_name = list(props, "controller.listener.names").into_iter().next().unwrap_or_default();
    let voter = list(props, "listeners").iter().find_map(|listener| {
        let (_, address) =
            listener.split_once("://").filter(|(name, _)| name.eq_ignore_ascii_case(&controller_name))?;
        let (host, port) = split_host_port(address)?;
        let id = props.get("node.id").or(props.get("broker.id"))?.trim();
        Some(match host.as_deref() {
            None | Some("0.0.0.0" | "::") => format!("{id}@localhost:{port}"),
            Some(_) => format!("{id}@{address}"),
        })
    });
    props.extend(voter.map(|voter| ("controller.quorum.voters".to_owned(), voter)));
}

#[cfg(test)]
#[path = "docker_start_test.rs"]
mod tests;
