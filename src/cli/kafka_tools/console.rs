//! The flags that the console producer and the console consumer share.

use std::path::{Path, PathBuf};

use super::ToolConnection;
use crate::admin::AdminError;
use crate::cli::commands::Context;
use crate::cli::commands::connection::ConnectionArgs;
use crate::config::{Props, file};

#[derive(clap::Args)]
pub(super) struct ConsoleConnection {
    /// The brokers to connect to
    #[arg(long, alias = "broker-list", value_name = "HOST:PORT")]
    bootstrap_server: Option<String>,
    /// A client properties file
    #[arg(long, aliases = ["producer.config", "consumer.config"], value_name = "FILE")]
    command_config: Option<PathBuf>,
    /// A client property
    #[arg(long, aliases = ["producer-property", "consumer-property"], value_name = "KEY=VALUE")]
    command_property: Vec<String>,
}

impl From<&ConsoleConnection> for ConnectionArgs {
    fn from(args: &ConsoleConnection) -> ConnectionArgs {
        let connection = ToolConnection {
            bootstrap_server: args.bootstrap_server.clone(),
            command_config: args.command_config.clone(),
        };
        ConnectionArgs { command_property: args.command_property.clone(), ..connection.into() }
    }
}

/// The properties of the line reader or the formatter. Each is removed when it is read, so that unsupported ones can be named.
pub(super) struct LineProperties(Props);

impl LineProperties {
    pub(super) fn new(
        context: &Context<'_>,
        path: Option<&Path>,
        pairs: &[String],
    ) -> Result<LineProperties, AdminError> {
        let props = path.map(|path| file::read(&*context.env.disk, path)).transpose();
        let mut props = props.map_err(|error| AdminError::Usage(error.to_string()))?.unwrap_or_default();
        for pair in pairs {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            props.insert(key.to_owned(), value.to_owned());
        }
        Ok(LineProperties(props))
    }

    pub(super) fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key)
    }

    pub(super) fn text(&mut self, key: &str, default: &str) -> String {
        self.take(key).unwrap_or_else(|| default.to_owned())
    }

    pub(super) fn flag(&mut self, key: &str, default: bool) -> bool {
        self.take(key).map_or(default, |value| value.trim().eq_ignore_ascii_case("true"))
    }

    /// Fails if a property is left that would change the output. String and byte array deserializers do not.
    pub(super) fn finish(self) -> Result<(), AdminError> {
        let is_neutral =
            |value: &str| value.ends_with(".StringDeserializer") || value.ends_with(".ByteArrayDeserializer");
        match self.0.iter().find(|(_, value)| !is_neutral(value) && *value != "false") {
            Some((key, _)) => Err(AdminError::Usage(format!("The property {key} is not supported"))),
            None => Ok(()),
        }
    }
}
