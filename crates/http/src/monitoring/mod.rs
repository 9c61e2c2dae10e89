//! Metrics and health checks.
//!
//! The layers below only count. A scrape copies their state into a [`Snapshot`](snapshot::Snapshot), and [`collect`] turns that into the
//! series that [`catalog`] declares. Whatever needs the disk or another node is measured in the background, so a scrape never waits for it.

mod catalog;
mod collect;
pub mod diagnosis;
mod exposition;
mod findings;
pub(crate) mod health;
mod in_sync;
mod lag;
mod log_sizes;
mod rest_stats;
mod snapshot;
mod transactions;
mod trial;
mod window;

use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;

pub(crate) use self::exposition::Encoding;
use self::findings::Findings;
use self::in_sync::InSyncCheck;
use self::lag::Lag;
use self::log_sizes::LogSizes;
pub use self::rest_stats::RestStats;
use self::snapshot::Snapshot;
use self::transactions::TransactionsReport;
use self::window::Window;
use crate::api::cluster::node_report;
use crate::api::stats::{RequestMemoryUsage, RequestStats};
use crate::api::{Broker, Services};
use crate::env::{Env, Net};
use crate::security::NodeSecurity;

/// Kafka's broker states, with the numbers of its `BrokerState` metric.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum NodeState {
    Starting = 1,
    Recovery = 2,
    Running = 3,
    PendingControlledShutdown = 6,
    ShuttingDown = 7,
}

/// The source of a node's metrics and health.
pub struct Monitor {
    pub(crate) security: Arc<NodeSecurity>,
    pub(crate) services: Arc<Services>,
    pub requests: Arc<RequestStats>,
    /// Set on a broker that serves the REST API.
    pub rest: OnceLock<Arc<RestStats>>,
    state: Mutex<NodeState>,
    /// Set once the log directories are open.
    broker: OnceLock<Arc<Broker>>,
    trial: OnceLock<trial::NodeTrial>,
    request_memory: OnceLock<Box<dyn Fn() -> RequestMemoryUsage + Send + Sync>>,
    diagnosis: diagnosis::LastDiagnosis,
    findings: Findings,
    log_sizes: LogSizes,
    in_sync: InSyncCheck,
    lag: Lag,
    transactions: Mutex<TransactionsReport>,
    window: Mutex<Window>,
    /// Held during a scrape, which takes a thread and memory in proportion to the partitions.
    scraping: Arc<tokio::sync::Mutex<()>>,
}

impl Monitor {
    pub fn new(env: &Env, security: Arc<NodeSecurity>, services: Arc<Services>) -> Arc<Monitor> {
        Arc::new(Monitor {
            security,
            services,
            requests: Arc::new(RequestStats::new(env.seeds.rng())),
            rest: OnceLock::new(),
            state: Mutex::new(NodeState::Starting),
            broker: OnceLock::new(),
            trial: OnceLock::new(),
            request_memory: OnceLock::new(),
            diagnosis: diagnosis::LastDiagnosis::default(),
            findings: Findings::default(),
            log_sizes: LogSizes::default(),
            in_sync: InSyncCheck::default(),
            lag: Lag::default(),
            transactions: Mutex::default(),
            window: Mutex::new(Window::new()),
            scraping: Arc::default(),
        })
    }

    /// Starts the background measurements of `broker`. `to_brokers` has the TLS and SASL settings of the inter-broker listener.
    pub fn attach(self: &Arc<Self>, env: &Env, broker: &Arc<Broker>, to_brokers: &Arc<dyn Net>) {
        self.trial.get_or_init(|| trial::NodeTrial::new(env, broker, to_brokers));
        let broker = self.broker.get_or_init(|| Arc::clone(broker));
        self.log_sizes.start(env);
        let monitor = Arc::clone(self);
        env.tasks.spawn("findings", async move { monitor.findings.run(&monitor).await });
        if broker.config.is_broker {
            let (monitor, coordinator) = (Arc::clone(self), Arc::clone(broker));
            env.tasks.spawn("transaction metrics", async move {
                transactions::run(&coordinator, &monitor.transactions).await
            });
            let (monitor, broker) = (Arc::clone(self), Arc::clone(broker));
            env.tasks.spawn("consumer lag", async move { monitor.lag.run(&broker, &monitor.requests).await });
        }
    }

    pub fn watch_request_memory(&self, usage: impl Fn() -> RequestMemoryUsage + Send + Sync + 'static) {
        self.request_memory.get_or_init(|| Box::new(usage));
    }

    pub(crate) fn broker(&self) -> Option<&Arc<Broker>> {
        self.broker.get()
    }

    pub(crate) fn state(&self) -> NodeState {
        *self.state.lock()
    }

    pub fn set_state(&self, state: NodeState) {
        *self.state.lock() = state;
    }

    /// Returns all series in Prometheus's text format, or `None` while the node is starting or stopping.
    pub(crate) async fn scrape(self: &Arc<Self>, encoding: Encoding) -> Option<Vec<u8>> {
        let (monitor, broker) = (Arc::clone(self), Arc::clone(self.broker.get()?));
        self.findings.on_scrape();
        let mirrors = node_report::mirror_report(&self.services).await.unwrap_or_default();
        // The thread keeps the turn, because it goes on if the client disconnects.
        let turn = Arc::clone(&self.scraping).lock_owned().await;
        let load = crate::env::process::RuntimeLoad::measure();
        let tasks = broker.tasks.clone();
        let render = move || {
            let _turn = turn;
            exposition::render(Snapshot::take(&monitor, broker, load, mirrors), encoding)
        };
        tasks.run_blocking(render).await.flatten()
    }
}
