//! Accepts HTTP connections, and bounds their number, their memory and their time.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::access::Client;
use super::authenticator::Handshake;
use super::client_listeners::CertificateIdentity;
use super::connection_state::{ConnectionState, Drain};
use super::first_head::{self, HEAD_BYTES_MAX, HeadBudget, HeadCharge, Rewound};
use super::write_timeout::WriteTimeout;
use super::{Authenticator, TrustedProxies};
use crate::config::http::HttpEndpoint;
use crate::env::http_io::HttpTimer;
use crate::env::net::BoxFuture;
use crate::env::{Conn, Env, Listener, Signal};

/// For the TLS handshake, and for the headers of each request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// After this a connection closes once its response is written, and after as long again in any case.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(30);
/// For persistent connections. Load balancers close theirs after 60 s, and must do so first, or a request can meet a closing connection.
const IDLE_TIMEOUT: Duration = Duration::from_secs(75);
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a persistent connection keeps the verdict on its certificate, which costs signature checks.
const IDENTITY_LIFETIME: Duration = Duration::from_secs(1);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// What a listener serves, and to how many clients.
pub struct HttpService {
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) respond: Box<dyn Fn(Client, Request) -> BoxFuture<'static, Response> + Send + Sync>,
    /// Beyond this, a new connection closes the oldest idle one, or else the oldest, so that idle clients cannot lock others out.
    pub(super) connections_max: usize,
    /// A younger connection is not closed for a new one, which waits instead.
    pub(super) eviction_age_min: Duration,
    /// Whether connections may use the file descriptors that are kept for health checks.
    pub(super) serves_probes: bool,
    /// If set, a connection has no lifetime. It lasts while its client makes progress, until the service is drained.
    pub(super) persistent_until: Option<Drain>,
}

struct OpenConnection {
    opened: Instant,
    state: Arc<ConnectionState>,
    task: JoinHandle<()>,
}

/// A bound socket.
pub struct HttpListener {
    listener: Box<dyn Listener>,
    pub address: SocketAddr,
}

impl HttpListener {
    pub async fn bind(env: &Env, endpoint: &HttpEndpoint) -> io::Result<HttpListener> {
        let (host, port) = (&endpoint.host, endpoint.port);
        let listener = match endpoint.may_move {
            false => env.net.listen(host, port).await?,
            true => match env.net.listen_at_once(host, port).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => env.net.listen(host, 0).await?,
                bound => bound?,
            },
        };
        Ok(HttpListener { address: listener.local_addr()?, listener })
    }

    /// Serves requests until the node's tasks end.
    pub fn start(self, env: &Env, service: HttpService, proxies: TrustedProxies) {
        self.start_until(env, service, proxies, &Signal::default());
    }

    /// The same, but `stop` closes the socket and all connections.
    pub fn start_until(mut self, env: &Env, service: HttpService, proxies: TrustedProxies, stop: &Signal) {
        let stop = stop.token();
        if service.serves_probes {
            self.listener.reserve_for_http();
        }
        let (service, proxies, tasks) = (Arc::new(service), Arc::new(proxies), env.tasks.clone());
        env.tasks.spawn("HTTP listener", async move {
            let (mut connections, mut prune_at) = (VecDeque::<OpenConnection>::new(), 0);
            let heads = Arc::new(HeadBudget::default());
            let draining = service.persistent_until.clone().unwrap_or_default().begun.token();
            loop {
                let accepted = tokio::select! {
                    biased;
                    () = stop.cancelled() => return connections.iter().for_each(|it| it.task.abort()),
                    () = draining.cancelled() => return,
                    accepted = self.listener.accept() => accepted,
                };
                let Ok(conn) = accepted else {
                    // The process is out of file descriptors, which the Kafka listeners log.
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                };
                if connections.len() >= prune_at {
                    connections.retain(|it| !it.task.is_finished());
                    prune_at = (connections.len() + connections.len() / 8).min(service.connections_max);
                }
                if connections.len() >= service.connections_max
                    && let Some(mut oldest) =
                        connections.remove(connections.iter().position(|it| it.state.is_idle()).unwrap_or(0))
                    && timeout_at(oldest.opened + service.eviction_age_min, &mut oldest.task).await.is_err()
                {
                    oldest.task.abort();
                }
                let state = Arc::<ConnectionState>::default();
                let serving = serve(
                    conn,
                    Arc::clone(&service),
                    Arc::clone(&proxies),
                    HeadCharge::new(&heads),
                    Arc::clone(&state),
                );
                let task = tasks.spawn("HTTP connection", async move {
                    if let Err(error) = serving.await {
                        tracing::debug!("An HTTP connection failed: {error}");
                    }
                });
                connections.push_back(OpenConnection { opened: Instant::now(), state, task });
            }
        });
    }
}

async fn serve(
    conn: Box<dyn Conn>,
    service: Arc<HttpService>,
    proxies: Arc<TrustedProxies>,
    mut charge: HeadCharge,
    state: Arc<ConnectionState>,
) -> io::Result<()> {
    let (peer, evicted) = (conn.peer_addr()?, Arc::clone(&charge.evicted));
    // The boxes keep the state of the handshake and of hyper out of a connection that waits for its first head.
    let serving = async move {
        let (conn, handshake) = Box::pin(timeout(HEAD_TIMEOUT, service.authenticator.accept(conn))).await??;
        let conn = timeout(HEAD_TIMEOUT, first_head::read(conn, &mut charge)).await??;
        Box::pin(serve_requests(conn, peer, handshake, service, proxies, charge, state)).await
    };
    tokio::select! {
        biased;
        () = evicted.notified() => Err(io::Error::other("connections without a login have used up the memory for request headers")),
        result = serving => result,
    }
}

async fn serve_requests(
    conn: Rewound,
    peer: SocketAddr,
    Handshake { certificate, skips_tls }: Handshake,
    service: Arc<HttpService>,
    proxies: Arc<TrustedProxies>,
    charge: HeadCharge,
    state: Arc<ConnectionState>,
) -> io::Result<()> {
    let (charge, drain) = (Mutex::new(Some(Arc::new(charge))), service.persistent_until.clone());
    let stalled = Arc::clone(&state);
    let may_stall = move || stalled.may_stall.lock().as_ref().is_some_and(|it| it());
    let identity = Mutex::new(None::<(Instant, Option<CertificateIdentity>)>);
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let certificate = certificate.as_ref().and_then(|certificate| {
            let mut identity = identity.lock();
            identity
                .take_if(|(at, _)| service.persistent_until.is_none() || at.elapsed() >= IDENTITY_LIFETIME);
            identity
                .get_or_insert_with(|| (Instant::now(), service.authenticator.identify(certificate)))
                .1
                .clone()
        });
        let peer = proxies.client_of(peer, request.headers());
        let client = Client { peer, certificate, skips_tls, connection: Arc::clone(&state) };
        if let Some(charge) = charge.lock().take() {
            request.extensions_mut().insert(charge);
        }
        let response = (service.respond)(client, request.map(Body::new));
        async move { Ok::<_, Infallible>(response.await) }
    });
    let mut builder = http1::Builder::new();
    builder.timer(HttpTimer).max_buf_size(HEAD_BYTES_MAX);
    let write_timeout = if drain.is_some() {
        // The end of the input cancels the request, which may be waiting for records.
        builder.header_read_timeout(IDLE_TIMEOUT).half_close(false);
        WRITE_TIMEOUT
    } else {
        // Health checks that use nc close their sending side after the request.
        builder.header_read_timeout(HEAD_TIMEOUT).half_close(true);
        2 * CONNECTION_LIFETIME
    };
    let mut connection =
        pin!(builder.serve_connection(WriteTimeout::new(conn, write_timeout, may_stall), service));
    let _tracked = drain.as_ref().map(Drain::track);
    let is_over = async {
        match &drain {
            Some(drain) => drain.begun.token().cancelled().await,
            None => sleep(CONNECTION_LIFETIME).await,
        }
    };
    tokio::select! {
        biased;
        result = connection.as_mut() => return result.map_err(io::Error::other),
        () = is_over => connection.as_mut().graceful_shutdown(),
    }
    timeout(CONNECTION_LIFETIME, connection).await?.map_err(io::Error::other)
}
