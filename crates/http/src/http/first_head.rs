//! Reads the first request head of a connection, whose sender has not logged in, with memory in proportion to what has arrived.
//!
//! hyper allocates its buffers when it starts to serve, so it gets the connection only once the head is complete.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::rt::{Read, ReadBufCursor, Write};
use parking_lot::Mutex;
use tokio::sync::Notify;

use crate::env::Conn;
use crate::env::http_io::HttpIo;

/// The most bytes of a request line and its headers. A bearer token can have several kilobytes.
pub(super) const HEAD_BYTES_MAX: usize = 32 << 10;
/// Every connection may hold this much before its login.
const FREE_BYTES: usize = 4 << 10;
/// What the connections of a listener may hold together beyond that.
const BUDGET_BYTES: usize = 2 << 20;
const READ_BYTES: usize = 2 << 10;

/// When the budget is used up, the connection that has held a part of it for longest is closed. Rejecting the newest one instead would let
/// stalled senders lock out every client with a large token.
#[derive(Default)]
pub(super) struct HeadBudget(Mutex<Holders>);

#[derive(Default)]
struct Holders {
    bytes: usize,
    last_id: u64,
    /// The bytes of each connection and the signal that closes it, the oldest first.
    by_id: BTreeMap<u64, (usize, Arc<Notify>)>,
}

impl Holders {
    fn remove(&mut self, id: u64) -> Option<Arc<Notify>> {
        let (bytes, evicted) = self.by_id.remove(&id)?;
        self.bytes -= bytes;
        Some(evicted)
    }
}

/// The part of a [`HeadBudget`] that one connection holds. It is an extension of the first request, until that has logged in or ended.
pub(super) struct HeadCharge {
    budget: Arc<HeadBudget>,
    /// `None` while the connection is within [`FREE_BYTES`].
    id: Option<u64>,
    pub(super) evicted: Arc<Notify>,
}

impl HeadCharge {
    pub(super) fn new(budget: &Arc<HeadBudget>) -> HeadCharge {
        HeadCharge { budget: Arc::clone(budget), id: None, evicted: Arc::default() }
    }

    fn set(&mut self, allocated: usize) {
        let bytes = allocated.saturating_sub(FREE_BYTES);
        if bytes == 0 && self.id.is_none() {
            return;
        }
        let mut holders = self.budget.0.lock();
        let id = *self.id.get_or_insert_with(|| {
            holders.last_id += 1;
            holders.last_id
        });
        holders.remove(id);
        while holders.bytes + bytes > BUDGET_BYTES
            && let Some(oldest) = holders.by_id.keys().next().copied()
            && let Some(evicted) = holders.remove(oldest)
        {
            evicted.notify_one();
        }
        if bytes > 0 {
            holders.bytes += bytes;
            holders.by_id.insert(id, (bytes, Arc::clone(&self.evicted)));
        }
    }
}

impl Drop for HeadCharge {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// Returns the connection, which yields the bytes that were read again.
pub(super) async fn read(conn: Box<dyn Conn>, charge: &mut HeadCharge) -> io::Result<Rewound> {
    let mut head = PartialHead::default();
    let is_complete = loop {
        match head.read_from(&*conn) {
            Ok(Some(is_complete)) => break is_complete,
            Ok(None) => {}
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                charge.set(head.bytes.capacity() + conn.allocated_bytes());
                poll_fn(|cx| conn.poll_read_ready(cx)).await?;
            }
            Err(error) => return Err(error),
        }
    };
    charge.set(head.bytes.len());
    Ok(Rewound { unread: head.bytes.into(), is_complete, io: HttpIo(conn) })
}

#[derive(Default)]
struct PartialHead {
    bytes: Vec<u8>,
    line_start: usize,
    has_request_line: bool,
}

impl PartialHead {
    /// Returns `Some` once there is nothing to wait for, with whether the head is complete.
    fn read_from(&mut self, conn: &dyn Conn) -> io::Result<Option<bool>> {
        let mut chunk = [0; READ_BYTES];
        let length = conn.try_read(&mut chunk)?;
        Ok(if length == 0 { Some(false) } else { self.push(&chunk[..length]) })
    }

    fn push(&mut self, chunk: &[u8]) -> Option<bool> {
        let start = self.bytes.len();
        self.bytes.reserve_exact((start + chunk.len()).next_multiple_of(1 << 10) - start);
        self.bytes.extend_from_slice(chunk);
        for (at, byte) in (start..).zip(chunk) {
            if *byte == b'\n' {
                let line = &self.bytes[self.line_start..at];
                let line = line.strip_suffix(b"\r").unwrap_or(line);
                self.line_start = at + 1;
                match (self.has_request_line, line.is_empty()) {
                    (true, true) => return Some(true),
                    (false, false) if !line.ends_with(b" HTTP/1.1") && !line.ends_with(b" HTTP/1.0") => {
                        return Some(false);
                    }
                    (false, false) => self.has_request_line = true,
                    _ => {}
                }
            } else if byte.is_ascii_control() && !matches!(byte, b'\r' | b'\t') {
                // A TLS or Kafka client on this port gets its error at once.
                return Some(false);
            }
        }
        (self.bytes.len() >= HEAD_BYTES_MAX).then_some(false)
    }
}

/// A connection that starts with the bytes that were already read from it.
pub(super) struct Rewound {
    unread: Bytes,
    /// If false, the input ends after `unread`: hyper reports what is wrong with it, and buffers nothing further.
    is_complete: bool,
    io: HttpIo,
}

impl Read for Rewound {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        mut buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        if self.unread.is_empty() && self.is_complete {
            return Pin::new(&mut self.io).poll_read(cx, buf);
        }
        let length = self.unread.len().min(buf.remaining());
        buf.put_slice(&self.unread.split_to(length));
        Poll::Ready(Ok(()))
    }
}

impl Write for Rewound {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.io).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.io.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn the_end_of_a_head_is_found_however_it_is_split() {
        let endless = format!("GET / HTTP/1.1\r\nA: {}", "a".repeat(HEAD_BYTES_MAX));
        for (text, expected) in [
            ("GET / HTTP/1.1\r\nA: b\r\n\r\nbody\0", Some(true)),
            ("\r\n\r\nGET / HTTP/1.0\n\n", Some(true)),
            ("\r\n\r\nGET / HTTP/1.1\r\nA: b\r\n", None),
            ("GET /\r\n", Some(false)),
            ("\x16\x03\x01", Some(false)),
            (&endless, Some(false)),
        ] {
            for size in [1, 2, READ_BYTES] {
                let mut head = PartialHead::default();
                assert_eq!(text.as_bytes().chunks(size).find_map(|it| head.push(it)), expected, "{text:.40}");
                assert!(head.bytes.capacity() < head.bytes.len() + 1024);
            }
        }
    }

    #[test]
    fn the_oldest_large_heads_are_evicted_and_small_ones_never() {
        let budget = Arc::new(HeadBudget::default());
        let charged = |bytes| {
            let mut charge = HeadCharge::new(&budget);
            charge.set(bytes);
            charge
        };
        let is_evicted = |charge: &HeadCharge| charge.evicted.notified().now_or_never().is_some();
        let (small, fitting) = (charged(FREE_BYTES), BUDGET_BYTES / (HEAD_BYTES_MAX - FREE_BYTES));
        let large: Vec<HeadCharge> = (0..fitting + 3).map(|_| charged(HEAD_BYTES_MAX)).collect();
        let evicted: Vec<usize> = (0..large.len()).filter(|at| is_evicted(&large[*at])).collect();
        assert_eq!((evicted, is_evicted(&small)), (vec![0, 1, 2], false));
        drop(large);
        assert_eq!(budget.0.lock().bytes, 0);
    }
}
