//! `kafka-storage`: formats and inspects a node's storage directories.

use std::ffi::OsString;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::cli::{ConfigArg, Environment, format, info, say};
use crate::env::Env;
use crate::types::uuid_to_base64;

/// Formats and inspects the storage directories of a node
#[derive(Parser)]
#[command(name = "kafka-storage", disable_help_subcommand = true)]
struct StorageTool {
    #[command(subcommand)]
    command: StorageCommand,
}

#[derive(Subcommand)]
enum StorageCommand {
    /// Print information about the log directories of this node
    Info(ConfigArg),
    /// Format the log directories of this node
    Format(format::FormatArgs),
    /// Print a random UUID
    RandomUuid,
}

pub(super) fn run(env: &Env, environment: &Environment, args: Vec<OsString>) -> ExitCode {
    let tool: StorageTool = match super::parse(args) {
        Ok(tool) => tool,
        Err(status) => return status,
    };
    let mut print = |line: String| say(&line);
    let result = match tool.command {
        StorageCommand::Info(args) => info::run(env, &args.config, environment, &mut print),
        StorageCommand::Format(args) => format::run(env, &args, environment, &mut print),
        StorageCommand::RandomUuid => {
            print(uuid_to_base64(env.seeds.rng().kafka_uuid()));
            Ok(ExitCode::SUCCESS)
        }
    };
    result.unwrap_or_else(|error| {
        eprintln!("{error}");
        ExitCode::FAILURE
    })
}
