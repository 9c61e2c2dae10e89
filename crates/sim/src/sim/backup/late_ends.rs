//! A network on which one broker is asked late for its log end offsets, so that whole transactions fit between those of two brokers.
//!
//! A link that is slow for all requests would make a cut take seconds.

use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::task::{Context, Poll};

use bytes::Bytes;
use kafka_protocol::protocol::Request as _;

use crate::env::net::{BoxFuture, Listener, SecuredConn};
use crate::env::{Conn, Net};
use crate::schema::api::ListOffsetsRequest;
use crate::sim::net::SimNet;
use crate::wire::header::RequestHeader;

const DELAY_MS: u64 = 300;
/// The replica id of a request for the log end offset.
const DEBUGGING_CONSUMER: i32 = -2;

#[derive(Clone)]
pub(super) struct LateEnds {
    pub(super) host: SimNet,
    pub(super) broker: SimNet,
    pub(super) broker_name: String,
}

impl Net for LateEnds {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(host, port)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            let conn = self.host.connect(host, port).await?;
            Ok(if host == self.broker_name { Box::new(LateConn { conn, net: self.clone() }) } else { conn })
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        self.host.resolve(host)
    }

    fn secure<'a>(&'a self, conn: Box<dyn Conn>, host: &'a str) -> BoxFuture<'a, io::Result<SecuredConn>> {
        self.host.secure(conn, host)
    }
}

struct LateConn {
    conn: Box<dyn Conn>,
    net: LateEnds,
}

/// Whether a write begins with such a request.
fn asks_for_log_ends(parts: &[IoSlice<'_>]) -> bool {
    let mut request = Bytes::from_iter(parts.iter().flat_map(|it| it.iter().copied()).skip(size_of::<i32>()));
    RequestHeader::decode(&mut request).is_ok_and(|it| it.api.key == ListOffsetsRequest::KEY)
        && request.starts_with(&DEBUGGING_CONSUMER.to_be_bytes())
}

impl Conn for LateConn {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_read_ready(cx)
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        self.conn.try_read(buf)
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.conn.poll_write_ready(cx)
    }

    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        let LateEnds { host, broker, .. } = &self.net;
        host.set_round_trip(broker, if asks_for_log_ends(parts) { 2 * DELAY_MS } else { 0 });
        let written = self.conn.try_write(parts, more_follows);
        host.set_round_trip(broker, 0);
        written
    }

    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        self.conn.try_send_file(file, offset, len)
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        self.conn.peer_addr()
    }
}
