//! What a handler knows of a request besides its content.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
use kafka_protocol::protocol::StrBytes;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::On;
use super::RateLimit;
use super::answer_budget::AnswerBudget;
use super::data::{RefusedBatches, StreamConnection};
use super::freshness::MetadataSeen;
use super::groups::UnmadeTopics;
use super::large_requests::LargeRequests;
use super::memory_gauge::MemoryGauge;
use super::producer_ids::ProducerIdStock;
use super::services::Services;
use super::session::Session;
use super::signs_of_life::SignOfLife;
use super::stats::{ConnectionStats, RequestKind};
use super::throttle::Throttling;
use super::topics::JustFenced;
use super::transactions::{MarkerSenders, TxnVerifier};
use crate::client::ToBrokers;
use crate::config::endpoint::SecurityProtocol;
use crate::config::{BrokerConfig, Layers};
use crate::controller::{ActiveController, Asker};
use crate::coordinator::group::shard::GroupShard;
use crate::coordinator::runtime::Coordinator;
use crate::coordinator::share::ShareShard;
use crate::coordinator::txn::TxnShard;
use crate::env::{Clock, Tasks};
use crate::metadata::{FeatureRange, MetadataImage};
use crate::quorum::Quorum;
use crate::replica::{FetchWaiter, ReplicaManager, ShardedSessions};
use crate::security::{NodeSecurity, Principal};
use crate::share_partition::SharePartitions;
use crate::telemetry::Repeats;
use crate::types::{NodeId, PartitionIndex, TopicId};
use crate::wire::header::RequestHeader;

/// How long an answer to who leads what waits at most for news that this broker is taking in.
const NEWS_MAX: Duration = Duration::from_millis(500);
const SCARCE_STALL_WAIT: Duration = Duration::from_millis(200);
const SCARCE_WORK_WAIT: Duration = Duration::from_secs(1);

/// A listener, as far as the requests that come through it must know.
pub struct ListenerInfo {
    /// Its name, such as `PLAINTEXT`.
    pub name: Arc<str>,
    /// Kafka's number of its security protocol.
    pub security_protocol: i16,
    /// True if it is one of `controller.listener.names`.
    pub is_controller: bool,
    /// Who a client is that comes through it without authenticating itself.
    pub principal: Arc<str>,
}

impl ListenerInfo {
    /// True if an API that is served `on` may be served here. Which of a broker's listeners is for other brokers, its
    /// configuration says.
    pub fn serves(&self, on: On) -> bool {
        match on {
            On::Both => true,
            On::Broker | On::InterBroker => !self.is_controller,
            On::Controller => self.is_controller,
        }
    }

    /// True if brokers find each other here (`inter.broker.listener.name`); clients may too.
    pub fn is_for_brokers(&self, config: &BrokerConfig) -> bool {
        *self.name == *config.inter_broker_listener_name
    }
}

/// One connection, as far as its requests must know.
pub struct ConnectionInfo {
    /// What it came in through.
    pub listener: Arc<ListenerInfo>,
    /// The client's address.
    pub peer: SocketAddr,
    /// What the connection's fetches wait with.
    pub fetch_waiter: Arc<FetchWaiter>,
    /// Name and version of the client's software, once it told them (KIP-511).
    pub software: Mutex<Option<(StrBytes, StrBytes)>>,
    /// Who is known to live as long as the connection is open.
    pub sign_of_life: OnceLock<SignOfLife>,
    /// True if it stands for a broker that has looked at the request and passed it on.
    pub is_forwarded: bool,
    /// True once members of share groups have fetched through it.
    pub has_share_sessions: AtomicBool,
    /// What the node enforces.
    pub(crate) security: Arc<NodeSecurity>,
    /// What the node runs on top of its broker.
    pub(crate) services: Arc<Services>,
    /// `None` unless the listener uses SASL.
    pub(crate) session: Option<Box<Session>>,
    /// Set once the client has authenticated. Re-authentication cannot change it.
    #[doc(hidden)]
    pub authenticated: OnceLock<Principal>,
    /// Set by ActAsUser. It takes this connection's place from the next request on.
    pub(crate) successor: OnceLock<Arc<ConnectionInfo>>,
    /// True if the console of a node has opened the connection for one of its users.
    pub(crate) is_console_user: bool,
    /// See [`ConnectionInfo::is_inter_broker`].
    pub(super) has_proven_membership: AtomicBool,
    /// The principal of a client that has not authenticated.
    anonymous: Principal,
    /// The effects of client quotas.
    #[doc(hidden)]
    pub throttling: Throttling,
    /// `None` on a node without an HTTP listener.
    #[doc(hidden)]
    pub stats: Option<Arc<ConnectionStats>>,
    /// The node's budget for responses that wait for their sockets. It is set when a socket is served.
    pub(crate) response_memory: OnceLock<Arc<MemoryGauge>>,
    /// See [`ConnectionInfo::scarce_wait_max`].
    pub(crate) holds_scarce_memory: AtomicBool,
    /// True if the last fetch came from another node.
    pub(super) fetches_as_follower: AtomicBool,
    pub(crate) fetch_stream: StreamConnection,
    /// True once a produce has been forwarded to the source of a mirror.
    pub(crate) forwards_produces: AtomicBool,
    /// Produces that its client has to repeat.
    pub(super) refused_batches: Mutex<RefusedBatches>,
    /// Bytes decompressed on a socket thread since the connection last yielded for that reason.
    pub(super) decompressed_bytes: AtomicUsize,
    /// True between a JoinGroup and the next SyncGroup: the client may be computing the assignment of its group.
    pub(super) is_joining_group: AtomicBool,
    /// When the broker that forwarded the request needs the response.
    pub(super) forwarded_deadline: Option<Instant>,
    /// True once a request met no active controller here.
    met_no_controller: AtomicBool,
    pub(super) metadata_seen: Mutex<MetadataSeen>,
    /// True once it was told what may be old.
    told_old: AtomicBool,
}

impl ConnectionInfo {
    /// A connection that has just come in.
    pub fn new(listener: Arc<ListenerInfo>, peer: SocketAddr) -> ConnectionInfo {
        ConnectionInfo::secured(listener, peer, Arc::default(), Arc::default())
    }

    /// A new connection whose requests are subject to `security`, and can use `services`.
    #[doc(hidden)]
    pub fn secured(
        listener: Arc<ListenerInfo>,
        peer: SocketAddr,
        security: Arc<NodeSecurity>,
        services: Arc<Services>,
    ) -> ConnectionInfo {
        let sasl = security.listeners.get(&listener.name).and_then(|listener| listener.sasl.clone());
        ConnectionInfo {
            session: sasl.map(|server| Box::new(Session::new(server))),
            security,
            services,
            authenticated: OnceLock::new(),
            successor: OnceLock::new(),
            is_console_user: false,
            has_proven_membership: AtomicBool::new(false),
            anonymous: Principal::new(Arc::clone(&listener.principal)),
            listener,
            peer,
            fetch_waiter: FetchWaiter::new(),
            software: Mutex::default(),
            sign_of_life: OnceLock::new(),
            is_forwarded: false,
            has_share_sessions: AtomicBool::new(false),
            throttling: Throttling::default(),
            stats: None,
            fetches_as_follower: AtomicBool::new(false),
            fetch_stream: StreamConnection::default(),
            forwards_produces: AtomicBool::new(false),
            refused_batches: Mutex::default(),
            decompressed_bytes: AtomicUsize::new(0),
            is_joining_group: AtomicBool::new(false),
            forwarded_deadline: None,
            met_no_controller: AtomicBool::new(false),
            response_memory: OnceLock::new(),
            holds_scarce_memory: AtomicBool::new(false),
            metadata_seen: Mutex::default(),
            told_old: AtomicBool::new(false),
        }
    }

    /// What takes the connection's place for one request that a broker has passed on: `principal` sent it, from `address`.
    pub(super) fn of_forwarded(&self, principal: Principal, address: IpAddr) -> ConnectionInfo {
        let (listener, security) = (Arc::clone(&self.listener), Arc::clone(&self.security));
        let (peer, services) = (SocketAddr::new(address, 0), Arc::clone(&self.services));
        let mut connection = ConnectionInfo::secured(listener, peer, security, services);
        connection.authenticated = OnceLock::from(principal);
        connection.session = None;
        connection.is_forwarded = true;
        connection
    }

    /// A connection with the rights of `principal` at `address`, as a client of the listener with the name `listener` has them.
    #[doc(hidden)]
    pub fn of_console_user(
        security: Arc<NodeSecurity>,
        services: Arc<Services>,
        listener: &str,
        principal: Principal,
        address: IpAddr,
    ) -> ConnectionInfo {
        // As on any PLAINTEXT listener, delegation tokens cannot be requested. A token would outlive the console session.
        let listener = ListenerInfo {
            name: listener.into(),
            security_protocol: SecurityProtocol::Plaintext as i16,
            is_controller: false,
            principal: Arc::clone(principal.text()),
        };
        let mut connection =
            ConnectionInfo::secured(Arc::new(listener), SocketAddr::new(address, 0), security, services);
        connection.authenticated = OnceLock::from(principal);
        connection.session = None;
        connection.is_console_user = true;
        connection
    }

    /// The connection as its next request will see it.
    pub(crate) fn current(&self) -> &ConnectionInfo {
        self.successor.get().map_or(self, |successor| successor)
    }

    pub(super) fn is_follower(&self) -> bool {
        self.fetches_as_follower.load(Ordering::Relaxed)
    }

    pub(crate) fn fetch_kind(&self) -> RequestKind {
        if self.is_follower() { RequestKind::FETCH_FOLLOWER } else { RequestKind::FETCH_CONSUMER }
    }

    pub(crate) fn principal(&self) -> &Principal {
        self.authenticated.get().unwrap_or(&self.anonymous)
    }

    /// A request met no active controller here. Whoever passed it on is told to look elsewhere.
    pub(super) fn meets_no_controller(&self) {
        self.met_no_controller.store(true, Ordering::Relaxed);
    }

    /// Returns and clears the flag that [`ConnectionInfo::meets_no_controller`] sets.
    pub(super) fn take_met_no_controller(&self) -> bool {
        self.met_no_controller.swap(false, Ordering::Relaxed)
    }

    /// How long the current produce may wait for a stalled partition or a mirror's source. It is short if the request holds memory that other
    /// producers may be waiting for.
    pub(super) fn scarce_wait_max(&self) -> Duration {
        if self.holds_scarce_memory.load(Ordering::Relaxed) { SCARCE_STALL_WAIT } else { Duration::MAX }
    }

    /// To be called after a wait during which the connection has read no request.
    pub(crate) fn note_delay(&self) {
        self.refused_batches.lock().restart_expiry();
    }

    /// Awaits `work` that other requests do not depend on. Returns `None` if it takes long while this request holds scarce memory.
    pub(super) async fn unless_it_holds_up_others<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        if !self.holds_scarce_memory.load(Ordering::Relaxed) {
            return Some(work.await);
        }
        tokio::time::timeout(SCARCE_WORK_WAIT, work).await.ok()
    }

    /// True if the client has named librdkafka as its software. Confluent's bindings replace that name with their own.
    pub(crate) fn is_librdkafka(&self) -> bool {
        let software = self.software.lock();
        software
            .as_ref()
            .is_some_and(|(name, _)| name.contains("rdkafka") || name.starts_with("confluent-kafka-"))
    }
}

impl Drop for ConnectionInfo {
    fn drop(&mut self) {
        self.fetch_waiter.retire();
    }
}

/// What handlers work with: the broker, seen from its requests.
pub struct Broker {
    /// The cluster's id.
    pub cluster_id: Arc<str>,
    /// Which features the broker can do.
    pub features: Vec<FeatureRange>,
    /// The broker's settings, as its file has them.
    pub config: Arc<BrokerConfig>,
    /// The broker's settings in layers, dynamic ones included.
    pub layers: Arc<ArcSwap<Layers>>,
    /// The wall clock.
    pub clock: Arc<dyn Clock>,
    /// Runs what may block.
    pub tasks: Tasks,
    /// The cluster as this broker knows it.
    pub metadata: Arc<ArcSwap<MetadataImage>>,
    /// The active controller, wherever it is.
    pub controller: ActiveController,
    /// The metadata quorum.
    pub quorum: Quorum,
    /// Partitions of this broker.
    pub replicas: Arc<ReplicaManager>,
    /// Groups that this broker coordinates.
    pub groups: Arc<Coordinator<GroupShard>>,
    /// Transactional ids that this broker coordinates.
    pub transactions: Arc<Coordinator<TxnShard>>,
    /// The way to other brokers.
    pub brokers: ToBrokers,
    /// Asks the coordinators of transactions on behalf of producers.
    pub txn_verifier: TxnVerifier,
    /// Who has had markers of transactions written here.
    pub marker_senders: MarkerSenders,
    /// States of share groups that this broker coordinates.
    pub share_states: Arc<Coordinator<ShareShard>>,
    /// Share groups at the partitions that this broker leads.
    pub share: Arc<SharePartitions>,
    /// Incremental fetch sessions.
    pub fetch_sessions: ShardedSessions,
    /// Topics of streams groups that cannot be made.
    pub unmade_topics: UnmadeTopics,
    /// Brokers that clients are told of a little longer.
    pub just_fenced: JustFenced,
    /// Producer ids in stock.
    pub producer_ids: ProducerIdStock,
    /// What large requests may cost together.
    pub large_requests: Arc<LargeRequests>,
    /// How often the log says that a client was refused.
    pub refusals: RateLimit,
    /// What the log has said lately of requests that fail over and over.
    pub repeats: Repeats,
}

impl Broker {
    /// The cluster as it is known now.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.metadata.load_full()
    }

    /// False if `leader` is this broker, and it does not serve the partition. A broker that is cut off names itself all the same: the
    /// partition probably has a leader, and kafkajs discards a response that denies one, with the addresses of the other brokers.
    pub(super) fn may_name_leader(&self, topic: TopicId, index: PartitionIndex, leader: NodeId) -> bool {
        leader != self.config.node_id
            || self.replicas.check_lease_by_id(topic, index).is_ok()
            || self.may_have_stale_metadata()
    }

    /// A broker that clients can be sent to: this one if it is up, or any other.
    pub fn some_broker(&self, image: &MetadataImage) -> NodeId {
        if image.is_active(self.config.node_id) {
            return self.config.node_id;
        }
        image.brokers().unfenced().next().map_or(-1, |broker| broker.id)
    }
}

/// A request's surroundings.
#[derive(Clone)]
pub struct RequestContext {
    /// The broker that serves it.
    pub broker: Arc<Broker>,
    /// The connection it came through.
    pub connection: Arc<ConnectionInfo>,
    /// Kafka's number of the API.
    pub api_key: i16,
    /// The version of the message.
    pub version: i16,
    /// Ties the answer to the request.
    pub correlation_id: i32,
    /// What the client calls itself. Points into the request's memory: copy it before keeping it.
    pub client_id: StrBytes,
    /// Bytes of memory that the request takes with its answer, as far as the guard can tell.
    pub cost: usize,
    /// What may still be said, where a short request may ask for a long answer.
    pub budget: Option<Arc<AnswerBudget>>,
}

impl RequestContext {
    /// For answers to who leads what: true if this broker may be cut off from the others, so that what it says may be old, and
    /// the connection was told so before. A client that is connected here and asks again and again would never hear
    /// of the next leader; once its connection ends, it asks another broker. Who asks once gets what is known here.
    pub(super) fn may_be_old_again(&self) -> bool {
        let may_be_old = self.broker.replicas.may_be_cut_off();
        may_be_old && self.connection.told_old.swap(true, Ordering::Relaxed)
    }

    /// For answers to who leads what: waits until the metadata have all that this broker's partitions go by. Those may have sent the client
    /// here, and one that hears of the old leader again takes its time before it asks once more: librdkafka a second, franz-go five.
    pub(super) async fn until_up_to_date(&self) {
        // In time or not, the client is told what is known then.
        let _in_time = timeout(NEWS_MAX, self.broker.quorum.publisher().settled()).await;
    }

    /// The surroundings of the request that `header` begins.
    pub fn new(
        broker: Arc<Broker>,
        connection: Arc<ConnectionInfo>,
        header: RequestHeader,
    ) -> RequestContext {
        RequestContext {
            broker,
            connection,
            api_key: header.api.key,
            version: header.version,
            correlation_id: header.correlation_id,
            client_id: header.client_id.unwrap_or_default(),
            cost: 0,
            budget: None,
        }
    }

    pub(crate) fn services(&self) -> &Services {
        &self.connection.services
    }

    /// On whose behalf it is asked.
    pub fn asker(&self) -> Asker {
        Asker { principal: Arc::clone(self.principal().text()), address: self.connection.peer.ip() }
    }
}
