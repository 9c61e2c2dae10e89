//! Sockets.
//!
//! A connection is readiness-based, as the operating system's are: wait until it may be read or written, then try. So
//! one task can wait for both directions, and a buffer exists only while there is something to put into it.

use std::future::Future;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use super::http_client::{HttpClient, HttpClientOptions};
use super::object_store::{Bucket, ObjectStore};

/// A boxed future.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// How often [`Conn::note_no_queue`] has to be called. BBR drains a connection after 10 s.
#[doc(hidden)]
pub const NO_QUEUE_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);

/// A network.
pub trait Net: Send + Sync {
    /// Listens on `host`:`port`. An empty host means every address of this machine, as 0.0.0.0 does; port 0 picks a free one.
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>>;
    /// [`Net::listen`] that fails immediately if the port is in use, instead of waiting for a previous process to release it.
    fn listen_at_once<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.listen(host, port)
    }
    /// Connects to `host`:`port`.
    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>>;
    /// The addresses of a name.
    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>>;
    /// Runs the TLS and SASL handshakes on a new connection to a node at `host`. A network without security returns it unchanged.
    fn secure<'a>(&'a self, conn: Box<dyn Conn>, host: &'a str) -> BoxFuture<'a, io::Result<SecuredConn>> {
        let _: &str = host;
        Box::pin(std::future::ready(Ok(SecuredConn { conn, session_lifetime: None })))
    }
    /// The name by which others find this machine; `None` where its own name has no address. May wait for a name server.
    fn own_name(&self) -> Option<String> {
        None
    }
    /// An HTTP client on this network. It sends no request yet. The default uses the system's sockets.
    #[doc(hidden)]
    fn http_client(&self, options: HttpClientOptions) -> io::Result<Arc<dyn HttpClient>> {
        super::os_http_client::new(options)
    }
    /// A client for a bucket on this network. It sends no request yet, but may block to read certificates and credentials.
    fn object_store(&self, bucket: &Bucket) -> io::Result<Arc<dyn ObjectStore>> {
        let _: &Bucket = bucket;
        Err(io::Error::new(io::ErrorKind::Unsupported, "this network has no object stores"))
    }
}

/// A connection to another node that is ready for requests.
#[non_exhaustive]
pub struct SecuredConn {
    /// The connection.
    pub conn: Box<dyn Conn>,
    /// How long the other node accepts requests on it (KIP-368). `None` if there is no limit.
    pub session_lifetime: Option<std::time::Duration>,
}

/// A socket that takes in connections.
pub trait Listener: Send + Sync {
    /// The next connection.
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Conn>>>;
    /// Where it listens.
    fn local_addr(&self) -> io::Result<SocketAddr>;

    /// Declares that only nodes connect here. They take precedence over clients when file descriptors are scarce.
    fn reserve_for_nodes(&mut self) {}
    /// Declares that both nodes and clients connect here. The server tells them apart with [`Conn::peer_identifier`].
    #[doc(hidden)]
    fn share_with_nodes(&mut self) {}
    /// Declares that health probes and scrapes arrive here. They are accepted even when file descriptors are scarce.
    #[doc(hidden)]
    fn reserve_for_http(&mut self) {}
}

/// A connection.
pub trait Conn: Send + Sync {
    /// Ready once [`Conn::try_read`] may bring something.
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Reads what is there, at most `buf.len()` bytes. 0 once the peer has closed; `WouldBlock` if nothing is there.
    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize>;
    /// Ready once [`Conn::try_write`] may take something.
    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>>;
    /// Writes what fits, in order. `WouldBlock` if nothing fits. `more_follows` tells the kernel that it may wait for the
    /// next write before it sends a packet that is not full.
    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize>;
    /// Writes what [`Conn::try_write`] has accepted but still buffers, as TLS does. `WouldBlock` if some of it is left: wait for
    /// [`Conn::poll_write_ready`] and call it again.
    fn try_flush(&self) -> io::Result<()> {
        Ok(())
    }
    /// The memory that the connection holds for partial input and unsent output, as TLS does. The kernel's buffers do not count.
    fn allocated_bytes(&self) -> usize {
        0
    }
    /// Sends up to `len` bytes of `file` from `offset` without bringing them into the process. `Unsupported` where the
    /// connection can't (TLS, the simulator): then read and write.
    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize>;
    /// While it `holds` packets, the system sends none that is not full. What it has kept back goes out when it is told not to any more.
    /// For who sends from files, which cannot say that more follows. Without effect where packets cannot be held.
    fn hold_packets(&self, holds: bool) {
        let _: bool = holds;
    }
    /// Tells the system that the connection has built no queue since the last call, which was at most a few seconds ago. Its
    /// congestion control then need not drain one. Without effect where that makes no difference.
    #[doc(hidden)]
    fn note_no_queue(&self) {}
    /// Bounds what the system holds of what was written and has not arrived, in bytes; the system rounds as it likes.
    /// Without effect where there is no such bound.
    fn set_send_buffer(&self, bytes: usize) -> io::Result<()> {
        let _: usize = bytes;
        Ok(())
    }
    /// The same for what has arrived and was not read. Call it before the peer sends much: the system drops what no longer fits.
    #[doc(hidden)]
    fn set_receive_buffer(&self, bytes: usize) -> io::Result<()> {
        let _: usize = bytes;
        Ok(())
    }
    /// Sends the end of the stream after what was written; input can still be read. `Unsupported` where closing is all there is.
    fn shut_down_output(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// On a listener that nodes share with clients, a function to call with whether the peer is a node. It returns false if the
    /// connection has to close for lack of file descriptors.
    #[doc(hidden)]
    fn peer_identifier(&self) -> Option<Box<dyn FnOnce(bool) -> bool + Send + Sync>> {
        None
    }
    /// The other end.
    fn peer_addr(&self) -> io::Result<SocketAddr>;
}
