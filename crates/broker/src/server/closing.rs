//! The end of a connection: a request that was read in full gets its response, whichever side closes first.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::time::{Instant, Sleep, sleep, timeout_at};

use crate::env::Conn;

/// How long a half-closed connection waits for a response before the first byte of it is sent early.
const PROBE_AFTER: Duration = Duration::from_secs(1);
/// How often a half-closed connection is checked for a reset.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// How long input is discarded after the last response.
const LINGER: Duration = Duration::from_secs(5);
/// How long the output stays open after a SASL error.
const REJECTION_GRACE: Duration = Duration::from_millis(500);

/// Watches a connection whose input has ended while a request is in progress.
///
/// TCP does not tell a client that has only shut down its sending side from one that is gone, until something is written to it. A
/// JoinGroup can wait for hours and must not hold the connection of a dead client that long. So the first byte of the response's
/// length, which is zero below 16 MiB, is sent early. A client that is gone replies with a reset.
pub(super) struct HalfClosed {
    since: Instant,
    next_check: Pin<Box<Sleep>>,
    /// The first byte of the next response has been sent.
    pub(super) has_probed: bool,
}

impl HalfClosed {
    pub(super) fn new() -> HalfClosed {
        HalfClosed { since: Instant::now(), next_check: Box::pin(sleep(CHECK_INTERVAL)), has_probed: false }
    }

    pub(super) fn poll_check_due(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.next_check.as_mut().poll(cx)
    }

    /// Fails if the client is known to be gone. `may_probe` means that the next thing to write is a response below 16 MiB.
    pub(super) fn check(&mut self, conn: &dyn Conn, may_probe: bool) -> io::Result<()> {
        self.next_check.as_mut().reset(Instant::now() + CHECK_INTERVAL);
        let probes = may_probe && !self.has_probed && self.since.elapsed() >= PROBE_AFTER;
        // An empty write sends nothing, and fails after a reset.
        match conn.try_write(&[IoSlice::new(if probes { &[0] } else { &[] })], false) {
            Ok(written) => self.has_probed |= written > 0,
            Err(e) if is_transient(&e) => {}
            Err(e) => return Err(e),
        }
        conn.try_flush().or_else(|e| if is_transient(&e) { Ok(()) } else { Err(e) })
    }
}

/// Reads and drops some input. Returns false at its end.
fn discard_input(conn: &dyn Conn) -> io::Result<bool> {
    match conn.try_read(&mut [0; 16 << 10]) {
        Ok(read) => Ok(read > 0),
        Err(e) if is_transient(&e) => Ok(true),
        Err(e) => Err(e),
    }
}

/// Waits briefly for the client to react to a SASL error. kafka-python discards a response that it reads together with the end of
/// the stream, and would report a lost connection instead of the wrong password.
pub(super) async fn let_client_read_rejection(conn: &dyn Conn) {
    let deadline = Instant::now() + REJECTION_GRACE;
    while Instant::now() < deadline
        && let Ok(Ok(())) = timeout_at(deadline, poll_fn(|cx| conn.poll_read_ready(cx))).await
        && conn.try_read(&mut [0]).is_err_and(|e| is_transient(&e))
    {}
}

/// Ends the output and waits for the client to close. Closing a socket with unread input resets the connection, which destroys the
/// responses that the client has not read yet.
pub(super) async fn linger(conn: &dyn Conn) {
    if conn.shut_down_output().is_err() {
        return;
    }
    let deadline = Instant::now() + LINGER;
    while Instant::now() < deadline
        && let Ok(Ok(())) = timeout_at(deadline, poll_fn(|cx| conn.poll_read_ready(cx))).await
        && let Ok(true) = discard_input(conn)
    {}
}

pub(super) fn is_transient(e: &io::Error) -> bool {
    matches!(e.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted)
}
