//! A free loopback port that is chosen before its listener exists.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::TcpSocket;

/// A socket that is bound but does not listen, so the system assigns its port to no other socket.
pub struct ReservedPort {
    socket: Option<TcpSocket>,
    address: SocketAddr,
}

impl ReservedPort {
    pub fn new() -> io::Result<ReservedPort> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        // Set after the bind, so that the kernel cannot choose a port that another reservation holds.
        socket.set_reuseaddr(true)?;
        Ok(ReservedPort { address: socket.local_addr()?, socket: Some(socket) })
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Lets a listener bind the port. Linux allows that beside the reservation, which then also covers restarts of the listener.
    /// On other systems the reservation ends here.
    pub fn allow_listener(&mut self) {
        if !cfg!(target_os = "linux") {
            drop(self.socket.take());
        }
    }
}
