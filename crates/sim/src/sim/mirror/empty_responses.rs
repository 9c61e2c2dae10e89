//! A network on which a source returns its offsets and no records, as Kafka does while a remote read times out.

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::task::{Context, Poll};

use bytes::{Buf as _, Bytes, BytesMut};
use kafka_protocol::protocol::{Decodable as _, Encodable as _, Request as _};
use parking_lot::Mutex;

use crate::env::net::{BoxFuture, Listener, SecuredConn};
use crate::env::{Conn, Net};
use crate::schema::api::{FetchRequest, FetchResponse};
use crate::wire::frame;
use crate::wire::header::{RequestHeader, decode_response, encode_response};

const FRAME_BYTES_MAX: usize = 128 << 20;
const READ_BYTES: usize = 16 << 10;

/// Controls the networks that [`EmptyResponses::wrap`] returns.
#[derive(Default)]
pub struct EmptyResponses {
    is_active: AtomicBool,
    emptied: AtomicU64,
}

impl EmptyResponses {
    pub fn set_active(&self, is_active: bool) {
        self.is_active.store(is_active, Ordering::Relaxed);
    }

    /// The number of responses that have lost their records.
    pub fn count(&self) -> u64 {
        self.emptied.load(Ordering::Relaxed)
    }

    /// Affects the connections to the hosts whose name starts with `source`.
    pub fn wrap(self: &Arc<Self>, net: Arc<dyn Net>, source: &'static str) -> Arc<dyn Net> {
        Arc::new(EmptyingNet { net, source, control: Arc::clone(self) })
    }
}

struct EmptyingNet {
    net: Arc<dyn Net>,
    source: &'static str,
    control: Arc<EmptyResponses>,
}

impl Net for EmptyingNet {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.net.listen(host, port)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            let conn = self.net.connect(host, port).await?;
            if !host.starts_with(self.source) {
                return Ok(conn);
            }
            let control = Arc::clone(&self.control);
            Ok(Box::new(EmptyingConn { conn, control, buffers: Mutex::default() }) as Box<dyn Conn>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.net.resolve(host)
    }

    fn secure<'a>(&'a self, conn: Box<dyn Conn>, host: &'a str) -> BoxFuture<'a, io::Result<SecuredConn>> {
        self.net.secure(conn, host)
    }
}

struct EmptyingConn {
    conn: Box<dyn Conn>,
    control: Arc<EmptyResponses>,
    buffers: Mutex<Buffers>,
}

#[derive(Default)]
struct Buffers {
    /// The beginning of a request.
    sent: BytesMut,
    /// The pending fetches, by correlation id.
    fetches: BTreeMap<i32, RequestHeader>,
    /// The beginning of a response.
    received: BytesMut,
    /// Whole responses that the client has yet to read.
    readable: BytesMut,
}

impl EmptyingConn {
    fn deliver(&self, buffers: &mut Buffers, mut response: Bytes) -> io::Result<()> {
        let id = response.first_chunk().map(|it| i32::from_be_bytes(*it));
        let fetch = id.and_then(|it| buffers.fetches.remove(&it));
        let (out, is_active) = (&mut buffers.readable, self.control.is_active.load(Ordering::Relaxed));
        let begun = frame::begin(out);
        if let Some(request) = fetch.filter(|_| is_active) {
            decode_response(&mut response, request.response_header_version()).map_err(io::Error::other)?;
            let mut body = FetchResponse::decode(&mut response, request.version).map_err(io::Error::other)?;
            let partitions = body.responses.iter_mut().flat_map(|it| &mut it.partitions);
            let bytes: usize =
                partitions.filter_map(|it| it.records.replace(Bytes::new())).map(|it| it.len()).sum();
            self.control.emptied.fetch_add((bytes > 0).into(), Ordering::Relaxed);
            encode_response(out, request.response_header_version(), request.correlation_id);
            body.encode(out, request.version).map_err(io::Error::other)?;
        } else {
            out.extend_from_slice(&response);
        }
        frame::finish(out, begun, 0).ok_or(io::ErrorKind::InvalidData.into())
    }
}

impl Conn for EmptyingConn {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.buffers.lock().readable.is_empty() {
            self.conn.poll_read_ready(cx)
        } else {
            Poll::Ready(Ok(()))
        }
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        let buffers = &mut *self.buffers.lock();
        while buffers.readable.is_empty() {
            let mut chunk = vec![0; READ_BYTES];
            match self.conn.try_read(&mut chunk)? {
                0 => return Ok(0),
                count => buffers.received.extend_from_slice(&chunk[..count]),
            }
            while let Some(response) =
                frame::take(&mut buffers.received, FRAME_BYTES_MAX).map_err(io::Error::other)?
            {
                self.deliver(buffers, response)?;
            }
        }
        let count = buf.len().min(buffers.readable.len());
        buffers.readable.copy_to_slice(&mut buf[..count]);
        Ok(count)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_write_ready(cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        let written = self.conn.try_write(parts, more_follows)?;
        let buffers = &mut *self.buffers.lock();
        buffers.sent.extend(parts.iter().flat_map(|it| it.iter()).take(written));
        while let Some(mut request) =
            frame::take(&mut buffers.sent, FRAME_BYTES_MAX).map_err(io::Error::other)?
        {
            let header = RequestHeader::decode(&mut request).map_err(io::Error::other)?;
            if header.api.key == FetchRequest::KEY {
                buffers.fetches.insert(header.correlation_id, header);
            }
        }
        Ok(written)
    }

    fn try_send_file(&self, _: BorrowedFd<'_>, _: u64, _: usize) -> io::Result<usize> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.conn.peer_addr()
    }
}
