//! From the arguments of `ottla start` to everything a node needs to run.
//!
//! With `--config` the node is what Kafka's file says; overrides win over it. Without, it is a developer's single node
//! on localhost:9092 that formats itself and keeps its data. Whatever is wrong is one line, before anything runs.

use std::io;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use sha2::{Digest as _, Sha256};
use uuid::Uuid;

use super::format::{FormatOptions, Voters, format, was_cut_short};
use super::{CliError, Environment, hide_provider_values, overrides, read_with_provider_values, warnings};
use crate::config::{BrokerConfig, ConfigWarning, Endpoint, Layers, LogDirectory, Props, ProviderValues, Setup, remote_storage, rest, schema_registry, system_properties, topic_policy};
use crate::config::broker::security_check;
use crate::config::directories::{DirectoryError, Ensemble, MetaProperties, is_untouched, new_directory_id};
use crate::config::endpoint::split_host_port;
use crate::config::property::split_list;
use crate::env::disk::OpenMode;
use crate::env::{Disk, Env};
use crate::quorum::METADATA_LOG_DIR;
use crate::storage::checkpoint::PARTITION_METADATA;
use crate::storage::dir::LOCK_FILE;
use crate::types::{CollectBTree, Ms, java_date, uuid_to_base64};

/// Port of the node without configuration.
const PORT: u16 = 9092;
/// How far the clock may be behind the newest file. Brokers take records that are this far ahead of their clocks, by default.
const CLOCK_BEHIND_MS_MAX: Ms = 3_600_000;

/// The options of `ottla start`.
#[derive(Args, Clone, Debug, Default)]
pub struct StartArgs {
    /// A Kafka server.properties file
    #[arg(short, long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// A setting, which overrides the file
    #[arg(short, long = "override", value_name = "KEY=VALUE")]
    pub overrides: Vec<String>,
    /// The data directory, instead of log.dirs
    #[arg(short, long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// The client port; the controller uses the next one. Not with --config
    #[arg(short, long, conflicts_with = "config")]
    pub port: Option<u16>,
    /// The cluster id for directories that are not formatted yet; also $CLUSTER_ID
    #[arg(short = 't', long, value_name = "ID")]
    pub cluster_id: Option<String>,
    /// The log filter, such as debug or info,ottla::storage=trace; also $OTTLA_LOG
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
}

/// What new directories are formatted with.
#[derive(Default)]
pub struct Bootstrap<'a> {
    /// Formatted directories must have this ID too.
    pub cluster_id: Option<&'a str>,
    /// Arguments of `--add-scram`.
    pub scram_users: &'a [String],
    /// The argument of `--initial-controllers`.
    pub initial_controllers: Option<&'a str>,
}

/// Checks configuration and directories, and formats new directories of a node that knows its quorum.
pub fn prepare(env: &Env, args: &StartArgs, environment: &Environment) -> Result<Setup, CliError> {
    let (props, stated, provided) = properties(env, args, environment)?;
    let given = args.cluster_id.as_deref().or(environment.get("CLUSTER_ID").map(String::as_str));
    let given = given.map(str::trim).filter(|id| !id.is_empty());
    let bootstrap = Bootstrap { cluster_id: given, ..Bootstrap::default() };
    with_provider_values(assemble(env, props, &stated, &bootstrap, environment), provided)
}

/// Keeps the values of config providers out of the error and the warnings of [`assemble`], and out of the node's later errors.
pub fn with_provider_values(
    assembled: Result<Setup, CliError>,
    provided: ProviderValues,
) -> Result<Setup, CliError> {
    let mut setup = assembled.map_err(|error| hide_provider_values(error, &provided))?;
    setup.warnings = setup.warnings.iter().map(|warning| provided.hide(warning)).collect();
    setup.layers = setup.layers.with_provider_values(provided);
    Ok(setup)
}

/// Everything a node needs, from all of its settings, those of them that somebody stated, and its cluster's id if that is
/// given.
pub fn assemble(
    env: &Env,
    props: Props,
    stated: &Props,
    bootstrap: &Bootstrap<'_>,
    environment: &Environment,
) -> Result<Setup, CliError> {
    let system = system_properties::parse(environment.get("KAFKA_OPTS").map_or("", String::as_str));
    let layers =
        Layers::new(props).with_stated(stated).with_system_properties(system).with_environment(environment);
    let mut config = BrokerConfig::new(&layers)?;
    let security_warnings = security_check::check_file(&layers, &config, stated)?;
    remote_storage::check_url(&layers)?;
    topic_policy::invalid_settings(&layers).into_iter().next().map_or(Ok(()), Err)?;
    let mut warnings = warnings(stated);
    warnings.extend(security_warnings);
    warnings.extend(ignored_deletion_defaults(&config, stated));
    warnings.extend(advertise_own_name(env, &mut config)?.map(ConfigWarning::Other));
    let (ensemble, failed_directories) = open_directories(env, &config, bootstrap)?;
    let cluster_id = ensemble.cluster_id().unwrap_or_default().to_owned();
    let directory = |path: &Path| -> Result<LogDirectory, CliError> {
        let id = ensemble.formatted.get(path).and_then(|meta| meta.directory_id);
        let id = id.ok_or_else(|| {
            CliError::Other(format!("{} has no directory.id in meta.properties", path.display()))
        })?;
        Ok(LogDirectory { path: path.to_owned(), id })
    };
    let mut log_directories = Vec::new();
    for path in config.log_dirs.iter().filter(|path| !failed_directories.contains(path)) {
        log_directories.push(directory(path)?);
    }
    Ok(Setup {
        cluster_id,
        log_directories,
        failed_directories,
        metadata_directory: directory(&config.metadata_log_dir)?,
        warnings: warnings.iter().map(ToString::to_string).collect(),
        config: Arc::new(config),
        layers: layers.with_start_warnings(warnings),
    })
}

/// Warns of deletion defaults in the file of a node that is only a broker: they do not stop the controller from deleting a topic for good.
fn ignored_deletion_defaults(config: &BrokerConfig, stated: &Props) -> Vec<ConfigWarning> {
    let advice = "Set it on every controller, or with `ottla configs set --broker-defaults`.";
    ["topic.deletion.protection.enable", "topic.deletion.grace.ms"]
        .into_iter()
        .filter(|key| !config.is_controller && stated.contains_key(*key))
        .map(|key| ConfigWarning::Ignored { key: key.to_owned(), statement: format!("has no effect without the controller role. {advice}") })
        .collect()
}

/// All settings, and those of them that somebody stated.
fn properties(
    env: &Env,
    args: &StartArgs,
    environment: &Environment,
) -> Result<(Props, Props, ProviderValues), CliError> {
    let (mut stated, provided) =
        read_with_provider_values(env, args.config.as_deref(), overrides(&args.overrides)?, environment)?;
    if let Some(dir) = &args.data_dir {
        let dir =
            dir.to_str().filter(|dir| !dir.contains(',') && !dir.trim().is_empty()).ok_or_else(|| {
                CliError::Other(format!(
                    "Invalid value {} for option --data-dir: use a UTF-8 path without commas",
                    dir.display()
                ))
            })?;
        stated.insert("log.dirs".to_owned(), dir.to_owned());
    }
    let mut all = match args.config {
        Some(_) => Props::new(),
        None => developer_defaults(args.port.unwrap_or(PORT), &default_data_dir(environment))?,
    };
    all.extend(stated.clone());
    if args.config.is_none() {
        advertise_here(&mut all, &stated);
    }
    Ok((all, stated, provided))
}

/// Sends clients to the listeners that are stated where nothing is said of what to advertise: what is advertised by default would name a
/// port at which nobody listens. Who listens on every address is at `localhost`, as by default.
pub fn advertise_here(all: &mut Props, stated: &Props) {
    if stated.contains_key("advertised.listeners") {
        return;
    }
    let list = |props: &Props, key: &str| props.get(key).map(|text| split_list(text)).unwrap_or_default();
    let controllers = list(all, "controller.listener.names");
    let advertised = |listener: &String| {
        let (name, address) = listener.split_once("://")?;
        let (host, port) = split_host_port(address)?;
        if controllers.iter().any(|controller| controller.eq_ignore_ascii_case(name.trim())) {
            return None;
        }
        let is_every = |host: &String| host.parse::<IpAddr>().is_ok_and(|address| address.is_unspecified());
        Some(match host.filter(|host| !is_every(host)) {
            Some(_) => listener.clone(),
            None => format!("{name}://localhost:{port}"),
        })
    };
    // What cannot be read is left for the check of the configuration to name.
    let advertised: Vec<String> = list(stated, "listeners").iter().filter_map(advertised).collect();
    if !advertised.is_empty() {
        all.insert("advertised.listeners".to_owned(), advertised.join(","));
    }
}

/// What serves a developer: one node, nothing replicated, nothing to wait for.
fn developer_defaults(port: u16, data_dir: &Path) -> Result<Props, CliError> {
    let controller = match port {
        0 => 0,
        _ => port.checked_add(1).ok_or_else(|| {
            CliError::Other(format!(
                "Invalid value {port} for option --port: the controller needs the port after it"
            ))
        })?,
    };
    let listeners = format!("PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}");
    let advertised = format!("PLAINTEXT://localhost:{port}");
    let voters = format!("1@localhost:{controller}");
    let dir = data_dir.to_string_lossy().into_owned();
    let defaults = [
        ("process.roles", "broker,controller"),
        ("node.id", "1"),
        ("listeners", listeners.as_str()),
        ("advertised.listeners", advertised.as_str()),
        ("controller.listener.names", "CONTROLLER"),
        ("controller.quorum.voters", voters.as_str()),
        // `log.dirs` would win over a `log.dir` that somebody states.
        ("log.dir", dir.as_str()),
        ("http.listener", "127.0.0.1:9404"),
        ("http.listener.fallback", "true"),
        ("acks.all.durability", "replicated"),
        ("group.initial.rebalance.delay.ms", "0"),
        ("offsets.topic.num.partitions", "4"),
        ("offsets.topic.replication.factor", "1"),
        ("transaction.state.log.num.partitions", "4"),
        ("transaction.state.log.replication.factor", "1"),
        ("transaction.state.log.min.isr", "1"),
        ("share.coordinator.state.topic.num.partitions", "4"),
        ("share.coordinator.state.topic.replication.factor", "1"),
        ("share.coordinator.state.topic.min.isr", "1"),
    ];
    let mut props =
        defaults.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect_btree();
    schema_registry::listen_on_loopback(&mut props, schema_registry::DEFAULT_PORT);
    rest::listen_on_loopback(&mut props, rest::DEFAULT_PORT);
    Ok(props)
}

/// Where a developer's data is kept: the user's data directory, or below the working directory for want of a home.
fn default_data_dir(environment: &Environment) -> PathBuf {
    let set = |name: &str| environment.get(name).filter(|dir| dir.starts_with('/')).map(PathBuf::from);
    let user = set("XDG_DATA_HOME").or_else(|| set("HOME").map(|home| home.join(".local/share")));
    user.map_or_else(|| PathBuf::from("ottla-data"), |dir| dir.join("ottla"))
}

/// A warning if the clock is far behind what was written here before, as on a machine that has not been told the time yet.
pub fn wrong_clock(env: &Env, dir: &Path) -> Option<String> {
    let files = env.disk.list(dir).ok()?.into_iter().filter(|entry| !entry.is_dir);
    let last = files.filter_map(|file| Some(env.disk.metadata(&dir.join(file.name)).ok()?.modified)).max()?;
    let now = env.clock.now();
    (now < last - CLOCK_BEHIND_MS_MAX).then(|| {
        format!(
            "The system time is {}, but {} was last modified at {}. Check the clock: records with correct timestamps may be rejected.",
            java_date(now),
            dir.display(),
            java_date(last)
        )
    })
}

/// Gives this machine's name to listeners that are advertised without a host, as Kafka does: other machines could not find
/// them by `localhost`. Where it has no name that others could know, a single node gets a warning, and one of several is not started: the
/// name server may have come up later than the machine, and the others would look for the node at their own `localhost` from then on.
pub fn advertise_own_name(env: &Env, config: &mut BrokerConfig) -> Result<Option<String>, CliError> {
    let is_single = config.begins_alone();
    let advertised =
        config.advertised_listeners.iter_mut().chain(&mut config.advertised_controller_listeners);
    let nameless: Vec<&mut Endpoint> = advertised.filter(|endpoint| endpoint.host.is_none()).collect();
    if nameless.is_empty() {
        return Ok(None);
    }
    let name = env.net.own_name();
    if name.is_none() && !is_single {
        let names = Vec::from_iter(nameless.iter().map(|it| it.listener.to_string())).join(" and ");
        return Err(CliError::Other(format!(
            "This machine's host name does not resolve, so other nodes cannot reach it. Set advertised.listeners for {names}."
        )));
    }
    for endpoint in nameless {
        endpoint.host = Some(name.clone().unwrap_or_else(|| "localhost".to_owned()));
    }
    let why =
        "This machine's host name does not resolve, so localhost is advertised. Set advertised.listeners.";
    Ok(name.is_none().then(|| why.to_owned()))
}

/// Looks at the directories, makes sure that they can be written, and formats those that are new. Gives back those that can
/// be used, and the paths of those whose disks have failed (KIP-112).
fn open_directories(
    env: &Env,
    config: &BrokerConfig,
    bootstrap: &Bootstrap<'_>,
) -> Result<(Ensemble, Vec<PathBuf>), CliError> {
    let given = bootstrap.cluster_id;
    let disk = &*env.disk;
    let mut config = config.clone();
    let mut ensemble = Ensemble::default();
    let mut failed = leave_failed_out(&mut config, |dir| Ok(ensemble.add(disk, dir)?))?;
    ensemble.verify(config.node_id, given)?;
    check_metadata_log(disk, &config, &ensemble)?;
    for dir in &ensemble.empty {
        if !is_untouched(disk, dir)? && !was_cut_short(disk, dir)? {
            let why = "there are files but no meta.properties: this is not a Kafka data directory, or it was not formatted"
                .to_owned();
            return Err(DirectoryError::Foreign { path: dir.clone(), why }.into());
        }
    }
    let cluster_id =
        given.or(ensemble.cluster_id()).map(str::to_owned).or_else(|| first_cluster_id(env, &config));
    let Some(cluster_id) = cluster_id else {
        return Err(CliError::Other(format!(
            "No readable meta.properties files found in {}: run ottla format, or give every node the same --cluster-id. Nodes \
             print theirs when they start",
            config.metadata_log_dir.display()
        )));
    };
    let unusable = leave_failed_out(&mut config, |dir| check_usable(env, dir))?;
    unusable.iter().for_each(|dir| ensemble.remove(dir));
    failed.extend(unusable);
    // An older Kafka gave its directories no ids, and Kafka gives them one at the next start.
    let is_unnamed = |(_, meta): &(&PathBuf, &MetaProperties)| meta.directory_id.is_none();
    let unnamed: Vec<PathBuf> =
        ensemble.formatted.iter().filter(is_unnamed).map(|(dir, _)| dir.clone()).collect();
    for dir in unnamed {
        let id = new_directory_id(&mut env.seeds.rng(), &ensemble);
        if let Some(meta) = ensemble.formatted.get_mut(&dir) {
            meta.directory_id = Some(id);
            meta.write(disk, &dir, &java_date(env.clock.now()))?;
        }
    }
    if !ensemble.empty.is_empty() {
        let mut options = FormatOptions::new(cluster_id);
        options.ignore_formatted = true;
        if config.is_controller && config.controller_quorum_voters.is_empty() {
            options.voters = match bootstrap.initial_controllers {
                Some(voters) => Voters::Initial(voters.to_owned()),
                None if config.begins_alone() => Voters::Standalone,
                None => Voters::Join,
            };
        }
        options.scram = bootstrap.scram_users.to_vec();
        failed.extend(format_usable(env, &mut config, &options)?);
        ensemble = Ensemble::load(disk, &config.all_directories(), config.node_id, given)?;
    }
    Ok((ensemble, failed))
}

/// Refuses to begin an empty cluster beside the logs of one that is there, which would all be set aside: its metadata log
/// lies elsewhere since `log.dirs` has changed, or the only disk that has it is missing.
pub fn check_metadata_log(
    disk: &dyn Disk,
    config: &BrokerConfig,
    ensemble: &Ensemble,
) -> Result<(), CliError> {
    let place = &config.metadata_log_dir;
    let has_metadata = |dir: &Path| disk.exists(&dir.join(METADATA_LOG_DIR));
    if let Some(dir) = ensemble.formatted.keys().find(|dir| *dir != place && has_metadata(dir)) {
        return Err(CliError::Other(format!(
            "Found unexpected metadata location in data directory {} (the configured metadata directory is {})",
            dir.display(),
            place.display()
        )));
    }
    if !config.begins_alone() {
        return Ok(());
    }
    if has_metadata(place) {
        return check_metadata_records(disk, &place.join(METADATA_LOG_DIR), ensemble);
    }
    for dir in ensemble.formatted.keys() {
        let entries = disk.list(dir).map_err(|source| DirectoryError::io("Cannot list", dir, source))?;
        if entries.iter().any(|e| e.is_dir && !e.name.starts_with('.') && e.name != "lost+found") {
            return Err(CliError::Other(format!(
                "{} has logs of this cluster, but its metadata log is not in {}: {METADATA_LOG_DIR} is missing. Check for a missing disk or a missing entry in log.dirs. To start an empty cluster, move the logs away",
                dir.display(),
                place.display()
            )));
        }
    }
    if !config.is_alone() && ensemble.formatted.contains_key(place) {
        return Err(CliError::Other(format!(
            "{} is formatted for a controller that joins others, but controller.quorum.bootstrap.servers names none: name one there, \
             or run ottla format --standalone on an empty directory",
            place.display()
        )));
    }
    Ok(())
}

/// Fails if the only controller's metadata log in `log` has no record although a log directory has partitions.
fn check_metadata_records(disk: &dyn Disk, log: &Path, ensemble: &Ensemble) -> Result<(), CliError> {
    const FIRST: &str = "00000000000000000000";
    let list = |dir: &Path| disk.list(dir).map_err(|source| DirectoryError::io("Cannot list", dir, source));
    let has_records = |name: &str| match name.rsplit_once('.') {
        Some((_, "log")) => !disk.metadata(&log.join(name)).is_ok_and(|file| file.len == 0),
        Some((id, "checkpoint")) => !id.starts_with(FIRST),
        _ => false,
    };
    if list(log)?.iter().any(|entry| has_records(&entry.name)) {
        return Ok(());
    }
    for dir in ensemble.formatted.keys() {
        let is_log =
            |name: &str| name != METADATA_LOG_DIR && disk.exists(&dir.join(name).join(PARTITION_METADATA));
        if list(dir)?.iter().any(|entry| entry.is_dir && is_log(&entry.name)) {
            return Err(CliError::Other(format!(
                "{} has logs of this cluster, but {} has no records: {FIRST}.log or a .checkpoint file is missing or empty. Restore \
                 it. To start an empty cluster, move the logs and {METADATA_LOG_DIR} away",
                dir.display(),
                log.display()
            )));
        }
    }
    Ok(())
}

/// Looks at all directories. Takes the log directories out of `config` whose disks fail then, and gives them back. Without the
/// metadata directory there is no node, nor without any log directory.
fn leave_failed_out(
    config: &mut BrokerConfig,
    mut look: impl FnMut(&Path) -> Result<(), CliError>,
) -> Result<Vec<PathBuf>, CliError> {
    let mut failed = Vec::new();
    for dir in config.all_directories() {
        match look(&dir) {
            Err(CliError::Directory(fault @ DirectoryError::Io { .. }))
                if dir != config.metadata_log_dir && config.log_dirs.len() > 1 =>
            {
                tracing::error!("Log directory is offline: {fault}");
                config.log_dirs.retain(|other| *other != dir);
                failed.push(dir);
            }
            other => other?,
        }
    }
    Ok(failed)
}

/// Formats the directories that are new. Takes the log directories out of `config` that cannot be written after all, and gives them
/// back: an empty file may still be made on a full disk.
fn format_usable(
    env: &Env,
    config: &mut BrokerConfig,
    options: &FormatOptions,
) -> Result<Vec<PathBuf>, CliError> {
    let mut failed = Vec::new();
    while let Err(error) = format(env, config, options, &mut |line| tracing::info!("{line}")) {
        let CliError::Directory(DirectoryError::Io { path, .. }) = &error else { return Err(error) };
        let dir = path.ancestors().find(|path| config.log_dirs.iter().any(|dir| dir == path));
        let Some(dir) = dir.filter(|dir| *dir != config.metadata_log_dir && config.log_dirs.len() > 1) else {
            return Err(error);
        };
        tracing::error!("Log directory is offline: {error}");
        config.log_dirs.retain(|other| other != dir);
        failed.push(dir.to_owned());
    }
    Ok(failed)
}

/// The id of a cluster that nobody has named, for directories that are all new. Nodes with the same `controller.quorum.voters` find the
/// same one, each by itself, so that they need not be formatted. `None` where that cannot be: a controller that is alone makes up an
/// id, which its brokers have to be told.
fn first_cluster_id(env: &Env, config: &BrokerConfig) -> Option<String> {
    if config.begins_alone() {
        return Some(uuid_to_base64(env.seeds.rng().kafka_uuid()));
    }
    let voters = &config.controller_quorum_voters;
    let mut voters: Vec<_> = voters.iter().map(|v| format!("{}@{}:{}", v.id, v.host, v.port)).collect();
    if voters.len() < 2 {
        return None;
    }
    voters.sort();
    let digest = Sha256::digest(voters.join(",").to_ascii_lowercase());
    let mut id = [0; 16];
    id.copy_from_slice(&digest[..16]);
    id[0] &= 0x7f; // Kafka's ids do not begin with a dash.
    Some(uuid_to_base64(Uuid::from_bytes(id)))
}

/// Makes a directory if it is not there, and takes and gives back its lock: that needs the right to write, and nobody
/// else at work on it.
fn check_usable(env: &Env, dir: &Path) -> Result<(), CliError> {
    let io = |source| CliError::Directory(DirectoryError::io("Cannot write to", dir, source));
    env.disk.create_dir_all(dir).map_err(io)?;
    let lock = dir.join(LOCK_FILE);
    env.disk
        .open(&lock, OpenMode::Create)
        .map_err(|source| DirectoryError::io("Cannot write to", &lock, source))?;
    match env.disk.lock(&lock) {
        Ok(guard) => {
            drop(guard);
            Ok(())
        }
        Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
            Err(DirectoryError::InUse(dir.to_owned()).into())
        }
        Err(error) => Err(io(error)),
    }
}

#[cfg(test)]
#[path = "start_test.rs"]
mod tests;
