//! The composition root: an environment and a configuration become a running broker, controller, or both.
//!
//! Starting goes from the ground up: sockets are bound, so that a taken port is known at once; the metadata log is
//! opened and the log directories are; controllers are answered from then on, since without them there is no quorum. A
//! broker registers, learns the cluster up to its own registration, recovers its logs with the settings that the
//! metadata gives them, brings partitions and coordinators to life, asks to lead, and only then takes clients in.
//! Stopping goes the other way.

mod balancing;
mod broker_life;
mod coordinators;
pub mod dynamic_config;
pub mod exit_notice;
mod expiry;
mod isr_changes;
mod key_stores;
mod leadership;
mod listeners;
mod log_dirs;
mod maintenance;
mod mirroring;
mod monitoring;
mod quorum_part;
mod remote_log_client;
mod remote_topic_deletion;
mod rest_listener;
#[cfg(feature = "schema-registry")]
mod schema_listener;
#[cfg(feature = "schema-registry")]
mod schema_registry;
mod security;
mod security_view;
mod share_upkeep;
mod tiering;
mod txn_work;
mod unregistration;
mod voter_life;

use std::io;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use tokio::time::Instant;

use broker_life::{BrokerLife, Circumstances};
use isr_changes::IsrChanges;
use listeners::{Bound, Reception};
use log_dirs::Assignments;
use monitoring::Monitoring;
use unregistration::Unregistration;

pub use dynamic_config::without_effect as dynamic_config_warnings;
pub use security::check as check_security;

use crate::api::groups::UnmadeTopics;
use crate::api::topics::JustFenced;
use crate::api::transactions::{MarkerSenders, in_process};
use crate::api::{Broker, LargeRequests, ProducerIdStock, RateLimit, Services};
use crate::client::{ConnectionSettings, Pool, ToBrokers};
use crate::config::memory::Budget;
use crate::config::{BrokerConfig, Endpoint, Layers, Setup};
use crate::controller::command::BrokerRegistration;
use crate::controller::liveness::LEASE_ALONE_MS;
use crate::controller::{ActiveController, ControllerError};
use crate::coordinator::remote_log::RemoteLogShard;
use crate::coordinator::runtime::Coordinator;
use crate::coordinator::share::ShareShard;
use crate::env::Env;
use crate::env::disk::LockGuard;
use crate::env::net::BoxFuture;
use crate::metadata::checkpoint_file::BOOTSTRAP_FILE;
use crate::metadata::supported;
use crate::metadata::{self, FeatureRange, MetadataImage};
use crate::monitoring::NodeState;
use crate::quorum::{Publisher, Quorum, QuorumError, Subscriber, Subscriptions};
use crate::replica::{
    CleanerSettings, FetcherSettings, FollowerIdentity, PartitionSettings, ReplicaManager, ShardedSessions,
    ask_to_give_way, remote_endpoints,
};
use crate::share_partition::{DeadLetters, SharePartitions, StateClient, settings_of};
use crate::storage::dir::LOCK_FILE;
use crate::storage::{JournalConfig, Manager as LogManager, ManagerConfig, RecoveryProgress, StorageError};
use crate::telemetry::Repeats;
use crate::types::{BrokerEpoch, Ms, NodeId, PartitionIndex, Rng};

/// The line that containers wait for; Kafka's own words.
pub const READY_LINE: &str = "Transitioning from RECOVERY to RUNNING";
/// How long answers under way may take when the node stops.
const STOP_ANSWERS: Duration = Duration::from_secs(5);
/// How long a broker that hands nothing over may take to sign off, also where clients have taken all of that time.
const STOP_SIGNING_OFF: Duration = Duration::from_secs(1);
/// How long a broker that stops waits until others lead what it leads.
const STOP_LEADING: Duration = Duration::from_secs(15);
/// How often it is looked whether a log directory is still in use.
const LOG_DIRS_CHECK: Duration = Duration::from_secs(1);
/// How often recovery logs its progress.
const RECOVERY_LINE_INTERVAL: Duration = Duration::from_secs(2);
/// How many lines a second the log may take for clients that are refused.
const REFUSALS_PER_SECOND: u32 = 5;

/// Why a node does not start. One line for the operator.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// A listener cannot be bound, or its settings are invalid.
    #[error("{} {endpoint}: {source}", listener_failure(.source))]
    Listen {
        /// What was to be bound.
        endpoint: String,
        /// What the system says.
        source: io::Error,
    },
    /// The log directories.
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// The metadata log.
    #[error(transparent)]
    Quorum(#[from] QuorumError),
    /// `bootstrap.checkpoint`.
    #[error("{BOOTSTRAP_FILE} cannot be read: {0}")]
    Bootstrap(String),
    /// `controller.quorum.bootstrap.servers`.
    #[error("Invalid value {0} for configuration controller.quorum.bootstrap.servers: use host:port")]
    BootstrapServer(String),
    /// The controller did not take the broker in.
    #[error("the broker cannot register: {0}")]
    Register(#[from] ControllerError),
    /// The node died meanwhile.
    #[error("the node was stopped while it started")]
    Stopped,
}

/// Tells an invalid setting from a failed bind. They share a variant, because a new one would break programs that match on the error.
fn listener_failure(source: &io::Error) -> &'static str {
    let is_setting = source.kind() == io::ErrorKind::InvalidInput && source.raw_os_error().is_none();
    if is_setting { "invalid configuration of" } else { "cannot listen on" }
}

/// A running node.
pub struct Node {
    #[doc(hidden)]
    pub env: Env,
    #[doc(hidden)]
    pub broker: Arc<Broker>,
    #[doc(hidden)]
    pub services: Arc<Services>,
    /// The broker's life in the cluster; `None` on a node that is only a controller.
    life: Option<BrokerLife>,
    #[doc(hidden)]
    pub quorum: Quorum,
    logs: Arc<LogManager>,
    remote_logs: Arc<Coordinator<RemoteLogShard>>,
    #[doc(hidden)]
    pub reception: Reception,
    monitoring: Monitoring,
    registry_address: Option<String>,
    rest: Option<rest_listener::RestApi>,
    /// Where clients reach it, with the ports that were really bound.
    endpoints: Vec<Endpoint>,
    /// Those of its parts to its metadata.
    _subscriptions: Subscriptions,
    _metadata_lock: Option<Box<dyn LockGuard>>,
}

impl Node {
    /// Starts a node of this release. When this returns, it serves: a broker is registered and active then, while a controller
    /// alone may still be looking for the others.
    pub fn start(env: &Env, setup: &Setup) -> impl Future<Output = Result<Node, NodeError>> {
        Node::start_with(env, setup, supported::features())
    }

    /// The same with a node that can do `features`, and no more.
    pub async fn start_with(
        env: &Env,
        setup: &Setup,
        features: Vec<FeatureRange>,
    ) -> Result<Node, NodeError> {
        Node::boxed_start(env, setup, features).await
    }

    /// A future is compiled in the crate that polls it, with every task that it spawns. Without the box, those tasks would be
    /// compiled again for each caller, at the caller's optimisation level.
    #[inline(never)]
    fn boxed_start<'a>(
        env: &'a Env,
        setup: &'a Setup,
        features: Vec<FeatureRange>,
    ) -> BoxFuture<'a, Result<Node, NodeError>> {
        Box::pin(Node::start_parts(env, setup, features))
    }

    async fn start_parts(env: &Env, setup: &Setup, features: Vec<FeatureRange>) -> Result<Node, NodeError> {
        let config = Arc::clone(&setup.config);
        let began = Instant::now();
        let setup =
            &Setup { layers: setup.layers.with_memory_limit(env.disk.memory_limit()), ..setup.clone() };
        let budgets = setup.layers.memory_budgets();
        tracing::info!("{budgets}");
        if let Some(warning) = budgets.warning() {
            tracing::warn!("{warning}");
        }
        let Bound { controller: to_controller, broker: to_broker, advertised } =
            listeners::bind(env, &config).await?;
        let metadata_lock = lock_metadata(env, setup).await?;

        let publisher = Publisher::new();
        let subscriptions = publisher.subscriptions();
        let purged = crate::replica::PurgedTopics::collect(&publisher);
        let security::Secured { security, to_brokers, to_controllers, catch_up } =
            Box::pin(security::start(env, setup, &publisher)).await?;
        let services = Arc::new(Services::default());
        let monitoring = Monitoring::start(env, setup, &security, &services).await?;
        #[cfg(feature = "schema-registry")]
        let schema_listener = schema_listener::SchemaListener::bind(env, setup).await?;
        let rest_listener = rest_listener::RestListener::bind(env, setup).await?;
        let vital = to_controllers.vital();
        let quorum = quorum_part::take_part(&vital, setup, &features, publisher.clone()).await?;
        let pool = pool(&to_brokers, &config, &setup.cluster_id);
        let controller = quorum_part::way_to_controller(&vital, setup, &quorum, &features)?;
        tracing::debug!("Joined the metadata quorum after {} ms", began.elapsed().as_millis());

        let layers = Arc::new(ArcSwap::from_pointee(setup.layers.clone()));
        // From here on the layers have what the metadata log says of this broker.
        let changes = dynamic_config::subscribe(env, &publisher, config.node_id, &layers);
        let settings_of = dynamic_config::settings_of(Arc::clone(&layers));
        let logs = open_logs(env, setup).await?;
        let replicas = ReplicaManager::new(config.node_id, env, Arc::clone(&logs), settings_of);
        let share_states = coordinators::start_share_states(env, &config);
        let share =
            share_partitions(env, &config, &layers, &publisher, &pool, &controller, &replicas, &share_states);
        let listener = config.inter_broker_listener_name.as_str().into();
        let brokers = ToBrokers::new(pool, publisher.shared(), listener);
        let broker = Arc::new(Broker {
            cluster_id: setup.cluster_id.as_str().into(),
            features: features.clone(),
            config: Arc::clone(&config),
            layers: Arc::clone(&layers),
            clock: Arc::clone(&env.clock),
            tasks: env.tasks.clone(),
            metadata: publisher.shared(),
            controller: controller.clone(),
            quorum: quorum.clone(),
            replicas: Arc::clone(&replicas),
            groups: coordinators::start_groups(env, &config),
            transactions: coordinators::start_transactions(env, &config),
            txn_verifier: coordinators::txn_verifier(env, &config, brokers.clone(), publisher.shared()),
            marker_senders: MarkerSenders::default(),
            brokers,
            share_states,
            share,
            fetch_sessions: ShardedSessions::new(
                config.max_incremental_fetch_session_cache_slots,
                &mut env.seeds.rng(),
            ),
            unmade_topics: UnmadeTopics::default(),
            just_fenced: JustFenced::default(),
            producer_ids: ProducerIdStock::default(),
            large_requests: LargeRequests::with_budget(budgets.bytes(Budget::LargeRequests)),
            refusals: RateLimit::new(REFUSALS_PER_SECOND),
            repeats: Repeats::default(),
        });
        let remote_logs = coordinators::start_remote_logs(env, &config);
        Box::pin(tiering::attach(env, &broker, &remote_logs)).await;
        dynamic_config::follow_replication(env, changes.clone(), &replicas);
        broker.txn_verifier.coordinate_here(in_process(&broker));
        let limits = dynamic_config::connection_limits(env, changes, &config).await;
        let mut reception =
            Reception::new(env, &broker, Arc::clone(&security), Arc::clone(&services), limits);
        services.disk_space.start(env, &broker);
        if let Some(monitor) = &monitoring.monitor {
            monitor.attach(env, &broker, &to_brokers.net);
            let memory = Arc::clone(reception.request_memory());
            monitor.watch_request_memory(move || memory.usage());
            reception.stats = Some(Arc::clone(&monitor.requests));
        }
        if let Some(console) = &monitoring.console {
            console.attach(reception.http_backend(&to_brokers));
        }
        #[cfg(feature = "schema-registry")]
        let registry_address =
            schema_listener.map(|it| it.start(env, &broker, &services, &monitoring.authenticator));
        #[cfg(not(feature = "schema-registry"))]
        let registry_address = None;
        let rest = rest_listener.map(|it| it.start(env, reception.http_backend(&to_brokers), &monitoring));
        reception.open_vital(to_controller);
        voter_life::begin(&vital, setup, &quorum)?;
        if config.is_controller {
            let registration = quorum_part::controller_registration(env, setup, &features);
            let incarnation = registration.incarnation;
            if let Some(monitor) = &monitoring.monitor {
                monitor.set_controller_incarnation(incarnation);
            }
            catch_up.complete_on_controller(env, &publisher, config.node_id, incarnation);
            let is_registered = config.is_alone() && {
                let register = quorum_part::register_controller(&controller, &registration);
                while_taking_part(&quorum, Box::pin(register)).await?
            };
            if !is_registered {
                let (controller, publisher) = (controller.clone(), publisher.clone());
                let register = quorum_part::register_controller_in_time(controller, publisher, registration);
                let catch_up = catch_up.clone();
                env.tasks.spawn("controller registration", async move {
                    register.await;
                    catch_up.on_controller_registered(incarnation);
                });
            }
        }

        let mut life = None;
        if config.is_broker {
            let around = Circumstances {
                controller,
                publisher: publisher.clone(),
                leadership: quorum.leadership(),
                replicas: Arc::clone(&replicas),
                tasks: vital.tasks.clone(),
            };
            let registration = broker_registration(env, setup, &advertised, &features, &logs)?;
            let incarnation = registration.incarnation;
            let begins = Box::pin(BrokerLife::begin(&config, around, registration));
            let registered = while_taking_part(&quorum, begins).await?;
            let begun = life.insert(registered.inspect_err(|_| catch_up.on_registration_failed())?);
            // The image has caught up with the registration.
            catch_up.complete().await?;
            if let Some(warning) = listeners::shared_place(&publisher.image(), config.node_id) {
                tracing::warn!("{warning}");
            }
            for (_, item) in crate::api::cluster::warnings::overridden_settings(&layers.load()) {
                tracing::warn!("Configuration {item}.");
            }
            let min_racks = leadership::static_min_racks(&setup.layers, &publisher.image())?;
            replicas.settle_doubles(&publisher.image())?;
            replicas.sort_logs_at_start(&publisher.image(), purged);
            monitoring.set_state(NodeState::Recovery);
            recover_logs(env, &logs, publisher.image(), &layers).await;
            leadership::start(&to_brokers, &broker, begun.epoch, min_racks);
            balancing::start(env, &publisher, &broker, &services);
            come_to_life(&publisher, &broker, begun.epoch, env.seeds.rng());
            coordinators::subscribe_remote_logs(&publisher, &broker, &remote_logs);
            tiering::start(&publisher, &broker, &remote_logs);
            #[cfg(feature = "schema-registry")]
            schema_registry::attach(env, &broker, &services, security.authorizer.is_some());
            mirroring::start(env, &publisher, &broker, &services, security.audit.clone());
            maintenance::start(env, &config, &layers, &replicas);
            let states = share_upkeep::keep_share_states_short(Arc::clone(&broker));
            env.tasks.spawn("share state upkeep", states);
            let expiry = expiry::free_expired_state(Arc::clone(&broker), Arc::clone(&security.quotas));
            env.tasks.spawn("state expiry", expiry);
            // The controller never unfences a broker that has no log directory left.
            tokio::select! {
                biased;
                activated = while_taking_part(&quorum, Box::pin(begun.activate())) => activated?,
                () = until_all_failed(&logs) => {
                    let path = logs.dirs().first().map(|dir| dir.path().to_owned()).unwrap_or_default();
                    return Err(StorageError::Offline { path }.into());
                }
            }
            reception.open(to_broker);
            rest.iter().for_each(|it| it.has_started.give());
            let unregistration = Unregistration {
                lost: services.unregistered.clone(),
                close_listeners: reception.stop_clients.clone(),
            };
            unregistration.watch(env.tasks.clone(), &publisher, config.node_id, incarnation);
        }
        monitoring.set_state(NodeState::Running);
        tracing::info!("Node {} started in {} ms", config.node_id, began.elapsed().as_millis());
        Ok(Node {
            env: env.clone(),
            broker,
            services,
            life,
            quorum,
            logs,
            remote_logs,
            reception,
            monitoring,
            registry_address,
            rest,
            endpoints: advertised,
            _subscriptions: subscriptions,
            _metadata_lock: metadata_lock,
        })
    }

    /// Where clients reach it, with the ports that were really bound.
    pub fn endpoints(&self) -> &[Endpoint] {
        &self.endpoints
    }

    /// The address of the web console, if the node serves it.
    #[doc(hidden)]
    pub fn console_url(&self) -> Option<&str> {
        self.monitoring.console.as_deref().map(crate::http::Console::url)
    }

    /// Where the node serves the schema registry, for the log.
    #[doc(hidden)]
    pub fn registry_address(&self) -> Option<&str> {
        self.registry_address.as_deref()
    }

    /// Where the node serves the REST API, for the log.
    #[doc(hidden)]
    pub fn rest_address(&self) -> Option<&str> {
        self.rest.as_ref().map(|it| it.address.as_str())
    }

    /// The metadata as far as this node knows it.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.broker.image()
    }

    /// Has `subscriber` see every change of the metadata, as soon as this node goes by it.
    pub fn subscribe(&self, subscriber: Subscriber) {
        self.quorum.publisher().subscribe(subscriber);
    }

    /// Looks for records of a partition that have rotted on this broker's disk, as it does by itself every two weeks.
    pub async fn scrub(&self, topic: &str, index: PartitionIndex) {
        let broker = &self.broker;
        if let Ok(partition) = broker.replicas.partition(topic, index) {
            broker.replicas.scrub_partition(&partition).await;
        }
    }

    /// Waits until the node cannot go on, and says why: its metadata log has failed, or all of its log directories have.
    pub async fn failed(&self) -> String {
        tokio::select! {
            biased;
            why = self.quorum.failed() => why,
            () = self.broker.controller.ended_here() => "the controller has stopped unexpectedly".to_owned(),
            () = until_all_failed(&self.logs) => "all log directories have failed".to_owned(),
            () = self.dirs_untold() => "a failed log directory could not be reported to the controller within log.dir.failure.timeout.ms".to_owned(),
        }
    }

    /// Logs when the cluster becomes unhealthy and when it recovers. Never returns.
    #[doc(hidden)]
    pub async fn log_cluster_health(&self) {
        crate::monitoring::diagnosis::log_changes(&self.broker, &self.services).await;
    }

    async fn dirs_untold(&self) {
        match &self.life {
            Some(life) => life.dirs_untold().await,
            None => std::future::pending().await,
        }
    }

    /// Stops in order: hands over what it leads, takes in nothing new, answers what is under way, writes everything out.
    pub async fn stop(mut self) -> Result<(), StorageError> {
        self.shut_down(false).await
    }

    /// [`Node::stop`], which also fails if a log could not be closed or a log directory is not ready for Kafka.
    #[doc(hidden)]
    pub async fn stop_and_verify(mut self) -> Result<(), StorageError> {
        self.shut_down(true).await
    }

    async fn shut_down(&mut self, verifies: bool) -> Result<(), StorageError> {
        self.monitoring.set_state(NodeState::PendingControlledShutdown);
        let has_others = self.has_others();
        // Others may lead on, and must be able to fetch what they lack until they do.
        let hands_over = has_others && self.broker.config.controlled_shutdown_enable;
        if hands_over && let Some(life) = &mut self.life {
            tokio::select! {
                biased;
                may_stop = life.leave(Instant::now() + STOP_LEADING) => {
                    if may_stop {
                        leadership::until_handed_over(&self.broker).await;
                    }
                }
                () = until_last(self.quorum.publisher(), self.broker.config.node_id) => {}
            }
            // From here on its listeners refuse, by which others know that it is gone.
            self.broker.replicas.lease().retire();
        }
        // Clients may wait for their last answers for longer than a controller believes in brokers that it cannot hear any more. So
        // another takes over now, or where there is none the brokers go on without.
        let leaves_alone = has_others && self.quorum.is_only_voter();
        if leaves_alone {
            self.broker.controller.rest_here().await;
        } else if has_others {
            self.quorum.hand_over().await;
        }
        if let Some(rest) = &self.rest {
            rest.stop().await;
        }
        let deadline = Instant::now() + STOP_ANSWERS;
        self.monitoring.set_state(NodeState::ShuttingDown);
        self.reception.close();
        while !self.reception.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        if !hands_over
            && !leaves_alone
            && let Some(life) = &mut self.life
        {
            life.leave(deadline.max(Instant::now() + STOP_SIGNING_OFF)).await;
        }
        if let Some(mirroring) = self.services.mirroring() {
            mirroring.stop().await;
        }
        coordinators::stop(&self.broker, &self.remote_logs);
        self.quorum.stop().await;
        let epoch: BrokerEpoch = self.life.as_ref().map_or(-1, |life| life.epoch);
        let (logs, replicas) = (Arc::clone(&self.logs), Arc::clone(&self.broker.replicas));
        let audit = self.reception.security.audit.clone();
        let stopped = self.env.tasks.run_blocking(move || {
            audit.flush();
            let closed = replicas.try_close();
            logs.close(epoch)?;
            if verifies { closed.and_then(|()| logs.verify_closed()) } else { Ok(()) }
        });
        let outcome = stopped.await.unwrap_or_else(|| match self.logs.dirs().first().filter(|_| verifies) {
            Some(dir) => {
                Err(StorageError::io(dir.path(), std::io::Error::other("closing the logs panicked")))
            }
            None => Ok(()),
        });
        self.env.tasks.kill();
        outcome
    }

    /// True if another broker is there that could lead.
    fn has_others(&self) -> bool {
        let me = self.broker.config.node_id;
        self.broker.image().brokers().unfenced().any(|broker| broker.id != me)
    }
}

/// Waits until every log directory has failed. The node then exits, as a Kafka broker does.
async fn until_all_failed(logs: &LogManager) {
    while !logs.dirs().iter().all(|dir| dir.is_failed()) {
        tokio::time::sleep(LOG_DIRS_CHECK).await;
    }
}

/// Waits for what asks the controller again and again, but not for ever: nobody answers where this node cannot take part in the metadata
/// quorum any more.
async fn while_taking_part<T>(
    quorum: &Quorum,
    asks: Pin<Box<impl Future<Output = T>>>,
) -> Result<T, NodeError> {
    tokio::select! {
        biased;
        why = quorum.failed() => Err(QuorumError::Stopped(why).into()),
        done = asks => Ok(done),
    }
}

/// Waits until every other broker has been let go, and then for as long as signing off may take: where all nodes stop at once, the
/// last one has no majority of controllers any more that could let it go.
async fn until_last(publisher: &Publisher, me: NodeId) {
    let mut image = publisher.image();
    while image.brokers().iter().any(|it| it.id != me && !(it.fenced && it.in_controlled_shutdown)) {
        image = publisher.wait_for(image.offset() + 1).await;
    }
    tokio::time::sleep(STOP_SIGNING_OFF).await;
}

/// Share groups at the partitions that this broker leads, and the way to what is kept of them.
#[allow(clippy::too_many_arguments)] // Everything that a share group touches.
fn share_partitions(
    env: &Env,
    config: &BrokerConfig,
    layers: &Arc<ArcSwap<Layers>>,
    publisher: &Publisher,
    pool: &Pool,
    controller: &ActiveController,
    replicas: &Arc<ReplicaManager>,
    coordinator: &Arc<Coordinator<ShareShard>>,
) -> Arc<SharePartitions> {
    let listener: Arc<str> = config.inter_broker_listener_name.as_str().into();
    let states = StateClient::new(
        config.node_id,
        Arc::clone(coordinator),
        pool.clone(),
        publisher.shared(),
        Arc::clone(&listener),
        config.group_share_state_is_kept,
        env.seeds.rng(),
    );
    let dead_letters = DeadLetters {
        node_id: config.node_id,
        layers: Arc::clone(layers),
        image: publisher.shared(),
        clock: Arc::clone(&env.clock),
        tasks: env.tasks.clone(),
        controller: controller.clone(),
        replicas: Arc::clone(replicas),
        pool: pool.clone(),
        listener,
    };
    SharePartitions::new(
        (Arc::clone(&env.clock), env.tasks.clone()),
        Arc::clone(replicas),
        Arc::new(states),
        Arc::new(dead_letters),
        settings_of(Arc::clone(layers), publisher.shared()),
        config.group_share_max_share_sessions,
    )
}

/// The connections of this node to others.
fn pool(env: &Env, config: &BrokerConfig, cluster_id: &str) -> Pool {
    let client_id = format!("node-{}", config.node_id);
    let settings = ConnectionSettings { client_id: client_id.into(), ..ConnectionSettings::default() };
    Pool::in_cluster(env, settings, cluster_id)
}

/// Locks the metadata directory if it is none of the log directories, which are locked as such: two processes that write one
/// metadata log would ruin it.
async fn lock_metadata(env: &Env, setup: &Setup) -> Result<Option<Box<dyn LockGuard>>, NodeError> {
    let dir = &setup.metadata_directory.path;
    if setup.log_directories.iter().any(|other| other.path == *dir) {
        return Ok(None);
    }
    let (disk, path) = (Arc::clone(&env.disk), dir.join(LOCK_FILE));
    let lock = move || match disk.lock(&path) {
        Ok(lock) => Ok(Some(lock)),
        Err(e) if e.kind() == io::ErrorKind::WouldBlock => Err(StorageError::Locked { path }),
        Err(e) => Err(StorageError::io(&path, e)),
    };
    Ok(env.tasks.run_blocking(lock).await.ok_or(NodeError::Stopped)??)
}

/// Opens the log directories. What was not shut down in order is not recovered yet.
async fn open_logs(env: &Env, setup: &Setup) -> Result<Arc<LogManager>, NodeError> {
    let config = &setup.config;
    let manager_config = ManagerConfig {
        checkpoint_interval_ms: config.log_flush_offset_checkpoint_interval_ms,
        retention_interval_ms: config.log_retention_check_interval_ms,
        initial_delay_ms: config.log_initial_task_delay_ms,
        ..ManagerConfig::default()
    };
    let (disk, now) = (Arc::clone(&env.disk), env.clock.now());
    let dirs: Vec<PathBuf> = setup.log_directories.iter().map(|dir| dir.path.clone()).collect();
    let open = move || {
        LogManager::open(disk, &dirs, manager_config, now)
            .inspect(|logs| logs.dirs().iter().for_each(|dir| dir.enable_reserve()))
    };
    let opened = env.tasks.run_blocking(open).await;
    let mut logs = opened.ok_or(NodeError::Stopped)??;
    setup.failed_directories.iter().for_each(|path| logs.add_unusable(path));
    if !setup.layers.boolean("remote.log.storage.system.enable") {
        logs.set_local_only();
    }
    logs.set_dir_ids(setup.log_directories.iter().map(|dir| (dir.path.as_path(), dir.id)));
    enable_journals(env, &setup.layers, &logs, manager_config.checkpoint_interval_ms)?;
    Ok(Arc::new(logs))
}

fn enable_journals(
    env: &Env,
    layers: &Layers,
    logs: &LogManager,
    sync_after_ms: Ms,
) -> Result<(), StorageError> {
    let tail_bytes = layers.memory_budgets().bytes(Budget::LogTails) as u64;
    let config = JournalConfig {
        tail_bytes: tail_bytes / logs.dirs().len().max(1) as u64,
        bytes: layers.number("log.journal.bytes").unsigned_abs(),
        append_bytes_max: layers.number("log.journal.max.append.bytes") as u32,
        // A checkpoint syncs many logs at once, so it has to come before they are due one by one.
        checkpoint_after_ms: sync_after_ms / 2,
    };
    for dir in logs.dirs().iter().filter(|_| config.bytes > 0) {
        let mut salt = [0; 8];
        env.seeds.fill_secret(&mut salt).map_err(|e| StorageError::io(dir.path(), e))?;
        dir.enable_journal(config, u64::from_be_bytes(salt));
    }
    Ok(())
}

/// Recovers logs with the settings that `image` gives them.
async fn recover_logs(
    env: &Env,
    logs: &Arc<LogManager>,
    image: Arc<MetadataImage>,
    layers: &Arc<ArcSwap<Layers>>,
) {
    if !logs.needs_recovery() {
        return;
    }
    let settings_of = dynamic_config::settings_of(Arc::clone(layers));
    let config_of = move |topic: &str| -> Arc<crate::storage::LogConfig> {
        let settings: PartitionSettings = settings_of(&image, topic);
        settings.log
    };
    tracing::info!("Recovering logs after an unclean shutdown");
    let (started, last_line) = (Instant::now(), parking_lot::Mutex::new(Instant::now()));
    let progress = move |RecoveryProgress { done, total }| {
        let mut last_line = last_line.lock();
        if done == total || last_line.elapsed() >= RECOVERY_LINE_INTERVAL {
            *last_line = Instant::now();
            tracing::info!("Recovered {done} of {total} logs in {} ms", started.elapsed().as_millis());
        }
    };
    let threads = usize::try_from(layers.load().number("num.recovery.threads.per.data.dir")).unwrap_or(1);
    logs.recover(&env.tasks, threads, Arc::new(config_of), Arc::new(progress)).await;
}

/// Brings partitions and coordinators to life as the image names them, now and whenever it changes.
fn come_to_life(publisher: &Publisher, broker: &Arc<Broker>, epoch: BrokerEpoch, rng: Rng) {
    let (config, replicas) = (&broker.config, &broker.replicas);
    let me = FollowerIdentity {
        node_id: config.node_id,
        broker_epoch: Arc::new(epoch.into()),
        cluster_id: Arc::clone(&broker.cluster_id),
    };
    // An only controller may have given that much for the time without it, and any may take a moment to note whom a change replaces.
    let lease_max = Duration::from_millis((LEASE_ALONE_MS + config.broker_lease_ms).unsigned_abs());
    replicas.start_replacing(ask_to_give_way(broker.brokers.clone(), me.clone()), lease_max);
    let patience = Duration::from_millis(config.replica_socket_timeout_ms.unsigned_abs());
    let endpoints = remote_endpoints(broker.brokers.clone(), me, patience);
    replicas.set_replica_lag_ms_max(config.replica_lag_time_max_ms);
    let mut fetching = FetcherSettings::from(&**config);
    let budget = broker.layers.load().memory_budgets().bytes(Budget::FollowerFetch);
    fetching.response_bytes_max = fetching.response_bytes_max.min(budget.try_into().unwrap_or(i32::MAX));
    replicas.start_fetching(endpoints, fetching);
    replicas.set_fetchers(usize::try_from(broker.layers.load().number("num.replica.fetchers")).unwrap_or(1));
    replicas.start_altering(Arc::new(IsrChanges::new(config.node_id, epoch, broker.controller.clone())));
    replicas.start_assigning(Arc::new(Assignments::new(config.node_id, epoch, broker.controller.clone())));
    replicas.start_scrubbing();
    replicas.start_deleting_replaced_logs(broker.brokers.clone(), Arc::clone(&broker.metadata));
    replicas.connect_cleaner(broker.brokers.clone());
    if config.log_cleaner_enable {
        let layers = Arc::clone(&broker.layers);
        let settings = move || CleanerSettings::from(&**layers.load());
        replicas.start_cleaning(settings);
    }
    publisher.subscribe(Box::new({
        let replicas = Arc::clone(replicas);
        move |delta, image| {
            replicas.apply(image, delta);
            // The first image has all that was decided before this broker registered.
            replicas.caught_up(image);
            replicas.exit_notices().forget_restarted(image);
        }
    }));
    publisher.subscribe(Box::new({
        let broker = Arc::clone(broker);
        move |delta, image| broker.just_fenced.note(delta, image)
    }));
    coordinators::subscribe(publisher, broker, rng);
}

fn broker_registration(
    env: &Env,
    setup: &Setup,
    endpoints: &[Endpoint],
    features: &[FeatureRange],
    logs: &LogManager,
) -> Result<BrokerRegistration, StorageError> {
    // Nodes prove their membership with the incarnation id, so clients must not be able to predict it.
    let mut secret = [0; 16];
    env.seeds.fill_secret(&mut secret).map_err(|e| StorageError::io(&setup.metadata_directory.path, e))?;
    Ok(BrokerRegistration {
        id: setup.config.node_id,
        cluster_id: setup.cluster_id.clone(),
        incarnation: uuid::Builder::from_random_bytes(secret).into_uuid(),
        endpoints: endpoints.iter().map(wire_endpoint).collect(),
        features: features.to_vec(),
        rack: setup.config.broker_rack.clone(),
        // A directory that is out of use is as good as not there.
        log_dirs: logs.dirs().iter().filter(|dir| !dir.is_failed()).filter_map(|dir| dir.id()).collect(),
        previous_epoch: logs.clean_shutdown_epoch().unwrap_or(-1),
    })
}

fn wire_endpoint(endpoint: &Endpoint) -> metadata::Endpoint {
    let host = endpoint.host.as_deref().unwrap_or("localhost");
    metadata::Endpoint::new(&endpoint.listener, host, endpoint.port, endpoint.protocol as i16)
}
