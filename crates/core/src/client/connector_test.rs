#![allow(clippy::unwrap_used)]

use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};

use kafka_protocol::protocol::Encodable;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::*;
use crate::client::conn::tests::{answer, env, request};
use crate::client::{CallError, ConnectionSettings, Peer, Pool, test_server};
use crate::env::Env;
use crate::schema::api::{SaslAuthenticateResponse, SaslHandshakeResponse};
use crate::schema::messages::raft::RaftVoteResponse;
use crate::security::sasl::mechanism::{AuthenticationError, ClientExchange};
use crate::wire::header::{RequestHeader, encode_response};

/// A mechanism with one message.
struct Password(&'static str);

impl ClientMechanism for Password {
    fn begin<'a>(
        &'a self,
        _: &'a str,
    ) -> BoxFuture<'a, Result<(Box<dyn ClientExchange>, Bytes), AuthenticationError>> {
        Box::pin(async { Ok((Box::new(Password(self.0)) as _, Bytes::from(self.0))) })
    }
}

impl ClientExchange for Password {
    fn step(&mut self, _: &[u8]) -> Result<Option<Bytes>, AuthenticationError> {
        Ok(None)
    }
}

fn framed(header: &RequestHeader, response: &impl Encodable) -> Bytes {
    let mut bytes = BytesMut::new();
    let begun = frame::begin(&mut bytes);
    encode_response(&mut bytes, header.response_header_version(), header.correlation_id);
    response.encode(&mut bytes, header.version).unwrap();
    frame::finish(&mut bytes, begun, 0).unwrap();
    bytes.freeze()
}

/// Starts a node that accepts the password `right` for 10 s. Returns the number of logins.
async fn start_node(env: &Env) -> Arc<AtomicUsize> {
    let logins = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&logins);
    let respond = move |mut body: Bytes| {
        let header = RequestHeader::decode(&mut body).unwrap();
        std::future::ready(match header.api.key {
            17 => framed(&header, &SaslHandshakeResponse::default()),
            36 if SaslAuthenticateRequest::decode(&mut body, header.version).unwrap().auth_bytes
                == "right" =>
            {
                counted.fetch_add(1, Ordering::Relaxed);
                framed(&header, &SaslAuthenticateResponse::default().with_session_lifetime_ms(10_000))
            }
            36 => {
                let response = SaslAuthenticateResponse::default().with_error_code(58);
                framed(&header, &response.with_error_message(Some(text("Invalid\npassword"))))
            }
            _ => answer(header.correlation_id, &RaftVoteResponse::default()),
        })
    };
    let listener = env.net.listen("node", 1).await.unwrap();
    env.tasks.spawn("node", test_server::serve(listener, env.tasks.clone(), respond));
    logins
}

fn pool(env: &Env, net: Arc<dyn Net>, password: &'static str) -> Pool {
    let login = SaslLogin { name: "PLAIN".to_owned(), mechanism: Arc::new(Password(password)) };
    let net = Arc::new(Connector::new(net, "INTERNAL", None, Some(login)));
    Pool::new(&Env { net, ..env.clone() }, ConnectionSettings::default())
}

async fn call_node(pool: &Pool) -> Result<RaftVoteResponse, CallError> {
    let peer = Peer { host: "node".into(), port: 1, lane: "test" };
    pool.call(&peer, 0, &request(1), Instant::now() + Duration::from_secs(1)).await
}

#[tokio::test(start_paused = true)]
async fn a_connection_is_replaced_before_its_session_expires() {
    let env = env();
    let logins = start_node(&env).await;
    let pool = pool(&env, Arc::clone(&env.net), "right");
    for (seconds, expected) in [(0, 1), (4, 1), (4, 2), (4, 2), (4, 3)] {
        sleep(Duration::from_secs(seconds)).await;
        call_node(&pool).await.unwrap();
        assert_eq!(logins.load(Ordering::Relaxed), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_connection_in_use_is_replaced_in_the_background() {
    let env = env();
    let logins = start_node(&env).await;
    let pool = pool(&env, Arc::clone(&env.net), "right");
    // The call after 6 s begins the second login, which the call after 8 s would otherwise wait for.
    for (seconds, logins_before) in [(0, 0), (6, 1), (2, 2)] {
        sleep(Duration::from_secs(seconds)).await;
        assert_eq!(logins.load(Ordering::Relaxed), logins_before);
        call_node(&pool).await.unwrap();
    }
    assert_eq!(logins.load(Ordering::Relaxed), 2);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_login_reports_the_reason() {
    let env = env();
    start_node(&env).await;
    let error = call_node(&pool(&env, Arc::clone(&env.net), "wrong")).await.unwrap_err();
    assert_eq!(error, CallError::Unreachable("node:1: Invalid password".to_owned()));
}

#[tokio::test(start_paused = true)]
async fn the_message_of_a_foreign_peer_is_omitted() {
    let env = env();
    start_node(&env).await;
    let login = SaslLogin { name: "PLAIN".to_owned(), mechanism: Arc::new(Password("wrong")) };
    let mut connector = Connector::new(Arc::clone(&env.net), "client", None, Some(login));
    connector.omit_peer_messages();
    let conn = connector.connect("node", 1).await.unwrap();
    let error = connector.secure(conn, "node").await.err().unwrap();
    assert_eq!(error.to_string(), "SASL_AUTHENTICATION_FAILED");
}

/// Accepts every write, as TLS does, and passes on one byte per flush.
struct Buffering(Box<dyn Conn>, Mutex<Vec<u8>>);

impl Conn for Buffering {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_read_ready(cx)
    }
    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(buf)
    }
    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_write_ready(cx)
    }
    fn try_write(&self, parts: &[IoSlice<'_>], _: bool) -> io::Result<usize> {
        self.1.lock().extend(parts.iter().flat_map(|part| part.iter()));
        Ok(parts.iter().map(|part| part.len()).sum())
    }
    fn try_flush(&self) -> io::Result<()> {
        let mut buffered = self.1.lock();
        if let Some(first) = buffered.get(..1) {
            self.0.try_write(&[IoSlice::new(first)], false)?;
            buffered.remove(0);
        }
        if buffered.is_empty() { Ok(()) } else { Err(io::ErrorKind::WouldBlock.into()) }
    }
    fn try_send_file(&self, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }
    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.0.peer_addr()
    }
}

struct BufferingNet(Arc<dyn Net>);

impl Net for BufferingNet {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.0.listen(host, port)
    }
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(
            async move { Ok(Box::new(Buffering(self.0.connect(host, port).await?, Mutex::default())) as _) },
        )
    }
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.0.resolve(host)
    }
}

#[tokio::test(start_paused = true)]
async fn the_end_of_a_request_does_not_stay_in_the_transport() {
    let env = env();
    start_node(&env).await;
    call_node(&pool(&env, Arc::new(BufferingNet(Arc::clone(&env.net))), "right")).await.unwrap();
}
