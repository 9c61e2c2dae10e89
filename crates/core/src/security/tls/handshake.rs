//! Runs a TLS handshake over a [`Conn`], with bounded memory. The caller applies the timeout.

use std::future::poll_fn;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::{ClientConfig, ServerConfig};
use tokio::sync::{Semaphore, SemaphorePermit};

use super::stream::{ScratchPool, Session, Side, TlsStream, is_transient};
use super::{ClientCertificate, failure};
use crate::env::Conn;
use crate::env::net::BoxFuture;

/// The most that a peer may send before the handshake is complete.
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;
/// What a client may have sent when its handshake stalls, without drawing on the listener's budget. It covers any usual ClientHello.
const UNCOUNTED_BYTES: usize = 4 << 10;
/// What all stalled handshakes of a listener may have sent beyond that.
pub(super) const STALLED_BYTES_MAX: usize = 16 << 20;
/// How long a failed handshake waits for the peer to read the alert and close.
const ALERT_LINGER: Duration = Duration::from_millis(500);

/// Returns the connection and the client's verified certificate. `budget` has a permit for each byte of [`STALLED_BYTES_MAX`].
pub(super) async fn accept(
    config: Arc<ServerConfig>,
    conn: Box<dyn Conn>,
    pool: &Arc<ScratchPool>,
    budget: &Semaphore,
) -> io::Result<(Box<dyn Conn>, Option<ClientCertificate>)> {
    // A connection that sends nothing costs no TLS state.
    poll_fn(|cx| conn.poll_read_ready(cx)).await?;
    let session = start(UnbufferedServerConnection::new(config))?;
    let session = complete(session, &*conn, pool, Some(budget)).await?;
    let certificate = session.common().peer_certificates().and_then(ClientCertificate::of_chain);
    Ok((Box::new(TlsStream::new(conn, Arc::clone(pool), session)), certificate))
}

pub(super) async fn connect(
    config: Arc<ClientConfig>,
    conn: Box<dyn Conn>,
    host: &str,
    pool: &Arc<ScratchPool>,
) -> io::Result<Box<dyn Conn>> {
    let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).map_err(|_| {
        io::Error::new(io::ErrorKind::InvalidInput, format!("{host:?} is not a valid host name for TLS"))
    })?;
    let session = start(UnbufferedClientConnection::new(config, name))?;
    let session = complete(session, &*conn, pool, None).await?;
    Ok(Box::new(TlsStream::new(conn, Arc::clone(pool), session)))
}

fn start<S: Side>(side: Result<S, rustls::Error>) -> io::Result<Box<Session<S>>> {
    let mut session = Box::new(Session::new(side.map_err(|error| failure::to_io_error(&error))?));
    session.process(&mut [], &mut []);
    Ok(session)
}

async fn complete<S: Side>(
    mut session: Box<Session<S>>,
    conn: &dyn Conn,
    pool: &ScratchPool,
    budget: Option<&Semaphore>,
) -> io::Result<Box<Session<S>>> {
    let mut received = 0;
    let mut reserved: Vec<SemaphorePermit<'_>> = Vec::new();
    loop {
        let flushed = flush(&mut session, conn).await;
        if let Err(error) = session.check() {
            drop((session, reserved));
            linger(conn, pool).await;
            return Err(error);
        }
        flushed?;
        if !session.common().is_handshaking() {
            return Ok(session);
        }
        if session.has_input_ended() {
            let why = match budget {
                Some(_) => "the client closed the connection during the TLS handshake",
                None => {
                    "the server closed the connection during the TLS handshake; check that its listener uses TLS"
                }
            };
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, why));
        }
        if received > HANDSHAKE_BYTES_MAX {
            let why = format!("the TLS handshake is larger than {HANDSHAKE_BYTES_MAX} bytes");
            return Err(io::Error::new(io::ErrorKind::InvalidData, why));
        }
        match pool.with(|scratch| session.receive(conn, scratch, &mut [])) {
            Ok((more, _)) => received += more,
            Err(e) if is_transient(&e) => {
                while let Some(budget) = budget
                    && received > (reserved.len() + 1) * UNCOUNTED_BYTES
                {
                    reserved.push(budget.try_acquire_many(UNCOUNTED_BYTES as u32).map_err(|_| {
                        io::Error::other("too many large TLS handshakes are stalled on this listener")
                    })?);
                }
                poll_fn(|cx| conn.poll_read_ready(cx)).await?;
            }
            Err(e) => return Err(e),
        }
    }
}

async fn flush<S: Side>(session: &mut Session<S>, conn: &dyn Conn) -> io::Result<()> {
    loop {
        match session.flush(conn) {
            Err(e) if is_transient(&e) => poll_fn(|cx| conn.poll_write_ready(cx)).await?,
            result => return result,
        }
    }
}

/// Discards input until the peer closes. A TLS 1.3 client sends its first request before it learns that its certificate was rejected,
/// and closing a socket with unread input resets the connection, which can destroy the alert.
///
/// The future is boxed so that its timer does not add to the size of every handshake.
fn linger<'a>(conn: &'a dyn Conn, pool: &'a ScratchPool) -> BoxFuture<'a, ()> {
    let discard = async move {
        conn.shut_down_output()?;
        let mut discarded = 0;
        while discarded < HANDSHAKE_BYTES_MAX {
            poll_fn(|cx| conn.poll_read_ready(cx)).await?;
            match pool.with(|scratch| conn.try_read(scratch)) {
                Ok(0) => break,
                Ok(read) => discarded += read,
                Err(e) if is_transient(&e) => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    };
    Box::pin(async move { drop(tokio::time::timeout(ALERT_LINGER, discard).await) })
}
