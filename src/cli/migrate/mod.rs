//! `ottla migrate check`: reports what of a node carries over from Kafka to ottla, or back, and what blocks the move.
//!
//! The check changes nothing on disk. It uses the code that a start uses wherever that code only reads, so the two agree.

mod directories;
mod json;
mod logs;
mod metadata;
mod report;
mod tiered;
mod to_kafka;
mod to_ottla;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use self::json::CarriedOver;
use self::report::Report;
use super::commands::{self, CommonArgs};
use super::{CliError, Environment, overrides, read_properties, releases};
use crate::admin::AdminError;
use crate::config::{BrokerConfig, Layers, Props, system_properties};
use crate::env::Env;

/// The Kafka release that the way back is tested with.
const DEFAULT_RELEASE: &str = "4.3";

#[derive(clap::Args)]
pub(super) struct MigrateArgs {
    #[command(subcommand)]
    action: Action,
    /// Print JSON
    #[arg(long, global = true)]
    json: bool,
}

#[derive(clap::Subcommand)]
enum Action {
    /// Report what carries over and what blocks, without changing anything; the exit status is 1 if anything blocks
    Check(CheckArgs),
}

#[derive(clap::Args)]
struct CheckArgs {
    /// The server.properties of the node
    #[arg(short, long, value_name = "FILE")]
    config: PathBuf,
    /// A setting, which overrides the file
    #[arg(short, long = "override", value_name = "KEY=VALUE")]
    overrides: Vec<String>,
    /// The server that is to run the node next
    #[arg(long, value_name = "SERVER", default_value = "ottla")]
    to: Server,
    /// With --to kafka, the Kafka release [default: 4.3]
    #[arg(short, long, value_name = "RELEASE")]
    release_version: Option<String>,
}

#[derive(clap::ValueEnum, Clone, Copy)]
enum Server {
    Ottla,
    Kafka,
}

/// The server that is to run the node next.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Target {
    Ottla,
    /// The Kafka release whose highest `metadata.version` is this level.
    Kafka {
        metadata_version: i16,
    },
}

/// The configuration of the node that is checked.
struct NodeSettings {
    /// The settings of the file and the overrides.
    stated: Props,
    layers: Layers,
    config: BrokerConfig,
}

pub(super) fn run(env: &Env, environment: &Environment, args: &MigrateArgs) -> ExitCode {
    let Action::Check(check_args) = &args.action;
    let common = CommonArgs { json: args.json, ..CommonArgs::default() };
    commands::run(env, environment, &common, async |context| {
        let target = check_args.target().map_err(AdminError::Usage)?;
        let overrides = overrides(&check_args.overrides).map_err(|e| AdminError::Usage(e.to_string()))?;
        check(env, environment, &check_args.config, overrides, target).await.print(context.out);
        Ok(())
    })
}

impl CheckArgs {
    fn target(&self) -> Result<Target, String> {
        match (self.to, self.release_version.as_deref()) {
            (Server::Ottla, None) => Ok(Target::Ottla),
            (Server::Ottla, Some(_)) => Err("--release-version requires --to kafka".to_owned()),
            (Server::Kafka, release) => Ok(Target::Kafka {
                metadata_version: releases::level_of(release.unwrap_or(DEFAULT_RELEASE))?,
            }),
        }
    }
}

async fn check(
    env: &Env,
    environment: &Environment,
    file: &Path,
    overrides: Props,
    target: Target,
) -> Report {
    let mut report = Report::new(target);
    let node = match NodeSettings::read(env, environment, file, overrides) {
        Ok(node) => node,
        Err((code, message, next_step)) => {
            report.block(code, message, next_step);
            return report;
        }
    };
    let (disk, config) = (&*env.disk, &node.config);
    let roles = [("broker", config.is_broker), ("controller", config.is_controller)];
    report.fact("Node id", CarriedOver::NodeId(config.node_id));
    report.fact("Roles", CarriedOver::Roles(roles.iter().filter(|role| role.1).map(|role| role.0).collect()));
    let directories = directories::check(disk, config, &mut report);
    let stored = metadata::check(disk, config, &mut report);
    let image = stored.as_ref().map(|it| &it.image);
    let surveys = logs::check(disk, config, &directories, image, &mut report);
    match target {
        Target::Ottla => {
            to_ottla::check(env, &node, stored.as_ref(), &mut report).await;
            tiered::check_to_ottla(&node, image, &mut report);
        }
        Target::Kafka { metadata_version } => {
            to_kafka::check_directories(disk, &directories, &surveys, &mut report);
            to_kafka::check_settings(&node, &mut report);
            if let Some(stored) = &stored {
                to_kafka::check_metadata(&node, stored, metadata_version, &mut report);
            }
            tiered::check_to_kafka(disk, &node, image, &mut report);
        }
    }
    report
}

impl NodeSettings {
    /// Reads the configuration as a start does. The error is the code, the message and the next step of a blocker.
    fn read(
        env: &Env,
        environment: &Environment,
        file: &Path,
        overrides: Props,
    ) -> Result<NodeSettings, (&'static str, String, &'static str)> {
        let invalid = |error: CliError| {
            let next_step = "Correct this and run the check again: nothing else was checked.";
            ("INVALID_CONFIG", error.to_string(), next_step)
        };
        let stated = read_properties(env, Some(file), overrides, environment).map_err(invalid)?;
        let value = |key: &str| stated.get(key).map_or("", |value| value.trim());
        let is_migrating = value("zookeeper.metadata.migration.enable").eq_ignore_ascii_case("true");
        if is_migrating || (value("process.roles").is_empty() && !value("zookeeper.connect").is_empty()) {
            let message = "The node is in ZooKeeper mode, or its migration to KRaft is not finalized.";
            let next_step = "Migrate the cluster to KRaft with Kafka 3.9, and finalize the migration.";
            return Err(("ZOOKEEPER_MODE", message.to_owned(), next_step));
        }
        let system = system_properties::parse(environment.get("KAFKA_OPTS").map_or("", String::as_str));
        let layers = Layers::new(stated.clone()).with_system_properties(system).with_environment(environment);
        let config = BrokerConfig::new(&layers).map_err(|error| invalid(error.into()))?;
        Ok(NodeSettings { stated, layers, config })
    }
}

#[cfg(test)]
#[path = "migrate_test.rs"]
mod tests;
