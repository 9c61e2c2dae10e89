//! Connections to brokers, version negotiation and retries.

use std::collections::BTreeMap;
use std::future::ready;
use std::io;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::protocol::{Request, StrBytes};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::health::{Code, NodeReport, ReportQuery};
use super::{Address, AdminError, ClientSettings, KafkaError};
use crate::client::connector::{Connector, MechanismRejected};
use crate::client::{CallError, Connection, ConnectionSettings, Retry};
use crate::config::endpoint::SecurityProtocol;
use crate::config::property::one_line;
use crate::env::net::{BoxFuture, Conn};
use crate::env::{Env, Net as _};
use crate::schema::api::{
    ApiVersionsRequest, ApiVersionsResponse, DescribeClusterRequest, DescribeConfigsRequest,
    DescribeQuorumRequest, DescribeTopicPartitionsRequest, FindCoordinatorRequest, MetadataRequest,
};
use crate::types::{ErrorCode, Ms, NodeId};
use crate::wire::versions;

/// The software name in ApiVersions.
pub const CLIENT_SOFTWARE_NAME: &str = "ottla";
pub const DEFAULT_CLIENT_ID: &str = "ottla-cli";
/// How long the other addresses are waited for after a broker with stale metadata has responded.
const CURRENT_BROKER_WAIT: Duration = Duration::from_secs(1);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the bootstrap server may take to say why another broker does not respond.
const RELAY_TIMEOUT: Duration = Duration::from_secs(2);
/// Lets a broker report its own timeout before the client gives up on the connection.
const RESPONSE_MARGIN: Duration = Duration::from_secs(5);
/// Long enough for a failover, and short enough for a person who waits for the error.
const UNREACHABLE_RETRY_MAX: Duration = Duration::from_secs(5);
/// A broker that is exiting has closed its listener by then.
const SECOND_HANDSHAKE_DELAY: Duration = Duration::from_millis(100);
/// How many advertised brokers are tried at once when no bootstrap server responds.
const FALLBACK_BROKERS_MAX: usize = 64;
/// The longest DNS name, with a port.
const ADDRESS_BYTES_MAX: usize = 260;
/// The requests that any broker serves and that are safe to repeat.
const LOOKUPS: [i16; 6] = [
    MetadataRequest::KEY,
    FindCoordinatorRequest::KEY,
    DescribeClusterRequest::KEY,
    DescribeConfigsRequest::KEY,
    DescribeQuorumRequest::KEY,
    DescribeTopicPartitionsRequest::KEY,
];

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target {
    /// A bootstrap server. Brokers forward admin requests to the controller.
    Any,
    /// The advertised address of this broker.
    Broker(NodeId),
}

/// An open connection, with what the node supports.
pub struct Link {
    pub connection: Connection,
    replace_at: Option<Instant>,
    pub(crate) address: Address,
    pub api_versions: ApiVersionsResponse,
}

/// Opens connections by other means than bootstrap servers and client settings.
pub trait Dialer: Send + Sync {
    fn dial(&self, target: Target) -> BoxFuture<'_, Result<Dialed, AdminError>>;
}

/// A connection that is authenticated and has not negotiated versions yet.
pub struct Dialed {
    pub connection: Connection,
    /// The address that errors name.
    pub address: Address,
    pub session_lifetime: Option<Duration>,
}

/// A client for one command. A broker serves the requests of a connection in turn, so work that runs beside long fetches needs a
/// client of its own.
pub struct AdminClient {
    env: Env,
    connector: Arc<Connector>,
    protocol: SecurityProtocol,
    client_id: Arc<str>,
    bootstrap: Vec<Address>,
    /// If set, it opens all connections, in place of `connector`.
    dialer: Option<Arc<dyn Dialer>>,
    /// Set for the source of a mirror: the cluster that every connection must reach.
    source_cluster_id: Option<Arc<OnceLock<String>>>,
    timeout: Duration,
    links: Mutex<BTreeMap<Target, Arc<Link>>>,
    /// The advertised addresses from the last metadata.
    pub(super) brokers: Mutex<BTreeMap<NodeId, Address>>,
}

impl AdminClient {
    /// Connects to a bootstrap server.
    pub async fn connect(env: &Env, settings: &ClientSettings) -> Result<AdminClient, AdminError> {
        AdminClient::connect_to(env, settings, None).await
    }

    /// Connects a broker to the source of its mirror. Every connection must reach `cluster_id`, or else the cluster of the first one, and a
    /// failed handshake is retriable. A command uses [`AdminClient::connect`], also for a second cluster.
    pub async fn connect_to_source(
        env: &Env,
        settings: &ClientSettings,
        cluster_id: Option<&str>,
    ) -> Result<AdminClient, AdminError> {
        let pinned = cluster_id.map_or_else(OnceLock::new, |id| id.to_owned().into());
        AdminClient::connect_to(env, settings, Some(Arc::new(pinned))).await
    }

    async fn connect_to(
        env: &Env,
        settings: &ClientSettings,
        source_cluster_id: Option<Arc<OnceLock<String>>>,
    ) -> Result<AdminClient, AdminError> {
        let mut connector = settings.connector(env).await?;
        if source_cluster_id.is_some() {
            connector.omit_peer_messages();
        }
        let client = AdminClient {
            env: env.clone(),
            connector: Arc::new(connector),
            protocol: settings.protocol()?,
            client_id: settings.get("client.id").unwrap_or(DEFAULT_CLIENT_ID).into(),
            bootstrap: settings.bootstrap()?,
            dialer: None,
            source_cluster_id,
            timeout: settings.timeout()?,
            links: Mutex::default(),
            brokers: Mutex::default(),
        };
        client.link(Target::Any).await?;
        Ok(client)
    }

    /// A client whose connections `dialer` opens when they are first needed.
    pub fn with_dialer(env: &Env, dialer: Box<dyn Dialer>, timeout: Duration) -> AdminClient {
        AdminClient {
            env: env.clone(),
            connector: Arc::new(Connector::new(Arc::clone(&env.net), "", None, None)),
            protocol: SecurityProtocol::Plaintext,
            client_id: Arc::default(),
            bootstrap: Vec::new(),
            dialer: Some(dialer.into()),
            source_cluster_id: None,
            timeout,
            links: Mutex::default(),
            brokers: Mutex::default(),
        }
    }

    /// A client with the same login and known brokers, which opens connections of its own.
    pub fn sibling(&self) -> AdminClient {
        AdminClient {
            env: self.env.clone(),
            connector: Arc::clone(&self.connector),
            protocol: self.protocol,
            client_id: Arc::clone(&self.client_id),
            bootstrap: self.bootstrap.clone(),
            dialer: self.dialer.clone(),
            source_cluster_id: self.source_cluster_id.clone(),
            timeout: self.timeout,
            links: Mutex::default(),
            brokers: Mutex::new(self.brokers.lock().clone()),
        }
    }

    /// A [sibling](AdminClient::sibling) with another client id.
    pub(super) fn sibling_named(&self, client_id: &str) -> AdminClient {
        AdminClient { client_id: client_id.into(), ..self.sibling() }
    }

    /// Up to `count` advertised addresses that are valid as bootstrap servers.
    pub fn broker_addresses(&self, count: usize) -> Vec<String> {
        let is_valid = |it: &String| {
            it.len() <= ADDRESS_BYTES_MAX && !it.contains(',') && super::settings::parse_address(it).is_some()
        };
        self.brokers.lock().values().map(Address::to_string).filter(is_valid).take(count).collect()
    }

    fn is_source(&self) -> bool {
        self.source_cluster_id.is_some()
    }

    /// The timeout of one operation, for the `timeout_ms` fields of requests.
    pub fn timeout_ms(&self) -> i32 {
        i32::try_from(self.timeout.as_millis()).unwrap_or(i32::MAX)
    }

    /// The time on this machine, in milliseconds since the Unix epoch.
    pub fn now(&self) -> Ms {
        self.env.clock.now()
    }

    /// Sends `request` in the newest of `versions` that the node supports. It is not retried, with one exception: if a bootstrap server
    /// closes the connection during a lookup of metadata, as it does when it exits, the lookup is repeated once on a new connection.
    pub async fn call<R: Request>(
        &self,
        target: Target,
        versions: RangeInclusive<i16>,
        request: &R,
    ) -> Result<R::Response, AdminError> {
        let mut may_repeat = target == Target::Any && LOOKUPS.contains(&R::KEY);
        loop {
            let version = self.version_of(R::KEY, target, versions.clone()).await?;
            let link = self.link(target).await?;
            let deadline = Instant::now() + self.timeout + RESPONSE_MARGIN;
            match link.connection.call(version, request, deadline).await {
                Err(CallError::Lost(_)) if may_repeat => may_repeat = false,
                response => return response.map_err(|error| self.call_error(error, R::KEY, version, &link)),
            }
        }
    }

    fn call_error(&self, error: CallError, key: i16, version: i16, link: &Link) -> AdminError {
        match (error, api_name(key), &link.address) {
            (CallError::Encode(why), api, address) => AdminError::Other(format!(
                "{address} supports {api} only up to version {version}, which cannot carry this request: {why}"
            )),
            (CallError::Lost(why), api, address) if self.may_lack_sasl() => {
                AdminError::Disconnected(format!(
                    "{address} closed the connection during {api} ({why}). If its listener uses SASL, pass the client settings with \
                     --command-config"
                ))
            }
            (error, api, address) => AdminError::Disconnected(format!("{api} at {address} failed: {error}")),
        }
    }

    fn may_lack_sasl(&self) -> bool {
        self.dialer.is_none()
            && !self.is_source()
            && matches!(self.protocol, SecurityProtocol::Plaintext | SecurityProtocol::Ssl)
    }

    /// Sends a private RPC. It is not retried. ApiVersions does not list these, and a node that lacks one closes the connection.
    pub async fn call_private<R: Request>(
        &self,
        target: Target,
        request: &R,
    ) -> Result<R::Response, AdminError> {
        let link = self.link(target).await?;
        let response =
            link.connection.call(0, request, Instant::now() + self.timeout + RESPONSE_MARGIN).await;
        response.map_err(|error| match (error, api_name(R::KEY), &link.address) {
            (CallError::Lost(why), api, address) => AdminError::Disconnected(format!(
                "{address} closed the connection during {api} ({why}). The broker may have stopped. Apache Kafka and older ottla releases do not support this request"
            )),
            (error, api, address) => AdminError::Disconnected(format!("{api} at {address} failed: {error}")),
        })
    }

    /// The version that [`AdminClient::call`] uses, for requests whose fields depend on it.
    pub async fn version<R: Request>(
        &self,
        target: Target,
        versions: RangeInclusive<i16>,
    ) -> Result<i16, AdminError> {
        self.version_of(R::KEY, target, versions).await
    }

    async fn version_of(
        &self,
        key: i16,
        target: Target,
        versions: RangeInclusive<i16>,
    ) -> Result<i16, AdminError> {
        let link = self.link(target).await?;
        let supported = link.api_versions.api_keys.iter().find(|api| api.api_key == key);
        let newest = supported
            .map(|api| (api.max_version.min(*versions.end()), api.min_version.max(*versions.start())));
        newest.filter(|(newest, oldest)| newest >= oldest).map(|(newest, _)| newest).ok_or_else(|| {
            let why = format!("{} does not support {} in versions {versions:?}", link.address, api_name(key));
            KafkaError::new(ErrorCode::UnsupportedVersion, why).into()
        })
    }

    /// Paces attempts for `limit` from now.
    pub fn retry(&self, limit: Duration) -> Retry {
        Retry::new(&self.env.seeds, limit)
    }

    /// Repeats `attempt` while it fails with a retriable error, until the timeout. It must be safe to repeat, and must look leaders and
    /// coordinators up itself. A network error is retried for only 5 s, unless `leaders::awaiting_failover` has converted it.
    pub async fn retrying<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let (mut retry, mut has_waited_for_broker) = (self.retry(self.timeout), false);
        loop {
            let result = attempt().await;
            // The wait for a frozen broker uses up the time. By then it has been fenced, so another attempt finds its successor.
            if matches!(result, Err(AdminError::Unreachable(_)))
                && (CONNECT_TIMEOUT..self.timeout).contains(&retry.elapsed())
                && !std::mem::replace(&mut has_waited_for_broker, true)
            {
                continue;
            }
            let limit = match &result {
                Err(AdminError::Unreachable(_) | AdminError::Disconnected(_)) => UNREACHABLE_RETRY_MAX,
                Err(error) if error.is_retriable() => self.timeout,
                _ => return result,
            };
            if !retry.pause_within(limit).await {
                return result;
            }
        }
    }

    /// The connection to `target`, which is opened if there is none.
    pub async fn link(&self, target: Target) -> Result<Arc<Link>, AdminError> {
        if let Some(link) = self.links.lock().get(&target).filter(|link| link.is_usable()) {
            return Ok(Arc::clone(link));
        }
        let link = Arc::new(match (&self.dialer, target) {
            (Some(dialer), _) => {
                let dialed = dialer.dial(target).await?;
                let address = dialed.address.clone();
                let failed = |why| AdminError::Unreachable(format!("Cannot connect to {address}: {why}"));
                Link::negotiate(dialed, Instant::now() + CONNECT_TIMEOUT, failed).await?
            }
            (None, Target::Any) => self.open_bootstrap().await?,
            (None, Target::Broker(id)) => self.open_broker(id).await?,
        });
        self.links.lock().insert(target, Arc::clone(&link));
        Ok(link)
    }

    /// Describes the bootstrap server if its metadata may be stale.
    pub fn stale_metadata_warning(&self) -> Option<String> {
        let link = self.links.lock().get(&Target::Any).cloned().filter(|it| it.may_be_stale())?;
        Some(format!(
            "{} has no contact with a controller, so its metadata may be stale. Name another broker with --bootstrap-server",
            link.address
        ))
    }

    /// Fails unless a bootstrap server has current metadata within the time of a failover.
    pub async fn require_current_metadata(&self) -> Result<(), AdminError> {
        self.retrying(async || {
            self.link(Target::Any).await?;
            let Some(why) = self.stale_metadata_warning() else { return Ok(()) };
            self.links.lock().remove(&Target::Any);
            Err(AdminError::Unreachable(why))
        })
        .await
    }

    /// Sends the requests for [`Target::Any`] to `broker`, until that connection ends.
    pub async fn prefer_broker(&self, broker: NodeId) -> Result<(), AdminError> {
        let link = self.link(Target::Broker(broker)).await?;
        self.links.lock().insert(Target::Any, link);
        Ok(())
    }

    /// Tries all bootstrap servers at once. Later on, any known broker will do.
    async fn open_bootstrap(&self) -> Result<Link, AdminError> {
        let known: Vec<Address> = self.brokers.lock().values().take(FALLBACK_BROKERS_MAX).cloned().collect();
        let (mut failures, mut rejection) = (Vec::new(), None);
        for addresses in [&self.bootstrap, &known] {
            match self.open_first(addresses, &mut failures, !self.is_source()).await {
                Ok(Some(link)) => return Ok(link),
                Ok(None) => {}
                // One reassigned address must not hide the rest of the source.
                Err(error) if self.is_source() => rejection = Some(error),
                Err(error) => return Err(error),
            }
        }
        failures.sort();
        failures.dedup();
        if self.is_source() {
            let unreachable =
                || AdminError::Unreachable(format!("Cannot connect to {}", failures.join(", ")));
            return Err(rejection.unwrap_or_else(unreachable));
        }
        Err(AdminError::Unreachable(format!(
            "Cannot connect to {}. Check that the node is running and that the address is right, or name another node with --bootstrap-server",
            failures.join(", ")
        )))
    }

    /// Connects [`Target::Any`] to the broker that responds first. False if none responds, or if there is no choice.
    pub async fn replace_bootstrap_link(&self) -> bool {
        let known: Vec<Address> = self.brokers.lock().values().cloned().collect();
        if self.dialer.is_some() || (known.len() == 1 && known == self.bootstrap) {
            return false;
        }
        let Ok(Some(link)) = self.open_first(&known, &mut Vec::new(), false).await else { return false };
        self.links.lock().insert(Target::Any, Arc::new(link));
        true
    }

    /// Connects to the address that responds first, preferably with current metadata. `failures` collects the unreachable ones. Another
    /// error is returned at once if `fails_fast`, and otherwise only if no address works.
    async fn open_first(
        &self,
        addresses: &[Address],
        failures: &mut Vec<String>,
        fails_fast: bool,
    ) -> Result<Option<Link>, AdminError> {
        let mut result = Ok(None);
        let mut attempts: FuturesUnordered<_> =
            addresses.iter().map(async |it| (it, self.open(it).await)).collect();
        while let Some((address, opened)) = attempts.next().await {
            match opened {
                Ok(stale) if stale.may_be_stale() => {
                    let mut others =
                        attempts.filter_map(|(_, it)| ready(it.ok().filter(|it| !it.may_be_stale())));
                    return Ok(timeout(CURRENT_BROKER_WAIT, others.next())
                        .await
                        .ok()
                        .flatten()
                        .or(Some(stale)));
                }
                Ok(link) => return Ok(Some(link)),
                Err(AdminError::Unreachable(why)) => failures.push(format!("{address} ({why})")),
                // A broker at its connection limit must not hide the others.
                Err(error) if fails_fast && !matches!(error, AdminError::Handshake(_)) => return Err(error),
                Err(error) => result = Err(error),
            }
        }
        result
    }

    async fn open_broker(&self, id: NodeId) -> Result<Link, AdminError> {
        if !self.brokers.lock().contains_key(&id) {
            Box::pin(self.metadata(Some(&[]))).await?;
        }
        let offline = || {
            AdminError::Unreachable(format!(
                "Broker {id} is offline or does not exist. Check `ottla cluster health`"
            ))
        };
        let address = self.brokers.lock().get(&id).cloned().ok_or_else(offline)?;
        let why = match self.open(&address).await {
            Err(AdminError::Unreachable(why)) => why,
            other => return other,
        };
        self.brokers.lock().remove(&id);
        if let Some(cause) = self.connection_limit_of(id).await {
            return Err(AdminError::Unreachable(format!(
                "Broker {id} at {address} has reached its connection limit: {cause}. Raise the limit, or stop the clients that leak connections"
            )));
        }
        let bootstrap =
            self.links.lock().get(&Target::Any).map_or_else(String::new, |link| format!(" {}", link.address));
        Err(AdminError::Unreachable(format!(
            "The bootstrap server{bootstrap} responded, but broker {id} advertises {address}, which is unreachable from here \
             ({why}). If the broker is running and not frozen, set its advertised.listeners to an address that this machine can reach"
        )))
    }

    /// Asks the bootstrap server, on the connection that is open, whether broker `id` is at `max.connections`.
    pub(super) async fn connection_limit_of(&self, id: NodeId) -> Option<String> {
        let link = self.links.lock().get(&Target::Any).cloned().filter(|_| !self.is_source())?;
        link.api_versions.api_keys.iter().find(|api| api.api_key == DescribeClusterRequest::KEY)?;
        let (deadline, (sender, result)) =
            (Instant::now() + self.timeout + RESPONSE_MARGIN, oneshot::channel());
        // A call that is cancelled closes its connection, which other requests share.
        self.env.tasks.spawn("connection limit", async move {
            _ = sender
                .send(link.connection.call(0, &ReportQuery::ConnectionLimitOf(id).request(), deadline).await);
        });
        let response = timeout(RELAY_TIMEOUT, result).await.ok()?.ok()?.ok()?;
        let occurrences =
            NodeReport::of(&response)?.conditions.0.remove(Code::ConnectionLimitReached.info().name)?;
        occurrences.details.first().map(|cause| one_line(cause))
    }

    /// A broker that exits during the handshake fails it as wrong client settings do. Only a second attempt tells the two apart.
    async fn open(&self, address: &Address) -> Result<Link, AdminError> {
        match self.open_once(address).await {
            Err(AdminError::Handshake(_)) => sleep(SECOND_HANDSHAKE_DELAY).await,
            result => return result,
        }
        Box::pin(self.open_once(address)).await
    }

    async fn open_once(&self, address: &Address) -> Result<Link, AdminError> {
        let limit = self.timeout.min(CONNECT_TIMEOUT);
        let timed_out =
            |hint| AdminError::Unreachable(format!("no response within {} ms{hint}", limit.as_millis()));
        let deadline = Instant::now() + limit;
        let conn = timeout_at(deadline, self.connector.connect(&address.host, address.port)).await;
        let conn =
            conn.map_err(|_| timed_out(""))?.map_err(|error| AdminError::Unreachable(error.to_string()))?;
        let link = timeout_at(deadline, self.handshake(conn, address, deadline + limit)).await;
        link.map_err(|_| {
            timed_out(" on an established connection: the node may be at max.connections, or frozen")
        })?
    }

    async fn handshake(
        &self,
        conn: Box<dyn Conn>,
        address: &Address,
        deadline: Instant,
    ) -> Result<Link, AdminError> {
        let mismatch = |why: String| {
            if self.is_source() {
                // A source broker that restarts fails in the same way, so this is retriable.
                let protocol = self.protocol.name();
                return AdminError::Unreachable(format!(
                    "the {protocol} handshake failed: {why}; check that --source-config matches the listener"
                ));
            }
            AdminError::Handshake(format!(
                "{address} accepted the connection, but the handshake failed ({why}). Check that this is a Kafka listener, and that \
                 the client settings (--command-config) match its security protocol; this client uses {}. A broker also closes \
                 connections at max.connections.per.ip or connection_creation_rate, or if it has no file descriptors left: check its log",
                self.protocol.name()
            ))
        };
        let secured =
            self.connector.secure(conn, &address.host).await.map_err(|error| match error.kind() {
                io::ErrorKind::PermissionDenied => AdminError::Login {
                    message: format!("Authentication with {address} failed: {error}. Check sasl.mechanism and the credentials"),
                    lacks_mechanism: error.get_ref().is_some_and(|it| it.is::<MechanismRejected>()),
                },
                _ => mismatch(error.to_string()),
            })?;
        let settings =
            ConnectionSettings { client_id: Arc::clone(&self.client_id), ..ConnectionSettings::default() };
        let connection = Connection::new(secured.conn, &self.env.tasks, settings);
        let dialed =
            Dialed { connection, address: address.clone(), session_lifetime: secured.session_lifetime };
        let link = Link::negotiate(dialed, deadline, &mismatch).await?;
        if let Some(pinned) = &self.source_cluster_id {
            let found = link.cluster_id(deadline).await.map_err(mismatch)?;
            if *pinned.get_or_init(|| found.clone()) != found {
                return Err(AdminError::OtherCluster(one_line(&found)));
            }
        }
        Ok(link)
    }
}

impl Link {
    /// False once the connection is closed, or its SASL session is about to expire.
    pub fn is_usable(&self) -> bool {
        !self.connection.is_closed() && self.replace_at.is_none_or(|at| Instant::now() < at)
    }

    /// An ottla broker that is cut off reports its features with an unknown epoch. Kafka reports none with that epoch.
    fn may_be_stale(&self) -> bool {
        self.api_versions.finalized_features_epoch < 0 && !self.api_versions.finalized_features.is_empty()
    }

    async fn cluster_id(&self, deadline: Instant) -> Result<String, String> {
        let request = MetadataRequest::default().with_topics(Some(Vec::new()));
        // Every broker since Kafka 2.4 supports version 9.
        let response =
            self.connection.call(9, &request, deadline).await.map_err(|error| error.to_string())?;
        let id = response.cluster_id.filter(|id| !id.is_empty()).ok_or("the broker reports no cluster id")?;
        Ok(id.to_string())
    }

    /// Asks for the supported versions. `failed` turns the cause of a failure into the error.
    async fn negotiate(
        dialed: Dialed,
        deadline: Instant,
        failed: impl FnOnce(String) -> AdminError,
    ) -> Result<Link, AdminError> {
        let Dialed { connection, address, session_lifetime } = dialed;
        let request = ApiVersionsRequest {
            client_software_name: StrBytes::from_static_str(CLIENT_SOFTWARE_NAME),
            client_software_version: StrBytes::from_static_str(env!("CARGO_PKG_VERSION")),
            ..ApiVersionsRequest::default()
        };
        // Every broker since Kafka 2.4 supports version 3.
        let api_versions =
            connection.call(3, &request, deadline).await.map_err(|error| failed(error.to_string()))?;
        KafkaError::check(api_versions.error_code, None)?;
        let replace_at = session_lifetime.map(|lifetime| Instant::now() + lifetime * 3 / 4);
        Ok(Link { connection, replace_at, address, api_versions })
    }
}

fn api_name(key: i16) -> &'static str {
    versions::known(key).map_or("the request", |api| api.name)
}
