//! Finds a port or a data directory that is in use before the banner invites clients, and says what to do about it.
//!
//! A killed process keeps its ports until the kernel has freed its memory, so a restart has to wait for them. A configured node
//! may have had many gigabytes, and waits as long as [`Net::listen`](crate::env::Net::listen) does. A development broker is small,
//! and its port is far more often held by a process that stays, so it waits only briefly.

use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::StartArgs;
use crate::cli::{CliError, overrides};
use crate::config::BrokerConfig;
use crate::config::directories::DirectoryError;
use crate::env::Env;
use crate::node::NodeError;

/// Ends the error of a configured node whose port is in use.
pub(in crate::cli) const CHANGE_LISTENERS: &str = "change the port in the setting listeners";
const DEFAULT_PORT: u16 = 9092;
const DEVELOPMENT_WAIT: Duration = Duration::from_secs(2);
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// How many ports are checked for a suggestion.
const CANDIDATES_MAX: usize = 100;

/// The client port of a development broker. `None` if the user has configured the listeners, so that `--port` has no effect.
pub(super) fn development_port(args: &StartArgs) -> Option<u16> {
    let is_configured =
        args.config.is_some() || overrides(&args.overrides).is_ok_and(|it| it.contains_key("listeners"));
    (!is_configured).then(|| args.port.unwrap_or(DEFAULT_PORT))
}

/// Waits until the ports of the Kafka listeners are free. The node reports any other failure when it binds them itself.
pub(super) async fn wait_until_free(
    env: &Env,
    config: &BrokerConfig,
    development_port: Option<u16>,
) -> Result<(), CliError> {
    let deadline = development_port.map(|_| Instant::now() + DEVELOPMENT_WAIT);
    for endpoint in config.listeners.iter().filter(|endpoint| endpoint.port != 0) {
        let host = endpoint.host.as_deref().unwrap_or_default();
        let Some(source) = lasting_conflict(env, host, endpoint.port, deadline).await else { continue };
        let advice = match development_port {
            Some(port) if port == endpoint.port => format!("pass --port {}", free_port(env, port).await),
            Some(port) => format!(
                "pass --port {}. The controller needs the port after the client port",
                free_port(env, port).await
            ),
            None => CHANGE_LISTENERS.to_owned(),
        };
        let error = NodeError::Listen { endpoint: endpoint.to_string(), source };
        let port = endpoint.port;
        return Err(CliError::Other(format!("{error}. Stop the process that uses port {port}, or {advice}")));
    }
    Ok(())
}

/// The first of a development cluster's `ports` that is still in use after the brief wait.
pub(in crate::cli) async fn first_in_use(env: &Env, host: &str, ports: &[u16]) -> Option<u16> {
    let deadline = Instant::now() + DEVELOPMENT_WAIT;
    for port in ports {
        if lasting_conflict(env, host, *port, Some(deadline)).await.is_some() {
            return Some(*port);
        }
    }
    None
}

/// The error of binding the port, if it is still in use at `deadline`, or without one at the end of the usual wait.
async fn lasting_conflict(env: &Env, host: &str, port: u16, deadline: Option<Instant>) -> Option<io::Error> {
    let is_conflict = |error: &io::Error| error.kind() == ErrorKind::AddrInUse;
    loop {
        let error = env.net.listen_at_once(host, port).await.err().filter(is_conflict)?;
        match deadline {
            Some(deadline) if Instant::now() < deadline => sleep(RETRY_INTERVAL).await,
            Some(_) => return Some(error),
            None => return env.net.listen(host, port).await.err().filter(is_conflict),
        }
    }
}

/// The first value for `--port`, from `first` on, that leaves the next port to the controller. If there is none, it is 0, with
/// which the system chooses both.
async fn free_port(env: &Env, first: u16) -> u16 {
    let is_free = async |port| env.net.listen_at_once("127.0.0.1", port).await.is_ok();
    for port in (first..u16::MAX).take(CANDIDATES_MAX) {
        if port == 0 || (is_free(port).await && is_free(port + 1).await) {
            return port;
        }
    }
    0
}

/// Adds the options for a second development broker to the error about a locked data directory.
pub(super) fn advise_second_broker(env: &Env, error: CliError, development_port: Option<u16>) -> CliError {
    let (CliError::Directory(DirectoryError::InUse(dir)), Some(wanted)) = (&error, development_port) else {
        return error;
    };
    let Ok(runtime) = tokio::runtime::Builder::new_current_thread().enable_all().build() else {
        return error;
    };
    let port = runtime.block_on(free_port(env, wanted));
    CliError::Other(format!(
        "{error} Stop that process, or run a second broker with --port {port} --data-dir {}",
        sibling_argument(dir, port)
    ))
}

/// A directory beside `dir` that is named after `port`, quoted for a shell if necessary.
fn sibling_argument(dir: &Path, port: u16) -> String {
    let dir = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
    let sibling = format!("{}-{port}", dir.components().as_path().display());
    match sibling.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        true => sibling,
        false => format!("'{}'", sibling.replace('\'', r"'\''")),
    }
}
