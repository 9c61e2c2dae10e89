//! The commands that talk to a cluster or inspect its logs. Each has a file, and the operations themselves are in [`crate::admin`].

pub(super) mod acl_args;
pub(super) mod acls;
pub(super) mod apply;
pub(super) mod backup;
mod client_properties;
pub(super) mod cluster;
pub(super) mod configs;
pub(super) mod connection;
pub(super) mod consume;
mod conversion;
pub(super) mod dead_letters;
pub(super) mod explain;
pub(super) mod export;
pub(super) mod feature_levels;
mod goals;
pub(super) mod groups;
pub(super) mod interrupt;
mod json;
mod key_separator;
pub(super) mod log;
pub(super) mod login;
pub(super) mod mirror;
pub(super) mod moves;
pub(super) mod output;
pub(super) mod partition_file;
mod password;
pub(super) mod produce;
pub(super) mod quotas;
pub(super) mod reassign;
mod report;
pub(super) mod runbook;
#[cfg(feature = "schema-registry")]
pub(super) mod schemas;
mod startup_wait;
pub(super) mod topics;
pub(super) mod txn;
pub(super) mod users;
pub(super) mod values;

use std::process::ExitCode;

use self::connection::ConnectionArgs;
use self::output::Output;
use super::Environment;
use crate::admin::record::format as record_format;
use crate::admin::{AdminClient, AdminError, ClientSettings};
use crate::env::Env;

/// The options of every command that talks to a cluster.
#[derive(clap::Args, Clone, Default)]
#[command(next_help_heading = "Connection and output")]
pub(super) struct CommonArgs {
    #[command(flatten)]
    pub(super) connection: ConnectionArgs,
    /// Print JSON instead of tables
    #[arg(long, global = true, overrides_with = "json")]
    pub(super) json: bool,
}

/// What a command works with.
pub(super) struct Context<'a> {
    pub(super) env: &'a Env,
    pub(super) environment: &'a Environment,
    pub(super) connection: &'a ConnectionArgs,
    pub(super) out: &'a Output,
}

impl Context<'_> {
    pub(super) fn settings(&self) -> Result<ClientSettings, AdminError> {
        let mut settings = self.connection.settings(self.env, self.environment)?;
        // Kafka's tools read further keys, and scripts compare their output.
        if !self.connection.ignores_environment {
            for warning in client_properties::warnings(&settings, &self.connection.command_property) {
                self.out.warn_once(&warning);
            }
        }
        if let Err(why) = client_properties::translate_tls(self.env, &mut settings) {
            self.out.warn_once(&format!("Connecting without a client certificate: {why}"));
        }
        Ok(settings)
    }

    pub(super) async fn connect(&self) -> Result<AdminClient, AdminError> {
        self.connect_with(&self.settings()?).await
    }

    pub(super) async fn connect_with(&self, settings: &ClientSettings) -> Result<AdminClient, AdminError> {
        let client = match self.connection.waits_for_broker {
            true => startup_wait::connect(self, settings).await?,
            false => AdminClient::connect(self.env, settings).await?,
        };
        client.stale_metadata_warning().inspect(|warning| self.out.warn_once(warning));
        Ok(client)
    }
}

/// Runs a command, reports its error, and returns the exit status.
pub(super) fn run(
    env: &Env,
    environment: &Environment,
    common: &CommonArgs,
    command: impl AsyncFnOnce(&Context<'_>) -> Result<(), AdminError>,
) -> ExitCode {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    run_on(runtime, env, environment, common, command)
}

fn run_on(
    runtime: std::io::Result<tokio::runtime::Runtime>,
    env: &Env,
    environment: &Environment,
    common: &CommonArgs,
    command: impl AsyncFnOnce(&Context<'_>) -> Result<(), AdminError>,
) -> ExitCode {
    let out = Output::new(common.json);
    let context = Context { env, environment, connection: &common.connection, out: &out };
    let result = match runtime {
        Ok(runtime) => {
            let result = runtime.block_on(command(&context));
            // A name lookup or a read of stdin may still be blocked.
            runtime.shutdown_background();
            result
        }
        Err(error) => Err(AdminError::Other(format!("Cannot start the runtime: {error}"))),
    };
    out.finish(result)
}
