//! Kafka's command-line tools. Called by one of their names, the binary takes that tool's everyday flags and prints its output.

mod acls;
mod broker_api_versions;
mod cluster;
mod configs;
mod console;
mod console_consumer;
mod console_producer;
mod consumer_groups;
mod metadata_quorum;
mod storage;
mod topics;

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use super::Environment;
use super::commands::connection::ConnectionArgs;
use super::commands::{self, CommonArgs, Context};
use crate::admin::AdminError;
use crate::env::Env;

/// Runs a tool. The arguments begin with the tool's name.
pub(super) type Tool = fn(&Env, &Environment, Vec<OsString>) -> ExitCode;

/// The tool that `program` names, with or without `.sh`.
pub(super) fn find(program: &Path) -> Option<Tool> {
    let name = program.file_name()?.to_str()?;
    let name = name.strip_suffix(".sh").unwrap_or(name);
    TOOLS.iter().find(|(known, _)| *known == name).map(|(_, tool)| *tool)
}

const TOOLS: &[(&str, Tool)] = &[
    ("kafka-acls", acls::run),
    ("kafka-broker-api-versions", broker_api_versions::run),
    ("kafka-cluster", cluster::run),
    ("kafka-configs", configs::run),
    ("kafka-console-consumer", console_consumer::run),
    ("kafka-console-producer", console_producer::run),
    ("kafka-consumer-groups", consumer_groups::run),
    ("kafka-metadata-quorum", metadata_quorum::run),
    ("kafka-storage", storage::run),
    ("kafka-topics", topics::run),
];

/// The connection flags of Kafka's admin tools.
#[derive(clap::Args, Clone, Default)]
struct ToolConnection {
    /// The brokers to connect to
    #[arg(long, value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// A client properties file
    #[arg(long, value_name = "FILE")]
    command_config: Option<PathBuf>,
}

impl From<ToolConnection> for ConnectionArgs {
    fn from(ToolConnection { bootstrap_server, command_config }: ToolConnection) -> ConnectionArgs {
        ConnectionArgs {
            bootstrap_server,
            command_config,
            ignores_environment: true,
            waits_for_broker: true,
            ..ConnectionArgs::default()
        }
    }
}

/// Parses a tool's arguments. As in Kafka, a flag may be abbreviated, and wrong usage has the exit status 1.
fn parse<T: clap::Parser>(args: Vec<OsString>) -> Result<T, ExitCode> {
    let matches =
        T::command().infer_long_args(true).version(env!("CARGO_PKG_VERSION")).try_get_matches_from(args);
    matches.and_then(|matches| T::from_arg_matches(&matches)).map_err(|error| {
        let _reader_is_gone = error.print();
        ExitCode::from(u8::from(error.use_stderr()))
    })
}

/// Runs the body of a tool. Every failure has the exit status 1.
fn run(
    env: &Env,
    environment: &Environment,
    connection: impl Into<ConnectionArgs>,
    body: impl AsyncFnOnce(&Context<'_>) -> Result<(), AdminError>,
) -> ExitCode {
    let status =
        commands::run(env, environment, &CommonArgs { connection: connection.into(), json: false }, body);
    if status == ExitCode::SUCCESS { status } else { ExitCode::FAILURE }
}
