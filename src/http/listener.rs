//! Accepts HTTP connections, and bounds their number, their memory and their time.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tower_service::Service as _;

use super::access::Client;
use super::console::Console;
use super::{Authenticator, TrustedProxies};
use crate::env::http_io::{HttpIo, HttpTimer};
use crate::env::{Conn, Env, Listener};
use crate::monitoring::Monitor;

/// Beyond this, a new connection closes the oldest, so that idle clients cannot lock a health check out.
const CONNECTIONS_MAX: usize = 256;
/// The most bytes of a request line and its headers. A bearer token can have several kilobytes.
const HEAD_BYTES_MAX: usize = 32 * 1024;
/// For the TLS handshake, and for the headers of each request.
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// After this a connection closes once its response is written, and after as long again in any case.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(30);
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// A bound socket.
pub(crate) struct HttpListener {
    listener: Box<dyn Listener>,
    pub(crate) address: SocketAddr,
}

impl HttpListener {
    /// With `may_move`, a port that is in use is replaced with a free one.
    pub(crate) async fn bind(env: &Env, host: &str, port: u16, may_move: bool) -> io::Result<HttpListener> {
        let mut listener = match may_move {
            false => env.net.listen(host, port).await?,
            true => match env.net.listen_at_once(host, port).await {
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => env.net.listen(host, 0).await?,
                bound => bound?,
            },
        };
        listener.reserve_for_http();
        Ok(HttpListener { address: listener.local_addr()?, listener })
    }

    /// Serves requests until the node's tasks end.
    pub(crate) fn start(
        self,
        env: &Env,
        monitor: &Arc<Monitor>,
        authenticator: Arc<Authenticator>,
        proxies: TrustedProxies,
        console: Option<Arc<Console>>,
    ) {
        let proxies = Arc::new(proxies);
        let (router, tasks) =
            (super::routes::router(&authenticator, monitor, console.is_some()), env.tasks.clone());
        env.tasks.spawn("HTTP listener", async move {
            let mut connections = VecDeque::<JoinHandle<()>>::new();
            loop {
                let Ok(conn) = self.listener.accept().await else {
                    // The process is out of file descriptors, which the Kafka listeners log.
                    sleep(ACCEPT_BACKOFF).await;
                    continue;
                };
                connections.retain(|connection| !connection.is_finished());
                if let Some(oldest) =
                    connections.drain(..connections.len().saturating_sub(CONNECTIONS_MAX - 1)).next()
                {
                    oldest.abort();
                }
                let serving = serve(
                    conn,
                    Arc::clone(&authenticator),
                    Arc::clone(&proxies),
                    router.clone(),
                    console.clone(),
                );
                connections.push_back(tasks.spawn("HTTP connection", async move {
                    if let Err(error) = serving.await {
                        tracing::debug!("An HTTP connection failed: {error}");
                    }
                }));
            }
        });
    }
}

async fn serve(
    conn: Box<dyn Conn>,
    authenticator: Arc<Authenticator>,
    proxies: Arc<TrustedProxies>,
    router: Router,
    console: Option<Arc<Console>>,
) -> io::Result<()> {
    let peer = conn.peer_addr()?;
    let (conn, certificate) = timeout(HEAD_TIMEOUT, authenticator.accept(conn)).await??;
    let service = service_fn(move |mut request: hyper::Request<hyper::body::Incoming>| {
        let client =
            Client { peer: proxies.client_of(peer, request.headers()), certificate: certificate.clone() };
        let (mut router, console) = (router.clone(), console.clone());
        async move {
            if let Some(console) = console.filter(|_| Console::owns(request.uri().path())) {
                return Ok(Box::pin(console.serve(&client, request.map(Body::new))).await);
            }
            request.extensions_mut().insert(client);
            router.call(request).await
        }
    });
    let mut builder = http1::Builder::new();
    // Health checks that use nc close their sending side after the request.
    builder.timer(HttpTimer).header_read_timeout(HEAD_TIMEOUT).max_buf_size(HEAD_BYTES_MAX).half_close(true);
    let mut connection = pin!(builder.serve_connection(HttpIo(conn), service));
    if let Ok(result) = timeout(CONNECTION_LIFETIME, connection.as_mut()).await {
        return result.map_err(io::Error::other);
    }
    connection.as_mut().graceful_shutdown();
    timeout(CONNECTION_LIFETIME, connection).await?.map_err(io::Error::other)
}
