//! The machine's TCP.
#![allow(clippy::disallowed_types)] // This is the place the bans point to.

mod admission;
#[cfg(target_os = "linux")]
mod linux;
mod loopback;

use std::ffi::CStr;
use std::io::{self, IoSlice};
use std::net::{IpAddr, SocketAddr};
use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use rustix::net::RecvFlags;
use rustix::net::sockopt::{
    set_ipv6_v6only, set_socket_keepalive, set_socket_recv_buffer_size, set_socket_send_buffer_size,
    set_tcp_keepcnt, set_tcp_keepidle, set_tcp_keepintvl,
};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::task::JoinSet;

use self::admission::{CONNECTIONS, Origin, Socket};
use super::backend::IoBackend;
use super::file_cache::FILES;
use super::names::Names;
use super::net::{BoxFuture, Conn, Listener, Net};
use super::object_store::{Bucket, ObjectStore};
use super::shortage::Shortage;

/// How many connections may wait to be accepted; the kernel's own limit (`somaxconn`) caps it.
const BACKLOG: u32 = 4096;
/// How long a port that is in use is waited for. A process that was killed keeps its ports until its memory is given back, which
/// takes seconds where it had much; whoever starts it again at once would be refused.
const PORT_PATIENCE: Duration = Duration::from_secs(12);
/// How often it is tried meanwhile.
const PORT_RETRY: Duration = Duration::from_millis(50);
/// How long one address of a name is alone before the next one is tried beside it. One that cannot be reached need not say so.
const HEAD_START: Duration = Duration::from_millis(50);
/// When the other end of a silent connection to a node is asked whether it is still there. A machine that loses its power does not say so,
/// nor does a firewall that forgets connections which nobody uses, and the next call would wait for its answer in vain.
const SILENT_MAX: Duration = Duration::from_secs(10);
/// How long an answer to that may take.
const ASK_AGAIN: Duration = Duration::from_secs(5);
/// The connection ends when so many did not come.
const ASK_TIMES: u32 = 3;

#[derive(Default)]
pub(super) struct OsNet {
    names: Names,
    backend: IoBackend,
}

impl OsNet {
    pub(super) fn new(backend: IoBackend) -> OsNet {
        OsNet { names: Names::default(), backend }
    }

    async fn listen_on(&self, host: &str, port: u16, is_patient: bool) -> io::Result<Box<dyn Listener>> {
        // Every address of this machine: one IPv6 socket takes IPv4 as well; without IPv6, IPv4 alone. To Java 0.0.0.0 means the same.
        let is_every = host.is_empty() || host.parse() == Ok(std::net::Ipv4Addr::UNSPECIFIED);
        let addresses: Vec<SocketAddr> = if is_every {
            vec![
                (std::net::Ipv6Addr::UNSPECIFIED, port).into(),
                (std::net::Ipv4Addr::UNSPECIFIED, port).into(),
            ]
        } else {
            let mut found: Vec<SocketAddr> = tokio::net::lookup_host((host, port)).await?.collect();
            // Java's order. `localhost` is often both, and whoever asks for 127.0.0.1 finds nobody at ::1.
            found.sort_by_key(SocketAddr::is_ipv6);
            found
        };
        let mut failure = io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve");
        for address in addresses {
            let bound = if is_patient {
                bind_patiently(address, self.backend).await
            } else {
                bind(address, self.backend)
            };
            match bound {
                Ok(listener) => return Ok(Box::new(listener) as Box<dyn Listener>),
                Err(e) if e.kind() == io::ErrorKind::AddrInUse => return Err(e),
                Err(e) => failure = e,
            }
        }
        Err(failure)
    }
}

struct OsListener {
    listener: TcpListener,
    /// The congestion control that connections from elsewhere get; `None` if it is theirs already.
    #[cfg(target_os = "linux")]
    usual: Option<String>,
    backend: IoBackend,
    origin: Origin,
}

/// With the other end's address, which the system does not tell any more once the connection is over.
struct OsConn(Arc<Socket>, SocketAddr, IoBackend);

impl OsConn {
    fn admit(stream: TcpStream, origin: Origin, peer: SocketAddr, backend: IoBackend) -> io::Result<OsConn> {
        let socket = CONNECTIONS.admit(stream, origin)?;
        FILES.trim();
        Ok(OsConn(socket, peer, backend))
    }
}

/// Frees a descriptor for the next attempt if a socket could not be created for lack of one.
fn relieve_shortage(error: &io::Error) {
    let Some(shortage) = Shortage::of(error) else { return };
    shortage.report();
    if shortage != Shortage::Memory && !CONNECTIONS.close_one_for(Origin::Client) {
        FILES.evict();
    }
}

impl Net for OsNet {
    fn object_store(&self, bucket: &Bucket) -> io::Result<std::sync::Arc<dyn ObjectStore>> {
        super::os_object_store::connect(bucket)
    }

    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            if host.eq_ignore_ascii_case("localhost") {
                return loopback::listen(port, self.backend).await;
            }
            self.listen_on(host, port, true).await
        })
    }

    fn listen_at_once<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(self.listen_on(host, port, false))
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            let mut addresses = self.names.find(host).await?;
            addresses.iter_mut().for_each(|address| address.set_port(port));
            let stream =
                first_to_answer(addresses, TcpStream::connect).await.inspect_err(relieve_shortage)?;
            Ok(Box::new(to_node(stream, self.backend)?) as Box<dyn Conn>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> BoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(
            async move { Ok(tokio::net::lookup_host((host, 0)).await?.map(|found| found.ip()).collect()) },
        )
    }

    fn own_name(&self) -> Option<String> {
        let mut name = [0_u8; 256];
        // SAFETY: the last byte is left out and stays 0, so that a name that does not fit ends too.
        if unsafe { libc::gethostname(name.as_mut_ptr().cast(), name.len() - 1) } != 0 {
            return None;
        }
        // SAFETY: numbers and pointers may be 0, which asks for nothing in particular.
        let mut wanted: libc::addrinfo = unsafe { std::mem::zeroed() };
        // With its domain, which others may need: in Kubernetes a pod's short name is known to itself alone.
        wanted.ai_flags = libc::AI_CANONNAME;
        let mut found: *mut libc::addrinfo = std::ptr::null_mut();
        // SAFETY: `name` ends with a 0, and everything outlives the call.
        if unsafe { libc::getaddrinfo(name.as_ptr().cast(), std::ptr::null(), &wanted, &mut found) } != 0 {
            return None;
        }
        // SAFETY: after a success there is a first entry, whose name ends with a 0 if it has one. It is freed once, and last.
        unsafe {
            let full = (*found).ai_canonname;
            let full = (!full.is_null()).then(|| CStr::from_ptr(full).to_string_lossy().into_owned());
            libc::freeaddrinfo(found);
            full
        }
    }
}

/// What `connect` gives for the first of `addresses` that answers. They are tried in their order, each a little after the one before.
async fn first_to_answer<C, F>(addresses: Vec<SocketAddr>, connect: impl Fn(SocketAddr) -> F) -> io::Result<C>
where
    C: Send + 'static,
    F: Future<Output = io::Result<C>> + Send + 'static,
{
    let (mut attempts, mut rest) = (JoinSet::new(), addresses.into_iter());
    let mut failure: Option<io::Error> = None;
    loop {
        if let Some(next) = rest.next() {
            attempts.spawn(connect(next));
        }
        let ended = tokio::select! {
            biased;
            Some(ended) = attempts.join_next() => ended,
            () = tokio::time::sleep(HEAD_START), if !rest.as_slice().is_empty() => continue,
            else => break,
        };
        match ended.unwrap_or_else(|e| Err(io::Error::other(e))) {
            Ok(connected) => return Ok(connected),
            // Who refuses is taken for dead: that has to be so at all of its addresses.
            Err(e) if failure.as_ref().is_none_or(|f| f.kind() == io::ErrorKind::ConnectionRefused) => {
                failure = Some(e);
            }
            Err(_) => {}
        }
    }
    Err(failure.unwrap_or_else(|| io::Error::new(io::ErrorKind::NotFound, "the host name does not resolve")))
}

/// A connection that this node has made.
fn to_node(stream: TcpStream, backend: IoBackend) -> io::Result<OsConn> {
    stream.set_nodelay(true)?;
    set_socket_keepalive(&stream, true)?;
    set_tcp_keepidle(&stream, SILENT_MAX)?;
    set_tcp_keepintvl(&stream, ASK_AGAIN)?;
    set_tcp_keepcnt(&stream, ASK_TIMES)?;
    let peer = stream.peer_addr()?;
    OsConn::admit(stream, Origin::Outgoing, peer, backend)
}

/// Binds `address`, and waits a while for whoever has it.
async fn bind_patiently(address: SocketAddr, backend: IoBackend) -> io::Result<OsListener> {
    let deadline = tokio::time::Instant::now() + PORT_PATIENCE;
    let mut has_said = false;
    loop {
        match bind(address, backend) {
            Err(e) if e.kind() == io::ErrorKind::AddrInUse && tokio::time::Instant::now() < deadline => {
                if !has_said {
                    tracing::warn!(
                        "Address {address} is already in use; retrying for {} s",
                        PORT_PATIENCE.as_secs()
                    );
                    has_said = true;
                }
                tokio::time::sleep(PORT_RETRY).await;
            }
            bound_or_failed => return bound_or_failed,
        }
    }
}

fn bind(address: SocketAddr, backend: IoBackend) -> io::Result<OsListener> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    bind_with(socket, address, backend)
}

fn bind_with(socket: TcpSocket, address: SocketAddr, backend: IoBackend) -> io::Result<OsListener> {
    if address.is_ipv6() {
        // Else `net.ipv6.bindv6only` decides whether it takes IPv4 as well.
        set_ipv6_v6only(&socket, false)?;
    }
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    Ok(OsListener {
        #[cfg(target_os = "linux")]
        usual: (backend == IoBackend::Linux).then(|| linux::begin_unpaced(&socket).ok()).flatten(),
        listener: socket.listen(BACKLOG)?,
        backend,
        origin: Origin::Client,
    })
}

/// A client's address as it knows it itself: a socket that takes both kinds has those of IPv4 in the form of IPv6's.
fn as_known(peer: SocketAddr) -> SocketAddr {
    match peer.ip().to_canonical() {
        IpAddr::V4(ip) => (ip, peer.port()).into(),
        IpAddr::V6(_) => peer,
    }
}

impl Listener for OsListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            CONNECTIONS.pace().await;
            let (stream, peer) = self.listener.accept().await.inspect_err(relieve_shortage)?;
            // macOS rejects options on a connection that the peer has already reset. The first read reports that; it is not
            // a failure of the listener.
            let _ = stream.set_nodelay(true);
            let _ = set_socket_keepalive(&stream, true);
            #[cfg(target_os = "linux")]
            if let Some(usual) = &self.usual {
                linux::restore_pacing(&stream, peer, usual);
            }
            Ok(Box::new(OsConn::admit(stream, self.origin, as_known(peer), self.backend)?) as Box<dyn Conn>)
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.listener.local_addr()
    }

    fn reserve_for_nodes(&mut self) {
        self.origin = Origin::Node;
    }

    fn share_with_nodes(&mut self) {
        self.origin = Origin::Shared;
    }

    fn reserve_for_http(&mut self) {
        self.origin = Origin::Http;
    }
}

impl Conn for OsConn {
    fn poll_read_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.poll_read_ready(cx)
    }

    fn try_read(&self, buf: &mut [u8]) -> io::Result<usize> {
        // A read that does not fill the buffer has emptied the socket: reporting `WouldBlock` to tokio as well makes it
        // wait for the next arrival, and spares a system call that would only say so.
        let mut last = 0;
        let result = self.0.try_io(Interest::READABLE, || {
            let (read, _) = rustix::net::recv(&**self.0, &mut *buf, RecvFlags::empty())?;
            self.0.note_input();
            if read > 0 && read < buf.len() {
                last = read;
                return Err(io::ErrorKind::WouldBlock.into());
            }
            Ok(read)
        });
        match result {
            Err(e) if e.kind() == io::ErrorKind::WouldBlock && last > 0 => Ok(last),
            result => result,
        }
    }

    fn poll_write_ready(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let ready = self.0.poll_write_ready(cx);
        self.0.note_output(ready.is_pending());
        ready
    }

    #[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
    fn try_write(&self, parts: &[IoSlice<'_>], more_follows: bool) -> io::Result<usize> {
        match self.2 {
            #[cfg(target_os = "linux")]
            IoBackend::Linux => linux::try_write(&self.0, parts, more_follows),
            // Rust programs ignore SIGPIPE, so a closed peer is an error here too.
            IoBackend::Portable => self.0.try_write_vectored(parts),
        }
    }

    #[cfg_attr(not(target_os = "linux"), allow(unused_variables))]
    fn try_send_file(&self, file: BorrowedFd<'_>, offset: u64, len: usize) -> io::Result<usize> {
        match self.2 {
            #[cfg(target_os = "linux")]
            IoBackend::Linux => linux::try_send_file(&self.0, file, offset, len),
            IoBackend::Portable => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    #[cfg(target_os = "linux")]
    fn hold_packets(&self, holds: bool) {
        if self.2 == IoBackend::Linux {
            linux::cork(&self.0, holds);
        }
    }

    #[cfg(target_os = "linux")]
    fn note_no_queue(&self) {
        if self.2 == IoBackend::Linux
            && let Err(e) = linux::postpone_drain(&self.0)
        {
            tracing::debug!("Cannot restart the congestion control of the connection to {}: {e}", self.1);
        }
    }

    fn set_send_buffer(&self, bytes: usize) -> io::Result<()> {
        Ok(set_socket_send_buffer_size(&**self.0, bytes)?)
    }

    fn set_receive_buffer(&self, bytes: usize) -> io::Result<()> {
        Ok(set_socket_recv_buffer_size(&**self.0, bytes)?)
    }

    fn shut_down_output(&self) -> io::Result<()> {
        Ok(rustix::net::shutdown(&**self.0, rustix::net::Shutdown::Write)?)
    }

    fn peer_identifier(&self) -> Option<Box<dyn FnOnce(bool) -> bool + Send + Sync>> {
        let socket = self.0.is_shared().then(|| Arc::clone(&self.0))?;
        Some(Box::new(move |is_node| socket.identify(is_node)))
    }

    fn peer_addr(&self) -> io::Result<SocketAddr> {
        Ok(self.1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn who_resets_a_connection_before_it_is_accepted_does_not_look_like_a_failing_listener() {
        let listener = bind("127.0.0.1:0".parse().unwrap(), IoBackend::default()).unwrap();
        // Load balancers look in this way whether a port is open.
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let address = client.local_addr().unwrap();
        rustix::net::sockopt::set_socket_linger(&client, Some(Duration::ZERO)).unwrap();
        drop(client);
        let accepted = listener.accept().await.unwrap();
        assert_eq!(accepted.peer_addr().unwrap(), address);
    }

    #[tokio::test]
    async fn clients_have_the_addresses_that_they_know_themselves() {
        let listener = crate::env::Env::os().net.listen("", 0).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        let client = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
        let accepted = listener.accept().await.unwrap();
        assert_eq!(accepted.peer_addr().unwrap(), client.local_addr().unwrap());
    }

    #[tokio::test]
    async fn who_listens_on_0_0_0_0_is_there_for_both_kinds_of_addresses() {
        let net = crate::env::Env::os().net;
        let (every, zeros) = (net.listen("", 0).await.unwrap(), net.listen("0.0.0.0", 0).await.unwrap());
        assert_eq!(zeros.local_addr().unwrap().ip(), every.local_addr().unwrap().ip());
    }

    #[tokio::test]
    #[ignore = "needs IPv6; `cargo dev test --full` runs this test where the machine has it"]
    async fn who_listens_on_every_address_takes_ipv4_whatever_the_system_has_for_a_default() {
        let socket = TcpSocket::new_v6().unwrap();
        set_ipv6_v6only(&socket, true).unwrap();
        let listener = bind_with(socket, "[::]:0".parse().unwrap(), IoBackend::default()).unwrap();
        TcpStream::connect(("127.0.0.1", listener.local_addr().unwrap().port())).await.unwrap();
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn packets_are_held_until_they_are_let_go() {
        let listener = bind("127.0.0.1:0".parse().unwrap(), IoBackend::default()).unwrap();
        let address = listener.local_addr().unwrap();
        let conn = to_node(TcpStream::connect(address).await.unwrap(), IoBackend::Linux).unwrap();
        for holds in [true, false] {
            conn.hold_packets(holds);
            assert_eq!(rustix::net::sockopt::tcp_cork(&**conn.0).unwrap(), holds);
        }
    }

    #[tokio::test]
    async fn localhost_is_where_clients_of_127_0_0_1_look() {
        let listener = OsNet::default().listen("localhost", 0).await.unwrap();
        assert!(listener.local_addr().unwrap().is_ipv4());
    }

    #[tokio::test(start_paused = true)]
    async fn an_address_that_cannot_be_reached_does_not_hide_the_next_one() {
        let connect = |to: SocketAddr| async move {
            match to.port() {
                1 => std::future::pending().await,
                2 => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                3 => Err(io::Error::from(io::ErrorKind::NetworkUnreachable)),
                port => Ok(port),
            }
        };
        let connected = async |ports: &[u16]| {
            let addresses = ports.iter().map(|port| SocketAddr::from(([10, 0, 0, 1], *port))).collect();
            let began = tokio::time::Instant::now();
            let outcome = first_to_answer(addresses, connect).await.map_err(|e| e.kind());
            assert!(began.elapsed() <= 2 * HEAD_START, "{ports:?}: {:?}", began.elapsed());
            outcome
        };
        assert_eq!(connected(&[1, 4]).await, Ok(4));
        assert_eq!(connected(&[1, 2, 3, 5]).await, Ok(5));
        assert_eq!(connected(&[2, 2]).await, Err(io::ErrorKind::ConnectionRefused));
        for either in [[2, 3], [3, 2]] {
            assert_eq!(connected(&either).await, Err(io::ErrorKind::NetworkUnreachable), "it may live");
        }
    }

    #[tokio::test]
    async fn nodes_that_vanish_without_a_word_are_noticed_before_they_are_called() {
        let listener = bind("127.0.0.1:0".parse().unwrap(), IoBackend::default()).unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let conn = to_node(stream, IoBackend::default()).unwrap();
        assert!(rustix::net::sockopt::socket_keepalive(&**conn.0).unwrap());
        assert_eq!(rustix::net::sockopt::tcp_keepidle(&**conn.0).unwrap(), SILENT_MAX);
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn connections_within_the_machine_are_not_paced() {
        let listener = bind("127.0.0.1:0".parse().unwrap(), IoBackend::default()).unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (accepted, _) = listener.listener.accept().await.unwrap();
        assert!(listener.usual.is_some());
        assert_eq!(rustix::net::sockopt::tcp_congestion(&accepted).unwrap(), linux::UNPACED);
    }
}
