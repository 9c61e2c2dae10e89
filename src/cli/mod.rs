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
mod first_process;
mod help;
mod info;
mod kafka_tools;
mod leading_options;
pub(crate) mod local_cluster;
pub mod logging;
mod mend;
mod migrate;
mod runtime;
pub mod sole_controller;
pub mod start;
mod test_cluster;

/// `ottla format`: prepares storage directories, as Kafka's storage tool does.
pub mod format {
    pub(super) use ottla_setup::cli::format::run;
    pub use ottla_setup::cli::format::{FormatArgs, FormatOptions, Voters, format};

    pub(super) use crate::types::java_date;
}

/// Kafka's releases, and the feature levels of a new cluster of each (KIP-1022).
pub mod releases {
    pub use ottla_setup::cli::releases::{level_of, levels, name_of};
}

use std::ffi::OsString;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand};
pub use ottla_setup::cli::{CliError, Environment};
use ottla_setup::cli::{
    hide_provider_values, overrides, read_config, read_properties, read_with_provider_values, warnings,
    without_value,
};

use crate::env::{Env, IoBackend};
use crate::types::{CollectBTree, uuid_to_base64};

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
    /// Run a temporary cluster for one test, controlled through standard input
    TestCluster(test_cluster::TestClusterArgs),
    /// Run a node from KAFKA_… variables, as Kafka's container images do
    DockerStart(docker_start::DockerStartArgs),
    /// Write the properties that docker-start would use to a file
    #[command(hide = true)]
    DockerConfigure { file: PathBuf },
    /// Log in through an OpenID Connect provider, and keep the login in a profile
    Login(commands::login::LoginArgs),
    /// Delete and revoke the tokens of a profile
    Logout(commands::login::LogoutArgs),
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
    /// Manage SCRAM users and groups of users
    #[command(alias = "user")]
    Users(commands::users::UsersArgs),
    /// List, set and delete client quotas
    #[command(alias = "quota")]
    Quotas(commands::quotas::QuotasArgs),
    /// List, register, check and compare schemas
    #[cfg(feature = "schema-registry")]
    #[command(alias = "schema")]
    Schemas(commands::schemas::SchemasArgs),
    /// Create and update topics, users and their groups, ACLs, quotas, group settings and broker defaults from YAML or JSON files
    Apply(commands::apply::ApplyArgs),
    /// Print the topics, users and their groups, ACLs, quotas, group settings and broker defaults of a cluster as a file for apply, without passwords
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
    /// Back up a cluster to a bucket or a directory, and restore it to a point in time
    Backup(commands::backup::BackupArgs),
    /// Copy topics from another cluster, and switch over to the copies
    #[command(alias = "mirrors")]
    Mirror(commands::mirror::MirrorArgs),
    /// Check a node before it moves from Kafka to ottla, or back
    Migrate(migrate::MigrateArgs),
    /// Write the lines of standard input to a topic
    Produce(commands::produce::ProduceArgs),
    /// Print the records of topics
    Consume(commands::consume::ConsumeArgs),
    /// List and replay the dead letters of share groups, Streams, Connect and Spring Kafka
    #[command(alias = "dead-letter")]
    DeadLetters(commands::dead_letters::DeadLettersArgs),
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

/// The commands and their options, from which `cargo dev dist` generates man pages and completions.
#[cfg(feature = "dev")]
#[doc(hidden)]
pub fn definition() -> clap::Command {
    command()
}

fn command() -> clap::Command {
    help::group_commands(leading_options::declare(with_ls(Cli::command())))
}

/// Makes `ls` another name of every `list` below `command`.
fn with_ls(command: clap::Command) -> clap::Command {
    if command.get_name() == "list" { command.visible_alias("ls") } else { command.mut_subcommands(with_ls) }
}

fn parse(args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let mut command = command();
    let args = leading_options::move_behind_command(&command, args)
        .map_err(|why| command.error(ErrorKind::ArgumentConflict, why))?;
    let mut matches = command.try_get_matches_from_mut(args)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command))
}

/// Runs the command that `args` state (the program's name first) in the real world.
pub fn run(args: impl IntoIterator<Item = OsString>) -> ExitCode {
    run_command(args.into_iter().collect())
}

/// Not generic, because every crate that calls [`run`] would then compile all commands again.
fn run_command(args: Vec<OsString>) -> ExitCode {
    first_process::exit_on_signals();
    let mut environment: Environment = std::env::vars_os()
        .filter_map(|(k, v)| Some((k.into_string().ok()?, v.into_string().ok()?)))
        .collect_btree();
    let args = by_other_names(args);
    if let Some(tool) = args.first().and_then(|program| kafka_tools::find(Path::new(program))) {
        return tool(&Env::os(), &environment, args);
    }
    let cli = match parse(args) {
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
        Command::TestCluster(args) => Ok(test_cluster::run(&env, &args)),
        Command::DockerStart(args) => docker_start::run(&env, &args, &environment),
        Command::DockerConfigure { file } => docker_start::configure(&env, &file, &environment),
        Command::Login(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::login::log_in(cx, &args).await
        })),
        Command::Logout(args) => Ok(commands::run(&env, &environment, &args.common, commands::login::log_out)),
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
        Command::DeadLetters(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            Box::pin(commands::dead_letters::run(cx, &args)).await
        })),
        Command::Txn(args) => Ok(commands::run(&env, &environment, &args.common, async |cx| {
            commands::txn::run(cx, &args).await
        })),
        Command::Format(args) => format::run(&env, &args, &environment, &mut |line| println!("{line}")),
        Command::Info(args) => info::run(&env, &args.config, &environment, &mut |line| println!("{line}")),
        Command::Mend(args) => mend::run(&env, &args, &environment, &mut |line| println!("{line}")),
        Command::Backup(args) => Ok(commands::backup::run(&env, &environment, &args)),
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
            clap_complete::generate(shell, &mut command(), "ottla", &mut script);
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
        let message = with_identity(error.to_string().replace('\n', " "));
        if logging::format(&environment) == Ok(logging::LogFormat::Json) {
            tracing::error!("{message}");
            logging::flush();
        }
        eprintln!("ottla: {}", crate::telemetry::text::escaped(&message));
        ExitCode::FAILURE
    })
}

/// Adds this process's user to a message about a denied file access. In a container, the operator does not know whom to give the file to.
fn with_identity(message: String) -> String {
    if !crate::schema::message_text::quotes(&message, &std::io::Error::from_raw_os_error(libc::EACCES)) {
        return message;
    }
    format!("{}. This process runs with {}", message.trim_end_matches('.'), crate::env::process::identity())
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
