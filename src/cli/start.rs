//! `ottla start`: runs a node until it receives a signal or fails.
//!
//! With `--config`, the node has the settings of that file and of the overrides. Without it, the node is a single broker on
//! localhost:9092 that formats its own directory. [`prepare`] reports any mistake in one line, before the node runs.

mod ports;

use std::io;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use ottla_setup::cli::start::wrong_clock;
pub(super) use ottla_setup::cli::start::{
    Bootstrap, advertise_here, advertise_own_name, assemble, check_metadata_log, with_provider_values,
};
pub use ottla_setup::cli::start::{StartArgs, prepare};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};

pub(super) use self::ports::{CHANGE_LISTENERS, first_in_use};
use super::docker_addresses::{self, ConsoleLocation};
use super::format::java_date;
use super::runtime::build_runtime;
use super::{CliError, Environment, hide_provider_values};
use crate::config::Setup;
use crate::env::{Env, Tasks, Threads, open_files};
use crate::node::{Node, READY_LINE, exit_notice};

/// The line with the address of the console begins with this.
pub(super) const CONSOLE_LINE: &str = "The console is at ";
/// The line with the address of the schema registry begins with this.
pub(super) const REGISTRY_LINE: &str = "The schema registry is at ";
/// The line with the address of the REST API begins with this.
pub(super) const REST_LINE: &str = "REST API: ";
/// The last line of the banner of a debug build, whose speed says nothing about a release build's.
const UNOPTIMISED_BUILD: &str =
    "\n  build      unoptimised: for load tests and production, build with --release";
/// How long calls that block may go on after the node has stopped.
const STOP_PATIENCE: Duration = Duration::from_secs(2);

/// Threads beyond one for each processor. Appends are made where their requests are read, and a write to a file may be
/// held up: for the journal, for memory, for the disk. With as many threads as processors two such writes hold up every
/// connection; on two processors two more took the 99th percentile of produces from 5 to 3.5 ms at the same cost.
const SPARE_THREADS: usize = 2;
/// tokio's default limit of blocking threads.
const BLOCKING_THREADS: usize = 512;
/// More than a hung log directory can occupy, so that it takes no thread from other work.
const BLOCKING_THREADS_PER_DIR: usize = 256;

/// Threads for what is vital. One of them may be busy with a change of the metadata for a while; the others go on, also
/// with what it has woken, since no thread keeps the task that is next for itself.
const VITAL_THREADS: usize = 2;

/// Runs a node until it is told to stop.
pub(super) fn run(env: &Env, args: &StartArgs, environment: &Environment) -> Result<ExitCode, CliError> {
    super::logging::init(args.log.as_deref(), environment, Arc::clone(&env.clock))
        .map_err(CliError::Other)?;
    let development_port = ports::development_port(args);
    let setup = prepare(env, args, environment)
        .map_err(|error| ports::advise_second_broker(env, error, development_port))?;
    docker_addresses::record_listeners(&*env.disk, environment, &setup.config);
    let console = ConsoleLocation::new(environment);
    run_node(env, &setup, &Announcement { console, development_port, ..Announcement::default() })
}

/// What a node in a container or a development broker prints in addition to, or in place of, the usual lines.
#[derive(Default)]
pub(super) struct Announcement {
    /// The data is removed with the container.
    pub(super) is_ephemeral: bool,
    /// Lines that are logged when the node is ready.
    pub(super) ready_lines: Vec<String>,
    pub(super) console: ConsoleLocation,
    /// The client port, if `--port` can change it.
    pub(super) development_port: Option<u16>,
}

/// Runs the node of `setup` until it is told to stop.
pub(super) fn run_node(env: &Env, setup: &Setup, announcement: &Announcement) -> Result<ExitCode, CliError> {
    let wrong_clock = wrong_clock(env, &setup.metadata_directory.path);
    for warning in setup.warnings.iter().chain(&wrong_clock) {
        tracing::warn!("{warning}");
    }
    #[cfg(feature = "gssapi")]
    if let Some(path) = setup.layers.system_property("java.security.krb5.conf") {
        // SAFETY: The runtimes are built below, so no other thread reads the environment yet.
        unsafe { crate::env::gss::use_config_file(path) };
    }
    open_files::allow_all();
    open_files::reserve_descriptor_table();
    let no_threads = |e: io::Error| CliError::Other(format!("cannot start threads: {e}"));
    let processors = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let runtime = build_runtime(
        Builder::new_multi_thread()
            .worker_threads(processors + SPARE_THREADS)
            .max_blocking_threads(BLOCKING_THREADS + BLOCKING_THREADS_PER_DIR * setup.log_directories.len())
            .enable_all()
            .thread_name("ottla"),
    )
    .map_err(no_threads)?;
    // Quorum and heartbeats: where requests keep every other thread busy, these do not wait for their turn.
    let vital = build_runtime(
        Builder::new_multi_thread().worker_threads(VITAL_THREADS).enable_all().thread_name("ottla-vital"),
    )
    .map_err(no_threads)?;
    let threads = Threads { main: runtime.handle().clone(), vital: vital.handle().clone() };
    let env = Env { tasks: Tasks::os_on(threads), ..env.clone() };
    let outcome = runtime.block_on(serve(&env, setup, announcement));
    super::logging::flush();
    // What still blocks (a removal of files, say) must not hold up the end.
    runtime.shutdown_timeout(STOP_PATIENCE);
    vital.shutdown_timeout(STOP_PATIENCE);
    let outcome = outcome.map_err(|error| hide_provider_values(error, setup.layers.provider_values()));
    outcome.inspect_err(|error| report_exit(&env, setup, error))
}

/// Uses its own runtime, so that the failed node serves nothing while its peers are notified.
fn report_exit(env: &Env, setup: &Setup, error: &CliError) {
    let Ok(runtime) = Builder::new_current_thread().enable_all().build() else { return };
    let threads = Threads { main: runtime.handle().clone(), vital: runtime.handle().clone() };
    let env = Env { tasks: Tasks::os_on(threads), ..env.clone() };
    let cause = format!("exited on {}: {error}", java_date(env.clock.now()));
    runtime.block_on(exit_notice::send(&env, setup, &cause));
    runtime.shutdown_background();
    super::logging::flush();
}

/// Runs the node until it is told to stop, or cannot go on.
async fn serve(env: &Env, setup: &Setup, announcement: &Announcement) -> Result<ExitCode, CliError> {
    // Signals that come from here on are not lost.
    let signal = |kind| signal(kind).map_err(|e| CliError::Other(format!("cannot wait for signals: {e}")));
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut dirs = setup.log_directories.iter().chain([&setup.metadata_directory]);
    let mut banner = if dirs.any(|dir| env.disk.is_volatile(&dir.path)) {
        setup.volatile_banner()
    } else if announcement.is_ephemeral {
        setup.ephemeral_banner()
    } else {
        setup.banner()
    };
    if cfg!(debug_assertions) {
        banner.push_str(UNOPTIMISED_BUILD);
    }
    let start = async {
        ports::wait_until_free(env, &setup.config, announcement.development_port).await?;
        super::logging::banner(&banner);
        Node::start(env, setup).await.map_err(|e| CliError::Other(e.to_string()))
    };
    let node = tokio::select! {
        biased;
        _ = terminate.recv() => return Ok(ExitCode::SUCCESS),
        _ = interrupt.recv() => return Ok(ExitCode::SUCCESS),
        started = start => started?,
    };
    if setup.config.advertised_listeners.iter().any(|endpoint| endpoint.port == 0) {
        // The banner could not know it yet.
        let addresses: Vec<String> = node.endpoints().iter().map(ToString::to_string).collect();
        tracing::info!("Advertised listeners: {}", addresses.join(", "));
    }
    if let Some(address) = node.registry_address() {
        tracing::info!("{REGISTRY_LINE}{address}");
    }
    if let Some(address) = node.rest_address() {
        tracing::info!("{REST_LINE}{address}");
    }
    if let Some(url) = node.console_url() {
        tracing::info!("{CONSOLE_LINE}{}", announcement.console.describe(url));
    }
    tracing::info!("{READY_LINE}");
    for line in &announcement.ready_lines {
        tracing::info!("{line}");
    }
    let failure = tokio::select! {
        biased;
        _ = terminate.recv() => None,
        _ = interrupt.recv() => None,
        why = node.failed() => Some(why),
        () = node.log_cluster_health() => None,
        () = super::logging::flush_periodically() => None,
    };
    if let Some(why) = failure {
        return Err(CliError::Other(format!("Shutting down after a fatal error: {why}")));
    }
    tracing::info!("Shutting down");
    match node.stop_and_verify().await {
        Ok(()) => {
            tracing::info!("Shutdown complete");
            Ok(ExitCode::SUCCESS)
        }
        Err(fault) => Err(CliError::Other(format!("Graceful shutdown failed: {fault}"))),
    }
}
