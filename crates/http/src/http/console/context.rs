//! What a page knows about its request, and how it reaches the cluster.

use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, oneshot};

use super::{Backend, Console, ENTRANCE};
use crate::admin::health::Diagnosis;
use crate::admin::{AdminClient, AdminError, Target};
use crate::env::Env;
use crate::http::access::may_describe_cluster;
use crate::http::dialer::{User, client_of};
use crate::schema::mirror::TopicState;
use crate::security::authorizer::Purpose;
use crate::types::{Ms, NodeId};

/// One request of a user who has passed the guards. It is in the request's extensions.
pub(super) struct ConsoleSession {
    /// `User:ANONYMOUS` if the console requires no login.
    pub(super) principal: Arc<str>,
    pub(super) can_log_out: bool,
    /// The value of the field `csrf`, which every POST must have.
    pub(super) csrf_token: String,
    pub(super) node_id: NodeId,
    pub(super) env: Env,
    user: User,
    console: Arc<Console>,
    backend: Arc<Backend>,
    client: OnceCell<Arc<AdminClient>>,
    /// Work that outlives its HTTP request still counts against the limits.
    _permits: Permits,
}

/// The request's share of the limits of its session and of the node.
pub(super) type Permits = Arc<[OwnedSemaphorePermit]>;

impl ConsoleSession {
    pub(super) fn new(
        console: &Arc<Console>,
        backend: &Arc<Backend>,
        user: User,
        csrf_token: String,
        permits: Permits,
    ) -> ConsoleSession {
        ConsoleSession {
            principal: Arc::clone(user.principal.text()),
            can_log_out: user.has_logged_in,
            csrf_token,
            node_id: backend.broker.config.node_id,
            env: console.env.clone(),
            user,
            console: Arc::clone(console),
            backend: Arc::clone(backend),
            client: OnceCell::new(),
            _permits: permits,
        }
    }

    pub(super) fn claimed_groups(&self) -> &[Arc<str>] {
        self.user.principal.claimed_groups()
    }

    pub(super) fn now(&self) -> Ms {
        self.env.clock.now()
    }

    pub(super) fn cluster_id(&self) -> &str {
        &self.backend.broker.cluster_id
    }

    /// A client that acts as the user. No other request uses it meanwhile, and a later request reuses its connections.
    pub(super) async fn client(&self) -> Result<Arc<AdminClient>, AdminError> {
        let client = self.client.get_or_try_init(|| async {
            match self.console.clients.take(&self.user) {
                Some(client) => Ok(client),
                None => self.new_client().await.map(Arc::new),
            }
        });
        client.await.cloned()
    }

    /// A further client, for a fetch that waits while the request makes other calls.
    pub(super) async fn new_client(&self) -> Result<AdminClient, AdminError> {
        let client = client_of(&self.env, &self.backend, &ENTRANCE, self.user.clone());
        client.link(Target::Any).await?;
        Ok(client)
    }

    /// Runs `scan` once few enough other scans of records are running on this node.
    pub(super) async fn in_scan_turn<T>(&self, scan: impl Future<Output = T>) -> T {
        let _turn = self.console.scans.acquire().await;
        scan.await
    }

    /// The mirror that has yet to make `topic` writable. The caller must check that the user may describe the topic.
    pub(super) fn mirror_of(&self, topic: &str) -> Option<String> {
        let image = self.console.monitor.broker()?.image();
        let entry = image.mirrored_topic(image.topics().id_of(topic))?;
        (entry.state != TopicState::Stopped).then(|| entry.mirror.clone())
    }

    /// The context of the schema ids in `topic`, or `None` if the cluster has no schemas.
    #[cfg(feature = "schema-registry")]
    pub(super) fn schema_context(&self, topic: &str) -> Option<String> {
        self.backend.broker.image().topics().get(crate::schema_registry::SCHEMAS_TOPIC)?;
        Some(self.backend.schema_context(topic))
    }

    pub(super) fn has_mirrors(&self) -> bool {
        self.console.monitor.broker().is_some_and(|broker| broker.image().has_mirrors())
    }

    /// Unlike a request that is denied, this check is not recorded as a rejection.
    pub(super) fn may_describe_cluster(&self) -> bool {
        let User { principal, address, .. } = &self.user;
        may_describe_cluster(&self.console.monitor.security, principal, *address, Purpose::Filter)
    }

    /// The cluster's health as this node sees it. Returns `None` unless the user may describe the cluster.
    pub(super) async fn health(&self) -> Option<Arc<Diagnosis>> {
        if !self.may_describe_cluster() {
            return None;
        }
        Some(self.console.monitor.cluster_health().await)
    }

    /// Runs the future that `work` returns on a thread for blocking calls, where a long rendering delays no Kafka request. The future
    /// need not be `Send`, and is dropped when the caller stops waiting. Returns `None` if the node stops.
    pub(super) async fn run<T: Send + 'static, F: Future<Output = T>>(
        &self,
        work: impl FnOnce() -> F + Send + 'static,
    ) -> Option<T> {
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let (runtime, killed) = (Handle::current(), self.env.tasks.killed());
        let run = move || {
            runtime.block_on(async move {
                tokio::select! {
                    biased;
                    _ = abandoned => None,
                    () = killed => None,
                    output = Box::pin(work()) => Some(output),
                }
            })
        };
        self.env.tasks.run_blocking(run).await.flatten()
    }
}

impl Drop for ConsoleSession {
    fn drop(&mut self) {
        if let Some(client) = self.client.take() {
            self.console.clients.put_back(&self.env.tasks, self.user.clone(), client);
        }
    }
}
