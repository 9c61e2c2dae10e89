//! A listener on `localhost`. Clients resolve that name to 127.0.0.1 or to ::1, and not all of them try the other address.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{OsListener, bind, bind_patiently};
use crate::env::backend::IoBackend;
use crate::env::net::{BoxFuture, Conn, Listener};

struct DualListener {
    v4: OsListener,
    v6: OsListener,
}

/// Listens on both loopback addresses, or on the one that this machine has.
pub(super) async fn listen(port: u16, backend: IoBackend) -> io::Result<Box<dyn Listener>> {
    let v4 = match bind_patiently((Ipv4Addr::LOCALHOST, port).into(), backend).await {
        Ok(v4) => v4,
        Err(e) if e.kind() == io::ErrorKind::AddrNotAvailable => {
            return Ok(Box::new(bind_patiently((Ipv6Addr::LOCALHOST, port).into(), backend).await?));
        }
        Err(e) => return Err(e),
    };
    let address = SocketAddr::from((Ipv6Addr::LOCALHOST, v4.local_addr()?.port()));
    match bind(address, backend) {
        Ok(v6) => return Ok(Box::new(DualListener { v4, v6 })),
        Err(e) if e.kind() == io::ErrorKind::AddrInUse => {
            tracing::warn!(
                "{address} is in use: clients that resolve localhost to ::1 will not reach this listener"
            );
        }
        Err(e) => tracing::debug!("Not listening on {address}: {e}"),
    }
    Ok(Box::new(v4))
}

impl Listener for DualListener {
    fn accept(&self) -> BoxFuture<'_, io::Result<Box<dyn Conn>>> {
        Box::pin(async move {
            tokio::select! {
                biased;
                accepted = self.v4.accept() => accepted,
                accepted = self.v6.accept() => accepted,
            }
        })
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.v4.local_addr()
    }

    fn share_with_nodes(&mut self) {
        self.v4.share_with_nodes();
        self.v6.share_with_nodes();
    }

    fn reserve_for_http(&mut self) {
        self.v4.reserve_for_http();
        self.v6.reserve_for_http();
    }

    fn reserve_for_nodes(&mut self) {
        self.v4.reserve_for_nodes();
        self.v6.reserve_for_nodes();
    }
}
