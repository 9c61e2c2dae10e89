//! Listening sockets.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::connection::{ConnectionSettings, serve_secured};
use super::handshake::HandshakeLimits;
use super::limits::{ConnectionLimits, Entrance};
use crate::api::stats::{ConnectionStats, RequestStats};
use crate::api::{Broker, ConnectionInfo, ListenerInfo, RateLimit, Services, connection_ended, registry};
use crate::config::BrokerConfig;
use crate::env::{Env, Listener};
use crate::security::NodeSecurity;
use crate::security::quota::ConnectionThrottle;

/// How long to wait before accepting again when the process is out of file descriptors.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(20);

/// The most connections over their address's rate that a listener holds before it closes them. They count against no other limit.
const HELD_REJECTS_MAX: usize = 1024;

/// `socket.send.buffer.bytes` as it is by default.
const SEND_BYTES_DEFAULT: usize = 102_400;

/// One listener to open.
pub struct ListenerSettings {
    /// Who it is, for the requests that come through it.
    pub info: Arc<ListenerInfo>,
    /// Name or address to bind; empty for every address.
    pub host: String,
    /// Port to bind; 0 picks a free one.
    pub port: u16,
    /// `socket.send.buffer.bytes`.
    pub send_buffer_bytes: i32,
}

/// What a node shares with the connections of all its listeners, besides the broker. The default has no security and no services.
#[derive(Clone, Default)]
pub struct NodeContext {
    pub security: Arc<NodeSecurity>,
    pub services: Arc<Services>,
    /// `None` on a node without metrics.
    pub stats: Option<Arc<RequestStats>>,
}

/// A listener that is bound and does not accept yet, so that a port that is taken is known before anything else starts.
pub struct Server {
    listener: Box<dyn Listener>,
    info: Arc<ListenerInfo>,
    send_buffer_bytes: i32,
}

impl Server {
    /// Binds the socket.
    pub async fn bind(env: &Env, settings: &ListenerSettings) -> io::Result<Server> {
        let listener = env.net.listen(&settings.host, settings.port).await?;
        let (info, send_buffer_bytes) = (Arc::clone(&settings.info), settings.send_buffer_bytes);
        Ok(Server { listener, info, send_buffer_bytes })
    }

    /// Where it listens.
    pub fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    /// Accepts connections until the node stops; then the socket is closed.
    pub fn start(
        self,
        env: &Env,
        broker: Arc<Broker>,
        settings: Arc<ConnectionSettings>,
        limits: Arc<ConnectionLimits>,
    ) {
        self.start_secured(env, broker, settings, limits, NodeContext::default());
    }

    /// [`Server::start`] with the node's TLS, SASL, ACLs, quotas, services and metrics.
    #[doc(hidden)]
    pub fn start_secured(
        mut self,
        env: &Env,
        broker: Arc<Broker>,
        settings: Arc<ConnectionSettings>,
        limits: Arc<ConnectionLimits>,
        node: NodeContext,
    ) {
        let NodeContext { security, services, stats } = node;
        let handshakes = HandshakeLimits::new(&broker);
        let (tasks, net) = (env.tasks.clone(), Arc::clone(&env.net));
        let is_for_nodes = is_for_nodes(&broker.config, &self.info);
        if is_for_nodes {
            self.listener.reserve_for_nodes();
        } else if self.info.is_for_brokers(&broker.config) {
            self.listener.share_with_nodes();
        }
        let derived_buffer =
            broker.layers.load().memory_budgets().socket_buffer_bytes().filter(|_| !is_for_nodes);
        let entrance = Entrance { listener: Arc::clone(&self.info.name), is_for_nodes };
        let stop = settings.stopping.token();
        let complaints = RateLimit::new(1);
        let held_rejects = Arc::new(Semaphore::new(HELD_REJECTS_MAX));
        env.tasks.spawn("listener", async move {
            loop {
                let accepted = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    accepted = self.listener.accept() => accepted,
                };
                let ready = accepted.and_then(|conn| {
                    let peer = conn.peer_addr()?;
                    if let Some(bytes) = send_buffer(self.send_buffer_bytes, derived_buffer) {
                        conn.set_send_buffer(bytes)?;
                    }
                    if let Some(bytes) = derived_buffer {
                        conn.set_receive_buffer(bytes)?;
                    }
                    Ok((conn, peer))
                });
                let (conn, peer) = match ready {
                    Ok(ready) => ready,
                    Err(e) => {
                        if complaints.allow() {
                            tracing::warn!(
                                "Failed to accept a connection on listener {}: {e}",
                                self.info.name
                            );
                        }
                        tokio::time::sleep(ACCEPT_BACKOFF).await;
                        continue;
                    }
                };
                let layers = broker.layers.load_full();
                match security.quotas.record_connection(&layers, &entrance.listener, is_for_nodes, peer.ip())
                {
                    ConnectionThrottle::Delay(Duration::ZERO) => {}
                    ConnectionThrottle::Delay(delay) => {
                        if timeout(delay, stop.cancelled()).await.is_ok() {
                            return;
                        }
                    }
                    ConnectionThrottle::Reject(hold) => {
                        let why = "its address exceeds connection_creation_rate";
                        crate::api::rejections::record_connection(
                            &security,
                            peer,
                            "CONNECTION_RATE_EXCEEDED",
                            why,
                        );
                        if broker.refusals.allow() {
                            let listener = &self.info.name;
                            tracing::warn!(%peer, %listener, "Closing connection: {why}");
                        }
                        if let Ok(permit) = Arc::clone(&held_rejects).try_acquire_owned() {
                            let stop = stop.clone();
                            tasks.spawn("throttled connection", async move {
                                let _held_or_stopping = timeout(hold, stop.cancelled()).await;
                                drop((conn, permit));
                            });
                        }
                        continue;
                    }
                }
                // Those behind it wait too, where the system keeps them.
                let cause = || limits.describe_limit(&entrance);
                let admitted = tokio::select! {
                    biased;
                    () = stop.cancelled() => return,
                    admitted = limits.admit(&entrance, peer.ip()) => admitted,
                    never = services.connection_waits.report_wait(&broker, &entrance.listener, cause) => match never {},
                };
                let mut info = ConnectionInfo::secured(
                    Arc::clone(&self.info),
                    peer,
                    Arc::clone(&security),
                    Arc::clone(&services),
                );
                info.stats =
                    stats.as_ref().map(|stats| Arc::new(ConnectionStats::new(stats, &self.info.name)));
                info.note_accepted(&broker);
                let info = Arc::new(info);
                ConnectionStats::list(&info);
                let Some(permit) = admitted else {
                    let why = "its address has reached max.connections.per.ip";
                    registry::log_refusal(&broker, &info, why);
                    continue;
                };
                let (broker, settings, net) = (Arc::clone(&broker), Arc::clone(&settings), Arc::clone(&net));
                let (place, handshake) = (permit.place(), handshakes.begin(&info));
                tasks.spawn("connection", async move {
                    serve_secured(
                        conn,
                        Arc::clone(&broker),
                        Arc::clone(&info),
                        Arc::clone(&settings),
                        place,
                        handshake,
                    )
                    .await;
                    drop(permit);
                    connection_ended(&broker, &net, info.current(), settings.stopping.is_given());
                });
            }
        });
    }
}

/// True for a listener that nodes have to themselves. As in Kafka, the only one that a broker has is for its clients too.
fn is_for_nodes(config: &BrokerConfig, listener: &ListenerInfo) -> bool {
    listener.is_controller || (listener.is_for_brokers(config) && config.broker_listeners.len() > 1)
}

/// The send buffer, from `socket.send.buffer.bytes`; `None` leaves it to the system, as the default does too: there it
/// follows the distance, which a fixed size cannot, and hot fetches are fastest with it.
fn send_buffer(configured: i32, derived: Option<usize>) -> Option<usize> {
    usize::try_from(configured)
        .ok()
        .and_then(|bytes| if bytes == SEND_BYTES_DEFAULT { derived } else { Some(bytes) })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Layers;
    use crate::config::test_props::one_node;

    #[test]
    fn nodes_have_the_listeners_to_themselves_that_clients_need_not_use() {
        let for_nodes = |listeners: &str, name: &str| {
            let file = one_node(&[
                ("listeners", listeners),
                ("listener.security.protocol.map", "A:PLAINTEXT,B:PLAINTEXT,C:PLAINTEXT"),
                ("inter.broker.listener.name", "B"),
                ("controller.listener.names", "C"),
            ]);
            let config = BrokerConfig::new(&Layers::new(file)).expect("valid");
            let info = ListenerInfo {
                name: name.into(),
                security_protocol: 0,
                is_controller: name == "C",
                principal: "User:ANONYMOUS".into(),
            };
            is_for_nodes(&config, &info)
        };
        let both = "A://localhost:9091,B://localhost:9092,C://localhost:9093";
        assert_eq!(["A", "B", "C"].map(|name| for_nodes(both, name)), [false, true, true]);
        let one = "B://localhost:9092,C://localhost:9093";
        assert_eq!(["B", "C"].map(|name| for_nodes(one, name)), [false, true]);
    }

    #[test]
    fn send_buffers_are_the_systems_unless_they_are_configured() {
        assert_eq!([102_400, -1].map(|it| send_buffer(it, None)), [None; 2]);
        assert_eq!([4096, 1 << 20].map(|it| send_buffer(it, None)), [Some(4096), Some(1 << 20)]);
    }

    #[test]
    fn a_low_memory_limit_replaces_only_the_default_send_buffer() {
        assert_eq!([102_400, -1, 4096].map(|it| send_buffer(it, Some(7))), [Some(7), None, Some(4096)]);
    }
}
