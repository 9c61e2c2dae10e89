//! One run of a node, on a thread that owns the node's runtimes.
//!
//! The caller may be inside a tokio runtime, where blocking on another runtime or dropping one panics. It therefore waits only with
//! the standard library's primitives.

use std::sync::mpsc::{RecvTimeoutError, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use crate::cli::Environment;
use crate::cli::start::{StartArgs, prepare};
use crate::config::Setup;
use crate::env::{Env, Tasks, Threads};
use crate::node::Node;
use crate::types::NodeId;

/// Bounds each wait, so that a stuck node fails the test instead of hanging it.
const TIMEOUT: Duration = Duration::from_secs(120);
const METADATA_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// The stack size of a main thread, on which the binary starts its node.
const STACK_BYTES: usize = 8 << 20;
/// Independent of the number of CPUs, because many nodes share the process.
const WORKERS_PER_RUNTIME: usize = 2;

/// Dropping it stops the node without a controlled shutdown, and waits for its threads.
pub(super) struct NodeThread {
    id: NodeId,
    /// Sending starts a graceful shutdown; dropping stops the node immediately.
    shutdown: Option<oneshot::Sender<()>>,
    checks: mpsc::Sender<Check>,
    thread: Option<JoinHandle<Result<(), String>>>,
}

/// Returns true once the node's metadata has what the caller waits for.
type Check = Box<dyn FnMut(&Node) -> bool + Send>;

impl NodeThread {
    pub(super) fn spawn(id: NodeId, args: StartArgs, env: Env) -> Result<NodeThread, String> {
        let (shutdown, shutdown_receiver) = oneshot::channel();
        let (checks, check_receiver) = mpsc::channel(1);
        let thread = thread::Builder::new()
            .name(format!("ottla-{id}"))
            .stack_size(STACK_BYTES)
            .spawn(move || run(env, &args, shutdown_receiver, check_receiver))
            .map_err(|e| format!("cannot start a thread for node {id}: {e}"))?;
        Ok(NodeThread { id, shutdown: Some(shutdown), checks, thread: Some(thread) })
    }

    /// Waits until the node serves clients and its metadata lists `brokers` as active.
    pub(super) fn wait_for_brokers(&mut self, brokers: &[NodeId]) -> Result<(), String> {
        let brokers = brokers.to_vec();
        self.wait_for("is not ready", move |node| {
            let image = node.image();
            let is_active = |id: &NodeId| {
                image.brokers().get(*id).is_some_and(|it| !it.fenced && !it.in_controlled_shutdown)
            };
            brokers.iter().all(is_active).then_some(())
        })
    }

    /// Polls the node once it serves clients. `otherwise` describes the node after a timeout, which stops it.
    pub(super) fn wait_for<T: Send + 'static>(
        &mut self,
        otherwise: &str,
        poll: impl Fn(&Node) -> Option<T> + Send + 'static,
    ) -> Result<T, String> {
        let (passed, result) = sync_channel(1);
        // If the node has failed, the check is dropped, which disconnects `result`. The caller may have timed out when it passes.
        drop(
            self.checks
                .try_send(Box::new(move |node| poll(node).map(|it| drop(passed.try_send(it))).is_some())),
        );
        let error = match result.recv_timeout(TIMEOUT) {
            Ok(value) => return Ok(value),
            Err(error) => error,
        };
        self.join()?;
        Err(match error {
            RecvTimeoutError::Timeout => format!("node {} {otherwise} after {TIMEOUT:?}", self.id),
            RecvTimeoutError::Disconnected => format!("node {} has failed earlier", self.id),
        })
    }

    /// Shuts the node down gracefully.
    pub(super) fn stop(mut self) -> Result<(), String> {
        if let Some(shutdown) = self.shutdown.take() {
            // If the node has failed, `join` returns the cause.
            let _ = shutdown.send(());
        }
        self.join()
    }

    /// Stops the node without a controlled shutdown, unless that was requested.
    pub(super) fn join(&mut self) -> Result<(), String> {
        self.shutdown = None;
        let Some(thread) = self.thread.take() else { return Ok(()) };
        let result = thread.join().unwrap_or_else(|_| Err("its thread panicked".to_owned()));
        result.map_err(|cause| format!("node {} failed: {cause}", self.id))
    }
}

impl Drop for NodeThread {
    fn drop(&mut self) {
        // A panic here would abort the process if the test is already panicking.
        if let Err(error) = self.join() {
            tracing::error!("Test cluster: {error}");
        }
    }
}

fn run(
    env: Env,
    args: &StartArgs,
    shutdown: oneshot::Receiver<()>,
    checks: mpsc::Receiver<Check>,
) -> Result<(), String> {
    // Variables such as KAFKA_OPTS belong to the application under test.
    let setup = prepare(&env, args, &Environment::new()).map_err(|e| e.to_string())?;
    for warning in &setup.warnings {
        tracing::warn!("{warning}");
    }
    let id = setup.config.node_id;
    let (main, vital) = (runtime(format!("ottla-{id}"))?, runtime(format!("ottla-{id}-vital"))?);
    let threads = Threads { main: main.handle().clone(), vital: vital.handle().clone() };
    let env = Env { tasks: Tasks::os_on(threads), ..env };
    let result = main.block_on(async {
        let result = Box::pin(serve(&env, &setup, shutdown, checks)).await;
        env.tasks.kill();
        // A task panics if it polls a timer of the runtime that is shut down first.
        let _ = timeout(TIMEOUT, env.tasks.ended()).await;
        result
    });
    main.shutdown_timeout(TIMEOUT);
    vital.shutdown_timeout(TIMEOUT);
    result
}

fn runtime(name: String) -> Result<Runtime, String> {
    Builder::new_multi_thread()
        .worker_threads(WORKERS_PER_RUNTIME)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|e| format!("cannot start a runtime: {e}"))
}

async fn serve(
    env: &Env,
    setup: &Setup,
    mut shutdown: oneshot::Receiver<()>,
    checks: mpsc::Receiver<Check>,
) -> Result<(), String> {
    let node = tokio::select! {
        biased;
        _ = &mut shutdown => return Ok(()),
        started = Node::start(env, setup) => started.map_err(|e| e.to_string())?,
    };
    let is_graceful = tokio::select! {
        biased;
        cause = node.failed() => return Err(cause),
        requested = shutdown => requested.is_ok(),
        () = run_checks(&node, checks) => false,
    };
    if !is_graceful {
        return Ok(());
    }
    match timeout(TIMEOUT, node.stop()).await {
        Ok(stopped) => stopped.map_err(|e| e.to_string()),
        Err(_) => Err(format!("graceful shutdown timed out after {TIMEOUT:?}")),
    }
}

async fn run_checks(node: &Node, mut checks: mpsc::Receiver<Check>) {
    while let Some(mut check) = checks.recv().await {
        while !check(node) {
            sleep(METADATA_POLL_INTERVAL).await;
        }
    }
}
