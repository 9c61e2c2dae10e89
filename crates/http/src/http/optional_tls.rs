//! Tells TLS from plain HTTP on one port, for a listener whose security is optional.

use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::os::fd::BorrowedFd;
use std::task::{Context, Poll};

use parking_lot::Mutex;

use crate::env::Conn;

/// The content type of a TLS handshake record. No HTTP method begins with it.
const TLS_HANDSHAKE: u8 = 0x16;

/// Waits for the client's first byte. Returns the connection, which yields that byte again, and whether it begins a TLS handshake.
pub(super) async fn detect(conn: Box<dyn Conn>) -> io::Result<(Box<dyn Conn>, bool)> {
    let mut first = [0];
    loop {
        match conn.try_read(&mut first) {
            Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(_) => break,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                poll_fn(|cx| conn.poll_read_ready(cx)).await?
            }
            Err(error) => return Err(error),
        }
    }
    Ok((Box::new(Peeked { unread: Mutex::new(Some(first[0])), conn }), first[0] == TLS_HANDSHAKE))
}

/// `conn` is a socket, so it buffers nothing that would have to be flushed.
struct Peeked {
    unread: Mutex<Option<u8>>,
    conn: Box<dyn Conn>,
}

impl Conn for Peeked {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.unread.lock().is_some() { Poll::Ready(Ok(())) } else { self.conn.poll_read_ready(cx) }
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        if let Some(slot) = buf.first_mut()
            && let Some(byte) = self.unread.lock().take()
        {
            *slot = byte;
            return Ok(1);
        }
        self.conn.try_read(buf)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_write_ready(cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        self.conn.try_write(parts, more_follows)
    }

    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        self.conn.try_send_file(file, offset, len)
    }

    fn shut_down_output(&self) -> io::Result<()> {
        self.conn.shut_down_output()
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.conn.peer_addr()
    }
}
