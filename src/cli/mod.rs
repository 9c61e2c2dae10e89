//! The command line: one file per command.
//!
//! Commands parse, call one thing, and print one line when it fails. A command that formats or inspects storage takes
//! the options of Kafka's storage tool.

mod commands;
mod dev_cluster;
mod docker_addresses;
mod docker_bitnami;
mod docker_environment;
mod docker_precedence;
mod docker_secrets;
pub mod docker_start;
mod docker_values;
mod docker_variables;
mod docker_volumes;
mod dry_run_disk;
pub mod format;
mod info;
mod kafka_tools;
pub mod logging;
mod mend;
mod migrate;
pub mod releases;
mod runtime;
mod scram;
pub mod sole_controller;
pub mod start;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, Parser, Subcommand};

use crate::config::broker::{self, security_check, split_listener_prefix};
use crate::config::encoding::find_directories;
use crate::config::file::{self, FileError, Outside};
use crate::config::property::one_line;
use crate::config::{BrokerConfig, ConfigError, Layers, Props, ProviderValues};
use crate::config::{mistakes, remote_storage};
use crate::env::{Env, IoBackend};
use crate::types::{CollectBTree, uuid_to_base64};

/// The process's environment. Variables that are not UTF-8 are left out.
pub type Environment = BTreeMap<String, String>;

#[derive(Parser)]
#[command(name = "ottla", version, about = "A Kafka server")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a node; without options, a single node on localhost:9092
    Start {
        #[command(flatten)]
        args: start::StartArgs,
        #[command(flatten)]
        log: LogFormatArg,
    },
    /// Run a cluster on this machine for development and tests
    DevCluster(dev_cluster::DevClusterArgs),
    /// Run a node from KAFKA_… variables, as Kafka's container images do
    DockerStart(docker_start::DockerStartArgs),
    /// Write the properties that docker-start would use to a file
    #[command(hide = true)]
    DockerConfigure { file: PathBuf },
    /// List, describe, create and delete topics
    #[command(alias = "topic")]
    Topics(commands::topics::TopicsArgs),
    /// Inspect groups and their lag, and reset their offsets
    #[command(alias = "group")]
    Groups(commands::groups::GroupsArgs),
    /// Show and change the configuration of topics, brokers and groups
    #[command(alias = "config")]
    Configs(commands::configs::ConfigsArgs),
    /// List, add and remove ACLs
    #[command(alias = "acl")]
    Acls(commands::acls::AclsArgs),
    /// Manage SCRAM users
    #[command(alias = "user")]
    Users(commands::users::UsersArgs),
    /// List, set and delete client quotas
    #[command(alias = "quota")]
    Quotas(commands::quotas::QuotasArgs),
    /// List, register, check and compare schemas
    #[cfg(feature = "schema-registry")]
    #[command(alias = "schema")]
    Schemas(commands::schemas::SchemasArgs),
    /// Create and update topics, users, ACLs and quotas from YAML or JSON files
    Apply(commands::apply::ApplyArgs),
    /// Print the topics, users, ACLs and quotas of a cluster as a file for apply, without passwords
    Export(commands::export::ExportArgs),
    /// Inspect and abort transactions
    #[command(alias = "transactions")]
    Txn(commands::txn::TxnArgs),
    /// Format storage directories, as kafka-storage does
    Format(format::FormatArgs),
    /// Show the cluster and node ids of the storage directories
    Info(ConfigArg),
    /// Check the logs of a stopped node for corruption, and repair them
    #[command(name = "repair", alias = "mend")]
    Mend(mend::MendArgs),
    /// Copy topics from another cluster, and switch over to the copies
    #[command(alias = "mirrors")]
    Mirror(commands::mirror::MirrorArgs),
    /// Check a node before it moves from Kafka to ottla, or back
    Migrate(migrate::MigrateArgs),
    /// Write the lines of standard input to a topic
    Produce(commands::produce::ProduceArgs),
    /// Print the records of topics
    Consume(commands::consume::ConsumeArgs),
    /// Describe, check and balance the cluster
    Cluster(commands::cluster::ClusterArgs),
    /// Find out why a group, a partition, a topic or an access decision is as it is
    Explain(commands::explain::ExplainArgs),
    /// Print a runbook that a finding or a log line names
    Runbook(commands::runbook::RunbookArgs),
    /// List, start and cancel partition reassignments
    Reassign(commands::reassign::ReassignArgs),
    /// Print or verify segment files, offline
    Log(commands::log::LogArgs),
    /// Print the completion script of a shell
    Completions { shell: clap_complete::Shell },
    /// Print a random id for a cluster or a directory
    RandomUuid,
    /// Print the version
    Version,
}

#[derive(Args)]
struct LogFormatArg {
    /// The format of log lines; also $OTTLA_LOG_FORMAT [default: text]
    #[arg(long, value_name = "FORMAT")]
    log_format: Option<logging::LogFormat>,
}

#[derive(Args)]
pub(crate) struct ConfigArg {
    /// The server.properties to use
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config: PathBuf,
}

/// What goes wrong before anything runs, as the one line that is printed.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The configuration.
    #[error("{}", .0.explained())]
    Config(#[from] ConfigError),
    /// The configuration's file.
    #[error("{}: {source}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// What is wrong.
        source: FileError,
    },
    /// A storage directory.
    #[error("{0}")]
    Directory(#[from] crate::config::directories::DirectoryError),
    /// Anything else.
    #[error("{0}")]
    Other(String),
}

/// The commands and their options, from which `cargo dev dist` generates man pages and completions.
#[cfg(feature = "dev")]
#[doc(hidden)]
pub fn definition() -> clap::Command {
    Cli::command()
}

/// Runs the command that `args` state (the program's name first) in the real world.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_command(args.into_iter().collect())
}

/// Not generic, because every crate that calls [`run`] would then compile all commands again.
fn run_command(args: Vec<OsString>) -> ExitCode {
    let mut environment: Environment = std::env::vars_os()
        .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
        .collect_btree();
    let args = by_other_names(args);
    if let Some(tool) = args.first().and_then(|program| kafka_tools::find(Path::new(program))) {
        return tool(&Env::os(), &environment, args);
    }
    let cli = match Cli::try_parse_from(args) {
        Ok(cli) => cli,
        Err(mut error) => {
            // An unquoted space in --add-scram or --override turns the rest of it into an argument of its own, which clap would repeat.
            if let Some(ContextValue::String(argument)) = error.get(ContextKind::InvalidArg)
                && error.kind() == ErrorKind::UnknownArgument
                && !argument.starts_with('-')
                && (argument.contains('=') || argument.ends_with(']'))
            {
                error.insert(ContextKind::InvalidArg, ContextValue::String("[hidden]".to_owned()));
            }
            let _ = error.print();
            return ExitCode::from(error.exit_code() as u8);
        }
    };
    let env = match IoBackend::from_environment() {
        Ok(backend) => Env::os_with(backend),
        Err(error) => {
            eprintln!("ottla: {error}");
            return ExitCode::FAILURE;
        }
    };
    let done = match cli.command {
        Command::Start { args, log } => {
            if let Some(format) = log.log_format {
                environment.insert(logging::FORMAT_VARIABLE.to_owned(), format!("{format:?}"));
            }
            start::run(&env, &args, &environment)
        }
        Command::DevCluster(args) => dev_cluster::run(&env, &args),
        Command::DockerStart(args) => docker_start::run(&env, &args, &environment),
        Command::DockerConfigure { file } => docker_start::configure(&env, &file, &environment),
        Command::Topics(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::topics::run(cx, &args).await
        })),
        Command::Groups(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::groups::run(cx, &args).await
        })),
        Command::Configs(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::configs::run(cx, &args).await
        })),
        Command::Acls(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::acls::run(cx, &args).await
        })),
        Command::Users(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::users::run(cx, &args).await
        })),
        Command::Quotas(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::quotas::run(cx, &args).await
        })),
        #[cfg(feature = "schema-registry")]
        Command::Schemas(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            Box::pin(commands::schemas::run(cx, &args)).await
        })),
        Command::Apply(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::apply::run(cx, &args).await
        })),
        Command::Export(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::export::run(cx, &args).await
        })),
        Command::Mirror(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            Box::pin(commands::mirror::run(cx, &args)).await
        })),
        Command::Txn(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::txn::run(cx, &args).await
        })),
        Command::Format(args) => format::run(&env, &args, &environment, &mut |line| println!("{line}")),
        Command::Info(args) => info::run(&env, &args.config, &environment, &mut |line| println!("{line}")),
        Command::Mend(args) => mend::run(&env, &args, &environment, &mut |line| println!("{line}")),
        Command::Migrate(args) => Ok(migrate::run(&env, &environment, &args)),
        Command::Produce(args) => Ok(commands::produce::run(&env, &environment, &args)),
        Command::Consume(args) => Ok(commands::consume::run(&env, &environment, &args)),
        Command::Cluster(args) => Ok(commands::cluster::run(&env, &environment, &args)),
        Command::Explain(args) => Ok(commands::explain::run(&env, &environment, &args)),
        Command::Runbook(args) => Ok(commands::runbook::run(&args)),
        Command::Reassign(args) => Ok(commands::reassign::run(&env, &environment, &args)),
        Command::Log(args) => Ok(commands::log::run(&env, &environment, &args)),
        Command::Completions { shell } => {
            // The generator panics if a write fails, so it writes to memory.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut Cli::command(), "ottla", &mut script);
            say(String::from_utf8_lossy(&script).trim_end());
            Ok(ExitCode::SUCCESS)
        }
        Command::RandomUuid => {
            println!("{}", uuid_to_base64(env.seeds.rng().kafka_uuid()));
            Ok(ExitCode::SUCCESS)
        }
        Command::Version => {
            println!("ottla {}", env!("CARGO_PKG_VERSION"));
            Ok(ExitCode::SUCCESS)
        }
    };
    done.unwrap_or_else(|error| {
        let message = error.to_string().replace('\n', " ");
        if logging::format(&environment) == Ok(logging::LogFormat::Json) {
            tracing::error!("{message}");
            logging::flush();
        }
        eprintln!("ottla: {}", crate::telemetry::text::escaped(&message));
        ExitCode::FAILURE
    })
}

/// Prints a line of a command that goes on after it. Nobody may hear it: the disk of the output is full, or its reader has
/// gone. That is no reason to end, as `println!` does.
fn say(line: &str) {
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// What the program is asked for by its name alone.
fn by_other_names(args: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut args: Vec<OsString> = args.into_iter().collect();
    if args.first().is_some_and(|name| name == docker_start::CALLED) {
        args.insert(1, "docker-start".into());
    }
    args
}

/// The keys and values that `--override` states.
fn overrides(texts: &[String]) -> Result<Props, CliError> {
    let mut overrides = Props::new();
    for text in texts {
        let (key, value) = text.split_once('=').ok_or_else(|| {
            let why = format!("Invalid value {} for option --override: use KEY=VALUE", without_value(text));
            CliError::Other(why)
        })?;
        overrides.insert(key.trim().to_owned(), value.to_owned());
    }
    Ok(overrides)
}

/// The key at the start of a malformed `KEY=VALUE` argument. The rest may be a password.
fn without_value(text: &str) -> String {
    match text.trim_start().split_once(|c: char| c.is_whitespace() || c == ':') {
        Some((key, _)) => format!("{} [hidden]", one_line(key)),
        None => one_line(text),
    }
}

/// The settings of a `server.properties`, if there is one, with `over` over them, and with what all of them refer to.
pub(crate) fn read_properties(
    env: &Env,
    path: Option<&Path>,
    over: Props,
    environment: &Environment,
) -> Result<Props, CliError> {
    Ok(read_with_provider_values(env, path, over, environment)?.0)
}

/// [`read_properties`], and the values in its result that errors must not show.
fn read_with_provider_values(
    env: &Env,
    path: Option<&Path>,
    over: Props,
    environment: &Environment,
) -> Result<(Props, ProviderValues), CliError> {
    let mut provided = ProviderValues::default();
    let read = |provided: &mut ProviderValues| -> Result<Props, FileError> {
        let mut props = match path {
            Some(path) => file::read(&*env.disk, path)?,
            None => Props::new(),
        };
        props.extend(over);
        let stated = props.clone();
        file::resolve(&mut props, &Outside { disk: &*env.disk, environment })?;
        *provided = ProviderValues::between(&stated, &props);
        find_directories(&mut props, &*env.disk)?;
        Ok(props)
    };
    let props = read(&mut provided).map_err(|source| match (source, path) {
        (FileError::Config(error), _) => CliError::Config(error),
        (source @ FileError::Escape { .. }, Some(path)) => CliError::File { path: path.to_owned(), source },
        // What cannot be read is named there.
        (source, _) => CliError::Other(source.to_string()),
    });
    Ok((props.map_err(|error| hide_provider_values(error, &provided))?, provided))
}

/// Replaces what config providers have resolved with its reference: a secret in the wrong setting would be printed as a file name.
fn hide_provider_values(error: CliError, provided: &ProviderValues) -> CliError {
    let message = error.to_string();
    let hidden = provided.hide(&message);
    if hidden == message { error } else { CliError::Other(hidden) }
}

/// Configuration of a file, typed and in layers.
pub(crate) fn read_config(
    env: &Env,
    path: &Path,
    environment: &Environment,
) -> Result<(BrokerConfig, Layers), CliError> {
    let (props, provided) = read_with_provider_values(env, Some(path), Props::new(), environment)?;
    let layers = Layers::new(props).with_provider_values(provided);
    let config = BrokerConfig::new(&layers)
        .map_err(|error| hide_provider_values(error.into(), layers.provider_values()))?;
    Ok((config, layers))
}

/// A warning for each key that has no effect or that nobody knows, ordered by key.
pub(crate) fn warnings(props: &Props) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, value) in props {
        let shown = one_line(key);
        let found =
            |list: &[(&str, &'static str)]| list.iter().find(|(name, _)| name == key).map(|(_, why)| *why);
        let property = broker::property(key).or_else(|| split_listener_prefix(key).map(|(_, p)| p));
        match property {
            Some(p) => {
                if let Some(why) = p.ignored.filter(|_| !security_check::is_built_in(p.name, value)) {
                    warnings.push(format!("Configuration {shown} has no effect: {why}."));
                } else if let Some(mistake) = mistakes::in_value(value).filter(|_| !p.is_sensitive()) {
                    warnings.push(format!("Check the configuration {shown}: {mistake}."));
                }
            }
            None => {
                if found(broker::PLUGIN_KEYS).is_some() {
                    if props.get("authorizer.class.name").is_none_or(|class| class.trim().is_empty()) {
                        let why = "authorizer.class.name is not set, so every client has full access";
                        warnings.push(format!("Configuration {shown} has no effect: {why}."));
                    } else if let Some(mistake) = mistakes::in_value(value) {
                        warnings.push(format!("Check the configuration {shown}: {mistake}."));
                    }
                } else if let Some(why) = found(broker::REMOVED) {
                    warnings.push(format!(
                        "Configuration {shown} belongs to an older Kafka release and has no effect: {why}."
                    ));
                } else if file::is_stray_pem_line(key) {
                    let advice = "end each line of a PEM value but the last with a backslash";
                    warnings
                        .push(format!("A line of Base64 text in the configuration has no effect: {advice}."));
                } else if !key.starts_with("config.providers.")
                    && !remote_storage::is_prefixed_key(props, key)
                {
                    let hint = mistakes::intended_broker_key(key).map(|it| format!(" Did you mean {it}?"));
                    warnings.push(format!(
                        "Unknown configuration {shown} has no effect.{}",
                        hint.unwrap_or_default()
                    ));
                }
            }
        }
    }
    warnings.extend(remote_storage::warnings(props));
    warnings
}
